//! `proxy`: runs the reverse proxy in the foreground, and handles its signals.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use proxy::config::Config;
use proxy::options::Flags;
use proxy::service::Proxy;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::error::log_failure;
use crate::exit::Exit;
use crate::huge_pages;

/// How often a stopping proxy checks for a second signal.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Run a reverse proxy that spreads sessions over the members, and moves them when a member fails.
///
/// Clients stay connected while their sessions move. The proxy logs to standard error, reloads its configuration file
/// and certificates on SIGHUP, and stops on SIGTERM or SIGINT.
///
/// Give the members a PROXY protocol port, or raise their maxClientCnxns. Build Curator clients with
/// ensembleTracker(false), or they may bypass the proxy.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper proxy --listen 0.0.0.0:2181 --server one.example:2181,two.example:2181,three.example:2181
      Serve clients on port 2181, in front of three members
  ringkeeper proxy --config /etc/ringkeeper/proxy.toml
      Read the settings from a file")]
pub(crate) struct Arguments {
    /// TOML file whose keys are the names of the other options. Options on the command line take precedence.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

/// Why the proxy failed to start, or had to stop.
#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error("cannot handle signals: {0}")]
    Signals(io::Error),
    #[error("{0}")]
    Start(proxy::service::StartError),
    #[error("a thread of the proxy has failed")]
    ThreadFailed,
}

/// Runs the proxy. The reason for any failure is logged.
pub(crate) fn run(arguments: Arguments) -> ExitCode {
    huge_pages::decline();
    let config = match Config::load(arguments.flags, arguments.config) {
        Ok(config) => config,
        Err(error) => {
            log_failure!("{error}");
            return Exit::Configuration.into();
        }
    };
    if let Err(error) = serve(config) {
        log_failure!("{error}");
        return Exit::Unexpected.into();
    }
    Exit::Success.into()
}

/// Starts the proxy, and runs it until a signal stops it or one of its threads fails.
fn serve(config: Config) -> Result<(), ServeError> {
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(ServeError::Signals)?;
    tracing::info!("ringkeeper {} starts as a proxy", env!("CARGO_PKG_VERSION"));

    // This thread waits only for signals. When a thread of the proxy exits, it closes the signal iterator, which ends
    // that wait with `None`.
    let signals_handle = signals.handle();
    let on_thread_exit = move || signals_handle.close();
    let mut proxy = Proxy::start(config, on_thread_exit).map_err(ServeError::Start)?;
    process::systemd::notify_ready();

    loop {
        match signals.forever().next() {
            Some(SIGHUP) => proxy.reload(),
            Some(_sigint_or_sigterm) => break,
            None => return Err(ServeError::ThreadFailed),
        }
    }

    let stop_at = Instant::now() + proxy.announce_stop();
    tracing::info!("the proxy is stopping");
    wait_unless_signalled(stop_at, &mut signals);
    proxy.stop();
    Ok(())
}

/// Waits until `deadline`. A second SIGINT or SIGTERM ends the wait early, and SIGHUP is ignored.
fn wait_unless_signalled(deadline: Instant, signals: &mut Signals) {
    while Instant::now() < deadline {
        let must_stop_now = signals.pending().any(|signal| signal != SIGHUP);
        if must_stop_now {
            return;
        }
        thread::sleep(SIGNAL_POLL_INTERVAL);
    }
}
