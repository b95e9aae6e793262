//! `scontrol`.

use std::collections::BTreeMap;

use grey_api::calls;
use grey_request::limits;
use grey_sbatch::{Given, JobOptions, Parsed, values};

use super::SLURM_VERSION;
use super::sinfo::{Nodes, features, generic_resources, single_nodes, state, used_memory};
use super::squeue::MIN_JOB_AGE_SECONDS;
use crate::cluster::Connect;
use crate::error::{Result, SlurmError, refuse};
use crate::inside::Roster;
use crate::plan::KILL_WAIT_SECONDS;
use crate::queue::{Row, Selection, State};
use crate::submit::max_seconds;
use crate::text::table::push_cell;
use crate::text::time::{date, long};
use crate::text::{memory, print, variable};

pub(super) const OPTIONS: &str = "o,oneliner d,details a,all hide Q,quiet h,help";
pub(super) const REFUSED: &str = "F,future sibling u,uid= !json !yaml";
pub(super) const USAGE: &str =
    "show job|node|partition|hostnames|hostlist|config [NAME] | requeue JOBS | ping";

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

/// The names of a list or a file of hosts, or else the nodes of this job.
fn hosts(list: Option<&str>) -> Result<Vec<String>> {
    let Some(value) = list.map(str::to_owned).or(variable("SLURM_JOB_NODELIST")) else {
        return refuse("the host list is missing; write one such as a[1-3],b");
    };
    let mut options = JobOptions::default();
    options.apply(&Given { name: "nodelist", written: value.clone(), value })?;
    Ok(options.named)
}

