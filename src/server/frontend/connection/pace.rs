//! Tells the clients that read a large reply at once from those that keep its memory for long.

/// A reply is read slowly if this many periodic checks find it unsent, so that it has taken a whole interval.
const CHECKS_OF_SLOW_REPLY: u8 = 2;

/// How a client has read its last large reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pace {
    /// At once, or it has had none.
    Prompt,
    /// Slowly.
    Slow,
}

/// The number of periodic checks that have found unsent output since the last large reply began.
#[derive(Default)]
pub struct PaceMeter(u8);

impl PaceMeter {
    /// Returns the client's pace.
    pub fn pace(&self) -> Pace {
        if self.0 < CHECKS_OF_SLOW_REPLY {
            Pace::Prompt
        } else {
            Pace::Slow
        }
    }

    /// Starts the measurement again.
    pub fn on_large_reply(&mut self) {
        self.0 = 0;
    }

    /// Counts a periodic check that has found unsent output.
    pub fn on_unsent(&mut self) {
        self.0 = self.0.saturating_add(1);
    }
}
