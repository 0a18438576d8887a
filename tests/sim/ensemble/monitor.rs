//! Turns what a server decides into reports for the checker, and checks each turn of its executors.
//!
//! Invariants: every tree of the server has the digest that the leader predicted for its zxid, the log receives no
//! entry after `End`, and no turn does more than [`TURN_UNITS_MAX`] of work. No simulated request is large enough to
//! need that.

mod hooks;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use runtime::clock::Now;
use runtime::work::SLICE_UNITS;
use server::executor::turn::Roles;
use server::executor::turn::inspector::Inspector;
use server::mailbox::messages::ConnId;
use server::replica::Replica;
use server::replica::member::Member;
use shared::LogRoom;
use tree::tree::Tree;
use tree::txn::Txn;

use super::contact_tap::ContactTap;
use super::machine::{Machine, Output};
use super::operator::SharedOperator;
use super::remedy::Backup;
use super::{Report, Setup, convert};
use crate::check::event::{Adoption, CheckEvent, ListVersions, Position};
use crate::model::Zxid;
use crate::network::{NodeId, contains};
use crate::schedule::Micros;

/// The most work in one turn, which is six slices. Two are for the connections of two members. Held requests, expired
/// sessions and commits have one each. The sixth covers the last items, with which each slice may overrun.
pub const TURN_UNITS_MAX: u64 = 6 * SLICE_UNITS;

/// The mean number of turns until a snapshot finds a corrupt znode. A new leader needs about as many to become active.
const TURNS_TO_CORRUPTION: usize = 12;

/// The most turns in which a member ends its term, once it knows that its tree is wrong.
const TURNS_TO_LEAVE: u32 = 30;

/// The longest delay of a turn while the server writes a snapshot or synchronizes a learner, in runs with slow work.
const COPY_DELAY_MAX: usize = 2000;
/// The longest delay of a learner that joins its next leader while its clients wait, in runs with slow work.
const REJOIN_DELAY_MAX: usize = 80_000;

/// The monitor of one server process.
pub struct ServerMonitor {
    machine: Rc<Machine>,
    operator: Option<SharedOperator>,
    backup: Backup,
    /// Whether the checks ignore what transactions change.
    is_scripted: bool,
    divergence_percent: usize,
    has_slow_work: bool,
    /// Whether a learner is also slow to join its next leader. No proxy could hide such a long election.
    rejoins_slowly: bool,
    is_standalone: bool,
    has_lost_list: bool,
    may_be_damaged: bool,
    /// `None` on a standalone server, and on an outsider.
    contact: Option<RefCell<ContactTap>>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    /// The replica's tree, once it has had a turn.
    tree: Option<Rc<RefCell<Tree>>>,
    /// The last announced transaction, and the digest after it.
    position: Position,
    /// The last transaction that was announced before the replica's current turn.
    applied: Zxid,
    digests: BTreeMap<Zxid, u64>,
    /// The requests to the replica that it has not answered.
    unanswered: BTreeSet<RequestKey>,
    is_serving: bool,
    is_looking: bool,
    /// The winner of the member's last election, until that term ends.
    elected: Option<ids::Sid>,
    /// Whether the member has joined its last leader as an observer.
    is_observer: bool,
    /// Whether the member has begun a truncation or the receipt of a snapshot, and has not served since.
    is_replacing_state: bool,
    /// Whether the member led or followed after its last turn. During a handover, it serves without doing either.
    is_in_term: bool,
    /// What was committed after the last turn, if the member was catching up then.
    caught_up_to: Option<ids::Zxid>,
    /// Whether clients wait for the next leader. They see every transaction that is applied meanwhile, so each of those
    /// transactions must be committed.
    is_suspended: bool,
    /// The last epoch that the member has asked its log to adopt.
    epoch: u32,
    /// The current epoch that the member had stored after its last turn.
    stored_epoch: u32,
    /// The last term that this process led. It is forgotten at a truncation and when the tree is replaced, because a
    /// later leader may then send this member its own proposals again.
    led_term: Option<Term>,
    /// This turn's commands for the log. A new leader can propose before it tells its frontends that it leads.
    commands: Vec<LogCommand>,
    /// The member lists and the tree at the last report of those lists in the current term.
    reported_lists: Option<(ListVersions, Position)>,
    list_at_adoption: Zxid,
    divergence: Divergence,
    /// Whether the tree is corrupt in memory, and the member has not noticed yet.
    is_tree_corrupt: bool,
    /// The turns within which the member must end its term, because it has found its tree to be wrong.
    turns_until_term_must_end: Option<u32>,
    /// Whether the log was told to end. Its executor may then exit.
    has_log_ended: bool,
    may_trees_differ: bool,
    /// Whether the member has freed its tree, and has no other yet.
    is_tree_discarded: bool,
    /// Whether the log refused writes for lack of space after the last turn.
    is_out_of_room: bool,
}

