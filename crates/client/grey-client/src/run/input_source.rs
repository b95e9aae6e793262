//! The standard input of `grey run`, of which it consumes only what its task has read. A loop such as
//! `while read x; do grey run ...; done` needs the rest.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};

use crate::system::{Peekable, StandardInput, read_at};

/// The most data that is sent beyond what the task has read.
const WINDOW_BYTES: usize = 1 << 20;
/// The most data of a pipe that is kept for a further attempt.
const MAX_KEPT_BYTES: usize = 64 << 20;

pub enum Offer {
    Nothing,
    /// There may be data, which only `--stdin` can send.
    Opaque,
    Data(InputSource),
}

impl Offer {
    pub fn here() -> io::Result<Offer> {
        let origin = match StandardInput::here()? {
            StandardInput::Nothing => return Ok(Offer::Nothing),
            StandardInput::Opaque => return Ok(Offer::Opaque),
            StandardInput::File(mut file) => Origin::File { start: file.stream_position()?, file },
            StandardInput::Stream(stream) => Origin::Stream { stream, kept: Some(Vec::new()) },
        };
        let source = InputSource { origin, consumed_bytes: 0 };
        Ok(match source.next(0, 1) {
            // `nohup` leaves a descriptor that cannot be read.
            Ok(Next::End) | Err(_) => Offer::Nothing,
            Ok(_) => Offer::Data(source),
        })
    }
}

enum Origin {
    File {
        file: File,
        start: u64,
    },
    Stream {
        stream: Peekable,
        /// The consumed data, unless it is too much.
        kept: Option<Vec<u8>>,
    },
}

/// The input at an offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Data(Vec<u8>),
    End,
    /// It was consumed for an earlier attempt, and not kept.
    Lost,
    /// The writer has not written it yet.
    Unwritten,
    /// It shows only after the task has read more of what it has got.
    Hidden,
}

pub struct InputSource {
    origin: Origin,
    consumed_bytes: u64,
}

impl InputSource {
    pub(super) fn at(&self, offset: u64) -> io::Result<Next> {
        self.next(offset, WINDOW_BYTES)
    }

    fn next(&self, offset: u64, max_bytes: usize) -> io::Result<Next> {
        match &self.origin {
            Origin::File { file, start } => {
                let mut bytes = vec![0; max_bytes];
                let count = read_at(file, &mut bytes, start.saturating_add(offset))?;
                bytes.truncate(count);
                Ok(if count == 0 { Next::End } else { Next::Data(bytes) })
            }
            Origin::Stream { kept, .. } if offset < self.consumed_bytes => {
                let rest = kept.as_ref().and_then(|kept| kept.get(usize::try_from(offset).ok()?..));
                Ok(rest.map_or(Next::Lost, |rest| Next::Data(rest.get(..max_bytes).unwrap_or(rest).to_vec())))
            }
            Origin::Stream { stream, .. } => {
                let sent_bytes = usize::try_from(offset - self.consumed_bytes).unwrap_or(usize::MAX);
                // Each look copies these bytes again.
                if sent_bytes > WINDOW_BYTES / 2 {
                    return Ok(Next::Hidden);
                }
                match stream.peek(max_bytes) {
                    Ok(mut bytes) if bytes.len() > sent_bytes => Ok(Next::Data(bytes.split_off(sent_bytes))),
                    Ok(bytes) if bytes.is_empty() => Ok(Next::End),
                    Ok(_) => Ok(Next::Hidden),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Next::Unwritten),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// Waits until the writer has written more, or has ended the input.
    pub(super) async fn until_written(&self) -> io::Result<()> {
        match &self.origin {
            Origin::File { .. } => Ok(()),
            Origin::Stream { stream, .. } => stream.until_readable().await,
        }
    }

    /// Consumes the input up to an offset, as far as it is written.
    pub fn consume(&mut self, read_bytes: u64) -> io::Result<()> {
        if read_bytes <= self.consumed_bytes {
            return Ok(());
        }
        match &mut self.origin {
            Origin::File { file, start } => {
                file.seek(SeekFrom::Start(start.saturating_add(read_bytes)))?;
                self.consumed_bytes = read_bytes;
            }
            Origin::Stream { stream, kept } => {
                if self.consumed_bytes == 0 {
                    stream.widen(WINDOW_BYTES);
                }
                let bytes = stream.take(read_bytes - self.consumed_bytes)?;
                self.consumed_bytes += bytes.len() as u64;
                kept.take_if(|kept| kept.len() + bytes.len() > MAX_KEPT_BYTES);
                if let Some(kept) = kept {
                    kept.extend(bytes);
                }
            }
        }
        Ok(())
    }
}
