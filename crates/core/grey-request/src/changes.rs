//! New values for tasks that run again.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use grey_api::{Problem, TaskRequest};
use grey_core::{Architecture, DEVICE_MILLI, ExecutorKind, GPU, Retries, TaskSpec, TimeOrder};

use crate::devices::devices;
use crate::parse::{named, refuse};
use crate::surroundings;
use crate::task::use_cache;

/// The fields of a task that a rerun sets.
pub struct TaskChanges {
    new: TaskRequest,
    without_environment: bool,
}

impl TaskChanges {
    /// # Errors
    /// The request has a field that no rerun can change.
    pub fn new(mut given: TaskRequest, without_environment: bool) -> Result<TaskChanges, Problem> {
        let new = TaskRequest {
            cpu_millicores: given.cpu_millicores.take(),
            memory_bytes: given.memory_bytes.take(),
            disk_bytes: given.disk_bytes.take(),
            processes: given.processes.take(),
            open_files: given.open_files.take(),
            output_limit_bytes: given.output_limit_bytes.take(),
            devices: take(&mut given.devices),
            gpu_milli: given.gpu_milli.take(),
            gpu_model: given.gpu_model.take(),
            gpu_memory_bytes: given.gpu_memory_bytes.take(),
            timeout_ms: given.timeout_ms.take(),
            priority: given.priority.take(),
            retries: given.retries.take(),
            env: take(&mut given.env),
            cache: given.cache.take(),
            environment_layers: take(&mut given.environment_layers),
            architecture: given.architecture.take(),
            ..TaskRequest::default()
        };
        let rest = serde_json::to_value(&given).unwrap_or_default();
        // JSON has the command even if it is empty.
        let is_set = |field: &&String| *field != "command" || !given.command.is_empty();
        if let Some(field) = rest.as_object().and_then(|fields| fields.keys().find(is_set)) {
            let problem = refuse(&format!("changes.{field}"), format!("a rerun cannot change `{field}`"));
            return Err(problem.hint("submit the job again"));
        }
        if new.env.keys().any(|name| name.starts_with("GREY_")) {
            return Err(refuse("changes.env", "`env` sets a GREY_ variable, which Grey sets itself"));
        }
        Ok(TaskChanges { new, without_environment })
    }

    /// # Errors
    /// A new value is invalid, or does not suit the task.
    pub fn apply(&self, spec: &mut TaskSpec) -> Result<(), Problem> {
        if spec.executor == ExecutorKind::Noop {
            return Ok(());
        }
        let new = &self.new;
        if let Some(timeout_ms) = new.timeout_ms {
            spec.timeout_ms = timeout_ms;
            // The user has chosen this timeout, so it is the estimate.
            spec.options.expected_ms = None;
        }
        spec.priority = new.priority.unwrap_or(spec.priority);
        spec.output_limit_bytes = new.output_limit_bytes.unwrap_or(spec.output_limit_bytes);
        if let Some(retries) = new.retries {
            spec.retries = Retries { failure: retries.failure, infrastructure: retries.infrastructure };
        }
        if !new.env.is_empty() {
            let mut variables = BTreeMap::from_iter(take(&mut spec.environment));
            variables.extend(new.env.clone());
            spec.environment = variables.into_iter().collect();
        }
        self.set_resources(spec);
        self.set_devices(spec)?;
        self.set_environment(spec)?;
        self.set_cache(spec)
    }

    fn set_resources(&self, spec: &mut TaskSpec) {
        let new = &self.new;
        let resources = &mut spec.resources;
        resources.cpu_millicores = new.cpu_millicores.unwrap_or(resources.cpu_millicores);
        resources.memory_bytes = new.memory_bytes.unwrap_or(resources.memory_bytes);
        resources.disk_bytes = new.disk_bytes.unwrap_or(resources.disk_bytes);
        if let Some(cpu_millicores) = new.cpu_millicores {
            spec.options.sized_pools = (cpu_millicores > 0).then_some(());
            // A task that wants a whole worker takes only those that have no more CPU.
            if let Some(rules) = &mut spec.options.placement
                && rules.max_cpu_millicores.is_some()
            {
                Arc::make_mut(rules).max_cpu_millicores = Some(cpu_millicores);
            }
        }
        if spec.options.limits.is_none() && new.processes.or(new.open_files).is_none() {
            return;
        }
        // An amount of 0 reserves nothing, and caps nothing.
        let cap = |new: Option<u64>, old| new.map_or(old, |amount| Some(amount).filter(|amount| *amount > 0));
        let limits = spec.options.limits.get_or_insert_default();
        limits.cpu_millicores = cap(new.cpu_millicores, limits.cpu_millicores);
        limits.memory_bytes = cap(new.memory_bytes, limits.memory_bytes);
        limits.disk_bytes = cap(new.disk_bytes, limits.disk_bytes);
        limits.processes = new.processes.or(limits.processes);
        limits.open_files = new.open_files.or(limits.open_files);
    }

