//! The GPUs that this worker hands out. The agent counts them from 0, and only [`Gpus`] knows which ones they are.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use grey_core::{Devices, GPU, GPU_MEMORY_LABEL, GPU_MODEL_LABEL, TaskSpec, limits};
use grey_node::error::NodeError;

use super::cdi::GpuNodes;
pub use super::selection::Gpu;
use super::selection::{entries, is_uuid, select};
use super::{amd, nvidia};

/// The variable by which programs know their GPUs. AMD's HIP reads it, too.
const CUDA_VARIABLE: &str = "CUDA_VISIBLE_DEVICES";
/// It takes the place of [`CUDA_VARIABLE`] for HIP.
const HIP_VARIABLE: &str = "HIP_VISIBLE_DEVICES";
/// HIP counts within the GPUs of this variable.
const ROCR_VARIABLE: &str = "ROCR_VISIBLE_DEVICES";
const ORDER_VARIABLE: &str = "CUDA_DEVICE_ORDER";
/// The order of `nvidia-smi`. By default, CUDA begins with the fastest GPU.
const BUS_ORDER: &str = "PCI_BUS_ID";

/// The worker's own variables. GPUs that they leave out belong to other users of the machine.
#[derive(Default)]
pub(super) struct Visible {
    cuda: Option<String>,
    hip: Option<String>,
    rocr: Option<String>,
    order: Option<String>,
}

impl Visible {
    fn own() -> Visible {
        let [cuda, hip, rocr, order] =
            [CUDA_VARIABLE, HIP_VARIABLE, ROCR_VARIABLE, ORDER_VARIABLE].map(|name| std::env::var(name).ok());
        Visible { cuda, hip, rocr, order }
    }

    /// The list within which `inner` counts. Slurm writes the same GPUs into both, whatever their vendor.
    fn around(&self, inner: Option<&str>) -> Option<&str> {
        self.rocr.as_deref().filter(|rocr| Some(*rocr) != inner)
    }
}

/// The GPUs of a worker, by the agent's numbers, and the variables that give their entries a meaning.
#[derive(Debug, Default)]
pub(crate) struct Gpus {
    list: Vec<Gpu>,
    order: Option<String>,
    rocr: Option<String>,
    /// Set if tasks at the level `limits` see only their own GPUs.
    nodes: Option<GpuNodes>,
}

impl Gpus {
    fn find(visible: &Visible) -> Result<Gpus, NodeError> {
        match nvidia::find() {
            Ok(all) if !all.is_empty() => Ok(Gpus::of_nvidia(all, visible)),
            first => match amd::find() {
                Ok(all) if !all.is_empty() => Ok(Gpus::of_amd(all, visible)),
                second => first.and(second).map(|_| Gpus::default()),
            },
        }
    }

    fn of_nvidia(all: Vec<Gpu>, visible: &Visible) -> Gpus {
        let has_numbers = visible.cuda.as_deref().is_some_and(|list| !entries(list).all(is_uuid));
        if has_numbers && models(&all).len() > 1 && visible.order.as_deref() != Some(BUS_ORDER) {
            tracing::warn!(
                "the worker counts its {CUDA_VARIABLE} as `nvidia-smi` does, but other programs may count these mixed \
                 GPUs differently; name them by UUID, or set {ORDER_VARIABLE}={BUS_ORDER}"
            );
        }
        Gpus {
            list: select(all, visible.cuda.as_deref()),
            order: Some(BUS_ORDER.to_owned()),
            rocr: None,
            nodes: None,
        }
    }

    fn of_amd(all: Vec<Gpu>, visible: &Visible) -> Gpus {
        let inner = visible.hip.as_deref().or(visible.cuda.as_deref());
        let outer = visible.around(inner);
        let mut all = select(all, outer);
        let rocr = outer.map(|_| joined(all.iter().map(|gpu| &gpu.entry)));
        if rocr.is_some() {
            for (number, gpu) in all.iter_mut().enumerate() {
                (gpu.number, gpu.entry) = (number, number.to_string());
            }
        }
        Gpus { list: select(all, inner), order: None, rocr, nodes: None }
    }

