//! `queue push --lines` from a regular file, which adds all lines in one transaction.
//!
//! A file that is too large for one request is left to be sent in batches, like a pipe.
//!
//! Invariant: no line is added if any line is unreadable or too large, or if the queue has no room for all of them.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};

use client::{Client, ClientError, CreateMode, REQUEST_TOO_LARGE};
use futures_lite::future;
use output::errln;
use proto::record::NO_WATCH;
use recipe::queue::{ITEMS_MAX, Queue};

use super::BATCH_LEN_MAX;
use crate::error::CommandError;
use crate::job::owner;
use crate::options::client::ClientArguments;
use crate::znodes::input::{Input, read_error};
use crate::znodes::line_stream::{Batch, Batches, INPUT_LEN_MAX};

/// The bytes that an item with the default ACL adds to a request, without its data and the queue's path.
const ITEM_OVERHEAD: usize = 67;

/// What remains to be done with the input.
pub(super) enum Outcome {
    /// All lines are in the queue.
    Pushed,
    /// Nothing was added, and the input is at its original position.
    MustStream,
}

/// Pushes the input if it consists of the lines of a regular file.
pub(super) fn push(
    arguments: &ClientArguments,
    input: &Input,
    path: &str,
    priority: u16,
) -> Result<Outcome, CommandError> {
    let Some(mut file) = input.regular_file_of_lines() else {
        return Ok(Outcome::MustStream);
    };
    let failed = |error| read_error(input.path(), &error);
    let start = file.stream_position().map_err(failed)?;
    let lines = Lines::read(&file, path).map_err(failed)?;
    let client = arguments.client();
    let pushed = future::or(
        lines.push(&client, path, priority),
        arguments.fail_if_unreachable(&client),
    );
    let outcome = arguments.drive(&client, pushed)?;
    if matches!(outcome, Outcome::MustStream) {
        errln!("warning: the file is too large for one transaction, so its lines are sent in parts");
        file.seek(SeekFrom::Start(start)).map_err(failed)?;
    }
    Ok(outcome)
}

/// What one pass over the file has found.
struct Lines {
    count: usize,
    /// Every line, unless together they exceed [`INPUT_LEN_MAX`].
    all: Option<Batch>,
    /// The batch that would make the largest request if the file is sent in batches.
    largest: Batch,
}

impl Lines {
    fn read(file: &File, path: &str) -> io::Result<Lines> {
        let request_len = |batch: &Batch| {
            batch
                .iter()
                .map(|line| line.len() + path.len() + ITEM_OVERHEAD)
                .sum::<usize>()
        };

        let mut lines = Lines {
            count: 0,
            all: Some(Vec::new()),
            largest: Vec::new(),
        };
        let mut total_len = 0;
        for batch in Batches::new(file, BATCH_LEN_MAX) {
            let batch = batch?;
            lines.count += batch.len();
            if lines.count > ITEMS_MAX as usize {
                return Err(io::Error::other(format!(
                    "a queue holds at most {ITEMS_MAX} lines; split the file"
                )));
            }
            if request_len(&batch) > request_len(&lines.largest) {
                lines.largest.clone_from(&batch);
            }
            total_len += request_len(&batch);
            match &mut lines.all {
                Some(all) if total_len <= INPUT_LEN_MAX => all.extend(batch),
                _ => lines.all = None,
            }
        }
        Ok(lines)
    }

    /// Pushes all lines in one transaction. If they do not fit, checks that they can be sent in batches.
    async fn push(&self, client: &Client, path: &str, priority: u16) -> Result<Outcome, CommandError> {
        if let Some(all) = &self.all {
            let items: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
            match Queue::new(client, path, &owner()).push(&items, priority).await {
                Ok(()) => return Ok(Outcome::Pushed),
                // The single request was too large. Fall back to batches, unless the whole file is only one batch,
                // which would be just as large.
                Err(error) if error.code() == REQUEST_TOO_LARGE && self.largest.len() < self.count => {}
                Err(error) => return Err(error.into()),
            }
        }

        let entries = client.exists(&format!("{path}/entries"), NO_WATCH).await?;
        let waiting = entries.unwrap_or_default().num_children;
        let room = ITEMS_MAX.saturating_sub(waiting).max(0) as usize;
        if self.count > room {
            return Err(
                format!("{path}: the queue is full: it has {waiting} items, and the limit is {ITEMS_MAX}").into(),
            );
        }
        check_size(client, path, &self.largest).await?;
        Ok(Outcome::MustStream)
    }
}

/// Checks that a request with this batch does not exceed the server's size limit, without adding anything to the queue.
/// A client cannot query that limit, so this sends a transaction of the same size that is certain to fail.
async fn check_size(client: &Client, path: &str, batch: &Batch) -> Result<(), ClientError> {
    let entry = format!("{path}/entries/entry-000-");
    // A znode cannot have both versions, so the transaction always fails and changes nothing.
    let mut transaction = client.transaction().check(path, Some(0)).check(path, Some(1));
    // Two empty items take the room of the operations that create and delete the marker of a real push.
    let markers: [&[u8]; 2] = [&[], &[]];
    for item in batch.iter().map(Vec::as_slice).chain(markers) {
        transaction = transaction.create(&entry, item, CreateMode::PersistentSequential);
    }
    match transaction.commit().await {
        // A server closes the connection on a request that is too large.
        Err(ClientError::ConnectionLoss) => Err(ClientError::refused(REQUEST_TOO_LARGE, path)),
        Ok(_) | Err(ClientError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
