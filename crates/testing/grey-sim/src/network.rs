//! Links between nodes. Each direction has its own delay, loss, duplication, clogs, cuts, flapping and limited rate.

use crate::faults::{Counters, Fault};
use crate::random::Stream;

/// Position of a node, from 0: servers first, then workers, then clients.
pub type NodeIndex = usize;

/// Options of all links in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkOptions {
    /// Minimum delay of a message, in microseconds.
    pub shortest_us: u64,
    /// Maximum of the usual delay, in microseconds.
    pub longest_us: u64,
    /// Lost messages of a million.
    pub loss: u64,
    /// Messages of a million that are delivered twice.
    pub duplicate: u64,
    /// Messages of a million with an additional delay.
    pub delay: u64,
    /// Maximum of that additional delay, in microseconds.
    pub delay_us: u64,
    /// Whether messages of a link may overtake one another. Links that neither reorder nor duplicate are TCP
    /// connections: they retransmit a lost message, and hold back those behind it.
    pub reorder: bool,
    /// Lost answers to clients of a million.
    pub answer_lost: u64,
    /// Whether messages between servers and workers may be duplicated or reordered. Real connections prevent both, and
    /// the protocol must not depend on that.
    pub unordered_workers: bool,
}

/// The kind of a message, which decides how its link treats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Between servers, or a client's request.
    Plain,
    /// An answer to a client.
    Answer,
    /// Between a server and a worker.
    Worker,
}

#[derive(Debug, Clone, Copy, Default)]
struct Link {
    /// The link is cut until then.
    cut_until_us: u64,
    /// Messages sent before then arrive at that time or later.
    clogged_until_us: u64,
    /// End of the flapping, and the duration of each half of it.
    flap: (u64, u64),
    /// End of the congestion, and its rate in bytes a millisecond.
    congested: (u64, u64),
    /// Time at which the last byte leaves the queue.
    free_at_us: u64,
    /// Departure of the last message.
    last_sent_us: u64,
    /// Arrival of the last message.
    last_arrival_us: u64,
    /// Bytes of messages that no cut, flapping or loss has dropped.
    taken_bytes: u64,
}

/// Length of a congested link's queue, as the time that it takes to drain, in microseconds.
const QUEUE_US: u64 = 400_000;

/// The minimum retransmission timeout that Grey sets, and that of kernels which lack the option, in microseconds.
pub const TUNED_RETRANSMIT_US: u64 = 50_000;
pub const DEFAULT_RETRANSMIT_US: u64 = 200_000;
/// Retransmissions after which the timeout begins to double, as with `TCP_THIN_LINEAR_TIMEOUTS`.
const LINEAR_RETRANSMITS: u32 = 6;
const MAX_RETRANSMITS: u32 = 15;

/// The time until TCP has repaired a loss. A message that follows after `next_after_us` reveals the loss before the
/// timeout does. The model has no congestion window, and loses no acknowledgements.
fn repair_us(options: &LinkOptions, min_timeout_us: u64, next_after_us: u64, chance: &mut Stream) -> u64 {
    let round_trip_us = options.shortest_us + options.longest_us;
    let timeout_us = round_trip_us + min_timeout_us;
    let again = (1..MAX_RETRANSMITS).take_while(|_| chance.chance(options.loss));
    let again_us: u64 = again.map(|count| timeout_us << count.saturating_sub(LINEAR_RETRANSMITS)).sum();
    next_after_us.saturating_add(round_trip_us * 5 / 4).min(timeout_us) + again_us
}

/// The links between all nodes.
#[derive(Debug)]
pub struct Network {
    nodes: usize,
    links: Vec<Link>,
    options: LinkOptions,
    healed: bool,
    /// Nodes from here on have a connection for each open request, so a lost message holds back no other.
    pub first_client: NodeIndex,
    /// The minimum retransmission timeout, in microseconds.
    pub retransmit_us: u64,
}

impl Network {
    pub fn new(nodes: usize, options: LinkOptions) -> Network {
        Network {
            nodes,
            links: vec![Link::default(); nodes * nodes],
            options,
            healed: false,
            first_client: nodes,
            retransmit_us: TUNED_RETRANSMIT_US,
        }
    }

    fn link(&mut self, from: NodeIndex, to: NodeIndex) -> Option<&mut Link> {
        self.links.get_mut(from * self.nodes + to)
    }

