//! `rebalance`: spreads the client connections evenly over the members, once.
//!
//! The work is done in rounds. In a round, each selected member compares its number of connections with those of the
//! other members, closes some if it has too many, and reports the counts (`admin::balance`). The members decide which
//! connections to close. This command starts each round, and decides when to stop.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::balance::messages::{Availability, MemberLoad, Rate, RebalanceRequest, RebalanceRound, Unlisted, describe};
use admin::balance::plan::{self, Spread};
use clap::Args;
use output::{errln, outln};
use time_format::duration;
use tokio::task::JoinError;

use super::admin_port::{self, AdminError, AdminPort};
use crate::options::credentials::Credentials;
use crate::options::targets::{TargetError, Targets};

/// The command gives up after this many consecutive rounds in which the members were uneven and closed nothing.
const FUTILE_ROUNDS_MAX: u32 = 3;
/// The time for disconnected clients to reconnect, before the shares count as final. A Java client may wait 2 s.
const RECONNECT_WAIT: Duration = Duration::from_secs(2);

/// Spread the client connections evenly over the members.
///
/// Members that have more than their share close connections gradually, and their clients reconnect to other members.
/// Sessions that own ephemerals, local sessions, ClickHouse and clients of `ringkeeper proxy` are spared. Nothing is
/// closed while a member lags behind the leader. A member that receives none of the disconnected clients is left out.
///
/// Only the selected members close connections. All other members are still destinations.
///
/// On the member's host, root and the server's user need no credentials. Other callers need those of an administrator,
/// such as the super user.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 0 if the members end within 10 % or 4 connections of each other, and with 1 otherwise.
Observers that are left out do not count.

Examples:
  ringkeeper rebalance
      Let the member on this host close its excess connections, as after a rolling restart
  ringkeeper rebalance --server one.example:2181 --all
      Even out all members, if this host can reach their admin ports
  ringkeeper rebalance --dry-run
      Show how many connections each member has, and how many it would close"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    targets: Targets,
    /// The most connections that each member closes per second.
    #[arg(long, value_name = "N", default_value = "50")]
    rate: Rate,
    /// Start no further round after this time, as in 90s or 10m; a plain number is in seconds.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::seconds)]
    timeout: Duration,
    /// Close nothing, and show what would be closed.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    credentials: Credentials,
}

/// Why the members were not made even.
#[derive(Debug, thiserror::Error)]
enum RebalanceError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    Task(#[from] JoinError),
    /// Holds the reason for each server.
    #[error("{}", .0.join("; "))]
    AllUnavailable(Vec<String>),
    /// Holds the state of the member that prevents it.
    #[error("no client is moved while {0}. Check it with `ringkeeper status`")]
    Blocked(String),
    #[error("the members are uneven: run the command without --dry-run to close the excess connections")]
    DryRun,
    /// Holds the reason for each member that has too many connections.
    #[error("the members stay uneven: {}", .0.join("; "))]
    Stuck(Vec<String>),
    #[error("the members are uneven after {} s: raise --timeout or --rate", .0.as_secs_f64())]
    TimedOut(Duration),
    #[error("the members stay uneven: check that clients list and reach member {0}, and retry in a minute")]
    UnlistedVoter(u64),
    #[error("member {0} cannot connect to the client port of a running member: check the ports in the member list")]
    Isolated(u64),
}

/// Runs `ringkeeper rebalance`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    admin_port::run(rebalance(arguments))
}

