//! Asks the other voters what data they have, on their election ports, which answer even without a leader.
//!
//! The poll connects as the stopped member: it uses that member's id, election port, certificate and login. It cannot
//! ask as a server outside the ensemble, because voters send such a server only the vote that won the last election.
//!
//! The poll queries each voter twice, and each query is an election notification. The first is a vote in election round
//! 0, to which the voter replies with its current round. The voter's vote in that round may be for a member that has
//! since been lost, and then does not describe the voter's own data. The second query therefore starts the next round,
//! in which the voter votes afresh.
//!
//! Invariant: the poll's vote loses to every other vote and is never changed, so it completes no quorum.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use codec::election::{encode_introduction, encode_notification, is_token, to_introduction, to_notification};
use config::Membership;
use futures_lite::future;
use ids::{Sid, Zxid};
use process::error::RunError;
use process::signals::{Stop, StopReason};
use proto::election::{Initial, InitialError, decode_notification, split_initial, split_notification};
use proto::frame::{FrameError, HEADER_LEN, Split};
use runtime::clock::monotonic;
use server::link::configure::link_settings;
use server::link::links::Links;
use server::link::messages::{FromLink, LinkEnds, MemberPort, SocketId, ToLink};
use server::link::{LinkError, LinkSettings};
use server::mailbox::{Inlet, near};
use zab::config::EnsembleConfig;
use zab::election_conns::{DialTiming, ElectionConnAction, ElectionConnId, ElectionConnManager};
use zab::electorate::Electorate;
use zab::origin::HeldData;
use zab::vote::{NOTIFICATION_VERSION, Notification, PeerState, QUERY_EPOCH, Vote};

use crate::report::{Report, has_no_data};

/// How long the voters have to answer. It covers a connection in each direction, with TLS and SASL.
const ANSWER_TIMEOUT_MS: i64 = 10_000;
/// How long one connection attempt may take.
const DIAL_TIMEOUT_MS: u32 = 5_000;
/// The interval at which an unanswered query is repeated.
const REPEAT_INTERVAL_MS: i64 = 500;
/// The interval at which timers and the state of the link are checked.
const TICK: Duration = Duration::from_millis(25);

/// A member's last notification, or the report of why there is none.
type Answer = Result<Notification, Report>;

