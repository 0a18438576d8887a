//! Measures how many transactions each server lags behind, although the servers answer at different times.
//!
//! Under writes, a later answer has a higher zxid, so the answers to one round of queries cannot be compared. If they
//! differ, the leader is asked again, and the others only after it has answered.
//!
//! Invariant: a server is compared only with zxids that were reported before it was asked. A slow answer can therefore
//! make a lag look smaller, by the writes during the delay, but never larger.

use std::{io, slice};

use client::connect_string::Address;
use client::four_letter::send_command;
use client::survey::{ServerStats, survey};
use ids::Zxid;

/// The newest transaction that is known to have existed before the servers were last asked.
#[derive(Clone, Copy)]
pub(crate) struct Baseline(Zxid);

impl Baseline {
    /// Finds the baseline for `responses`, which are those of `servers`. If it asks the servers again, it updates their
    /// modes and zxids, and replaces the response of a server that fails with the error.
    pub(crate) async fn measure(servers: &[Address], responses: &mut [io::Result<ServerStats>]) -> Baseline {
        let serving = serving_zxids(responses);
        let first_round = newest_transaction(&serving);
        let all_agree = serving.iter().all(|server| server.zxid == serving[0].zxid);
        // A deposed leader may still report that it leads, so the zxid decides between two leaders.
        let source = serving.iter().max_by_key(|server| (server.is_leader, server.zxid));
        let Some(source) = source.filter(|_| !all_agree) else {
            return Baseline(first_round);
        };

        ask_again(servers, responses, slice::from_ref(&source.index)).await;
        let baseline = newest_transaction(&serving_zxids(responses)).max(first_round);

        let indexes = serving.iter().map(|server| server.index);
        let others: Vec<usize> = indexes.filter(|index| *index != source.index).collect();
        ask_again(servers, responses, &others).await;
        Baseline(baseline)
    }

    /// Returns how many transactions `server` lacks, or `None` if it is in an older epoch or does not serve.
    pub(crate) fn lag_of(self, server: &ServerStats) -> Option<u64> {
        let Baseline(newest) = self;
        let zxid = Zxid::from_u64(server.zxid);
        if server.mode.is_empty() || zxid.epoch() < newest.epoch() {
            None
        } else if server.mode == "leader" {
            // A follower that commits early can be ahead, but the leader has every transaction of its epoch.
            Some(0)
        } else {
            Some(newest.to_u64().saturating_sub(server.zxid))
        }
    }
}

/// What a serving server has reported.
struct ServerZxid {
    /// Its position among the responses.
    index: usize,
    is_leader: bool,
    zxid: Zxid,
}

fn serving_zxids(responses: &[io::Result<ServerStats>]) -> Vec<ServerZxid> {
    let mut serving = Vec::new();
    for (index, response) in responses.iter().enumerate() {
        if let Ok(stats) = response
            && !stats.mode.is_empty()
        {
            serving.push(ServerZxid {
                index,
                is_leader: stats.mode == "leader",
                zxid: Zxid::from_u64(stats.zxid),
            });
        }
    }
    serving
}

/// Returns the highest zxid of a transaction, or zero. A new ZooKeeper leader reports the start of its epoch, which is
/// not a transaction, so its followers do not lack it.
fn newest_transaction(servers: &[ServerZxid]) -> Zxid {
    let zxids = servers.iter().map(|server| server.zxid);
    let newest = zxids.filter(|zxid| zxid.counter() > 0).max();
    newest.unwrap_or(Zxid::ZERO)
}

/// Asks the servers at `indexes` for their mode and zxid, in parallel, and updates their responses.
async fn ask_again(servers: &[Address], responses: &mut [io::Result<ServerStats>], indexes: &[usize]) {
    let addresses: Vec<Address> = indexes.iter().map(|index| servers[*index].clone()).collect();
    let answers = survey(&addresses, summary).await;
    for (&index, answer) in indexes.iter().zip(answers) {
        match (&mut responses[index], answer) {
            (Ok(stats), Ok(latest)) => {
                stats.mode = latest.mode;
                stats.zxid = latest.zxid;
            }
            (response, answer) => *response = answer,
        }
    }
}

/// Queries only `srvr`, so that no further query delays the result.
fn summary(server: &Address) -> io::Result<ServerStats> {
    let srvr = send_command(server, "srvr")?.unwrap_or_default();
    let no_output = "";
    Ok(ServerStats::read(&srvr, no_output, no_output))
}
