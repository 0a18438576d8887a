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
use crate::sync::{LogLookup, SyncMethod};
use crate::vote::{Notification, PeerState};

mod damage;
mod defects;
mod early_commit;
mod fitness;
mod handover;
mod lag;
mod lone_learner;
mod newcomer;
mod priority;
mod reconfig;
mod replication;
mod restored;
mod rounds;
mod standings;
mod timeouts;

const UNREACHABLE: bool = false;

/// The interval at which the members tick.
const TICK_MS: i64 = 10;

/// One end of a link.
#[derive(Clone, Copy, PartialEq, Eq)]
struct End {
    sid: u64,
    link: LinkId,
}

/// A notification that was sent and has not arrived yet.
struct InFlightNotification {
    from: u64,
    to: u64,
    notification: Notification,
}

/// A member, with its disk and what it has reported.
struct Node {
    peer: Peer,
    delivered: Zxid,
    /// The last round in which it was confirmed as the leader.
    confirmed_round: u64,
    /// The zxid after which its last forwarded sync completes, if SYNCAFTER has answered one.
    sync_completes_after: Option<Zxid>,
    serving: ServingState,
    /// The number of times that the member has stopped serving its clients.
    serving_stops: u32,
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

impl Node {
    fn deliver(&mut self, upto: Zxid) {
        assert!(upto >= self.delivered);
        self.delivered = upto;
    }

    fn set_serving(&mut self, serving: ServingState) {
        if serving == ServingState::Idle && self.serving != ServingState::Idle {
            self.serving_stops += 1;
        }
        self.serving = serving;
    }

    fn last_logged(&self) -> Zxid {
        self.log.last().copied().unwrap_or_default()
    }
}

/// The members, and the messages between them.
struct World {
    nodes: BTreeMap<u64, Node>,
    /// The open links, each as its two ends.
    links: Vec<[End; 2]>,
    /// The packets in flight, each with the end at which it arrives.
    packets: VecDeque<(End, Packet)>,
    notifications: VecDeque<InFlightNotification>,
    /// The last notification for each sender and recipient, which is resent to a restarted member.
    last_notifications: BTreeMap<(u64, u64), Notification>,
    now: i64,
    /// Members that do not run. Their links stay open, unless they were killed.
    down: BTreeSet<u64>,
    /// A member that does not get HANDOVER.
    misses_handover: Option<u64>,
    /// Set if reconfiguration is enabled.
    reader: Option<ConfigReader>,
    /// Members that have ended their process because their data belongs to another ensemble.
    refused: BTreeSet<u64>,
    /// Members whose quorum port is unreachable.
    quorum_port_blocked: BTreeSet<u64>,
    /// Members that receive no notifications from each other.
    separated: BTreeSet<u64>,
    /// The members whose notifications and hellos look like those of ZooKeeper.
    posing_as_zookeeper: BTreeSet<u64>,
    limits: ZabLimits,
}

fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

/// Returns the epochs of a member that has adopted `epoch`, and stores no ensemble id.
fn epochs_without_id(epoch: u32) -> Epochs {
    Epochs {
        accepted: Epoch::new(epoch),
        current: Epoch::new(epoch),
        origin: DataOrigin::Unknown,
    }
}

/// Returns a configuration with the voters 1 to `count`.
fn config(count: u64) -> Arc<EnsembleConfig> {
    let lines: Vec<String> = (1..=count)
        .map(|sid| format!("server.{sid}=h{sid}:2888:3888:participant"))
        .collect();
    Arc::new(EnsembleConfig::parse(&format!("{}\nversion=0", lines.join("\n"))).unwrap())
}

impl World {
    fn new(count: u64) -> World {
        World::with_reader(count, None)
    }

    /// Returns a world to which the test adds the members.
    fn without_members() -> World {
        World::new(0)
    }

    fn with_reader(count: u64, reader: Option<ConfigReader>) -> World {
        let mut world = World {
            nodes: BTreeMap::new(),
            links: Vec::new(),
            packets: VecDeque::new(),
            notifications: VecDeque::new(),
            last_notifications: BTreeMap::new(),
            now: 0,
            down: BTreeSet::new(),
            misses_handover: None,
            reader,
            refused: BTreeSet::new(),
            quorum_port_blocked: BTreeSet::new(),
            separated: BTreeSet::new(),
            posing_as_zookeeper: BTreeSet::new(),
            limits: ZabLimits::default(),
        };
        for sid in 1..=count {
            world.add_empty(sid, config(count));
        }
        world
    }

    /// Starts the member `sid` with an empty disk. It replaces any earlier one.
    fn add_empty(&mut self, sid: u64, config: Arc<EnsembleConfig>) {
        self.add(sid, config, Epochs::default(), Vec::new());
    }

