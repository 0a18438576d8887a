//! Tests of each step of a term, with a few members on perfect links and manually driven disks. The simulator runs the
//! same protocol in the whole server, with injected faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::string::{String, ToString};
use std::{format, vec};

use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::message::Packet;
use crate::origin::DataOrigin;
use crate::outbox::{Action, CloseReason, Outbox, ServingState, ZabEvent};
use crate::sync::LogLookup;
use crate::vote::{Notification, PeerState};

mod damage;
mod defects;
mod handover;
mod lag;
mod newcomer;
mod priority;
mod reconfig;
mod restored;
mod rounds;
mod timeouts;

/// A link's two ends: the dialling member first.
type Ends = ((u64, LinkId), (u64, LinkId));

struct Node {
    peer: Peer,
    delivered: Zxid,
    /// The last round in which it was confirmed as the leader.
    confirmed: u64,
    serving: ServingState,
    /// How often it stopped serving its clients.
    idled: u32,
    /// Whether its disk completes operations automatically.
    is_disk_running: bool,
    disk_queue: VecDeque<Action>,
    events: Vec<ZabEvent>,
    log: Vec<Zxid>,
    /// Whether log truncation succeeds.
    can_truncate: bool,
    /// The log that belongs to a received snapshot, until that is adopted.
    snapshot_log: Option<Vec<Zxid>>,
}

struct World {
    nodes: BTreeMap<u64, Node>,
    links: Vec<Ends>,
    packets: VecDeque<((u64, LinkId), Packet)>,
    notes: VecDeque<(u64, u64, Notification)>,
    /// The last notification for each sender and recipient, which is resent to a restarted member.
    said: BTreeMap<(u64, u64), Notification>,
    now: i64,
    down: BTreeSet<u64>,
    /// A member that does not get HANDOVER.
    misses_handover: Option<u64>,
    /// Set if reconfiguration is enabled.
    reader: Option<ConfigReader>,
    /// Members that stopped because their data belongs to another ensemble.
    refused: BTreeSet<u64>,
    /// Members whose quorum port is unreachable.
    blocked: BTreeSet<u64>,
    limits: ZabLimits,
}

fn config(count: u64) -> Arc<EnsembleConfig> {
    let lines: Vec<String> = (1..=count)
        .map(|sid| format!("server.{sid}=h{sid}:2888:3888:participant"))
        .collect();
    Arc::new(EnsembleConfig::parse(&format!("{}\nversion=0", lines.join("\n"))).unwrap())
}

impl World {
    fn new(count: u64) -> World {
        World::reading(count, None)
    }

    fn reading(count: u64, reader: Option<ConfigReader>) -> World {
        let mut world = World {
            nodes: BTreeMap::new(),
            links: Vec::new(),
            packets: VecDeque::new(),
            notes: VecDeque::new(),
            said: BTreeMap::new(),
            now: 0,
            down: BTreeSet::new(),
            misses_handover: None,
            reader,
            refused: BTreeSet::new(),
            blocked: BTreeSet::new(),
            limits: ZabLimits::default(),
        };
        for sid in 1..=count {
            world.add(sid, config(count), None, Epochs::default(), Vec::new());
        }
        world
    }

    fn add(
        &mut self,
        sid: u64,
        config: Arc<EnsembleConfig>,
        seen: Option<Arc<EnsembleConfig>>,
        epochs: Epochs,
        log: Vec<Zxid>,
    ) {
        let last = log.last().copied().unwrap_or_default();
        let start = PeerInit {
            me: Sid::new(sid),
            config,
            seen,
            reader: self.reader,
            election: ElectionSettings::default(),
            limits: self.limits,
            epochs,
            last,
            first_counter: 0,
            new_id: EnsembleId::new(sid),
            may_begin: true,
        };
        let peer = Peer::new(start);
        let node = Node {
            peer,
            delivered: last,
            confirmed: 0,
            serving: ServingState::Idle,
            idled: 0,
            is_disk_running: true,
            disk_queue: VecDeque::new(),
            events: Vec::new(),
            log,
            can_truncate: true,
            snapshot_log: None,
        };
        self.nodes.insert(sid, node);
    }