    /// GPUs that the operator has only counted. No tool is asked, so the variables are all that is known of them.
    pub(super) fn counted(count: usize, visible: &Visible) -> Gpus {
        let inner = visible.cuda.as_deref().or(visible.hip.as_deref());
        let outer = visible.around(inner);
        let own: Vec<String> = match inner {
            Some(list) => entries(list).map(str::to_owned).collect(),
            None => (0..outer.map_or(count, |list| entries(list).count()))
                .map(|number| number.to_string())
                .collect(),
        };
        if own.len() < count {
            tracing::warn!(
                "the worker offers more GPUs than the {} of its {CUDA_VARIABLE} or {ROCR_VARIABLE}, so a task gets too \
                 few; lower `--device gpu`",
                own.len()
            );
        }
        let gpu = |entry: String| {
            let on_machine = outer.and_then(|list| entries(list).nth(entry.parse().ok()?));
            let index = on_machine.unwrap_or(&entry).to_owned();
            let uuid = if is_uuid(&index) { index.clone() } else { String::new() };
            Gpu { uuid, entry, index, ..Gpu::default() }
        };
        Gpus {
            list: own.into_iter().map(gpu).collect(),
            order: visible.order.clone(),
            rocr: outer.map(str::to_owned),
            nodes: None,
        }
    }

    pub(super) fn get(&self, number: u32) -> Option<&Gpu> {
        self.list.get(number as usize)
    }

    pub(super) fn has_sensors(&self) -> bool {
        self.list.iter().any(|gpu| gpu.sensor.is_some())
    }

    fn nodes_for(&self, spec: &TaskSpec) -> Option<&GpuNodes> {
        self.nodes.as_ref().filter(|_| spec.options.limits.is_some() && spec.options.full_isolation.is_none())
    }

    /// The device nodes that a task with these GPUs must not see.
    pub(crate) fn hidden_nodes(&self, spec: &TaskSpec, numbers: &[u32]) -> Vec<PathBuf> {
        self.nodes_for(spec).map(|nodes| nodes.except(numbers)).unwrap_or_default()
    }

    /// Tells a task its GPUs, unless it names them itself. It gets numbers wherever they are unambiguous, because
    /// vLLM, DeepSpeed and many scripts fail on UUIDs.
    pub(crate) fn show(&self, spec: &mut TaskSpec, numbers: &[u32]) {
        let gpus: Vec<&Gpu> = numbers.iter().filter_map(|number| self.get(*number)).collect();
        let is_confined = spec.options.full_isolation.is_some() || self.nodes_for(spec).is_some();
        let has = |name: &str| spec.environment.iter().any(|(own, _)| own == name);
        let mut variables = Vec::new();
        if !gpus.is_empty() && gpus.iter().all(|gpu| !gpu.uuid.is_empty()) {
            variables.push((grey_variables::GPU_UUIDS, joined(gpus.iter().map(|gpu| &gpu.uuid))));
        }
        if !is_confined && !has(ROCR_VARIABLE) {
            variables.extend(self.rocr.clone().map(|list| (ROCR_VARIABLE, list)));
        }
        if !has(CUDA_VARIABLE) {
            // In a sandbox, the driver counts only the GPUs whose device files are there.
            let list = match is_confined && !gpus.iter().any(|gpu| gpu.uuid.starts_with("MIG-")) {
                true => joined(0..gpus.len()),
                false => joined(gpus.iter().map(|gpu| &gpu.entry)),
            };
            variables.push((CUDA_VARIABLE, list));
            // In an order of the task's choice, the numbers would mean the GPUs of other tasks.
            variables.extend(self.order.clone().map(|order| (ORDER_VARIABLE, order)));
        }
        spec.environment.retain(|(own, _)| variables.iter().all(|(name, _)| own != name));
        spec.environment.extend(variables.into_iter().map(|(name, value)| (name.to_owned(), value)));
    }
}

fn joined(entries: impl Iterator<Item = impl ToString>) -> String {
    entries.map(|entry| entry.to_string()).collect::<Vec<_>>().join(",")
}

/// The GPUs that the vendors' tools list, and that this process may use.
///
/// # Errors
/// When a tool is installed and fails.
pub fn find_gpus() -> Result<Vec<Gpu>, NodeError> {
    Ok(Gpus::find(&Visible::own())?.list)
}

/// The labels and the devices of a worker, sorted.
pub struct Offer {
    pub labels: Vec<(String, String)>,
    pub devices: Vec<Devices>,
    pub(crate) gpus: Gpus,
}

impl Offer {
    /// Lets tasks at the level `limits` see only their own GPUs.
    ///
    /// # Errors
    /// No CDI file in these directories declares one of the GPUs.
    pub fn confine(&mut self, cdi_dirs: &[PathBuf]) -> Result<(), NodeError> {
        let count = self.devices.iter().find(|kind| kind.name == GPU).map_or(0, |kind| kind.count);
        let nodes = GpuNodes::find(cdi_dirs, &self.gpus, count)
            .map_err(|error| NodeError::UnknownGpuNodes(error.to_string()))?;
        self.gpus.nodes = Some(nodes);
        Ok(())
    }
}

