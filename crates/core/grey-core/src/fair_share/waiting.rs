//! The waiting tasks of a tenant, grouped by their requirements for a worker. If one task of a kind cannot be placed,
//! no other of that kind can, so a plan skips the whole kind at once.

use core::cmp::Reverse;
use core::iter::Chain;
use std::collections::binary_heap::PeekMut;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque, btree_set, vec_deque};
use std::sync::Arc;

use super::pool::{Pool, PoolUse, pools_of};
use crate::model::{
    Ability, Architecture, CardPart, Constraints, Devices, ExecutorKind, GpuNeeds, JobId, PlacementRules,
    RequiredOptions, Resources, TaskId, TaskMounts, TaskSpec, TenantId, WorkerChoice,
};
use crate::state::State;

/// The requirements that decide where a task can be placed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskKind {
    executor: ExecutorKind,
    resources: Resources,
    /// A quota of storage can have room for one output limit and not for another.
    output_limit_bytes: u64,
    devices: Vec<Devices>,
    constraints: Constraints,
    placement: Option<Arc<PlacementRules>>,
    /// The numbers of the abilities that the task needs.
    options: Vec<u16>,
    /// The directories of workers that the task names.
    mounts: Option<TaskMounts>,
    /// The part, the model and the memory of its GPUs.
    cards: (Option<CardPart>, Option<String>, Option<u64>),
    /// Whether it is not preemptible, which counts against a quota, and whether it preempts within its tenant.
    preemption: (Option<()>, Option<()>),
    /// The job, if it limits the number of its held tasks.
    limited_by: Option<JobId>,
}

fn tags(options: RequiredOptions, architecture: Option<Architecture>) -> impl Iterator<Item = u16> {
    options
        .iter()
        .map(|(_, ability)| ability)
        .chain(architecture.map(Ability::Architecture))
        .map(Ability::number)
}

impl TaskKind {
    /// The kind of a task. `limited_by` is its job, if that has a limit or its tasks avoid nodes.
    pub(crate) fn of(spec: &TaskSpec, limited_by: Option<JobId>) -> TaskKind {
        let WorkerChoice {
            options,
            devices,
            gpu,
            constraints,
            placement,
            architecture,
            mounts,
            avoided_nodes: _,
        } = spec.worker_choice();
        let GpuNeeds { part, model, memory_bytes } = gpu;
        TaskKind {
            cards: (part, model.map(str::to_owned), memory_bytes),
            preemption: (spec.options.non_preemptible, spec.options.preempts),
            executor: spec.executor,
            resources: spec.resources,
            output_limit_bytes: spec.output_limit_bytes,
            devices: devices.to_vec(),
            constraints: constraints.clone(),
            placement: placement.cloned(),
            options: tags(options, architecture).collect(),
            mounts: mounts.cloned(),
            limited_by,
        }
    }

    /// Whether this is the kind of a task, as [`TaskKind::of`] returns it.
    fn is_of(&self, spec: &TaskSpec, limited_by: Option<JobId>) -> bool {
        let WorkerChoice {
            options,
            devices,
            gpu,
            constraints,
            placement,
            architecture,
            mounts,
            avoided_nodes: _,
        } = spec.worker_choice();
        self.resources == spec.resources
            && self.output_limit_bytes == spec.output_limit_bytes
            && self.executor == spec.executor
            && self.devices == devices
            && self.constraints == *constraints
            && self.placement.as_ref() == placement
            && self.options.iter().copied().eq(tags(options, architecture))
            && self.mounts.as_ref() == mounts
            && gpu
                == GpuNeeds { part: self.cards.0, model: self.cards.1.as_deref(), memory_bytes: self.cards.2 }
            && self.preemption == (spec.options.non_preemptible, spec.options.preempts)
            && self.limited_by == limited_by
    }
}

/// Tasks that a queue holds in an array before its set, when it fills it.
const NEAR_TASKS: usize = 16;

/// Kinds of a tenant that are compared one by one. Most tenants have fewer.
const LISTED_KINDS: usize = 4;

