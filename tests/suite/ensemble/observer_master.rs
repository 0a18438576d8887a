//! ZooKeeper observers that use `observerMasterPort`. They used to be cut off when the last ZooKeeper follower was replaced.

use std::fs;
use std::net::TcpStream;

use support::certificates::{Authority, LOOPBACK};
use support::ensemble::{Ensemble, Settings};
use support::four_letter::metric;
use support::scenario::{self, Run};
use support::server::{Kind, free_address};

use crate::{tls, under_test};

/// Returns a run with three voters of one kind and two ZooKeeper observers, which `other` replaces.
fn with_two_observers(voter: Kind, other: Kind) -> Run {
    let kinds = [vec![voter; 3], vec![Kind::ZooKeeper395; 2]].concat();
    Run { observers: 2, observer_master_port: Some(free_address().port()), other, ..Run::new(&kinds, 1) }
}

#[test]
fn voters_migrate_before_their_observers() {
    scenario::named("rolling").expect("it exists")(&with_two_observers(Kind::ZooKeeper395, under_test()));
}

/// The observers run ZooKeeper throughout, while the voters roll back and migrate again.
#[test]
fn voters_roll_back_and_migrate_with_tls_and_sasl() {
    let authority = Authority::new();
    let hosts = [2, 3, 4, 5].map(|host| format!(",IP:127.0.0.{host}")).concat();
    authority.issue("server", "/CN=localhost", &format!("{LOOPBACK}{hosts}"));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let logins = format!(
        "QuorumServer {{ {module} user_m=\"p\"; }};\nQuorumLearner {{ {module} username=\"m\" password=\"p\"; }};\n"
    );
    let login_file = authority.path("members.conf");
    fs::write(&login_file, logins).expect("the test's directory is writable");
    let switches =
        ["sslQuorum", "quorum.auth.enableSasl", "quorum.auth.learnerRequireSasl", "quorum.auth.serverRequireSasl"];
    let mut run = with_two_observers(under_test(), Kind::ZooKeeper395);
    run.lines = tls::member_lines(&authority);
    run.lines.extend(switches.map(|key| (key.into(), "true".into())));
    run.properties.push(("java.security.auth.login.config".into(), login_file.display().to_string()));
    scenario::named("rolling").expect("it exists")(&run);
}

/// An observer picks a voter at random, so only member 0 gets the port here.
#[test]
fn an_observer_keeps_its_session_through_one_voter_under_every_leader() {
    let port = free_address().port();
    let kinds = [under_test(), under_test(), Kind::ZooKeeper395, under_test(), Kind::ZooKeeper395];
    let mut ensemble = Ensemble::prepare(&kinds, Settings::new().observers(2).observer_master_port(port));
    for voter in [1, 2] {
        ensemble.change_settings(voter, |settings| settings.line("observerMasterPort", 0));
    }
    (0..kinds.len()).for_each(|member| ensemble.spawn(member));
    let mut session = ensemble.session(4);
    session.create("/held", b"", 1).expect("it does not exist yet");
    for leader in [2, 1, 0] {
        ensemble.wait_for_agreement();
        ensemble.make_leader(leader);
        session = ensemble.moved(&session, 4);
        session.set("/held", b"", -1).expect("the ephemeral znode still exists");
        session.sync();
        assert_eq!(metric(ensemble.address(4), "zk_observer_master_id"), 1);
    }
    ensemble.member(0).wait_for_log("relaying an observer to the leader");
    ensemble.check_equal();
    assert!(TcpStream::connect((ensemble.quorum_address(3).ip(), port)).is_err(), "an observer opens no such port");
}
