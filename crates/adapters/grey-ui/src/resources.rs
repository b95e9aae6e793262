//! Resources of a task: asked for and used.

use grey_api::{TaskResources, TaskResult};

use crate::bar::Bar;
use crate::text::{cores, count, duration, number, size};

/// A resource of a task.
pub(crate) struct ResourceRow {
    pub(crate) name: &'static str,
    pub(crate) asked: String,
    pub(crate) used: String,
    /// The used part, if there is a limit.
    pub(crate) bar: Option<Bar>,
}

/// A resource with its usage, once there is a result.
fn row(name: &'static str, asked: u64, used: Option<u64>, shown: fn(u64) -> String) -> ResourceRow {
    let bar = used
        .filter(|_| asked > 0)
        .map(|used| Bar::level(used, asked, format!("{name}: used {} of {}", shown(used), shown(asked))));
    let asked = if asked == 0 { "–".to_owned() } else { shown(asked) };
    ResourceRow { name, asked, used: used.map(shown).unwrap_or_default(), bar }
}

/// The resources of a task, and the usage of its latest attempt.
pub(crate) fn rows(asked: &TaskResources, result: Option<&TaskResult>) -> Vec<ResourceRow> {
    // CPU time divided by run time is the mean number of CPUs.
    let cpu = result.and_then(|result| (result.cpu_time_us * 1_000).checked_div(result.duration_us));
    let output = result.map(|result| {
        let files: u64 = result
            .files
            .iter()
            .map(|file| file.size_bytes)
            .chain(result.directory.iter().map(|all| all.size_bytes))
            .sum();
        result.stdout.size_bytes + result.stderr.size_bytes + files
    });
    vec![
        row("CPU", asked.cpu_millicores, cpu, cores),
        row("Memory", asked.memory_bytes, result.map(|result| result.peak_memory_bytes), size),
        row("Time", asked.timeout_ms, result.map(|result| result.duration_us / 1_000), duration),
        row("Output", asked.output_limit_bytes, output, size),
    ]
}

/// Further properties of a task, in words.
pub(crate) fn facts(asked: &TaskResources) -> Vec<(&'static str, String)> {
    let retries = format!(
        "{} after its own failures, {} after worker failures",
        asked.retries.failure, asked.retries.infrastructure
    );
    let devices: Vec<String> = asked.devices.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    let labels: Vec<String> = asked.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let disk = if asked.disk_bytes > 0 { size(asked.disk_bytes) } else { String::new() };
    let sandbox = if asked.sandbox == "none" { String::new() } else { format!("at least {}", asked.sandbox) };
    let all = [
        ("Priority", number(asked.priority.into())),
        ("Retries", retries),
        ("Disk", disk),
        ("Devices", devices.join(", ")),
        ("Worker labels", labels.join(", ")),
        ("Placement", asked.placement.join("; ")),
        ("Isolation", sandbox),
    ];
    all.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

/// The place of a task in its queue, in words.
pub(crate) fn ahead(tasks: u64, is_lower_bound: bool) -> String {
    match tasks {
        0 => "It is the next task of its tenant.".to_owned(),
        tasks if is_lower_bound => {
            format!("More than {} of its tenant are ahead of it.", count(tasks, "task"))
        }
        1 => "1 task of its tenant is ahead of it.".to_owned(),
        tasks => format!("{} tasks of its tenant are ahead of it.", number(tasks)),
    }
}
