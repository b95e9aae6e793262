//! `grey cluster disconnect` and `grey tenant disconnect`: the tolerance of attempts for lost contact.

use grey_api::DisconnectSetting;
use grey_client::units;

pub const DISCONNECT_EXAMPLES: &str = "\
Examples:
  grey cluster disconnect --max 1h
  grey tenant disconnect ada --default 30m
  grey tenant disconnect ada --default none

When a worker loses contact with the cluster, its tasks keep running for a while, and the cluster waits for them. This
time is the task's own `disconnect`, or else its tenant's default, or else the cluster's. If none is set, it is as long
as the attempt has already run, up to 10 minutes. It never exceeds the --max of the tenant or of the cluster. A change
does not affect attempts that are already running.";

/// A time, or `None` to remove the setting.
#[derive(Clone, Copy)]
struct Time(Option<u64>);

fn time_or_none(text: &str) -> Result<Time, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Time(None));
    }
    units::duration_ms(text).map(|time_ms| Time(Some(time_ms))).map_err(|error| error.to_string())
}

/// The parts of the setting to change.
#[derive(clap::Args)]
pub struct DisconnectArguments {
    /// How long a task keeps running without contact unless it sets `disconnect`, such as 30m; `none` removes the
    /// default
    #[arg(long, value_parser = time_or_none, value_name = "TIME")]
    default: Option<Time>,
    /// Longest time that any task may run without contact, such as 1h; `none` removes the limit
    #[arg(long, value_parser = time_or_none, value_name = "TIME")]
    max: Option<Time>,
}

impl DisconnectArguments {
    /// The setting after the change; `None` if no flag is given.
    pub fn applied_to(&self, before: Option<DisconnectSetting>) -> Option<DisconnectSetting> {
        let before = before.unwrap_or_default();
        self.default.or(self.max)?;
        Some(DisconnectSetting {
            default_ms: self.default.map_or(before.default_ms, |time| time.0),
            longest_ms: self.max.map_or(before.longest_ms, |time| time.0),
        })
    }
}

/// The setting, for people. `otherwise` describes the tolerance without a default.
pub fn tolerated(setting: DisconnectSetting, otherwise: &str) -> String {
    let default = setting
        .default_ms
        .map_or(otherwise.to_owned(), |time_ms| format!("for {}", units::shown_span(time_ms)));
    let cap =
        setting.longest_ms.map(|time_ms| format!("; no task longer than {}", units::shown_span(time_ms)));
    format!("without contact, attempts go on {default}{}", cap.unwrap_or_default())
}
