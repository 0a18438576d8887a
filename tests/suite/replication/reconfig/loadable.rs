//! A member can start again after every change of members.
//!
//! `reconfig` used to accept lists that a configuration file may not have, such as one with two addresses in a line.
//! Every member saved such a list, and none could restart.

use std::fs;
use std::path::{Path, PathBuf};

use ::config::{ClientPort, ClientPorts};
use ids::Sid;
use support::ensemble::Ensemble;
use support::random::Random;
use support::server::{Kind, free_address};
use support::wire::{code, opcode};
use zab::change::{ChangeError, MembershipChange};
use zab::config::EnsembleConfig;

use super::{add_request, reconfigurable, replace_request, served_list};
use crate::under_test;

const WHOLE_LIST: bool = true;
const SERVERS: u64 = 4;

/// Returns a member's line with a second address.
fn with_two_addresses(line: &str) -> String {
    line.replace(';', &format!("|{}:{};", free_address(), free_address().port()))
}

/// Returns the file with the list that a member has saved, once that contains `text`.
fn wait_for_saved_list(ensemble: &Ensemble, index: usize, text: &str) -> PathBuf {
    ensemble.wait_for("the saved list", |ensemble| {
        let zoo_cfg = fs::read_to_string(ensemble.member(index).config_path()).ok()?;
        let list = zoo_cfg
            .lines()
            .find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        let saved = fs::read_to_string(list).ok()?;
        saved.contains(text).then(|| list.into())
    })
}

#[test]
fn the_leader_refuses_a_line_with_two_addresses() {
    let ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let line = with_two_addresses(&ensemble.line(0));
    let list = [line.clone(), ensemble.line(1), ensemble.line(2)].join(",");
    for request in [add_request(&line), replace_request(&list)] {
        assert_eq!(
            ensemble.session(0).call(opcode::RECONFIG, &request),
            Err(code::BAD_ARGUMENTS)
        );
    }
}

/// Regression: Strimzi gives every member the client address `127.0.0.1:12181`, and the leader took that for a
/// conflict.
#[test]
fn the_leader_accepts_members_that_share_a_client_address() {
    let ensemble = Ensemble::start_with_client_ports(&vec![under_test(); 3], reconfigurable());
    let client = free_address();
    let observer = |sid| {
        format!(
            "server.{sid}={}:{}:observer;{client}",
            free_address(),
            free_address().port()
        )
    };
    let joining = [observer(4), observer(5)].join(",");
    ensemble
        .session(0)
        .call(opcode::RECONFIG, &add_request(&joining))
        .expect("it is valid");
    assert_eq!(served_list(&ensemble, 0).len(), 5);
}

/// The first change lists the client ports, so the member removes `clientPort` from its zoo.cfg. The second change
/// removes the ports from the list. The member must still know its client port when it restarts.
#[test]
fn a_member_restarts_after_its_client_port_has_left_the_list() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let with_ports = [0, 1, 2].map(|index| ensemble.line(index));
    let without_ports = with_ports.each_ref().map(|line| {
        let (peer_ports, _) = line.split_once(';').expect("the line has a client port");
        peer_ports.to_owned()
    });
    // `saved` is a text that shows that the list has been saved. A line has a `;` before its client port, and ends with
    // its role if it has no client port.
    for (lines, saved) in [(with_ports, ";"), (without_ports, "participant\n")] {
        ensemble
            .session(0)
            .call(opcode::RECONFIG, &replace_request(&lines.join(",")))
            .expect("it is valid");
        wait_for_saved_list(&ensemble, 0, saved);
    }

    ensemble.kill(0);
    ensemble.restart(0);
}

/// An earlier release could save such a line, so the test writes it into the file.
#[test]
fn a_saved_line_with_two_addresses_can_be_corrected_in_its_file() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let list = wait_for_saved_list(&ensemble, 0, "server.3=");
    ensemble.kill(0);

    let correct = fs::read_to_string(&list).expect("it is saved");
    let second = format!("|{}:{}:participant", free_address(), free_address().port());
    fs::write(&list, correct.replacen(":participant", &second, 1)).expect("it is ours");

    ensemble.spawn(0);
    assert_ne!(ensemble.wait_for_exit(0), Some(0));
    let log = ensemble.member(0).log();
    assert!(log.contains(&format!("{}:1: server.1", list.display())), "{log}");
    assert!(log.contains("remove the others"), "{log}");

    fs::write(&list, correct).expect("it is ours");
    ensemble.restart(0);
}

