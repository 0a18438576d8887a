//! Reads the messages that a reader is behind, many in one round trip.
//!
//! A reader knows neither how many there are nor their sizes. So it starts with a few, and asks for more each time.
//!
//! Invariant: a result is what reading one message after another would return. All reads use one connection, and the
//! last one checks that the reader's previous message is still the same. Anything unusual ends the result early, and is
//! left to the next single read: a missing message, a rejected request, a lost connection, or a replaced topic.

use client::internal::{Pipeline, WriteFailure, Written, decoded};
use client::{Client, ClientError, Code, Znode};
use proto::record::{ExistsRequest, ExistsResponse, GetDataRequest, NO_WATCH, Request};

use super::bookmark::SeenMessage;
use super::offsets::message_path;
use crate::reads::decode_znode;

/// The most messages of one read. Together with the check, they fill the window of a [`Pipeline`].
const COUNT_MAX: usize = 199;
/// The data that one read aims for. It gets more only if its messages are larger than those of the previous read.
const BYTES_TARGET: usize = 4 << 20;
/// By how much one read may exceed the number of messages of the previous one.
const GROWTH_FACTOR: usize = 4;

/// Returns how many messages to request after a read has found `count`, of which the longest has `len_max` bytes.
pub(super) fn next_count(count: usize, len_max: usize) -> usize {
    let fitting = BYTES_TARGET / len_max.max(1);
    (count * GROWTH_FACTOR).min(fitting).clamp(1, COUNT_MAX)
}

/// Returns up to `count` consecutive messages below `parent`, from `offset` on. `seen` is the reader's previous message.
pub(super) async fn read(
    client: &Client,
    parent: &str,
    offset: i64,
    count: usize,
    seen: SeenMessage,
) -> Result<Vec<Znode>, ClientError> {
    let mut pipeline = Pipeline::new(client);
    let mut requests = Vec::new();
    for offset in (offset..=i64::MAX).take(count) {
        let path = message_path(parent, offset).into();
        requests.push(Request::GetData(GetDataRequest { path, watch: NO_WATCH }));
    }
    let path = message_path(parent, seen.offset).into();
    requests.push(Request::Exists(ExistsRequest { path, watch: NO_WATCH }));

    for request in &requests {
        if !pipeline.has_room() {
            return Ok(Vec::new());
        }
        pipeline.send(request, ()).await?;
    }
    let mut outcomes = Vec::new();
    while let Some(((), outcome)) = pipeline.next().await {
        outcomes.push(outcome);
    }

    let check = outcomes.pop().expect("the check was sent");
    if !is_unchanged(seen, check, parent)? {
        return Ok(Vec::new());
    }
    let found = outcomes.into_iter().map_while(Result::ok);
    found.map(|found| decode_znode(&found.reply.record, parent)).collect()
}

/// Returns whether `check` proves that no other message has the offset of `seen`.
fn is_unchanged(seen: SeenMessage, check: Result<Written, WriteFailure>, parent: &str) -> Result<bool, ClientError> {
    match check {
        Ok(found) => {
            let response: ExistsResponse = decoded(&found.reply.record, parent)?;
            Ok(seen.matches(&response.stat))
        }
        Err(failure) => Ok(failure.is(Code::NoNode)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_grow_within_their_bounds() {
        assert_eq!(next_count(1, 0), 4);
        assert_eq!(next_count(64, 100), COUNT_MAX);
        assert_eq!(next_count(64, 1 << 20), 4);
        assert_eq!(next_count(1, 64 << 20), 1);
    }
}
