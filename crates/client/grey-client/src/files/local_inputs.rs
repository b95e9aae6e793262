//! The way in which a command reads local files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_files::{Decided, Walk};
use grey_inputs::{Checkout, Inputs, LocalSettings};

use super::object_storage::remote_inputs;
use crate::Reporter;
use crate::system::cache_directory;

/// The default follows the environment.
#[derive(Clone, Copy, Default)]
pub struct Reading {
    /// Whether every file is read, even if its digest is known.
    pub rehash: bool,
    /// Whether a symlink to an outside directory stays a symlink.
    pub keep_links: bool,
}

pub fn is_set(variable: &str) -> bool {
    std::env::var(variable)
        .is_ok_and(|value| !["", "0", "false", "no", "off"].contains(&value.to_ascii_lowercase().as_str()))
}

/// The real path of a directory for results, if it exists.
fn real(results: Option<&Path>) -> Option<PathBuf> {
    results?.canonicalize().ok()
}

impl Reading {
    pub fn rehashes(&self) -> bool {
        self.rehash || is_set(grey_variables::REHASH)
    }

    pub fn walk(&self, results: Option<&Path>) -> Walk {
        Walk {
            results: real(results),
            keeps_links: self.keep_links || is_set(grey_variables::KEEP_LINKS),
            holds_back_secrets: true,
            ..Walk::default()
        }
    }

    /// Empty inputs for a command that fetches its results to this directory.
    pub fn inputs(&self, results: Option<&Path>, reporter: &dyn Reporter) -> Inputs {
        remote_inputs(reporter).reading(self.settings(results, BTreeMap::new()))
    }

    pub(crate) fn settings(
        &self,
        results: Option<&Path>,
        decided: BTreeMap<PathBuf, Decided>,
    ) -> LocalSettings {
        LocalSettings {
            walk: self.walk(results),
            digest_cache: cache_directory().map(|cache| cache.join("digests")),
            rehashes: self.rehashes(),
            decided,
            ..LocalSettings::default()
        }
    }
}

/// Empty inputs for a verifier. It reads every file, and no setting of its user changes which ones.
pub fn for_verification(
    results: Option<&Path>,
    checkout: Option<&Checkout>,
    signed_litter: BTreeSet<String>,
    reporter: &dyn Reporter,
) -> Inputs {
    let walk = Walk {
        results: real(results)
            .and_then(|results| checkout.map_or(Some(results.clone()), |one| one.path_of(&results))),
        skips_private_rules: true,
        borrows_from: checkout.map(|checkout| checkout.work_tree.clone()),
        ..Walk::default()
    };
    remote_inputs(reporter).reading(LocalSettings { walk, signed_litter, ..LocalSettings::default() })
}
