//! This terminal, for `salloc` and `srun --pty`.

use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use grey_api::Client;
use grey_client::error::Error;
use grey_client::inside::inspection::{inspect, once_running};
use grey_client::inside::stream::PIECE_BYTES;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter};
use grey_slurm::SlurmError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::exec::terminal;
use super::terminal::{Keyboard, Parting, RemoteTerminal, converse};
use crate::cli::output::{Format, Output};

const CONCURRENT_REQUESTS: usize = 8;
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

pub struct SlurmTerminal;

pub fn for_slurm(error: Error) -> SlurmError {
    SlurmError::Refused([error.message].into_iter().chain(error.hint).collect::<Vec<_>>().join("\n"))
}

async fn follow_job(client: &Client, tasks: &[String]) -> Result<(), Error> {
    let Some((first, others)) = tasks.split_first() else { return Ok(()) };
    let (output, mut keyboard) = (&Output::new(Format::Table, true), Keyboard::default());
    // A step may want a terminal on any node, and a sandbox has none until it is entered with one.
    let entered = stream::iter(others).map(|task| {
        once_running(client, task, async move |_| {
            inspect(client, task, &[], Some(terminal()), async |_| Ok(()), output).await
        })
    });
    entered.buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
    let mut attempt = None;
    loop {
        let (remote, status) = RemoteTerminal::connect(client, first).await?;
        if *attempt.get_or_insert(status.attempt) != status.attempt {
            return Err(Error::failed("the job was preempted or requeued, which has ended its session"));
        }
        match remote.converse(&mut keyboard, output).await? {
            Parting::Exited => return Ok(()),
            Parting::Left(reason) => return Err(Error::failed(reason)),
            Parting::Lost => {
                output.notify(NoticeKind::Failure, "the terminal is disconnected; Ctrl-C cancels the job")
            }
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

async fn follow_step(socket: UnixStream) -> Result<(), Error> {
    let socket = socket.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(socket));
    let (mut screen, mut keys) = socket.map_err(|error| Error::io("use", "a socket", &error))?.into_split();
    let receive = async || {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        (screen.read_buf(&mut piece).await.ok()? > 0).then(|| piece.freeze())
    };
    let send = async |frame: Bytes| drop(keys.write_all(&frame).await);
    // The status of the task tells how it has ended.
    converse(receive, send, &mut Keyboard::default(), &Output::new(Format::Table, true)).await.map(drop)
}

impl grey_slurm::Terminal for SlurmTerminal {
    fn follow_job<'a>(
        &self,
        client: &'a Client,
        tasks: &'a [String],
    ) -> LocalBoxFuture<'a, Result<(), SlurmError>> {
        follow_job(client, tasks).map_err(for_slurm).boxed_local()
    }

    fn follow_step(&self, socket: UnixStream) -> Result<(), SlurmError> {
        block_on(follow_step(socket)).map_err(for_slurm)
    }
}
