//! Options and texts for quotas of tenants.

use std::collections::BTreeMap;

use grey_api::limits::{Limited, UNLIMITED};
use grey_api::{
    Guarantee, GuaranteeRequest, QuotaLimits, QuotaParts, QuotaRequest, SubmissionRate, TenantStatus,
};
use grey_client::error::Error;
use grey_client::{harmless, units};

pub const QUOTA_EXAMPLES: &str = "\
Examples:
  grey tenant quota team-a --max-memory 64GiB --max-cpu 16 --max-concurrent 100
  grey tenant quota team-a --max-devices gpu=2 --max-memory none
  grey tenant quota team-a --guarantee cpu=64,gpu=8
  grey tenant quota team-a --queued 10000 --rate 500 --burst 5000
  grey tenant quota team-a --weight 2000 --rate none";

/// A limit, or none.
type Limit = Choice<u64>;

/// A value, or `none`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<T>(Option<T>);

/// Reads `none`, `unlimited`, or an amount.
fn limit(text: &str, amount: fn(&str) -> Result<u64, String>) -> Result<Limit, String> {
    match text {
        "none" => Ok(Choice(None)),
        "unlimited" => Ok(Choice(Some(UNLIMITED))),
        text => {
            let amount = amount(text).map_err(|error| format!("{error}; or write `none` or `unlimited`"))?;
            Ok(Choice(Some(amount)))
        }
    }
}

fn size_limit(text: &str) -> Result<Limit, String> {
    limit(text, units::size_bytes)
}

fn cpu_limit(text: &str) -> Result<Limit, String> {
    limit(text, |text| {
        let cores = text.strip_suffix("cores").or_else(|| text.strip_suffix("core"));
        units::cpu_millicores(cores.unwrap_or(text).trim_end())
    })
}

fn task_limit(text: &str) -> Result<Limit, String> {
    limit(text, |text| text.parse().map_err(|_| format!("`{text}` is not a whole number of tasks")))
}

fn count_or_none(text: &str) -> Result<Limit, String> {
    if text == "none" {
        return Ok(Choice(None));
    }
    let count = text.parse().map_err(|_| format!("`{text}` is neither a whole number nor `none`"))?;
    Ok(Choice(Some(count)))
}

fn burst(text: &str) -> Result<u64, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a whole number; `--rate` without `--burst` resets the burst"))
}

fn device_limit(text: &str) -> Result<(String, Limit), String> {
    const HELP: &str = "a limit of devices is written KIND=COUNT, such as gpu=2 or gpu=none";
    let (kind, count) = text.split_once('=').filter(|(kind, _)| !kind.is_empty()).ok_or(HELP)?;
    let count = limit(count, |text| text.parse().map_err(|_| HELP.to_owned()))?;
    Ok((kind.to_owned(), count))
}

/// Reads `none`, or amounts such as `cpu=64,memory=256GiB,gpu=8`.
fn guarantee(text: &str) -> Result<Choice<GuaranteeRequest>, String> {
    const HELP: &str =
        "a guarantee is written as cpu=64,memory=256GiB,gpu=8; `none` removes it, and gpu=none a part";
    if text == "none" {
        return Ok(Choice(None));
    }
    let mut request = GuaranteeRequest::default();
    for part in text.split(',') {
        let (name, amount) = part.split_once('=').ok_or(HELP)?;
        let read = |limit: fn(&str) -> Result<Limit, String>| {
            limit(amount.trim()).map(|limit| limit.0.filter(|amount| *amount > 0))
        };
        match name.trim().to_lowercase().as_str() {
            "" => return Err(HELP.to_owned()),
            "cpu" | "cpus" | "cores" => request.cpu_millicores = Some(read(cpu_limit)?),
            "memory" | "mem" => request.memory_bytes = Some(read(size_limit)?),
            kind => drop(request.devices.insert(kind.to_owned(), read(count_or_none)?)),
        }
    }
    Ok(Choice(Some(request)))
}

