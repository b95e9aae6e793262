//! The names of a GPU, and the lists in which variables such as `CUDA_VISIBLE_DEVICES` select some.

use std::path::PathBuf;

use super::readings::Sensor;

/// A GPU of this machine, or a MIG slice of one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gpu {
    /// Empty if it is unknown.
    pub uuid: String,
    pub model: String,
    pub memory_mib: Option<u64>,
    /// Its number for the vendor's runtime. Slices have that of their GPU.
    pub(super) number: usize,
    /// The UUID of the GPU of which it is a slice.
    pub(super) parent: Option<String>,
    /// Its entry in a task's `CUDA_VISIBLE_DEVICES`, outside of a sandbox.
    pub(super) entry: String,
    /// Its name in CDI files without UUIDs, such as `2`, or `0:1` for a slice.
    pub(super) index: String,
    /// The device file of an AMD GPU.
    pub(super) render_node: Option<PathBuf>,
    /// `None` unless a tool is known to report exactly this GPU.
    pub(super) sensor: Option<Sensor>,
}

impl Gpu {
    /// A GPU that has the same number everywhere.
    pub(super) fn numbered(number: usize) -> Gpu {
        Gpu { number, entry: number.to_string(), index: number.to_string(), ..Gpu::default() }
    }
}

pub(super) fn is_uuid(name: &str) -> bool {
    name.starts_with("GPU-") || name.starts_with("MIG-")
}

pub(super) fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// The GPU with this number or this beginning of a UUID. A divided GPU stands for its slices.
fn named<'a>(gpus: &'a [Gpu], entry: &str) -> Vec<&'a Gpu> {
    if let Ok(number) = entry.parse::<usize>() {
        return gpus.iter().filter(|gpu| gpu.number == number).collect();
    }
    let begins =
        |uuid: &&String| uuid.get(..entry.len()).is_some_and(|start| start.eq_ignore_ascii_case(entry));
    let (mut uuids, found): (Vec<&String>, Vec<&Gpu>) =
        gpus.iter().filter_map(|gpu| Some((gpu.parent.iter().chain([&gpu.uuid]).find(begins)?, gpu))).unzip();
    uuids.dedup();
    if uuids.len() == 1 { found } else { Vec::new() }
}

/// The GPUs that a list names, each once. As for CUDA, the list stops at an invalid entry.
pub(super) fn select(gpus: Vec<Gpu>, list: Option<&str>) -> Vec<Gpu> {
    let Some(list) = list else { return gpus };
    let mut selected = Vec::new();
    for entry in entries(list) {
        let found = named(&gpus, entry);
        if found.is_empty() {
            tracing::warn!(
                "`{entry}` in the worker's visible devices `{list}` names no single GPU of this machine, so the \
                 worker offers only the {} before it; write a GPU's number or UUID",
                selected.len()
            );
            break;
        }
        for gpu in found {
            if !selected.contains(gpu) {
                selected.push(gpu.clone());
            }
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_selects_each_gpu_once_and_stops_at_an_invalid_entry() {
        let gpu = |(number, uuid): (usize, &str)| Gpu { uuid: uuid.to_owned(), ..Gpu::numbered(number) };
        let gpus: Vec<Gpu> = ["GPU-1a", "GPU-1b", "GPU-2c"].into_iter().enumerate().map(gpu).collect();
        let numbers = |list| select(gpus.clone(), list).into_iter().map(|gpu| gpu.entry).collect::<String>();
        assert_eq!(numbers(None), "012");
        for (list, expected) in [
            ("2, 0", "20"),
            ("GPU-1B,1,GPU-2", "12"),
            ("2,-1,0", "2"),
            ("GPU-1", ""),
            ("NoDevFiles", ""),
            ("", ""),
        ] {
            assert_eq!(numbers(Some(list)), expected, "{list}");
        }
    }
}
