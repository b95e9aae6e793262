//! The bundle of a job: one JSON object per line. It has the proofs of the job's tasks, and discloses their manifests.
//!
//! A line relies only on earlier ones, and bundles that follow one another are a bundle, too.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::manifest::{GivenInputs, Item, Program};
use super::statement::{ExecutionStatementV3, SealedManifest};
use crate::bundle::{BUNDLE_TYPE, BUNDLE_TYPE_V2};
use crate::digest::Digest;
use crate::envelope::Envelope;
use crate::error::ProofError;
use crate::json::from_json;
use crate::proof::Proof;
use crate::salts::Salt;
use crate::shared_parts::{Checkpoint, OwnPart, Report, SharedReader, SharedWriter, write_line};
use crate::statement::ExecutionStatement;
use crate::statement_v2::ExecutionStatementV2;
use crate::verdict::{LoggedVerdict, MAX_VERDICTS, too_many};

/// The type in the first line of a bundle.
pub const PROVENANCE_TYPE: &str = "urn:grey:provenance:v1";

/// The most entries of a directory in one line.
const ENTRIES_PER_LINE: usize = 1_000;

/// The name of the attachments with the verdicts of the next task.
const VERDICT: &str = "verdict";
/// The most bytes of one. With 8 re-executions and the longest path, it has less than 8 KiB.
const MAX_VERDICT_BYTES: usize = 32 << 10;

/// The first line of a bundle. The tasks that follow belong to its job, up to the next header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundleHeader {
    /// [`PROVENANCE_TYPE`].
    #[serde(rename = "type")]
    pub kind: String,
    /// The job's number.
    pub job_id: u64,
}

/// Tasks whose output files an attempt got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Source {
    /// The directory with their files. It is empty if the attempt got only the file of its item from them.
    pub path: String,
    /// The first number and the length of each run of tasks.
    pub tasks: Vec<(u64, u32)>,
}

/// The kind of an entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum ListedKind {
    /// A subdirectory.
    Directory,
    /// A symbolic link with its target.
    Link(String),
    /// A file.
    File {
        /// Whether its owner may execute it.
        executable: bool,
        /// Length in bytes.
        size_bytes: u64,
        /// SHA-256 of the content.
        digest: Digest,
    },
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedEntry {
    /// Its path from the top.
    pub path: String,
    /// Its kind and content.
    pub kind: ListedKind,
}

/// Entries of a directory that a manifest or a result names by its digest. Further lines can continue them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// The digest of the directory.
    pub digest: Digest,
    /// The position of the first entry, from 0.
    pub offset: usize,
    /// The entries, each directory before its content.
    pub entries: Vec<ListedEntry>,
}

impl Listing {
    /// The name and the text, if the line is an attachment: an unsigned text that a reader can check by other means. It
    /// has the form of a directory, because released verifiers refuse other lines and skip a directory that nothing names.
    pub fn attachment(&self) -> Option<(&str, &str)> {
        match (self.digest == Digest::ZERO, self.offset, self.entries.as_slice()) {
            (true, 0, [ListedEntry { path, kind: ListedKind::Link(text) }]) => Some((path, text)),
            _ => None,
        }
    }
}

/// The inputs of an attempt, with the salt under which its statement has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DisclosedInputs {
    /// The secret salt.
    pub salt: Salt,
    /// The inputs of its submission.
    pub given: Arc<GivenInputs>,
    /// The tasks whose output files it got.
    pub sources: Arc<Vec<Source>>,
    /// Its position in its array.
    pub index: u32,
    /// Its item.
    pub item: Option<Item>,
}

