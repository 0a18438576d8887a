//! Resumes a session that a proxy has moved to this member: restores its watches, and sends the notifications and replies
//! that it missed. `proto::record::ResumeRequest` describes the request, which follows the handshake (`handshake.rs`).
//!
//! The connection's watches are paused while they are restored, so applied transactions do not fire them. The last request
//! replays the [`ring`] against them, in slices. In the turn in which the replay reaches the last applied transaction, the
//! pause ends and the request is answered.
//!
//! Invariant: the client receives exactly the frames that it would have received without the move, or an error that ends
//! the connection. No other request is answered meanwhile, because its zxid would imply that no event is missing.

pub mod progress;
pub mod ring;

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use ids::Zxid;
use metrics::Counter;
use probe::Probe;
use proto::jute::{Record as _, encode};
use proto::record::{ConnectResponse, ProxyEnsemble, ProxyLimit, ProxyWelcome};
use runtime::work::{self, Slice};
use status::roles::Mode;
use tree::code::Code;

use super::connection::PendingRewatch;
use super::context::Context;
use super::responder::Responder;
use super::watching::{send_notification, watcher};
use progress::Replay;
use ring::ResultRing;

/// The number of transactions or changes whose comparison with a session's watches is one unit of work.
const SCANNED_PER_UNIT: u64 = 8;

/// Returns whether the ring records the next transaction. It starts once any frontend has served a proxy.
#[inline]
pub(super) fn keeps_results(context: &Context, results: &mut ResultRing) -> bool {
    context.shared.has_proxy() && results.start(context.tree.borrow().last_zxid())
}

/// Encodes `response` with the records that follow it for a proxy that connects from `sender`.
pub(super) fn welcome(
    context: &Context,
    results: &mut ResultRing,
    sender: IpAddr,
    response: ConnectResponse<'_>,
) -> Vec<u8> {
    context.shared.set_has_proxy();
    keeps_results(context, results);
    let proxy_protocol = &context.settings.config.local.proxy_protocol;
    let member = ProxyWelcome {
        zxid: context.zxid(),
        replays_after: results.floor().map_or(i64::MAX, Zxid::to_wire),
        proxy_protocol_port: proxy_protocol
            .port
            .filter(|_| proxy_protocol.trusts(sender))
            .map_or(0, i32::from),
    };
    let id = context.shared.ensemble_id.load(Ordering::Relaxed).cast_signed();
    let ensemble = if context.mode == Mode::Standalone {
        ProxyEnsemble::STANDALONE
    } else {
        ProxyEnsemble { id }
    };
    let limit = ProxyLimit {
        connections_per_address: context.settings.config.local.max_client_cnxns.cast_signed(),
    };
    [ensemble.append_to(member.append_to(response)), encode(&limit)].concat()
}

/// Restores the next watches, and after the last one replays the next transactions. Returns true when the request is done.
pub(super) fn step(
    client: &mut Responder<'_>,
    pending: &mut PendingRewatch,
    replay: &mut Replay,
    results: &ResultRing,
    slice: Slice,
) -> Result<bool, Code> {
    pending.outcome?;
    let id = watcher(client.conn.id);
    let relative_zxid = pending.relative_zxid;
    // The replay would fire the watches of earlier reads with changes that those reads have already seen.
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
    if !pending.watches.is_empty() || !replay.is_complete() {
        return Ok(pending.watches.is_empty());
    }
    let is_done = replay_slice(client, replay, results, slice)?;
    client.watches.set_paused(id, !is_done);
    client.metrics.count(Counter::Resumes, is_done.into());
    Ok(is_done)
}

/// Sends the notifications and replies of the next transactions. Returns true when none is left.
fn replay_slice(
    client: &mut Responder<'_>,
    replay: &mut Replay,
    results: &ResultRing,
    slice: Slice,
) -> Result<bool, Code> {
    let id = watcher(client.conn.id);
    let Responder {
        conn,
        context,
        watches,
        metrics,
        ..
    } = client;
    let applied = context.tree.borrow().last_zxid();
    let Some(after) = replay.position().filter(|after| *after < applied) else {
        return Ok(true);
    };
    let Some(outcomes) = results.after(after) else {
        Probe::ReplayLacksHistory.reach();
        tracing::info!(session = %conn.session, %after, "cannot resume a proxy's session: ringkeeper.resultBufferMb does not reach back far enough");
        metrics.count(Counter::ResumeGaps, 1);
        return Err(Code::RuntimeInconsistency);
    };
    let mut scanned = 0;
    for outcome in outcomes {
        if slice.is_used_up() {
            return Ok(false);
        }
        for change in outcome.changes().take_while(|_| replay.wants_events(outcome.zxid())) {
            scanned += work::units_of_item(change.path.len());
            watches.replay(id, &change, |notification| {
                if let Some(len) = send_notification(conn, &notification, outcome.zxid(), &context.settings.schemes) {
                    work::charge(work::units_of_item(len));
                    metrics.packets_sent += 1;
                    metrics.count(Counter::WatchBytes, len as u64);
                    metrics.count(Counter::ResumeEvents, 1);
                }
            });
        }
        // These writes arrived on the session's previous connection, so they are not in this one's pipeline.
        if let Some(reply) = outcome
            .reply_to(conn.session)
            .filter(|reply| replay.take_write(reply.header))
        {
            let mut outbox = conn.link.outbox();
            let mut frame = outbox.frame();
            reply.header.encode(&mut frame.writer());
            frame.writer().raw(reply.record);
            work::charge(work::units_of_item(frame.finish()));
            conn.stats.sent += 1;
            metrics.packets_sent += 1;
            metrics.count(Counter::ResumeReplies, 1);
        }
        replay.advance(outcome.zxid());
        if !replay.has_writes() && !watches.is_watching(id) {
            break;
        }
        work::charge((scanned + 1) / SCANNED_PER_UNIT);
        scanned = (scanned + 1) % SCANNED_PER_UNIT;
    }
    Ok(true)
}
