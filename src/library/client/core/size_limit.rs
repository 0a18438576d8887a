//! Detects a request that exceeds the server's size limit.
//!
//! A client cannot ask for `jute.maxbuffer`, and a server closes the connection instead of rejecting a larger request.
//! That looks like any other connection loss, so a caller that retries would never stop. After several such losses in a
//! row, the next request of that size is therefore rejected without being sent.

/// How many connections a request may lose before it is considered too large.
const LOSSES_MAX: u8 = 3;
/// Shorter requests, in bytes, are never suspected. No usable server has such a low limit.
const SUSPECT_LEN_MIN: u32 = 1_024;

/// The recent connection losses during large requests.
#[derive(Debug, Default)]
pub(super) struct SizeLimit {
    losses: u8,
    /// The length of the shortest request that is blamed for one of the losses.
    suspect_len: u32,
}

impl SizeLimit {
    /// Records that the server has closed the connection. `len` is the length of the longest request that was in
    /// flight.
    pub(crate) fn on_loss(&mut self, len: u32) {
        if len >= SUSPECT_LEN_MIN {
            self.suspect_len = if self.losses == 0 {
                len
            } else {
                self.suspect_len.min(len)
            };
            self.losses = self.losses.saturating_add(1);
        }
    }

    /// Records that the server has answered a request of this length.
    pub(crate) fn on_answer(&mut self, len: u32) {
        if len >= self.suspect_len {
            self.losses = 0;
        }
    }

    /// Returns whether a request of this length is rejected. A rejection resets the count, because the losses may have
    /// had another cause.
    pub(crate) fn take_rejection(&mut self, len: u32) -> bool {
        let is_rejected = self.losses >= LOSSES_MAX && len >= self.suspect_len;
        if is_rejected {
            self.losses = 0;
        }
        is_rejected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_losses_of_a_large_request_reject_it() {
        const SHORT_LEN: u32 = 100;
        const LARGE_LEN: u32 = 5_000;
        let mut limit = SizeLimit::default();
        for _ in 0..10 {
            limit.on_loss(SHORT_LEN);
        }
        assert!(!limit.take_rejection(LARGE_LEN), "short requests are not suspected");

        // An answer to a request of the same length clears the suspicion.
        for _ in 0..2 {
            limit.on_loss(LARGE_LEN);
        }
        limit.on_answer(LARGE_LEN);

        // Answers to short requests do not.
        for len in [LARGE_LEN + 50, LARGE_LEN, LARGE_LEN + 50] {
            assert!(!limit.take_rejection(len));
            limit.on_loss(len);
            limit.on_answer(SHORT_LEN);
        }
        assert!(!limit.take_rejection(LARGE_LEN - 1_000));
        assert!(limit.take_rejection(LARGE_LEN));
        assert!(!limit.take_rejection(LARGE_LEN), "a rejection starts the count over");
    }
}
