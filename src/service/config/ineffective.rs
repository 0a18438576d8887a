//! Decides which of the settings that have no effect in Ringkeeper deserve a warning.
//!
//! Invariant: there is no warning for a setting that requests the existing behaviour, or that ZooKeeper would also
//! ignore.

use crate::keys::{Key, KeySupport};
use crate::value::{self, Value};

/// Switches, each with the prefix of the keys that it controls. While a switch is off, ZooKeeper ignores those keys.
const SWITCHES: &[(&str, &str)] = &[
    ("admin.enableServer", "admin."),
    ("audit.enable", "audit."),
    ("jvm.pause.monitor", "jvm.pause."),
    ("messageTracker.Enabled", "messageTracker."),
    ("multiAddress.enabled", "multiAddress."),
    ("pathStats.enabled", "pathStats."),
    ("quorum.auth.enableSasl", "quorum.auth."),
];

/// Behaviour that is always on in Ringkeeper. `true` changes nothing, and `false` is not supported.
const ALWAYS_ON: &[&str] = &[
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

/// Returns the warning for setting `key`, written as `name`, to `value`. Returns `None` if the setting has an effect or
/// requests nothing new. `is_on` returns whether a switch is enabled.
pub(super) fn warning(key: &Key, name: &str, value: &Value, is_on: impl Fn(&str) -> bool) -> Option<String> {
    let reason = reason(key)?;
    let is_switched_off = switch_of(name).is_some_and(|switch| !is_on(switch));
    if is_switched_off || !requests_other_behaviour(key, value) {
        return None;
    }
    Some(format!("has {reason}"))
}

/// Returns why a setting has no effect, and whether that may change. Returns `None` if it has an effect.
pub(super) fn reason(key: &Key) -> Option<String> {
    match key.state {
        KeySupport::Effective | KeySupport::Members | KeySupport::With(_) => None,
        KeySupport::NotYet(reason) => Some(format!("no effect yet: {reason}")),
        KeySupport::Never(reason) => Some(format!("no effect here: {reason}")),
    }
}

/// Returns the switch that controls the key `name`, if there is one.
fn switch_of(name: &str) -> Option<&'static str> {
    let (switch, _) = SWITCHES
        .iter()
        .find(|(switch, prefix)| name.starts_with(prefix) && name != *switch)?;
    Some(switch)
}

/// Returns whether `value` requests something that Ringkeeper does not do anyway.
fn requests_other_behaviour(key: &Key, value: &Value) -> bool {
    let is_always_on = ALWAYS_ON.contains(&key.name);
    match value {
        Value::Bool(true) if is_always_on => return false,
        Value::Bool(false) if !is_always_on => return false,
        Value::Int(..=0) if key.name == "secureClientPort" => return false,
        Value::Text(text) if text.is_empty() => return false,
        _ => {}
    }

    // ZooKeeper's default value requests nothing new. The `admin.` keys are the exception and are always reported.
    let is_default = key
        .default
        .is_some_and(|default| value::parse(key, default).as_ref() == Ok(value));
    !is_default || key.name.starts_with("admin.")
}
