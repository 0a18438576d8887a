//! A read-only listing of all known settings, for documentation.

use super::{Key, TOPICS};
pub use super::{KeySupport, Scope};
use crate::value;

/// A group of related settings.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The heading of the group.
    pub title: &'static str,
    /// The settings, in the order in which `check-config` prints them.
    pub settings: Vec<KnownSetting>,
}

/// The description of one setting.
#[derive(Clone, Debug)]
pub struct KnownSetting {
    /// The name in zoo.cfg. A trailing `*` matches every name with that prefix.
    pub name: &'static str,
    /// What the setting does, in one sentence of Markdown. If it has no effect, what it does in ZooKeeper.
    pub description: &'static str,
    /// Where the setting may be given.
    pub scope: Scope,
    /// The default value. `None` if there is none, or if it depends on other settings.
    pub default: Option<&'static str>,
    /// The allowed values with their unit, as error messages describe them.
    pub allowed: String,
    /// Whether the setting has an effect in Ringkeeper.
    pub support: KeySupport,
}

/// Returns every setting that the server knows, by topic.
pub fn topics() -> Vec<Topic> {
    TOPICS
        .into_iter()
        .map(|(title, keys)| Topic {
            title,
            settings: keys.iter().map(describe).collect(),
        })
        .collect()
}

fn describe(key: &Key) -> KnownSetting {
    KnownSetting {
        name: key.name,
        description: key.description,
        scope: key.scope,
        default: key.default,
        allowed: value::allowed(key.kind),
        support: key.state,
    }
}
