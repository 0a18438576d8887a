//! Deletes the messages that are outside a topic's retention policy.
//!
//! Invariant: the oldest messages are deleted first. Other publishers may do the same concurrently.

use client::internal::{Attempts, delete};
use client::{Client, ClientError, Code};
use futures_lite::future;
use proto::record::{ANY_VERSION, DeleteRequest, NO_WATCH, Request};

use super::offsets::{Offsets, message_path};
use super::retention::{self, Retention, RetentionChange};
use crate::contended::try_set;
use crate::search;

/// The maximum number of old messages deleted in one transaction.
const BATCH_LEN_MAX: usize = 200;

/// The new message as of which the policy is applied.
#[derive(Clone, Copy)]
pub(super) struct Trigger {
    /// Its offset, unless the reply was lost.
    pub offset: Option<i64>,
    /// The number of messages that follow it in its transaction. They are not counted, so that it makes no difference
    /// how messages are grouped.
    pub later_count: i64,
}

/// Applies the policy of `topic` to its messages, which are the children of `parent`. Returns that policy.
pub(super) async fn prune(
    client: &Client,
    topic: &str,
    parent: &str,
    trigger: Trigger,
) -> Result<Retention, ClientError> {
    let (offsets, retention) = Box::pin(read_state(client, topic, parent)).await?;

    // Ages are measured on the leader's clock, from the message that was just published.
    let mut oldest_ms = None;
    if let Some((offset, age_ms)) = trigger.offset.zip(retention.age_ms) {
        let stat = client.exists(&message_path(parent, offset), NO_WATCH).await?;
        oldest_ms = stat.map(|stat| stat.ctime.saturating_sub(age_ms));
    }

    let count_max = i64::from(retention.count) + trigger.later_count;
    delete_oldest(client, parent, offsets, count_max, oldest_ms).await?;
    Ok(retention)
}

/// Applies the policy of `topic` after a write was refused for lack of room, when there is no new message. It includes
/// `change`, because the refused write may be the one that stores it.
pub(super) async fn make_room(
    client: &Client,
    topic: &str,
    parent: &str,
    change: RetentionChange,
) -> Result<(), ClientError> {
    let offsets = Offsets::read(client, topic, parent).await?;
    let stored = retention::read(client, topic).await?;
    let retention = change.apply(stored.unwrap_or_else(|| Retention::initial(offsets.count())));

    let mut oldest_ms = None;
    if let Some(age_ms) = retention.age_ms {
        let now_ms = leader_time_ms(client, parent, offsets.next - 1).await?;
        oldest_ms = now_ms.map(|now_ms| now_ms.saturating_sub(age_ms));
    }
    delete_oldest(client, parent, offsets, i64::from(retention.count), oldest_ms).await
}

/// Returns the time on the leader's clock, which is the `mtime` of `parent` after its data is written again unchanged.
/// No limit refuses that write. The local clock is not used, because one that is fast would delete messages early.
///
/// A client without the write permission gets an earlier time, which is that of the message at `last_offset`.
async fn leader_time_ms(client: &Client, parent: &str, last_offset: i64) -> Result<Option<i64>, ClientError> {
    let Some(node) = client.get(parent, NO_WATCH).await? else {
        return Ok(None);
    };
    let mut attempts = Attempts::default();
    let written_last = match try_set(client, parent, &node.data, node.stat.version, &mut attempts).await {
        Ok(()) => parent.to_owned(),
        Err(error) if error.is(Code::NoAuth) => message_path(parent, last_offset),
        Err(error) => return Err(error),
    };
    let stat = client.exists(&written_last, NO_WATCH).await?;
    Ok(stat.map(|stat| stat.mtime))
}

/// Deletes the oldest messages, until at most `count_max` are left and none was published before `oldest_ms`.
async fn delete_oldest(
    client: &Client,
    parent: &str,
    offsets: Offsets,
    count_max: i64,
    oldest_ms: Option<i64>,
) -> Result<(), ClientError> {
    // The oldest `excess` messages are deleted whatever their age.
    let excess = offsets.count() - count_max;
    let mut excess = usize::try_from(excess).unwrap_or(0);
    let mut ascending = offsets.ascending();
    loop {
        let batch = ascending.by_ref().take(BATCH_LEN_MAX);
        let paths: Vec<String> = batch.map(|offset| message_path(parent, offset)).collect();
        let mut old_count = excess.min(paths.len());
        excess -= old_count;
        if let Some(oldest_ms) = oldest_ms {
            let others = &paths[old_count..];
            let first_retained = search::position(client, others, |stat| stat.ctime >= oldest_ms).await?;
            old_count += first_retained.unwrap_or(others.len());
        }

        delete_messages(client, &paths[..old_count]).await?;
        if old_count < BATCH_LEN_MAX {
            return Ok(());
        }
    }
}

/// Reads the offsets and the policy, which another publisher may have changed.
async fn read_state(client: &Client, topic: &str, parent: &str) -> Result<(Offsets, Retention), ClientError> {
    let offsets = Offsets::read(client, topic, parent);
    let (offsets, stored) = future::try_zip(offsets, retention::read(client, topic)).await?;
    let retention = match stored {
        Some(retention) => retention,
        None => RetentionChange::default().store(client, topic, offsets.count()).await?,
    };
    Ok((offsets, retention))
}

async fn delete_messages(client: &Client, paths: &[String]) -> Result<(), ClientError> {
    if paths.is_empty() {
        return Ok(());
    }
    let ops = paths.iter().map(|path| delete(path.as_str())).collect();
    if client.multi(ops).await.is_ok() {
        return Ok(());
    }

    // Another client already deleted one of them, so each gets a request of its own. Those are safe to repeat.
    let requests = paths.iter().map(|path| DeleteRequest {
        path: Some(path.into()),
        version: ANY_VERSION,
    });
    let requests: Vec<_> = requests.map(Request::Delete).collect();
    for outcome in client.read_all(&requests, paths).await {
        outcome?;
    }
    Ok(())
}
