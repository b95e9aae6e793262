//! The entries of a local directory that are sent, in the order of its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirEntry, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use grey_directory::{MAX_ENTRIES, MAX_PATH_BYTES};

use crate::error::{FilesError, unreadable};
use crate::git::{GIT, Variables};
use crate::links::{Destination, Root, destination, path_inside};
use crate::paths::{local, names, portable, sent_path};
use crate::remark::Remark;
use crate::secret::{is_of_node, is_secret};
use crate::selection::{
    GIT_IGNORE, LEAVE, PERSONAL_FILE, Reason, RuleReader, SWEEP_RESULTS, Scope, Standing, has_needless_name,
    is_of_file_manager, is_of_tool,
};

const RESULTS: &str = "the directory of --results";
const REPLACED: &str = "a data set takes its place";

/// The kind of a local directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// An input: ignored files count, and a symlink to a file counts as that file.
    Input,
    /// A project: ignored files are left out, and symlinks within it stay symlinks.
    Project,
    /// Fetched results: everything counts as it is.
    Results,
}

/// The settings of a walk.
#[derive(Debug, Clone, Default)]
pub struct Walk {
    /// The directory to which results are fetched, without symlinks in its path. A project ignores it.
    pub results: Option<PathBuf>,
    /// Whether a symlink to a directory elsewhere stays a symlink, instead of bringing that directory.
    pub keeps_links: bool,
    /// Whether only the rules count that every clone has, and not Git's configuration or `info/exclude`.
    pub skips_private_rules: bool,
    /// Whether symlinks bring no files from elsewhere, because the user has not named this directory.
    pub is_confined: bool,
    /// The work tree whose untracked files this directory has as symlinks, because it is a copy of a commit.
    pub borrows_from: Option<PathBuf>,
    /// Whether a project leaves out untracked files that look like secrets, unless `.greyignore` asks for them.
    pub holds_back_secrets: bool,
    /// Whether a directory that Git ignores is sent empty, because a command may expect it.
    pub keeps_ignored_directories: bool,
    /// The paths at which a task gets other files. They are left out unread, and so are the directories that only lead to them.
    pub replaced: Vec<Vec<u8>>,
    pub decided: Decided,
}

/// The decisions about a project that its `.greyignore` does not have.
#[derive(Debug, Clone, Default)]
pub struct Decided {
    /// Further lines for the `.greyignore` at its top.
    pub rules: Vec<u8>,
    /// By the path of each symlink in the project.
    pub links: BTreeMap<Vec<u8>, LinkUse>,
}

/// The way in which a task gets the data behind a symlink that leaves the project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkUse {
    Copy,
    /// The task gets the symlink, and uses what its worker has at that path.
    InPlace,
}

#[derive(Debug)]
pub enum Found {
    Directory,
    Link(Vec<u8>),
    File(Metadata),
}

/// An entry that is sent.
#[derive(Debug)]
pub struct Entry {
    /// Its path on this machine. No directory in it is a symlink.
    pub local: PathBuf,
    /// Its path from the top of the directory.
    pub path: Vec<u8>,
    pub found: Found,
    /// Whether it is an untracked entry of a repository, which another user's private rules could leave out.
    pub is_untracked: bool,
}

/// An entry that is not sent. A directory stands for everything in it.
#[derive(Debug)]
pub struct LeftOut {
    pub local: PathBuf,
    pub path: Vec<u8>,
    pub is_directory: bool,
    pub(crate) reason: Reason,
}

impl LeftOut {
    /// The rule that leaves it out, or another cause.
    pub fn reason(&self) -> String {
        self.reason.to_string()
    }

    /// Whether a rule of an ignore file leaves it out.
    pub fn is_ignored(&self) -> bool {
        matches!(self.reason, Reason::Rule(_))
    }
}

#[derive(Debug, Default)]
pub struct Report {
    pub left_out: Vec<LeftOut>,
    pub remarks: Vec<Remark>,
    pub is_in_repository: bool,
    /// Whether a task can reach files that no digest covers, through a symlink that its user has decided to keep.
    pub has_link_in_place: bool,
    /// The rules of Git whose files the user has decided to leave.
    pub(crate) settled_rules: BTreeSet<String>,
}

type Visit<'a, E> = &'a mut dyn FnMut(Entry) -> Result<(), E>;

impl Walk {
    /// Passes each entry to `visit`, a directory just before its content.
    ///
    /// # Errors
    /// A directory or a file with rules cannot be read, a limit is exceeded, or `visit` fails.
    pub fn run<E: From<FilesError>>(
        &self,
        top: &Path,
        purpose: Purpose,
        visit: Visit<'_, E>,
    ) -> Result<Report, E> {
        self.run_with(top, purpose, |name| std::env::var_os(name), visit)
    }

