//! Decides how long a server may be silent before the client gives up its connection.
//!
//! A page of a very long child list can take longer than the usual limit, and pings are answered after it. The limit for pages
//! therefore doubles each time that one exceeds it, so that repeating the read succeeds in the end.

/// With the default timeout, this allows seven minutes.
const DOUBLINGS_MAX: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct SilenceLimit {
    doublings: u32,
}

impl SilenceLimit {
    pub fn limit_ms(&self, session_timeout_ms: i64, awaits_page: bool) -> i64 {
        let usual_ms = session_timeout_ms * 2 / 3;
        if awaits_page {
            usual_ms << self.doublings
        } else {
            usual_ms
        }
    }

    pub fn on_exceeded(&mut self, awaits_page: bool) {
        if awaits_page {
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
        for awaits_page in [false, true, true] {
            silence.on_exceeded(awaits_page);
        }
        assert_eq!(
            [false, true].map(|awaits_page| silence.limit_ms(9000, awaits_page)),
            [6000, 24_000]
        );
    }
}
