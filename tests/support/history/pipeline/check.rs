//! Checks the order within a session:
//!
//! - Every request is answered in order, or the connection closes.
//! - A reply reflects all earlier writes of its session, and no later one.
//! - A watch fires before any later reply that reflects a change of its znode.
//!
//! The order between sessions is left to `history::check`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::{Exchange, Frame, Node, Request};
use crate::wire::code;

/// The error codes with which a server may reject the requests of a session that has ended.
const SESSION_ENDED: [i32; 2] = [code::SESSION_EXPIRED, code::SESSION_MOVED];
/// The number of requests that a failure message lists, and how many of them precede the violation.
const SHOWN_REQUESTS: usize = 8;
const SHOWN_BEFORE: usize = 3;

/// How an exchange breaks the order within its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A reply is not for the oldest unanswered request.
    ReplyOutOfOrder,
    /// A request has no reply, but the connection is open.
    Unanswered,
    /// A reply has an unexpected error code, or lacks its znode.
    BadReply,
    /// A reply lacks an earlier write, or is older than an earlier reply.
    StaleReply,
    /// A reply reflects a write that the session sent later, or that was applied twice.
    ReplyFromTheFuture,
    /// A reply reflects a change of a watched znode, but the watch has not fired.
    MissedWatch,
}

/// Checks all exchanges.
///
/// # Panics
/// If there are violations. The message has the count and the first example of each kind.
pub fn assert_ordered(exchanges: &[Exchange]) {
    let mut tallies = BTreeMap::new();
    for exchange in exchanges {
        for (violation, at) in violations(exchange) {
            let kind = format!("{violation:?}");
            let tally = tallies.entry(kind).or_insert_with(|| Tally {
                count: 0,
                first_example: describe(exchange, at),
            });
            tally.count += 1;
        }
    }

    let mut lines = Vec::new();
    for (kind, tally) in tallies {
        lines.push(format!("{kind}, {} times. {}", tally.count, tally.first_example));
    }
    assert!(
        lines.is_empty(),
        "in {} connections:\n{}",
        exchanges.len(),
        lines.join("\n")
    );
}

/// The violations of one kind.
struct Tally {
    count: usize,
    first_example: String,
}

/// Returns the violations in an exchange, each with the index of its request.
pub fn violations(exchange: &Exchange) -> Vec<(Violation, usize)> {
    let mut view = View::default();
    let mut found = Vec::new();
    let mut answered = 0;
    for frame in &exchange.frames {
        match *frame {
            Frame::Event(node) => {
                view.watches.remove(&node);
            }
            Frame::Reply {
                xid,
                zxid,
                code,
                version,
            } => {
                let is_next = usize::try_from(xid) == Ok(answered + 1);
                if !is_next || answered == exchange.requests.len() {
                    // It is unknown whether the skipped writes took effect, so later replies cannot be judged.
                    found.push((Violation::ReplyOutOfOrder, answered));
                    return found;
                }

                if code == code::OK {
                    for violation in view.on_success(exchange.requests[answered], zxid, version) {
                        found.push((violation, answered));
                    }
                } else if !SESSION_ENDED.contains(&code) {
                    found.push((Violation::BadReply, answered));
                }
                answered += 1;
            }
        }
    }

    if answered < exchange.requests.len() && !exchange.is_closed {
        found.push((Violation::Unanswered, answered));
    }
    found
}

/// What a client knows from its replies so far.
#[derive(Default)]
struct View {
    zxid: i64,
    /// The exact version of the value and of the list, and the lowest possible version of the shared znode.
    versions: BTreeMap<Node, i32>,
    /// The watches that have not fired, each with the version at which it was set.
    watches: BTreeMap<Node, i32>,
}

impl View {
    /// Takes a successful reply into account, and returns the rules that it breaks.
    fn on_success(&mut self, request: Request, zxid: i64, version: Option<i32>) -> Vec<Violation> {
        let mut found = Vec::new();
        if zxid < self.zxid {
            found.push(Violation::StaleReply);
        }
        self.zxid = self.zxid.max(zxid);

        for node in request.changes() {
            *self.versions.entry(node).or_default() += 1;
            let unfired_watch = self.watches.remove(&node);
            if unfired_watch.is_some() {
                found.push(Violation::MissedWatch);
            }
        }

        let Some(node) = request.reports() else { return found };
        let Some(version) = version else {
            return vec![Violation::BadReply];
        };
        let expected = self.versions.entry(node).or_default();
        if version < *expected {
            found.push(Violation::StaleReply);
        } else if node == Node::Shared {
            *expected = version;
        } else if version > *expected {
            found.push(Violation::ReplyFromTheFuture);
        }

        if self.watches.get(&node).is_some_and(|watched| *watched < version) {
            self.watches.remove(&node);
            found.push(Violation::MissedWatch);
        }
        if matches!(request, Request::Read { watch: true, .. }) {
            self.watches.insert(node, version);
        }
        found
    }
}

/// Lists the requests around the one with index `at`, each with its reply.
fn describe(exchange: &Exchange, at: usize) -> String {
    let mut text = format!("The first is at xid {} of session {:#x}:", at + 1, exchange.session);
    let first_shown = at.saturating_sub(SHOWN_BEFORE);
    let requests_with_xids = exchange.requests.iter().zip(1..);
    for (request, xid) in requests_with_xids.skip(first_shown).take(SHOWN_REQUESTS) {
        let reply = describe_reply(exchange, xid);
        text.push_str(&format!("\n  {xid}: {request:?} -> {reply}"));
    }
    text
}

fn describe_reply(exchange: &Exchange, request_xid: i32) -> String {
    let is_its_reply = |frame: &&Frame| matches!(frame, Frame::Reply { xid, .. } if *xid == request_xid);
    match exchange.frames.iter().find(is_its_reply) {
        Some(reply) => format!("{reply:?}"),
        None => "no reply".to_owned(),
    }
}