/// The waiting tasks of a kind, in 3 parts. So a placement rarely searches the set, and its cost does not grow with the
/// number of tasks.
#[derive(Debug, Clone)]
struct KindQueue {
    /// Requirements of all tasks of the kind. Unset for the tasks of a job with a limit, whose workers change.
    needs: Option<KindFacts>,
    pools: Vec<PoolUse>,
    first: ReadyKey,
    /// The tasks after it, ascending.
    near: VecDeque<ReadyKey>,
    /// The tasks after these.
    far: BTreeSet<ReadyKey>,
}

/// Everything that a plan needs to know of the tasks of a kind. Reading the specification of each task instead costs
/// several cache misses, because the state has too many of them for the cache.
#[derive(Debug, Clone)]
pub(crate) struct KindFacts {
    /// The specification of one task. Others of the kind may have another name, command or timeout, and other values of
    /// their options.
    pub(crate) spec: Arc<TaskSpec>,
    /// No waiting task of the kind has a shorter timeout.
    pub(crate) timeout_ms: u64,
}

impl KindQueue {
    fn keys(&self) -> impl Iterator<Item = &ReadyKey> {
        core::iter::once(&self.first).chain(&self.near).chain(&self.far)
    }

    fn head(&self) -> Reverse<Head<'_>> {
        Reverse(Head { key: &self.first, queue: self, later: self.near.iter().chain(&self.far) })
    }

    fn insert(&mut self, key: ReadyKey) {
        let key = if key < self.first { core::mem::replace(&mut self.first, key) } else { key };
        if key == self.first {
            return;
        }
        let is_near = self.near.back().is_some_and(|last| key <= *last);
        if !is_near && (!self.far.is_empty() || self.near.len() >= NEAR_TASKS) {
            self.far.insert(key);
            return;
        }
        if let Err(place) = self.near.binary_search(&key) {
            self.near.insert(place, key);
        }
        if self.near.len() > 2 * NEAR_TASKS {
            self.far.extend(self.near.pop_back());
        }
    }

    /// Removes the first task. Returns `false` if no other waits, and keeps it.
    fn remove_first(&mut self) -> bool {
        if self.near.is_empty() {
            self.near.extend(core::iter::from_fn(|| self.far.pop_first()).take(NEAR_TASKS));
        }
        match self.near.pop_front() {
            Some(next) => self.first = next,
            None => return false,
        }
        true
    }

    fn note_timeout(&mut self, spec: &TaskSpec) {
        if let Some(needs) = &mut self.needs {
            needs.timeout_ms = needs.timeout_ms.min(spec.timeout_ms);
        }
    }

    fn remove_later(&mut self, key: &ReadyKey) {
        match self.near.binary_search(key) {
            Ok(place) => drop(self.near.remove(place)),
            Err(_) => drop(self.far.remove(key)),
        }
    }
}

/// Two queues are equal if their tasks are.
impl PartialEq for KindQueue {
    fn eq(&self, other: &KindQueue) -> bool {
        self.keys().eq(other.keys())
    }
}

impl Eq for KindQueue {}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waiting {
    kinds: BTreeMap<TaskKind, KindQueue>,
    /// The number of `kinds` that need a pool.
    pool_kinds: usize,
}

impl Waiting {
    /// Adds a task. `limited_by` is its job, if that has a limit. `shared` has the specification of another tenant's
    /// queue, so that the queues of many tenants with the same requirements share one.
    pub(crate) fn insert(
        &mut self,
        spec: &Arc<TaskSpec>,
        limited_by: Option<JobId>,
        key: ReadyKey,
        shared: &mut Option<Arc<TaskSpec>>,
    ) {
        let mut listed = self.kinds.iter_mut().take(LISTED_KINDS);
        if let Some((_, queue)) = listed.find(|(kind, _)| kind.is_of(spec, limited_by)) {
            queue.insert(key);
            queue.note_timeout(spec);
            return;
        }
        match self.kinds.entry(TaskKind::of(spec, limited_by)) {
            Entry::Vacant(entry) => {
                let known = shared.as_ref().filter(|known| entry.key().is_of(known, limited_by));
                let spec_of_kind = known.unwrap_or(spec).clone();
                let needs = KindFacts { spec: spec_of_kind.clone(), timeout_ms: spec.timeout_ms };
                let needs = limited_by.is_none().then_some(needs);
                if needs.is_some() {
                    *shared = Some(spec_of_kind);
                }
                let pools = pools_of(spec);
                self.pool_kinds += usize::from(!pools.is_empty());
                entry.insert(KindQueue {
                    needs,
                    pools,
                    first: key,
                    near: VecDeque::new(),
                    far: BTreeSet::new(),
                });
            }
            Entry::Occupied(mut entry) => {
                entry.get_mut().insert(key);
                entry.get_mut().note_timeout(spec);
            }
        }
    }

