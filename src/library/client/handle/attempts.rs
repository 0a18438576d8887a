//! Limits and paces the attempts of one request whose reply is lost again and again.

use futures_lite::future;

use super::Client;
use crate::core::State;
use crate::error::ClientError;

/// The maximum number of attempts. Without a limit, a request would never end if it breaks each connection, as a read
/// does whose reply is too large for a proxy.
const ATTEMPTS_MAX: usize = 20;
/// After this many lost connections, the request itself is probably the cause, so it pauses before each attempt.
const ATTEMPTS_WITHOUT_PAUSE: usize = 3;
/// The pause between attempts is the session timeout divided by this. During the pause the connection stays up, so that
/// a lock can renew its lease.
const PAUSE_DIVISOR: i64 = 16;
/// The longest pause between attempts.
const PAUSE_MAX_MS: i64 = 1_000;

/// Counts the attempts of one request that got no reply.
#[derive(Debug, Default)]
pub struct Attempts {
    lost_count: usize,
}

impl Attempts {
    /// Counts an attempt that was lost with its connection, and waits until the next one may be sent.
    ///
    /// # Errors
    /// [`ClientError::ConnectionLoss`] if that was the last attempt, or the error of [`Client::connected`].
    pub async fn after_connection_loss(&mut self, client: &Client) -> Result<(), ClientError> {
        self.count_and_wait(client).await?;
        self.check_limit()
    }

    /// Like [`after_connection_loss`](Attempts::after_connection_loss), for a caller that has yet to read whether the
    /// attempt was applied. If it needs another one, it calls [`check_limit`](Attempts::check_limit).
    ///
    /// # Errors
    /// The same as [`Client::connected`].
    pub async fn count_and_wait(&mut self, client: &Client) -> Result<(), ClientError> {
        self.lost_count += 1;
        client.connected().await?;
        if self.lost_count >= ATTEMPTS_WITHOUT_PAUSE {
            pause(client).await;
        }
        Ok(())
    }

    /// Counts an attempt whose session ended before it was sent, and waits for the next session.
    pub(crate) async fn after_session_loss(&mut self, client: &Client) -> Result<(), ClientError> {
        self.lost_count += 1;
        client.connected().await?;
        self.check_limit()
    }

    /// Checks that another attempt is allowed.
    ///
    /// # Errors
    /// [`ClientError::ConnectionLoss`] if it is not.
    pub fn check_limit(&self) -> Result<(), ClientError> {
        if self.lost_count >= ATTEMPTS_MAX {
            return Err(ClientError::ConnectionLoss);
        }
        Ok(())
    }
}

/// Lets the session's other requests use the connection, before the next attempt breaks it again.
async fn pause(client: &Client) {
    let timeout_ms = client.timeout_ms().unwrap_or_default();
    let pause_ms = (timeout_ms / PAUSE_DIVISOR).min(PAUSE_MAX_MS);
    let pause = client.sleep_until(client.now().plus(pause_ms));
    // Also stop waiting when the client ends, because it then has no driver to advance the clock and end the pause.
    future::or(client.wait_for_state(State::is_final), pause).await;
}
