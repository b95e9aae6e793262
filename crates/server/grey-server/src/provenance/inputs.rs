//! The inputs that a task gets or got. The result equals what its worker states, without reading any content.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_api::{ErrorCode, Problem};
use grey_core::{Definition, Flow, InputRole, Items, JobId, OutputsOf, Stage, TaskId, TaskRange, TaskSpec};
use grey_directory::gathered_inputs;
use grey_node::attempts::items::List;
use grey_proof::provenance::{Input, Item, ManifestDigests, Source, inputs_digest};
use grey_proof::{Digest, ResultFile};
use grey_request::ListedItem;
use tokio::runtime::Handle;

use crate::history::outputs::{OutputWalk, OutputsError, Placed};
use crate::history::reports::Results;
use crate::node::{Node, StoredWork};
use crate::views;

/// Runs code that reads history, and that waits for the node in between.
pub async fn on_thread<T: Send + 'static>(
    node: &Arc<Node>,
    work: impl FnOnce(&Node) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let node = node.clone();
    grey_node::memory::read_history(move || work(&node)).await?
}

fn gone(detail: impl ToString) -> Problem {
    Problem::new(ErrorCode::NotRetained, detail.to_string())
}

/// The files that a task gets from others.
#[derive(Clone)]
pub(crate) struct Gathered {
    /// The tasks among its sources that have succeeded.
    pub(crate) sources: Arc<Vec<Source>>,
    pub(crate) files: Arc<Vec<Input>>,
    digest: Digest,
}

/// The part of a task's manifest that its group does not share.
pub(crate) struct TaskInputs {
    pub(crate) index: u32,
    pub(crate) item: Option<Item>,
    pub(crate) gathered: Gathered,
    pub(crate) manifest: ManifestDigests,
}

/// Finds the inputs of the tasks of one group. Its methods block the thread.
pub(crate) struct GroupInputs {
    first: TaskId,
    pub(crate) spec: Arc<TaskSpec>,
    stage: Option<Arc<Stage>>,
    pub(crate) definition: Definition,
    /// The paths of its own input files, if it also gets files of other tasks.
    taken: BTreeSet<String>,
    list: Option<Result<Arc<List>, Problem>>,
    /// The sources of the last task, and their files. Most arrays have the same for all tasks.
    last: Option<(Vec<OutputsOf>, Gathered)>,
}

impl GroupInputs {
    pub(crate) fn new(first: TaskId, spec: Arc<TaskSpec>, stage: Option<Arc<Stage>>) -> GroupInputs {
        let definition = Definition::of(&spec, stage.as_ref().is_some_and(|stage| stage.items.is_some()));
        let mut taken = BTreeSet::new();
        if stage.as_ref().is_some_and(|stage| !stage.inputs.is_empty()) {
            taken.extend(spec.inputs.iter().map(|input| input.path.clone()));
        }
        GroupInputs { first, spec, stage, definition, taken, list: None, last: None }
    }

    pub(crate) fn of(
        &mut self,
        stored: &StoredWork,
        task: TaskId,
        results: &mut Results,
    ) -> Result<TaskInputs, Problem> {
        let index = self.spec.index_of(self.first, task);
        let item = self.item(stored, index)?.map(|item| item.for_task(&self.spec).manifest_entry());
        let wanted = self.stage.as_ref().map(|stage| stage.sources_of(&self.spec, task)).unwrap_or_default();
        self.with(stored, (index, item), wanted, results)
    }

    /// The inputs of a task that has this place in the array, and gets the files of the `wanted` tasks.
    pub(crate) fn with(
        &mut self,
        stored: &StoredWork,
        (index, item): (u32, Option<Item>),
        wanted: Vec<OutputsOf>,
        results: &mut Results,
    ) -> Result<TaskInputs, Problem> {
        let gathered = match self.last.as_ref().filter(|(last, _)| *last == wanted) {
            Some((_, gathered)) => gathered.clone(),
            None => {
                let gathered = self.gather(stored, &wanted, results)?;
                self.last.insert((wanted, gathered)).1.clone()
            }
        };
        let manifest = self.definition.manifest(index, item.as_ref(), &gathered.digest);
        let (index, item) = self.definition.place(index, item.as_ref());
        Ok(TaskInputs { index, item: item.cloned(), gathered, manifest })
    }

