//! `grey cluster preemption`.

use grey_api::Preemption;
use grey_client::error::Error;
use grey_client::units;

pub const PREEMPTION_EXAMPLES: &str = "\
Examples:
  grey cluster preemption on --wait 1m --min-run 1m --max-age 1h
  grey cluster preemption on --max-grace 30s
  grey cluster preemption off

After --wait, a waiting task can preempt the newest attempts of another tenant, provided that this tenant still has at
least as large a share afterwards, relative to its weight. A preempted task keeps its place in the queue and does not use
up a retry. While preemption is on, times that you leave out are unchanged.";

/// Arguments of `grey cluster preemption`.
#[derive(clap::Args)]
pub struct PreemptionArguments {
    /// Turn it on or off; leave this out to show the current setting
    #[arg(value_parser = ["on", "off"])]
    setting: Option<String>,
    /// How long a task waits before it preempts others [default: 1m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    wait: Option<u64>,
    /// How long a new attempt is safe from preemption [default: 1m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    min_run: Option<u64>,
    /// Never preempt an attempt that would lose more work than this [default: 1h]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    max_age: Option<u64>,
    /// Longest time that a preempted task gets to shut down [default: 10m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    max_grace: Option<u64>,
}

impl PreemptionArguments {
    /// The change; `None` without arguments.
    pub fn request(&self) -> Result<Option<Preemption>, Error> {
        let on = self.setting.as_deref() == Some("on");
        let (wait_ms, min_run_ms, max_age_ms, max_grace_ms) =
            (self.wait, self.min_run, self.max_age, self.max_grace);
        let request = Preemption { on, wait_ms, min_run_ms, max_age_ms, max_grace_ms };
        if !on && request != Preemption::default() {
            return Err(Error::usage(
                "the times need `on`, as in `grey cluster preemption on --wait 5m`".to_owned(),
            ));
        }
        Ok(self.setting.is_some().then_some(request))
    }
}

/// The setting, for people.
pub fn preemption_text(setting: &Preemption) -> String {
    if !setting.on {
        return "preemption is off".to_owned();
    }
    let times = [setting.wait_ms, setting.min_run_ms, setting.max_age_ms, setting.max_grace_ms];
    let [wait, min_run, max_age, grace] =
        times.map(|time_ms| grey_request::amount::time(time_ms.unwrap_or(0)));
    format!(
        "a task preempts after {wait}; attempts are safe for {min_run}, and after {max_age} of unsaved work; their grace is \
         at most {grace}"
    )
}
