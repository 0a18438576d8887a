//! The sequence counter of a znode, from which the names of its sequential children get their numbers.
//!
//! The counter is the number of children ever created. A copy that was made znode by znode therefore has a counter
//! that is behind the numbers of its children, and its next names would be out of order or already in use.

use std::collections::VecDeque;
use std::ops::Range;

use client::internal::{Attempts, Pipeline, WriteFailure, delete};
use client::{Client, ClientError, CreateMode};
use proto::record::{MultiOp, MultiRequest, NO_WATCH, Request, Stat};
use tree::code::Code;

use crate::ephemerals::{DIGITS, sequence_number};

/// The largest distance by which [`advance`] moves a counter. It is limited because each step costs the server a create
/// and a delete.
pub const GAP_MAX: i64 = 10_000_000;
/// The size of one transaction, far below the default `jute.maxbuffer`.
const BATCH_BYTES: usize = 64 << 10;
/// The encoded size of a create and a delete, without their paths.
const STEP_BYTES: usize = 100;
/// The name of the child that a step creates and deletes, without its number.
const SKIPPED: &str = "/skipped-";

/// Returns the number that the next sequential child gets, which is the number of children ever created. `cversion` is
/// creates plus deletes, and `num_children` is creates minus deletes, so their sum is twice the creates.
pub fn next_number(parent: &Stat) -> i64 {
    let twice_creates = parent.cversion.wrapping_add(parent.num_children);
    i64::from(twice_creates.cast_unsigned() / 2)
}

/// Advances the counter of `parent` to the number after that of its last child, if it is behind.
pub(crate) async fn catch_up(client: &Client, parent: &str) -> Result<(), ClientError> {
    let names = client.children(parent, NO_WATCH).await?.unwrap_or_default();
    let Some(last) = names.iter().filter_map(|name| sequence_number(name)).max() else {
        return Ok(());
    };
    if advance(client, parent, last + 1).await? {
        return Ok(());
    }
    let problem = format!(
        "its sequence counter is more than {GAP_MAX} behind its child numbered {last}, probably because it is a copy; \
         read the remaining data, and use a new path"
    );
    Err(ClientError::invalid_data(parent, problem))
}

/// Advances the counter of `parent` to `wanted`, if it is behind. Returns false, and stops, if the counter is more than
/// [`GAP_MAX`] behind.
///
/// No request sets the counter. So each step creates a sequential child, and deletes it by its expected name in the
/// same transaction. No client ever lists that child, and the transaction fails if another client has advanced the
/// counter first.
///
/// # Errors
/// If `parent` does not exist, the server rejects a request, or every attempt loses its connection.
pub async fn advance(client: &Client, parent: &str, wanted: i64) -> Result<bool, ClientError> {
    let mut results = advance_all(client, vec![(parent.to_owned(), wanted)]).await?;
    match results.pop().expect("each parent has a result") {
        Advance::Done => Ok(true),
        Advance::TooFar => Ok(false),
        Advance::Failed(error) => Err(error),
    }
}

/// What has become of a counter.
#[doc(hidden)]
#[derive(Debug)]
pub enum Advance {
    /// It has at least the wanted number.
    Done,
    /// It is more than [`GAP_MAX`] behind.
    TooFar,
    /// Its znode is missing, or the server has rejected a request.
    Failed(ClientError),
}

/// Like [`advance`], for several parents at once. Returns the result for each.
///
/// # Errors
/// If no server responds, or every attempt loses its connection.
#[doc(hidden)]
pub async fn advance_all(client: &Client, parents: Vec<(String, i64)>) -> Result<Vec<Advance>, ClientError> {
    let mut counters: Vec<Counter> = parents.into_iter().map(Counter::new).collect();
    let mut attempts = Attempts::default();
    loop {
        let gaps = read_gaps(client, &mut counters).await?;
        if gaps.is_empty() {
            return Ok(counters.into_iter().filter_map(|counter| counter.result).collect());
        }
        attempts.check_limit()?;
        skip_gaps(client, &mut counters, gaps, &mut attempts).await?;
    }
}

/// Takes as many numbers from the start of `numbers` as one transaction can skip, and returns that transaction. It fails
/// unless the counter of `parent` is at the first of them.
#[doc(hidden)]
pub fn skip_request(client: &Client, parent: &str, numbers: &mut Range<i64>) -> Request<'static> {
    let steps_max = BATCH_BYTES.div_ceil(step_bytes(parent));
    let ops = numbers
        .take(steps_max)
        .flat_map(|number| skip_step(client, parent, number));
    Request::Multi(MultiRequest { ops: ops.collect() })
}

