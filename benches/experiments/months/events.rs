//! What happens to an ensemble now and then: elections, an operator's commands, and crowds of clients.
//!
//! The events take turns, and each ends before the next starts. ZooKeeper skips those that it does not have, or that
//! need its admin server, whose libraries are not installed.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::process::Command;
use std::time::Duration;

use support::certificates::LOOPBACK;
use support::ensemble::{self, Ensemble, Mode};
use support::wire::{Writer, length, opcode};
use support::{command, four_letter, http};
use tempfile::TempDir;

use super::MEMBERS;
use super::client::{Endpoints, Port};
use super::pacer::{self, Tally};
use super::variant::{Deployment, SUPER_USER};

const INTERVAL: Duration = Duration::from_millis(2_500);
const CROWD_SESSIONS: usize = 100;
const CROWD_WATCHES_PER_SESSION: usize = 200;
/// The version of the member list that matches every version.
const ANY_CONFIG: i64 = -1;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The leader is stopped until the others have elected a new one.
    Election,
    /// A setting changes, and so does the members' certificate.
    Reload,
    /// One member's backup is brought up to date.
    Backup,
    /// A follower becomes an observer, and then a voter again.
    Reconfig,
    /// Many clients connect, restore their watches, and disappear.
    Crowd,
    /// The leader hands over to another member.
    Handover,
    /// A snapshot is downloaded from the admin port.
    Snapshot,
    /// Every member answers the requests of a monitoring system.
    Monitoring,
}

impl Event {
    const ALL: [Self; 8] = [
        Self::Election,
        Self::Reload,
        Self::Backup,
        Self::Reconfig,
        Self::Crowd,
        Self::Handover,
        Self::Snapshot,
        Self::Monitoring,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Election => "Elections",
            Self::Reload => "Reloads",
            Self::Backup => "Backups",
            Self::Reconfig => "Pairs of `reconfig`",
            Self::Crowd => "Crowds",
            Self::Handover => "Handovers",
            Self::Snapshot => "Downloaded snapshots",
            Self::Monitoring => "Rounds of monitoring",
        }
    }
}

/// Causes the events of one ensemble.
pub(crate) struct Operator<'o> {
    deployment: &'o mut Deployment,
    endpoints: &'o Endpoints,
    /// Has a backup directory for each member.
    backups: TempDir,
}

impl<'o> Operator<'o> {
    /// Creates the operator of `deployment`.
    pub(crate) fn new(deployment: &'o mut Deployment, endpoints: &'o Endpoints) -> io::Result<Self> {
        Ok(Self {
            deployment,
            endpoints,
            backups: TempDir::with_prefix("ringkeeper-backups-")?,
        })
    }

    /// Causes events for `duration`, and returns a tally for each kind that the program has.
    pub(crate) fn run(&mut self, duration: Duration) -> Vec<Tally> {
        let rounds = pacer::step_count(INTERVAL, duration) / Event::ALL.len();
        let mut tallies = Event::ALL.map(|event| {
            let planned = if self.has(event) { rounds } else { 0 };
            Tally::new(event.name(), planned)
        });

        for step in pacer::steps(INTERVAL, duration) {
            let index = step % Event::ALL.len();
            let round = step / Event::ALL.len();
            if round < tallies[index].planned {
                tallies[index].add(self.cause(Event::ALL[index], round));
            }
        }
        tallies.into_iter().filter(|tally| tally.planned > 0).collect()
    }

    /// Brings every backup up to date, so that no member retains log for one.
    pub(crate) fn finish_backups(&self) -> io::Result<()> {
        if self.has(Event::Backup) {
            for member in 0..MEMBERS {
                self.back_up(member)?;
            }
        }
        Ok(())
    }

    fn has(&self, event: Event) -> bool {
        let is_ours = matches!(event, Event::Reload | Event::Backup | Event::Handover | Event::Snapshot);
        !is_ours || self.deployment.variant().binary().is_some()
    }

    fn cause(&mut self, event: Event, round: usize) -> io::Result<()> {
        let leader = self.ensemble().wait_for_agreement();
        let follower = (leader + 1 + round % (MEMBERS - 1)) % MEMBERS;
        match event {
            Event::Election => {
                self.pause_until_replaced(leader);
                Ok(())
            }
            Event::Reload => self.reload(round),
            Event::Backup => self.back_up(round % MEMBERS),
            Event::Reconfig => {
                let demoted = self.change_role(follower, Mode::Observer);
                self.change_role(follower, Mode::Follower).and(demoted)
            }
            Event::Crowd => self.crowd(round),
            Event::Handover => self.hand_over(leader, follower),
            Event::Snapshot => self.get(round % MEMBERS, "/commands/snapshot?streaming=true"),
            Event::Monitoring => self.monitor(),
        }
    }

