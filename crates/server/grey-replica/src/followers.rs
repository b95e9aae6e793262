//! The leader's view of the other servers: whether they answer, lag behind, or receive a snapshot. It starts anew with
//! every leadership.

use std::collections::BTreeMap;

use raft::{ProgressState, StateRole};

use crate::output::Output;
use crate::replica::{Replica, TICK_MS};

/// A server without an answer for this time is lost, in milliseconds. The heartbeat interval is 50 ms.
const LOST_AFTER_MS: u64 = 2_000;
/// The same for a server that receives a snapshot over an intact connection. It does not answer while it writes the
/// snapshot to its disk.
const LOST_IN_SNAPSHOT_AFTER_MS: u64 = 15_000;
/// A server that lacks an entry for this time after its commit is behind, in milliseconds.
const BEHIND_AFTER_MS: u64 = 2_000;

/// How a server keeps up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerState {
    /// It has all entries but the very latest.
    InStep,
    /// It answers, but lacks entries that were committed some time ago.
    Behind,
    /// It lacks entries that the log has dropped, and receives a snapshot.
    Snapshot,
    /// It does not answer.
    Lost,
}

impl FollowerState {
    /// Every state.
    pub const ALL: [FollowerState; 4] =
        [FollowerState::InStep, FollowerState::Behind, FollowerState::Snapshot, FollowerState::Lost];

    /// The name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            FollowerState::InStep => "in_step",
            FollowerState::Behind => "behind",
            FollowerState::Snapshot => "snapshot",
            FollowerState::Lost => "lost",
        }
    }
}

/// The leader's view of another server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// Its number.
    pub server: u64,
    pub state: FollowerState,
    /// The duration of this state in milliseconds, at most since the leadership began.
    pub for_ms: u64,
    /// The number of committed entries that it lacks. If it has not answered in this leadership, only those since then
    /// count.
    pub behind: u64,
}

/// The engine's data about a server at one moment.
#[derive(Debug, Clone, Copy)]
struct Seen {
    has_answered: bool,
    matched: u64,
    takes_snapshot: bool,
}

/// Measurements of a server.
#[derive(Debug, Clone)]
struct Watched {
    /// `None` until it is certain.
    state: Option<FollowerState>,
    since_ms: u64,
    silent_ms: u64,
    /// Whether the connection to it broke since it answered last.
    is_cut: bool,
    /// A committed index with its time, and whether the server has reached such an index since it answers again.
    mark: (u64, u64),
    has_reached: bool,
    /// The time that the server needed to reach the previous mark.
    lag_ms: u64,
    /// The commit index when the server was first seen.
    first_commit: u64,
}

impl Watched {
    fn new(commit: u64, now_ms: u64) -> Watched {
        Watched {
            state: None,
            since_ms: now_ms,
            silent_ms: 0,
            is_cut: false,
            mark: (commit, now_ms),
            has_reached: false,
            lag_ms: 0,
            first_commit: commit,
        }
    }

    fn is_silent(&self) -> bool {
        let takes_snapshot = self.state == Some(FollowerState::Snapshot) && !self.is_cut;
        self.silent_ms >= if takes_snapshot { LOST_IN_SNAPSHOT_AFTER_MS } else { LOST_AFTER_MS }
    }

    /// Restarts the measurement of its lag.
    fn begin(&mut self, commit: u64, now_ms: u64) {
        (self.mark, self.has_reached, self.lag_ms) = ((commit, now_ms), false, 0);
    }

    /// Its current state. While that is uncertain, the earlier one stays.
    fn judge(&mut self, seen: Seen, commit: u64, elapsed_ms: u64, now_ms: u64) -> Option<FollowerState> {
        if seen.has_answered {
            if self.is_silent() {
                self.begin(commit, now_ms);
            }
            (self.silent_ms, self.is_cut) = (0, false);
        } else {
            self.silent_ms = self.silent_ms.saturating_add(elapsed_ms);
        }
        if self.is_silent() {
            return Some(FollowerState::Lost);
        }
        if seen.takes_snapshot {
            self.begin(commit, now_ms);
            return Some(FollowerState::Snapshot);
        }
        let (index, marked_ms) = self.mark;
        if seen.matched >= index {
            self.lag_ms = now_ms - marked_ms;
            (self.mark, self.has_reached) = ((commit, now_ms), true);
        }
        match self.lag_ms.max(now_ms - self.mark.1) {
            BEHIND_AFTER_MS.. => Some(FollowerState::Behind),
            _ if self.has_reached => Some(FollowerState::InStep),
            _ => self.state,
        }
    }
}

