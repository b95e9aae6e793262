//! Reads and checks backups, the files of `grey cluster snapshot`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use grey_core::{StateLoader, WorkRow};
use grey_disk::StoreError;
use grey_node::blobs::item_lists;
use grey_node::clock::wall_ms;
use grey_node::credentials::Signing;
use grey_node::error::NodeError;
use grey_proof::{Digest, Envelope, RootClass, StreamDigest};
use grey_store::{SnapshotFacts, SnapshotPart, SnapshotReader};
use serde::{Deserialize, Serialize};

use super::shared_files::{Reading, SharedFiles};
use crate::history::applied_retention::RetentionView;
use crate::retention::{Gathered, Needed, required_blobs};

/// The only supported version of the header.
const VERSION: u8 = 1;
/// The size of the read buffer, in bytes.
const READ_BYTES: usize = 1024 * 1024;

/// The header of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    version: u8,
    grey: String,
    pub cluster: Digest,
    server: u64,
    taken_wall_ms: u64,
    /// The certificates of issuing keys that the proofs of its reports need.
    pub issuers: Vec<Envelope>,
    /// Whether the cluster has a lab root. Other backups lack the field, so that earlier versions read them.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub lab: bool,
    /// The name of the directory beside an incremental backup that has the content of its blobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<String>,
}

