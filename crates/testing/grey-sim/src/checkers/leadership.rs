//! A leader stays the leader, at any load, while it and enough servers to form a majority with it have had no fault for
//! 2 s.

use std::collections::BTreeSet;

use super::Checker;
use crate::fact::Fact;

/// The servers that are leaders.
#[derive(Default)]
pub struct Leadership(BTreeSet<u64>);

impl Checker for Leadership {
    fn promise(&self) -> &'static str {
        "leadership-stays"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Leads { server, .. } => {
                self.0.insert(*server);
                Ok(())
            }
            Fact::Restored { server, .. } => {
                self.0.remove(server);
                Ok(())
            }
            Fact::Follows { server, untouched, members } => {
                if self.0.remove(server) && 2 * untouched > *members {
                    return Err(format!(
                        "server {server} leads no longer, though no fault has touched it and {} others of {members} for 2 s",
                        untouched - 1
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deposed(untouched: usize) -> Result<(), String> {
        let mut checker = Leadership::default();
        checker.observe(0, &Fact::Leads { server: 1, term: 1 })?;
        checker.observe(1, &Fact::Follows { server: 2, untouched: 5, members: 5 })?;
        checker.observe(2, &Fact::Follows { server: 1, untouched, members: 5 })
    }

    #[test]
    fn only_a_fault_that_touches_a_majority_may_end_leadership() {
        assert_eq!(deposed(2), Ok(()));
        assert!(deposed(3).is_err());
    }
}
