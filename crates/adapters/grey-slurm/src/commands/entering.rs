//! Reaches the runner of a job from outside, through a shell that enters its task.

use std::io::{ErrorKind, Read};
use std::time::Duration;

use grey_api::{ExecEnd, ExecFrame, ExecFrames, ExecRequest, calls};
use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::mpsc::{Sender, channel};

use crate::cluster::Cluster;
use crate::error::{Result, SlurmError, io, refuse};
use crate::inside::RUNNER_DIRECTORY;
use crate::inside::live_input::{DATA_PIPE, END_PIPE};

const INPUT_PIECE_BYTES: usize = 64 << 10;
/// The pause of a command in the background, which a read of its terminal would stop.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a line of the shell in a job. `input` gives its frames of input, and then `None`.
pub(super) async fn run(
    cluster: &Cluster,
    id: u64,
    line: String,
    mut input: impl AsyncFnMut() -> Option<Result<ExecFrame>>,
) -> Result<()> {
    let request = ExecRequest { command: vec!["/bin/sh".to_owned(), "-c".to_owned(), line], terminal: None };
    let (sender, pieces) = channel(1);
    // The channel is empty and open.
    drop(sender.try_send(Ok(ExecFrame::Request(request).encode())));
    let mut body = cluster.client.exchange(calls::exec_in_task(&format!("t{id}")), pieces).await?;
    let send = async {
        while let Some(frame) = input().await
            && sender.send(Ok(frame?.encode())).await.is_ok()
        {}
        std::future::pending().await
    };
    let receive = async {
        let (mut frames, mut said) = (ExecFrames::default(), "the job did not accept it".to_owned());
        while let Some(piece) = body.next().await? {
            frames.push(&piece);
            while let Some(frame) =
                frames.next_frame().map_err(|error| SlurmError::Refused(error.to_string()))?
            {
                match frame {
                    ExecFrame::End(ExecEnd { exit_code: 0, .. }) => return Ok(()),
                    ExecFrame::End(end) => said = end.problem.unwrap_or(said),
                    ExecFrame::Stderr(bytes) => said = String::from_utf8_lossy(&bytes).into_owned(),
                    _ => {}
                }
            }
        }
        refuse(said)
    };
    tokio::select! {
        failed = send => failed,
        ended = receive => ended,
    }
}

fn read_input(frames: &Sender<Result<ExecFrame>>) {
    let (mut stdin, mut piece) = (std::io::stdin(), vec![0; INPUT_PIECE_BYTES]);
    loop {
        if poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None).is_err()
            || rustix::termios::tcgetpgrp(&stdin).is_ok_and(|group| group != rustix::process::getpgrp())
        {
            std::thread::sleep(BACKGROUND_INTERVAL);
            continue;
        }
        let frame = match stdin.read(&mut piece) {
            Ok(0) => Ok(ExecFrame::EndOfInput),
            Ok(count) => Ok(ExecFrame::Input(piece[..count].to_vec().into())),
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => continue,
            Err(error) => Err(io("read", "standard input")(error)),
        };
        let is_last = !matches!(frame, Ok(ExecFrame::Input(_)));
        if frames.blocking_send(frame).is_err() || is_last {
            return;
        }
    }
}

/// Passes standard input to a running job. Entering marks the job's proof, so it begins only with the first input.
pub(super) async fn pass_input(cluster: &Cluster, id: u64) -> Result<()> {
    let (sender, mut frames) = channel(1);
    std::thread::Builder::new().spawn(move || read_input(&sender)).map_err(io("start", "a thread"))?;
    let mut first = frames.recv().await;
    let next = async || if first.is_some() { first.take() } else { frames.recv().await };
    let [data, end] = [DATA_PIPE, END_PIPE].map(|name| format!("\"$TMPDIR/{RUNNER_DIRECTORY}/{name}\""));
    run(cluster, id, format!("until [ -p {data} ]; do sleep 0.1; done; exec cat >{data}"), next).await?;
    run(cluster, id, format!(": >{end}"), async || None).await
}
