//! Platform properties, as options of a task. One that can change a result is carried out, or refused by its name.

use std::time::Duration;

use bazel_remote_apis::build::bazel::remote::execution::v2::platform::Property;
use grey_api::TaskRequest;
use grey_document::words::cpu_millicores;
use grey_io::units::{duration_ms, size_bytes};
use tonic::Status;

use crate::status::Result;

const KNOWN: &str = "cpu, memory, disk, gpu, gpu_model, timeout, worker_timeout, output_limit, sandbox, network, tier, \
                     reproducible, container-image, OSFamily, Arch, Pool and label-NAME";
/// Properties by which other services only place or speed up an action. An estimate is no `memory`, which is also a cap.
const HINTS: &[&str] = &[
    "cache-silo-key",
    "EstimatedCPU",
    "EstimatedMemory",
    "EstimatedFreeDiskBytes",
    "EstimatedComputeUnits",
    "memory_kb",
    "min-mem",
    "max-cores",
    "priority",
    "recycle-runner",
    "preserve-workspace",
    "clean-workspace-inputs",
    "nonroot-workspace",
    "runner-recycling-key",
    "runner-recycling-max-wait",
    "dockerReuse",
    "dockerInit",
    "dockerRuntime",
    "dockerUseURandom",
    "workload-isolation-type",
    "use-self-hosted-executors",
    "persistentWorkerKey",
    "persistentWorkerProtocol",
    "persistent-workers",
    "container-registry-username",
    "container-registry-password",
    "gceMachineType",
    "JDK_SYMLINK",
];
/// Bazel takes the text before a dot for an execution group, so the last one works only in its flags.
const LABEL_PREFIXES: [&str; 3] = ["label-", "label:", "label."];

/// The reason why a property is refused.
type Reason = String;

pub(crate) fn is_hint(name: &str) -> bool {
    HINTS.iter().any(|hint| hint.eq_ignore_ascii_case(name))
}

/// The time for which an action waits for a suitable worker, if it names one.
pub(crate) fn worker_timeout(properties: &[Property]) -> Option<Duration> {
    let property = properties.iter().find(|property| property.name.eq_ignore_ascii_case("worker_timeout"))?;
    duration_ms(&property.value).ok().map(Duration::from_millis)
}

fn architecture(value: &str) -> std::result::Result<&'static str, Reason> {
    Ok(match value {
        "x86-64" | "x86_64" | "amd64" => "x86_64",
        "arm-a64" | "aarch64" | "arm64" => "aarch64",
        "rv64g" | "riscv64" => "riscv64",
        "power-isa-le" | "ppc64le" => "powerpc64",
        "la64v100" | "loongarch64" => "loongarch64",
        "s390x" => "s390x",
        _ => {
            return Err(
                "write x86-64, arm64, riscv64, ppc64le, loongarch64 or s390x, and use a label for a feature"
                    .to_owned(),
            );
        }
    })
}

/// Sets an option that several properties name.
fn agree<T: Clone + PartialEq>(
    option: &mut Option<T>,
    value: impl Into<T>,
) -> std::result::Result<(), Reason> {
    let value: T = value.into();
    match option.replace(value.clone()) {
        Some(other) if other != value => {
            Err("another property sets the same option to a different value; remove one".to_owned())
        }
        _ => Ok(()),
    }
}

