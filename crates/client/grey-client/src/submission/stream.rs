//! Submits a file with one task per line, while it is read.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use grey_api::{Client, StreamEnd, StreamedJob, TaskStream, TaskStreamError};
use tokio::sync::mpsc;

use crate::Reporter;
use crate::connection::routes::tenant_name;
use crate::connection::submit::warn_of;
use crate::error::Error;
use crate::files::reading::{as_utf8, invalid};
use crate::random::fresh_key;
use crate::system::interrupts;

const PIECE_BYTES: usize = 256 * 1024;
/// The most bytes of a line that is checked before it is sent. The server refuses longer ones.
const MAX_LINE_BYTES: u64 = 1024 * 1024;
/// A line that is no task.
const REFUSED_LINE: &[u8] = b"null\n";
/// Maximum number of pieces in the queue.
const PIECES_WAITING: usize = 4;

/// The most wrong lines that an error lists.
const MAX_SHOWN_PROBLEMS: usize = 50;

/// Whether a file has one task per line, according to its name.
pub fn is_one(file: &Path) -> bool {
    let extension = file.extension().map(|extension| extension.to_ascii_lowercase());
    extension.is_some_and(|extension| extension == "ndjson" || extension == "jsonl")
}

/// The lines of a reader in the form of the HTTP API.
struct Lines {
    reader: BufReader<Box<dyn Read + Send>>,
    number: u64,
    /// Whether the last read line goes on, because it is longer than `MAX_LINE_BYTES`.
    goes_on: bool,
    /// The last line, and its other form if it has one: many lines of a stream are equal.
    last: (Vec<u8>, Option<Vec<u8>>),
}

impl Lines {
    fn new(reader: impl Read + Send + 'static) -> std::io::Result<Lines> {
        let reader = BufReader::with_capacity(PIECE_BYTES, as_utf8(reader)?);
        Ok(Lines { reader, number: 0, goes_on: false, last: Default::default() })
    }

    /// The next line, or `None` at the end. The server refuses a long line, which comes in several parts.
    ///
    /// # Errors
    /// Also the problems of the line, as invalid data. The next call continues after it.
    fn next(&mut self) -> std::io::Result<Option<&[u8]>> {
        let mut line = Vec::new();
        self.reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Ok(None);
        }
        let was_begun = core::mem::replace(&mut self.goes_on, line.len() as u64 == MAX_LINE_BYTES);
        self.number += u64::from(!was_begun);
        if was_begun || self.goes_on {
            self.last = (line, None);
        } else if self.last.0 != line {
            let text = core::str::from_utf8(&line).map_err(|_| invalid("it is not UTF-8 text"))?;
            let translated = grey_taskfile::translated(text.trim()).map_err(invalid)?;
            self.last = (line, translated.map(|line| (line + "\n").into_bytes()));
        }
        Ok(Some(self.last.1.as_ref().unwrap_or(&self.last.0)))
    }

    /// Whether the next line is there already, so that reading it does not wait.
    fn has_next(&self) -> bool {
        self.reader.buffer().contains(&b'\n')
    }
}

/// The number of a wrong line, and its problems.
type WrongLine = Arc<OnceLock<(u64, String)>>;

/// Reads on a separate thread, because a pipe may be slow and answers arrive meanwhile.
///
/// `REFUSED_LINE` replaces a wrong line, and ends the stream. So the server accepts the jobs before it, and refuses
/// the line in its turn.
fn pieces(reader: impl Read + Send + 'static, wrong: WrongLine) -> mpsc::Receiver<std::io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(PIECES_WAITING);
    std::thread::spawn(move || {
        let read = || {
            let (mut lines, mut piece) = (Lines::new(reader)?, Vec::with_capacity(PIECE_BYTES));
            loop {
                let has_ended = match lines.next() {
                    Ok(Some(line)) => {
                        piece.extend_from_slice(line);
                        false
                    }
                    Ok(None) => true,
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                        piece.extend_from_slice(REFUSED_LINE);
                        // Nobody else sets it.
                        drop(wrong.set((lines.number, error.to_string())));
                        true
                    }
                    Err(error) => return Err(error),
                };
                if !has_ended && lines.has_next() && piece.len() < PIECE_BYTES {
                    continue;
                }
                for part in piece.chunks(PIECE_BYTES) {
                    if sender.blocking_send(Ok(Bytes::copy_from_slice(part))).is_err() {
                        return Ok(());
                    }
                }
                piece.clear();
                if has_ended {
                    return Ok(());
                }
            }
        };
        // A closed channel means that the stream has ended for another reason.
        if let Err(error) = read() {
            drop(sender.blocking_send(Err(error)));
        }
    });
    receiver
}

pub fn open(file: &Path) -> Result<Box<dyn Read + Send>, Error> {
    let opened = File::open(file).map_err(|error| Error::io("read", file.display(), &error))?;
    Ok(Box::new(opened))
}

