//! Encodes the statements of a report one after another. They differ in few members, so the encoder copies the bytes
//! between those from the previous statement. Encoding each statement anew takes longer than hashing it.

use crate::canonical::{check_number, write_digest, write_number, write_time};
use crate::digest::Digest;
use crate::error::ProofError;
use crate::statement::{ExecutionStatement, VARYING};

/// A time and its canonical bytes: attempts of a report often share their milliseconds.
#[derive(Debug, Default)]
struct Time {
    unix_ms: u64,
    text: Vec<u8>,
}

impl Time {
    fn write(&mut self, field: &'static str, unix_ms: u64, out: &mut Vec<u8>) -> Result<(), ProofError> {
        if self.text.is_empty() || self.unix_ms != unix_ms {
            self.text.clear();
            write_time(field, unix_ms, &mut self.text)?;
            self.unix_ms = unix_ms;
        }
        out.extend_from_slice(&self.text);
        Ok(())
    }
}

/// Writes the same bytes as [`ExecutionStatement::encode_v1`], faster for statements that have most members in common.
#[derive(Debug, Default)]
pub struct StatementEncoder {
    /// The statement whose constant members stand in `constant`.
    last: Option<ExecutionStatement>,
    /// The bytes between the members that vary.
    constant: Vec<u8>,
    /// End in `constant` of the bytes before each varying member. The rest follows the last one.
    ends: [usize; VARYING],
    started_at: Time,
    completed_at: Time,
    /// The last key with its canonical bytes.
    exec_key: (Digest, Vec<u8>),
    bytes: Vec<u8>,
}

impl StatementEncoder {
    /// The canonical bytes of a statement.
    ///
    /// # Errors
    /// As [`ExecutionStatement::encode_v1`].
    pub fn encode(&mut self, statement: &ExecutionStatement) -> Result<&[u8], ProofError> {
        if !self.last.as_ref().is_some_and(|last| last.is_alike(statement)) {
            self.learn(statement)?;
        }
        self.bytes.clear();
        let mut from = 0;
        for member in 0..VARYING {
            let to = self.ends.get(member).copied().unwrap_or(from);
            self.bytes.extend_from_slice(self.constant.get(from..to).unwrap_or_default());
            self.write(member, statement)?;
            from = to;
        }
        self.bytes.extend_from_slice(self.constant.get(from..).unwrap_or_default());
        Ok(&self.bytes)
    }

    /// Takes the constant bytes from a statement that is encoded as a whole.
    fn learn(&mut self, statement: &ExecutionStatement) -> Result<(), ProofError> {
        self.last = None;
        let (mut whole, mut marks) = (Vec::with_capacity(2_048), Vec::with_capacity(VARYING));
        statement.encode_marked(&mut whole, |end| marks.push(end))?;
        self.constant.clear();
        let mut from = 0;
        for (member, end) in marks.into_iter().enumerate() {
            self.bytes.clear();
            self.write(member, statement)?;
            let begin = end.saturating_sub(self.bytes.len());
            self.constant.extend_from_slice(whole.get(from..begin).unwrap_or_default());
            if let Some(end) = self.ends.get_mut(member) {
                *end = self.constant.len();
            }
            from = end;
        }
        self.constant.extend_from_slice(whole.get(from..).unwrap_or_default());
        self.last = Some(statement.clone());
        Ok(())
    }