    fn act(&mut self, sid: u64, input: impl FnOnce(&mut Peer, Millis, &mut Outbox)) {
        let mut out = Outbox::new();
        let node = self.nodes.get_mut(&sid).unwrap();
        input(&mut node.peer, Millis::new(self.now), &mut out);
        for action in out {
            self.carry_out(sid, action);
        }
    }

    fn other_end(&self, end: (u64, LinkId)) -> Option<(u64, LinkId)> {
        self.links.iter().find_map(|(one, other)| match () {
            () if *one == end => Some(*other),
            () if *other == end => Some(*one),
            () => None,
        })
    }

    fn carry_out(&mut self, sid: u64, action: Action) {
        match action {
            Action::Notify { to, notification } => {
                self.said.insert((sid, to.to_u64()), (*notification).clone());
                self.notes.push_back((sid, to.to_u64(), *notification));
            }
            Action::Connect { to, link } => {
                let to = to.to_u64();
                if self.down.contains(&to) || self.blocked.contains(&to) {
                    return self.act(sid, |peer, now, out| peer.on_closed(link, now, out));
                }
                let accepted = self.nodes.get_mut(&to).unwrap().peer.new_link();
                self.links.push(((sid, link), (to, accepted)));
                self.act(sid, |peer, now, out| peer.on_connected(link, now, out));
            }
            Action::Send { link, packet } => {
                let Some(end) = self.other_end((sid, link)) else { return };
                if matches!(packet, Packet::HandOver { .. }) && self.misses_handover == Some(end.0) {
                    return self.close((sid, link));
                }
                self.packets.push_back((end, packet));
            }
            // The other end closes the link after it has read everything.
            Action::Close {
                reason: CloseReason::HandedOver | CloseReason::Foreign,
                ..
            }
            | Action::Pause => {}
            Action::Confirmed { round } => self.nodes.get_mut(&sid).unwrap().confirmed = round,
            Action::Close { link, .. } => self.close((sid, link)),
            Action::Append { .. }
            | Action::SaveEpochs { .. }
            | Action::Truncate { .. }
            | Action::SendSnapshot { .. }
            | Action::ReceiveSnapshot { .. }
            | Action::Reload => self.nodes.get_mut(&sid).unwrap().disk_queue.push_back(action),
            // Lookups in the log on disk never find anything in these tests.
            Action::LookUp { link, .. } => {
                let located = LogLookup {
                    floor: None,
                    next: None,
                    is_long: false,
                };
                self.act(sid, |peer, _, out| peer.on_located(link, located, out));
            }
            Action::Deliver { upto } => {
                let node = self.nodes.get_mut(&sid).unwrap();
                assert!(upto >= node.delivered);
                node.delivered = upto;
            }
            Action::Stand(standing) => {
                let node = self.nodes.get_mut(&sid).unwrap();
                node.idled += u32::from(standing == ServingState::Idle && node.serving != ServingState::Idle);
                node.serving = standing;
            }
            Action::Tell(news) => self.nodes.get_mut(&sid).unwrap().events.push(news),
            Action::Refuse { .. } | Action::KeepRestoredData { .. } | Action::KeepOldData { .. } => {
                self.refused.insert(sid);
                self.down.insert(sid);
            }
            Action::ConnectAll | Action::Members { .. } => {}
            action => panic!("not in these tests: {action:?}"),
        }
    }

    fn close(&mut self, end: (u64, LinkId)) {
        let Some(other) = self.other_end(end) else { return };
        self.links.retain(|(one, two)| *one != end && *two != end);
        self.packets.retain(|(to, _)| *to != end && *to != other);
        if !self.down.contains(&other.0) {
            self.act(other.0, |peer, now, out| peer.on_closed(other.1, now, out));
        }
    }