/// The configured labels and devices. With `finds_gpus`, it adds the GPUs of the machine.
pub fn offer(
    labels: &BTreeMap<String, String>,
    devices: &BTreeMap<String, u32>,
    finds_gpus: bool,
) -> Result<Offer, NodeError> {
    let visible = Visible::own();
    let mut gpus = if finds_gpus { Gpus::find(&visible)? } else { Gpus::default() };
    let (mut all_labels, mut devices) = (labels_of(&gpus.list), devices.clone());
    all_labels.extend(labels.clone());
    if finds_gpus {
        let uuids = joined(gpus.list.iter().map(|gpu| &gpu.uuid));
        tracing::info!(gpus = gpus.list.len(), model = all_labels.get(GPU_MODEL_LABEL), uuids, "found GPUs");
    }
    if let Ok(count @ 1..) = u32::try_from(gpus.list.len()) {
        devices.insert(GPU.to_owned(), count);
    } else if let Some(&count) = devices.get(GPU) {
        gpus = Gpus::counted(count.min(limits::DEVICES) as usize, &visible);
    }
    let devices = devices.into_iter().map(|(name, count)| Devices { name, count }).collect();
    Ok(Offer { labels: all_labels.into_iter().collect(), devices, gpus })
}

fn models(gpus: &[Gpu]) -> Vec<&str> {
    Vec::from_iter(BTreeSet::from_iter(gpus.iter().map(|gpu| gpu.model.as_str())))
}

/// A task may get any GPU, so the labels promise only what all of them have.
fn labels_of(gpus: &[Gpu]) -> BTreeMap<String, String> {
    let models = models(gpus);
    // Slices of many profiles do not fit into a label.
    let is_common = |word: &&str| models.iter().all(|model| model.split(' ').any(|other| other == *word));
    let common: Vec<&str> =
        models.iter().take(1).flat_map(|model| model.split(' ')).filter(is_common).collect();
    let model = [models.join(";"), common.join(" ")]
        .into_iter()
        .find(|text| (1..=limits::NAME_BYTES).contains(&text.len()));
    let memory = gpus.iter().map(|gpu| gpu.memory_mib).min().flatten().map(|mib| mib.to_string());
    let labels = [(GPU_MODEL_LABEL, model), (GPU_MEMORY_LABEL, memory)];
    labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_promise_only_what_all_gpus_have() {
        let gpu = |model: &str, mib| Gpu { model: model.into(), memory_mib: Some(mib), ..Gpu::default() };
        let labels = |gpus: &[Gpu]| Vec::from_iter(labels_of(gpus).into_values());
        assert_eq!(
            labels(&[gpu("Tesla T4", 15_360), gpu("NVIDIA L4", 23_034)]),
            ["15360", "NVIDIA L4;Tesla T4"]
        );
        let slices = Vec::from_iter((1..20).map(|size| gpu(&format!("NVIDIA H100 MIG 1g.{size}gb"), size)));
        assert_eq!(labels(&slices), ["1", "NVIDIA H100 MIG"]);
        assert!(labels(&[]).is_empty());
    }

    #[test]
    fn hip_counts_within_the_gpus_of_rocr_whether_they_are_found_or_counted() {
        // Each GPU is shown as its entry for tasks, and its number on the machine.
        for (variables, expected, passed) in [
            ([Some("2,3"), None, None], "0=2,1=3", Some("2,3")),
            ([Some("2,3"), Some("0,1"), None], "0=2,1=3", Some("2,3")),
            ([Some("2,3"), None, Some("1")], "1=3", Some("2,3")),
            ([Some("1,2"), Some("1,2"), None], "1=1,2=2", None),
            ([None, None, Some("3")], "3=3", None),
            ([None, None, None], "0=0,1=1,2=2,3=3", None),
        ] {
            let [rocr, cuda, hip] = variables.map(|list| list.map(str::to_owned));
            let visible = Visible { rocr, cuda, hip, order: None };
            for gpus in
                [Gpus::of_amd((0..4).map(Gpu::numbered).collect(), &visible), Gpus::counted(4, &visible)]
            {
                let shown = joined(gpus.list.iter().map(|gpu| format!("{}={}", gpu.entry, gpu.index)));
                assert_eq!((shown.as_str(), gpus.rocr.as_deref()), (expected, passed), "{variables:?}");
            }
        }
    }
}