    /// Starts the member `sid` with this state on its disk. It replaces any earlier one.
    fn add(&mut self, sid: u64, config: Arc<EnsembleConfig>, epochs: Epochs, log: Vec<Zxid>) {
        self.add_with_proposed(sid, config, None, epochs, log);
    }

    /// Starts the member `sid`, whose log may contain a `proposed` configuration.
    fn add_with_proposed(
        &mut self,
        sid: u64,
        config: Arc<EnsembleConfig>,
        proposed: Option<Arc<EnsembleConfig>>,
        epochs: Epochs,
        log: Vec<Zxid>,
    ) {
        let last = log.last().copied().unwrap_or_default();
        let init = PeerInit {
            me: Sid::new(sid),
            config,
            seen: proposed,
            reader: self.reader,
            election: ElectionSettings::default(),
            limits: self.limits,
            epochs,
            standing: Standing::of(epochs),
            last,
            first_counter: 0,
            new_id: EnsembleId::new(sid),
            may_start_empty: true,
        };

        let node = Node {
            peer: Peer::new(init),
            delivered: last,
            confirmed_round: 0,
            sync_completes_after: None,
            serving: ServingState::Idle,
            serving_stops: 0,
            is_disk_running: true,
            disk_queue: VecDeque::new(),
            events: Vec::new(),
            log,
            can_truncate: true,
            snapshot_log: None,
        };
        self.nodes.insert(sid, node);
    }

    fn node(&mut self, sid: u64) -> &mut Node {
        self.nodes.get_mut(&sid).unwrap()
    }

    /// Passes a member one input, and performs its actions.
    fn act(&mut self, sid: u64, input: impl FnOnce(&mut Peer, Millis, &mut Outbox)) {
        let mut out = Outbox::new();
        let now = Millis::new(self.now);
        input(&mut self.node(sid).peer, now, &mut out);
        for action in out {
            self.perform(sid, action);
        }
    }

    fn receive(&mut self, sid: u64, link: LinkId, packet: Packet) {
        self.act(sid, |peer, now, out| peer.on_packet(link, packet, now, out));
    }

    fn report_unreachable(&mut self, to: u64, unreachable: u64) {
        let sid = Sid::new(unreachable);
        self.act(to, |peer, now, out| peer.on_reachable(sid, UNREACHABLE, now, out));
    }

    /// Performs an action of the member `sid`. Disk operations are only queued.
    fn perform(&mut self, sid: u64, action: Action) {
        match action {
            Action::Notify { to, mut notification } => {
                notification.is_ringkeeper &= !self.posing_as_zookeeper.contains(&sid);
                let to = to.to_u64();
                self.last_notifications.insert((sid, to), (*notification).clone());
                self.notifications.push_back(InFlightNotification {
                    from: sid,
                    to,
                    notification: *notification,
                });
            }
            Action::Connect { to, link } => self.connect(End { sid, link }, to.to_u64()),
            Action::Send { link, packet } => self.send(End { sid, link }, packet),
            // The other end closes the link after it has read everything.
            Action::Close {
                reason: CloseReason::HandedOver | CloseReason::Foreign,
                ..
            } => {}
            Action::Close { link, .. } => self.close(End { sid, link }),
            Action::Append { .. }
            | Action::SaveEpochs { .. }
            | Action::Truncate { .. }
            | Action::SendSnapshot { .. }
            | Action::ReceiveSnapshot { .. }
            | Action::Reload => self.node(sid).disk_queue.push_back(action),
            // Lookups in the log on disk never find anything in these tests.
            Action::LookUp { link, .. } => {
                let located = LogLookup {
                    floor: None,
                    next: None,
                    is_long: false,
                };
                self.act(sid, |peer, _, out| peer.on_located(link, located, out));
            }
            Action::Confirmed { round } => self.node(sid).confirmed_round = round,
            Action::CompleteSync { upto } => self.node(sid).sync_completes_after = Some(upto),
            Action::Deliver { upto } => self.node(sid).deliver(upto),
            Action::SetServing(serving) => self.node(sid).set_serving(serving),
            Action::LogEvent(event) => self.node(sid).events.push(event),
            Action::KeepForeignData { .. } | Action::KeepRestoredData { .. } | Action::KeepOldData { .. } => {
                self.refused.insert(sid);
                self.down.insert(sid);
            }
            Action::ConnectAll | Action::Members { .. } | Action::Pause => {}
            action => panic!("not in these tests: {action:?}"),
        }
    }

    fn other_end(&self, end: End) -> Option<End> {
        let [dialled, accepted] = *self.links.iter().find(|ends| ends.contains(&end))?;
        Some(if end == dialled { accepted } else { dialled })
    }

