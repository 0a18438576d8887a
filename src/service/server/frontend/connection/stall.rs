//! Measures for how long a client has neither read its replies nor continued a large request.

use std::time::{Duration, Instant};

use super::client_link::ClientLink;

/// After this time without progress, each check tests whether the socket takes more bytes.
const TOP_UP_AFTER: Duration = Duration::from_millis(300);

/// A client's transfer progress at one point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    /// Bytes of a large request that have arrived.
    pub arrived_bytes: usize,
    /// Bytes sent to the client since it connected.
    pub sent_bytes: usize,
    /// The memory of those that are still in the socket.
    pub socket_bytes: usize,
}

/// The progress of one connection's transfer, and when it was first seen.
#[derive(Default)]
pub(super) struct StallTimer(Option<(Progress, Instant)>);

impl StallTimer {
    /// Returns the time since the last progress, or `None` without a transfer. `arrived_bytes` is set while a large
    /// request is being received.
    pub(crate) fn check(
        &mut self,
        link: &dyn ClientLink,
        arrived_bytes: Option<usize>,
        now: Instant,
    ) -> Option<Duration> {
        let is_sending = link.pending_bytes() > 0;
        let socket_bytes = link.socket_bytes();
        if link.is_closed() || (!is_sending && socket_bytes == 0 && arrived_bytes.is_none()) {
            self.0 = None;
            return None;
        }
        if is_sending
            && self.0.is_some_and(|(_, since)| now >= since + TOP_UP_AFTER)
            && let Some(connection) = link.connection()
        {
            connection.top_up();
        }

        let progress = Progress {
            arrived_bytes: arrived_bytes.unwrap_or(0),
            sent_bytes: link.outbox().sent_bytes(),
            socket_bytes,
        };
        self.0.take_if(|(earlier, _)| *earlier != progress);
        let (_, since) = self.0.get_or_insert((progress, now));
        Some(now.saturating_duration_since(*since))
    }
}
