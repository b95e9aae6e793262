//! Checks of a submission before it is proposed: its limits, its content, and the workers that it needs.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ErrorCode, Problem, Reason};
use grey_core::{BlobReference, Items, JobId, Resources, Submit, TaskSpec, amount, limits, validate};
use grey_directory::MAX_INDEX_BYTES;
use grey_node::blobs::directories::{self, ReadError};
use grey_node::blobs::item_lists;
use grey_node::blobs::item_lists::{ListProblem, UsedLines};
use grey_proof::Digest;
use grey_request::{placed, rejected};

use super::local_worker::{Unplaceable, unplaceable_notes};
use super::{claims, outputs, webhook};
use crate::auth::{Scope, Submitter};
use crate::node::{LiveState, Node, StoredWork};
use crate::problems::content_refused;
use crate::retention::Class;

/// Checks that workers of enough owners could run a task, besides the node and the owner in `except`.
pub async fn must_have_workers(
    live: &LiveState,
    field: &str,
    (tenant, spec): (grey_core::TenantId, &TaskSpec),
    except: Option<(Digest, Option<String>)>,
    needed: usize,
) -> Result<(), Problem> {
    if live.is_local {
        let detail = "a local cluster has a single worker, and a re-execution needs another one";
        return Err(Problem::new(ErrorCode::Conflict, detail)
            .field(field)
            .hint("use a cluster with 2 or more workers; docs/operate/cluster.md shows how to set one up"));
    }
    let named = if spec.name.is_empty() { String::new() } else { format!(" `{}`", spec.name) };
    let mut spec = spec.clone();
    spec.options.avoided_nodes = None;
    let has_result = except.is_some();
    let count = move |replica: &grey_replica::Replica| {
        let first = except.as_ref().map(|(node, owner)| grey_core::Party::of(*node, owner.as_deref()));
        let parties = replica.state().checkers(tenant, &spec).map(grey_core::Worker::party);
        parties.filter(|party| Some(*party) != first).collect::<std::collections::BTreeSet<_>>().len()
    };
    let found = live.control.read_linearizable(count).await?;
    if found >= needed {
        return Ok(());
    }
    let detail = match has_result {
        true => format!(
            "{needed} other worker(s) are needed for the re-execution(s), and {found} could run the task"
        ),
        false => format!(
            "`{field}` needs {needed} workers that could run the task{named}, because another one runs it again; there are {found}"
        ),
    };
    let problem = Problem::new(ErrorCode::Conflict, detail).field(field).limit(found as u64);
    Err(problem
        .hint("`grey node list` shows the workers, and those of one owner count once; add one, loosen the task's constraints or `grey tenant owners`, or verify less"))
}

/// Blobs that are looked up at the same time, which can take a request to another server or to the bucket.
pub(crate) const CONCURRENT_CHECKS: usize = 16;

/// The findings about a valid submission.
pub struct Validated {
    /// The files that the job notes only by their size.
    pub(super) unnamed: Vec<BlobReference>,
    /// Warnings for its sender.
    pub notes: Vec<String>,
}

