//! Chooses the running attempts to preempt. Like a plan, this is a pure function of the state and the time.
//!
//! A task that has waited long enough may preempt a tenant that holds a larger share (`holdings.rs`). The shares are
//! compared as they would be afterwards: the victim's tenant, without the victim, must still hold at least as much as
//! the waiting tenant with its new task. Otherwise the two could preempt each other back and forth.
//!
//! The youngest attempts are chosen first, because they lose the least work. The search spares any that it turns out
//! not to need, and stops none unless the waiting task then fits.

use core::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::gang::Seats;
use super::holdings::{Account, Holdings};
use super::room::Run;
use super::service_share::Planner;
use super::victims::{Space, Victim};
use crate::fair_share::InOrder;
use crate::model::{TaskId, TaskSpec, TenantId, WorkerId, limits};
use crate::preemption::{Claim, NewClaim, Preempt, PreemptionSetting};
use crate::quotas::QuotaRoom;
use crate::state::State;

/// The most attempts that one search considers as victims. Each search begins at a different worker, so all are
/// considered over time.
const MAX_ATTEMPTS_CHECKED: usize = 4_096;

/// The most comparisons of a task with a worker or an attempt in one search. The remaining tasks wait for the next
/// search.
const MAX_STEPS: usize = 16_384;

/// How many workers with enough victims are compared to find the cheapest one. A gang divides this number among its
/// members.
const COMPARED_WORKERS: u32 = 16;

/// Decides which waiting tasks preempt which attempts at cluster time `now_ms`. The result is empty while preemption
/// is off.
pub fn preempt(state: &State, now_ms: u64) -> Preempt {
    let Some(setting) = state.preemption() else { return Preempt::default() };
    let has_waited = |group: TaskId| {
        state.groups.get(&group).is_some_and(|row| row.queued_at_ms.saturating_add(setting.wait_ms) <= now_ms)
    };
    let waits = |tenant: &TenantId| state.first_of_kinds(*tenant).any(|(key, _)| has_waited(key.group));
    let mut queues: BTreeMap<TenantId, Queue<'_>> = state
        .ready
        .iter()
        .filter(|(tenant, _)| waits(tenant))
        .map(|(tenant, all)| (*tenant, (all.iter(), None)))
        .collect();
    if queues.is_empty() || state.occupants.is_empty() || state.claims.len() >= limits::CLAIMS {
        return Preempt::default();
    }
    let mut search = Search::new(state, setting, now_ms);
    let mut turns: BinaryHeap<_> = queues.keys().map(|tenant| search.turn_of(*tenant)).collect();
    while search.steps < MAX_STEPS
        && search.claims.len() + state.claims.len() < limits::CLAIMS
        && let Some(Reverse((_, tenant))) = turns.pop()
        && let Some((waiting, current)) = queues.get_mut(&tenant)
    {
        let Some(key) = waiting.peek() else { continue };
        let next = || Run::next_of(state, key, state.spec(key.group)?)?;
        let run = current.take().or_else(next).filter(|run| has_waited(run.group));
        search.steps += 1;
        match run.filter(|run| search.make_room(tenant, run).is_some()) {
            Some(run) => {
                let members = run.spec.members();
                *current = run.after(members);
                if current.is_none() {
                    waiting.next();
                }
            }
            None => waiting.skip_kind(),
        }
        turns.push(search.turn_of(tenant));
    }
    Preempt { claims: search.claims }
}

/// The waiting tasks of a tenant, and the remainder of the run that the search is working on.
type Queue<'a> = (InOrder<'a>, Option<Run<'a>>);

struct Search<'a> {
    state: &'a State,
    setting: PreemptionSetting,
    /// Finds the room that is free without preemption, allowing for existing claims and reservations.
    planner: Planner<'a>,
    /// The task for which each reserved worker is kept.
    reserved_for: BTreeMap<WorkerId, TaskId>,
    /// The quota that each tenant will have left once its claims are placed and its interrupted attempts have
    /// stopped.
    quotas: BTreeMap<TenantId, QuotaRoom<'a>>,
    holdings: Holdings<'a>,
    /// The workers to search, each with its possible victims. Those where the least work would be lost come first.
    candidates: Vec<(WorkerId, Vec<Victim<'a>>)>,
    spaces: BTreeMap<WorkerId, Space<'a>>,
    /// The victims chosen so far, by [`Victim::key`].
    stopped: BTreeSet<TaskId>,
    claims: Vec<NewClaim>,
    steps: usize,
}

