//! Takes the states that a task completes. The task renames a file or a directory in `$GREY_STATE` to `NAME.done`. The
//! worker moves the newest of them out of the task's sight, and packs it under the name `last`, with the output files
//! that the task has written so far.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, SystemTime};

use grey_agent::{Captured, CompleteState, StateError};
use grey_core::{AttemptId, DirectoryReference, TaskSpec, amount};
use grey_directory::{MAX_ENTRIES, link_stays_inside, walk_order};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::carried;
use super::file::{self, Base, Refusal};
use super::packing::Packer;
use super::search::{EVERYTHING, Search};
use crate::directory::{
    AttemptDirectory, LACKS_OUTPUTS, NAMES, STATE, STATE_PACKS, TAKEN_STATE, WorkDirectory, names_in,
};
use crate::inputs::overlay::Layers;
use crate::inputs::wants_outputs;
use crate::reading::{open, read_link};

/// The end of the name of a complete state.
const DONE: &[u8] = b".done";
/// The name under which the next attempt finds the state.
const LAST: &CStr = c"last";

fn folder(directory: &AttemptDirectory, name: &str) -> rustix::io::Result<OwnedFd> {
    open(directory.descriptor(), name.as_bytes(), OFlags::DIRECTORY)
}

/// The time of the last rename of an entry, and that of its last change.
fn times(stat: &Stat) -> [Duration; 2] {
    [(stat.st_ctime, stat.st_ctime_nsec), (stat.st_mtime, stat.st_mtime_nsec)]
        .map(|(seconds, nanos)| Duration::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0)))
}

/// See [`grey_agent::Executor::take_state`].
pub(crate) fn take(
    work: &WorkDirectory,
    attempt: AttemptId,
    spec: &TaskSpec,
) -> Result<Option<CompleteState>, StateError> {
    let directory = match work.reopen(attempt) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let completed = move_newest(work, &directory)?;
    // A state that was moved before and not dropped is taken again.
    let Ok(taken) = folder(&directory, TAKEN_STATE) else { return Ok(None) };
    let Ok(stat) = rustix::fs::statat(&taken, LAST, AtFlags::SYMLINK_NOFOLLOW) else { return Ok(None) };
    let [moved, _] = times(&stat);
    match pack_with_outputs(work, &directory, spec) {
        Ok((content, blobs)) => {
            let age = SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .saturating_sub(completed.unwrap_or(moved));
            Ok(Some(CompleteState { content, blobs, age }))
        }
        Err(Refusal::Refused(why)) => Err(StateError::Refused(why)),
        Err(Refusal::Failed(error)) => Err(error.into()),
    }
}

/// See [`grey_agent::Executor::drop_state`].
pub(crate) fn remove_taken(work: &WorkDirectory, attempt: AttemptId) -> io::Result<()> {
    let directory = work.reopen(attempt)?.descriptor().try_clone_to_owned()?;
    [TAKEN_STATE, STATE_PACKS]
        .into_iter()
        .try_for_each(|name| work.remove_from(&directory, &CString::new(name)?))
}

/// See [`grey_agent::Executor::prune_states`].
pub(crate) fn prune(work: &WorkDirectory, attempt: AttemptId) -> io::Result<()> {
    keep_newest(work, &folder(&work.reopen(attempt)?, STATE)?).map(drop)
}

/// The note for a file in `$GREY_STATE` that no further attempt gets.
pub(crate) fn left_behind(directory: &AttemptDirectory) -> Option<String> {
    let is_left = |name: &CStr| name != LAST && !name.to_bytes().ends_with(DONE);
    let name = names_in(&folder(directory, STATE).ok()?, is_left).ok()?.into_iter().min()?;
    let name: String = name.to_string_lossy().chars().take(64).collect();
    Some(format!(
        "`$GREY_STATE/{name}` was not saved as a checkpoint: rename it to NAME.done when it is complete"
    ))
}

