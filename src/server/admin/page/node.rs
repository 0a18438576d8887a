//! The tree, a node at a time.
//!
//! Flow       a question as JSON -> its identity -> the desk -> the node as JSON.
//! Invariant  ACLs apply, to the caller's identities and the user in the form, but not to an address. Numbers of 64 bits are
//!            texts, as a browser's numbers have 53.

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;
use tree::acl::{Acl, letters};
use tree::code::Code;
use tree::stat::Stat;

use crate::admin::caller::Caller;
use crate::admin::{Office, PATIENCE};
use crate::serve::auth::{Verdict, authenticate};
use crate::serve::inspect::browse::{Shown, Wish};

/// Bytes that are shown of data that is no text.
const BINARY_LEN_MAX: usize = 1024;

/// What the page asks.
#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    path: Box<str>,
    /// Only children behind this name.
    #[serde(default)]
    after: Box<str>,
    /// Only children with this in their name.
    #[serde(default)]
    part: Box<str>,
    /// `user:password`; empty for nobody.
    #[serde(default)]
    user: Box<str>,
}

/// A node, or why it is not shown.
pub(super) async fn look(office: &Office, caller: &Caller, question: Question) -> Value {
    let Question { path, after, part, user } = question;
    let latest = office.reloads.latest();
    let auth = &latest.as_deref().unwrap_or(&office.config).local.auth;
    let mut who = match &*user {
        "" => Vec::new(),
        user => match authenticate(auth, "digest", Some(user.as_bytes())) {
            Verdict::Added(identities) => identities,
            Verdict::Failed | Verdict::Dropped | Verdict::Forgotten => {
                return json!({ "problem": "This server knows no users by password." });
            }
        },
    };
    who.extend(caller.identities.iter().filter(|identity| &*identity.scheme != "ip").cloned());
    match timeout(PATIENCE, office.views.ask(Wish { path, who, after, part })).await {
        Ok(Some(Ok(shown))) => node(&shown),
        Ok(Some(Err(code))) => json!({ "problem": problem(code) }),
        Ok(None) | Err(_) => json!({ "problem": "The server does not answer." }),
    }
}

fn problem(code: Code) -> String {
    match code {
        Code::NoNode => "There is no such node.".to_owned(),
        Code::NoAuth => "Its ACL does not let this user read it.".to_owned(),
        Code::BadArguments => "That is no path.".to_owned(),
        code => format!("The server refuses: {code:?}."),
    }
}

fn node(shown: &Shown) -> Value {
    let child = |(name, stat): &(Box<str>, Option<Stat>)| json!({ "name": name, "stat": stat.as_ref().map(figures) });
    json!({
        "stat": figures(&shown.stat),
        "data": shown.data.as_deref().map(data),
        "acl": shown.acl.iter().map(entry).collect::<Vec<_>>(),
        "children": shown.children.iter().map(child).collect::<Vec<_>>(),
        "has_more": shown.has_more,
    })
}

fn figures(stat: &Stat) -> Value {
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

/// As text if it is one, up to a character that was cut; else the first bytes as hex digits.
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

fn entry(acl: &Acl) -> Value {
    json!({ "perms": letters(acl.perms), "scheme": acl.scheme, "id": acl.id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_text_if_it_can_be_read() {
        assert_eq!(data("<b>ä</b>\n".as_bytes()), json!({ "text": "<b>ä</b>\n", "length": 10 }));
        assert_eq!(
            data(&"ä".as_bytes()[..1]),
            json!({ "text": "", "length": 0 }),
            "the rest of the character was cut off"
        );
        assert_eq!(data(b"\x00\xffa"), json!({ "hex": "00ff61", "length": 3 }));
        assert_eq!(data(b"a\x1b[2J"), json!({ "hex": "611b5b324a", "length": 5 }));
    }
}
