//! The web page's tree browser, which reads one node per request.
//!
//! The JSON request is authenticated and sent to a frontend, and the node is returned as JSON. 64-bit numbers are
//! sent as strings, because JavaScript numbers have only 53 bits.
//!
//! Invariant: ACLs are checked against the caller's identities and the user entered in the form, but never against an
//! IP address.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use security::auth::{AuthOutcome, authenticate};
use serde::Deserialize;
use serde_json::{Value, json};
use shared::channels::{ChildPreview, NodeQuery, NodeView};
use tokio::time::timeout;
use tree::acl::{Acl, letters};
use tree::code::Code;
use tree::stat::Stat;

use crate::caller::Caller;
use crate::{AdminState, QUERY_TIMEOUT};

/// Maximum number of bytes displayed for text.
const TEXT_LEN_MAX: usize = 64 * 1024;
/// Maximum number of bytes displayed for binary data.
const BINARY_LEN_MAX: usize = 1024;

/// The page's request for a node.
#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeRequest {
    path: Box<str>,
    /// List only children that sort after this name.
    #[serde(default)]
    after: Box<str>,
    /// List only children whose name contains this string.
    #[serde(default)]
    part: Box<str>,
    /// `user:password`, or empty for an anonymous request.
    #[serde(default)]
    user: Box<str>,
    /// Return only the node's data, but all of it.
    #[serde(default)]
    download: bool,
}

/// Why a node cannot be read. The page displays the text.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("The node does not exist.")]
    NoNode,
    #[error("The ACL does not allow this user to read the node.")]
    NoAuth,
    #[error("The path is invalid.")]
    InvalidPath,
    #[error(
        "This server has no leader, so its tree may be out of date. Use another member's page, or try again later."
    )]
    NoLeader,
    #[error("The server rejected the request: {0:?}.")]
    Rejected(Code),
    #[error("The server is not responding.")]
    NotResponding,
}

impl ReadError {
    /// Returns whether the page should repeat the request by itself.
    fn is_temporary(&self) -> bool {
        matches!(self, ReadError::NoLeader | ReadError::NotResponding)
    }
}

impl From<Code> for ReadError {
    fn from(code: Code) -> ReadError {
        match code {
            Code::NoNode => ReadError::NoNode,
            Code::NoAuth => ReadError::NoAuth,
            Code::BadArguments => ReadError::InvalidPath,
            Code::NotReadOnly => ReadError::NoLeader,
            code => ReadError::Rejected(code),
        }
    }
}

/// Returns the requested node, or an error message, as JSON.
pub(super) async fn get(admin: &AdminState, caller: &Caller, request: NodeRequest) -> Value {
    let NodeRequest {
        path,
        after,
        part,
        user,
        download,
    } = request;
    let latest = admin.reloads.latest();
    let auth = &latest.as_deref().unwrap_or(&admin.config).local.auth;
    let mut identities = match &*user {
        "" => Vec::new(),
        user => match authenticate(auth, "digest", Some(user.as_bytes())) {
            AuthOutcome::Added(identities) => identities,
            AuthOutcome::Failed | AuthOutcome::Dropped | AuthOutcome::Cleared => {
                return json!({ "problem": "Password authentication is disabled on this server." });
            }
        },
    };
    let caller_identities = caller.identities.iter().filter(|identity| &*identity.scheme != "ip");
    identities.extend(caller_identities.cloned());

    let query = NodeQuery {
        path,
        identities,
        after,
        part,
    };
    match read(admin, query).await {
        Ok(view) if download => json!({ "base64": STANDARD.encode(view.data.unwrap_or_default()) }),
        Ok(view) => node_json(&view),
        Err(error) => json!({ "problem": error.to_string(), "is_temporary": error.is_temporary() }),
    }
}

/// Reads a node from a frontend.
pub(super) async fn read(admin: &AdminState, query: NodeQuery) -> Result<NodeView, ReadError> {
    match timeout(QUERY_TIMEOUT, admin.node_queries.request(query)).await {
        Ok(Some(result)) => Ok(result?),
        Ok(None) | Err(_) => Err(ReadError::NotResponding),
    }
}

fn node_json(view: &NodeView) -> Value {
    json!({
        "stat": stat_json(&view.stat),
        "data": view.data.as_deref().map(|bytes| data(bytes, bytes.len())),
        "is_read_only": view.is_read_only,
        "acl": view.acl.iter().map(acl_json).collect::<Vec<_>>(),
        "children": view.children.iter().map(child_json).collect::<Vec<_>>(),
        "has_more": view.has_more,
        "previews": view.previews.iter().map(preview_json).collect::<Vec<_>>(),
    })
}

fn child_json((name, stat): &(Box<str>, Option<Stat>)) -> Value {
    json!({ "name": name, "stat": stat.as_ref().map(stat_json) })
}

fn preview_json(child: &ChildPreview) -> Value {
    let stat = child.stat.as_ref();
    let stored_len = stat.map_or(0, |stat| stat.data_length as usize);
    let data = child.data.as_deref().map(|start| data(start, stored_len));
    json!({ "name": child.name, "stat": stat.map(stat_json), "data": data })
}

fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": zxid_text(stat.czxid),
        "mzxid": zxid_text(stat.mzxid),
        "pzxid": zxid_text(stat.pzxid),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "owner": (stat.ephemeral_owner != 0).then(|| format!("{:#x}", stat.ephemeral_owner)),
        "length": stat.data_length,
        "children": stat.num_children,
    })
}

/// Formats a zxid for the page.
pub(super) fn zxid_text(zxid: i64) -> String {
    format!("{zxid:#x}")
}

/// Formats the `start` of data that has `stored_len` bytes: as text if it is printable UTF-8, and otherwise as hex.
pub(super) fn data(start: &[u8], stored_len: usize) -> Value {
    let bytes = &start[..start.len().min(TEXT_LEN_MAX)];
    let is_cut = bytes.len() < stored_len;
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => Some(text),
        // The cut may have split a character.
        Err(error) if is_cut && error.error_len().is_none() => std::str::from_utf8(&bytes[..error.valid_up_to()]).ok(),
        Err(_) => None,
    };
    let is_readable = |text: &&str| !text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t'));
    match text.filter(is_readable) {
        Some(text) => json!({ "text": text, "length": text.len() }),
        None => {
            let bytes = &bytes[..bytes.len().min(BINARY_LEN_MAX)];
            json!({ "hex": hex::encode(bytes), "length": bytes.len() })
        }
    }
}

fn acl_json(acl: &Acl) -> Value {
    json!({ "perms": letters(acl.perms), "scheme": acl.scheme, "id": acl.id })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(bytes: &[u8]) -> Value {
        data(bytes, bytes.len())
    }

    #[test]
    fn data_is_text_if_it_can_be_read() {
        assert_eq!(
            whole("<b>ä</b>\n".as_bytes()),
            json!({ "text": "<b>ä</b>\n", "length": 10 })
        );
        assert_eq!(whole(b"\x00\xffa"), json!({ "hex": "00ff61", "length": 3 }));
        assert_eq!(whole(b"a\x1b[2J"), json!({ "hex": "611b5b324a", "length": 5 }));
    }

    #[test]
    fn an_incomplete_character_is_dropped_only_at_a_cut() {
        assert_eq!(whole(b"a\xc3"), json!({ "hex": "61c3", "length": 2 }));
        assert_eq!(data(b"a\xc3", 3), json!({ "text": "a", "length": 1 }));

        let long = "€".repeat(TEXT_LEN_MAX);
        assert_eq!(whole(long.as_bytes())["length"], TEXT_LEN_MAX - 1);
    }
}