/// A task of a bundle. Its number and name, and the numbers of other tasks, only help to find things: no signature covers
/// them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BundledTask {
    /// The task's number. The proof of a cache hit names the task that computed the result.
    pub id: u64,
    /// The task's name.
    pub name: String,
    /// The proof of its last attempt, if it has one.
    pub proof: Option<Proof>,
    /// The manifest of a statement of version 3.
    pub manifest: Option<SealedManifest>,
    /// Its program, with the secret salt.
    pub program: Option<(Salt, Arc<Program>)>,
    /// Its inputs.
    pub inputs: Option<DisclosedInputs>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AttemptJson {
    V1(OwnPart<ExecutionStatement, Digest>),
    V2(OwnPart<ExecutionStatementV2, Salt>),
    V3(OwnPart<ExecutionStatementV3, Salt>),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct InputsJson {
    salt: Salt,
    index: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    item: Option<Item>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TaskJson {
    id: u64,
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attempt: Option<AttemptJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    program_salt: Option<Salt>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inputs: Option<InputsJson>,
}

/// A line that is no header. A program, given inputs and sources apply to the tasks that follow.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Certificate(Envelope),
    Checkpoint(Checkpoint),
    Report(Box<Report>),
    Program(Program),
    Given(GivenInputs),
    Sources(Vec<Source>),
    Directory(Listing),
    Task(Box<TaskJson>),
}

/// The latest parts that tasks share beside those of their proofs.
#[derive(Debug, Default)]
struct Latest {
    program: Option<Arc<Program>>,
    given: Option<Arc<GivenInputs>>,
    sources: Option<Arc<Vec<Source>>>,
}

/// Writes the lines of a bundle.
#[derive(Debug, Default)]
pub struct BundleWriter {
    shared: SharedWriter,
    latest: Latest,
}

fn write_if_new<T: Clone + Eq>(
    latest: &mut Option<Arc<T>>,
    now: Arc<T>,
    line: fn(T) -> Line,
    out: &mut Vec<u8>,
) {
    if latest.as_ref() != Some(&now) {
        write_line(&line(T::clone(latest.insert(now))), out);
    }
}

impl BundleWriter {
    /// Appends the header of a job.
    pub fn begin(job_id: u64, out: &mut Vec<u8>) -> BundleWriter {
        write_line(&BundleHeader { kind: PROVENANCE_TYPE.to_owned(), job_id }, out);
        BundleWriter::default()
    }

    /// Appends the entries of a directory.
    pub fn directory(digest: Digest, entries: &[ListedEntry], out: &mut Vec<u8>) {
        for (offset, part) in (0..).step_by(ENTRIES_PER_LINE).zip(entries.chunks(ENTRIES_PER_LINE)) {
            write_line(&Line::Directory(Listing { digest, offset, entries: part.to_vec() }), out);
        }
    }

    /// Appends an [attachment](Listing::attachment).
    pub fn attachment(name: &str, text: &str, out: &mut Vec<u8>) {
        let entry = ListedEntry { path: name.to_owned(), kind: ListedKind::Link(text.to_owned()) };
        BundleWriter::directory(Digest::ZERO, &[entry], out);
    }

    /// Appends a task, after its verdicts and those of its shared parts that are not written yet.
    pub fn task(&mut self, task: BundledTask, out: &mut Vec<u8>) {
        for verdict in task.proof.iter().flat_map(Proof::verdicts) {
            // The type has only texts as keys.
            BundleWriter::attachment(VERDICT, &serde_json::to_string(verdict).unwrap_or_default(), out);
        }
        let attempt = task.proof.map(|proof| match (proof, task.manifest) {
            (Proof::V1(proof), _) => AttemptJson::V1(self.shared.write(proof, out)),
            (Proof::V2(proof), None) => AttemptJson::V2(self.shared.write(proof, out)),
            (Proof::V2(proof), Some(manifest)) => {
                let OwnPart { statement: execution, result, leaf } = self.shared.write(proof, out);
                AttemptJson::V3(OwnPart {
                    statement: ExecutionStatementV3 { execution, manifest },
                    result,
                    leaf,
                })
            }
        });
        let program_salt = task.program.map(|(salt, program)| {
            write_if_new(&mut self.latest.program, program, Line::Program, out);
            salt
        });
        let inputs = task.inputs.map(|DisclosedInputs { salt, given, sources, index, item }| {
            write_if_new(&mut self.latest.given, given, Line::Given, out);
            write_if_new(&mut self.latest.sources, sources, Line::Sources, out);
            InputsJson { salt, index, item }
        });
        let task = TaskJson { id: task.id, name: task.name, attempt, program_salt, inputs };
        write_line(&Line::Task(Box::new(task)), out);
    }
}

/// The content of a line that is not only a shared part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BundleEntry {
    /// The begin of the tasks of a job.
    Header(BundleHeader),
    /// A part of a directory.
    Directory(Listing),
    /// A task.
    Task(Box<BundledTask>),
}

fn unreadable(reason: impl ToString) -> ProofError {
    ProofError::Unreadable { expected: "a line of a bundle", reason: reason.to_string() }
}

/// A line that tasks share.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    Certificate(Digest),
    Checkpoint,
    Report,
    Program,
    Given,
    Sources,
}

impl Line {
    fn shared(&self) -> Option<Shared> {
        match self {
            Line::Certificate(certificate) => Some(Shared::Certificate(Digest::of(&certificate.payload))),
            Line::Checkpoint(_) => Some(Shared::Checkpoint),
            Line::Report(_) => Some(Shared::Report),
            Line::Program(_) => Some(Shared::Program),
            Line::Given(_) => Some(Shared::Given),
            Line::Sources(_) => Some(Shared::Sources),
            Line::Directory(_) | Line::Task(_) => None,
        }
    }
}

/// Reads the lines of a bundle without verifying them.
#[derive(Debug, Default)]
pub struct BundleReader {
    shared: SharedReader,
    latest: Latest,
    /// The shared lines since the last task.
    fresh: BTreeSet<Shared>,
    /// The verdicts since the last task.
    verdicts: Vec<LoggedVerdict>,
    unused_lines: u64,
}

impl BundleHeader {
    /// The header in a line, if the line is one of this version.
    pub fn decode(line: &[u8]) -> Option<BundleHeader> {
        from_json(line).ok().filter(|header: &BundleHeader| header.kind == PROVENANCE_TYPE)
    }
}

