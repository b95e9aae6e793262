//! Programs that users start inside of running attempts, and their connections to the attempts' ports and channels.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use grey_api::{ExecEnd, ExecFrame, ExecFrames, ExecRequest};
use grey_core::AttemptId;
use grey_exec::{ExecNews, ExecOrder, ExecReports, ExecStreams, ProcessExecutor, TerminalSize, resize};
use grey_node::attempts::{MARK_PORT, NOT_MARKED};
use tokio::io::unix::AsyncFd;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc::{Receiver, Sender};

/// The most bytes of output in a frame.
const PIECE_BYTES: usize = 32 * 1024;
/// The time in which a guard kills a program whose user has disconnected.
pub(crate) const KILL_TIME: Duration = Duration::from_secs(2);
/// The silence after which the output of an ended program is complete, although another process still has its streams.
const LAST_OUTPUT_SILENCE: Duration = Duration::from_millis(250);
/// The character by which a terminal ends its input.
const END_OF_TRANSMISSION: u8 = 4;
const USER_GONE: &str = "the user has disconnected";

fn failed(problem: impl ToString) -> ExecEnd {
    ExecEnd { exit_code: 125, problem: Some(problem.to_string()) }
}

/// Runs the program that the first frame of `input` names, and sends its output and its end. It ends when `output` is
/// closed or `disconnected` resolves.
pub(crate) async fn attend(
    executor: Arc<ProcessExecutor>,
    attempt: AttemptId,
    input: Receiver<Bytes>,
    output: Sender<Bytes>,
    disconnected: impl Future<Output = ()>,
) {
    let end = run(&executor, attempt, input, &output, disconnected).await.unwrap_or_else(failed);
    // The user may be gone.
    drop(output.send(ExecFrame::End(end).encode()).await);
}

async fn run(
    executor: &ProcessExecutor,
    attempt: AttemptId,
    mut input: Receiver<Bytes>,
    output: &Sender<Bytes>,
    disconnected: impl Future<Output = ()>,
) -> io::Result<ExecEnd> {
    let mut frames = ExecFrames::default();
    let request = loop {
        match frames.next_frame().map_err(io::Error::other)? {
            Some(ExecFrame::Request(request)) => break request,
            Some(ExecFrame::Connect(MARK_PORT)) => {
                let exit_code = if executor.mark_entered(attempt)? { 0 } else { NOT_MARKED };
                return Ok(ExecEnd { exit_code, problem: None });
            }
            Some(ExecFrame::Channel) => {
                return tokio::select! {
                    end = carry_channel(executor, attempt, (frames, input), output) => end,
                    () = output.closed() => Ok(failed(USER_GONE)),
                    () = disconnected => Ok(failed(USER_GONE)),
                };
            }
            Some(ExecFrame::Connect(port)) => {
                return tokio::select! {
                    end = forward(executor, attempt, port, (frames, input), output) => end,
                    () = output.closed() => Ok(failed(USER_GONE)),
                    () = disconnected => Ok(failed(USER_GONE)),
                };
            }
            Some(_) => return Ok(failed("the first frame must name the program")),
            None => {}
        }
        match input.recv().await {
            Some(piece) => frames.push(&piece),
            None => return Ok(failed(USER_GONE)),
        }
    };
    let has_terminal = request.terminal.is_some();
    let ExecStreams { stdin, stdout, stderr, reports } = executor.exec(attempt, &order(request))?;
    let reports = registered(reports)?;
    match next(&reports).await {
        ExecNews::Started => {}
        ExecNews::NotStarted(exit_code, problem) => return Ok(ExecEnd { exit_code, problem: Some(problem) }),
        ExecNews::Ended(exit_code) => return Ok(ExecEnd { exit_code, problem: None }),
        ExecNews::Gone => return Ok(failed("the task does not run")),
    }
    let (stdin, stdout) = match reports.get_ref().terminal() {
        Some(terminal) => (terminal.try_clone()?, terminal),
        None => (stdin, stdout),
    };
    let moved = Moved::default();
    let errors = async {
        match stderr {
            Some(stderr) => carry(stderr, ExecFrame::Stderr, output, &moved).await,
            None => Ok(()),
        }
    };
    let carried = async { tokio::join!(carry(stdout, ExecFrame::Stdout, output, &moved), errors) };
    let (mut carried, mut fed) = (pin!(carried), pin!(feed(stdin, has_terminal, frames, input)));
    let (mut has_output, mut has_input) = (true, true);
    let mut disconnected = pin!(disconnected);
    let end = loop {
        tokio::select! {
            news = next(&reports) => break Some(match news {
                ExecNews::Ended(exit_code) => ExecEnd { exit_code, problem: None },
                _ => failed("the task has ended"),
            }),
            _ = &mut carried, if has_output => has_output = false,
            _ = &mut fed, if has_input => has_input = false,
            () = output.closed() => break None,
            () = &mut disconnected => break None,
        }
    };
    let Some(end) = end else {
        // This has the program killed. Its input stays open meanwhile, or it could act on a part of that.
        drop(reports);
        tokio::time::sleep(KILL_TIME).await;
        return Ok(failed(USER_GONE));
    };
    while has_output {
        let before = moved.bytes.load(Ordering::Relaxed);
        has_output = tokio::time::timeout(LAST_OUTPUT_SILENCE, &mut carried).await.is_err()
            && (moved.bytes.load(Ordering::Relaxed) != before || moved.sending.load(Ordering::Relaxed) > 0);
    }
    Ok(end)
}

