//! The simulated network: reachability between machines, latency, and the loss and duplication of datagrams.
//!
//! Faults cut and heal individual directions. Senders consult `is_cut`, `latency` and `datagram_delays`. Connections
//! are built on top of this in `stream`.
//!
//! Invariant: a direction is open only if no fault cuts it. Cuts are counted, because partitions can overlap.

use support::random::Random;

use crate::schedule::{MILLI, Micros};

/// The longest time that a packet from a node to itself takes.
const LOOPBACK_LATENCY_MAX: Micros = 10;

/// The index of a node in the world.
pub type NodeId = usize;

/// A set of nodes, as a bit mask.
pub type NodeSet = u64;

/// Returns whether `set` contains `node`.
pub fn contains(set: NodeSet, node: NodeId) -> bool {
    set & (1 << node) != 0
}

/// Returns the set that contains only `node`.
pub fn only(node: NodeId) -> NodeSet {
    1 << node
}

/// Returns the set of the first `count` nodes. The servers are always the first nodes.
pub fn first_nodes(count: usize) -> NodeSet {
    (1 << count) - 1
}

/// Returns the set of these nodes.
pub fn set_of(nodes: impl IntoIterator<Item = NodeId>) -> NodeSet {
    nodes.into_iter().fold(0, |set, node| set | only(node))
}

/// Returns the nodes of `set`, in ascending order.
pub fn nodes_of(set: NodeSet) -> impl Iterator<Item = NodeId> + Clone {
    (0..NodeSet::BITS as usize).filter(move |node| contains(set, *node))
}

/// The behaviour of the network in the absence of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkQuality {
    /// The minimum latency of a packet.
    pub latency_min_us: Micros,
    /// The maximum random latency that is normally added.
    pub jitter_us: Micros,
    /// The percentage of packets that have a latency spike.
    pub spike_percent: usize,
    /// The maximum number of times that a spike doubles the jitter. The count is uniform, so latencies of all
    /// magnitudes mix.
    pub spike_doublings: usize,
    /// The percentage of datagrams that are lost.
    pub loss_percent: usize,
    /// The percentage of datagrams that are duplicated.
    pub duplicate_percent: usize,
}

impl NetworkQuality {
    /// A reliable local network.
    pub const LOCAL: Self = Self {
        latency_min_us: 40,
        jitter_us: 200,
        spike_percent: 1,
        spike_doublings: 5,
        loss_percent: 0,
        duplicate_percent: 0,
    };
    /// A network that loses, duplicates and reorders datagrams.
    pub const ROUGH: Self = Self {
        latency_min_us: 100,
        jitter_us: 5 * MILLI,
        spike_percent: 2,
        spike_doublings: 6,
        loss_percent: 5,
        duplicate_percent: 5,
    };
    /// An extremely unreliable network, which a datagram-based protocol must still tolerate.
    pub const WILD: Self = Self {
        latency_min_us: 50,
        jitter_us: 2 * MILLI,
        spike_percent: 70,
        spike_doublings: 6,
        loss_percent: 10,
        duplicate_percent: 25,
    };

    /// Returns the longest time that a packet takes.
    pub fn latency_max(self) -> Micros {
        self.latency_min_us + (self.jitter_us << self.spike_doublings)
    }
}

/// The state of all links between nodes.
#[derive(Debug)]
pub struct Network {
    nodes: usize,
    quality: NetworkQuality,
    /// The number of active faults that cut each direction, indexed by `from * nodes + to`.
    cuts: Vec<u16>,
    /// The additional latency of each direction, with the same index.
    extra_us: Vec<Micros>,
    /// The time that a byte takes in each direction that is narrow, and otherwise 0.
    byte_us: Vec<Micros>,
    /// The additional percentage of datagrams lost because of a fault.
    extra_loss_percent: usize,
    subnets: Vec<Subnet>,
    random: Random,
}

/// The part of a node's address that changes when the node gets a new one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subnet {
    /// The subnet in which the node is.
    pub actual: u8,
    cached: u8,
    /// The number of faults that make DNS return `cached`.
    cache_faults: u32,
    /// The other machine to which the node's name resolves, if there is one.
    pub taken_by: Option<NodeId>,
}

impl Subnet {
    /// Returns the subnet to which the node's name resolves.
    pub fn in_dns(self) -> u8 {
        if self.cache_faults > 0 {
            self.cached
        } else {
            self.actual
        }
    }
}

impl Network {
    /// Creates a fully connected network.
    pub fn new(nodes: usize, quality: NetworkQuality, random: Random) -> Self {
        let pairs = nodes * nodes;
        Self {
            nodes,
            quality,
            cuts: vec![0; pairs],
            extra_us: vec![0; pairs],
            byte_us: vec![0; pairs],
            extra_loss_percent: 0,
            subnets: vec![Subnet::default(); nodes],
            random,
        }
    }

    /// Returns the index of one direction in `cuts` and `extra_us`.
    fn direction(&self, from: NodeId, to: NodeId) -> usize {
        assert!(from < self.nodes && to < self.nodes, "no link from {from} to {to}");
        from * self.nodes + to
    }

    /// Returns the index of each direction from one of the `senders` to another node among the `receivers`.
    fn directions(&self, senders: NodeSet, receivers: NodeSet) -> Vec<usize> {
        let mut directions = Vec::new();
        for from in 0..self.nodes {
            for to in 0..self.nodes {
                if from != to && contains(senders, from) && contains(receivers, to) {
                    directions.push(self.direction(from, to));
                }
            }
        }
        directions
    }

