//! `srun`: a step inside of a job, and otherwise a job with 1 step whose output comes here.

use std::io::{IsTerminal, Read, Write};

use grey_api::{JobCreated, StreamName, calls};
use grey_sbatch::{Given, JobOptions, Parsed, values};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::{Cluster, Connect};
use crate::error::{Result, io, refuse, without};
use crate::inside::Roster;
use crate::inside::step::Step;
use crate::plan::{Program, Streams};
use crate::queue::State;
use crate::submit::{Submission, exported, wait};
use crate::text::note;

/// The options that the step of a new job gets. The others describe the job.
const OF_STEP: [&str; 6] = ["input", "output", "error", "label", "unbuffered", "kill-on-bad-exit"];
/// The most bytes of standard input for a new job.
const MAX_INPUT_BYTES: usize = 256 << 20;
/// The time for which a pipe may be silent before a new job starts without it. Many callers never close it.
const INPUT_TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let Some(program) = given.operands.first() else { return refuse("No command given to execute") };
    let (roster, mut options) = (Roster::of_this_job()?, JobOptions::default());
    if let Some(other) =
        given.get("jobid").filter(|id| roster.as_ref().is_none_or(|job| !job.has_id(&id.value)))
    {
        return Err(other.unsupported("run a program in another job with `grey task exec`").into());
    }
    let is_of_job = |option: &&Given| roster.is_none() || !["nodelist", "exclude"].contains(&option.name);
    without(
        &given
            .options
            .iter()
            .filter(is_of_job)
            .filter_map(|option| options.apply(option).err())
            .collect::<Vec<_>>(),
    )?;
    let Some(roster) = roster else { return run_as_job(given, options, program, &connect()?) };
    let hosts = |name| {
        given.get(name).map_or(Ok(Vec::new()), |list| {
            values::hosts(&list.value).ok_or_else(|| list.invalid("names of nodes"))
        })
    };
    let stays = |name: &str| {
        ["SLURM", "GREY_", "CUDA_VISIBLE_DEVICES", "TMPDIR"].iter().any(|start| name.starts_with(start))
    };
    let variables = exported(options.text("export"), stays);
    Step {
        options: &options,
        command: &given.operands,
        variables,
        named: hosts("nodelist")?,
        excluded: hosts("exclude")?,
    }
    .run(&roster)
}

fn standard_input() -> Result<Vec<u8>> {
    let (stdin, mut input) = (std::io::stdin(), Vec::new());
    if stdin.is_terminal() {
        return Ok(input);
    }
    if poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&INPUT_TIMEOUT)) == Ok(0) {
        note("srun: note: standard input has no data yet, so the job gets none; write it to a file first");
        return Ok(input);
    }
    stdin.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut input).map_err(io("read", "standard input"))?;
    if input.len() > MAX_INPUT_BYTES {
        return refuse(format!(
            "standard input has more than {} MiB; use --input FILE",
            MAX_INPUT_BYTES >> 20
        ));
    }
    Ok(input)
}

fn run_as_job(given: &Parsed, mut options: JobOptions, program: &str, cluster: &Cluster) -> Result<u8> {
    // A second attempt would print its output again.
    options.may_requeue = Some(false);
    let of_step = given.options.iter().filter(|option| OF_STEP.contains(&option.name));
    let words = of_step.map(
        |Given { name, value, .. }| {
            if value.is_empty() { format!("--{name}") } else { format!("--{name}={value}") }
        },
    );
    let step = Program::Srun(words.chain(["--".to_owned()]).chain(given.operands.iter().cloned()).collect());
    let name = program.rsplit('/').next().unwrap_or(program);
    let mut submission = Submission::of(cluster, "srun", &options, name, (step, Streams::default()))?;
    let input = if options.has("input") { Vec::new() } else { standard_input()? };
    if !input.is_empty() {
        submission.add_stdin(cluster, input)?;
    }
    let job = submission.submit(cluster)?;
    let followed = cluster.block_on(async {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(|kind| async move { signal(kind).ok()?.recv().await });
        let streams = async {
            tokio::try_join!(
                follow(cluster, &job, StreamName::Stdout, std::io::stdout()),
                follow(cluster, &job, StreamName::Stderr, std::io::stderr())
            )
        };
        tokio::select! {
            followed = streams => return followed.map(drop),
            Some(()) = interrupt => {}
            Some(()) = terminate => {}
            Some(()) = hangup => {}
        }
        refuse("the job is cancelled")
    });
    if followed.is_err() {
        cluster.call(calls::cancel_job(&job.job))?;
    }
    followed?;
    let Some(row) = wait(cluster, &job)?.pop() else { return Ok(0) };
    // The step has reported a failure of its own tasks.
    if row.state != State::Failed || row.exit.0 == 125 {
        note(&format!(
            "srun: error: job {} ended as {} {}",
            row.id(),
            row.state.words().1,
            row.because.unwrap_or_default()
        ));
    }
    Ok(row.exit.0.max(1))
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
