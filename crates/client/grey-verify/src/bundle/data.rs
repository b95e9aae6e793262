//! Finds the digests of a task file's data sets among the signed inputs, and compares them with the reader's copies.
//!
//! Workers sign the digest at a path. The name and the version belong to the author's cluster, and nobody signs those.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_api::{DirectoryRequest, InputRequest, TaskRequest};
use grey_client::error::Error;
use grey_client::results::attachments::DATA_ATTACHMENT;
use grey_inputs::{Checkout, DataCopy};
use grey_io::suggest::closest_match;
use grey_proof::Digest;
use grey_proof::provenance::{Input, InputKind};
use grey_request::{Change, DataName};
use grey_taskfile::{DataInput, Prepared};
use serde::Serialize;

use super::chain::{Chain, ForLast};
use super::summary::{listed, step_name};
use crate::verdict::{Findings, Gap};

const CHECK: &str = "data";

/// The reader's copy of a data set, from `--data`.
#[derive(Clone)]
pub struct NamedCopy {
    pub name: DataName,
    pub path: PathBuf,
}

/// A data set that tasks got.
#[derive(Serialize)]
pub(super) struct Signed {
    name: String,
    /// The number in the task file, or else the author's word.
    version: Option<u32>,
    digest: String,
    /// The reader's copy, if there is one.
    copy: Option<String>,
    /// Whether that copy has the digest.
    is_compared: bool,
    #[serde(skip)]
    is_directory: bool,
    #[serde(skip)]
    written: DataName,
    #[serde(skip)]
    default_copies: BTreeSet<PathBuf>,
}

pub(super) fn is_attachment(name: &str) -> bool {
    name == DATA_ATTACHMENT
}

/// For each name of tasks and each path with a data set, the different inputs that tasks got there, in their order.
fn signed_inputs<'a>(chain: &'a Chain, data: &[DataInput]) -> BTreeMap<(&'a str, &'a str), Vec<&'a Input>> {
    let places = BTreeSet::from_iter(data.iter().map(|input| input.place.as_str()));
    let mut found: BTreeMap<(&str, &str), Vec<&Input>> = BTreeMap::new();
    let mut at_places = ForLast::new();
    // The job's own tasks come first. A rerun takes the others from earlier jobs.
    let mut tasks = Vec::from_iter(chain.tasks.values());
    tasks.sort_by_key(|task| task.job != chain.job);
    for task in tasks {
        let Some(inputs) = task.inputs() else { continue };
        let is_data = |input: &&Input| {
            matches!(input.kind, InputKind::Directory | InputKind::File | InputKind::Executable)
                && places.contains(input.path.as_str())
        };
        for input in
            at_places.get(&inputs.given, || Vec::from_iter(inputs.given.files.iter().filter(is_data)))
        {
            let known = found.entry((&task.name, &input.path)).or_default();
            if !known.contains(input) {
                known.push(input);
            }
        }
    }
    found
}

/// Only the digest of an input is signed, so its sizes do not matter.
fn add_input(task: &mut TaskRequest, path: String, signed: &Input) {
    let digest = signed.digest.to_string();
    if signed.kind == InputKind::Directory {
        let index_digest = Digest::ZERO.to_string();
        task.directories.push(DirectoryRequest {
            path,
            digest,
            files: 0,
            size_bytes: 0,
            index_digest,
            index_size_bytes: 0,
        });
    } else {
        task.inputs.push(InputRequest {
            path,
            digest,
            size_bytes: 0,
            executable: signed.kind == InputKind::Executable,
        });
    }
}