/// A term that a server has led.
#[derive(Clone, Copy)]
struct Term {
    epoch: u32,
    last_proposed: Zxid,
}

/// Identifies a request among those of all frontends.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RequestKey {
    frontend: u16,
    conn_slot: u32,
    conn_generation: u32,
    request_id: u32,
}

impl RequestKey {
    fn new(frontend: u16, conn: ConnId, request_id: u32) -> RequestKey {
        RequestKey {
            frontend,
            conn_slot: conn.slot,
            conn_generation: conn.generation,
            request_id,
        }
    }
}

/// A command for the log, which is reported to the checks at the end of the replica's turn.
enum LogCommand {
    Entry(ids::Zxid, Bytes),
    AdoptEpoch { epoch: u32, is_state_new: bool },
    Truncate(Zxid),
}

/// The progress of healing, after the server has found damage or was told that its tree differs from a quorum's.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Divergence {
    #[default]
    None,
    /// The server will be told that its tree is wrong once it serves clients.
    Planned,
    /// The server waits for a leader's state to replace its own.
    Damaged,
    Healed,
}

impl ServerMonitor {
    /// Creates the monitor of the server on `machine`.
    pub fn new(machine: Rc<Machine>, setup: &Setup) -> ServerMonitor {
        let is_member = !setup.deployment.is_standalone && !contains(setup.outsiders, machine.node);
        ServerMonitor {
            contact: is_member.then(|| RefCell::new(ContactTap::new(machine.node, setup))),
            is_standalone: setup.deployment.is_standalone,
            has_lost_list: setup.has_lost_list(),
            has_slow_work: setup.has_slow_work,
            rejoins_slowly: setup.has_slow_work && setup.proxies.as_ref().is_none_or(|proxies| !proxies.is_seamless),
            may_be_damaged: contains(setup.damaged, machine.node),
            machine,
            operator: setup.operator.clone(),
            backup: setup.backup.clone(),
            is_scripted: setup.is_scripted,
            divergence_percent: setup.divergence_percent,
            state: RefCell::new(State {
                may_trees_differ: setup.may_trees_differ,
                ..State::default()
            }),
        }
    }

    /// Returns the replica's tree, unless the server is still starting.
    pub fn tree(&self) -> Option<Rc<RefCell<Tree>>> {
        self.state.borrow().tree.clone()
    }

    /// Returns whether this process has replaced a tree that was wrong.
    pub fn has_healed(&self) -> bool {
        self.state.borrow().divergence == Divergence::Healed
    }

    /// Returns whether this process waits for a leader's state to replace its own.
    pub fn is_damaged(&self) -> bool {
        self.state.borrow().divergence == Divergence::Damaged
    }

    /// Returns whether the server acts as the leader.
    pub fn leads(&self) -> bool {
        let state = self.state.borrow();
        state.is_serving && state.has_led(state.epoch)
    }

    /// Returns whether the server is in a term that another member leads.
    pub fn follows(&self) -> bool {
        self.state.borrow().is_in_term && !self.leads()
    }

    /// Returns whether the replica has left the ensemble for shutdown. Other roles may still be closing connections.
    pub fn has_replica_ended(&self) -> bool {
        self.state.borrow().has_log_ended
    }

    /// Returns whether the server is joining a leader that has truncated its log, or has sent it a snapshot.
    pub fn is_replacing_state(&self) -> bool {
        self.state.borrow().is_replacing_state
    }

    /// Returns the last transaction that the replica has announced.
    pub fn announced(&self) -> Zxid {
        self.state.borrow().position.zxid
    }

    /// Returns the version of the committed member list at the last adoption of a snapshot. It is 0 if there was no
    /// such adoption, or if the list is static.
    pub fn list_at_adoption(&self) -> Zxid {
        self.state.borrow().list_at_adoption
    }

