//! TLS between members: enabling it, migrating with it, and the check of host names.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use support::certificates::Authority;
use support::ensemble::{self, Ensemble};
use support::peers;
use support::scenario::Run;
use support::server::Kind;
use support::wire::ANY_VERSION;
use support::wire::create_mode::EPHEMERAL;

use super::{authority, member_lines, member_settings, with_stores};
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// Returns a client that authenticates with SASL to whichever member serves it.
fn witness(members: &[SocketAddr]) -> Command {
    let members: Vec<String> = members.iter().map(ToString::to_string).collect();
    let mut script = peers::python();
    script
        .arg(peers::sources().join("kazoo_witness.py"))
        .args([&members.join(","), "bob", "bobsecret"]);
    script
}

/// A live ZooKeeper ensemble with TLS between members and SASL for clients is replaced by Ringkeeper one member at a
/// time, and then replaced back, under load.
#[test]
#[ignore = "needs other programs"]
fn a_secured_ensemble_migrates_from_zookeeper_and_back() {
    let authority = authority();
    let users = authority.path("users.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    fs::write(&users, format!("Server {{ {module} user_bob=\"bobsecret\"; }};")).expect("it is the test's directory");

    let seed = 2;
    let mut run = Run::new(&vec![Kind::ZooKeeper395; 3], seed);
    run.other = under_test();
    run.lines = member_lines(&authority);
    run.lines.push(("sslQuorum".to_owned(), "true".to_owned()));
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    run.lines.push(("authProvider.1".to_owned(), provider.to_owned()));
    run.properties.push((
        "java.security.auth.login.config".to_owned(),
        users.display().to_string(),
    ));
    run.witness = Some(witness);

    run.play("rolling");
}

/// Enables TLS in three steps, each applied to all members before the next. A client session survives all of them.
#[test]
#[ignore = "needs other programs"]
fn tls_can_be_enabled_in_a_running_ensemble() {
    let authority = authority();
    let lines = member_lines(&authority);
    let mut ensemble = Ensemble::start(
        &[under_test(), Kind::ZooKeeper395, under_test()],
        ensemble::Settings::new(),
    );
    ensemble.wait_for_agreement();
    let mut session = ensemble.session(0);
    assert!(session.create("/mine", b"", EPHEMERAL).is_ok());

    for (switch, is_on) in [
        ("portUnification", true),
        ("sslQuorum", true),
        ("portUnification", false),
    ] {
        for index in 0..ensemble.size() {
            ensemble.terminate(index);
            for (key, value) in &lines {
                ensemble.change_settings(index, |settings| settings.line(key, value));
            }
            ensemble.change_settings(index, |settings| settings.line(switch, is_on));
            ensemble.restart(index);
            session = ensemble.moved(&session, (index + 1) % ensemble.size());
            assert!(
                session.set("/mine", switch.as_bytes(), ANY_VERSION).is_ok(),
                "{switch}, {index}"
            );
        }
    }
    assert_eq!(
        session.exists("/mine", false).map(|stat| stat.ephemeral_owner),
        Ok(session.id())
    );
}

/// With host name verification, a certificate from the same authority is not enough. Silent connections from unknown
/// peers do not block the members.
#[test]
#[ignore = "needs other programs"]
fn a_members_certificate_must_match_its_host() {
    let authority = authority();
    authority.issue("elsewhere", "/CN=elsewhere", "subjectAltName=DNS:elsewhere.example");
    let settings = member_settings(&authority).line("sslQuorum", true).quorum_bootstrap();
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    let store = |name: &str| authority.path(name).display().to_string();
    ensemble.change_settings(2, |settings| {
        settings.line("ssl.quorum.keyStore.location", store("elsewhere.p12"))
    });

    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();

    let ports = (0..2).flat_map(|index| [ensemble.quorum_address(index), ensemble.election_address(index)]);
    let _silent: Vec<TcpStream> = ports
        .map(|port| TcpStream::connect(port).expect("it listens"))
        .collect();
    ensemble.wait_for("a log line with the reason", |ensemble| {
        let reason = "the peer's certificate names no member";
        (0..2).find(|index| ensemble.member(*index).log().contains(reason))
    });
    assert_eq!(ensemble.mode(2), None, "{}", ensemble.logs());

    ensemble.kill(2);
    ensemble.change_settings(2, |settings| {
        settings.line("ssl.quorum.keyStore.location", store("server.p12"))
    });
    ensemble.restart(2);
    ensemble.wait_for_agreement();
}

/// Prepares three members with TLS, and without any setting for host names.
fn members_with_tls(authority: &Authority, kinds: [Kind; 3]) -> Ensemble {
    let settings = ensemble::Settings::new()
        .line("sslQuorum", true)
        .quorum_bootstrap()
        .each(|member| with_stores(member, authority, "ssl.quorum."));
    Ensemble::prepare(&kinds, settings)
}

/// Kills all members, and starts them again with the setting `key` turned off.
fn respawn_all_without(ensemble: &mut Ensemble, key: &str) {
    for index in 0..ensemble.size() {
        ensemble.kill(index);
    }
    for index in 0..ensemble.size() {
        ensemble.change_settings(index, |settings| settings.line(key, false));
        ensemble.spawn(index);
    }
}

/// Regression (CVE-2026-59969): by default, any certificate from the authority was able to join.
#[test]
#[ignore = "needs other programs"]
fn members_verify_host_names_by_default() {
    let authority = authority();
    authority.issue("by-name", "/CN=by-name", "subjectAltName=DNS:localhost");
    let mut ensemble = members_with_tls(&authority, [under_test(), under_test(), under_test()]);
    let respawn_with_certificate = |ensemble: &mut Ensemble, name: &str| {
        ensemble.kill(2);
        let store = authority.path(&format!("{name}.p12"));
        ensemble.change_settings(2, |settings| {
            settings.line("ssl.quorum.keyStore.location", store.display())
        });
        ensemble.spawn(2);
    };
    let expect_refused = |ensemble: &Ensemble, subject: &str| {
        let refusal = format!("the peer's certificate names no member (\"{subject}");
        ensemble.wait_for("a member refuses the certificate", |ensemble| {
            assert_eq!(ensemble.mode(2), None, "{subject} has joined");
            (0..2).find(|index| ensemble.member(*index).log().contains(&refusal))
        });
    };

    for index in 0..2 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_leader();
    respawn_with_certificate(&mut ensemble, "alice");
    expect_refused(&ensemble, "CN=alice");
    let is_warned = |index| {
        let checked = ringkeeper(&["check-config"], Some(&ensemble.member(index).config_path()));
        checked.stderr.contains("does not name")
    };
    assert!(!is_warned(0));
    assert!(is_warned(2));

    // The members are listed by address, so only reverse DNS leads to this name.
    respawn_with_certificate(&mut ensemble, "by-name");
    ensemble.wait_for_agreement();

    respawn_all_without(&mut ensemble, "ssl.quorum.allowReverseDnsLookup");
    expect_refused(&ensemble, "CN=by-name");

    // The error names the setting that restores the earlier behaviour.
    assert!(
        ensemble.logs().contains("set ssl.quorum.hostnameVerification=false"),
        "{}",
        ensemble.logs()
    );

    respawn_all_without(&mut ensemble, "ssl.quorum.hostnameVerification");
    ensemble.wait_for_agreement();
}

/// The server used to fail to start with an EC key from keytool. With TLS 1.2, Java also uses a P-521 key only if the
/// peer offers that curve.
#[test]
#[ignore = "needs other programs"]
fn members_share_a_keytool_key_with_zookeeper() {
    let authority = Authority::new();
    let store = "-alias own -keystore server.p12";
    authority.keytool(format!(
        "-genkeypair {store} -keyalg EC -groupname secp521r1 -dname CN=a -ext san=dns:localhost"
    ));
    authority.keytool(format!("-exportcert {store} -file server.crt"));
    authority.trust("trust.jks", "JKS", &["server.crt"]);

    for version in ["TLSv1.2", "TLSv1.3"] {
        let mut ensemble = members_with_tls(&authority, [under_test(), Kind::ZooKeeper395, under_test()]);
        for index in 0..3 {
            ensemble.change_settings(index, |settings| {
                settings
                    .line("ssl.quorum.enabledProtocols", version)
                    .line("fips-mode", false)
            });
        }
        // ZooKeeper leads the first member. The third joins later, so both kinds dial and both accept.
        for index in 0..2 {
            ensemble.spawn(index);
        }
        ensemble.wait_for_leader();
        ensemble.spawn(2);
        ensemble.wait_for_agreement();
    }
}