    fn step_disk(&mut self, sid: u64) -> bool {
        let Some(action) = self.nodes.get_mut(&sid).unwrap().disk_queue.pop_front() else {
            return false;
        };
        let node = self.nodes.get_mut(&sid).unwrap();
        match action {
            Action::Append { zxid, .. } => {
                node.snapshot_log.as_mut().unwrap_or(&mut node.log).push(zxid);
                self.act(sid, |peer, now, out| peer.on_durable(zxid, now, out));
            }
            Action::SaveEpochs { adopt, .. } => {
                if adopt {
                    node.log = node.snapshot_log.take().unwrap();
                }
                self.act(sid, |peer, now, out| peer.on_saved(now, out));
            }
            Action::Truncate { last } => {
                let kept = node.can_truncate.then(|| {
                    node.log.retain(|zxid| *zxid <= last);
                    node.log.last().copied().unwrap_or_default()
                });
                self.act(sid, |peer, now, out| peer.on_truncated(kept, now, out));
            }
            Action::SendSnapshot { link } => {
                let last = node.delivered;
                self.carry_out(
                    sid,
                    Action::Send {
                        link,
                        packet: Packet::Snap { last },
                    },
                );
                self.act(sid, |peer, _, out| peer.on_snapshot_sent(link, last, out));
            }
            Action::ReceiveSnapshot { last, .. } => {
                node.delivered = last;
                node.snapshot_log = Some(vec![last]);
                self.act(sid, |peer, now, out| peer.on_snapshot(Some(last), now, out));
            }
            Action::Reload => {
                let last = node.log.last().copied().unwrap_or_default();
                node.delivered = last;
                node.snapshot_log = None;
                self.act(sid, |peer, now, out| peer.on_reloaded(last, now, out));
            }
            _ => unreachable!(),
        }
        true
    }

    /// Processes all pending messages and disk operations.
    fn settle(&mut self) {
        loop {
            if let Some((from, to, note)) = self.notes.pop_front() {
                if !self.down.contains(&to) && !self.down.contains(&from) {
                    self.act(to, |peer, now, out| {
                        peer.on_notification(Sid::new(from), &note, now, out)
                    });
                }
                continue;
            }
            let is_ready =
                |to: &(u64, LinkId)| !self.down.contains(&to.0) && self.nodes[&to.0].peer.takes_packets(to.1);
            let ready = self.packets.iter().position(|(to, _)| is_ready(to));
            if let Some(at) = ready {
                let ((to, link), packet) = self.packets.remove(at).unwrap();
                self.act(to, |peer, now, out| peer.on_packet(link, packet, now, out));
                continue;
            }
            let sids: Vec<u64> = self
                .nodes
                .keys()
                .copied()
                .filter(|sid| !self.down.contains(sid))
                .collect();
            let spoke = sids
                .iter()
                .any(|sid| self.nodes[sid].is_disk_running && self.step_disk(*sid));
            if !spoke {
                return;
            }
        }
    }

    fn run(&mut self, ms: i64) {
        for _ in 0..ms / 10 {
            self.now += 10;
            let sids: Vec<u64> = self
                .nodes
                .keys()
                .copied()
                .filter(|sid| !self.down.contains(sid))
                .collect();
            for sid in sids {
                self.act(sid, |peer, now, out| peer.on_tick(now, out));
            }
            self.settle();
        }
    }

    fn kill(&mut self, sid: u64) {
        self.down.insert(sid);
        let ends: Vec<(u64, LinkId)> = self
            .links
            .iter()
            .flat_map(|(one, other)| [*one, *other])
            .filter(|end| end.0 == sid)
            .collect();
        for end in ends {
            self.close(end);
        }
        let others: Vec<u64> = self
            .nodes
            .keys()
            .copied()
            .filter(|other| !self.down.contains(other))
            .collect();
        for other in others {
            self.act(other, |peer, now, out| {
                peer.on_reachable(Sid::new(sid), false, now, out)
            });
        }
        self.settle();
    }

