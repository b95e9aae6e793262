use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use grey_core::{
    Abilities, DirectoryReference, FromWorker, NodeVersion, Report, Stage, StatementVersion, ToWorker,
    WorkerMessage, limits,
};
use grey_proof::Digest;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::bounded::Bounded;
use crate::error::WireError;
use crate::{GatherRequest, Hello, OLDEST_VERSION, VERSION, WorkReply, WorkRequest, work_request};

/// The memory for the elements of one decoded message of a worker.
const MAX_ELEMENT_BYTES: usize = 3 * limits::REPORT_BYTES;

/// The first message of a stream. A node adds its version.
pub fn hello(cluster: &Digest, runs: Option<&NodeVersion>) -> Hello {
    Hello {
        version: VERSION,
        cluster: Bytes::copy_from_slice(&cluster.0),
        feature_level: runs.map_or(0, |runs| runs.understands.into()),
        release: runs.map(|runs| runs.name.clone()).unwrap_or_default(),
    }
}

/// The version that a node reports; `None` if it reports none.
///
/// # Errors
/// [`WireError::Malformed`] for an invalid level, and for a name that is too long or has control characters.
pub fn decode_version(hello: &Hello) -> Result<Option<NodeVersion>, WireError> {
    let understands =
        u16::try_from(hello.feature_level).map_err(|_| WireError::Malformed("feature level"))?;
    if hello.release.len() > limits::NAME_BYTES || hello.release.chars().any(char::is_control) {
        return Err(WireError::Malformed("version of a node"));
    }
    Ok((understands > 0).then(|| NodeVersion { understands, name: hello.release.clone() }))
}

/// Checks the version and the cluster of the other side. Returns the newest version that both understand.
///
/// # Errors
/// [`WireError::Version`] and [`WireError::ForeignCluster`].
pub fn check_hello(hello: &Hello, cluster: &Digest) -> Result<u32, WireError> {
    if hello.version < OLDEST_VERSION {
        return Err(WireError::Version { theirs: hello.version, oldest: OLDEST_VERSION, newest: VERSION });
    }
    if decode_digest(&hello.cluster)? != *cluster {
        return Err(WireError::ForeignCluster);
    }
    // A newer peer also understands this version, and uses it.
    Ok(hello.version.min(VERSION))
}

/// A digest of exactly 32 bytes.
pub fn decode_digest(bytes: &[u8]) -> Result<Digest, WireError> {
    <[u8; 32]>::try_from(bytes).map(Digest).map_err(|_| WireError::Malformed("digest"))
}

fn encode<T: Serialize>(value: &T) -> Bytes {
    // Serialising to memory fails only for types without a known length, and messages have none of those.
    postcard::to_vec(value).unwrap_or_default().into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, WireError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(WireError::Malformed(what)),
    }
}

/// Like [`decode`], for the bytes of a worker, which is not trusted.
fn decode_bounded<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, WireError> {
    let (mut input, left_bytes) =
        (postcard::Deserializer::from_bytes(bytes), Cell::new(Some(MAX_ELEMENT_BYTES)));
    let value = T::deserialize(Bounded::new(&mut input, &left_bytes));
    match (left_bytes.get(), value, input.finalize()) {
        (None, ..) => Err(WireError::TooMany(what)),
        (_, Ok(value), Ok([])) => Ok(value),
        _ => Err(WireError::Malformed(what)),
    }
}

/// Reads a request for output files. It counts the fields first, because an empty path takes 2 bytes and 24 in memory.
pub fn decode_gather(bytes: Bytes) -> Result<GatherRequest, WireError> {
    const WHAT: &str = "request for output files";
    const OTHER_FIELDS: usize = 64;
    let (mut rest, malformed) = (bytes.clone(), |_| WireError::Malformed(WHAT));
    for _ in 0..limits::INPUT_FILES + OTHER_FIELDS {
        if rest.is_empty() {
            return GatherRequest::decode(bytes).map_err(malformed);
        }
        let (tag, kind) = decode_key(&mut rest).map_err(malformed)?;
        skip_field(kind, tag, &mut rest, DecodeContext::default()).map_err(malformed)?;
    }
    Err(WireError::TooMany(WHAT))
}

/// Encodes a worker's message. Its abilities are a separate field, and so are reports of version 2, because the encoding
/// of the message itself never changes.
pub fn encode_from_worker(message: &FromWorker) -> WorkRequest {
    let task_options = match message {
        FromWorker::Register(body) => body.abilities.numbers().iter().copied().map(u32::from).collect(),
        _ => Vec::new(),
    };
    let message = match message {
        FromWorker::Report(body) if body.version() == StatementVersion::V2 => {
            work_request::Message::ReportV2(encode(&body.as_version_2()))
        }
        _ => work_request::Message::FromWorker(encode(message)),
    };
    WorkRequest { message: Some(message), task_options }
}

