//! Finds out which tasks of a job would run, without submitting it. It blocks the thread.
//!
//! Each hit stands for the earlier task that holds its result, so the next stage has the key that it would have in the job.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_api::{DryRun, DryRunStage, Problem};
use grey_core::{
    CacheUse, Content, InputRole, Items, OutputsOf, Source, Stage, StageInput, StageSubmission, Submit,
    TaskId, TaskRange, TaskSpec,
};
use grey_node::blobs::directories;
use grey_node::memory;
use grey_proof::provenance::Item;
use grey_request::{ListedItem, parse_item, refuse, stages_in_order};
use tokio::runtime::Handle;

use super::explanation::{of_forecast, shown};
use super::last_run::{Miss, is_alike};
use super::lookup::{Forecast, Lookup, Selections};
use crate::history::reports::Results;
use crate::node::Node;
use crate::provenance::{GroupInputs, TaskInputs};

/// The most tasks that are looked up, and the most bytes of their items.
const MAX_TASKS: usize = 500_000;
const MAX_ITEM_BYTES: usize = 64 << 20;
/// The memory of a task with a short item. A request of a few bytes can have 1,000,000.
const TASK_BYTES: usize = 160;
const TIMEOUT: Duration = Duration::from_secs(30);
const TOO_LARGE: &str = "a dry run looks up at most 500,000 tasks with 64 MiB of items, for at most 30 s";
/// Tasks are looked up together until they, with the files that they get from others, are this many.
const BATCH_ENTRIES: usize = 10_000;
/// The most misses that are explained, of a stage and of the job. Each searches history.
const MAX_STAGE_MISSES: u64 = 3;
const MAX_JOB_MISSES: usize = 60;
const MAX_REASONS: usize = 6;

/// The item of each task of an array. `None` stands for the output files of a task that is no hit.
type KnownItems = Vec<Option<Item>>;

#[derive(Default)]
struct Outcome {
    stage: DryRunStage,
    /// For each task, the one whose result it would take.
    holders: Vec<Option<TaskId>>,
    items: Option<KnownItems>,
}

impl Outcome {
    fn say(&mut self, reason: &str) {
        let reasons = &mut self.stage.reasons;
        if reasons.len() < MAX_REASONS && reasons.iter().all(|known| known != reason) {
            reasons.push(reason.to_owned());
        }
    }

    fn add_unknown(&mut self, count: usize, reason: &str) {
        self.stage.unknown += count as u64;
        self.say(reason);
    }
}

struct Walk<'a> {
    node: &'a Node,
    submission: &'a Submit,
    selections: &'a [Selections],
    lists: &'a BTreeMap<String, String>,
    done: BTreeMap<u32, Outcome>,
    results: Results,
    deadline: Instant,
    tasks: usize,
    item_bytes: usize,
    explained: usize,
}

/// `selections` has those of each group, and `lists` the lists of items by their digests.
pub fn dry_run(
    node: &Node,
    submission: &Submit,
    selections: &[Selections],
    lists: &BTreeMap<String, String>,
) -> Result<DryRun, Problem> {
    let mut stages = submission.flow.stages.clone();
    if stages.is_empty() {
        let named = submission.groups.chunk_by(|one, next| one.spec.name == next.spec.name);
        stages.extend(named.map(|groups| StageSubmission {
            groups: u32::try_from(groups.len()).unwrap_or(u32::MAX),
            after: Vec::new(),
            inputs: Vec::new(),
            items: None,
        }));
    }
    let (done, results, deadline) =
        (BTreeMap::new(), Results::new(node.stored.records.clone()), Instant::now() + TIMEOUT);
    let mut walk = Walk {
        node,
        submission,
        selections,
        lists,
        done,
        results,
        deadline,
        tasks: 0,
        item_bytes: 0,
        explained: 0,
    };
    let mut groups = 0..0;
    let groups = Vec::from_iter(stages.iter().map(|stage| {
        groups = groups.end..groups.end + stage.groups as usize;
        groups.clone()
    }));
    for number in stages_in_order(&stages) {
        let Some((stage, groups)) = stages.get(number as usize).zip(groups.get(number as usize)) else {
            continue;
        };
        let outcome = walk.stage(stage, groups.clone())?;
        walk.done.insert(number, outcome);
    }
    Ok(DryRun { stages: walk.done.into_values().map(|outcome| outcome.stage).collect() })
}

