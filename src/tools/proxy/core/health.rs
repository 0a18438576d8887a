//! The health check of one member: a session of the proxy's own, which sends one `sync` after another.
//!
//! A member answers a `sync` only when it has reached its leader and applied everything that was committed before.
//! Members that require authentication close this session, because it has no credentials. The proxy checks such a
//! member by resuming the session again and again, because a resume also involves the leader.
//!
//! The same session watches the ensemble's configuration.

use ids::Millis;
use proto::jute::decode;
use proto::keeper::{Extensions, ProxyExtensions};
use proto::opcode::OpCode;
use proto::record::{
    ConnectResponse, GetDataRequest, GetDataResponse, ProxyEnsemble, ProxyHello, ProxyLimit, ProxyWelcome, ReplyHeader,
    xid,
};
use tree::code::Code;

use super::frames::{self, Credentials, REPLY_HEADER_LEN, SYNC_XID};

const SESSION_TIMEOUT_MS: i32 = 10_000;

/// How long to wait for an answer before the check uses a new connection, in case only this one is broken.
pub(crate) const RECONNECT_AFTER_MS: i64 = 5_000;

/// The pause before connecting to a member that closed the connection.
pub(crate) const RETRY_PAUSE_MS: i64 = 250;

/// The pause between handshakes with a member that requires authentication, or that belongs to another ensemble.
const HANDSHAKE_INTERVAL_MS: i64 = 1_000;

/// The znode with the ensemble's configuration.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";
const CONFIG_XID: i32 = 1;

/// The result of a member's health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The member has not been checked since it started to accept sessions.
    Unknown,
    /// The member is in step with a leader.
    InStep,
    /// The member closed or refused the connection: it is down, has no leader, or is being drained. A member of another
    /// ensemble has this status too.
    Refusing,
    /// A check is overdue.
    Silent,
}

/// What a health check asks of its caller.
pub(crate) enum Output {
    /// Replace the connection.
    Connect,
    Send(Vec<u8>),
    Disconnect,
    /// The member has accepted the session.
    Welcome(MemberInfo),
    /// The address leads to a proxy.
    NotAMember,
    /// The text of the ensemble's configuration.
    Config(String),
}

/// What a member reports about itself in a handshake. ZooKeeper reports nothing.
pub(crate) struct MemberInfo {
    pub welcome: Option<ProxyWelcome>,
    pub ensemble: Option<ProxyEnsemble>,
    pub limit: Option<ProxyLimit>,
    pub extensions: Extensions,
}

/// The state of the health connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Closed { until: Millis },
    Handshake,
    Open,
}

/// The health check of one member.
pub(crate) struct HealthCheck {
    pub status: Status,
    /// The zxid in the member's last reply to a sync. It is 0 before the first reply, and after the connection was
    /// lost.
    pub zxid: i64,
    link: Link,
    credentials: Credentials,
    /// The top byte of the session's id, which is the id of the server that created it. `None` after the connection was
    /// lost.
    server: Option<u8>,
    /// Whether the member closes unauthenticated sessions, so that it is checked by handshakes alone.
    requires_auth: bool,
    /// The number of the last check that was started.
    last_started: u64,
    /// The number of the last check that was answered.
    last_answered: u64,
    /// The number of the last check that was asked for with [`HealthCheck::request`].
    last_requested: u64,
    started_at: Millis,
    /// Whether the member has accepted a client's session on a connection that is newer than the last check.
    is_overtaken: bool,
    /// When the wait for the member's answer began, or `None` if no answer is outstanding. Replacing the connection
    /// does not reset this time.
    waiting_since: Option<Millis>,
    /// The start of the current series of prompt answers. It is `None` before the first answer, and after the
    /// connection was lost.
    steady_since: Option<Millis>,
}

impl HealthCheck {
    /// Creates the check of a member whose status is unknown. It connects at the next tick.
    pub(crate) fn new(now: Millis) -> HealthCheck {
        HealthCheck {
            status: Status::Unknown,
            zxid: 0,
            link: Link::Closed { until: now },
            credentials: Credentials::for_new_session(SESSION_TIMEOUT_MS),
            server: None,
            requires_auth: false,
            last_started: 0,
            last_answered: 0,
            last_requested: 0,
            started_at: now,
            is_overtaken: false,
            waiting_since: None,
            steady_since: None,
        }
    }

    /// Starts the next check if it is due, and notices an overdue one.
    pub(crate) fn on_tick(&mut self, now: Millis, timeout_ms: i64, out: &mut Vec<Output>) {
        match self.link {
            Link::Closed { until } if now < until => {}
            Link::Closed { .. } => self.connect(now, out),
            Link::Open if self.is_idle() => self.sync(now, out),
            Link::Open | Link::Handshake if self.seems_disconnected(timeout_ms, now) => self.connect(now, out),
            Link::Open | Link::Handshake => {}
        }
        if self.is_waiting_for(timeout_ms, now) {
            self.status = Status::Silent;
        }
    }

