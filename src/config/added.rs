//! Settings that were added after [`Config`](crate::Config) became part of the stable API. Programs can build and
//! destructure a `Config`, so a new field there would break them. Every new setting therefore gets its field here.
//!
//! Invariant: types, bounds and defaults come from the table of keys, through the same getters that fill a `Config`.

use std::time::Duration;

use proto::keeper::Extensions;

use crate::settings::Settings;
use crate::value::MS_PER_HOUR;
use crate::{EffectiveSetting, Origin, Purge};

/// Further settings of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedSettings {
    /// `ringkeeper.dataMemoryMb`: the limit for one copy of the tree, in bytes; 0 means no limit. `None` is `auto`.
    pub data_limit_bytes: Option<u64>,
    keeper_extensions: Extensions,
    /// `ringkeeper.leaderPriority`: a leader hands over to a voter with a higher one.
    pub leader_priority: u8,
    /// `observerMasterPort`: the port on which a voter accepts ZooKeeper observers, if any.
    pub observer_master_port: Option<u16>,
    /// Whether `ringkeeper.sessionPasswords` is `secret`.
    pub allows_secret_passwords: bool,
    multi_read: MultiReadLimits,
    bootstrap_needs_all: bool,
    early_commit: EarlyCommit,
    log_overlap: LogOverlap,
    /// The part of `autopurge.purgeInterval` that is less than an hour. [`Purge::Hours`] has the whole hours.
    purge_interval_rest: Duration,
    pub(crate) limits: LimitSettings,
}

/// The values of `ringkeeper.earlyCommit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyCommit {
    /// Followers commit early unless clients are likely to notice.
    Auto,
    /// Followers commit early whenever that is safe.
    On,
    /// Followers wait for the leader's commit.
    Off,
}

/// The values of `ringkeeper.log.overlap`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOverlap {
    /// Writes overlap where that helps, unless the log is never purged.
    Auto,
    /// Writes overlap where that helps.
    On,
    /// One write is in flight at a time, and the log returns to format 1.
    Off,
}

/// The limits that are `auto` by default, except for `ringkeeper.dataMemoryMb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LimitSettings {
    /// The number that `ringkeeper.connectionMemoryMb=auto` stood for at the start. `None` if the setting is a number.
    pub auto_connection_mib: Option<u32>,
    /// `ringkeeper.watchMemoryMb`. `None` is `auto`, and 0 means no limit.
    pub watch_mib: Option<u64>,
    /// `ringkeeper.maxSessions`. `None` is `auto`, and 0 means no limit.
    pub sessions: Option<u64>,
    /// `ringkeeper.maxEphemeralsPerSession`. `None` is `auto`, and 0 means no limit.
    pub ephemerals: Option<u64>,
}

/// The limits of one multiRead. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MultiReadLimits {
    /// `multiRead.maxOps`: the number of reads.
    pub reads: Option<u64>,
    /// `multiRead.maxResponseBytes`: the total length of the data and the child names.
    pub bytes: Option<u64>,
}

impl AddedSettings {
    /// Reads the settings from the list that [`load`](fn@crate::load) has validated. A setting gets its default if it
    /// is missing from the list, or if its value is not allowed.
    pub fn new(settings: &[EffectiveSetting]) -> AddedSettings {
        let settings = Settings::from_effective(settings);
        let data_limit_mib = settings.int_if_set("ringkeeper.dataMemoryMb");
        let purge_interval_ms: i64 = settings.int_if_set("autopurge.purgeInterval").unwrap_or(0);

        AddedSettings {
            data_limit_bytes: data_limit_mib.map(|mib: u64| mib << 20),
            keeper_extensions: extensions(&settings),
            leader_priority: settings.int("ringkeeper.leaderPriority"),
            observer_master_port: settings.int_over_zero("observerMasterPort"),
            allows_secret_passwords: &*settings.text("ringkeeper.sessionPasswords") == "secret",
            multi_read: MultiReadLimits {
                reads: settings.int_over_zero("multiRead.maxOps"),
                bytes: settings.int_over_zero("multiRead.maxResponseBytes"),
            },
            bootstrap_needs_all: settings.bool("ringkeeper.bootstrapNeedsAll"),
            early_commit: read_early_commit(&settings),
            log_overlap: read_log_overlap(&settings),
            purge_interval_rest: Duration::from_millis((purge_interval_ms % MS_PER_HOUR).unsigned_abs()),
            limits: LimitSettings {
                auto_connection_mib: auto_connection_mib(&settings),
                watch_mib: settings.int_if_set("ringkeeper.watchMemoryMb"),
                sessions: settings.int_if_set("ringkeeper.maxSessions"),
                ephemerals: settings.int_if_set("ringkeeper.maxEphemeralsPerSession"),
            },
        }
    }
}

/// Returns `ringkeeper.keeperExtensions`. It is not a public field, because that would make its type part of the stable
/// API.
pub fn keeper_extensions(added: &AddedSettings) -> Extensions {
    added.keeper_extensions
}

