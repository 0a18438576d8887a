//! The retention policy of a topic, which is stored as JSON in its child `retention`.
//!
//! Invariant: publishers change only the limits that they were given. They delete messages only by the stored policy,
//! or by one that they may store but have no room for.

use client::internal::Attempts;
use client::{Client, ClientError};
use proto::record::NO_WATCH;
use serde::{Deserialize, Serialize};

use crate::acl::creator_below;
use crate::contended::{try_create, try_set};
use crate::paths::child;

/// The default number of messages to retain.
pub const RETAINED_DEFAULT: u32 = 10_000;
/// The name of the znode with the policy.
const RETENTION: &str = "retention";

/// The retention policy of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Retention {
    /// The maximum number of messages.
    pub count: u32,
    /// The maximum age of a message, in ms.
    pub age_ms: Option<i64>,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention {
            count: RETAINED_DEFAULT,
            age_ms: None,
        }
    }
}

impl Retention {
    /// Returns the policy of a topic that has stored none. If it has messages, it was filled under an unknown policy,
    /// so it may retain all of them.
    pub(super) fn initial(message_count: i64) -> Retention {
        let count = u32::try_from(message_count).unwrap_or(u32::MAX).max(RETAINED_DEFAULT);
        Retention { count, age_ms: None }
    }
}

/// The limits that a publisher replaces in the stored policy.
#[derive(Clone, Copy, Default)]
pub(super) struct RetentionChange {
    pub count: Option<u32>,
    pub age: AgeChange,
}

/// What a publisher does to the maximum age.
#[derive(Clone, Copy, Default)]
pub(super) enum AgeChange {
    #[default]
    Keep,
    Set(Option<i64>),
}

impl RetentionChange {
    /// Returns the change that sets each limit of `retention` that is not the default.
    pub(crate) fn from_default_to(retention: Retention) -> RetentionChange {
        RetentionChange {
            count: Some(retention.count).filter(|count| *count != RETAINED_DEFAULT),
            age: match retention.age_ms {
                None => AgeChange::Keep,
                age_ms => AgeChange::Set(age_ms),
            },
        }
    }

    /// Applies the change to the policy of `topic`, which has `message_count` messages, and returns the result.
    pub(crate) async fn store(
        self,
        client: &Client,
        topic: &str,
        message_count: i64,
    ) -> Result<Retention, ClientError> {
        let path = child(topic, RETENTION);
        let mut attempts = Attempts::default();
        loop {
            let Some(node) = client.get(&path, NO_WATCH).await? else {
                let first = self.apply(Retention::initial(message_count));
                let creator = creator_below(client, topic).await?;
                try_create(&creator, &path, &encode(first), &mut attempts).await?;
                continue;
            };

            let stored = decode(&node.data, &path)?;
            let wanted = self.apply(stored);
            if wanted == stored {
                return Ok(stored);
            }
            try_set(client, &path, &encode(wanted), node.stat.version, &mut attempts).await?;
        }
    }

    /// Returns `retention` with the limits of this change.
    pub(super) fn apply(self, retention: Retention) -> Retention {
        Retention {
            count: self.count.unwrap_or(retention.count),
            age_ms: match self.age {
                AgeChange::Keep => retention.age_ms,
                AgeChange::Set(age_ms) => age_ms,
            },
        }
    }
}

/// Returns the stored policy of `topic`, if it has one.
pub(super) async fn read(client: &Client, topic: &str) -> Result<Option<Retention>, ClientError> {
    let path = child(topic, RETENTION);
    let node = client.get(&path, NO_WATCH).await?;
    node.map(|node| decode(&node.data, &path)).transpose()
}

fn encode(retention: Retention) -> Vec<u8> {
    serde_json::to_vec(&retention).expect("numbers always serialize")
}

fn decode(data: &[u8], path: &str) -> Result<Retention, ClientError> {
    serde_json::from_slice(data).map_err(|error| {
        let problem = format!("not a retention policy: {error}; delete the znode, and set the retention again");
        ClientError::invalid_data(path, problem)
    })
}