/// Removes all complete states but the newest. Returns the time at which the task has completed that one, and its name.
fn keep_newest(work: &WorkDirectory, states: &OwnedFd) -> io::Result<Option<(Duration, CString)>> {
    let mut newest: Option<([Duration; 2], usize, CString)> = None;
    loop {
        let is_other = |name: &CStr| newest.as_ref().is_none_or(|(.., kept)| **kept != *name);
        let names = names_in(states, |name| name.to_bytes().ends_with(DONE) && is_other(name))?;
        let is_all = names.len() < NAMES;
        for name in names {
            let Ok(stat) = rustix::fs::statat(states, &name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
            // The clock of files is coarse. Among equal times, a longer name has the higher number.
            let found = Some((times(&stat), name.count_bytes(), name));
            let older = if found > newest { std::mem::replace(&mut newest, found) } else { found };
            older.map_or(Ok(()), |(.., name)| work.remove_from(states, &name))?;
        }
        if is_all {
            break;
        }
    }
    Ok(newest.map(|([completed, _], _, name)| (completed, name)))
}

/// Moves the newest complete state, and removes the others. Returns the time at which the task has completed it.
fn move_newest(work: &WorkDirectory, directory: &AttemptDirectory) -> io::Result<Option<Duration>> {
    // The task has not begun, or has removed its directory.
    let Ok(states) = folder(directory, STATE) else { return Ok(None) };
    let Some((completed, name)) = keep_newest(work, &states)? else { return Ok(None) };
    match rustix::fs::mkdirat(directory.descriptor(), TAKEN_STATE, Mode::RWXU) {
        Err(Errno::EXIST) => {}
        created => created?,
    }
    let taken = folder(directory, TAKEN_STATE)?;
    work.remove_from(&taken, LAST)?;
    rustix::fs::renameat(&states, &name, &taken, LAST)?;
    Ok(Some(completed))
}

/// Packs a state with all output files, or else with none, which the attempt that resumes from it then says.
fn pack_with_outputs(
    work: &WorkDirectory,
    directory: &AttemptDirectory,
    spec: &TaskSpec,
) -> Result<(DirectoryReference, Vec<Captured>), Refusal> {
    let (mut packer, left_bytes) = pack(directory, spec)?;
    let lacks_outputs = directory.has(LACKS_OUTPUTS);
    // The members of a gang share their state, and not their files.
    if !wants_outputs(spec) || spec.options.gang.is_some() || lacks_outputs {
        return Ok(packer.finish()?);
    }
    let with_outputs =
        carried::add(&mut packer, directory, spec, left_bytes).and_then(|()| Ok(packer.finish()?));
    with_outputs.or_else(|_| {
        work.remove_from(
            &directory.descriptor().try_clone_to_owned()?,
            &CString::new(STATE_PACKS).map_err(io::Error::from)?,
        )?;
        Ok(pack(directory, spec)?.0.finish()?)
    })
}

/// Packs a state as a whole, or not at all. Also returns the bytes that are left of the limit.
fn pack(directory: &AttemptDirectory, spec: &TaskSpec) -> Result<(Packer, u64), Refusal> {
    let limit_bytes = spec.output_limit_bytes;
    let taken = folder(directory, TAKEN_STATE).map_err(io::Error::from)?;
    let mut search = Search::new(taken, &[EVERYTHING], None);
    if !search.walk(MAX_ENTRIES as usize)? {
        return Err(Refusal::Refused(format!(
            "it has more than {MAX_ENTRIES} entries; pack them into an archive"
        )));
    }
    if let Some((why, _)) = search.left_out.pop() {
        return Err(Refusal::Refused(why));
    }
    let files = search.wanted.iter().map(|one| (one.path.as_slice(), one.kind));
    let mut entries: Vec<_> =
        files.chain(search.empty.iter().map(|path| (&path[..], FileType::Directory))).collect();
    entries.sort_by(|left, right| walk_order(left.0, right.0));
    let (root, layers) = (search.root.as_fd(), Layers::of(&directory.path));
    let path = directory.path.join(TAKEN_STATE);
    let base = Base {
        root,
        path,
        names: &search.names,
        layers: &layers,
        is_packed: true,
        is_resumed: false,
        spec,
        copies: (directory, STATE_PACKS),
    };
    let (mut packer, mut left_bytes) = (Packer::new(directory, STATE_PACKS)?, limit_bytes);
    for (path, kind) in entries {
        let target = (kind == FileType::Symlink).then(|| read_link(root, path).ok());
        if kind == FileType::Directory {
            packer.directory(path)?;
        } else if let Some(target) =
            target.flatten().filter(|target| link_stays_inside(path, target.as_bytes()))
        {
            packer.link(path, target.as_bytes())?;
        } else {
            packer.file(
                file::take(&base, path, kind, &mut left_bytes)?.ok_or_else(|| too_large(limit_bytes))?,
            )?;
        }
    }
    Ok((packer, left_bytes))
}

fn too_large(limit_bytes: u64) -> Refusal {
    let limit = amount::size(limit_bytes);
    Refusal::Refused(format!("it is larger than the output limit of {limit}; `output_limit` raises it"))
}
