//! `squeue`.

use grey_sbatch::{Parsed, values};

use crate::cluster::Connect;
use crate::error::{Result, SlurmError, refuse};
use crate::queue::{Row, Selection, Span, State};
use crate::text::table::{Field, Table};
use crate::text::time::{date, now_ms, short};
use crate::text::{memory, print, variable};

pub(super) const OPTIONS: &str = "j,jobs? u,users= me n,names= A,accounts= p,partitions= t,states= w,nodelist= \
    o,format= O,Format= l,long h,noheader r,array S,sort= a,all";

/// The time for which `--states` shows an ended job: Slurm's `MinJobAge`.
pub(super) const MIN_JOB_AGE_SECONDS: u64 = 300;

const USUAL: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";
/// The fields that need the plan of a job.
const PLANNED: [&str; 8] =
    ["WorkDir", "Command", "Comment", "Dependency", "tres-per-node", "NumTasks", "StdOut", "StdErr"];

static FIELDS: &[Field<Row>] = &[
    Field('i', "JobArrayID", "JOBID", Row::id),
    Field('A', "JobID", "JOBID", |row| row.raw_id().to_string()),
    Field('F', "ArrayJobID", "ARRAY_JOB_ID", |row| row.job.id.to_string()),
    Field('K', "ArrayTaskID", "ARRAY_TASK_ID", |row| row.indexes().unwrap_or("N/A".to_owned())),
    Field('j', "Name", "NAME", |row| row.job.status.name.clone()),
    Field('u', "UserName", "USER", |row| row.job.status.labels.user.clone()),
    Field('a', "Account", "ACCOUNT", |row| row.job.status.tenant.clone()),
    Field('P', "Partition", "PARTITION", |row| row.job.status.labels.partition().to_owned()),
    Field('q', "QOS", "QOS", |_| "(null)".to_owned()),
    Field('t', "StateCompact", "ST", |row| row.state.words().0.to_owned()),
    Field('T', "State", "STATE", |row| row.state.words().1.to_owned()),
    Field('r', "Reason", "REASON", |row| row.reason().to_owned()),
    Field('R', "ReasonList", "NODELIST(REASON)", |row| match row.reason() {
        "None" => row.hosts.join(","),
        reason => format!("({reason})"),
    }),
    Field('N', "NodeList", "NODELIST", |row| row.hosts.join(",")),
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
    Field('b', "tres-per-node", "TRES_PER_NODE", |row| {
        row.planned("N/A", |plan| (plan.shape.gpus > 0).then(|| format!("gres:gpu:{}", plan.shape.gpus)))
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

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let format = given.has("long").then(|| LONG.to_owned()).or_else(|| variable("SQUEUE_FORMAT"));
    let table = Table::of(FIELDS, given, format.as_deref().unwrap_or(USUAL))?;
    // The value of `--jobs` is optional, so it may be a word of its own.
    let ids = given.operands.iter().flat_map(|word| values::list(word)).map(str::to_owned);
    let mut selection = Selection::of(given, ids.chain(given.list("jobs")).collect())?;
    selection.needs_plans = table.columns.iter().any(|column| PLANNED.contains(&column.field.1));
    if selection.states.iter().flatten().any(|state| state.has_ended()) {
        selection.span = Span::Since(now_ms().saturating_sub(MIN_JOB_AGE_SECONDS * 1_000));
    }
    let cluster = connect()?;
    let mut rows = selection.rows(&cluster)?;
    if let [id] = selection.ids.as_slice()
        && rows.is_empty()
        && Selection::of_id(id).jobs(&cluster)?.is_empty()
    {
        return Err(SlurmError::UnknownJob(id.clone()));
    }
    if let Some(list) = given.get("nodelist") {
        let hosts = values::hosts(&list.value).ok_or_else(|| list.invalid("names of nodes"))?;
        rows.retain(|row| row.hosts.iter().any(|host| hosts.contains(host)));
    }
    if given.has("array") {
        rows = rows.into_iter().flat_map(Row::elements).collect();
    }
    match given.value("sort") {
        Some(keys) => sort(&mut rows, keys)?,
        None => rows.sort_by(|one, next| usual_order(one).cmp(&usual_order(next))),
    }
    print(table.text(&rows, !given.has("noheader"))).map(|()| 0)
}

fn usual_order(row: &Row) -> (&str, State) {
    (row.job.status.labels.partition(), row.state)
}
