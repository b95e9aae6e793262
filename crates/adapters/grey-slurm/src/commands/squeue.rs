//! `squeue`.

use grey_sbatch::{Parsed, values};
use serde_json::{Value, json};

use super::SLURM_VERSION;
use crate::cluster::Connect;
use crate::error::{Result, SlurmError, refuse};
use crate::queue::{Row, Selection, Span, State};
use crate::text::table::{Field, Table};
use crate::text::time::{date, now_ms, short};
use crate::text::{memory, print, variable};

pub(super) const OPTIONS: &str = "j,jobs? u,users/user= me n,names/name= A,accounts= p,partitions= t,states= \
    w,nodelist/nodes/node= o,format= O,Format= l,long start json h,noheader r,array S,sort= a,all hide";
pub(super) const REFUSED: &str =
    "array-unique i,iterate= L,licenses= P,priority q,qos= R,reservation= sibling s,steps? yaml";

/// The time for which `--states` shows an ended job: Slurm's `MinJobAge`.
pub(super) const MIN_JOB_AGE_SECONDS: u64 = 300;

const USUAL: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";
const START: &str = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R";
/// The fields that need the plan of a job.
const PLANNED: [&str; 9] = [
    "WorkDir",
    "Command",
    "Comment",
    "Dependency",
    "tres-per-node",
    "tres-alloc",
    "NumTasks",
    "StdOut",
    "StdErr",
];

static FIELDS: &[Field<Row>] = &[
    Field('i', "JobArrayID", "JOBID", Row::id),
    Field('A', "JobID", "JOBID", |row| row.raw_id().to_string()),
    Field('F', "ArrayJobID", "ARRAY_JOB_ID", |row| row.job.id.to_string()),
    Field('K', "ArrayTaskID", "ARRAY_TASK_ID", |row| row.indexes().unwrap_or("N/A".to_owned())),
    Field('j', "Name", "NAME", |row| row.job.status.name.clone()),
    Field('u', "UserName", "USER", |row| row.job.status.user().to_owned()),
    Field('U', "UserID", "UID", |row| row.job.status.uid().map_or("N/A".to_owned(), |uid| uid.to_string())),
    Field('a', "Account", "ACCOUNT", |row| row.job.status.account().to_owned()),
    Field('P', "Partition", "PARTITION", |row| row.job.status.labels.partition().to_owned()),
    Field('q', "QOS", "QOS", |_| "(null)".to_owned()),
    Field('t', "StateCompact", "ST", |row| row.state.words().0.to_owned()),
    Field('T', "State", "STATE", |row| row.state.words().1.to_owned()),
    Field('r', "Reason", "REASON", |row| row.reason().to_owned()),
    Field('R', "ReasonList", "NODELIST(REASON)", |row| match row.reason() {
        "None" => row.node_list(),
        reason => format!("({reason})"),
    }),
    Field('N', "NodeList", "NODELIST", Row::node_list),
    Field('Y', "SchedNodes", "SCHEDNODES", |_| "(null)".to_owned()),
    Field(' ', "tres-alloc", "TRES_ALLOC", |row| row.resources(&memory(row.job.memory_mib * row.job.nodes))),
    Field('B', "BatchHost", "EXEC_HOST", |row| row.hosts.first().cloned().unwrap_or("n/a".to_owned())),
    Field('D', "NumNodes", "NODES", |row| row.job.nodes.to_string()),
    Field('C', "NumCPUs", "CPUS", |row| row.cpus().to_string()),
    Field('c', "MinCpus", "MIN_CPUS", |row| row.job.cpus.to_string()),
    Field('m', "MinMemory", "MIN_MEMORY", |row| memory(row.job.memory_mib)),
    Field('M', "TimeUsed", "TIME", |row| short(row.elapsed_ms / 1_000)),
    Field('l', "TimeLimit", "TIME_LIMIT", |row| row.limit(0, short)),
    Field('L', "TimeLeft", "TIME_LEFT", |row| row.limit(row.elapsed_ms, short)),
    Field('V', "SubmitTime", "SUBMIT_TIME", |row| date(Some(row.job.status.created_at_ms), "")),
    Field('S', "StartTime", "START_TIME", |row| date(row.started_at_ms, "N/A")),
    Field('e', "EndTime", "END_TIME", |row| date(row.ends_at_ms(), "N/A")),
    Field(' ', "exit_code", "EXIT_CODE", |row| u16::from_be_bytes(row.exit.into()).to_string()),
    Field('Z', "WorkDir", "WORK_DIR", |row| row.planned("", |plan| Some(plan.workdir.clone()))),
    Field('o', "Command", "COMMAND", Row::command),
    Field('k', "Comment", "COMMENT", |row| row.planned("(null)", |plan| plan.comment.clone())),
    Field('E', "Dependency", "DEPENDENCY", |row| {
        row.planned("(null)", |plan| row.job.status.awaited_jobs.and(plan.dependency.clone()))
    }),
    Field('b', "tres-per-node", "TRES_PER_NODE", |row| match row.job.gpus() {
        0 => "N/A".to_owned(),
        gpus => format!("gres:gpu:{gpus}"),
    }),
    Field(' ', "NumTasks", "TASKS", |row| row.planned("", |plan| Some(plan.shape.tasks.to_string()))),
    Field(' ', "StdOut", "STDOUT", |row| row.log_file(false)),
    Field(' ', "StdErr", "STDERR", |row| row.log_file(true)),
];

