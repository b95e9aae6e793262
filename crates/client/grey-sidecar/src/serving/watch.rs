//! Tells whether the files of a snapshot are still as they were. A doubt counts as a change, because the program then only
//! takes a new snapshot, which compares digests.
//!
//! Events cover the writes of this machine. They miss those through a memory map, through a hard link elsewhere, and by
//! other machines. So all stamps are compared about once a second, and those of a few named inputs every time.

use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use grey_client::error::Error;
use grey_files::{Stamp, has_writer};
use grey_inputs::{PathContent, hard_link_key};
use serde::{Deserialize, Serialize};

use super::Sidecar;
use super::connection::on_own_thread;
use super::events::{Event, Events};
use crate::failure::Failure;
use crate::snapshot::Snapshot;

/// The least time between two comparisons of all stamps, and how many times their duration it is at least.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FULL_CHECK_SPACING: u32 = 10;
const MAX_NAMED_FILES: usize = 64;
const MAX_WATCHES: usize = 32;
const MAX_EVENTS: usize = 16_384;

#[derive(Deserialize)]
pub(super) struct Check {
    snapshot: PathBuf,
}

#[derive(Serialize)]
pub(super) struct Verdict {
    holds: bool,
    /// The time for which it goes on holding, unless there are events.
    holds_for_ms: u128,
    /// It rises whenever a check has taken events, which may concern other snapshots.
    generation: u64,
}

pub(super) async fn check(sidecar: &Arc<Sidecar>, Check { snapshot }: Check) -> Result<Verdict, Failure> {
    let sidecar = sidecar.clone();
    on_own_thread(async move || Ok(sidecar.watches.lock().check(&snapshot)?)).await
}

pub(super) struct Watches {
    events: Events,
    /// The latest events, each with the time at which it was taken.
    log: VecDeque<(SystemTime, Event)>,
    generation: u64,
    /// The latest one is last.
    watches: Vec<(PathBuf, Watch)>,
}

impl Watches {
    pub(super) fn new(events: Events) -> Watches {
        Watches { events, log: VecDeque::new(), generation: 0, watches: Vec::new() }
    }

    fn check(&mut self, snapshot: &Path) -> Result<Verdict, Error> {
        let mut watch = match self.watches.iter().position(|(path, _)| path == snapshot) {
            Some(position) => self.watches.remove(position).1,
            None => Watch::of(Snapshot::read(snapshot)?),
        };
        self.take_events();
        let since = core::mem::replace(&mut watch.checked, SystemTime::now());
        let mut unseen = self.log.iter().rev().take_while(|(taken, _)| *taken >= since);
        let holds =
            !unseen.any(|(_, event)| watch.is_changed_by(event)) && watch.stamps_hold(&mut self.events);
        let holds_for = if watch.is_checked_each_time() {
            Duration::ZERO
        } else {
            watch.full_check_at.saturating_duration_since(Instant::now())
        };
        if holds {
            self.watches.push((snapshot.to_owned(), watch));
            self.watches.drain(..self.watches.len().saturating_sub(MAX_WATCHES));
        }
        Ok(Verdict { holds, holds_for_ms: holds_for.as_millis(), generation: self.generation })
    }

    fn take_events(&mut self) {
        let events = self.events.take();
        let now = SystemTime::now();
        self.generation += u64::from(!events.is_empty());
        self.log.extend(events.into_iter().map(|event| (now, event)));
        if self.log.len() > MAX_EVENTS {
            let dropped = self.log.drain(..self.log.len() - MAX_EVENTS / 2).next_back();
            self.log.push_front((dropped.map_or(now, |(taken, _)| taken), Event::Lost));
        }
    }
}

struct Watch {
    begun: SystemTime,
    /// The time before which it has seen all events.
    checked: SystemTime,
    /// The paths that exist, those among them in which new entries count, and those that must not appear.
    paths: HashSet<PathBuf>,
    directories: HashSet<PathBuf>,
    absent: HashSet<PathBuf>,
    /// The files that options name, if they are few.
    named: Vec<PathBuf>,
    /// Hashes of the stamps of all paths, and of the named ones.
    all_stamps: Option<u64>,
    named_stamps: Option<u64>,
    has_events: bool,
    full_check_at: Instant,
}

