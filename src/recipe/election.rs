//! Lists the leader and the other candidates of an election, regardless of which library they use.
//!
//! To run for election, acquire a [`Lock`](super::lock::Lock) with [`Mode::Leader`](super::lock::Mode::Leader).

use client::error::ClientError;
use client::handle::Client;

use crate::lock::Contender;
use crate::view::{Depth, View};

/// Returns each candidate's data in queue order, starting with the leader.
///
/// # Errors
/// If the server rejects a request.
pub async fn candidates(client: &Client, path: &str) -> Result<Vec<String>, ClientError> {
    Ok(in_order(&View::read(client, path, Depth::One, false).await?))
}

fn in_order(view: &View) -> Vec<String> {
    let all = view.0.iter();
    let mut contenders: Vec<_> = all.filter_map(|(name, node)| Some((Contender::of(name)?.number, node))).collect();
    contenders.sort_unstable_by_key(|(number, _)| *number);
    // A Ringkeeper candidate has several znodes, created in one transaction. List it only once.
    let mut seen = Vec::new();
    contenders.retain(|(_, node)| {
        !seen.contains(&node.stat.czxid) && {
            seen.push(node.stat.czxid);
            true
        }
    });
    contenders.into_iter().map(|(_, node)| String::from_utf8_lossy(&node.data).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use proto::record::Stat;

    use super::*;
    use client::znodes::Znode;

    #[test]
    fn a_candidate_counts_once() {
        let node = |czxid, data: &str| Znode { data: data.into(), stat: Stat { czxid, ..Stat::default() } };
        let nodes = [
            ("b__lock__0000000004", node(9, "kazoo")),
            ("_c_x-latch-0000000002", node(7, "ours")),
            ("_c_x-lock-0000000001", node(7, "ours")),
            ("config", node(1, "")),
        ];
        let view = View(nodes.into_iter().map(|(name, node)| (name.to_owned(), node)).collect());
        assert_eq!(in_order(&view), ["ours", "kazoo"]);
    }
}
