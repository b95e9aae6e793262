//! A job of `srun` or `salloc`: it has this command's streams or terminal, and is cancelled when the command leaves.

use std::io::{IsTerminal, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use grey_api::{Client, JobCreated, StreamName, TaskStatus, calls};
use grey_sbatch::{JobOptions, values};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::Cluster;
use crate::error::{Result, io, refuse};
use crate::inside::step::patience_seconds;
use crate::plan::{Program, Streams};
use crate::queue::{State, number};
use crate::submit::{Submission, wait};
use crate::text::note;

/// The most bytes of standard input for a new job.
const MAX_INPUT_BYTES: usize = 256 << 20;
/// The time for which a pipe may be silent before a new job starts. Many callers never close it.
const INPUT_TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
/// The time within which a job reports its end, if that end has broken off its input.
const END_TIMEOUT_MS: u64 = 10_000;
/// The time after which a job that has not started counts as queued.
const QUEUED_TIMEOUT: Duration = Duration::from_secs(2);
/// The bounds of the pause before the next request about a job that has not started.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The user's terminal, which the command line of Grey connects to that of a program.
pub trait Terminal: Sync {
    /// Stays with the program of the first of a job's tasks until it has exited.
    fn follow_job<'a>(&self, client: &'a Client, tasks: &'a [String]) -> LocalBoxFuture<'a, Result<()>>;

    /// Stays with the program behind a socket until it has exited, or either side closes.
    ///
    /// # Errors
    /// When this terminal cannot be set up.
    fn follow_step(&self, socket: UnixStream) -> Result<()>;
}

/// All of standard input, so that the job's proof covers it; `None` if it has to be passed on while the job runs.
fn standard_input() -> Result<Option<Vec<u8>>> {
    let (stdin, mut input) = (std::io::stdin(), Vec::new());
    if stdin.is_terminal() || poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&INPUT_TIMEOUT)) == Ok(0) {
        return Ok(None);
    }
    stdin.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut input).map_err(io("read", "standard input"))?;
    if input.len() > MAX_INPUT_BYTES {
        return refuse(format!(
            "standard input has more than {} MiB; use srun --input FILE",
            MAX_INPUT_BYTES >> 20
        ));
    }
    Ok(Some(input))
}

pub(super) struct Attended<'a> {
    pub(super) tool: &'static str,
    pub(super) cluster: &'a Cluster,
    pub(super) options: JobOptions,
    pub(super) terminal: &'a dyn Terminal,
}

