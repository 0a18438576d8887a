//! Replays what a session has missed while a proxy moved it to this member: its notifications, and the replies to its
//! writes. The proxy asks for that with a `proto::record::ResumeRequest`, after the handshake (`handshake.rs`).
//!
//! The proxy may divide the session's watches among several such requests. The watches are paused while they are
//! restored, so newly applied transactions do not fire them. The last request then compares the recent transactions in
//! the [`ring`] with the watches, in slices, and sends what the session has missed. In the turn in which the replay
//! reaches the last applied transaction, the pause ends and the request is answered.
//!
//! Invariant: the client receives exactly the frames that it would have received without the move, or an error that
//! ends the connection. The proxy completes the replies that depend on their request. No other request is answered
//! during a resume, because the zxid in its reply would imply that the client has received every event up to that zxid.

pub(crate) mod progress;
pub(crate) mod ring;

use std::net::IpAddr;

use ids::Zxid;
use metrics::Counter;
use probe::Probe;
use proto::jute::{Record as _, encode};
use proto::record::{ConnectResponse, ProxyEnsemble, ProxyLimit, ProxyWelcome};
use runtime::work::{self, Slice};
use status::roles::Mode;
use tree::code::Code;
use tree::effects::NodeChange;
use zab::origin::EnsembleId;

use super::connection::PendingRewatch;
use super::context::Context;
use super::responder::Responder;
use super::watching::{send_notification, watcher};
use progress::Replay;
use ring::{Outcome, Reply, ResultRing};

/// The number of transactions or changes whose comparison with a session's watches is one unit of work.
const SCANNED_PER_UNIT: u64 = 8;

/// The PROXY protocol port that is reported to a proxy that cannot use one.
const NO_PORT: i32 = 0;

/// Starts the ring if any frontend has served a proxy. Returns whether the ring records the next transaction.
#[inline]
pub(super) fn ensure_recording(context: &Context, results: &mut ResultRing) -> bool {
    context.shared.observations.has_proxy() && results.start(context.tree.borrow().last_zxid())
}

/// Encodes `response` with the records that follow it for a proxy that connects from `sender`.
pub(super) fn welcome(
    context: &Context,
    results: &mut ResultRing,
    sender: IpAddr,
    response: ConnectResponse<'_>,
) -> Vec<u8> {
    // Start the ring now, so that the proxy learns the zxid after which this member can replay.
    ensure_recording(context, results);

    let local = &context.settings.config.local;
    let proxy_protocol_port = match local.proxy_protocol.port {
        Some(port) if local.proxy_protocol.trusts(sender) => i32::from(port),
        _ => NO_PORT,
    };
    let member = ProxyWelcome {
        zxid: context.zxid(),
        // If the ring does not record, `i64::MAX` reports that no session can be replayed, whatever its last zxid.
        replays_after: results.floor().map_or(i64::MAX, Zxid::to_wire),
        proxy_protocol_port,
    };
    let ensemble = if context.mode == Mode::Standalone {
        ProxyEnsemble::STANDALONE
    } else {
        let id = context.ensemble_id.map_or(0, EnsembleId::to_u64).cast_signed();
        ProxyEnsemble { id }
    };
    let limit = ProxyLimit {
        connections_per_address: local.max_client_cnxns.cast_signed(),
    };

    let mut frame = ensemble.append_to(member.append_to(response));
    frame.extend(encode(&limit));
    frame
}

/// Restores the next watches, and after the last one replays the next transactions. Returns whether the current
/// resume request is done.
pub(super) fn step(
    client: &mut Responder<'_>,
    pending: &mut PendingRewatch,
    replay: &mut Replay,
    results: &ResultRing,
    slice: Slice,
) -> Result<bool, Code> {
    pending.outcome()?;
    let id = watcher(client.conn.id());
    let relative_zxid = pending.relative_zxid();
    // Reject a resume on a connection that already has watches from its own reads. The replay would fire those watches
    // for changes that the reads have already seen.
    if !replay.has_watches() && client.watches.is_watching(id) {
        return Err(Code::BadArguments);
    }

    client.watches.set_paused(id, true);
    while !slice.is_used_up()
        && let Some((list, path)) = pending.next_watch()
    {
        work::charge(work::units_of_item(path.len()));
        client.watches.add(id, path, list.watch());
        replay.add_watch(&client.context.tree.borrow(), path, list.watch(), relative_zxid);
    }
    if pending.has_watches() {
        return Ok(false);
    }
    if !replay.is_complete() {
        // This request is done, but more follow.
        return Ok(true);
    }

    let is_done = replay_slice(client, replay, results, slice)?;
    if is_done {
        client.watches.set_paused(id, false);
        client.metrics.count(Counter::Resumes, 1);
    }
    Ok(is_done)
}

