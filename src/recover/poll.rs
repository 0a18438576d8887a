//! Asks the other voters what data they have, on their election ports, which answer even without a leader.
//!
//! The poll takes the stopped member's place: it uses that member's id, election port, certificate and login. A server
//! outside the ensemble would only be sent the vote that won the last election.
//!
//! Each voter is asked twice. A vote in round 0 makes it reply with its current round. Its vote in that round may be for
//! a member that has since been lost, so the second query starts the next round, in which it votes afresh.
//!
//! Invariant: the poll's vote loses to every other vote and is never changed, so it completes no quorum.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use codec::election::{encode_introduction, encode_notification, to_introduction, to_notification};
use config::Membership;
use futures_lite::future;
use ids::{Sid, Zxid};
use process::error::RunError;
use process::signals::{Stop, StopReason};
use proto::election::{Initial, decode_notification, split_initial, split_notification};
use proto::frame::{HEADER_LEN, Split};
use runtime::clock::monotonic;
use server::link::configure::link_settings;
use server::link::links::Links;
use server::link::messages::{FromLink, LinkEnds, MemberPort, SocketId, ToLink};
use server::link::{LinkError, LinkSettings};
use server::mailbox::near;
use zab::election_conns::{DialTiming, ElectionConnAction, ElectionConnId, ElectionConnManager};
use zab::electorate::Electorate;
use zab::origin::HeldData;
use zab::vote::{NOTIFICATION_VERSION, Notification, PeerState, Vote};

use crate::report::{Report, has_no_data};

/// How long the voters have to answer. It covers a connection in each direction, with TLS and SASL.
const ANSWER_TIMEOUT_MS: i64 = 10_000;
/// How long one connection attempt may take.
const DIAL_TIMEOUT_MS: u32 = 5_000;
/// The interval at which an unanswered query is repeated.
const REPEAT_INTERVAL_MS: i64 = 500;
const TICK: Duration = Duration::from_millis(25);

/// A member's last notification, or the report of why there is none.
type Answer = Result<Notification, Report>;

/// Returns the answer of each other member in `lists`.
///
/// # Errors
/// The certificates cannot be read, or the election port cannot be opened.
pub(super) async fn ask(membership: &Membership, lists: &Electorate) -> Result<BTreeMap<Sid, Answer>, RunError> {
    let settings = LinkSettings {
        quorum: Vec::new(),
        bind_retries: Some(1),
        ..link_settings(membership)?
    };
    let (_, from_replica) = near(Rc::default());
    let (to_replica, inlet) = near(Rc::default());
    let stop = Stop::default();
    let ends = LinkEnds {
        from_replica,
        to_replica,
        mailbox_room: Rc::default(),
    };
    let links = Rc::new(Links::new(settings, ends, stop.clone()));
    let members = || {
        lists
            .proposed()
            .into_iter()
            .chain([lists.committed()])
            .flat_map(|list| list.members())
    };
    let hosts = members()
        .flat_map(|(_, member)| &member.addresses)
        .map(|address| address.host.clone())
        .collect();
    links.spawn();
    links.take([ToLink::Hosts(hosts), ToLink::Listen].into_iter());
    // Members with a higher id answer only on a connection of their own.
    while links.listening().is_empty() {
        if let Some(StopReason::Fatal(problem)) = stop.reason() {
            return Err(RunError::Fatal(format!("cannot ask the other members: {problem}")));
        }
        runtime::sleep(TICK).await;
    }
    let mut poll = VoterPoll::new(membership.my_id, lists, Rc::clone(&links));
    let deadline = monotonic().plus(ANSWER_TIMEOUT_MS);
    let mut repeat_at = monotonic();
    while monotonic() < deadline && poll.voters.values().any(|voter| voter.answer.is_none()) {
        if monotonic() >= repeat_at {
            repeat_at = monotonic().plus(REPEAT_INTERVAL_MS);
            for sid in lists.voters().iter() {
                poll.ask(*sid);
            }
        }
        poll.drive(|conns, out| conns.on_tick(monotonic(), out));
        let tick = async {
            runtime::sleep(TICK).await;
            None
        };
        for message in future::or(inlet.receive(), tick).await.into_iter().flatten() {
            poll.on_link(message);
        }
    }
    links.take([ToLink::End].into_iter());
    // Let the link's tasks close the election port, because a prompt blocks this thread.
    runtime::sleep(TICK).await;
    let others = members().map(|(sid, _)| *sid).filter(|sid| *sid != membership.my_id);
    Ok(others.map(|sid| (sid, poll.answer_of(sid))).collect())
}

