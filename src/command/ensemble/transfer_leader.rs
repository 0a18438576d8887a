//! `transfer-leader`: makes another member the leader, and waits until it leads.

use std::process::ExitCode;
use std::slice;

use clap::Args;
use cli::control::{self, ControlError, EFFECT_TIMEOUT_MS};
use client::connect_string::Address;
use client::handle::Client;
use client::members;
use client::survey::{ServerStats, server_stats, survey};
use futures_lite::future;
use output::{errln, outln};
use proto::record::{ControlReply, ControlRequest, NO_MEMBER};

use crate::command::exit::Exit;
use crate::command::options::client::{ClientArguments, CommandError, RESPONSE_TIMEOUT_MS, report_exit};

/// Move leadership to another member, without failing a request.
///
/// Works at any member that accepts clients. Requires write permission on /zookeeper/config.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 0 once the member leads, or if it already did, and with 1 otherwise.

Examples:
  ringkeeper transfer-leader --server one.example:2181 --auth digest:super:secret
      Move leadership to the member with the highest priority and the least lag
  ringkeeper transfer-leader --server one.example:2181 --auth digest:super:secret --to 2 --dry-run
      Check whether member 2 can take over"
)]
pub struct Arguments {
    #[command(flatten)]
    client: ClientArguments,
    /// The server id of the new leader. By default, the leader chooses by priority, and then by lag.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i64).range(0..))]
    to: Option<i64>,
    /// Check the transfer, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// Runs `ringkeeper transfer-leader`, and returns its exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let client = arguments.client.client();
    report_exit(arguments.client.drive(&client, transfer(arguments, &client)))
}

async fn transfer(arguments: &Arguments, client: &Client) -> Result<ExitCode, CommandError> {
    let failed = |error: ControlError| CommandError::from(format!("cannot transfer leadership: {error}"));
    let requested = async { request(arguments, client).await.map_err(failed) };
    let (own_id, reply) = future::or(requested, unreachable(&arguments.client, client)).await?;
    let ControlReply::TransferLeader {
        leader,
        successor,
        epoch,
        zookeeper_members,
    } = reply
    else {
        return Err(failed(ControlError::WrongReply));
    };
    for id in zookeeper_members {
        errln!("warning: member {id} runs ZooKeeper, which disconnects its clients when the leader changes");
    }
    if successor == leader {
        outln!("Member {leader} is the leader already.");
    } else if arguments.dry_run {
        outln!("Leadership would move from member {leader} to member {successor}.");
    } else {
        let servers = &arguments.client.server.servers;
        let only_server = (own_id == successor && servers.len() == 1).then(|| (own_id, &servers[0]));
        match next_leader(client, epoch, only_server).await {
            Some(next) if next == successor => outln!("Leadership moved from member {leader} to member {successor}."),
            Some(next) => {
                return Err(format!("member {successor} did not take over, and member {next} leads; try again").into());
            }
            None => {
                let limit_s = EFFECT_TIMEOUT_MS / 1000;
                return Err(format!("no new leader was seen within {limit_s} s; run `ringkeeper status --all`").into());
            }
        }
    }
    Ok(Exit::Success.into())
}

/// Sends the request. Returns the id of the client's member, and the reply.
async fn request(arguments: &Arguments, client: &Client) -> Result<(i64, ControlReply), ControlError> {
    // A member that is cut off must not name its former leader.
    client.sync("/").await?;
    let own_id = control::status(client, NO_MEMBER, 0).await?.id;
    // The server would check the permission first, although credentials cannot help.
    if own_id == NO_MEMBER {
        return Err(ControlError::Refused(
            "the server is standalone, not part of an ensemble".to_owned(),
        ));
    }
    let mut draining = Vec::new();
    let mut unchecked = Vec::new();
    // Earlier releases do not report a drain to their leader.
    for id in members::current(client)
        .await?
        .voters()
        .iter()
        .map(|sid| sid.to_u64().cast_signed())
    {
        if arguments.to.is_none_or(|to| to == id) {
            match control::status(client, id, 0).await {
                Ok(status) if status.stats.is_draining() => draining.push(id),
                Ok(_) => {}
                Err(_) => unchecked.push(id),
            }
        }
    }
    let successor = arguments.to.unwrap_or(NO_MEMBER);
    let is_dry_run = arguments.dry_run;
    let request = ControlRequest::TransferLeader {
        successor,
        draining,
        unchecked,
        is_dry_run,
    };
    Ok((own_id, control::send(client, &request).await?))
}

/// Waits for the leader of an epoch after `epoch`. `successor` is given if it is the client's only server.
async fn next_leader(client: &Client, epoch: i64, successor: Option<(i64, &Address)>) -> Option<i64> {
    let reported = async {
        let status = control::wait_for_status(client, 0, |status| status.epoch > epoch && status.leader != NO_MEMBER);
        Some(status.await?.leader)
    };
    // With leaderServes=no, the successor closes its connections on becoming the leader.
    let closed_by_successor = async {
        let Some((id, server)) = successor else {
            return future::pending().await;
        };
        loop {
            client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            if survey(slice::from_ref(server), server_stats)
                .await
                .remove(0)
                .is_ok_and(|stats| stats.mode == "leader")
            {
                return Some(id);
            }
        }
    };
    future::or(reported, closed_by_successor).await
}

/// Fails once the client has had no connection for a while, with the cause that the servers report.
async fn unreachable<T>(arguments: &ClientArguments, client: &Client) -> Result<T, CommandError> {
    client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
    let servers = &arguments.server.servers;
    let cause = |(server, stats): (&Address, std::io::Result<ServerStats>)| match stats.ok()? {
        stats if matches!(&*stats.mode, "" | "read-only") => Some(format!(
            "{server} has no leader; check that a majority of the members is running"
        )),
        stats => Some(format!(
            "{server} accepts no sessions ({}); pass another member with --server",
            stats.refusal?
        )),
    };
    let cause = servers.iter().zip(survey(servers, server_stats).await).find_map(cause);
    Err(cause.map_or_else(
        || arguments.unreachable_error(client),
        |cause| format!("cannot transfer leadership: {cause}").into(),
    ))
}
