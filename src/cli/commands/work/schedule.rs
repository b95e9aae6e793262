//! `grey schedule`: jobs that the cluster submits at due times.

use std::path::PathBuf;

use grey_api::{
    Call, JobRequest, ScheduleRequest, ScheduleStatus, ScheduledRun, TaskRequest, calls, queries,
};
use grey_client::clock::{time_ms, wall_ms};
use grey_client::connection::routes::{checked_name, tenant_name};
use grey_client::connection::session::{Target, connect};
use grey_client::connection::submit::warn_of;
use grey_client::environment::directory_of;
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::submission::advice::unsent_program;
use grey_client::submission::prepare::Ready;
use grey_client::submission::{Origin, Submission};
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless};
use grey_proof::utc;
use grey_request::Calendar;
use grey_taskfile::Context;
use grey_taskfile::Prepared;

use crate::cli::flags::IgnoredArgument;
use crate::cli::flags::ProjectArguments;
use crate::cli::output::{Output, table};

/// Subcommands of `grey schedule`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey schedule create backup --cron '0 3 * * *' --zone Europe/Berlin -- ./backup.sh
  grey schedule create report --cron '30 7 * * mon-fri' report.toml
  grey schedule create tidy --cron @hourly --overlap replace --missed skip -- ./tidy
  grey schedule show backup                            the next due times and the latest runs
  grey schedule run backup                             submit its job now
  grey job list --schedule backup                      the jobs that it has submitted

A cron expression has 5 fields: minute, hour, day of the month, month, day of the week. Each task gets the due time of
its run in $GREY_DUE.")]
pub enum ScheduleCommand {
    /// Create a schedule, or replace one
    Create(Box<CreateArguments>),
    /// List schedules with their next due times
    List {
        #[command(flatten)]
        tenant: TenantArgument,
    },
    /// Show a schedule, its next due times and its latest runs
    Show(NamedSchedule),
    /// Submit no more jobs until the schedule is resumed
    Pause(NamedSchedule),
    /// Resume a paused schedule. Runs that were due during the pause count as missed
    Resume(NamedSchedule),
    /// Submit the job of a schedule now
    Run(NamedSchedule),
    /// Remove a schedule. The jobs that it has submitted continue
    Remove(NamedSchedule),
}

/// The owner of a schedule.
#[derive(clap::Args)]
pub struct TenantArgument {
    /// Tenant of the schedule [default: the context's, else that of the token, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
}

/// A schedule and its owner.
#[derive(clap::Args)]
pub struct NamedSchedule {
    /// The schedule
    schedule: String,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// Arguments of `grey schedule create`.
#[derive(clap::Args)]
pub struct CreateArguments {
    /// Name: letters, digits, `_`, `.` and `-`
    name: String,
    /// Task file to submit for each run. Its `schedule` table can also hold the settings below
    #[arg(value_name = "FILE", conflicts_with = "command")]
    file: Option<PathBuf>,
    /// Cron expression, such as '0 3 * * mon-fri', or @hourly, @daily, @weekly, @monthly, @yearly
    #[arg(long, value_name = "EXPRESSION", required_unless_present = "file", help_heading = "Due times")]
    cron: Option<String>,
    /// Time zone of the expression, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", help_heading = "Due times")]
    zone: Option<String>,
    /// If the previous run has not finished: skip the new one, replace the previous one, or allow both [default: skip]
    #[arg(long, value_name = "RULE", value_parser = ["skip", "replace", "allow"], help_heading = "Runs")]
    overlap: Option<String>,
    /// If runs were missed because the cluster had no leader or the schedule was paused: skip them, run once, or run
    /// all, up to 100 [default: once]
    #[arg(long, value_name = "RULE", value_parser = ["skip", "once", "all"], help_heading = "Runs")]
    missed: Option<String>,
    /// Treat runs that were due since this time as missed: a date or a time in the schedule's zone, a time in UTC with
    /// `Z`, or a duration before now
    #[arg(long, value_parser = Since::parse, value_name = "TIME", help_heading = "Due times")]
    since: Option<Since>,
    /// Replace the schedule of this name, if there is one. Its missed runs stay, unless --since is given
    #[arg(long, help_heading = "Schedule")]
    replace: bool,
    #[command(flatten)]
    tenant: TenantArgument,
    #[command(flatten)]
    setting: ProjectArguments,
    #[command(flatten)]
    ignored: IgnoredArgument,
    /// The program and its arguments, as separate words
    #[arg(last = true, value_name = "COMMAND", required_unless_present = "file")]
    command: Vec<String>,
}

/// The value of `--since`.
#[derive(Clone, Copy)]
struct Since {
    /// The time if the schedule's zone is UTC.
    time_ms: u64,
    /// Whether it is a date or time without a zone.
    is_local: bool,
}

impl Since {
    fn parse(text: &str) -> Result<Since, String> {
        let text = text.trim();
        let has_zone =
            text.ends_with(['Z', 'z']) || text.ends_with(" UTC") || text.parse::<jiff::Timestamp>().is_ok();
        let is_local = text.contains('-') && !has_zone;
        Ok(Since { time_ms: time_ms(text).map_err(|error| error.replace(" (UTC)", ""))?, is_local })
    }

