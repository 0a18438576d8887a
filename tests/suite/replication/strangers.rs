//! A server without data joins only if its address in the member list leads to it. `tests/sim/scenario` has more cases.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;

use support::ensemble::{Ensemble, Settings};
use support::network::{self, Host};
use support::server::{self, Kind, Server, free_address};
use support::wire::create_mode::PERSISTENT;

use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The member that is absent. It has the highest id, so the others keep the connections that are opened under that id.
const ABSENT: usize = 2;
const WAITS_FOR_ADDRESS: &str = "does not join until its address in the member list leads to it";

/// Starts two members of `kind` and one of ours, writes `/kept`, and kills ours.
fn start_with_one_absent(kind: &Kind, settings: Settings) -> Ensemble {
    let mut ensemble = Ensemble::start(&[kind.clone(), kind.clone(), under_test()], settings);
    let created = ensemble.session(0).create("/kept", b"", PERSISTENT);
    created.expect("it serves");
    ensemble.kill(ABSENT);
    ensemble.wait_for_leader();
    ensemble
}

/// Sets the absent member's line in the list of the member `index`.
fn set_line(ensemble: &mut Ensemble, index: usize, quorum: SocketAddr, election_port: u16) {
    let key = format!("server.{}", ABSENT + 1);
    ensemble.change_settings(index, |settings| {
        settings.line(&key, format!("{quorum}:{election_port}"))
    });
}

fn wildcard(port: u16) -> SocketAddr {
    ([0, 0, 0, 0], port).into()
}

/// Waits until `stranger` has logged why it waits, and checks that it has not joined `ensemble`.
fn assert_waits(ensemble: &Ensemble, stranger: &Server) {
    // The log also has the earlier runs in the same directory.
    let elections = || stranger.log().matches("a leader is elected").count();
    let elections_before = elections();
    ensemble.wait_for("the reason in the log", |_| {
        assert_eq!(elections(), elections_before, "it has joined");
        stranger.log().contains(WAITS_FOR_ADDRESS).then_some(())
    });
    let status = ringkeeper(&["status", "--server", &stranger.connect_string()], None);
    assert_contains(&status.stderr, WAITS_FOR_ADDRESS);
}

fn assert_joins(ensemble: &mut Ensemble) {
    ensemble.restart(ABSENT);
    assert!(ensemble.session(ABSENT).get("/kept", false).is_ok());
}

/// With the wildcard in its own line, only the voters' lists have the server's address.
fn check_server_with_wildcard(kind: &Kind) {
    let mut ensemble = start_with_one_absent(kind, Settings::new());
    ensemble.wipe(ABSENT);
    let elsewhere = wildcard(free_address().port());
    set_line(&mut ensemble, ABSENT, elsewhere, free_address().port());
    ensemble.spawn(ABSENT);
    assert_waits(&ensemble, ensemble.member(ABSENT));

    ensemble.kill(ABSENT);
    let quorum = wildcard(ensemble.quorum_address(ABSENT).port());
    let election_port = ensemble.election_address(ABSENT).port();
    set_line(&mut ensemble, ABSENT, quorum, election_port);
    assert_joins(&mut ensemble);
}

#[test]
#[ignore = "takes long"]
fn an_empty_server_with_the_wildcard_joins_only_at_the_listed_address() {
    check_server_with_wildcard(&under_test());
}

#[test]
#[ignore = "needs other programs"]
fn an_empty_server_checks_its_address_itself_under_a_zookeeper_leader() {
    check_server_with_wildcard(&Kind::ZooKeeper395);
}

/// Returns an empty server on `host` with the id of the absent member, and the member list of `ensemble`.
fn prepare_with_list_of(ensemble: &Ensemble, host: &Arc<Host>) -> Server {
    let mut settings = server::Settings::new()
        .host(host)
        .logged()
        .line("initLimit", 40)
        .line("syncLimit", 6)
        .line("quorumListenOnAllIPs", true);
    for index in 0..ensemble.size() {
        let election_port = ensemble.election_address(index).port();
        let line = format!("{}:{election_port}", ensemble.quorum_address(index));
        settings = settings.line(&format!("server.{}", index + 1), line);
    }

    let server = Server::prepare(&under_test(), settings);
    fs::create_dir_all(server.data_dir()).expect("the directory is ours");
    fs::write(server.data_dir().join("myid"), (ABSENT + 1).to_string()).expect("the directory is ours");
    server
}

/// Regression: the server took the absent member's place, and copied the data.
#[test]
#[ignore = "needs root"]
fn an_empty_server_with_the_same_list_on_another_host_does_not_join() {
    network::within(4, |network| {
        let settings = Settings::new().on(network).line("quorumListenOnAllIPs", true);
        let mut ensemble = start_with_one_absent(&under_test(), settings);

        let mut stranger = prepare_with_list_of(&ensemble, &network.hosts()[3]);
        stranger.spawn().expect("the binary exists");
        assert_waits(&ensemble, &stranger);

        ensemble.wipe(ABSENT);
        assert_joins(&mut ensemble);
    });
}

/// As in docs/operating/members.md. Its own line is not enough, because a script may put any host's address there.
#[test]
#[ignore = "takes long"]
fn a_replacement_on_another_host_joins_once_a_voter_has_its_address() {
    let mut ensemble = start_with_one_absent(&under_test(), Settings::new());
    ensemble.wipe(ABSENT);
    let quorum = free_address();
    let election_port = free_address().port();
    set_line(&mut ensemble, ABSENT, quorum, election_port);
    ensemble.spawn(ABSENT);
    assert_waits(&ensemble, ensemble.member(ABSENT));

    let follower = 1 - ensemble.wait_for_leader();
    ensemble.terminate(follower);
    set_line(&mut ensemble, follower, quorum, election_port);
    ensemble.restart(follower);
    assert!(ensemble.session(ABSENT).get("/kept", false).is_ok());
}

#[test]
fn an_initialize_file_skips_the_check() {
    let mut ensemble = start_with_one_absent(&under_test(), Settings::new());
    ensemble.wipe(ABSENT);
    let elsewhere = wildcard(free_address().port());
    set_line(&mut ensemble, ABSENT, elsewhere, free_address().port());

    let data_dir = ensemble.member(ABSENT).data_dir();
    fs::create_dir_all(&data_dir).unwrap();
    fs::write(data_dir.join("initialize"), "").unwrap();
    assert_joins(&mut ensemble);
}
