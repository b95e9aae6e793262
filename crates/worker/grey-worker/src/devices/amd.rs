//! AMD's GPUs. Their tools know models and memory. Only the driver's topology has the order in which ROCm counts them.

use std::fs::File;
use std::path::{Path, PathBuf};

use grey_node::error::NodeError;
use serde_json::Value;

use super::readings::{Query, Sensor};
use super::selection::Gpu;
use super::vendor_tools::list;

const NODES: &str = "/sys/devices/virtual/kfd/kfd/topology/nodes";

/// A GPU as a tool lists it.
#[derive(Debug, PartialEq, Eq)]
struct Listed {
    model: String,
    memory_mib: Option<u64>,
    /// Such as `0000:c4:00.0`.
    pci_address: String,
    sensor: Option<Sensor>,
}

/// A GPU in the topology.
struct Node {
    pci_address: String,
    uuid: String,
    render_node: PathBuf,
    /// Whether it is one of several partitions of a GPU. The tools' figures then include the other ones.
    is_partition: bool,
}

/// The GPUs of the first tool that lists any.
pub(super) fn find() -> Result<Vec<Gpu>, NodeError> {
    let older = ["--showproductname", "--showbus", "--showmeminfo", "vram", "--json"];
    let listed = match list("amd-smi", &["static", "--asic", "--bus", "--vram", "--json"], of_amd_smi) {
        Ok(listed) if !listed.is_empty() => listed,
        first => match list("rocm-smi", &older, of_rocm_smi) {
            Ok(listed) if !listed.is_empty() => listed,
            second => return first.and(second).map(|_| Vec::new()),
        },
    };
    let mut nodes = topology(Path::new(NODES));
    // ROCm does not count the GPUs that a container or a cgroup withholds.
    nodes.retain(|node| File::open(&node.render_node).is_ok());
    Ok(in_order(&listed, nodes))
}

fn topology(directory: &Path) -> Vec<Node> {
    let paths =
        (0..u16::MAX).map(|number| directory.join(number.to_string())).take_while(|path| path.exists());
    let mut nodes: Vec<Node> =
        paths.filter_map(|path| node(&std::fs::read_to_string(path.join("properties")).ok()?)).collect();
    let devices: Vec<String> = nodes.iter().map(|node| pci_device(&node.pci_address).to_owned()).collect();
    for node in &mut nodes {
        node.is_partition =
            devices.iter().filter(|other| *other == pci_device(&node.pci_address)).count() > 1;
    }
    nodes
}

/// A PCI address without its last digit, in which the partitions of a GPU differ.
fn pci_device(pci_address: &str) -> &str {
    pci_address.split_once('.').map_or(pci_address, |(device, _)| device)
}

/// `None` for a CPU.
fn node(properties: &str) -> Option<Node> {
    let number = |name: &str| {
        properties.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<u64>().ok())
    };
    number("simd_count").filter(|count| *count > 0)?;
    let (domain, place) = (number("domain").unwrap_or(0), number("location_id")?);
    Some(Node {
        pci_address: format!("{domain:04x}:{:02x}:{:02x}.{}", place >> 8, (place >> 3) & 31, place & 7),
        uuid: number("unique_id")
            .filter(|id| *id != 0)
            .map(|id| format!("GPU-{id:016x}"))
            .unwrap_or_default(),
        render_node: format!("/dev/dri/renderD{}", number("drm_render_minor")?).into(),
        is_partition: false,
    })
}

/// Without a topology, as under WSL, the tool's order is all that is known.
fn in_order(listed: &[Listed], nodes: Vec<Node>) -> Vec<Gpu> {
    let gpu = |(number, one): (usize, &Listed)| Gpu {
        model: one.model.clone(),
        memory_mib: one.memory_mib,
        sensor: one.sensor.clone(),
        ..Gpu::numbered(number)
    };
    let of_node = |(number, node): (usize, Node)| {
        let at = |start: &str| listed.iter().find(|one| one.pci_address.starts_with(start));
        // Not every tool shows the last digit.
        let one = at(&node.pci_address).or_else(|| at(pci_device(&node.pci_address)))?;
        let sensor = if node.is_partition { None } else { one.sensor.clone() };
        Some(Gpu { uuid: node.uuid, render_node: Some(node.render_node), sensor, ..gpu((number, one)) })
    };
    let gpus: Vec<Gpu> = nodes.into_iter().enumerate().filter_map(of_node).collect();
    if gpus.is_empty() { listed.iter().enumerate().map(gpu).collect() } else { gpus }
}

/// The document of an AMD tool, which may follow warnings.
pub(super) fn document(text: &str) -> Option<Value> {
    let start =
        text.lines().take_while(|line| !line.starts_with(['{', '['])).map(|line| line.len() + 1).sum();
    serde_json::Deserializer::from_str(text.get(start..)?).into_iter().next()?.ok()
}

/// The list in a document of `amd-smi`. ROCm 7 wraps it.
pub(super) fn gpus_of_amd_smi(document: &Value) -> Option<&Vec<Value>> {
    document.get("gpu_data").unwrap_or(document).as_array()
}

fn known(value: Option<&Value>) -> Option<&str> {
    value?.as_str().filter(|text| !text.is_empty() && *text != "N/A")
}

fn of_amd_smi(text: &str) -> Option<Vec<Listed>> {
    let document = document(text)?;
    let listed = |gpu: &Value| {
        let names = ["/asic/market_name", "/asic/target_graphics_version"];
        // The tool writes MB, and means MiB.
        let size = gpu.pointer("/vram/size");
        let in_words = || known(size)?.strip_suffix(" MB")?.parse().ok();
        Listed {
            model: names.iter().find_map(|name| known(gpu.pointer(name))).unwrap_or("AMD").to_owned(),
            memory_mib: size.and_then(|size| size.get("value")?.as_u64()).or_else(in_words),
            pci_address: known(gpu.pointer("/bus/bdf")).unwrap_or_default().to_lowercase(),
            sensor: gpu.get("gpu").map(|number| Sensor { query: Query::AmdSmi, name: number.to_string() }),
        }
    };
    Some(gpus_of_amd_smi(&document)?.iter().map(listed).collect())
}

