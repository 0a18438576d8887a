//! One executor's roles, and the turn: whatever happens, the messages it leads to are handled before anything else does.
//!
//! Flow       an event (bytes, a message from another core, the disk's word, a clock) -> one role acts -> `settle`: near
//!            mailboxes are emptied until nobody has anything to say, answers are flushed, far batches leave.
//! Invariant  near mailboxes are empty between turns, so that with one executor a write is prepared, and a commit
//!            answered, in the turn that brought it. No borrow of a role is held while another acts.
//! Absent     the roles' work, and waiting.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future;
use glommio::timer::sleep;

use super::wiring::ReplicaInlets;
use crate::link::links::Links;
use crate::link::messages::FromLink;
use crate::mailbox::Inlet;
use crate::mailbox::messages::{FromLog, ToReplica, ToServe};
use crate::metrics::{Latency, Summary};
use crate::replica::Replica;
use crate::serve::Frontend;
use crate::task::clock::{self, Now};
use crate::task::notify::Notify;

/// What lives on one executor, besides the log.
pub struct Roles {
    frontend: Option<RefCell<Frontend>>,
    replica: Option<RefCell<Replica>>,
    /// What the two say to each other, where both are here.
    from_serve: Option<Inlet<ToReplica>>,
    from_replica: Option<Inlet<ToServe>>,
    links: Option<Rc<Links>>,
    /// For each serving core elsewhere: rung when what it says may be taken again.
    has_room: RefCell<Vec<Rc<Notify>>>,
}

impl Roles {
    /// Of the roles that live here, each with what it hears. What comes from elsewhere gets a task. `relief` is rung when a
    /// mailbox that was full has room again.
    pub fn start(
        serve: Option<(Frontend, Inlet<ToServe>)>,
        replica: Option<(Replica, ReplicaInlets)>,
        links: Option<Rc<Links>>,
        relief: Rc<Notify>,
    ) -> Rc<Roles> {
        let (frontend, from_replica) = serve.unzip();
        let (replica, inlets) = replica.unzip();
        let (near_replica, far_replica) = from_replica.into_iter().partition::<Vec<_>, _>(Inlet::is_near);
        let (log, from_link, from_serve) =
            inlets.map_or((None, None, Vec::new()), |inlets| (Some(inlets.log), inlets.link, inlets.serve));
        let (near_serve, far_serve) = from_serve.into_iter().partition::<Vec<_>, _>(Inlet::is_near);
        let roles = Rc::new(Roles {
            frontend: frontend.map(RefCell::new),
            replica: replica.map(RefCell::new),
            from_serve: near_serve.into_iter().next(),
            from_replica: near_replica.into_iter().next(),
            links,
            has_room: RefCell::default(),
        });
        glommio::spawn_local(Rc::clone(&roles).relieve(relief)).detach();
        if let Some(log) = log {
            glommio::spawn_local(Rc::clone(&roles).hear_log(log)).detach();
            glommio::spawn_local(Rc::clone(&roles).announce_unsynced()).detach();
        }
        for inlet in far_serve {
            glommio::spawn_local(Rc::clone(&roles).hear_far_serve(inlet)).detach();
        }
        for inlet in far_replica {
            glommio::spawn_local(Rc::clone(&roles).hear_far_replica(inlet)).detach();
        }
        if let Some(inlet) = from_link {
            glommio::spawn_local(Rc::clone(&roles).hear_link(inlet)).detach();
            glommio::spawn_local(Rc::clone(&roles).tick_member()).detach();
        }
        roles
    }

    /// Lets the serving role act, and settles.
    ///
    /// # Panics
    /// If it doesn't live here.
    pub fn serve<R>(&self, now: Now, act: impl FnOnce(&mut Frontend) -> R) -> R {
        let result = act(&mut self.frontend());
        self.settle(now);
        result
    }

    /// Lets the replica act, and settles.
    ///
    /// # Panics
    /// If it doesn't live here.
    pub fn order<R>(&self, now: Now, act: impl FnOnce(&mut Replica) -> R) -> R {
        let result = act(&mut self.replica());
        self.settle(now);
        result
    }

