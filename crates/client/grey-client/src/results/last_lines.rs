//! Finds the last lines of a log without reading all of it.

use std::collections::VecDeque;

use bytes::Bytes;
use grey_api::{Call, Client, queries};

use crate::error::Error;

/// The bytes at the end of a log that are searched first, and the factor for each further search.
const FIRST_WINDOW_BYTES: u64 = 16 * 1024;
const GROWTH: u64 = 16;

/// The offset of the last `lines` lines. The log of a running attempt has no known size, so all of it is searched.
pub async fn start_of_last_lines(
    client: &Client,
    logs: Call<Bytes, queries::Logs>,
    size_bytes: Option<u64>,
    lines: u64,
) -> Result<u64, Error> {
    let mut window_bytes = FIRST_WINDOW_BYTES;
    loop {
        let start = size_bytes.unwrap_or(0).saturating_sub(window_bytes);
        let mut body = client.open(logs.clone().offset(start)).await?;
        let mut line_starts = VecDeque::new();
        let mut offset = start;
        let mut begins_line = start == 0;
        while let Some(piece) = body.next().await? {
            for part in piece.split_inclusive(|byte| *byte == b'\n') {
                line_starts.extend(begins_line.then_some(offset));
                if line_starts.len() as u64 > lines {
                    line_starts.pop_front();
                }
                offset += part.len() as u64;
                begins_line = part.ends_with(b"\n");
            }
        }
        if start == 0 || line_starts.len() as u64 == lines {
            return Ok(line_starts.pop_front().unwrap_or(offset));
        }
        window_bytes = window_bytes.saturating_mul(GROWTH);
    }
}

/// The last `lines` lines of a whole log.
pub fn last_lines(log: &[u8], lines: u64) -> &[u8] {
    let last =
        log.split_inclusive(|byte| *byte == b'\n').rev().take(usize::try_from(lines).unwrap_or(usize::MAX));
    log.split_at(log.len() - last.map(<[u8]>::len).sum::<usize>()).1
}