    fn restart(&mut self, sid: u64) {
        let node = self.nodes.remove(&sid).unwrap();
        self.down.remove(&sid);
        let electorate = node.peer.electorate();
        let config = Arc::clone(electorate.committed());
        let seen = electorate.proposed().cloned();
        self.add(sid, config, seen, node.peer.epochs(), node.log);
        let greetings = self.said.iter().filter(|((_, to), _)| *to == sid);
        self.notes
            .extend(greetings.map(|((from, _), note)| (*from, sid, note.clone())));
    }

    fn leader(&self) -> u64 {
        let leaders: Vec<u64> = self
            .nodes
            .iter()
            .filter(|(sid, node)| !self.down.contains(sid) && matches!(node.serving, ServingState::Leading { .. }))
            .map(|(sid, _)| *sid)
            .collect();
        assert_eq!(leaders.len(), 1, "{leaders:?}");
        leaders[0]
    }

    fn propose(&mut self, counter: u32) -> Zxid {
        let leader = self.leader();
        let ServingState::Leading { epoch } = self.nodes[&leader].serving else {
            unreachable!()
        };
        let zxid = Zxid::new(epoch, counter);
        self.act(leader, |peer, now, out| {
            peer.propose(zxid, Bytes::from(counter.to_string()), now, out);
            peer.flush(out);
        });
        zxid
    }

    fn all_have(&self, zxid: Zxid) {
        for (sid, node) in self.nodes.iter().filter(|(sid, _)| !self.down.contains(sid)) {
            assert_eq!(node.delivered, zxid, "member {sid}: {:?}", node.events);
            assert_eq!(node.log.last().copied().unwrap_or_default(), zxid, "member {sid}");
        }
    }
}

fn started(count: u64) -> World {
    let mut world = World::new(count);
    world.run(500);
    world
}

#[test]
fn the_highest_sid_wins_a_tie_and_all_members_serve() {
    let world = started(3);
    assert_eq!(world.leader(), 3);
    for sid in [1, 2] {
        assert!(matches!(world.nodes[&sid].serving, ServingState::Learning { leader, .. } if leader == Sid::new(3)));
        let epoch = Epoch::new(1);
        let origin = DataOrigin::Decided(EnsembleId::new(3));
        assert_eq!(
            world.nodes[&sid].peer.epochs(),
            Epochs {
                accepted: epoch,
                current: epoch,
                origin
            }
        );
    }
}

#[test]
fn proposals_reach_all_members_in_order() {
    let mut world = started(5);
    for counter in 1..=20 {
        world.propose(counter);
    }
    world.settle();
    world.all_have(Zxid::new(Epoch::new(1), 20));
}

#[test]
fn nothing_is_committed_that_only_a_minority_has_on_disk() {
    let mut world = started(3);
    for sid in [1, 2] {
        world.nodes.get_mut(&sid).unwrap().is_disk_running = false;
    }
    let zxid = world.propose(1);
    world.settle();
    assert_eq!(world.nodes[&3].delivered, Zxid::ZERO);
    world.step_disk(1);
    world.settle();
    assert_eq!(
        world.nodes[&3].delivered, zxid,
        "a follower's disk and its own are a quorum"
    );
    assert_eq!(
        world.nodes[&2].delivered, zxid,
        "delivering a commit does not wait for the local disk"
    );
}

#[test]
fn two_disks_of_followers_commit_without_the_leaders_own() {
    let mut world = started(3);
    world.nodes.get_mut(&3).unwrap().is_disk_running = false;
    let zxid = world.propose(1);
    world.settle();
    assert_eq!(world.nodes[&3].delivered, zxid);
}