impl BundleReader {
    /// The entry in a line. `None` for a part that later entries share.
    ///
    /// # Errors
    /// When the line is malformed, or relies on a line that did not precede it.
    pub fn read(&mut self, line: &[u8]) -> Result<Option<BundleEntry>, ProofError> {
        let parsed: Result<Line, _> = from_json(line);
        if let Some(shared) = parsed.as_ref().ok().and_then(Line::shared) {
            self.fresh.insert(shared);
            self.unused_lines += 1;
        }
        match parsed {
            Ok(Line::Certificate(certificate)) => {
                self.shared.add_certificate(certificate, line.len()).map_err(unreadable)?;
            }
            Ok(Line::Checkpoint(checkpoint)) => self.shared.checkpoint = Some(checkpoint),
            Ok(Line::Report(report)) => self.shared.report = Some(report),
            Ok(Line::Program(program)) => self.latest.program = Some(Arc::new(program)),
            Ok(Line::Given(given)) => self.latest.given = Some(Arc::new(given)),
            Ok(Line::Sources(sources)) => self.latest.sources = Some(Arc::new(sources)),
            Ok(Line::Directory(listing)) => match listing.attachment() {
                Some((VERDICT, text)) => self.add_verdict(text)?,
                _ => return Ok(Some(BundleEntry::Directory(listing))),
            },
            Ok(Line::Task(task)) => {
                self.count_used_lines(&task);
                return Ok(Some(BundleEntry::Task(Box::new(self.task(*task).map_err(unreadable)?))));
            }
            Err(error) => {
                let header = BundleHeader::decode(line).ok_or_else(|| unreadable(error))?;
                return Ok(Some(BundleEntry::Header(header)));
            }
        }
        Ok(None)
    }

    fn add_verdict(&mut self, text: &str) -> Result<(), ProofError> {
        if text.len() > MAX_VERDICT_BYTES {
            return Err(unreadable(format!("a verdict has more than {MAX_VERDICT_BYTES} bytes")));
        }
        if self.verdicts.len() == MAX_VERDICTS {
            return Err(unreadable(too_many()));
        }
        let verdict = from_json(text.as_bytes());
        self.verdicts.push(verdict.map_err(|error| unreadable(format!("a verdict is malformed: {error}")))?);
        self.unused_lines += 1;
        Ok(())
    }

    /// The number of shared lines so far that the next task has not used. [`BundleWriter`] writes none.
    pub fn unused_lines(&self) -> u64 {
        self.unused_lines
    }

    fn count_used_lines(&mut self, task: &TaskJson) {
        for line in core::mem::take(&mut self.fresh) {
            self.unused_lines -= u64::from(match line {
                Shared::Certificate(id) => task.attempt.is_some() && self.shared.names(&id),
                Shared::Checkpoint | Shared::Report => task.attempt.is_some(),
                Shared::Program => task.program_salt.is_some(),
                Shared::Given | Shared::Sources => task.inputs.is_some(),
            });
        }
    }

    fn task(&mut self, task: TaskJson) -> Result<BundledTask, String> {
        let (proof, manifest) = match task.attempt {
            None => (None, None),
            Some(AttemptJson::V1(own)) => (Some(Proof::V1(self.shared.proof(BUNDLE_TYPE, own)?)), None),
            Some(AttemptJson::V2(own)) => (Some(Proof::V2(self.shared.proof(BUNDLE_TYPE_V2, own)?)), None),
            Some(AttemptJson::V3(OwnPart { statement, result, leaf })) => {
                let own = OwnPart { statement: statement.execution, result, leaf };
                (Some(Proof::V2(self.shared.proof(BUNDLE_TYPE_V2, own)?)), Some(statement.manifest))
            }
        };
        let verdicts = core::mem::take(&mut self.verdicts);
        let proof = proof.map(|proof| {
            self.unused_lines -= verdicts.len() as u64;
            proof.with_verdicts(verdicts)
        });
        if manifest.is_none() && (task.program_salt.is_some() || task.inputs.is_some()) {
            return Err("it discloses a manifest, and has no statement of version 3".to_owned());
        }
        let missing = |what: &str| format!("no earlier line has the task's {what}");
        let program = match task.program_salt {
            Some(salt) => Some((salt, self.latest.program.clone().ok_or_else(|| missing("program"))?)),
            None => None,
        };
        let inputs = match task.inputs {
            Some(InputsJson { salt, index, item }) => {
                let given = self.latest.given.clone().ok_or_else(|| missing("given inputs"))?;
                let sources = self.latest.sources.clone().ok_or_else(|| missing("sources"))?;
                Some(DisclosedInputs { salt, given, sources, index, item })
            }
            None => None,
        };
        Ok(BundledTask { id: task.id, name: task.name, proof, manifest, program, inputs })
    }
}

impl BundledTask {
    /// Whether the signed leaf covers the manifest. A task without one has nothing to cover.
    pub fn has_signed_manifest(&self) -> bool {
        match (&self.proof, &self.manifest) {
            (Some(Proof::V2(proof)), Some(manifest)) => proof.leaf.salt == manifest.leaf_salt(),
            (_, manifest) => manifest.is_none(),
        }
    }
}
