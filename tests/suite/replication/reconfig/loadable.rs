//! A member can start again after every change of members.
//!
//! `reconfig` used to accept lists that a configuration file may not have, such as one with two addresses in a line.
//! Every member saved such a list, and none could restart.

use std::fs;
use std::path::{Path, PathBuf};

use ::config::ClientPort;
use ids::Sid;
use support::ensemble::Ensemble;
use support::random::Random;
use support::server::{Kind, free_address};
use support::wire::opcode;
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;

use super::{change, dynamic, served_list};
use crate::under_test;

const BAD_ARGUMENTS: i32 = -8;
const SERVERS: u64 = 4;

/// Returns a member's line with a second address.
fn with_two_addresses(line: &str) -> String {
    line.replace(';', &format!("|{}:{};", free_address(), free_address().port()))
}

/// Returns the file with the list that a member has saved, once that contains `text`.
fn saved_list(ensemble: &Ensemble, index: usize, text: &str) -> PathBuf {
    ensemble.wait_for("the saved list", |ensemble| {
        let zoo_cfg = fs::read_to_string(ensemble.member(index).config_path()).ok()?;
        let list = zoo_cfg
            .lines()
            .find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        fs::read_to_string(list).ok()?.contains(text).then(|| list.into())
    })
}

#[test]
fn the_leader_refuses_a_line_with_two_addresses() {
    let ensemble = Ensemble::start(&[(); 3].map(|()| under_test()), dynamic());
    let line = with_two_addresses(&ensemble.line(0));
    let list = [line.clone(), ensemble.line(1), ensemble.line(2)].join(",");
    for body in [change(Some(&line), None, None), change(None, None, Some(&list))] {
        assert_eq!(ensemble.session(0).call(opcode::RECONFIG, &body), Err(BAD_ARGUMENTS));
    }
}

/// Regression: Strimzi gives every member the client address `127.0.0.1:12181`, and the leader took that for a conflict.
#[test]
fn the_leader_accepts_members_that_share_a_client_address() {
    let ensemble = Ensemble::start(&[(); 3].map(|()| under_test()), dynamic());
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
        .call(opcode::RECONFIG, &change(Some(&joining), None, None))
        .expect("it is valid");
    assert_eq!(served_list(&ensemble, 0).len(), 5);
}

/// The first list replaces `clientPort` in zoo.cfg, and the second one has no client ports.
#[test]
fn a_member_restarts_after_its_client_port_has_left_the_list() {
    let mut ensemble = Ensemble::start(&[(); 3].map(|()| under_test()), dynamic());
    let with_ports = [0, 1, 2].map(|index| ensemble.line(index));
    let without = with_ports
        .clone()
        .map(|line| line.split(';').take(1).collect::<String>());
    for (lines, saved) in [(with_ports, ";"), (without, "participant\n")] {
        ensemble
            .session(0)
            .call(opcode::RECONFIG, &change(None, None, Some(&lines.join(","))))
            .expect("it is valid");
        saved_list(&ensemble, 0, saved);
    }
    ensemble.kill(0);
    ensemble.restart(0);
}

/// An earlier release has saved the list.
#[test]
fn a_saved_line_with_two_addresses_can_be_corrected_in_its_file() {
    let mut ensemble = Ensemble::start(&[(); 3].map(|()| under_test()), dynamic());
    let list = saved_list(&ensemble, 0, "server.3=");
    ensemble.kill(0);
    let correct = fs::read_to_string(&list).expect("it is saved");
    let second = format!("|{}:{}:participant", free_address(), free_address().port());
    fs::write(&list, correct.replacen(":participant", &second, 1)).expect("it is ours");
    ensemble.spawn(0);
    assert_ne!(ensemble.wait_for_exit(0), Some(0));
    let log = ensemble.member(0).log();
    assert!(
        log.contains(&format!("{}:1: server.1", list.display())) && log.contains("remove the others"),
        "{log}"
    );
    fs::write(&list, correct).expect("it is ours");
    ensemble.restart(0);
}

