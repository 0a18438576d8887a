//! Keys for the transaction log and snapshots.

use super::Scope::{File, Property, PropertyOrBare};
use super::{I32_MAX, Key, SYNC, ValueKind, int, key, natural, unset};

const SEGMENTS: &str = "the size of transaction log files is set by ringkeeper.log.segmentSizeKb";
const NO_TIMER: &str = "writes are batched automatically while a sync is in progress, with no timer or batch size";

pub(super) const KEYS: &[Key] = &[
    key("snapCount", Property, ValueKind::Raised { floor: 2, max: I32_MAX, unit: "transactions" }, "100000"),
    key("snapSizeLimitInKb", Property, int(i64::MIN, i64::MAX / 1024, "KiB; 0 or less means no limit"), "4194304"),
    key("forceSync", Property, ValueKind::Word(&["yes", "no"], false), "yes"),
    key("fsync.warningthresholdms", PropertyOrBare, natural("ms"), "1000"),
    key("digest.enabled", Property, ValueKind::Bool, "true"),
    key("closeSessionTxn.enabled", Property, ValueKind::Bool, "true"),
    key("datadir.autocreate", Property, ValueKind::Bool, "true"),
    key("txnLogSizeLimitInKb", Property, int(i64::MIN, i64::MAX / 1024, "KiB; 0 or less means no limit"), "-1")
        .never(SEGMENTS),
    key("preAllocSize", Property, int(i64::MIN, i64::MAX / 1024, "KiB"), "65536").never(SEGMENTS),
    key("flushDelay", Property, natural("ms"), "0").never(NO_TIMER),
    unset("maxWriteQueuePollTime", Property, natural("ms")).never(NO_TIMER),
    key("maxBatchSize", Property, natural("requests"), "1000").never(NO_TIMER),
    key("snapshot.compression.method", Property, ValueKind::Word(&["", "gz", "snappy"], true), "")
        .not_yet("snapshot compression is not implemented yet"),
    key("snapshot.trust.empty", Property, ValueKind::Bool, "false")
        .not_yet("the server does not read ZooKeeper's snapshots at startup; convert them with ringkeeper import"),
    key("snapshotSizeFactor", Property, ValueKind::Decimal { min: f64::MIN, max: f64::MAX }, "0.33").not_yet(SYNC),
    key("commitLogCount", Property, natural("proposals"), "500").not_yet(SYNC),
    key("serializeLastProcessedZxid.enabled", Property, ValueKind::Bool, "true")
        .never("every snapshot always records the zxid at which it was taken"),
    key("db.autocreate", Property, ValueKind::Bool, "true"),
    key("syncEnabled", File, ValueKind::Bool, "true").not_yet(SYNC),
    key("observer.syncEnabled", Property, ValueKind::Bool, "true").not_yet(SYNC),
    key("forceSnapshotSync", Property, ValueKind::Bool, "false").not_yet(SYNC),
];