    /// The arrival times of a message: none, 1 or 2.
    pub fn send(
        &mut self,
        now_us: u64,
        (from, to): (NodeIndex, NodeIndex),
        bytes: usize,
        traffic: Traffic,
        chance: &mut Stream,
        counters: &mut Counters,
    ) -> [Option<u64>; 2] {
        let (options, healed) = (self.options, self.healed);
        let may_mix = traffic != Traffic::Worker || options.unordered_workers;
        let is_stream = !options.reorder && options.duplicate == 0;
        let (is_shared, retransmit_us) = (from.max(to) < self.first_client, self.retransmit_us);
        let mut took_us = chance.between(options.shortest_us, options.longest_us);
        let Some(link) = self.link(from, to) else { return [None, None] };
        if now_us < link.cut_until_us {
            return [None, None];
        }
        let (flap_until_us, half_us) = link.flap;
        if now_us < flap_until_us && (now_us / half_us.max(1)).is_multiple_of(2) {
            counters.count(Fault::Flap);
            return [None, None];
        }
        // The pause before a message stands in for the one after it, which is not known yet.
        let pause_us = now_us.saturating_sub(core::mem::replace(&mut link.last_sent_us, now_us));
        let mut own_delay_us = 0;
        if !healed && chance.chance(options.loss) {
            counters.count(Fault::Loss);
            if !is_stream {
                return [None, None];
            }
            if is_shared {
                took_us += repair_us(&options, retransmit_us, pause_us, chance);
            } else {
                own_delay_us = repair_us(&options, retransmit_us, u64::MAX, chance);
            }
        }
        if !healed && traffic == Traffic::Answer && chance.chance(options.answer_lost) {
            counters.count(Fault::AnswerLost);
            return [None, None];
        }
        if !healed && chance.chance(options.delay) {
            counters.count(Fault::Delay);
            took_us += chance.between(options.longest_us, options.delay_us);
        }
        link.taken_bytes += bytes as u64;
        let mut leaves_us = now_us;
        let (congested_until_us, rate) = link.congested;
        if now_us < congested_until_us {
            let starts_us = link.free_at_us.max(now_us);
            if starts_us - now_us > QUEUE_US {
                counters.count(Fault::Congestion);
                return [None, None];
            }
            leaves_us = starts_us + (bytes as u64 + 60) * 1_000 / rate.max(1);
            link.free_at_us = leaves_us;
        }
        let mut arrives_us = (leaves_us + took_us).max(link.clogged_until_us);
        if arrives_us < link.last_arrival_us {
            if options.reorder && may_mix && !healed {
                counters.count(Fault::Reorder);
            } else {
                arrives_us = link.last_arrival_us;
            }
        }
        link.last_arrival_us = link.last_arrival_us.max(arrives_us);
        if !healed && may_mix && chance.chance(options.duplicate) {
            counters.count(Fault::Duplicate);
            let again_us = arrives_us + chance.between(options.shortest_us, options.delay_us.max(50_000));
            return [Some(arrives_us), Some(again_us)];
        }
        [Some(arrives_us + own_delay_us), None]
    }

    /// Cuts one direction until a time.
    pub fn cut(&mut self, from: NodeIndex, to: NodeIndex, until_us: u64) {
        if let Some(link) = self.link(from, to) {
            link.cut_until_us = link.cut_until_us.max(until_us);
        }
    }

    /// Whether one direction is cut now.
    pub fn is_cut(&self, now_us: u64, from: NodeIndex, to: NodeIndex) -> bool {
        self.links.get(from * self.nodes + to).is_some_and(|link| now_us < link.cut_until_us)
    }

    /// End of the last fault of one direction.
    pub fn touched_until_us(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.links.get(from * self.nodes + to).map_or(0, |link| {
            let congested_us = if link.congested.0 == 0 { 0 } else { link.congested.0.max(link.free_at_us) };
            link.cut_until_us.max(link.clogged_until_us).max(link.flap.0).max(congested_us)
        })
    }

    /// Bytes sent in one direction since the end of the last storm, without messages that a cut, flapping or loss
    /// dropped.
    pub fn taken_bytes(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.links.get(from * self.nodes + to).map_or(0, |link| link.taken_bytes)
    }

    /// Ends the cut of one direction.
    pub fn join(&mut self, from: NodeIndex, to: NodeIndex) {
        if let Some(link) = self.link(from, to) {
            link.cut_until_us = 0;
        }
    }

