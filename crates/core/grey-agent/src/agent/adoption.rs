//! Attempts that outlive the worker that started them: the record of each, and its adoption by the next worker.
//!
//! A record has to survive only the worker's process, because the attempt ends with the machine and with its shim. So
//! the executor stores it with the attempt, and not the outbox.

use std::sync::Arc;

use grey_core::{AttemptId, JobId, Stage, TaskId, TaskSpec};
use grey_proof::Digest;
use grey_proof::provenance::ManifestDigests;
use serde::{Deserialize, Serialize};

use super::contact::Age;
use super::{Agent, Held, HeldPhase, Output, Start};
use crate::contexts::{GroupContext, definition};
use crate::executor::Adoptable;

/// Version of a record's bytes. The next worker may be of a later version than the one that wrote it.
const RECORD_VERSION: u8 = 1;

/// The record of an attempt.
#[derive(Serialize)]
struct Kept<'a> {
    version: u8,
    job: JobId,
    group: TaskId,
    tenant: &'a str,
    /// The digest of the execution. The decoded record must have the same.
    exec_key: Digest,
    assigned: (u64, u64),
    devices: &'a [(String, Vec<u32>)],
    spec: &'a TaskSpec,
    stage: Option<&'a Stage>,
}

/// The decoded record.
#[derive(Deserialize)]
struct Recovered {
    version: u8,
    job: JobId,
    group: TaskId,
    tenant: String,
    exec_key: Digest,
    assigned: (u64, u64),
    devices: Vec<(String, Vec<u32>)>,
    spec: TaskSpec,
    stage: Option<Stage>,
    #[serde(skip)]
    manifest: Option<ManifestDigests>,
    #[serde(skip)]
    item: Option<String>,
}

/// Encodes the record of an attempt for the next worker.
pub(crate) fn record(
    context: &GroupContext,
    assigned: (u64, u64),
    devices: &[(String, Vec<u32>)],
    manifest: Option<&ManifestDigests>,
) -> Vec<u8> {
    let kept = Kept {
        version: RECORD_VERSION,
        job: context.job,
        group: context.group,
        tenant: &context.tenant,
        exec_key: context.exec_key,
        assigned,
        devices,
        spec: &context.spec,
        stage: context.stage.as_deref(),
    };
    // Serialising to memory fails only for types without a known length, and this has none of those.
    let mut bytes = postcard::to_vec(&kept).unwrap_or_default();
    // A worker of an earlier version ignores bytes after the record.
    if !context.spec.options.is_empty() || manifest.is_some() {
        bytes.extend(postcard::to_vec(&context.spec.options).unwrap_or_default());
    }
    bytes.extend(manifest.and_then(|manifest| postcard::to_vec(manifest).ok()).unwrap_or_default());
    bytes
}

/// Adds its item to the record of an attempt with a manifest. The next worker needs it for the placeholders of outputs.
pub(crate) fn add_item(record: &mut Vec<u8>, item: &str) {
    record.extend(postcard::to_vec(item).unwrap_or_default());
}

/// Reads a record; `None` if it has another version, or if its execution does not match its digest.
fn recover(attempt: AttemptId, bytes: &[u8]) -> Option<Recovered> {
    // The version is the first byte, so that another version may change all others.
    let (mut recovered, options): (Recovered, &[u8]) =
        postcard::take_from_bytes(bytes).ok().filter(|_| bytes.first() == Some(&RECORD_VERSION))?;
    if !options.is_empty() {
        let manifest;
        (recovered.spec.options, manifest) = postcard::take_from_bytes(options).ok()?;
        if let Ok((manifest, item)) = postcard::take_from_bytes(manifest) {
            (recovered.manifest, recovered.item) = (Some(manifest), postcard::from_bytes(item).ok());
        }
    }
    let is_whole = recovered.version == RECORD_VERSION
        && recovered.group <= attempt.task
        && recovered.spec.exec_key(recovered.stage.as_ref()) == recovered.exec_key;
    is_whole.then_some(recovered)
}

impl Agent {
    /// Adopts attempts that an executor found. Releases those without a valid record, and those that are held or have a
    /// result here.
    pub(crate) fn adopt(&mut self, found: &[Adoptable]) {
        for one in found {
            let known = self.outbox.covers(one.attempt) || self.held.contains_key(&one.attempt);
            let recovered = recover(one.attempt, &one.record).filter(|_| !known);
            match recovered {
                Some(recovered) => self.adopt_one(one, recovered),
                None => self.outputs.push_back(Output::Release(vec![one.attempt])),
            }
        }
    }

