//! The view of a cluster as lines of text. It depends only on the arguments.

use grey_api::EqualWorkers;
use grey_client::clock::minute;
use grey_client::harmless;
use grey_client::units::{shown_cores, shown_size, shown_time};
use unicode_width::UnicodeWidthStr;

use super::snapshot::{
    ClusterView, JOBS_SHOWN, JobView, Load, MAX_JOBS_COUNTED, NodeView, Snapshot, TaskView, TenantView,
    permille,
};
use crate::cli::output::table;
use crate::cli::output::width::{clipped, shortened};

/// Number of digits of the cluster's identity in the view, enough to identify it.
const SHOWN_DIGITS: usize = 12;
const BAR_WIDTH: u64 = 10;
const CONDITIONS_SHOWN: usize = 3;

/// Columns and lines of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub columns: usize,
    pub lines: usize,
}

/// The most columns of a name in a view of limited width.
const NAME_WIDTH: usize = 20;

/// A share as a percentage, with a bar where there is room. Above 100 %, the bar is full.
fn bar(permille: u64, has_room: bool) -> String {
    if !has_room {
        return format!("{}%", permille.div_ceil(10));
    }
    let filled = (permille.min(1_000) * BAR_WIDTH).div_ceil(1_000);
    let of = |sign: char, count: u64| (0..count).map(|_| sign).collect::<String>();
    format!("[{}{}] {:>4}%", of('#', filled), of('.', BAR_WIDTH - filled), permille.div_ceil(10))
}

/// The leader, by name if known.
fn leader(whole: &ClusterView, nodes: &[NodeView]) -> String {
    match (whole.leader, nodes.iter().find(|node| node.state == "leads")) {
        (None, _) => "no leader".to_owned(),
        (Some(_), Some(node)) => format!("{} leads", harmless(&node.name)),
        (Some(number), None) => format!("server {number} leads"),
    }
}