    /// The item of a task, while its list is stored.
    pub(crate) fn item_text(&mut self, stored: &StoredWork, task: TaskId) -> Option<String> {
        Some(self.item(stored, self.spec.index_of(self.first, task)).ok()??.text)
    }

    fn item(&mut self, stored: &StoredWork, index: u32) -> Result<Option<ListedItem>, Problem> {
        let items = self.stage.as_ref().and_then(|stage| stage.items);
        let list = match (items, items.and_then(Items::list)) {
            (Some(Items::Numbers(first)), _) => return Ok(Some(ListedItem::number(first, index))),
            (_, Some(list)) => list,
            _ => return Ok(None),
        };
        let open = async {
            stored
                .blobs
                .ensure(&list.digest)
                .await
                .map_err(|_| gone("its list of items is no longer stored"))?;
            stored.items.list(&stored.blobs.local, list).await.map_err(gone)
        };
        let list = self.list.get_or_insert_with(|| Handle::current().block_on(open));
        list.as_ref().map_err(Clone::clone)?.item(index).map(Some).map_err(gone)
    }

    fn gather(
        &self,
        stored: &StoredWork,
        wanted: &[OutputsOf],
        results: &mut Results,
    ) -> Result<Gathered, Problem> {
        let of_items = self.stage.iter().flat_map(|stage| stage.inputs_as(&self.spec, InputRole::Items));
        let inputs = Vec::from_iter(wanted.iter().chain(of_items));
        let walk = OutputWalk::new(&self.taken, self.spec.skips_failures());
        let listed = |Placed { place, file, .. }: Placed<'_>| {
            let (size_bytes, digest) = (file.content.size_bytes(), file.content.digest());
            (
                place.clone(),
                ResultFile { path: file.path.clone(), executable: file.executable, size_bytes, digest },
            )
        };
        let directories = |input: &_| views::task_item::directories_of(stored, input);
        let (files, sources) = walk.visit_all(results, inputs.into_iter(), &directories, listed).map_err(
            |error| match error {
                OutputsError::Unreadable(problem) => *problem,
                OutputsError::NoResult(task) => {
                    gone(format!("the result of {task}, from which it got files, is no longer kept"))
                }
                error => gone(error),
            },
        )?;
        let files = gathered_inputs(files.iter().map(|(path, file)| (&**path, file))).map_err(gone)?;
        Ok(Gathered { sources: Arc::new(sources), digest: inputs_digest(&files), files: Arc::new(files) })
    }
}

/// The groups of a live or ended job.
pub(crate) struct JobGroups {
    pub(crate) groups: Vec<(TaskRange, Arc<TaskSpec>)>,
    flow: Option<Flow>,
    /// The group that was used last.
    open: BTreeMap<TaskId, GroupInputs>,
}

impl JobGroups {
    pub(crate) async fn of(stored: &StoredWork, job: JobId) -> Result<JobGroups, Problem> {
        let groups =
            views::groups(stored, job).await?.1.into_iter().map(|(tasks, spec)| (tasks, Arc::new(spec)));
        Ok(JobGroups {
            groups: groups.collect(),
            flow: views::flow(stored, job).await?,
            open: BTreeMap::new(),
        })
    }

    /// The group of one of its tasks.
    pub(crate) fn group(&mut self, task: TaskId) -> Result<&mut GroupInputs, Problem> {
        let found = self.groups.get(self.groups.partition_point(|(tasks, _)| tasks.end() <= task));
        let (tasks, spec) =
            found.filter(|(tasks, _)| tasks.contains(task)).ok_or_else(|| views::no_such("task", task))?;
        let stage =
            || self.flow.as_ref().and_then(|flow| flow.stage_of(task)).map(|(_, stage)| stage.clone());
        self.open.retain(|first, _| *first == tasks.first);
        Ok(self
            .open
            .entry(tasks.first)
            .or_insert_with(|| GroupInputs::new(tasks.first, spec.clone(), stage())))
    }
}
