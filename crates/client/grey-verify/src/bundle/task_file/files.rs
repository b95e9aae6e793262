//! Compares the reader's files with the inputs that tasks got from their submission.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::PathBuf;

use grey_directory::digest_of_listing;
use grey_inputs::{Comparison, Inputs, Upload};
use grey_proof::Digest;
use grey_proof::provenance::{GivenInputs, Input, InputKind, Item};
use grey_request::{Change, InputDifference, TaskSpec, input_differences, input_role, is_environment_layer};

use super::super::chain::{Chain, without_checkpoint};
use super::super::images::Images;
use super::super::results::is_among;
use super::super::summary::step_name;
use crate::verdict::{Findings, Gap};

/// The most paths that a sentence names.
const MAX_NAMED: usize = 10;

/// The reader's files.
pub(in super::super) struct Files<'a> {
    pub(super) chain: &'a Chain,
    pub(super) inputs: &'a Inputs,
    images: &'a Images,
    /// The bundle and the root file.
    evidence: &'a [PathBuf],
    /// The comparisons of directories, by the reader's digest and the signed one. Many tasks have the same.
    compared: BTreeMap<[Digest; 2], Result<Option<Comparison>, String>>,
}

impl<'a> Files<'a> {
    pub(in super::super) fn new(
        chain: &'a Chain,
        inputs: &'a Inputs,
        images: &'a Images,
        evidence: &'a [PathBuf],
    ) -> Files<'a> {
        Files { chain, inputs, images, evidence, compared: BTreeMap::new() }
    }

    pub(super) fn blob(&self, digest: Digest) -> Option<Vec<u8>> {
        match self.inputs.open(&digest.to_string()).ok()?? {
            Upload::Bytes(bytes) => Some(bytes),
            Upload::File(file, size_bytes) => {
                let mut bytes = Vec::new();
                file.take(size_bytes).read_to_end(&mut bytes).ok().map(|_| bytes)
            }
        }
    }

    /// The reader's item, with the digest of the signed one if their files differ only in their line endings.
    pub(super) fn converted_item(&self, own: &Item, signed: Option<&Item>) -> Item {
        let mut item = own.clone();
        if let Some((own, signed)) = item.file.as_mut().zip(signed.and_then(|item| item.file.as_ref())) {
            self.inputs.convert(own, signed);
        }
        item
    }

    /// Compares a directory whose digest differs entry by entry, if the bundle has the entries.
    fn directory(&mut self, own: Digest, signed: Digest) -> Option<&Comparison> {
        let entries = match self.chain.listings.get(&signed) {
            Some(entries) => &entries[..],
            // A bundle has no line for an empty directory, such as a project with only its task file.
            None if digest_of_listing(&[]).ok() == Some(signed) => &[],
            None => return None,
        };
        let without_evidence = |mut found: Comparison| {
            let is_evidence = |path: &String| is_among(self.evidence, &found.top.join(path));
            found.differences.retain(|(path, change)| *change != Change::New || !is_evidence(path));
            found.not_sent.retain(|path| !is_evidence(path));
            found
        };
        let compare = || {
            Ok(self
                .inputs
                .compare(&own.to_string(), entries)
                .map_err(|error| error.message)?
                .map(without_evidence))
        };
        self.compared.entry([own, signed]).or_insert_with(compare).as_ref().ok()?.as_ref()
    }

    /// The differences between the reader's inputs for a task and the signed ones.
    pub(super) fn differences(
        &mut self,
        spec: &TaskSpec,
        own: &GivenInputs,
        signed: &GivenInputs,
    ) -> Vec<String> {
        let mut signed =
            if spec.options.resume.is_some() { without_checkpoint(signed) } else { signed.clone() };
        let (name, mut found, mut own) = (step_name(&spec.name), Vec::new(), own.clone());
        // Their builds are compared instead.
        if [&own, &signed].iter().all(|given| given.files.iter().any(is_environment_layer)) {
            own.files.retain(|input| !is_environment_layer(input));
            signed.files.retain(|input| !is_environment_layer(input));
        }
        let by_path =
            BTreeMap::from_iter(signed.files.iter().map(|input| ((input.kind, input.path.clone()), input)));
        for input in &mut own.files {
            if let Some(other) = by_path.get(&(input.kind, input.path.clone())) {
                self.inputs.convert(input, other);
            }
        }
        // An input that is compared or reported in another way takes the signed digest.
        for input in own
            .files
            .iter_mut()
            .filter(|input| matches!(input.kind, InputKind::Directory | InputKind::Archive))
        {
            if signed.files.contains(input) {
                self.inputs.note_unchanged(&input.digest.to_string());
            }
            let is_other =
                |other: &&Input| (other.kind, &other.path) == (input.kind, &input.path) && *other != input;
            let Some(digest) = signed.files.iter().find(is_other).map(|other| other.digest) else { continue };
            if self.images.is_unknown(&input.digest) {
                input.digest = digest;
            } else if let Some(comparison) = self.directory(input.digest, digest) {
                found.extend(comparison.differences.iter().map(|(below, change)| {
                    let path =
                        if input.path.is_empty() { below.clone() } else { format!("{}/{below}", input.path) };
                    InputDifference::Input(InputKind::File, path, *change)
                }));
                input.digest = digest;
            }
        }
        // A tenant's isolation can take the network from a task that names none.
        let is_default = spec.options.full_isolation.is_none() && spec.options.host_network.is_none();
        let said = |difference| match difference {
            InputDifference::Input(kind, path, change) => {
                let how = match change {
                    Change::New => "is not among the files that",
                    Change::Gone => "is missing, which",
                    Change::Changed => "differs from the file that",
                };
                Some(format!("`{}` {how} {name} got", input_role(kind, &path).unwrap_or(&path)))
            }
            // Flags decide about the download cache, and the verdict lists it among the open doors.
            InputDifference::Mounts if named_mounts(&own).eq(named_mounts(&signed)) => None,
            InputDifference::Mounts => Some(format!("{name} had other mounts")),
            InputDifference::Network if is_default && signed.network == "none" => None,
            InputDifference::Network => Some(format!("{name} had the network `{}`", signed.network)),
        };
        found.into_iter().chain(input_differences(&own, &signed, &|_, _| None)).filter_map(said).collect()
    }

    /// Names the entries of directories that only one side has for a reason that may be harmless.
    pub(super) fn note_uncompared(&self, findings: &mut Findings) {
        let compared = &self.compared;
        compared
            .values()
            .filter_map(|one| one.as_ref().err())
            .for_each(|why| findings.refuse("inputs", why.clone()));
        for file in self.inputs.unsent_rules() {
            findings.gap(
                Gap::Files,
                format!(
                    "The files that {} names were not compared, and it is not among the tasks' files itself.",
                    file.display()
                ),
            );
        }
        let all = || compared.values().flatten().flatten();
        let not_sent: BTreeSet<&String> = all().flat_map(|one| &one.not_sent).collect();
        let not_cloned: BTreeSet<&String> = all().flat_map(|one| &one.not_cloned).collect();
        let not_own: BTreeSet<&String> = all().flat_map(|one| &one.not_own).collect();
        for (paths, what) in [
            (not_sent, "untracked or ignored path(s) are here, and were not among the tasks' files"),
            (not_cloned, "directory(s) of the tasks are not here, as in a fresh clone"),
            (
                not_own,
                "path(s) of the tasks would not be sent like that from here, because of a rule or a symlink",
            ),
        ] {
            let names: Vec<String> = paths.iter().take(MAX_NAMED).map(|path| format!("`{path}`")).collect();
            let more = if paths.len() > MAX_NAMED { " and others" } else { "" };
            if !paths.is_empty() {
                findings.gap(Gap::Files, format!("{} {what}: {}{more}.", paths.len(), names.join(", ")));
            }
        }
    }
}

fn named_mounts(given: &GivenInputs) -> impl Iterator<Item = &String> {
    given.mounts.iter().filter(|mount| *mount != grey_request::DOWNLOAD_CACHE_MOUNT)
}
