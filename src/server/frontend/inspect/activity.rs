//! A one-line description of a frontend's state, for the thread dump.

use runtime::clock::Now;

use crate::frontend::Frontend;

impl Frontend {
    /// Describes the connections, the queued requests and the last reply.
    pub fn describe(&self, now: Now) -> String {
        let last = self.all().map(|conn| &conn.stats).filter(|stats| stats.last_response.to_i64() > 0);
        let last = last.max_by_key(|stats| stats.last_response).map_or("nothing answered yet".to_owned(), |stats| {
            let ago_ms = now.monotonic.to_i64() - stats.last_response.to_i64();
            format!("last answered {} {ago_ms} ms ago", stats.last_op)
        });
        format!(
            "mode {}, {} connections with {} sessions, {} requests queued, {} connections paused, {last}",
            self.mode.name(),
            self.connections,
            self.by_session.len(),
            self.waiting.get().requests,
            self.paused.count(),
        )
    }
}