/// Checks the limits of a submission, and the content that it refers to, and notes the size of the files in its lists
/// of items. The arguments are those of [`super::propose`].
pub async fn validate_and_measure(
    node: &Node,
    scope: Scope,
    submission: &mut Submit,
    positions: &[usize],
    again: Option<JobId>,
    unplaceable: Unplaceable,
) -> Result<Validated, Problem> {
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    validate::submission(submission).map_err(|rejection| rejected(&placed(rejection, at)))?;
    for (number, group) in submission.groups.iter().enumerate() {
        if let Some(capacity) = &node.workers.capacity {
            fits(at(number), &group.spec.resources, capacity)?;
        }
    }
    let specs = submission.groups.iter().enumerate().map(|(number, group)| (at(number), &group.spec));
    let notes = unplaceable_notes(node, specs.collect(), unplaceable).await?;
    if unplaceable != Unplaceable::Queue {
        super::placement::must_fit_a_pool(&node.live, submission, at).await?;
    }
    // The state checks the timeouts of a rerun, and exempts re-executions.
    if again.is_none() {
        super::placement::check(&node.live, submission, at).await?;
    }
    let (mut known, mut blobs) = (BTreeSet::new(), Vec::new());
    for (number, group) in submission.groups.iter().enumerate() {
        let inputs = group.spec.inputs.iter().map(|input| ("inputs", input.blob));
        let trees = group.spec.options.trees.iter().flatten().map(|tree| ("trees", tree.blob));
        let layers = group.spec.options.image_layers.iter().flatten().map(|layer| ("image_layers", *layer));
        let environment =
            group.spec.work().environment_layers.iter().map(|layer| ("environment_layers", *layer));
        let inputs = inputs.chain(group.spec.work().input_times.map(|times| ("input_times", times)));
        let stdin = group.spec.stdin.map(|stdin| ("stdin", stdin));
        for (field, blob) in stdin.into_iter().chain(inputs).chain(trees).chain(layers).chain(environment) {
            if known.insert((blob.digest, blob.size_bytes)) {
                blobs.push((format!("tasks[{}].{field}", at(number)), blob));
            }
        }
    }
    let check = |(field, blob): (String, BlobReference)| async move {
        check_blob(&node.stored, scope, &field, &blob.digest, blob.size_bytes, again).await
    };
    stream::iter(blobs).map(check).buffered(CONCURRENT_CHECKS).try_collect::<()>().await?;
    mark_layers_in_parts(&node.stored, submission).await?;
    let mut listed = check_item_lists(&node.stored, scope, submission, at, again).await?;
    let mut others = Vec::new();
    if !listed.is_empty()
        && let Some(first) = submission.groups.first_mut()
    {
        listed.sort_by_key(|blob| core::cmp::Reverse(blob.size_bytes));
        others = listed.split_off(listed.len().min(limits::LISTED_BLOBS));
        let other_bytes = others.iter().map(|blob| blob.size_bytes).fold(0, u64::saturating_add);
        first.spec.options.listed_bytes = Some(other_bytes).filter(|bytes| *bytes > 0);
        first.spec.options.listed_blobs = Some(listed).filter(|blobs| !blobs.is_empty()).map(Into::into);
    }
    webhook::check(node, submission).await.map(|()| Validated { unnamed: others, notes })
}

/// Notes which groups have an index as their first layer, so that the cluster keeps its parts and lets workers read them.
async fn mark_layers_in_parts(stored: &StoredWork, submission: &mut Submit) -> Result<(), Problem> {
    let mut sizes: BTreeMap<Digest, Option<u64>> = BTreeMap::new();
    for group in &mut submission.groups {
        let Some(layer) = group.spec.work().environment_layers.first().copied() else { continue };
        if let btree_map::Entry::Vacant(unknown) = sizes.entry(layer.digest) {
            let parts = directories::parts_of_layer(&stored.blobs, &layer).await;
            let parts = parts.map_err(|error| match error {
                ReadError::Blobs(error) => content_refused(error),
                ReadError::Memory(problem) => problem,
                other => Problem::new(ErrorCode::Internal, other.to_string()),
            })?;
            unknown.insert(
                parts.map(|parts| parts.iter().map(|part| part.size_bytes).fold(0, u64::saturating_add)),
            );
        }
        group.spec.options.environment_parts = sizes.get(&layer.digest).copied().flatten();
    }
    Ok(())
}

