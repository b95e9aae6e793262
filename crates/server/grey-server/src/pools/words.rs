//! The sentences about pools that a waiting or refused task gets.

use std::collections::BTreeMap;

use grey_api::StoredEnvironment;
use grey_core::{Demand, SandboxLevel, Shape, amount};

use super::{Report, ReportedPools};

/// The pools that a sentence describes.
const SHOWN_POOLS: usize = 6;
const MINUTE_MS: u64 = 60_000;

/// Such as "4 CPUs, 8 GiB, 1 gpu".
fn size<'a>(
    cpu_millicores: u64,
    memory_bytes: u64,
    devices: impl Iterator<Item = (&'a String, u32)>,
) -> String {
    let mut parts = vec![
        amount::of_field("cpu_millicores", cpu_millicores),
        amount::of_field("memory_bytes", memory_bytes),
    ];
    parts.extend(devices.map(|(kind, count)| format!("{count} {kind}")));
    parts.join(", ")
}

fn asked(Demand { spec, applicant, .. }: &Demand) -> String {
    let devices = spec.devices.iter().map(|kind| (&kind.name, kind.count));
    let mut text = size(spec.resources.cpu_millicores, spec.resources.memory_bytes, devices);
    if spec.resources.disk_bytes > 0 {
        text.push_str(&format!(", {} of disk", amount::size(spec.resources.disk_bytes)));
    }
    if spec.members() > 1 {
        text.push_str(&format!(" for each of {} members", spec.members()));
    }
    if applicant.needs_ms > 0 {
        text.push_str(&format!(" for {}", amount::time(applicant.needs_ms)));
    }
    let needs = spec.needs();
    if let Some(model) = needs.gpu.model {
        text.push_str(&format!(", GPU {model}"));
    }
    if let Some(size_bytes) = needs.gpu.memory_bytes {
        text.push_str(&format!(", a GPU with {}", amount::size(size_bytes)));
    }
    if spec.least_isolation() > SandboxLevel::None {
        text.push_str(&format!(", isolation {}", spec.least_isolation().name()));
    }
    for (key, value) in &spec.constraints.labels {
        text.push_str(&format!(", {key}={value}"));
    }
    text
}

fn offered(name: &str, shape: &Shape, task: &Demand) -> String {
    let is_large_enough = Shape { sample: None, ..shape.clone() }.takes(task);
    if is_large_enough && let Some(sample) = &shape.sample {
        let labels = BTreeMap::from_iter(sample.labels.iter().cloned());
        let model =
            labels.get(grey_core::GPU_MODEL_LABEL).map(|model| format!(", GPU {model}")).unwrap_or_default();
        return format!(
            "the last worker of `{name}` (isolation up to {}{model}) could not run it",
            sample.isolation().name()
        );
    }
    let devices = shape.devices.iter().map(|(kind, count)| (kind, *count));
    let mut text = format!("`{name}` has {}", size(shape.cpu_millicores, shape.memory_bytes, devices));
    if let Some(time_ms) = shape.restriction.deadline_ms {
        let whole_ms = if time_ms > MINUTE_MS { time_ms - time_ms % MINUTE_MS } else { time_ms };
        text.push_str(&format!(" for {}", amount::time(whole_ms)));
    }
    if shape.is_for_devices && task.spec.devices.is_empty() {
        text.push_str(", only for tasks that ask for a device, as with `--gpu 1`");
    }
    if let Some(most) = shape.most_together.filter(|_| task.spec.members() > 1) {
        text.push_str(&format!(", on each of at most {most} node(s)"));
    }
    text
}

/// Whether a pool that fails could take a task once it works. Its machines may have lacked something, so that it seems
/// smaller than it is.
fn may_take(report: &Report, task: &Demand) -> bool {
    let devices = task.spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect();
    let largest = Shape {
        cpu_millicores: u64::MAX,
        memory_bytes: u64::MAX,
        devices,
        sample: None,
        ..report.shape.clone()
    };
    report.failure.is_some() && largest.takes(task)
}

impl ReportedPools {
    /// Says that there are pools, and that none could run a task.
    pub fn misfit(&self, task: &Demand) -> Option<String> {
        let pools = self.valid();
        let reports = pools.reports();
        if reports.is_empty() || reports.iter().any(|(_, one)| one.shape.takes(task) || may_take(one, task)) {
            return None;
        }
        let usable = reports.iter().filter(|(name, _)| *name != StoredEnvironment::BUILD_PARTITION);
        let offers = usable.take(SHOWN_POOLS).map(|(name, report)| offered(name, &report.shape, task));
        Some(format!("no pool fits it: it asks for {}; {}", asked(task), Vec::from_iter(offers).join("; ")))
    }

    /// The things that the pools do for a waiting task, or the reason why they do nothing. `has_workers` says whether
    /// present workers will run it in the end.
    pub fn waiting_reason(&self, task: &Demand, has_workers: bool) -> Option<String> {
        if !has_workers && let Some(misfit) = self.misfit(task) {
            return Some(misfit);
        }
        let pools = self.valid();
        let reports = pools.reports();
        for (name, report) in &reports {
            if let Some((_, progress)) = report.starting.iter().find(|(shape, _)| shape.takes(task)) {
                let progress = progress.as_ref().map(|progress| format!(": {progress}")).unwrap_or_default();
                let earlier =
                    report.failure.as_ref().map(|why| format!("; before, {why}")).unwrap_or_default();
                return Some(format!("a worker of the pool `{name}` is on its way{progress}{earlier}"));
            }
        }
        let suited = Vec::from_iter(reports.iter().filter(|(_, report)| report.shape.takes(task)));
        let is_concerned = |report: &Report| {
            if suited.is_empty() { may_take(report, task) } else { report.shape.takes(task) }
        };
        let mut concerned = reports.iter().filter(|(_, report)| is_concerned(report));
        if let Some((name, why)) = concerned.find_map(|(name, report)| Some((name, report.failure.as_ref()?)))
        {
            return Some(format!("the pool `{name}` fails: {why}"));
        }
        if has_workers {
            return None;
        }
        match suited.iter().find(|(_, report)| report.available > 0) {
            Some((name, _)) => Some(format!("a worker of the pool `{name}` is on its way")),
            None => suited
                .first()
                .map(|(name, _)| format!("the pool `{name}` has as many machines as it may have")),
        }
    }
}