    /// Records the role in which the member joins a leader.
    pub fn set_observer(&self, is_observer: bool) {
        self.state.borrow_mut().is_observer = is_observer;
    }

    /// Begins or ends [`Fault::CorruptTree`](crate::faults::Fault::CorruptTree).
    pub fn set_tree_corrupt(&self, is_corrupt: bool) {
        self.state.borrow_mut().is_tree_corrupt = is_corrupt;
    }

    /// Checks the answers that the server has written to its sockets since the last call.
    ///
    /// # Panics
    /// If one is late.
    pub fn check_contact(&self) {
        let Some(contact) = &self.contact else { return };
        let transfers = self.machine.sockets.borrow_mut().take_transfers();
        for transfer in transfers {
            if let Err(violation) = contact.borrow_mut().on_transfer(&transfer) {
                panic!("{violation}");
            }
        }
    }

    fn report(&self, event: CheckEvent) {
        self.machine.output(Output::Report(Report::Check(event)));
    }

    fn report_proposal(&self, txn: &Txn, state: &mut State) {
        let Some(term) = &mut state.led_term else { return };
        let prev = std::mem::replace(&mut term.last_proposed, txn.zxid.to_u64());
        let txn = Rc::new(convert::txn(txn, self.is_scripted));
        self.report(CheckEvent::Proposed {
            txn,
            prev,
            applied: state.applied,
        });
    }

    fn report_log_commands(&self, state: &mut State, member: &Member) {
        for command in std::mem::take(&mut state.commands) {
            match command {
                LogCommand::Entry(zxid, entry) => self.report_entry(zxid, &entry, state, member),
                LogCommand::AdoptEpoch { epoch, is_state_new } => {
                    if is_state_new && member.peer().electorate().is_dynamic() {
                        state.list_at_adoption = member.peer().config().version();
                    }
                    let adoption = Adoption {
                        epoch,
                        last: member.peer().history().last().to_u64(),
                        is_state_new,
                        members: convert::members(member.peer().config()),
                    };
                    self.report(CheckEvent::AdoptsEpoch(adoption));
                }
                LogCommand::Truncate(last) => {
                    state.led_term = None;
                    self.report(CheckEvent::Truncates(last));
                }
            }
        }
    }

    /// Reports a log entry if this server has proposed it, or if it changes the members.
    fn report_entry(&self, zxid: ids::Zxid, entry: &Bytes, state: &mut State, member: &Member) {
        let is_own = state.has_led(zxid.epoch().to_u32());
        if is_own {
            let txn = codec::txn::decode(entry, Some(entry)).expect("the entry is valid");
            self.report_proposal(&txn, state);
        }

        let Some(list) = codec::members::read_config(entry) else {
            return;
        };
        let committed = member.peer().config();
        self.report(CheckEvent::LogsMembers {
            zxid: zxid.to_u64(),
            committed: committed.version(),
        });
        if is_own && let Some(operator) = &self.operator {
            operator.borrow_mut().on_proposed(list, Arc::clone(committed));
        }
    }

    /// Reports that the log begins or ceases to refuse writes for lack of space.
    fn report_room(&self, state: &mut State, replica: &Replica) {
        let is_out_of_room = replica.log_room() == LogRoom::Out;
        let was_out_of_room = std::mem::replace(&mut state.is_out_of_room, is_out_of_room);
        match (was_out_of_room, state.is_out_of_room) {
            (false, true) => self.report(CheckEvent::LacksSpace),
            (true, false) => self.report(CheckEvent::HasSpace),
            (false, false) | (true, true) => {}
        }
    }

    /// Reports the last zxid with which a member votes, at the start of each election.
    fn report_vote(&self, state: &mut State, member: &Member) {
        let peer = member.peer();
        let was_looking = std::mem::replace(&mut state.is_looking, peer.is_looking());
        // The checks do not learn when a script damages files.
        let has_unknown_files = self.is_scripted && self.may_be_damaged;
        let begins_election = peer.is_looking() && !was_looking;
        if begins_election && !peer.is_damaged() && !has_unknown_files {
            self.report(CheckEvent::Votes {
                last: peer.history().last().to_u64(),
            });
        }
    }