fn set(task: &mut TaskRequest, name: &str, value: &str) -> std::result::Result<(), Reason> {
    let (constraints, text) = (task.constraints.get_or_insert_default(), Some(value.to_owned()));
    let mut label =
        |key: &str| agree(&mut constraints.labels.insert(key.to_owned(), value.to_owned()), value);
    match (name.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()) {
        ("cpu" | "cores" | "min-cores" | "cpu_count", _) => {
            agree(&mut task.cpu_millicores, cpu_millicores(value)?)?
        }
        ("memory", _) => agree(&mut task.memory_bytes, size_bytes(value)?)?,
        ("max-mem", _) => {
            agree(&mut task.memory_bytes, value.parse::<u64>().map_err(|_| "write a number of bytes")?)?
        }
        ("disk", _) => task.disk_bytes = Some(size_bytes(value)?),
        // GPUs are counted in thousandths, as CPUs are.
        ("gpu" | "gpu_count", _) => agree(&mut task.gpu_milli, cpu_millicores(value)?)?,
        ("gpu_model", _) => task.gpu_model = text,
        // Bazel reads this property, too, and takes only seconds without a unit.
        ("timeout", _) if value.parse::<u64>().is_ok() => {
            task.timeout_ms = task.timeout_ms.or(Some(duration_ms(&format!("{value}s"))?))
        }
        ("timeout" | "default-timeout", _) => task.timeout_ms = task.timeout_ms.or(Some(duration_ms(value)?)),
        ("termination-grace-period", _) => task.stop_grace_ms = Some(duration_ms(value)?),
        ("worker_timeout", _) => duration_ms(value).map(drop)?,
        ("output_limit", _) => task.output_limit_bytes = Some(size_bytes(value)?),
        ("network" | "dockernetwork", "off") | ("block-network", "true") => agree(&mut task.network, "none")?,
        ("network" | "dockernetwork", "on" | "standard" | "bridge" | "external") => {
            agree(&mut task.network, "internet")?
        }
        ("dockernetwork", "") | ("block-network", "false") => {}
        ("network" | "dockernetwork", _) => agree(&mut task.network, value)?,
        ("sandbox", _) => constraints.sandbox = text,
        ("tier", _) => constraints.tier = text,
        ("reproducible", _) => task.reproducible = value.parse().map_err(|_| "write `true` or `false`")?,
        ("osfamily", "linux" | "")
        | ("arch", "")
        | ("pool", "default" | "")
        | ("image" | "container-image", _) => {}
        ("osfamily", _) => return Err("workers run Linux".to_owned()),
        ("isa" | "arch" | "cpu_arch", word) => agree(&mut task.architecture, architecture(word)?)?,
        ("pool", _) => label("pool")?,
        ("dockeruser", "nobody") | ("dockerdropcapabilities", _) => {}
        ("dockerprivileged" | "dockerrunasroot" | "dockeraddcapabilities" | "dockeruser", word)
        | ("dockersiblingcontainers" | "init-dockerd", word) => {
            if !["", "false"].contains(&word) {
                return Err(
                    "an action gets no privileges, no other user and no Docker daemon; remove it".to_owned()
                );
            }
        }
        _ if let Some(key) = LABEL_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) => {
            label(key)?
        }
        _ if is_hint(name) => {}
        _ => {
            return Err(format!("remove it, or select workers with `label-{name:.100}`; Grey knows {KNOWN}"));
        }
    }
    Ok(())
}

pub(crate) fn apply(properties: &[Property], task: &mut TaskRequest) -> Result<()> {
    // The first timeout stays, and clients sort properties by name.
    let mut properties = Vec::from_iter(properties);
    properties.sort_by_key(|property| property.name.eq_ignore_ascii_case("default-timeout"));
    let refused = properties.into_iter().filter_map(|Property { name, value }| {
        let reason = set(task, name, value).err()?;
        Some(format!("the platform property `{name:.100}={value:.200}`: {reason:.400}"))
    });
    // Clients allow 8 KiB for the trailers of a call.
    let reasons: Vec<String> = refused.take(5).collect();
    if reasons.is_empty() { Ok(()) } else { Err(Status::invalid_argument(reasons.join("\n"))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(text: &str) -> Result<TaskRequest> {
        let pairs = text.split(' ').map(|pair| pair.split_once('=').unwrap());
        let properties: Vec<_> =
            pairs.map(|(name, value)| Property { name: name.into(), value: value.into() }).collect();
        let mut task = TaskRequest::default();
        apply(&properties, &mut task).map(|()| task)
    }

    #[test]
    fn properties_of_other_services_are_carried_out_or_refused_by_name() {
        let task = applied(
            "OSFamily=Linux ISA=arm-a64 Arch=arm64 dockerNetwork=off Pool=Big label-Os=x min-cores=4",
        )
        .unwrap();
        assert_eq!(
            (task.architecture.as_deref(), task.network.as_deref(), task.cpu_millicores),
            (Some("aarch64"), Some("none"), Some(4_000))
        );
        assert_eq!(format!("{:?}", task.constraints.unwrap().labels), r#"{"Os": "x", "pool": "Big"}"#);
        assert_eq!(
            applied("EstimatedMemory=1GB dockerPrivileged=False Pool=default").unwrap(),
            applied("OSFamily=linux").unwrap()
        );
        assert_eq!(applied("timeout=90").unwrap().timeout_ms, Some(90_000));
        assert!(applied("cores=99 cpu=1").is_err() && applied("cores=2 cpu=2000m").is_ok());
        for wrong in [
            "Arch=arm64",
            "ISA=x86-avx",
            "dockerRunAsRoot=True",
            "label-pool=b",
            "env-overrides=A=1",
            "unixUID=0",
        ] {
            assert!(applied(&format!("ISA=x86-64 Pool=a {wrong}")).unwrap_err().message().contains(wrong));
        }
    }

    #[test]
    fn reproducible_is_true_or_false() {
        let mut task = TaskRequest::default();
        for value in [true, false] {
            set(&mut task, "reproducible", &value.to_string()).unwrap();
            assert_eq!(task.reproducible, value);
        }
        assert_eq!(set(&mut task, "reproducible", "yes").unwrap_err(), "write `true` or `false`");
    }

    #[test]
    fn timeout_wins_over_default_timeout() {
        let properties = [("default-timeout", "1h"), ("timeout", "5")]
            .map(|(name, value)| Property { name: name.to_owned(), value: value.to_owned() });
        let mut task = TaskRequest::default();
        apply(&properties, &mut task).unwrap();
        assert_eq!(task.timeout_ms, Some(5_000));
    }
}
