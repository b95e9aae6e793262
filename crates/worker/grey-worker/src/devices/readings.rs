//! The load and the memory of GPUs, as the vendors' tools report them. One run of a tool covers all GPUs of the machine.

use std::collections::BTreeMap;

use grey_core::GpuReading;
use grey_node::error::NodeError;
use serde_json::Value;

use super::vendor_tools::Tools;
use super::{amd, nvidia};

const MIB: u64 = 1 << 20;

/// A run of a tool that measures GPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    /// It names a GPU by its UUID.
    Nvidia,
    /// It names a slice as [`slice_name`] does. The short query has no slices, and this one takes longer.
    NvidiaSlices,
    /// It names a GPU by the tool's own number, and so does the next one.
    AmdSmi,
    RocmSmi,
}

/// The query that reports a GPU, and the name that the GPU has there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sensor {
    pub(super) query: Query,
    pub(super) name: String,
}

type Named = Vec<(String, GpuReading)>;

pub(super) fn slice_name(parent_uuid: &str, number: impl core::fmt::Display) -> String {
    format!("{parent_uuid}/{number}")
}

impl Query {
    /// The readings of all GPUs that the tool reports, by their names.
    pub(super) fn run(self, tools: &mut Tools) -> Result<BTreeMap<String, GpuReading>, NodeError> {
        let named = match self {
            Query::Nvidia => {
                let fields = "--query-gpu=uuid,utilization.gpu,memory.total,memory.used";
                tools.list(nvidia::TOOL, &[fields, nvidia::CSV], of_nvidia_query)
            }
            Query::NvidiaSlices => tools.list(nvidia::TOOL, &["-q", "-x"], of_nvidia_slices),
            Query::AmdSmi => {
                tools.list("amd-smi", &["metric", "--usage", "--mem-usage", "--json"], of_amd_smi)
            }
            Query::RocmSmi => {
                tools.list("rocm-smi", &["--showuse", "--showmeminfo", "vram", "--json"], of_rocm_smi)
            }
        };
        Ok(BTreeMap::from_iter(named?))
    }
}

/// The number in a text such as `12` or `12 MiB`. Words such as `[N/A]` and `[Not Supported]` have none.
fn number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// AMD's driver marks an unknown load with the highest number of its type.
fn percent(number: Option<u64>) -> Option<u8> {
    u8::try_from(number?).ok().filter(|percent| *percent <= 100)
}

fn of_mib(mib: Option<u64>) -> Option<u64> {
    mib?.checked_mul(MIB)
}

fn of_nvidia_query(text: &str) -> Option<Named> {
    let mut named = Vec::new();
    for line in text.lines() {
        // Warnings stand among the rows.
        let [uuid, load, total, used] = line.split(',').collect::<Vec<_>>()[..] else { continue };
        let reading = GpuReading {
            load_percent: percent(number(load)),
            memory_bytes: of_mib(number(used)),
            total_memory_bytes: of_mib(number(total)),
        };
        named.push((uuid.to_owned(), reading));
    }
    if named.is_empty() { None } else { Some(named) }
}

/// The text within the first XML element of this name. The elements that are read have no attributes.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}

/// `nvidia-smi` reports no load for slices.
fn of_nvidia_slices(text: &str) -> Option<Named> {
    let mut named = Vec::new();
    for gpu in element(text, "nvidia_smi_log")?.split("<gpu id=").skip(1) {
        let Some(uuid) = element(gpu, "uuid") else { continue };
        let slices: Vec<&str> =
            element(gpu, "mig_devices").unwrap_or_default().split("<mig_device>").skip(1).collect();
        for slice in &slices {
            // The compute instances of one GPU instance share their memory, and may belong to several tenants.
            let instance = element(slice, "gpu_instance_id");
            if slices.iter().filter(|other| element(other, "gpu_instance_id") == instance).count() > 1 {
                continue;
            }
            let memory = element(slice, "fb_memory_usage").unwrap_or_default();
            let reading = GpuReading {
                load_percent: None,
                memory_bytes: of_mib(element(memory, "used").and_then(number)),
                total_memory_bytes: of_mib(element(memory, "total").and_then(number)),
            };
            named.push((slice_name(uuid, element(slice, "index")?), reading));
        }
    }
    Some(named)
}

/// A figure of AMD's tools, which write `12`, `"12 %"` or `{"value": 12, "unit": "%"}`, depending on their version.
fn amd_number(figure: Option<&Value>) -> Option<u64> {
    let figure = figure?;
    let value = figure.get("value").unwrap_or(figure);
    value.as_u64().or_else(|| number(value.as_str()?))
}

fn of_amd_smi(text: &str) -> Option<Named> {
    let document = amd::document(text)?;
    let mut named = Vec::new();
    for gpu in amd::gpus_of_amd_smi(&document)? {
        let reading = GpuReading {
            load_percent: percent(amd_number(gpu.pointer("/usage/gfx_activity"))),
            // The tool writes MB, and means MiB.
            memory_bytes: of_mib(amd_number(gpu.pointer("/mem_usage/used_vram"))),
            total_memory_bytes: of_mib(amd_number(gpu.pointer("/mem_usage/total_vram"))),
        };
        named.push((amd_number(gpu.get("gpu"))?.to_string(), reading));
    }
    Some(named)
}