/// Runs rounds until the members are even, or until further rounds cannot help.
async fn rebalance(arguments: &Arguments) -> Result<(), RebalanceError> {
    let deadline = Instant::now() + arguments.timeout;
    let mut ports = Vec::new();
    for client in arguments.targets.clients(arguments.credentials.0.as_ref())? {
        ports.push(AdminPort::new(client, &arguments.credentials)?);
    }
    let request = RebalanceRequest {
        rate: arguments.rate,
        dry_run: arguments.dry_run,
    };

    let mut progress = Progress::new();
    loop {
        let mut rounds = run_round(&mut ports, request).await?;
        let unlisted = remove_unlisted(&mut rounds);
        // Each member reports slightly different counts. The spread is even only if it is even in every report.
        let uneven = rounds.iter().find(|round| plan::spread(&round.members) != Spread::Even);
        let members = &uneven.unwrap_or(&rounds[0]).members;
        let spread = plan::spread(members);
        let closed = rounds.iter().map(|round| round.closed).sum();
        progress.print(members, closed);
        progress.record(&spread, closed);

        let is_late = Instant::now() >= deadline;
        match spread {
            Spread::Even if Instant::now() >= progress.settled_at => {
                warn_about_unlisted(&unlisted);
                check_unlisted(&unlisted)?;
                check_complete(&rounds)?;
                outln!("the members are even");
                return Ok(());
            }
            Spread::Blocked(member) if is_late || arguments.dry_run => {
                return Err(RebalanceError::Blocked(member.to_string()));
            }
            Spread::Uneven if arguments.dry_run => {
                print_plan(members);
                return Err(RebalanceError::DryRun);
            }
            Spread::Uneven if progress.futile_rounds == FUTILE_ROUNDS_MAX => return Err(why_stuck(members, &rounds)),
            Spread::Uneven if is_late => return Err(RebalanceError::TimedOut(arguments.timeout)),
            // Another round may help.
            _ => {}
        }
    }
}

/// What the rounds have achieved so far.
struct Progress {
    /// The number of consecutive rounds in which the members were uneven and closed nothing.
    futile_rounds: u32,
    /// When all disconnected clients should have reconnected.
    settled_at: Instant,
    last_line: String,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            futile_rounds: 0,
            settled_at: Instant::now(),
            last_line: String::new(),
        }
    }

    /// Prints the result of a round, unless it equals that of the previous one.
    fn print(&mut self, members: &[MemberLoad], closed: usize) {
        let line = format!("connections: {}; closed {closed}", describe(members));
        if line != self.last_line {
            outln!("{line}");
            self.last_line = line;
        }
    }

    /// Records a round in which the members have closed `closed` connections.
    fn record(&mut self, spread: &Spread, closed: usize) {
        if *spread == Spread::Uneven && closed == 0 {
            self.futile_rounds += 1;
        } else {
            self.futile_rounds = 0;
        }
        if closed > 0 {
            self.settled_at = Instant::now() + RECONNECT_WAIT;
        }
    }
}

/// Runs a round on all members at once, and returns at least one result. Servers that cannot take part are removed.
async fn run_round(
    ports: &mut Vec<AdminPort>,
    request: RebalanceRequest,
) -> Result<Vec<RebalanceRound>, RebalanceError> {
    let start = |mut port: AdminPort| {
        tokio::spawn(async move {
            let round = port.post("rebalance", request).await;
            (round, port)
        })
    };
    let tasks: Vec<_> = ports.drain(..).map(start).collect();

    let mut rounds = Vec::new();
    let mut failures = Vec::new();
    for task in tasks {
        let (round, port) = task.await?;
        match round {
            Ok(round) => {
                rounds.push(round);
                ports.push(port);
            }
            Err(AdminError::Unavailable(reason)) => failures.push(reason),
            Err(error) => return Err(error.into()),
        }
    }

    if rounds.is_empty() {
        return Err(RebalanceError::AllUnavailable(failures));
    }
    for reason in &failures {
        errln!("warning: {reason}. That server closes no connections");
    }
    Ok(rounds)
}

/// Removes the unlisted members from every report in `rounds`, and returns them. A member is unlisted if disconnected
/// clients do not move to it. Only a member that closes connections can detect this, so one report is enough.
fn remove_unlisted(rounds: &mut [RebalanceRound]) -> BTreeSet<Unlisted> {
    let unlisted: BTreeSet<Unlisted> = rounds.iter().flat_map(|round| &round.unlisted).copied().collect();
    let is_unlisted = |id| unlisted.iter().any(|member| member.id == id);
    for round in rounds {
        round
            .members
            .retain(|member| member.state != Availability::Accepting || !is_unlisted(member.id));
    }
    unlisted
}

fn warn_about_unlisted(unlisted: &BTreeSet<Unlisted>) {
    for Unlisted { id, .. } in unlisted {
        errln!("warning: member {id} is left out, because the disconnected clients do not list it, or cannot reach it");
    }
}

