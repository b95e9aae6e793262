//! Wall clocks that jump, and retention by them. The leader uses the same rules of the core as a real one.

use grey_core::{Command, ConfirmTime, Retained, SetRetention, Uptime, agreed_clock};

use crate::NodeMutant;
use crate::checkers::retention::LOG_RETENTION_MS;
use crate::network::NodeIndex;
use crate::random::Stream;
use crate::workload::WALL_MS;
use crate::world::{Node, Process, World};

const DAY_MS: u64 = 24 * 3_600_000;
const MAX_JUMP_DAYS: u64 = 60;

impl World {
    /// Sets a clock days ahead or behind, or corrects it. More than half of the jumps hit the leader.
    pub fn jump_clock(&mut self, chance: &mut Stream) {
        let (anybody, draw) = (chance.index(self.nodes.len()), chance.next());
        let victim = self.leader().filter(|_| draw & 1 == 0).unwrap_or(anybody);
        // Wrong clocks differ from each other, because a majority is believed.
        let by_ms = ((2 + (draw >> 3) % MAX_JUMP_DAYS) * DAY_MS + victim as u64 * 600_000) as i64;
        let Some(node) = self.nodes.get_mut(victim) else { return };
        node.wall_offset_ms = match (draw & 2 == 0 && node.wall_offset_ms != 0, draw & 4 == 0) {
            (true, _) => 0,
            (false, true) => by_ms,
            (false, false) => -by_ms,
        };
        if let Process::Client(client) = &mut node.process {
            client.set_wall_offset(node.wall_offset_ms);
        }
    }

    /// The leader's clocks. Each start of its process counts as a boot.
    fn reading(&self, index: NodeIndex, leader: &Node) -> ConfirmTime {
        let clock_ms = |node: &Node| WALL_MS.saturating_add_signed(node.wall_offset_ms) + self.now_us / 1_000;
        let clocks_ms: Vec<u64> =
            self.nodes.iter().filter(|node| node.server().is_some()).map(clock_ms).collect();
        let agreed_ms = agreed_clock(&clocks_ms, self.servers);
        let boot = (index as u64) << 32 | u64::from(leader.life);
        let uptime = Uptime { machine: None, boot, elapsed_ms: leader.clock.local_us(self.now_us) / 1_000 };
        ConfirmTime { wall_ms: agreed_ms.unwrap_or(clock_ms(leader)), is_agreed: agreed_ms.is_some(), uptime }
    }

    /// The leader's next commands about the date and retention.
    pub fn retention_commands(&self, index: NodeIndex) -> Option<Vec<Command>> {
        let leader = self.nodes.get(index)?;
        let state = leader.server()?.replica().state();
        let (time, reading) = (state.confirmed_time()?, self.reading(index, leader));
        let trusts_own_clock = self.node_mutant == Some(NodeMutant::ReleaseByOwnClock);
        let Some(retention) = state.retention() else {
            let times_ms = Retained::ALL
                .map(|kind| (kind, if kind == Retained::Logs { LOG_RETENTION_MS } else { DAY_MS }));
            // The protection begins with one right reading, as at the founding of a real cluster.
            let first = ConfirmTime { wall_ms: WALL_MS + self.now_us / 1_000, ..reading };
            return Some(vec![if time.confirmed_ms() == 0 && !trusts_own_clock {
                Command::ConfirmTime(first)
            } else {
                Command::SetRetention(SetRetention { times_ms: times_ms.into() })
            }]);
        };
        if trusts_own_clock {
            let own_ms = WALL_MS.saturating_add_signed(leader.wall_offset_ms) + self.now_us / 1_000;
            return Some(vec![Command::ReleaseStorage(retention.due_release(|age_ms| own_ms - age_ms)?)]);
        }
        // Scans are rarer than readings, and end with the storm so that the log comes to rest.
        let scans = !self.calm && (self.now_us / 100_000).is_multiple_of(5);
        let release = retention.due_release(|age_ms| time.after(&reading).ago(age_ms)).filter(|_| scans);
        let confirmation =
            (release.is_some() || time.is_due(&reading)).then_some(Command::ConfirmTime(reading));
        Some(confirmation.into_iter().chain(release.map(Command::ReleaseStorage)).collect())
    }
}