impl Watch {
    fn of(Snapshot { begun, sent, files, directories, absent, .. }: Snapshot) -> Watch {
        let mut directories = HashSet::from_iter(directories);
        let mut paths = HashSet::from_iter(files);
        let mut named = Vec::new();
        for entry in sent.entries {
            let Some(local) = entry.local else { continue };
            if entry.content == PathContent::Directory {
                directories.insert(local.clone());
            } else if !entry.is_of_project {
                named.push(local.clone());
            }
            paths.insert(local);
        }
        paths.extend(directories.iter().cloned());
        if named.len() > MAX_NAMED_FILES {
            named.clear();
        }
        Watch {
            begun,
            checked: begun,
            paths,
            directories,
            absent: HashSet::from_iter(absent),
            named,
            all_stamps: None,
            named_stamps: None,
            has_events: false,
            full_check_at: Instant::now(),
        }
    }

    fn is_checked_each_time(&self) -> bool {
        !self.has_events || !self.named.is_empty()
    }

    fn is_changed_by(&self, event: &Event) -> bool {
        match event {
            Event::Lost => true,
            Event::Changed(path) => self.paths.contains(path),
            Event::Named(path) => {
                self.paths.contains(path)
                    || self.absent.contains(path)
                    || path.parent().is_some_and(|parent| self.directories.contains(parent))
            }
        }
    }

    fn stamps_hold(&mut self, events: &mut Events) -> bool {
        // A write through a memory map changes no stamp after its first one.
        let is_written = |path: &PathBuf| File::open(path).is_ok_and(|file| has_writer(&file) == Some(true));
        if self.named.iter().any(is_written) {
            return false;
        }
        let Some(named) = hash_of_stamps(self.named.iter(), |_, _| true) else { return false };
        if *self.named_stamps.get_or_insert(named) != named {
            return false;
        }
        let now = Instant::now();
        if self.has_events && now < self.full_check_at {
            return true;
        }
        let all = match self.all_stamps {
            Some(earlier) => hash_of_stamps(self.paths.iter(), |_, _| true).filter(|hash| *hash == earlier),
            None => self.first_stamps(events),
        };
        self.all_stamps = all;
        self.full_check_at = now + FULL_CHECK_INTERVAL.max(now.elapsed() * FULL_CHECK_SPACING);
        all.is_some() && !self.absent.iter().any(|path| path.symlink_metadata().is_ok())
    }

    /// Files can change by other names: those behind symlinks, and those with hard links.
    fn add_other_names(&mut self) {
        let mut targets = Vec::new();
        let mut linked = Vec::new();
        for path in self.paths.difference(&self.directories) {
            let Ok(facts) = path.symlink_metadata() else { continue };
            if facts.is_symlink() {
                targets.extend(path.canonicalize().ok().filter(|target| target.is_file()));
            } else if facts.is_file() && hard_link_key(&facts).is_some() {
                linked.push(path.clone());
            }
        }
        self.paths.extend(targets);
        if !linked.is_empty() && self.named.len() + linked.len() <= MAX_NAMED_FILES {
            self.named.extend(linked);
            self.named_stamps = hash_of_stamps(self.named.iter(), |_, _| true);
        }
    }

    /// Begins to watch, and checks the time between the snapshot and the first event.
    fn first_stamps(&mut self, events: &mut Events) -> Option<u64> {
        self.add_other_names();
        let mut covered = HashSet::new();
        self.has_events = true;
        let parents = self.paths.difference(&self.directories).filter_map(|path| path.parent());
        let watched: HashSet<&Path> = parents.chain(self.directories.iter().map(PathBuf::as_path)).collect();
        for directory in watched {
            match events.watch(directory) {
                Some(since) if since < self.begun => drop(covered.insert(directory)),
                Some(_) => {}
                None => self.has_events = false,
            }
        }
        hash_of_stamps(self.paths.iter(), |path, stamp| {
            let directory = if self.directories.contains(path) { Some(path) } else { path.parent() };
            if directory.is_some_and(|directory| covered.contains(directory)) {
                !stamp.has_changed_since(self.begun)
            } else {
                stamp.was_settled_at(self.begun)
            }
        })
    }
}

/// `None` if a path is gone, or its stamp is not accepted.
fn hash_of_stamps<'a>(
    paths: impl Iterator<Item = &'a PathBuf>,
    accepts: impl Fn(&Path, Stamp) -> bool,
) -> Option<u64> {
    let mut hash = DefaultHasher::new();
    for path in paths {
        let stamp = Stamp::of(&path.symlink_metadata().ok()?);
        if !accepts(path, stamp) {
            return None;
        }
        hash.write(&stamp.to_bytes());
    }
    Some(hash.finish())
}