/// A waiting task or gang, and the room that it has found so far.
struct Claimant<'a> {
    task: TaskId,
    tenant: TenantId,
    spec: &'a TaskSpec,
    is_guaranteed: bool,
    /// It may preempt attempts of its own tenant that have a priority below this one.
    preempts_below: u8,
    /// Whether its tenant is at its quota, so that it can start only by preempting that tenant's own attempts.
    lacks_quota: bool,
    workers: Vec<WorkerId>,
    victims: Vec<Victim<'a>>,
    /// Copies of the workers' room with this claimant's changes. They are dropped if it turns out not to fit.
    spaces: BTreeMap<WorkerId, Space<'a>>,
}

impl<'a> Search<'a> {
    fn new(state: &'a State, setting: PreemptionSetting, now_ms: u64) -> Search<'a> {
        let (mut whole, mut planner) = (Planner::new(state), Planner::new(state));
        whole.fill(limits::PLAN_TASKS.min(MAX_STEPS as u32 / 8));
        let quotas = planner.place_claims();
        planner.room.reserved = whole.room.reserved;
        let mut search = Search {
            state,
            setting,
            planner,
            reserved_for: whole.reserved_for.iter().map(|(worker, task)| (*worker, task.rank.1)).collect(),
            quotas,
            holdings: Holdings::new(state),
            candidates: Vec::new(),
            spaces: BTreeMap::new(),
            stopped: BTreeSet::new(),
            claims: Vec::new(),
            steps: 0,
        };
        search.anticipate();
        search.find_candidates(now_ms);
        search
    }

    fn owner(&self, task: TaskId) -> Option<(TenantId, &'a TaskSpec)> {
        let state = self.state;
        let group = state.live.get(&task)?.group;
        Some((state.jobs.get(&state.groups.get(&group)?.job)?.info.tenant, state.spec(group)?))
    }

    fn quota(&mut self, tenant: TenantId) -> &mut QuotaRoom<'a> {
        let state = self.state;
        let room = || state.tenants.get(&tenant).map(|row| state.quota_room(tenant, row)).unwrap_or_default();
        self.quotas.entry(tenant).or_insert_with(room)
    }

