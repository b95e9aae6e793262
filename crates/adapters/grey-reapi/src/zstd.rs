//! Blobs that travel compressed. They are stored plain, and no upload is unpacked beyond the size in its digest.

use axum::body::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use grey_request::memory::Account;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::status::{Result, of_problem};

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The flag of a frame whose window is its whole content.
const SINGLE_SEGMENT: u8 = 0x20;
const BLOCK_BYTES: u64 = 128 << 10;
/// The decoder cannot pause inside a block, so a step waits for the largest one with its header and checksum.
const STEP_BYTES: usize = BLOCK_BYTES as usize + 32;
/// The window of level 20. Build tools use 2 to 8 MiB.
const MAX_WINDOW_BYTES: u64 = 32 << 20;
/// The copies of a window: a ring that grows by doubling, and its content at the end of the frame.
const WINDOW_COPIES: usize = 3;
/// The compressor is slower than most networks. So it takes only small downloads, and at most 1 core of a server.
const MAX_COMPRESSED_DOWNLOAD_BYTES: u64 = 1 << 20;
static COMPRESSOR: Semaphore = Semaphore::const_new(1);

type Pieces = BoxStream<'static, Result<Vec<u8>>>;

/// The most bytes that a compressor makes of so many, even if it flushes often.
pub(crate) fn max_compressed_bytes(size_bytes: u64) -> u64 {
    size_bytes.saturating_mul(2).saturating_add(BLOCK_BYTES)
}

fn invalid(reason: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("the blob is not valid zstd data of the size in its digest: {reason}"))
}

struct Decoder {
    frame: FrameDecoder,
    input: Vec<u8>,
    /// The position of the next step in `input`.
    used: usize,
    is_input_complete: bool,
    left_bytes: u64,
    memory: Account,
}

impl Decoder {
    fn can_step(&self) -> bool {
        self.input.len().saturating_sub(self.used) >= if self.is_input_complete { 1 } else { STEP_BYTES }
    }

    /// Charges the window of the next frame. It needs none larger than the blob, whatever its header asks for.
    fn prepare_frame(&mut self) -> Result<()> {
        let needed_bytes = self.left_bytes.clamp(BLOCK_BYTES, 2 * MAX_WINDOW_BYTES).next_power_of_two();
        let mut window_bytes = needed_bytes;
        let header = self.input.get_mut(self.used..).filter(|header| header.starts_with(&MAGIC));
        if let Some([_, _, _, _, flags, window, ..]) = header
            && *flags & SINGLE_SEGMENT == 0
        {
            // An exponent above 10 in 5 bits, and eighths in 3 bits (RFC 8878, 3.1.1.1.2).
            *window = (*window).min(((needed_bytes.ilog2() - 10) << 3) as u8);
            window_bytes = (8 + u64::from(*window & 7)) << (7 + (*window >> 3));
        }
        let window_bytes = window_bytes.min(MAX_WINDOW_BYTES);
        self.frame = FrameDecoder::new();
        self.frame.set_max_window_size(window_bytes);
        self.memory.raise_to(WINDOW_COPIES * window_bytes as usize + 2 * self.input.len()).map_err(of_problem)
    }

    /// Unpacks about a block of content, if the input has that much.
    fn next(&mut self) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        while self.can_step() && content.len() < STEP_BYTES {
            if self.frame.is_finished() {
                self.prepare_frame()?;
            }
            let mut rest = self.input.get(self.used..).unwrap_or_default();
            let step = if self.frame.is_finished() {
                self.frame.reset(&mut rest)
            } else {
                self.frame.decode_blocks(&mut rest, BlockDecodingStrategy::UptoBlocks(1)).map(drop)
            };
            self.used = self.input.len() - rest.len();
            match step {
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => self.used += length as usize,
                other => other.map_err(invalid)?,
            }
            let added = self.frame.collect_to_writer(&mut content).map_err(invalid)?;
            self.left_bytes =
                self.left_bytes.checked_sub(added as u64).ok_or_else(|| invalid("it is longer"))?;
        }
        Ok(content)
    }
}

/// The content of compressed pieces, which must have exactly `size_bytes`.
pub(crate) fn decompressed(pieces: Pieces, size_bytes: u64, memory: &Account) -> Pieces {
    let decoder = Box::new(Decoder {
        frame: FrameDecoder::new(),
        input: Vec::new(),
        used: 0,
        is_input_complete: false,
        left_bytes: size_bytes,
        memory: memory.part(),
    });
    let content = stream::try_unfold((pieces, decoder), |(mut pieces, mut decoder)| async move {
        while !decoder.can_step() {
            if decoder.is_input_complete {
                let is_whole = decoder.left_bytes == 0 && decoder.frame.is_finished();
                return if is_whole { Ok(None) } else { Err(invalid("it is shorter")) };
            }
            decoder.used -= decoder.input.drain(..decoder.used.min(decoder.input.len())).len();
            match pieces.try_next().await? {
                Some(piece) => decoder.input.extend_from_slice(&piece),
                None => decoder.is_input_complete = true,
            }
        }
        let (content, decoder) =
            tokio::task::spawn_blocking(move || (decoder.next(), decoder)).await.map_err(invalid)?;
        Ok(Some((content?, (pieces, decoder))))
    });
    content.boxed()
}

/// A frame of raw blocks, with a window of 1 block.
fn raw_frame(content: &[u8]) -> Vec<u8> {
    let mut frame = Vec::from(MAGIC);
    frame.extend([0, 7 << 3]);
    for block in content.chunks(BLOCK_BYTES as usize) {
        let [header @ .., _] = ((block.len() as u32) << 3).to_le_bytes();
        frame.extend_from_slice(&header);
        frame.extend_from_slice(block);
    }
    // An empty block with the mark of the last one.
    frame.extend([1, 0, 0]);
    frame
}

/// The frame for a piece of a download. A blob can have any number of frames.
pub(crate) async fn frame(content: Bytes, download_bytes: u64) -> Result<Vec<u8>> {
    let Some(turn) =
        COMPRESSOR.try_acquire().ok().filter(|_| download_bytes <= MAX_COMPRESSED_DOWNLOAD_BYTES)
    else {
        return Ok(raw_frame(&content));
    };
    let frame = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        compress_to_vec(&content[..], CompressionLevel::Fastest)
    });
    frame.await.map_err(|error| Status::internal(error.to_string()))
}