    /// Reports the result of an election that has just ended.
    fn report_election(&self, state: &mut State, member: &Member) {
        let peer = member.peer();
        let has_term = peer.is_synchronizing() || peer.leader().is_some();
        let elected = peer.election().current_vote().leader().filter(|_| has_term);
        let before = std::mem::replace(&mut state.elected, elected);
        if let Some(winner) = elected
            && elected != before
        {
            self.report(CheckEvent::Elects(winner.to_u64() as NodeId - 1));
        }
    }

    /// Reports the transactions that a learner regards as committed while it catches up. The learner applies them, but
    /// no client sees them yet.
    fn report_catching_up(&self, state: &mut State, member: &Member) {
        let peer = member.peer();
        let history = peer.history();
        assert!(
            history.before() <= history.durable(),
            "durability: an entry is neither in memory nor on disk"
        );

        let is_catching_up = !state.is_serving && peer.is_synchronizing();
        let committed = history.committed();
        let has_advanced = is_catching_up && state.caught_up_to.is_some_and(|before| before < committed);
        state.caught_up_to = is_catching_up.then_some(committed);
        if has_advanced && committed.epoch() == peer.epochs().accepted {
            self.report(CheckEvent::CatchesUp(committed.to_u64()));
        }
    }

    /// Reports the member lists of a member that is in a term, if they or its tree have changed. Between two terms, it
    /// may apply a reconfig before it activates the list.
    fn report_lists(&self, state: &mut State, member: &Member) {
        let (committed, proposed) = member.peer().electorate().versions();
        let versions = ListVersions { committed, proposed };
        state.check_role(self.machine.node, member);

        let current = state.is_in_term.then_some((versions, state.position));
        let previous = std::mem::replace(&mut state.reported_lists, current);
        if state.is_in_term && current != previous {
            self.report(CheckEvent::UsesLists(versions));
        }
    }

    /// Reports and checks the replica's state after one of its turns, and injects the faults that are due.
    fn on_replica_turn(&self, replica: &mut Replica) {
        let mut state = self.state.borrow_mut();
        state.check_digest(&replica.tree().borrow());
        state.tree.get_or_insert_with(|| Rc::clone(replica.tree()));
        if state.is_serving {
            self.backup.offer(&replica.tree().borrow());
        }

        self.report_room(&mut state, replica);
        if let Some(member) = replica.member() {
            self.report_log_commands(&mut state, member);
            self.report_vote(&mut state, member);
            self.report_election(&mut state, member);
            self.report_catching_up(&mut state, member);
        }
        state.applied = state.position.zxid;
        if self.has_slow_work && is_copying(replica) {
            self.delay_step(COPY_DELAY_MAX);
        }

        let Some(member) = replica.member() else { return };
        if let Some(contact) = &self.contact {
            let config = member.peer().config();
            contact.borrow_mut().set_config(self.machine.steady(), config);
        }
        state.check_new_term(member);
        self.delay_rejoin(&mut state, member);
        state.check_leaves_term(member);
        state.check_has_tree(member);
        if let Some(operator) = &self.operator {
            operator.borrow_mut().on_turn(self.machine.node, member);
            self.report_lists(&mut state, member);
        }

        let is_damaged = member.peer().is_damaged();
        drop(state);
        self.inject_wrong_tree(replica, is_damaged);
    }

    /// Notifies the replica that its tree is wrong when a planned fault is due, and follows its healing.
    fn inject_wrong_tree(&self, replica: &mut Replica, is_damaged: bool) {
        let mut state = self.state.borrow_mut();
        match state.divergence {
            Divergence::Planned if state.is_serving => {
                state.divergence = Divergence::Damaged;
                state.turns_until_term_must_end = Some(TURNS_TO_LEAVE);
                drop(state);
                replica.replace_diverged_tree(Now::read());
            }
            Divergence::Damaged if !is_damaged => state.divergence = Divergence::Healed,
            _ if state.is_tree_corrupt && self.reaches_corrupt_znode(replica) => {
                state.is_tree_corrupt = false;
                state.turns_until_term_must_end = Some(TURNS_TO_LEAVE);
                drop(state);
                replica.reload_corrupt_tree(Now::read());
            }
            _ => {}
        }
    }

