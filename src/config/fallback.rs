//! Fallbacks for invalid values that ZooKeeper 3.9 tolerates by using another value.
//!
//! When [`value::parse`](super::value::parse) rejects a value, `for_invalid` returns a replacement, the default, or
//! nothing.
//!
//! Invariant: a value remains an error if ZooKeeper would not start with it, or would start but be unable to serve
//! clients. Ringkeeper's own keys have no fallbacks.
//!
//! ZooKeeper parses the keys that it knows by name itself, and fails on an invalid value. All other keys become system
//! properties. It reads those with `Integer.getInteger` or `Long.getLong` (an invalid value means the default), with
//! `Boolean.getBoolean` (anything but "true" is false), or by comparing them with one word. The tables below list the
//! exceptions.

use crate::keys::{Key, Kind, Scope, State};
use crate::value::{self, Value};

/// What is used instead of an invalid value.
#[derive(Debug, PartialEq)]
pub(super) enum Instead {
    /// The default, as if the key were not set.
    Default,
    /// This value.
    Value(Value),
}

/// How an out-of-range integer is handled. A key without an entry is clamped to its range.
enum Beyond {
    /// It is an error, because ZooKeeper would not start or could not serve clients.
    Error,
    /// The default is used.
    Default,
    /// This number is used.
    Number(i64),
}

/// The handling of out-of-range integers, by key.
const BEYOND: &[(&str, Beyond)] = &[
    ("clientPort", Beyond::Error),
    ("secureClientPort", Beyond::Error),
    ("admin.serverPort", Beyond::Error),
    ("electionAlg", Beyond::Error),
    // Twenty ticks would overflow 31 bits, which would put the maximum session timeout below the minimum.
    ("tickTime", Beyond::Error),
    ("maxSessionTimeout", Beyond::Error),
    // A value below -1 imposes no minimum.
    ("minSessionTimeout", Beyond::Number(0)),
    // ZooKeeper divides by this value.
    ("nio.sessionlessCnxnTimeout", Beyond::Error),
    ("znode.container.checkIntervalMs", Beyond::Error),
    // Every request or client would exceed the limit.
    ("jute.maxbuffer", Beyond::Error),
    ("connection_throttle_tokens", Beyond::Error),
    ("leader.maxConcurrentSnapSyncs", Beyond::Error),
    ("leader.maxConcurrentDiffSyncs", Beyond::Error),
    ("testingonly.initialZxid", Beyond::Error),
    // Every container is older than a negative interval.
    ("znode.container.maxNeverUsedIntervalMs", Beyond::Number(1)),
    // Java treats this as no timeout.
    ("cnxTimeout", Beyond::Number(i32::MAX as i64)),
    ("largeRequestMaxBytes", Beyond::Default),
    ("electionPortBindRetry", Beyond::Default),
    ("connection_throttle_global_session_weight", Beyond::Default),
    ("connection_throttle_local_session_weight", Beyond::Default),
    ("connection_throttle_renew_session_weight", Beyond::Default),
];

/// Properties that ZooKeeper parses as strictly as the keys that it knows by name.
const STRICT: &[&str] = &["cnxTimeout", "testingonly.initialZxid", "admin.rateLimiterIntervalInMS"];

/// Keys that Java reads as a `long`. For these, a value above 32 bits is out of range. For other keys it is unparsable.
const LONG: &[&str] = &[
    "fsync.warningthresholdms",
    "snapSizeLimitInKb",
    "observer.reconnectDelayMs",
    "observer.election.DelayMs",
    "jvm.pause.warn-threshold.ms",
    "jvm.pause.info-threshold.ms",
    "jvm.pause.sleep.time.ms",
];

/// Keys that ZooKeeper compares with a single word. Each entry has the value that any other text means, and its
/// consequence.
const ONE_WORD: &[(&str, &str, &str)] = &[
    ("skipACL", "no", "ACLs are checked"),
    ("forceSync", "yes", "every write is synced"),
    ("leaderServes", "yes", "the leader serves clients"),
    ("snapshot.compression.method", "", "snapshots are not compressed"),
];

/// Returns the fallback for the invalid value `text`, or `None` if the value is an error.
pub(super) fn instead(key: &Key, text: &str) -> Option<Instead> {
    let is_property = !matches!(key.scope, Scope::File | Scope::Own);
    match key.kind {
        _ if key.scope == Scope::Own => None,
        Kind::Int { min, max, .. } | Kind::Raised { floor: min, max, .. } => whole(key, text, min, max),
        Kind::Decimal { min, max } => decimal(key, text, min, max),
        // Only the admin server is enabled by any text other than "false".
        Kind::Bool => is_property.then(|| Instead::Value(Value::Bool(key.name == "admin.enableServer"))),
        Kind::Word(..) => match ONE_WORD.iter().find(|(name, ..)| *name == key.name) {
            Some((_, word, _)) => Some(Instead::Value(Value::Text((*word).into()))),
            // Java reads key store settings and the like only when TLS is in use.
            None => {
                (is_property && !matches!(key.state, State::Effective | State::Members)).then_some(Instead::Default)
            }
        },
        Kind::IntOrAuto { .. } | Kind::Layout | Kind::Path | Kind::Text | Kind::Secret => None,
    }
}

/// Returns a description of a fallback's effect, if the value alone does not make it clear.
pub(super) fn consequence(key: &Key) -> Option<&'static str> {
    ONE_WORD.iter().find(|(name, ..)| *name == key.name).map(|(.., consequence)| *consequence)
}

fn whole(key: &Key, text: &str, min: i64, max: i64) -> Option<Instead> {
    let is_strict = key.scope == Scope::File || STRICT.contains(&key.name);
    let java_has = if LONG.contains(&key.name) { i64::MIN..=i64::MAX } else { i32::MIN.into()..=i32::MAX.into() };
    let Some(number) = value::whole(key, text).filter(|number| java_has.contains(number)) else {
        return (!is_strict).then_some(Instead::Default);
    };
    match BEYOND.iter().find(|(name, _)| *name == key.name) {
        Some((_, Beyond::Error)) => None,
        Some((_, Beyond::Default)) => Some(Instead::Default),
        Some((_, Beyond::Number(number))) => Some(Instead::Value(Value::Int(*number))),
        None => Some(Instead::Value(Value::Int(number.clamp(min, max)))),
    }
}

/// ZooKeeper fails on an unparsable decimal, except for `snapshotSizeFactor`, which falls back to its default.
fn decimal(key: &Key, text: &str, min: f64, max: f64) -> Option<Instead> {
    match text.parse::<f64>() {
        _ if key.name == "snapshotSizeFactor" => Some(Instead::Default),
        Ok(number) if number.is_finite() => Some(Instead::Value(Value::Decimal(number.clamp(min, max)))),
        _ => None,
    }
}