/// Reads a report of version 2.
///
/// # Errors
/// [`WireError::Malformed`].
pub fn decode_report_v2(bytes: &[u8]) -> Result<FromWorker, WireError> {
    const WHAT: &str = "report of version 2";
    Report::of_version_2(decode_bounded(bytes, WHAT)?)
        .map(FromWorker::Report)
        .ok_or(WireError::Malformed(WHAT))
}

/// Reads a worker's message and the abilities beside it.
///
/// # Errors
/// [`WireError::Malformed`].
pub fn decode_from_worker(bytes: &[u8], task_options: &[u32]) -> Result<FromWorker, WireError> {
    let mut message = decode_bounded(bytes, "message of a worker")?;
    match &mut message {
        FromWorker::Register(body) => {
            let numbers = task_options.iter().map(|number| u16::try_from(*number)).collect::<Result<_, _>>();
            body.abilities = Abilities::of_numbers(numbers.map_err(|_| WireError::Malformed("ability"))?);
        }
        _ if task_options.is_empty() => {}
        _ => return Err(WireError::Malformed("message of a worker")),
    }
    Ok(message)
}

/// Encodes the leader's message to a worker. The options of an assigned task are a separate field, because the encoding
/// of the message itself never changes.
pub fn encode_to_worker(message: &ToWorker) -> WorkReply {
    let task_options = match &message.message {
        WorkerMessage::Assign(assignment) if !assignment.spec.options.is_empty() => {
            encode(&assignment.spec.options)
        }
        _ => Bytes::new(),
    };
    WorkReply { to_worker: encode(message), task_options, ..WorkReply::default() }
}

/// Reads the leader's message to a worker.
///
/// # Errors
/// [`WireError::Malformed`].
pub fn decode_to_worker(reply: &WorkReply) -> Result<ToWorker, WireError> {
    let mut told: ToWorker = decode(&reply.to_worker, "message to a worker")?;
    match &mut told.message {
        _ if reply.task_options.is_empty() => {}
        WorkerMessage::Assign(assignment) => {
            Arc::make_mut(&mut assignment.spec).options = decode(&reply.task_options, "options of a task")?;
        }
        _ => return Err(WireError::Malformed("message to a worker")),
    }
    Ok(told)
}

pub fn encode_stage(stage: &Stage) -> Bytes {
    encode(stage)
}

pub fn encode_directory(directory: &DirectoryReference) -> Bytes {
    encode(directory)
}

pub fn decode_directory(bytes: &[u8]) -> Result<DirectoryReference, WireError> {
    decode(bytes, "directory")
}

pub fn decode_stage(bytes: &[u8]) -> Result<Stage, WireError> {
    decode_bounded(bytes, "stage of a job")
}

#[cfg(test)]
mod tests {
    use grey_core::{
        Assignment, Epoch, Heartbeat, JobId, Placement, RegisterWorker, Resources, SandboxLevel, SignedRoot,
        TaskId, TaskOptions, TaskRange, TaskSpec, WorkerId,
    };

    use super::*;

    /// Reads what was encoded, as a server does.
    fn read_back(request: &WorkRequest) -> Result<FromWorker, WireError> {
        match &request.message {
            Some(work_request::Message::FromWorker(bytes)) => {
                decode_from_worker(bytes, &request.task_options)
            }
            Some(work_request::Message::ReportV2(bytes)) => decode_report_v2(bytes),
            other => panic!("{other:?} is no message of a worker"),
        }
    }

    #[test]
    fn worker_messages_round_trip_and_malformed_ones_are_refused() {
        let heartbeat = Heartbeat { worker: WorkerId(3), incarnation: 7, session: 2, number: 9 };
        let said = FromWorker::Heartbeat(heartbeat);
        assert_eq!(read_back(&encode_from_worker(&said)), Ok(said.clone()));
        let message = WorkerMessage::Heard(9);
        let told = ToWorker { incarnation: 7, session: 2, number: 4, message };
        assert_eq!(decode_to_worker(&encode_to_worker(&told)), Ok(told));
        let mut longer = encode(&said).to_vec();
        longer.push(0);
        assert_eq!(decode_from_worker(&longer, &[]), Err(WireError::Malformed("message of a worker")));
        assert!(decode_from_worker(&encode(&said), &[1]).is_err());
        let nonsense = WorkReply { to_worker: vec![9; 3].into(), ..WorkReply::default() };
        assert!(decode_to_worker(&nonsense).is_err());
    }

