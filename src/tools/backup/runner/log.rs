//! Fetches the log of a timeline, and checks whether a server can continue it.

use std::io;
use std::time::Duration;

use ids::Zxid;
use tokio::time::sleep;
use tuning::cgroup::memory_bytes;

use super::BackupRoundError;
use crate::continuity::continues_snapshot;
use crate::source::{LogChunk, LogResponse, SourceError, SourceServer};
use crate::store::BackupStore;
use crate::timeline::{Timeline, TimelineEntry, entries};

/// The maximum number of times to poll again a server that lags behind the backup and cannot confirm that it is up to
/// date.
const CATCH_UP_POLLS_MAX: u32 = 30;
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of [`fetch_log`].
pub(super) struct FetchedLog {
    /// The number of new transactions.
    pub txns: u64,
    /// See [`LogResponse::synced_at_ms`].
    pub synced_at_ms: Option<i64>,
    /// The server's last transaction when the first chunk was requested.
    target: Zxid,
}

impl FetchedLog {
    /// Fails unless `timeline` has every transaction that the server had.
    pub(super) fn check_complete(&self, timeline: &Timeline) -> Result<(), SourceError> {
        let target = self.target;
        // A zxid with counter 0 marks the start of an epoch, and has no transaction.
        if timeline.end() >= target || target.counter() == 0 {
            return Ok(());
        }
        Err(SourceError::Refused(format!(
            "its log ends with {}, before {target}",
            timeline.end()
        )))
    }
}

fn previous(zxid: Zxid) -> Zxid {
    Zxid::from_u64(zxid.to_u64().saturating_sub(1))
}

/// Returns whether the server has the timeline's last transaction, byte for byte. If the timeline has none, returns
/// whether the server's log continues the last snapshot.
pub(super) async fn can_continue(source: &mut SourceServer, timeline: &Timeline) -> Result<bool, BackupRoundError> {
    let after = timeline.last().map_or(timeline.snapshot(), |last| previous(last.zxid));
    let chunk = log_when_caught_up(source, after, timeline.end()).await?;

    let mut first: Option<TimelineEntry> = None;
    let read = entries(&chunk.file[..], |entry| {
        first.get_or_insert(entry);
        Ok(())
    });
    read.map_err(|error| SourceError::Refused(format!("its log is damaged: {error}")))?;

    match (timeline.last(), first) {
        (Some(last), first) => Ok(first.as_ref() == Some(last) && chunk.last >= timeline.end()),
        // Every history that starts with transaction 1 continues the empty tree.
        (None, Some(first)) if after == Zxid::ZERO && first.zxid.to_u64() == 1 => Ok(true),
        (None, Some(_)) => {
            let Some((_, path)) = timeline.snapshots()?.pop() else {
                return Ok(false);
            };
            Ok(continues_snapshot(&path, after, &chunk.file, memory_bytes()))
        }
        // There is no transaction to compare, so the server must be unchanged since the only snapshot.
        (None, None) => Ok(chunk.last == after && timeline.snapshots()?.len() == 1),
    }
}

/// Fetches the log after `after`. A server that cannot sync with its leader gets some time to reach `backup_end`.
async fn log_when_caught_up(source: &mut SourceServer, after: Zxid, backup_end: Zxid) -> Result<LogChunk, SourceError> {
    let mut polls = 0;
    loop {
        let response = source.synced_log(after).await?;
        let may_lag = response.synced_at_ms.is_none() && response.chunk.last < backup_end;
        if !may_lag || polls == CATCH_UP_POLLS_MAX {
            return Ok(response.chunk);
        }
        sleep(CATCH_UP_POLL_INTERVAL).await;
        polls += 1;
    }
}

/// Fetches the log up to the leader's current end, and records it. Returns the number of transactions.
pub(super) async fn catch_up(
    source: &mut SourceServer,
    timeline: &mut Timeline,
    store: &BackupStore,
) -> Result<u64, BackupRoundError> {
    let log = fetch_log(source, timeline).await?;
    let completeness = log.check_complete(timeline);
    store.record(timeline, log.synced_at_ms.filter(|_| completeness.is_ok()))?;
    if log.synced_at_ms.is_some() {
        completeness?;
    }
    Ok(log.txns)
}

/// Fetches the log up to the leader's current end.
///
/// A timeline's log starts with the last transaction of its first snapshot, so that [`can_continue`] has a transaction
/// to compare.
pub(super) async fn fetch_log(
    source: &mut SourceServer,
    timeline: &mut Timeline,
) -> Result<FetchedLog, BackupRoundError> {
    let response = match timeline.last() {
        Some(last) => source.synced_log(last.zxid).await?,
        None => log_from_first_snapshot(source, timeline).await?,
    };
    let LogResponse {
        mut chunk,
        synced_at_ms,
    } = response;

    let target = chunk.last;
    let mut txns = 0;
    loop {
        let fetched = timeline.append(&chunk.file).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => SourceError::Refused(format!("its log is damaged: {error}")).into(),
            _ => BackupRoundError::Io(error),
        })?;
        txns += fetched;
        match timeline.last() {
            Some(last) if fetched > 0 && last.zxid < target => chunk = source.log(last.zxid).await?,
            _ => break,
        }
    }
    Ok(FetchedLog {
        txns,
        synced_at_ms,
        target,
    })
}

/// Fetches the start of the log for a timeline that has no transaction yet, but may already have a second snapshot.
async fn log_from_first_snapshot(
    source: &mut SourceServer,
    timeline: &Timeline,
) -> Result<LogResponse, BackupRoundError> {
    let first = match timeline.snapshots()?.first() {
        Some((zxid, _)) => Zxid::from_u64(*zxid),
        None => timeline.snapshot(),
    };
    match source.synced_log(previous(first)).await {
        // The server lacks the snapshot's own transaction, but may have the later ones.
        Err(SourceError::Gone) => Ok(source.synced_log(first).await?),
        response => Ok(response?),
    }
}
