//! Lists graphics cards by the tools of NVIDIA and AMD.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use crate::error::NodeError;

/// A tool hangs if the driver does.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A graphics card of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Card {
    /// Empty if the tool names none.
    pub uuid: String,
    pub model: String,
    /// Unknown for a card that shares the memory of the machine.
    pub memory_mib: Option<u64>,
}

type Reader = fn(&str) -> Option<Vec<Card>>;

const TOOLS: [(&str, &[&str], Reader); 3] = [
    ("nvidia-smi", &["--query-gpu=uuid,name,memory.total", "--format=csv,noheader,nounits"], of_nvidia_smi),
    ("amd-smi", &["static", "--asic", "--vram", "--json"], of_amd_smi),
    ("rocm-smi", &["--showproductname", "--showmeminfo", "vram", "--json"], of_rocm_smi),
];

/// The cards of the first tool that lists any. A machine without such a tool has none.
pub(super) fn find() -> Result<Vec<Card>, NodeError> {
    let mut failure = None;
    for (tool, arguments, read) in TOOLS {
        let unreadable = |text: &str| format!("its output is not understood: {}", first_line(text));
        match run(tool, arguments)
            .and_then(|text| text.map_or(Ok(Vec::new()), |text| read(&text).ok_or_else(|| unreadable(&text))))
        {
            Ok(cards) if cards.is_empty() => {}
            Ok(cards) => return Ok(cards),
            Err(reason) => failure = failure.or(Some(NodeError::Cards { tool, reason })),
        }
    }
    failure.map_or(Ok(Vec::new()), Err)
}

fn first_line(text: &str) -> String {
    text.trim().lines().next().unwrap_or_default().chars().take(200).collect()
}

/// The output of a tool; `None` if it is not installed or finds no card.
fn run(tool: &str, arguments: &[&str]) -> Result<Option<String>, String> {
    let mut command = std::process::Command::new(tool);
    command.args(arguments).stdin(Stdio::null());
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || sender.send(command.output()))
        .map_err(|error| error.to_string())?;
    let output = match receiver
        .recv_timeout(TIMEOUT)
        .map_err(|_| format!("no answer within {} s", TIMEOUT.as_secs()))?
    {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        output => output.map_err(|error| error.to_string())?,
    };
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    match output.status.success() {
        true => Ok(Some(text.into_owned())),
        false if text.starts_with("No devices were found") => Ok(None),
        false => Err(first_line(&format!("{text}\n{errors}\n{}", output.status))),
    }
}

fn of_nvidia_smi(text: &str) -> Option<Vec<Card>> {
    let card = |line: &str| {
        let (uuid, rest) = line.split_once(',')?;
        let (model, memory) = rest.rsplit_once(',')?;
        Some(Card {
            uuid: uuid.to_owned(),
            model: model.trim().to_owned(),
            memory_mib: memory.trim().parse().ok(),
        })
    };
    // Warnings stand among the lines.
    let cards: Option<Vec<Card>> = text.lines().filter(|line| line.starts_with("GPU-")).map(card).collect();
    cards.filter(|cards| !cards.is_empty() || text.trim().is_empty())
}

/// The document of an AMD tool, which may follow warnings.
fn document(text: &str) -> Option<Value> {
    let start =
        text.lines().take_while(|line| !line.starts_with(['{', '['])).map(|line| line.len() + 1).sum();
    serde_json::Deserializer::from_str(text.get(start..)?).into_iter().next()?.ok()
}

fn known(value: Option<&Value>) -> Option<&str> {
    value?.as_str().filter(|text| !text.is_empty() && *text != "N/A")
}

fn of_amd_smi(text: &str) -> Option<Vec<Card>> {
    let document = document(text)?;
    let card = |card: &Value| {
        let names = ["/asic/market_name", "/asic/target_graphics_version"];
        let model = names.iter().find_map(|name| known(card.pointer(name))).unwrap_or("AMD");
        // The tool writes MB, and means MiB.
        let size = card.pointer("/vram/size");
        let in_words = || known(size)?.strip_suffix(" MB")?.parse().ok();
        let memory_mib = size.and_then(|size| size.get("value")?.as_u64()).or_else(in_words);
        Card { uuid: String::new(), model: model.to_owned(), memory_mib }
    };
    // ROCm 7 wraps the list.
    Some(document.get("gpu_data").unwrap_or(&document).as_array()?.iter().map(card).collect())
}

fn of_rocm_smi(text: &str) -> Option<Vec<Card>> {
    let document = document(text)?;
    let card = |number: u32| {
        let card = document.get(format!("card{number}"))?;
        let model =
            ["Card Series", "Card series", "GFX Version"].iter().find_map(|name| known(card.get(name)));
        let bytes = known(card.get("VRAM Total Memory (B)")).and_then(|bytes| bytes.parse::<u64>().ok());
        Some(Card {
            uuid: String::new(),
            model: model.unwrap_or("AMD").to_owned(),
            memory_mib: bytes.map(|bytes| bytes >> 20),
        })
    };
    Some((0..grey_core::limits::DEVICES).filter_map(card).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(cards: Option<Vec<Card>>) -> Vec<String> {
        cards.unwrap().into_iter().map(|card| format!("{} {:?}", card.model, card.memory_mib)).collect()
    }

    #[test]
    fn cards_are_read_from_the_output_of_nvidia_smi() {
        let text = "GPU-5c89852c-d268-c3f3-1b07-005d5ae1dc3f, NVIDIA A100-SXM4-80GB, 81920\n\
                    WARNING: infoROM is corrupted at gpu 0000:3B:00.0\n\
                    GPU-ee8f4e95-8f2e-4ea0-b2b1-6ac7a1b0a3d2, NVIDIA GB10, [N/A]\n";
        assert_eq!(shown(of_nvidia_smi(text)), ["NVIDIA A100-SXM4-80GB Some(81920)", "NVIDIA GB10 None"]);
        assert_eq!(of_nvidia_smi("Failed to initialize NVML: Driver/library version mismatch\n"), None);
    }

    #[test]
    fn cards_are_read_from_the_output_of_both_amd_tools() {
        let card = r#"{"gpu": 0, "asic": {"market_name": "AMD Instinct MI210"}, "vram": {"size": {"value": 65536, "unit": "MB"}}}"#;
        for text in [format!("[{card}]"), format!("{{\"gpu_data\": [{card}]}}\n")] {
            assert_eq!(shown(of_amd_smi(&text)), ["AMD Instinct MI210 Some(65536)"]);
        }
        let text = "WARNING: AMD GPU device(s) is/are in a low-power state. Check power control/runtime_status\n\n\
            {\"card0\": {\"Card series\": \"AMD Radeon PRO W7900\", \"VRAM Total Memory (B)\": \"51527024640\"}, \
            \"card1\": {\"Card Series\": \"N/A\", \"GFX Version\": \"gfx1201\", \"VRAM Total Memory (B)\": \"34208743424\"}}";
        assert_eq!(shown(of_rocm_smi(text)), ["AMD Radeon PRO W7900 Some(49140)", "gfx1201 Some(32624)"]);
        assert_eq!(of_amd_smi("usage: amd-smi [-h]"), None);
    }
}