    fn adopt_one(&mut self, one: &Adoptable, recovered: Recovered) {
        let Adoptable { attempt, timeout_ms, age_ms, .. } = *one;
        let known = self.contexts.shared(recovered.group, &recovered.spec);
        let context = match known.filter(|context| context.exec_key == recovered.exec_key) {
            Some(context) => context,
            None => Arc::new(GroupContext {
                job: recovered.job,
                group: recovered.group,
                tenant: recovered.tenant.into(),
                definition: recovered
                    .manifest
                    .and_then(|_| definition(&recovered.spec, recovered.stage.as_ref())),
                spec: Arc::new(recovered.spec),
                exec_key: recovered.exec_key,
                stage: recovered.stage.map(Arc::new),
            }),
        };
        self.contexts.insert(&context);
        // It has these resources even if the worker has fewer than before. Then nothing starts beside it.
        self.running = self.running.checked_add(&context.spec.resources).unwrap_or(self.running);
        self.running_count += 1;
        self.free_devices.take_these(&context.spec, &recovered.devices);
        let mut spec = context.spec.clone();
        if let Some(item) = recovered.item {
            Arc::make_mut(&mut spec).environment.push((grey_variables::ITEM.to_owned(), item));
        }
        self.outputs.push_back(Output::Adopt(Start {
            attempt,
            tenant: context.tenant.clone(),
            job: context.job.to_string(),
            index: context.spec.index_of(context.group, attempt.task),
            spec,
            stage: context.stage.clone(),
            timeout_ms,
            devices: recovered.devices.clone(),
            assigned_index: recovered.assigned.1,
            record: one.record.clone(),
        }));
        let held = Held {
            is_parked: false,
            input_wait_ms: 0,
            manifest: recovered.manifest.map(Box::new),
            context,
            assigned: recovered.assigned,
            timeout_ms,
            devices: recovered.devices,
            phase: HeldPhase::Running,
            age: Some(Age::of_adopted(self.now_us, age_ms)),
        };
        self.held.insert(attempt, held);
    }
}

#[cfg(test)]
mod tests {
    use grey_core::Epoch;

    use super::*;

    fn spec() -> TaskSpec {
        TaskSpec {
            name: "n".to_owned(),
            priority: 0,
            timeout_ms: 9,
            output_limit_bytes: 10,
            ..grey_fixtures::task_spec()
        }
    }

    fn context(exec_key: Digest) -> GroupContext {
        GroupContext {
            definition: None,
            job: JobId(2),
            group: TaskId(3),
            tenant: "t".into(),
            spec: Arc::new(spec()),
            stage: None,
            exec_key,
        }
    }

    const ATTEMPT: AttemptId = AttemptId { task: TaskId(5), epoch: Epoch(1) };

    #[test]
    fn adoption_record_round_trips_and_mismatched_one_is_rejected() {
        let devices = vec![("gpu".to_owned(), vec![1])];
        let good = record(&context(spec().exec_key(None)), (4, 5), &devices, None);
        let recovered = recover(ATTEMPT, &good).unwrap();
        assert_eq!((recovered.job, recovered.group, recovered.assigned), (JobId(2), TaskId(3), (4, 5)));
        assert_eq!((recovered.spec, recovered.devices), (spec(), devices.clone()));
        // A change of these bytes requires a higher `RECORD_VERSION`.
        assert_eq!(
            Digest::of(&good).to_string(),
            "f80afddee6e0ba4a58d70e2863d766677ebf409393372ba4e6b94e8bd0166b7c"
        );
        // Options follow the record, whose bytes stay as they are.
        let mut with_options = context(spec().exec_key(None));
        Arc::make_mut(&mut with_options.spec).options.stop_grace_ms = Some(7_000);
        let longer = record(&with_options, (4, 5), &devices, None);
        assert!(longer.starts_with(&good));
        assert_eq!(recover(ATTEMPT, &longer).unwrap().spec, *with_options.spec);
        let of_another_task = record(&context(Digest::of(b"another")), (4, 5), &[], None);
        assert!(recover(ATTEMPT, &of_another_task).is_none());
        assert!(recover(AttemptId { task: TaskId(2), ..ATTEMPT }, &good).is_none(), "not of its group");
        let of_another_version = [&[RECORD_VERSION + 1], &good[1..]].concat();
        assert!(recover(ATTEMPT, &of_another_version).is_none());
        assert!((0..good.len()).all(|end| recover(ATTEMPT, &good[..end]).is_none()));
    }
}
