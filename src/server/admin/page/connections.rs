//! The connections of this server, as its clients would be looked for: those that wait first.
//!
//! Bound      [`LINES`], of however many there are.

use std::cmp::Reverse;

use serde_json::{Value, json};

use crate::serve::four_letter::known::Report;
use crate::serve::four_letter::report::ConnFacts;

/// Connections that are listed.
const LINES: usize = 500;

/// Those with most requests in process, then those that have asked most.
pub(super) fn list(report: &Report) -> Value {
    let mut all: Vec<&ConnFacts> = report.serve.iter().flat_map(|core| &core.conns).collect();
    all.sort_unstable_by_key(|conn| Reverse((conn.queued, conn.received)));
    json!({ "total": all.len(), "connections": all.into_iter().take(LINES).map(line).collect::<Vec<_>>() })
}

fn line(conn: &ConnFacts) -> Value {
    let mut line = json!({ "peer": conn.peer.to_string(), "received": conn.received, "queued": conn.queued });
    if let Some(session) = &conn.session {
        line["session"] = json!(session.id.to_string());
        line["established_ms"] = json!(session.established_ms);
        line["timeout_ms"] = json!(session.timeout_ms);
        line["last_op"] = json!(session.last_op);
        line["latency_max_ms"] = json!(session.latency.max_ms);
    }
    line
}