fn show(entity: &str, name: Option<&str>, given: &Parsed, connect: Connect) -> Result<String> {
    let is_named = |own: &str| name.is_none_or(|name| name == own);
    let records: Vec<Vec<String>> = match entity.trim_end_matches('s') {
        "hostname" => return Ok(hosts(name)?.iter().flat_map(|name| [name, "\n"]).collect()),
        "hostlist" | "hostlistsorted" => {
            let mut names = hosts(name)?;
            if entity == "hostlistsorted" {
                names.sort_by(|one, next| values::host_order(one).cmp(&values::host_order(next)));
            }
            return Ok(values::host_list(&names) + "\n");
        }
        "config" | "conf" => return Ok(configuration()),
        "job" | "jobid" => {
            let selection = Selection {
                needs_plans: true,
                shows_completing: true,
                ..name.map(Selection::of_id).unwrap_or_default()
            };
            let cluster = connect()?;
            // Clients split a single line at its spaces, and expect a key in each part.
            let space = if given.has("oneliner") { "_" } else { " " };
            let comment = |row: &Row| row.explanation(&cluster).map(|text| text.replace(' ', space));
            match (selection.rows(&cluster)?.as_slice(), name) {
                ([], Some(id)) => return Err(SlurmError::UnknownJob(id.to_owned())),
                ([], None) => return Ok("No jobs in the system\n".to_owned()),
                (rows, _) => rows.iter().map(|row| job(row, comment(row))).collect(),
            }
        }
        "partition" | "part" => {
            let partitions = Nodes::of(connect()?.capacity(None)?);
            partitions.iter().filter(|all| is_named(&all.partition.name)).map(partition).collect()
        }
        "node" => {
            let named = name.map(|list| hosts(Some(list))).transpose()?;
            let mut nodes = single_nodes(connect()?.capacity(None)?.workers);
            nodes.retain(|one| named.as_ref().is_none_or(|names| names.contains(&one.names.concat())));
            nodes.iter().map(node).collect()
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
        ("MpiDefault", "pmi2".to_owned()),
        ("SLURM_VERSION", SLURM_VERSION.to_owned()),
    ];
    settings.map(|(name, value)| format!("{name:23} = {value}\n")).concat()
}

fn job(row: &Row, comment: Option<String>) -> Vec<String> {
    let (job, status) = (&row.job, &row.job.status);
    let array = row.indexes().map(|indexes| format!(" ArrayJobId={} ArrayTaskId={indexes}", job.id));
    let dependency = row.planned("(null)", |plan| status.awaited_jobs.and(plan.dependency.clone()));
    let tasks = row.planned("", |plan| {
        Some(format!(" NumTasks={} CPUs/Task={}", plan.shape.tasks, plan.shape.cpus_per_task))
    });
    let uid = status.uid().map(|uid| format!("({uid})")).unwrap_or_default();
    let lines = [
        format!("JobId={}{} JobName={}", row.raw_id(), array.unwrap_or_default(), status.name),
        format!("UserId={}{uid} Account={}", status.user(), status.account()),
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
        format!("NodeList={}", row.node_list()),
        row.hosts.first().map(|name| format!("BatchHost={name}")).unwrap_or_default(),
        format!("NumNodes={} NumCPUs={}{tasks}", job.nodes, row.cpus()),
        format!("TRES={}", row.resources(&memory(job.memory_mib * job.nodes))),
        format!("MinCPUsNode={} MinMemoryNode={}", job.cpus, memory(job.memory_mib)),
        format!("Command={}", row.command()),
        row.planned("", |plan| Some(format!("WorkDir={}", plan.workdir))),
        row.planned("", |plan| Some(format!("Comment={}", plan.comment.as_ref()?))),
        comment.map(|reason| format!("SystemComment={reason}")).unwrap_or_default(),
        format!("StdErr={}", row.log_file(true)),
        format!("StdOut={}", row.log_file(false)),
    ];
    lines.into_iter().filter(|line| !line.is_empty()).collect()
}

fn partition(all: &Nodes) -> Vec<String> {
    let cpus: u64 = all.nodes.iter().map(|node| node.cpu_millicores / 1_000).sum();
    let memory_mib: u64 = all.nodes.iter().map(|node| node.memory_bytes >> 20).sum();
    let gpus: u64 =
        all.nodes.iter().filter_map(|node| node.devices.get("gpu")).map(|count| u64::from(*count)).sum();
    let (terms, gpus) = (&all.partition, if gpus > 0 { format!(",gres/gpu={gpus}") } else { String::new() });
    vec![
        format!("PartitionName={}", terms.name),
        format!("Default={} MaxTime={}", if terms.default { "YES" } else { "NO" }, long(max_seconds(terms))),
        format!(
            "DefaultTime={}",
            terms.default_timeout_ms.map_or("NONE".to_owned(), |time_ms| long(time_ms / 1_000))
        ),
        format!("Nodes={}", all.names()),
        format!("State=UP TotalCPUs={cpus} TotalNodes={}", all.nodes.len()),
        format!("TRES=cpu={cpus},mem={},node={}{gpus}", memory(memory_mib), all.nodes.len()),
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
        format!("AvailableFeatures={}", features(node)),
        format!("Gres={}", generic_resources(node)),
        format!("RealMemory={} AllocMem={}", node.memory_bytes >> 20, used_memory(node)),
        format!("State={}", state(node).1.to_ascii_uppercase()),
        format!("Partitions={}", node.partitions.join(",")),
        format!("CfgTRES={}", resources(node.cpu_millicores, node.memory_bytes, Some(&node.devices))),
        format!(
            "AllocTRES={}",
            resources(
                node.held_cpu_millicores,
                node.held_memory_bytes.unwrap_or(0),
                node.held_devices.as_ref()
            )
        ),
    ]
}

/// Amounts as Slurm lists them, without those that are 0.
fn resources(cpu_millicores: u64, memory_bytes: u64, devices: Option<&BTreeMap<String, u32>>) -> String {
    let cpus = (cpu_millicores > 0).then(|| format!("cpu={}", cpu_millicores.div_ceil(1_000)));
    let memory = (memory_bytes > 0).then(|| format!("mem={}", memory(memory_bytes >> 20)));
    let devices = devices.into_iter().flatten().filter(|(_, count)| **count > 0);
    let devices = devices.map(|(kind, count)| format!("gres/{kind}={count}"));
    Vec::from_iter(cpus.into_iter().chain(memory).chain(devices)).join(",")
}
