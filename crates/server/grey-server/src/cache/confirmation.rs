//! Has workers confirm that the paths which a stored result has read are unchanged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{
    Ability, AttemptResult, Content, Demand, NoteKind, ReadCheck, Reads, TaskSpec, TimeOrder, UnixUser,
    Worker,
};
use grey_machine::reads::{ReadList, Reader};
use grey_node::attempts::read_list::with_read_list;
use grey_node::memory;
use grey_node::spawn::spawn_future;
use tokio::runtime::Handle;

use crate::confirmations::{Answer, Asker, Question, Questions};
use crate::node::Node;
use crate::pools::{Unchecked, pool_of};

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
            Ok(Answer::NoWorker) if self.is_confirmed_by_a_pool(node).await => Answer::Unchanged,
            Ok(answer) => answer,
            Err(_) => Answer::Miss(format!("no worker has checked its reads within {} s", timeout.as_secs())),
        }
    }

    /// Whether the run has read only programs, and the last worker of a pool that could run the task had the same ones.
    /// Data changes too often for that.
    async fn is_confirmed_by_a_pool(&self, node: &Node) -> bool {
        // A pool's report does not say which paths are closed to a mapped user.
        if self.reads.are_undeclared || self.spec.options.run_as.is_some() || node.live.pools.is_empty() {
            return false;
        }
        let tenant = self.tenant;
        let spec = self.spec.clone();
        let task = node.live.control.read_local(move |replica| Demand::of_new(replica.state(), tenant, spec));
        let Ok(Some(task)) = task.await else { return false };
        if !node.live.pools.confirms(&task, &self.reads.list) {
            return false;
        }
        let is_only_programs =
            with_read_list(&node.stored.blobs, &self.reads.list, |list| list.is_only_programs());
        memory::within(memory::of_background(), is_only_programs).await.unwrap_or(false)
    }

    async fn ask_a_worker(&self, node: &Node) -> Answer {
        let (tenant, spec, origin) = (self.tenant, self.spec.clone(), self.origin);
        let best = node.live.control.read_local(move |replica| {
            let state = replica.state();
            let checks = |worker: &Worker| worker.abilities.has(Ability::ReadCheck);
            let workers = state.workers_for(tenant, &spec);
            let worker = workers.max_by_key(|worker| (checks(worker), worker.node == origin, worker.node))?;
            let reader = reader_on(worker, &spec, state.user_of(tenant));
            Some((checks(worker), reader, worker.node, pool_of(worker).map(str::to_owned)))
        });
        let change = match (best.await.ok().flatten(), &node.workers.executor, &node.workers.remote_logs) {
            (Some((false, ..)), ..) if !is_search(&self.reads) => {
                Some(Some("its workers are too old to check what that run read".to_owned()))
            }
            (Some((true, reader, ..)), Some(executor), _) => {
                Some(executor.first_change(&node.stored.blobs, &self.reads.list, reader).await)
            }
            (Some((true, reader, worker, pool)), None, Some(workers)) => {
                let change = workers.check(&worker, &self.reads.list, &reader).await;
                if let (Some(change), Some(pool), false) = (&change, pool, self.reads.are_undeclared) {
                    node.live.pools.note_check(&pool, &self.reads.list, change.is_none());
                }
                change
            }
            _ => None,
        };
        change.map_or(Answer::NoWorker, |change| change.map_or(Answer::Unchanged, Answer::Miss))
    }
}

/// Has a new worker of a pool compare the pool's report of its programs with its machine, in the background.
pub fn renew_report(node: Arc<Node>, unchecked: Unchecked) {
    spawn_future(async move {
        let Some(workers) = &node.workers.remote_logs else { return };
        for list in &unchecked.lists {
            let check = workers.check(&unchecked.node, list, &Reader::Worker);
            // Without an answer, the lists wait for the next worker.
            let Ok(Some(change)) = tokio::time::timeout(CHECK_TIMEOUT, check).await else { return };
            node.live.pools.note_check(&unchecked.pool, list, change.is_none());
        }
    });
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
