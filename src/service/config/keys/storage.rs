//! Keys for the transaction log and snapshots.

use super::Scope::{File, Property, PropertyOrBare};
use super::{Key, SYNC, ValueKind, any_case_word, int, key, natural, raised_to, unset, word};

/// The largest size in KiB that still fits in a Java `long` when it is converted to bytes.
const KIB_MAX: i64 = i64::MAX / 1024;

// The reasons why settings have no effect.
const SEGMENTS: &str = "the size of transaction log files is set by ringkeeper.log.segmentSizeKb";
const NO_TIMER: &str = "writes are batched automatically while a sync is in progress, with no timer or batch size";

pub(super) const KEYS: &[Key] = &[
    key("snapCount", Property, raised_to(2, "transactions"), "100000")
        .about("The number of transactions between snapshots, randomized between half of this and all of it."),
    key(
        "snapSizeLimitInKb",
        Property,
        int(i64::MIN, KIB_MAX, "KiB; 0 or less means no limit"),
        "4194304",
    )
    .about("The amount of transaction log between snapshots, randomized like `snapCount`."),
    key("forceSync", Property, word(&["yes", "no"]), "yes")
        .about("Acknowledges a write only after it is synced to disk; with `no`, a power cut can lose it."),
    key("fsync.warningthresholdms", PropertyOrBare, natural("ms"), "1000")
        .about("Logs a warning when a sync of the transaction log takes longer than this."),
    key("digest.enabled", Property, ValueKind::Bool, "true")
        .about("Adds the tree's digest to every transaction, and verifies it when the transaction is applied."),
    key("closeSessionTxn.enabled", Property, ValueKind::Bool, "true")
        .about("Lists the deleted ephemeral znodes in a closeSession transaction, which needs ZooKeeper 3.6."),
    key("datadir.autocreate", Property, ValueKind::Bool, "true").about("Creates missing data directories at startup."),
    key(
        "txnLogSizeLimitInKb",
        Property,
        int(i64::MIN, KIB_MAX, "KiB; 0 or less means no limit"),
        "-1",
    )
    .never(SEGMENTS)
    .about("The size at which a new transaction log file is started."),
    key("preAllocSize", Property, int(i64::MIN, KIB_MAX, "KiB"), "65536")
        .never(SEGMENTS)
        .about("The step in which transaction log files are preallocated."),
    key("flushDelay", Property, natural("ms"), "0")
        .never(NO_TIMER)
        .about("How long a sync of the transaction log is delayed to collect more writes."),
    unset("maxWriteQueuePollTime", Property, natural("ms"))
        .never(NO_TIMER)
        .about("How long the log waits for another write before it syncs."),
    key("maxBatchSize", Property, natural("requests"), "1000")
        .never(NO_TIMER)
        .about("The maximum number of writes in one sync of the transaction log."),
    key(
        "snapshot.compression.method",
        Property,
        any_case_word(&["", "gz", "snappy"]),
        "",
    )
    .not_yet("snapshot compression is not implemented yet")
    .about("The compression format of snapshots."),
    key("snapshot.trust.empty", Property, ValueKind::Bool, "false")
        .not_yet("the server does not read ZooKeeper's snapshots at startup; convert them with ringkeeper import")
        .about("Allows starting from a transaction log without a snapshot, as ZooKeeper 3.4 may leave it."),
    key(
        "snapshotSizeFactor",
        Property,
        ValueKind::Decimal {
            min: f64::MIN,
            max: f64::MAX,
        },
        "0.33",
    )
    .not_yet(SYNC)
    .about("How much log, relative to the snapshot's size, a learner is sent instead of a snapshot."),
    key("commitLogCount", Property, natural("proposals"), "500")
        .not_yet(SYNC)
        .about("How many committed proposals are kept in memory to synchronize learners."),
    key("serializeLastProcessedZxid.enabled", Property, ValueKind::Bool, "true")
        .never("every snapshot always records the zxid at which it was taken")
        .about("Records the last applied zxid in each snapshot."),
    key("db.autocreate", Property, ValueKind::Bool, "true")
        .about("Lets a member without data bootstrap an ensemble, without a file `initialize` in `dataLogDir`."),
    key("syncEnabled", File, ValueKind::Bool, "true")
        .not_yet(SYNC)
        .about("Makes observers write transactions and snapshots to disk."),
    key("observer.syncEnabled", Property, ValueKind::Bool, "true")
        .not_yet(SYNC)
        .about("The name of `syncEnabled` as a system property."),
    key("forceSnapshotSync", Property, ValueKind::Bool, "false")
        .not_yet(SYNC)
        .about("Always synchronizes learners with a full snapshot."),
];
