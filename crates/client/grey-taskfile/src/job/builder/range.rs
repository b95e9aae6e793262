//! The stages of a task file that `--from` and `--until` leave out. They still decide which files the others get, so a
//! stage has the same cache key in a part of its pipeline as in the whole.

use std::collections::BTreeSet;

use grey_api::TaskRequest;
use grey_document::problems::shown;

use super::super::sweep;
use super::{Builder, Entry};

/// It stands before the name of a stage that does not run, until the client has found the job that has its files.
pub const EARLIER_JOB: &str = "j0/";

impl Builder<'_> {
    /// The names of the stages that run.
    pub(super) fn selected_stages(&mut self, entries: &[Entry]) -> BTreeSet<String> {
        let range = self.overrides.map(|overrides| overrides.stages.clone()).unwrap_or_default();
        let mut selected = match range.select(&self.awaited) {
            Ok(selected) => selected,
            Err(error) => {
                self.range_error = Some(error);
                return BTreeSet::new();
            }
        };
        // Only the tasks of one job can follow each other item by item.
        while !range.from.is_empty()
            && let Some((follower, followed)) = first_unselected_array(entries, &selected)
        {
            let note = format!(
                "`{}` runs too, because `{}` follows it item by item",
                shown(followed),
                shown(follower)
            );
            self.prepared.notes.push(note);
            selected.insert(followed.clone());
        }
        selected
    }

    pub(super) fn skip(&mut self, entry: Entry) {
        self.prepared.lacks_stages = true;
        let mut task = TaskRequest {
            name: Some(entry.name.clone()),
            outputs: entry.outputs,
            optional_outputs: entry.optional_outputs,
            ..TaskRequest::default()
        };
        task.keep_unnamed_outputs();
        if let Some(each) = entry.each {
            task.items_after = each.after;
            task.placeholders_everywhere =
                self.is_version_2 || each.placeholders.as_deref() == Some("everywhere");
            if let Some(Ok(rows)) = each.grid.map(sweep::grid)
                && rows.count == 1
            {
                self.only_rows.insert(entry.name, serde_json::from_slice(&rows.lines).ok());
            }
        }
        self.skipped.push(task);
    }

    /// Lets tasks take the files of skipped stages from an earlier job, and wait for none of those.
    pub(super) fn link_to_earlier_job(&mut self) {
        let skipped = BTreeSet::from_iter(self.skipped.iter().filter_map(|task| task.name.as_ref()));
        for task in &mut self.prepared.request.tasks {
            task.after.retain(|name| !skipped.contains(name));
            task.after_any.retain(|name| !skipped.contains(name));
            let sources = task.inputs_from.iter_mut().map(|input| &mut input.task);
            for source in sources.chain(&mut task.items_from).filter(|source| skipped.contains(&**source)) {
                source.insert_str(0, EARLIER_JOB);
            }
        }
    }
}

/// A selected stage, and an array of the file that it follows and that is not selected.
fn first_unselected_array<'a>(
    entries: &'a [Entry],
    selected: &BTreeSet<String>,
) -> Option<(&'a String, &'a String)> {
    for entry in entries.iter().filter(|entry| selected.contains(&entry.name)) {
        let mut followed = entry.each.iter().flat_map(|each| &each.after);
        if let Some(name) = followed.find(|name| !selected.contains(*name)) {
            return Some((&entry.name, name));
        }
    }
    None
}
