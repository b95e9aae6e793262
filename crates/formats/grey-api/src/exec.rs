//! The streams of a program inside of a running task, as bytes in both directions. They consist of frames: a letter for
//! the kind, the length as 4 bytes, the highest first, and the content.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The most bytes of a frame's content.
pub const EXEC_FRAME_BYTES: usize = 1024 * 1024;
const HEADER_BYTES: usize = 5;

/// A program to start inside of a running task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExecRequest {
    /// Program and arguments.
    pub command: Vec<String>,
    /// Its terminal; pipes without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terminal: Option<ExecTerminal>,
}

/// The terminal of a program.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExecTerminal {
    /// Characters in a line.
    pub columns: u16,
    /// Lines.
    pub rows: u16,
    /// The value of `TERM`.
    #[serde(default)]
    pub kind: String,
}

/// How a program ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExecEnd {
    /// Its exit code, as shells have it. 125 means that it did not run, or not to its end.
    pub exit_code: u8,
    /// The reason, if it did not run to its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A part of the streams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecFrame {
    /// The first frame of the client.
    Request(ExecRequest),
    /// The first frame of a client that connects to this port of the task instead. An empty [`ExecFrame::Stdout`] says
    /// that the task has accepted, and the connection's bytes are input and standard output.
    Connect(u16),
    /// The first frame of a client that connects to the task's channel instead. The connection's bytes are input and
    /// standard output.
    Channel,
    /// Standard input.
    Input(Bytes),
    /// The end of standard input.
    EndOfInput,
    /// A new size of the terminal.
    Resize(ExecTerminal),
    /// Standard output, or what the terminal shows.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
    /// The last frame.
    End(ExecEnd),
}

/// Why bytes are no frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the frame of kind {kind} with {length} bytes is invalid; the limit is {EXEC_FRAME_BYTES} bytes")]
pub struct ExecFrameError {
    kind: u8,
    length: usize,
}

impl ExecFrame {
    /// The bytes of the frame.
    pub fn encode(&self) -> Bytes {
        let document = |value: Result<Vec<u8>, serde_json::Error>| Bytes::from(value.unwrap_or_default());
        let (kind, content) = match self {
            ExecFrame::Request(request) => (b'r', document(serde_json::to_vec(request))),
            ExecFrame::Connect(port) => (b'c', document(serde_json::to_vec(port))),
            ExecFrame::Channel => (b'h', Bytes::new()),
            ExecFrame::Input(data) => (b'i', data.clone()),
            ExecFrame::EndOfInput => (b'z', Bytes::new()),
            ExecFrame::Resize(size) => (b's', document(serde_json::to_vec(size))),
            ExecFrame::Stdout(data) => (b'o', data.clone()),
            ExecFrame::Stderr(data) => (b'e', data.clone()),
            ExecFrame::End(end) => (b'x', document(serde_json::to_vec(end))),
        };
        let mut bytes = BytesMut::with_capacity(content.len().saturating_add(HEADER_BYTES));
        bytes.put_u8(kind);
        bytes.put_u32(u32::try_from(content.len()).unwrap_or(u32::MAX));
        bytes.put(content);
        bytes.freeze()
    }

    fn decode(kind: u8, content: Bytes) -> Option<ExecFrame> {
        Some(match kind {
            b'r' => ExecFrame::Request(serde_json::from_slice(&content).ok()?),
            b'c' => ExecFrame::Connect(serde_json::from_slice(&content).ok()?),
            b'h' => ExecFrame::Channel,
            b'i' => ExecFrame::Input(content),
            b'z' => ExecFrame::EndOfInput,
            b's' => ExecFrame::Resize(serde_json::from_slice(&content).ok()?),
            b'o' => ExecFrame::Stdout(content),
            b'e' => ExecFrame::Stderr(content),
            b'x' => ExecFrame::End(serde_json::from_slice(&content).ok()?),
            _ => return None,
        })
    }
}

/// Reads frames from pieces of any length.
#[derive(Debug, Default)]
pub struct ExecFrames(BytesMut);

impl ExecFrames {
    /// Adds received bytes.
    pub fn push(&mut self, piece: &[u8]) {
        self.0.extend_from_slice(piece);
    }

    /// The bytes behind the last frame.
    pub fn into_rest(self) -> Bytes {
        self.0.freeze()
    }

    /// The next complete frame.
    ///
    /// # Errors
    /// When the bytes are no frame, or one that is too long.
    pub fn next_frame(&mut self) -> Result<Option<ExecFrame>, ExecFrameError> {
        let Some([kind, length @ ..]) = self.0.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let (kind, length) = (*kind, usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX));
        if length > EXEC_FRAME_BYTES {
            return Err(ExecFrameError { kind, length });
        }
        let end = length.saturating_add(HEADER_BYTES);
        if self.0.len() < end {
            return Ok(None);
        }
        let frame = self.0.split_to(end).freeze();
        ExecFrame::decode(kind, frame.slice(HEADER_BYTES..)).map(Some).ok_or(ExecFrameError { kind, length })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn frames_are_read_from_pieces_of_any_length() {
        let terminal = ExecTerminal { columns: 80, rows: 24, kind: "xterm".to_owned() };
        let frames = [
            ExecFrame::Request(ExecRequest {
                command: vec!["sh".to_owned()],
                terminal: Some(terminal.clone()),
            }),
            ExecFrame::Input("typed".into()),
            ExecFrame::Resize(terminal),
            ExecFrame::Channel,
            ExecFrame::EndOfInput,
            ExecFrame::Stdout("out".into()),
            ExecFrame::Stderr(Bytes::new()),
            ExecFrame::End(ExecEnd { exit_code: 3, problem: None }),
        ];
        assert_eq!(frames[1].encode(), &b"i\0\0\0\x05typed"[..]);
        let bytes: Vec<u8> = frames.iter().flat_map(|frame| frame.encode()).collect();
        for length in [1, 7, bytes.len()] {
            let (mut reader, mut found) = (ExecFrames::default(), Vec::new());
            for piece in bytes.chunks(length) {
                reader.push(piece);
                while let Some(frame) = reader.next_frame().unwrap() {
                    found.push(frame);
                }
            }
            assert_eq!(found, frames);
        }
        for wrong in [&b"?\0\0\0\0"[..], b"i\xff\0\0\0", b"x\0\0\0\x01{"] {
            let mut reader = ExecFrames::default();
            reader.push(wrong);
            assert!(reader.next_frame().is_err(), "{wrong:?}");
        }
    }
}
