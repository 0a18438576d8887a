//! Writes batches of records to an ensemble.
//!
//! A round compares the records with the znodes that exist, creates the missing ones, and then overwrites those that
//! differ. Only a parent whose new ACL a create may need is overwritten earlier. Each of these stages is pipelined. The
//! first request that fails ends the round, and the next round compares the unfinished records again.
//!
//! Invariant: a znode that already exists with the same data, ACL and kind is left unchanged, so an interrupted command can
//! be repeated. If a record fails, all earlier ones are written.

use std::collections::HashSet;
use std::iter;

use client::Client;
use client::internal::{Pipeline, WriteFailure};
use client::path::parent;
use indicatif::ProgressBar;
use proto::record::Request;
use recipe::sequence::skip_request;

use super::existing::{ExistingZnode, Found, read_existing};
use super::task::{Progress, Step, Task, UnwrittenZnode, WriteCounts, WriteOutcome, set_acl};
use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::session::ZnodeLocation;

/// After this many failures of one record, a batch sends one request at a time. A server closes the connection on an
/// oversized request, and that must not use up the attempts of the other records.
const PIPELINED_FAILURES_MAX: usize = 2;

/// Writes the records of one command.
pub(crate) struct RecordWriter {
    /// Whether records overwrite znodes that differ.
    force: bool,
    /// The relative path of the latest subtree whose root this command has created. A batch that is entirely below it is
    /// sent without a comparison.
    new_subtree: Option<String>,
    counts: WriteCounts,
}

impl RecordWriter {
    /// Creates a writer. With `force`, records overwrite znodes that differ.
    pub(crate) fn new(force: bool) -> RecordWriter {
        RecordWriter {
            force,
            new_subtree: None,
            counts: WriteCounts::default(),
        }
    }

    /// Returns the totals of the batches that were written.
    pub(crate) fn counts(&self) -> WriteCounts {
        self.counts
    }

    /// Writes `znodes` below `to`. Parents must come before their children.
    ///
    /// # Errors
    /// The error of the first znode that a server refuses, or that exists and differs.
    pub(crate) async fn write(
        &mut self,
        to: &ZnodeLocation,
        znodes: &[UnwrittenZnode],
        bar: &ProgressBar,
    ) -> Result<(), CliError> {
        let mut batch = Batch {
            client: &to.client,
            tasks: znodes.iter().map(|znode| Task::new(to, znode)).collect(),
            bar,
        };
        if znodes.iter().all(|znode| self.is_in_new_subtree(znode)) {
            batch.send_round().await?;
        }
        while !batch.unfinished().is_empty() {
            batch.compare(self.force).await;
            batch.send_round().await?;
        }

        if let Some(error) = batch.first_error() {
            return Err(batch.reveal_old_data(error).await);
        }
        for (znode, task) in znodes.iter().zip(&batch.tasks) {
            let Some(outcome) = task.outcome else { continue };
            self.counts.count(outcome);
            if outcome == WriteOutcome::Created && !self.is_in_new_subtree(znode) {
                self.new_subtree = Some(znode.record.path.clone());
            }
        }
        Ok(())
    }

    fn is_in_new_subtree(&self, znode: &UnwrittenZnode) -> bool {
        let Some(root) = &self.new_subtree else { return false };
        let below = znode.record.path.strip_prefix(root.as_str());
        below.is_some_and(|below| below.starts_with('/'))
    }
}

/// What a request does for its record.
#[derive(Clone, Copy)]
enum Purpose {
    Step(Step),
    /// It advances the znode's sequence counter to this number.
    SkipTo(i64),
}

/// The index of a task, and the purpose of a request for it.
type Tag = (usize, Purpose);
type Outcomes = Vec<(Tag, Result<(), WriteFailure>)>;

/// The records that are written together.
struct Batch<'r> {
    client: &'r Client,
    tasks: Vec<Task<'r>>,
    bar: &'r ProgressBar,
}

