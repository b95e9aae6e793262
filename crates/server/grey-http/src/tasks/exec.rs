//! Programs inside of running tasks, and connections to their ports and channels.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, Path, Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use grey_api::{ErrorCode, ExecEnd, ExecFrame, ExecFrames, ExecRequest, Problem};
use grey_core::{Ability, Command, ExecEvent, RecordExec, TaskId, limits};
use grey_node::spawn::spawn_future;
use grey_server::audit::on_same_behalf;
use grey_server::auth::Principal;
use grey_server::node::Node;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;

use super::entering::{Link, PIECES_WAITING, open};
use crate::open_stream::Session;
use crate::reply::{Refusal, typed, value};

/// How long the client may take to name the program.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const WORKER_GONE: &str = "the program's exit status is unknown: the connection to its worker broke";
const MEDIA_TYPE: &str = "application/octet-stream";

fn invalid(detail: impl ToString) -> Refusal {
    let problem = Problem::new(ErrorCode::InvalidRequest, detail.to_string());
    Refusal(problem.hint("docs/reference/api.md describes the frames of this request"))
}

fn check(request: &ExecRequest) -> Result<(), Refusal> {
    let size = request.command.iter().map(String::len).sum::<usize>();
    if request.command.first().is_none_or(String::is_empty) {
        return Err(invalid("the command names no program"));
    }
    if size > limits::COMMAND_BYTES || request.command.len() > limits::COMMAND_WORDS {
        let detail = format!(
            "the command is longer than {} bytes or {} words",
            limits::COMMAND_BYTES,
            limits::COMMAND_WORDS
        );
        return Err(Refusal(Problem::new(ErrorCode::OutOfBounds, detail).field("command")));
    }
    let kind = request.terminal.as_ref().map_or("", |terminal| terminal.kind.as_str());
    if kind.len() > limits::NAME_BYTES
        || request.command.iter().any(|word| word.contains('\0'))
        || kind.contains('\0')
    {
        return Err(invalid("the command has a NUL character, or the terminal's kind is too long"));
    }
    Ok(())
}

/// `POST /v1/tasks/{id}/exec`.
pub(crate) async fn exec(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let session = Session::open(&node, principal.clone()).await?;
    let mut body = request.into_body().into_data_stream();
    let mut frames = ExecFrames::default();
    let asked = async {
        loop {
            match frames.next_frame().map_err(invalid)? {
                Some(frame @ (ExecFrame::Request(_) | ExecFrame::Connect(_) | ExecFrame::Channel)) => {
                    return Ok(frame);
                }
                Some(_) => {
                    return Err(invalid("the first frame must name the program, the port or the channel"));
                }
                None => {}
            }
            match body.next().await {
                Some(Ok(piece)) => frames.push(&piece),
                Some(Err(_)) | None => return Err(invalid("the request does not name a program")),
            }
        }
    };
    let late = |_| invalid(format!("no program was named within {} s", REQUEST_TIMEOUT.as_secs()));
    let asked = tokio::time::timeout(REQUEST_TIMEOUT, asked).await.map_err(late)??;
    let (program, ability) = match &asked {
        ExecFrame::Request(request) => {
            check(request)?;
            (request.command.first().cloned().unwrap_or_default(), Ability::Exec)
        }
        ExecFrame::Connect(port @ 1..) => (format!("(connection to port {port})"), Ability::Port),
        ExecFrame::Channel => (String::new(), Ability::Channel),
        _ => return Err(invalid("the port is 0; write 1 to 65535")),
    };
    let (record, link) = open(&node, &principal, id, ability, program).await?;
    let begin = [asked.encode(), frames.into_rest()];
    for piece in begin.into_iter().filter(|piece| !piece.is_empty()) {
        link.input.send(piece).await.map_err(|_| invalid("the task has ended"))?;
    }
    let (answers, response) = channel::<Result<Bytes, core::convert::Infallible>>(PIECES_WAITING);
    let open = node.monitoring.activity.enter();
    spawn_future(on_same_behalf(async move {
        let exit_code = carry(body, link, &answers, session).await;
        let event =
            if ability == Ability::Channel { ExecEvent::ChannelClosed } else { ExecEvent::Ended(exit_code) };
        let record = RecordExec { event, ..record };
        if let Err(problem) = node.live.control.propose(Command::RecordExec(record)).await {
            tracing::warn!(task = %id, reason = problem.detail, "the exit of a program inside a task was not recorded");
        }
        drop(open);
    }));
    Ok(typed(MEDIA_TYPE, Body::from_stream(ReceiverStream::new(response))))
}

/// Carries the streams until the program ends, the user disconnects, or the token becomes invalid. Returns the exit code.
async fn carry(
    mut body: axum::body::BodyDataStream,
    mut link: Link,
    answers: &Sender<Result<Bytes, core::convert::Infallible>>,
    session: Session,
) -> Option<u8> {
    let input = link.input;
    // Resolves to whether the body broke. The program must not take a part of its input for all of it.
    let fed = async move {
        while let Some(piece) = body.next().await {
            let Ok(piece) = piece else { return true };
            if input.send(piece).await.is_err() {
                return false;
            }
        }
        // The program reads the end of its input, and may go on.
        drop(input.send(ExecFrame::EndOfInput.encode()).await);
        input.closed().await;
        false
    };
    let (mut fed, mut over) = (core::pin::pin!(fed), core::pin::pin!(session.over()));
    let (mut frames, mut exit_code, mut has_input) = (ExecFrames::default(), None, true);
    loop {
        tokio::select! {
            piece = link.output.recv() => {
                let Some(piece) = piece else {
                    if exit_code.is_none() && frames.into_rest().is_empty() {
                        let end = ExecEnd { exit_code: 125, problem: Some(WORKER_GONE.to_owned()) };
                        drop(answers.send(Ok(ExecFrame::End(end).encode())).await);
                    }
                    return exit_code;
                };
                frames.push(&piece);
                while let Ok(Some(frame)) = frames.next_frame() {
                    if let ExecFrame::End(end) = frame {
                        exit_code = Some(end.exit_code);
                    }
                }
                if answers.send(Ok(piece)).await.is_err() {
                    return exit_code;
                }
            }
            is_broken = &mut fed, if has_input => match is_broken {
                true => return exit_code,
                false => has_input = false,
            },
            problem = &mut over => {
                let end = ExecEnd { exit_code: 125, problem: Some(problem.detail) };
                drop(answers.try_send(Ok(ExecFrame::End(end).encode())));
                return None;
            }
            () = answers.closed() => return None,
        }
    }
}
