//! Fencing tokens increase through any series of restores, recoveries and detachments.
//!
//! Regression: data whose epoch came from the clock continued a day ahead of the clock. The next restore of other data
//! then began below it.

use std::net::SocketAddr;
use std::path::Path;

use support::client::Handshake;
use support::server::{self, Server, free_address};
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use super::lost_writes::{restore_all, restore_to, resume, wait_until_clock_reaches};
use super::{recover, settings, spawn_until_looking, start};
use crate::backups::backup::backup;
use crate::command_line::commands::ringkeeper;

/// The fencing tokens that one address has issued.
struct Tokens {
    address: SocketAddr,
    last: i64,
}

impl Tokens {
    fn new(address: SocketAddr) -> Tokens {
        Tokens { address, last: 0 }
    }

    /// Makes a write after `step`, and checks that its zxid is the highest so far.
    fn assert_increase(&mut self, step: &str) {
        let last = self.last;
        let path = format!("/after-{last:x}");
        let mut session = resume(self.address, &Handshake::default());
        session.create(&path, b"", PERSISTENT).expect("it serves");
        let token = session.exists(&path, false).expect("it was created").czxid;
        assert!(token > last, "after {step}, the token {token:#x} follows {last:#x}");
        self.last = token;
        wait_until_clock_reaches(token >> 32);
    }
}

fn new_backup(admin: SocketAddr) -> TempDir {
    let backups = TempDir::new().expect("a temporary directory can be made");
    backup(admin, backups.path()).expect_success("backup");
    backups
}

fn restore_server(server: &mut Server, backups: &Path) {
    server.kill();
    restore_to(&server.data_dir(), &server.config_path(), backups);
    server.restart();
}

#[test]
fn the_tokens_of_a_server_increase_through_restores_and_a_detach() {
    let admin = free_address();
    let mut server = crate::start(server::Settings::new().admin_port(admin));
    let mut tokens = Tokens::new(server.address());
    tokens.assert_increase("the first start");
    let first = new_backup(admin);

    restore_server(&mut server, first.path());
    tokens.assert_increase("the first restore");
    restore_server(&mut server, new_backup(admin).path());
    tokens.assert_increase("the restore of restored data");
    restore_server(&mut server, first.path());
    tokens.assert_increase("the second restore of the first backup");

    server.kill();
    ringkeeper(&["detach"], Some(&server.config_path())).expect_success("detach");
    server.restart();
    tokens.assert_increase("the detach of restored data");
    restore_server(&mut server, first.path());
    tokens.assert_increase("the third restore of the first backup");
}

#[test]
fn the_tokens_of_an_ensemble_increase_through_restores_and_a_recovery() {
    let mut ensemble = start(3, settings().admin_port());
    let admin = ensemble.admin_address(0);
    let mut tokens = Tokens::new(ensemble.address(0));
    tokens.assert_increase("the first start");
    let first = new_backup(admin);

    restore_all(&mut ensemble, first.path());
    tokens.assert_increase("the first restore");
    restore_all(&mut ensemble, new_backup(admin).path());
    tokens.assert_increase("the restore of restored data");
    restore_all(&mut ensemble, first.path());
    tokens.assert_increase("the second restore of the first backup");

    ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
    for index in [1, 2] {
        ensemble.wipe(index);
    }
    recover(&ensemble, 0, &["--yes"]).expect_success("recover");
    for index in 0..3 {
        spawn_until_looking(&mut ensemble, index);
    }
    ensemble.wait_for_agreement();
    tokens.assert_increase("the recovery of restored data");
    restore_all(&mut ensemble, first.path());
    tokens.assert_increase("the third restore of the first backup");
}