impl Header {
    pub fn new(signing: &Signing, server: u64, issuers: Vec<Envelope>) -> Header {
        let (cluster, lab) = (signing.cluster, signing.root.class == RootClass::Lab);
        let grey = env!("CARGO_PKG_VERSION").to_owned();
        Header {
            version: VERSION,
            grey,
            cluster,
            server,
            taken_wall_ms: wall_ms(),
            issuers,
            lab,
            files: None,
        }
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Header, NodeError> {
        let header: Header = serde_json::from_slice(bytes)
            .map_err(|error| damaged(path, &format!("its header cannot be read: {error}")))?;
        if header.version != VERSION {
            let (found, supported) = (u64::from(header.version), u64::from(VERSION));
            let file = path.display().to_string();
            return Err(StoreError::Version { file, found, supported }.into());
        }
        Ok(header)
    }

    /// Reads only the header of a backup.
    pub fn of_backup(path: &Path) -> Result<Header, NodeError> {
        let file = File::open(path).map_err(NodeError::io("open", path.display()))?;
        match SnapshotReader::begin(BufReader::new(file))?.next_part()? {
            Some(SnapshotPart::Header(bytes)) => Header::decode(path, &bytes),
            _ => Err(damaged(path, "the header is missing")),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        // Serialising to memory fails only for types without a known length, of which there are none here.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The contents of a backup.
#[derive(Debug, Clone)]
pub struct SnapshotSummary {
    pub cluster: Digest,
    /// Index of the last entry in it.
    pub index: u64,
    /// When it was taken, milliseconds since 1970.
    pub taken_wall_ms: u64,
    /// Number of history records.
    pub records: u64,
    /// Number of blobs: inputs, logs and files of tasks.
    pub contents: u64,
    /// Number of blobs that had not expired, and are not in it.
    pub missing_contents: u64,
    /// Number of blobs that are in it, and damaged. They count as missing.
    pub damaged_contents: u64,
    /// Whether its server had not received all records of ended jobs.
    pub lacks_history: bool,
    /// Length of the file, in bytes.
    pub bytes: u64,
}

impl SnapshotSummary {
    /// Whether it has all that its jobs need, and no damage.
    pub fn is_complete(&self) -> bool {
        self.missing_contents == 0 && self.damaged_contents == 0 && !self.lacks_history
    }
}

/// Receives the parts of a backup.
pub trait Visitor {
    /// Whether it needs the pieces of a blob. Otherwise an incremental backup only checks that the blob exists.
    fn reads(&self, _: &Digest) -> bool {
        true
    }

    /// An incremental backup names a blob, which it may lack.
    fn names(&mut self, _: &Digest) {}

    fn part(&mut self, part: &SnapshotPart) -> Result<(), NodeError>;
    /// The current blob is complete, and matches its digest.
    fn content(&mut self, digest: &Digest, size_bytes: u64) -> Result<(), NodeError>;
    /// The pieces of the current blob do not match its digest.
    fn damaged_content(&mut self) {}
    /// The number of blobs that the backup lacks, after its last part. Only an [`Inventory`] counts them.
    fn missing_contents(&self, _taken_ms: u64) -> u64 {
        0
    }
}

/// Compares the blobs of a backup with those that its records refer to.
#[derive(Default)]
pub struct Inventory {
    rows: StateLoader,
    live: Needed,
    records: Gathered,
    blobs: BTreeSet<Digest>,
    /// The files of each list of items; `None` until the first content, which follows all rows and records.
    listed: Option<BTreeMap<Digest, Vec<Digest>>>,
    /// The list that is being read, and its unfinished line.
    open_list: Option<(Digest, Vec<u8>)>,
    /// A row or a record does not decode. A backup of a later version is intact nevertheless.
    is_incomplete: bool,
}

impl Inventory {
    fn listed(&mut self) -> &BTreeMap<Digest, Vec<Digest>> {
        self.listed.get_or_insert_with(|| {
            let recorded = self.records.blobs().filter(|named| named.role.is_list());
            let lists = recorded.map(|named| named.blob.digest).chain(self.live.lists.iter().copied());
            lists.map(|list| (list, Vec::new())).collect()
        })
    }

    fn begin_content(&mut self, digest: Digest) {
        self.open_list = self.listed().contains_key(&digest).then(|| (digest, Vec::new()));
    }

    /// Notes the files in the complete lines of an open list.
    fn read_list(&mut self, piece: &[u8]) {
        let Some((list, line)) = &mut self.open_list else { return };
        let Some(files) = self.listed.as_mut().and_then(|listed| listed.get_mut(list)) else { return };
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            line.extend(part);
            if let Some(text) = line.strip_suffix(b"\n") {
                files.extend(item_lists::file_of(text).map(|file| file.digest));
                line.clear();
            }
        }
    }
}

impl Visitor for Inventory {
    fn part(&mut self, part: &SnapshotPart) -> Result<(), NodeError> {
        match part {
            SnapshotPart::Content(digest) => self.begin_content(*digest),
            SnapshotPart::Piece(piece) => self.read_list(piece),
            _ => {}
        }
        self.is_incomplete |= match part {
            SnapshotPart::Row(key, value) => {
                let work = WorkRow::decode(key, value);
                self.rows.retention_row(key, value).is_err()
                    || work.is_some_and(|row| self.live.add(&row).is_err())
            }
            SnapshotPart::Record(key, value) => self.records.add(*key, value).is_err(),
            _ => false,
        };
        Ok(())
    }

    fn content(&mut self, digest: &Digest, _: u64) -> Result<(), NodeError> {
        // The last line of a list needs no line end.
        self.read_list(b"\n");
        self.blobs.insert(*digest);
        Ok(())
    }

    fn damaged_content(&mut self) {
        // The lines of a damaged list may name files that never existed.
        if let Some((list, _)) = self.open_list.take()
            && let Some(listed) = &mut self.listed
        {
            listed.insert(list, Vec::new());
        }
    }

    fn missing_contents(&self, taken_ms: u64) -> u64 {
        self.missing(taken_ms).len() as u64
    }
}

impl Inventory {
    fn missing(&self, taken_ms: u64) -> BTreeSet<Digest> {
        if self.is_incomplete {
            return BTreeSet::new();
        }
        let mut required = required_blobs(&self.records, &RetentionView::of(self.rows.rows()), taken_ms);
        required.extend(&self.live.blobs);
        let lists = self.listed.iter().flatten().filter(|(list, _)| required.contains(list));
        let files: Vec<Digest> = lists.flat_map(|(_, files)| files).copied().collect();
        required.extend(files);
        required.difference(&self.blobs).copied().collect()
    }
}

pub fn damaged(path: &Path, reason: &str) -> NodeError {
    NodeError::Damaged { file: path.display().to_string(), reason: reason.to_owned() }
}

/// The directory of an incremental backup. A copy of the backup alone must not pass for one without files.
fn shared_files(backup: &Path, name: &str) -> Result<SharedFiles, NodeError> {
    let directory = Path::new(name).file_name().map(|name| backup.with_file_name(name));
    let directory = directory.filter(|directory| directory.is_dir());
    let reason = || format!("it is incremental, and needs the directory {} beside it", name.escape_debug());
    directory.map(SharedFiles).ok_or_else(|| damaged(backup, &reason()))
}

/// The blobs that a walk has met.
#[derive(Default)]
struct Contents {
    intact: u64,
    damaged: u64,
    /// The blob of a full backup whose pieces are being read.
    open: Option<(Digest, StreamDigest)>,
}

impl Contents {
    fn note(
        &mut self,
        digest: &Digest,
        reading: Reading,
        visitor: &mut impl Visitor,
    ) -> Result<(), NodeError> {
        let Reading::Intact { size_bytes } = reading else {
            self.damaged += 1;
            visitor.damaged_content();
            return Ok(());
        };
        self.intact += 1;
        visitor.content(digest, size_bytes)
    }

    fn close(&mut self, visitor: &mut impl Visitor) -> Result<(), NodeError> {
        let Some((digest, hash)) = self.open.take() else { return Ok(()) };
        let (size_bytes, found) = hash.finish();
        let reading = if found == digest { Reading::Intact { size_bytes } } else { Reading::Altered };
        self.note(&digest, reading, visitor)
    }

    /// Visits a blob of an incremental backup.
    fn visit_shared(
        &mut self,
        shared: &SharedFiles,
        digest: &Digest,
        visitor: &mut impl Visitor,
    ) -> Result<(), NodeError> {
        visitor.names(digest);
        if !shared.has(digest)? {
            return Ok(());
        }
        visitor.part(&SnapshotPart::Content(*digest))?;
        let reading = if visitor.reads(digest) {
            shared.read(digest, |piece| visitor.part(&SnapshotPart::Piece(piece.to_vec())))?
        } else {
            Reading::Intact { size_bytes: 0 }
        };
        self.note(digest, reading, visitor)
    }
}

/// Reads a whole backup, and checks all of it. A damaged blob counts as a missing one, because the rest is good without
/// it. Any other damage is an error.
pub fn walk(path: &Path, visitor: &mut impl Visitor) -> Result<(Header, SnapshotSummary), NodeError> {
    let file = File::open(path).map_err(NodeError::io("open", path.display()))?;
    let bytes = file.metadata().map_err(NodeError::io("read", path.display()))?.len();
    let mut reader =
        SnapshotReader::begin(BufReader::with_capacity(READ_BYTES, file))?.passing_damaged_pieces();
    let (mut header, mut facts): (Option<Header>, Option<SnapshotFacts>) = (None, None);
    let mut records = 0;
    let mut contents = Contents::default();
    let mut shared = None;
    while let Some(part) = reader.next_part()? {
        match &part {
            SnapshotPart::Header(bytes) => {
                let read = Header::decode(path, bytes)?;
                shared = read.files.as_deref().map(|name| shared_files(path, name)).transpose()?;
                header = Some(read);
            }
            SnapshotPart::Facts(found) => facts = Some(found.clone()),
            SnapshotPart::Record(..) => records += 1,
            SnapshotPart::Content(digest) => {
                if let Some(shared) = &shared {
                    contents.visit_shared(shared, digest, visitor)?;
                    continue;
                }
                contents.close(visitor)?;
                contents.open = Some((*digest, StreamDigest::new()));
            }
            SnapshotPart::Piece(piece) => match &mut contents.open {
                Some((_, hash)) => hash.update(piece),
                None => return Err(damaged(path, "a part of a file has no header")),
            },
            SnapshotPart::Row(..) | SnapshotPart::Hashes(_) => {}
        }
        visitor.part(&part)?;
    }
    contents.close(visitor)?;
    let (Some(header), Some(facts)) = (header, facts) else {
        return Err(damaged(path, "the header is missing"));
    };
    let (cluster, taken_wall_ms) = (header.cluster, header.taken_wall_ms);
    let (index, missing_contents) = (facts.index, visitor.missing_contents(taken_wall_ms));
    let summary = SnapshotSummary {
        cluster,
        index,
        taken_wall_ms,
        records,
        contents: contents.intact,
        missing_contents,
        damaged_contents: contents.damaged,
        lacks_history: !facts.tree_absent.is_empty(),
        bytes,
    };
    Ok((header, summary))
}

/// Checks a whole backup.
///
/// # Errors
/// When it cannot be read, is damaged, or is of another version.
pub fn check_snapshot(path: &Path) -> Result<SnapshotSummary, NodeError> {
    walk(path, &mut Inventory::default()).map(|(_, summary)| summary)
}

/// The blobs of a backup.
#[derive(Default)]
pub(super) struct Holdings {
    pub(super) present: BTreeSet<Digest>,
    /// The shared files that an incremental backup refers to.
    pub(super) named: BTreeSet<Digest>,
    /// The blobs that its jobs need, and that it lacks.
    pub(super) missing: BTreeSet<Digest>,
}

/// Makes an inventory without reading shared files, apart from lists.
struct Survey<F> {
    inventory: Inventory,
    named: BTreeSet<Digest>,
    goes_on: F,
}

impl<F: FnMut()> Visitor for Survey<F> {
    fn reads(&self, _: &Digest) -> bool {
        self.inventory.open_list.is_some()
    }

    fn names(&mut self, digest: &Digest) {
        (self.goes_on)();
        self.named.insert(*digest);
    }

    fn part(&mut self, part: &SnapshotPart) -> Result<(), NodeError> {
        (self.goes_on)();
        self.inventory.part(part)
    }

    fn content(&mut self, digest: &Digest, size_bytes: u64) -> Result<(), NodeError> {
        self.inventory.content(digest, size_bytes)
    }

    fn damaged_content(&mut self) {
        self.inventory.damaged_content();
    }

    fn missing_contents(&self, taken_ms: u64) -> u64 {
        self.inventory.missing_contents(taken_ms)
    }
}

/// Checks a backup file, and finds its blobs. `goes_on` is called for every part.
pub(super) fn survey(path: &Path, goes_on: impl FnMut()) -> Result<(SnapshotSummary, Holdings), NodeError> {
    let mut survey = Survey { inventory: Inventory::default(), named: BTreeSet::new(), goes_on };
    let (_, summary) = walk(path, &mut survey)?;
    let missing = survey.inventory.missing(summary.taken_wall_ms);
    Ok((summary, Holdings { present: survey.inventory.blobs, named: survey.named, missing }))
}

/// Whether the backup `earlier` has a blob that the jobs of `later` need, and that `later` lacks.
///
/// # Errors
/// When either cannot be read.
pub fn has_lost_blobs(earlier: &Path, later: &Path) -> Result<bool, NodeError> {
    let (_, earlier) = survey(earlier, || {})?;
    let (_, later) = survey(later, || {})?;
    Ok(!earlier.present.is_disjoint(&later.missing))
}

/// The shared files that a backup names. Of a full backup, only the header is read.
pub(super) fn shared_names(path: &Path, mut goes_on: impl FnMut()) -> Result<BTreeSet<Digest>, NodeError> {
    let file = File::open(path).map_err(NodeError::io("open", path.display()))?;
    let mut reader = SnapshotReader::begin(BufReader::with_capacity(READ_BYTES, file))?;
    let mut named = BTreeSet::new();
    while let Some(part) = reader.next_part()? {
        goes_on();
        match part {
            SnapshotPart::Header(bytes)
                if serde_json::from_slice::<Header>(&bytes).is_ok_and(|header| header.files.is_none()) =>
            {
                break;
            }
            SnapshotPart::Content(digest) => drop(named.insert(digest)),
            _ => {}
        }
    }
    Ok(named)
}
