//! The data on the channel of a task with `offered_input = "streamed"`. Numbers are little-endian.
//!
//! The worker sends a [`Progress`] at the start of each connection, and whenever the task has read more. The client
//! continues at `written_bytes`, with a [`Header`] before each piece.

/// How far an attempt has got in its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The bytes that the worker has put into the task's pipe.
    pub written_bytes: u64,
    /// Those of them that the task has taken out.
    pub read_bytes: u64,
}

impl Progress {
    /// Its encoded length.
    pub const BYTES: usize = 16;

    /// Its bytes on the channel.
    pub fn encode(self) -> [u8; Progress::BYTES] {
        (u128::from(self.read_bytes) << 64 | u128::from(self.written_bytes)).to_le_bytes()
    }

    /// Any bytes are valid.
    pub fn decode(bytes: [u8; Progress::BYTES]) -> Progress {
        let both = u128::from_le_bytes(bytes);
        Progress { written_bytes: both as u64, read_bytes: (both >> 64) as u64 }
    }
}

/// The things that a client says about its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// This many bytes follow.
    Piece(u32),
    /// The input has ended.
    End,
    /// The client cannot deliver the rest, so the task fails if it reads on.
    Lost,
}

impl Header {
    /// Its encoded length.
    pub const BYTES: usize = 4;

    /// Its bytes on the channel.
    pub fn encode(self) -> [u8; Header::BYTES] {
        match self {
            Header::Piece(length) => length.to_le_bytes(),
            Header::End => 0u32.to_le_bytes(),
            Header::Lost => u32::MAX.to_le_bytes(),
        }
    }

    /// Any bytes are valid.
    pub fn decode(bytes: [u8; Header::BYTES]) -> Header {
        match u32::from_le_bytes(bytes) {
            0 => Header::End,
            u32::MAX => Header::Lost,
            length => Header::Piece(length),
        }
    }
}
