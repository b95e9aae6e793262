//! Has workers confirm that the paths which a stored result has read are unchanged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{
    Ability, AttemptResult, Content, NoteKind, ReadCheck, Reads, TaskSpec, TimeOrder, UnixUser, Worker,
};
use grey_machine::reads::{ReadList, Reader};
use grey_node::spawn::spawn_future;
use tokio::runtime::Handle;

use crate::confirmations::{Answer, Asker, Question, Questions};
use crate::node::Node;

/// The time in which a worker hashes all that it may have to. After it, the task runs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// The same for a search for programs. After it, the task is a hit.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that one turn of lookups waits for all its answers about programs. Slower ones are repeated in the background.
pub(super) const ANSWER_WAIT: Duration = Duration::from_millis(20);

/// The reads that a worker has to confirm before a task takes a result, or the reason why the task cannot take it.
pub(super) fn reads_to_confirm<'a>(
    spec: &TaskSpec,
    result: &'a AttemptResult,
) -> Result<Option<&'a Reads>, String> {
    let has_same_times =
        TimeOrder::allows_hit(spec.options.time_order.as_deref(), result.added.time_order.as_deref());
    if !has_same_times {
        return Err(
            "its inputs have other modification times, whose order counts for `make`, Snakemake and ninja"
                .to_owned(),
        );
    }
    let absent = spec.options.absent_files.as_deref().unwrap_or_default();
    if let Some(path) = result.added.missing_inputs.iter().flatten().find(|path| absent.contains(path)) {
        return Err(format!("that run has looked for `{path}`, which your project has now"));
    }
    // `always` takes a result whatever it has read, but a higher output limit must bring the files that it has dropped.
    let lacks_files = result.added.notes.iter().flatten().any(|note| note.kind == NoteKind::FilesLeftOut);
    match (spec.options.read_check, result.added.reads.as_deref()) {
        (check, Some(Reads { not_cached: Some(reason), .. }))
            if lacks_files || check != Some(ReadCheck::Off) =>
        {
            Err(format!("that run was not cached: {reason}"))
        }
        (Some(ReadCheck::Off), _) | (None, None) => Ok(None),
        (_, Some(reads)) => Ok((reads.list != Content::EMPTY).then_some(reads)),
        // Grey 0.4.0 recorded no reads at this level, so only the task of such a result shows whether it had `always`.
        (_, None) if result.added.architecture.is_some() && spec.needs().isolation.is_full() => Ok(None),
        (_, None) if result.added.architecture.is_some() => match spec.is_watched() {
            true => Err("that run had `cache = \"always\"`, so its reads were not watched".to_owned()),
            false => Ok(None),
        },
        (Some(ReadCheck::On | ReadCheck::Strict), None) => {
            Err("the reads of that run were not watched".to_owned())
        }
    }
}

/// The list of reads, if it is short and none of them is undeclared.
fn short_list(reads: &Reads) -> Option<ReadList> {
    match &reads.list {
        Content::Inline(bytes) if !reads.are_undeclared => ReadList::decode_within(bytes, &|_| true),
        _ => None,
    }
}

/// Whether a list names only a search in `/usr/local/bin`, and no program. No machine is started to confirm it.
pub(super) fn is_search(reads: &Reads) -> bool {
    short_list(reads).is_some_and(|list| list.is_only_search())
}

/// Whether a task has used only a few programs of the distribution. Stages do not change these, so one answer serves a job.
pub(super) fn has_only_programs(reads: &Reads) -> bool {
    short_list(reads).is_some_and(|list| list.is_only_distribution())
}

/// The user as whom a task would run on a worker.
fn reader_on(worker: &Worker, spec: &TaskSpec, tenant_user: Option<UnixUser>) -> Reader {
    if let Some(user) = &spec.options.run_as {
        return Reader::Mapped(user.clone());
    }
    let switches_users =
        worker.abilities.has(Ability::User) && !worker.abilities.has(Ability::TrustsSubmitters);
    match tenant_user {
        Some(user) if switches_users && spec.options.separated.is_some() => Reader::Tenant(user),
        _ => Reader::Worker,
    }
}

impl Question {
    pub(super) async fn ask(&self, node: &Node) -> Answer {
        let is_search = is_search(&self.reads);
        let timeout = if is_search { SEARCH_TIMEOUT } else { CHECK_TIMEOUT };
        match tokio::time::timeout(timeout, self.ask_a_worker(node)).await {
            Ok(Answer::NoWorker) | Err(_) if is_search => Answer::Unchanged,
            Ok(answer) => answer,
            Err(_) => Answer::Miss(format!("no worker has checked its reads within {} s", timeout.as_secs())),
        }
    }

    async fn ask_a_worker(&self, node: &Node) -> Answer {
        let (tenant, spec, origin) = (self.tenant, self.spec.clone(), self.origin);
        let best = node.live.control.read_local(move |replica| {
            let state = replica.state();
            let checks = |worker: &Worker| worker.abilities.has(Ability::ReadCheck);
            let workers = state.workers_for(tenant, &spec);
            let worker = workers.max_by_key(|worker| (checks(worker), worker.node == origin, worker.node))?;
            Some((checks(worker), reader_on(worker, &spec, state.user_of(tenant)), worker.node))
        });
        let change = match (best.await.ok().flatten(), &node.workers.executor, &node.workers.remote_logs) {
            (Some((false, ..)), ..) if !is_search(&self.reads) => {
                Some(Some("its workers are too old to check what that run read".to_owned()))
            }
            (Some((true, reader, _)), Some(executor), _) => {
                Some(executor.first_change(&node.stored.blobs, &self.reads.list, reader).await)
            }
            (Some((true, reader, worker)), None, Some(workers)) => {
                workers.check(&worker, &self.reads.list, &reader).await
            }
            _ => None,
        };
        change.map_or(Answer::NoWorker, |change| change.map_or(Answer::Unchanged, Answer::Miss))
    }
}

impl Questions {
    /// Asks a new question about programs at once, if `time_left` allows it, and says whether the task is a
    /// hit. The answer serves a whole array, whose tasks would otherwise be looked up twice. Blocks the thread.
    pub(super) fn ask_now(&mut self, node: &Node, asker: &Asker, time_left: &mut Duration) -> Option<bool> {
        let (question, _) = self.0.get(&asker.subject())?;
        if !has_only_programs(&question.reads) || time_left.is_zero() {
            return None;
        }
        let begun = Instant::now();
        let answer =
            Handle::current().block_on(async { tokio::time::timeout(*time_left, question.ask(node)).await });
        *time_left = time_left.saturating_sub(begun.elapsed());
        let answer = answer.ok()?;
        let (_, askers) = self.0.remove(&asker.subject())?;
        node.cache.confirmations.note_answer(askers, &answer);
        (answer != Answer::NoWorker).then_some(answer == Answer::Unchanged)
    }

    /// Asks in the background, so that a slow file system delays no lookup without reads.
    pub(crate) fn ask(self, node: &Arc<Node>) {
        for (question, askers) in self.0.into_values() {
            node.cache.confirmations.note_asked(&askers);
            let node = node.clone();
            spawn_future(async move {
                let _permit = match is_search(&question.reads) {
                    true => None,
                    false => node.cache.confirmations.checks.acquire().await.ok(),
                };
                let answer = question.ask(&node).await;
                node.cache.confirmations.note_answer(askers, &answer);
                if answer != Answer::NoWorker {
                    node.cache.new_gates.notify_one();
                }
            });
        }
    }
}