/// Converts events per minute to events per second, with one decimal.
fn per_second(in_minute: u64) -> String {
    let tenths = in_minute / 6;
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// The lines about the whole cluster below its work.
fn state(whole: &ClusterView) -> Vec<String> {
    let finished = whole.attempts_ended_in_last_minute;
    let mut lines = vec![
        format!("finished  {finished} attempt(s) in the last minute, {} a second", per_second(finished)),
        match (&whole.refusing, whole.pressure.as_str()) {
            (Some(reason), _) => format!("new jobs  are refused: {reason}"),
            (None, "normal") => "new jobs  are accepted".to_owned(),
            (None, level) => format!("new jobs  may be delayed or refused: the leader is busy ({level})"),
        },
    ];
    let mut conditions = whole.health.summary().filter(|(first, _)| first.needs_attention());
    for (first, cases) in conditions.by_ref().take(CONDITIONS_SHOWN) {
        lines.push(format!("BAD       {}: {}", first.condition, cases.join("; ")));
    }
    lines.extend(conditions.next().map(|_| "BAD       `grey doctor` has more".to_owned()));
    lines
}

fn head(snapshot: &Snapshot, note: Option<&str>, is_live: bool) -> Vec<String> {
    let sum = |value: fn(&TenantView) -> u64| snapshot.tenants.iter().map(value).fold(0, u64::saturating_add);
    let subject = match &snapshot.whole {
        Some(whole) => {
            let cluster: String = whole.cluster.chars().take(SHOWN_DIGITS).collect();
            format!(
                "cluster   {cluster}, {} voting server(s), {}",
                whole.voters.len(),
                leader(whole, &snapshot.nodes)
            )
        }
        None => format!("tenant    {}", snapshot.tenants.first().map_or("", |tenant| &tenant.name)),
    };
    let may_be_more = snapshot.whole.is_none() && snapshot.jobs_live >= MAX_JOBS_COUNTED;
    let mut lines = vec![
        subject + if is_live { "; q quits" } else { "" },
        format!(
            "work      {}{} active job(s), {} task(s) running, {} waiting",
            if may_be_more { "at least " } else { "" },
            snapshot.jobs_live,
            sum(|tenant| tenant.running_tasks),
            sum(TenantView::waiting_tasks)
        ),
    ];
    lines.extend(snapshot.whole.iter().flat_map(state));
    lines.extend(note.map(|note| format!("STALE     {note}")));
    lines.iter().map(|line| harmless(line)).collect()
}

/// The jobs. Where the width is limited, the reason of a waiting job has a line of its own.
fn jobs(jobs: &[JobView], has_room: bool, is_limited: bool) -> Vec<String> {
    let reason = |job: &JobView| harmless(job.waits_because.as_deref().unwrap_or_default());
    let row = |job: &JobView| {
        vec![
            job.id.clone(),
            name(&job.title, !has_room),
            name(&job.tenant, is_limited),
            job.running_tasks.to_string(),
            job.waiting_tasks.to_string(),
            format!("{}/{}", job.ended_tasks, job.tasks),
            job.failed_tasks.to_string(),
            if has_room { minute(job.submitted_at_ms) } else { String::new() },
            if is_limited { String::new() } else { reason(job) },
        ]
    };
    let rows: Vec<Vec<String>> = jobs.iter().map(row).collect();
    if rows.is_empty() {
        return Vec::new();
    }
    let last = if is_limited { "" } else { "WAITS BECAUSE" };
    let submitted = if has_room { "SUBMITTED (UTC)" } else { "" };
    let header = ["JOB", "NAME", "TENANT", "RUNNING", "WAITING", "FINISHED", "FAILED", submitted, last];
    let mut lines = lines(&table(&header, &rows)).into_iter();
    let mut all: Vec<String> = lines.next().into_iter().collect();
    for (line, job) in lines.zip(jobs) {
        all.push(line);
        if is_limited && job.waits_because.is_some() {
            all.push(format!("    waits: {}", reason(job)));
        }
    }
    all
}

/// The busiest tasks, each with its use and its request.
fn tasks(tasks: &[TaskView]) -> Vec<String> {
    const GPU_COLUMN: usize = 4;
    let has_gpus = tasks.iter().any(|task| task.gpu.is_some());
    let row = |task: &TaskView| {
        let mut cells = vec![
            task.id.clone(),
            task.job.clone(),
            format!(
                "{}/{}",
                shown_cores(task.usage.cpu_millicores),
                shown_cores(task.requested_cpu_millicores)
            ),
            format!("{}/{}", shown_size(task.usage.memory_bytes), shown_size(task.requested_memory_bytes)),
            shown_size(task.usage.disk_bytes),
            shown_time(task.usage.age_ms.saturating_mul(1_000)),
            name(&task.node, true),
            name(&task.name, true),
        ];
        if has_gpus {
            cells.insert(GPU_COLUMN, task.gpu.as_ref().map(|gpu| gpu.brief(shown_size)).unwrap_or_default());
        }
        cells
    };
    let rows: Vec<Vec<String>> = tasks.iter().map(row).collect();
    if rows.is_empty() {
        return Vec::new();
    }
    let mut header = vec!["TASK", "JOB", "CPU/ASKED", "MEMORY/ASKED", "DISK", "TIME", "NODE", "NAME"];
    if has_gpus {
        header.insert(GPU_COLUMN, "GPU");
    }
    lines(&table(&header, &rows))
}

/// A name, cut if the width is limited.
fn name(name: &str, is_limited: bool) -> String {
    let name = harmless(name);
    if is_limited { shortened(&name, NAME_WIDTH) } else { name }
}

/// A table in its full form, or in its short one if that is too wide.
fn fitting(size: Option<Size>, table: impl Fn(bool, bool) -> Vec<String>) -> Vec<String> {
    let Some(size) = size else { return table(true, false) };
    let wide = table(true, true);
    let fits = wide.iter().all(|line| line.width() <= size.columns);
    if fits { wide } else { table(false, true) }
}

fn tenants(tenants: &[TenantView], has_room: bool, is_limited: bool) -> Vec<String> {
    let row = |tenant: &TenantView| {
        vec![
            name(&tenant.name, is_limited),
            if tenant.suspended { "suspended" } else { "active" }.to_owned(),
            tenant.running_tasks.to_string(),
            tenant.waiting_tasks().to_string(),
            bar(tenant.share_permille, has_room),
            tenant.weight_milli.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = tenants.iter().map(row).collect();
    lines(&table(&["TENANT", "STATE", "RUNNING", "WAITING", "SHARE", "WEIGHT"], &rows))
}

fn nodes(nodes: &[NodeView], has_room: bool, is_limited: bool) -> Vec<String> {
    let row = |node: &NodeView| {
        let of = |shown: &dyn Fn(&Load) -> String| node.load.as_ref().map(shown).unwrap_or_default();
        vec![
            name(&node.name, is_limited),
            harmless(&node.role),
            harmless(&node.state),
            of(&|load| load.held.to_string()),
            of(&|load| bar(load.cpu_permille, has_room)),
            of(&|load| bar(load.memory_permille, has_room)),
        ]
    };
    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    lines(&table(&["NODE", "ROLE", "STATE", "TASKS", "CPU TAKEN", "MEMORY TAKEN"], &rows))
}

/// The workers as a member of a tenant sees them.
fn workers(workers: &[EqualWorkers], has_room: bool, is_limited: bool) -> Vec<String> {
    let row = |equal: &EqualWorkers, worker: &str| {
        let state = match (equal.present, equal.open) {
            (false, _) => "not reachable",
            (true, false) => "takes no tasks",
            (true, true) => "ready",
        };
        let devices = Vec::from_iter(equal.devices.iter().map(|(kind, count)| format!("{count} {kind}")));
        vec![
            name(worker, is_limited),
            state.to_owned(),
            shown_cores(equal.cpu_millicores),
            bar(permille(equal.held_cpu_millicores, equal.cpu_millicores), has_room),
            shown_size(equal.memory_bytes),
            harmless(&devices.join(", ")),
        ]
    };
    let mut rows =
        Vec::from_iter(workers.iter().flat_map(|equal| equal.names.iter().map(move |one| row(equal, one))));
    if rows.is_empty() {
        return vec!["no worker serves this tenant".to_owned()];
    }
    rows.sort();
    lines(&table(&["WORKER", "STATE", "CORES", "CPU TAKEN", "MEMORY", "DEVICES"], &rows))
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(str::to_owned).collect()
}

/// Cuts a table to the available lines. The last one shows how many are left out.
fn cut(mut table: Vec<String>, room: usize) -> Vec<String> {
    if table.len() > room {
        let left_out = table.len() + 1 - room.max(1);
        table.truncate(room.saturating_sub(1));
        if room > 0 {
            table.push(format!("… {left_out} more"));
        }
    }
    table
}

/// The view as text, cut to `size` if given. `note` is the reason why it is outdated.
pub fn screen(snapshot: &Snapshot, size: Option<Size>, note: Option<&str>) -> String {
    let head = head(snapshot, note, size.is_some());
    let tenants = fitting(size, |has_room, is_limited| tenants(&snapshot.tenants, has_room, is_limited));
    let nodes = fitting(size, |has_room, is_limited| match snapshot.whole {
        Some(_) => nodes(&snapshot.nodes, has_room, is_limited),
        None => workers(&snapshot.workers, has_room, is_limited),
    });
    let mut jobs = fitting(size, |has_room, is_limited| jobs(&snapshot.jobs, has_room, is_limited));
    if snapshot.jobs.len() >= JOBS_SHOWN && snapshot.jobs_live > JOBS_SHOWN as u64 {
        jobs.push("…".to_owned());
    }
    let mut tables = vec![jobs, tasks(&snapshot.tasks), tenants, nodes];
    tables.retain(|table| !table.is_empty());
    if let Some(size) = size {
        // A blank line stands before each table. A table that needs less than its part leaves the rest to the others.
        let mut room = size.lines.saturating_sub(head.len() + tables.len());
        let mut order: Vec<usize> = (0..tables.len()).collect();
        order.sort_by_key(|number| tables.get(*number).map_or(0, Vec::len));
        let mut left = order.len();
        for number in order {
            if let Some(table) = tables.get_mut(number) {
                *table = cut(core::mem::take(table), room / left.max(1));
                room -= table.len();
            }
            left -= 1;
        }
    }
    if let Some((last, rows)) = tables.first_mut().and_then(|jobs| jobs.split_last_mut())
        && !snapshot.jobs.is_empty()
        && last.starts_with('…')
    {
        // A job can have a second line, and the snapshot has only the newest jobs.
        let shown = rows.iter().filter(|row| row.starts_with('j')).count();
        *last = format!("… {} more", snapshot.jobs_live.saturating_sub(shown as u64));
    }
    let mut all = head;
    for table in tables {
        all.push(String::new());
        all.extend(table);
    }
    if let Some(size) = size {
        all.truncate(size.lines);
        for line in &mut all {
            line.truncate(clipped(line, size.columns).len());
        }
    }
    let mut text = all.join("\n");
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str, share_permille: u64) -> TenantView {
        TenantView {
            name: name.to_owned(),
            suspended: name == "blue",
            pending_tasks: 300,
            held_tasks: 12,
            running_tasks: 10,
            share_permille,
            weight_milli: 1_500,
        }
    }

    fn job(name: &str, running_tasks: u64, waits_because: Option<&str>) -> JobView {
        JobView {
            id: "j7".to_owned(),
            name: name.to_owned(),
            title: name.to_owned(),
            submitted_at_ms: 0,
            tenant: "red".to_owned(),
            tasks: 310,
            running_tasks,
            waiting_tasks: 298,
            ended_tasks: 10,
            failed_tasks: 1,
            waits_because: waits_because.map(str::to_owned),
        }
    }

    fn snapshot() -> Snapshot {
        let node = |name: &str, role: &str, state: &str, load| NodeView {
            name: name.to_owned(),
            role: role.to_owned(),
            state: state.to_owned(),
            load,
        };
        Snapshot {
            tasks: Vec::new(),
            workers: Vec::new(),
            whole: Some(ClusterView {
                cluster: "0123456789abcdef".to_owned(),
                leader: Some(2),
                term: 7,
                voters: vec![1, 2, 3],
                applied_index: 4_711,
                pressure: "warning".to_owned(),
                refusing: None,
                health: grey_api::HealthStatus::default(),
                attempts_ended_in_last_minute: 100,
            }),
            jobs_live: 5,
            jobs: vec![job("compress", 2, None), job("train", 0, Some("no worker has 4 device(s) `gpu`"))],
            tenants: vec![tenant("red", 480), tenant("blue", 0)],
            nodes: vec![
                node("s2", "server", "leads", None),
                node(
                    "w1",
                    "worker",
                    "present",
                    Some(Load { held: 24, slots: 64, cpu_permille: 1_250, memory_permille: 1 }),
                ),
            ],
        }
    }

    #[test]
    fn screen_shows_leader_waiting_tasks_and_load() {
        let expected = "\
cluster   0123456789ab, 3 voting server(s), s2 leads
work      5 active job(s), 20 task(s) running, 604 waiting
finished  100 attempt(s) in the last minute, 1.6 a second
new jobs  may be delayed or refused: the leader is busy (warning)

JOB  NAME      TENANT  RUNNING  WAITING  FINISHED  FAILED  SUBMITTED (UTC)   WAITS BECAUSE
j7   compress  red     2        298      10/310    1       1970-01-01 00:00
j7   train     red     0        298      10/310    1       1970-01-01 00:00  no worker has 4 device(s) `gpu`

TENANT  STATE      RUNNING  WAITING  SHARE               WEIGHT
red     active     10       302      [#####.....]   48%  1500
blue    suspended  10       302      [..........]    0%  1500

NODE  ROLE    STATE    TASKS  CPU TAKEN           MEMORY TAKEN
s2    server  leads
w1    worker  present  24     [##########]  125%  [#.........]    1%
";
        assert_eq!(screen(&snapshot(), None, None), expected);
    }

    #[test]
    fn screen_shows_refusal_reason_and_stale_data() {
        let mut refusing = snapshot();
        let whole = refusing.whole.as_mut().unwrap();
        whole.leader = None;
        whole.health.add(grey_api::health::Condition::DiskFull, None, "the disk is full");
        let text = screen(&refusing, None, Some("9 s old: nobody answers"));
        for said in
            ["BAD       disk_full: the disk is full", "STALE     9 s old: nobody answers", "no leader"]
        {
            assert!(text.contains(said), "`{said}` is missing in {text}");
        }
    }

    #[test]
    fn screen_fits_terminal_size_and_counts_omitted_rows() {
        let many = Snapshot {
            tenants: (0..50).map(|number| tenant(&format!("t{number}"), 1)).collect(),
            ..snapshot()
        };
        for (columns, lines) in [(80, 24), (20, 10), (200, 7), (1, 1), (0, 0), (80, 3)] {
            let text = screen(&many, Some(Size { columns, lines }), None);
            assert!(text.lines().count() <= lines.max(1), "{lines} lines: {text}");
            assert!(text.lines().all(|line| line.chars().count() <= columns), "{columns} columns: {text}");
        }
        let text = screen(&many, Some(Size { columns: 80, lines: 24 }), None);
        // The head has 4 of the 24 lines, the blank lines 3, the jobs 4 and the nodes 3. The other 10 begin with the
        // header and end with the number of omitted rows.
        assert!(text.contains("t7 ") && !text.contains("t8 ") && text.contains("… 42 more"), "{text}");
        assert!(text.contains("\n    waits: no worker has 4 device(s) `gpu`\n"), "{text}");
        assert!(text.contains("w1 ") && text.contains("compress"), "the others have their place: {text}");
        let all = screen(&many, None, None);
        assert!(all.contains("t49") && !all.contains('…'));
    }

    #[test]
    fn screen_removes_escape_characters_from_names() {
        let hostile = Snapshot { tenants: vec![tenant("\u{1b}[2Jx", 1)], ..snapshot() };
        assert!(!screen(&hostile, None, Some("\u{1b}]0;x\u{7}")).contains('\u{1b}'));
    }

    #[test]
    fn bars_round_up_so_that_a_little_is_seen() {
        for (permille, shown) in [
            (0, "[..........]    0%"),
            (1, "[#.........]    1%"),
            (500, "[#####.....]   50%"),
            (999, "[##########]  100%"),
            (5_000, "[##########]  500%"),
        ] {
            assert_eq!(bar(permille, true), shown);
        }
    }

    #[test]
    fn narrow_screen_keeps_every_figure() {
        let node = NodeView {
            name: "a-machine-with-a-very-long-name.example.com".to_owned(),
            role: "server and worker".to_owned(),
            state: "present".to_owned(),
            load: Some(Load { held: 2_048, slots: 2_048, cpu_permille: 1_000, memory_permille: 990 }),
        };
        let text = screen(
            &Snapshot { nodes: vec![node], ..snapshot() },
            Some(Size { columns: 80, lines: 24 }),
            None,
        );
        assert!(text.contains("2048   100%       99%"), "{text}");
    }

    #[test]
    fn screen_counts_omitted_jobs_and_not_their_lines() {
        let waiting = || snapshot().jobs.into_iter().find(|job| job.waits_because.is_some()).unwrap();
        let many =
            Snapshot { jobs: (0..JOBS_SHOWN).map(|_| waiting()).collect(), jobs_live: 25, ..snapshot() };
        for size in [None, Some(Size { columns: 80, lines: 24 })] {
            let text = screen(&many, size, None);
            let shown = text.lines().filter(|line| line.starts_with(&waiting().id)).count();
            assert!(shown > 0 && text.contains(&format!("… {} more", 25 - shown)), "{text}");
        }
    }
}