/// Returns the operations that skip `number`. They fail unless the counter of `parent` is at that number.
#[doc(hidden)]
pub fn skip_step(client: &Client, parent: &str, number: i64) -> [MultiOp<'static>; 2] {
    let prefix = format!("{}{SKIPPED}", parent.trim_end_matches('/'));
    let create = client.create_op(prefix.as_str(), &[], CreateMode::PersistentSequential);
    [create, delete(format!("{prefix}{number:0DIGITS$}"))]
}

/// Returns the encoded size of the operations of [`skip_step`].
#[doc(hidden)]
pub fn step_bytes(parent: &str) -> usize {
    STEP_BYTES + 2 * (parent.len() + SKIPPED.len())
}

/// A counter that is being advanced.
struct Counter {
    parent: String,
    wanted: i64,
    /// The first number and the error code of the first transaction that was rejected since the counter was read.
    refused: Option<(i64, i32)>,
    /// `None` while the counter may be behind.
    result: Option<Advance>,
}

/// The index of a counter, and numbers that it must skip.
type Gap = (usize, Range<i64>);

impl Counter {
    fn new((parent, wanted): (String, i64)) -> Counter {
        Counter {
            parent,
            wanted,
            refused: None,
            result: None,
        }
    }

    /// Returns the result for a counter that is at `next`, or `None` if it must be advanced.
    fn conclude(&mut self, next: i64) -> Option<Advance> {
        let refused = self.refused.take();
        if next >= self.wanted {
            return Some(Advance::Done);
        }
        if self.wanted - next > GAP_MAX {
            return Some(Advance::TooFar);
        }
        // A rejection is expected if another client has advanced the counter first. If the counter is still where it
        // was, the rejection had another cause, and a retry would fail again.
        let (_, code) = refused.filter(|(refused_at, _)| *refused_at == next)?;
        Some(Advance::Failed(ClientError::refused(code, &self.parent)))
    }
}

/// Reads the counters that have no result yet, and returns the gaps of those that must be advanced.
async fn read_gaps(client: &Client, counters: &mut [Counter]) -> Result<VecDeque<Gap>, ClientError> {
    let mut indexes = Vec::new();
    let mut parents = Vec::new();
    for (index, counter) in counters.iter().enumerate() {
        if counter.result.is_none() {
            indexes.push(index);
            parents.push(counter.parent.clone());
        }
    }
    if let Some(first) = parents.first() {
        client.sync(first).await?;
    }
    let stats = client.stats_and_kinds(&parents).await;

    let mut gaps = VecDeque::new();
    for (index, found) in indexes.into_iter().zip(stats) {
        let counter = &mut counters[index];
        match found {
            Ok(Some(found)) => {
                let next = next_number(&found.stat);
                counter.result = counter.conclude(next);
                if counter.result.is_none() {
                    gaps.push_back((index, next..counter.wanted));
                }
            }
            Ok(None) => counter.result = Some(Advance::Failed(ClientError::refused(Code::NoNode, &counter.parent))),
            Err(error) => counter.result = Some(Advance::Failed(error)),
        }
    }
    Ok(gaps)
}

/// Skips the numbers of `gaps`, until a transaction fails.
async fn skip_gaps(
    client: &Client,
    counters: &mut [Counter],
    mut gaps: VecDeque<Gap>,
    attempts: &mut Attempts,
) -> Result<(), ClientError> {
    let mut pipeline: Pipeline<Gap> = Pipeline::new(client);
    let mut is_connection_lost = false;
    loop {
        while pipeline.has_room()
            && let Some((index, mut numbers)) = gaps.pop_front()
        {
            let first = numbers.start;
            let request = skip_request(client, &counters[index].parent, &mut numbers);
            pipeline.send(&request, (index, first..numbers.start)).await?;
            if !numbers.is_empty() {
                gaps.push_front((index, numbers));
            }
        }

        let Some(((index, numbers), outcome)) = pipeline.next().await else {
            break;
        };
        let counter = &mut counters[index];
        match outcome {
            Ok(_) => {
                *attempts = Attempts::default();
                if numbers.end == counter.wanted {
                    counter.result = Some(Advance::Done);
                }
            }
            Err(WriteFailure::Refused { code, .. }) => {
                counter.refused.get_or_insert((numbers.start, code));
            }
            Err(WriteFailure::Unknown | WriteFailure::NotSent) => is_connection_lost = true,
        }
    }

    if is_connection_lost {
        attempts.count_and_wait(client).await?;
    }
    Ok(())
}
