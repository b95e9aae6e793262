//! Runs tasks of a job again: the failed ones, all, or some.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grey_api::reruns::RERUN_LABEL;
use grey_api::{ErrorCode, JobStatus, Problem, RerunRequest};
use grey_core::{
    ArrayPart, COMMAND_LEVEL, Flow, FlowSubmission, GroupSubmission, Items, JobId, JobInfo, JobSettings,
    Submit, TaskId, TaskRange, TaskSpec, limits,
};
use grey_node::clock::wall_ms;
use grey_proof::Digest;
use grey_request::TaskChanges;
use grey_server::auth::{Principal, Scope};
use grey_server::node::{Node, StoredWork};
use grey_server::problems::unreadable;
use grey_server::submission::checks::check_blob;
use grey_server::submission::flow::Form;
use grey_server::submission::rerun_spec::for_single_rerun;
use grey_server::submission::{flow, inherited_labels, ownership, propose, run_as};
use grey_server::views;

use super::rerun_selection::{PAGE_TASKS, Which, count, select, tasks_of_stages};
use super::rerun_stages::{Earlier, Omitted, Renewal};
use super::submit::{created, given_key, key, keyed_submitter, unplaceable};
use crate::reply::{Refusal, parse, value, whole};

/// The advice for a selection that is too large: each group has a copy of the spec.
const FEWER_TASKS: &str =
    "name fewer tasks (`--task`, or `tasks` in the API), or rerun the whole job (`--all`)";

/// `POST /v1/jobs/{id}/rerun`: a new job of tasks of another.
pub(crate) async fn rerun(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    run_again(&node, &principal, value("id", &id)?, &query, &headers, RerunRequest::default()).await
}

/// `POST /v1/jobs/{id}/rerun-with`: the same for whole stages, or with other values.
pub(crate) async fn rerun_with(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request = parse(&whole(body)?, "the changes")?;
    run_again(&node, &principal, value("id", &id)?, &query, &headers, request).await
}

/// The text by which an idempotency key recognises a repetition.
fn fingerprint(id: JobId, query: &HashMap<String, String>, request: &RerunRequest) -> String {
    let mut selection: Vec<&str> = query.iter().flat_map(|(name, value)| [name.as_str(), value]).collect();
    selection.sort_unstable();
    let mut text = format!("{id} {}", selection.join(" ")).trim_end().to_owned();
    // The keys that clusters have stored are those of reruns without changes.
    if *request != RerunRequest::default() {
        text += &serde_json::to_string(request).unwrap_or_default();
    }
    text
}

async fn run_again(
    node: &Node,
    principal: &Principal,
    id: JobId,
    query: &HashMap<String, String>,
    headers: &HeaderMap,
    request: RerunRequest,
) -> Result<Response, Refusal> {
    let which = Which::of(query, &request)?;
    let changes = TaskChanges::new(request.changes.clone().unwrap_or_default(), request.without_environment)?;
    let unplaceable = unplaceable(headers)?;
    let job = views::job(&node.stored, id).await?;
    let selected = match &which {
        Which::All => None,
        which => Some(Selected::of(&node.stored, id, &job, which).await?),
    };
    let named = matches!(principal.scope(), Scope::All).then_some(job.tenant.as_str());
    let submitter = keyed_submitter(&node.live, principal, named, given_key(headers)?).await?;
    let key = key(headers, &job.tenant, &job.name, fingerprint(id, query, &request).as_bytes())?;
    // The job vouches only for its own files. New ones must be known to the sender, as in any submission.
    for layer in request.changes.iter().flat_map(|changes| &changes.environment_layers) {
        let digest = value("environment_layers", &layer.digest)?;
        check_blob(&node.stored, submitter.scope, "environment_layers", &digest, layer.size_bytes, None)
            .await?;
    }
    let submit = async |again: Result<Again, Refusal>| {
        let (info, mut groups, flow) = again?;
        for group in &mut groups {
            changes.apply(&mut group.spec)?;
        }
        if let Some((first, description)) = groups.first_mut().zip(request.description.as_deref())
            && submitter.feature_level >= COMMAND_LEVEL
        {
            first.spec.options.description = Some(description.into());
        }
        let mut labels = BTreeMap::from_iter(inherited_labels(&info.labels));
        labels.extend(request.labels.clone());
        if let Some(partial) = groups.first().and_then(|group| group.spec.options.partial_rerun)
            && labels.len() < limits::LABELS
        {
            labels.insert(RERUN_LABEL.to_owned(), partial.of.to_string());
        }
        let mut submission = Submit {
            tenant: info.tenant,
            submitter: submitter.name.clone(),
            name: job.name.clone(),
            labels: labels.into_iter().collect(),
            key: key.clone(),
            groups,
            flow,
            wall_ms: wall_ms(),
            within_quota: false,
        };
        run_as::stamp_rerun(&submitter, &mut submission, ownership::owns_job(&node.live, principal, &job))?;
        propose(node, submitter.scope, submission, &[], Some(id), unplaceable).await.map_err(Refusal)
    };
    let proposed = match &selected {
        None => submit(whole_job(&node.stored, id).await).await,
        Some(selected) if selected.keeps_arrays => {
            submit(selected.again(&node.stored, Form::Parts).await).await
        }
        Some(selected) => match submit(selected.again(&node.stored, Form::Alone).await).await {
            Err(Refusal(problem)) if is_too_long(&problem) => {
                submit(selected.again(&node.stored, Form::Parts).await).await
            }
            other => other,
        },
    };
    let advised = |Refusal(problem)| {
        match problem.code {
        ErrorCode::TooLarge => Refusal(problem.hint(FEWER_TASKS)),
        ErrorCode::OutOfBounds if problem.limit == Some(limits::STAGE_LINKS as u64) && problem.field.as_deref() == Some("after") => {
            Refusal(problem.hint(format!(
                "the tasks that succeeded are too scattered to gather their files; `grey job rerun {id} --all` runs all"
            )))
        }
        _ => Refusal(problem),
    }
    };
    let (mut new, level) = proposed.map_err(advised)?;
    new.notes.extend(selected.into_iter().flat_map(|selected| selected.notes));
    new.notes.extend(run_as::change_note(
        &job.id,
        job.user.clone(),
        submitter.run_as.as_ref().map(views::mapped_user),
    ));
    created(&node.monitoring, headers, (new, level))
}

