//! `scontrol`.

use grey_api::calls;
use grey_request::limits;
use grey_sbatch::{Parsed, values};

use super::SLURM_VERSION;
use super::sinfo::{Nodes, generic_resources, max_time, state};
use super::squeue::MIN_JOB_AGE_SECONDS;
use crate::cluster::{Connect, DEFAULT_PARTITION, partitions_of};
use crate::error::{Result, SlurmError, refuse};
use crate::inside::Roster;
use crate::plan::KILL_WAIT_SECONDS;
use crate::queue::{Row, Selection, State};
use crate::text::table::push_cell;
use crate::text::time::{date, long};
use crate::text::{memory, print, variable};

pub(super) const OPTIONS: &str = "o,oneliner d,details a,all Q,quiet";
pub(super) const USAGE: &str = "show job|node|partition|hostnames|config [NAME] | requeue JOBS | ping";

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let words: Vec<&str> = given.operands.iter().flat_map(|word| word.splitn(2, '=')).collect();
    let (verb, rest) = words
        .split_first()
        .map_or((String::new(), &[][..]), |(verb, rest)| (verb.to_ascii_lowercase(), rest));
    match (verb.as_str(), rest) {
        ("show", [entity, name @ ..]) if name.len() < 2 => {
            print(show(&entity.to_ascii_lowercase(), name.first().copied(), given, connect)?)?
        }
        ("requeue", [_, ..]) => {
            rest.iter().flat_map(|ids| values::list(ids)).try_for_each(|id| requeue(id, connect))?
        }
        ("ping", []) => print(connect()?.capacity(None).map(|_| "Slurmctld(primary) at grey is UP\n")?)?,
        ("update", _) => {
            return refuse("`update` is not supported; use `grey task timeout` or `grey node cordon`");
        }
        _ => return refuse(format!("`{}` is not supported; Grey has {USAGE}", given.operands.join(" "))),
    }
    Ok(0)
}

fn requeue(id: &str, connect: Connect) -> Result<()> {
    if let Some(roster) = Roster::of_this_job()?.filter(|roster| roster.has_id(id)) {
        return roster.requeue();
    }
    let cluster = connect()?;
    let rows = Selection::of_id(id).rows(&cluster)?;
    let first = rows.first().ok_or_else(|| SlurmError::UnknownJob(id.to_owned()))?;
    if rows.iter().all(|row| row.state != State::Running) {
        return refuse(format!(
            "job {id} is {}, and only a running job can be requeued",
            first.state.words().1
        ));
    }
    for row in rows.iter().filter(|row| row.state == State::Running) {
        cluster.call(calls::requeue_task(&format!("t{}", row.raw_id())))?;
    }
    Ok(())
}

fn show(entity: &str, name: Option<&str>, given: &Parsed, connect: Connect) -> Result<String> {
    let is_named = |own: &str| name.is_none_or(|name| name == own);
    let partitions = || Result::Ok(Nodes::of(connect()?.capacity(None)?));
    let records: Vec<Vec<String>> = match entity.trim_end_matches('s') {
        "hostname" => {
            let names = name
                .map(str::to_owned)
                .or(variable("SLURM_JOB_NODELIST"))
                .and_then(|list| values::hosts(&list));
            let Some(names) = names else {
                return refuse("the host list is missing or invalid; write one such as a[1-3],b");
            };
            return Ok(names.iter().flat_map(|name| [name, "\n"]).collect());
        }
        "config" | "conf" => return Ok(configuration()),
        "job" | "jobid" => {
            let selection = Selection { needs_plans: true, ..name.map(Selection::of_id).unwrap_or_default() };
            match (selection.rows(&connect()?)?.as_slice(), name) {
                ([], Some(id)) => return Err(SlurmError::UnknownJob(id.to_owned())),
                ([], None) => return Ok("No jobs in the system\n".to_owned()),
                (rows, _) => rows.iter().map(job).collect(),
            }
        }
        "partition" | "part" => {
            partitions()?.iter().filter(|all| is_named(&all.partition)).map(partition).collect()
        }
        "node" => {
            let nodes = partitions()?
                .into_iter()
                .filter(|all| all.partition == DEFAULT_PARTITION)
                .flat_map(|all| all.nodes);
            nodes.filter(|one| is_named(&one.names.concat())).map(|one| node(&one)).collect()
        }
        _ => return refuse(format!("`show {entity}` is not supported; Grey has {USAGE}")),
    };
    if let Some(name) = name.filter(|_| records.is_empty()) {
        return refuse(format!("{entity} {name} not found"));
    }
    let ((between, after), mut text) =
        (if given.has("oneliner") { (" ", "\n") } else { ("\n   ", "\n\n") }, String::new());
    for record in records {
        for (line, number) in record.iter().zip(1..) {
            push_cell(&mut text, line, 0, false);
            text.push_str(if number == record.len() { after } else { between });
        }
    }
    Ok(text)
}