    /// Appends the value of one of the members that vary, in the order in which [`ExecutionStatement::encode_marked`]
    /// marks them.
    fn write(&mut self, member: usize, statement: &ExecutionStatement) -> Result<(), ProofError> {
        let out = &mut self.bytes;
        let (field, number) = match member {
            0 => ("assignment_index", statement.assignment_index),
            1 => ("assignment_term", statement.assignment_term),
            2 => return self.completed_at.write("completed_at", statement.completed_at_ms, out),
            3 => ("cpu_time_us", statement.cpu_time_us),
            4 => ("duration_us", statement.duration_us),
            5 => {
                let (key, text) = &mut self.exec_key;
                if text.is_empty() || *key != statement.exec_key {
                    text.clear();
                    write_digest(text, &statement.exec_key);
                    *key = statement.exec_key;
                }
                out.extend_from_slice(text);
                return Ok(());
            }
            6 => ("peak_memory_bytes", statement.peak_memory_bytes),
            7 => return self.started_at.write("started_at", statement.started_at_ms, out),
            8 => ("task_id", statement.task_id),
            _ => {
                out.extend_from_slice(b"\"grey:task:");
                write_number(out, statement.task_id);
                out.extend_from_slice(b":result\"");
                return Ok(());
            }
        };
        check_number(field, number)?;
        write_number(out, number);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn statements() -> impl Strategy<Value = Vec<ExecutionStatement>> {
        // Small ranges, so that neighbours often agree in a member.
        let numbers = prop::collection::vec(prop_oneof![0..3u64, Just(1 << 53), any::<u64>()], 8);
        let times = prop::collection::vec(prop_oneof![0..3u64, Just(1_795_512_600_123), any::<u64>()], 2);
        let texts = prop::collection::vec(
            prop_oneof![Just("a".to_owned()), Just("b\"\\,\"task_id\":".to_owned())],
            6,
        );
        let digests = prop::collection::vec(0..2u8, 5);
        let one = (numbers, times, texts, digests, prop::option::of(-1..2i32), 0..2u32);
        let one = one.prop_map(|(numbers, times, texts, digests, exit_code, attempt_epoch)| {
            let digest = |position: usize| Digest::of(&[digests[position]]);
            ExecutionStatement {
                cluster: digest(0),
                tenant: texts[0].clone(),
                job_id: numbers[0],
                task_id: numbers[1],
                attempt_epoch,
                worker_id: digest(1),
                executor: texts[1].clone(),
                sandbox_level: texts[2].clone(),
                tier: texts[3].clone(),
                exec_key: digest(2),
                result_hash: digest(3),
                outcome: texts[4].clone(),
                exit_code,
                started_at_ms: times[0],
                completed_at_ms: times[1],
                duration_us: numbers[2],
                cpu_time_us: numbers[3],
                peak_memory_bytes: numbers[4],
                usage_source: texts[5].clone(),
                certificate: digest(4),
                assignment_term: numbers[5],
                assignment_index: numbers[6],
            }
        });
        prop::collection::vec(one, 1..8)
    }

    proptest! {
        #[test]
        fn statement_encoder_matches_encoding_of_single_statements(statements in statements(), repeats in 1..3usize) {
            let mut encoder = StatementEncoder::default();
            for statement in &statements {
                for _ in 0..repeats {
                    let mut alone = Vec::new();
                    match statement.encode_v1(&mut alone) {
                        Ok(()) => prop_assert_eq!(encoder.encode(statement).unwrap(), &alone),
                        Err(_) => prop_assert!(encoder.encode(statement).is_err()),
                    }
                }
            }
        }
    }

    #[test]
    fn statement_encoder_rewrites_changed_members() {
        let digest = Digest::of(b"x");
        let first = ExecutionStatement {
            cluster: digest,
            tenant: "t".to_owned(),
            job_id: 1,
            task_id: 9,
            attempt_epoch: 1,
            worker_id: digest,
            executor: "noop".to_owned(),
            sandbox_level: "none".to_owned(),
            tier: "software".to_owned(),
            exec_key: digest,
            result_hash: digest,
            outcome: "exited".to_owned(),
            exit_code: Some(0),
            started_at_ms: 1,
            completed_at_ms: 2,
            duration_us: 3,
            cpu_time_us: 4,
            peak_memory_bytes: 5,
            usage_source: "none".to_owned(),
            certificate: digest,
            assignment_term: 6,
            assignment_index: 7,
        };
        let second = ExecutionStatement {
            task_id: 1_000,
            exec_key: Digest::of(b"y"),
            started_at_ms: 1_001,
            completed_at_ms: 1_002,
            duration_us: 1_003,
            cpu_time_us: 1_004,
            peak_memory_bytes: 1_005,
            assignment_term: 1_006,
            assignment_index: 1_007,
            ..first.clone()
        };
        assert!(first.is_alike(&second));
        let mut encoder = StatementEncoder::default();
        for statement in [&first, &second, &first] {
            let mut alone = Vec::new();
            statement.encode_v1(&mut alone).unwrap();
            assert_eq!(encoder.encode(statement).unwrap(), alone);
        }
    }
}