    /// Delays a learner with waiting clients once it has adopted the next epoch, so that its leader's next packets
    /// arrive together.
    fn delay_rejoin(&self, state: &mut State, member: &Member) {
        let epoch = member.peer().epochs().current.to_u32();
        let is_new = std::mem::replace(&mut state.stored_epoch, epoch) != epoch;
        if is_new && state.is_suspended && self.rejoins_slowly {
            self.delay_step(REJOIN_DELAY_MAX);
        }
    }

    /// Makes the running step take a random time longer.
    fn delay_step(&self, delay_max: usize) {
        let delay = self.machine.random_below(delay_max) as Micros;
        self.machine.delay_step(delay);
    }

    /// Decides whether a snapshot, for the disk or for a learner, reaches the corrupt znode in this turn.
    fn reaches_corrupt_znode(&self, replica: &Replica) -> bool {
        is_copying(replica) && self.machine.random_below(TURNS_TO_CORRUPTION) == 0
    }
}

/// Returns whether a server writes a snapshot, or synchronizes a learner.
fn is_copying(replica: &Replica) -> bool {
    let syncs_learner = |member: &Member| member.peer().handlers().any(|(_, handler)| !handler.is_serving());
    replica.member().is_some_and(syncs_learner) || replica.snapshots().is_writing()
}

impl State {
    /// Returns whether `epoch` is that of the last term that this process led.
    fn has_led(&self, epoch: u32) -> bool {
        self.led_term.is_some_and(|term| term.epoch == epoch)
    }

    fn check_log_is_open(&self) {
        assert!(
            !self.has_log_ended,
            "shutdown: an entry was sent to the log after its end"
        );
    }

    /// Records whether the member is in a term, and checks that it begins none while it counts as damaged.
    fn check_new_term(&mut self, member: &Member) {
        let was_in_term = self.is_in_term;
        self.is_in_term = self.is_serving && member.peer().leader().is_some();
        let begins_term = self.is_in_term && !was_in_term;
        assert!(
            !begins_term || !member.peer().is_damaged(),
            "promises: a member serves, but still counts as damaged"
        );
    }

    /// Checks that a learner observes exactly if its member list requires that.
    fn check_role(&self, node: NodeId, member: &Member) {
        let is_learner = self.is_in_term && !self.has_led(self.epoch);
        let sid = ids::Sid::new(node as u64 + 1);
        if is_learner && let Some(listed) = member.peer().config().member(sid) {
            assert!(
                listed.is_observer == self.is_observer,
                "member lists: n{node} keeps the role that it had in an earlier list"
            );
        }
    }

    /// Counts down the turns in which a member with a wrong tree must end its term.
    fn check_leaves_term(&mut self, member: &Member) {
        let is_in_term = member.peer().leader().is_some();
        if !is_in_term {
            self.turns_until_term_must_end = None;
        }

        if let Some(turns_left) = &mut self.turns_until_term_must_end {
            assert!(
                *turns_left > 0,
                "identical trees: a member stays in its term with a tree that it knows to be wrong"
            );
            *turns_left -= 1;
        }
    }

    /// Checks that a member which has freed its tree neither votes nor has clients.
    fn check_has_tree(&self, member: &Member) {
        let takes_part = self.is_serving || self.is_suspended || member.peer().is_looking();
        assert!(
            !takes_part || !self.is_tree_discarded,
            "a member votes or keeps clients without a tree"
        );
    }

    /// Checks that a tree has the digest that was announced for its zxid.
    fn check_digest(&self, tree: &Tree) {
        let zxid = tree.last_zxid().to_u64();
        let digest = tree.digest();
        // A frontend may not have received the tree that replaces a discarded one.
        if zxid == 0 && !self.digests.contains_key(&0) {
            return;
        }

        let predicted = *self
            .digests
            .get(&zxid)
            .expect("identical history: a tree has a zxid that was never announced");
        assert!(
            predicted == digest || self.may_trees_differ,
            "identical history: {zxid:#x} produced tree digest {digest:x}, but the leader predicted {predicted:x}"
        );
    }
}

impl Inspector for ServerMonitor {
    fn on_turn(&self, roles: &Roles, work: u64) {
        assert!(
            work <= TURN_UNITS_MAX,
            "long turn: {work} units of work, but at most {TURN_UNITS_MAX} are allowed"
        );
        if roles.has_replica() {
            self.on_replica_turn(&mut roles.replica());
        } else {
            self.state.borrow().check_digest(&roles.frontend().tree().borrow());
        }
    }
}