    /// Asks for a check that starts after this call, and returns its number for [`HealthCheck::has_answered`].
    pub(crate) fn request(&mut self, now: Millis, out: &mut Vec<Output>) -> u64 {
        self.last_requested = self.last_started + 1;
        match self.link {
            Link::Open if self.is_idle() => self.sync(now, out),
            Link::Closed { .. } if self.status != Status::Refusing => self.connect(now, out),
            _ => {}
        }
        self.last_requested
    }

    /// Returns whether the member has answered the check with this number, or a later one.
    pub(crate) fn has_answered(&self, check: u64) -> bool {
        self.last_answered >= check
    }

    /// Returns whether the first check on a new connection has no answer, and is not overdue yet.
    pub(crate) fn awaits_first_answer(&self) -> bool {
        self.waiting_since.is_some() && matches!(self.status, Status::Unknown | Status::Refusing)
    }

    /// Returns whether the member has answered every check within `prompt_ms`, for at least `duration_ms`.
    pub(crate) fn is_steady(&self, prompt_ms: i64, duration_ms: i64, now: Millis) -> bool {
        let has_lasted = self.steady_since.is_some_and(|since| now >= since.plus(duration_ms));
        has_lasted && !self.is_waiting_for(prompt_ms, now)
    }

    /// Returns the id of the server that created the check's session, which shows whether two addresses lead to the
    /// same server. Returns `None` if the address is silent, or its connection was lost.
    pub(crate) fn answering_server(&self) -> Option<u8> {
        if self.status == Status::Silent {
            None
        } else {
            self.server
        }
    }

    /// Records that the member has accepted a client's session, for which the proxy connected at `connected_at`. An
    /// earlier refusal is forgotten.
    pub(crate) fn on_session_accepted(&mut self, connected_at: Millis) {
        if connected_at >= self.started_at {
            self.is_overtaken = true;
        }
        if self.status == Status::Refusing {
            self.status = Status::Unknown;
        }
    }

    /// Handles the end of the connection. The member counts as refusing, and is tried again after a pause.
    pub(crate) fn on_closed(&mut self, now: Millis) {
        self.status = Status::Refusing;
        self.link = Link::Closed {
            until: now.plus(RETRY_PAUSE_MS),
        };
        self.waiting_since = None;
        self.steady_since = None;
        self.requires_auth = false;
        self.zxid = 0;
        self.server = None;
    }

    /// Ends the connection to a server that belongs to another ensemble. The check connects again after a pause,
    /// because the member's host name may soon lead to another address.
    ///
    /// Returns whether the connection was ended. Nothing is done if no server has answered on the current connection.
    pub(crate) fn reject(&mut self, now: Millis) -> bool {
        let has_answered = self.link == Link::Open || self.status == Status::InStep;
        if !has_answered {
            return false;
        }

        // Keep the server's id, which `on_closed` clears. `pool/successor.rs` counts these ids to decide whether the
        // other ensemble has replaced the proxy's own.
        let server = self.server;
        self.on_closed(now);
        self.server = server;
        self.link = Link::Closed {
            until: now.plus(HANDSHAKE_INTERVAL_MS),
        };
        true
    }

    /// Handles a frame from the member, and closes the connection if it is not a valid answer. An answer within
    /// `prompt_ms` counts as prompt.
    pub(crate) fn on_frame(&mut self, frame: &[u8], prompt_ms: i64, now: Millis, out: &mut Vec<Output>) {
        let is_valid = match self.link {
            Link::Closed { .. } => true,
            Link::Handshake => self.on_handshake(frame, prompt_ms, now, out).is_some(),
            Link::Open => self.on_reply(frame, prompt_ms, now, out).is_some(),
        };
        if !is_valid {
            out.push(Output::Disconnect);
            self.on_closed(now);
        }
    }

    /// Handles the response to the handshake. If the check's earlier session has expired, it asks for a new one.
    /// Returns `None` after any other response that grants no session.
    fn on_handshake(&mut self, frame: &[u8], prompt_ms: i64, now: Millis, out: &mut Vec<Output>) -> Option<()> {
        if frame == frames::NOT_A_MEMBER {
            out.push(Output::NotAMember);
            return None;
        }
        let response: ConnectResponse<'_> = decode(frame).ok()?;
        let Some(credentials) = Credentials::granted(&response) else {
            let has_expired = self.credentials.session_id != 0;
            self.credentials = Credentials::for_new_session(SESSION_TIMEOUT_MS);
            if !has_expired {
                return None;
            }
            self.connect(now, out);
            return Some(());
        };

        let [server_id, ..] = credentials.session_id.to_be_bytes();
        self.server = Some(server_id);
        self.credentials = credentials;
        self.link = Link::Open;
        out.push(Output::Welcome(MemberInfo {
            welcome: ProxyWelcome::find(frame),
            ensemble: ProxyEnsemble::find(frame),
            limit: ProxyLimit::find(frame),
            extensions: ProxyExtensions::of_member(frame),
        }));

        if self.requires_auth {
            self.on_answer_without_auth(prompt_ms, now, out);
        } else {
            out.push(Output::Send(frames::sync()));
            out.push(read_config());
        }
        Some(())
    }