    #[test]
    fn report_of_version_2_is_a_message_of_its_own() {
        let report = |version| {
            let signed = SignedRoot { root: Digest::ZERO, salt: [1; 32], signature: vec![7; 64], version };
            Report {
                worker: WorkerId(1),
                incarnation: 1,
                session: 1,
                sequence: 1,
                slots: 1,
                started: Vec::new(),
                finished: Vec::new(),
                signed: Some(signed),
            }
        };
        let requests = [StatementVersion::V1, StatementVersion::V2].map(|version| {
            let said = FromWorker::Report(report(version));
            let request = encode_from_worker(&said);
            assert_eq!(read_back(&request), Ok(said));
            request.message
        });
        assert!(matches!(
            requests,
            [Some(work_request::Message::FromWorker(_)), Some(work_request::Message::ReportV2(_))]
        ));
        let unsigned = Report { signed: None, ..report(StatementVersion::V2) };
        assert!(decode_report_v2(&encode(&unsigned)).is_err(), "it has no statements");
    }

    #[test]
    fn task_options_leave_message_readable_for_earlier_version() {
        let announced = RegisterWorker {
            node: Digest::of(b"node"),
            name: "host".to_owned(),
            incarnation: 1,
            session: 1,
            capacity: Resources::default(),
            slots: 2,
            sandbox: SandboxLevel::None,
            labels: Vec::new(),
            devices: Vec::new(),
            certificate: Digest::of(b"certificate"),
            holding: Vec::new(),
            abilities: Abilities::for_all_options(),
        };
        let plain =
            FromWorker::Register(RegisterWorker { abilities: Abilities::default(), ..announced.clone() });
        let said = FromWorker::Register(announced);
        assert_eq!(encode_from_worker(&said).message, encode_from_worker(&plain).message);
        assert_eq!(read_back(&encode_from_worker(&said)), Ok(said));
        let spec = TaskSpec {
            priority: 0,
            timeout_ms: 1,
            output_limit_bytes: 1,
            options: TaskOptions { stop_grace_ms: Some(9), ..TaskOptions::default() }.into(),
            ..grey_fixtures::noop_spec()
        };
        let tasks = TaskRange::single(TaskId(1));
        let assignment = Assignment {
            placement: Placement { worker: WorkerId(1), tasks, epoch: Epoch(1) },
            job: JobId(1),
            group: TaskId(1),
            tenant: "t".into(),
            spec: Arc::new(spec),
            stage: None,
            timeout_ms: 1,
            term: 1,
            index: 1,
        };
        let message = WorkerMessage::Assign(Box::new(assignment));
        let told = ToWorker { incarnation: 1, session: 1, number: 0, message };
        let reply = encode_to_worker(&told);
        assert_eq!(decode_to_worker(&reply), Ok(told.clone()));
        let without = decode_to_worker(&WorkReply { task_options: Bytes::new(), ..reply.clone() }).unwrap();
        assert_ne!(without, told);
        assert!(decode_to_worker(&WorkReply { task_options: vec![1, 99, 0].into(), ..reply }).is_err());
    }

    #[test]
    fn small_message_that_would_fill_the_memory_is_refused() {
        let stage = |inputs| Stage {
            tasks: TaskRange::single(TaskId(1)),
            after: Vec::new(),
            inputs: vec![grey_core::OutputsOf { path: String::new(), tasks: Vec::new() }; inputs],
            items: None,
        };
        assert_eq!(decode_stage(&encode(&stage(limits::STAGE_LINKS))), Ok(stage(limits::STAGE_LINKS)));
        assert_eq!(decode_stage(&encode(&stage(300_000))), Err(WireError::TooMany("stage of a job")));
        let gather = |paths| {
            let request =
                GatherRequest { taken: vec![String::new(); paths], index: 1, ..GatherRequest::default() };
            decode_gather(request.encode_to_vec().into())
        };
        assert!(gather(limits::INPUT_FILES).is_ok());
        assert!(matches!(gather(2 * limits::INPUT_FILES), Err(WireError::TooMany(_))));
    }

    #[test]
    fn hello_of_foreign_cluster_or_unsupported_version_is_refused() {
        let (ours, theirs) = (Digest::of(b"ours"), Digest::of(b"theirs"));
        assert_eq!(check_hello(&hello(&ours, None), &ours), Ok(VERSION));
        assert_eq!(check_hello(&Hello { version: VERSION + 1, ..hello(&ours, None) }, &ours), Ok(VERSION));
        assert_eq!(check_hello(&hello(&theirs, None), &ours), Err(WireError::ForeignCluster));
        let old = check_hello(&Hello { version: 0, ..hello(&ours, None) }, &ours);
        assert_eq!(old, Err(WireError::Version { theirs: 0, oldest: OLDEST_VERSION, newest: VERSION }));
    }
}
