//! Compares the layers that tasks ran in with the files of a reader. No setting of this machine counts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use grey_environment::released::with_released_rules;
use grey_environment::{Audit, Auditor, Doubt, LAYER_FILE, Launchers, SignedBuild, Source, audit_setup};
use grey_files::Walk;
use grey_proof::Digest;
use grey_taskfile::{EnvironmentChoice, WantedEnvironment};

use super::source::{self, wrong};
use crate::error::Error;

/// An environment of the reader's task file, and the builds of a bundle.
pub(super) struct Comparison<'a> {
    pub(super) wanted: &'a WantedEnvironment,
    pub(super) command: &'a [String],
    pub(super) walk: &'a Walk,
    pub(super) builds: &'a [SignedBuild],
    pub(super) documents: &'a BTreeMap<Digest, Vec<u8>>,
}

impl Comparison<'_> {
    /// Returns the file or the directory after which the environment is named, too.
    pub(super) fn run(&self, source: Option<&Source>, layers: &[Digest]) -> Result<(PathBuf, Audit), Error> {
        let has_written =
            |build: &SignedBuild, layer| build.is_setup() && build.outputs.get(LAYER_FILE) == Some(layer);
        let of_setup =
            layers.iter().position(|layer| self.builds.iter().any(|build| has_written(build, layer)));
        let of_setup = if self.wanted.setup.is_some() { of_setup } else { None };
        let mut others = layers.to_vec();
        if let Some(position) = of_setup {
            others.remove(position);
        }
        let root = source::root_of(self.wanted);
        let (name, mut audit) = match source {
            Some(source) => self.by_either_rules(source, &others)?,
            None => (root.clone(), self.without_source(&others)),
        };
        if let Some(setup) = &self.wanted.setup {
            let walk = source::walk_of(self.walk, self.wanted.project.is_some());
            let layers = of_setup.map_or(layers, |position| &layers[..=position]);
            audit_setup(&source::setup_of(setup), (&root, &walk), layers, self.builds, &mut audit)
                .map_err(wrong)?;
        }
        Ok((name, audit))
    }

    fn without_source(&self, layers: &[Digest]) -> Audit {
        let mut audit = Audit::default();
        if self.wanted.choice == EnvironmentChoice::Local {
            audit
                .doubts
                .push(Doubt::Build("it is `local`, so the author has uploaded its packages".to_owned()));
        } else if !layers.is_empty() {
            audit.doubts.push(Doubt::Build("it has a layer without a build".to_owned()));
        }
        audit
    }

    /// No statement names the release that has built an environment, so the rules count that explain it best.
    fn by_either_rules(&self, source: &Source, layers: &[Digest]) -> Result<(PathBuf, Audit), Error> {
        let faults = |audit: &Audit| (audit.differences.len(), audit.doubts.len());
        let present = self.compare(source, layers);
        if present.as_ref().is_ok_and(|(_, audit)| faults(audit) == (0, 0)) {
            return present;
        }
        let released = with_released_rules(|| {
            let source = source::find(self.wanted, self.command, false).ok()??;
            self.compare(&source, layers).ok()
        });
        match released {
            Some(released)
                if present.as_ref().ok().is_none_or(|(_, audit)| faults(&released.1) < faults(audit)) =>
            {
                Ok(released)
            }
            _ => present,
        }
    }

    fn compare(&self, source: &Source, layers: &[Digest]) -> Result<(PathBuf, Audit), Error> {
        let Comparison { wanted, builds, documents, .. } = *self;
        let has_project = source::is_sent(source, wanted);
        let walk = &source::walk_of(self.walk, has_project);
        let launchers = Launchers::of_source(source, &source::selection(wanted), has_project).archive().ok();
        let launchers = Vec::from_iter(launchers.map(|archive| Digest::of(&archive)));
        let layers = layers.strip_suffix(launchers.as_slice()).unwrap_or(layers);
        let choices = &source::choices(wanted);
        let is_of_command = wanted.is_command;
        let auditor = Auditor { source, choices, walk, has_project, is_of_command, builds, documents };
        Ok((source.file.clone(), auditor.audit(layers).map_err(wrong)?))
    }
}