    fn connect(&mut self, from: End, to: u64) {
        if self.down.contains(&to) || self.quorum_port_blocked.contains(&to) {
            return self.act(from.sid, |peer, now, out| peer.on_closed(from.link, now, out));
        }
        let link = self.node(to).peer.new_link();
        self.links.push([from, End { sid: to, link }]);
        self.act(from.sid, |peer, now, out| peer.on_connected(from.link, now, out));
    }

    fn send(&mut self, from: End, mut packet: Packet) {
        let Some(to) = self.other_end(from) else { return };
        if let Packet::Hello(hello) = &mut packet {
            hello.is_ringkeeper &= !self.posing_as_zookeeper.contains(&from.sid);
        }
        if matches!(packet, Packet::HandOver { .. }) && self.misses_handover == Some(to.sid) {
            return self.close(from);
        }
        self.packets.push_back((to, packet));
    }

    /// Closes a link and drops its packets. The other end notices at once, if it runs.
    fn close(&mut self, end: End) {
        let Some(other) = self.other_end(end) else { return };
        self.links.retain(|ends| !ends.contains(&end));
        self.packets.retain(|(to, _)| *to != end && *to != other);
        if !self.down.contains(&other.sid) {
            self.act(other.sid, |peer, now, out| peer.on_closed(other.link, now, out));
        }
    }

    fn stall_disk(&mut self, sid: u64) {
        self.node(sid).is_disk_running = false;
    }

    fn resume_disk(&mut self, sid: u64) {
        self.node(sid).is_disk_running = true;
    }

    /// Completes a member's oldest disk operation. Returns false if it has none.
    fn step_disk(&mut self, sid: u64) -> bool {
        let node = self.node(sid);
        let Some(action) = node.disk_queue.pop_front() else {
            return false;
        };
        match action {
            Action::Append { zxid, .. } => {
                let log = node.snapshot_log.as_mut().unwrap_or(&mut node.log);
                log.push(zxid);
                self.act(sid, |peer, now, out| peer.on_durable(zxid, now, out));
            }
            Action::SaveEpochs { adopt, .. } => {
                if adopt {
                    node.log = node.snapshot_log.take().unwrap();
                }
                self.act(sid, Peer::on_saved);
            }
            Action::Truncate { last } if node.can_truncate => {
                node.log.retain(|zxid| *zxid <= last);
                let kept = node.last_logged();
                self.act(sid, |peer, now, out| peer.on_truncated(Some(kept), now, out));
            }
            Action::Truncate { .. } => self.act(sid, |peer, now, out| peer.on_truncated(None, now, out)),
            Action::SendSnapshot { link } => {
                let last = node.delivered;
                self.send(End { sid, link }, Packet::Snap { last });
                self.act(sid, |peer, _, out| peer.on_snapshot_sent(link, last, out));
            }
            Action::ReceiveSnapshot { last, .. } => {
                node.delivered = last;
                node.snapshot_log = Some(vec![last]);
                self.act(sid, |peer, now, out| peer.on_snapshot(Some(last), now, out));
            }
            Action::Reload => {
                let last = node.last_logged();
                node.delivered = last;
                node.snapshot_log = None;
                self.act(sid, |peer, now, out| peer.on_reloaded(last, now, out));
            }
            _ => unreachable!(),
        }
        true
    }

    /// Processes all pending notifications, packets and disk operations, in this order of precedence.
    fn settle(&mut self) {
        loop {
            if let Some(InFlightNotification { from, to, notification }) = self.notifications.pop_front() {
                self.deliver_notification(from, to, &notification);
            } else if let Some((to, packet)) = self.take_ready_packet() {
                self.receive(to.sid, to.link, packet);
            } else if let Some(sid) = self.member_with_disk_work() {
                self.step_disk(sid);
            } else {
                return;
            }
        }
    }

    fn deliver_notification(&mut self, from: u64, to: u64, notification: &Notification) {
        let is_cut = self.separated.contains(&from) && self.separated.contains(&to);
        if !is_cut && !self.down.contains(&to) && !self.down.contains(&from) {
            let from = Sid::new(from);
            self.act(to, |peer, now, out| peer.on_notification(from, notification, now, out));
        }
    }

    /// Removes the oldest packet whose recipient can handle it.
    fn take_ready_packet(&mut self) -> Option<(End, Packet)> {
        let is_ready = |to: &End| !self.down.contains(&to.sid) && self.nodes[&to.sid].peer.takes_packets(to.link);
        let index = self.packets.iter().position(|(to, _)| is_ready(to))?;
        self.packets.remove(index)
    }

    fn member_with_disk_work(&self) -> Option<u64> {
        let has_work = |node: &Node| node.is_disk_running && !node.disk_queue.is_empty();
        self.running().into_iter().find(|sid| has_work(&self.nodes[sid]))
    }

