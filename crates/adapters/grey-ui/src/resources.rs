//! Resources of a task: asked for and used.

use grey_api::{GpuUsage, TaskResources, TaskResult, shown_gpus};

use crate::bar::Bar;
use crate::gpus::percent;
use crate::text::{cores, count, duration, number, size};

/// A resource of a task.
pub(crate) struct ResourceRow {
    pub(crate) name: String,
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
    ResourceRow { name: name.to_owned(), asked, used: used.map(shown).unwrap_or_default(), bar }
}

/// The load and the memory of each GPU. No rows if the task has none.
fn gpu_rows(asked: &TaskResources, usage: Option<&GpuUsage>, has_result: bool) -> Vec<ResourceRow> {
    let Some(usage) = usage else {
        if !has_result || !asked.devices.contains_key("gpu") {
            return Vec::new();
        }
        let used = "not measured".to_owned();
        return vec![ResourceRow { name: "GPU".to_owned(), asked: "–".to_owned(), used, bar: None }];
    };
    let shared = if usage.is_shared { ", with other tasks" } else { "" };
    let figure =
        |name: String, asked: String, used: Option<u64>, all: Option<u64>, shown: fn(u64) -> String| {
            let bar = used.zip(all).map(|(used, all)| {
                Bar::level(used, all, format!("{name}: used {} of {}", shown(used), shown(all)))
            });
            let used = used.map_or_else(|| "unknown".to_owned(), |used| shown(used) + shared);
            ResourceRow { name, asked, used, bar }
        };
    let mut rows = Vec::new();
    for (number, gpu) in usage.gpus.iter().enumerate() {
        let name = if usage.gpus.len() > 1 { format!("GPU {number}") } else { "GPU".to_owned() };
        let part = shown_gpus(usage.requested_gpu_milli.min(1_000));
        rows.push(figure(format!("{name} load"), part, gpu.load_percent, Some(100), percent));
        rows.push(figure(
            format!("{name} memory"),
            "–".to_owned(),
            gpu.peak_memory_bytes,
            gpu.total_memory_bytes,
            size,
        ));
    }
    rows
}

/// The resources of a task, and the usage of its latest attempt.
pub(crate) fn rows(
    asked: &TaskResources,
    result: Option<&TaskResult>,
    gpu: Option<&GpuUsage>,
) -> Vec<ResourceRow> {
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
    let mut rows = vec![
        row("CPU", asked.cpu_millicores, cpu, cores),
        row("Memory", asked.memory_bytes, result.map(|result| result.peak_memory_bytes), size),
        row("Time", asked.timeout_ms, result.map(|result| result.duration_us / 1_000), duration),
        row("Output", asked.output_limit_bytes, output, size),
    ];
    rows.extend(gpu_rows(asked, gpu, result.is_some()));
    rows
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
