//! `drain`: moves all clients and the leadership away from a member, and waits until that is done.
//!
//! The member does the work (`admin::balance`), and continues if this command ends first.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::balance::messages::{DrainRequest, DrainStatus, Rate};
use backup::admin_client::AdminClient;
use clap::Args;
use output::outln;
use time_format::duration;
use tokio::time::sleep;

use super::admin_port::{self, AdminError, AdminPort};
use crate::options::credentials::Credentials;
use crate::options::targets::{self, Servers, TargetError};

/// The pause between two status queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

const LEADER_ADVICE: &str = " Another voter must be in step, have disk space, and not be draining. The other voters \
                             must reach its quorum port; the leader logs it if they do not.";

/// Move all clients and the leadership away from a member.
///
/// The member hands over leadership, fails /ready, refuses new sessions, and closes its connections gradually. It
/// remains a member of the ensemble. The drain lasts until it is undone or the server restarts.
///
/// On the member's host, root and the server's user need no credentials. Other callers need those of an administrator,
/// such as the super user.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 0 once the member has no clients and is not the leader, and with 1 otherwise.

Examples:
  ringkeeper drain 127.0.0.1:8080
      Empty the member on this host before it is stopped
  ringkeeper drain --undo 127.0.0.1:8080
      Let it accept clients again
  ringkeeper drain 2 --server one.example:2181
      Empty member 2 from another host, if its admin.serverAddress allows that
  ringkeeper drain http://two.example:8080/
      Select a member by its admin port"
)]
pub(crate) struct Arguments {
    /// The member's server id, or its admin address (admin.serverPort) as HOST:PORT or as a URL.
    #[arg(value_name = "MEMBER", required_unless_present = "member", conflicts_with = "member")]
    target: Option<String>,
    /// The member's server id, instead of MEMBER.
    #[arg(long, value_name = "ID")]
    member: Option<u64>,
    /// Connect string of the ensemble in which the server id is looked up. [environment: RINGKEEPER_CONNECT] [default:
    /// 127.0.0.1:2181]
    #[arg(long, value_name = "HOST:PORT[,HOST:PORT…]")]
    server: Vec<Servers>,
    /// End the drain. Clients that have left stay where they are.
    #[arg(long, conflicts_with_all = ["rate", "timeout", "force"])]
    undo: bool,
    /// The most connections to close per second.
    #[arg(long, value_name = "N", default_value = "100")]
    rate: Rate,
    /// Maximum time to wait, as in 90s or 10m; a plain number is in seconds. The member continues to drain after that.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration::seconds)]
    timeout: Duration,
    /// Drain a standalone server, or the last member that accepts clients.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    credentials: Credentials,
}

/// Why a member was not drained.
#[derive(Debug, thiserror::Error)]
enum DrainError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("{0:?} is not a server id; pass an id, or omit --server")]
    NotAnId(String),
    #[error(
        "{member} has stopped draining: no other member accepts clients, the drain was undone, or the server has \
         restarted"
    )]
    Stopped { member: String },
    #[error(
        "{member} is not drained after {seconds} s: {progress}.{advice} The drain continues: run the command again to \
         wait longer, or with --undo"
    )]
    TimedOut {
        member: String,
        seconds: f64,
        progress: String,
        advice: &'static str,
    },
}

/// Runs `ringkeeper drain`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    admin_port::run(async {
        let client = select(arguments)?;
        let member = client.address().to_owned();
        let mut port = AdminPort::new(client, &arguments.credentials)?;
        if arguments.undo {
            let no_parameters = ();
            port.post::<DrainStatus>("undrain", no_parameters).await?;
            outln!("{member} is not draining");
            return Ok(());
        }
        drain(&mut port, &member, arguments).await
    })
}

/// Returns a client for the member that the options select, by its id or by its admin address.
fn select(arguments: &Arguments) -> Result<AdminClient, DrainError> {
    let target = arguments.target.as_deref().unwrap_or_default().trim();
    match arguments.member.or(target.parse().ok()) {
        Some(id) => {
            let servers = targets::ensemble(&arguments.server)?;
            Ok(targets::member(servers, arguments.credentials.0.as_ref(), id))
        }
        None if arguments.server.is_empty() => Ok(targets::admin_address(target)?),
        None => Err(DrainError::NotAnId(target.to_owned())),
    }
}

/// Starts the drain, and prints its progress until the member is empty.
async fn drain(port: &mut AdminPort, member: &str, arguments: &Arguments) -> Result<(), DrainError> {
    let deadline = Instant::now() + arguments.timeout;
    let request = DrainRequest {
        rate: arguments.rate,
        force: arguments.force,
    };
    let mut status: DrainStatus = port.post("drain", request).await?;

    // The status in the last progress line, and when it was printed.
    let mut printed: Option<(DrainStatus, Instant)> = None;
    loop {
        if !status.is_draining {
            return Err(DrainError::Stopped {
                member: member.to_owned(),
            });
        }
        if status.connections == 0 && !status.may_lead {
            outln!("{member} is drained");
            return Ok(());
        }
        if Instant::now() >= deadline {
            let advice = if status.may_lead { LEADER_ADVICE } else { "" };
            return Err(DrainError::TimedOut {
                member: member.to_owned(),
                seconds: arguments.timeout.as_secs_f64(),
                progress: progress(status),
                advice,
            });
        }

        let should_print = printed.is_none_or(|(printed_status, printed_at)| {
            printed_status != status && printed_at.elapsed() >= PROGRESS_INTERVAL
        });
        if should_print {
            outln!("draining: {}", progress(status));
            printed = Some((status, Instant::now()));
        }
        sleep(POLL_INTERVAL).await;
        status = port.get("drain_status").await?;
    }
}

fn progress(status: DrainStatus) -> String {
    let leadership = if status.may_lead {
        ", leadership not handed over"
    } else {
        ""
    };
    format!("{} connections left{leadership}", status.connections)
}