    /// Removes a task that is the first of its kind and not the last one. Returns `false` if it did not find it, which
    /// it does without the task's specification.
    pub(crate) fn remove_first(&mut self, key: &ReadyKey) -> bool {
        let mut listed = self.kinds.values_mut().take(LISTED_KINDS);
        listed.find(|queue| queue.first == *key).is_some_and(KindQueue::remove_first)
    }

    pub(crate) fn remove(&mut self, kind: &TaskKind, key: &ReadyKey) {
        let Some(queue) = self.kinds.get_mut(kind) else { return };
        if *key != queue.first {
            queue.remove_later(key);
        } else if !queue.remove_first() {
            self.pool_kinds -= usize::from(!queue.pools.is_empty());
            self.kinds.remove(kind);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// All tasks in the order of their placement.
    pub fn iter(&self) -> InOrder<'_> {
        InOrder::of(self.kinds.values())
    }

    /// The `most` kinds that need a pool and whose tasks are first.
    fn first_pool_kinds(&self, most: usize) -> Vec<&KindQueue> {
        let kinds = self.kinds.values().filter(|queue| !queue.pools.is_empty());
        let mut kinds: Vec<&KindQueue> = kinds.take(self.pool_kinds).collect();
        if kinds.len() > most {
            kinds.select_nth_unstable_by_key(most, |queue| queue.first);
            kinds.truncate(most);
        }
        kinds
    }

    /// The first task and the pools of each of the first `most` kinds that need a pool.
    pub(crate) fn firsts_in_pools(&self, most: usize) -> impl Iterator<Item = (ReadyKey, &[PoolUse])> {
        self.first_pool_kinds(most).into_iter().map(|queue| (queue.first, queue.pools.as_slice()))
    }

    /// The pools of the first `most` kinds that need one. A pool can repeat.
    pub(crate) fn pools(&self, most: usize) -> impl Iterator<Item = Pool> {
        self.firsts_in_pools(most).flat_map(|(_, pools)| pools).map(|used| used.pool)
    }

    /// The first `most` kinds that need a pool, each by itself with its pools, and all other tasks.
    pub(crate) fn by_pool_kinds(&self, most: usize) -> (Vec<(&[PoolUse], InOrder<'_>)>, InOrder<'_>) {
        let apart = self.first_pool_kinds(most);
        let last = apart.iter().map(|queue| queue.first).max();
        let others = self.kinds.values().filter(|queue| queue.pools.is_empty() || Some(queue.first) > last);
        let apart = apart.into_iter().map(|queue| (queue.pools.as_slice(), InOrder::of([queue])));
        (apart.collect(), InOrder::of(others))
    }
}

impl<'a> IntoIterator for &'a Waiting {
    type Item = &'a ReadyKey;
    type IntoIter = InOrder<'a>;

    fn into_iter(self) -> InOrder<'a> {
        self.iter()
    }
}

/// The next task of a kind, and the tasks after it.
#[derive(Debug, Clone)]
struct Head<'a> {
    key: &'a ReadyKey,
    queue: &'a KindQueue,
    later: Chain<vec_deque::Iter<'a, ReadyKey>, btree_set::Iter<'a, ReadyKey>>,
}

impl PartialEq for Head<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for Head<'_> {}

impl PartialOrd for Head<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Head<'_> {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.key.cmp(other.key)
    }
}

/// Waiting tasks in the order of their placement.
#[derive(Debug, Clone)]
pub struct InOrder<'a> {
    heads: BinaryHeap<Reverse<Head<'a>>>,
    /// Whether the first task was returned already. The search for the one after it waits until somebody needs it.
    is_taken: bool,
}

