//! Puts fetched files into a local directory without destroying anything of the user's.
//!
//! A fetch replaces only what Grey has sent from there or has fetched itself. Of any other file both versions are kept.
//! No path passes through a symlink.

mod action;
mod changes;
mod handover;
pub(crate) mod history;
mod privacy;
mod report;
mod series;
mod spellings;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use action::{Action, Local, Versions, content_as_sent, content_of};
use grey_directory::PrivatePaths;
pub use grey_files::KEPT;
use grey_files::{GIT_IGNORE, KEPT_HOME, KEPT_OUTSIDE, Stamp, is_rebuildable, portable};
use grey_inputs::{Originals, PathContent};
use grey_proof::Digest;
pub use handover::{Handover, StoredContent};
use history::History;
use parking_lot::{Mutex, MutexGuard};
pub use report::{CONFLICT, listed};
use series::Turn;
use series::is_being_written;
pub use series::{Clashes, Series};
use spellings::Spellings;

use super::local_files::{Part, directory_of, write_link};
use crate::error::Error;
use crate::system::make_private;

/// Each fetch has a number in [`KEPT`]. Below that are the task's version of a conflict, the user's version of a file that
/// was replaced, and the files that the task has removed.
const FROM_TASK: &str = "from-task";
const REPLACED: &str = "replaced";
const REMOVED: &str = "removed";
/// The same for the results of an earlier run that no longer fit the present ones.
const OUTDATED: &str = "outdated";

/// The most open directories that are remembered. A job can have one for each of a million tasks.
const MAX_OPEN_WAYS: usize = 1 << 16;

/// The way of the files of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Open,
    /// Something of the user's is in its place, so they go to [`FROM_TASK`].
    Blocked,
    /// It is the user's own environment or cache, so they are dropped.
    Spared,
}

/// Gives the path at which an output lands, or `None` for one that is not the user's.
type Translation = Box<dyn Fn(&Path) -> Option<&Path> + Send>;

/// A directory for results. All paths are relative to it.
pub struct Landing {
    /// It may be a symlink, because the user has named it.
    top: PathBuf,
    /// The start of this command.
    begun: SystemTime,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    originals: Originals,
    /// The time of the submission, if an earlier command has made it.
    submitted: Option<SystemTime>,
    spares_rebuildable: bool,
    /// Whether no option has named the directory.
    is_unnamed: bool,
    is_temporary: bool,
    history: Option<History>,
    /// The cluster from which the files come, if this command knows it.
    cluster: Option<String>,
    ways: BTreeMap<PathBuf, Way>,
    /// This fetch's directory in [`KEPT`], once it has one.
    kept: Option<PathBuf>,
    /// Whether it had an earlier one.
    has_several_kept: bool,
    conflicts: BTreeSet<PathBuf>,
    spellings: Spellings,
    /// The conflicts with another result, whose name differs only in its spelling.
    respelled: BTreeSet<PathBuf>,
    /// The files whose names Windows stores with substitutes.
    renamed: BTreeSet<PathBuf>,
    refused_links: BTreeSet<PathBuf>,
    /// The places of the task's versions of those, and of the files below them.
    set_beside: BTreeMap<PathBuf, PathBuf>,
    translation: Option<Translation>,
    turn: Option<Turn>,
    displaced: BTreeSet<PathBuf>,
    outdated: BTreeSet<PathBuf>,
    /// The times of the entries that do not get [`Landing::file_time`].
    times: BTreeMap<PathBuf, SystemTime>,
    /// The files that the task has removed, each with whether it was moved. `None` if no removal was applied.
    removed: Option<BTreeMap<PathBuf, bool>>,
    /// The directories that the task has removed, and that have files which it did not get.
    unremoved: BTreeSet<PathBuf>,
    /// The outputs that only their owner may use.
    private: PrivatePaths,
    /// The files that contain the path of an attempt's directory.
    with_worker_paths: BTreeSet<PathBuf>,
    spared: BTreeSet<PathBuf>,
    /// The files that tasks have written to their homes, or beside their working directories.
    strays: BTreeSet<PathBuf>,
    /// The entries that have arrived, if the fetch updates an earlier one.
    arrived: Option<BTreeMap<PathBuf, PathContent>>,
}

impl State {
    fn translated<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        self.translation.as_ref().map_or(Some(path), |translation| translation(path))
    }
}

