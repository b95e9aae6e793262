//! `scancel`.

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{ClientError, ErrorCode, calls};
use grey_sbatch::{Parsed, values};

use crate::cluster::{Cluster, Connect};
use crate::error::{Result, refuse};
use crate::inside::{ROSTER_VARIABLE, RUNNER_DIRECTORY, Receivers, Roster};
use crate::queue::{CONCURRENT_REQUESTS, Row, Selection, State};
use crate::text::{note, variable};

pub(super) const OPTIONS: &str = "u,users/user= me n,names/name/jobname= A,accounts/account= p,partitions/partition= \
    t,states/state= w,nodelist= s,signal= b,batch f,full Q,quiet ctld H,hurry";
pub(super) const REFUSED: &str = "i,interactive q,qos= R,reservation= sibling= wckey=";
const FILTERS: [&str; 7] = ["users", "me", "names", "nodelist", "accounts", "partitions", "states"];

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let ids: Vec<String> =
        given.operands.iter().flat_map(|word| values::list(word)).map(str::to_owned).collect();
    // An empty filter, as from a variable that is not set, must not select every job.
    if let Some(empty) = FILTERS
        .iter()
        .filter(|name| **name != "me" && given.list(name).is_empty())
        .find_map(|name| given.get(name))
    {
        return Err(empty.invalid("a value that is not empty").into());
    }
    if ids.is_empty() && !FILTERS.iter().any(|name| given.has(name)) {
        return refuse("No job identification provided");
    }
    let signal = given
        .get("signal")
        .map(|name| values::signal(&name.value).ok_or_else(|| name.invalid("a signal such as USR1")));
    let signal = signal.transpose()?.filter(|signal| Some(*signal) != values::signal("KILL"));
    let (flag, receivers) = match (given.has("full"), given.has("batch")) {
        (true, _) => ("--full", Receivers::All),
        (_, true) => ("--batch", Receivers::Script),
        _ => ("", Receivers::Steps),
    };
    if let (Some(signal), [id], Some(roster)) = (signal, ids.as_slice(), Roster::of_this_job()?)
        && roster.has_id(id)
    {
        return roster.signal(signal, receivers).map(|()| 0);
    }
    if let Some(own) = variable("SLURM_JOB_ID").filter(|own| ids.contains(own))
        && variable("SLURM_ARRAY_JOB_ID").as_ref() == Some(&own)
    {
        let index = variable("SLURM_ARRAY_TASK_ID").unwrap_or_default();
        note(&format!(
            "scancel: note: {own} is the id of the whole array; {own}_{index} names only this element"
        ));
    }
    let cluster = connect()?;
    let mut selection = Selection::of(given, ids, &cluster)?;
    let names_others = !selection.ids.is_empty() || !selection.users.is_empty();
    let is_denied = std::cell::Cell::new(false);
    // Under Slurm, a filter such as a name never reaches the jobs of colleagues.
    if !names_others || given.has("me") {
        match cluster.mapped_user()? {
            Some(user) if !names_others => selection.users.push(user),
            // `--me` has selected this user already.
            Some(_) => {}
            None => selection.owner = Some(cluster.call(calls::get_identity())?),
        }
    }
    let deny = |id: &dyn std::fmt::Display| {
        note(&format!("scancel: error: Kill job error on job id {id}: Access/permission denied"));
        is_denied.set(true);
    };
    if names_others {
        selection.rows_of_others(&cluster)?.iter().for_each(|row| deny(&row.id()));
    }
    let tell = |line: String| {
        if given.has("verbose") {
            note(&format!("scancel: {line}"));
        }
    };
    if let Some(signal) = signal {
        let running = selection.rows(&cluster)?.into_iter().filter(|row| row.state == State::Running);
        let running = running.inspect(|row| tell(format!("Signal {signal} to job {}", row.id())));
        all(&cluster, running.map(|row| send_signal(&cluster, row.raw_id(), signal, flag)))?;
        return Ok(is_denied.get().into());
    }
    for id in selection.ids.iter().filter(|_| given.has("verbose")) {
        if Selection::of_id(id).jobs(&cluster)?.is_empty() {
            tell(format!("error: Kill job error on job id {id}: Invalid job id specified"));
        }
    }
    let (mut cancels, mut rows) = (Vec::new(), Vec::new());
    if selection.states.is_some() || !selection.nodes.is_empty() {
        rows = selection.rows(&cluster)?;
    } else {
        for (job, positions) in selection.jobs(&cluster)? {
            if let Some(positions) = positions {
                rows.push(Row::waiting(&job, positions.into_iter().collect()));
                continue;
            }
            tell(format!("Terminating job {}", job.id));
            cancels.push((job.id, calls::cancel_job(&job.status.id)));
        }
    }
    for row in rows.into_iter().flat_map(Row::elements) {
        tell(format!("Terminating job {}", row.id()));
        cancels.push((row.raw_id(), calls::cancel_task(&format!("t{}", row.raw_id()))));
    }
    cancels.sort_by_key(|(id, _)| *id);
    // The newest go first, or they would start in the room of the others.
    let send = async |(id, cancel)| match cluster.client.call(cancel).await {
        // The other jobs may be the caller's own.
        Err(ClientError::Refused(problem)) if problem.code == ErrorCode::Forbidden => {
            deny(&id);
            Ok(())
        }
        answer => Ok(answer.map(drop)?),
    };
    all(&cluster, cancels.into_iter().rev().map(|cancel| send(cancel)))?;
    Ok(is_denied.get().into())
}

fn all(cluster: &Cluster, requests: impl Iterator<Item = impl Future<Output = Result<()>>>) -> Result<()> {
    cluster.block_on(stream::iter(requests).buffered(CONCURRENT_REQUESTS).try_collect())
}

/// Runs `scancel` inside of a job, where it reaches the runners.
pub(super) async fn send_signal(cluster: &Cluster, id: u64, signal: u8, flag: &str) -> Result<()> {
    let line = format!(
        "cd \"$TMPDIR/{RUNNER_DIRECTORY}\" && {ROSTER_VARIABLE}=roster exec ./scancel -s {signal} {flag} {id}"
    );
    let sent = super::entering::run(cluster, id, line, async || None).await;
    sent.or_else(|error| refuse(format!("job {id} did not get the signal: {error}")))
}
