//! The web page's tree browser, which reads one node per request.
//!
//! The JSON request is authenticated and sent to a frontend, and the node is returned as JSON. 64-bit numbers are
//! sent as strings, because JavaScript numbers have only 53 bits.
//!
//! Invariant: ACLs are checked against the caller's identities and the user entered in the form, but never against an
//! IP address.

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
}

/// Returns the requested node, or an error message, as JSON.
pub(super) async fn get(admin: &AdminState, caller: &Caller, request: NodeRequest) -> Value {
    let NodeRequest {
        path,
        after,
        part,
        user,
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
    match timeout(QUERY_TIMEOUT, admin.node_queries.request(query)).await {
        Ok(Some(Ok(view))) => node_json(&view),
        Ok(Some(Err(code))) => json!({ "problem": error_message(code) }),
        Ok(None) | Err(_) => json!({ "problem": "The server is not responding." }),
    }
}

fn error_message(code: Code) -> String {
    match code {
        Code::NoNode => "The node does not exist.".to_owned(),
        Code::NoAuth => "The ACL does not allow this user to read the node.".to_owned(),
        Code::BadArguments => "The path is invalid.".to_owned(),
        code => format!("The server rejected the request: {code:?}."),
    }
}

fn node_json(view: &NodeView) -> Value {
    json!({
        "stat": stat_json(&view.stat),
        "data": view.data.as_deref().map(data),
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
    json!({ "name": child.name, "stat": child.stat.as_ref().map(stat_json), "data": child.data.as_deref().map(data) })
}

fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": format!("{:#x}", stat.czxid),
        "mzxid": format!("{:#x}", stat.mzxid),
        "pzxid": format!("{:#x}", stat.pzxid),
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

/// Formats data as text if it is printable UTF-8, dropping a truncated last character. Otherwise formats the first
/// bytes as hex.
pub(super) fn data(bytes: &[u8]) -> Value {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => Some(text),
        Err(error) if error.error_len().is_none() => std::str::from_utf8(&bytes[..error.valid_up_to()]).ok(),
        Err(_) => None,
    };
    let is_readable = |text: &&str| !text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t'));
    match text.filter(is_readable) {
        Some(text) => json!({ "text": text, "length": text.len() }),
        None => {
            let bytes = &bytes[..bytes.len().min(BINARY_LEN_MAX)];
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            json!({ "hex": hex, "length": bytes.len() })
        }
    }
}

fn acl_json(acl: &Acl) -> Value {
    json!({ "perms": letters(acl.perms), "scheme": acl.scheme, "id": acl.id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_text_if_it_can_be_read() {
        assert_eq!(
            data("<b>ä</b>\n".as_bytes()),
            json!({ "text": "<b>ä</b>\n", "length": 10 })
        );
        assert_eq!(
            data(&"ä".as_bytes()[..1]),
            json!({ "text": "", "length": 0 }),
            "the last character is truncated"
        );
        assert_eq!(data(b"\x00\xffa"), json!({ "hex": "00ff61", "length": 3 }));
        assert_eq!(data(b"a\x1b[2J"), json!({ "hex": "611b5b324a", "length": 5 }));
    }
}
