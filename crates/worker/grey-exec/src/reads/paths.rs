//! Resolves a task's paths as the kernel does, and notes the parts of them that lie outside of its directory.

use std::collections::{HashMap, HashSet};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use rustix::process::Pid;

use super::notes::{Note, Notes};
use crate::protocol::plan::Plan;
use grey_machine::reads::state::{Access, PYTHON_CACHE, State, as_path, short};
use grey_machine::reads::zones::{Zone, is_within};
use grey_machine::reads::{MAX_PATHS, shown};

/// The kernel follows this many symlinks in one path.
const MAX_LINKS: usize = 40;
/// The most missing paths of the working directory that are noted beside the absent files.
const MAX_MISSING: usize = 256;

fn parent_length(path: &[u8]) -> usize {
    path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)
}

/// The effect of a name on the walk along a path.
#[derive(Clone)]
enum Step {
    Directory,
    Link(Vec<u8>),
    /// A file, or nothing.
    End,
}

impl Step {
    fn at(path: &[u8]) -> Step {
        match as_path(path).symlink_metadata() {
            Ok(facts) if facts.is_dir() => Step::Directory,
            Ok(facts) if facts.is_symlink() => {
                as_path(path).read_link().map_or(Step::End, |to| Step::Link(to.into_os_string().into_vec()))
            }
            _ => Step::End,
        }
    }
}

/// A path outside. If it changes while the task runs, the result is not cached, so it is looked at only once.
struct Known {
    step: Step,
    noted: Option<Access>,
    /// Whether the task has created it. It must be gone in the end, so nothing below it counts.
    is_own: bool,
}

pub(super) struct Paths {
    /// The real paths of the attempt's directory and of its environment. The cache key covers their files.
    own: Vec<Vec<u8>>,
    /// The path by which the task knows the attempt's directory.
    attempt: Vec<u8>,
    /// Whether the task has the isolation level `full`.
    pub(super) is_full: bool,
    known: HashMap<Vec<u8>, Known>,
    /// The absent files that the task has not used yet, by their absolute paths.
    absent: HashMap<Vec<u8>, Vec<u8>>,
    /// The working directory with a final slash, and the paths in it that the task has looked for in vain.
    work: Vec<u8>,
    missing: HashSet<Vec<u8>>,
    uses_times: bool,
    pub(super) notes: Notes,
}

impl Paths {
    pub(super) fn new(own: Vec<Vec<u8>>, plan: &Plan, notes: Notes) -> Paths {
        let bytes = |path: &Path| path.as_os_str().as_bytes().to_vec();
        let absent =
            plan.absent_files.iter().map(|path| (bytes(&plan.work().join(path)), bytes(path))).collect();
        let is_full = plan.confinement.is_some();
        Paths {
            own,
            attempt: bytes(plan.known_path()),
            is_full,
            known: HashMap::new(),
            absent,
            work: bytes(&plan.work().join("")),
            missing: HashSet::new(),
            uses_times: false,
            notes,
        }
    }

    /// Notes that the result may depend on the times of the inputs.
    pub(super) fn note_use_of_times(&mut self) {
        if !std::mem::replace(&mut self.uses_times, true) {
            self.notes.add(&Note::UsesTimes);
        }
    }

    /// Notes a look for an absent file. A task that writes it first does not need the user's.
    fn note_if_absent(&mut self, path: &[u8], access: Access) {
        if !self.absent.is_empty()
            && let Some(relative) = self.absent.remove(path)
            && !access.has(Access::WRITE)
        {
            self.notes.add(&Note::Missed(relative));
        } else if self.missing.len() < MAX_MISSING
            && !access.has(Access::WRITE)
            && let Some(relative) = path.strip_prefix(self.work.as_slice())
            && !self.missing.contains(relative)
            && as_path(path).symlink_metadata().is_err()
        {
            // The user may have such a file at the next run, which must not be a cache hit then.
            self.missing.insert(relative.to_vec());
            self.notes.add(&Note::Missed(relative.to_vec()));
        }
    }

    pub(super) fn is_own(&self, path: &[u8]) -> bool {
        self.own.iter().any(|own| is_within(path, own))
    }

    pub(super) fn is_in_attempt(&self, path: &[u8]) -> bool {
        is_within(path, &self.attempt)
    }

    fn zone(&self, path: &[u8]) -> Zone {
        if self.is_own(path) || path.get(parent_length(path) + 1..) == Some(PYTHON_CACHE) {
            return Zone::Ignored;
        }
        if self.is_full { Zone::at_full(path) } else { Zone::of(path) }
    }

