//! `grey job usage`: the part of its request that a job has used, and the request to make next time.

use grey_api::{Client, GpuUsage, GroupGpus, GroupUsage, UsedAmount, calls, shown_gpus};
use grey_client::error::Error;
use grey_client::units::{shown_cores, shown_size, shown_time};
use grey_client::{Reporter, harmless};

use crate::cli::output::{Output, table};

const HEADER: [&str; 5] = ["RESOURCE", "REQUESTED", "MEDIAN", "HIGHEST", "OF REQUEST"];

/// A resource: its request, its use, and the highest use as a part of the request.
fn row(name: &str, requested: u64, used: UsedAmount, shown: fn(u64) -> String) -> Vec<String> {
    let part = (u128::from(used.highest) * 100).checked_div(requested.into());
    vec![
        name.to_owned(),
        if requested == 0 { "-".to_owned() } else { shown(requested) },
        shown(used.median),
        shown(used.highest),
        part.map(|percent| format!("{percent}%")).unwrap_or_default(),
    ]
}

fn shown_ms(time_ms: u64) -> String {
    shown_time(time_ms.saturating_mul(1_000))
}

/// The load is the mean over the task's GPUs, and the memory is that of the fullest one.
fn gpu_rows(gpu: &GroupGpus) -> Vec<Vec<String>> {
    let figures = |name: &str, requested: String, used: Option<UsedAmount>, shown: fn(u64) -> String| {
        let median = used.map_or_else(|| "unknown".to_owned(), |used| shown(used.median));
        let highest = used.map_or_else(|| "unknown".to_owned(), |used| shown(used.highest));
        vec![name.to_owned(), requested, median, highest, String::new()]
    };
    vec![
        figures("gpu", shown_gpus(gpu.requested_gpu_milli), gpu.load_percent, |percent| {
            format!("{percent}%")
        }),
        figures("gpu memory", "-".to_owned(), gpu.memory_bytes, shown_size),
    ]
}

/// Lines about shared GPUs, and about those that are held and idle.
fn gpu_notes(gpu: &GroupGpus) -> String {
    let mut text = String::new();
    if gpu.is_shared {
        text.push_str(&format!("gpu: {}\n", GpuUsage::SHARED));
    }
    if let Some(advice) = gpu.advice() {
        let idle = gpu.idle_attempts;
        text.push_str(&format!(
            "GPUs were held and idle in {idle} of {} attempt(s): {advice}\n",
            gpu.attempts
        ));
    }
    for idle in &gpu.idle {
        text.push_str(&format!("  {} {}\n", harmless(&idle.task), idle.finding(shown_ms)));
    }
    text
}

fn described(group: &GroupUsage) -> String {
    let name = if group.name.is_empty() { String::new() } else { format!(" `{}`", harmless(&group.name)) };
    let mut text = format!("{} task(s){name}, {} finished attempt(s)\n", group.tasks, group.attempts);
    let Some((cpu, memory)) = group.advised_cpu_millicores.zip(group.advised_memory_bytes) else {
        // GPUs are the only resource whose figures cover running attempts.
        if let Some(gpu) = group.gpu.as_ref().filter(|gpu| gpu.attempts > 0) {
            text.push_str(&table(&HEADER, &gpu_rows(gpu)));
            text.push_str(&gpu_notes(gpu));
        }
        return text;
    };
    let mut rows = vec![
        row("cpu", group.requested_cpu_millicores, group.cpu_millicores, shown_cores),
        row("memory", group.requested_memory_bytes, group.memory_bytes, shown_size),
    ];
    rows.extend(group.gpu.iter().flat_map(gpu_rows));
    rows.extend(group.disk_bytes.map(|used| row("disk", group.requested_disk_bytes, used, shown_size)));
    rows.push(row("time", 0, group.duration_ms, shown_ms));
    text.push_str(&table(&HEADER, &rows));
    if group.out_of_memory > 0 {
        text.push_str(&format!(
            "{} attempt(s) ran out of memory, so their need is unknown\n",
            group.out_of_memory
        ));
    }
    text.extend(group.gpu.as_ref().map(gpu_notes));
    let memory = if memory.is_multiple_of(1 << 30) {
        format!("{}GiB", memory >> 30)
    } else {
        format!("{}MiB", memory.div_ceil(1 << 20))
    };
    let gpu = match group.gpu.as_ref().and_then(|gpu| gpu.advised_gpu_milli) {
        None => String::new(),
        Some(0) => ", and no GPU".to_owned(),
        Some(gpu_milli) => format!(", gpu = {}", shown_gpus(gpu_milli)),
    };
    text + &format!("next time, request: cpu = {}, memory = \"{memory}\"{gpu}\n", shown_cores(cpu))
}

pub async fn usage(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let usage = client.call(calls::get_job_usage(job)).await?;
    output.result(&usage, || usage.groups.iter().map(described).collect::<Vec<_>>().join("\n"))?;
    if usage.is_partial {
        output.note("the job is large, so the figures cover only a part of it");
    }
    if usage.groups.iter().all(|group| group.attempts == 0) {
        output.note("no attempt has finished; `grey top` shows what running ones use");
    }
    Ok(0)
}
