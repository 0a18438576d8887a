//! A host as the manual assumes it: with its own address, host names, `/etc/ringkeeper` and `/var/lib/ringkeeper`.
//!
//! `sudo` and `systemctl` are stand-ins, and commands run as root.
//!
//! Invariant: this machine's own `/etc` and `/var/lib` do not change, because a host writes only to overlays.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use support::command::{Finished, run};
use support::namespace::{Kind, Namespace};
use support::needs;
use support::network::{Host, Network};
use tempfile::TempDir;

use crate::command_line::suggested_commands::{install, install_script};

/// The host names in the manual, in the order of their server ids.
const NAMES: [&str; 3] = ["one.example", "two.example", "three.example"];
const SYSTEMCTL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/testdata/hosts/systemctl");
/// How long a script may take. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(120);

/// Prepares the mounts in the directory `$1`, with the hosts file `$2`. The upper layers are on a tmpfs, because an
/// overlay cannot be stacked on every file system.
const MOUNTS: &str = r#"cd "$1" && mkdir data layers && mount -t tmpfs tmpfs layers &&
    overlay() {
        mkdir -p "layers/upper$1" "layers/work$1" &&
            mount -t overlay -o "lowerdir=$1,upperdir=layers/upper$1,workdir=layers/work$1" overlay "$1"
    } &&
    overlay /etc && overlay /var/lib && rm -f /etc/hosts && printf %s "$2" > /etc/hosts &&
    mkdir -p /etc/ringkeeper /var/lib/ringkeeper && mount --bind data /var/lib/ringkeeper"#;

/// One host. Dropping it kills its server.
pub(crate) struct Machine {
    host: Arc<Host>,
    mounts: Namespace,
    /// Has the stand-ins, the data, and the files of the service.
    directory: TempDir,
}

impl Machine {
    /// Sets up each host of `network`, which has at most three.
    pub(crate) fn all_in(network: &Network) -> Vec<Machine> {
        needs::programs(&["flock"]);
        let mut hosts_file = "127.0.0.1 localhost\n".to_owned();
        for (host, name) in network.hosts().iter().zip(NAMES) {
            hosts_file += &format!("{} {name}\n", host.at(0).ip());
        }
        let set_up = |host| Machine::new(host, &hosts_file);
        network.hosts().iter().map(set_up).collect()
    }

    fn new(host: &Arc<Host>, hosts_file: &str) -> Machine {
        let directory = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let path = directory.path();
        install(Path::new(SYSTEMCTL), &path.join("systemctl"));
        install_script(&path.join("sudo"), r#"exec "$@""#);
        Machine {
            host: Arc::clone(host),
            mounts: Namespace::hold(Kind::Mount, MOUNTS, &[path.as_os_str(), hosts_file.as_ref()]),
            directory,
        }
    }

    /// Runs a shell script on this host. It ends at the first command that fails.
    pub(crate) fn run(&self, script: &str) -> Finished {
        let binary = Path::new(env!("CARGO_BIN_EXE_ringkeeper"));
        let binary_folder = binary.parent().expect("the binary is in a directory").display();
        let stand_ins = self.directory.path().display();
        let inherited = env::var("PATH").expect("PATH is set");

        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .env("PATH", format!("{stand_ins}:{binary_folder}:{inherited}"))
            .env("SERVICE_DIR", self.directory.path())
            .env_remove("RINGKEEPER_CONNECT");
        run(&mut self.host.inside(&self.mounts.inside(&shell)), LIMIT)
    }

    /// Writes `/etc/ringkeeper/zoo.cfg`.
    pub(crate) fn configure(&self, text: &str) {
        let path = self.mounts.folder().join("root/etc/ringkeeper/zoo.cfg");
        fs::write(path, text).expect("the overlay is writable");
    }

    /// Returns the process id of the server that was started last.
    pub(crate) fn server_process_id(&self) -> String {
        fs::read_to_string(self.directory.path().join("pid")).expect("a server was started")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.run("systemctl kill --signal=KILL ringkeeper");
        if thread::panicking() {
            let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            eprintln!("--- the log of {}\n{log}", self.host.at(0).ip());
        }
    }
}
