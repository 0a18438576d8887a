//! The parts of the messages that open and resume sessions.

use tree::password::{PasswordHash, PresentedPassword};

/// What a session is created with.
#[derive(Clone, Copy, Debug)]
pub struct NewSession {
    /// Negotiated timeout.
    pub timeout_ms: i32,
    /// The hash of its secret password, or `None` for the computed one.
    pub password_hash: Option<PasswordHash>,
}

/// A frontend's verdict on the password in a handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PasswordCheck {
    /// The tree has the session, and accepts the password.
    Right,
    /// The tree does not accept this password, but may lag, and has no local sessions.
    Undecided(PresentedPassword),
    /// The password is wrong, or the session does not exist.
    Wrong,
}
