//! The devices of a task. It names GPUs among its `devices`, or by `gpu_milli`.

use grey_api::{Problem, TaskRequest};
use grey_core::{CardPart, DEVICE_MILLI, Devices, GPU, TenantId};

use crate::parse::refuse;

/// The devices by kind, and the task's fraction of its GPU. The cluster fills in the tenant of that fraction.
///
/// # Errors
/// When the task names its GPUs twice, or a number that is neither whole nor below 1.
pub fn devices(request: &TaskRequest) -> Result<(Vec<Devices>, Option<CardPart>), Problem> {
    let mut counts = request.devices.clone();
    if request.gpu_milli.is_some() && counts.contains_key(GPU) {
        return Err(refuse("gpu_milli", "`gpu` and `devices.gpu` exclude one another; remove one of them"));
    }
    let has_requirements = request.gpu_model.is_some() || request.gpu_memory_bytes.is_some();
    let milli = request.gpu_milli.unwrap_or(if has_requirements { DEVICE_MILLI } else { 0 });
    if milli > DEVICE_MILLI && !milli.is_multiple_of(DEVICE_MILLI) {
        return Err(refuse(
            "gpu_milli",
            "`gpu` must be a whole number of GPUs, or a fraction of one such as 0.25",
        ));
    }
    if milli > 0 {
        counts
            .entry(GPU.to_owned())
            .or_insert(u32::try_from(milli.div_ceil(DEVICE_MILLI)).unwrap_or(u32::MAX));
    }
    let part = u16::try_from(milli).ok().filter(|_| (1..DEVICE_MILLI).contains(&milli));
    let devices = counts.into_iter().map(|(name, count)| Devices { name, count });
    Ok((devices.collect(), part.map(|milli| CardPart { tenant: TenantId(0), milli })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cards_are_asked_for_by_number_part_or_requirement() {
        let of = |text: &str| {
            let (devices, part) = devices(&serde_json::from_str(text).unwrap()).ok()?;
            Some((devices.first().map_or(0, |kind| kind.count), part.map(|part| part.milli)))
        };
        assert_eq!(of(r#"{"gpu_milli": 2000}"#), Some((2, None)));
        assert_eq!(of(r#"{"gpu_milli": 250}"#), Some((1, Some(250))));
        assert_eq!(of(r#"{"gpu_milli": 0}"#), Some((0, None)));
        assert_eq!(of(r#"{"gpu_model": "a100"}"#), Some((1, None)));
        assert_eq!(of(r#"{"gpu_memory_bytes": 1, "devices": {"gpu": 4}}"#), Some((4, None)));
        assert_eq!(
            of(r#"{"gpu_milli": 1500}"#).or(of(r#"{"gpu_milli": 1000, "devices": {"gpu": 1}}"#)),
            None
        );
    }
}
