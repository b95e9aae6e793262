//! The trace: a hash over all events and, on request, a file with their text.

use std::collections::VecDeque;
use std::io::Write;

/// Number of the last events that a failure's report shows.
const LAST_EVENTS: usize = 40;

/// Folds events into a hash and keeps the last ones.
pub struct Trace {
    hash: u64,
    events: u64,
    last: VecDeque<(u64, String)>,
    file: Option<Box<dyn Write>>,
    written: std::io::Result<()>,
}

impl Trace {
    /// Starts a trace, which also writes to `file`, if there is one.
    pub fn new(seed: u64, file: Option<Box<dyn Write>>) -> Trace {
        Trace { hash: seed, events: 0, last: VecDeque::new(), file, written: Ok(()) }
    }

    /// Adds an event to the hash.
    pub fn fold(&mut self, words: &[u64]) {
        for word in words {
            // The finalizer of MurmurHash3 (Appleby) spreads every bit over the whole word.
            let mut mixed = (self.hash.rotate_left(5) ^ word).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
            mixed ^= mixed >> 33;
            self.hash = mixed.wrapping_mul(0xC4CE_B9FE_1A85_EC53);
        }
        self.events += 1;
    }

    /// Adds a line of text. It does not change the hash: the caller folds the event itself.
    pub fn say(&mut self, at_us: u64, text: impl FnOnce() -> String) {
        let text = text();
        if let Some(file) = &mut self.file
            && self.written.is_ok()
        {
            self.written = writeln!(file, "{}", line(at_us, &text));
        }
        if self.last.len() >= LAST_EVENTS {
            self.last.pop_front();
        }
        self.last.push_back((at_us, text));
    }

    /// Whether the trace has a file, which needs the text of every event.
    pub fn is_written(&self) -> bool {
        self.file.is_some()
    }

    /// Hash over all events so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn events(&self) -> u64 {
        self.events
    }

    /// Ends the trace. Returns the last events, or the error of writing the file.
    pub fn finish(mut self) -> std::io::Result<Vec<String>> {
        self.written?;
        if let Some(file) = &mut self.file {
            file.flush()?;
        }
        Ok(self.last.iter().map(|(at_us, text)| line(*at_us, text)).collect())
    }
}

fn line(at_us: u64, text: &str) -> String {
    format!("{:>10.3} ms  {text}", Milliseconds(at_us))
}

/// Microseconds, shown as milliseconds with 3 decimals.
struct Milliseconds(u64);

impl std::fmt::Display for Milliseconds {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let width = formatter.width().unwrap_or(0);
        let text = format!("{}.{:03}", self.0 / 1_000, self.0 % 1_000);
        write!(formatter, "{text:>width$}")
    }
}
