//! Checks of a submission before it is proposed: its limits, its content, and the workers that it needs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ErrorCode, Problem};
use grey_core::{
    BlobReference, Items, JobId, LISTED_FILES_LEVEL, Resources, Submit, TaskSpec, amount, validate,
};
use grey_proof::Digest;
use grey_request::{placed, rejected};

use super::{outputs, webhook};
use crate::auth::Scope;
use crate::blobs::item_lists::{self, ListProblem, UsedLines};
use crate::node::Node;
use crate::problems::blob_refused;
use crate::retention::Class;
use grey_directory::MAX_INDEX_BYTES;

/// Checks that enough workers could run a task besides the one on `except`.
pub(crate) async fn must_have_workers(
    node: &Node,
    field: &str,
    spec: &TaskSpec,
    except: Option<Digest>,
    needed: usize,
) -> Result<(), Problem> {
    if node.is_local {
        let detail = "a local cluster has a single worker, and a re-execution needs another one";
        return Err(Problem::new(ErrorCode::Conflict, detail)
            .field(field)
            .hint("use a cluster with 2 or more workers; docs/operate/cluster.md shows how to found one"));
    }
    let named = if spec.name.is_empty() { String::new() } else { format!(" `{}`", spec.name) };
    let mut spec = spec.clone();
    spec.options.avoided_nodes = None;
    let count = move |replica: &grey_replica::Replica| {
        let workers = replica.state().workers().values();
        workers.filter(|worker| Some(worker.node) != except && worker.suits(&spec)).take(needed).count()
    };
    let found = node.control.read_linearizable(count).await?;
    if found >= needed {
        return Ok(());
    }
    let detail = match except {
        Some(_) => format!(
            "{needed} other worker(s) are needed for the re-execution(s), and {found} could run the task"
        ),
        None => format!(
            "`{field}` needs {needed} workers that could run the task{named}, because another one runs it again; there are {found}"
        ),
    };
    let problem = Problem::new(ErrorCode::Conflict, detail).field(field).limit(found as u64);
    Err(problem
        .hint("`grey node list` shows the workers; add one, loosen the task's constraints, or verify less"))
}

/// Files of a rerun that are fetched from other servers at the same time.
const CONCURRENT_FETCHES: usize = 8;

/// Checks the limits of a submission, and the content that it refers to, and notes the size of the files in its lists
/// of items. The arguments are those of [`super::propose`].
pub(crate) async fn validate_and_measure(
    node: &Node,
    scope: Scope,
    submission: &mut Submit,
    positions: &[usize],
    again: Option<JobId>,
) -> Result<(), Problem> {
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    validate::submission(submission).map_err(|rejection| rejected(&placed(rejection, at)))?;
    for (number, group) in submission.groups.iter().enumerate() {
        if let Some(capacity) = &node.capacity {
            fits(at(number), &group.spec.resources, capacity)?;
        }
    }
    let mut checked = BTreeSet::new();
    for (number, group) in submission.groups.iter().enumerate() {
        let inputs = group.spec.inputs.iter().map(|input| ("inputs", input.blob));
        let trees = group.spec.options.trees.iter().flatten().map(|tree| ("trees", tree.blob));
        let stdin = group.spec.stdin.map(|stdin| ("stdin", stdin));
        for (field, blob) in stdin.into_iter().chain(inputs).chain(trees) {
            if checked.insert((blob.digest, blob.size_bytes)) {
                let field = format!("tasks[{}].{field}", at(number));
                check_blob(node, scope, &field, &blob.digest, blob.size_bytes, again).await?;
            }
        }
    }
    let listed_bytes = check_item_lists(node, scope, submission, at, again).await?;
    if listed_bytes > 0
        && node.control.feature_level().await? >= LISTED_FILES_LEVEL
        && let Some(first) = submission.groups.first_mut()
    {
        first.spec.options.listed_bytes = Some(listed_bytes);
    }
    webhook::check(node, submission).await
}