/// Gives each task of the reader's job the inputs that its data sets have stood for. A name has one digest in a job, so the
/// comparison of the tasks refuses any that got another one.
pub(super) fn stand_in(prepared: &mut Prepared, chain: &Chain, findings: &mut Findings) -> Vec<Signed> {
    let signed = signed_inputs(chain, &prepared.data);
    let mut names_at: BTreeMap<(String, &str), Vec<&DataName>> = BTreeMap::new();
    let mut chosen: BTreeMap<&DataName, (&Input, BTreeSet<PathBuf>)> = BTreeMap::new();
    for DataInput { task, name, place, local, .. } in &prepared.data {
        let Some(task) = prepared.request.tasks.get_mut(*task) else { continue };
        let task_name = task.name.clone().unwrap_or_default();
        // Tasks of one name can have different data sets at one path. They then follow the order of the file.
        let names = names_at.entry((task_name.clone(), place)).or_default();
        if !names.contains(&name) {
            names.push(name);
        }
        let position = names.iter().position(|other| *other == name).unwrap_or(0);
        let inputs = signed.get(&(task_name.as_str(), place.as_str()));
        let Some(input) = inputs.and_then(|inputs| inputs.get(position).or(inputs.last())) else {
            if chain.tasks.values().any(|task| task.name == task_name && task.inputs().is_some()) {
                let step = step_name(&task_name);
                findings.refuse(
                    "inputs",
                    format!("{step} got nothing at `{place}`, where the data set {name} belongs"),
                );
            }
            continue;
        };
        let (input, copies) = chosen.entry(name).or_insert((input, BTreeSet::new()));
        copies.insert(local.clone());
        add_input(task, place.clone(), input);
    }
    let mut found = Vec::new();
    for (name, (input, default_copies)) in chosen {
        found.push(Signed {
            name: name.name.clone(),
            version: name.version,
            digest: input.digest.to_string(),
            copy: None,
            is_compared: false,
            is_directory: input.kind == InputKind::Directory,
            written: name.clone(),
            default_copies,
        });
    }
    found
}

/// The versions that the author says the job had.
fn claimed(chain: &Chain, findings: &mut Findings) -> Vec<DataName> {
    let Some(text) = chain.attachments.get(DATA_ATTACHMENT) else { return Vec::new() };
    match text.split(' ').map(str::parse).collect() {
        Ok(names) => names,
        Err(_) => {
            findings.refuse(CHECK, "the bundle's line about its data sets is malformed".to_owned());
            Vec::new()
        }
    }
}

/// Refuses a `--data` for a data set that the job lacks, which would otherwise pass for a comparison.
fn check_copies(all: &[Signed], copies: &[NamedCopy]) -> Result<(), Error> {
    for NamedCopy { name, path } in copies {
        if !all.iter().any(|signed| signed.is_named(name)) {
            let error = Error::usage(format!("--data: no task of the task file got the data set {name}"));
            return Err(match closest_match(&name.name, all.iter().map(|signed| signed.name.as_str())) {
                Some(near) if near != name.name => error.hint(format!("did you mean `{near}`?")),
                _ => error,
            });
        }
        if !path.exists() {
            return Err(Error::usage(format!("--data: {} does not exist", path.display())));
        }
    }
    Ok(())
}

/// A path as the reader knows it: in the work tree instead of the copy of a commit, and from the current directory.
fn readers_path(path: &Path, checkout: Option<&Checkout>) -> PathBuf {
    let mut path = path.to_owned();
    if let Some(checkout) = checkout
        && let Ok(below) = path.strip_prefix(&checkout.top)
    {
        path = checkout.work_tree.join(below);
    }
    let path = PathBuf::from_iter(path.components().filter(|part| *part != std::path::Component::CurDir));
    let here = Path::new(".").canonicalize().unwrap_or_default();
    path.strip_prefix(here).map_or_else(|_| path.clone(), Path::to_owned)
}

impl Signed {
    fn is_named(&self, name: &DataName) -> bool {
        name.name == self.name && name.version.is_none_or(|version| Some(version) == self.version)
    }

    fn title(&self) -> String {
        DataName { name: self.name.clone(), version: self.version }.to_string()
    }

