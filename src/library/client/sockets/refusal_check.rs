//! Asks a server that closes connections during the handshake for its reason, which the protocol cannot carry.
//!
//! Invariant: at most one query runs at a time, and its result changes only the text of errors.

use std::sync::mpsc::{Receiver, TryRecvError};
use std::task::Waker;

use ids::Millis;

use super::dial::spawn_blocking;
use crate::connect_string::Address;
use crate::four_letter::send_command_with;
use crate::handle::Client;
use crate::survey::ServerStats;

/// The time before the first query of an outage, and between queries. A normal election ends sooner.
const INTERVAL_MS: i64 = 1_000;
/// How long a reason is reported. The server may have stopped since.
const VALID_MS: i64 = 3 * INTERVAL_MS;

/// The queries of one client.
#[derive(Default)]
pub(super) struct RefusalCheck {
    last: Option<Query>,
}

/// A query on another thread.
struct Query {
    started: Millis,
    /// A channel that closes when the query ends.
    ended: Receiver<()>,
}

impl Query {
    fn has_ended(&self) -> bool {
        self.ended.try_recv() != Err(TryRecvError::Empty)
    }
}

impl RefusalCheck {
    /// Called when `server` has closed a connection. Starts a query on another thread, if one is due.
    pub(crate) fn on_closed(&mut self, client: &Client, server: Address) {
        let now = client.now();
        let is_due = |since: Millis| now >= since.plus(INTERVAL_MS);
        let is_idle = self
            .last
            .as_ref()
            .is_none_or(|last| is_due(last.started) && last.has_ended());
        if is_idle && client.disconnected_at().is_some_and(is_due) {
            let client = client.for_background();
            let ended = spawn_blocking(Waker::noop(), move || query(&client, &server));
            self.last = ended.ok().map(|ended| Query { started: now, ended });
        }
    }
}

/// Queries the reason of `server`, and reports it to the client. Returns `None` if there is none.
fn query(client: &Client, server: &Address) -> Option<()> {
    let response = send_command_with(server, "srvr", client.tls()).ok().flatten()?;
    let reason = reason(&response, client.last_zxid_seen())?;
    client.set_refusal(format!("{server} refuses clients because {reason}"), VALID_MS);
    Some(())
}

/// Returns the reason and the next step, from a response to `srvr`.
fn reason(response: &str, last_zxid_seen: i64) -> Option<&'static str> {
    let stats = ServerStats::from_srvr(response);
    if response.contains("not currently serving requests") {
        Some("it has no leader or is still starting; check that a majority of the members is running and connected")
    } else if stats.is_draining() {
        Some("it is draining; connect to another member")
    } else if stats.mode == "read-only" {
        Some("it has no leader and is read-only; check that a majority of the members is running and connected")
    } else if !stats.mode.is_empty() && stats.zxid.cast_signed() < last_zxid_seen {
        Some("it lacks writes that this session has seen; if it was set up again, wait for the session to expire")
    } else if stats.mode == "leader" && stats.write_refusal().is_some() {
        Some("it is the leader, and refuses writes; `ringkeeper status` shows the cause and the next step")
    } else if stats.mode == "leader" {
        Some("it is the leader, probably with leaderServes=no; connect to another member")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_refuses_clients_has_a_reason() {
        let last_zxid_seen = 5;
        let is_behind = reason("Zxid: 0x4\nMode: leader\n", last_zxid_seen).unwrap();
        assert!(is_behind.contains("set up again"));

        let reason = |response| reason(response, 0);
        assert!(reason("Mode: read-only\n").unwrap().contains("read-only"));
        assert!(reason("Mode: leader\n").unwrap().contains("leaderServes"));
        let is_full = reason("Mode: leader\nRefusing writes: the disk is full\n").unwrap();
        assert!(is_full.contains("refuses writes"));

        for response in ["", "Mode: follower\n", "HTTP/1.1 400"] {
            assert_eq!(reason(response), None, "{response}");
        }
    }
}