/// What has been heard from one voter.
#[derive(Default)]
struct Voter {
    /// The round in which it is asked: 0 until it has reported its own.
    round: i64,
    answer: Option<Answer>,
    /// The number of consecutive connection attempts that found it unreachable.
    misses: usize,
    /// Why its last connection was closed or could not be established.
    closed: Option<Box<str>>,
}

impl Voter {
    /// Records a failed connection attempt. The voter is unreachable once each of its `addresses` is.
    fn on_dial_failed(&mut self, reason: LinkError, addresses: usize) {
        if !reason.is_unreachable() {
            return self.note_may_be_running(Some(reason.to_string().into()));
        }
        self.misses += 1;
        if self.misses >= addresses {
            let text = format!("cannot connect to its election port ({reason})");
            self.answer.get_or_insert(Err(Report::Unknown(text.into())));
        }
    }

    /// Forgets that earlier attempts found the voter unreachable. `problem` is why the latest one failed, if it did.
    fn note_may_be_running(&mut self, problem: Option<Box<str>>) {
        self.misses = 0;
        self.answer.take_if(|answer| answer.is_err());
        self.closed = problem.or(self.closed.take());
    }
}

/// One connection between election ports.
#[derive(Default)]
struct Connection {
    /// The member being dialled, until the connection is established.
    dialled: Option<Sid>,
    is_introduced: bool,
    received: BytesMut,
}

struct VoterPoll<'l> {
    me: Sid,
    lists: &'l Electorate,
    links: Rc<Links>,
    conns: ElectionConnManager,
    connections: BTreeMap<SocketId, Connection>,
    dials: u64,
    voters: BTreeMap<Sid, Voter>,
}