fn failed<'a>(action: &'a str, path: &'a Path) -> impl Fn(io::Error) -> Error + 'a {
    move |error| Error::io(action, path.display(), &error)
}

impl Landing {
    /// Writes nothing.
    pub fn new(top: &Path) -> Landing {
        Landing { top: top.to_owned(), begun: SystemTime::now(), state: Mutex::default() }
    }

    /// The directory of an earlier command, as [`Landing::handover`] has described it.
    pub fn continued(
        top: &Path,
        Handover { begun, originals, spares_rebuildable, is_unnamed }: Handover,
    ) -> Landing {
        let state = Mutex::new(State { originals, spares_rebuildable, is_unnamed, ..State::default() });
        Landing { top: top.to_owned(), begun, state }
    }

    pub fn handover(&self) -> Handover {
        let state = self.state();
        Handover {
            begun: self.begun,
            originals: state.originals.clone(),
            spares_rebuildable: state.spares_rebuildable,
            is_unnamed: state.is_unnamed,
        }
    }

    /// The project, or else the current directory, of a command without `--results`.
    pub fn unnamed(top: &Path) -> Landing {
        Landing { state: Mutex::new(State { is_unnamed: true, ..State::default() }), ..Landing::new(top) }
    }

    pub fn is_unnamed(&self) -> bool {
        self.state().is_unnamed
    }

    /// Whether the user's own command has run in this project, and returns all of its changes.
    pub fn stands_for_shell(&self) -> bool {
        let state = self.state();
        state.originals.has_project && state.spares_rebuildable
    }

    /// Creates the directory for the versions that several tasks have of one path, and returns its relative path.
    pub fn for_conflicts(&self) -> Result<PathBuf, Error> {
        self.create_directory(Path::new(""))?;
        let place = self.kept_path(&mut self.state(), FROM_TASK, Path::new(""))?;
        Ok(place.strip_prefix(&self.top).unwrap_or(&place).iter().collect())
    }

