//! Checks that every decision of a leader rests on the disks of a quorum, in each member list that is in effect.
//!
//! | When a leader | A quorum has |
//! |---|---|
//! | adopts its epoch | promised that epoch to it first, with intact data that is not newer than the leader's |
//! | begins to serve | that epoch and its initial history on disk |
//! | commits a transaction | that transaction on disk, and keeps it there |
//!
//! A wiped, damaged or [replaced](copies) disk still counts towards a quorum for the data that it had before, because a leader cannot know
//! of that loss. That ends when the member has fetched the data again.

mod copies;
mod founding;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::damage::Condition;
use super::event::{Adoption, Promise};
use super::history::{History, MemberChange, epoch_of, start_of_epoch};
use super::members::MemberList;
use super::rules::Rules;
use crate::files::{OnDisk, Stored};
use crate::model::Zxid;
use crate::network::{NodeId, NodeSet, only, set_of};
use founding::Founding;

/// The disks of all members, and their promises.
#[derive(Debug)]
pub struct Quorums {
    /// The member list before the first change.
    initial_list: Rc<MemberList>,
    /// Whether `initial_list` may still be replaced with the list of an elected leader. In a run with reconfigs, the
    /// servers start with different lists: a server that will join later has a longer one than the others. The initial
    /// list is therefore fixed only when the first leader serves.
    may_initial_list_change: bool,
    /// Whether only changes of the members must be on the disks of a quorum when they commit.
    commits_unsynced: bool,
    members: Vec<MemberDisk>,
    /// For each epoch and leader, the members that have promised that epoch to that leader.
    promises: BTreeMap<(u32, NodeId), Vec<Promiser>>,
    /// The members that hold committed transactions of an earlier ensemble.
    foreign: NodeSet,
    /// The attempt of wiped members to found a new ensemble, until any member serves.
    founding: Option<Founding>,
    /// The epochs that `recover` or `restore` has superseded.
    superseded: BTreeSet<u32>,
}

#[derive(Clone, Copy, Debug, Default)]
struct MemberDisk {
    stored: Stored,
    /// What the disk had before it was last wiped or damaged.
    lost: Stored,
    /// Whether `lost` still counts towards quorums.
    counts_loss: bool,
    /// Whether it has lost data, and no leader has given it a new state yet.
    has_lost_data: bool,
    /// What the disk had when the operator last copied it.
    copy: Stored,
    /// The voters that have not run since that copy has replaced the disk, until the member has synchronized.
    awaited: NodeSet,
}

/// A member that has promised an epoch, as it was at that moment.
#[derive(Debug)]
struct Promiser {
    member: NodeId,
    stored: Stored,
    had_lost_data: bool,
}

/// The member lists in each of which a leader needs a quorum.
struct ListsInEffect<'a> {
    /// The newest list in the leader's history.
    list: &'a MemberList,
    /// The preceding list, or `None` if there is none or the change may be committed. The change may be committed once
    /// it is on the disks of a quorum of both lists.
    earlier: Option<&'a MemberList>,
}

/// The members that have promised a leader's epoch, including the leader.
struct Support {
    promised: NodeSet,
    /// Those of them whose history is not newer than the leader's.
    not_ahead: NodeSet,
}

impl Quorums {
    /// Creates the state of members with empty disks.
    pub fn new(rules: &Rules) -> Quorums {
        Quorums {
            initial_list: Rc::clone(&rules.members),
            may_initial_list_change: rules.is_dynamic,
            commits_unsynced: rules.commits_unsynced,
            members: vec![MemberDisk::default(); rules.servers],
            promises: BTreeMap::new(),
            foreign: 0,
            founding: None,
            superseded: BTreeSet::new(),
        }
    }

    /// Returns what a member has on its disk.
    pub fn stored(&self, member: NodeId) -> Stored {
        self.members[member].stored
    }