    fn pause_until_replaced(&mut self, leader: usize) {
        let ensemble = self.deployment.ensemble_mut();
        ensemble.stop(leader);
        ensemble.wait_for_leader();
        ensemble.cont(leader);
        ensemble.wait_for_agreement();
    }

    fn reload(&self, round: usize) -> io::Result<()> {
        let authority = self.deployment.authority();
        authority.issue("renewed", "/CN=localhost", LOOPBACK);
        fs::rename(authority.path("renewed.p12"), authority.path("server.p12"))?;

        for member in 0..MEMBERS {
            let server = self.ensemble().member(member);
            let mut config = File::options().append(true).open(server.config_path())?;
            // The last line for a key takes effect.
            writeln!(config, "ringkeeper.slowRequestMs={}", 1_001 + round)?;
            server.send_signal("HUP");
        }
        Ok(())
    }

    fn back_up(&self, member: usize) -> io::Result<()> {
        let mut backup = self.command("backup");
        backup.arg(format!("--server={}", self.ensemble().admin_address(member)));
        backup.arg(self.backups.path().join(member.to_string()));
        run_command(&mut backup)
    }

    fn change_role(&self, member: usize, mode: Mode) -> io::Result<()> {
        let role = if mode == Mode::Observer {
            ":observer;"
        } else {
            ":participant;"
        };
        let joining = self.ensemble().line(member).replace(';', role);
        let reconfig = Writer::new().string(&joining).buffer(None).buffer(None);
        let reconfig = reconfig.long(ANY_CONFIG).done();

        self.endpoints.retry(member + 1, |asked| {
            let mut client = self.endpoints.open(asked, Port::Plain)?;
            client.authenticate(SUPER_USER)?;
            client.call(opcode::RECONFIG, &reconfig)
        })?;
        self.ensemble().wait_for("change of role", |ensemble| {
            let is_observer = ensemble.mode(member)? == Mode::Observer;
            (is_observer == (mode == Mode::Observer)).then_some(())
        });
        Ok(())
    }

    fn crowd(&self, round: usize) -> io::Result<()> {
        let mut clients = Vec::new();
        for number in 0..CROWD_SESSIONS {
            let set_watches = set_watches(&format!("/awaited-{round}/{number}"));
            let mut client = self.endpoints.open(number, Port::Plain)?;
            client.call(opcode::SET_WATCHES, &set_watches)?;
            clients.push(client);
        }
        Ok(())
    }

    fn hand_over(&self, leader: usize, successor: usize) -> io::Result<()> {
        let mut transfer = self.command("transfer-leader");
        transfer.arg(format!("--server={}", self.ensemble().address(leader)));
        transfer.arg(format!("--auth=digest:{SUPER_USER}"));
        transfer.arg(format!("--to={}", successor + 1));
        run_command(&mut transfer)
    }

    fn monitor(&self) -> io::Result<()> {
        for member in 0..MEMBERS {
            for command in ["cons", "dump", "wchs", "conf", "dirs"] {
                four_letter::ask(self.ensemble().address(member), command)?;
            }
            if self.ensemble().has_admin_port() {
                for path in ["/metrics", "/ready", "/commands/monitor"] {
                    self.get(member, path)?;
                }
            }
        }
        Ok(())
    }

    fn get(&self, member: usize, path: &str) -> io::Result<()> {
        let address = self.ensemble().admin_address(member);
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: digest {SUPER_USER}\r\n\r\n");
        match http::try_exchange(address, request.as_bytes())? {
            (200, ..) => Ok(()),
            (status, ..) => Err(io::Error::other(format!("{path} returned status {status}"))),
        }
    }

    fn command(&self, name: &str) -> Command {
        let binary = self.deployment.variant().binary();
        let mut command = Command::new(binary.expect("ZooKeeper skips the events that need a command"));
        command.arg(name);
        command
    }

    fn ensemble(&self) -> &Ensemble {
        self.deployment.ensemble()
    }
}

fn run_command(command: &mut Command) -> io::Result<()> {
    let finished = command::run(command, ensemble::LIMIT);
    if finished.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{command:?} failed: {}", finished.stderr)))
}

/// Encodes a `setWatches` request that waits for missing znodes below `parent`.
fn set_watches(parent: &str) -> Vec<u8> {
    let last_zxid = 0;
    let empty_list = 0;
    let mut writer = Writer::new().long(last_zxid).int(empty_list);
    writer = writer.int(length(CROWD_WATCHES_PER_SESSION));
    for index in 0..CROWD_WATCHES_PER_SESSION {
        writer = writer.string(&format!("{parent}/{index}"));
    }
    writer.int(empty_list).done()
}