    fn space(&mut self, worker: WorkerId) -> Option<&mut Space<'a>> {
        Some(match self.spaces.entry(worker) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry.insert(Space::of(self.state, worker)?),
        })
    }

    /// Counts earlier preemptions as if they were complete, so that the search does not correct the same imbalance
    /// twice: claims count as held, and their victims do not. Prefetched attempts do not count either, as they are
    /// not running.
    fn anticipate(&mut self) {
        let state = self.state;
        for (task, claim) in &state.claims {
            let Some((tenant, spec)) = self.owner(*task) else { continue };
            self.holdings.change(tenant, spec, spec.members().into());
            for worker in &claim.workers {
                self.space(*worker).into_iter().for_each(|space| space.add(spec));
            }
        }
        let is_held = |task: &&TaskId| state.live.get(task).is_some_and(|live| live.phase.worker().is_some());
        for task in state.interruptions.keys().filter(is_held) {
            let Some((tenant, spec)) = self.owner(*task) else { continue };
            self.holdings.change(tenant, spec, -1);
            self.quota(tenant).give_back(spec, 1);
        }
        let mut checked = 0;
        for (_, worker) in &state.seats.overfull {
            checked += state.occupants.get(worker).map_or(0, BTreeSet::len);
            if checked > MAX_ATTEMPTS_CHECKED + limits::WORKER_SLOTS as usize {
                break;
            }
            for attempt in state.prefetched_on(*worker) {
                self.owner(attempt.task)
                    .into_iter()
                    .for_each(|(tenant, spec)| self.holdings.change(tenant, spec, -1));
            }
        }
    }

    fn find_candidates(&mut self, now_ms: u64) {
        let state = self.state;
        // The starting point moves by a prime each second, so that every worker is reached even if one search covers
        // few.
        let first = (now_ms / 1_000).wrapping_mul(7_919) % (u64::from(state.meta.workers_registered) + 1);
        let first = WorkerId(u32::try_from(first).unwrap_or(0));
        let mut checked = 0;
        for (worker, tasks) in state.occupants.range(first..).chain(state.occupants.range(..first)) {
            if checked >= MAX_ATTEMPTS_CHECKED {
                break;
            }
            checked += tasks.len();
            if !Space::is_open(state, *worker) {
                continue;
            }
            let prefetched: BTreeSet<TaskId> =
                state.prefetched_on(*worker).iter().map(|attempt| attempt.task).collect();
            let victims = tasks.difference(&prefetched).filter_map(|task| Victim::of(state, *task, now_ms));
            let mut victims: Vec<Victim<'a>> = victims.collect();
            // Attempts with devices come first, because stopping any other attempt does not help a task that lacks
            // devices.
            victims.sort_by_cached_key(|one| (one.spec.devices.is_empty(), one.work(), Reverse(one.attempt)));
            self.candidates.push((*worker, victims));
        }
        self.candidates
            .sort_by_cached_key(|(worker, victims)| (victims.iter().map(Victim::work).min(), *worker));
    }

    /// The tenant that holds the least goes first.
    fn turn_of(&mut self, tenant: TenantId) -> Reverse<(u128, TenantId)> {
        Reverse((self.holdings.share(tenant, Account::Cluster), tenant))
    }

    /// Finds room for the first task of a run, or for its gang.
    fn make_room(&mut self, tenant: TenantId, run: &Run<'a>) -> Option<()> {
        let (state, task, members) = (self.state, run.range.first, run.spec.members());
        let spec: &'a TaskSpec = state.spec(run.group)?;
        // A task that was itself preempted may not preempt its own tenant, or each preemption could trigger another.
        let preempts_own = spec.options.preempts.is_some() && !state.interruptions.contains_key(&task);
        let lacks_quota = self.quota(tenant).times(spec) < members;
        let is_held_back = (lacks_quota && !preempts_own)
            || self.planner.room.room_of_job(run.group).is_some_and(|room| room < members)
            || state.waits_for_secrets_key(spec);
        if is_held_back || !spec.needs_room() {
            return None;
        }
        self.holdings.change(tenant, spec, members.into());
        let mut claimant = Claimant {
            task,
            tenant,
            spec,
            is_guaranteed: self.holdings.is_guaranteed(tenant, spec),
            preempts_below: if preempts_own { spec.priority } else { 0 },
            lacks_quota,
            workers: Vec::new(),
            victims: Vec::new(),
            spaces: BTreeMap::new(),
        };
        self.planner.room.end =
            self.planner.end_of(run.group, self.planner.expected_us(run, spec.timeout_ms));
        // A task within its tenant's guarantee ignores reservations, so they are set aside during its search.
        let reserved = claimant.is_guaranteed.then(|| core::mem::take(&mut self.planner.room.reserved));
        let found = self.find_workers(&mut claimant).and_then(|()| self.quota_after(&claimant));
        self.planner.room.reserved.extend(reserved.into_iter().flatten());
        let Some(quota) = found else {
            self.holdings.change(tenant, spec, -i64::from(members));
            claimant.victims.iter().for_each(|victim| self.set_stopped(victim, false));
            return None;
        };
        self.quotas.insert(tenant, quota);
        self.planner.room.take_of_job(run.group, members);
        self.commit(claimant);
        Some(())
    }

    /// The quota that the claimant's tenant has left once the victims have stopped and the claimant has started.
    /// `None` if the claimant would exceed the quota.
    fn quota_after(
        &mut self,
        Claimant { tenant, spec, victims, .. }: &Claimant<'a>,
    ) -> Option<QuotaRoom<'a>> {
        let mut quota = self.quota(*tenant).clone();
        let own = victims.iter().filter(|victim| victim.tenant == *tenant);
        own.for_each(|victim| quota.give_back(victim.spec, victim.spec.members()));
        (quota.times(spec) >= spec.members()).then_some(())?;
        quota.take(spec, spec.members());
        Some(quota)
    }

    fn commit(&mut self, claimant: Claimant<'a>) {
        let Claimant { task, spec, is_guaranteed, mut workers, victims, spaces, .. } = claimant;
        self.state.rank_workers(spec, &mut workers, |worker| *worker);
        let waits = workers.iter().any(|worker| spaces.get(worker).is_some_and(|space| space.has_leaving));
        self.spaces.extend(spaces);
        let (room, mut revoked) = (&mut self.planner.room, Vec::new());
        for worker in &workers {
            room.suitable(spec, *worker).and_then(|mut seat| room.take(&mut seat, spec, 1));
            room.settle();
        }
        // If the room is already free, the task gets no claim unless it is guaranteed: a claim would let it bypass
        // the planner's fair order of tenants.
        if waits || is_guaranteed {
            for worker in &workers {
                revoked.extend(
                    self.spaces.get_mut(worker).into_iter().flat_map(|space| space.prefetched.drain(..)),
                );
            }
            let victims = victims.iter().map(|victim| victim.attempt).collect();
            self.claims.push(NewClaim { task, claim: Claim { workers }, victims, revoked });
        }
    }

    fn set_stopped(&mut self, victim: &Victim<'a>, is_stopped: bool) {
        let members = i64::from(victim.spec.members());
        self.holdings.change(victim.tenant, victim.spec, if is_stopped { -members } else { members });
        if is_stopped {
            self.stopped.insert(victim.key());
        } else {
            self.stopped.remove(&victim.key());
        }
    }

    /// The room that a claimant can use on a worker, including the changes that it has made so far.
    fn space_for(&mut self, claimant: &Claimant<'a>, worker: WorkerId) -> Option<Space<'a>> {
        if let Some(changed) = claimant.spaces.get(&worker) {
            return Some(changed.clone());
        }
        let room = &self.planner.room;
        let is_reserved =
            room.reserved.get(&worker).is_some_and(|kept| !kept.admits(claimant.spec, room.end))
                && self.reserved_for.get(&worker) != Some(&claimant.task);
        let mut space = self.space(worker)?.clone();
        if is_reserved || claimant.lacks_quota {
            space.close();
        }
        Some(space)
    }

    /// Finds workers for all members within one site. The site with the most free room is tried first, as it needs
    /// the fewest victims.
    fn find_workers(&mut self, claimant: &mut Claimant<'a>) -> Option<()> {
        let (state, spec) = (self.state, claimant.spec);
        let free = if claimant.lacks_quota { BTreeMap::new() } else { self.planner.seats_for(spec) };
        let mut sites: BTreeMap<_, _> =
            free.into_iter().map(|(site, free)| (site, (free, Vec::new()))).collect();
        for (place, (worker, _)) in self.candidates.iter().enumerate().rev() {
            let site =
                spec.options.gang.and_then(|_| state.workers.get(worker)).map(|row| row.site_for(spec));
            sites
                .entry(site.unwrap_or_default())
                .or_insert_with(|| (Seats::none(spec), Vec::new()))
                .1
                .push(place);
        }
        let mut sites = Vec::from_iter(sites.into_values());
        sites.sort_by_key(|(free, _)| free.roster.missing());
        for (free, open) in sites {
            if self.find_at_site(claimant, free, open).is_some() {
                return Some(());
            }
            claimant.victims.drain(..).for_each(|victim| self.set_stopped(&victim, false));
            claimant.workers.clear();
            claimant.spaces.clear();
            if self.steps >= MAX_STEPS {
                break;
            }
        }
        None
    }

    /// Gives each member a worker: one with free room, or else the candidate in `open` whose victims lose the least work.
    fn find_at_site(
        &mut self,
        claimant: &mut Claimant<'a>,
        free: Seats<'a>,
        mut open: Vec<usize>,
    ) -> Option<()> {
        let (state, members, mut roster) = (self.state, claimant.spec.members(), free.roster);
        for (seat, count) in free.workers {
            (0..count).try_for_each(|_| self.take(claimant, seat.worker, Vec::new()))?;
        }
        while roster.missing() > 0 {
            let mut options = Vec::new();
            while options.len() < (COMPARED_WORKERS / members).max(1) as usize
                && self.steps < MAX_STEPS
                && let Some(place) = open.pop()
            {
                if roster.allowed(state.name_of_worker(self.candidates.get(place)?.0)) > 0 {
                    options.extend(self.victims_on(claimant, place).map(|victims| (place, victims)));
                } else {
                    self.steps += 1;
                }
            }
            // Only the workers that could take this member are tried for the next one. The others would fail again.
            open.extend(options.iter().rev().map(|(place, _)| *place));
            let cost =
                |victims: &[Victim<'_>]| (victims.iter().map(Victim::work).sum::<u128>(), victims.len());
            let (place, victims) =
                options.into_iter().min_by_key(|(place, victims)| (cost(victims), *place))?;
            let worker = self.candidates.get(place)?.0;
            roster.seat(state.name_of_worker(worker), 1);
            self.take(claimant, worker, victims)?;
        }
        Some(())
    }

    /// Puts the next member on `worker`, and counts `victims` as stopped.
    fn take(
        &mut self,
        claimant: &mut Claimant<'a>,
        worker: WorkerId,
        victims: Vec<Victim<'a>>,
    ) -> Option<()> {
        for victim in victims {
            self.set_stopped(&victim, true);
            claimant.victims.push(victim);
            for (task, held_by) in victim.attempts(self.state) {
                let mut space = self.space_for(claimant, held_by)?;
                space.remove(task, victim.spec);
                space.has_leaving = true;
                claimant.spaces.insert(held_by, space);
            }
        }
        let mut space = self.space_for(claimant, worker)?;
        space.add(claimant.spec);
        claimant.spaces.insert(worker, space);
        claimant.workers.push(worker);
        Some(())
    }

    /// The attempts to stop so that the next member fits on the candidate worker at `place`. `None` if stopping all
    /// that may be stopped is not enough.
    fn victims_on(&mut self, claimant: &Claimant<'a>, place: usize) -> Option<Vec<Victim<'a>>> {
        let (state, spec, worker) = (self.state, claimant.spec, self.candidates.get(place)?.0);
        self.steps += 1;
        self.planner.room.suitable_to_wait(spec, worker)?;
        let before = self.space_for(claimant, worker)?;
        let leave = |space: &mut Space<'a>, victim: &Victim<'a>| {
            let here = victim.attempts(state).filter(|(_, held_by)| *held_by == worker);
            here.for_each(|(task, _)| space.remove(task, victim.spec));
        };
        let (mut space, mut taken) = (before.clone(), Vec::new());
        for number in 0.. {
            let next = self.candidates.get(place).and_then(|(_, victims)| victims.get(number)).copied();
            let helps = |next: &Victim<'_>| !next.spec.devices.is_empty() || space.has_devices_for(spec);
            let Some(victim) = next.filter(|next| !space.fits(spec) && helps(next)) else { break };
            self.steps += 1;
            if !self.stopped.contains(&victim.key()) && self.may_stop(claimant, &victim) {
                self.set_stopped(&victim, true);
                leave(&mut space, &victim);
                taken.push(victim);
            }
        }
        taken.iter().for_each(|victim| self.set_stopped(victim, false));
        space.fits(spec).then_some(())?;
        // The last victim is certainly needed. It may free so much that some of the earlier ones can be spared.
        for spared in (0..taken.len().saturating_sub(1)).rev() {
            let mut space = before.clone();
            let others = taken.iter().enumerate().filter(|(number, _)| *number != spared);
            others.for_each(|(_, victim)| leave(&mut space, victim));
            self.steps += 1 + taken.len() / 8;
            if space.fits(spec) {
                taken.remove(spared);
            }
        }
        Some(taken)
    }

    fn may_stop(&mut self, claimant: &Claimant<'a>, victim: &Victim<'a>) -> bool {
        let is_shared = |account: &Account<'a>| Account::all_of(claimant.spec).any(|other| other == *account);
        let accounts =
            Account::all_of(victim.spec).filter(|account| account.judges(victim.spec)).filter(is_shared);
        let mut accounts = accounts.peekable();
        // Only a task that needs the same kind of device may preempt an attempt with devices, or these would sit
        // idle.
        if accounts.peek().is_none() {
            return false;
        }
        if victim.tenant == claimant.tenant {
            return victim.spec.priority < claimant.preempts_below;
        }
        let holdings = &mut self.holdings;
        if claimant.is_guaranteed {
            return !holdings.is_guaranteed(victim.tenant, victim.spec);
        }
        victim.run_ms >= self.setting.min_run_ms
            && victim.unsaved_ms <= self.setting.max_age_ms
            && accounts.all(|account| {
                let after = holdings.share(claimant.tenant, account);
                holdings.share(victim.tenant, account) > after
                    && holdings.rest(victim.tenant, account, victim.spec, victim.spec.members().into())
                        >= after
            })
    }
}
