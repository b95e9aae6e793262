//! A pool's report of its programs: the lists of reads that its newest worker has made or confirmed. It lets a cache hit
//! do without a machine.

use std::collections::VecDeque;

use grey_core::Content;

/// Each new worker of a pool compares all of its lists.
const MAX_LISTS: usize = 128;

/// The lists, the latest first, each with whether it holds for the newest worker.
#[derive(Default)]
pub(super) struct Programs(VecDeque<(Content, bool)>);

impl Programs {
    pub(super) fn note(&mut self, list: &Content, is_unchanged: bool) {
        self.0.retain(|(known, _)| known != list);
        if is_unchanged {
            self.0.push_front((list.clone(), true));
            self.0.truncate(MAX_LISTS);
        }
    }

    /// Returns all lists, the oldest first. None holds until it is noted again.
    pub(super) fn doubt(&mut self) -> Vec<Content> {
        self.0.iter_mut().for_each(|(_, holds)| *holds = false);
        self.0.iter().rev().map(|(list, _)| list.clone()).collect()
    }

    pub(super) fn has(&self, list: &Content) -> bool {
        self.0.iter().any(|(known, holds)| *holds && known == list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_holds_after_a_new_worker_only_once_that_has_confirmed_it() {
        let [python, perl] = [b"python".as_slice(), b"perl"].map(|bytes| Content::Inline(bytes.to_vec()));
        let mut programs = Programs::default();
        programs.note(&python, true);
        programs.note(&perl, true);
        assert!(programs.has(&python));
        assert_eq!(programs.doubt(), [python.clone(), perl.clone()]);
        assert!(!programs.has(&python));
        programs.note(&python, false);
        programs.note(&perl, true);
        assert_eq!((programs.has(&python), programs.has(&perl)), (false, true));
    }
}
