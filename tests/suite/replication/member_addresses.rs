//! Members find each other when DNS fails, when a proxy answers for a dead member, and when their addresses change.

mod stale_names;

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use support::command::run;
use support::ensemble::{Ensemble, LIMIT, Settings};
use support::network;
use support::server::{Kind, free_address};
use support::wire::ANY_VERSION;

use crate::replication::reconfig::served_list;
use crate::security::tls;
use crate::under_test;

fn prepare_three(kind: &Kind, settings: Settings) -> Ensemble {
    Ensemble::prepare(&[kind.clone(), kind.clone(), kind.clone()], settings)
}

/// Starts all members, and returns the index of their leader.
fn start_all(ensemble: &mut Ensemble) -> usize {
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    ensemble.wait_for_agreement()
}

/// Kills the leader, and checks that the others accept a write.
fn assert_fails_over(ensemble: &mut Ensemble) {
    let leader = ensemble.wait_for_agreement();
    ensemble.kill(leader);
    assert_accepts_write(ensemble);
}

fn assert_accepts_write(ensemble: &Ensemble) {
    let mut session = ensemble.session(ensemble.wait_for_leader());
    assert!(session.set("/", b"", ANY_VERSION).is_ok());
}

/// Returns a server that resolves names with the file `hosts` in `dir`, and then with a name server on loopback.
///
/// The "server" is a shell script in `dir`. It runs the real binary in a private mount namespace, in which files from
/// `dir` cover the resolver's files in `/etc`. The machine's own files stay unchanged, and a test can change what a
/// name resolves to by rewriting `hosts`.
fn with_own_resolver(dir: &Path) -> Kind {
    let Kind::Ringkeeper(binary) = under_test() else {
        panic!("this test is for Ringkeeper")
    };
    let files = [
        ("hosts", "127.0.0.1 node.test m1.test m2.test m3.test\n"),
        ("resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n"),
        ("nsswitch.conf", "hosts: files dns\n"),
    ];
    let mut mounts = String::new();
    for (name, text) in files {
        fs::write(dir.join(name), text).expect("the directory is ours");
        mounts += &format!("mount --bind {} /etc/{name} && ", dir.join(name).display());
    }

    // The script has two shells. The outer one passes the quoted text to the inner one without expanding it. The inner
    // shell runs in the new namespace: it makes the mounts, and then executes its own arguments. The word `sh` after
    // the quoted text becomes its `$0`, so those arguments are the binary and the arguments of the script. Both shells
    // use `exec`, so the server keeps the process id that the test later kills.
    let script = format!(
        "#!/bin/sh\nexec unshare --mount sh -c '{mounts}exec \"$@\"' sh {} \"$@\"\n",
        binary.display()
    );
    fs::write(dir.join("script"), script).expect("the directory is ours");
    // A file cannot be executed while it is open for writing, and a child that another test forks may inherit our
    // descriptor. So a separate process writes the executable copy.
    let mut install = Command::new("install");
    install.args(["script", "server"]).current_dir(dir);
    run(&mut install, LIMIT).expect_success("install");
    Kind::Ringkeeper(dir.join("server"))
}

/// Starts members that are listed by name, and resolve names with the file `hosts` in `dir`.
fn start_listed_by_name(dir: &Path, settings: Settings) -> Ensemble {
    let mut ensemble = prepare_three(&with_own_resolver(dir), settings);
    for listed in 0..3 {
        let sid = listed + 1;
        let quorum = ensemble.quorum_address(listed);
        let election = ensemble.election_address(listed);
        let line = format!("m{sid}.test:{}:{}", quorum.port(), election.port());
        for index in 0..3 {
            ensemble.change_settings(index, |settings| settings.line(&format!("server.{sid}"), &line));
        }
    }
    start_all(&mut ensemble);
    ensemble
}

