//! `grey cluster retention`.

use grey_api::{Client, PlannedRetention, RetentionTimes, calls};
use grey_client::clock::wall_ms;
use grey_client::error::Error;
use grey_client::{NoticeKind, Reporter, units};

use crate::cli::output::Output;

/// Arguments of `grey cluster retention`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("times").multiple(true))]
pub struct RetentionArguments {
    /// How long to keep stdout and stderr after their job finishes
    #[arg(long, value_parser = units::retention_ms, value_name = "TIME", group = "times")]
    logs: Option<u64>,
    /// How long to keep output files after their job finishes
    #[arg(long, value_parser = units::retention_ms, value_name = "TIME", group = "times")]
    results: Option<u64>,
    /// How long to keep the inputs of finished jobs, and uploads that no job uses; at least 1d
    #[arg(long, value_parser = units::retention_ms, value_name = "TIME", group = "times")]
    inputs: Option<u64>,
    /// How long to keep records and proofs after their job finishes
    #[arg(long, value_parser = units::retention_ms, value_name = "TIME", group = "times")]
    history: Option<u64>,
    /// How long to keep audit records
    #[arg(long, value_parser = units::retention_ms, value_name = "TIME", group = "times")]
    audit: Option<u64>,
    /// Let shorter times take effect at once, instead of after an hour
    #[arg(long, requires = "times")]
    now: bool,
}

impl RetentionArguments {
    fn request(&self) -> RetentionTimes {
        RetentionTimes {
            logs_ms: self.logs,
            results_ms: self.results,
            inputs_ms: self.inputs,
            history_ms: self.history,
            audit_ms: self.audit,
            now: self.now,
        }
    }
}

fn named(times: &RetentionTimes) -> [(&'static str, Option<u64>); 5] {
    [
        ("logs", times.logs_ms),
        ("results", times.results_ms),
        ("inputs", times.inputs_ms),
        ("history", times.history_ms),
        ("audit", times.audit_ms),
    ]
}

fn text(times: &RetentionTimes) -> String {
    let lines = named(times).map(|(name, time_ms)| {
        format!("{name:<10}{}\n", time_ms.map_or_else(|| "unknown".to_owned(), units::shown_span))
    });
    lines.concat()
}

fn warning(plan: &PlannedRetention, in_force: &RetentionTimes) -> String {
    let mut changes = Vec::new();
    let mut undo = String::new();
    for ((name, planned_ms), (_, time_ms)) in named(&plan.times).into_iter().zip(named(in_force)) {
        let Some((planned_ms, time_ms)) = planned_ms.zip(time_ms) else { continue };
        changes.push(format!("{name} older than {}", units::shown_span(planned_ms)));
        undo.push_str(&format!(" --{name} {}", units::shown_span(time_ms).replace(' ', "")));
    }
    let size = match plan.times.logs_ms.or(plan.times.results_ms) {
        Some(_) => {
            format!(", which is up to {} of logs and output files", units::shown_size(plan.deleted_bytes))
        }
        None => String::new(),
    };
    format!(
        "in {} min, Grey deletes {}{size}; `grey cluster retention{undo}` undoes that, and `--now` does not wait",
        plan.due_ms.saturating_sub(wall_ms()).div_ceil(60_000),
        changes.join(" and ")
    )
}

pub async fn retention(
    client: &Client,
    arguments: &RetentionArguments,
    output: &Output,
) -> Result<(), Error> {
    let request = arguments.request();
    let in_force = if request == RetentionTimes::default() {
        client.call(calls::get_retention()).await?
    } else {
        client.call(calls::set_retention(&request)).await?
    };
    output.result(&in_force, || text(&in_force))?;
    if let Some(plan) = client.call(calls::get_cluster()).await?.retention.planned {
        output.notify(NoticeKind::DataLost, &warning(&plan, &in_force));
    }
    Ok(())
}
