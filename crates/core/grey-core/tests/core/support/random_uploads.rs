//! Random reservations, uploads, data sets and deletions of blobs.

use grey_core::{
    AddData, BlobOrigin, Command, DeleteContent, DeleteData, DeleteFields, DeletedFiles, JobId, Payer,
    PruneInputs, PruneUploads, RecordBlobs, RemovalTimes, ReserveUpload, Retained, StoredBytes, TaskId,
    TaskRange, TenantId, UploadReservation,
};

use super::{blob, data_version};

pub fn command(kind: u8, tenant: TenantId, number: u8, wall_ms: u64) -> Command {
    // The first 2 blobs are also the standard input of random jobs.
    let blobs = [number % 4, number / 4 % 4].map(|seed| blob(seed, if seed < 2 { 5_000 } else { 3 << 20 }));
    let ([id, other], size_bytes) = (blobs.map(|blob| blob.digest), blobs[0].size_bytes);
    let job = JobId(1 + u64::from(number % 3));
    let (task, times) = (TaskId(job.0), RemovalTimes { at_ms: wall_ms, done_ms: wall_ms + 60_000 });
    let record = |origin| {
        let pooled = Vec::from_iter((number > 200).then_some((wall_ms, size_bytes)));
        Command::RecordBlobs(RecordBlobs { tenant, blobs: blobs.to_vec(), origin, pooled, wall_ms })
    };
    let paid_as =
        |retained| record(BlobOrigin::Job { task, payer: Payer { job, retained, since_ms: wall_ms } });
    match kind {
        0..3 => {
            let (digest, signed_ms) = ((number > 100).then_some(id), (number > 200).then_some(wall_ms));
            let reservation = UploadReservation { size_bytes, digest, used_ms: wall_ms, signed_ms };
            Command::ReserveUpload(ReserveUpload {
                tenant,
                id,
                reservation: (kind > 0).then_some(reservation),
            })
        }
        4 => {
            let version = data_version(tenant, &job.to_string(), number % 5, &blobs);
            Command::AddData(Box::new(AddData { other_bytes: u64::from(number / 64) << 20, ..version }))
        }
        5 => {
            let first = u32::from(number / 128);
            Command::DeleteData(DeleteData { tenant, name: job.to_string(), first, last: first + 1, times })
        }
        3 => record(BlobOrigin::Upload { reservations: vec![id] }),
        6 => record(BlobOrigin::Renewal),
        7 => record(BlobOrigin::Operator),
        8 => paid_as(Retained::Inputs),
        9 => paid_as(Retained::Results),
        10 if number % 2 == 1 => {
            Command::PruneInputs(PruneInputs { tenant, times, digests: vec![id, other] })
        }
        10 => Command::PruneUploads(PruneUploads { tenant, times, pooled: vec![other] }),
        _ => {
            let files = Some(Box::new(DeletedFiles { times, inputs: vec![id], outputs: vec![other] }));
            Command::DeleteContent(DeleteContent {
                tenant,
                job,
                tasks: TaskRange::single(task),
                ended_at_ms: wall_ms,
                stored: StoredBytes::default(),
                added: DeleteFields { inputs: None, files },
            })
        }
    }
}