    /// Records a change of a member's durable files, which were in this `condition` before.
    ///
    /// # Errors
    /// If a committed transaction is no longer on a quorum.
    pub fn on_disk(
        &mut self,
        member: NodeId,
        disk: OnDisk,
        condition: Condition,
        history: &History,
    ) -> Result<(), String> {
        let member_disk = &mut self.members[member];
        let before = std::mem::replace(&mut member_disk.stored, disk.durable);
        let old = before.epochs;
        let new = disk.durable.epochs;
        let has_new_state = new.generation > old.generation || new.current > old.current;
        if has_new_state {
            member_disk.has_lost_data = false;
            member_disk.awaited = 0;
        }
        if member_disk.has_replaced_loss() && self.founding.is_none() {
            member_disk.counts_loss = false;
        }
        if disk.durable.last >= before.last {
            return Ok(());
        }

        let loses_more = !member_disk.counts_loss || before.last > member_disk.lost.last;
        if condition == Condition::Damaged && loses_more {
            member_disk.lost = before;
            member_disk.counts_loss = true;
        }
        self.check_commit(history.last(), history)
            .map_err(|problem| format!("{problem}, since n{member} has dropped it"))
    }

    /// Records that a member has an empty disk.
    pub fn on_wiped(&mut self, member: NodeId) {
        let member_disk = &mut self.members[member];
        if member_disk.stored != Stored::default() {
            member_disk.record_loss();
            member_disk.stored = Stored::default();
            member_disk.has_lost_data = true;
        }
    }

    /// Records that a member cannot read its data.
    pub fn on_damage(&mut self, member: NodeId) {
        self.on_present(member);
        self.members[member].has_lost_data = true;
    }

    /// Records that a member has read its data at its start. The member may have found damage earlier, because a power
    /// failure can undo damage.
    pub fn on_recovered(&mut self, member: NodeId) {
        self.on_present(member);
        let member_disk = &mut self.members[member];
        if member_disk.stored.epochs.current != 0 {
            member_disk.has_lost_data = false;
        }
    }

    /// Records that the operator has accepted the loss of all other data.
    pub fn on_rewound(&mut self) {
        self.superseded.extend(self.promises.keys().map(|(epoch, _)| epoch));
        for member in &mut self.members {
            member.lost = Stored::default();
            member.has_lost_data = false;
        }
    }

    /// Records that the operator has replaced the member list by hand.
    pub fn on_list_edited(&mut self, list: Rc<MemberList>) {
        self.initial_list = list;
    }

    /// Records a learner's promise.
    pub fn on_promise(&mut self, member: NodeId, promise: Promise) {
        if promise.is_new {
            let promiser = Promiser {
                member,
                stored: self.stored(member),
                had_lost_data: !self.members[member].is_intact(),
            };
            let promises = self.promises.entry((promise.epoch, promise.leader)).or_default();
            promises.push(promiser);
        }
    }

    /// Checks the moment at which a leader adopts its epoch.
    ///
    /// # Errors
    /// If it lacks the promises of a quorum, or a committed transaction.
    pub fn check_elected(&mut self, leader: NodeId, adoption: &Adoption, history: &History) -> Result<(), String> {
        let Adoption { epoch, last, .. } = *adoption;
        if self.may_initial_list_change {
            self.initial_list = Rc::clone(&adoption.members);
        }

        let committed = history.last_upto(start_of_epoch(epoch));
        let list = self.lists_at(last, history).list;
        // A leader that is already deposed may lack committed transactions. It is deposed if a later epoch has
        // committed a transaction, or if a quorum has adopted a later epoch. The second case matters because a later
        // leader commits its history when it begins to serve, even if it has no transaction of its own.
        let in_later_epoch = self.select(|member| member.stored.epochs.current > epoch);
        let is_deposed = history.last() > committed || list.has_quorum(in_later_epoch);
        if !is_deposed && !history.includes(last, committed) {
            return Err(format!(
                "election: n{leader} begins epoch {epoch} at {last:#x}, without the committed {committed:#x}"
            ));
        }

        self.check_support(leader, adoption, history)
    }

