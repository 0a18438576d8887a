//! Seeded election tests over an in-memory network that delays, reorders, loses and duplicates messages.
//!
//! Messages and deadlines are processed in time order. A failure prints the seed that replays it.
//!
//! Only the outcome of the phases after an election is modelled. A leader without a quorum, or a follower whose leader
//! does not lead, starts a new election after a while, as it would when discovery fails or pings stop.

use std::collections::{BTreeMap, BTreeSet};
use std::vec::Vec;

use super::*;

const UNREACHABLE: bool = false;
/// The interval at which a node checks that discovery succeeded.
const DISCOVERY_MS: i64 = 1500;

/// The epoch of every established leader. It exceeds those of all candidates.
const ESTABLISHED_EPOCH: Epoch = Epoch::new(100);

// The periods within which nodes start.
const WIDE_SPREAD_MS: u64 = 100;
const NARROW_SPREAD_MS: u64 = 50;
const NO_SPREAD_MS: u64 = 0;

/// A seeded random number generator (SplitMix64).
struct Rng {
    state: u64,
}

impl Rng {
    fn new(seed: u64) -> Rng {
        Rng { state: seed }
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn chance_percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// What a server runs.
#[derive(Clone, Copy, PartialEq)]
enum Software {
    Ringkeeper,
    Java,
}

fn java_if(condition: bool) -> Software {
    if condition {
        Software::Java
    } else {
        Software::Ringkeeper
    }
}

/// The leader that a node has elected, and when.
#[derive(Clone, Copy)]
struct Decision {
    leader: Sid,
    at: Millis,
}

/// A simulated server.
struct Node {
    election: Election,
    candidacy: Candidacy,
    is_java: bool,
    start_at: Option<Millis>,
    elected: Option<Decision>,
    /// Whether it leads and a quorum follows it.
    is_established: bool,
    /// When it next checks that its leader leads, or that a quorum follows it.
    discovery_at: Option<Millis>,
}

impl Node {
    fn leader(&self) -> Option<Sid> {
        self.elected.map(|decision| decision.leader)
    }
}

struct NetworkConditions {
    delay_max_ms: u64,
    lost_percent: u64,
    repeated_percent: u64,
    /// Whether messages between two servers may be reordered, as happens across two connections.
    reorders: bool,
}

/// No message is lost, and all arrive well within the final wait.
const RELIABLE: NetworkConditions = NetworkConditions {
    delay_max_ms: 40,
    lost_percent: 0,
    repeated_percent: 0,
    reorders: false,
};
const LOSSY: NetworkConditions = NetworkConditions {
    delay_max_ms: 300,
    lost_percent: 25,
    repeated_percent: 20,
    reorders: true,
};

/// A notification in flight.
#[derive(Clone)]
struct Message {
    from: Sid,
    to: Sid,
    notification: Notification,
}

struct Network {
    config: Arc<EnsembleConfig>,
    rng: Rng,
    conditions: NetworkConditions,
    now: Millis,
    nodes: BTreeMap<Sid, Node>,
    /// Messages in flight, by arrival time and sequence number.
    in_flight: BTreeMap<(Millis, u64), Message>,
    /// The sequence number of the last message.
    sent: u64,
    /// The arrival time of the last message for each sender and recipient.
    last_arrival: BTreeMap<(Sid, Sid), Millis>,
    cut_off: BTreeSet<Sid>,
}

impl Network {
    fn new(seed: u64, config: Arc<EnsembleConfig>, conditions: NetworkConditions) -> Network {
        Network {
            config,
            rng: Rng::new(seed),
            conditions,
            now: Millis::new(0),
            nodes: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sent: 0,
            last_arrival: BTreeMap::new(),
            cut_off: BTreeSet::new(),
        }
    }

    /// Adds a node that starts within `spread_ms`.
    fn add(&mut self, id: u64, candidacy: Candidacy, software: Software, spread_ms: u64) {
        let settings = ElectionSettings::default();
        let election = Election::new(sid(id), self.config.clone(), None, candidacy, settings);
        let delay_ms = self.rng.below(spread_ms + 1) as i64;
        let start_at = Some(self.now.plus(delay_ms));
        let node = Node {
            election,
            candidacy,
            is_java: software == Software::Java,
            start_at,
            elected: None,
            is_established: false,
            discovery_at: None,
        };
        self.nodes.insert(sid(id), node);
    }

    fn cut_off(&mut self, id: u64) {
        self.cut_off.insert(sid(id));
    }

    /// Reports the partitioned servers as unreachable, as the connection managers eventually would.
    fn report_unreachable(&mut self) {
        for me in self.nodes.keys().copied().collect::<Vec<_>>() {
            for gone in self.cut_off.clone() {
                self.act(me, |node, now, out| {
                    node.election.on_reachable(gone, UNREACHABLE, now, out);
                });
            }
        }
    }

    /// Passes a node one input, and performs its actions.
    fn act(&mut self, me: Sid, input: impl FnOnce(&mut Node, Millis, &mut Vec<ElectionAction>)) {
        let mut out = Vec::new();
        let node = self.nodes.get_mut(&me).unwrap();
        input(node, self.now, &mut out);
        let is_java = node.is_java;
        for action in out {
            match action {
                ElectionAction::Send { to, notification } => {
                    let is_ringkeeper = !is_java;
                    let notification = Notification {
                        is_ringkeeper,
                        ..notification
                    };
                    self.send(me, to, notification);
                }
                ElectionAction::Elected { leader, .. } => {
                    let node = self.nodes.get_mut(&me).unwrap();
                    node.elected = Some(Decision { leader, at: self.now });
                    node.discovery_at = Some(self.now.plus(DISCOVERY_MS));
                }
                ElectionAction::ConnectAll => {}
                ElectionAction::NewerConfig(_) => panic!("no server has a newer configuration"),
            }
        }
    }

    /// Puts a notification in flight, unless it is lost. It may be duplicated.
    fn send(&mut self, from: Sid, to: Sid, notification: Notification) {
        if self.cut_off.contains(&from) || self.cut_off.contains(&to) || !self.nodes.contains_key(&to) {
            return;
        }

        let is_repeated = self.rng.chance_percent(self.conditions.repeated_percent);
        let copies = if is_repeated { 2 } else { 1 };
        for _ in 0..copies {
            let is_lost = self.rng.chance_percent(self.conditions.lost_percent);
            if is_lost {
                continue;
            }
            let delay_ms = 1 + self.rng.below(self.conditions.delay_max_ms) as i64;
            let mut at = self.now.plus(delay_ms);
            let last = self.last_arrival.entry((from, to)).or_default();
            if !self.conditions.reorders {
                at = at.max(*last);
            }
            *last = at;

            self.sent += 1;
            let message = Message {
                from,
                to,
                notification: notification.clone(),
            };
            self.in_flight.insert((at, self.sent), message);
        }
    }

    /// Runs until `end`, or until no events remain.
    fn run_until(&mut self, end: Millis) {
        loop {
            let timers = |node: &Node| [node.start_at, node.discovery_at, node.election.next_deadline()];
            let wakes = self.nodes.values().flat_map(timers).flatten();
            let arrival = self.in_flight.keys().next().map(|(at, _)| *at);
            let Some(next) = wakes.chain(arrival).min().filter(|next| *next <= end) else {
                break;
            };
            assert!(next >= self.now, "time does not go backwards");
            self.now = next;
            if arrival == Some(next) {
                let (_, message) = self.in_flight.pop_first().unwrap();
                self.deliver(message);
            } else {
                self.wake();
            }
        }
        self.now = end;
    }

    fn deliver(&mut self, message: Message) {
        let Message { from, to, notification } = message;
        let is_java = self.nodes[&to].is_java;
        // Java servers do not read the Ringkeeper marker.
        let heard = Notification {
            is_ringkeeper: notification.is_ringkeeper && !is_java,
            ..notification
        };
        self.act(to, |node, now, out| {
            node.election.on_notification(from, &heard, now, out);
        });
    }

    /// Runs the timers that are due on every node.
    fn wake(&mut self) {
        for me in self.nodes.keys().copied().collect::<Vec<_>>() {
            let node = &self.nodes[&me];
            let is_due = |at: Option<Millis>| at.is_some_and(|at| at <= self.now);
            let starts = is_due(node.start_at);
            let checks = is_due(node.discovery_at);
            let ticks = is_due(node.election.next_deadline());

            if ticks {
                self.act(me, |node, now, out| node.election.on_tick(now, out));
            }
            if checks {
                self.check_discovery(me);
            }
            if starts {
                self.restart(me);
            }
        }
    }

    /// Restarts the election of a node whose term has failed, and otherwise lets its term go on.
    fn check_discovery(&mut self, me: Sid) {
        if !self.discovery_succeeds(me) {
            return self.restart(me);
        }
        let node = self.nodes.get_mut(&me).unwrap();
        node.is_established = node.election.state() == PeerState::Leading;
        node.discovery_at = Some(self.now.plus(DISCOVERY_MS));
        node.election.refresh_epoch(ESTABLISHED_EPOCH);
    }

    /// Returns the nodes that are not cut off.
    fn connected(&self) -> impl Iterator<Item = (&Sid, &Node)> {
        self.nodes.iter().filter(|(sid, _)| !self.cut_off.contains(sid))
    }

    fn restart(&mut self, me: Sid) {
        self.act(me, |node, now, out| {
            node.start_at = None;
            node.elected = None;
            node.discovery_at = None;
            node.is_established = false;
            node.election.start(node.candidacy, now, out);
        });
    }

    /// Returns whether the leader that `me` has elected leads, has a quorum, and is behind none of its voters.
    fn discovery_succeeds(&self, me: Sid) -> bool {
        let Some(leader) = self.nodes[&me].leader() else {
            return false;
        };
        let Some((_, leading)) = self.connected().find(|(sid, _)| **sid == leader) else {
            return false;
        };

        let follows = |voter: Sid| {
            self.connected()
                .any(|(sid, node)| *sid == voter && node.leader() == Some(leader))
        };
        // Members that join an established leader adopt its history, regardless of their own.
        let is_ahead = |sid: &Sid| follows(*sid) && history(&self.nodes[sid]) > history(leading);
        let can_lead = leading.is_established || !self.config.voters().iter().any(is_ahead);
        leading.election.state() == PeerState::Leading && can_lead && self.config.verifier().is_quorum(follows)
    }

    /// Returns the leader on which all reachable servers agree, if any.
    fn leader(&self) -> Option<Sid> {
        let mut leaders = self.connected().map(|(_, node)| node.leader());
        let first = leaders.next()?;
        if leaders.all(|leader| leader == first) {
            first
        } else {
            None
        }
    }

    /// Returns the time at which the last server finished its election.
    fn elected_at(&self) -> Millis {
        self.nodes
            .values()
            .filter_map(|node| node.elected)
            .map(|decision| decision.at)
            .max()
            .unwrap()
    }
}

/// Returns the epoch and the end of a node's history.
fn history(node: &Node) -> (Epoch, Option<Zxid>) {
    (node.candidacy.current_epoch, node.candidacy.last)
}

/// Returns a random history, from few enough values that sids often break ties.
fn random_candidacy(rng: &mut Rng) -> Candidacy {
    candidacy(zxid(1 + rng.below(2) as u32, rng.below(3) as u32))
}

/// Returns the best candidate among the reachable voters.
fn best(network: &Network) -> Sid {
    let voters = network
        .connected()
        .filter(|(sid, _)| network.config.verifier().is_voter(**sid));
    let (best, _) = voters.max_by_key(|(sid, node)| (history(node), **sid)).unwrap();
    *best
}

/// Returns a network of voters, some of which are cut off from the start, and an observer.
fn ensemble(seed: u64, conditions: NetworkConditions, java_percent: u64) -> Network {
    // The seed is inverted, so that these draws differ from the network's.
    let mut rng = Rng::new(!seed);
    let voter_count = [3, 4, 5, 7][rng.below(4) as usize];
    let mut network = Network::new(seed, voters(voter_count).observers(1).config(), conditions);
    for id in 1..=voter_count + 1 {
        let candidacy = random_candidacy(&mut rng);
        let is_java = rng.chance_percent(java_percent);
        network.add(id, candidacy, java_if(is_java), WIDE_SPREAD_MS);
    }
    // Fewer than half of the voters are cut off, so the others are a quorum.
    let cut_off_count = rng.below(voter_count.div_ceil(2));
    for _ in 0..cut_off_count {
        network.cut_off(1 + rng.below(voter_count));
    }
    network
}

#[test]
fn a_connected_quorum_elects_its_best_candidate() {
    for seed in 0..400 {
        let java_percent = [0, 0, 50, 100][seed as usize % 4];
        let mut network = ensemble(seed, RELIABLE, java_percent);
        if seed % 3 == 0 {
            network.report_unreachable();
        }
        let best = best(&network);
        // Stop before the first check of discovery, which could start a second election.
        network.run_until(Millis::new(DISCOVERY_MS - 100));

        assert_eq!(network.leader(), Some(best), "seed {seed}");

        network.run_until(Millis::new(20_000));
        assert_eq!(network.leader(), Some(best), "seed {seed}: the leader does not change");

        for (sid, node) in network.connected() {
            let expected = if *sid == best {
                PeerState::Leading
            } else if network.config.verifier().is_voter(*sid) {
                PeerState::Following
            } else {
                PeerState::Observing
            };
            assert_eq!(node.election.state(), expected, "seed {seed}, server {sid:?}");
        }
    }
}

#[test]
fn without_a_quorum_no_leader_is_elected() {
    for seed in 0..50 {
        let mut network = Network::new(seed, voters(4).observers(1).config(), RELIABLE);
        for id in 1..=5 {
            network.add(id, candidacy(zxid(1, id as u32)), Software::Ringkeeper, WIDE_SPREAD_MS);
        }
        network.cut_off(3);
        network.cut_off(4);
        network.report_unreachable();
        network.run_until(Millis::new(100_000));

        assert!(network.nodes.values().all(|node| node.elected.is_none()), "seed {seed}");
    }
}

#[test]
fn loss_duplication_and_reordering_only_delay_the_election() {
    for seed in 0..200 {
        let java_percent = [0, 50, 100][seed as usize % 3];
        let mut network = ensemble(seed, LOSSY, java_percent);
        network.run_until(Millis::new(600_000));
        let leader = network
            .leader()
            .unwrap_or_else(|| panic!("seed {seed}: no leader after ten minutes"));
        let leading = &network.nodes[&leader];
        assert_eq!(leading.election.state(), PeerState::Leading, "seed {seed}");

        let is_not_ahead = |sid: Sid| {
            network
                .nodes
                .get(&sid)
                .is_some_and(|node| history(node) <= history(leading))
        };
        assert!(
            network.config.verifier().is_quorum(is_not_ahead),
            "seed {seed}: a quorum elected it"
        );
    }
}

#[test]
fn late_servers_join_the_established_leader() {
    for seed in 0..100 {
        let mut network = Network::new(seed, voters(5).observers(2).config(), RELIABLE);
        for id in 1..=3 {
            network.add(
                id,
                candidacy(zxid(2, id as u32)),
                java_if(seed % 2 == 0),
                NARROW_SPREAD_MS,
            );
        }
        network.run_until(Millis::new(5000));

        assert_eq!(network.leader(), Some(sid(3)), "seed {seed}");

        // Add a voter with a longer history than the leader's, one with a shorter history, and an observer.
        for (id, epoch) in [(5, 9), (4, 1), (6, 1)] {
            network.add(id, candidacy(zxid(epoch, 0)), java_if(seed % 3 == 0), NARROW_SPREAD_MS);
        }
        network.run_until(Millis::new(6000));
        assert_eq!(network.leader(), Some(sid(3)), "seed {seed}");
        assert_eq!(network.nodes[&sid(6)].election.state(), PeerState::Observing);
    }
}

#[test]
fn a_lost_leader_is_replaced() {
    for seed in 0..100 {
        let mut network = Network::new(seed, voters(3).observers(1).config(), RELIABLE);
        for id in 1..=4 {
            network.add(id, candidacy(zxid(2, 5)), Software::Ringkeeper, NARROW_SPREAD_MS);
        }
        network.run_until(Millis::new(5000));

        assert_eq!(network.leader(), Some(sid(3)));

        network.cut_off(3);
        network.report_unreachable();
        let began = network.now;
        for id in [1, 2, 4] {
            network.restart(sid(id));
        }
        network.run_until(began.plus(1000));

        assert_eq!(network.leader(), Some(sid(2)), "seed {seed}");

        let decided_at = |id| network.nodes[&sid(id)].elected.unwrap().at;
        let longest = decided_at(1).max(decided_at(2));
        assert!(
            longest <= began.plus(2 * RELIABLE.delay_max_ms as i64),
            "seed {seed}: {longest:?} exceeds two message delays"
        );
    }
}

#[test]
fn only_with_a_java_voter_there_is_a_wait() {
    for seed in 0..100 {
        for java_voters in [0, 1, 3] {
            let delay_max_ms = 5;
            let conditions = NetworkConditions {
                delay_max_ms,
                ..RELIABLE
            };
            let mut network = Network::new(seed, voters(3).config(), conditions);
            for id in 1..=3 {
                network.add(id, candidacy(OWN_LAST), java_if(id <= java_voters), NO_SPREAD_MS);
            }
            network.run_until(Millis::new(1000));
            assert_eq!(network.leader(), Some(sid(3)));
            let at = network.elected_at();
            let three_delays = Millis::new(3 * delay_max_ms as i64);
            if java_voters == 0 {
                assert!(at <= three_delays, "seed {seed}: {at:?}");
            } else {
                assert!(at >= Millis::new(FINAL_WAIT_MS), "seed {seed}: {at:?}");
                assert!(at <= three_delays.plus(FINAL_WAIT_MS), "seed {seed}: {at:?}");
            }
        }
    }
}

#[test]
fn stale_messages_do_not_change_the_leader() {
    for seed in 0..50 {
        let mut network = Network::new(seed, voters(3).observers(1).config(), RELIABLE);
        let mut rng = Rng::new(seed);
        for id in 1..=4 {
            network.add(id, random_candidacy(&mut rng), Software::Ringkeeper, NARROW_SPREAD_MS);
        }
        network.run_until(Millis::new(100));
        let old: Vec<_> = network.in_flight.values().cloned().collect();
        network.run_until(Millis::new(5000));
        let leader = network.leader().unwrap();
        for message in old {
            network.deliver(message);
        }
        network.run_until(Millis::new(10_000));

        assert_eq!(network.leader(), Some(leader), "seed {seed}");
    }
}