/// The leader's measurements of the other servers.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    now_ms: u64,
    term: u64,
    watched: BTreeMap<u64, Watched>,
}

impl Followers {
    /// Reports that the connection to a server broke.
    pub(crate) fn cut(&mut self, server: u64) {
        if let Some(watched) = self.watched.get_mut(&server) {
            watched.is_cut = true;
        }
    }

    /// Updates a server from the engine's data. Returns its state if that has changed. An initial `InStep` is not
    /// reported.
    fn saw(&mut self, server: u64, seen: Seen, commit: u64, elapsed_ms: u64) -> Option<FollowerState> {
        let now_ms = self.now_ms;
        let watched = self.watched.entry(server).or_insert_with(|| Watched::new(commit, now_ms));
        let state = watched.judge(seen, commit, elapsed_ms, now_ms)?;
        let before = watched.state.replace(state);
        if before == Some(state) {
            return None;
        }
        let is_lost = state == FollowerState::Lost;
        watched.since_ms = if is_lost { now_ms.saturating_sub(watched.silent_ms) } else { now_ms };
        (before.is_some() || state != FollowerState::InStep).then_some(state)
    }
}

impl Replica {
    /// Updates the state of the other servers. A pause of this server counts as 2 ticks at most, because it does not
    /// mean that the others are silent.
    pub(crate) fn watch_followers(&mut self, elapsed_ms: u64) {
        let raft = &self.engine.raft;
        let followers = &mut self.followers;
        if raft.state != StateRole::Leader || raft.term != followers.term {
            followers.watched.clear();
            followers.term = raft.term;
        }
        if raft.state != StateRole::Leader {
            return;
        }
        let elapsed_ms = elapsed_ms.min(2 * TICK_MS);
        followers.now_ms = followers.now_ms.saturating_add(elapsed_ms);
        let (own, commit, first_index) = (raft.id, raft.raft_log.committed, raft.raft_log.first_index());
        followers.watched.retain(|server, _| raft.prs().get(*server).is_some());
        let mut others: Vec<_> = raft.prs().iter().filter(|(server, _)| **server != own).collect();
        others.sort_unstable_by_key(|(server, _)| **server);
        for (server, progress) in others {
            // Between a failed snapshot and the next one, the server still needs one.
            let needs_another = progress.matched + 1 < first_index
                && followers
                    .watched
                    .get(server)
                    .is_some_and(|watched| watched.state == Some(FollowerState::Snapshot));
            let seen = Seen {
                has_answered: progress.recent_active,
                matched: progress.matched,
                takes_snapshot: progress.state == ProgressState::Snapshot || needs_another,
            };
            if let Some(state) = followers.saw(*server, seen, commit, elapsed_ms) {
                self.outputs.push_back(Output::Follower { server: *server, state });
            }
        }
    }

