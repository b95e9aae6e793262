//! Finds servers without recent faults, which have no excuse for losing leadership.

use crate::cost::Cost;
use crate::fact::Fact;
use crate::network::NodeIndex;
use crate::world::{Node, World};

/// Time for which a fault excuses its consequences, in microseconds.
const EXCUSED_US: u64 = 2_000_000;
/// Links that lose or delay more messages of a million than this are a permanent fault of every server.
const STEADY_PER_MILLION: u64 = 30_000;

impl Node {
    /// End of the last fault of this node.
    fn touched_until_us(&self) -> u64 {
        let ends = [self.paused_until_us, self.slow.0, self.late_until_us, self.slow_disk_until_us];
        ends.into_iter().fold(self.clock.started_us, u64::max)
    }
}

impl World {
    fn is_untouched(&self, index: NodeIndex) -> bool {
        let since_us = self.nodes.get(index).map_or(u64::MAX, Node::touched_until_us);
        self.is_up(index) && since_us.saturating_add(EXCUSED_US) <= self.now_us
    }

    /// Number of members without a recent fault that the server at `index` can reach, itself included; 0 if it had a
    /// fault itself.
    fn untouched_with(&self, index: NodeIndex) -> usize {
        let links = self.plan.links;
        // On links that keep the order of messages, a late one delays all behind it.
        let are_steady =
            links.loss + links.delay <= STEADY_PER_MILLION && (links.delay == 0 || links.reorder);
        let healed = self.calm && self.now_us < self.healed_us + EXCUSED_US;
        if !are_steady || healed || self.is_changing() || !self.is_untouched(index) {
            return 0;
        }
        let (now_us, network) = (self.now_us, &self.network);
        let is_in_touch = |other: &NodeIndex| {
            let links = [(index, *other), (*other, index)];
            *other == index
                || links
                    .into_iter()
                    .all(|(from, to)| network.touched_until_us(from, to) + EXCUSED_US <= now_us)
        };
        self.members().into_iter().filter(|other| self.is_untouched(*other)).filter(is_in_touch).count()
    }

    /// A server reports that it is not the leader.
    pub fn follows(&mut self, index: NodeIndex) {
        // Scenarios set all times themselves, and have their own faults.
        if self.cost != Cost::FREE {
            let (untouched, members) = (self.untouched_with(index), self.members().len());
            self.tell(&Fact::Follows { server: index as u64 + 1, untouched, members });
        }
    }
}