#[test]
#[ignore = "needs other programs"]
fn a_member_restarts_after_a_zookeeper_leader_has_committed_two_addresses() {
    let mut ensemble = Ensemble::prepare(
        &[under_test(), Kind::ZooKeeper395, Kind::ZooKeeper395],
        reconfigurable(),
    );
    for index in [1, 2] {
        ensemble.change_settings(index, |settings| {
            settings
                .property("zookeeper.multiAddress.enabled", true)
                .property("zookeeper.multiAddress.reachabilityCheckEnabled", false)
        });
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_leader();
    ensemble.restart(0);

    let peers = format!("{}:{}", free_address(), free_address().port());
    let line = with_two_addresses(&format!("server.4={peers};{}", free_address()));
    let body = add_request(&line.replace(';', ":observer;"));
    ensemble
        .session(leader)
        .call(opcode::RECONFIG, &body)
        .expect("ZooKeeper accepts it");
    ensemble
        .member(0)
        .wait_for_log("cannot save the new member list: server 4 has several addresses");

    ensemble.kill(0);
    ensemble.restart(0);
    assert!(served_list(&ensemble, 0).iter().any(|line| line.contains('|')));
}

/// Returns a host with a quorum port and an election port.
fn random_address(random: &mut Random, sid: u64) -> String {
    const ODD_HOSTS: [&str; 13] = [
        "[::1]",
        "[a]",
        "0.0.0.0",
        "version=1",
        "#",
        "!a",
        "a=b",
        "é",
        "\u{feff}",
        "${a}",
        "a\\b",
        "a b",
        "",
    ];
    // Most hosts are ordinary. Some are odd, and a few are as long as DNS allows, or longer.
    let host = match random.below(40) {
        0 => "h".repeat(random.pick(&[255, 256, 3000])),
        1..8 => random.pick(&ODD_HOSTS).to_owned(),
        _ => format!("h{sid}"),
    };
    // Few ports are used, so that members sometimes conflict. The two ranges do not overlap.
    let quorum_port = 1 + random.below(40);
    let election_port = 41 + random.below(40);
    format!("{host}:{quorum_port}:{election_port}")
}

/// Returns a line for server `sid`, which is often unusual and sometimes invalid. Client hosts are addresses, because
/// loading a configuration resolves them.
fn random_line(random: &mut Random, sid: u64) -> String {
    let second = if random.chance(4) {
        format!("|{}", random_address(random, sid))
    } else {
        String::new()
    };
    let role = random.pick(&["", "", "", ":participant", ":observer", ":OBSERVER"]);
    let client = random.pick(&["", ";", ";218", ";218", ";0.0.0.0:218", ";127.0.0.1:218", ";[::1]:218"]);
    // A last digit completes the client port: 2180 may be shared by members, and 218<sid> is unique.
    let port = if client.len() > 1 {
        random.pick(&[0, sid]).to_string()
    } else {
        String::new()
    };
    // Some ids get a leading zero, as in `server.01`.
    let padding = random.pick(&["", "", "0"]);
    let address = random_address(random, sid);
    format!("server.{padding}{sid}={address}{second}{role}{client}{port}")
}

/// Returns the lines for some servers, and in a whole list sometimes groups and weights.
fn random_lines(random: &mut Random, is_whole_list: bool) -> String {
    let mut lines = Vec::new();
    let mut groups = [Vec::new(), Vec::new()];
    let has_groups = is_whole_list && random.chance(50);
    let listed_percent = if is_whole_list { 80 } else { 25 };
    for sid in 1..=SERVERS {
        if random.chance(listed_percent) {
            lines.push(random_line(random, sid));
        }
        if has_groups && random.chance(90) {
            groups[random.below(2)].push(sid.to_string());
        }
        if has_groups && random.chance(40) {
            // Ordinary weights are mixed with zero and with huge ones.
            let weight = random.pick(&[0, 0, 1, 2, 1_u64 << 40, (1 << 40) + 1]);
            lines.push(format!("weight.{sid}={weight}"));
        }
    }

    for (group, sids) in (1..).zip(groups) {
        if !sids.is_empty() {
            lines.push(format!("group.{group}={}", sids.join(":")));
        }
    }
    lines.join(",")
}

/// Saves `list` as member `sid` does, and checks that its configuration then has that list.
fn save_and_load(dir: &Path, sid: Sid, list: &EnsembleConfig) {
    let file = dir.join("zoo.cfg");
    let text = list.to_text();
    fs::write(dir.join("myid"), sid.to_u64().to_string()).expect("it is ours");
    let is_listed = list.member(sid).is_some_and(|member| member.client.is_some());
    let plaintext = if is_listed {
        ClientPort::Listed
    } else {
        let address = None;
        let port = 2181;
        ClientPort::Unlisted(address, port)
    };
    let secure = ClientPort::Unset;
    ::config::rewrite(&file, &text, ClientPorts::new(plaintext, secure)).expect("it is ours");

    let loaded = ::config::load(Some(&file), &[]).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let membership = loaded
        .config
        .membership
        .unwrap_or_else(|| panic!("it is standalone with {text}"));
    assert_eq!(EnsembleConfig::parse(&membership.text()).as_ref(), Ok(list));
}

#[test]
fn every_accepted_change_loads_again() {
    let mut accepted = 0;
    for seed in 0..40 {
        let mut random = Random::new(seed);
        // Each save syncs four times, so the files are on an in-memory file system, where a sync takes no time.
        let dir = tempfile::tempdir_in("/dev/shm").expect("there is room");
        let is_standalone_enabled = random.chance(50);
        let voters_min = if is_standalone_enabled { 2 } else { 1 };
        let settings =
            format!("initLimit=5\nsyncLimit=2\nreconfigEnabled=true\nstandaloneEnabled={is_standalone_enabled}");
        let text = format!("dataDir={}\nclientPort=2181\n{settings}", dir.path().display());
        fs::write(dir.path().join("zoo.cfg"), text).expect("it is ours");

        let mut list = EnsembleConfig::parse("server.1=h1:1:2\nserver.2=h2:1:2").expect("it is valid");
        for version in 1..100 {
            let is_whole_list = random.chance(50);
            let lines = random_lines(&mut random, is_whole_list);
            // More than half of these ids belong to no server.
            let leaving = random.below(9).to_string();
            let change = MembershipChange {
                joining: Some(&lines),
                leaving: Some(&leaving),
                members: is_whole_list.then_some(&lines),
            };
            let Ok(next) = change.apply(&list, version, voters_min) else {
                continue;
            };
            list = EnsembleConfig::clone(&next);
            let members: Vec<Sid> = list.members().keys().copied().collect();
            save_and_load(dir.path(), random.pick(&members), &list);
            accepted += 1;
        }
    }
    // The test would prove little if the generator produced mostly invalid changes.
    assert!(accepted > 500, "only {accepted} changes were accepted");
}

#[test]
fn every_list_that_starts_is_accepted_as_a_change() {
    let current = EnsembleConfig::parse("").expect("it is valid");
    let mut started = 0;
    for seed in 0..600 {
        let lines = random_lines(&mut Random::new(seed), WHOLE_LIST).replace(',', "\n");
        let load = |own_port| {
            let text =
                format!("dataDir=/nowhere\ninitLimit=5\nsyncLimit=2\nstandaloneEnabled=false\n{own_port}\n{lines}");
            let my_id = "1";
            ::config::load_texts(Path::new("/zoo.cfg"), &text, my_id, &[]).ok()
        };
        // zoo.cfg needs a client port only if the member's own line has none.
        let Some(loaded) = load("").or_else(|| load("clientPort=1")) else {
            continue;
        };
        let list = loaded.config.membership.expect("it is an ensemble").text();

        // These load, but the ensemble never has a quorum, or a member has a name that DNS does not allow.
        let has_quorum = EnsembleConfig::parse(&list).is_ok_and(|list| list.verifier().is_quorum(|_| true));
        if !has_quorum || list.contains(&"h".repeat(256)) {
            continue;
        }

        let change = MembershipChange {
            members: Some(&list),
            ..MembershipChange::default()
        };
        let version = 1;
        let voters_min = 1;
        // A list with only some client ports starts with a warning.
        let changed = change.apply(&current, version, voters_min);
        assert!(
            matches!(changed, Ok(_) | Err(ChangeError::ClientAddresses { .. })),
            "{changed:?}: {list}"
        );
        started += 1;
    }
    // The test would prove little if the generator produced mostly invalid lists.
    assert!(started > 100, "only {started} lists start");
}