/// Sorts by the letters of fields, such as `P,-i`.
fn sort(rows: &mut [Row], keys: &str) -> Result<()> {
    for key in keys.rsplit(',') {
        let letter = key.trim_start_matches(['+', '-']);
        let Some(Field(letter, .., value)) = FIELDS.iter().find(|field| letter.starts_with(field.0)) else {
            return refuse(format!(
                "Invalid sort specification: {key}; write letters of --format, as in P,-i"
            ));
        };
        let order = |row: &Row| match letter {
            'i' | 'A' | 'F' => (row.raw_id(), String::new()),
            'm' => (row.job.memory_mib, String::new()),
            // A longer number or duration is larger.
            'K' | 'D' | 'C' | 'c' | 'M' | 'l' | 'L' => (value(row).len() as u64, value(row)),
            _ => (0, value(row)),
        };
        if key.starts_with('-') {
            rows.sort_by_cached_key(|row| std::cmp::Reverse(order(row)))
        } else {
            rows.sort_by_cached_key(order)
        }
    }
    Ok(())
}

/// A job with the keys of Slurm 22.05, as far as Grey has their values.
fn as_json(row: &Row) -> Value {
    let (job, status, is_single) = (&row.job, &row.job.status, row.positions.len() == 1);
    let seconds = |at_ms: Option<u64>| at_ms.unwrap_or(0) / 1_000;
    json!({
        "job_id": row.raw_id(),
        "array_job_id": job.array().map_or(0, |_| job.id),
        "array_task_id": row.indexes().and_then(|index| index.parse::<u32>().ok()),
        "array_task_string": row.indexes().filter(|_| !is_single).unwrap_or_default(),
        "name": status.name,
        "user_name": status.user(),
        "user_id": status.uid(),
        "account": status.account(),
        "partition": status.labels.partition(),
        "job_state": row.state.words().1,
        "state_reason": row.reason(),
        "exit_code": u16::from_be_bytes(row.exit.into()),
        "nodes": row.node_list(),
        "batch_host": row.hosts.first().map_or("", String::as_str),
        "node_count": job.nodes,
        "cpus": row.cpus(),
        "tasks": job.plan.get().map(|plan| plan.shape.tasks),
        "memory_per_node": (job.memory_mib > 0).then_some(job.memory_mib),
        "time_limit": (job.minutes > 0).then_some(job.minutes),
        "submit_time": status.created_at_ms / 1_000,
        "start_time": seconds(row.started_at_ms),
        "end_time": seconds(row.ends_at_ms()),
        "command": row.command().trim_start_matches("(null)"),
        "comment": row.planned("", |plan| plan.comment.clone()),
        "dependency": row.planned("", |plan| status.awaited_jobs.and(plan.dependency.clone())),
        "current_working_directory": row.planned("", |plan| Some(plan.workdir.clone())),
        "standard_output": row.log_file(false),
        "standard_error": row.log_file(true),
    })
}

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let format = given
        .has("start")
        .then_some(START)
        .or(given.has("long").then_some(LONG))
        .map(str::to_owned)
        .or_else(|| variable("SQUEUE_FORMAT"));
    let table = Table::of(FIELDS, given, format.as_deref().unwrap_or(USUAL))?;
    // The value of `--jobs` is optional, so it may be a word of its own.
    let ids = given.operands.iter().flat_map(|word| values::list(word)).map(str::to_owned);
    let cluster = connect()?;
    let mut selection = Selection::of(given, ids.chain(given.list("jobs")).collect(), &cluster)?;
    if given.has("start") {
        selection.states.get_or_insert(vec![State::Pending]);
    }
    selection.shows_completing = true;
    selection.needs_plans =
        given.has("json") || table.columns.iter().any(|column| PLANNED.contains(&column.field.1));
    if selection.states.iter().flatten().any(|state| state.has_ended()) {
        selection.span = Span::Since(now_ms().saturating_sub(MIN_JOB_AGE_SECONDS * 1_000));
    }
    let mut rows = selection.rows(&cluster)?;
    if !given.has("me") && (selection.ids.is_empty() || rows.len() < selection.ids.len()) {
        rows.extend(selection.rows_of_others(&cluster)?);
        rows.sort_by_key(|row| row.job.id);
    }
    if let [id] = selection.ids.as_slice()
        && rows.is_empty()
        && Selection::of_id(id).jobs(&cluster)?.is_empty()
    {
        return Err(SlurmError::UnknownJob(id.clone()));
    }
    if given.has("array") {
        rows = rows.into_iter().flat_map(Row::elements).collect();
    }
    match given.value("sort") {
        Some(keys) => sort(&mut rows, keys)?,
        None => rows.sort_by(|one, next| usual_order(one).cmp(&usual_order(next))),
    }
    if given.has("json") {
        let jobs: Vec<Value> = rows.iter().map(as_json).collect();
        let all = json!({ "meta": { "Slurm": { "release": SLURM_VERSION } }, "errors": [], "jobs": jobs });
        return print(format!("{all:#}\n")).map(|()| 0);
    }
    print(table.text(&rows, !given.has("noheader"))).map(|()| 0)
}

fn usual_order(row: &Row) -> (&str, State) {
    (row.job.status.labels.partition(), row.state)
}
