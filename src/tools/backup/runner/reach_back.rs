//! The first round of `backup --since`: begins a timeline at a past state of a server.
//!
//! No timeline is begun if the last one can be continued, and either starts early enough or starts as early as any
//! server does. The same command can therefore be repeated.
//!
//! Invariant: the timeline gets its final name only when its log has reached the present. An interrupted run therefore
//! never makes an old state the newest one of the backup.

use std::fs::File;
use std::path::Path;

use ids::Zxid;

use super::log::{FetchedLog, can_continue, fetch_log};
use super::{BackupRound, BackupRoundError, BackupRunner, adopt, all_failed, reject_older, warn_of};
use crate::repair::BackupEnd;
use crate::source::{Purging, SourceError, SourceServer};
use crate::start::{Offer, Since, StartState, rank};
use crate::timeline::Timeline;

impl BackupRunner {
    /// Begins a timeline that reaches back to `since`, or as far as possible. Returns `None` if an ordinary round
    /// achieves as much.
    pub(super) async fn reach_back(
        &mut self,
        since: Since,
        backup_end: &mut BackupEnd,
    ) -> Result<Option<BackupRound>, BackupRoundError> {
        let continued = self.start_of_continued_timeline(backup_end).await?;
        if continued.is_some_and(|start| start.reaches(since)) {
            return Ok(None);
        }

        // A job that runs every few minutes and never reaches back far enough must not stop purging for good.
        let purging = if continued.is_some() {
            Purging::Allowed
        } else {
            Purging::Paused
        };
        let mut failures = Vec::new();
        let mut offers = self.ask_for_starts(since, purging, &mut failures).await?;
        let has_answer = !offers.is_empty();
        offers.retain(|offer| continued.is_none_or(|start| offer.start.zxid < start.zxid));
        if has_answer && offers.is_empty() {
            warn_of(&failures);
            return Ok(None);
        }

        rank(&mut offers, since);
        for Offer { index, start } in offers {
            match self.begin_at(index, start, backup_end).await {
                Ok(mut round) => {
                    warn_of(&failures);
                    round.is_new_timeline &= continued.is_none();
                    self.sources.rotate_left(index);
                    return Ok(Some(self.prefer_source(0, round, &[])));
                }
                Err(error) => {
                    // The files can be large. If the removal fails, the next run tries again.
                    _ = self.store.clear_receiving();
                    failures.push(self.drop_source(index, error)?);
                }
            }
        }
        Err(all_failed(failures))
    }

    /// Returns the first state of the last timeline, if a server can continue that timeline.
    async fn start_of_continued_timeline(
        &mut self,
        backup_end: &BackupEnd,
    ) -> Result<Option<StartState>, BackupRoundError> {
        let Some(timeline) = &backup_end.timeline else {
            return Ok(None);
        };
        for source in &mut self.sources {
            let result = can_continue(source, timeline).await;
            source.disconnect();
            match result {
                Ok(true) => return Ok(self.store.start()?),
                // The server's failure is reported if it also fails the next request.
                Ok(false) | Err(BackupRoundError::Source(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Asks every server at which state it would start.
    async fn ask_for_starts(
        &mut self,
        since: Since,
        purging: Purging,
        failures: &mut Vec<(String, SourceError)>,
    ) -> Result<Vec<Offer>, BackupRoundError> {
        let mut offers = Vec::new();
        for index in 0..self.sources.len() {
            let source = &mut self.sources[index];
            source.set_purging(purging);
            let offered = source.find_start(since).await;
            source.set_purging(Purging::Allowed);
            // The server would close the connection if it stayed idle while the others are asked.
            source.disconnect();
            match offered {
                Ok(start) => offers.push(Offer { index, start }),
                Err(error) => failures.push(self.drop_source(index, error.into())?),
            }
        }
        Ok(offers)
    }

    /// Begins a timeline at `start`, which the server with this index has offered.
    async fn begin_at(
        &mut self,
        index: usize,
        start: StartState,
        backup_end: &mut BackupEnd,
    ) -> Result<BackupRound, BackupRoundError> {
        let source = &mut self.sources[index];
        let backup_last = self.store.end()?;
        let server_last = source.synced_log(Zxid::MAX).await?.chunk.last;
        if !self.allows_older {
            reject_older(server_last, source.epoch(), backup_last)?;
        }

        let received = self.store.clear_receiving()?;
        source.set_purging(Purging::Paused);
        let fetched = receive(source, start, &received).await;
        source.set_purging(Purging::Allowed);
        let (timeline, log) = fetched.map_err(|error| match error {
            BackupRoundError::Source(SourceError::Target(error)) => error.into(),
            BackupRoundError::Source(cause) => SourceError::PastState {
                start: start.zxid,
                cause: Box::new(cause),
            }
            .into(),
            error => error,
        })?;

        let timeline = adopt(&self.store, timeline, &received, backup_end)?;
        self.store.record(timeline, log.synced_at_ms)?;
        Ok(BackupRound {
            snapshot: Some(timeline.snapshot()),
            is_new_timeline: backup_last.is_some(),
            txns: log.txns,
            last: timeline.end(),
            ..BackupRound::default()
        })
    }
}

/// Fetches the snapshot of `start` and all of the log after it into the new directory `dir`.
async fn receive(
    source: &mut SourceServer,
    start: StartState,
    dir: &Path,
) -> Result<(Timeline, FetchedLog), BackupRoundError> {
    let fetch = async |file: &mut File| -> Result<StartState, BackupRoundError> {
        Ok(source.past_snapshot(start.zxid, file).await?)
    };
    let mut timeline = Timeline::begin(dir, fetch).await?;

    // Syncing and checking a large snapshot takes longer than the server keeps an idle connection. The new connection
    // may lead to another server, which must then have the same state.
    source.disconnect();
    let offered = source.find_start(Since::Zxid(timeline.snapshot())).await?;
    if offered.zxid > timeline.snapshot() {
        return Err(SourceError::Gone.into());
    }

    let log = fetch_log(source, &mut timeline).await?;
    log.check_complete(&timeline)?;
    Ok((timeline, log))
}