/// Fails if an unlisted member is a voter: a rolling restart must not continue while clients cannot reach a voter.
fn check_unlisted(unlisted: &BTreeSet<Unlisted>) -> Result<(), RebalanceError> {
    match unlisted.iter().find(|member| !member.is_observer) {
        Some(voter) => Err(RebalanceError::UnlistedVoter(voter.id)),
        None => Ok(()),
    }
}

/// Fails if the members only seem even because one cannot query the others, and so takes them to be down.
fn check_complete(rounds: &[RebalanceRound]) -> Result<(), RebalanceError> {
    let is_down = |round: &RebalanceRound, id| {
        round
            .members
            .iter()
            .any(|member| member.id == id && member.state == Availability::Down)
    };

    for round in rounds {
        let others: Vec<u64> = round
            .members
            .iter()
            .map(|member| member.id)
            .filter(|id| *id != round.id)
            .collect();
        let sees_no_other_member = !others.is_empty() && others.iter().all(|id| is_down(round, *id));
        let is_running = |other: &RebalanceRound| !is_down(other, other.id);
        let misses_running_member = rounds.iter().any(|other| is_down(round, other.id) && is_running(other));
        if sees_no_other_member || misses_running_member {
            return Err(RebalanceError::Isolated(round.id));
        }
    }
    Ok(())
}

/// Prints what each member would close.
fn print_plan(members: &[MemberLoad]) {
    for (id, excess) in crowded(members) {
        outln!("member {id} has {excess} more than the mean");
    }
}

/// Returns the error that explains, for each member with too many connections, why it closes none.
fn why_stuck(members: &[MemberLoad], rounds: &[RebalanceRound]) -> RebalanceError {
    let reason = |(id, excess)| {
        let cause = if rounds.iter().any(|round| round.id == id) {
            "its clients are spared, or have been disconnected before"
        } else {
            "it took no part: run the command on its host, or with --all if its admin port is reachable from here \
             (a ZooKeeper member cannot take part)"
        };
        format!("member {id} has {excess} more than the mean, but {cause}")
    };
    RebalanceError::Stuck(crowded(members).map(reason).collect())
}

/// Returns the id and the excess of each member that has too many connections.
fn crowded(members: &[MemberLoad]) -> impl Iterator<Item = (u64, usize)> {
    members
        .iter()
        .map(|member| (member.id, plan::excess(members, member.id)))
        .filter(|(_, excess)| *excess > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Availability::{Accepting, Down};

    /// Returns the result of member `id`, which sees the members 1 to 3 in these states.
    fn round(id: u64, states: [Availability; 3]) -> RebalanceRound {
        let members = (1..)
            .zip(states)
            .map(|(id, state)| MemberLoad {
                id,
                state,
                connections: 0,
            })
            .collect();
        RebalanceRound {
            id,
            members,
            closed: 0,
            unlisted: Vec::new(),
        }
    }

    #[test]
    fn only_an_observer_may_stay_empty() {
        for is_observer in [true, false] {
            let unlisted = vec![Unlisted { id: 3, is_observer }];
            let mut rounds = [
                round(2, [Accepting; 3]),
                RebalanceRound {
                    unlisted,
                    ..round(1, [Accepting; 3])
                },
            ];

            let removed = remove_unlisted(&mut rounds);

            assert_eq!(check_unlisted(&removed).is_ok(), is_observer);
            assert_eq!(rounds[0].members.len(), 2);
        }
    }

    /// Regression: members that could not query each other each saw only themselves, and so counted as even.
    #[test]
    fn members_that_cannot_query_each_other_are_not_even() {
        let member_3_is_down = [round(1, [Accepting, Accepting, Down])];
        assert!(check_complete(&member_3_is_down).is_ok());

        let member_1_sees_only_itself = [round(1, [Accepting, Down, Down])];
        assert!(check_complete(&member_1_sees_only_itself).is_err());

        let member_1_misses_running_member_3 = [round(1, [Accepting, Accepting, Down]), round(3, [Accepting; 3])];
        assert!(check_complete(&member_1_misses_running_member_3).is_err());
    }
}
