//! Creates the mailboxes between roles, according to the plan.
//!
//! [`wire`] returns one [`Wiring`] per executor. Each executor calls [`Wiring::connect`] on its own thread to get the
//! mailbox ends for its roles. The roles get the same types whether or not they share an executor (see
//! `Inlet::is_near`).

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use data_dir::member_list::ReplacedVersions;
use data_dir::recovery::generation::RecoveryStats;
use futures_channel::oneshot;
use runtime::notify::Notify;
use tree::tree::Tree;
use tuning::{Plan, Role};
use zab::config::EnsembleConfig;
use zab::outbox::Epochs;
use zab::standing::Standing;

use crate::frontend::connection::incoming::IncomingConnection;
use crate::link::messages::{FromLink, HeartbeatEnds, LinkEnds, ToLink};
use crate::mailbox::messages::{FromLog, ToFrontend, ToLog, ToReplica};
use crate::mailbox::{Inlet, MailboxEnds, Outlet, Weigh};

/// One executor's unconnected mailbox ends, and the channel on which it receives its tree.
#[derive(Default)]
pub(crate) struct Wiring {
    /// The index of the frontend on this executor.
    frontend: Option<u16>,
    /// One per frontend.
    to_replica: Vec<MailboxEnds<ToReplica>>,
    to_frontends: Vec<MailboxEnds<ToFrontend>>,
    /// Carry accepted sockets from the listening frontend to the others.
    accepted: Vec<MailboxEnds<IncomingConnection>>,
    to_log: Vec<MailboxEnds<ToLog>>,
    from_log: Vec<MailboxEnds<FromLog>>,
    /// Empty on a standalone server.
    to_link: Vec<MailboxEnds<ToLink>>,
    from_link: Vec<MailboxEnds<FromLink>>,
    /// On the link's executor: the mailboxes to and from the heartbeat thread.
    to_heartbeat: Vec<MailboxEnds<ToLink>>,
    from_heartbeat: Vec<MailboxEnds<FromLink>>,
    /// On the log's executor: one sender for each executor that needs a tree.
    deliveries: Vec<oneshot::Sender<RecoveredData>>,
    loaded: Option<oneshot::Receiver<RecoveredData>>,
}

/// The result of recovery, sent to every executor that needs a tree.
pub(crate) struct RecoveredData {
    /// The recovered tree. The replica takes it, and the other executors clone it.
    pub tree: Arc<Tree>,
    /// What the replica needs if the server is a member of an ensemble.
    pub member: RecoveredMember,
    /// The snapshot directory.
    pub snapshot_dir: PathBuf,
    /// The maximum length of a log entry in bytes.
    pub record_len_max: usize,
    /// The duration and size of the recovery.
    pub cost: RecoveryStats,
}

/// The recovered state with which a member joins its ensemble.
#[derive(Clone)]
pub(crate) struct RecoveredMember {
    /// The epochs recovered from disk.
    pub epochs: Epochs,
    /// The newest member list that the data shows to be committed, unless an edit has replaced it.
    pub committed: Option<Arc<EnsembleConfig>>,
    /// The member lists in the data that an edit has replaced.
    pub replaced: ReplacedVersions,
    /// The standing that the files give this member. If that is damaged, the recovered tree is empty.
    pub standing: Standing,
}

/// The connected mailboxes of one executor, by role. `None` for roles on other executors.
pub(crate) struct Wired {
    /// The frontend.
    pub frontend: Option<FrontendEnds>,
    /// The replica.
    pub replica: Option<ReplicaEnds>,
    /// The log.
    pub log: Option<LogEnds>,
    /// The link.
    pub link: Option<LinkEnds>,
    /// The link's mailboxes to and from the heartbeat thread.
    pub heartbeat: Option<HeartbeatEnds>,
    /// Receives the recovered data, if this executor needs a tree. The sender is dropped if recovery fails.
    pub loaded: Option<oneshot::Receiver<RecoveredData>>,
}

