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

use crate::keys::{Key, KeySupport, Scope, ValueKind};
use crate::value::{self, Value};

/// What is used instead of an invalid value.
#[derive(Debug, PartialEq)]
pub(super) enum Fallback {
    /// The default, as if the key were not set.
    Default,
    /// This value.
    Value(Value),
}

/// How an out-of-range integer is handled. A key without an entry is clamped to its range.
enum OutOfRange {
    /// It is an error, because ZooKeeper would not start or could not serve clients.
    Error,
    /// The default is used.
    Default,
    /// This number is used.
    Number(i64),
}

/// The handling of out-of-range integers, by key.
const OUT_OF_RANGE: &[(&str, OutOfRange)] = &[
    ("clientPort", OutOfRange::Error),
    ("secureClientPort", OutOfRange::Error),
    ("admin.serverPort", OutOfRange::Error),
    ("metricsProvider.httpsPort", OutOfRange::Error),
    ("electionAlg", OutOfRange::Error),
    // Twenty ticks would overflow 31 bits, which would put the maximum session timeout below the minimum.
    ("tickTime", OutOfRange::Error),
    ("maxSessionTimeout", OutOfRange::Error),
    // A value below -1 imposes no minimum.
    ("minSessionTimeout", OutOfRange::Number(0)),
    // ZooKeeper divides by this value.
    ("nio.sessionlessCnxnTimeout", OutOfRange::Error),
    ("znode.container.checkIntervalMs", OutOfRange::Error),
    // Every request or client would exceed the limit.
    ("jute.maxbuffer", OutOfRange::Error),
    ("connection_throttle_tokens", OutOfRange::Error),
    ("leader.maxConcurrentSnapSyncs", OutOfRange::Error),
    ("leader.maxConcurrentDiffSyncs", OutOfRange::Error),
    ("testingonly.initialZxid", OutOfRange::Error),
    // Every container is older than a negative interval.
    ("znode.container.maxNeverUsedIntervalMs", OutOfRange::Number(1)),
    // Java treats this as no timeout.
    ("cnxTimeout", OutOfRange::Number(i32::MAX as i64)),
    ("largeRequestMaxBytes", OutOfRange::Default),
    ("electionPortBindRetry", OutOfRange::Default),
    ("connection_throttle_global_session_weight", OutOfRange::Default),
    ("connection_throttle_local_session_weight", OutOfRange::Default),
    ("connection_throttle_renew_session_weight", OutOfRange::Default),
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

/// A key whose value ZooKeeper compares with a single word, as in `skipACL=yes`. Any other text is accepted, and has
/// the meaning of `otherwise`.
struct OneWord {
    name: &'static str,
    /// The value that any other text means.
    otherwise: &'static str,
    /// The effect of that value, for the warning.
    consequence: &'static str,
}

const ONE_WORD: &[OneWord] = &[
    OneWord {
        name: "skipACL",
        otherwise: "no",
        consequence: "ACLs are checked",
    },
    OneWord {
        name: "forceSync",
        otherwise: "yes",
        consequence: "every write is synced",
    },
    OneWord {
        name: "leaderServes",
        otherwise: "yes",
        consequence: "the leader serves clients",
    },
    OneWord {
        name: "snapshot.compression.method",
        otherwise: "",
        consequence: "snapshots are not compressed",
    },
];

impl Fallback {
    /// Describes the value that `key` gets, and its consequence if the value alone does not make that clear.
    pub(crate) fn describe(&self, key: &Key) -> String {
        let used = match (self, key.default) {
            (Fallback::Value(value), _) => format!("using {value}"),
            (Fallback::Default, Some(default)) => format!("using the default, {default}"),
            (Fallback::Default, None) => "treating it as not set".to_owned(),
        };
        match one_word(key) {
            Some(entry) => format!("{used}, so {}", entry.consequence),
            None => used,
        }
    }
}

/// Returns the fallback for the invalid value `text`, or `None` if the value is an error.
pub(super) fn for_invalid(key: &Key, text: &str) -> Option<Fallback> {
    if key.scope == Scope::Own {
        return None;
    }
    // A mistake in the TLS settings of the metrics port does not stop the server. The defaults are the strict choice.
    let is_empty_https_port = key.name == "metricsProvider.httpsPort" && text.is_empty();
    if is_empty_https_port || key.name.starts_with("metricsProvider.ssl.") {
        return Some(Fallback::Default);
    }
    match key.kind {
        ValueKind::Int { min, max, .. } | ValueKind::Raised { floor: min, max, .. } => integer(key, text, min, max),
        ValueKind::Decimal { min, max } => decimal(key, text, min, max),
        // A negative interval disables its task.
        ValueKind::Interval { .. } => value::interval_ms(text).map(|_| Fallback::Value(Value::Int(0))),
        ValueKind::Bool => boolean(key),
        ValueKind::Word { .. } => word(key),
        ValueKind::IntOrAuto { .. } | ValueKind::Layout | ValueKind::Path | ValueKind::Text | ValueKind::Secret => None,
    }
}

/// An invalid boolean property is false. The exception is `admin.enableServer`, which any text other than "false"
/// enables.
fn boolean(key: &Key) -> Option<Fallback> {
    if key.scope == Scope::File {
        return None;
    }
    let value = Value::Bool(key.name == "admin.enableServer");
    Some(Fallback::Value(value))
}

/// Returns the fallback for a word that is not in the key's list.
fn word(key: &Key) -> Option<Fallback> {
    if let Some(entry) = one_word(key) {
        return Some(Fallback::Value(Value::Text(entry.otherwise.into())));
    }

    // Java reads key store settings and the like only when TLS is in use.
    let is_always_read = key.scope == Scope::File || matches!(key.state, KeySupport::Effective | KeySupport::Members);
    if is_always_read { None } else { Some(Fallback::Default) }
}

fn one_word(key: &Key) -> Option<&'static OneWord> {
    ONE_WORD.iter().find(|entry| entry.name == key.name)
}

/// Returns the fallback for an integer that cannot be parsed, or that is outside `min..=max`.
fn integer(key: &Key, text: &str, min: i64, max: i64) -> Option<Fallback> {
    let is_strict = key.scope == Scope::File || STRICT.contains(&key.name);
    let java_range = if LONG.contains(&key.name) {
        i64::MIN..=i64::MAX
    } else {
        i32::MIN.into()..=i32::MAX.into()
    };
    let Some(number) = value::integer(key, text).filter(|number| java_range.contains(number)) else {
        return if is_strict { None } else { Some(Fallback::Default) };
    };

    match OUT_OF_RANGE.iter().find(|(name, _)| *name == key.name) {
        Some((_, OutOfRange::Error)) => None,
        Some((_, OutOfRange::Default)) => Some(Fallback::Default),
        Some((_, OutOfRange::Number(number))) => Some(Fallback::Value(Value::Int(*number))),
        None => Some(Fallback::Value(Value::Int(number.clamp(min, max)))),
    }
}

/// ZooKeeper fails on an unparsable decimal, except for `snapshotSizeFactor`, which falls back to its default.
fn decimal(key: &Key, text: &str, min: f64, max: f64) -> Option<Fallback> {
    if key.name == "snapshotSizeFactor" {
        return Some(Fallback::Default);
    }
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    Some(Fallback::Value(Value::Decimal(number.clamp(min, max))))
}
