//! SASL authentication between members, with passwords and Kerberos, also beside a ZooKeeper member.

use std::fs;
use std::path::PathBuf;

use support::ensemble::{self, Ensemble};
use support::kerberos::{REALM, Realm};
use support::server::{Kind, Settings};
use support::wire::ANY_VERSION;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use tempfile::TempDir;

use super::{MODULE, ticket_section};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The property that names the login file.
const LOGIN_FILE_KEY: &str = "java.security.auth.login.config";

/// Writes a login file for members, in which this member uses `password`.
fn members_file(dir: &TempDir, password: &str) -> PathBuf {
    let file = dir.path().join(format!("{password}.conf"));
    let text = format!(
        "QuorumServer {{ {MODULE} user_member=\"right\"; }};\n\
         QuorumLearner {{ {MODULE} username=\"member\" password=\"{password}\"; }};\n"
    );
    fs::write(&file, text).expect("a test's own directory is writable");
    file
}

/// The settings that enable SASL in a running ensemble. Each is applied to all members before the next.
const SASL_SWITCHES: [&str; 3] = [
    "quorum.auth.enableSasl",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.serverRequireSasl",
];

/// A client session survives the rolling restarts.
#[test]
#[ignore = "needs other programs"]
fn sasl_can_be_enabled_in_a_running_ensemble() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let file = members_file(&dir, "right");
    let settings = ensemble::Settings::new()
        .property(LOGIN_FILE_KEY, file.display())
        .property("zookeeper.fips-mode", false);
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    ensemble.wait_for_agreement();
    let mut session = ensemble.session(0);
    assert!(session.create("/mine", b"", EPHEMERAL).is_ok());

    for key in SASL_SWITCHES {
        for index in 0..ensemble.size() {
            ensemble.terminate(index);
            ensemble.change_settings(index, |settings| settings.line(key, true));
            ensemble.restart(index);
            session = ensemble.moved(&session, (index + 1) % ensemble.size());
            assert!(
                session.set("/mine", key.as_bytes(), ANY_VERSION).is_ok(),
                "{key}, {index}"
            );
        }
    }
    assert_eq!(
        session.exists("/mine", false).map(|stat| stat.ephemeral_owner),
        Ok(session.id())
    );
}

/// Kills and restarts the leader once per member, so that members both open and accept connections.
fn replace_leader_repeatedly(ensemble: &mut Ensemble) {
    for round in 0..ensemble.size() {
        let leader = ensemble.wait_for_agreement();
        for index in 0..ensemble.size() {
            let path = format!("/{round}-{index}");
            assert!(ensemble.session(index).create(&path, b"", PERSISTENT).is_ok());
        }
        ensemble.kill(leader);
        ensemble.wait_for_leader();
        ensemble.restart(leader);
    }
}

/// Adds the settings that make a member require Kerberos from the others, and authenticate as `principal` with
/// `keytab`.
pub(super) fn with_tickets(settings: Settings, realm: &Realm, principal: &str, keytab: &str) -> Settings {
    realm.keytab(principal, keytab);
    let file = realm.path(&format!("{keytab}.conf"));
    let sections = ["QuorumServer", "QuorumLearner"].map(|name| ticket_section(name, realm, principal, keytab));
    fs::write(&file, sections.concat()).expect("a test's own directory is writable");
    let krb5 = realm.path("krb5.conf");
    let mut settings = settings
        .property("java.security.krb5.conf", krb5.display())
        .environment("KRB5_CONFIG", krb5.display())
        .property(LOGIN_FILE_KEY, file.display());
    for key in SASL_SWITCHES {
        settings = settings.line(key, true);
    }
    settings
}

/// The member list has addresses, but the tickets of both kinds of member have the host name. Once the members have
/// tickets, failover works even when the KDC is down.
#[test]
#[ignore = "needs other programs"]
fn members_authenticate_with_kerberos() {
    let mut realm = Realm::start();
    let settings = ensemble::Settings::new()
        .property("zookeeper.kerberos.canonicalizeHostNames", true)
        .each(|member| with_tickets(member, &realm, "zkquorum/localhost", "member.keytab"));
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    replace_leader_repeatedly(&mut ensemble);
    let leader = ensemble.wait_for_agreement();
    realm.stop();
    ensemble.kill(leader);
    let leader = ensemble.wait_for_leader();
    assert!(ensemble.session(leader).create("/without-kdc", b"", PERSISTENT).is_ok());
}