/// Checks every line without sending it, and returns the number of tasks. `file` is its name in errors.
///
/// # Errors
/// The problems of all lines.
pub fn check(lines: Box<dyn Read + Send>, file: &Path) -> Result<u64, Error> {
    let unreadable = |error: std::io::Error| Error::io("read", file.display(), &error);
    let mut lines = Lines::new(lines).map_err(unreadable)?;
    let (mut tasks, mut problems, mut more) = (0, Vec::new(), 0u64);
    loop {
        let problem = match lines.next() {
            Ok(None) => break,
            Ok(Some(line)) if line.iter().all(u8::is_ascii_whitespace) => continue,
            Ok(Some(line)) => match grey_taskfile::check_line(line) {
                Ok(count) => {
                    tasks += u64::from(count);
                    continue;
                }
                Err(message) => format!("line {}: {message}", lines.number),
            },
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                format!("line {}: {error}", lines.number)
            }
            Err(error) => return Err(unreadable(error)),
        };
        if problems.len() < MAX_SHOWN_PROBLEMS { problems.push(problem) } else { more += 1 }
    }
    if more > 0 {
        problems.push(format!("and {more} more problem(s)"));
    }
    match problems.as_slice() {
        [] if tasks == 0 => Err(Error::usage(format!("{} has no tasks", file.display()))),
        [] => Ok(tasks),
        _ => Err(Error::usage(format!("{}:\n  {}", file.display(), problems.join("\n  ")))),
    }
}

/// The settings that all jobs of a stream share.
pub struct StreamSettings<'a> {
    /// The name of the stream in errors.
    pub file: &'a Path,
    pub tenant: Option<String>,
    pub key: Option<String>,
    /// Whether the caller waits for the jobs, so that a task that can never start is refused.
    pub waits: bool,
}

/// Submits every line, and passes each job on once it is durable. Returns the jobs, or `None` after an interrupt.
pub async fn send(
    lines: Box<dyn Read + Send>,
    client: &Client,
    settings: StreamSettings<'_>,
    reporter: &dyn Reporter,
    mut pass_on: impl FnMut(&StreamedJob) -> Result<(), Error>,
) -> Result<Option<Vec<String>>, Error> {
    let StreamSettings { file, tenant, key, waits } = settings;
    let wrong = WrongLine::default();
    let pieces = pieces(lines, wrong.clone());
    tenant.as_deref().map(tenant_name).transpose()?;
    let key = key.map_or_else(fresh_key, Ok)?;
    let mut stream =
        TaskStream::for_tenant(client, tenant.as_deref(), &key, pieces).refuse_unplaceable(waits);
    let (mut jobs, mut duplicates) = (Vec::new(), 0u64);
    let mut interrupts = interrupts()?;
    loop {
        let next = tokio::select! {
            next = stream.next() => next,
            _ = interrupts.recv() => {
                if let Some(last) = jobs.last() {
                    reporter.note(&format!("{last} and the jobs before it continue; {}", accepted(stream.so_far(), &key)));
                }
                return Ok(None);
            }
        };
        let job = match next {
            Ok(Some(job)) => job,
            Ok(None) => break,
            Err(error) => {
                reporter.progress("");
                return Err(cut_short(error, file, &key, stream.so_far(), wrong.get()));
            }
        };
        pass_on(&job)?;
        warn_of(&job.notes, reporter);
        duplicates += u64::from(job.duplicate);
        reporter.progress(&format!("{} line(s) accepted", job.last_line));
        jobs.push(job.job);
    }
    reporter.progress("");
    let StreamEnd { lines, tasks, .. } = stream.so_far();
    reporter.note(&format!("{lines} line(s) became {} job(s) of {tasks} task(s)", jobs.len()));
    if duplicates > 0 {
        reporter.note(&format!("{duplicates} of them were already submitted with this key"));
    }
    Ok(Some(jobs))
}

fn accepted(StreamEnd { lines, jobs, .. }: &StreamEnd, key: &str) -> String {
    format!(
        "the cluster accepted {jobs} job(s) of the first {lines} line(s); to continue without duplicates, \
         send all lines again with `--key {key}`"
    )
}

/// The error of an interrupted stream, with a hint how to continue. Accepted jobs stay.
fn cut_short(
    error: TaskStreamError,
    file: &Path,
    key: &str,
    so_far: &StreamEnd,
    wrong: Option<&(u64, String)>,
) -> Error {
    let mut told = match error {
        TaskStreamError::Input(error) => Error::io("read", file.display(), &error),
        TaskStreamError::Client(error) => error.into(),
    };
    if let Some((number, message)) = wrong
        && told.refusal.as_ref().is_some_and(|problem| problem.line == Some(*number))
    {
        told.message = format!("{}: line {number}: {message}", file.display());
        told.hint = None;
    }
    if so_far.jobs == 0 {
        return told;
    }
    let accepted = accepted(so_far, key);
    let hint = told.hint.as_ref().map_or_else(|| accepted.clone(), |hint| format!("{hint}; {accepted}"));
    told.hint(hint)
}