    /// A directory that this command removes again.
    pub fn temporary(top: &Path) -> Landing {
        Landing { state: Mutex::new(State { is_temporary: true, ..State::default() }), ..Landing::new(top) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The time of the oldest file that a task has written. So `make` finds it newer than the inputs, and older than an
    /// edit during the run. It is a multiple of 10 ms, which most file systems store exactly.
    fn file_time(&self) -> SystemTime {
        let since_1970 = self.begun.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        SystemTime::UNIX_EPOCH + Duration::from_millis((since_1970.as_millis() as u64 / 10 + 1) * 10)
    }

    pub fn top(&self) -> &Path {
        &self.top
    }

    /// Tells the files that this command has sent from here. With `spares_rebuildable`, the user has named no outputs.
    pub fn set_originals(&self, originals: Originals, spares_rebuildable: bool) {
        let mut state = self.state();
        (state.originals, state.spares_rebuildable) = (originals, spares_rebuildable);
    }

    /// Tells the cluster from which the files come, so that later commands can send them back to it.
    pub fn set_cluster(&self, cluster: String) {
        self.state().cluster = Some(cluster);
    }

    /// Lets outputs land at the paths that this function returns, and leaves out those for which it returns none.
    pub fn translate(&self, translation: impl Fn(&Path) -> Option<&Path> + Send + 'static) {
        self.state().translation = Some(Box::new(translation));
    }

    /// For each local path with a conflict, the place of the task's version.
    pub fn set_beside(&self) -> BTreeMap<PathBuf, PathBuf> {
        self.state().set_beside.clone()
    }

    /// Tells when an earlier command has submitted the job.
    pub fn set_submitted(&self, time: SystemTime) {
        self.state().submitted = Some(time);
    }

    /// Whether a different file was sent from this path that is the user's own, and not the result of an earlier fetch.
    pub fn is_other_original(&self, path: &Path, digest: &str) -> bool {
        let State { originals, history, is_unnamed: false, .. } = &mut *self.state() else { return false };
        let found = originals.sent.get(path).or(originals.sent_elsewhere.get(path));
        let Some(sent @ PathContent::File { digest: sent_digest, .. }) = found else { return false };
        if history.is_none() {
            *history = self.open_history();
        }
        sent_digest.to_string() != digest && !history.as_mut().is_some_and(|history| history.has(path, sent))
    }

    fn open_history(&self) -> Option<History> {
        self.top.canonicalize().ok().map(|real| History::open(&real))
    }

    /// Creates a directory with those above it.
    pub fn create_directory(&self, path: &Path) -> Result<(), Error> {
        let mut state = self.state();
        let Some(path) = state.translated(path) else { return Ok(()) };
        state.note_arrival(path, &PathContent::Directory);
        self.way(&mut state, path).map(drop)
    }

    /// Begins a file.
    pub fn begin(&self, path: &Path) -> Result<Part, Error> {
        let is_private = self.state().private.has(&portable(path));
        let path = self.state().translated(path).unwrap_or(Path::new(""));
        let directory = match self.way(&mut self.state(), directory_of(path))? {
            Way::Open => self.top.join(directory_of(path)),
            Way::Blocked | Way::Spared => self.top.clone(),
        };
        let time = self.state().times.get(path).copied().unwrap_or_else(|| self.file_time());
        Part::create(&directory, time, is_private).map_err(failed("write", &self.top.join(path)))
    }

    /// Whether a path is a symlink straight to a file with this digest. A list of outputs has such a link as a copy.
    pub fn is_link_to(&self, path: &Path, digest: &str, executable: bool) -> bool {
        let place = self.top.join(path);
        let behind = || {
            let target = directory_of(&place).join(place.read_link().ok()?);
            content_of(&target, &target.symlink_metadata().ok()?)
        };
        digest.parse().is_ok_and(|digest| behind() == Some(PathContent::File { digest, executable }))
            && self.state().originals.sent.contains_key(path)
    }

    /// Ends a file of a task.
    pub fn land(&self, path: &Path, part: Part, digest: Digest, executable: bool) -> Result<(), Error> {
        // Windows has no executable bit, so its files are never found with one.
        let content = PathContent::File { digest, executable: executable && cfg!(unix) };
        if part.names_attempt_directory() {
            self.state().with_worker_paths.insert(path.to_owned());
        }
        self.put(path, &content, |place, replaced| part.finish(place, executable, replaced))
    }

    pub fn land_link(&self, path: &Path, target: &Path) -> Result<(), Error> {
        let mut is_refused = false;
        self.put(path, &PathContent::Link(portable(target)), |place, _| {
            let written = write_link(place, target);
            // Most users of Windows may create none, and still need the other results.
            is_refused = cfg!(windows) && written.is_err();
            if is_refused { Ok(()) } else { written }
        })?;
        if is_refused {
            self.state().refused_links.insert(path.to_owned());
        }
        Ok(())
    }

    /// Writes a file that Grey makes itself, such as a proof. It replaces any other.
    pub fn write_own(&self, path: &Path, bytes: &[u8]) -> Result<(), Error> {
        let (mut part, mut state) = (self.begin(path)?, self.state());
        let place = match self.way(&mut state, directory_of(path))? {
            Way::Open => self.top.join(path),
            Way::Blocked | Way::Spared => self.kept_path(&mut state, FROM_TASK, path)?,
        };
        part.write(bytes).and_then(|()| part.finish(&place, false, None)).map_err(failed("write", &place))
    }

    fn put(
        &self,
        path: &Path,
        incoming: &PathContent,
        write: impl FnOnce(&Path, Option<&Metadata>) -> io::Result<()>,
    ) -> Result<(), Error> {
        let state = &mut *self.state();
        let Some(path) = state.translated(path) else { return Ok(()) };
        let local = self.top.join(path);
        // A call that has only opened an input for writing must not replace the file that its program has open.
        if state.turn.is_some() && state.originals.sent.get(path) == Some(incoming) {
            return Ok(());
        }
        if let Some(place) = self.place_of_rival(state, path, incoming)? {
            return write(&place, None).map_err(failed("write", &place));
        }
        state.note_arrival(path, incoming);
        if cfg!(windows) && portable(path) != path.to_string_lossy().replace('\\', "/").as_bytes() {
            state.renamed.insert(path.to_owned());
        }
        if is_stray(path) && state.strays.insert(path.to_owned()) && path.starts_with(KEPT) {
            self.way(state, Path::new(KEPT))?;
            let all = self.top.join(KEPT);
            create_ignored_directory(&all).map_err(failed("create", &all))?;
        }
        let (action, replaced) = match self.way(state, directory_of(path))? {
            Way::Open => self.judge(state, path, incoming)?,
            Way::Blocked => (Action::Conflict, None),
            Way::Spared => (Action::Skip, None),
        };
        if action == Action::Conflict {
            let place = self.kept_path(state, FROM_TASK, path)?;
            state.set_beside.insert(local, place.clone());
            return write(&place, None).map_err(failed("write", &place));
        }
        if action != Action::Skip {
            write(&local, replaced.as_ref()).map_err(failed("write", &local))?;
            state.note_landed(path, incoming, replaced.is_none());
        }
        Ok(())
    }

    /// Decides about a path whose directory is open, and moves an older version away if it has to. Also returns the facts
    /// about the local version.
    fn judge(
        &self,
        state: &mut State,
        path: &Path,
        incoming: &PathContent,
    ) -> Result<(Action, Option<Metadata>), Error> {
        let place = self.top.join(path);
        let facts = match place.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(found.map_err(failed("read", &place))?),
        };
        let sent = state.originals.sent.get(path);
        // A symlink that was sent as its file counts as that file.
        let is_followed = matches!(sent, Some(PathContent::File { .. }))
            && facts.as_ref().is_some_and(Metadata::is_symlink);
        let content = match is_followed {
            true => place.metadata().ok().and_then(|behind| content_of(&place, &behind)),
            false => facts.as_ref().and_then(|facts| content_as_sent(&place, facts, sent)),
        };
        if state.spellings.is_taken(&self.top, path) && content.as_ref() != Some(incoming) {
            state.conflicts.insert(path.to_owned());
            state.respelled.insert(path.to_owned());
            return Ok((Action::Conflict, facts));
        }
        let local = match (&facts, &content) {
            (None, _) => Local::Missing,
            _ if is_followed => Local::Followed(content.as_ref()),
            _ if state.originals.has_project && path.ends_with(".git") => Local::Repository,
            (_, None) => Local::Unreadable,
            (_, Some(content)) => Local::Found(content),
        };
        let submitted = state.submitted.unwrap_or(self.begun);
        let is_new = facts.as_ref().is_some_and(|facts| Stamp::of(facts).has_changed_since(submitted));
        let is_like_shell = (state.originals.has_project || state.is_unnamed) && state.spares_rebuildable;
        let action = Versions { local, sent, incoming, is_new, is_like_shell }
            .action(|local| state.history.as_mut().is_some_and(|history| history.has(path, local)));
        // Outside of a project, no repository has the earlier version of an input.
        let is_only_copy =
            state.is_unnamed && !state.originals.has_project && sent.is_some_and(|sent| sent != incoming);
        let action = if action == Action::Write && is_only_copy && content.as_ref() == sent {
            Action::Displace
        } else {
            action
        };
        // The program of a series goes on, and would write to a file that has lost its name.
        let is_replaced =
            matches!(action, Action::Write | Action::Displace) && content.as_ref() != Some(incoming);
        let is_in_use = || facts.as_ref().is_some_and(Metadata::is_file) && is_being_written(&place);
        let action =
            if state.turn.is_some() && is_replaced && is_in_use() { Action::Conflict } else { action };
        // A file that the user has written, or that the task has only continued, remains the user's work.
        let is_own =
            sent.is_none() && content.as_ref() != Some(incoming) && *incoming != PathContent::Directory;
        if is_own && !matches!(action, Action::Skip | Action::Conflict) {
            state.history.iter_mut().for_each(|history| history.add(path, incoming));
        }
        if let State { history: Some(history), cluster: Some(cluster), .. } = &mut *state
            && let PathContent::File { digest, .. } = incoming
        {
            history.add_origin(cluster, path, digest);
        }
        match action {
            Action::Conflict => drop(state.conflicts.insert(path.to_owned())),
            Action::Displace => {
                let kept = self.kept_path(state, REPLACED, path)?;
                std::fs::rename(&place, kept).map_err(failed("move", &place))?;
                state.displaced.insert(path.to_owned());
            }
            Action::Write | Action::Skip => {}
        }
        Ok((action, facts))
    }

    /// Creates a directory unless something is in its way.
    fn way(&self, state: &mut State, path: &Path) -> Result<Way, Error> {
        if let Some(known) = state.ways.get(path) {
            return Ok(*known);
        }
        let place = self.top.join(path);
        let way = match path.parent().map(|parent| self.way(state, parent)).transpose()? {
            None => {
                std::fs::create_dir_all(&self.top).map_err(failed("create", &self.top))?;
                state.history = if state.is_temporary { None } else { self.open_history() };
                Way::Open
            }
            Some(Way::Open) => match self.judge(state, path, &PathContent::Directory)? {
                (Action::Conflict | Action::Skip, _) => Way::Blocked,
                (_, Some(facts)) if facts.is_dir() && is_users_own(state, path, &place) => {
                    state.spared.insert(path.to_owned());
                    Way::Spared
                }
                (action, facts) => {
                    let is_new = facts.as_ref().is_none_or(|facts| !facts.is_dir());
                    let is_in_the_way = action == Action::Write && is_new && facts.is_some();
                    replace_by_directory(&place, is_in_the_way).map_err(failed("create", &place))?;
                    if is_new && state.private.has(&portable(path)) {
                        make_private(&place).map_err(failed("create", &place))?;
                    }
                    Way::Open
                }
            },
            Some(inherited) => inherited,
        };
        if way == Way::Blocked {
            let kept = self.kept_path(state, FROM_TASK, path)?;
            replace_by_directory(&kept, false).map_err(failed("create", &kept))?;
        }
        if state.ways.len().is_multiple_of(MAX_OPEN_WAYS) {
            state.ways.retain(|path, way| *way != Way::Open || path.parent().is_none());
        }
        state.ways.insert(path.to_owned(), way);
        Ok(way)
    }

    /// The place of a version that cannot have its own path. Its directory exists afterwards.
    fn kept_path(&self, state: &mut State, side: &str, path: &Path) -> Result<PathBuf, Error> {
        let all = self.top.join(KEPT);
        // An earlier fetch of the series may have put another version there, or this one a name with another spelling.
        let is_taken = |kept: &mut PathBuf| {
            kept.join(side).join(path).symlink_metadata().is_ok_and(|facts| !facts.is_dir())
        };
        if state.kept.take_if(is_taken).is_some() {
            state.has_several_kept = state.turn.is_none();
        }
        let kept = match &state.kept {
            Some(kept) => kept,
            None => {
                state.kept.insert(new_kept_directory(&all).map_err(failed("create a directory in", &all))?)
            }
        };
        let mut place = kept.clone();
        for name in Path::new(side).iter().chain(directory_of(path)) {
            place.push(name);
            replace_by_directory(&place, false).map_err(failed("create", &place))?;
        }
        Ok(kept.join(side).join(path))
    }
}

/// Whether a directory is an environment or a cache that the project ignores. The worker leaves those behind, too, but
/// it knows only the ignore files that it got.
fn is_users_own(state: &State, path: &Path, place: &Path) -> bool {
    state.spares_rebuildable
        && path.ancestors().any(|above| state.originals.ignored.contains(above))
        && is_rebuildable(place)
}

/// Makes sure that a path is a directory, and no symlink to one.
fn replace_by_directory(path: &Path, removes_file: bool) -> io::Result<()> {
    if removes_file {
        std::fs::remove_file(path)?;
    }
    match std::fs::create_dir(path) {
        Err(_) if path.symlink_metadata().is_ok_and(|facts| facts.is_dir()) => Ok(()),
        created => created,
    }
}

/// Whether a task has written a file outside of its working directory.
fn is_stray(path: &Path) -> bool {
    let mut names = path.iter().skip_while(|name| *name != KEPT).skip(1);
    names.next().is_some_and(|side| side == KEPT_HOME || side == KEPT_OUTSIDE)
}

fn create_ignored_directory(all: &Path) -> io::Result<()> {
    replace_by_directory(all, false)?;
    // Under its new name, an ignored file would otherwise become a part of the project.
    match std::fs::File::create_new(all.join(GIT_IGNORE)) {
        Ok(mut rules) => io::Write::write_all(&mut rules, b"*\n"),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates the directory for the results of sweeps, which Git ignores.
pub fn create_sweep_directory(path: &Path) -> Result<(), Error> {
    create_ignored_directory(path).map_err(|error| Error::io("create", path.display(), &error))
}

fn new_kept_directory(all: &Path) -> io::Result<PathBuf> {
    create_ignored_directory(all)?;
    let mut number = 0_u64;
    loop {
        number += 1;
        let directory = all.join(number.to_string());
        match std::fs::create_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => return created.map(|()| directory),
        }
    }
}
