//! The basic server keys, which ZooKeeper knows by name.

use super::Scope::File;
use super::{I32_MAX, Key, ValueKind, from_minus_one, int, key, natural, unset};

const NO_JVM: &str = "Ringkeeper does not run on a JVM, so there are no JVM pauses to monitor";

/// Twenty ticks, the default maxSessionTimeout, must fit in 31 bits.
const TICK_TIME_MAX_MS: i64 = I32_MAX / 20;

pub(super) const KEYS: &[Key] = &[
    unset("dataDir", File, ValueKind::Path),
    unset("dataLogDir", File, ValueKind::Path),
    unset("clientPort", File, int(0, 65_535, "0 means not set")),
    unset("clientPortAddress", File, ValueKind::Text),
    key("clientPortListenBacklog", File, from_minus_one("connections; -1 uses the system's limit"), "-1"),
    key("tickTime", File, int(1, TICK_TIME_MAX_MS, "ms"), "3000"),
    key("minSessionTimeout", File, from_minus_one("ms; -1 means 2 x tickTime"), "-1"),
    key("maxSessionTimeout", File, from_minus_one("ms; -1 means 20 x tickTime"), "-1"),
    key(
        "maxClientCnxns",
        File,
        ValueKind::Raised { floor: 0, max: I32_MAX, unit: "connections per client address; 0 means no limit" },
        "60",
    ),
    key("autopurge.snapRetainCount", File, ValueKind::Raised { floor: 3, max: I32_MAX, unit: "snapshots" }, "3"),
    // If this is not set, the server purges after every snapshot.
    unset("autopurge.purgeInterval", File, natural("hours; 0 disables purging")),
    key("standaloneEnabled", File, ValueKind::Bool, "true"),
    key("reconfigEnabled", File, ValueKind::Bool, "false"),
    unset("dynamicConfigFile", File, ValueKind::Path),
    unset("server.*", File, ValueKind::Text),
    key("jvm.pause.monitor", File, ValueKind::Bool, "false").never(NO_JVM),
    key("jvm.pause.warn-threshold.ms", File, natural("ms"), "10000").never(NO_JVM),
    key("jvm.pause.info-threshold.ms", File, natural("ms"), "1000").never(NO_JVM),
    key("jvm.pause.sleep.time.ms", File, natural("ms"), "500").never(NO_JVM),
];
