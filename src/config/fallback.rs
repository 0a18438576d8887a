//! Fallbacks: what counts in the place of a value that is not allowed, where ZooKeeper 3.9 goes on with another one.
//!
//! Flow       [`value::parse`](super::value::parse) has refused the text -> `instead` -> a value, the default, or nothing.
//! Invariant  nothing here where ZooKeeper does not start either: the value stays an error then, and so it does where a
//!            server would start that serves nobody. Our own keys have no fallbacks.
//!
//! ZooKeeper parses the keys that it knows by name itself, and stops at nonsense. All others become system properties,
//! and are read by `Integer.getInteger` or `Long.getLong` (nonsense is the default), by `Boolean.getBoolean` (all but
//! "true" is false), or are compared with one word. The tables below are of those that differ.

use crate::keys::{Key, Kind, Scope, State};
use crate::value::{self, Value};

/// What counts in the place of a value.
#[derive(Debug, PartialEq)]
pub(super) enum Instead {
    /// The default, as if nobody had set the key.
    Default,
    /// This value.
    Value(Value),
}

/// What a whole number beyond its bounds comes to. Without an entry it is the nearest that is allowed.
enum Beyond {
    /// Nothing: ZooKeeper does not start, or serves nobody.
    Error,
    /// The default.
    Default,
    /// This number.
    Number(i64),
}

/// Numbers beyond their bounds, by key.
const BEYOND: &[(&str, Beyond)] = &[
    ("clientPort", Beyond::Error),
    ("secureClientPort", Beyond::Error),
    ("admin.serverPort", Beyond::Error),
    ("electionAlg", Beyond::Error),
    // Twenty ticks do not fit 31 bits, so that the longest session timeout would be below the shortest.
    ("tickTime", Beyond::Error),
    ("maxSessionTimeout", Beyond::Error),
    // Any below -1 raises no client's timeout.
    ("minSessionTimeout", Beyond::Number(0)),
    // It divides by it.
    ("nio.sessionlessCnxnTimeout", Beyond::Error),
    ("znode.container.checkIntervalMs", Beyond::Error),
    // Every request would be too long, every client one too many.
    ("jute.maxbuffer", Beyond::Error),
    ("connection_throttle_tokens", Beyond::Error),
    ("leader.maxConcurrentSnapSyncs", Beyond::Error),
    ("leader.maxConcurrentDiffSyncs", Beyond::Error),
    ("testingonly.initialZxid", Beyond::Error),
    // A container is older than any negative time.
    ("znode.container.maxNeverUsedIntervalMs", Beyond::Number(1)),
    // Java's word for as long as it takes.
    ("cnxTimeout", Beyond::Number(i32::MAX as i64)),
    ("largeRequestMaxBytes", Beyond::Default),
    ("electionPortBindRetry", Beyond::Default),
    ("connection_throttle_global_session_weight", Beyond::Default),
    ("connection_throttle_local_session_weight", Beyond::Default),
    ("connection_throttle_renew_session_weight", Beyond::Default),
];

/// Properties that ZooKeeper parses as strictly as the keys that it knows by name.
const STRICT: &[&str] = &["cnxTimeout", "testingonly.initialZxid", "admin.rateLimiterIntervalInMS"];

/// Keys that Java keeps in 63 bits. What exceeds our bound is a number there, in others it is nonsense.
const LONG: &[&str] = &[
    "fsync.warningthresholdms",
    "snapSizeLimitInKb",
    "observer.reconnectDelayMs",
    "observer.election.DelayMs",
    "jvm.pause.warn-threshold.ms",
    "jvm.pause.info-threshold.ms",
    "jvm.pause.sleep.time.ms",
];

/// Keys of which ZooKeeper knows one word: what every other text means, and what follows from that.
const ONE_WORD: &[(&str, &str, &str)] = &[
    ("skipACL", "no", "ACLs are checked"),
    ("forceSync", "yes", "every write is synced"),
    ("leaderServes", "yes", "the leader serves clients"),
    ("snapshot.compression.method", "", "snapshots are not compressed"),
];

/// What counts where `text` is not allowed for `key`; `None` where only an error will do.
pub(super) fn instead(key: &Key, text: &str) -> Option<Instead> {
    let is_property = !matches!(key.scope, Scope::File | Scope::Own);
    match key.kind {
        _ if key.scope == Scope::Own => None,
        Kind::Int { min, max, .. } | Kind::Raised { floor: min, max, .. } => whole(key, text, min, max),
        Kind::Decimal { min, max } => decimal(key, text, min, max),
        // The admin server alone is on unless the text is "false".
        Kind::Bool => is_property.then(|| Instead::Value(Value::Bool(key.name == "admin.enableServer"))),
        Kind::Word(..) => match ONE_WORD.iter().find(|(name, ..)| *name == key.name) {
            Some((_, word, _)) => Some(Instead::Value(Value::Text((*word).into()))),
            // Java looks for key stores and their like only when TLS is used.
            None => {
                (is_property && !matches!(key.state, State::Effective | State::Members)).then_some(Instead::Default)
            }
        },
        Kind::IntOrAuto { .. } | Kind::Layout | Kind::Path | Kind::Text | Kind::Secret => None,
    }
}

/// What follows from a fallback, where its value alone does not tell.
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

/// ZooKeeper stops at a fraction that is none, but for the one key whose reader has a default at hand.
fn decimal(key: &Key, text: &str, min: f64, max: f64) -> Option<Instead> {
    match text.parse::<f64>() {
        _ if key.name == "snapshotSizeFactor" => Some(Instead::Default),
        Ok(number) if number.is_finite() => Some(Instead::Value(Value::Decimal(number.clamp(min, max)))),
        _ => None,
    }
}