/// Limits of a tenant, or of all tenants without their own.
#[derive(clap::Args)]
pub struct LimitArguments {
    /// Maximum total memory of running tasks, such as 64GiB; `none` for the cluster's default
    #[arg(long, value_parser = size_limit, value_name = "SIZE", help_heading = "Quota")]
    max_memory: Option<Limit>,
    /// Maximum total CPU cores of running tasks, such as 2.5; `none` for the cluster's default
    #[arg(long, value_parser = cpu_limit, value_name = "CORES", help_heading = "Quota")]
    max_cpu: Option<Limit>,
    /// Maximum number of tasks that are running or about to start; `none` for the cluster's default
    #[arg(long, value_parser = task_limit, value_name = "TASKS", help_heading = "Quota")]
    max_concurrent: Option<Limit>,
    /// Maximum stored data, such as 500GiB. It counts logs, output files and inputs until they expire, plus the output
    /// limits of running tasks; `none` for the cluster's default
    #[arg(long, value_parser = size_limit, value_name = "SIZE", help_heading = "Quota")]
    max_storage: Option<Limit>,
    /// Maximum devices of the running tasks, such as gpu=2; `gpu=none` for the cluster's default
    #[arg(long, value_parser = device_limit, value_name = "KIND=COUNT", help_heading = "Quota")]
    max_devices: Vec<(String, Limit)>,
    /// Maximum running tasks with `preemptible = false`; `none` for the cluster's default
    #[arg(long, value_parser = task_limit, value_name = "TASKS", help_heading = "Quota")]
    max_non_preemptible: Option<Limit>,
    /// Maximum waiting tasks; `none` for the cluster's default
    #[arg(long, value_parser = count_or_none, value_name = "TASKS", help_heading = "Submissions")]
    queued: Option<Limit>,
    /// Sustained submission rate, in tasks per second; `none` for the cluster's default. It also sets the burst
    #[arg(long, value_parser = count_or_none, value_name = "TASKS", help_heading = "Submissions")]
    rate: Option<Limit>,
    /// Maximum number of tasks in a burst; it needs --rate, and `--rate none` clears it [default: one second's worth]
    #[arg(long, requires = "rate", value_parser = burst, value_name = "TASKS", help_heading = "Submissions")]
    burst: Option<u64>,
}

impl LimitArguments {
    pub fn request(&self) -> Result<QuotaRequest, Error> {
        if self.burst.is_some() && self.rate == Some(Choice(None)) {
            return Err(Error::usage("--burst needs a rate, and --rate is `none`".to_owned()));
        }
        let rate =
            |rate: u64| SubmissionRate { tasks_per_second: rate, burst_tasks: self.burst.unwrap_or(rate) };
        let devices = self.max_devices.iter().map(|(kind, count)| (kind.clone(), count.0));
        Ok(QuotaRequest {
            queued_tasks: self.queued.map(|queued| queued.0),
            rate: self.rate.map(|given| given.0.map(rate)),
            max_memory_bytes: self.max_memory.map(|limit| limit.0),
            max_cpu_units: self.max_cpu.map(|limit| limit.0),
            max_concurrent_tasks: self.max_concurrent.map(|limit| limit.0),
            max_storage_bytes: self.max_storage.map(|limit| limit.0),
            max_non_preemptible_tasks: self.max_non_preemptible.map(|limit| limit.0),
            max_devices: devices.collect::<BTreeMap<_, _>>(),
            ..QuotaRequest::default()
        })
    }
}

/// Arguments of `grey tenant quota`.
#[derive(clap::Args)]
pub struct QuotaArguments {
    /// Name of the tenant
    pub name: String,
    /// Weight in the fair share, in thousandths
    #[arg(long, value_parser = units::weight, value_name = "THOUSANDTHS", help_heading = "Fair share")]
    weight: Option<u32>,
    /// Resources that the tenant can always claim, by preempting others, such as cpu=64,memory=256GiB,gpu=8; `none`
    /// removes them
    #[arg(long, value_parser = guarantee, value_name = "AMOUNTS", help_heading = "Fair share")]
    guarantee: Option<Choice<GuaranteeRequest>>,
    #[command(flatten)]
    limits: LimitArguments,
}

impl QuotaArguments {
    pub fn request(&self) -> Result<QuotaRequest, Error> {
        let guarantee = self.guarantee.clone().map(|given| given.0);
        let request = QuotaRequest { weight_milli: self.weight, guarantee, ..self.limits.request()? };
        if request.is_empty() {
            let error = Error::usage("give at least one limit, or --weight".to_owned());
            return Err(error.hint("`grey tenant show NAME` shows the limits in force"));
        }
        Ok(request)
    }
}

/// The caps of tasks that name no amounts, and the warning, as lines of `grey tenant show`.
pub fn parts_text(parts: &QuotaParts) -> String {
    let cpu = parts.cpu_millicores.map(|cpu| format!("{cpu}m of CPU"));
    let memory = parts.memory_bytes.map(|size| format!("{} of memory", units::shown_size(size)));
    let amounts = cpu.into_iter().chain(memory).reduce(|cpu, memory| format!("{cpu} and {memory}"));
    let caps = amounts.map(|amounts| {
        format!("caps      a task at the level limits or full gets {amounts}, unless it names an amount\n")
    });
    let warning = parts.warning.as_ref().map(|warning| format!("warning   {}\n", harmless(warning)));
    caps.into_iter().chain(warning).collect()
}

