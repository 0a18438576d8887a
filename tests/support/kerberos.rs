//! A Kerberos realm for tests, with a KDC on the loopback address.
//!
//! Call `Realm::start`, create keys for servers and users with `keytab`, and point programs at the realm with `inside`.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::command::run;
use crate::needs;
use crate::server::free_address;

/// The realm name, which kazoo's own tests expect.
pub const REALM: &str = "KAZOOTEST.ORG";
/// The timeout for the KDC's start and for its tools. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(60);

/// A running Kerberos realm. Dropping it stops the KDC.
#[derive(Debug)]
pub struct Realm {
    directory: TempDir,
    kdc: Child,
}

impl Realm {
    /// Creates a realm and waits until its KDC accepts connections.
    ///
    /// # Panics
    /// If the MIT KDC is not installed.
    pub fn start() -> Self {
        Self::with_tickets_for("1d")
    }

    /// Like `start`, with the maximum ticket lifetime `lifetime`, in the syntax of kdc.conf.
    ///
    /// # Panics
    /// See `start`.
    pub fn with_tickets_for(lifetime: &str) -> Self {
        let directory = TempDir::with_prefix("ringkeeper-realm-").expect("a temporary directory can be made");
        let address = free_address();
        write_configuration(directory.path(), address, lifetime);

        let mut create_database = kdc_program(directory.path(), "kdb5_util");
        create_database.args(["create", "-s", "-P", "master"]);
        run(&mut create_database, LIMIT).expect_success("kdb5_util");

        let kdc = kdc_program(directory.path(), "krb5kdc")
            .arg("-n")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("tests/setup has installed krb5kdc");
        let realm = Self { directory, kdc };

        let deadline = Instant::now() + LIMIT;
        while TcpStream::connect(address).is_err() {
            assert!(Instant::now() < deadline, "timed out waiting for the KDC to listen");
            thread::sleep(Duration::from_millis(10));
        }
        realm
    }

    /// Returns the path of a file in the realm's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Configures `command` to use this realm, with the keytab named `user`.
    pub fn inside<'c>(&self, command: &'c mut Command, user: &str) -> &'c mut Command {
        let cache = self.path(&format!("{user}.tickets"));
        command
            .env("KRB5_CONFIG", self.path("krb5.conf"))
            .env("KRB5_CLIENT_KTNAME", self.path(user))
            .env("KRB5CCNAME", format!("FILE:{}", cache.display()))
    }

    /// Obtains tickets for `principal` using `keytab`, and returns the path of the credential cache.
    ///
    /// # Panics
    /// If the KDC issues no ticket.
    pub fn tickets(&self, principal: &str, keytab: &str) -> PathBuf {
        let mut command = needs::program("kinit");
        self.inside(&mut command, keytab)
            .arg("-kt")
            .arg(self.path(keytab))
            .arg(principal);
        run(&mut command, LIMIT).expect_success("kinit");
        self.path(&format!("{keytab}.tickets"))
    }

    /// Returns the number of initial authentications (`AS_REQ`) that the KDC has logged.
    pub fn logins(&self) -> usize {
        fs::read_to_string(self.path("kdc.log"))
            .unwrap_or_default()
            .matches("AS_REQ")
            .count()
    }

    /// Stops the KDC.
    ///
    /// # Panics
    /// If the process cannot be killed.
    pub fn stop(&mut self) {
        self.kdc.kill().expect("killing a child process succeeds");
        self.kdc.wait().expect("waiting for a child process succeeds");
    }

    /// Creates a principal and writes its key to the keytab file `name`.
    pub fn keytab(&self, principal: &str, name: &str) {
        self.kadmin(&format!("addprinc -randkey {principal}"));
        self.kadmin(&format!("ktadd -k {} {principal}", self.path(name).display()));
    }

    fn kadmin(&self, query: &str) {
        let mut command = kdc_program(self.directory.path(), "kadmin.local");
        command.args(["-q", query]);
        run(&mut command, LIMIT).expect_success(query);
    }
}

impl Drop for Realm {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Writes krb5.conf for the clients, and kdc.conf for a KDC that listens on `address`.
fn write_configuration(directory: &Path, address: SocketAddr, ticket_lifetime: &str) {
    let client = format!(
        "[libdefaults]
default_realm = {REALM}
udp_preference_limit = 1
dns_lookup_kdc = false
rdns = false
dns_canonicalize_hostname = false
[realms]
{REALM} = {{
 kdc = {address}
}}
"
    );
    fs::write(directory.join("krb5.conf"), client).expect("the test directory is writable");

    let folder = directory.display();
    let kdc = format!(
        "[kdcdefaults]
kdc_listen = \"\"
kdc_tcp_listen = {address}
[realms]
{REALM} = {{
 database_name = {folder}/principal
 key_stash_file = {folder}/stash
 max_life = {ticket_lifetime}
}}
[logging]
kdc = FILE:{folder}/kdc.log
"
    );
    fs::write(directory.join("kdc.conf"), kdc).expect("the test directory is writable");
}

/// Returns the command for the KDC or one of its tools, with the configuration in `directory`.
fn kdc_program(directory: &Path, name: &str) -> Command {
    let mut command = needs::program(format!("/usr/sbin/{name}"));
    command
        .env("KRB5_CONFIG", directory.join("krb5.conf"))
        .env("KRB5_KDC_PROFILE", directory.join("kdc.conf"));
    command
}
