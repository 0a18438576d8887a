//! `dev`: runs a temporary ensemble on this host, until a signal ends it.
//!
//! Invariant: no member outlives this process. The directory is removed on every exit except a crash or SIGKILL.

mod error;
mod member;
mod ports;
mod setup;

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use output::{errln, outln};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1};
use signal_hook::iterator::Signals;

use crate::error::exit_code;
use crate::signals::unless_ignored;
use error::DevError;
use member::Member;
use setup::Setup;

/// The largest ensemble. Each member is a process with its own log.
const MEMBERS_MAX: i64 = 9;
/// How long the members may take until they all serve.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of attempts to start the ensemble. An attempt can fail because a program other than `dev` asks
/// for a reserved port by its number, before a member listens on it.
const ATTEMPTS_MAX: u32 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STOP_SIGNALS: [i32; 4] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT];

/// Run a temporary ensemble on this host, for trying things out.
///
/// The members listen on 127.0.0.1 and keep their data in a temporary directory. Every client may use all four-letter
/// commands and change the ensemble. Ctrl-C, SIGTERM or SIGHUP stops the members and removes the directory. Under
/// nohup, SIGHUP is ignored. A member that exits stays down until SIGUSR1 restarts it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper dev
      Start three members, on the client ports 2181 to 2183 if they are free
  ringkeeper dev --members 5 --port 0
      Start five members on any free ports")]
pub(crate) struct Arguments {
    /// Number of members.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u8).range(1..=MEMBERS_MAX))]
    members: u8,
    /// Client port of the first member, or 0 for any free ports. The other members use the following ports. By default,
    /// ZooKeeper's usual ports are used. A port that is taken is replaced by a free one.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Set a property on every member, as in -DtickTime=500. May be repeated. The members' addresses, their data
    /// directories and the super user cannot be changed.
    #[arg(short = 'D', value_name = "NAME=VALUE")]
    define: Vec<String>,
}

/// A running ensemble. The members are dropped, and thereby killed, before the directory is removed.
struct Ensemble {
    members: Vec<Member>,
    setup: Setup,
}

/// How the wait for a starting ensemble has ended.
enum Startup {
    Serving,
    Interrupted,
}

/// Runs `ringkeeper dev`. Exits with 0 after a signal, and with 1 if the ensemble cannot start or be removed.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    exit_code(serve(arguments))
}

/// Starts the ensemble, runs it until a stop signal arrives, and removes it.
fn serve(arguments: &Arguments) -> Result<(), DevError> {
    let mut handled = unless_ignored(&STOP_SIGNALS);
    handled.extend([SIGCHLD, SIGUSR1]);
    let mut signals = Signals::new(handled).map_err(DevError::Signals)?;
    let Some(mut ensemble) = start(arguments, &mut signals)? else {
        return Ok(());
    };

    for warning in ensemble.members[0].define_warnings().iter() {
        errln!("warning: {warning}");
    }
    outln!("{}", ensemble.summary());
    loop {
        ensemble.report_exits();
        match signals.forever().next() {
            Some(SIGCHLD) => {}
            Some(SIGUSR1) => ensemble.restart_exited(),
            _ => break,
        }
    }
    drop(ensemble.members);
    ensemble.setup.remove()
}

/// Starts an ensemble, and waits until it serves. Returns `None` if a signal interrupts that.
fn start(arguments: &Arguments, signals: &mut Signals) -> Result<Option<Ensemble>, DevError> {
    let (settings, defines) = setup::apply_defines(&arguments.define);
    let mut attempt = 1;
    loop {
        let setup = Setup::create(arguments.members, arguments.port, &settings)?;
        let mut members = Vec::new();
        for member in setup.members() {
            members.push(Member::start(member, &defines)?);
        }
        let mut ensemble = Ensemble { members, setup };

        match ensemble.wait_until_serving(signals) {
            Ok(Startup::Serving) => {
                ensemble.setup.allow_changes()?;
                return Ok(Some(ensemble));
            }
            Ok(Startup::Interrupted) => return Ok(None),
            Err(error) if error.may_be_port_conflict() && attempt < ATTEMPTS_MAX => attempt += 1,
            Err(error) => return Err(error),
        }
    }
}

impl Ensemble {
    /// Waits until every member serves, one has exited, the time is up, or a signal arrives.
    fn wait_until_serving(&mut self, signals: &mut Signals) -> Result<Startup, DevError> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !signals.pending().any(|signal| STOP_SIGNALS.contains(&signal)) {
            for member in &mut self.members {
                if let Some(status) = member.take_exit() {
                    return Err(DevError::Exited {
                        id: member.id,
                        status,
                        log: member.log_tail(),
                    });
                }
            }

            let Some(not_serving) = self.members.iter().find(|member| !member.is_serving()) else {
                return Ok(Startup::Serving);
            };
            if Instant::now() >= deadline {
                return Err(DevError::NotServing {
                    id: not_serving.id,
                    log: not_serving.log_tail(),
                });
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(Startup::Interrupted)
    }

    fn summary(&self) -> String {
        let mut text = format!("{:<8}{:<17}{:<9}web page\n", "member", "clients", "pid");
        for member in &self.members {
            let id = member.id;
            let clients = member.ports.client_address().to_string();
            let pid = member.pid();
            let admin = member.ports.admin;
            text += &format!("{id:<8}{clients:<17}{pid:<9}http://127.0.0.1:{admin}/\n");
        }

        format!(
            "{text}\nSettings, data and logs are in {}. Ctrl-C stops the members and removes it.\n\
             The ensemble is ready. In another terminal, run:\n  export RINGKEEPER_CONNECT={}",
            self.setup.directory().display(),
            self.setup.connect_string()
        )
    }

    fn report_exits(&mut self) {
        for member in &mut self.members {
            if let Some(status) = member.take_exit() {
                outln!(
                    "member {} has exited ({status}); to restart it, run: kill -USR1 {}",
                    member.id,
                    std::process::id()
                );
            }
        }
    }

    fn restart_exited(&mut self) {
        self.report_exits();
        for member in self.members.iter_mut().filter(|member| !member.is_running()) {
            match member.spawn() {
                Ok(()) => outln!("member {} is restarted, with pid {}", member.id, member.pid()),
                Err(error) => errln!("error: {error}"),
            }
        }
    }
}
