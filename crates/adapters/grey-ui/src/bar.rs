//! Bars of parts. They are SVG with attributes, because the security policy allows no styles within a page.

use grey_api::JobCounts;

/// The length of a bar.
const LENGTH: u64 = 1_000;
/// The shortest part that is visible.
const MIN_PART: u64 = 8;

/// A part of a bar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) class: &'static str,
    pub(crate) start: u64,
    pub(crate) length: u64,
}

/// A bar of parts, and its meaning in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bar {
    pub(crate) parts: Vec<Part>,
    pub(crate) label: String,
}

impl Bar {
    /// Parts of a whole by their amounts. Each part that is not empty is visible.
    pub(crate) fn new(amounts: &[(&'static str, u64)], whole: u64, label: String) -> Bar {
        let (mut parts, mut start) = (Vec::new(), 0);
        let whole = u128::from(whole.max(1));
        let mut left = amounts.iter().filter(|(_, amount)| *amount > 0).count() as u64;
        for (class, amount) in amounts.iter().filter(|(_, amount)| *amount > 0) {
            left -= 1;
            let exact = u64::try_from(u128::from(*amount) * u128::from(LENGTH) / whole).unwrap_or(LENGTH);
            // The last parts keep their room, even if the first one is nearly everything.
            let room = LENGTH.saturating_sub(start + left * MIN_PART);
            let length = exact.max(MIN_PART).min(room);
            parts.push(Part { class, start, length });
            start += length;
        }
        Bar { parts, label }
    }

    /// One part of a whole, which is marked when it is nearly full.
    pub(crate) fn level(amount: u64, whole: u64, label: String) -> Bar {
        let is_nearly_full = u128::from(amount) * 10 >= u128::from(whole) * 9 && whole > 0;
        Bar::new(&[(if is_nearly_full { "wait" } else { "run" }, amount.min(whole))], whole, label)
    }
}

/// The tasks of a job by their state.
pub(crate) fn progress(counts: &JobCounts, tasks: u64) -> Bar {
    let amounts = [
        ("ok", counts.completed),
        ("bad", counts.failed),
        ("off", counts.cancelled),
        ("run", counts.running),
    ];
    let named = [
        (counts.completed, "completed"),
        (counts.failed, "failed"),
        (counts.cancelled, "cancelled"),
        (counts.running, "running"),
        (counts.pending + counts.assigned, "waiting"),
    ];
    let named = named.iter().filter(|(amount, _)| *amount > 0);
    let named: Vec<String> = named.map(|(amount, name)| format!("{amount} {name}")).collect();
    Bar::new(&amounts, tasks, format!("Of {tasks} tasks: {}", named.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_among_many_tasks_is_visible() {
        let counts = JobCounts { completed: 99_999, failed: 1, ..JobCounts::default() };
        let bar = progress(&counts, 100_000);
        assert_eq!(bar.label, "Of 100000 tasks: 99999 completed, 1 failed");
        assert_eq!(bar.parts.iter().map(|part| part.length).collect::<Vec<_>>(), [992, 8]);
        assert!(bar.parts.iter().all(|part| part.start + part.length <= LENGTH));
    }

    #[test]
    fn level_warns_when_nearly_full_and_never_leaves_its_bar() {
        for (amount, whole, class) in [(5, 10, "run"), (9, 10, "wait"), (30, 10, "wait")] {
            let bar = Bar::level(amount, whole, String::new());
            assert_eq!((bar.parts.len(), bar.parts[0].class), (1, class));
            assert!(bar.parts[0].length <= LENGTH);
        }
        assert!(Bar::level(0, 0, String::new()).parts.is_empty());
    }
}
