//! Decides for one stage where its files go, which of them have to be fetched, and which earlier ones are outdated.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use grey_api::{FileStatus, TaskResult};
use grey_inputs::PathContent;
use grey_proof::DIRECTORY_MARK;

use super::record::{Entry, StageRecord};
use crate::results::landing::Landing;
use crate::results::task_results::relative;
use grey_api::stage_layout::{first_clash, item_directories, task_keys};

pub(super) struct Task {
    pub(super) id: String,
    pub(super) item: Option<String>,
    pub(super) index: u32,
    /// Whether the user has asked for it.
    pub(super) is_wanted: bool,
    /// Whether it has succeeded, and the user has asked for it.
    pub(super) is_fetched: bool,
    /// Its result, if it is fetched.
    pub(super) result: Option<TaskResult>,
}

/// The part of a result that is not in place.
pub(super) struct Download {
    pub(super) owner: String,
    pub(super) directory: String,
    pub(super) result: TaskResult,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The stage with the results of this job. The entries of an archive follow with its download.
    pub(super) record: StageRecord,
    pub(super) downloads: Vec<Download>,
    /// Earlier entries that this job replaces. Their paths may still be those of results.
    pub(super) outdated: Vec<Entry>,
    /// Earlier entries of tasks for which this job has no result.
    pub(super) kept: Vec<Entry>,
    /// Those of them that are not of tasks which the user has left out.
    pub(super) stale: Vec<PathBuf>,
    /// The entries of rows that a grid no longer has, and that its present command or inputs would not give.
    pub(super) retired: Vec<PathBuf>,
    /// The signature of a grid's rows.
    signature: Option<String>,
    /// The reason why tasks that shared a directory in the earlier fetch get one each.
    pub(super) newly_apart: Option<String>,
    /// Whether an earlier fetch of these tasks is known.
    has_earlier: bool,
}

fn entry_of(directory: &str, owner: &str, file: &FileStatus) -> Option<Entry> {
    let mut path = Path::new(directory).join(relative(file)?);
    let mut content =
        PathContent::File { digest: file.digest.parse().ok()?, executable: file.executable && cfg!(unix) };
    if file.size_bytes == 0 && !file.executable && path.ends_with(DIRECTORY_MARK) {
        path.pop();
        content = PathContent::Directory;
    }
    Some(Entry { path, owner: owner.to_owned(), content, stamp: None, signature: None })
}

/// Takes the entries of the rows that a grid no longer has. Returns those that stay, and the paths of the others.
fn former_rows(
    entries: &mut Vec<Entry>,
    present: &BTreeSet<&str>,
    signature: Option<&str>,
) -> (Vec<Entry>, Vec<PathBuf>) {
    let is_former = |entry: &mut Entry| {
        (signature.is_some() || entry.signature.is_some()) && !present.contains(entry.owner.as_str())
    };
    let known = signature.filter(|signature| !signature.is_empty());
    let (staying, retired): (Vec<_>, Vec<_>) = entries
        .extract_if(.., is_former)
        .partition(|entry| known.is_some() && entry.signature.as_deref() == known);
    (staying, retired.into_iter().map(|entry| entry.path).collect())
}