    fn set_devices(&self, spec: &mut TaskSpec) -> Result<(), Problem> {
        let new = &self.new;
        if new.devices.is_empty()
            && new.gpu_milli.or(new.gpu_memory_bytes).is_none()
            && new.gpu_model.is_none()
        {
            return Ok(());
        }
        let mut counts = BTreeMap::from_iter(spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)));
        let whole_milli = counts.remove(GPU).map(|count| u64::from(count) * DEVICE_MILLI);
        let old_milli = spec.options.card_part.map(|part| u64::from(part.milli)).or(whole_milli);
        counts.extend(new.devices.clone());
        let mut request = TaskRequest { gpu_milli: new.gpu_milli, ..TaskRequest::default() };
        if !counts.contains_key(GPU) {
            request.gpu_milli = new.gpu_milli.or(old_milli);
        }
        // `--gpu 0` also drops the wishes about the GPU.
        if new.gpu_milli != Some(0) {
            request.gpu_model = new.gpu_model.clone().or(spec.options.gpu_model.clone());
            request.gpu_memory_bytes = new.gpu_memory_bytes.or(spec.options.gpu_memory_bytes);
        }
        request.devices = counts;
        (spec.devices, spec.options.card_part) = devices(&request)?;
        spec.options.gpu_model = request.gpu_model;
        spec.options.gpu_memory_bytes = request.gpu_memory_bytes;
        Ok(())
    }

    fn set_environment(&self, spec: &mut TaskSpec) -> Result<(), Problem> {
        let new = &self.new;
        if let Some(name) =
            named("architecture", new.architecture.clone(), &Architecture::NAMES, |name| name)?
        {
            spec.options.architecture = Some(Architecture::named(name));
        }
        let layers = surroundings::layers("environment_layers", &new.environment_layers)?;
        if layers.is_some() && spec.work().trees.iter().any(|tree| tree.place == "/") {
            let detail =
                "the environment of a task with an image is built in that image, so a rerun cannot change it";
            return Err(refuse("changes.environment_layers", detail).hint("submit the job again"));
        }
        if layers.is_some() || self.without_environment {
            spec.options.environment_layers = layers;
            // The server finds the parts of the new layers.
            spec.options.environment_parts = None;
        }
        Ok(())
    }

    fn set_cache(&self, spec: &mut TaskSpec) -> Result<(), Problem> {
        let Some(policy) = self.new.cache.as_deref() else { return Ok(()) };
        let is_refresh = policy == "refresh";
        if is_refresh && spec.options.cache.is_some() {
            spec.options.refresh = Some(());
            return Ok(());
        }
        let mut changed = spec.clone();
        changed.options.cache = None;
        changed.options.refresh = None;
        changed.options.read_check = None;
        if policy != "off" {
            changed.options.download_cache = None;
            // The order of the times is unknown here. Equal times have an equal order, so they stand for it.
            if let Some(times) = spec.work().input_times {
                let order = TimeOrder { digest: times.digest, may_matter: true };
                changed.options.time_order.get_or_insert(Box::new(order));
            }
        }
        // `refresh` must not cache a task with secrets or a network, as only `always` does.
        use_cache(&mut changed, Some(if is_refresh { "on" } else { policy }))?;
        if changed.options.cache.is_some() || policy == "off" {
            changed.options.refresh = is_refresh.then_some(());
            *spec = changed;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::task::{MIN_DEFAULTS, TenantSettings, spec};

    fn spec_of(task: &Value) -> TaskSpec {
        spec(serde_json::from_value(task.clone()).unwrap(), &TenantSettings::free(&MIN_DEFAULTS)).unwrap()
    }

    #[test]
    fn changed_task_equals_one_that_was_submitted_with_the_new_values() {
        let plain = json!({ "command": ["true"] });
        let capped = json!({
            "command": ["true"], "cpu_millicores": 500, "memory_bytes": 1 << 30, "constraints": { "sandbox": "limits" },
            "gpu_milli": 250, "cache": "always", "env": { "A": "1" },
        });
        for task in [plain, capped] {
            for change in [
                json!({ "cpu_millicores": 2000, "memory_bytes": 0, "disk_bytes": 7, "output_limit_bytes": 9 }),
                json!({ "processes": 9, "open_files": 99 }),
                json!({ "gpu_milli": 2000 }),
                json!({ "gpu_milli": 0 }),
                json!({ "gpu_model": "a100", "gpu_memory_bytes": 5, "devices": { "fpga": 1 } }),
                json!({ "timeout_ms": 5, "priority": 7, "retries": { "failure": 2 } }),
                json!({ "env": { "A": "2", "0": "x" }, "architecture": "aarch64" }),
                json!({ "cache": "on" }),
                json!({ "cache": "off" }),
            ] {
                let mut changed = spec_of(&task);
                let changes =
                    TaskChanges::new(serde_json::from_value(change.clone()).unwrap(), false).unwrap();
                changes.apply(&mut changed).unwrap();
                let mut expected = task.clone();
                expected.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
                assert_eq!(changed, spec_of(&expected), "{task} {change}");
            }
        }
    }

    #[test]
    fn refresh_does_not_cache_a_task_with_secrets() {
        let mut task = spec_of(&json!({ "command": ["true"], "secrets": ["KEY"] }));
        let refresh = TaskRequest { cache: Some("refresh".to_owned()), ..TaskRequest::default() };
        TaskChanges::new(refresh, false).unwrap().apply(&mut task).unwrap();
        assert_eq!((task.options.cache, task.options.refresh), (None, None));
    }

    #[test]
    fn other_fields_are_refused_by_name() {
        for (change, field) in [(json!({ "command": ["x"] }), "command"), (json!({ "gang": 2 }), "gang")] {
            let problem = TaskChanges::new(serde_json::from_value(change).unwrap(), false).err().unwrap();
            assert_eq!(problem.detail, format!("a rerun cannot change `{field}`"));
        }
    }
}