/// Returns the `multiRead.*` settings. Like [`keeper_extensions`], they are not part of the stable API.
pub fn multi_read_limits(added: &AddedSettings) -> MultiReadLimits {
    added.multi_read
}

/// Returns `ringkeeper.bootstrapNeedsAll`. Like [`keeper_extensions`], it is not part of the stable API.
pub fn bootstrap_needs_all(added: &AddedSettings) -> bool {
    added.bootstrap_needs_all
}

/// Returns `ringkeeper.earlyCommit`. Like [`keeper_extensions`], it is not part of the stable API.
pub fn early_commit(added: &AddedSettings) -> EarlyCommit {
    added.early_commit
}

/// Returns `ringkeeper.log.overlap`. Like [`keeper_extensions`], it is not part of the stable API.
pub fn log_overlap(added: &AddedSettings) -> LogOverlap {
    added.log_overlap
}

/// Returns `autopurge.purgeInterval`: the least time between two purges.
pub fn purge_interval(purge: Purge, added: &AddedSettings) -> Duration {
    match purge {
        Purge::Hours(hours) => Duration::from_hours(hours.into()) + added.purge_interval_rest,
        Purge::Never | Purge::EverySnapshot => Duration::ZERO,
    }
}

fn read_log_overlap(settings: &Settings) -> LogOverlap {
    match &*settings.text("ringkeeper.log.overlap") {
        "auto" => LogOverlap::Auto,
        "on" => LogOverlap::On,
        "off" => LogOverlap::Off,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

fn read_early_commit(settings: &Settings) -> EarlyCommit {
    match &*settings.text("ringkeeper.earlyCommit") {
        "auto" => EarlyCommit::Auto,
        "on" => EarlyCommit::On,
        "off" => EarlyCommit::Off,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

fn extensions(settings: &Settings) -> Extensions {
    match &*settings.text("ringkeeper.keeperExtensions") {
        "off" => Extensions::Off,
        "reads" => Extensions::Reads,
        "all" => Extensions::All,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

/// Returns the number that `ringkeeper.connectionMemoryMb=auto` was resolved to, or `None` if a number was configured.
fn auto_connection_mib(settings: &Settings) -> Option<u32> {
    const KEY: &str = "ringkeeper.connectionMemoryMb";
    if settings.origin(KEY) != Origin::Default {
        return None;
    }
    settings.int_if_set(KEY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(lines: &str) -> AddedSettings {
        let text =
            format!("dataDir=/d\nclientPort=1\ninitLimit=5\nsyncLimit=2\nserver.1=a:2:3\nserver.2=b:2:3\n{lines}");
        let loaded = crate::load_texts("/zoo.cfg".as_ref(), &text, "1", &[]).unwrap();
        AddedSettings::new(&loaded.effective)
    }

    fn listed(key: &str, value: &str) -> AddedSettings {
        let setting = EffectiveSetting {
            key: key.to_owned(),
            value: value.to_owned(),
            origin: Origin::Define(key.into()),
        };
        AddedSettings::new(&[setting])
    }

    #[test]
    fn values_are_read_as_they_were_validated() {
        assert_eq!(added("ringkeeper.connectionMemoryMb=64"), AddedSettings::new(&[]));
        let added = added("ringkeeper.dataMemoryMb = +3 \nringkeeper.leaderPriority=0");
        assert_eq!(added.data_limit_bytes, Some(3 << 20));
        assert_eq!(added.leader_priority, 0);
    }

    #[test]
    fn a_value_that_the_table_does_not_allow_yields_the_default() {
        let defaults = AddedSettings::new(&[]);

        assert_eq!(listed("ringkeeper.leaderPriority", "100").leader_priority, 100);
        assert_eq!(listed("ringkeeper.leaderPriority", "101"), defaults);
        assert_eq!(listed("ringkeeper.keeperExtensions", "some"), defaults);
        assert_eq!(listed("no.such.key", "1"), defaults);
    }

    #[test]
    fn the_purge_interval_keeps_its_minutes() {
        for (text, minutes) in [("30m", 30), ("90m", 90), ("2", 120), ("1d", 1440)] {
            let lines = format!("dataDir=/d\nclientPort=1\nautopurge.purgeInterval={text}");
            let loaded = crate::load_texts("/zoo.cfg".as_ref(), &lines, "1", &[]).unwrap();
            let purge = loaded.config.local.storage.retention.purge;

            let interval = purge_interval(purge, &AddedSettings::new(&loaded.effective));

            assert_eq!(interval, Duration::from_mins(minutes), "{text}");
        }
    }

    #[test]
    fn zero_or_less_disables_a_port_or_a_limit() {
        for value in ["0", "-1"] {
            assert_eq!(listed("observerMasterPort", value).observer_master_port, None);
            assert_eq!(listed("multiRead.maxOps", value).multi_read.reads, None);
            assert_eq!(listed("multiRead.maxResponseBytes", value).multi_read.bytes, None);
        }
    }
}
