//! `sacct`. A job has the step `batch`; those of `srun` are not recorded.

use grey_api::HeldGpu;
use grey_sbatch::Parsed;

use crate::cluster::Connect;
use crate::error::{Result, refuse};
use crate::queue::{Row, Selection, Span, State};
use crate::text::table::push_cell;
use crate::text::time::{date, long, now_ms, parse_date};
use crate::text::{memory, print, user_name, variable};

pub(super) const OPTIONS: &str = "j,jobs= u,users/user/uid= a,allusers names/name= A,accounts= r,partitions/partition= \
    s,states/state= N,nodelist= S,starttime= E,endtime= o,format/fields= b,brief l,long e,helpformat/help-fields \
    X,allocations array n,noheader p,parsable P,parsable2 delimiter= units= D,duplicates L,allclusters h,help";
pub(super) const REFUSED: &str = "B,batch-script c,completion C,constraints= env-vars f,file= F,flags= g,gid/group= \
    i,nnodes= I,ncpus= k,timelimit-min= K,timelimit-max= q,qos= R,reason= T,truncate use-local-uid W,wckeys= \
    whole-hetjob? x,associations= json yaml";

const USUAL: &str = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode";
const LONG: &str = "\
    JobID,JobIDRaw,JobName,Partition,MaxVMSize,MaxVMSizeNode,MaxVMSizeTask,AveVMSize,MaxRSS,MaxRSSNode,\
    MaxRSSTask,AveRSS,MaxPages,MaxPagesNode,MaxPagesTask,AvePages,MinCPU,MinCPUNode,MinCPUTask,AveCPU,NTasks,\
    AllocCPUS,Elapsed,State,ExitCode,AveCPUFreq,ReqCPUFreqMin,ReqCPUFreqMax,ReqCPUFreqGov,ReqMem,ConsumedEnergy,\
    MaxDiskRead,MaxDiskReadNode,MaxDiskReadTask,AveDiskRead,MaxDiskWrite,MaxDiskWriteNode,MaxDiskWriteTask,\
    AveDiskWrite,ReqTRES,AllocTRES,TRESUsageInAve,TRESUsageInMax,TRESUsageInMaxNode,TRESUsageInMaxTask,\
    TRESUsageInMin,TRESUsageInMinNode,TRESUsageInMinTask,TRESUsageInTot,TRESUsageOutMax,TRESUsageOutMaxNode,\
    TRESUsageOutMaxTask,TRESUsageOutAve,TRESUsageOutTot";

/// The line of a job, or of its step `batch`.
struct Line<'a> {
    row: &'a Row,
    is_step: bool,
    /// The letter of `--units`, and the bytes that it stands for.
    unit: Option<(char, u64)>,
}

impl Line<'_> {
    fn id(&self, of_job: String) -> String {
        if self.is_step { of_job + ".batch" } else { of_job }
    }

    fn of_job(&self, value: impl ToString) -> String {
        if self.is_step { String::new() } else { value.to_string() }
    }

    fn size(&self, bytes: u64, usual: String) -> String {
        match self.unit {
            None => usual,
            Some((letter, unit)) if bytes.is_multiple_of(unit) => format!("{}{letter}", bytes / unit),
            Some((letter, unit)) => format!("{}.{:02}{letter}", bytes / unit, bytes % unit * 100 / unit),
        }
    }

    /// The known figures of GPUs in Slurm's form. Those of a node's GPUs add up, and `of_nodes` combines the nodes.
    fn gpu_usage(&self, of_nodes: fn(&[u64]) -> u64) -> String {
        if !self.is_step {
            return String::new();
        }
        let combined = |figure: fn(&HeldGpu) -> Option<u64>| {
            let mut nodes = Vec::new();
            for usage in &self.row.gpu_usage {
                let figures: Option<Vec<u64>> = usage.gpus.iter().map(figure).collect();
                nodes.push(total(&figures?));
            }
            if nodes.is_empty() { None } else { Some(of_nodes(&nodes)) }
        };
        let mut entries = Vec::new();
        if let Some(bytes) = combined(|gpu| gpu.peak_memory_bytes) {
            entries.push(format!("gres/gpumem={}", self.size(bytes, format!("{}M", bytes >> 20))));
        }
        if let Some(percent) = combined(|gpu| gpu.load_percent) {
            entries.push(format!("gres/gpuutil={percent}"));
        }
        entries.join(",")
    }

    fn requested_memory(&self) -> String {
        let size_mib = self.row.job.memory_mib * self.row.job.nodes;
        self.size(size_mib.saturating_mul(1 << 20), memory(size_mib))
    }
}

fn total(figures: &[u64]) -> u64 {
    figures.iter().copied().fold(0, u64::saturating_add)
}