#[test]
fn a_dead_leader_is_replaced_and_comes_back_as_a_follower() {
    let mut world = started(3);
    world.propose(1);
    world.settle();
    world.kill(3);
    world.run(1000);
    assert_eq!(world.leader(), 2);
    let zxid = world.propose(1);
    world.settle();
    world.restart(3);
    world.run(1000);
    assert_eq!(world.leader(), 2);
    world.all_have(zxid);
    assert_eq!(zxid.epoch(), Epoch::new(2));
}

#[test]
fn a_returning_leader_truncates_its_uncommitted_proposals() {
    let mut world = started(3);
    world.propose(1);
    world.settle();
    // Only the leader logs this proposal, because the followers do not receive it.
    for sid in [1, 2] {
        world.down.insert(sid);
    }
    world.propose(2);
    world.packets.clear();
    world.settle();
    world.down.clear();
    world.kill(3);
    world.run(1000);
    assert_eq!(world.leader(), 2);
    let zxid = world.propose(1);
    world.settle();
    assert_eq!(world.nodes[&3].log.last(), Some(&Zxid::new(Epoch::new(1), 2)));
    world.restart(3);
    world.run(1000);
    world.all_have(zxid);
    assert_eq!(world.nodes[&3].log, vec![Zxid::new(Epoch::new(1), 1), zxid]);
}

#[test]
fn a_proposal_logged_by_a_quorum_survives_without_a_commit() {
    let mut world = started(3);
    world.propose(1);
    world.settle();
    // The leader dies before the acknowledgements reach it.
    world.nodes.get_mut(&3).unwrap().is_disk_running = false;
    for sid in [1, 2] {
        world.nodes.get_mut(&sid).unwrap().is_disk_running = false;
    }
    let zxid = world.propose(2);
    world.settle();
    world.kill(3);
    for sid in [1, 2] {
        world.nodes.get_mut(&sid).unwrap().is_disk_running = true;
    }
    world.settle();
    world.run(1000);
    world.all_have(zxid);
}

/// Returns a world in which member 1 has restarted and was sent four proposals and NEWLEADER. Its disk is stalled.
fn catching_up() -> World {
    let mut world = started(3);
    world.propose(1);
    world.settle();
    world.kill(1);
    for counter in 2..=5 {
        world.propose(counter);
    }
    world.settle();
    world.restart(1);
    world.nodes.get_mut(&1).unwrap().is_disk_running = false;
    world.run(600);
    world
}

#[test]
fn the_epoch_is_saved_only_after_the_log() {
    let mut world = catching_up();
    // It has already promised this epoch, so only the appends are pending.
    let waiting: Vec<bool> = world.nodes[&1]
        .disk_queue
        .iter()
        .map(|action| matches!(action, Action::SaveEpochs { .. }))
        .collect();
    assert_eq!(waiting, [false; 4]);
    for _ in 0..4 {
        world.step_disk(1);
    }
    world.settle();
    assert!(matches!(
        world.nodes[&1].disk_queue.front(),
        Some(Action::SaveEpochs { .. })
    ));
    assert_eq!(
        world.nodes[&1].serving,
        ServingState::Idle,
        "NEWLEADER is not acknowledged before the epoch is saved"
    );
    world.step_disk(1);
    world.settle();
    assert!(matches!(world.nodes[&1].serving, ServingState::Learning { .. }));
}

#[test]
fn a_silent_leader_is_replaced() {
    let mut world = started(3);
    world.down.insert(3); // Its connections stay open.
    world.run(500);
    assert!(matches!(world.nodes[&1].serving, ServingState::Learning { .. }));
    world.run(1500);
    assert_eq!(world.leader(), 2);
}