    /// Handles a reply or a notification. Returns `None` if it cannot be decoded.
    fn on_reply(&mut self, frame: &[u8], prompt_ms: i64, now: Millis, out: &mut Vec<Output>) -> Option<()> {
        let header: ReplyHeader = decode(frame).ok()?;
        match header.xid {
            _ if header.err == Code::SessionClosedRequireSaslAuth => {
                self.on_answer_without_auth(prompt_ms, now, out);
            }
            SYNC_XID => {
                self.zxid = header.zxid;
                self.on_answer(prompt_ms, now);
                if self.has_waiting_caller() {
                    self.sync(now, out);
                }
            }
            xid::NOTIFICATION => out.push(read_config()),
            CONFIG_XID if header.err == 0 => {
                let config: GetDataResponse<'_> = decode(&frame[REPLY_HEADER_LEN..]).ok()?;
                let text = String::from_utf8_lossy(config.data.unwrap_or_default());
                out.push(Output::Config(text.into_owned()));
            }
            _ => {}
        }
        Some(())
    }

    /// Counts a handshake as the answer of a member that requires authentication, and schedules the next one.
    fn on_answer_without_auth(&mut self, prompt_ms: i64, now: Millis, out: &mut Vec<Output>) {
        self.on_answer(prompt_ms, now);
        // A caller that waits for another check must not wait for the interval.
        let pause_ms = if self.has_waiting_caller() {
            0
        } else {
            HANDSHAKE_INTERVAL_MS
        };
        self.requires_auth = true;
        self.link = Link::Closed {
            until: now.plus(pause_ms),
        };
        out.push(Output::Disconnect);
    }

    /// Returns whether every check that was started has been answered.
    fn is_idle(&self) -> bool {
        self.last_answered == self.last_started
    }

    /// Returns whether the unanswered check probably waits on a dead connection, such as one to the member's previous
    /// address. A slow member would also delay newer connections, so an overtaken check waits only for `timeout_ms`.
    fn seems_disconnected(&self, timeout_ms: i64, now: Millis) -> bool {
        let is_overdue = now >= self.started_at.plus(timeout_ms);
        (self.is_overtaken && is_overdue) || now >= self.started_at.plus(RECONNECT_AFTER_MS)
    }

    /// Returns whether a check that was [requested](HealthCheck::request) has not been answered yet.
    fn has_waiting_caller(&self) -> bool {
        self.last_requested > self.last_answered
    }

    /// Records the answer to the current check. An answer that was not prompt restarts the steady period.
    fn on_answer(&mut self, prompt_ms: i64, now: Millis) {
        if self.steady_since.is_none() || self.is_waiting_for(prompt_ms, now) {
            self.steady_since = Some(now);
        }
        self.status = Status::InStep;
        self.last_answered = self.last_started;
        self.waiting_since = None;
    }

    /// Returns whether a check has been unanswered for at least `duration_ms` at the time `now`.
    pub(crate) fn is_waiting_for(&self, duration_ms: i64, now: Millis) -> bool {
        self.waiting_since.is_some_and(|since| now >= since.plus(duration_ms))
    }

    fn connect(&mut self, now: Millis, out: &mut Vec<Output>) {
        self.link = Link::Handshake;
        out.push(Output::Connect);
        // A member refuses a proxy's handshake if a client has resumed the session after `seen_zxid`. No client uses
        // the check's session, so the highest possible zxid is sent, which never causes that refusal.
        let seen_zxid = i64::MAX;
        let hello = ProxyHello { is_health_check: true };
        let handshake = self.credentials.handshake(hello, seen_zxid);
        self.start(handshake, now, out);
    }

    fn sync(&mut self, now: Millis, out: &mut Vec<Output>) {
        self.start(frames::sync(), now, out);
    }

    fn start(&mut self, frame: Vec<u8>, now: Millis, out: &mut Vec<Output>) {
        self.last_started += 1;
        self.started_at = now;
        self.is_overtaken = false;
        self.waiting_since.get_or_insert(now);
        out.push(Output::Send(frame));
    }
}

/// Returns the output that reads the ensemble's configuration, and watches it.
fn read_config() -> Output {
    let request = GetDataRequest {
        path: CONFIG_PATH.into(),
        watch: true,
    };
    Output::Send(frames::request(CONFIG_XID, OpCode::GetData.to_wire(), &request))
}
