//! Reads whether znodes are containers or have a TTL, which a stat hides.
//!
//! That is an extension of Ringkeeper, and other servers return only the stat.

use proto::jute::decode;
use proto::record::{ExistsRequest, ExistsResponse, KIND_MARKER, KindResponse, NO_WATCH, Request, Stat};
use tree::owner::Owner;

use crate::core::Reply;
use crate::error::ClientError;
use crate::handle::Client;
use crate::pages::decode_start;

/// A znode's stat, and what the server has reported of its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatAndKind {
    /// The stat.
    pub stat: Stat,
    /// The kind, or `None` if the server hides it.
    pub kind: Option<KindResponse>,
}

impl StatAndKind {
    /// Decodes the reply to an `exists` request about `path`.
    pub(crate) fn decode(record: &[u8], path: &str) -> Result<StatAndKind, ClientError> {
        let (response, trailer) = decode_start::<ExistsResponse>(record, path)?;
        Ok(StatAndKind {
            stat: response.stat,
            kind: decode(trailer).ok(),
        })
    }
}

/// Returns a znode's kind, or `None` if the server hides it.
pub fn reported_kind(found: &StatAndKind) -> Option<Owner> {
    let session = found.stat.ephemeral_owner;
    match &found.kind {
        _ if session != 0 => Some(Owner::Session(session)),
        None => None,
        Some(kind) if kind.is_container => Some(Owner::Container),
        Some(kind) if kind.ttl_ms != 0 => Some(Owner::Ttl(kind.ttl_ms)),
        Some(_) => Some(Owner::None),
    }
}

#[doc(hidden)]
impl Client {
    /// Reads the stat and the kind of each znode. A result is `None` if its znode does not exist.
    ///
    /// # Errors
    /// A result is an error if the server rejects that request.
    pub async fn stats_and_kinds(&self, paths: &[String]) -> Vec<Result<Option<StatAndKind>, ClientError>> {
        let requests = paths.iter().map(|path| {
            Request::Exists(ExistsRequest {
                path: path.into(),
                watch: NO_WATCH,
            })
        });
        let requests: Vec<Request<'_>> = requests.collect();

        let replies = self.read_all_with(&requests, &KIND_MARKER, paths).await;
        let replies = replies.into_iter().zip(paths);
        replies.map(|(reply, path)| stat_and_kind(reply?, path)).collect()
    }
}

/// Decodes the reply about `path`. There is no reply if the znode does not exist.
fn stat_and_kind(reply: Option<Reply>, path: &str) -> Result<Option<StatAndKind>, ClientError> {
    reply.map(|reply| StatAndKind::decode(&reply.record, path)).transpose()
}