    /// The other servers whose state is certain. Empty unless this server leads.
    pub fn followers(&self) -> impl Iterator<Item = Follower> + '_ {
        let (now_ms, commit) = (self.followers.now_ms, self.commit_index());
        self.followers.watched.iter().filter_map(move |(server, watched)| {
            let matched = self.engine.raft.prs().get(*server).map_or(0, |progress| progress.matched);
            Some(Follower {
                server: *server,
                state: watched.state?,
                for_ms: now_ms.saturating_sub(watched.since_ms),
                behind: commit.saturating_sub(if matched == 0 { watched.first_commit } else { matched }),
            })
        })
    }

    /// The number of voters that the cluster can lose before it stops; `None` unless this server leads. Only voters in
    /// step count, because the others have to catch up before they help to commit.
    pub fn losses_tolerated(&self) -> Option<u64> {
        if !self.leads() {
            return None;
        }
        let in_step = |voter: &&u64| {
            let watched = self.followers.watched.get(voter);
            **voter == self.id() || watched.is_some_and(|found| found.state == Some(FollowerState::InStep))
        };
        let membership = self.membership();
        let halves = [&membership.voters, &membership.voters_outgoing];
        let tolerated = halves.into_iter().filter(|voters| !voters.is_empty()).map(|voters| {
            let majority = voters.len() / 2 + 1;
            voters.iter().filter(in_step).count().saturating_sub(majority) as u64
        });
        tolerated.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWERS: Seen = Seen { has_answered: true, matched: 0, takes_snapshot: false };

    /// Advances the time in ticks, with one server for which the engine has the data of `seen`. Returns the reported
    /// states.
    fn pass(
        followers: &mut Followers,
        time_ms: u64,
        seen: impl Fn(u64) -> Seen,
    ) -> Vec<(u64, FollowerState)> {
        let mut news = Vec::new();
        for tick in 1..=time_ms / TICK_MS {
            followers.now_ms += TICK_MS;
            // An entry is committed in each tick.
            let commit = followers.now_ms / TICK_MS;
            if let Some(state) = followers.saw(2, seen(commit), commit, TICK_MS) {
                news.push((tick * TICK_MS, state));
            }
        }
        news
    }

    #[test]
    fn follower_that_answers_now_and_then_stays_in_step() {
        let mut followers = Followers::default();
        // The engine resets `recent_active` at each election timeout.
        let news = pass(&mut followers, 10_000, |commit| Seen {
            has_answered: commit % 6 == 0,
            matched: commit.saturating_sub(3),
            ..ANSWERS
        });
        assert_eq!((news, followers.watched[&2].state), (vec![], Some(FollowerState::InStep)));
    }

    #[test]
    fn silent_follower_is_lost_and_in_step_again_after_catching_up() {
        let mut followers = Followers::default();
        pass(&mut followers, 1_000, |commit| Seen { matched: commit, ..ANSWERS });
        let silent = Seen { has_answered: false, matched: 20, takes_snapshot: false };
        let news = pass(&mut followers, 60_000, |_| silent);
        assert_eq!(news, [(LOST_AFTER_MS, FollowerState::Lost)], "said once");
        assert_eq!(followers.watched[&2].since_ms, 1_000);
        // It answers again, but has to catch up. `Behind` is reported only if that takes long.
        assert_eq!(pass(&mut followers, 1_000, |_| Seen { matched: 100, ..ANSWERS }), []);
        let news = pass(&mut followers, 1_000, |commit| Seen { matched: commit, ..ANSWERS });
        assert_eq!(news, [(TICK_MS, FollowerState::InStep)]);
    }

    #[test]
    fn constantly_lagging_follower_is_reported_behind_once() {
        let mut followers = Followers::default();
        pass(&mut followers, 1_000, |commit| Seen { matched: commit, ..ANSWERS });
        let lags = |commit: u64| Seen { matched: commit - 60.min(commit), ..ANSWERS };
        let news = pass(&mut followers, 30_000, lags);
        assert_eq!(news.iter().map(|(_, state)| *state).collect::<Vec<_>>(), [FollowerState::Behind]);
        let news = pass(&mut followers, 1_000, |commit| Seen { matched: commit, ..ANSWERS });
        assert_eq!(news.iter().map(|(_, state)| *state).collect::<Vec<_>>(), [FollowerState::InStep]);
    }

    #[test]
    fn snapshot_extends_follower_timeout_unless_connection_broke() {
        for (is_cut, lost_after_ms) in [(false, LOST_IN_SNAPSHOT_AFTER_MS), (true, LOST_AFTER_MS)] {
            let mut followers = Followers::default();
            let takes = Seen { takes_snapshot: true, ..ANSWERS };
            assert_eq!(pass(&mut followers, 1_000, |_| takes), [(TICK_MS, FollowerState::Snapshot)]);
            if is_cut {
                followers.cut(2);
            }
            let news = pass(&mut followers, 20_000, |_| Seen { has_answered: false, ..takes });
            assert_eq!(news, [(lost_after_ms, FollowerState::Lost)]);
        }
    }
}
