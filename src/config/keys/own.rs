//! Ringkeeper's own keys, which ZooKeeper does not have.

use super::Scope::Own;
use super::{Key, ValueKind, int, key, unset};

/// The prefix of all Ringkeeper keys. An unknown name with this prefix is an error.
pub(crate) const PREFIX: &str = "ringkeeper.";

pub(super) const KEYS: &[Key] = &[
    key("ringkeeper.layout", Own, ValueKind::Layout, "auto"),
    key("ringkeeper.spin", Own, ValueKind::IntOrAuto { max: 1_000_000, unit: "µs" }, "auto"),
    key(
        "ringkeeper.log.strategy",
        Own,
        ValueKind::Word(&["auto", "buffered", "blocking", "direct", "direct-dsync", "mapped"], false),
        "auto",
    ),
    unset("ringkeeper.log.segmentSizeKb", Own, int(1024, 4_194_304, "KiB")),
    key("ringkeeper.backup.retainLogMb", Own, int(0, 16_777_216, "MiB"), "1024"),
    key("ringkeeper.connectionMemoryMb", Own, ValueKind::IntOrAuto { max: 16_777_216, unit: "MiB" }, "auto"),
    key("ringkeeper.slowRequestMs", Own, int(0, 3_600_000, "ms"), "1000"),
    key("ringkeeper.page.writable", Own, ValueKind::Bool, "false"),
    unset("ringkeeper.loginFile", Own, ValueKind::Path),
    unset("ringkeeper.audit.file", Own, ValueKind::Path),
    key("ringkeeper.audit.format", Own, ValueKind::Word(&["text", "json"], false), "text"),
    key("ringkeeper.audit.digestUsers", Own, ValueKind::Bool, "true"),
    key("ringkeeper.heartbeatMs", Own, int(1, 60_000, "ms"), "30").among_members(),
    key("ringkeeper.suspectAfterMs", Own, int(3, 600_000, "ms"), "500").among_members(),
];