impl Attended<'_> {
    fn tell(&self, text: &str) {
        if !self.options.has("quiet") {
            note(&format!("{}: {text}", self.tool));
        }
    }

    /// Runs a job that is called `name` unless an option names it, and returns its exit status.
    pub(super) fn run(mut self, name: &str, program: Program) -> Result<u8> {
        // A second attempt would print its output again.
        self.options.may_requeue = Some(false);
        let Attended { tool, cluster, options, .. } = &self;
        let patience = patience_seconds(options)?.map(|seconds| Duration::from_secs(seconds.into()));
        let has_terminal = matches!(program, Program::Terminal(_));
        let mut submission = Submission::of(cluster, tool, options, name, (program, Streams::default()))?;
        let is_stream =
            |name: &str| name == "-" || name.eq_ignore_ascii_case("all") || name.parse::<u32>().is_ok();
        let reads_input = !has_terminal && options.text("input").is_none_or(is_stream);
        let input = if reads_input { standard_input()? } else { Some(Vec::new()) };
        let is_live = input.is_none();
        if *tool == "salloc" && input.as_ref().is_some_and(|input| !input.is_empty()) {
            note(
                "salloc: warning: the command gets all of standard input; in a `while read` loop, add </dev/null",
            );
        }
        match input {
            None => submission.expect_live_input(),
            Some(input) if input.is_empty() => {}
            Some(input) => submission.add_stdin(cluster, input)?,
        }
        // A signal during the submission must not leave the job behind.
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = cluster
            .block_on(async { kinds.map(signal) })
            .map(|watched| async move { watched.ok()?.recv().await });
        let job = submission.submit(cluster)?;
        let id = number(&job.first_task);
        let followed = cluster.block_on(async {
            let attended = async {
                self.await_start(&job, patience).await?;
                if has_terminal {
                    return self.converse(&job).await;
                }
                tokio::select! {
                    copied = copy_output(cluster, &job) => copied,
                    Err(error) = self.pass_input(&job), if is_live => Err(error),
                    Err(error) = self.pass_signals(id), if *tool == "srun" => Err(error),
                }
            };
            tokio::select! {
                followed = attended => return followed,
                Some(()) = interrupt => {}
                Some(()) = terminate => {}
                Some(()) = hangup => {}
            }
            refuse(format!("Job allocation {id} has been revoked; the job is cancelled"))
        });
        if followed.is_err() {
            cluster.call(calls::cancel_job(&job.job))?;
        }
        followed?;
        let failed = wait(cluster, &job)?.pop();
        if *tool == "salloc" {
            self.tell(&format!("Relinquishing job allocation {id}"));
        }
        let Some(row) = failed else { return Ok(0) };
        // The program has reported a failure of its own.
        if row.state != State::Failed || row.exit.0 == 125 {
            note(&format!(
                "{tool}: error: job {id} ended as {} {}",
                row.state.words().1,
                row.because.unwrap_or_default()
            ));
        }
        if row.has_overflowed {
            note(&format!("{tool}: error: write large output to a file, as with srun -o FILE"));
        }
        Ok(row.exit.0.max(1))
    }

    /// Passes `SIGUSR1` and `SIGUSR2` on to the tasks.
    async fn pass_signals(&self, id: u64) -> Result<()> {
        let watch = |kind| signal(kind).map_err(io("handle", "signals"));
        let (mut first, mut second) =
            (watch(SignalKind::user_defined1())?, watch(SignalKind::user_defined2())?);
        loop {
            let name = tokio::select! {
                _ = first.recv() => "USR1",
                _ = second.recv() => "USR2",
            };
            // The numbers are those of the workers, which may differ from this system's.
            if let Some(number) = values::signal(name)
                && let Err(error) = super::scancel::send_signal(self.cluster, id, number, "").await
            {
                note(&format!("{}: warning: {error}", self.tool));
            }
        }
    }

    /// A failure does not stop the job, because most programs never read their input.
    async fn pass_input(&self, job: &JobCreated) -> Result<()> {
        if let Err(error) = super::entering::pass_input(self.cluster, number(&job.first_task)).await
            && !self.first_task(job, END_TIMEOUT_MS).await?.ended()
        {
            note(&format!(
                "{}: warning: the job gets no more input, and waits if it needs some: {error}",
                self.tool
            ));
        }
        Ok(())
    }

    /// The first task, after its end or at most `wait_ms`.
    async fn first_task(&self, job: &JobCreated, wait_ms: u64) -> Result<TaskStatus> {
        loop {
            match self.cluster.client.call(calls::get_task(&job.first_task).wait_ms(wait_ms)).await {
                Ok(status) => return Ok(status),
                Err(error) => self.cluster.outlast(error.into()).await?,
            }
        }
    }

    async fn await_start(&self, job: &JobCreated, patience: Option<Duration>) -> Result<()> {
        let (id, begun, mut is_queued) = (number(&job.first_task), Instant::now(), false);
        let status = loop {
            let status = self.first_task(job, 0).await?;
            if status.state == "running" || status.ended() {
                break status;
            }
            if begun.elapsed() >= QUEUED_TIMEOUT {
                if patience.is_some_and(|patience| begun.elapsed() >= patience) {
                    return refuse("Unable to allocate resources: Requested nodes are busy");
                }
                if !std::mem::replace(&mut is_queued, true) {
                    self.tell(&format!("job {id} queued and waiting for resources"));
                }
            }
            tokio::time::sleep((begun.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        };
        match self.tool {
            _ if status.state == "cancelled" => {}
            "salloc" => {
                self.tell(&format!("Granted job allocation {id}"));
                self.tell("note: the command runs on the first node of the job, not on this host");
            }
            _ if is_queued => self.tell(&format!("job {id} has been allocated resources")),
            _ => {}
        }
        Ok(())
    }

    async fn converse(&self, job: &JobCreated) -> Result<()> {
        let tasks: Vec<String> =
            (number(&job.first_task)..).take(job.tasks as usize).map(|task| format!("t{task}")).collect();
        let ended = async {
            loop {
                let status = self.first_task(job, 30_000).await?;
                if status.ended() {
                    return Result::Ok(status);
                }
            }
        };
        let status = tokio::select! {
            followed = self.terminal.follow_job(&self.cluster.client, &tasks) => return followed,
            status = ended => status?,
        };
        // The logs have the reason if the terminal never opened, and the output that it has missed.
        if status.state == "cancelled" { Ok(()) } else { copy_output(self.cluster, job).await }
    }
}

async fn copy_output(cluster: &Cluster, job: &JobCreated) -> Result<()> {
    let output = follow(cluster, job, StreamName::Stdout, std::io::stdout());
    tokio::try_join!(output, follow(cluster, job, StreamName::Stderr, std::io::stderr())).map(drop)
}

/// Copies a stream of the job until its end, also through outages.
async fn follow(
    cluster: &Cluster,
    job: &JobCreated,
    stream: StreamName,
    mut target: impl Write,
) -> Result<()> {
    let mut offset = 0;
    loop {
        let copied = async {
            let logs = calls::get_task_logs(&job.first_task).stream(stream).follow(true).offset(offset);
            let mut body = cluster.client.follow(logs).await?;
            while let Some(piece) = body.next().await? {
                target.write_all(&piece).and_then(|()| target.flush()).map_err(io("write to", stream))?;
                offset += piece.len() as u64;
            }
            Ok(())
        };
        match copied.await {
            Ok(()) => return Ok(()),
            Err(error) => cluster.outlast(error).await?,
        }
    }
}