fn of_rocm_smi(text: &str) -> Option<Vec<Listed>> {
    let document = document(text)?;
    let listed = |number: u32| {
        let gpu = document.get(format!("card{number}"))?;
        let model =
            ["Card Series", "Card series", "GFX Version"].iter().find_map(|name| known(gpu.get(name)));
        let bytes = known(gpu.get("VRAM Total Memory (B)")).and_then(|bytes| bytes.parse::<u64>().ok());
        Some(Listed {
            model: model.unwrap_or("AMD").to_owned(),
            memory_mib: bytes.map(|bytes| bytes >> 20),
            pci_address: known(gpu.get("PCI Bus")).unwrap_or_default().to_lowercase(),
            sensor: Some(Sensor { query: Query::RocmSmi, name: number.to_string() }),
        })
    };
    Some((0..grey_core::limits::DEVICES).filter_map(listed).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(listed: Option<Vec<Listed>>) -> Vec<String> {
        listed.unwrap().into_iter().map(|gpu| format!("{} {:?}", gpu.model, gpu.memory_mib)).collect()
    }

    /// The values of the GPUs' nodes were recorded on a machine with 4 GPUs of the type gfx942. The nodes' numbers and
    /// the tools' output are constructed.
    #[test]
    fn gpus_have_the_order_and_the_uuids_of_the_topology() {
        let gpu = |domain, minor, id: u64| {
            format!(
                "simd_count 912\nlocation_id 512\ndomain {domain}\ndrm_render_minor {minor}\nunique_id {id}\n"
            )
        };
        let mut nodes = vec!["simd_count 0\nlocation_id 0\ndomain 0\ndrm_render_minor 0\n".to_owned(); 9];
        nodes.extend([gpu(0, 128, 7_843_934_696_581_995_200), gpu(1, 136, 11_940_228_331_418_201_223)]);
        let directory = tempfile::tempdir().unwrap();
        for (number, properties) in nodes.iter().enumerate() {
            let path = directory.path().join(number.to_string());
            std::fs::create_dir(&path).unwrap();
            std::fs::write(path.join("properties"), properties).unwrap();
        }
        let newer = r#"[{"asic": {"market_name": "B"}, "bus": {"bdf": "0001:02:00.0"}},
                        {"asic": {"market_name": "A"}, "bus": {"bdf": "0000:02:00.0"}}]"#;
        let older = r#"{"card0": {"Card Series": "B", "PCI Bus": "0001:02:00.0"},
                        "card1": {"Card Series": "A", "PCI Bus": "0000:02:00.0"}}"#;
        let line = |gpu: Gpu| {
            format!("{} {} {} {}", gpu.entry, gpu.model, gpu.uuid, gpu.render_node.unwrap().display())
        };
        for listed in [of_amd_smi(newer), of_rocm_smi(older)] {
            assert_eq!(
                Vec::from_iter(in_order(&listed.unwrap(), topology(directory.path())).into_iter().map(line)),
                [
                    "0 A GPU-6cdb410c2f219ac0 /dev/dri/renderD128",
                    "1 B GPU-a5b43667c73cac87 /dev/dri/renderD136"
                ]
            );
        }
    }

    #[test]
    fn gpu_is_measured_under_the_number_of_the_tool_unless_it_is_a_partition() {
        let directory = tempfile::tempdir().unwrap();
        for (number, location) in [768, 512, 513].into_iter().enumerate() {
            let path = directory.path().join(number.to_string());
            std::fs::create_dir(&path).unwrap();
            let properties = format!("simd_count 4\nlocation_id {location}\ndrm_render_minor 128\n");
            std::fs::write(path.join("properties"), properties).unwrap();
        }
        let text =
            r#"[{"gpu": 0, "bus": {"bdf": "0000:02:00.0"}}, {"gpu": 1, "bus": {"bdf": "0000:03:00.0"}}]"#;
        let gpus = in_order(&of_amd_smi(text).unwrap(), topology(directory.path()));
        let names = Vec::from_iter(gpus.into_iter().map(|gpu| gpu.sensor.map(|sensor| sensor.name)));
        assert_eq!(names, [Some("1".to_owned()), None, None]);
    }

    #[test]
    fn gpus_are_read_from_the_output_of_both_amd_tools() {
        let gpu = r#"{"gpu": 0, "asic": {"market_name": "AMD Instinct MI210"}, "vram": {"size": {"value": 65536, "unit": "MB"}}}"#;
        for text in [format!("[{gpu}]"), format!("{{\"gpu_data\": [{gpu}]}}\n")] {
            assert_eq!(shown(of_amd_smi(&text)), ["AMD Instinct MI210 Some(65536)"]);
        }
        let text = "WARNING: AMD GPU device(s) is/are in a low-power state. Check power control/runtime_status\n\n\
            {\"card0\": {\"Card series\": \"AMD Radeon PRO W7900\", \"VRAM Total Memory (B)\": \"51527024640\"}, \
            \"card1\": {\"Card Series\": \"N/A\", \"GFX Version\": \"gfx1201\", \"VRAM Total Memory (B)\": \"34208743424\"}}";
        assert_eq!(shown(of_rocm_smi(text)), ["AMD Radeon PRO W7900 Some(49140)", "gfx1201 Some(32624)"]);
        assert_eq!(of_amd_smi("usage: amd-smi [-h]"), None);
    }
}