/// The mailboxes of a frontend.
pub(crate) struct FrontendEnds {
    /// The frontend's index.
    pub number: u16,
    /// To the replica.
    pub to_replica: Outlet<ToReplica>,
    /// From the replica.
    pub from_replica: Inlet<ToFrontend>,
    /// On the listening frontend: passes accepted sockets to the other frontends, in index order.
    pub hand_over: Vec<Outlet<IncomingConnection>>,
    /// On the other frontends: receives accepted sockets.
    pub take_over: Option<Inlet<IncomingConnection>>,
}

/// The mailboxes of the replica.
pub(crate) struct ReplicaEnds {
    /// To the frontends, in index order.
    pub to_frontends: Vec<Outlet<ToFrontend>>,
    /// To the log.
    pub to_log: Outlet<ToLog>,
    /// To the link. `None` on a standalone server.
    pub to_link: Option<Outlet<ToLink>>,
    /// The incoming mailboxes.
    pub inlets: ReplicaInlets,
}

/// The incoming mailboxes of the replica.
pub struct ReplicaInlets {
    /// From the frontends, in index order.
    pub frontends: Vec<Inlet<ToReplica>>,
    /// From the log.
    pub log: Inlet<FromLog>,
    /// From the link. `None` on a standalone server.
    pub link: Option<Inlet<FromLink>>,
}

/// The mailboxes of the log.
pub(crate) struct LogEnds {
    /// Commands from the replica.
    pub from_replica: Inlet<ToLog>,
    /// Results for the replica.
    pub to_replica: Outlet<FromLog>,
    /// One sender for each executor that needs the recovered data.
    pub deliveries: Vec<oneshot::Sender<RecoveredData>>,
}

/// Returns the wiring of the heartbeat thread, and connects it to the link's in `wirings`. To the thread, the link's
/// executor looks like a replica. Returns `None` if the plan has no link role.
pub(crate) fn wire_heartbeat(plan: &Plan, wirings: &mut [Wiring]) -> Option<Wiring> {
    let link = &mut wirings[plan.holders(Role::Link).next()?];
    let (to_thread, commands) = MailboxEnds::between_executors();
    let (events, from_thread) = MailboxEnds::between_executors();
    link.to_heartbeat.push(to_thread);
    link.from_heartbeat.push(from_thread);
    Some(Wiring {
        to_link: vec![commands],
        from_link: vec![events],
        ..Wiring::default()
    })
}

/// Returns the wiring for each executor of the plan.
pub(crate) fn wire(plan: &Plan) -> Vec<Wiring> {
    let holder = |role| plan.holders(role).next().expect("the plan holds every role");
    let replica = holder(Role::Replica);
    let log = holder(Role::Log);
    let frontends: Vec<usize> = plan.holders(Role::Serve).collect();
    let mut wirings: Vec<Wiring> = plan.executors.iter().map(|_| Wiring::default()).collect();

    for (number, &executor) in frontends.iter().enumerate() {
        wirings[executor].frontend = Some(u16::try_from(number).expect("a machine has fewer than 65536 CPUs"));
        add_mailbox(&mut wirings, executor, replica, |wiring| &mut wiring.to_replica);
        add_mailbox(&mut wirings, replica, executor, |wiring| &mut wiring.to_frontends);
        if number > 0 {
            add_mailbox(&mut wirings, frontends[0], executor, |wiring| &mut wiring.accepted);
        }
    }

    add_mailbox(&mut wirings, replica, log, |wiring| &mut wiring.to_log);
    add_mailbox(&mut wirings, log, replica, |wiring| &mut wiring.from_log);
    if let Some(link) = plan.holders(Role::Link).next() {
        add_mailbox(&mut wirings, replica, link, |wiring| &mut wiring.to_link);
        add_mailbox(&mut wirings, link, replica, |wiring| &mut wiring.from_link);
    }

    for executor in 0..wirings.len() {
        if executor == replica || wirings[executor].frontend.is_some() {
            let (delivery, loaded) = oneshot::channel();
            wirings[executor].loaded = Some(loaded);
            wirings[log].deliveries.push(delivery);
        }
    }
    wirings
}