/// Connects to a port of the task's loopback interface, by IPv4 and else by IPv6.
async fn connect(executor: &ProcessExecutor, attempt: AttemptId, port: u16) -> io::Result<TcpStream> {
    let reports = registered(executor.sockets(attempt)?)?;
    let sockets = loop {
        let mut ready = reports.readable().await?;
        match reports.get_ref().sockets() {
            Some(sockets) => break sockets,
            None => ready.clear_ready(),
        }
    };
    let mut first_error = None;
    for (socket, host) in
        sockets.into_iter().zip([IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()])
    {
        match TcpSocket::from_std_stream(socket.into()).connect(SocketAddr::new(host, port)).await {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => drop(first_error.get_or_insert(error)),
        }
    }
    Err(io::Error::other(match first_error {
        Some(error) => format!("nothing in the task accepts connections at localhost:{port}: {error}"),
        None => "the task does not run".to_owned(),
    }))
}

/// Carries a connection to a port of the task, until the task closes it.
async fn forward(
    executor: &ProcessExecutor,
    attempt: AttemptId,
    port: u16,
    (frames, input): (ExecFrames, Receiver<Bytes>),
    output: &Sender<Bytes>,
) -> io::Result<ExecEnd> {
    let socket = OwnedFd::from(connect(executor, attempt, port).await?.into_std()?);
    drop(output.send(ExecFrame::Stdout(Bytes::new()).encode()).await);
    let fed = async {
        // The task may answer although it has not read everything.
        drop(feed(socket.try_clone()?, false, frames, input).await);
        let _ = rustix::net::shutdown(&socket, rustix::net::Shutdown::Write);
        core::future::pending::<io::Result<()>>().await
    };
    let moved = Moved::default();
    tokio::select! {
        carried = carry(socket.try_clone()?, ExecFrame::Stdout, output, &moved) => carried?,
        fed = fed => fed?,
    }
    Ok(ExecEnd::default())
}

/// Carries a connection to the channel of the task, until the task closes it.
async fn carry_channel(
    executor: &ProcessExecutor,
    attempt: AttemptId,
    (frames, input): (ExecFrames, Receiver<Bytes>),
    output: &Sender<Bytes>,
) -> io::Result<ExecEnd> {
    let ((to_task, from_task), moved) = (executor.connect_to_channel(attempt)?, Moved::default());
    let mut carried = pin!(carry(from_task, ExecFrame::Stdout, output, &moved));
    tokio::select! {
        ended = &mut carried => ended?,
        // The task may answer although it has not read everything.
        _ = feed(to_task, false, frames, input) => carried.await?,
    }
    Ok(ExecEnd::default())
}

#[expect(deprecated, reason = "its replacement is unsafe, and these types own their descriptor")]
fn registered<T: AsRawFd>(owner: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::new(owner)
}

fn order(request: ExecRequest) -> ExecOrder {
    let terminal = request.terminal.map(|terminal| {
        let kind = if terminal.kind.is_empty() { "xterm".to_owned() } else { terminal.kind };
        (TerminalSize { columns: terminal.columns, rows: terminal.rows }, kind)
    });
    ExecOrder { command: request.command, terminal }
}

async fn next(reports: &AsyncFd<ExecReports>) -> ExecNews {
    loop {
        let Ok(mut ready) = reports.readable().await else { return ExecNews::Gone };
        match reports.get_ref().news() {
            Some(news) => return news,
            None => ready.clear_ready(),
        }
    }
}

/// The progress of a program's output.
#[derive(Default)]
struct Moved {
    bytes: AtomicU64,
    /// The number of streams whose output waits for the user.
    sending: AtomicU8,
}

/// Sends an output stream until its end.
async fn carry(
    stream: OwnedFd,
    frame: fn(Bytes) -> ExecFrame,
    output: &Sender<Bytes>,
    moved: &Moved,
) -> io::Result<()> {
    let stream = registered(stream)?;
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let mut ready = stream.readable().await?;
        let read = |inner: &AsyncFd<OwnedFd>| Ok(rustix::io::read(inner.get_ref(), &mut buffer[..])?);
        let length = match ready.try_io(read) {
            Ok(Ok(0)) => return Ok(()),
            Ok(Ok(length)) => length,
            // A terminal without programs reports an error instead of the end.
            Ok(Err(_)) => return Ok(()),
            Err(_) => continue,
        };
        let piece = Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default());
        moved.sending.fetch_add(1, Ordering::Relaxed);
        let sent = output.send(frame(piece).encode()).await;
        moved.sending.fetch_sub(1, Ordering::Relaxed);
        moved.bytes.fetch_add(length as u64, Ordering::Relaxed);
        if sent.is_err() {
            return Ok(());
        }
    }
}

/// Passes on the user's input until its end.
async fn feed(
    stdin: OwnedFd,
    has_terminal: bool,
    mut frames: ExecFrames,
    mut input: Receiver<Bytes>,
) -> io::Result<()> {
    let stdin = registered(stdin)?;
    loop {
        while let Some(frame) = frames.next_frame().map_err(io::Error::other)? {
            match frame {
                ExecFrame::Input(data) => write(&stdin, &data).await?,
                ExecFrame::EndOfInput if has_terminal => write(&stdin, &[END_OF_TRANSMISSION]).await?,
                ExecFrame::Resize(size) => {
                    resize(stdin.get_ref(), TerminalSize { columns: size.columns, rows: size.rows });
                }
                _ => return Ok(()),
            }
        }
        match input.recv().await {
            Some(piece) => frames.push(&piece),
            // The input broke off, so the program must not read its end.
            None => return core::future::pending().await,
        }
    }
}

async fn write(stdin: &AsyncFd<OwnedFd>, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let mut ready = stdin.writable().await?;
        match ready.try_io(|inner| Ok(rustix::io::write(inner.get_ref(), data)?)) {
            Ok(length) => data = data.get(length?..).unwrap_or_default(),
            Err(_) => continue,
        }
    }
    Ok(())
}
