//! How a command reads the files of this machine, and what it has seen there. All of its tasks share this.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::path::{Path, PathBuf};

use grey_directory::Blob;
use grey_files::{
    Decided, Entry, Found, GREY_IGNORE, HeldBack, Purpose, Remark, Report, Unsent, Walk, held_back,
    local_path, unsent,
};
use grey_proof::Digest;
use grey_proof::provenance::{ListedEntry, ListedKind};
use serde::Serialize;

use crate::digest_cache::DigestCache;
use crate::directories::blob_of;
use crate::error::Error;
use crate::line_endings;
use crate::linux_form::{LinuxForm, LinuxForms};
use crate::sent::{PathContent, SentEntry, SentFiles};
use crate::used::{SentDirectory, Used, UsedEntry};

/// The settings for local files. The default remembers nothing.
#[derive(Debug, Clone, Default)]
pub struct LocalSettings {
    pub walk: Walk,
    /// The directory in which digests are remembered between commands.
    pub digest_cache: Option<PathBuf>,
    /// Whether every file is read, also if its digest is remembered.
    pub rehashes: bool,
    /// By the real path of each project.
    pub decided: BTreeMap<PathBuf, Decided>,
    /// The places at which a proof names files of a file manager. A verifier must read these.
    pub signed_litter: BTreeSet<String>,
}

/// A path that a task would get, or that is left out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Previewed {
    /// The path in the working directory. Standard input and archives have their local path.
    pub path: String,
    /// `file`, `directory`, `symlink`, `stdin`, `archive` or `data`.
    pub kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The target of a symlink, or the name of a data set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The rule that leaves it out, or another cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
}

impl Previewed {
    pub(crate) fn new(path: &Path, kind: &'static str, size_bytes: Option<u64>) -> Previewed {
        let path = String::from_utf8_lossy(&grey_files::portable(path)).into_owned();
        Previewed { path, kind, size_bytes, target: None, left_out: None }
    }
}

#[derive(Default)]
pub(crate) struct Local {
    pub(crate) walk: Walk,
    /// The project that only a file of defaults has named.
    pub(crate) confined: RefCell<Option<PathBuf>>,
    decided: BTreeMap<PathBuf, Decided>,
    pub(crate) signed_litter: BTreeSet<String>,
    pub(crate) keeps_ignored_directories: Cell<bool>,
    pub(crate) digest_cache: DigestCache,
    forms: LinuxForms,
    pub(crate) remarks: RefCell<Vec<Remark>>,
    /// The directories whose remarks were noted.
    reported: RefCell<BTreeSet<PathBuf>>,
    pub(crate) used: RefCell<Used>,
    /// It stays empty unless the command has a directory for results.
    pub(crate) sent: RefCell<SentFiles>,
    /// The files `.greyignore` that are not sent.
    pub(crate) unsent_rules: RefCell<Vec<PathBuf>>,
    /// The entries that stay behind, by project.
    pub(crate) unsent: RefCell<BTreeMap<PathBuf, Vec<Unsent>>>,
    /// The secret files of input directories that need a decision, by the real paths of these directories.
    pub(crate) input_secrets: RefCell<BTreeMap<PathBuf, BTreeSet<Unsent>>>,
    /// The digests of the lists of modification times.
    pub(crate) time_lists: RefCell<BTreeSet<String>>,
    /// Only a command that sends nothing has this.
    pub(crate) preview: RefCell<Option<BTreeSet<Previewed>>>,
}

impl Local {
    pub(crate) fn new(
        LocalSettings { walk, digest_cache, rehashes, decided, signed_litter }: LocalSettings,
    ) -> Local {
        let digest_cache = DigestCache::open(digest_cache, rehashes);
        Local { walk, decided, signed_litter, digest_cache, ..Local::default() }
    }

    pub(crate) fn form_of(&self, file: &Path, facts: &Metadata) -> LinuxForm {
        self.forms.of(file, facts, &self.digest_cache)
    }

    /// The size and the digest of a file as a task gets it.
    pub(crate) fn sent_blob(&self, file: &Path, facts: &Metadata) -> Result<Blob, Error> {
        if self.form_of(file, facts).has_unix_lines
            && let Some(blob) = line_endings::form(file, line_endings::LF)
        {
            return Ok(blob);
        }
        blob_of(file, facts, &self.digest_cache)
    }

    pub(crate) fn walk_of(&self, top: &Path) -> Walk {
        Walk { is_confined: self.confined.borrow().as_deref() == Some(top), ..self.walk.clone() }
    }