    fn leads_to_replaced(&self, directory: &[u8]) -> bool {
        self.replaced
            .iter()
            .any(|path| path.strip_prefix(directory).is_some_and(|rest| rest.starts_with(b"/")))
    }

    fn run_with<E: From<FilesError>>(
        &self,
        named: &Path,
        purpose: Purpose,
        variables: Variables,
        visit: Visit<'_, E>,
    ) -> Result<Report, E> {
        let top = named.canonicalize().map_err(unreadable(named))?;
        let rules = RuleReader { top: &top, private: (!self.skips_private_rules).then_some(variables) };
        let rules = (purpose == Purpose::Project).then_some(rules);
        let (mut scope, passed_over) =
            rules.as_ref().map(|rules| rules.open(&top)).transpose()?.unwrap_or_default();
        if rules.is_some() && !self.decided.rules.is_empty() {
            scope.grey.add(crate::GREY_IGNORE, &self.decided.rules, false);
        }
        let report = Report {
            is_in_repository: scope.is_in_repository(),
            settled_rules: scope.grey.lines_after(LEAVE).map(str::to_owned).collect(),
            ..Report::default()
        };
        let mut walker = Walker {
            settings: self,
            named,
            purpose,
            rules,
            visit,
            roots: Vec::new(),
            waiting: Vec::new(),
            inner_links: Vec::new(),
            entries: 0,
            files: 0,
            report,
        };
        if walker.root(Root { local: top.clone(), prefix: Vec::new() }, &scope)? > 0 {
            let remark = |reason: Reason| Remark::IgnoredItself {
                directory: named.into(),
                reason: reason.to_string(),
            };
            walker.report.remarks.extend(passed_over.map(remark));
        }
        walker.remark_on_missing_targets();
        Ok(walker.report)
    }
}

struct Walker<'a, E> {
    settings: &'a Walk,
    /// The top directory as the user has written it.
    named: &'a Path,
    purpose: Purpose,
    /// Only a project has rules.
    rules: Option<RuleReader<'a>>,
    visit: Visit<'a, E>,
    /// The top directory, and the targets of the symlinks that have led to the present one.
    roots: Vec<Root>,
    /// The ignored directories above the present entry. They are sent only with something in them.
    waiting: Vec<Entry>,
    /// The symlinks that stay inside, each with the path at which it ends.
    inner_links: Vec<(Vec<u8>, Vec<u8>)>,
    entries: u64,
    files: u64,
    report: Report,
}

/// An entry of a directory, before anything is decided.
struct Candidate<'s> {
    scope: &'s Scope,
    name: Vec<u8>,
    local: PathBuf,
    path: Vec<u8>,
}

/// `None` for an entry that was removed after its directory was read.
fn unless_gone<T>(result: io::Result<T>, path: &Path) -> Result<Option<T>, FilesError> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(unreadable(path)),
    }
}