/// Creates a mailbox from one executor to another, or within one.
fn add_mailbox<T: Send>(
    wirings: &mut [Wiring],
    from: usize,
    to: usize,
    mailboxes_of: fn(&mut Wiring) -> &mut Vec<MailboxEnds<T>>,
) {
    if from == to {
        mailboxes_of(&mut wirings[from]).push(MailboxEnds::Both);
    } else {
        let (outlet, inlet) = MailboxEnds::between_executors();
        mailboxes_of(&mut wirings[from]).push(outlet);
        mailboxes_of(&mut wirings[to]).push(inlet);
    }
}

/// One executor's ends of the mailboxes of one kind.
struct Connected<T: Send + 'static> {
    outlets: Vec<Outlet<T>>,
    inlets: Vec<Inlet<T>>,
}

/// Connects the mailboxes of one kind.
async fn connect<T: Send + Weigh>(mailboxes: Vec<MailboxEnds<T>>, mailbox_room: &Rc<Notify>) -> Connected<T> {
    let mut outlets = Vec::new();
    let mut inlets = Vec::new();
    for ends in mailboxes {
        let (outlet, inlet) = ends.connect(mailbox_room).await;
        if let Some(outlet) = outlet {
            outlets.push(outlet);
        }
        if let Some(inlet) = inlet {
            inlets.push(inlet);
        }
    }
    Connected { outlets, inlets }
}