#[test]
fn a_member_restarts_after_a_zookeeper_leader_has_committed_two_addresses() {
    let mut ensemble = Ensemble::prepare(&[under_test(), Kind::ZooKeeper395, Kind::ZooKeeper395], dynamic());
    for index in [1, 2] {
        ensemble.change_settings(index, |own| {
            own.property("zookeeper.multiAddress.enabled", true)
                .property("zookeeper.multiAddress.reachabilityCheckEnabled", false)
        });
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_leader();
    ensemble.restart(0);
    let line = with_two_addresses(&format!(
        "server.4={}:{};{}",
        free_address(),
        free_address().port(),
        free_address()
    ));
    let body = change(Some(&line.replace(';', ":observer;")), None, None);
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

/// Returns a line for server `sid`, which is often unusual and sometimes invalid. Client hosts are addresses, because
/// loading a configuration resolves them.
fn random_line(random: &mut Random, sid: u64) -> String {
    let address = |random: &mut Random| {
        let odd = [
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
        let host = match random.below(40) {
            0 => "h".repeat(random.pick(&[255, 256, 3000])),
            1..8 => random.pick(&odd).to_owned(),
            _ => format!("h{sid}"),
        };
        format!("{host}:{}:{}", 1 + random.below(40), 41 + random.below(40))
    };
    let second = if random.chance(4) {
        format!("|{}", address(random))
    } else {
        String::new()
    };
    let role = random.pick(&["", "", "", ":participant", ":observer", ":OBSERVER"]);
    let client = random.pick(&["", ";", ";218", ";218", ";0.0.0.0:218", ";127.0.0.1:218", ";[::1]:218"]);
    let port = if client.len() > 1 {
        random.pick(&[0, sid]).to_string()
    } else {
        String::new()
    };
    format!(
        "server.{}{sid}={}{second}{role}{client}{port}",
        random.pick(&["", "", "0"]),
        address(random)
    )
}

/// Returns the lines for some servers, and in a whole list sometimes groups and weights.
fn random_lines(random: &mut Random, is_whole: bool) -> String {
    let mut lines = Vec::new();
    let mut groups = [Vec::new(), Vec::new()];
    let has_groups = is_whole && random.chance(50);
    for sid in 1..=SERVERS {
        if random.chance(if is_whole { 80 } else { 25 }) {
            lines.push(random_line(random, sid));
        }
        if has_groups && random.chance(90) {
            groups[random.below(2)].push(sid.to_string());
        }
        if has_groups && random.chance(40) {
            lines.push(format!(
                "weight.{sid}={}",
                random.pick(&[0, 0, 1, 2, 1_u64 << 40, (1 << 40) + 1])
            ));
        }
    }
    let groups = groups.iter().zip(1..).filter(|(sids, _)| !sids.is_empty());
    lines.extend(groups.map(|(sids, group)| format!("group.{group}={}", sids.join(":"))));
    lines.join(",")
}

/// Saves `list` as member `sid` does, and checks that its configuration then has that list.
fn save_and_load(dir: &Path, sid: Sid, list: &EnsembleConfig) {
    let file = dir.join("zoo.cfg");
    let text = list.to_text();
    fs::write(dir.join("myid"), sid.to_u64().to_string()).expect("it is ours");
    let is_listed = list.member(sid).is_some_and(|member| member.client.is_some());
    let client = if is_listed {
        ClientPort::Listed
    } else {
        ClientPort::Unlisted(None, 2181)
    };
    ::config::rewrite(&file, &text, client).expect("it is ours");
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
        // Each save syncs four times, which takes no time in memory.
        let mut random = Random::new(seed);
        let dir = tempfile::tempdir_in("/dev/shm").expect("there is room");
        let is_standalone_enabled = random.chance(50);
        let settings =
            format!("initLimit=5\nsyncLimit=2\nreconfigEnabled=true\nstandaloneEnabled={is_standalone_enabled}");
        let text = format!("dataDir={}\nclientPort=2181\n{settings}", dir.path().display());
        fs::write(dir.path().join("zoo.cfg"), text).expect("it is ours");
        let mut list = EnsembleConfig::parse("server.1=h1:1:2\nserver.2=h2:1:2").expect("it is valid");
        for version in 1..100 {
            let is_whole = random.chance(50);
            let lines = random_lines(&mut random, is_whole);
            let leaving = random.below(9).to_string();
            let change = MembershipChange {
                joining: Some(&lines),
                leaving: Some(&leaving),
                members: is_whole.then_some(&lines),
            };
            let Ok(next) = change.apply(&list, version, 1 + usize::from(is_standalone_enabled)) else {
                continue;
            };
            list = EnsembleConfig::clone(&next);
            let members: Vec<Sid> = list.members().keys().copied().collect();
            save_and_load(dir.path(), random.pick(&members), &list);
            accepted += 1;
        }
    }
    assert!(accepted > 500, "only {accepted} changes were accepted");
}

#[test]
fn every_list_that_starts_is_accepted_as_a_change() {
    let current = EnsembleConfig::parse("").expect("it is valid");
    let mut started = 0;
    for seed in 0..600 {
        let lines = random_lines(&mut Random::new(seed), true).replace(',', "\n");
        let load = |own_port| {
            let text =
                format!("dataDir=/nowhere\ninitLimit=5\nsyncLimit=2\nstandaloneEnabled=false\n{own_port}\n{lines}");
            ::config::load_texts(Path::new("/zoo.cfg"), &text, "1", &[]).ok()
        };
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
        assert_eq!(change.apply(&current, 1, 1).map(drop), Ok(()), "{list}");
        started += 1;
    }
    assert!(started > 100, "only {started} lists start");
}