/// Checks the lists of items of a submission's arrays, and the indexes of its directories. Returns the blobs that
/// only they name.
async fn check_item_lists(
    stored: &StoredWork,
    scope: Scope,
    submission: &Submit,
    at: impl Fn(usize) -> usize,
    again: Option<JobId>,
) -> Result<Vec<BlobReference>, Problem> {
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
            let is_layer = group.spec.index_of_parts() == Some(index);
            let name = if is_layer { "environment_layers" } else { "directories" };
            let field = format!("tasks[{}].{name}", at(number));
            let lines = lines_of_index(&field, index)?;
            lists.push((field, index, lines));
        }
    }
    for (field, list, used) in lists {
        let files = check_list(stored, scope, submission.tenant, &field, list, used, again).await?;
        let new = files.iter().filter(|(_, file)| !listed.contains_key(&file.digest));
        grey_node::memory::take(new.count() * item_lists::FILE_BYTES)?;
        listed.extend(files.iter().map(|(_, file)| (file.digest, file.size_bytes)));
    }
    let direct = submission.groups.iter().flat_map(|group| group.spec.blobs());
    for blob in direct {
        listed.remove(&blob.digest);
    }
    let listed = listed.into_iter().map(|(digest, size_bytes)| BlobReference { digest, size_bytes });
    Ok(listed.filter(|blob| blob.size_bytes > 0).collect())
}

/// All lines of an index. Refuses one that is too large.
fn lines_of_index(field: &str, index: BlobReference) -> Result<UsedLines, Problem> {
    if index.size_bytes > MAX_INDEX_BYTES {
        let problem =
            Problem::new(ErrorCode::OutOfBounds, format!("`{field}` has an index that is too large"));
        return Err(problem.field(field).limit(MAX_INDEX_BYTES));
    }
    Ok(UsedLines::Parts(core::iter::once(0..u32::MAX).collect()))
}

/// Checks the index of a directory, and returns the blobs that it lists.
pub(crate) async fn check_index(
    stored: &StoredWork,
    submitter: &Submitter,
    field: &str,
    index: BlobReference,
) -> Result<Vec<BlobReference>, Problem> {
    let lines = lines_of_index(field, index)?;
    let files = check_list(stored, submitter.scope, submitter.id, field, index, lines, None).await?;
    Ok(files.into_iter().map(|(_, file)| file).collect())
}

/// Checks a list or an index, and that the sender may name its files. Returns those, each with its line.
async fn check_list(
    stored: &StoredWork,
    scope: Scope,
    tenant: grey_core::TenantId,
    field: &str,
    list: BlobReference,
    used: UsedLines,
    again: Option<JobId>,
) -> Result<Vec<(u32, BlobReference)>, Problem> {
    let read = move |replica: &grey_replica::Replica| replica.state().is_index_of_data(tenant, list.digest);
    let is_of_data = stored.live.control.read_local(read).await?;
    if !is_of_data {
        check_blob(stored, scope, field, &list.digest, list.size_bytes, again).await?;
    } else if kept(stored, &list.digest).await? != Some(list.size_bytes) {
        return Err(lost_data(field, list.digest));
    }
    stored.blobs.ensure(&list.digest).await.map_err(content_refused)?;
    let problem = match item_lists::check(&stored.blobs.local, list, used).await {
        Ok(files) => match first_unsent(stored, scope, &files, again, is_of_data).await? {
            None => return Ok(files),
            Some((_, digest)) if is_of_data => lost_data(field, digest),
            Some((line, digest)) => {
                let detail = format!("line {line} of the list names blob {digest}, which was not sent");
                let expired =
                    |job| stored.retention.not_retained(format!("an input of job {job}"), Class::Inputs);
                let unsent = Problem::new(ErrorCode::InvalidRequest, detail).reason(Reason::BlobNotSent);
                again.map_or(unsent, expired)
            }
        },
        Err(ListProblem::Line(line, what)) => {
            Problem::new(ErrorCode::InvalidRequest, format!("line {line} of the list {what}"))
        }
        Err(ListProblem::Count { tasks, lines }) => {
            let detail = format!("`count` is {tasks}, but the list has {lines} line(s)");
            Problem::new(ErrorCode::InvalidRequest, detail).limit(u64::from(lines))
        }
        Err(ListProblem::Memory(problem)) => problem,
        Err(ListProblem::Unreadable(error)) => Problem::new(ErrorCode::Internal, error),
    };
    Err(problem.field(field))
}