/// Sends the notifications and replies of the next transactions. Returns true when none is left.
fn replay_slice(
    client: &mut Responder<'_>,
    replay: &mut Replay,
    results: &ResultRing,
    slice: Slice,
) -> Result<bool, Code> {
    let applied = client.context.tree.borrow().last_zxid();
    let Some(after) = replay.position().filter(|after| *after < applied) else {
        return Ok(true);
    };
    let Some(outcomes) = results.after(after) else {
        report_gap(client, after);
        return Err(Code::RuntimeInconsistency);
    };

    // The transactions and changes that have been scanned, but not yet charged as work.
    let mut scanned = 0;
    for outcome in outcomes {
        if slice.is_used_up() {
            return Ok(false);
        }
        let zxid = outcome.zxid();
        if replay.wants_events(zxid) {
            for change in outcome.changes() {
                scanned += work::units_of_item(change.path.len());
                send_events(client, &change, zxid);
            }
        }
        send_missed_reply(client, replay, outcome);
        replay.advance(zxid);

        let may_find_more = replay.has_writes() || client.watches.is_watching(watcher(client.conn.id()));
        if !may_find_more {
            break;
        }
        scanned += 1;
        work::charge(scanned / SCANNED_PER_UNIT);
        scanned %= SCANNED_PER_UNIT;
    }
    Ok(true)
}

/// Logs and counts a replay that fails because the ring lacks some of the transactions that follow `after`.
fn report_gap(client: &mut Responder<'_>, after: Zxid) {
    Probe::ReplayLacksHistory.reach();
    tracing::info!(
        session = %client.conn.session(), %after,
        "cannot resume a proxy's session: ringkeeper.resultBufferMb does not reach back far enough"
    );
    client.metrics.count(Counter::ResumeGaps, 1);
}

/// Sends the reply in `outcome`, if that is one of the writes that the proxy has listed.
fn send_missed_reply(client: &mut Responder<'_>, replay: &mut Replay, outcome: Outcome<'_>) {
    let Some(reply) = outcome.reply_to(client.conn.session()) else {
        return;
    };
    let was_listed = replay.take_write(reply.header);
    if was_listed {
        send_reply(client, replay, &reply);
    }
}

/// Fires this connection's watches for an earlier change.
fn send_events(client: &mut Responder<'_>, change: &NodeChange<'_>, zxid: Zxid) {
    let Responder {
        conn,
        context,
        watches,
        metrics,
        ..
    } = client;
    watches.replay(watcher(conn.id()), change, |notification| {
        if let Some(len) = send_notification(conn, &notification, zxid, &context.settings.schemes) {
            work::charge(work::units_of_item(len));
            metrics.packets_sent += 1;
            metrics.count(Counter::WatchBytes, len as u64);
            metrics.count(Counter::ResumeEvents, 1);
        }
    });
}

/// Sends the reply to a write that arrived on the session's previous connection, and so is not in this one's pipeline.
fn send_reply(client: &mut Responder<'_>, replay: &Replay, reply: &Reply<'_>) {
    let mut outbox = client.conn.link().outbox();
    let mut frame = outbox.frame();
    reply.header.encode(&mut frame.writer());
    frame.writer().raw(reply.record);
    if replay.wants_stats() {
        frame.writer().raw(reply.stats);
    }
    let len = frame.finish();
    drop(outbox);

    work::charge(work::units_of_item(len));
    client.conn.stats_mut().sent += 1;
    client.metrics.packets_sent += 1;
    client.metrics.count(Counter::ResumeReplies, 1);
}