    /// The serving role, to look at.
    ///
    /// # Panics
    /// If it doesn't live here.
    pub fn frontend(&self) -> RefMut<'_, Frontend> {
        self.frontend.as_ref().expect("only asked where it lives").borrow_mut()
    }

    /// The replica, to look at.
    ///
    /// # Panics
    /// If it doesn't live here.
    pub fn replica(&self) -> RefMut<'_, Replica> {
        self.replica.as_ref().expect("only asked where it lives").borrow_mut()
    }

    /// Whether the serving role lives here.
    pub fn serves(&self) -> bool {
        self.frontend.is_some()
    }

    /// Whether the replica lives here.
    pub fn orders(&self) -> bool {
        self.replica.is_some()
    }

    /// Handles everything that was said, then sends what leaves this executor.
    pub fn settle(&self, now: Now) {
        while self.hear_serve(now) | self.hear_replica(now) {}
        // Other members first: what they answer is what clients wait for.
        self.tell_links();
        if let Some(frontend) = &self.frontend {
            frontend.borrow_mut().end_turn();
        }
        if let Some(replica) = &self.replica {
            let replica = &mut *replica.borrow_mut();
            replica.dispatch(now);
            let has_room = self.has_room.borrow();
            if !has_room.is_empty() && !replica.is_choked() {
                has_room.iter().for_each(|core| core.ring());
            }
        }
        self.tell_links();
    }

    /// The link beside the replica does what it was told.
    fn tell_links(&self) {
        if let Some(links) = &self.links {
            links.hear_near_replica();
        }
    }

    /// The replica handles what the serving role beside it has said. False if that was nothing.
    fn hear_serve(&self, now: Now) -> bool {
        let Some(messages) = self.from_serve.as_ref().and_then(Inlet::drain) else { return false };
        handle_all(&mut self.replica(), messages, now);
        true
    }

    /// The serving role handles what the replica beside it has said. False if that was nothing.
    fn hear_replica(&self, now: Now) -> bool {
        let Some(messages) = self.from_replica.as_ref().and_then(Inlet::drain) else { return false };
        let applied = self.frontend().take(messages, now);
        if let (Some(upto), Some(replica)) = (applied, &self.replica) {
            replica.borrow_mut().on_applied(upto);
        }
        true
    }

    /// Takes in what the log says, and announces what the disk holds.
    async fn hear_log(self: Rc<Self>, inlet: Inlet<FromLog>) {
        while let Some(reports) = inlet.receive().await {
            let now = Now::read();
            self.order(now, |replica| reports.into_iter().for_each(|report| replica.on_log(report, now)));
            self.announce().await;
        }
    }

    /// Takes in what other members' connections bring.
    async fn hear_link(self: Rc<Self>, inlet: Inlet<FromLink>) {
        while let Some(messages) = inlet.receive().await {
            let now = Now::read();
            self.order(now, |replica| replica.on_link(messages.into_iter(), now));
            self.announce().await;
        }
    }

    /// The member's clock.
    async fn tick_member(self: Rc<Self>) {
        let alarm = Rc::clone(&self.replica().alarm);
        loop {
            let pause = self.replica().member_pause(Now::read());
            future::or(sleep(pause), alarm.wait()).await;
            let now = Now::read();
            self.order(now, |replica| replica.on_member_tick(now));
            self.announce().await;
        }
    }

    /// `forceSync=no`: announces what is in memory.
    async fn announce_unsynced(self: Rc<Self>) {
        let work = Rc::clone(&self.replica().unsynced_work);
        loop {
            work.wait().await;
            self.announce().await;
        }
    }

    async fn announce(&self) {
        loop {
            let now = Now::read();
            if !self.order(now, |replica| replica.announce(now)) {
                return;
            }
            clock::let_others_go().await;
        }
    }

    /// Takes in what a serving core elsewhere says, while what is under way leaves room for it. Whoever has waited for room
    /// takes once, although others may have filled it again: the core beside the replica always would.
    async fn hear_far_serve(self: Rc<Self>, inlet: Inlet<ToReplica>) {
        let has_room = Rc::new(Notify::default());
        self.has_room.borrow_mut().push(Rc::clone(&has_room));
        loop {
            if self.replica().is_choked() {
                has_room.wait().await;
            }
            let Some(messages) = inlet.receive().await else { return };
            let now = Now::read();
            self.replica().prefetch_asked(&messages);
            self.order(now, |replica| handle_all(replica, messages.into_iter(), now));
        }
    }

    /// Takes in what a replica elsewhere says.
    async fn hear_far_replica(self: Rc<Self>, inlet: Inlet<ToServe>) {
        while let Some(messages) = inlet.receive().await {
            let now = Now::read();
            self.frontend().prefetch_committed(&messages);
            self.serve(now, |frontend| frontend.take(messages.into_iter(), now));
        }
    }

    /// Goes on with what was held back while a mailbox was full.
    async fn relieve(self: Rc<Self>, relief: Rc<Notify>) {
        loop {
            relief.wait().await;
            self.settle(Now::read());
        }
    }
}

fn handle_all(replica: &mut Replica, messages: impl Iterator<Item = ToReplica>, now: Now) {
    let (mut count, mut writes, mut waited) = (0, 0, Duration::ZERO);
    let began = Instant::now();
    for message in messages {
        if let ToReplica::Write(write) = &message {
            if writes == 0 {
                waited = now.instant.saturating_duration_since(write.received);
            }
            writes += 1;
        }
        count += 1;
        replica.handle(message, now);
    }
    if writes > 0 {
        replica.metrics.time_many(Latency::StagePrepare, began.elapsed() / count, writes);
        replica.metrics.time(Latency::PrepWait, waited);
        replica.metrics.note(Summary::PrepQueue, writes - 1);
    }
}
