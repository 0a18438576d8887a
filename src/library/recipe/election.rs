//! Leader election, and the list of the candidates of an election or the holders and waiters of a lock, regardless of
//! which library they use.
//!
//! [`Election`] runs for election until it is dropped. For a single term, take a [`Lock`](super::lock::Lock) with
//! [`Mode::Leader`](super::lock::Mode::Leader).

mod candidate;

use std::collections::HashSet;

use client::{Client, ClientError, Znode};
use proto::record::NO_WATCH;

use crate::lock::Contender;
use crate::view::{Depth, View};
pub use candidate::{Election, Leadership};

/// A client that holds a lock or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The name that the client gave itself.
    pub owner: String,
    /// The data of its znode, of which `owner` is the text.
    pub data: Vec<u8>,
    /// Whether it holds the lock, instead of waiting for it.
    pub is_holder: bool,
    /// Whether it asked for a shared lock.
    pub is_shared: bool,
    /// The id of its session.
    pub session: i64,
    /// Its fencing token.
    pub token: i64,
    /// When it joined the queue, in ms since 1970.
    pub joined_ms: i64,
}

/// Returns the participants of the lock at `path` in queue order, starting with the holders.
///
/// # Errors
/// If the server rejects a request.
pub async fn participants(client: &Client, path: &str) -> Result<Vec<Participant>, ClientError> {
    let view = View::read(client, path, Depth::One, NO_WATCH).await?;
    Ok(in_order(&view))
}

/// Returns each candidate's name in queue order, starting with the leader.
///
/// # Errors
/// If the server rejects a request.
pub async fn candidates(client: &Client, path: &str) -> Result<Vec<String>, ClientError> {
    let participants = participants(client, path).await?;
    Ok(participants.into_iter().map(|candidate| candidate.owner).collect())
}

impl Participant {
    /// Describes the owner of `znode`, as the exclusive holder.
    fn exclusive_holder(znode: &Znode) -> Participant {
        Participant {
            owner: String::from_utf8_lossy(&znode.data).into_owned(),
            data: znode.data.clone(),
            is_holder: true,
            is_shared: false,
            session: znode.stat.ephemeral_owner,
            token: znode.stat.czxid,
            joined_ms: znode.stat.ctime,
        }
    }
}

/// Returns the participants among the children of a lock, in queue order.
fn in_order(view: &View) -> Vec<Participant> {
    let mut contenders: Vec<_> = view
        .znodes()
        .iter()
        .filter_map(|(name, node)| Some((Contender::of(name)?, node)))
        .collect();
    contenders.sort_unstable_by_key(|(contender, _)| *contender);
    // A Ringkeeper participant has several znodes, created in one transaction. List it only once.
    let mut seen_zxids = HashSet::new();
    contenders.retain(|(_, node)| seen_zxids.insert(node.stat.czxid));

    // The lock is held by all readers at the front of the queue, or else by the first contender.
    let front_readers = contenders.iter().take_while(|(contender, _)| contender.is_reader());
    let holder_count = front_readers.count().max(1);

    let mut participants = Vec::new();
    for (position, (contender, node)) in contenders.into_iter().enumerate() {
        participants.push(Participant {
            is_holder: position < holder_count,
            is_shared: contender.is_reader(),
            ..Participant::exclusive_holder(node)
        });
    }
    participants
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;

    #[test]
    fn a_candidate_counts_once() {
        let node = |czxid, data: &str| Znode {
            data: data.into(),
            stat: Stat {
                czxid,
                ..Stat::default()
            },
        };
        let nodes = [
            ("b__lock__0000000004", node(9, "kazoo")),
            ("_c_x-latch-0000000002", node(7, "ours")),
            ("_c_x-lock-0000000001", node(7, "ours")),
            ("config", node(1, "")),
        ];
        let view = View(nodes.into_iter().map(|(name, node)| (name.to_owned(), node)).collect());

        let [leader, waiter] = &in_order(&view)[..] else {
            panic!("expected two candidates")
        };
        assert_eq!(leader.owner, "ours");
        assert!(leader.is_holder);
        assert_eq!(waiter.owner, "kazoo");
        assert!(!waiter.is_holder);
    }
}