    /// Lets `ms` pass. The members tick and settle every [`TICK_MS`].
    fn run(&mut self, ms: i64) {
        for _ in 0..ms / TICK_MS {
            self.now += TICK_MS;
            for sid in self.running() {
                self.act(sid, Peer::on_tick);
            }
            self.settle();
        }
    }

    /// Stops a member. The others notice at once.
    fn kill(&mut self, sid: u64) {
        self.down.insert(sid);
        let all_ends = self.links.concat();
        for end in all_ends.into_iter().filter(|end| end.sid == sid) {
            self.close(end);
        }
        for other in self.running() {
            self.report_unreachable(other, sid);
        }
        self.settle();
    }

    /// Starts a member again with what it has on disk. The others resend their last notifications to it.
    fn restart(&mut self, sid: u64) {
        let node = self.nodes.remove(&sid).unwrap();
        let electorate = node.peer.electorate();
        let config = Arc::clone(electorate.committed());
        let proposed = electorate.proposed().cloned();
        self.add_with_proposed(sid, config, proposed, node.peer.epochs(), node.log);
        self.down.remove(&sid);

        for (&(from, to), notification) in &self.last_notifications {
            if to == sid {
                let notification = notification.clone();
                self.notifications
                    .push_back(InFlightNotification { from, to, notification });
            }
        }
    }

    /// Starts the handover of a leader that is about to stop.
    fn begin_stop(&mut self, leader: u64) {
        self.act(leader, |peer, now, out| peer.hand_over_and_leave(now, out));
    }

    /// Makes the leader propose and send a transaction, and returns its zxid.
    fn propose(&mut self, counter: u32) -> Zxid {
        let zxid = self.leaders_zxid(counter);
        self.act(self.leader(), |peer, now, out| {
            peer.propose(zxid, Bytes::from(counter.to_string()), now, out);
            peer.flush(out);
        });
        zxid
    }
}

/// Queries and assertions.
impl World {
    fn running(&self) -> Vec<u64> {
        let sids = self.nodes.keys().copied();
        sids.filter(|sid| !self.down.contains(sid)).collect()
    }

    /// Returns the running members that serve as leaders.
    fn leaders(&self) -> Vec<u64> {
        let mut leaders = self.running();
        leaders.retain(|sid| matches!(self.nodes[sid].serving, ServingState::Leading { .. }));
        leaders
    }

    /// Returns the leader, and asserts that there is exactly one.
    fn leader(&self) -> u64 {
        let leaders = self.leaders();
        assert_eq!(leaders.len(), 1, "{leaders:?}");
        leaders[0]
    }

    /// Returns the zxid with `counter` in the leader's epoch.
    fn leaders_zxid(&self, counter: u32) -> Zxid {
        let ServingState::Leading { epoch } = self.nodes[&self.leader()].serving else {
            unreachable!()
        };
        Zxid::new(epoch, counter)
    }

    /// Returns the leader's end of its connection with a learner.
    fn link_to(&self, learner: u64) -> LinkId {
        let mut handlers = self.nodes[&self.leader()].peer.handlers();
        let (link, _) = handlers.find(|(_, handler)| handler.sid == Sid::new(learner)).unwrap();
        link
    }

    /// Returns whether a member serves as a follower or observer.
    fn is_learning(&self, sid: u64) -> bool {
        matches!(self.nodes[&sid].serving, ServingState::Learning { .. })
    }

    /// Returns the packets that are in flight to a member.
    fn queued_for(&self, sid: u64) -> Vec<Packet> {
        let queued = self.packets.iter().filter(|(to, _)| to.sid == sid);
        queued.map(|(_, packet)| packet.clone()).collect()
    }

    fn count_events(&self, sid: u64, is_counted: fn(&ZabEvent) -> bool) -> usize {
        let events = &self.nodes[&sid].events;
        events.iter().filter(|event| is_counted(event)).count()
    }

    fn resignations(&self, sid: u64) -> usize {
        self.count_events(sid, |event| matches!(event, ZabEvent::Resigns { .. }))
    }

    /// Asserts that every running member has logged and delivered exactly the transactions up to `zxid`.
    fn assert_all_have(&self, zxid: Zxid) {
        for sid in self.running() {
            let node = &self.nodes[&sid];
            assert_eq!(node.delivered, zxid, "member {sid}: {:?}", node.events);
            assert_eq!(node.last_logged(), zxid, "member {sid}");
        }
    }
}

/// Returns `count` voters that serve. The last one leads.
fn started(count: u64) -> World {
    let mut world = World::new(count);
    world.run(500);
    world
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
    world.stall_disk(1);
    world.run(600);
    world
}