/// Members may open no connection for days, until a leader fails. The KDC may be down at that time.
#[test]
#[ignore = "needs other programs"]
fn tickets_are_renewed_without_new_connections() {
    let realm = Realm::with_tickets_for("20s");
    let settings = ensemble::Settings::new()
        .line("quorum.auth.kerberos.servicePrincipal", "zk/_HOST")
        .each(|member| with_tickets(member, &realm, "zk/127.0.0.1", "member.keytab"));
    let ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    ensemble.wait_for_agreement();
    let before = realm.logins();
    ensemble.wait_for("new tickets for every member", |_| {
        (realm.logins() >= before + 3).then_some(())
    });
}

/// A host is admitted as soon as it is in the member list. ZooKeeper admits only the hosts that were listed when it
/// started.
#[test]
#[ignore = "needs other programs"]
fn a_new_members_ticket_is_accepted_immediately() {
    let realm = Realm::start();
    let settings = ensemble::Settings::new()
        .line("reconfigEnabled", true)
        .line("quorum.auth.kerberos.servicePrincipal", "zk/_HOST")
        .property("zookeeper.skipACL", "yes")
        .each(|member| with_tickets(member, &realm, "zk/127.0.0.1", "old.keytab"));
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);

    ensemble.kill(2);
    ensemble.change_settings(2, |settings| {
        with_tickets(settings, &realm, "zk/127.0.0.3", "new.keytab")
    });
    ensemble.spawn(2);
    let refusal = format!("principal zk/127.0.0.3@{REALM} names no host in the member list");
    ensemble.wait_for("the member is refused", |ensemble| {
        ensemble.member(0).log().contains(&refusal).then_some(())
    });
    assert_eq!(ensemble.mode(2), None);

    let line = ensemble.line_without_client(2).replacen("127.0.0.1", "127.0.0.3", 1);
    let leader = ensemble.address(ensemble.wait_for_leader()).to_string();
    ringkeeper(&["reconfig", "--server", &leader, "--add", &line], None).expect_success("a member with a new host");
    ensemble.wait_until_serving(2);
    assert!(ensemble.session(2).create("/in", b"", PERSISTENT).is_ok());

    // The member also works with a ticket cache that another program fills.
    ensemble.kill(2);
    let tickets = realm.tickets("zk/127.0.0.3", "new.keytab").display().to_string();
    let file = realm.path("new.keytab.conf");
    let text = fs::read_to_string(&file).expect("we have written it");
    let (server_section, _) = text.split_once("QuorumLearner").expect("it has both sections");
    let learner_section =
        format!("QuorumLearner {{ a.Krb5LoginModule required useTicketCache=true ticketCache=\"{tickets}\"; }};");
    fs::write(&file, server_section.to_owned() + &learner_section).expect("a test's own directory is writable");
    ensemble.restart(2);
    assert!(ensemble.session(2).exists("/in", false).is_ok());
}

/// Members of both kinds require a password from each other.
#[test]
#[ignore = "needs other programs"]
fn members_authenticate_with_passwords() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let right_login = members_file(&dir, "right");
    let wrong_login = members_file(&dir, "wrong");
    let mut settings = ensemble::Settings::new()
        .property(LOGIN_FILE_KEY, right_login.display())
        .property("zookeeper.fips-mode", false);
    for key in SASL_SWITCHES {
        settings = settings.line(key, true);
    }
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    replace_leader_repeatedly(&mut ensemble);

    // A member with the wrong password cannot join, and both sides log the reason.
    ensemble.wait_for_agreement();
    ensemble.kill(0);
    ensemble.change_settings(0, |settings| settings.property(LOGIN_FILE_KEY, wrong_login.display()));
    ensemble.spawn(0);
    ensemble.wait_for("the member is refused", |ensemble| {
        let has_logged = |index: usize, text: &str| ensemble.member(index).log().contains(text);
        let is_refused = has_logged(0, "the peer rejected our login as member");
        let is_explained = has_logged(2, "the user is not in the QuorumServer section");
        (is_refused && is_explained).then_some(())
    });
    assert_eq!(ensemble.mode(0), None);

    ensemble.kill(0);
    ensemble.change_settings(0, |settings| settings.property(LOGIN_FILE_KEY, right_login.display()));
    ensemble.restart(0);
    // This is the last znode that `replace_leader_repeatedly` has created.
    assert!(ensemble.session(0).exists("/2-2", false).is_ok());
}
