//! Capacity for messages of three classes, of which two have a reserved part.

use crate::options::Checks;

/// The class of a message for capacity limits, in the order of sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A heartbeat. If it waited behind work, an overloaded node would look like a dead one.
    Heartbeat,
    /// A completion or a cancel. It ends work, so it frees more than it uses.
    Ending,
    /// All other messages.
    Other,
}

impl Class {
    /// All classes, the most urgent first.
    pub const ALL: [Class; 3] = [Class::Heartbeat, Class::Ending, Class::Other];
}

/// A number of messages and their bytes together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub count: u64,
    pub bytes: u64,
}

impl Amount {
    pub(crate) fn one(bytes: u64) -> Amount {
        Amount { count: 1, bytes }
    }

    pub(crate) fn plus(self, other: Amount) -> Amount {
        Amount {
            count: self.count.saturating_add(other.count),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(crate) fn minus(self, other: Amount) -> Amount {
        Amount {
            count: self.count.saturating_sub(other.count),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) fn at_most(self, other: Amount) -> Amount {
        Amount { count: self.count.min(other.count), bytes: self.bytes.min(other.bytes) }
    }
}

/// One value for each class.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PerClass<T> {
    heartbeat: T,
    ending: T,
    other: T,
}

impl<T> PerClass<T> {
    pub(crate) fn of(&self, class: Class) -> &T {
        match class {
            Class::Heartbeat => &self.heartbeat,
            Class::Ending => &self.ending,
            Class::Other => &self.other,
        }
    }

    pub(crate) fn of_mut(&mut self, class: Class) -> &mut T {
        match class {
            Class::Heartbeat => &mut self.heartbeat,
            Class::Ending => &mut self.ending,
            Class::Other => &mut self.other,
        }
    }
}

/// Limits of a capacity: reserved parts, and a part that all classes share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CapacityOptions {
    /// Reserved for heartbeats; each at least 1.
    pub heartbeats: Amount,
    /// Reserved for completions and cancels; each at least 1.
    pub endings: Amount,
    /// Shared by all classes; each at least 1.
    pub shared: Amount,
}

impl CapacityOptions {
    pub(crate) fn check(&self, checks: &mut Checks, names: [(&'static str, &'static str); 3]) {
        // Sums of three such numbers cannot overflow.
        const MOST: u64 = 1 << 48;
        for (amount, (count, bytes)) in [self.heartbeats, self.endings, self.shared].iter().zip(names) {
            checks.within(count, amount.count, 1..=MOST);
            checks.within(bytes, amount.bytes, 1..=MOST);
        }
    }
}

/// The exhausted part of a capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Short {
    Count,
    Bytes,
}

/// Usage of a capacity. A class uses its reserved part first, and the shared part beyond that. So no class can use the
/// reserved part of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Capacity {
    reserved: PerClass<Amount>,
    pub(crate) shared: Amount,
    used: PerClass<Amount>,
}

impl Capacity {
    pub(crate) fn new(options: &CapacityOptions) -> Capacity {
        let reserved =
            PerClass { heartbeat: options.heartbeats, ending: options.endings, other: Amount::default() };
        Capacity { reserved, shared: options.shared, used: PerClass::default() }
    }

    /// Usage of the shared part.
    pub(crate) fn shared_used(&self) -> Amount {
        Class::ALL
            .iter()
            .fold(Amount::default(), |sum, class| sum.plus(self.beyond_own(*class, Amount::default())))
    }

    fn beyond_own(&self, class: Class, more: Amount) -> Amount {
        self.used.of(class).plus(more).minus(*self.reserved.of(class))
    }

    /// Whether another message of a class fits.
    pub(crate) fn fits(&self, class: Class, bytes: u64) -> Result<(), Short> {
        let before = self.beyond_own(class, Amount::default());
        let wanted = self.beyond_own(class, Amount::one(bytes)).minus(before);
        let used = self.shared_used();
        // A message that needs nothing of the shared part fits, even if a smaller limit leaves that part overused.
        if wanted.count > 0 && used.count.saturating_add(wanted.count) > self.shared.count {
            Err(Short::Count)
        } else if wanted.bytes > 0 && used.bytes.saturating_add(wanted.bytes) > self.shared.bytes {
            Err(Short::Bytes)
        } else {
            Ok(())
        }
    }

    pub(crate) fn take(&mut self, class: Class, bytes: u64) {
        let used = self.used.of_mut(class);
        *used = used.plus(Amount::one(bytes));
    }

    pub(crate) fn give_back(&mut self, class: Class, bytes: u64) {
        let used = self.used.of_mut(class);
        *used = used.minus(Amount::one(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_capacity_is_available_to_its_class_only() {
        let options = CapacityOptions {
            heartbeats: Amount { count: 1, bytes: 10 },
            endings: Amount { count: 2, bytes: 20 },
            shared: Amount { count: 3, bytes: 30 },
        };
        // The reserved part of each class is available, whichever class was first.
        for first in Class::ALL {
            let mut capacity = Capacity::new(&options);
            let mut fill = |class: Class| {
                let mut taken = 0;
                while capacity.fits(class, 10).is_ok() {
                    capacity.take(class, 10);
                    taken += 1;
                }
                taken
            };
            let own = |class: Class| match class {
                Class::Heartbeat => 1,
                Class::Ending => 2,
                Class::Other => 0,
            };
            assert_eq!(fill(first), own(first) + 3);
            for class in Class::ALL.into_iter().filter(|class| *class != first) {
                assert_eq!(fill(class), own(class), "{class:?} after {first:?}");
            }
            for class in Class::ALL {
                assert_eq!(capacity.fits(class, 10), Err(Short::Count));
            }
            capacity.give_back(first, 10);
            assert_eq!(capacity.fits(first, 11), Err(Short::Bytes));
            assert_eq!(capacity.fits(first, 10), Ok(()));
        }
    }
}
