//! Compares the output of a repeated attempt with the output that was already printed.

use grey_proof::{Digest, StreamDigest};

/// Maximum number of marks. With more, every second one is dropped, so that memory does not grow with the output.
const MAX_MARKS: usize = 1_024;

/// A repeated attempt wrote something else than what was printed.
#[derive(Debug, PartialEq, Eq)]
pub struct Differs;

/// The printed part of a stream, and the position in the stream of the current attempt.
#[derive(Default)]
pub struct Transcript {
    printed: StreamDigest,
    printed_bytes: u64,
    /// Lengths of the printed output with the digest up to there, in ascending order. The last one is the whole.
    marks: Vec<(u64, Digest)>,
    /// The comparison of a repeated attempt, until it has written everything that was printed.
    replay: Option<Replay>,
}

#[derive(Default)]
struct Replay {
    digest: StreamDigest,
    length_bytes: u64,
    /// The next mark to compare with.
    mark: usize,
}

impl Transcript {
    /// Begins the stream of another attempt.
    pub fn restart(&mut self) {
        self.replay = (self.printed_bytes > 0).then(Replay::default);
    }

    /// Position in the stream of the current attempt.
    pub fn offset(&self) -> u64 {
        self.replay.as_ref().map_or(self.printed_bytes, |replay| replay.length_bytes)
    }

    /// Whether the current attempt has written everything that was printed.
    pub fn has_caught_up(&self) -> bool {
        self.replay.is_none()
    }

    /// Whether this content was printed completely, and nothing else.
    pub fn is_content(&self, size_bytes: u64, digest: &str) -> bool {
        let printed = self.marks.last();
        let is_equal = |(_, known): &(u64, Digest)| known.to_string() == digest;
        size_bytes == self.printed_bytes && printed.map_or(size_bytes == 0, is_equal)
    }

    /// Takes the next piece of the current attempt. Returns the part that is still to be printed.
    pub fn take<'a>(&mut self, piece: &'a [u8]) -> Result<&'a [u8], Differs> {
        let mut rest = piece;
        while let Some(replay) = &mut self.replay {
            let Some((mark_bytes, digest)) = self.marks.get(replay.mark) else {
                self.replay = None;
                break;
            };
            let missing = usize::try_from(mark_bytes - replay.length_bytes).unwrap_or(usize::MAX);
            let (compared, left) = rest.split_at(missing.min(rest.len()));
            replay.digest.update(compared);
            replay.length_bytes += compared.len() as u64;
            rest = left;
            if replay.length_bytes < *mark_bytes {
                return Ok(rest);
            }
            if replay.digest.clone().finish().1 != *digest {
                return Err(Differs);
            }
            replay.mark += 1;
        }
        if !rest.is_empty() {
            self.printed.update(rest);
            self.printed_bytes += rest.len() as u64;
            if self.marks.len() >= MAX_MARKS {
                let mut number = 0;
                self.marks.retain(|_| {
                    number += 1;
                    number % 2 == 0
                });
            }
            self.marks.push((self.printed_bytes, self.printed.clone().finish().1));
        }
        Ok(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(pieces: &[&str]) -> Transcript {
        let mut transcript = Transcript::default();
        for piece in pieces {
            assert_eq!(transcript.take(piece.as_bytes()), Ok(piece.as_bytes()));
        }
        transcript
    }

    #[test]
    fn repeated_output_is_skipped_and_its_continuation_is_new() {
        let mut transcript = printed(&["one\n", "two\n"]);
        transcript.restart();
        assert_eq!((transcript.offset(), transcript.has_caught_up()), (0, false));
        for (piece, new) in [("on", ""), ("e\ntw", ""), ("o\nthree\n", "three\n"), ("four\n", "four\n")] {
            assert_eq!(transcript.take(piece.as_bytes()), Ok(new.as_bytes()), "{piece}");
        }
        assert_eq!((transcript.offset(), transcript.has_caught_up()), (19, true));
        let digest = Digest::of(b"one\ntwo\nthree\nfour\n").to_string();
        assert!(transcript.is_content(19, &digest) && !transcript.is_content(18, &digest));
    }

    #[test]
    fn first_different_piece_is_found() {
        let mut transcript = printed(&["one\n", "two\n"]);
        transcript.restart();
        assert_eq!(transcript.take(b"one\n"), Ok(&b""[..]));
        assert_eq!(transcript.take(b"2nd\n"), Err(Differs));
        // A shorter repetition does not catch up.
        transcript.restart();
        assert_eq!(transcript.take(b"one\ntwo"), Ok(&b""[..]));
        assert!(!transcript.has_caught_up());
    }

    #[test]
    fn number_of_marks_is_bounded_and_comparison_still_works() {
        let mut transcript = Transcript::default();
        let lines: Vec<String> = (0..10 * MAX_MARKS).map(|number| format!("{number}\n")).collect();
        for line in &lines {
            transcript.take(line.as_bytes()).unwrap();
        }
        assert!(transcript.marks.len() <= MAX_MARKS);
        transcript.restart();
        assert_eq!(transcript.take(lines.concat().as_bytes()), Ok(&b""[..]));
        assert_eq!(transcript.take(b"new"), Ok(&b"new"[..]));
        let other = lines.concat().replace("9999\n", "9998\n");
        transcript.restart();
        assert_eq!(transcript.take(other.as_bytes()), Err(Differs));
    }

    #[test]
    fn nothing_printed_accepts_any_attempt() {
        let mut transcript = Transcript::default();
        transcript.restart();
        assert!(transcript.has_caught_up() && transcript.is_content(0, "any"));
        assert_eq!(transcript.take(b"a"), Ok(&b"a"[..]));
    }
}