impl Plan {
    /// With `has_all_tasks`, the job is known to be no rerun. Only a grid has a `signature`, and object storage has no
    /// `landing`.
    pub(super) fn of(
        (stage, tasks, signature): (&str, Vec<Task>, Option<&str>),
        mut earlier: StageRecord,
        (has_all_tasks, has_succeeded): (bool, bool),
        landing: Option<&Landing>,
    ) -> Plan {
        let count = tasks.iter().map(|task| task.index as usize + 1).fold(tasks.len(), usize::max);
        let is_part = !has_all_tasks && tasks.len() < count.max(earlier.tasks);
        // In a job that has not succeeded, a stage may lack the items whose earlier tasks have failed.
        let is_complete = has_succeeded && !is_part && tasks.iter().all(|task| task.is_fetched);
        let has_lost_order = is_part && earlier.is_list;
        let keys =
            task_keys(tasks.iter().map(|task| {
                (task.item.as_deref().or(has_lost_order.then_some(task.id.as_str())), task.index)
            }));
        let keyed = || keys.iter().map(String::as_str).zip(&tasks);
        let fetched: BTreeSet<&str> =
            keyed().filter(|(_, task)| task.is_fetched).map(|(key, _)| key).collect();
        let present = BTreeSet::from_iter(keys.iter().map(String::as_str));
        let (staying, retired) = former_rows(&mut earlier.entries, &present, signature);
        let (outdated, mut kept): (Vec<_>, Vec<_>) = earlier
            .entries
            .into_iter()
            .partition(|entry| is_complete || fetched.contains(entry.owner.as_str()));
        let unwanted: BTreeSet<&str> =
            keyed().filter(|(_, task)| !task.is_wanted).map(|(key, _)| key).collect();
        let is_stale = |entry: &&Entry| {
            entry.content != PathContent::Directory && !unwanted.contains(entry.owner.as_str())
        };
        let stale = kept.iter().filter(is_stale).map(|entry| entry.path.clone()).collect();
        kept.extend(staying);
        let owners: BTreeSet<&str> =
            keys.iter().chain(kept.iter().map(|entry| &entry.owner)).map(String::as_str).collect();

        let results = || keyed().filter_map(|(key, task)| Some((key, task.result.as_ref()?)));
        let files =
            results().flat_map(|(key, result)| result.files.iter().map(move |file| (key, file.path.clone())));
        let kept_files =
            kept.iter().filter(|entry| entry.content != PathContent::Directory).filter_map(|entry| {
                let path = grey_files::portable(entry.path.strip_prefix(stage).ok()?);
                Some((entry.owner.as_str(), String::from_utf8_lossy(&path).into_owned()))
            });
        // The missing tasks may be those that clash, and an archive does not list its paths.
        let why_apart = if signature.is_some() {
            Some("it is a grid".to_owned())
        } else if owners.len() < 2 {
            None
        } else if results().any(|(_, result)| result.directory.is_some()) {
            Some("one result is stored as a whole directory".to_owned())
        } else {
            first_clash(files.chain(kept_files))
                .map(|path| format!("several wrote `{path}`, ignoring letter case"))
        };
        let is_apart = (earlier.is_apart && !is_complete) || why_apart.is_some();
        let newly_apart = why_apart.filter(|_| !earlier.is_apart && !outdated.is_empty());
        let directories = if is_apart { item_directories(&owners) } else { Default::default() };

        let record = StageRecord {
            tasks: if is_complete { count } else { count.max(earlier.tasks) },
            is_list: has_lost_order
                || tasks.iter().filter(|task| task.item.is_none() && task.index == 0).count() > 1,
            is_apart,
            ..StageRecord::default()
        };
        let (mut plan, mut by_owner) = (
            Plan {
                record,
                has_earlier: !outdated.is_empty(),
                signature: signature.map(str::to_owned),
                ..Plan::default()
            },
            HashMap::<String, Vec<Entry>>::new(),
        );
        outdated.into_iter().for_each(|entry| by_owner.entry(entry.owner.clone()).or_default().push(entry));
        for (owner, result) in
            keys.iter().zip(tasks).filter_map(|(key, task)| Some((key.clone(), task.result?)))
        {
            let directory = directories
                .get(owner.as_str())
                .map_or_else(|| stage.to_owned(), |own| format!("{stage}/{own}"));
            let (entries, archive) =
                (by_owner.remove(&owner).unwrap_or_default(), earlier.archives.get(&owner));
            plan.add(Download { owner, directory, result }, (entries, archive), landing);
        }
        plan.outdated.extend(by_owner.into_values().flatten());
        for entry in &mut plan.record.entries {
            entry.signature.clone_from(&plan.signature);
        }
        Plan { kept, stale, retired, newly_apart, ..plan }
    }

    /// Adds a result. `earlier` and `archive` describe the last result of its task.
    fn add(
        &mut self,
        mut download: Download,
        (mut earlier, archive): (Vec<Entry>, Option<&(String, String)>),
        landing: Option<&Landing>,
    ) {
        let is_in_place = |entry: &mut Entry| {
            landing.is_some_and(|landing| landing.has(&entry.path, &entry.content, &mut entry.stamp))
        };
        let Download { owner, directory, result } = &mut download;
        if let Some(own) = result.directory.as_ref().map(|whole| (directory.clone(), whole.digest.clone()))
            && archive == Some(&own)
            && earlier.iter_mut().all(is_in_place)
        {
            self.record.archives.insert(owner.clone(), own);
            return self.record.entries.extend(earlier);
        }
        result.files.retain(|file| {
            // The download refuses such a file.
            let Some(entry) = entry_of(directory, owner, file) else { return true };
            let same =
                earlier.iter().position(|known| known.content == entry.content && known.path == entry.path);
            let mut entry = same.map_or(entry, |place| earlier.swap_remove(place));
            // Where letter case does not count, the file that is there may be an outdated one, which is about to go.
            let is_needed = (same.is_none() && self.has_earlier) || !is_in_place(&mut entry);
            self.record.entries.push(entry);
            is_needed
        });
        self.outdated.extend(earlier);
        if !result.files.is_empty() || result.directory.is_some() {
            self.downloads.push(download);
        }
    }

    /// Adds the entries of the archives that were downloaded.
    pub(super) fn add_archives(&mut self, landing: &Landing) {
        for Download { owner, directory, result } in &self.downloads {
            let Some(whole) = &result.directory else { continue };
            let entry = |(path, content)| Entry {
                path,
                owner: owner.clone(),
                content,
                stamp: None,
                signature: self.signature.clone(),
            };
            self.record.entries.extend(landing.arrived_below(Path::new(directory)).into_iter().map(entry));
            self.record.archives.insert(owner.clone(), (directory.clone(), whole.digest.clone()));
        }
    }

    /// The stage with every entry that may be on the disk.
    pub(super) fn on_disk(&self) -> StageRecord {
        let mut record = self.record.clone();
        record.entries.extend(self.kept.iter().chain(&self.outdated).cloned());
        record
    }
}
