//! Tells the clients that read a large reply at once from those that keep its memory for long.

/// A reply is read slowly if this many periodic checks find it unsent, so that it has taken a whole interval.
const CHECKS_OF_SLOW_REPLY: u8 = 2;

/// How a client has read its last large reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pace {
    /// At once.
    Prompt,
    /// It has had none.
    Unknown,
    /// Slowly.
    Slow,
}

/// Measures the pace of one client.
#[derive(Default)]
pub(crate) struct PaceMeter {
    has_had_reply: bool,
    /// The periodic checks that have found unsent output since the last large reply began.
    unsent_checks: u8,
}

impl PaceMeter {
    /// Returns the client's pace.
    pub(crate) fn pace(&self) -> Pace {
        if self.unsent_checks >= CHECKS_OF_SLOW_REPLY {
            Pace::Slow
        } else if self.has_had_reply {
            Pace::Prompt
        } else {
            Pace::Unknown
        }
    }

    /// Starts the measurement again.
    pub(crate) fn on_reply_begun(&mut self) {
        self.unsent_checks = 0;
    }

    /// Records that a large reply is completely in the outbox.
    pub(crate) fn on_reply_built(&mut self) {
        self.has_had_reply = true;
    }

    /// Counts a periodic check that has found unsent output.
    pub(crate) fn on_unsent(&mut self) {
        self.unsent_checks = self.unsent_checks.saturating_add(1);
    }
}
