//! `transfer-leader`: makes another member the leader, and waits until it leads.

use std::process::ExitCode;
use std::slice;

use clap::Args;
use client::connect_string::Address;
use client::survey::{ServerStats, server_stats, survey};
use client::{Client, members};
use futures_lite::future;
use output::{errln, outln};
use proto::record::{ControlReply, ControlRequest, NO_MEMBER};
use shell::control::{self, ControlError, EFFECT_TIMEOUT_MS, MemberStatus, NO_SESSION};
use shell::member_survey::is_leaderless;

use crate::error::{CommandError, report_exit};
use crate::exit::Exit;
use crate::options::client::{ClientArguments, RESPONSE_TIMEOUT_MS};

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
pub(crate) struct Arguments {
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
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let client = arguments.client.client();
    report_exit(arguments.client.drive(&client, transfer(arguments, &client)))
}

async fn transfer(arguments: &Arguments, client: &Client) -> Result<ExitCode, CommandError> {
    let failed = |error: ControlError| CommandError::from(format!("cannot transfer leadership: {error}"));
    let requested = async { request(arguments, client).await.map_err(failed) };
    let (own_id, reply) = future::or(requested, fail_if_unreachable(&arguments.client, client)).await?;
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
        let only_server = match &arguments.client.server.servers[..] {
            [server] if own_id == successor => Some(server),
            _ => None,
        };
        wait_for_successor(client, epoch, successor, only_server).await?;
        outln!("Leadership moved from member {leader} to member {successor}.");
    }
    Ok(Exit::Success.into())
}

/// Fails unless `successor` leads an epoch after `epoch`. `only_server` is the successor's address, if the client knows
/// no other server.
async fn wait_for_successor(
    client: &Client,
    epoch: i64,
    successor: i64,
    only_server: Option<&Address>,
) -> Result<(), CommandError> {
    match next_leader(client, epoch, successor, only_server).await {
        Some(next) if next == successor => Ok(()),
        Some(next) => Err(format!("member {successor} did not take over, and member {next} leads; try again").into()),
        None => {
            let limit_s = EFFECT_TIMEOUT_MS / 1000;
            Err(format!("no new leader was seen within {limit_s} s; run `ringkeeper status --all`").into())
        }
    }
}

/// Sends the request. Returns the id of the client's member, and the reply.
async fn request(arguments: &Arguments, client: &Client) -> Result<(i64, ControlReply), ControlError> {
    // A sync succeeds only with a leader. This keeps a member that is cut off from reporting its former leader.
    client.sync("/").await?;
    let own_id = control::status(client, NO_MEMBER, NO_SESSION).await?.id;
    // Detect a standalone server here. It would reject the request for a missing permission, which is misleading.
    if own_id == NO_MEMBER {
        return Err(ControlError::Refused(
            "the server is standalone, not part of an ensemble".to_owned(),
        ));
    }

    let request = build_request(arguments, client).await?;
    Ok((own_id, control::send(client, &request).await?))
}

/// Creates the request. It lists the candidates that are draining or cannot be asked, because the leader learns only
/// a moment later that a drain has begun or ended.
async fn build_request(arguments: &Arguments, client: &Client) -> Result<ControlRequest, ControlError> {
    let current = members::current(client).await?;
    let mut draining = Vec::new();
    let mut unchecked = Vec::new();
    for voter in current.voters().iter() {
        let id = voter.to_u64().cast_signed();
        let is_candidate = arguments.to.is_none_or(|to| to == id);
        if !is_candidate {
            continue;
        }
        match control::status(client, id, NO_SESSION).await {
            Ok(status) if status.stats.is_draining() => draining.push(id),
            Ok(_) => {}
            Err(_) => unchecked.push(id),
        }
    }

    Ok(ControlRequest::TransferLeader {
        successor: arguments.to.unwrap_or(NO_MEMBER),
        draining,
        unchecked,
        is_dry_run: arguments.dry_run,
    })
}

/// Waits for the leader of an epoch after `epoch`, and returns its id. `only_server` is the address of `successor` if
/// the client knows no other.
async fn next_leader(client: &Client, epoch: i64, successor: i64, only_server: Option<&Address>) -> Option<i64> {
    let reported = async {
        let has_new_leader = |status: &MemberStatus| status.epoch > epoch && status.leader != NO_MEMBER;
        let status = control::wait_for_status(client, NO_SESSION, has_new_leader).await?;
        Some(status.leader)
    };

    // With leaderServes=no, the successor closes its client connections on becoming the leader. A client that knows no
    // other server then receives no status, so also check the successor's mode without a session.
    let closed_by_successor = async {
        let Some(server) = only_server else {
            return future::pending().await;
        };
        loop {
            client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            let responses = survey(slice::from_ref(server), server_stats).await;
            if responses[0].as_ref().is_ok_and(|stats| stats.mode == "leader") {
                return Some(successor);
            }
        }
    };
    future::or(reported, closed_by_successor).await
}

/// Fails once the client has had no connection for a while, with the cause that the servers report.
async fn fail_if_unreachable<T>(arguments: &ClientArguments, client: &Client) -> Result<T, CommandError> {
    client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
    let servers = &arguments.server.servers;
    let responses = survey(servers, server_stats).await;
    for (server, response) in servers.iter().zip(responses) {
        if let Ok(stats) = response
            && let Some(cause) = why_no_session(server, &stats)
        {
            return Err(format!("cannot transfer leadership: {cause}").into());
        }
    }
    Err(arguments.unreachable_error(client))
}

/// Returns why a server that responds accepts no session, if its statistics show that.
fn why_no_session(server: &Address, stats: &ServerStats) -> Option<String> {
    if is_leaderless(stats) {
        return Some(format!(
            "{server} has no leader; check that a majority of the members is running"
        ));
    }
    let refusal = stats.refusal.as_ref()?;
    Some(format!(
        "{server} accepts no sessions ({refusal}); pass another member with --server"
    ))
}