type Again = (Arc<JobInfo>, Vec<GroupSubmission>, FlowSubmission);

/// The whole job as it was submitted: arrays stay arrays.
async fn whole_job(stored: &StoredWork, id: JobId) -> Result<Again, Refusal> {
    let (info, groups) = views::groups(stored, id).await?;
    let flow = views::flow(stored, id).await?;
    let ranges: Vec<TaskRange> = groups.iter().map(|(tasks, _)| *tasks).collect();
    let grows = |task| {
        let stage = flow.as_ref().and_then(|flow| flow.stage_of(task));
        stage.is_some_and(|(_, stage)| matches!(stage.items, Some(Items::Outputs(_))))
    };
    let group = |(tasks, spec): &(TaskRange, TaskSpec)| GroupSubmission {
        spec: spec.for_rerun(&spec.job_settings().for_rerun()),
        count: if grows(tasks.first) { 1 } else { tasks.count },
    };
    let omitted = Earlier { id, groups: &groups, record: None, selected: &ranges }.omitted(Renewal::None);
    let mut groups: Vec<_> = groups.iter().map(group).collect();
    omitted.mark(&mut groups);
    Ok((info, groups, flow.map_or_else(FlowSubmission::default, |flow| flow::as_submitted(&flow, &ranges))))
}

/// Whether a refusal is about the size of a submission, or its number of groups.
fn is_too_long(problem: &Problem) -> bool {
    problem.code == ErrorCode::TooLarge
        || (problem.code == ErrorCode::OutOfBounds && problem.limit == Some(limits::BATCH_TASKS as u64))
}

/// Some tasks of a job.
struct Selected {
    id: JobId,
    flow: Option<Flow>,
    /// Ascending.
    tasks: Vec<TaskRange>,
    /// Whether the tasks stay parts of their arrays, because links between stages need their positions.
    keeps_arrays: bool,
    notes: Vec<String>,
    omitted: Omitted,
}

impl Selected {
    async fn of(stored: &StoredWork, id: JobId, job: &JobStatus, which: &Which) -> Result<Selected, Refusal> {
        let mut flow = views::flow(stored, id).await?;
        // `flow::again` takes the stages that do not run again for finished.
        let has_dependencies = flow.iter().flat_map(|flow| &flow.stages).any(|stage| !stage.after.is_empty());
        if has_dependencies && !job.ended {
            let problem = Problem::new(
                ErrorCode::NotEnded,
                format!(
                    "{id} has not finished, and a job with dependencies can be rerun only after it finishes"
                ),
            );
            return Err(Refusal(problem.hint(format!("`grey job wait {id}` waits for it"))));
        }
        let (_, groups) = views::groups(stored, id).await?;
        let keeps_arrays = groups.iter().any(|(_, spec)| spec.options.links.is_some());
        let selected = match which {
            Which::Stages(range) => tasks_of_stages(range, &groups, flow.as_ref(), job)?,
            _ => select(stored, id, job, which).await?,
        };
        let record = stored.records.flow(id).map_err(|error| unreadable(&error))?;
        let earlier = Earlier { id, groups: &groups, record: record.as_ref(), selected: &selected };
        let renewal = match which {
            Which::Failed => Renewal::Partial,
            Which::Stages(_) => Renewal::Repeated,
            Which::All | Which::Only(_) => Renewal::None,
        };
        earlier.check_whole_inputs(renewal)?;
        let notes = earlier.notes(renewal);
        let omitted = earlier.omitted(renewal);
        let tasks = flow.as_mut().map(|flow| earlier.reopen(flow, renewal));
        // Whole stages can be large, and their tasks keep their cache keys as parts of their arrays.
        let keeps_arrays = keeps_arrays || renewal == Renewal::Repeated;
        Ok(Selected { id, flow, keeps_arrays, notes, omitted, tasks: tasks.unwrap_or(selected) })
    }