/// Returns the answer of each other member in `lists`.
///
/// # Errors
/// The certificates cannot be read, or the election port cannot be opened.
pub(super) async fn ask(membership: &Membership, lists: &Electorate) -> Result<BTreeMap<Sid, Answer>, RunError> {
    let settings = LinkSettings {
        // Open only the election port.
        quorum: Vec::new(),
        observer_master: None,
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
    listen(&links, lists, &stop).await?;

    let mut poll = VoterPoll::new(membership.my_id, lists, Rc::clone(&links));
    poll.run(&inlet).await;

    links.take([ToLink::End].into_iter());
    // Let the link's tasks run now, so that they close the election port. They cannot run while the caller prompts the
    // operator, because the prompt blocks this thread.
    runtime::sleep(TICK).await;
    let others = all_lists(lists)
        .flat_map(|list| list.members().keys())
        .filter(|sid| **sid != membership.my_id);
    Ok(others.map(|&sid| (sid, poll.answer_of(sid))).collect())
}

/// Starts the link, and waits until the election port is open. The port is needed because a member with a higher id
/// than the survivor's answers only on a connection that it has opened itself.
async fn listen(links: &Rc<Links>, lists: &Electorate, stop: &Stop) -> Result<(), RunError> {
    let hosts = all_lists(lists)
        .flat_map(|list| list.members().values())
        .flat_map(|member| &member.addresses)
        .map(|address| address.host.clone())
        .collect();
    links.spawn();
    links.take([ToLink::Hosts(hosts), ToLink::Listen].into_iter());

    while links.listening().is_empty() {
        if let Some(StopReason::Fatal(problem)) = stop.reason() {
            return Err(RunError::Fatal(format!("cannot ask the other members: {problem}")));
        }
        runtime::sleep(TICK).await;
    }
    Ok(())
}

/// Returns the proposed member list, if there is one, and the committed one.
fn all_lists(lists: &Electorate) -> impl Iterator<Item = &Arc<EnsembleConfig>> {
    lists.proposed().into_iter().chain([lists.committed()])
}

/// What has been heard from one voter.
#[derive(Default)]
struct Voter {
    /// The election round of the next query. It is 0 until the voter has reported its own round.
    round: i64,
    answer: Option<Answer>,
    /// The number of consecutive connection attempts that found it unreachable.
    unreachable_dials: usize,
    /// Why its last connection was closed or could not be established.
    close_reason: Option<Box<str>>,
}

impl Voter {
    /// Records a failed connection attempt. The voter counts as unreachable once all its addresses have failed.
    fn on_dial_failed(&mut self, reason: LinkError, address_count: usize) {
        if !reason.is_unreachable() {
            return self.note_may_be_running(Some(reason.to_string().into()));
        }
        self.unreachable_dials += 1;
        if self.unreachable_dials >= address_count {
            let text = format!("cannot connect to its election port ({reason})");
            self.answer.get_or_insert(Err(Report::Unknown(text.into())));
        }
    }

    /// Forgets that earlier attempts found the voter unreachable. `problem` is why the latest one failed, if it did.
    fn note_may_be_running(&mut self, problem: Option<Box<str>>) {
        self.unreachable_dials = 0;
        self.answer.take_if(|answer| answer.is_err());
        if problem.is_some() {
            self.close_reason = problem;
        }
    }
}

/// Why the bytes of a connection are not election messages.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Introduction(#[from] InitialError),
    #[error("invalid server id")]
    ServerId,
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// One connection between election ports.
#[derive(Default)]
struct Connection {
    /// The member being dialled, until the connection is established.
    dialled: Option<Sid>,
    /// Whether only notifications can arrive from now on. An accepted connection must first deliver the initial message
    /// that names its sender.
    is_introduced: bool,
    received: BytesMut,
}

/// The queries to the other voters, and the connections that carry them.
struct VoterPoll<'l> {
    me: Sid,
    lists: &'l Electorate,
    links: Rc<Links>,
    conns: ElectionConnManager,
    connections: BTreeMap<SocketId, Connection>,
    /// The number of connection attempts so far, from which socket ids are made.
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
            let proposed = lists.proposed().map(|list| &**list);
            conns.on_config(lists.committed(), proposed, monotonic(), out);
            conns.on_election_started(monotonic(), out);
        });
        poll
    }

    /// Repeats the queries until every voter has answered or the time is up. `inlet` receives the link's messages.
    async fn run(&mut self, inlet: &Inlet<FromLink>) {
        let deadline = monotonic().plus(ANSWER_TIMEOUT_MS);
        let mut repeat_at = monotonic();
        while monotonic() < deadline && self.voters.values().any(|voter| voter.answer.is_none()) {
            if monotonic() >= repeat_at {
                repeat_at = monotonic().plus(REPEAT_INTERVAL_MS);
                for sid in self.lists.voters().iter() {
                    self.ask(*sid);
                }
            }
            self.drive(|conns, out| conns.on_tick(monotonic(), out));

            let tick = async {
                runtime::sleep(TICK).await;
                None
            };
            if let Some(messages) = future::or(inlet.receive(), tick).await {
                for message in messages {
                    self.on_link(message);
                }
            }
        }
    }

    /// Returns the notification of a member, or the reason why there is none.
    fn answer_of(&self, sid: Sid) -> Answer {
        let Some(voter) = self.voters.get(&sid) else {
            return Err(Report::Unknown("an observer does not report its data".into()));
        };
        if let Some(answer) = &voter.answer {
            return answer.clone();
        }
        let cause = voter.close_reason.as_deref().unwrap_or("timed out");
        Err(Report::Unresponsive(cause.into()))
    }

    /// Sends the query to a voter that has not answered it.
    fn ask(&mut self, sid: Sid) {
        let Some(voter) = self.voters.get(&sid) else { return };
        if matches!(voter.answer, Some(Ok(_))) {
            return;
        }
        self.send_query(sid, voter.round);
    }

    fn send_query(&mut self, sid: Sid, round: i64) {
        let notification = Notification {
            state: PeerState::Looking,
            vote: Vote {
                epoch: QUERY_EPOCH,
                zxid: Zxid::ZERO.to_wire(),
                leader: self.me.to_u64().cast_signed(),
            },
            round,
            version: NOTIFICATION_VERSION,
            config: Some(self.lists.committed().to_text().into()),
            is_ringkeeper: true,
            // Claim to have data, but name no ensemble id, so that members of other ensembles answer too. As a side
            // effect, an empty member that learns of this data abstains from elections from now on.
            holds: HeldData::Data,
        };
        self.drive(|conns, out| conns.on_send(sid, notification, monotonic(), out));
    }

    fn on_notification(&mut self, from: Sid, notification: Notification) {
        if is_token(from) {
            // An empty member answers only after it has checked its address, for which it needs any voter's list.
            self.send_query(from, 0);
        }
        let Some(voter) = self.voters.get_mut(&from) else {
            return;
        };
        let answers_second_query = voter.round > 0 && notification.round >= voter.round;
        // A voter that has a leader, or has no data, would give the same answer to a second query. One that abstains
        // although it holds data may only be yielding, and then reports its history.
        let may_yield = notification.is_ringkeeper && notification.holds != HeldData::Nothing;
        let is_empty = has_no_data(&notification) && !may_yield;
        let needs_no_second_query = notification.state != PeerState::Looking || is_empty;
        if needs_no_second_query || answers_second_query {
            voter.answer = Some(Ok(notification));
        } else if voter.round == 0 {
            // This is the reply to the first query. Ask again in the next round, which must be above the first query's
            // 0.
            let next_round = notification.round.saturating_add(1);
            voter.round = next_round.max(1);
            voter.answer = None;
            self.ask(from);
        }
    }

    fn on_link(&mut self, message: FromLink) {
        match message {
            FromLink::Accepted { socket, .. } => {
                self.connections.insert(socket, Connection::default());
            }
            FromLink::Opened(socket, _) => self.on_opened(socket),
            FromLink::Bytes(socket, bytes, _) => self.on_bytes(socket, &bytes),
            FromLink::Advanced(_) | FromLink::Segments(..) => {}
            FromLink::Drained(socket) => self.drive(|conns, out| conns.on_written(conn_of(socket), out)),
            FromLink::Closed { socket, reason } => self.on_closed(socket, reason),
        }
    }

    fn on_opened(&mut self, socket: SocketId) {
        let Some(connection) = self.connections.get_mut(&socket) else {
            return;
        };
        let Some(sid) = connection.dialled.take() else { return };
        if let Some(voter) = self.voters.get_mut(&sid) {
            voter.note_may_be_running(None);
        }
        self.drive(|conns, out| conns.on_dialled(sid, conn_of(socket), monotonic(), out));
    }

    fn on_bytes(&mut self, socket: SocketId, bytes: &[u8]) {
        self.send(ToLink::Taken {
            socket,
            len: bytes.len(),
        });
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.received.extend_from_slice(bytes);
        }

        if let Err(error) = self.read(socket) {
            self.send(ToLink::Close { socket, finish: false });
            self.on_closed(socket, error.to_string().into());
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
                let address_count = member.map_or(1, |member| member.addresses.len());
                voter.on_dial_failed(reason, address_count);
            }
            return self.drive(|conns, out| conns.on_dial_failed(sid, monotonic(), out));
        }

        if let Some(sid) = self.conns.sid_of(conn_of(socket))
            && let Some(voter) = self.voters.get_mut(&sid)
        {
            voter.close_reason = Some(reason.to_string().into());
        }
        self.drive(|conns, out| conns.on_closed(conn_of(socket), monotonic(), out));
    }

    /// Handles all complete messages that a connection has received.
    fn read(&mut self, socket: SocketId) -> Result<(), ReadError> {
        let conn = conn_of(socket);
        while let Some(connection) = self.connections.get_mut(&socket) {
            let received = &mut connection.received;
            if connection.is_introduced {
                let Split::Frame { body_len } = split_notification(received)? else {
                    break;
                };
                let frame = received.split_to(HEADER_LEN + body_len);
                self.on_frame(conn, &frame[HEADER_LEN..]);
            } else {
                let Initial::Whole { message, len } = split_initial(received)? else {
                    break;
                };
                received.advance(len);
                connection.is_introduced = true;
                let (sid, addresses) = to_introduction(message).ok_or(ReadError::ServerId)?;
                self.drive(|conns, out| conns.on_accepted(conn, sid, addresses, monotonic(), out));
            }
        }
        Ok(())
    }

    /// Handles one frame. One that is not a valid notification only shows that the connection is alive.
    fn on_frame(&mut self, conn: ElectionConnId, body: &[u8]) {
        self.conns.on_heard(conn);
        if let Ok(decoded) = decode_notification(body)
            && let Some(notification) = to_notification(&decoded)
            && let Some(from) = self.conns.sid_of(conn)
        {
            self.on_notification(from, notification);
        }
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
        match action {
            ElectionConnAction::Dial { sid, address } => self.dial(sid, address.host, address.port),
            ElectionConnAction::Introduce { conn } => {
                let own = self
                    .lists
                    .committed()
                    .member(self.me)
                    .expect("the configured list contains this member");
                let mut bytes = Vec::new();
                encode_introduction(self.me, own, &mut bytes);
                self.write(conn, bytes);
            }
            ElectionConnAction::Write { conn, notification } => {
                let mut bytes = Vec::new();
                encode_notification(&notification, &mut bytes);
                self.write(conn, bytes);
            }
            ElectionConnAction::Close { conn } => {
                let socket = SocketId::from_u64(conn.0);
                self.connections.remove(&socket);
                self.send(ToLink::Close { socket, finish: true });
            }
            ElectionConnAction::Reachability { .. } => {}
        }
    }

    /// Starts to connect to the election port of `sid`.
    fn dial(&mut self, sid: Sid, host: Box<str>, port: u16) {
        self.dials += 1;
        let socket = SocketId::dialled(self.dials);
        let connection = Connection {
            dialled: Some(sid),
            // Only the side that dials sends an introduction.
            is_introduced: true,
            ..Connection::default()
        };
        self.connections.insert(socket, connection);
        self.send(ToLink::Dial {
            socket,
            member_port: MemberPort::Election,
            host,
            port,
            hint: None,
            timeout_ms: DIAL_TIMEOUT_MS,
        });
    }

    fn write(&self, conn: ElectionConnId, bytes: Vec<u8>) {
        self.send(ToLink::Send {
            socket: SocketId::from_u64(conn.0),
            bytes: bytes.into(),
        });
    }

    fn send(&self, message: ToLink) {
        self.links.take([message].into_iter());
    }
}

fn conn_of(socket: SocketId) -> ElectionConnId {
    ElectionConnId(socket.to_u64())
}
