//! Applies the client's retry policy to the recipes that run or wait for a long time.

use client::{Client, ClientError, Code};
use ids::Millis;

/// An attempt that lasted this long was working or waiting, so its failure starts a new backoff. A rejected request
/// fails within a few round trips.
const HEALTHY_AFTER_MS: i64 = 2_000;

/// Returns the handle for a wait. Without a deadline, the retry policy limits an outage instead of the connect timeout.
pub(crate) fn waiting(client: &Client, deadline: Option<Millis>) -> Client {
    if deadline.is_some() {
        client.clone()
    } else {
        client.retrying()
    }
}

/// Returns whether an error of `addWatch` means that the server has no persistent watches. ZooKeeper 3.5 answers with
/// `Unimplemented`, and later versions with `MarshallingError` if they use `WatchManagerOptimized`.
pub(crate) fn lacks_persistent_watches(error: &ClientError) -> bool {
    error.is(Code::Unimplemented) || error.is(Code::MarshallingError)
}

/// Repeats `attempt` after each transient error, for as long as the retry policy allows.
pub(crate) async fn recovering<T, F: Future<Output = Result<T, ClientError>>>(
    client: &Client,
    mut attempt: impl FnMut() -> F,
) -> Result<T, ClientError> {
    let mut backoff = client.retrying().backoff();
    loop {
        let healthy_at = client.now().plus(HEALTHY_AFTER_MS);
        let error = match Box::pin(attempt()).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        if client.now() >= healthy_at {
            backoff.reset();
        }
        backoff.wait(error).await?;
    }
}