    /// The server refuses a wrong expression or zone.
    fn time_ms(self, cron: &str, zone: Option<&str>) -> u64 {
        let calendar = zone.filter(|_| self.is_local).and_then(|zone| Calendar::of(cron, zone).ok());
        calendar.and_then(|calendar| calendar.local_to_utc_ms(self.time_ms)).unwrap_or(self.time_ms)
    }
}

/// Notes due times that `--since` names and that get no run.
fn note_unused_since(since_ms: u64, created: &ScheduleStatus, output: &Output) {
    // A run by `grey schedule run` is due at its own time, and uses no due time.
    let mut earlier =
        created.runs.iter().filter(|run| run.at_ms < created.changed_at_ms && run.due_at_ms < run.at_ms);
    if since_ms > created.changed_at_ms {
        output.note("--since is in the future: it selects missed runs, and is not a start date");
    } else if earlier.any(|run| run.job.is_some() && run.due_at_ms >= since_ms) {
        output.note(
            "--since has no effect on due times up to the latest run; to run them, create a schedule of another name",
        );
    }
}

impl TenantArgument {
    /// The tenant that the command line, the environment or the context names.
    fn named(&self, target: &Target) -> Option<String> {
        self.tenant.clone().or_else(|| target.tenant())
    }
}

/// The request of a command for the schedule that it names.
fn request<T>(
    named: &NamedSchedule,
    target: &Target,
    call: fn(&str) -> Call<T, queries::Tenant>,
) -> Result<Call<T, queries::Tenant>, Error> {
    let name = checked_name(&named.schedule, "a schedule's name; use letters, digits, `_`, `.` and `-`")?;
    Ok(call(name).tenant(named.tenant.named(target).as_deref().map(tenant_name).transpose()?))
}

/// The job of a schedule and its inputs, with the settings of a task file.
fn prepared(arguments: &CreateArguments, target: &Target, output: &Output) -> Result<Ready, Error> {
    if let Some(file) = &arguments.file {
        if file.extension().is_none() && !file.exists() && file.as_os_str() != "-" {
            let error = Error::usage(format!("there is no task file {}", file.display()));
            return Err(error.hint(format!("a command follows `--`, as in `-- {}`", file.display())));
        }
        let defaults = arguments.setting.defaults(directory_of(file), output)?;
        let context = Context { defaults: defaults.as_ref(), ..Context::default() };
        let preparation = arguments.ignored.preparation(target)?;
        let mut ready = preparation.run(output, |inputs| grey_taskfile::read_in(file, inputs, context))?;
        let prepared = &mut ready.prepared;
        if prepared.request.tasks.is_empty() {
            let error =
                Error::usage(format!("{} has no tasks now, because `each` has no items", file.display()));
            return Err(error.hint("a schedule reads its items only once, when it is created"));
        }
        if prepared
            .request
            .tasks
            .iter()
            .any(|task| task.items.is_some() || !task.inputs.is_empty() || !task.directories.is_empty())
        {
            prepared.notes.push(
                "each run gets the inputs and items as they are now; --replace sends new ones".to_owned(),
            );
        }
        return Ok(ready);
    }
    let mut task = TaskRequest { command: arguments.command.clone(), ..TaskRequest::default() };
    task.keep_unnamed_outputs();
    let request = JobRequest { tasks: vec![task], ..JobRequest::default() };
    let mut notes = Vec::from_iter(unsent_program(&arguments.command));
    if arguments
        .setting
        .defaults(std::path::Path::new("."), output)
        .is_ok_and(|defaults| defaults.is_some_and(|defaults| defaults.has_file()))
    {
        notes.push(
            "the runs get neither the project nor its environment; for those, schedule a task file"
                .to_owned(),
        );
    }
    Ok(Ready {
        prepared: Prepared { request, notes, ..Prepared::default() },
        shell_variables: Default::default(),
    })
}

/// The note for a step such as `*/90`. It starts again with each hour or day, so it is no interval.
fn long_step(cron: &str) -> Option<String> {
    cron.split_whitespace().zip([(60, "hour"), (24, "day")]).find_map(|(field, (values, period))| {
        let step: u32 = field.strip_prefix("*/")?.parse().ok()?;
        (step > values).then(|| {
            format!("`{field}` is due once each {period}, because a step starts again with each {period}")
        })
    })
}

/// The note for day fields that a crontab reads differently: there, both must match if one begins with `*`.
fn either_day(cron: &str) -> Option<String> {
    let [minute, hour, day, month, weekday] = cron.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let are_restricted = [day, weekday].iter().all(|field| !["*", "?"].contains(field));
    let differs =
        are_restricted && !weekday.starts_with('+') && (day.starts_with('*') || weekday.starts_with('*'));
    differs.then(|| {
        format!(
            "the schedule is due on days that match `{day}` or `{weekday}`, but in a crontab both must match; for that, \
             write '{minute} {hour} {day} {month} +{weekday}'"
        )
    })
}

async fn create(
    arguments: &CreateArguments,
    target: &Target,
    output: &Output,
) -> Result<ScheduleStatus, Error> {
    let mut ready = prepared(arguments, target, output)?;
    let prepared = &mut ready.prepared;
    prepared.notes.iter().for_each(|note| output.notify(NoticeKind::DoubtfulJob, note));
    let of_file = prepared.schedule.take().unwrap_or_default();
    let own = |own: &Option<String>, of_file: Option<String>| own.clone().or(of_file);
    let cron = own(&arguments.cron, of_file.cron).ok_or_else(|| {
        let hint = "add --cron, or a table to the file: [schedule] with cron = \"0 3 * * *\"";
        Error::usage("the schedule has no cron expression").hint(hint)
    })?;
    long_step(&cron).iter().chain(&either_day(&cron)).for_each(|note| output.note(note));
    prepared.request.tenant = arguments.tenant.tenant.clone().or(prepared.request.tenant.take());
    let submission = Submission::new(ready, &Reading::default(), None, Origin::Schedule)?;
    let sent = submission.send(&arguments.setting.build(), target, output).await?;
    let zone = own(&arguments.zone, of_file.zone);
    let since_ms = arguments.since.map(|since| since.time_ms(&cron, zone.as_deref()));
    let request = ScheduleRequest {
        name: arguments.name.clone(),
        cron,
        zone,
        overlap: own(&arguments.overlap, of_file.overlap),
        missed: own(&arguments.missed, of_file.missed),
        since_ms,
        replace: arguments.replace,
        job: JobRequest::default(),
    };
    let created = sent.schedule(request).await?;
    if let Some(since_ms) = since_ms {
        note_unused_since(since_ms, &created, output);
    }
    Ok(created)
}

/// The result of a run in a few words.
fn told(run: &ScheduledRun) -> String {
    match (&run.job, &run.reason) {
        (Some(job), _) => job.clone(),
        (None, Some(reason)) => harmless(reason),
        (None, None) => "-".to_owned(),
    }
}

fn listed(schedules: &[ScheduleStatus]) -> String {
    let row = |schedule: &ScheduleStatus| {
        let next = match (schedule.paused, schedule.next.first()) {
            (true, _) => "paused".to_owned(),
            (false, next) => next.map_or_else(|| "-".to_owned(), |next| next.local.clone()),
        };
        vec![
            harmless(&schedule.name),
            harmless(&schedule.cron),
            harmless(&schedule.zone),
            next,
            schedule.runs.first().map_or_else(|| "-".to_owned(), told),
        ]
    };
    let rows: Vec<Vec<String>> = schedules.iter().map(row).collect();
    table(&["SCHEDULE", "CRON", "ZONE", "NEXT", "LAST"], &rows)
}

fn shown(schedule: &ScheduleStatus) -> String {
    let mut text = format!(
        "{} of tenant {}: {} ({}), overlap {}, missed {}\n",
        harmless(&schedule.name),
        harmless(&schedule.tenant),
        harmless(&schedule.cron),
        harmless(&schedule.zone),
        schedule.overlap,
        schedule.missed
    );
    let command = harmless(&schedule.command.join(" "));
    text.push_str(&format!("each run: {} task(s), {command}\n", schedule.tasks));
    text.extend(schedule.user.as_ref().map(|user| format!("runs as {}\n", harmless(&user.to_string()))));
    if schedule.paused {
        text.push_str("paused\n");
    }
    if let Some(reason) = &schedule.delayed_by {
        text.push_str(&format!("its run is late: {}\n", harmless(reason)));
    }
    let next = schedule.next.iter().map(|next| vec![next.local.clone(), utc(next.at_ms).unwrap_or_default()]);
    text.push_str(&table(&["NEXT", "UTC"], &next.collect::<Vec<_>>()));
    if !schedule.runs.is_empty() {
        let runs = schedule.runs.iter().map(|run| vec![utc(run.due_at_ms).unwrap_or_default(), told(run)]);
        text.push_str(&table(&["DUE", "RUN"], &runs.collect::<Vec<_>>()));
    }
    text
}

/// Notes the next due time of a schedule.
fn note_next(schedule: &ScheduleStatus, output: &Output) {
    if let Some(next) = schedule.next.first().filter(|_| !schedule.paused) {
        let late = if next.at_ms < wall_ms() { "now, for " } else { "" };
        output.note(&format!("next run: {late}{} ({})", next.local, harmless(&schedule.zone)));
    }
}

/// Runs a subcommand of `grey schedule`.
pub fn schedule(command: &ScheduleCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = async || connect(target, output).await;
        match command {
            ScheduleCommand::Create(arguments) => {
                let created = create(arguments, target, output).await?;
                output.result(&created, || format!("{}\n", created.name))?;
                note_next(&created, output);
                if let Target::Local(_, _) = target {
                    output.note(
                        "the local cluster runs schedules until `grey down` or the end of this session",
                    );
                }
            }
            ScheduleCommand::List { tenant } => {
                let tenant = tenant.named(target);
                let tenant = tenant.as_deref().map(tenant_name).transpose()?;
                let list = client().await?.call(calls::list_schedules().tenant(tenant)).await?;
                output.results(&list.schedules, || listed(&list.schedules))?;
            }
            ScheduleCommand::Show(named) => {
                let found = client().await?.call(request(named, target, calls::get_schedule)?).await?;
                output.result(&found, || shown(&found))?;
            }
            ScheduleCommand::Pause(named) => {
                let paused = client().await?.call(request(named, target, calls::pause_schedule)?).await?;
                output.result(&paused, || format!("{}\n", paused.name))?;
            }
            ScheduleCommand::Resume(named) => {
                let resumed = client().await?.call(request(named, target, calls::resume_schedule)?).await?;
                output.result(&resumed, || format!("{}\n", resumed.name))?;
                note_next(&resumed, output);
            }
            ScheduleCommand::Run(named) => {
                let created = client().await?.call(request(named, target, calls::run_schedule)?).await?;
                output.result(&created, || format!("{}\n", created.job))?;
                warn_of(&created.notes, output);
                output.note(&format!("next: grey job wait {}", created.job));
            }
            ScheduleCommand::Remove(named) => {
                let removed = client().await?.call(request(named, target, calls::remove_schedule)?).await?;
                output.result(&removed, || format!("{}\n", removed.name))?;
            }
        }
        Ok(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_the_zone_of_the_schedule_only_if_it_has_none() {
        for text in
            ["2026-12-27T09:00:00Z", "2026-12-27T10:00", "2026-12-27T10:00:00+01:00", "2026-12-27 09:00 UTC"]
        {
            let since_ms = Since::parse(text).unwrap().time_ms("@hourly", Some("Europe/Berlin"));
            assert_eq!(Some(since_ms), grey_proof::utc_ms("2026-12-27T09:00:00.000Z"), "{text}");
        }
    }

    #[test]
    fn day_fields_that_a_crontab_reads_differently_get_a_note() {
        assert!(either_day("0 9 1-7 * */7").unwrap().ends_with("'0 9 1-7 * +*/7'"));
        assert!(either_day("0 9 */2 * 1").unwrap().ends_with("'0 9 */2 * +1'"));
        for alike in ["0 9 */2 * *", "0 0 13 * fri", "0 9 */2 * +1", "@daily"] {
            assert_eq!(either_day(alike), None, "{alike}");
        }
    }
}
