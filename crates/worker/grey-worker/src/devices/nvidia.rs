//! The GPUs and MIG slices that `nvidia-smi` lists.

use std::path::Path;

use grey_node::error::NodeError;

use super::readings::{Query, Sensor, slice_name};
use super::selection::{Gpu, is_uuid};
use super::vendor_tools::list;

pub(super) const TOOL: &str = "nvidia-smi";
pub(super) const CSV: &str = "--format=csv,noheader,nounits";
/// Parts of the names of GPUs that use the machine's memory. Another GPU without a figure may just be faulty.
const INTEGRATED: [&str; 3] = ["GB10", "(nvgpu)", "Thor"];

struct Slice {
    parent: String,
    /// Such as `1g.10gb`.
    profile: String,
    number: u32,
    uuid: String,
}

/// All GPUs in the order of the PCI bus, with slices in the place of a divided one.
pub(super) fn find() -> Result<Vec<Gpu>, NodeError> {
    let machine_mib =
        grey_machine::resources::machine_resources(Path::new("/")).ok().map(|all| all.memory_bytes >> 20);
    let whole = list(TOOL, &["--query-gpu=uuid,name,memory.total", CSV], |text| of_query(text, machine_mib))?;
    if whole.is_empty() {
        return Ok(whole);
    }
    // Drivers without MIG refuse this query.
    let divided = list(TOOL, &["--query-gpu=uuid,mig.mode.current", CSV], |text| Some(in_mig_mode(text)))
        .unwrap_or_default();
    Ok(divide(whole, &divided, &list(TOOL, &["-L"], slices)?))
}

fn of_query(text: &str, machine_mib: Option<u64>) -> Option<Vec<Gpu>> {
    let gpu = |(number, line): (usize, &str)| {
        let (uuid, rest) = line.split_once(',')?;
        let (model, memory) = rest.rsplit_once(',')?;
        let shared_mib = machine_mib.filter(|_| INTEGRATED.iter().any(|name| model.contains(name)));
        Some(Gpu {
            uuid: uuid.to_owned(),
            model: model.trim().to_owned(),
            memory_mib: memory.trim().parse().ok().or(shared_mib),
            sensor: Some(Sensor { query: Query::Nvidia, name: uuid.to_owned() }),
            ..Gpu::numbered(number)
        })
    };
    // Warnings stand among the lines. The UUID of a Jetson has no prefix.
    let is_bare = |uuid: &str| uuid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let rows = text.lines().filter(|line| is_uuid(line) || line.get(..36).is_some_and(is_bare));
    let gpus: Option<Vec<Gpu>> = rows.enumerate().map(gpu).collect();
    gpus.filter(|gpus| !gpus.is_empty() || text.trim().is_empty())
}

fn in_mig_mode(text: &str) -> Vec<String> {
    text.lines().filter_map(|line| line.trim().strip_suffix(", Enabled")).map(str::to_owned).collect()
}

fn slices(text: &str) -> Option<Vec<Slice>> {
    let (mut parent, mut slices) = (None, Vec::new());
    for line in text.lines() {
        let uuid = line.trim().rsplit_once("(UUID: ").and_then(|(_, rest)| rest.strip_suffix(')'));
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["GPU", ..] => parent = uuid,
            ["MIG", profile, "Device", number, ..] => slices.push(Slice {
                parent: parent?.to_owned(),
                profile: (*profile).to_owned(),
                number: number.trim_end_matches(':').parse().ok()?,
                uuid: uuid?.to_owned(),
            }),
            _ => {}
        }
    }
    Some(slices)
}

/// The memory in the name of a profile. NVIDIA rounds GiB up there, so the same number of GB is closer to the truth.
fn profile_mib(profile: &str) -> Option<u64> {
    let gigabytes: u32 = profile.split_once("gb")?.0.rsplit('.').next()?.parse().ok()?;
    Some((u64::from(gigabytes) * 1_000_000_000).div_ceil(1 << 20))
}

fn divide(whole: Vec<Gpu>, divided: &[String], slices: &[Slice]) -> Vec<Gpu> {
    if divided.is_empty() && slices.is_empty() {
        return whole;
    }
    // Beside MIG, CUDA does not count as `nvidia-smi` does, so even whole GPUs need their UUIDs.
    let mut gpus = Vec::new();
    for gpu in whole {
        let own: Vec<&Slice> = slices.iter().filter(|slice| slice.parent == gpu.uuid).collect();
        gpus.extend(own.iter().map(|slice| Gpu {
            uuid: slice.uuid.clone(),
            model: format!("{} MIG {}", gpu.model, slice.profile),
            memory_mib: profile_mib(&slice.profile),
            parent: Some(gpu.uuid.clone()),
            entry: slice.uuid.clone(),
            index: format!("{}:{}", gpu.number, slice.number),
            sensor: Some(Sensor { query: Query::NvidiaSlices, name: slice_name(&gpu.uuid, slice.number) }),
            ..Gpu::numbered(gpu.number)
        }));
        if own.is_empty() && divided.contains(&gpu.uuid) {
            tracing::warn!(
                uuid = gpu.uuid,
                "a GPU is in MIG mode and has no slices, so the worker does not offer it"
            );
        } else if own.is_empty() {
            gpus.push(Gpu { entry: gpu.uuid.clone(), ..gpu });
        }
    }
    gpus
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Constructed rows. The Jetson's name and UUID are those in NVIDIA/go-nvlib, `pkg/nvlib/info`.
    #[test]
    fn only_integrated_gpus_have_the_memory_of_the_machine() {
        let text = "GPU-5c89852c-d268-c3f3-1b07-005d5ae1dc3f, NVIDIA A100-SXM4-80GB, 81920\n\
                    WARNING: infoROM is corrupted at gpu 0000:3B:00.0\n\
                    GPU-ee8f4e95-8f2e-4ea0-b2b1-6ac7a1b0a3d2, NVIDIA GB10, [N/A]\n\
                    54d0709b-558d-5a59-9c65-0c5fc14a21a4, Orin (nvgpu), [N/A]\n\
                    GPU-0e8f4e95-8f2e-4ea0-b2b1-6ac7a1b0a3d2, Tesla T4, [N/A]\n";
        let shown = |gpu: Gpu| format!("{} {} {:?}", gpu.entry, gpu.model, gpu.memory_mib);
        assert_eq!(
            Vec::from_iter(of_query(text, Some(7)).unwrap().into_iter().map(shown)),
            [
                "0 NVIDIA A100-SXM4-80GB Some(81920)",
                "1 NVIDIA GB10 Some(7)",
                "2 Orin (nvgpu) Some(7)",
                "3 Tesla T4 None"
            ]
        );
        assert_eq!(of_query("Failed to initialize NVML: Driver/library version mismatch\n", None), None);
    }

    #[test]
    fn gpu_in_mig_mode_without_slices_is_left_out() {
        let whole = of_query("GPU-1a, NVIDIA A30, 24576\nGPU-2b, Tesla T4, 15360\n", None).unwrap();
        let gpus = divide(whole, &in_mig_mode("GPU-1a, Enabled\nGPU-2b, [N/A]\n"), &[]);
        assert_eq!(Vec::from_iter(gpus.iter().map(|gpu| (gpu.number, gpu.entry.as_str()))), [(1, "GPU-2b")]);
    }

    #[test]
    fn memory_of_a_slice_follows_from_its_profile() {
        let profiles = ["1g.10gb", "1g.10gb+me", "1c.3g.20gb", "1g"];
        assert_eq!(profiles.map(profile_mib), [Some(9_537), Some(9_537), Some(19_074), None]);
    }
}
