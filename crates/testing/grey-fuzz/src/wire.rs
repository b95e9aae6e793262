//! Target for messages between nodes.

use grey_core::{Command, FromWorker};
use grey_wire::{
    WorkReply, decode_digest, decode_from_worker, decode_report_v2, decode_stage, decode_to_worker,
    encode_from_worker, encode_stage, encode_to_worker, work_request,
};

use crate::bytes::Bytes;
use crate::commands::{busy, next};

/// An encoded message of a worker, after the number by which [`node_plane`] tells its kind.
fn sent(message: &FromWorker) -> (u8, Vec<u8>) {
    match encode_from_worker(message).message {
        Some(work_request::Message::FromWorker(bytes)) => (0, bytes.to_vec()),
        Some(work_request::Message::ReportV2(bytes)) => (4, bytes.to_vec()),
        _ => (0, Vec::new()),
    }
}

/// Each message is refused, or written back the same.
pub(crate) fn node_plane(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    match kind % 5 {
        0 => {
            if let Ok(message) = decode_from_worker(data, &[]) {
                assert_eq!(decode_from_worker(&sent(&message).1, &[]).ok(), Some(message));
            }
        }
        4 => {
            if let Ok(message) = decode_report_v2(data) {
                assert_eq!(decode_report_v2(&sent(&message).1).ok(), Some(message));
            }
        }
        1 => {
            let reply = WorkReply { to_worker: data.to_vec().into(), ..WorkReply::default() };
            if let Ok(message) = decode_to_worker(&reply) {
                assert_eq!(decode_to_worker(&encode_to_worker(&message)).ok(), Some(message));
            }
        }
        2 => {
            if let Ok(stage) = decode_stage(data) {
                assert_eq!(decode_stage(&encode_stage(&stage)).ok(), Some(stage));
            }
        }
        _ => assert_eq!(decode_digest(data).is_ok(), data.len() == 32),
    }
}

pub(crate) fn node_plane_corpus() -> Vec<Vec<u8>> {
    let made = |kind: u8, bytes: &[u8]| [&[kind], bytes].concat();
    let mut random = crate::Random::seeded(41);
    let said = (0..200).filter_map(|_| {
        let choices = random.bytes(60);
        match next(&busy(), &mut Bytes::new(&choices)).command {
            Command::RegisterWorker(body) => Some(FromWorker::Register(body)),
            Command::Report(body) => Some(FromWorker::Report(body)),
            Command::Revoked(body) => Some(FromWorker::Revoked(body)),
            _ => None,
        }
    });
    let said = said.take(10).map(|message| sent(&message));
    let mut corpus: Vec<Vec<u8>> = said.map(|(kind, bytes)| made(kind, &bytes)).collect();
    corpus.push(made(3, &random.bytes(32)));
    corpus.extend((0..5u8).map(|kind| made(kind, &random.bytes(60))));
    corpus
}
