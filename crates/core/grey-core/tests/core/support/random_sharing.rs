//! Random preemptions, guarantees, gangs, partitions, parts of GPUs and checkpoints.

use grey_core::{
    CardPart, Command, DeletePartition, Devices, DirectoryReference, Outcome, Partition, PlacementRules,
    PreemptionSetting, QuotaResource, Requeue, SaveState, SealedVariables, SetPartition, SetPreemption,
    SetResourceQuota, State, TaskRange, TenantId, WorkerSet, preempt,
};

use super::{blob, finished, held_by, pick_worker, report, spec, submit};

pub fn command(state: &State, kind: u8, number: u8) -> Command {
    let tenant = TenantId(1 + u32::from(number % 2));
    let held = pick_worker(state, number).map(|(worker, _)| (worker, held_by(state, worker)));
    match (kind, held) {
        (0..2, _) => {
            let setting = PreemptionSetting { wait_ms: 0, min_run_ms: 0, ..PreemptionSetting::default() };
            Command::SetPreemption(SetPreemption { setting: (number > 30).then_some(setting) })
        }
        (2, _) if number.is_multiple_of(8) => {
            Command::DeletePartition(DeletePartition { name: format!("p{}", number % 3) })
        }
        (2, _) if number % 8 < 3 => {
            let is_default = number > 200;
            let avoided_names = Vec::from_iter((!is_default).then(|| format!("host-{}", number % 5)));
            let (name, workers) =
                (format!("p{}", number % 3), Some(WorkerSet { avoided_names, ..WorkerSet::default() }));
            let partition = Partition { name, workers, is_default, ..Partition::default() }.into();
            Command::SetPartition(SetPartition { partition })
        }
        (2, _) => {
            let limits = [(QuotaResource::GuaranteedCpu, (number > 50).then_some(500))].into();
            Command::SetResourceQuota(SetResourceQuota { tenant: Some(tenant), limits })
        }
        (3..8, _) => {
            let (mut spec, count) = (spec("shared"), 1 + u32::from(number / 2 % 4));
            (spec.resources.cpu_millicores, spec.priority) = (300 + u64::from(number % 3) * 200, number);
            spec.options.gang = (kind < 5).then_some(count);
            if kind == 4 && number > 128 {
                let same_label = (number > 200).then(|| "zone".to_owned());
                spec.options.placement =
                    Some(PlacementRules { distinct: true, same_label, ..PlacementRules::default() }.into());
            }
            spec.options.resume = number.is_multiple_of(3).then_some(());
            spec.options.preempts = number.is_multiple_of(5).then_some(());
            spec.options.non_preemptible = number.is_multiple_of(11).then_some(());
            spec.options.requeue = number.is_multiple_of(2).then_some(());
            if number % 13 < 3 {
                spec.options.at_most_once = Some(());
                spec.retries = grey_core::Retries { failure: 0, infrastructure: 0 };
            }
            if number % 7 < 3 {
                let key = state.secrets_key().map_or(blob(1, 0).digest, |row| row.id);
                spec.options.secret_env = Some(blob(number % 2, 0).digest);
                spec.options.sealed_env =
                    Some(Box::new(SealedVariables { key, nonce: [0; 12], sealed: vec![number; 80] }));
            }
            if kind == 5 {
                spec.devices = vec![Devices { name: "gpu".to_owned(), count: 1 }];
                spec.options.card_part = Some(CardPart { tenant, milli: 400 });
            }
            Command::Submit(grey_core::Submit { tenant, ..submit(vec![(spec, count)]) })
        }
        (8, Some((worker, held))) if !held.is_empty() => {
            let index = blob(number, 100);
            let content =
                DirectoryReference { digest: index.digest, files: 1, size_bytes: number.into(), index };
            Command::SaveState(SaveState {
                worker,
                attempt: held[usize::from(number) % held.len()],
                content,
                age_ms: 5,
            })
        }
        (9, Some((_, held))) if number < 128 && !held.is_empty() => {
            Command::Requeue(Requeue { tenant, task: held[usize::from(number) % held.len()].task })
        }
        (9..12, Some((worker, mut held))) => {
            held.retain(|attempt| state.interruption(attempt.task).is_some());
            let ended =
                held.iter().map(|one| finished(TaskRange::single(one.task), one.epoch, Outcome::Interrupted));
            Command::Report(report(state, worker, Vec::new(), ended.collect()))
        }
        _ => Command::Preempt(preempt(state, state.meta().time_ms)),
    }
}