impl<'a> InOrder<'a> {
    fn of(kinds: impl IntoIterator<Item = &'a KindQueue>) -> InOrder<'a> {
        InOrder { heads: kinds.into_iter().map(KindQueue::head).collect(), is_taken: false }
    }

    /// Removes the first task if it was returned.
    fn advance(&mut self) {
        if !core::mem::take(&mut self.is_taken) {
            return;
        }
        let Some(mut head) = self.heads.peek_mut() else { return };
        match head.0.later.next() {
            Some(next) => head.0.key = next,
            None => drop(PeekMut::pop(head)),
        }
    }

    /// The next task, without removing it.
    pub(crate) fn peek(&mut self) -> Option<&'a ReadyKey> {
        self.advance();
        self.heads.peek().map(|head| head.0.key)
    }

    /// The next task like [`InOrder::peek`], and the needs of its kind.
    pub(crate) fn peek_with_needs(&mut self) -> Option<(&'a ReadyKey, Option<&'a KindFacts>)> {
        self.advance();
        self.heads.peek().map(|head| (head.0.key, head.0.queue.needs.as_ref()))
    }

    /// Skips the next task and all others of its kind.
    pub(crate) fn skip_kind(&mut self) {
        self.advance();
        self.heads.pop();
    }
}

impl<'a> Iterator for InOrder<'a> {
    type Item = &'a ReadyKey;

    fn next(&mut self) -> Option<&'a ReadyKey> {
        let key = self.peek()?;
        self.is_taken = true;
        Some(key)
    }
}

/// The position of a waiting task in its tenant's queue: by priority and age, then by submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadyKey {
    /// [`Group::rank`], lowest first.
    pub rank: u64,
    /// The lowest waiting task of the group, or a task that waits for a new assignment.
    pub task: TaskId,
    pub group: TaskId,
}

impl State {
    /// The waiting tasks of each tenant, in the order of their placement.
    pub fn ready(&self) -> &BTreeMap<TenantId, Waiting> {
        &self.ready
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use proptest::prelude::*;

    use super::*;
    use crate::model::TaskId;

    fn spec(number: u64) -> Arc<TaskSpec> {
        Arc::new(TaskSpec {
            name: String::new(),
            executor: ExecutorKind::Noop,
            command: Vec::new(),
            environment: Vec::new(),
            stdin: None,
            inputs: Vec::new(),
            outputs: Vec::new(),
            resources: Resources { cpu_millicores: number, memory_bytes: 0, disk_bytes: 0 },
            devices: Vec::new(),
            constraints: Constraints::default(),
            priority: 100,
            retries: Default::default(),
            timeout_ms: 1_000,
            output_limit_bytes: 0,
            options: Default::default(),
        })
    }

    fn key(rank: u64, task: u64) -> ReadyKey {
        ReadyKey { rank, task: TaskId(task), group: TaskId(task) }
    }

    proptest! {
        #[test]
        fn tasks_of_all_kinds_come_in_order_and_whole_kinds_can_be_skipped(
            changes in prop::collection::vec((prop::bool::weighted(0.6), 0..6u64, 0..4u64, 0..60u64), 0..300),
            skipped in 0..12usize,
        ) {
            let (mut waiting, mut expected, mut shared) = (Waiting::default(), BTreeMap::new(), None);
            for (is_new, number, rank, task) in changes {
                // A task has 1 kind and 1 rank.
                let key = key(rank, 4 * task + rank);
                if is_new && expected.get(&key).is_none_or(|known| *known == number) {
                    waiting.insert(&spec(number), None, key, &mut shared);
                    expected.insert(key, number);
                } else if !is_new
                    && let Some(number) = expected.remove(&key)
                    && !waiting.remove_first(&key)
                {
                    waiting.remove(&TaskKind::of(&spec(number), None), &key);
                }
                prop_assert!(waiting.iter().eq(expected.keys()));
                prop_assert_eq!(waiting.is_empty(), expected.is_empty());
            }
            let mut order = waiting.iter();
            for _ in 0..skipped {
                order.next();
            }
            let next = expected.iter().nth(skipped).map(|(key, number)| (*key, *number));
            prop_assert_eq!(order.peek().copied(), next.map(|(key, _)| key));
            order.skip_kind();
            let rest = expected.iter().skip(skipped).filter(|(_, number)| next.is_some_and(|next| next.1 != **number));
            prop_assert!(order.eq(rest.map(|(key, _)| key)));
        }
    }
}