    /// Takes the version from the author's word, or refuses that word if the task file has another one.
    fn set_version(&mut self, claimed: &[DataName], findings: &mut Findings) {
        let same_name = claimed.iter().filter(|other| other.name == self.name);
        let Some(latest) = same_name.filter_map(|other| other.version).max() else { return };
        if self.version.is_none() {
            self.version = Some(latest);
        } else if !claimed.contains(&self.written) {
            let name = &self.name;
            let refusal = format!(
                "the task file names {}, and the author says that the job had {name}@{latest}",
                self.written
            );
            findings.refuse(CHECK, refusal);
        }
    }

    /// A file can have the digest of a directory, so the kind counts too.
    fn is_at(&self, path: &Path) -> Result<bool, Error> {
        Ok(path.exists()
            && path.is_dir() == self.is_directory
            && DataCopy::new(path, None).is_one_of(&[&self.digest])?)
    }

    /// The files in which a copy differs, if the bundle lists those of the data set.
    fn differences(&self, copy: &DataCopy, chain: &Chain) -> String {
        let entries = self.digest.parse::<Digest>().ok().and_then(|digest| chain.listings.get(&digest));
        // The refusal stands without these details.
        let Some(Ok(comparison)) = entries.map(|entries| copy.compare(entries)) else { return String::new() };
        let mut paths = Vec::new();
        for (path, change) in &comparison.differences {
            paths.push(match change {
                Change::New => format!("`{path}` is extra"),
                Change::Gone => format!("`{path}` is missing"),
                Change::Changed => format!("`{path}` is changed"),
            });
        }
        if paths.is_empty() { String::new() } else { format!(": {}", listed(paths.iter())) }
    }

    /// Compares the copies at these paths. Only a copy that equals the signed files counts as compared.
    fn compare(
        &mut self,
        paths: Vec<PathBuf>,
        checkout: Option<&Checkout>,
        chain: &Chain,
        findings: &mut Findings,
    ) -> Result<(), Error> {
        let title = self.title();
        let digest = self.digest.clone();
        let mut has_copy = false;
        for path in &paths {
            let own = readers_path(path, checkout);
            let shown = own.display();
            let copy = DataCopy::new(&own, None);
            // A commit may track another version than the work tree has.
            if self.is_at(&own)? || (checkout.is_some() && self.is_at(path)?) {
                let meaning = format!("tasks got your copy of {title} in {shown}, with the digest {digest}");
                findings.end(CHECK, 1, meaning);
                self.is_compared = true;
            } else if copy.is_missing()? {
                continue;
            } else {
                let details = self.differences(&copy, chain);
                let refusal =
                    format!("your {shown} differs from {title}, which has the digest {digest}{details}");
                findings.refuse(CHECK, refusal);
                findings.end(CHECK, 0, String::new());
            }
            has_copy = true;
            self.copy = Some(shown.to_string());
        }
        if !has_copy {
            let path = paths.first().map(|path| readers_path(path, checkout)).unwrap_or_default();
            let shown = path.display();
            let name = &self.name;
            findings.gap(
                Gap::Data,
                format!(
                    "The data set {title} with the digest {digest} was not compared. Put a copy at {shown}, or name one \
                     with --data {name}=PATH. On the author's cluster, `grey data get {title} {shown}` fetches it."
                ),
            );
        }
        Ok(())
    }
}

/// Compares each data set with the reader's copy.
pub(super) fn check(
    all: &mut [Signed],
    copies: &[NamedCopy],
    checkout: Option<&Checkout>,
    chain: &Chain,
    findings: &mut Findings,
) -> Result<(), Error> {
    let claimed = claimed(chain, findings);
    for signed in all.iter_mut() {
        signed.set_version(&claimed, findings);
    }
    findings.end(CHECK, 0, String::new());
    check_copies(all, copies)?;
    for signed in all.iter_mut() {
        let named = copies.iter().filter(|copy| signed.is_named(&copy.name));
        let mut paths = Vec::from_iter(named.map(|copy| copy.path.clone()));
        if paths.is_empty() {
            paths.extend(signed.default_copies.iter().cloned());
        }
        signed.compare(paths, checkout, chain, findings)?;
    }
    if !all.is_empty() {
        findings.not_checked("No signature covers the names and versions of data sets, only their digests.");
    }
    Ok(())
}