    /// Checks that a quorum of intact members has promised the epoch to `leader`.
    fn check_support(&self, leader: NodeId, adoption: &Adoption, history: &History) -> Result<(), String> {
        let Adoption { epoch, last, .. } = *adoption;
        let ListsInEffect { list, earlier } = self.lists_at(last, history);
        let Support { promised, not_ahead } = self.support_of(leader, adoption);
        // A leader cannot know that a member has lost its data after its promise.
        let promisers = self.promises_to(leader, epoch).iter();
        let intact_promisers = promisers.filter(|promiser| !promiser.had_lost_data);
        let were_intact = set_of(intact_promisers.map(|promiser| promiser.member));
        let intact = were_intact | self.select(MemberDisk::is_intact);
        let change = history.get(last).and_then(|entry| entry.members.as_deref());
        let joiners = change.map_or(0, |change| {
            list.voters & !self.list_of(change.previous.as_deref()).voters
        });

        let intact_not_ahead = not_ahead & intact;
        let has_quorum = match earlier {
            // The change of the list is not committed, so the leader needs a quorum of both lists. In the new list, a
            // voter counts even if its history is ahead of the leader's. A voter that only the new list has cannot be
            // elected itself until it knows that the list is committed.
            Some(earlier) => earlier.has_quorum(intact_not_ahead) && list.has_quorum(promised & intact),
            // A *joiner* is a voter that the last change has added. Its promise counts even if its history is ahead of
            // the leader's, provided that the voters which may be ahead are not a quorum. Without such a quorum, the
            // joiner's extra transactions cannot have been committed.
            None => {
                let supporters = (not_ahead | (promised & joiners)) & intact;
                let possibly_ahead = !intact_not_ahead;
                list.has_quorum(supporters) && !list.has_quorum(possibly_ahead)
            }
        };
        if has_quorum {
            return Ok(());
        }
        Err(format!(
            "election: n{leader} begins epoch {epoch} without a quorum of {list:?} and {earlier:?}: {promised:#b} have \
             promised, {not_ahead:#b} are not ahead, and {intact:#b} have their data"
        ))
    }

    /// Checks the moment at which a leader begins to serve, with the history up to `last`.
    ///
    /// # Errors
    /// If no quorum has stored its epoch with that history.
    pub fn check_established(
        &mut self,
        leader: NodeId,
        epoch: u32,
        last: Zxid,
        history: &History,
    ) -> Result<(), String> {
        self.may_initial_list_change = false;
        // A member that has gone on to a later epoch may have dropped that history again.
        let has_history = |stored: Stored| stored.epochs.accepted > epoch || history.includes(stored.last, last);
        let has_adopted = |stored: Stored| stored.epochs.current >= epoch && has_history(stored);
        let holders = self.select(|member| member.any_state(has_adopted));

        let check = |list: &MemberList| {
            if list.has_quorum(holders) {
                return Ok(());
            }
            Err(format!(
                "quorum: n{leader} serves in epoch {epoch}, which only {holders:#b} of {list:?} have"
            ))
        };
        let ListsInEffect { list, earlier } = self.lists_at(last, history);
        check(list)?;
        if let Some(earlier) = earlier {
            check(earlier)?;
        }
        Ok(())
    }