/// Checks the lists of items of a submission's arrays, and the indexes of its directories. Returns the size of the
/// blobs that only they name.
async fn check_item_lists(
    node: &Node,
    scope: Scope,
    submission: &Submit,
    at: impl Fn(usize) -> usize,
    again: Option<JobId>,
) -> Result<u64, Problem> {
    let (mut group, mut lists, mut indexes, mut listed) = (0, Vec::new(), BTreeSet::new(), BTreeMap::new());
    for stage in &submission.flow.stages {
        let first = group;
        group += stage.groups as usize;
        let Some(Items::Listed(list)) = stage.items else { continue };
        let used = UsedLines::of(submission.groups.get(first..group).unwrap_or_default());
        lists.push((format!("tasks[{}].items", at(first)), list, used));
    }
    for (number, group) in submission.groups.iter().enumerate() {
        for index in group.spec.indexes().filter(|index| indexes.insert((index.digest, index.size_bytes))) {
            let field = format!("tasks[{}].directories", at(number));
            if index.size_bytes > MAX_INDEX_BYTES {
                let problem =
                    Problem::new(ErrorCode::OutOfBounds, format!("`{field}` has an index that is too large"));
                return Err(problem.field(field).limit(MAX_INDEX_BYTES));
            }
            lists.push((field, index, UsedLines::Parts(core::iter::once(0..u32::MAX).collect())));
        }
    }
    for (field, list, used) in lists {
        check_blob(node, scope, &field, &list.digest, list.size_bytes, again).await?;
        let until = node.retention.promised_until();
        if again.is_some() {
            // Only a majority of the servers has each file, and nobody can send it again.
            let missing =
                stream::iter(item_lists::missing(&node.blobs.local, list, used.clone()).await).map(Ok);
            let field = &field;
            let fetch = |file: BlobReference| async move {
                check_blob(node, scope, field, &file.digest, file.size_bytes, again).await
            };
            missing.try_for_each_concurrent(CONCURRENT_FETCHES, fetch).await?;
        }
        let claims = node.claims.clone();
        let may_name = move |digest: &Digest| again.is_some() || claims.may_name(scope, digest);
        let problem = match item_lists::check(&node.blobs.local, list, used, until, may_name).await {
            Ok(files) => {
                listed.extend(files.iter().map(|file| (file.digest, file.size_bytes)));
                continue;
            }
            Err(ListProblem::Line(line, what)) => {
                Problem::new(ErrorCode::InvalidRequest, format!("line {line} of the list {what}"))
            }
            Err(ListProblem::Count { tasks, lines }) => {
                let detail = format!("`count` is {tasks}, but the list has {lines} line(s)");
                Problem::new(ErrorCode::InvalidRequest, detail).limit(u64::from(lines))
            }
            Err(ListProblem::Unreadable(error)) => Problem::new(ErrorCode::Internal, error),
        };
        return Err(problem.field(field));
    }
    for blob in submission.blobs() {
        listed.remove(&blob.digest);
    }
    Ok(listed.into_values().fold(0, u64::saturating_add))
}

/// Refuses a task that needs more than the largest worker has.
fn fits(number: usize, needs: &Resources, capacity: &Resources) -> Result<(), Problem> {
    for (field, what, need, has) in [
        ("cpu_millicores", "", needs.cpu_millicores, capacity.cpu_millicores),
        ("memory_bytes", " of memory", needs.memory_bytes, capacity.memory_bytes),
        ("disk_bytes", " of disk", needs.disk_bytes, capacity.disk_bytes),
    ] {
        if need > has {
            let shown = |value| amount::of_field(field, value);
            let detail = format!(
                "`tasks[{number}]` asks for {}{what}; the largest worker has {}",
                shown(need),
                shown(has)
            );
            let problem =
                Problem::new(ErrorCode::OutOfBounds, detail).field(format!("tasks[{number}].{field}"));
            return Err(problem.limit(has).hint("ask for less, or split the task"));
        }
    }
    Ok(())
}

/// Refuses a submission that refers to a missing blob, or to one of another size. A present blob stays until
/// the submission is applied, and far longer. `again` is the job that is run again, if any: its blobs were present.
pub(crate) async fn check_blob(
    node: &Node,
    scope: Scope,
    field: &str,
    digest: &Digest,
    size_bytes: u64,
    again: Option<JobId>,
) -> Result<(), Problem> {
    let until = node.retention.promised_until();
    // An earlier leader stored its blobs on a majority of the servers, which may not include this one.
    drop(node.blobs.ensure(digest).await);
    let found = node.blobs.local.count_on(digest, until).await.map_err(|error| blob_refused(&error))?;
    // `guard` has checked that the sender may access the job, so the job's blobs need no claim.
    let mut found = found.filter(|_| again.is_some() || node.claims.may_name(scope, digest));
    if found.is_none() && again.is_none() && outputs::provide(node, scope, digest).await? {
        found = node.blobs.local.count_on(digest, until).await.map_err(|error| blob_refused(&error))?;
    }
    if found == Some(size_bytes) {
        return Ok(());
    }
    if let (Some(job), None) = (again, found) {
        return Err(node.retention.not_retained(format!("an input of job {job}"), Class::Inputs));
    }
    let detail = match found {
        None => format!("`{field}` names content {digest}, which was not sent"),
        Some(found) => format!("`{field}` says that {digest} has {size_bytes} bytes; it has {found}"),
    };
    let hint = match found {
        None => "send it with POST /v1/blobs first; for an output file, ask for its task's result first",
        Some(_) => "give the size that the answer to the upload has",
    };
    Err(Problem::new(ErrorCode::InvalidRequest, detail).field(field).hint(hint))
}
