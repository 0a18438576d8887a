//! Settings without effect here: which of them deserve a warning.
//!
//! Invariant  nobody is warned of a setting that asks for what is so anyway, nor of one that ZooKeeper would not look at.

use crate::keys::{Key, State};
use crate::value::{self, Value};

/// Switches and what else begins as they do: while one is off, ZooKeeper looks at none of the others.
const SWITCHES: &[(&str, &str)] = &[
    ("admin.enableServer", "admin."),
    ("audit.enable", "audit."),
    ("jvm.pause.monitor", "jvm.pause."),
    ("messageTracker.Enabled", "messageTracker."),
    ("multiAddress.enabled", "multiAddress."),
    ("pathStats.enabled", "pathStats."),
    ("quorum.auth.enableSasl", "quorum.auth."),
];

/// What this server always does, so that `true` asks for nothing new, and `false` for what cannot be had.
const ALWAYS: &[&str] = &[
    "serializeLastProcessedZxid.enabled",
    "syncEnabled",
    "observer.syncEnabled",
    "leader.nodelay",
    "follower.nodelay",
    "leader.closeSocketAsync",
    "learner.closeSocketAsync",
    "learner.asyncSending",
    "request_stale_connection_check",
];

/// What there is to say of `value` for `key`, which was given as `name`; nothing if it has an effect, or needs none.
/// `is_on` tells switches.
pub(super) fn remark(key: &Key, name: &str, value: &Value, is_on: impl Fn(&str) -> bool) -> Option<String> {
    let text = reason(key)?;
    let switch = SWITCHES.iter().find(|(switch, family)| name.starts_with(family) && name != *switch);
    let is_looked_at = switch.is_none_or(|(switch, _)| is_on(switch));
    (is_looked_at && asks_for_more(key, value)).then(|| format!("has {text}"))
}

/// Why a setting has no effect, with whether it may get one; `None` if it has one.
pub(super) fn reason(key: &Key) -> Option<String> {
    match key.state {
        State::Effective | State::Members | State::With(_) => None,
        State::NotYet(reason) => Some(format!("no effect yet: {reason}")),
        State::Never(reason) => Some(format!("no effect here: {reason}")),
    }
}

fn asks_for_more(key: &Key, value: &Value) -> bool {
    let always = ALWAYS.contains(&key.name);
    match value {
        Value::Bool(true) if always => return false,
        Value::Bool(false) if !always => return false,
        Value::Int(..=0) if matches!(key.name, "secureClientPort" | "observerMasterPort") => return false,
        Value::Text(text) if text.is_empty() => return false,
        _ => {}
    }
    // ZooKeeper's default is no wish; only its admin server is there by default, and is not here.
    let is_default = key.default.is_some_and(|default| value::parse(key, default).as_ref() == Ok(value));
    !is_default || key.name.starts_with("admin.")
}
