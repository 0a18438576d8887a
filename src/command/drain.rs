//! `drain`: moves all clients and the leadership away from a member, and waits until that is done.
//!
//! The member does the work (`admin::balance`), and continues if this command ends first.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::balance::messages::{DrainRequest, DrainStatus, Rate};
use clap::Args;
use cli::command::credentials::Credentials;
use output::{duration, outln};
use tokio::time::sleep;

use super::admin_port::{self, AdminPort};

/// The pause between two status queries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Move all clients and the leadership away from a member.
///
/// The member hands over leadership, fails /ready, refuses new sessions, and closes its connections gradually. It remains
/// a member of the ensemble. The drain lasts until it is undone or the server restarts.
///
/// The credentials need all permissions on the root znode. By default, the caller is identified by its IP address.
#[derive(Debug, Args)]
#[command(after_help = "Exits with 0 once the member has no clients and is not the leader, and with 1 otherwise.

Examples:
  ringkeeper drain one.example:8080
      Empty a member before it is stopped
  ringkeeper drain --undo one.example:8080
      Let it accept clients again")]
pub(super) struct Arguments {
    /// The member's admin address (admin.serverPort), as HOST:PORT.
    #[arg(value_name = "MEMBER")]
    member: String,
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

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    admin_port::run(async {
        let mut port = AdminPort::new(&arguments.member, &arguments.credentials)?;
        if arguments.undo {
            port.post::<DrainStatus>("undrain", ()).await?;
            outln!("{} is not draining", arguments.member);
            return Ok(());
        }
        drain(&mut port, arguments).await
    })
}

async fn drain(port: &mut AdminPort, arguments: &Arguments) -> Result<(), String> {
    let Arguments { member, rate, timeout, force, .. } = arguments;
    let deadline = Instant::now() + *timeout;
    let mut status: DrainStatus = port.post("drain", DrainRequest { rate: *rate, force: *force }).await?;
    let mut printed: Option<(DrainStatus, Instant)> = None;
    loop {
        if !status.is_draining {
            return Err(format!(
                "{member} has stopped draining: no other member accepts clients, the drain was undone, or the server has \
                 restarted"
            ));
        }
        if status.connections == 0 && !status.may_lead {
            outln!("{member} is drained");
            return Ok(());
        }
        if Instant::now() >= deadline {
            let advice = if status.may_lead { LEADER_ADVICE } else { "" };
            return Err(format!(
                "{member} is not drained after {} s: {}.{advice} The drain continues: run the command again to \
                 wait longer, or with --undo",
                timeout.as_secs_f64(),
                progress(status)
            ));
        }
        if printed.is_none_or(|(last, at)| last != status && at.elapsed() >= PROGRESS_INTERVAL) {
            outln!("draining: {}", progress(status));
            printed = Some((status, Instant::now()));
        }
        sleep(POLL_INTERVAL).await;
        status = port.get("drain_status").await?;
    }
}

const LEADER_ADVICE: &str =
    " A handover needs a quorum of Ringkeeper voters, and one of them must be in step and not draining.";

fn progress(status: DrainStatus) -> String {
    let leadership = if status.may_lead { ", leadership not handed over" } else { "" };
    format!("{} connections left{leadership}", status.connections)
}
