//! Leader election, and the list of the candidates of an election or the holders and waiters of a lock, regardless of
//! which library they use.
//!
//! [`Election`] runs for election until it is dropped. For a single term, take a [`Lock`](super::lock::Lock) with
//! [`Mode::Leader`](super::lock::Mode::Leader).

mod candidate;

use std::collections::HashSet;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::Znode;

use crate::lock::Contender;
use crate::view::{Depth, View};
pub use candidate::{Election, Leadership};

/// A client that holds a lock or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The name that the client gave itself.
    pub owner: String,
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
    Ok(in_order(&View::read(client, path, Depth::One, false).await?))
}

/// Returns each candidate's name in queue order, starting with the leader.
///
/// # Errors
/// If the server rejects a request.
pub async fn candidates(client: &Client, path: &str) -> Result<Vec<String>, ClientError> {
    Ok(participants(client, path)
        .await?
        .into_iter()
        .map(|candidate| candidate.owner)
        .collect())
}

impl Participant {
    fn of(Znode { data, stat }: &Znode, is_holder: bool, is_shared: bool) -> Participant {
        let owner = String::from_utf8_lossy(data).into_owned();
        Participant {
            owner,
            is_holder,
            is_shared,
            session: stat.ephemeral_owner,
            token: stat.czxid,
            joined_ms: stat.ctime,
        }
    }
}

fn in_order(view: &View) -> Vec<Participant> {
    let mut contenders: Vec<_> = view
        .0
        .iter()
        .filter_map(|(name, node)| Some((Contender::of(name)?, node)))
        .collect();
    contenders.sort_unstable_by_key(|(contender, _)| *contender);
    // A Ringkeeper participant has several znodes, created in one transaction. List it only once.
    let mut transactions = HashSet::new();
    contenders.retain(|(_, node)| transactions.insert(node.stat.czxid));
    let holders = contenders
        .iter()
        .take_while(|(contender, _)| contender.is_reader())
        .count()
        .max(1);
    let participants = contenders
        .into_iter()
        .enumerate()
        .map(|(position, (contender, node))| Participant::of(node, position < holders, contender.is_reader()));
    participants.collect()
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
        let listed: Vec<_> = in_order(&view)
            .into_iter()
            .map(|one| (one.owner, one.is_holder))
            .collect();
        assert_eq!(listed, [("ours".into(), true), ("kazoo".into(), false)]);
    }
}
