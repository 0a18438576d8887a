//! A member whose name leads nowhere is found at the address from which it connects, but no other server takes its place.

use std::fs;
use std::path::Path;

use support::command::run;
use support::ensemble::{Ensemble, LIMIT, Settings};
use support::{needs, network};

use super::{start_all, start_listed_by_name};
use crate::command_line::assertions::assert_lacks;
use crate::security::tls;

/// The member with the lowest id, which the others have to dial back.
const MOVED: usize = 0;

/// Runs `test` on members that are listed by name, in a network that has only its loopback interface.
fn with_named_members(settings: Settings, test: impl FnOnce(&mut Ensemble, &Path) + Send) {
    let hosts = 0;
    network::within(hosts, |_| {
        // A loopback address is never a hint.
        let mut add_address = needs::program("ip");
        add_address.args(["address", "add", "10.0.0.1/32", "dev", "lo"]);
        run(&mut add_address, LIMIT).expect_success("ip");

        let dir = tempfile::tempdir().expect("there is room");
        let mut ensemble = start_listed_by_name(dir.path(), settings.line("quorumListenOnAllIPs", true));
        test(&mut ensemble, dir.path());
    });
}

/// Stops the member, and gives its name an address to which the network has no route. It will connect from 10.0.0.1.
fn stop_and_make_name_stale(ensemble: &mut Ensemble, dir: &Path) {
    ensemble.terminate(MOVED);
    let hosts = "192.0.2.1 m1.test\n10.0.0.1 m2.test m3.test\n";
    fs::write(dir.join("hosts"), hosts).expect("the directory is ours");
}

/// Waits until one of the other members has logged `text`.
fn wait_for_log(ensemble: &Ensemble, text: &str) {
    ensemble.wait_for(text, |ensemble| {
        (1..3)
            .any(|index| ensemble.member(index).log().contains(text))
            .then_some(())
    });
}

/// Returns settings for TLS between members, with one certificate that has these `alternative_names`.
fn with_tls(authority: &support::certificates::Authority, alternative_names: &str) -> Settings {
    authority.issue("node", "/CN=node", &format!("subjectAltName={alternative_names}"));
    let mut settings = Settings::new().line("sslQuorum", true);
    for (key, value) in authority.settings("ssl.quorum.", "node") {
        settings = settings.line(&key, value);
    }
    settings
}

/// Two ensembles in different namespaces of Kubernetes have the same ids and the same short names.
#[test]
#[ignore = "needs root"]
fn a_member_of_another_ensemble_neither_gets_nor_supplies_a_vote() {
    with_named_members(Settings::new(), |ensemble, dir| {
        let data = ensemble.member(MOVED).data_dir().join("version-2");
        let foreign_data = data.with_file_name("foreign");
        let own_data = data.with_file_name("own");
        let rename = |from: &Path, to: &Path| fs::rename(from, to).expect("the directory is ours");

        ensemble.session(MOVED).close();
        ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
        rename(&data, &foreign_data);
        ensemble.wipe(1);
        ensemble.wipe(2);
        start_all(ensemble);

        stop_and_make_name_stale(ensemble, dir);
        rename(&data, &own_data);
        rename(&foreign_data, &data);
        ensemble.spawn(MOVED);
        wait_for_log(ensemble, "the server at 10.0.0.1 belongs to another ensemble");
        assert_eq!(ensemble.mode(MOVED), None);
        assert_lacks(&ensemble.logs(), "found member 1");
        assert_lacks(&ensemble.member(MOVED).log(), "another ensemble");

        ensemble.kill_and_wait_for_ports(&[MOVED]);
        rename(&data, &foreign_data);
        rename(&own_data, &data);
        ensemble.restart(MOVED);
        wait_for_log(ensemble, "found member 1 at 10.0.0.1");
    });
}

/// Regression: with the wildcard in its own line, it introduced itself without a name that could have differed.
#[test]
#[ignore = "needs root"]
fn an_empty_member_of_an_ensemble_with_other_names_is_not_taken_in() {
    with_named_members(Settings::new(), |ensemble, dir| {
        stop_and_make_name_stale(ensemble, dir);
        ensemble.wipe(MOVED);
        let hosts = "192.0.2.1 m1.test\n10.0.0.1 m2.test m3.test other2.test other3.test\n";
        fs::write(dir.join("hosts"), hosts).unwrap();
        for (index, host) in ["0.0.0.0", "other2.test", "other3.test"].into_iter().enumerate() {
            let quorum_port = ensemble.quorum_address(index).port();
            let election_port = ensemble.election_address(index).port();
            let line = format!("{host}:{quorum_port}:{election_port}");
            ensemble.change_settings(MOVED, |settings| settings.line(&format!("server.{}", index + 1), line));
        }

        ensemble.spawn(MOVED);
        ensemble.member(MOVED).wait_for_log("leads to it (port");
        assert_eq!(ensemble.mode(MOVED), None);
        assert_lacks(&ensemble.logs(), "found member 1");
    });
}

#[test]
#[ignore = "needs root"]
fn a_certificate_with_the_members_name_is_accepted_at_a_new_address() {
    let authority = tls::authority();
    let settings = with_tls(&authority, "DNS:m1.test,DNS:m2.test,DNS:m3.test");
    with_named_members(settings, |ensemble, dir| {
        stop_and_make_name_stale(ensemble, dir);
        ensemble.restart(MOVED);
        wait_for_log(ensemble, "found member 1 at 10.0.0.1");
    });
}

/// Regression: the end of a dial-back request overtook its initial message if both arrived during the wait for a login.
/// The member with the lowest id then never joined, whatever DNS had.
#[test]
#[ignore = "needs root"]
fn a_member_joins_while_authentication_is_optional() {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let logins = tempfile::NamedTempFile::new().unwrap();
    let sections = format!(
        "QuorumServer {{ {module} user_m=\"p\"; }};\nQuorumLearner {{ {module} username=\"m\" password=\"p\"; }};\n"
    );
    fs::write(&logins, sections).unwrap();
    let settings = Settings::new()
        .line("ringkeeper.loginFile", logins.path().display())
        .line("fips-mode", false)
        .line("quorum.auth.enableSasl", true);

    with_named_members(settings, |ensemble, dir| {
        stop_and_make_name_stale(ensemble, dir);
        ensemble.restart(MOVED);
        wait_for_log(ensemble, "found member 1 at 10.0.0.1");
    });
}

/// Any host that the authority has certified for its own address would pass otherwise.
#[test]
#[ignore = "needs root"]
fn a_certificate_for_an_address_is_accepted_only_if_dns_has_that_address() {
    let authority = tls::authority();
    let settings = with_tls(&authority, "IP:127.0.0.1,IP:10.0.0.1");
    with_named_members(settings, |ensemble, dir| {
        stop_and_make_name_stale(ensemble, dir);
        ensemble.spawn(MOVED);
        wait_for_log(ensemble, "m1.test does not resolve to 10.0.0.1");
        assert_eq!(ensemble.mode(MOVED), None);
    });
}
