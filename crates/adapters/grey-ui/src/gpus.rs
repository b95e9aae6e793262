//! The use of GPUs on the pages of tasks and jobs, and the GPUs that are held and idle.

use grey_api::{GpuUsage, GroupGpus, TaskResult, UsedAmount, calls, shown_gpus};

use crate::session::Session;
use crate::text::{count, duration, number, size};

/// The peak memory of an attempt and the figures of its GPUs, for a list; empty without both.
pub(crate) fn beside_memory(result: Option<&TaskResult>, usage: Option<&GpuUsage>) -> String {
    let mut parts = Vec::new();
    parts.extend(result.map(|result| size(result.peak_memory_bytes)));
    parts.extend(usage.map(|usage| format!("GPU {}", usage.brief(size))));
    parts.join(" · ")
}

pub(crate) fn percent(percent: u64) -> String {
    format!("{percent}%")
}

/// The warning about a task's idle GPUs.
pub(crate) fn idle_warning(usage: Option<&GpuUsage>) -> Option<String> {
    let idle = usage?.idle.as_ref()?;
    Some(format!("This task {}: {}.", idle.finding(duration), idle.advice()))
}

/// Tasks of a job with the same name and the same request.
pub(crate) struct GpuGroup {
    pub(crate) name: String,
    pub(crate) asked: String,
    pub(crate) load: String,
    pub(crate) memory: String,
    /// Tasks with idle GPUs, each with the finding.
    pub(crate) idle: Vec<(String, String)>,
    pub(crate) notes: Vec<String>,
}

fn spread(used: Option<UsedAmount>, shown: fn(u64) -> String) -> String {
    match used {
        None => "not measured".to_owned(),
        Some(used) if used.median == used.highest => shown(used.highest),
        Some(used) => format!("{} (median), {} at most", shown(used.median), shown(used.highest)),
    }
}

fn group(group: &GroupGpus) -> GpuGroup {
    let mut notes = Vec::new();
    if let Some(advice) = group.advice() {
        let idle = number(group.idle_attempts);
        notes.push(format!(
            "GPUs were held and idle in {idle} of {}: {advice}.",
            count(group.attempts, "attempt")
        ));
    }
    if group.is_shared {
        notes.push(format!("For fractions, {}.", GpuUsage::SHARED));
    }
    GpuGroup {
        name: group.name.clone(),
        asked: shown_gpus(group.requested_gpu_milli),
        load: spread(group.load_percent, percent),
        memory: spread(group.memory_bytes, size),
        idle: group.idle.iter().map(|idle| (idle.task.clone(), idle.finding(duration))).collect(),
        notes,
    }
}

/// The groups of a job that have measured attempts.
pub(crate) async fn of_job(session: &Session, job: &str) -> Vec<GpuGroup> {
    // During an upgrade, the leader may not have this endpoint. The rest of the page is still of use.
    let Ok(gpus) = session.call(calls::get_job_gpus(job)).await else { return Vec::new() };
    gpus.groups.iter().filter(|group| group.attempts > 0).map(group).collect()
}
