//! Decides how long a server may be silent before the client gives up its connection.
//!
//! A server can need longer than the usual limit to build a page of a very long child list, and it answers pings only
//! after that page. The limit for pages therefore doubles each time that a page exceeds it, so that repeating the read
//! succeeds in the end.

/// The maximum number of times that the limit for pages doubles. With the default timeout, the limit then reaches seven
/// minutes.
const DOUBLINGS_MAX: u32 = 6;

/// The next reply that the client expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// A page of a child list.
    Page,
    /// Any other reply, or none.
    Other,
}

/// The limit on a server's silence, which grows for pages.
#[derive(Debug, Default)]
pub(super) struct SilenceLimit {
    doublings: u32,
}

impl SilenceLimit {
    /// Returns how long the server may be silent: two thirds of the session timeout, or a multiple of that for a page.
    pub(crate) fn limit_ms(&self, session_timeout_ms: i64, awaited: Awaited) -> i64 {
        let usual_ms = session_timeout_ms * 2 / 3;
        if awaited == Awaited::Page {
            usual_ms << self.doublings
        } else {
            usual_ms
        }
    }

    /// Records that the server was silent for too long.
    pub(crate) fn on_exceeded(&mut self, awaited: Awaited) {
        if awaited == Awaited::Page {
            self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_late_page_raises_the_limit_and_only_for_pages() {
        let mut silence = SilenceLimit::default();
        silence.on_exceeded(Awaited::Other);
        silence.on_exceeded(Awaited::Page);
        silence.on_exceeded(Awaited::Page);

        let timeout_ms = 9_000;
        let usual_ms = timeout_ms * 2 / 3;
        assert_eq!(silence.limit_ms(timeout_ms, Awaited::Other), usual_ms);
        assert_eq!(
            silence.limit_ms(timeout_ms, Awaited::Page),
            4 * usual_ms,
            "two pages were late"
        );
    }
}