impl<'l> VoterPoll<'l> {
    fn new(me: Sid, lists: &'l Electorate, links: Rc<Links>) -> VoterPoll<'l> {
        let voters = lists
            .voters()
            .iter()
            .filter(|sid| **sid != me)
            .map(|sid| (*sid, Voter::default()))
            .collect();
        let conns = ElectionConnManager::new(me, DialTiming::default());
        let mut poll = VoterPoll {
            me,
            lists,
            links,
            conns,
            connections: BTreeMap::new(),
            dials: 0,
            voters,
        };
        poll.drive(|conns, out| {
            conns.on_config(
                lists.committed(),
                lists.proposed().map(|list| &**list),
                monotonic(),
                out,
            );
            conns.on_looking(true, monotonic(), out);
        });
        poll
    }

    fn answer_of(&self, sid: Sid) -> Answer {
        let Some(voter) = self.voters.get(&sid) else {
            return Err(Report::Unknown("an observer does not report its data".into()));
        };
        let cause = voter.closed.as_deref().unwrap_or("timed out");
        voter
            .answer
            .clone()
            .unwrap_or_else(|| Err(Report::Unresponsive(cause.into())))
    }

    /// Sends the query to a voter that has not answered it.
    fn ask(&mut self, sid: Sid) {
        let Some(voter) = self
            .voters
            .get(&sid)
            .filter(|voter| !matches!(voter.answer, Some(Ok(_))))
        else {
            return;
        };
        let notification = Notification {
            state: PeerState::Looking,
            vote: Vote {
                epoch: -1,
                zxid: Zxid::ZERO.to_wire(),
                leader: self.me.to_u64().cast_signed(),
            },
            round: voter.round,
            version: NOTIFICATION_VERSION,
            config: Some(self.lists.committed().to_text().into()),
            is_ringkeeper: true,
            // Without an id, so that members of other ensembles answer too. Empty members abstain from now on.
            holds: HeldData::Data,
        };
        self.drive(|conns, out| conns.on_send(sid, notification, monotonic(), out));
    }

    fn on_notification(&mut self, from: Sid, notification: Notification) {
        let Some(voter) = self.voters.get_mut(&from) else {
            return;
        };
        let is_fresh = voter.round > 0 && notification.round >= voter.round;
        if notification.state != PeerState::Looking || has_no_data(&notification) || is_fresh {
            voter.answer = Some(Ok(notification));
        } else if voter.round == 0 {
            voter.round = notification.round.saturating_add(1).max(1);
            voter.answer = None;
            self.ask(from);
        }
    }

    fn on_link(&mut self, message: FromLink) {
        match message {
            FromLink::Accepted { socket, .. } => drop(self.connections.insert(socket, Connection::default())),
            FromLink::Opened(socket) => {
                if let Some(sid) = self
                    .connections
                    .get_mut(&socket)
                    .and_then(|connection| connection.dialled.take())
                {
                    self.voters
                        .entry(sid)
                        .and_modify(|voter| voter.note_may_be_running(None));
                    self.drive(|conns, out| conns.on_dialled(sid, conn_of(socket), monotonic(), out));
                }
            }
            FromLink::Bytes(socket, bytes) => {
                self.send(ToLink::Taken {
                    socket,
                    len: bytes.len(),
                });
                self.connections
                    .entry(socket)
                    .and_modify(|connection| connection.received.extend_from_slice(&bytes));
                if let Err(problem) = self.read(socket) {
                    self.send(ToLink::Close { socket, finish: false });
                    self.on_closed(socket, problem.into());
                }
            }
            FromLink::Drained(socket) => self.drive(|conns, out| conns.on_written(conn_of(socket), out)),
            FromLink::Closed { socket, reason } => self.on_closed(socket, reason),
        }
    }

    fn on_closed(&mut self, socket: SocketId, reason: LinkError) {
        let Some(connection) = self.connections.remove(&socket) else {
            return;
        };
        if let Some(sid) = connection.dialled {
            if let Some(voter) = self.voters.get_mut(&sid) {
                let member = self.lists.proposed().and_then(|list| list.member(sid));
                let member = member.or(self.lists.committed().member(sid));
                voter.on_dial_failed(reason, member.map_or(1, |member| member.addresses.len()));
            }
            return self.drive(|conns, out| conns.on_dial_failed(sid, monotonic(), out));
        }
        if let Some(voter) = self
            .conns
            .sid_of(conn_of(socket))
            .and_then(|sid| self.voters.get_mut(&sid))
        {
            voter.closed = Some(reason.to_string().into());
        }
        self.drive(|conns, out| conns.on_closed(conn_of(socket), monotonic(), out));
    }

    /// Handles all complete messages that a connection has received.
    fn read(&mut self, socket: SocketId) -> Result<(), String> {
        while let Some(Connection {
            is_introduced,
            received,
            ..
        }) = self.connections.get_mut(&socket)
        {
            if *is_introduced {
                let split = split_notification(received).map_err(|error| error.to_string())?;
                let Split::Frame { body_len } = split else { break };
                let frame = received.split_to(HEADER_LEN + body_len);
                let notification = decode_notification(&frame[HEADER_LEN..])
                    .ok()
                    .as_ref()
                    .and_then(to_notification);
                self.conns.on_heard(conn_of(socket));
                if let Some((from, notification)) = self.conns.sid_of(conn_of(socket)).zip(notification) {
                    self.on_notification(from, notification);
                }
            } else {
                let initial = split_initial(received).map_err(|error| error.to_string())?;
                let Initial::Whole { message, len } = initial else {
                    break;
                };
                drop(received.split_to(len));
                *is_introduced = true;
                let (sid, addresses) = to_introduction(message).ok_or("invalid server id")?;
                self.drive(|conns, out| conns.on_accepted(conn_of(socket), sid, addresses, monotonic(), out));
            }
        }
        Ok(())
    }

    /// Passes an input to the connection manager, and executes the resulting actions.
    fn drive(&mut self, input: impl FnOnce(&mut ElectionConnManager, &mut Vec<ElectionConnAction>)) {
        let mut actions = Vec::new();
        input(&mut self.conns, &mut actions);
        for action in actions {
            self.execute(action);
        }
    }

    fn execute(&mut self, action: ElectionConnAction) {
        let mut bytes = Vec::new();
        match action {
            ElectionConnAction::Dial { sid, address } => {
                self.dials += 1;
                let socket = SocketId::dialled(self.dials);
                let connection = Connection {
                    dialled: Some(sid),
                    is_introduced: true,
                    ..Connection::default()
                };
                self.connections.insert(socket, connection);
                let member_port = MemberPort::Election;
                let timeout_ms = DIAL_TIMEOUT_MS;
                self.send(ToLink::Dial {
                    socket,
                    member_port,
                    host: address.host,
                    port: address.port,
                    timeout_ms,
                });
            }
            ElectionConnAction::Introduce { conn } => {
                let own = self
                    .lists
                    .committed()
                    .member(self.me)
                    .expect("the configured list contains this member");
                encode_introduction(self.me, own, &mut bytes);
                self.send(ToLink::Send {
                    socket: SocketId::from_u64(conn.0),
                    bytes: bytes.into(),
                });
            }
            ElectionConnAction::Write { conn, notification } => {
                encode_notification(&notification, &mut bytes);
                self.send(ToLink::Send {
                    socket: SocketId::from_u64(conn.0),
                    bytes: bytes.into(),
                });
            }
            ElectionConnAction::Close { conn } => {
                let socket = SocketId::from_u64(conn.0);
                self.connections.remove(&socket);
                self.send(ToLink::Close { socket, finish: true });
            }
            ElectionConnAction::Reachability { .. } => {}
        }
    }

    fn send(&self, message: ToLink) {
        self.links.take([message].into_iter());
    }
}

fn conn_of(socket: SocketId) -> ElectionConnId {
    ElectionConnId(socket.to_u64())
}
