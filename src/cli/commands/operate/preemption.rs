//! `grey cluster preemption`.

use grey_api::Preemption;

use crate::cli::error::CliError;
use crate::cli::units;

pub const PREEMPTION_EXAMPLES: &str = "\
Examples:
  grey cluster preemption on --wait 1m --min-run 1m --max-age 1h
  grey cluster preemption on --max-grace 30s
  grey cluster preemption off

A task that has waited may stop the youngest attempts of a tenant that still holds at least as much afterwards, for its
weight. A victim keeps its place in the queue, and uses no retry. Omitted times stay while preemption is on.";

/// Arguments of `grey cluster preemption`.
#[derive(clap::Args)]
pub struct PreemptionArguments {
    /// The setting; without it, the command shows the present one
    #[arg(value_parser = ["on", "off"])]
    setting: Option<String>,
    /// Time for which a task waits before it preempts [default: 1m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    wait: Option<u64>,
    /// Time for which a new attempt is safe [default: 1m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    min_run: Option<u64>,
    /// An attempt that would lose more work than this is safe [default: 1h]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    max_age: Option<u64>,
    /// Cap of a victim's stop grace [default: 10m]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME")]
    max_grace: Option<u64>,
}

impl PreemptionArguments {
    /// The change; `None` without arguments.
    pub fn request(&self) -> Result<Option<Preemption>, CliError> {
        let on = self.setting.as_deref() == Some("on");
        let (wait_ms, min_run_ms, max_age_ms, max_grace_ms) =
            (self.wait, self.min_run, self.max_age, self.max_grace);
        let request = Preemption { on, wait_ms, min_run_ms, max_age_ms, max_grace_ms };
        if !on && request != Preemption::default() {
            return Err(CliError::usage(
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
