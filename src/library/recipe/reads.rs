//! The requests and replies with which a subtree is read, one level at a time.

use client::internal::decoded;
use client::{ClientError, Znode};
use proto::record::{GetChildrenRequest, GetChildrenResponse, GetDataRequest, GetDataResponse, Request};

/// The values of a read's `watch` argument: whether it sets a one-time watch.
pub(crate) const SET_WATCH: bool = true;
pub(crate) const NO_WATCH: bool = false;

/// Returns a `getData` request for each path.
pub(crate) fn data_requests(paths: &[String], watch: bool) -> Vec<Request<'_>> {
    let requests = paths.iter().map(|path| GetDataRequest {
        path: path.into(),
        watch,
    });
    requests.map(Request::GetData).collect()
}

/// Returns a `getChildren` request for each path.
pub(crate) fn children_requests(paths: &[String], watch: bool) -> Vec<Request<'_>> {
    let requests = paths.iter().map(|path| GetChildrenRequest {
        path: path.into(),
        watch,
    });
    requests.map(Request::GetChildren).collect()
}

/// Decodes the reply to a `getData` request for `path`.
pub(crate) fn decode_znode(record: &[u8], path: &str) -> Result<Znode, ClientError> {
    let GetDataResponse { data, stat } = decoded(record, path)?;
    let data = data.unwrap_or_default().to_vec();
    Ok(Znode { data, stat })
}

/// Decodes the reply to a `getChildren` request for `path`, which is `parent` relative to the subtree's root. Returns
/// the children's paths, relative to that root too.
pub(crate) fn decode_children(record: &[u8], path: &str, parent: &str) -> Result<Vec<String>, ClientError> {
    let response: GetChildrenResponse<'_> = decoded(record, path)?;
    let separator = if parent.is_empty() { "" } else { "/" };
    let names = response.children.iter();
    Ok(names.map(|name| format!("{parent}{separator}{name}")).collect())
}