/// A guarantee and its warning, as lines of `grey tenant show`.
pub fn guarantee_text(guarantee: &Guarantee) -> String {
    let cpu = guarantee.cpu_millicores.map(|cpu| format!("{cpu}m of CPU"));
    let memory = guarantee.memory_bytes.map(|size| format!("{} of memory", units::shown_size(size)));
    let devices = guarantee.devices.iter().map(|(kind, count)| format!("{count} {}", harmless(kind)));
    let amounts: Vec<String> = cpu.into_iter().chain(memory).chain(devices).collect();
    let warning = guarantee.warning.iter().map(|warning| format!("warning   {}\n", harmless(warning)));
    core::iter::once(format!("guarantee {}\n", amounts.join("; "))).chain(warning).collect()
}

/// The limits in force, in words.
pub fn limits_text(limits: &QuotaLimits) -> String {
    let mut said = Vec::new();
    for (limited, amount) in limits.effective() {
        said.push(match limited {
            Limited::ConcurrentTasks => format!("{amount} task(s) may run"),
            Limited::Cpu => format!("{amount}m of CPU"),
            Limited::Memory => format!("{} of memory", units::shown_size(amount)),
            Limited::Storage => format!("{} of storage", units::shown_size(amount)),
            Limited::Devices(kind) => format!("{amount} {kind}"),
            Limited::NonPreemptibleTasks => format!("{amount} task(s) may be non-preemptible"),
            Limited::QueuedTasks => format!("{amount} task(s) may wait"),
            Limited::TasksPerSecond => format!("{amount} task(s) a second"),
            Limited::BurstTasks => format!("{amount} at once"),
        });
    }
    if said.is_empty() { "no limits".to_owned() } else { said.join("; ") }
}

/// The devices that a tenant holds of its quota, as lines of `grey tenant show`.
pub fn devices_text(tenant: &TenantStatus) -> String {
    let mut text = String::new();
    for (limited, amount) in tenant.quota.in_force().effective() {
        if let Limited::Devices(kind) = limited
            && let Some(used) = tenant.used(limited)
        {
            text += &format!("devices   {used} of {amount} {}\n", harmless(kind));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_with_their_units() {
        assert_eq!(size_limit("64GiB"), Ok(Choice(Some(64 << 30))));
        for cores in ["2.5", "2.5 cores", "2500m"] {
            assert_eq!(cpu_limit(cores), Ok(Choice(Some(2_500))), "{cores}");
        }
        assert_eq!(task_limit("none"), Ok(Choice(None)));
        let read = serde_json::to_string(&guarantee("CPU=1.5, mem=none,gpu=8").unwrap().0).unwrap();
        assert_eq!(read, r#"{"cpu_millicores":1500,"memory_bytes":null,"devices":{"gpu":8}}"#);
        assert!(["64", "cpu=", "gpu=0.5", "=1"].iter().all(|wrong| guarantee(wrong).is_err()));
        assert_eq!(device_limit("gpu=unlimited"), Ok(("gpu".to_owned(), Choice(Some(UNLIMITED)))));
        for wrong in ["64", "all", ""] {
            assert!(size_limit(wrong).is_err(), "{wrong}");
        }
        assert!(device_limit("gpu").is_err() && device_limit("=2").is_err() && task_limit("-1").is_err());
    }

    #[test]
    fn quota_of_an_earlier_server_is_shown() {
        let earlier = r#"{"queued_tasks": 500, "rate": {"tasks_per_second": 50, "burst_tasks": 400}}"#;
        let quota: grey_api::TenantQuota = serde_json::from_str(earlier).unwrap();
        assert_eq!(limits_text(&quota.in_force()), "500 task(s) may wait; 50 task(s) a second; 400 at once");
    }

    #[test]
    fn limits_without_effect_are_not_shown() {
        let limits = QuotaLimits {
            max_memory_bytes: Some(UNLIMITED),
            max_concurrent_tasks: Some(8),
            max_devices: BTreeMap::from([("gpu".to_owned(), 2)]),
            ..QuotaLimits::default()
        };
        assert_eq!(limits_text(&limits), "8 task(s) may run; 2 gpu");
        assert_eq!(limits_text(&QuotaLimits::default()), "no limits");
        let rate = QuotaLimits {
            max_tasks_per_second: Some(5),
            max_burst_tasks: Some(50),
            ..QuotaLimits::default()
        };
        assert_eq!(limits_text(&rate), "5 task(s) a second; 50 at once");
    }
}
