//! Intercepts the messages from the replica to the serving core. The effect of each message is inspected before the
//! core receives the next one.
//!
//! Invariant: the core receives messages in the same batches as in production. Every transaction that it applies is
//! reported with the resulting tree digest.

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

/// Tracks a server's state from the messages between its replica and its serving core.
pub struct Lookout {
    /// The mode in which the server serves clients.
    pub mode: Mode,
    /// The last epoch that this process led, and the last zxid that it proposed.
    pub led: Option<(u32, u64)>,
    /// The requests from connections to the replica that have not been answered yet.
    asked: BTreeSet<(u32, u32, u32)>,
}

impl Default for Lookout {
    fn default() -> Lookout {
        Lookout { mode: Mode::Idle, led: None, asked: BTreeSet::new() }
    }
}

/// The parts of a server that the monitor inspects.
pub struct View<'a, 'w> {
    /// The tree to which the serving core applies transactions.
    pub tree: &'a RefCell<Tree>,
    /// The replica that sends the messages.
    pub replica: &'a RefCell<Replica>,
    /// The client connections, which may be waiting for replies.
    pub connections: &'a Connections,
    /// The context that receives the reports.
    pub context: &'a mut Context<'w, Process>,
}

/// The message most recently delivered to the core, reduced to what the monitor needs.
enum Heard {
    Committed(Arc<Committed>),
    Stands,
    Replaced,
    Other,
}

impl Lookout {
    /// Records a request from the serving core to the replica.
    pub fn on_question(&mut self, message: &ToReplica) {
        let asked = match message {
            ToReplica::Write(write) => write.asked,
            ToReplica::Open { asked, .. } | ToReplica::Close { asked, .. } | ToReplica::Sync { asked, .. } => *asked,
            _ => return,
        };
        self.asked.insert(key(asked.origin.conn, asked.ticket));
    }

    /// Returns an iterator over the mailbox, for the core to consume. It inspects the effect of each message.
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
                assert!(
                    was_asked || !connections.has(*conn),
                    "the replica answered ticket {ticket}, which is not outstanding"
                );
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

    /// Reports the effect of the message that the core has just handled.
    fn look(&mut self, last: &Heard, view: &mut View<'_, '_>) {
        let (zxid, tree) = (view.tree.borrow().last_zxid().to_u64(), view.tree.borrow().digest());
        match last {
            Heard::Committed(committed) => {
                let txn = &committed.txn;
                let foreseen = txn.digest.unwrap_or(tree);
                assert!(
                    foreseen == tree,
                    "identical history: {zxid:#x} produced tree digest {tree:x}, but the leader predicted {foreseen:x}"
                );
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