    /// The step at a path outside; `None` at one that is not watched at all.
    fn step(&mut self, path: &[u8]) -> Option<Step> {
        if let Some(known) = self.known.get(path) {
            return (!known.is_own).then(|| known.step.clone());
        }
        if self.zone(path) == Zone::Ignored {
            return None;
        }
        if self.known.len() >= MAX_PATHS || self.notes.is_full() {
            self.notes.give_up(format!(
                "it used more than {MAX_PATHS} paths outside of its inputs, or very long ones"
            ));
        }
        let step = Step::at(path);
        self.known.insert(path.to_vec(), Known { step: step.clone(), noted: None, is_own: false });
        Some(step)
    }

    /// Notes a use of a path that has had its [`Paths::step`].
    fn note(&mut self, path: &[u8], access: Access) {
        let is_noted = |known: &Known| known.is_own || known.noted.is_some_and(|noted| noted.has(access));
        if self.known.get(path).is_none_or(is_noted) {
            return;
        }
        // These directories exist for every attempt on every worker.
        let is_given = self.own.iter().any(|own| is_within(own, path))
            || [&b"/"[..], b"/tmp", b"/var/tmp", b"/dev/shm", b"/usr", b"/usr/local"].contains(&path);
        let counts = match self.zone(path) {
            Zone::Watched | Zone::Distribution => !is_given || access.has(Access::LIST),
            Zone::Services => access.has(Access::WRITE),
            Zone::Passed | Zone::Ignored => false,
        };
        let Some(known) = self.known.get_mut(path).filter(|_| counts) else { return };
        let access = *known.noted.insert(known.noted.map_or(access, |noted| noted.and(access)));
        let (state, stamp) = State::of(path, access);
        // A further write within the same tick would leave the stamp as it is.
        stamp.into_iter().for_each(|stamp| std::thread::sleep(stamp.rest_of_tick()));
        known.is_own = state == State::Missing && access.has(Access::WRITE);
        if access.has(Access::MOVE) && matches!(state, State::Directory { .. }) {
            self.notes
                .give_up(format!("it moved the directory {}, whose files Grey cannot follow", shown(path)));
        }
        self.notes.add(&Note::Path { path: path.to_vec(), access, state, stamp: stamp.map(short) });
    }

    /// Notes the use of an absolute path by a process, with the symlinks on its way. `follows` says whether a symlink at
    /// its end is followed. Returns the real path, unless the walk ends before it.
    pub(super) fn visit(
        &mut self,
        process: Pid,
        mut path: Vec<u8>,
        access: Access,
        follows: bool,
    ) -> Option<Vec<u8>> {
        'links: for _ in 0..=MAX_LINKS {
            // `ignored_from` is the length of the directory below which nothing is watched.
            let (mut real, mut rest, mut ignored_from) =
                (Vec::with_capacity(path.len()), Some(&path[..]), None);
            while let Some(names) = rest {
                let mut parts = names.splitn(2, |byte| *byte == b'/');
                let name = parts.next().unwrap_or_default();
                rest = parts.next();
                match name {
                    b"" | b"." => continue,
                    b".." => {
                        // The way back depends on this being no symlink.
                        self.note(&real, Access::EXISTS);
                        real.truncate(parent_length(&real));
                        ignored_from = ignored_from.filter(|length| *length <= real.len());
                        continue;
                    }
                    b"self" | b"thread-self" if real == b"/proc" => {
                        real.extend_from_slice(format!("/{}", process.as_raw_nonzero()).as_bytes());
                    }
                    _ => {
                        real.push(b'/');
                        real.extend_from_slice(name);
                    }
                }
                self.note_if_absent(&real, if rest.is_none() { access } else { Access::EXISTS });
                let outside = if ignored_from.is_none() { self.step(&real) } else { None };
                // `/dev/shm` is watched again.
                if outside.is_none() && real != b"/dev" {
                    ignored_from.get_or_insert(real.len());
                }
                match outside.unwrap_or_else(|| Step::at(&real)) {
                    // A descriptor stands for a file that is open already, such as standard input.
                    Step::Link(_) if rest.is_none() && (!follows || is_within(&real, b"/proc")) => {}
                    Step::Link(target) => {
                        self.note(&real, Access::EXISTS);
                        real.truncate(if target.starts_with(b"/") { 0 } else { parent_length(&real) });
                        let parts: Vec<&[u8]> = [&real[..], &target].into_iter().chain(rest).collect();
                        path = parts.join(&b'/');
                        continue 'links;
                    }
                    Step::End if rest.is_some_and(|rest| rest.iter().any(|byte| *byte != b'/')) => {
                        self.note(&real, Access::EXISTS);
                        return None;
                    }
                    Step::End | Step::Directory => {}
                }
            }
            if real.is_empty() {
                real.push(b'/');
                self.step(&real);
            }
            self.note(&real, access);
            return Some(real);
        }
        None
    }
}