impl Wiring {
    /// Connects all mailboxes. Must be called on the executor's thread. `mailbox_room` is notified when a full mailbox
    /// has room again; the link has its own.
    pub(crate) async fn connect(self, mailbox_room: &Rc<Notify>) -> Wired {
        let link_room = Rc::new(Notify::default());
        let mut requests = connect(self.to_replica, mailbox_room).await;
        let mut replies = connect(self.to_frontends, mailbox_room).await;
        let mut accepted = connect(self.accepted, mailbox_room).await;
        let mut to_log = connect(self.to_log, mailbox_room).await;
        let mut from_log = connect(self.from_log, mailbox_room).await;
        let mut to_link = connect(self.to_link, mailbox_room).await;
        let mut from_link = connect(self.from_link, &link_room).await;
        let mut to_heartbeat = connect(self.to_heartbeat, &link_room).await;
        let mut from_heartbeat = connect(self.from_heartbeat, &link_room).await;

        // An executor has a role if it has that role's ends of the mailboxes.
        let frontend = self.frontend.map(|number| FrontendEnds {
            number,
            to_replica: requests.outlets.pop().expect("a frontend sends to the replica"),
            from_replica: replies.inlets.pop().expect("a frontend receives from the replica"),
            hand_over: accepted.outlets,
            take_over: accepted.inlets.pop(),
        });
        let replica = to_log.outlets.pop().map(|to_log| ReplicaEnds {
            to_frontends: replies.outlets,
            to_log,
            to_link: to_link.outlets.pop(),
            inlets: ReplicaInlets {
                frontends: requests.inlets,
                log: from_log.inlets.pop().expect("the replica receives from the log"),
                link: from_link.inlets.pop(),
            },
        });
        let log = to_log.inlets.pop().map(|from_replica| LogEnds {
            from_replica,
            to_replica: from_log.outlets.pop().expect("the log sends to the replica"),
            deliveries: self.deliveries,
        });
        let link = to_link.inlets.pop().map(|from_replica| LinkEnds {
            from_replica,
            to_replica: from_link.outlets.pop().expect("the link sends to the replica"),
            mailbox_room: link_room,
        });
        let heartbeat = to_heartbeat.outlets.pop().map(|to_thread| HeartbeatEnds {
            to_thread,
            from_thread: from_heartbeat.inlets.pop().expect("the link receives from the thread"),
        });

        Wired {
            frontend,
            replica,
            log,
            link,
            heartbeat,
            loaded: self.loaded,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use runtime::Executor;
    use tuning::{Layout, Machine, PlanOptions, plan};

    use super::*;

    /// Describes the mailboxes of each executor of a layout.
    fn wired(layout: &str, has_peers: bool) -> Vec<String> {
        let layout: Layout = layout.parse().unwrap();
        let options = PlanOptions {
            layout,
            has_peers,
            ..PlanOptions::default()
        };
        let plan = plan(&Machine::uniform(4), &options).unwrap();

        let connect = |wiring: Wiring| {
            thread::spawn(|| {
                let executor = Executor::new(None).unwrap();
                let wired = async { describe_roles(&wiring.connect(&Rc::default()).await) };
                executor.run(wired)
            })
        };
        let threads: Vec<_> = wire(&plan).into_iter().map(connect).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("everything is connected"))
            .collect()
    }

    /// Lists each role with the roles it receives from. Roles on other executors are in capitals.
    fn describe_roles(wired: &Wired) -> String {
        /// Returns the name of the sending role, in capitals if it is on another executor.
        fn sender<T: Send>(name: &str, inlet: &Inlet<T>) -> String {
            if inlet.is_near() {
                name.to_owned()
            } else {
                name.to_uppercase()
            }
        }

        let mut roles = Vec::new();
        if let Some(ends) = &wired.frontend {
            let number = ends.number;
            let accepts = if ends.take_over.is_some() {
                "takes over"
            } else {
                "accepts"
            };
            let hands_over = ends.hand_over.len();
            roles.push(format!(
                "serve {number} < {}, {accepts}, {hands_over}",
                sender("replica", &ends.from_replica)
            ));
        }
        if let Some(ends) = &wired.replica {
            assert_eq!(ends.to_frontends.len(), ends.inlets.frontends.len());
            assert_eq!(ends.to_link.is_some(), ends.inlets.link.is_some());
            let mut senders: Vec<_> = ends
                .inlets
                .frontends
                .iter()
                .map(|inlet| sender("serve", inlet))
                .collect();
            senders.push(sender("log", &ends.inlets.log));
            if let Some(inlet) = &ends.inlets.link {
                senders.push(sender("link", inlet));
            }
            roles.push(format!("replica < {}", senders.join(" ")));
        }
        if let Some(ends) = &wired.log {
            roles.push(format!(
                "log < {}, {} trees",
                sender("replica", &ends.from_replica),
                ends.deliveries.len()
            ));
        }
        if let Some(ends) = &wired.link {
            roles.push(format!("link < {}", sender("replica", &ends.from_replica)));
        }
        roles.join("; ")
    }

    #[test]
    fn one_executor_has_every_role_beside_the_others() {
        let alone = ["serve 0 < replica, accepts, 0; replica < serve log; log < replica, 1 trees"];
        assert_eq!(wired("single", false), alone);
        let member =
            ["serve 0 < replica, accepts, 0; replica < serve log link; log < replica, 1 trees; link < replica"];
        assert_eq!(wired("single", true), member);
    }

    #[test]
    fn roles_apart_are_connected_both_ways() {
        let expected = [
            "replica < SERVE SERVE LOG",
            "log < REPLICA, 3 trees",
            "serve 0 < REPLICA, accepts, 1",
            "serve 1 < REPLICA, takes over, 0",
        ];
        assert_eq!(wired("replica=0/log=1/serve=2-3", false), expected);
    }

    #[test]
    fn only_members_have_a_link() {
        let apart = "replica=0/link=1/log=2/serve=3";
        assert_eq!(wired(apart, true)[..2], ["replica < SERVE LOG LINK", "link < REPLICA"]);

        for executor in wired(apart, false) {
            assert!(!executor.to_lowercase().contains("link"), "{executor}");
        }
    }
}
