//! The graphics cards of this worker. If it has a [`CUDA_VARIABLE`] itself, other cards belong to other users of the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use grey_core::{Devices, GPU, GPU_MEMORY_LABEL, GPU_MODEL_LABEL, TaskSpec, limits};

pub use super::vendor_tools::Card;
use super::vendor_tools::find;
use crate::error::NodeError;

/// The variable by which programs know their cards. AMD's HIP reads it, too.
pub(super) const CUDA_VARIABLE: &str = "CUDA_VISIBLE_DEVICES";

/// The entries of the worker's own variable: numbers, or the beginnings of UUIDs.
fn own_entries() -> Option<Vec<String>> {
    let own = std::env::var(CUDA_VARIABLE).ok()?;
    Some(own.split(',').map(str::trim).filter(|card| !card.is_empty()).map(str::to_owned).collect())
}

/// The cards that the vendors' tools list, and that this process may use.
///
/// # Errors
/// When a tool is installed and fails.
pub fn find_cards() -> Result<Vec<Card>, NodeError> {
    Ok(visible(find()?, own_entries()))
}

fn visible(cards: Vec<Card>, entries: Option<Vec<String>>) -> Vec<Card> {
    let Some(entries) = entries else { return cards };
    let named = |entry: &String| match entry.parse::<usize>() {
        Ok(number) => cards.get(number),
        Err(_) => cards.iter().find(|card| card.uuid.starts_with(entry.as_str())),
    };
    // CUDA ignores everything after an invalid entry.
    entries.iter().map_while(named).cloned().collect()
}

/// The labels and the devices of a worker, sorted.
pub(crate) type Offer = (Vec<(String, String)>, Vec<Devices>);

/// The configured labels and devices. With `finds_cards`, it adds the cards of the machine.
pub(crate) fn offer(
    labels: &BTreeMap<String, String>,
    devices: &BTreeMap<String, u32>,
    finds_cards: bool,
) -> Result<Offer, NodeError> {
    let cards = if finds_cards { find_cards()? } else { Vec::new() };
    let (mut all_labels, mut devices) = (labels_of(&cards), devices.clone());
    all_labels.extend(labels.clone());
    if finds_cards {
        tracing::info!(cards = cards.len(), model = all_labels.get(GPU_MODEL_LABEL), "found graphics cards");
    }
    if let Some(count) = u32::try_from(cards.len()).ok().filter(|count| *count > 0) {
        devices.insert(GPU.to_owned(), count);
    }
    let devices = devices.into_iter().map(|(name, count)| Devices { name, count });
    Ok((all_labels.into_iter().collect(), devices.collect()))
}

/// A task may get any card, so the labels promise only what all of them have.
fn labels_of(cards: &[Card]) -> BTreeMap<String, String> {
    let models = Vec::from_iter(BTreeSet::from_iter(cards.iter().map(|card| card.model.as_str()))).join(";");
    let models = Some(models).filter(|models| (1..=limits::NAME_BYTES).contains(&models.len()));
    let memory = cards.iter().map(|card| card.memory_mib).min().flatten().map(|mib| mib.to_string());
    let labels = [(GPU_MODEL_LABEL, models), (GPU_MEMORY_LABEL, memory)];
    labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

/// Tells a task its cards, unless it names them itself.
pub(crate) fn show_cards(spec: &mut TaskSpec, numbers: &[u32]) {
    // At the level `full`, the numbers select device nodes instead.
    let cards: Vec<String> = match own_entries().filter(|_| spec.options.full_isolation.is_none()) {
        Some(own) => numbers.iter().filter_map(|number| own.get(*number as usize).cloned()).collect(),
        None => numbers.iter().map(u32::to_string).collect(),
    };
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    if cards.len() < numbers.len() && !HAS_WARNED.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            "the worker offers more GPUs than its {CUDA_VARIABLE} has, so a task gets too few; lower `--device gpu`"
        );
    }
    if spec.environment.iter().all(|(name, _)| name != CUDA_VARIABLE) {
        spec.environment.push((CUDA_VARIABLE.to_owned(), cards.join(",")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_only_the_cards_that_the_worker_may_use() {
        let card = |uuid: &str, model: &str, mib| Card {
            uuid: uuid.into(),
            model: model.into(),
            memory_mib: Some(mib),
        };
        let cards = vec![card("GPU-1a", "Tesla T4", 15_360), card("GPU-2b", "NVIDIA L4", 23_034)];
        let labels = |entries: Option<&[&str]>| {
            let entries = entries.map(|entries| entries.iter().map(|entry| (*entry).to_owned()).collect());
            Vec::from_iter(labels_of(&visible(cards.clone(), entries)).into_values())
        };
        assert_eq!(labels(None), ["15360", "NVIDIA L4;Tesla T4"]);
        assert_eq!(labels(Some(&["1"])), ["23034", "NVIDIA L4"]);
        assert_eq!(labels(Some(&["GPU-2", "-1", "0"])), ["23034", "NVIDIA L4"]);
        assert!(labels(Some(&[])).is_empty());
    }
}