impl<E: From<FilesError>> Walker<'_, E> {
    fn shown(&self, path: &[u8]) -> PathBuf {
        match (self.named == Path::new("."), path.strip_suffix(b"/").unwrap_or(path)) {
            (_, []) => self.named.to_owned(),
            (true, path) => local(path),
            (false, path) => self.named.join(local(path)),
        }
    }

    /// Walks the top directory or the target of a symlink. Returns the number of its files that are sent.
    fn root(&mut self, root: Root, scope: &Scope) -> Result<u64, E> {
        let (directory, prefix) = (root.local.clone(), root.prefix.clone());
        let (files, left_out) = (self.files, self.report.left_out.len());
        self.roots.push(root);
        self.directory(&directory, &prefix, scope)?;
        self.roots.pop();
        let first = self.report.left_out.iter().skip(left_out).find(|one| one.is_ignored());
        if let Some(first) = first.filter(|_| self.files == files && self.waiting.is_empty()) {
            self.report
                .remarks
                .push(Remark::NothingSent { directory: self.shown(&prefix), reason: first.reason() });
        }
        Ok(self.files - files)
    }

    fn directory(&mut self, directory: &Path, prefix: &[u8], scope: &Scope) -> Result<(), E> {
        if prefix.len() > MAX_PATH_BYTES {
            return Err(FilesError::LongPath(directory.to_owned()).into());
        }
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<DirEntry>>>);
        let entries = unless_gone(entries, directory)?.unwrap_or_default();
        // Results are compared with the names that their task has written.
        let name_of = if self.purpose == Purpose::Results { portable } else { sent_path };
        let mut entries =
            Vec::from_iter(entries.iter().map(|entry| (name_of(entry.file_name().as_ref()), entry)));
        entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        // A task would get the cluster's keys and databases, and each run would add to them.
        let has_name = |wanted: &[u8]| entries.binary_search_by(|(name, _)| name[..].cmp(wanted)).is_ok();
        let is_of_node = self.rules.is_some() && !scope.has_tracked() && is_of_node(has_name);
        for (name, entry) in entries {
            // Both forms of a name lead to the file there, and a fetch knows it by the one that was sent.
            let local = if cfg!(target_os = "macos") { directory.join(local(&name)) } else { entry.path() };
            let Some(kind) = unless_gone(entry.file_type(), &local)? else { continue };
            let candidate = Candidate { scope, path: [prefix, &name].concat(), name, local };
            if self.rules.is_some() && candidate.name == GIT.as_bytes() {
                self.leave_out(candidate, kind.is_dir(), Reason::Other("Git's own files"));
            } else if self.rules.is_some() && candidate.name == PERSONAL_FILE.as_bytes() {
                self.leave_out(candidate, kind.is_dir(), Reason::Other("your own defaults"));
            } else if is_of_node {
                self.leave_out(candidate, kind.is_dir(), Reason::Other("the data of a node"));
            } else if self.settings.replaced.contains(&candidate.path) {
                self.leave_out(candidate, kind.is_dir(), Reason::Other(REPLACED));
            } else if kind.is_dir() {
                let standing = match scope.standing_of(&candidate.name, true) {
                    Standing::Ignored(_) if scope.tracks(&candidate.name, true) => Standing::Shown,
                    standing => standing,
                };
                self.subdirectory(candidate, standing, None)?;
            } else if kind.is_symlink() {
                self.link(candidate)?;
            } else if self.is_litter(&candidate) {
                self.leave_out(candidate, false, Reason::Other("a file manager has written it"));
            } else if self.holds_back(&candidate) {
                self.leave_out(candidate, false, Reason::Secret);
            } else if let Some(reason) = reason_against(&candidate) {
                self.leave_out(candidate, false, reason);
            } else if !kind.is_file() {
                self.leave_out(candidate, false, Reason::Other("a socket, a pipe or a device"));
            } else if let Some(facts) = unless_gone(entry.metadata(), &candidate.local)? {
                self.send_file(candidate, Found::File(facts))?;
            }
        }
        Ok(())
    }

    /// Whether a file has come from a mere look at its directory. It would change the digest, and no clone has it.
    fn is_litter(&self, Candidate { scope, name, .. }: &Candidate<'_>) -> bool {
        self.purpose != Purpose::Results
            && is_of_file_manager(name)
            && !scope.tracks(name, false)
            && scope.grey.rule_for(name, false).is_none()
    }

    /// Whether a file may have secrets that nobody has decided to share.
    fn holds_back(&self, Candidate { scope, name, local, path }: &Candidate<'_>) -> bool {
        self.settings.holds_back_secrets
            && self.rules.is_some()
            && !scope.tracks(name, false)
            // A decision about its directory is none about this file.
            && scope.grey.rule_for(name, false).is_none()
            // Packages bring keys for their tests.
            && names(path).all(|above| above != b"node_modules" && above != b"site-packages")
            && is_secret(local)
    }

    /// Walks a directory, or the `target` of a symlink in its place.
    fn subdirectory(
        &mut self,
        candidate: Candidate<'_>,
        standing: Standing,
        target: Option<&Path>,
    ) -> Result<(), E> {
        let directory = target.unwrap_or(&candidate.local).to_owned();
        let results = self.rules.as_ref().and(self.settings.results.as_ref());
        let is_results = results == Some(&directory);
        let has_results = results.is_some_and(|results| results.starts_with(&directory));
        let standing = match standing {
            Standing::Excluded(reason) => {
                self.leave_out(candidate, true, reason);
                return Ok(());
            }
            Standing::Shown if is_results => Standing::Ignored(Reason::Other(RESULTS)),
            standing => standing,
        };
        let scope = candidate.scope.below(&candidate.name, standing.clone());
        let scope = match (&self.rules, target) {
            (Some(rules), Some(target)) => rules.follow(scope, target)?,
            (Some(rules), None) => rules.enter(scope, &directory)?,
            (None, _) => scope,
        };
        let is_shown = matches!(standing, Standing::Shown) && candidate.scope.is_in_repository();
        let is_untracked = is_shown && !candidate.scope.below(&candidate.name, Standing::Shown).has_tracked();
        let (local, path, left_out) =
            (candidate.local.clone(), candidate.path.clone(), self.report.left_out.len());
        let entry = Entry { local, path, found: Found::Directory, is_untracked };
        let is_ignored = matches!(standing, Standing::Ignored(_));
        let reason = match (standing, scope.standing_of(GIT_IGNORE.as_bytes(), false)) {
            (Standing::Ignored(reason), _) => Some(reason),
            // Tools hide their directories with an ignore file inside, so a clone has none of them.
            (Standing::Shown, Standing::Ignored(reason)) if is_of_tool(&directory) => Some(reason),
            // A fetch creates the directories above its results, and that must not change the project.
            (Standing::Shown, _) if has_results => Some(Reason::Other(RESULTS)),
            _ => None,
        };
        let prefix = [&candidate.path, &b"/"[..]].concat();
        // A clone may lack such a directory, and must send the same. Its other entries are judged one by one.
        if target.is_none() && self.settings.leads_to_replaced(&candidate.path) {
            self.waiting.push(entry);
            self.directory(&directory, &prefix, &scope)?;
            self.waiting.pop();
            return Ok(());
        }
        match reason {
            Some(_) => self.waiting.push(entry),
            None => self.send(entry)?,
        }
        if !is_ignored || scope.has_tracked() || scope.may_include() {
            if target.is_none() {
                self.directory(&directory, &prefix, &scope)?;
            } else if let files @ 1.. = self.root(Root { local: directory.clone(), prefix }, &scope)?
                && !self.settings.decided.links.contains_key(&candidate.path)
            {
                let link = self.shown(&candidate.path);
                self.report.remarks.push(Remark::LinkFollowed { link, target: directory.clone(), files });
            }
        }
        if let Some(reason) = reason {
            // Nobody has named the directory of a sweep, so nobody can have taken it for an input.
            if is_results && matches!(reason, Reason::Other(RESULTS)) && !directory.ends_with(SWEEP_RESULTS) {
                self.report.remarks.push(Remark::ResultsLeftOut { directory: self.shown(&candidate.path) });
            }
            if let Some(entry) = self.waiting.pop() {
                self.report.left_out.truncate(left_out);
                // An entry within another ignored directory would make that one count as sent.
                if self.settings.keeps_ignored_directories
                    && self.waiting.iter().all(|above| self.settings.leads_to_replaced(&above.path))
                    && target.is_none()
                    && matches!(reason, Reason::Rule(_))
                    && !has_needless_name(&candidate.path)
                    && !is_of_tool(&directory)
                {
                    self.send(entry)?;
                }
                self.leave_out(candidate, true, reason);
            }
        }
        Ok(())
    }

    fn link(&mut self, candidate: Candidate<'_>) -> Result<(), E> {
        let Some(written) = unless_gone(candidate.local.read_link(), &candidate.local)? else {
            return Ok(());
        };
        let (target, link, reason) =
            (portable(&written), self.shown(&candidate.path), reason_against(&candidate));
        // An ignored link is not even followed, because it may lead to a server that does not answer.
        let destination = match self.purpose == Purpose::Results
            || reason.is_some() && !candidate.scope.may_include()
        {
            true => Destination::Special,
            false => {
                destination(&self.roots, (&candidate.local, &candidate.path), &target, self.rules.is_some())
            }
        };
        match self.settings.decided.links.get(&candidate.path) {
            Some(LinkUse::InPlace) if reason.is_none() => {
                self.report.has_link_in_place = true;
                // A relative target would start at the task's directory.
                let real = candidate.local.canonicalize().map_or(target, |real| portable(&real));
                return self.send_file(candidate, Found::Link(real));
            }
            None if self.settings.is_confined && self.brings_foreign_files(&candidate, &destination) => {
                self.leave_out(candidate, false, reason.unwrap_or(Reason::Link));
                return Ok(());
            }
            _ => {}
        }
        let (found, remark) = match (destination, reason) {
            (Destination::Directory(real), reason) if !self.settings.keeps_links => {
                return self.follow(candidate, &real, reason);
            }
            (_, Some(reason)) => {
                self.leave_out(candidate, false, reason);
                return Ok(());
            }
            (Destination::Around, None) if !self.settings.keeps_links => {
                const AROUND: &str = "it leads to a directory around itself";
                self.report.remarks.push(Remark::LinkLeftOut { link, reason: AROUND.to_owned() });
                self.leave_out(candidate, false, Reason::Other(AROUND));
                return Ok(());
            }
            (Destination::Directory(_) | Destination::Around, None) => {
                (Found::Link(target), Some(Remark::LinkKept { link, target: written }))
            }
            (Destination::Missing, None) => {
                (Found::Link(target), Some(Remark::LinkDangling { link, target: written }))
            }
            (Destination::Inside(target), None) => {
                let end =
                    candidate.local.canonicalize().ok().and_then(|real| path_inside(&self.roots, &real));
                self.inner_links.extend(end.map(|end| (candidate.path.clone(), end)));
                (Found::Link(target), None)
            }
            (Destination::File(facts), None) => (Found::File(facts), None),
            (Destination::Special, None) => (Found::Link(target), None),
        };
        self.report.remarks.extend(remark);
        self.send_file(candidate, found)
    }

    fn brings_foreign_files(&self, link: &Candidate<'_>, destination: &Destination) -> bool {
        // Git's own files can hold credentials, but git-annex keeps the project's data among them.
        let is_own = |path: Vec<u8>| {
            path.starts_with(b".git/annex/") || names(&path).all(|name| name != GIT.as_bytes())
        };
        let is_borrowed = |top: &PathBuf| link.local.read_link().is_ok_and(|target| target.starts_with(top));
        match destination {
            Destination::Directory(_) => !self.settings.keeps_links,
            Destination::File(_) if self.settings.borrows_from.as_ref().is_some_and(is_borrowed) => false,
            Destination::File(_) => !link
                .local
                .canonicalize()
                .ok()
                .and_then(|real| path_inside(&self.roots, &real))
                .is_some_and(is_own),
            Destination::Inside(_) | Destination::Around | Destination::Missing | Destination::Special => {
                false
            }
        }
    }

    /// Brings the directory to which a symlink leads. To Git the link is a file, and `reason` is the verdict about that.
    /// But whoever writes `data/` also means such a link, so the rules for directories count, too.
    fn follow(&mut self, candidate: Candidate<'_>, target: &Path, reason: Option<Reason>) -> Result<(), E> {
        let standing = match (candidate.scope.standing_of(&candidate.name, true), reason) {
            (standing @ (Standing::Included | Standing::Excluded(_)), _) => standing,
            (_, Some(reason)) => Standing::Ignored(reason),
            (Standing::Ignored(reason), None) if !candidate.scope.tracks(&candidate.name, false) => {
                Standing::Ignored(reason)
            }
            (_, None) => Standing::Shown,
        };
        self.subdirectory(candidate, standing, Some(target))
    }

    fn send_file(
        &mut self,
        Candidate { scope, name, local, path }: Candidate<'_>,
        found: Found,
    ) -> Result<(), E> {
        self.files += 1;
        let is_untracked = scope.is_in_repository()
            && !scope.tracks(&name, false)
            && matches!(scope.standing_of(&name, false), Standing::Shown);
        self.send(Entry { local, path, found, is_untracked })
    }

    fn send(&mut self, entry: Entry) -> Result<(), E> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES {
            return Err(FilesError::TooManyEntries(self.named.to_owned()).into());
        }
        self.waiting.drain(..).chain([entry]).try_for_each(&mut self.visit)
    }

    fn leave_out(
        &mut self,
        Candidate { local, path, .. }: Candidate<'_>,
        is_directory: bool,
        reason: Reason,
    ) {
        self.report.left_out.push(LeftOut { local, path, is_directory, reason });
    }

    fn remark_on_missing_targets(&mut self) {
        if self.inner_links.is_empty() {
            return;
        }
        let left_out: BTreeMap<&[u8], &LeftOut> =
            self.report.left_out.iter().map(|one| (&one.path[..], one)).collect();
        for (link, end) in &self.inner_links {
            let ends = (0..=end.len()).filter(|at| matches!(end.get(*at), None | Some(b'/')));
            if let Some(cause) = ends.filter_map(|at| left_out.get(end.get(..at)?)).next() {
                let (link, target) = (self.shown(link), self.shown(end));
                self.report.remarks.push(Remark::TargetLeftOut { link, target, reason: cause.reason() });
            }
        }
    }
}

/// The reason to leave out a file or a symlink, if there is one.
fn reason_against(Candidate { scope, name, .. }: &Candidate<'_>) -> Option<Reason> {
    match scope.standing_of(name, false) {
        Standing::Excluded(reason) => Some(reason),
        Standing::Ignored(reason) if !scope.tracks(name, false) => Some(reason),
        Standing::Shown | Standing::Included | Standing::Ignored(_) => None,
    }
}

#[cfg(all(test, unix))]
mod tests;