/// The names of a field, its width, and its value. A negative width aligns to the left.
type Field = (&'static str, i16, fn(&Line) -> String);

static FIELDS: &[Field] = &[
    ("JobID", -12, |line| line.id(line.row.id())),
    ("JobIDRaw", -12, |line| line.id(line.row.raw_id().to_string())),
    ("JobName", 10, |line| if line.is_step { "batch".to_owned() } else { line.row.job.status.name.clone() }),
    ("Partition", 10, |line| line.of_job(line.row.job.status.labels.partition())),
    ("Account", 10, |line| line.row.job.status.account().to_owned()),
    ("User", 9, |line| line.of_job(line.row.job.status.user())),
    ("UID", 6, |line| line.row.job.status.uid().map(|uid| line.of_job(uid)).unwrap_or_default()),
    ("Cluster", 10, |_| "grey".to_owned()),
    ("State", 10, |line| match line.row.state {
        State::Timeout if line.is_step => State::Cancelled.words().1.to_owned(),
        State::Cancelled
            if !line.is_step
                && let Some(user) = &line.row.cancelled_by =>
        {
            format!("CANCELLED by {user}")
        }
        state => state.words().1.to_owned(),
    }),
    ("ExitCode", 8, |line| {
        if matches!(line.row.state, State::Timeout | State::Cancelled) && !line.is_step {
            "0:0".to_owned()
        } else {
            line.row.exit_code()
        }
    }),
    ("Reason", 22, |line| line.of_job(line.row.reason())),
    ("AllocCPUS NCPUS", 10, |line| line.row.cpus().to_string()),
    ("ReqCPUS", 8, |line| line.row.cpus().to_string()),
    ("NNodes ReqNodes", 8, |line| line.row.job.nodes.to_string()),
    ("AllocNodes", 10, |line| line.row.job.nodes.to_string()),
    ("NTasks", 8, |line| if line.is_step { "1".to_owned() } else { String::new() }),
    ("NodeList", 15, |line| {
        if line.row.hosts.is_empty() { "None assigned".to_owned() } else { line.row.node_list() }
    }),
    ("Submit", 19, |line| date(Some(line.row.job.status.created_at_ms), "")),
    ("Start", 19, |line| date(line.row.started_at_ms, "Unknown")),
    ("End", 19, |line| date(line.row.ended_at_ms(), "Unknown")),
    ("Elapsed", 10, |line| long(line.row.elapsed_ms / 1_000)),
    ("ElapsedRaw", 10, |line| (line.row.elapsed_ms / 1_000).to_string()),
    ("Timelimit", 10, |line| line.of_job(line.row.limit(0, long))),
    ("TimelimitRaw", 10, |line| line.of_job(line.row.limit(0, |seconds| (seconds / 60).to_string()))),
    ("CPUTime", 10, |line| long(line.row.cpus().saturating_mul(line.row.elapsed_ms / 1_000))),
    ("CPUTimeRAW", 10, |line| line.row.cpus().saturating_mul(line.row.elapsed_ms / 1_000).to_string()),
    ("TotalCPU", 10, |line| match line.row.cpu_time_us / 1_000 {
        time_ms @ 1..3_600_000 => {
            format!("{:02}:{:02}.{:03}", time_ms / 60_000, time_ms / 1_000 % 60, time_ms % 1_000)
        }
        time_ms => long(time_ms / 1_000),
    }),
    ("MaxRSS", 10, |line| match line.row.peak_memory_bytes {
        bytes @ 1.. if line.is_step => line.size(bytes, format!("{}K", bytes >> 10)),
        _ => String::new(),
    }),
    ("TRESUsageInAve", 14, |line| line.gpu_usage(|nodes| total(nodes) / nodes.len() as u64)),
    ("TRESUsageInMax", 14, |line| line.gpu_usage(|nodes| nodes.iter().copied().fold(0, u64::max))),
    ("TRESUsageInTot", 14, |line| line.gpu_usage(total)),
    ("ReqMem", 10, |line| line.of_job(line.requested_memory())),
    ("AllocTRES ReqTRES", 10, |line| line.row.resources(&line.requested_memory())),
    ("WorkDir", 20, |line| line.of_job(line.row.planned("", |plan| Some(plan.workdir.clone())))),
    ("Comment", 14, |line| line.of_job(line.row.planned("", |plan| plan.comment.clone()))),
];

fn fields() -> impl Iterator<Item = Field> {
    let known = || {
        FIELDS.iter().flat_map(|(names, width, value)| names.split(' ').map(|name| (name, *width, *value)))
    };
    // Slurm also leaves these empty where it does not gather them.
    let others = LONG.split(',').chain(["QOS"]).filter(move |name| known().all(|field| field.0 != *name));
    known().chain(
        others.map(|name| -> Field { (name, name.len().max(10).try_into().unwrap_or(0), |_| String::new()) }),
    )
}

/// Reads a field such as `state%-20`. Its name may be shortened.
fn column(entry: &str) -> Result<Field> {
    let (name, width) = entry.split_once('%').unwrap_or((entry, ""));
    let begins = |known: &str| known.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    match fields().find(|(known, ..)| begins(known)) {
        Some((name, usual, value)) => Ok((name, width.parse().unwrap_or(usual), value)),
        None => {
            refuse(format!("Invalid field requested: \"{name}\"; sacct --helpformat lists those of Grey"))
        }
    }
}

fn text<'a>(given: &Parsed, columns: &[Field], lines: impl Iterator<Item = Line<'a>>) -> String {
    let is_parsable = given.has("parsable") || given.has("parsable2");
    let (delimiter, mut text) =
        (if is_parsable { given.value("delimiter").unwrap_or("|") } else { " " }, String::new());
    let mut push = |value: &dyn Fn(&Field) -> String| {
        for column in columns {
            let (mut value, width) =
                (value(column), if is_parsable { 0 } else { usize::from(column.1.unsigned_abs()) });
            if width > 0 && value.chars().count() > width {
                value = value.chars().take(width - 1).chain(['+']).collect();
            }
            push_cell(&mut text, &value, width, column.1 > 0);
            text.push_str(delimiter);
        }
        text.truncate(text.len().saturating_sub(if given.has("parsable2") { delimiter.len() } else { 0 }));
        text.push('\n');
    };
    if !given.has("noheader") {
        push(&|column| column.0.to_owned());
        if !is_parsable {
            push(&|column| "-".repeat(column.1.unsigned_abs().into()));
        }
    }
    lines.for_each(|line| push(&|column| column.2(&line)));
    text
}

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    if given.has("helpformat") {
        return print(fields().map(|(name, ..)| format!("{name}\n")).collect::<String>()).map(|()| 0);
    }
    if let Some(word) = given.operands.first() {
        return refuse(format!("Unknown arguments: {word}; name jobs with --jobs"));
    }
    let format = Some(given.list("format").join(",")).filter(|format| !format.is_empty());
    let format = format
        .or(given.has("long").then(|| LONG.to_owned()))
        .or(given.has("brief").then(|| "JobID,State,ExitCode".to_owned()))
        .or_else(|| variable("SACCT_FORMAT"));
    let columns = format.as_deref().unwrap_or(USUAL).split(',').map(column).collect::<Result<Vec<_>>>()?;
    let unit = given.get("units").map(|unit| {
        let found =
            "KMGT".chars().zip(1..).find(|(letter, _)| unit.value.to_ascii_uppercase().starts_with(*letter));
        found.map(|(letter, power)| (letter, 1024u64.pow(power))).ok_or_else(|| unit.invalid("K, M, G or T"))
    });
    let (unit, ids) = (unit.transpose()?, given.list("jobs"));
    let time = |name| {
        given
            .get(name)
            .map(|at| {
                parse_date(&at.value, now_ms())
                    .ok_or_else(|| at.invalid("a time such as 2026-12-30T08:00 or now-2days"))
            })
            .transpose()
    };
    let since_ms =
        time("starttime")?.or(parse_date("today", now_ms()).filter(|_| ids.is_empty())).unwrap_or(0);
    // The server's clock may be ahead of this one.
    let until_ms = time("endtime")?.filter(|_| given.value("endtime") != Some("now")).unwrap_or(u64::MAX);
    let steps: Vec<(&str, &str)> = ids.iter().map(|id| id.split_once('.').unwrap_or((id, ""))).collect();
    let has_step = |name: &str| steps.is_empty() || steps.iter().any(|(_, step)| ["", name].contains(step));
    let cluster = connect()?;
    let mut selection =
        Selection::of(given, steps.iter().map(|(id, _)| (*id).to_owned()).collect(), &cluster)?;
    selection.span = Span::Since(since_ms);
    selection.needs_plans =
        columns.iter().any(|(name, ..)| ["WorkDir", "Comment", "AllocTRES", "ReqTRES"].contains(name));
    if ids.is_empty() && selection.users.is_empty() && !given.has("allusers") {
        selection.users.push(cluster.mapped_user()?.unwrap_or_else(user_name));
    }
    let mut rows = selection.rows(&cluster)?;
    rows.retain(|row| {
        row.job.status.created_at_ms <= until_ms && row.ended_at_ms().is_none_or(|at_ms| at_ms >= since_ms)
    });
    if given.has("array") {
        rows = rows.into_iter().flat_map(Row::elements).collect();
    }
    let (has_jobs, has_steps) = (has_step(""), has_step("batch") && !given.has("allocations"));
    let lines = rows.iter().flat_map(|row| [false, true].map(|is_step| Line { row, is_step, unit }));
    let lines = lines
        .filter(|line| if line.is_step { has_steps && line.row.started_at_ms.is_some() } else { has_jobs });
    print(text(given, &columns, lines)).map(|()| 0)
}
