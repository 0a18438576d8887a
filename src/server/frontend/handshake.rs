//! The session handshake: a connection's first frame, which creates or resumes a session.
//!
//! A new session is a transaction and is confirmed when it commits. For an existing session, the password is checked
//! here, and the replica decides in `replica/requests/resume.rs`. Its result returns to [`respond`].
//!
//! Invariant: a wrong password has no effect on the session. ZooKeeper closes the owner's connection first, so there
//! any client that knows a session id can disconnect its owner.

use std::sync::Arc;

use ids::{SessionId, Zxid};
use metrics::Counter;
use process::shared::shedding::Admission;
use proto::keeper::ProxyExtensions;
use proto::opcode::OpCode;
use proto::record::{ConnectRequest, ConnectResponse, ProxyHello, ProxyMove};
use status::roles::Mode;
use tree::session::{is_password, password};

use super::connection::Phase;
use super::pipeline::{ReplyPermit, RequestContext};
use super::replay::ring::ResultRing;
use super::responder::Responder;
use super::throttle::HandshakeBucket;
use super::{ReaderAction, extensions, replay, replica_stall};
use crate::mailbox::messages::{Resume, ToReplica};

/// Passes a handshake to the replica, unless the client must try another member.
pub fn begin(
    client: &mut Responder<'_>,
    record: &ConnectRequest<'_>,
    frame: &[u8],
    bucket: &mut HandshakeBucket,
) -> ReaderAction {
    let settings = &client.context.settings;
    let session = SessionId::new(record.session_id);
    let timeout_ms = record
        .timeout_ms
        .clamp(settings.session_timeout_min_ms, settings.session_timeout_max_ms);
    client.metrics.count(Counter::ConnectionRequest, 1);
    if !admits(client, record, timeout_ms, bucket) {
        return ReaderAction::Close;
    }
    let conn = &mut *client.conn;
    conn.phase = Phase::Establishing;
    conn.timeout_ms = timeout_ms;
    conn.dialect.knows_read_only = record.read_only.is_some();
    conn.proxy = ProxyHello::find(frame);
    conn.dialect.extensions = conn
        .proxy
        .and_then(|_| ProxyExtensions::of_client(frame))
        .min(Some(settings.extensions()));
    if conn.proxy.is_some() && !conn.has_forwarded_subject() {
        // The address and the certificate are the proxy's, and must not become its clients' rights.
        conn.identities = Arc::from([]);
    }
    let request = RequestContext {
        xid: 0,
        op: Some(OpCode::CreateSession),
        extension: None,
        received: client.now.instant,
    };
    // The replica checks whether the client has seen a later state, because this frontend may lag slightly behind it.
    let reply_to = client.submit(request, 0);
    let seen = Zxid::from_wire(record.last_zxid_seen);
    client.context.to_replica.post(if session == SessionId::NONE {
        ToReplica::Open {
            reply_to,
            timeout_ms,
            seen,
        }
    } else {
        client.metrics.count(Counter::ConnectionRevalidate, 1);
        let is_password_right = record.password.is_some_and(|presented| is_password(session, presented));
        let moved_after = ProxyMove::find(frame).map(|moved| Zxid::from_wire(moved.seen_zxid.max(0)));
        ToReplica::Resume(Resume {
            origin: reply_to.origin,
            session,
            timeout_ms,
            seen,
            is_password_right,
            moved_after,
        })
    });
    ReaderAction::Wait
}

/// Sends the ConnectResponse. If the session `is_granted`, the connection starts serving it.
pub fn respond(
    client: &mut Responder<'_>,
    permit: ReplyPermit,
    session: SessionId,
    is_granted: bool,
    results: &mut ResultRing,
) {
    let conn = &mut *client.conn;
    let secret = password(session);
    let read_only = conn
        .dialect
        .knows_read_only
        .then_some(client.context.mode == Mode::ReadOnly);
    let response = if is_granted {
        conn.phase = Phase::Serving;
        conn.session = session;
        conn.reader.notify();
        let timeout_ms = conn.timeout_ms;
        let session_id = session.to_i64();
        ConnectResponse {
            protocol_version: 0,
            timeout_ms,
            session_id,
            password: Some(&secret),
            read_only,
        }
    } else {
        tracing::info!(peer = %conn.peer(), %session, "session refused: unknown, expired, or wrong password");
        conn.finish();
        ConnectResponse::refused(read_only)
    };
    // A proxy always gets the welcome, so that it can disregard a refusal by another ensemble.
    let response = match conn.proxy {
        Some(ProxyHello { is_health_check }) => {
            // A health check's connection can outlive the leader.
            let offered = if is_health_check {
                client.context.settings.extensions()
            } else {
                extensions::offered(client.context)
            };
            ProxyExtensions(Some(offered)).append_to(replay::welcome(
                client.context,
                results,
                conn.sender_address(),
                response,
            ))
        }
        None => proto::jute::encode(&response),
    };
    client.reply_to_handshake(permit, &response);
}

fn admits(
    client: &mut Responder<'_>,
    record: &ConnectRequest<'_>,
    timeout_ms: i32,
    bucket: &mut HandshakeBucket,
) -> bool {
    let context = client.context;
    let peer = client.conn.peer();
    let session = SessionId::new(record.session_id);
    if !context.serves_clients() {
        let reason = if context.mode == Mode::Idle {
            "it has no leader"
        } else {
            "it is the leader, and leaderServes=no"
        };
        tracing::debug!(%peer, reason, "closing a connection: this member is not serving clients");
        return false;
    }
    // The replica would execute the handshake long after its client has given up, and take the session from another member.
    if replica_stall::endangers(timeout_ms, context) {
        tracing::debug!(%peer, "closing a connection: the replica executor is stalled");
        return false;
    }
    // A member without a leader cannot know whether a global session is still alive, and must not report it as expired.
    if context.mode == Mode::ReadOnly && (record.read_only != Some(true) || context.tree.borrow().has_session(session))
    {
        tracing::info!(%peer, "closing a connection: this member is read-only, and the client needs a read-write session");
        return false;
    }
    let shedding = &context.shared.shedding;
    let now = client.now.monotonic;
    if !bucket.admits(
        session != SessionId::NONE,
        &context.settings.config,
        client.metrics,
        now,
    ) {
        return false;
    }
    let admission = if shedding.is_draining() {
        Admission::Refused
    } else {
        shedding.recent().admit(session, timeout_ms, now)
    };
    client.conn.is_pinned |= admission == Admission::Returned;
    if admission == Admission::Refused {
        tracing::debug!(%peer, "closing a connection: this member is draining, or has just shed the session");
    }
    admission != Admission::Refused
}
