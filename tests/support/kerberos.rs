//! A Kerberos realm for tests, with a KDC on the loopback address.
//!
//! Call `Realm::start`, create keys for servers and users with `keytab`, and point programs at the realm with `inside`.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::command::run;
use crate::needs;
use crate::server::free_address;

/// The realm name, which kazoo's own tests expect.
pub const REALM: &str = "KAZOOTEST.ORG";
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

    /// Like `start`, with the maximum ticket lifetime `life`, in the syntax of kdc.conf.
    ///
    /// # Panics
    /// See `start`.
    pub fn with_tickets_for(life: &str) -> Self {
        let directory = TempDir::with_prefix("ringkeeper-realm-").expect("a temporary directory can be made");
        let address = free_address();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let client = format!(
            "[libdefaults]\ndefault_realm = {REALM}\nudp_preference_limit = 1\ndns_lookup_kdc = false\nrdns = false\n\
             dns_canonicalize_hostname = false\n[realms]\n{REALM} = {{\n kdc = {address}\n}}\n"
        );
        let kdc = format!(
            "[kdcdefaults]\nkdc_listen = \"\"\nkdc_tcp_listen = {address}\n[realms]\n{REALM} = {{\n database_name = {}\n \
             key_stash_file = {}\n max_life = {life}\n}}\n[logging]\nkdc = FILE:{}\n",
            path("principal"),
            path("stash"),
            path("kdc.log")
        );
        fs::write(directory.path().join("krb5.conf"), client).expect("the test directory is writable");
        fs::write(directory.path().join("kdc.conf"), kdc).expect("the test directory is writable");
        let command = |program: &str| {
            let mut command = needs::program(format!("/usr/sbin/{program}"));
            command
                .env("KRB5_CONFIG", path("krb5.conf"))
                .env("KRB5_KDC_PROFILE", path("kdc.conf"));
            command
        };
        run(command("kdb5_util").args(["create", "-s", "-P", "master"]), LIMIT).expect_success("kdb5_util");
        let kdc = command("krb5kdc")
            .arg("-n")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let realm = Self {
            directory,
            kdc: kdc.expect("tests/setup has installed krb5kdc"),
        };
        let begun = Instant::now();
        while std::net::TcpStream::connect(address).is_err() {
            assert!(begun.elapsed() < LIMIT, "timed out waiting for the KDC to listen");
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
        command
            .env("KRB5_CONFIG", self.path("krb5.conf"))
            .env("KRB5_CLIENT_KTNAME", self.path(user));
        command.env(
            "KRB5CCNAME",
            format!("FILE:{}", self.path(&format!("{user}.tickets")).display()),
        )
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
        for query in [
            format!("addprinc -randkey {principal}"),
            format!("ktadd -k {} {principal}", self.path(name).display()),
        ] {
            let mut command = needs::program("/usr/sbin/kadmin.local");
            command
                .env("KRB5_CONFIG", self.path("krb5.conf"))
                .env("KRB5_KDC_PROFILE", self.path("kdc.conf"));
            run(command.args(["-q", &query]), LIMIT).expect_success(&query);
        }
    }
}

impl Drop for Realm {
    fn drop(&mut self) {
        self.stop();
    }
}
