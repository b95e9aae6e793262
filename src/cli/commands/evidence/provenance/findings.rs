//! The findings about a bundle. A check holds only if it has compared something, and has refused nothing.

use std::collections::BTreeSet;

use grey_proof::{Check, Verification};

/// The most refusals of one check that are listed.
const MAX_REFUSALS: usize = 1_000;

#[derive(Default)]
pub(super) struct Findings {
    checks: Vec<Check>,
    /// The refusals of the checks that have not ended. Many tasks have the same.
    open: Vec<(&'static str, BTreeSet<String>, u64)>,
    not_checked: Vec<String>,
    /// The limits that each proof has. They come last.
    pub(super) limits: BTreeSet<String>,
}

impl Findings {
    pub(super) fn refuse(&mut self, check: &'static str, refusal: String) {
        if self.open.iter().all(|(name, ..)| *name != check) {
            self.open.push((check, BTreeSet::new(), 0));
        }
        for (_, refusals, more) in self.open.iter_mut().filter(|(name, ..)| *name == check) {
            if refusals.len() < MAX_REFUSALS {
                refusals.insert(refusal.clone());
            } else {
                *more += u64::from(!refusals.contains(&refusal));
            }
        }
    }

    /// Ends a check that has compared `count` things.
    pub(super) fn end(&mut self, name: &'static str, count: usize, meaning: String) {
        let refused = self.open.extract_if(.., |(check, ..)| *check == name).next();
        let refusals = refused.into_iter().flat_map(|(_, refusals, more)| {
            refusals.into_iter().chain((more > 0).then(|| format!("and up to {more} more")))
        });
        let refusals: Vec<Option<String>> = refusals.map(Some).collect();
        let outcomes = if refusals.is_empty() && count > 0 { vec![None] } else { refusals };
        self.checks.extend(outcomes.into_iter().map(|refusal| Check {
            name,
            meaning: meaning.clone(),
            refusal,
        }));
    }

    pub(super) fn not_checked(&mut self, sentence: impl Into<String>) {
        self.not_checked.push(sentence.into());
    }

    pub(super) fn finish(mut self) -> Verification {
        self.not_checked.extend(self.limits);
        Verification { checks: self.checks, cosigners: Vec::new(), not_checked: self.not_checked }
    }
}