fn lost_data(field: &str, digest: Digest) -> Problem {
    Problem::new(
        ErrorCode::InvalidRequest,
        format!("the cluster lacks blob {digest} of a data set, or it has another size"),
    )
    .field(field)
    .reason(Reason::BlobNotSent)
    .hint("`grey data add` with the same files stores it again")
}

/// The length of a blob, which then stays until the submission is applied, and far longer.
async fn kept(stored: &StoredWork, digest: &Digest) -> Result<Option<u64>, Problem> {
    stored.blobs.retain_or_fetch(digest, stored.retention.promised_until()).await.map_err(content_refused)
}

/// The length of a blob that the sender may name. It stays until the submission is applied, and far longer. `guard` has
/// checked that the sender may access a job that is run `again`, so its blobs need no claim until it is deleted.
pub async fn usable(
    stored: &StoredWork,
    scope: Scope,
    digest: &Digest,
    again: Option<JobId>,
) -> Result<Option<u64>, Problem> {
    if !stored.claims.may_name(scope, digest) {
        let Some(job) = again else { return Ok(None) };
        stored.retention.must_not_be_deleted(job, "an input")?;
    }
    kept(stored, digest).await
}

/// The line and the digest of the first file of a list that the sender cannot name. A tenant may name all blobs of its
/// data sets, also those for which it has no claim.
async fn first_unsent(
    stored: &StoredWork,
    scope: Scope,
    files: &[(u32, BlobReference)],
    again: Option<JobId>,
    is_of_data: bool,
) -> Result<Option<(u32, Digest)>, Problem> {
    // The files, and their copies below.
    let _memory = grey_node::memory::hold(2 * files.len() * item_lists::FILE_BYTES)?;
    if !is_of_data {
        claims::learn(stored, scope, files.iter().map(|(_, file)| file.digest).collect()).await?;
    }
    let unsent = |(line, file): (u32, BlobReference)| async move {
        let found = if is_of_data {
            kept(stored, &file.digest).await?
        } else {
            usable(stored, scope, &file.digest, again).await?
        };
        Ok((found != Some(file.size_bytes)).then_some((line, file.digest)))
    };
    let checked = stream::iter(files.to_vec()).map(unsent).buffered(CONCURRENT_CHECKS);
    checked.try_filter_map(|unsent| core::future::ready(Ok(unsent))).try_next().await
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

/// Refuses a submission that refers to a missing blob, or to one of another size. `again` is the job that is run again,
/// if any: its blobs were present.
pub async fn check_blob(
    stored: &StoredWork,
    scope: Scope,
    field: &str,
    digest: &Digest,
    size_bytes: u64,
    again: Option<JobId>,
) -> Result<(), Problem> {
    claims::learn(stored, scope, vec![*digest]).await?;
    let mut found = usable(stored, scope, digest, again).await?;
    if found.is_none() && again.is_none() && outputs::provide(stored, scope, digest).await? {
        found = usable(stored, scope, digest, again).await?;
    }
    if found == Some(size_bytes) {
        return Ok(());
    }
    if let (Some(job), None) = (again, found) {
        let problem = stored.retention.not_retained(format!("an input of job {job}"), Class::Inputs);
        let detail = format!("{}, and environments until they are pruned", problem.detail);
        let is_layer = field.contains("environment_layers");
        return Err(if is_layer {
            Problem { detail, ..problem.hint("submit the job again") }
        } else {
            problem
        });
    }
    let detail = match found {
        None => format!("`{field}` names blob {digest}, which was not sent"),
        Some(found) => format!("`{field}` says that {digest} has {size_bytes} bytes; it has {found}"),
    };
    let hint = match found {
        None => "send it with POST /v1/blobs first; for an output file, ask for its task's result first",
        Some(_) => "use the size that the upload returned",
    };
    let reason = found.is_none().then_some(Reason::BlobNotSent);
    Err(Problem { reason, ..Problem::new(ErrorCode::InvalidRequest, detail).field(field).hint(hint) })
}