/// Regression: a member kept listening on its first address, so the others could not reach it when it won an election.
#[test]
#[ignore = "needs root"]
fn members_listen_on_the_address_to_which_their_name_has_moved() {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let dir = tempfile::tempdir().expect("there is room");
        let mut ensemble = start_listed_by_name(dir.path(), Settings::new());

        // The names of the first two members move to other loopback addresses. The third name moves to an address that
        // this host does not have, so the third member must keep listening on its old address.
        let moved_names = "127.0.0.11 m1.test\n127.0.0.12 m2.test\n192.0.2.13 m3.test\n";
        fs::write(dir.path().join("hosts"), moved_names).expect("the directory is ours");
        for (index, host) in [(0, "127.0.0.11"), (1, "127.0.0.12")] {
            for old in [ensemble.quorum_address(index), ensemble.election_address(index)] {
                ensemble.wait_for("moved port", |_| TcpStream::connect((host, old.port())).ok());
                TcpStream::connect(old).expect("a member with the old address in its cache can still connect");
            }
        }

        let warning = "cannot listen on 192.0.2.13";
        ensemble.wait_for(warning, |ensemble| {
            ensemble.member(2).log().contains(warning).then_some(())
        });
        TcpStream::connect(ensemble.election_address(2)).expect("it keeps its address");

        ensemble.kill(2);
        assert_accepts_write(&ensemble);
    });
}

/// Regression: the members listened only on IPv4, and formed no quorum on a network that has only IPv6.
#[test]
#[ignore = "needs root"]
fn the_wildcard_in_the_own_line_includes_ipv6() {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let mut ensemble = prepare_three(&under_test(), Settings::new());
        for listed in 0..3 {
            let key = format!("server.{}", listed + 1);
            let quorum_port = ensemble.quorum_address(listed).port();
            let election_port = ensemble.election_address(listed).port();
            for index in 0..3 {
                let host = if index == listed { "0.0.0.0" } else { "[::1]" };
                let line = format!("{host}:{quorum_port}:{election_port}");
                ensemble.change_settings(index, |settings| settings.line(&key, &line));
            }
        }
        start_all(&mut ensemble);
        assert_fails_over(&mut ensemble);
    });
}

/// What happens to a DNS query.
enum Dns {
    /// The query is refused at once, because no socket is bound to the name server's port.
    Refuses,
    /// The query reaches a socket that never answers.
    Hangs,
}

/// Starts members that are listed by name, takes DNS away, and kills the leader.
fn assert_fails_over_without_dns(settings: Settings, dns: Dns) {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let dir = tempfile::tempdir().expect("there is room");
        let mut ensemble = start_listed_by_name(dir.path(), settings);
        let _silent_name_server = match dns {
            Dns::Refuses => None,
            Dns::Hangs => Some(UdpSocket::bind("127.0.0.1:53").expect("the network is ours")),
        };
        fs::write(dir.path().join("hosts"), "").expect("the directory is ours");
        assert_fails_over(&mut ensemble);
    });
}

#[test]
#[ignore = "needs root"]
fn a_leader_is_replaced_while_dns_fails() {
    assert_fails_over_without_dns(Settings::new(), Dns::Refuses);
}

/// The certificate names only the members' reverse DNS name, so the host check needs DNS too.
#[test]
#[ignore = "needs other programs"]
fn a_leader_is_replaced_with_quorum_tls_while_dns_hangs() {
    let authority = tls::authority();
    authority.issue("node", "/CN=node", "subjectAltName=DNS:node.test");
    let mut settings = Settings::new().line("sslQuorum", true).line("fips-mode", false);
    for (key, value) in authority.settings("ssl.quorum.", "node") {
        settings = settings.line(&key, value);
    }
    assert_fails_over_without_dns(settings, Dns::Hangs);
}

/// Starts `member`, and accepts and closes its connections to `address`, as a proxy for a dead member would.
///
/// Checks that the member backs off between its attempts, and that it logs the problem at a limited rate.
fn expect_backoff(ensemble: &mut Ensemble, address: SocketAddr, member: usize) {
    // With backoff, eight connections take a little over a second. The ninth adds a margin.
    const CONNECTIONS: u64 = 9;
    const LOG_INTERVAL_SECONDS: u64 = 5;

    let proxy = TcpListener::bind(address).expect("the port is free");
    proxy.set_nonblocking(true).expect("it is a socket");

    // An earlier run may have logged the same line, because an empty member closes connections during its address check.
    let earlier_log_len = ensemble.member(member).log().len();
    let began = Instant::now();
    ensemble.spawn(member);
    for _ in 0..CONNECTIONS {
        ensemble.wait_for("connection", |_| proxy.accept().ok());
    }
    assert!(
        began.elapsed() > Duration::from_secs(1),
        "{CONNECTIONS} connections in {:?}",
        began.elapsed()
    );

    let line = format!("{address}: connections are accepted and closed without a reply");
    let lines = ensemble.wait_for(&line, |ensemble| {
        let count = ensemble.member(member).log()[earlier_log_len..].matches(&line).count();
        (count > 0).then_some(count)
    });
    let lines_max = 1 + began.elapsed().as_secs() / LOG_INTERVAL_SECONDS;
    assert!(lines as u64 <= lines_max, "{}", ensemble.logs());
}

