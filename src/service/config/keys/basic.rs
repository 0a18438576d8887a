//! The basic server keys, which ZooKeeper knows by name.

use super::Scope::File;
use super::{I32_MAX, Key, OPTIONAL_PORT, ValueKind, from_minus_one, int, key, natural, raised_to, unset};

const NO_JVM: &str = "Ringkeeper does not run on a JVM, so there are no JVM pauses to monitor";

/// Twenty ticks, the default maxSessionTimeout, must fit in 31 bits.
const TICK_TIME_MAX_MS: i64 = I32_MAX / 20;

const PER_ADDRESS: ValueKind = raised_to(0, "connections per client address; 0 means no limit");

const PURGE_INTERVAL: ValueKind = ValueKind::Interval {
    note: "0 disables purging",
};

pub(super) const KEYS: &[Key] = &[
    unset("dataDir", File, ValueKind::Path)
        .about("The directory for snapshots and `myid`; without a zoo.cfg it is `./ringkeeper-data`."),
    unset("dataLogDir", File, ValueKind::Path)
        .about("The directory for the transaction log, which is `dataDir` if this is not set."),
    unset("clientPort", File, OPTIONAL_PORT).about("The plaintext port for clients; without a zoo.cfg it is 2181."),
    unset("clientPortAddress", File, ValueKind::Text)
        .about("The address on which `clientPort` listens, or all interfaces if this is not set."),
    key(
        "clientPortListenBacklog",
        File,
        from_minus_one("connections; -1 uses the system's limit"),
        "-1",
    )
    .about("The length of the client port's accept queue."),
    key("tickTime", File, int(1, TICK_TIME_MAX_MS, "ms"), "3000")
        .about("The time unit for session expiry and the limits given in ticks; without a zoo.cfg it is 2000."),
    key(
        "minSessionTimeout",
        File,
        from_minus_one("ms; -1 means 2 x tickTime"),
        "-1",
    )
    .about("The shortest session timeout that a client is granted."),
    key(
        "maxSessionTimeout",
        File,
        from_minus_one("ms; -1 means 20 x tickTime"),
        "-1",
    )
    .about("The longest session timeout that a client is granted."),
    key("maxClientCnxns", File, PER_ADDRESS, "60").about("The maximum number of connections from one client address."),
    key("autopurge.snapRetainCount", File, raised_to(3, "snapshots"), "3")
        .about("How many of the newest snapshots are kept, along with the log since the oldest of them."),
    unset("autopurge.purgeInterval", File, PURGE_INTERVAL)
        .about("The minimum interval between purges of old files; if not set, a purge follows every snapshot."),
    key("standaloneEnabled", File, ValueKind::Bool, "true")
        .about("Runs a standalone server if the server list has only one voter."),
    key("reconfigEnabled", File, ValueKind::Bool, "false")
        .about("Allows reconfig requests, which change the members of a running ensemble."),
    unset("dynamicConfigFile", File, ValueKind::Path).about("A separate file that holds the server list."),
    unset("server.*", File, ValueKind::Text).about(
        "One member, as `server.ID=host:quorumPort:electionPort[:role][;CLIENT[;SECURE]]`. The client port and the \
         secure client port are each written as `[host:]port`.",
    ),
    key("jvm.pause.monitor", File, ValueKind::Bool, "false")
        .never(NO_JVM)
        .about("Monitors the JVM for pauses."),
    key("jvm.pause.warn-threshold.ms", File, natural("ms"), "10000")
        .never(NO_JVM)
        .about("The length of a JVM pause that is logged as a warning."),
    key("jvm.pause.info-threshold.ms", File, natural("ms"), "1000")
        .never(NO_JVM)
        .about("The length of a JVM pause that is logged as information."),
    key("jvm.pause.sleep.time.ms", File, natural("ms"), "500")
        .never(NO_JVM)
        .about("The interval between checks for JVM pauses."),
];
