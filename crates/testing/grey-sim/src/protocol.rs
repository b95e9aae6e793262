//! The trace of the consensus protocol: one line for each step of a server, with its state after the step. A
//! specification in `specs/` accepts the traces of a correct replica.

use std::collections::VecDeque;
use std::fmt::Write;

use grey_replica::{LogReader, PersistBatch, Recovered, Replica};

/// The terms of a log's entries, as runs: a term, and the index of its last entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Terms {
    /// Entries up to this index were dropped after a checkpoint, or came in a snapshot. Only the term of the last of
    /// them is known.
    dropped: u64,
    runs: Vec<(u64, u64)>,
}

impl Terms {
    /// A log that begins after `index`.
    fn after(index: u64, term: u64) -> Terms {
        Terms { dropped: index, runs: if index == 0 { Vec::new() } else { vec![(term, index)] } }
    }

    fn len(&self) -> u64 {
        self.runs.last().map_or(0, |(_, last)| *last)
    }

    /// Appends an entry. It replaces the entries from its index on.
    fn put(&mut self, term: u64, index: u64) {
        while self.runs.last().is_some_and(|(_, last)| *last >= index) {
            let before =
                self.runs.len().checked_sub(2).and_then(|at| self.runs.get(at)).map_or(0, |run| run.1);
            match self.runs.last_mut() {
                Some(run) if before + 1 < index => run.1 = index - 1,
                _ => drop(self.runs.pop()),
            }
        }
        match self.runs.last_mut() {
            Some(run) if run.0 == term => run.1 = index,
            _ => self.runs.push((term, index)),
        }
    }

    fn take(&mut self, batch: &PersistBatch) {
        if let Some(snapshot) = &batch.raft_snapshot {
            *self = Terms::after(snapshot.index, snapshot.term);
        }
        batch.entries.iter().for_each(|entry| self.put(entry.term, entry.index));
    }

    fn json(&self) -> String {
        let runs: Vec<String> = self.runs.iter().map(|(term, last)| format!("[{term},{last}]")).collect();
        format!("\"dropped\":{},\"log\":[{}]", self.dropped, runs.join(","))
    }
}

/// Follows one server from its start to its end.
pub struct Recorder {
    server: u64,
    /// The log in memory, which includes entries that are not durable yet.
    log: Terms,
    /// Term and vote of the last batch.
    promised: (u64, u64),
    /// The last line about the memory.
    known: String,
    /// The last index at which a hash was written.
    hashed: u64,
    lines: VecDeque<String>,
}

impl Recorder {
    /// Begins with the content of the server's disk.
    pub fn new(server: u64, recovered: &Recovered, reader: &dyn LogReader) -> Recorder {
        let mut log = Terms::after(recovered.truncated.0, recovered.truncated.1);
        for index in recovered.truncated.0 + 1..=recovered.last_index {
            if let Ok(term) = reader.term(index) {
                log.put(term, index);
            }
        }
        let promised = (recovered.hard_state.term, recovered.hard_state.vote);
        let hashed = recovered.checkpoint_index;
        let mut recorder =
            Recorder { server, log, promised, known: String::new(), hashed, lines: VecDeque::new() };
        let disk = recorder.disk();
        recorder.say("start", &disk);
        recorder
    }

    fn say(&mut self, step: &str, state: &str) {
        self.lines.push_back(format!("\"server\":{},\"step\":\"{step}\"{state}", self.server));
    }

    /// The content of the disk after all batches so far.
    fn disk(&self) -> String {
        let (term, vote) = self.promised;
        format!(",\"term\":{term},\"vote\":{vote},{}", self.log.json())
    }

    /// The replica requests a durable write.
    pub fn writes(&mut self, batch: &PersistBatch) {
        self.log.take(batch);
        self.promised = batch.hard_state.map_or(self.promised, |state| (state.term, state.vote));
        let disk = self.disk();
        self.say("write", &disk);
    }

    /// So many of the oldest writes are durable.
    pub fn stored(&mut self, batches: usize) {
        if batches > 0 {
            self.say("store", &format!(",\"count\":{batches}"));
        }
    }

    /// A turn of the replica has ended.
    pub fn turned(&mut self, replica: &Replica) {
        let role = match replica.leader() {
            leader if leader == replica.id() => "leader",
            0 if replica.voted_for() == replica.id() => "candidate",
            _ => "follower",
        };
        // The replica may know of commits beyond entries that a later turn handles.
        let commit = replica.commit_index().min(self.log.len());
        let (term, vote) = (replica.term(), replica.voted_for());
        let state = format!(
            ",\"term\":{term},\"vote\":{vote},\"role\":\"{role}\",\"commit\":{commit},{}",
            self.log.json()
        );
        if state != self.known {
            self.say("turn", &state);
            self.known = state;
        }
        let hashed = self.hashed;
        for (index, hash) in replica.state_hashes().into_iter().filter(|(index, _)| *index > hashed) {
            self.hashed = index;
            self.say("apply", &format!(",\"index\":{index},\"hash\":\"{hash}\""));
        }
    }

    /// A client's read arrives.
    pub fn asked(&mut self, read: u64) {
        self.say("ask", &format!(",\"read\":{read}"));
    }

    /// The read is answered from the state at this index.
    pub fn answered(&mut self, read: u64, index: u64) {
        self.say("answer", &format!(",\"read\":{read},\"index\":{index}"));
    }

    /// Moves the lines to a text, with their virtual time.
    pub fn drain(&mut self, at_us: u64, text: &mut String) {
        for line in self.lines.drain(..) {
            // Writing to memory cannot fail.
            let _ = writeln!(text, "{{\"at_us\":{at_us},{line}}}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_replace_those_from_their_index_on() {
        let mut terms = Terms::after(2, 1);
        for (term, index) in [(1, 3), (2, 4), (2, 5), (2, 6)] {
            terms.put(term, index);
        }
        assert_eq!(terms.runs, [(1, 3), (2, 6)]);
        terms.put(3, 5);
        assert_eq!((terms.runs.as_slice(), terms.len()), (&[(1, 3), (2, 4), (3, 5)][..], 5));
        terms.put(4, 3);
        assert_eq!(terms.runs, [(1, 2), (4, 3)]);
        terms.put(5, 1);
        assert_eq!(terms.runs, [(5, 1)]);
    }
}