fn inputs_as<'s>(
    stage: &'s StageSubmission,
    spec: &'s TaskSpec,
    role: InputRole,
) -> impl Iterator<Item = &'s StageInput> {
    stage
        .inputs
        .iter()
        .enumerate()
        .filter(move |(number, _)| spec.role_of(*number) == role)
        .map(|(_, input)| input)
}

impl Walk<'_> {
    fn is_exhausted(&self) -> bool {
        self.tasks > MAX_TASKS || self.item_bytes > MAX_ITEM_BYTES || Instant::now() > self.deadline
    }

    fn outcome_of(&self, source: &Source) -> Option<&Outcome> {
        if let Source::Stage(number) = source { self.done.get(number) } else { None }
    }

    /// The tasks whose files an input would have.
    fn holders(&self, input: &StageInput) -> Vec<Option<TaskId>> {
        let of_source = |source: &Source| match source {
            Source::Tasks(range) => range.tasks().map(Some).collect(),
            _ => self.outcome_of(source).map_or_else(|| vec![None], |outcome| outcome.holders.clone()),
        };
        let mut all: Vec<_> = input.sources.iter().flat_map(of_source).take(MAX_TASKS).collect();
        all.extend((all.len() == MAX_TASKS).then_some(None));
        all
    }

    /// The output files of a task as items.
    fn files_of(&mut self, task: TaskId) -> Option<Vec<Item>> {
        let attempt = self.results.success(task).ok()??;
        let mut items = Vec::new();
        for file in &attempt.result()?.files {
            let Content::Directory(directory) = &file.content else {
                let content = &file.content;
                items.extend(
                    ListedItem::of_output(
                        &file.path,
                        file.executable,
                        content.digest(),
                        content.size_bytes(),
                    )
                    .ok()?,
                );
                continue;
            };
            for entry in
                Handle::current().block_on(directories::listing(&self.node.stored.blobs, directory)).ok()?
            {
                items.extend(ListedItem::of_entry(&entry).ok()?);
            }
        }
        Some(items.iter().map(ListedItem::manifest_entry).collect())
    }

    fn items(
        &mut self,
        stage: &StageSubmission,
        spec: &TaskSpec,
        count: u32,
    ) -> Result<Option<KnownItems>, Problem> {
        let followed = inputs_as(stage, spec, InputRole::SameItem).flat_map(|input| &input.sources).next();
        if let Some(followed) = followed.and_then(|source| self.outcome_of(source)) {
            let without_file =
                |item: &Option<Item>| Some(Item { text: item.as_ref()?.text.clone(), file: None });
            return Ok(followed.items.as_ref().map(|items| items.iter().map(without_file).collect()));
        }
        let mut items = Vec::new();
        match stage.items {
            None => return Ok(None),
            Some(Items::Numbers(first)) => {
                items.extend((0..count).map(|index| Some(ListedItem::number(first, index).manifest_entry())));
            }
            Some(Items::Listed(list)) => {
                let wrong =
                    |problem: &str| refuse("lists", format!("the list of items {} {problem}", list.digest));
                let text =
                    self.lists.get(&list.digest.to_string()).ok_or_else(|| wrong("is not in `lists`"))?;
                if text.lines().count() != count as usize {
                    return Err(wrong(&format!("must have {count} line(s), as `count` says")));
                }
                for line in text.lines() {
                    let item = parse_item(line.as_bytes())
                        .map_err(|problem| wrong(&format!("has a line that {problem}")))?;
                    items.push(Some(item.manifest_entry()));
                }
            }
            Some(Items::Outputs(_)) => {
                let inputs = inputs_as(stage, spec, InputRole::Items);
                for holder in Vec::from_iter(inputs.flat_map(|input| self.holders(input))) {
                    let has_room = items.len() <= MAX_TASKS && !self.is_exhausted();
                    match holder.filter(|_| has_room).and_then(|holder| self.files_of(holder)) {
                        Some(files) => items.extend(files.into_iter().map(Some)),
                        None => items.push(None),
                    }
                }
            }
        }
        Ok(Some(items))
    }

    fn stage(&mut self, stage: &StageSubmission, groups: Range<usize>) -> Result<Outcome, Problem> {
        let mut outcome = Outcome::default();
        let own = self.submission.groups.get(groups.clone()).unwrap_or_default();
        let tasks = own.iter().map(|group| group.count).fold(0, u32::saturating_add);
        for (number, group) in groups.zip(own) {
            let spec = &group.spec;
            outcome.stage.name.clone_from(&spec.name);
            if !self.is_exhausted() && outcome.holders.is_empty() {
                memory::take(tasks as usize * TASK_BYTES)?;
                outcome.items = self.items(stage, spec, tasks)?;
                let item_bytes: usize =
                    outcome.items.iter().flatten().flatten().map(|item| item.text.len()).sum();
                memory::take(2 * item_bytes)?;
                self.item_bytes += item_bytes;
            }
            let all_items = outcome.items.as_ref().filter(|_| spec.options.array_part.is_none());
            let count = all_items.map_or(group.count as usize, Vec::len);
            self.tasks += count;
            let (first, is_exhausted) = (outcome.holders.len(), self.is_exhausted());
            outcome.holders.resize(first + if is_exhausted { 1 } else { count }, None);
            if spec.options.cache.is_none() {
                outcome.stage.run += count as u64;
                outcome.say("it does not use the cache");
            } else if spec.policy().cache == CacheUse::Refresh {
                outcome.stage.run += count as u64;
                outcome.say("it has `cache = \"refresh\"`");
            } else if is_exhausted {
                outcome.add_unknown(count, TOO_LARGE);
            } else {
                self.group(stage, (number, spec), first, &mut outcome)?;
            }
        }
        Ok(outcome)
    }

    /// The reason for the tasks of a stage whose inputs are unknown.
    fn dependency(&self, stage: &StageSubmission) -> String {
        let sources =
            stage.inputs.iter().flat_map(|input| &input.sources).filter_map(|source| self.outcome_of(source));
        let open = sources.map(|outcome| &outcome.stage).filter(|stage| stage.run + stage.unknown > 0);
        let names = Vec::from_iter(
            BTreeSet::from_iter(open.map(|stage| shown(&stage.name))).into_iter().take(MAX_REASONS),
        );
        format!(
            "it depends on the files of {}",
            if names.is_empty() { "other tasks".to_owned() } else { names.join(", ") }
        )
    }

    /// Looks up the tasks of a group. Their holders are those of `outcome` from `first` on.
    fn group(
        &mut self,
        stage: &StageSubmission,
        (number, spec): (usize, &TaskSpec),
        first: usize,
        outcome: &mut Outcome,
    ) -> Result<(), Problem> {
        let (count, dependency) = (outcome.holders.len() - first, self.dependency(stage));
        let outputs = |input: &StageInput, holders: &[Option<TaskId>]| {
            let tasks = holders.iter().map(|holder| holder.map(TaskRange::single)).collect::<Option<_>>()?;
            Some(OutputsOf { path: input.path.clone(), tasks })
        };
        let mut sources = 0;
        let shared = inputs_as(stage, spec, InputRole::All).map(|input| {
            let holders = self.holders(input);
            sources += holders.len();
            outputs(input, &holders).filter(|_| sources <= MAX_TASKS)
        });
        let Some(shared) = shared.collect::<Option<Vec<_>>>() else {
            outcome.add_unknown(count, &dependency);
            return Ok(());
        };
        let bare = Stage {
            tasks: TaskRange::single(TaskId(0)),
            after: Vec::new(),
            inputs: Vec::new(),
            items: stage.items,
        };
        let mut inputs = GroupInputs::new(TaskId(0), Arc::new(spec.clone()), Some(Arc::new(bare)));
        let (mut batch, mut entries, mut has_gap) = (Vec::new(), 0, false);
        for (distance, position) in (0..).zip(first..first + count) {
            if self.is_exhausted() {
                outcome.add_unknown(first + count - position, TOO_LARGE);
                break;
            }
            let index = spec.index_of(TaskId(0), TaskId(distance));
            let item = outcome.items.as_ref().and_then(|items| items.get(position).cloned());
            let is_gap = matches!(item, Some(None));
            has_gap |= is_gap;
            let own = inputs_as(stage, spec, InputRole::SameItem).filter(|input| !input.path.is_empty()).map(
                |input| {
                    outputs(input, self.outcome_of(input.sources.first()?)?.holders.get(position..=position)?)
                },
            );
            let wanted =
                shared.iter().cloned().map(Some).chain(own).collect::<Option<Vec<_>>>().filter(|_| !is_gap);
            match wanted.map(|wanted| {
                inputs.with(&self.node.stored, (index, item.flatten()), wanted, &mut self.results)
            }) {
                // Behind an unknown number of items, only a key without the index is known.
                Some(Ok(own)) if !has_gap || spec.work().no_index => {
                    entries += 1 + own.gathered.files.len();
                    batch.push((position, own));
                }
                Some(Err(problem)) => outcome.add_unknown(1, &problem.detail),
                _ => outcome.add_unknown(1, &dependency),
            }
            if entries >= BATCH_ENTRIES {
                entries = 0;
                self.look_up((number, &inputs), core::mem::take(&mut batch), outcome)?;
            }
        }
        self.look_up((number, &inputs), batch, outcome)
    }

    /// `batch` has tasks of a group with their positions in the stage.
    fn look_up(
        &mut self,
        (number, group): (usize, &GroupInputs),
        batch: Vec<(usize, TaskInputs)>,
        outcome: &mut Outcome,
    ) -> Result<(), Problem> {
        let Some(selections) = self.selections.get(number) else { return Ok(()) };
        let (positions, tasks): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let forecasts = Lookup::new(self.node).forecast((group, selections), &tasks, self.deadline)?;
        for ((position, own), forecast) in positions.into_iter().zip(tasks).zip(forecasts) {
            match forecast {
                Forecast::Hit(holder) => {
                    outcome.stage.cached += 1;
                    outcome.holders.get_mut(position).into_iter().for_each(|place| *place = Some(holder));
                }
                Forecast::Unconfirmed => {
                    outcome.add_unknown(1, "no worker has checked the files that its last run read")
                }
                Forecast::Miss(reason) => {
                    outcome.stage.run += 1;
                    if outcome.stage.run <= MAX_STAGE_MISSES
                        && self.explained < MAX_JOB_MISSES
                        && !self.is_exhausted()
                    {
                        let item = own.item.as_ref().map(|item| shown(&item.text) + ": ").unwrap_or_default();
                        outcome.say(&(item + &reason.unwrap_or_else(|| self.explain((number, group), own))));
                    }
                }
            }
        }
        Ok(())
    }

    fn explain(&mut self, (number, group): (usize, &GroupInputs), own: TaskInputs) -> String {
        self.explained += 1;
        let miss = Miss {
            id: None,
            tenant: self.submission.tenant,
            job_name: &self.submission.name,
            job_labels: &self.submission.labels,
            spec: &group.spec,
            order: self
                .submission
                .groups
                .iter()
                .take(number)
                .filter(|other| is_alike(&other.spec, &group.spec))
                .count(),
            index: own.index,
            item: own.item.as_ref().map(|item| item.text.clone()),
        };
        of_forecast(self.node, &miss, (group, own), &mut self.results)
            .unwrap_or_else(|problem| problem.detail)
    }
}
