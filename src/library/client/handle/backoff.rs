//! Applies the retry policy: handles that wait through an outage, and the pause before a retry.

use futures_lite::future;
use ids::Millis;
use proto::frame::REPLY_TOO_LARGE;
use tree::code::Code;

use super::{Client, millis};
use crate::core::State;
use crate::error::ClientError;
use crate::retry::RetryPolicy;

/// Rejections that depend on the server's condition instead of the request.
const TRANSIENT_CODES: [Code; 5] = [
    Code::NotReadOnly,
    Code::ThrottledOp,
    Code::SystemError,
    Code::SessionMoved,
    Code::SessionExpired,
];

/// One task's series of failures.
#[derive(Debug)]
pub struct Backoff {
    client: Client,
    first_failure: Option<Millis>,
    retry_count: u32,
}

impl Client {
    /// Returns a handle to the same session with another retry policy.
    pub fn with_retry_policy(&self, policy: RetryPolicy) -> Client {
        Client {
            retry_policy: policy.into(),
            ..self.clone()
        }
    }

    /// Returns a handle whose operations wait through an outage for as long as the [`RetryPolicy`] allows, instead of
    /// the connect timeout. If the outage has already begun, the policy's limit starts now.
    ///
    /// A write is still sent only once, and can fail with [`ClientError::ConnectionLoss`].
    pub fn retrying(&self) -> Client {
        self.retrying_since(self.now())
    }

    /// Creates the backoff for one task.
    #[doc(hidden)]
    pub fn backoff(&self) -> Backoff {
        Backoff {
            client: self.clone(),
            first_failure: None,
            retry_count: 0,
        }
    }

    /// Like [`retrying`](Client::retrying), with the policy's limit counted from `waits_since`.
    fn retrying_since(&self, waits_since: Millis) -> Client {
        Client {
            connect_timeout_ms: self.retry_policy.limit().map(millis),
            waits_since,
            ..self.clone()
        }
    }
}

impl Backoff {
    /// Pauses after `error`, and waits for a connection. The caller then tries again.
    ///
    /// # Errors
    /// If `error` is permanent, the policy's limit has passed, or the client has ended.
    pub async fn wait(&mut self, error: ClientError) -> Result<(), ClientError> {
        let now = self.client.now();
        let since = *self.first_failure.get_or_insert(now);
        let deadline = self.client.retry_policy.limit().map(|limit| since.plus(millis(limit)));
        let is_oversized = error.code() == REPLY_TOO_LARGE;
        if is_oversized {
            // Each attempt would transfer the whole oversized reply again, so use the longest pause at once. The
            // highest retry count selects that pause.
            self.retry_count = u32::MAX;
        }

        let is_transient = match error {
            ClientError::ConnectionLoss => true,
            // It has the code of an expired session, which is transient.
            _ if error.is_closed() => false,
            // If the policy has a limit, the operation has already waited for all of it.
            ClientError::Unreachable { .. } => deadline.is_none(),
            _ => is_oversized || TRANSIENT_CODES.iter().any(|code| error.is(*code)),
        };
        let is_past_limit = deadline.is_some_and(|deadline| now >= deadline);
        if !is_transient || is_past_limit {
            return Err(error);
        }

        let pause_ms = self.next_pause_ms();
        let pause = async {
            tracing::warn!(%error, pause_ms, "retrying");
            let mut end = now.plus(pause_ms);
            if let Some(deadline) = deadline {
                end = end.min(deadline);
            }
            self.client.sleep_until(end).await;
        };

        // Also stop waiting when the client ends, because it then has no driver to advance the clock and end the pause.
        future::or(self.client.wait_for_state(State::is_final), pause).await;
        self.client.retrying_since(since).connected().await?;
        Ok(())
    }

    /// Ends the series after a success.
    pub fn reset(&mut self) {
        self.first_failure = None;
        self.retry_count = 0;
    }

    /// Counts a retry, and returns its pause: between half and all of what the policy allows.
    fn next_pause_ms(&mut self) -> i64 {
        let longest = millis(self.client.retry_policy.pause(self.retry_count));
        self.retry_count = self.retry_count.saturating_add(1);
        let jitter_max = longest / 2;
        let jitter = self.client.random().cast_signed().rem_euclid(jitter_max + 1);
        longest - jitter
    }
}