    /// Cuts every direction from a node in `from` to a node in `to`. A node can always reach itself.
    pub fn cut(&mut self, from: NodeSet, to: NodeSet) {
        for direction in self.directions(from, to) {
            self.cuts[direction] += 1;
        }
    }

    /// Reverts one earlier `cut` with the same arguments.
    pub fn heal(&mut self, from: NodeSet, to: NodeSet) {
        for direction in self.directions(from, to) {
            let cuts = &mut self.cuts[direction];
            *cuts = cuts.checked_sub(1).expect("the direction was cut before");
        }
    }

    /// Returns whether packets from `from` to `to` are currently dropped.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts[self.direction(from, to)] > 0
    }

    /// Returns the subnet of each node.
    pub fn subnets(&self) -> &[Subnet] {
        &self.subnets
    }

    /// Gives a node a new address.
    pub fn move_to_next_subnet(&mut self, node: NodeId) {
        self.subnets[node].actual += 1;
    }

    /// Makes DNS keep the address that it has for a node, until a matching call of
    /// [`expire_address`](Network::expire_address).
    pub fn cache_address(&mut self, node: NodeId) {
        let subnet = &mut self.subnets[node];
        subnet.cached = subnet.in_dns();
        subnet.cache_faults += 1;
    }

    /// Ends one [`cache_address`](Network::cache_address).
    pub fn expire_address(&mut self, node: NodeId) {
        self.subnets[node].cache_faults -= 1;
    }

    /// Makes the name of `node` resolve to another machine, or with `None` to `node` again.
    pub fn set_taken_by(&mut self, node: NodeId, by: Option<NodeId>) {
        self.subnets[node].taken_by = by;
    }

    /// Sets the additional latency of one direction.
    pub fn set_extra(&mut self, from: NodeId, to: NodeId, extra_us: Micros) {
        let direction = self.direction(from, to);
        self.extra_us[direction] = extra_us;
    }

    /// Sets the time that a byte takes in one direction. With 0, the direction has its full bandwidth.
    pub fn set_byte_time(&mut self, from: NodeId, to: NodeId, byte_us: Micros) {
        let direction = self.direction(from, to);
        self.byte_us[direction] = byte_us;
    }

    /// Returns the time that a byte takes in a narrow direction, and otherwise 0.
    pub fn byte_time(&self, from: NodeId, to: NodeId) -> Micros {
        self.byte_us[self.direction(from, to)]
    }

    /// Sets the additional percentage of datagrams that are lost.
    pub fn set_extra_loss(&mut self, percent: usize) {
        self.extra_loss_percent = percent;
    }

    /// Draws the latency of a packet that is sent now.
    pub fn latency(&mut self, from: NodeId, to: NodeId) -> Micros {
        if from == to {
            return 1 + self.random.bits() % LOOPBACK_LATENCY_MAX;
        }
        let jitter = self.random.bits() % (self.quality.jitter_us + 1);
        let spike = if self.random.chance(self.quality.spike_percent) {
            1 << self.random.below(self.quality.spike_doublings + 1)
        } else {
            1
        };
        self.quality.latency_min_us + jitter * spike + self.extra_us[self.direction(from, to)]
    }

    /// Draws the delay of each copy of a datagram that is sent now. Zero, one or two copies arrive.
    pub fn datagram_delays(&mut self, from: NodeId, to: NodeId) -> [Option<Micros>; 2] {
        if self.is_cut(from, to) {
            return [None, None];
        }
        if from == to {
            return [Some(self.latency(from, to)), None];
        }

        let loss_percent = (self.quality.loss_percent + self.extra_loss_percent).min(100);
        let is_lost = self.random.chance(loss_percent);
        let original = if is_lost { None } else { Some(self.latency(from, to)) };

        let is_duplicated = self.random.chance(self.quality.duplicate_percent);
        let duplicate = is_duplicated.then(|| self.latency(from, to));
        [original, duplicate]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_cuts_are_healed_one_by_one() {
        let mut network = Network::new(3, NetworkQuality::LOCAL, Random::new(1));
        let all = first_nodes(3);
        let first_two = first_nodes(2);

        network.cut(only(0), all);
        network.cut(first_two, only(2));
        assert!(network.is_cut(0, 1));
        assert!(!network.is_cut(1, 0));
        assert!(network.is_cut(1, 2));

        network.heal(only(0), all);
        assert!(!network.is_cut(0, 1));
        assert!(network.is_cut(0, 2));

        network.heal(first_two, only(2));
        assert!(!network.is_cut(0, 2));
        assert!(!network.is_cut(0, 0));
    }

    #[test]
    fn a_datagram_may_be_lost_or_come_twice() {
        let mut network = Network::new(2, NetworkQuality::ROUGH, Random::new(7));
        let arrived: Vec<usize> = (0..2000)
            .map(|_| network.datagram_delays(0, 1).iter().flatten().count())
            .collect();
        for count in 0..3 {
            assert!(arrived.contains(&count), "no datagram arrived {count} times");
        }

        network.cut(only(0), only(1));
        assert_eq!(network.datagram_delays(0, 1), [None, None]);
    }
}