fn of_rocm_smi(text: &str) -> Option<Named> {
    let document = amd::document(text)?;
    let mut named = Vec::new();
    for (key, gpu) in document.as_object()? {
        let Some(name) = key.strip_prefix("card") else { continue };
        let reading = GpuReading {
            load_percent: percent(amd_number(gpu.get("GPU use (%)"))),
            memory_bytes: amd_number(gpu.get("VRAM Total Used Memory (B)")),
            total_memory_bytes: amd_number(gpu.get("VRAM Total Memory (B)")),
        };
        named.push((name.to_owned(), reading));
    }
    Some(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each GPU as its name, its load, and its used and total MiB.
    fn shown(named: Option<Vec<(String, GpuReading)>>) -> Vec<String> {
        let figure = |number: Option<u64>| number.map_or("?".to_owned(), |number| number.to_string());
        let line = |(name, reading): (String, GpuReading)| {
            let load = figure(reading.load_percent.map(u64::from));
            let used = figure(reading.memory_bytes.map(|bytes| bytes / MIB));
            let total = figure(reading.total_memory_bytes.map(|bytes| bytes / MIB));
            format!("{name} {load} {used}/{total}")
        };
        named.unwrap().into_iter().map(line).collect()
    }

    /// Constructed rows. The words in brackets for a divided GPU are those in Stability-AI/StableSwarmUI, issue 388.
    #[test]
    fn nvidia_figure_that_is_no_number_is_unknown() {
        let text = "GPU-a0, 97, 81920, 40123\n\
                    WARNING: infoROM is corrupted at gpu 0000:3B:00.0\n\
                    GPU-b1, 0, 15360, 0\n\
                    GPU-c2, [N/A], [Insufficient Permissions], [Insufficient Permissions]\n\
                    GPU-d3, [Not Supported], 2048, 35\n\
                    GPU-e4, 12, [N/A], [N/A]\n";
        assert_eq!(
            shown(of_nvidia_query(text)),
            [
                "GPU-a0 97 40123/81920",
                "GPU-b1 0 0/15360",
                "GPU-c2 ? ?/?",
                "GPU-d3 ? 35/2048",
                "GPU-e4 12 ?/?"
            ]
        );
        assert_eq!(of_nvidia_query("Failed to initialize NVML: Driver/library version mismatch\n"), None);
    }

    /// The elements and their order are those of an A100 with driver 535, as recorded in influxdata/telegraf
    /// (`a100-sxm4-v12.xml`), and so are the figures of the first slice. The other slices are constructed.
    #[test]
    fn slice_has_its_own_memory_and_no_load() {
        let slice = |index: u32, instance: u32, used: &str| {
            format!(
                "<mig_device><index>{index}</index><gpu_instance_id>{instance}</gpu_instance_id>\n\
                 <fb_memory_usage><total>19968 MiB</total><reserved>0 MiB</reserved><used>{used}</used></fb_memory_usage>\n\
                 <bar1_memory_usage><total>32767 MiB</total><used>0 MiB</used></bar1_memory_usage></mig_device>\n"
            )
        };
        let slices = [slice(0, 3, "12 MiB"), slice(1, 4, "N/A"), slice(2, 5, "9 MiB"), slice(3, 5, "9 MiB")];
        let text = format!(
            "<?xml version=\"1.0\" ?>\n<nvidia_smi_log>\n\
             <gpu id=\"00000000:00:00.0\"><mig_devices>None</mig_devices><uuid>GPU-a0</uuid></gpu>\n\
             <gpu id=\"00000000:01:00.0\"><mig_devices>{}</mig_devices><uuid>GPU-b1</uuid>\n\
             <fb_memory_usage><total>81920 MiB</total><used>50 MiB</used></fb_memory_usage></gpu>\n</nvidia_smi_log>",
            slices.concat()
        );
        assert_eq!(shown(of_nvidia_slices(&text)), ["GPU-b1/0 ? 12/19968", "GPU-b1/1 ? ?/19968"]);
        assert_eq!(of_nvidia_slices(&text[..text.len() / 2]), None);
    }

    /// The load of the first GPU was recorded on a Radeon PRO W7700 (henrygd/beszel, issue 737). The rest is constructed.
    #[test]
    fn amd_smi_is_read_in_the_forms_of_its_versions() {
        let gpus = r#"[
            {"gpu": 0, "usage": {"gfx_activity": {"value": 42, "unit": "%"}, "umc_activity": {"value": 1, "unit": "%"}},
             "mem_usage": {"total_vram": {"value": 16368, "unit": "MB"}, "used_vram": {"value": 368, "unit": "MB"}}},
            {"gpu": 2, "usage": {"gfx_activity": "7 %"}, "mem_usage": {"total_vram": 65536, "used_vram": 512}},
            {"gpu": 3, "usage": "N/A", "mem_usage": {"used_vram": "N/A"}},
            {"gpu": 4, "usage": {"gfx_activity": {"value": 65535, "unit": "%"}}}]"#;
        for text in [gpus.to_owned(), format!("WARNING: a group is missing\n{{\"gpu_data\": {gpus}}}")] {
            assert_eq!(shown(of_amd_smi(&text)), ["0 42 368/16368", "2 7 512/65536", "3 ? ?/?", "4 ? ?/?"]);
        }
        assert_eq!(of_amd_smi("usage: amd-smi [-h]"), None);
    }

    /// The first GPU was recorded on a Radeon RX 7900 XT (marimo-team/marimo, issue 9237).
    #[test]
    fn rocm_smi_is_read_by_the_numbers_of_its_gpus() {
        let text = r#"{
            "card0": {"GPU use (%)": "0", "VRAM Total Memory (B)": "21458059264", "VRAM Total Used Memory (B)": "27856896"},
            "card1": {"GPU use (%)": "N/A"}, "system": {"Driver version": "6.8.5"}}"#;
        assert_eq!(shown(of_rocm_smi(text)), ["0 0 26/20464", "1 ? ?/?"]);
    }
}
