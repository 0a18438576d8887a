//! Finds a znode among many by its metadata.

use client::internal::decoded;
use client::{Client, ClientError};
use proto::record::{ExistsRequest, ExistsResponse, NO_WATCH, Request, Stat};

/// The number of znodes that are read together, which is what the client sends in one round trip.
const CHUNK_LEN: usize = 200;

/// Returns the index of the first of `paths` that exists and is wanted. That is usually the first path, so it is read
/// alone. The other reads are pipelined.
pub(crate) async fn position(
    client: &Client,
    paths: &[String],
    is_wanted: impl Fn(&Stat) -> bool,
) -> Result<Option<usize>, ClientError> {
    let (first, others) = paths.split_at(paths.len().min(1));
    let mut index = 0;
    for chunk in [first].into_iter().chain(others.chunks(CHUNK_LEN)) {
        let replies = client.read_all(&exists_requests(chunk), chunk).await;
        for (path, reply) in chunk.iter().zip(replies) {
            if let Some(reply) = reply?
                && is_wanted(&decoded::<ExistsResponse>(&reply.record, path)?.stat)
            {
                return Ok(Some(index));
            }
            index += 1;
        }
    }
    Ok(None)
}

fn exists_requests(paths: &[String]) -> Vec<Request<'_>> {
    let requests = paths.iter().map(|path| ExistsRequest {
        path: path.into(),
        watch: NO_WATCH,
    });
    requests.map(Request::Exists).collect()
}