    /// Cuts everything between two groups, both directions.
    pub fn separate(&mut self, one: &[NodeIndex], other: &[NodeIndex], until_us: u64) {
        for left in one {
            for right in other {
                self.cut(*left, *right, until_us);
                self.cut(*right, *left, until_us);
            }
        }
    }

    /// Holds all messages of one direction back until a time.
    pub fn clog(&mut self, from: NodeIndex, to: NodeIndex, until_us: u64) {
        if let Some(link) = self.link(from, to) {
            link.clogged_until_us = link.clogged_until_us.max(until_us);
        }
    }

    /// Interrupts one direction again and again until a time.
    pub fn flap(&mut self, from: NodeIndex, to: NodeIndex, until_us: u64, half_us: u64) {
        if let Some(link) = self.link(from, to) {
            link.flap = (until_us, half_us);
        }
    }

    /// Limits the rate of one direction until a time, in bytes a millisecond.
    pub fn congest(&mut self, from: NodeIndex, to: NodeIndex, until_us: u64, rate: u64) {
        if let Some(link) = self.link(from, to) {
            link.congested = (until_us, rate);
        }
    }

    /// Ends every fault of the network permanently.
    pub fn heal(&mut self) {
        self.healed = true;
        for link in &mut self.links {
            *link = Link { last_arrival_us: link.last_arrival_us.min(link.free_at_us), ..Link::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> LinkOptions {
        LinkOptions {
            shortest_us: 100,
            longest_us: 500,
            loss: 0,
            duplicate: 0,
            delay: 0,
            delay_us: 0,
            reorder: false,
            answer_lost: 0,
            unordered_workers: true,
        }
    }

    fn sent(network: &mut Network, now_us: u64, link: (usize, usize), chance: &mut Stream) -> Option<u64> {
        network.send(now_us, link, 1_000, Traffic::Plain, chance, &mut Counters::default())[0]
    }

    #[test]
    fn a_cut_holds_in_one_direction_and_ends_by_itself() {
        let (mut network, mut chance) = (Network::new(2, options()), Stream::new(1, 1));
        network.cut(0, 1, 1_000);
        assert_eq!(sent(&mut network, 999, (0, 1), &mut chance), None);
        assert!(sent(&mut network, 999, (1, 0), &mut chance).is_some());
        assert!(sent(&mut network, 1_000, (0, 1), &mut chance).is_some());
    }

    #[test]
    fn without_reordering_a_link_keeps_the_order() {
        let (mut network, mut chance) = (Network::new(2, options()), Stream::new(1, 1));
        let arrivals: Vec<u64> =
            (0..200).filter_map(|at| sent(&mut network, at, (0, 1), &mut chance)).collect();
        assert!(arrivals.is_sorted());
    }

    #[test]
    fn congested_link_delays_by_its_rate_and_drops_beyond_its_queue() {
        let (mut network, mut chance) = (Network::new(2, options()), Stream::new(1, 1));
        network.congest(0, 1, 1_000_000, 10);
        let arrivals: Vec<Option<u64>> =
            (0..10).map(|_| sent(&mut network, 0, (0, 1), &mut chance)).collect();
        assert!(arrivals.first().copied().flatten().is_some_and(|at| at >= 100_000));
        assert_eq!(arrivals.last(), Some(&None));
    }

    #[test]
    fn connection_delivers_lost_messages_late_and_holds_back_later_ones() {
        for (first_client, is_ordered) in [(2, true), (1, false)] {
            let lossy = Network::new(2, LinkOptions { loss: 100_000, ..options() });
            let (mut network, mut chance) = (Network { first_client, ..lossy }, Stream::new(1, 1));
            let times = (0..10_000).map(|count| count * 10_000);
            let arrivals: Vec<u64> =
                times.clone().filter_map(|at| sent(&mut network, at, (0, 1), &mut chance)).collect();
            assert_eq!((arrivals.len(), arrivals.is_sorted()), (10_000, is_ordered));
            assert!(times.zip(arrivals).any(|(at, arrival)| arrival - at > 2 * TUNED_RETRANSMIT_US));
        }
    }

    #[test]
    fn link_loses_messages_at_configured_rate() {
        let lossy = LinkOptions { loss: 100_000, reorder: true, ..options() };
        let (mut network, mut chance) = (Network::new(2, lossy), Stream::new(1, 1));
        let lost = (0..10_000).filter(|at| sent(&mut network, *at, (0, 1), &mut chance).is_none()).count();
        assert!((900..1_100).contains(&lost), "{lost} of 10,000");
    }
}
