//! GPUs: their model and memory, and parts of one GPU.

use serde::{Deserialize, Serialize};

use super::constraint::Devices;
use super::spec::TaskSpec;
use crate::model::ids::TenantId;

/// The device kind of GPUs.
pub const GPU: &str = "gpu";
/// The label with the models of a worker's GPUs, separated by `;`.
pub const GPU_MODEL_LABEL: &str = "gpu.model";
/// The label with the memory of a worker's smallest GPU, in MiB.
pub const GPU_MEMORY_LABEL: &str = "gpu.memory_mib";
/// A whole device, in thousandths.
pub const DEVICE_MILLI: u64 = 1_000;

/// A part of one GPU. Nothing enforces it, so only tasks of the same tenant share a GPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CardPart {
    pub tenant: TenantId,
    /// Thousandths of the GPU.
    pub milli: u16,
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty())
}

/// Whether the name of a model has all words of `wanted`, in any letter case. So `a100` is an `NVIDIA A100-SXM4-80GB`, and
/// `a10` is none.
fn is_model(model: &str, wanted: &str) -> bool {
    words(wanted).all(|wanted| words(model).any(|word| word.eq_ignore_ascii_case(wanted)))
}

/// The value of a label. `labels` are sorted by key.
pub fn label_value<'a>(labels: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let place = labels.binary_search_by(|(other, _)| other.as_str().cmp(key)).ok()?;
    labels.get(place).map(|(_, value)| value.as_str())
}

/// The requirements of a task for its GPUs, beside their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GpuNeeds<'a> {
    pub part: Option<CardPart>,
    /// Words that the model must have.
    pub model: Option<&'a str>,
    /// The least memory of each.
    pub memory_bytes: Option<u64>,
}

impl GpuNeeds<'_> {
    /// Whether every GPU of a worker with these labels has the model that the task names.
    pub fn accepts_model(&self, labels: &[(String, String)]) -> bool {
        self.model.is_none_or(|wanted| {
            label_value(labels, GPU_MODEL_LABEL)
                .is_some_and(|models| models.split(';').all(|model| is_model(model, wanted)))
        })
    }

    /// Whether every GPU of a worker with these labels has the memory that the task needs.
    pub fn accepts_memory(&self, labels: &[(String, String)]) -> bool {
        self.memory_bytes.is_none_or(|needed_bytes| {
            let mib = label_value(labels, GPU_MEMORY_LABEL).and_then(|mib| mib.parse::<u64>().ok());
            mib.is_some_and(|mib| mib.saturating_mul(1 << 20) >= needed_bytes)
        })
    }
}

impl TaskSpec {
    /// The devices that an attempt has for itself.
    pub fn whole_devices(&self) -> impl Iterator<Item = &Devices> {
        self.devices.iter().filter(|kind| kind.name != GPU || self.options.card_part.is_none())
    }

    /// The thousandths of devices of a kind that an attempt uses.
    pub fn device_milli(&self, name: &str) -> u64 {
        match self.options.card_part.filter(|_| name == GPU) {
            Some(part) => part.milli.into(),
            None => {
                let kind = self.devices.iter().find(|kind| kind.name == name);
                kind.map_or(0, |kind| u64::from(kind.count) * DEVICE_MILLI)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_matches_by_whole_words_on_every_card() {
        let accepts = |wanted: &str, models: &str| {
            GpuNeeds { model: Some(wanted), ..GpuNeeds::default() }
                .accepts_model(&[(GPU_MODEL_LABEL.to_owned(), models.to_owned())])
        };
        assert!(accepts("a100", "NVIDIA A100-SXM4-80GB") && accepts("RTX-4090", "NVIDIA GeForce RTX 4090"));
        assert!(!accepts("a10", "NVIDIA A100-SXM4-80GB") && !accepts("a100 40gb", "NVIDIA A100-SXM4-80GB"));
        assert!(accepts("nvidia", "NVIDIA T4;NVIDIA L4") && !accepts("t4", "NVIDIA T4;NVIDIA L4"));
    }
}