#[test]
fn a_proxy_on_the_election_port_of_a_dead_member_is_redialled_with_backoff() {
    let mut ensemble = prepare_three(&under_test(), Settings::new());
    start_all(&mut ensemble);
    ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
    let address = ensemble.election_address(0);
    expect_backoff(&mut ensemble, address, 2);
    ensemble.restart(0);
}

#[test]
fn the_address_check_of_an_empty_member_redials_a_proxy_with_backoff() {
    let mut ensemble = prepare_three(&under_test(), Settings::new().quorum_bootstrap());
    let address = ensemble.election_address(0);
    expect_backoff(&mut ensemble, address, 2);
    ensemble.restart(0);
}

#[test]
fn a_proxy_on_the_quorum_port_of_the_leader_is_redialled_with_backoff() {
    let mut ensemble = prepare_three(&under_test(), Settings::new().quorum_bootstrap());
    for index in 1..3 {
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_leader();
    let proxy = free_address();
    let election = ensemble.election_address(leader).port();
    ensemble.change_settings(0, |settings| {
        settings.line(&format!("server.{}", leader + 1), format!("{proxy}:{election}"))
    });
    expect_backoff(&mut ensemble, proxy, 0);
}

fn start_reconfigurable() -> Ensemble {
    let settings = Settings::new()
        .line("reconfigEnabled", true)
        .line("standaloneEnabled", false);
    let mut ensemble = prepare_three(&under_test(), settings.property("zookeeper.skipACL", "yes"));
    start_all(&mut ensemble);
    ensemble
}

/// Returns a `server.N` line with new quorum and election ports for each member.
fn moved_lines(ensemble: &Ensemble) -> Vec<String> {
    let line = |index: usize| {
        let quorum = free_address();
        let election = free_address().port();
        let client = ensemble.address(index);
        format!("server.{}={quorum}:{election}:participant;{client}", index + 1)
    };
    (0..3).map(line).collect()
}

/// Returns the file that a member's zoo.cfg names as its member list.
fn list_file(ensemble: &Ensemble, index: usize) -> Option<String> {
    let text = fs::read_to_string(ensemble.member(index).config_path()).ok()?;
    let file = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
    Some(file.to_owned())
}

/// Waits until member `index` has saved exactly `lines`.
fn wait_until_saved(ensemble: &Ensemble, index: usize, lines: &[String]) {
    ensemble.wait_for("saved member list", |ensemble| {
        let saved = fs::read_to_string(list_file(ensemble, index)?).ok()?;
        (saved == lines.join("\n")).then_some(())
    });
}

/// Replaces the member list with `reconfig`, and waits until all members have saved it.
fn reconfigure(ensemble: &Ensemble, lines: &[String]) {
    let server = ensemble.address(ensemble.wait_for_leader());
    let list = ensemble.member(0).directory().join("next");
    fs::write(&list, lines.join("\n")).expect("the directory is ours");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command
        .args(["reconfig", "--server", &server.to_string(), "--members"])
        .arg(list);
    run(&mut command, LIMIT).expect_success("reconfig");
    for index in 0..3 {
        wait_until_saved(ensemble, index, lines);
    }
}

/// Returns a stopped ensemble whose data contains a reconfiguration, and the lines of that change.
fn stopped_after_a_reconfig() -> (Ensemble, Vec<String>) {
    let mut ensemble = start_reconfigurable();
    let mut lines: Vec<String> = (0..3)
        .map(|index| ensemble.line(index).replace(';', ":participant;"))
        .collect();
    lines[2] = moved_lines(&ensemble).remove(2);
    reconfigure(&ensemble, &lines);
    for index in 0..3 {
        ensemble.session(index).close();
    }
    // A member can save a list before its own log has the change, so the members are shut down instead of killed.
    for index in 0..3 {
        ensemble.terminate(index);
    }
    (ensemble, lines)
}

/// Makes `lines` the member list of a stopped member, in a file without a version.
fn replace_list(ensemble: &Ensemble, index: usize, lines: &[String]) {
    let file = ensemble.member(index).config_path();
    let list = ensemble.member(index).directory().join("members");
    fs::write(&list, lines.join("\n")).expect("the directory is ours");
    let text = fs::read_to_string(&file).expect("the member has run");
    let saved = list_file(ensemble, index).expect("the member has saved a list");
    let edited = text.replace(&saved, list.to_str().expect("the path is UTF-8"));
    fs::write(file, edited).expect("the directory is ours");
}

#[test]
fn a_reconfig_moves_the_quorum_and_election_ports() {
    let mut ensemble = start_reconfigurable();
    reconfigure(&ensemble, &moved_lines(&ensemble));
    for index in 0..3 {
        for old in [ensemble.quorum_address(index), ensemble.election_address(index)] {
            ensemble.wait_for("closed port", |_| TcpStream::connect(old).err());
        }
    }

    // The previous leader needs the new election ports to rejoin.
    let leader = ensemble.wait_for_agreement();
    ensemble.kill(leader);
    ensemble.restart(leader);
    assert_fails_over(&mut ensemble);
}

#[test]
fn a_member_takes_its_new_port_once_that_is_free() {
    let ensemble = start_reconfigurable();
    let follower = (ensemble.wait_for_leader() + 1) % 3;
    let old = ensemble.quorum_address(follower);
    let listener = TcpListener::bind(free_address()).expect("the port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let moved_line = |index| {
        let line = ensemble.line(index).replace(';', ":participant;");
        line.replace(&old.to_string(), &address)
    };

    reconfigure(&ensemble, &[0, 1, 2].map(moved_line));
    let warning = format!("cannot listen on {address}");
    ensemble.wait_for(&warning, |ensemble| ensemble.member(follower).log().find(&warning));

    drop(listener);
    ensemble.wait_for("open port", |_| TcpStream::connect(&address).ok());
}

#[test]
fn a_survivor_that_is_listed_alone_serves() {
    let (mut ensemble, lines) = stopped_after_a_reconfig();
    // The second start finds the same edited file, as after a crash before the list was saved.
    for _ in 0..2 {
        replace_list(&ensemble, 0, &lines[..1]);
        ensemble.restart(0);
        assert_eq!(served_list(&ensemble, 0), lines[..1]);
        ensemble.wait_for("saved member list", |ensemble| {
            list_file(ensemble, 0).filter(|file| file.contains(".dynamic."))
        });
        ensemble.kill(0);
    }

    // The saved list can also be edited in place.
    let saved = list_file(&ensemble, 1).expect("it has saved a list");
    fs::write(saved, &lines[1]).expect("the directory is ours");
    ensemble.restart(1);
    assert_eq!(served_list(&ensemble, 1), lines[1..2]);
}

#[test]
fn members_that_are_moved_in_their_files_keep_the_new_addresses() {
    let (mut ensemble, _) = stopped_after_a_reconfig();
    let moved = moved_lines(&ensemble);
    for index in 0..3 {
        replace_list(&ensemble, index, &moved);
    }
    start_all(&mut ensemble);
    for index in 0..3 {
        assert_eq!(served_list(&ensemble, index), moved);
        wait_until_saved(&ensemble, index, &moved);
    }
}

/// A container writes the original zoo.cfg at every start. The test removes the file, so that the harness writes the
/// original one again.
#[test]
fn an_unedited_stale_file_does_not_undo_a_reconfig() {
    let (mut ensemble, lines) = stopped_after_a_reconfig();
    for index in 0..3 {
        fs::remove_file(ensemble.member(index).config_path()).expect("the member has run");
    }
    let leader = start_all(&mut ensemble);
    assert_eq!(served_list(&ensemble, leader), lines);
}
