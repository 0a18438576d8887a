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

/// The error codes SESSIONEXPIRED and SESSIONMOVED, with which a server may reject the requests of a session that has ended.
const SESSION_ENDED: [i32; 2] = [-112, -118];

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
    let mut kinds: BTreeMap<String, (usize, String)> = BTreeMap::new();
    for exchange in exchanges {
        for (violation, at) in violations(exchange) {
            kinds
                .entry(format!("{violation:?}"))
                .or_insert_with(|| (0, describe(exchange, at)))
                .0 += 1;
        }
    }
    let lines = kinds
        .iter()
        .map(|(kind, (count, example))| format!("{kind}, {count} times. {example}"));
    assert!(
        kinds.is_empty(),
        "in {} connections:\n{}",
        exchanges.len(),
        lines.collect::<Vec<_>>().join("\n")
    );
}

/// Returns the violations in an exchange, each with the index of its request.
pub fn violations(exchange: &Exchange) -> Vec<(Violation, usize)> {
    let mut view = View::default();
    let mut found = Vec::new();
    let mut answered = 0;
    for frame in &exchange.frames {
        match *frame {
            Frame::Event(node) => _ = view.watches.remove(&node),
            Frame::Reply {
                xid,
                zxid,
                code,
                version,
            } => {
                let is_next = usize::try_from(xid) == Ok(answered + 1);
                let Some(request) = exchange.requests.get(answered).filter(|_| is_next) else {
                    // It is unknown whether the skipped writes took effect, so later replies cannot be judged.
                    found.push((Violation::ReplyOutOfOrder, answered));
                    return found;
                };
                if code == 0 {
                    found.extend(
                        view.on_success(*request, zxid, version)
                            .into_iter()
                            .map(|kind| (kind, answered)),
                    );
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
    fn on_success(&mut self, request: Request, zxid: i64, version: Option<i32>) -> Vec<Violation> {
        let mut found = Vec::from_iter((zxid < self.zxid).then_some(Violation::StaleReply));
        self.zxid = self.zxid.max(zxid);
        for node in request.changes() {
            *self.versions.entry(node).or_default() += 1;
            found.extend(self.watches.remove(&node).map(|_| Violation::MissedWatch));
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
    let line = |(request, position): (&Request, i32)| {
        let reply = exchange
            .frames
            .iter()
            .find(|frame| matches!(frame, Frame::Reply { xid, .. } if *xid == position));
        format!(
            "\n  {position}: {request:?} -> {}",
            reply.map_or("no reply".to_owned(), |reply| format!("{reply:?}"))
        )
    };
    let lines: String = exchange
        .requests
        .iter()
        .zip(1..)
        .skip(at.saturating_sub(3))
        .take(8)
        .map(line)
        .collect();
    format!(
        "The first is at xid {} of session {:#x}:{lines}",
        at + 1,
        exchange.session
    )
}
