//! The settings that [`Config`](crate::Config) has no field for. Programs can build and destructure a `Config`, so a new
//! field would break them.

use std::str::FromStr;

use proto::keeper::Extensions;

use crate::{EffectiveSetting, Origin};

/// Further settings of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddedSettings {
    /// `ringkeeper.dataMemoryMb`: the limit for one copy of the tree, in bytes; 0 means no limit. Default `None` (`auto`).
    pub data_limit_bytes: Option<u64>,
    keeper_extensions: Extensions,
    /// `ringkeeper.leaderPriority`: from 0 to 100. A leader hands over to a voter with a higher one. Default 1.
    pub leader_priority: u8,
    /// `observerMasterPort`: the port on which a voter accepts ZooKeeper observers. Default `None`.
    pub observer_master_port: Option<u16>,
    multi_read: MultiReadLimits,
    pub(crate) limits: LimitSettings,
}

/// The limits that are `auto` by default, other than that of the data. `None` is `auto`, and 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LimitSettings {
    /// The number that `ringkeeper.connectionMemoryMb=auto` stood for at the start. `None` if the setting is a number.
    pub auto_connection_mib: Option<u32>,
    /// `ringkeeper.watchMemoryMb`.
    pub watch_mib: Option<u64>,
    /// `ringkeeper.maxSessions`.
    pub sessions: Option<u64>,
    /// `ringkeeper.maxEphemeralsPerSession`.
    pub ephemerals: Option<u64>,
}

/// The limits of one multiRead. `None`, the default, means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MultiReadLimits {
    /// `multiRead.maxOps`: the number of reads.
    pub reads: Option<u64>,
    /// `multiRead.maxResponseBytes`: the total length of the data and the child names.
    pub bytes: Option<u64>,
}

impl AddedSettings {
    /// Reads the settings from those that [`load`](crate::load) has validated. One that is not listed has its default.
    pub fn new(settings: &[EffectiveSetting]) -> AddedSettings {
        AddedSettings {
            data_limit_bytes: number::<u32>(settings, "ringkeeper.dataMemoryMb").map(|mib| u64::from(mib) << 20),
            keeper_extensions: match text(settings, "ringkeeper.keeperExtensions") {
                Some("off") => Extensions::Off,
                Some("all") => Extensions::All,
                _ => Extensions::Reads,
            },
            leader_priority: number(settings, "ringkeeper.leaderPriority").unwrap_or(1),
            observer_master_port: number(settings, "observerMasterPort").filter(|port| *port > 0),
            multi_read: MultiReadLimits {
                reads: number(settings, "multiRead.maxOps").filter(|reads| *reads > 0),
                bytes: number(settings, "multiRead.maxResponseBytes").filter(|bytes| *bytes > 0),
            },
            limits: LimitSettings {
                auto_connection_mib: default_number(settings, "ringkeeper.connectionMemoryMb"),
                watch_mib: number(settings, "ringkeeper.watchMemoryMb"),
                sessions: number(settings, "ringkeeper.maxSessions"),
                ephemerals: number(settings, "ringkeeper.maxEphemeralsPerSession"),
            },
        }
    }
}

/// Returns `ringkeeper.keeperExtensions`. It is not a public field, because that would make its type part of the stable API.
pub fn keeper_extensions(added: &AddedSettings) -> Extensions {
    added.keeper_extensions
}

/// Returns the `multiRead.*` settings. Like [`keeper_extensions`], they are not part of the stable API.
pub fn multi_read_limits(added: &AddedSettings) -> MultiReadLimits {
    added.multi_read
}

/// Returns the number of a setting that has its default.
fn default_number(settings: &[EffectiveSetting], key: &str) -> Option<u32> {
    let setting = settings
        .iter()
        .find(|setting| setting.key == key && setting.origin == Origin::Default)?;
    setting.value.parse().ok()
}

fn number<T: FromStr>(settings: &[EffectiveSetting], key: &str) -> Option<T> {
    text(settings, key)?.parse().ok()
}

fn text<'s>(settings: &'s [EffectiveSetting], key: &str) -> Option<&'s str> {
    settings
        .iter()
        .find(|setting| setting.key == key)
        .map(|setting| &*setting.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(lines: &str) -> AddedSettings {
        let text =
            format!("dataDir=/d\nclientPort=1\ninitLimit=5\nsyncLimit=2\nserver.1=a:2:3\nserver.2=b:2:3\n{lines}");
        AddedSettings::new(
            &crate::load_texts("/zoo.cfg".as_ref(), &text, "1", &[])
                .unwrap()
                .effective,
        )
    }

    #[test]
    fn values_are_read_as_they_were_validated() {
        assert_eq!(added("ringkeeper.connectionMemoryMb=64"), AddedSettings::new(&[]));
        let added = added("ringkeeper.dataMemoryMb = +3 \nringkeeper.leaderPriority=0");
        assert_eq!((added.data_limit_bytes, added.leader_priority), (Some(3 << 20), 0));
    }
}