    /// Passes each entry that a task gets to `visit`.
    pub(crate) fn walk(
        &self,
        sent: &SentDirectory,
        visit: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<Report, Error> {
        let mut walk = self.walk_of(&sent.top);
        walk.keeps_ignored_directories = self.keeps_ignored_directories.get();
        walk.replaced = sent.part.replaced.iter().map(|path| path.as_bytes().to_vec()).collect();
        if sent.purpose == Purpose::Project
            && let Some(decided) = sent.top.canonicalize().ok().and_then(|real| self.decided.get(&real))
        {
            walk.decided = decided.clone();
        }
        let mut visit = sent.part.filter(visit);
        if sent.purpose != Purpose::Input {
            return walk.run(&sent.top, sent.purpose, &mut visit);
        }
        let top = sent.top.canonicalize().unwrap_or_else(|_| sent.top.clone());
        walk.run(&sent.top, sent.purpose, &mut |entry| {
            let is_file = matches!(entry.found, Found::File(_));
            if is_file && self.holds_back(&top, &local_path(&entry.path))? { Ok(()) } else { visit(entry) }
        })
    }

    /// Whether a file below the input directory with the real path `top` stays here, because it may have secrets.
    pub(crate) fn holds_back(&self, top: &Path, path: &Path) -> Result<bool, Error> {
        if !self.walk.holds_back_secrets {
            return Ok(false);
        }
        let rules = self.decided.get(top).map_or(&[][..], |decided| &decided.rules);
        let Some(held) = held_back(top, path, rules)? else { return Ok(false) };
        if let HeldBack::Undecided(entry) = held {
            self.input_secrets.borrow_mut().entry(top.to_owned()).or_default().insert(entry);
        }
        Ok(true)
    }

    /// Notes the entries that a task got in place of a reader's directory.
    pub(crate) fn note_got(&self, sent: &SentDirectory, got: &[ListedEntry]) {
        let used = |kind: &ListedKind| match *kind {
            ListedKind::Directory => UsedEntry::Directory,
            ListedKind::Link(_) => UsedEntry::Link,
            ListedKind::File { executable, size_bytes, digest } => {
                UsedEntry::File { blob: Blob { digest, size_bytes }, executable }
            }
        };
        let entries = got.iter().map(|entry| (entry.path.clone().into_bytes(), used(&entry.kind)));
        self.used.borrow_mut().got.entry(sent.clone()).or_default().push(entries.collect());
    }

    /// Whether a reader's file has a signed digest with other line endings. Notes the file if so.
    pub(crate) fn converts_to(&self, file: &Path, signed: Digest) -> bool {
        let converts = line_endings::converts_to(file, signed);
        if converts {
            self.used.borrow_mut().converted.insert(file.to_owned());
        }
        converts
    }

    pub(crate) fn note_project(&self, top: &Path) {
        self.sent.borrow_mut().projects.extend(top.canonicalize());
    }

    /// Notes an input by any of its paths.
    pub(crate) fn note_named(
        &self,
        path: Option<&Path>,
        place: &Path,
        content: PathContent,
        size_bytes: u64,
    ) {
        let real = |path: &Path| {
            Some(std::path::absolute(path).ok()?.parent()?.canonicalize().ok()?.join(path.file_name()?))
        };
        if self.walk.results.is_some() {
            let local = path.and_then(real);
            let entry =
                SentEntry { local, place: place.to_owned(), is_of_project: false, content, size_bytes };
            self.sent.borrow_mut().entries.push(entry);
        }
    }

    /// Returns whether a task can reach other files through the directory.
    pub(crate) fn note_report(&self, top: &Path, report: Report) -> bool {
        let entries = unsent(&report, self.walk.results.as_deref());
        let Report { left_out, remarks, has_link_in_place, .. } = report;
        self.unsent.borrow_mut().insert(top.to_owned(), entries);
        let ignored = left_out.iter().filter(|one| one.is_directory && one.is_ignored());
        self.sent.borrow_mut().ignored.extend(ignored.map(|one| one.local.clone()));
        let rules = left_out.iter().filter(|one| one.local.ends_with(GREY_IGNORE));
        self.unsent_rules.borrow_mut().extend(rules.map(|one| one.local.clone()));
        let leads_outside = has_link_in_place || remarks.iter().any(Remark::leads_outside);
        // Each part of a project has the remarks of the whole.
        if self.reported.borrow_mut().insert(top.to_owned()) {
            self.remarks.borrow_mut().extend(remarks);
        }
        leads_outside
    }

    pub(crate) fn note_preview(&self, row: impl FnOnce() -> Previewed) {
        if let Some(rows) = &mut *self.preview.borrow_mut() {
            rows.insert(row());
        }
    }

    /// Lists a directory that a task would get at `place`, if this is a preview.
    pub(crate) fn preview_directory(&self, sent: &SentDirectory, place: &Path) -> Result<(), Error> {
        if self.preview.borrow().is_none() {
            return Ok(());
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let row = |path: &[u8], kind, size_bytes| Previewed::new(&place.join(text(path)), kind, size_bytes);
        let report = self.walk(sent, |Entry { path, found, .. }| {
            self.note_preview(|| match found {
                Found::Directory => row(&path, "directory", None),
                Found::Link(target) => {
                    Previewed { target: Some(text(&target)), ..row(&path, "symlink", None) }
                }
                Found::File(facts) => row(&path, "file", Some(facts.len())),
            });
            Ok::<(), Error>(())
        })?;
        for one in &report.left_out {
            let kind = if one.is_directory { "directory" } else { "file" };
            self.note_preview(|| Previewed { left_out: Some(one.reason()), ..row(&one.path, kind, None) });
        }
        self.note_report(&sent.top, report);
        Ok(())
    }
}