impl Batch<'_> {
    /// Returns the indexes of the tasks that need further requests. After a failed task, no new one is started.
    fn unfinished(&self) -> Vec<usize> {
        let mut indexes = Vec::new();
        let mut has_failed = false;
        for (index, task) in self.tasks.iter().enumerate() {
            let needs_requests = match task.progress {
                Progress::New => !has_failed,
                Progress::Started => true,
                Progress::Written => !has_failed && !task.gap.is_empty(),
                Progress::Failed(_) => false,
            };
            if needs_requests {
                indexes.push(index);
            }
            has_failed |= matches!(task.progress, Progress::Failed(_));
        }
        indexes
    }

    fn first_error(&self) -> Option<CliError> {
        self.tasks.iter().find_map(|task| match &task.progress {
            Progress::Failed(error) => Some(error.clone()),
            _ => None,
        })
    }

    async fn read(&self, indexes: &[usize]) -> Vec<Found<ExistingZnode>> {
        let paths: Vec<String> = indexes.iter().map(|index| self.tasks[*index].path.clone()).collect();
        let data: Vec<&[u8]> = indexes.iter().map(|index| self.tasks[*index].data()).collect();
        read_existing(self.client, &paths, &data).await
    }

    /// Chooses the steps of the unfinished tasks.
    async fn compare(&mut self, force: bool) {
        let indexes = self.unfinished();
        let znodes = self.read(&indexes).await;
        let mut has_failed = false;
        for (index, found) in indexes.into_iter().zip(znodes) {
            let task = &mut self.tasks[index];
            if !has_failed || task.progress == Progress::Started {
                task.plan(found, force);
                has_failed |= matches!(task.progress, Progress::Failed(_));
            }
        }
    }

    /// Sends the planned requests until one fails. Overwrites come as late as possible, because they destroy data, and
    /// a create on an earlier line may be refused.
    async fn send_round(&mut self) -> Result<(), CliError> {
        if !self.overwrite(Self::parents_to_prepare).await? {
            return Ok(());
        }

        let creations = self.unfinished().into_iter().flat_map(|index| self.creation(index));
        let outcomes = self.send(creations).await?;
        if self.record(outcomes) {
            self.overwrite(Self::unfinished).await?;
        }
        Ok(())
    }

    /// Returns the indexes of the tasks that change the ACL of a znode in which this round creates children. Skipping
    /// sequence numbers creates children too.
    fn parents_to_prepare(&self) -> Vec<usize> {
        let mut indexes = self.unfinished();
        let mut parents = HashSet::new();
        for task in indexes.iter().map(|index| &self.tasks[*index]) {
            if task.next_step() == Some(Step::Create) {
                parents.insert(parent(&task.path));
            }
        }
        indexes.retain(|index| {
            let task = &self.tasks[*index];
            // `parent` returns the root as an empty string.
            let gets_children = parents.contains(task.path.trim_end_matches('/')) || !task.gap.is_empty();
            gets_children && task.changes_acl()
        });
        indexes
    }

    /// Overwrites the znodes of the tasks that `select` returns, and returns whether the round can go on.
    async fn overwrite(&mut self, select: fn(&Self) -> Vec<usize>) -> Result<bool, CliError> {
        loop {
            let outcomes = self.send(self.overwrites(select(self))).await?;
            if outcomes.is_empty() {
                return Ok(true);
            }
            if !self.record(outcomes) {
                return Ok(false);
            }
        }
    }

    /// Returns the next request of each of these tasks that overwrites a znode.
    fn overwrites(&self, indexes: Vec<usize>) -> impl Iterator<Item = (Request<'_>, Tag)> {
        indexes.into_iter().filter_map(|index| {
            let task = &self.tasks[index];
            let step = task.next_step().filter(|step| *step != Step::Create)?;
            Some((task.request(step), (index, Purpose::Step(step))))
        })
    }

    /// Returns the requests that create a task's znode if it is missing, and then skip its unused sequence numbers.
    fn creation(&self, index: usize) -> impl Iterator<Item = (Request<'_>, Tag)> {
        let task = &self.tasks[index];
        let create = task
            .next_step()
            .filter(|step| *step == Step::Create)
            .map(|step| (task.request(step), (index, Purpose::Step(step))));
        let mut numbers = task.gap.clone();
        let skips = iter::from_fn(move || {
            if numbers.is_empty() {
                return None;
            }
            let request: Request<'_> = skip_request(self.client, &task.path, &mut numbers);
            Some((request, (index, Purpose::SkipTo(numbers.start))))
        });
        create.into_iter().chain(skips)
    }

    /// Sends requests until one fails, and returns the outcomes of all that it has tried to send.
    async fn send<'q>(&self, mut requests: impl Iterator<Item = (Request<'q>, Tag)>) -> Result<Outcomes, CliError> {
        let mut pipeline = Pipeline::new(self.client);
        if self.tasks.iter().any(|task| task.failures >= PIPELINED_FAILURES_MAX) {
            pipeline = pipeline.at_most(1);
        }

        let mut outcomes = Vec::new();
        let mut has_failed = false;
        while let Some((tag, outcome)) = pipeline.advance(&mut requests).await.map_err(CliError::client)? {
            let outcome = outcome.map(drop);
            match (tag.1, outcome) {
                (Purpose::Step(step), Err(failure)) if step.accepts(failure) && !has_failed => pipeline.resume(),
                (_, Err(_)) => has_failed = true,
                (Purpose::SkipTo(number), Ok(())) => {
                    self.bar.set_prefix(format!("skipped {number} sequence numbers; "));
                }
                (Purpose::Step(_), Ok(())) => {}
            }
            outcomes.push((tag, outcome));
        }
        self.bar.set_prefix("");
        Ok(outcomes)
    }

    /// Passes outcomes to their tasks, and returns whether the round can go on. Only the first failure can be final,
    /// because it may have caused the later ones.
    fn record(&mut self, outcomes: Outcomes) -> bool {
        let mut first_failure = None;
        for ((index, purpose), outcome) in outcomes {
            let task = &mut self.tasks[index];
            match (purpose, outcome) {
                (Purpose::Step(step), Ok(())) => task.on_applied(step),
                (Purpose::Step(step), Err(failure)) if step.accepts(failure) => task.end_step(),
                (Purpose::Step(step), Err(failure)) => {
                    if failure == WriteFailure::Unknown {
                        task.on_maybe_applied(step);
                    }
                    if failure == WriteFailure::Unknown || first_failure.is_none() {
                        task.failures += 1;
                    }
                    if first_failure.is_none() {
                        task.judge(step, failure);
                        first_failure = Some(purpose);
                    }
                }
                (Purpose::SkipTo(number), Ok(())) => {
                    task.gap.start = number;
                    task.failures = 0;
                }
                (Purpose::SkipTo(_), Err(failure)) => {
                    if first_failure.is_none() {
                        task.failures += 1;
                    }
                    let is_final = matches!(failure, WriteFailure::Refused { .. }) || task.failures >= ATTEMPTS_MAX;
                    let follows_failed_step = matches!(first_failure.get_or_insert(purpose), Purpose::Step(_));
                    // Giving up is no error, because the copy checks all counters at its end.
                    if is_final && !follows_failed_step {
                        task.gap.end = 0;
                    }
                }
            }
        }
        first_failure.is_none()
    }

    /// Restores the ACLs of the znodes that failed while they were hidden, and adds the outcome to `error`. It does so
    /// only where the old data is known to be in place, because the old ACL would expose the new data.
    async fn reveal_old_data(&self, error: CliError) -> CliError {
        let is_hidden = |task: &Task<'_>| task.before_hiding.is_some() && task.progress != Progress::Written;
        let indexes: Vec<usize> = (0..self.tasks.len())
            .filter(|index| is_hidden(&self.tasks[*index]))
            .collect();
        if indexes.is_empty() {
            return error;
        }

        let mut requests = Vec::new();
        for (index, found) in indexes.iter().zip(self.read(&indexes).await) {
            let task = &self.tasks[*index];
            if let (Some(before), Ok(Some(now))) = (&task.before_hiding, found)
                && now.stat.mzxid == before.stat.mzxid
            {
                requests.push(set_acl(&task.path, before.acl.clone(), now.stat.aversion));
            }
        }
        let outcomes = self.client.write_each(&requests, Request::clone).await;
        match indexes.len() - outcomes.iter().flatten().count() {
            0 => error,
            count => error.followed_by(&format!(
                "{count} znodes may be unreadable until the command is repeated"
            )),
        }
    }
}