/// Each member ticks only as often as `pause_ms` requires.
#[test]
fn synced_members_sleep_between_pings() {
    let mut world = started(3);
    let mut due = BTreeMap::from([(1, world.now), (2, world.now), (3, world.now)]);
    let begin = world.now;
    let mut ticks = 0;
    while world.now < begin + 3000 {
        world.now = *due.values().min().unwrap();
        let now = Millis::new(world.now);
        for (sid, at) in due.iter_mut().filter(|(_, at)| **at == now.to_i64()) {
            world.act(*sid, |peer, now, out| peer.on_tick(now, out));
            *at = now.to_i64() + world.nodes[sid].peer.pause_ms(now);
            ticks += 1;
        }
        world.settle();
    }
    assert_eq!(
        (world.leader(), world.nodes[&1].idled, world.nodes[&2].idled),
        (3, 0, 0)
    );
    assert!(
        ticks <= 3 * 3000 / ZabLimits::default().heartbeat_ms + 3,
        "{ticks} ticks"
    );
}

#[test]
fn a_looking_member_ticks_at_the_minimum_interval() {
    let mut world = started(3);
    world.kill(1);
    world.kill(2);
    world.run(5000);
    assert_eq!(world.nodes[&3].peer.pause_ms(Millis::new(world.now)), PAUSE_MIN_MS);
}

#[test]
fn a_leader_whose_followers_are_gone_gives_up_at_once() {
    let mut world = started(3);
    world.run(1000);
    world.kill(1);
    assert_eq!(world.leader(), 3);
    world.kill(2);
    assert_eq!(world.nodes[&3].serving, ServingState::Idle);
}

/// The previous leader may have been its only follower until it stopped, while the others are still connecting.
#[test]
fn a_new_leader_waits_for_followers() {
    let mut world = started(3);
    world.kill(1);
    world.kill(2);
    assert_eq!(world.leader(), 3);
    world.run(5000);
    assert_eq!(world.nodes[&3].serving, ServingState::Idle);
}

#[test]
fn a_leader_whose_followers_are_silent_gives_up() {
    let mut world = started(3);
    world.down.extend([1, 2]); // Their connections stay open.
    world.run(5000);
    assert_eq!(world.nodes[&3].serving, ServingState::Idle);
}

#[test]
fn a_synced_follower_owes_no_acknowledgements() {
    let mut world = started(3);
    let zxid = world.propose(1);
    world.settle();
    world.kill(3);
    world.run(60_000);
    assert_eq!(world.leader(), 2);
    world.all_have(zxid);
    let epochs = world.nodes[&2].peer.epochs();
    assert_eq!(
        epochs.current,
        Epoch::new(2),
        "no follower was dropped for a missing acknowledgement"
    );
}

/// Regression: a Java follower waited forever when a later commit overtook the answer to a sync.
#[test]
fn a_sync_answer_keeps_its_position_among_the_commits() {
    let mut world = started(3);
    let first = world.propose(1);
    let link = world.nodes[&3]
        .peer
        .handlers()
        .find(|(_, handler)| handler.sid == Sid::new(1))
        .unwrap()
        .0;
    world.act(3, |peer, _, out| peer.on_sync(link, out));
    let second = world.propose(2);
    // One disk sync and one ACK commit both proposals.
    world.packets.retain(|(to, _)| to.0 != 1);
    let mut out = Outbox::new();
    let leader = world.nodes.get_mut(&3).unwrap();
    leader.peer.on_durable(second, Millis::new(0), &mut out);
    let other = leader
        .peer
        .handlers()
        .find(|(_, handler)| handler.sid == Sid::new(2))
        .unwrap()
        .0;
    leader
        .peer
        .on_packet(other, Packet::Ack { zxid: second }, Millis::new(0), &mut out);
    let to_first = |action: &Action| match action {
        Action::Send { link: to, packet } if *to == link => Some(packet.clone()),
        _ => None,
    };
    let sent: Vec<Packet> = out.iter().filter_map(to_first).collect();
    assert_eq!(
        sent,
        [
            Packet::Commit { zxid: first },
            Packet::Sync,
            Packet::Commit { zxid: second }
        ]
    );
}
