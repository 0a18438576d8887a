//! What the replica says to the serving core, on its way past the checks: what each message has led to is looked at before
//! the core hears the next.
//!
//! Invariant  the core takes as many messages at once as in production. Whatever it applies is reported, with the tree's
//!            digest behind it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use server::mailbox::Inlet;
use server::mailbox::messages::{Asked, Committed, ConnId, Mode, ToReplica, ToServe};
use server::replica::Replica;
use tree::tree::Tree;
use zab::outbox::Standing;

use super::connections::Connections;
use super::{Process, Report, naming};
use crate::world::Context;

/// What is known of a server from its messages.
pub struct Lookout {
    /// What it is to clients.
    pub mode: Mode,
    /// The epoch that this process has led last, and the last transaction that it ordered.
    pub led: Option<(u32, u64)>,
    /// Questions of connections to the replica that have no answer yet.
    asked: BTreeSet<(u32, u32, u32)>,
}

impl Default for Lookout {
    fn default() -> Lookout {
        Lookout { mode: Mode::Idle, led: None, asked: BTreeSet::new() }
    }
}

/// Where it looks.
pub struct View<'a, 'w> {
    /// The tree that the serving core applies to.
    pub tree: &'a RefCell<Tree>,
    /// Who speaks.
    pub replica: &'a RefCell<Replica>,
    /// Who may wait for answers.
    pub connections: &'a Connections,
    /// Who is told.
    pub context: &'a mut Context<'w, Process>,
}

/// A message that the core has, as far as it is looked at.
enum Heard {
    Committed(Arc<Committed>),
    Stands,
    Replaced,
    Other,
}

impl Lookout {
    /// The serving core asks.
    pub fn on_question(&mut self, message: &ToReplica) {
        let asked = match message {
            ToReplica::Write(write) => write.asked,
            ToReplica::Open { asked, .. } | ToReplica::Close { asked, .. } | ToReplica::Sync { asked, .. } => *asked,
            _ => return,
        };
        self.asked.insert(key(asked.origin.conn, asked.ticket));
    }

    /// What waits in the mailbox, for the core to take.
    pub fn pass<'a>(&'a mut self, inlet: &'a Inlet<ToServe>, mut view: View<'a, '_>) -> impl Iterator<Item = ToServe> {
        let mut last = Heard::Other;
        std::iter::from_fn(move || {
            self.look(&last, &mut view);
            let message = inlet.pop()?;
            last = self.hear(&message, view.connections);
            Some(message)
        })
    }

    fn hear(&mut self, message: &ToServe, connections: &Connections) -> Heard {
        match message {
            ToServe::Committed(committed) => {
                if let Some(Asked { origin, ticket }) = committed.asked {
                    self.asked.remove(&key(origin.conn, ticket));
                }
                return Heard::Committed(Arc::clone(committed));
            }
            ToServe::Refused { conn, ticket, .. }
            | ToServe::Dropped { conn, ticket }
            | ToServe::Closed { conn, ticket }
            | ToServe::Synced { conn, ticket } => {
                let was_asked = self.asked.remove(&key(*conn, *ticket));
                assert!(was_asked || !connections.has(*conn), "the replica answers {ticket}, for which nobody waits");
            }
            ToServe::Stands { mode, .. } => {
                self.mode = *mode;
                return Heard::Stands;
            }
            ToServe::Replaced => return Heard::Replaced,
            _ => {}
        }
        Heard::Other
    }

    /// The core has done what it heard last.
    fn look(&mut self, last: &Heard, view: &mut View<'_, '_>) {
        let (zxid, tree) = (view.tree.borrow().last_zxid().to_u64(), view.tree.borrow().digest());
        match last {
            Heard::Committed(committed) => {
                let txn = &committed.txn;
                let foreseen = txn.digest.unwrap_or(tree);
                assert!(foreseen == tree, "identical history: {zxid:#x} leads to {tree:x}, foreseen was {foreseen:x}");
                let txn = naming::name(txn, tree).unwrap_or_else(|problem| panic!("{problem}"));
                view.context.report(Report::Applied { txn, is_standing: self.mode != Mode::Idle });
            }
            Heard::Stands if self.mode == Mode::Idle => view.context.report(Report::Idle),
            Heard::Stands => {
                let leads = match view.replica.borrow().member().map(|member| member.standing()) {
                    Some(Standing::Leading { epoch }) => Some(epoch.to_u32()),
                    _ => None,
                };
                self.led = leads.map(|epoch| (epoch, zxid)).or(self.led);
                view.context.report(Report::Stands { zxid, tree, leads });
            }
            Heard::Replaced => view.context.report(Report::Holds { zxid, tree }),
            Heard::Other => {}
        }
    }
}

fn key(conn: ConnId, ticket: u32) -> (u32, u32, u32) {
    (conn.slot, conn.generation, ticket)
}