fn configuration() -> String {
    let settings = [
        ("ClusterName", "grey".to_owned()),
        ("KillWait", format!("{KILL_WAIT_SECONDS} sec")),
        ("MaxArraySize", limits::ARRAY_TASKS.to_string()),
        ("MaxJobCount", limits::TENANT_QUEUED_TASKS.to_string()),
        ("MinJobAge", format!("{MIN_JOB_AGE_SECONDS} sec")),
        ("MpiDefault", "none".to_owned()),
        ("SLURM_VERSION", SLURM_VERSION.to_owned()),
    ];
    settings.map(|(name, value)| format!("{name:23} = {value}\n")).concat()
}

fn job(row: &Row) -> Vec<String> {
    let (job, status) = (&row.job, &row.job.status);
    let array = row.indexes().map(|indexes| format!(" ArrayJobId={} ArrayTaskId={indexes}", job.id));
    let dependency = row.planned("(null)", |plan| status.awaited_jobs.and(plan.dependency.clone()));
    let tasks = row.planned("", |plan| {
        Some(format!(" NumTasks={} CPUs/Task={}", plan.shape.tasks, plan.shape.cpus_per_task))
    });
    let lines = [
        format!("JobId={}{} JobName={}", row.raw_id(), array.unwrap_or_default(), status.name),
        format!("UserId={} Account={}", status.labels.user, status.tenant),
        format!("JobState={} Reason={} Dependency={dependency}", row.state.words().1, row.reason()),
        format!("ExitCode={}", row.exit_code()),
        format!("RunTime={} TimeLimit={}", long(row.elapsed_ms / 1_000), row.limit(0, long)),
        format!("SubmitTime={}", date(Some(status.created_at_ms), "")),
        format!(
            "StartTime={} EndTime={}",
            date(row.started_at_ms, "Unknown"),
            date(row.ends_at_ms(), "Unknown")
        ),
        format!("Partition={}", status.labels.partition()),
        format!("NodeList={}", row.hosts.join(",")),
        format!("NumNodes={} NumCPUs={}{tasks}", job.nodes, row.cpus()),
        format!("MinCPUsNode={} MinMemoryNode={}", job.cpus, memory(job.memory_mib)),
        format!("Command={}", row.command()),
        row.planned("", |plan| Some(format!("WorkDir={}", plan.workdir))),
        row.planned("", |plan| Some(format!("Comment={}", plan.comment.as_ref()?))),
        row.because.as_ref().map(|reason| format!("SystemComment={reason}")).unwrap_or_default(),
        format!("StdErr={}", row.log_file(true)),
        format!("StdOut={}", row.log_file(false)),
    ];
    lines.into_iter().filter(|line| !line.is_empty()).collect()
}

fn partition(all: &Nodes) -> Vec<String> {
    let cpus: u64 = all.nodes.iter().map(|node| node.cpu_millicores / 1_000).sum();
    vec![
        format!("PartitionName={}", all.partition),
        format!(
            "Default={} MaxTime={}",
            if all.partition == DEFAULT_PARTITION { "YES" } else { "NO" },
            max_time()
        ),
        format!("Nodes={}", all.names()),
        format!("State=UP TotalCPUs={cpus} TotalNodes={}", all.nodes.len()),
    ]
}

fn node(node: &grey_api::EqualWorkers) -> Vec<String> {
    vec![
        format!("NodeName={}", node.names.concat()),
        format!(
            "CPUAlloc={} CPUTot={}",
            node.held_cpu_millicores.div_ceil(1_000),
            node.cpu_millicores / 1_000
        ),
        format!("Gres={}", generic_resources(node)),
        format!("RealMemory={}", node.memory_bytes >> 20),
        format!("State={}", state(node).1.to_ascii_uppercase()),
        format!("Partitions={}", partitions_of(node).collect::<Vec<_>>().join(",")),
    ]
}
