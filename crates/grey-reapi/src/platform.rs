//! Platform properties, as options of a task.

use bazel_remote_apis::build::bazel::remote::execution::v2::platform::Property;
use grey_api::TaskRequest;
use grey_request::units::{duration_ms, size_bytes};
use grey_taskfile::words::cpu_millicores;
use tonic::Status;

use crate::caller::Caller;
use crate::digest::of_text;
use crate::status::{Result, if_found};

/// The most bytes of the JSON that names an image and its layers.
const MAX_IMAGE_BYTES: u64 = 128 << 10;
const KNOWN: &str = "cpu, memory, disk, gpu, gpu_model, timeout, output_limit, sandbox, network, tier, reproducible, \
                     image and label.NAME";
const UPLOAD_IMAGE: &str = "run `grey image upload IMAGE`, and give its output as the property `image`";

fn set(task: &mut TaskRequest, name: &str, value: &str) -> std::result::Result<(), String> {
    let (constraints, text) = (task.constraints.get_or_insert_default(), Some(value.to_owned()));
    match name {
        "cpu" => task.cpu_millicores = Some(cpu_millicores(value)?),
        "memory" => task.memory_bytes = Some(size_bytes(value)?),
        "disk" => task.disk_bytes = Some(size_bytes(value)?),
        // Cards are counted in thousandths, as processors are.
        "gpu" => task.gpu_milli = Some(cpu_millicores(value)?),
        "gpu_model" => task.gpu_model = text,
        "timeout" => task.timeout_ms = task.timeout_ms.or(Some(duration_ms(value)?)),
        "output_limit" => task.output_limit_bytes = Some(size_bytes(value)?),
        "network" => task.network = text,
        "sandbox" => constraints.sandbox = text,
        "tier" => constraints.tier = text,
        "reproducible" => task.reproducible = value.parse().map_err(|_| "write `true` or `false`")?,
        _ if let Some(label) = name.strip_prefix("label.") => {
            drop(constraints.labels.insert(label.to_owned(), value.to_owned()))
        }
        "OSFamily" if value.eq_ignore_ascii_case("linux") => {}
        "OSFamily" => return Err("workers run Linux".to_owned()),
        // Its only purpose is another digest of the action.
        "cache-silo-key" => {}
        "container-image" => return Err(format!("servers pull no images; {UPLOAD_IMAGE}")),
        _ => return Err(format!("Grey knows {KNOWN}")),
    }
    Ok(())
}

pub(crate) async fn apply(caller: &Caller, properties: &[Property], task: &mut TaskRequest) -> Result<()> {
    for Property { name, value } in properties {
        let wrong = |reason: &str| {
            Status::invalid_argument(format!("the platform property `{name:.100}={value:.200}`: {reason}"))
        };
        if name != "image" {
            set(task, name, value).map_err(|reason| wrong(&reason))?;
            continue;
        }
        let blob = of_text(value).ok().filter(|blob| blob.size_bytes <= MAX_IMAGE_BYTES);
        let blob = blob.ok_or_else(|| wrong(UPLOAD_IMAGE))?;
        let text = if_found(caller.read(blob, "image", MAX_IMAGE_BYTES).await)?;
        let with_image: Option<TaskRequest> = text.and_then(|text| serde_json::from_slice(&text).ok());
        let with_image = with_image.filter(|task| task.image.is_some()).ok_or_else(|| wrong(UPLOAD_IMAGE))?;
        (task.image, task.image_layers) = (with_image.image, with_image.image_layers);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reproducible_is_true_or_false() {
        let mut task = TaskRequest::default();
        for value in [true, false] {
            set(&mut task, "reproducible", &value.to_string()).unwrap();
            assert_eq!(task.reproducible, value);
        }
        assert_eq!(set(&mut task, "reproducible", "yes").unwrap_err(), "write `true` or `false`");
    }
}