    async fn again(&self, stored: &StoredWork, form: Form) -> Result<Again, Refusal> {
        let mut groups = Groups { id: self.id, submitted: Vec::new(), firsts: Vec::new(), size_bytes: 0 };
        match form {
            Form::Alone => self.add_alone(stored, &mut groups).await?,
            Form::Parts => self.add_parts(stored, &mut groups).await?,
        }
        let head = views::facts(stored, views::tasks_of_job(stored, self.id).await?.0.first).await?;
        if let Some(first) = groups.submitted.first_mut() {
            first.spec = first.spec.for_rerun(&head.spec.job_settings().for_rerun());
        }
        let flow = self
            .flow
            .as_ref()
            .map(|flow| flow::again(flow, &self.tasks, (&groups.firsts, &mut groups.submitted), form));
        self.omitted.mark(&mut groups.submitted);
        Ok((head.info, groups.submitted, flow.unwrap_or_default()))
    }

    async fn add_alone(&self, stored: &StoredWork, groups: &mut Groups) -> Result<(), Refusal> {
        let limit = limits::BATCH_TASKS as u64;
        if count(&self.tasks) > limit {
            let detail = format!("the request selects more than {limit} tasks of {}", self.id);
            return Err(Refusal(Problem::new(ErrorCode::OutOfBounds, detail).limit(limit).hint(FEWER_TASKS)));
        }
        let tasks: Vec<_> = self.tasks.iter().flat_map(|range| range.tasks()).collect();
        for page in tasks.chunks(PAGE_TASKS as usize) {
            for facts in &views::facts_of_tasks(stored, self.id, page.to_vec()).await? {
                let spec = for_single_rerun(stored, facts, self.flow.as_ref()).await?;
                groups.add(facts.task, GroupSubmission { spec, count: 1 })?;
            }
        }
        Ok(())
    }

    async fn add_parts(&self, stored: &StoredWork, groups: &mut Groups) -> Result<(), Refusal> {
        for (array, spec) in views::groups(stored, self.id).await?.1 {
            let later =
                self.tasks.iter().skip(self.tasks.partition_point(|range| range.end() <= array.first));
            let within = later.take_while(|range| range.first < array.end());
            let tasks =
                within.flat_map(|range| range.first.max(array.first).0..range.end().min(array.end()).0);
            let mut tasks = tasks.map(TaskId).peekable();
            while let Some(first) = tasks.peek().copied() {
                let (mut part, mut count) = (ArrayPart::default(), 0);
                while tasks.next_if(|task| part.push(count, spec.index_of(array.first, *task))).is_some() {
                    count += 1;
                }
                let mut spec = spec.for_rerun(&JobSettings::default());
                let stage = self.flow.as_ref().and_then(|flow| flow.stage_of(first));
                if array.count > 1 && stage.is_none_or(|(_, stage)| stage.items != Some(Items::Outputs(None)))
                {
                    spec.options.array_part = Some(part);
                }
                groups.add(first, GroupSubmission { spec, count })?;
            }
        }
        Ok(())
    }
}

/// The groups of a new job, within the limits of a submission.
struct Groups {
    /// The job that runs again.
    id: JobId,
    submitted: Vec<GroupSubmission>,
    /// The first task that each group repeats.
    firsts: Vec<TaskId>,
    size_bytes: usize,
}

impl Groups {
    fn add(&mut self, first: TaskId, group: GroupSubmission) -> Result<(), Refusal> {
        self.size_bytes += least_bytes(&group.spec);
        if self.size_bytes > limits::SUBMISSION_BYTES {
            let limit = limits::SUBMISSION_BYTES;
            let detail = format!("the selected tasks of {} take more than {limit} bytes", self.id);
            return Err(Refusal(Problem::new(ErrorCode::TooLarge, detail).limit(limit as u64)));
        }
        self.submitted.push(group);
        self.firsts.push(first);
        Ok(())
    }
}

/// A lower bound for the size of a spec in a submission. It stops the copying of specs that no submission can hold.
fn least_bytes(spec: &TaskSpec) -> usize {
    let environment = spec.environment.iter().map(|(name, value)| name.len() + value.len());
    let inputs = spec.inputs.iter().map(|input| input.path.len() + size_of::<Digest>());
    spec.command.iter().map(String::len).chain(environment).chain(inputs).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_refuse_more_copies_than_a_submission_can_hold() {
        let spec = TaskSpec {
            command: vec!["x".repeat(limits::SUBMISSION_BYTES / 4)],
            ..grey_fixtures::task_spec()
        };
        let mut groups = Groups { id: JobId(1), submitted: Vec::new(), firsts: Vec::new(), size_bytes: 0 };
        let mut add = |task| groups.add(TaskId(task), GroupSubmission { spec: spec.clone(), count: 1 });
        assert!((1..=4).all(|task| add(task).is_ok()));
        let Err(Refusal(problem)) = add(5) else { panic!("it took a fifth copy") };
        assert!(problem.code == ErrorCode::TooLarge && is_too_long(&problem));
    }
}
