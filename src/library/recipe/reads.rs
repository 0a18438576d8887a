//! The requests and replies with which several znodes are read at once.

use client::internal::decoded;
use client::{ClientError, Znode};
use proto::record::{GetDataRequest, GetDataResponse, Request};

/// Returns a `getData` request for each path.
pub(crate) fn data_requests(paths: &[String], watch: bool) -> Vec<Request<'_>> {
    let requests = paths.iter().map(|path| GetDataRequest {
        path: path.into(),
        watch,
    });
    requests.map(Request::GetData).collect()
}

/// Decodes the reply to a `getData` request for `path`.
pub(crate) fn decode_znode(record: &[u8], path: &str) -> Result<Znode, ClientError> {
    let GetDataResponse { data, stat } = decoded(record, path)?;
    let data = data.unwrap_or_default().to_vec();
    Ok(Znode { data, stat })
}