    /// Checks the moment at which a transaction is committed.
    ///
    /// # Errors
    /// If no quorum has it on disk. A change of the members needs one in the old list and one in the new list.
    pub fn check_commit(&self, zxid: Zxid, history: &History) -> Result<(), String> {
        if zxid == 0 || self.superseded.contains(&epoch_of(zxid)) {
            return Ok(());
        }
        let entry = history.entry(zxid);
        let changes_members = entry.members.as_ref().is_some_and(|members| members.zxid == zxid);
        if self.commits_unsynced && !changes_members {
            return Ok(());
        }

        let holders = self.holders(zxid, history);
        let old_list = self.list_of(history.entry(entry.prev).members.as_deref());
        let new_list = self.list_of(entry.members.as_deref());

        for list in [old_list, new_list] {
            if !list.has_quorum(holders) {
                return Err(format!(
                    "quorum: {zxid:#x} is committed, but only {holders:#b} of {list:?} have it on disk"
                ));
            }
        }
        Ok(())
    }

    /// Returns the members that have promised the epoch of `adoption` to `leader`. Histories are ranked by their
    /// current epoch, and then by their last zxid.
    fn support_of(&self, leader: NodeId, adoption: &Adoption) -> Support {
        let leader_epochs = self.stored(leader).epochs;
        let leader_rank = (leader_epochs.current, adoption.last);

        let mut promised: NodeSet = 0;
        if leader_epochs.accepted >= adoption.epoch {
            promised |= only(leader);
        }
        let mut not_ahead = promised;
        for &Promiser { member, stored, .. } in self.promises_to(leader, adoption.epoch) {
            promised |= only(member);
            let rank = (stored.epochs.current, stored.last);
            if rank <= leader_rank {
                not_ahead |= only(member);
            }
        }
        Support { promised, not_ahead }
    }

    /// Returns the members that have promised `epoch` to `leader`, each with what it had stored then.
    fn promises_to(&self, leader: NodeId, epoch: u32) -> &[Promiser] {
        self.promises.get(&(epoch, leader)).map_or(&[], Vec::as_slice)
    }

    /// Returns the member lists that are in effect for a leader whose history ends at `last`.
    fn lists_at<'a>(&'a self, last: Zxid, history: &'a History) -> ListsInEffect<'a> {
        let Some(change) = history.get(last).and_then(|entry| entry.members.as_deref()) else {
            return ListsInEffect {
                list: &self.initial_list,
                earlier: None,
            };
        };
        let earlier = self.list_of(change.previous.as_deref());
        let holders = self.holders(change.zxid, history);
        let may_be_committed =
            history.is_committed(change.zxid) || (earlier.has_quorum(holders) && change.list.has_quorum(holders));
        ListsInEffect {
            list: &change.list,
            earlier: if may_be_committed { None } else { Some(earlier) },
        }
    }

    /// Returns the list after `change`, or the initial list if there has been no change.
    fn list_of<'a>(&'a self, change: Option<&'a MemberChange>) -> &'a MemberList {
        change.map_or(&self.initial_list, |change| &change.list)
    }

    /// Returns the members that have a transaction on disk, or had it before they were wiped or damaged.
    fn holders(&self, zxid: Zxid, history: &History) -> NodeSet {
        let includes = |stored: Stored| stored.last >= zxid && history.includes(stored.last, zxid);
        self.select(|member| member.any_state(includes))
    }

    fn select(&self, is_selected: impl Fn(&MemberDisk) -> bool) -> NodeSet {
        let nodes = 0..self.members.len();
        set_of(nodes.filter(|node| is_selected(&self.members[*node])))
    }
}

impl MemberDisk {
    /// Returns whether the member has everything again that a leader may have counted. In the same epoch, that includes
    /// the transactions that were not committed when it rejoined. A later epoch begins with all that matter.
    fn has_replaced_loss(&self) -> bool {
        let MemberDisk { stored, lost, .. } = self;
        let has_caught_up = stored.epochs.current >= lost.epochs.current && stored.last >= lost.last;
        has_caught_up || stored.epochs.current > lost.epochs.accepted
    }

    /// Returns whether the current state `matches`, or a lost one that still counts.
    fn any_state(&self, matches: impl Fn(Stored) -> bool) -> bool {
        matches(self.stored) || (self.counts_loss && matches(self.lost))
    }
}
