//! The server with its roles on one executor, on two, and on one each. Clients must see no difference.
//!
//! For each layout, a test opens more sessions than there are serving cores, so that every core has some. It then
//! performs each kind of cross-core operation between sessions on different cores.
//!
//! Speed is not tested, because the executors share two CPUs here. A layout's benefit is measured on machines with more
//! cores.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use support::client::{Handshake, Received, Reply, Session};
use support::command::without_host_env;
use support::four_letter::ask;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT, PERSISTENT_SEQUENTIAL};
use support::wire::{ANY_VERSION, code, opcode, record};

use crate::start;

/// Enough sessions for every serving core to have several.
const SESSIONS: usize = 6;

/// Enough rounds to expose a message that arrives too late.
const ROUNDS: usize = 200;

/// The type of the watch notification for changed data.
const DATA_CHANGED: i32 = 3;

/// Returns layouts for two CPUs. They also work with one CPU, because an explicit layout may use a CPU twice.
fn layouts() -> Vec<String> {
    let cpus: Vec<usize> = tuning::Machine::read().cpus().iter().map(|cpu| cpu.id).collect();
    let first = cpus[0];
    let last = cpus[cpus.len() - 1];
    vec![
        "auto".to_owned(),
        format!("log={last}/replica+serve={first}"),
        format!("replica+log={first}/serve={last}"),
        format!("replica={first}/log={last}/serve={first}/serve={last}"),
        format!("log+serve={first}/replica+serve={last}"),
        format!("replica+serve={first}/log={last}/serve={last}"),
    ]
}

/// Runs `test` with the name and the settings of each layout.
pub(crate) fn on_each_layout(test: impl Fn(&str, Settings)) {
    for layout in layouts() {
        println!("layout {layout}");
        test(&layout, Settings::new().property("ringkeeper.layout", &layout));
    }
}

fn open_sessions(server: &Server) -> Vec<Session> {
    (0..SESSIONS).map(|_| Session::open(server.address())).collect()
}

fn value_of(session: &mut Session, path: &str) -> Vec<u8> {
    let (data, _) = session.get(path, false).expect("the node is there");
    data.expect("it has a value")
}

#[test]
#[ignore = "takes long"]
fn a_write_is_visible_to_other_sessions_after_a_sync() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = open_sessions(&server);
        sessions[0].create("/counter", b"0", PERSISTENT).unwrap();
        for round in 0..ROUNDS {
            let writer = round % SESSIONS;
            let text = round.to_string();
            sessions[writer]
                .set("/counter", text.as_bytes(), i32::try_from(round).unwrap())
                .expect(layout);
            // The reader's index is even when the writer's is odd, and the reverse, so the two always differ.
            let reader = &mut sessions[(round * 5 + 1) % SESSIONS];
            reader.sync();
            assert_eq!(value_of(reader, "/counter"), text.as_bytes(), "{layout}, round {round}");
        }
    });
}

#[test]
#[ignore = "takes long"]
fn requests_of_one_connection_are_answered_in_their_order() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = open_sessions(&server);
        sessions[0].create("/node", b"", PERSISTENT).unwrap();
        for session in &mut sessions {
            session.sync();
            let get = record::read("/node", false);
            let set = record::set_data("/node", b"x", ANY_VERSION);
            let only_a_path = record::path("/node");
            let mut expected = Vec::new();
            let mut send = |op, request: &[u8], err| expected.push((session.send(op, request), err));
            for round in 0..ROUNDS {
                send(opcode::SET_DATA, &set, code::OK);
                send(opcode::GET_DATA, &get, code::OK);
                // Mix in a malformed write and a sync now and then.
                if round % 7 == 0 {
                    send(opcode::SET_DATA, &only_a_path, code::MARSHALLING_ERROR);
                    send(opcode::SYNC, &only_a_path, code::OK);
                }
            }

            let mut zxid = 0;
            for (xid, err) in expected {
                let reply = session.receive_reply().expect(layout);
                assert_eq!(reply.xid, xid, "{layout}");
                assert_eq!(reply.err, err, "{layout}");
                assert!(reply.zxid >= zxid, "{layout}: the zxids of replies decreased");
                zxid = reply.zxid;
            }
        }
    });
}

#[test]
#[ignore = "takes long"]
fn watchers_on_every_core_are_notified_before_they_can_see_the_change() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = open_sessions(&server);
        sessions[0].create("/watched", b"", PERSISTENT).unwrap();
        for round in 0..20 {
            for session in &mut sessions {
                session.sync();
                session.get("/watched", true).unwrap();
            }

            let text = format!("round {round}");
            sessions[round % SESSIONS]
                .set("/watched", text.as_bytes(), ANY_VERSION)
                .unwrap();

            for session in &mut sessions {
                session.sync();
                assert_eq!(value_of(session, "/watched"), text.as_bytes(), "{layout}");
                let event = session.events.pop_front();
                assert_eq!(
                    event.expect("the notification arrives before the reply").path,
                    "/watched",
                    "{layout}"
                );
                assert!(session.events.is_empty(), "{layout}: notified twice");
            }
        }
    });
}

#[test]
#[ignore = "takes long"]
fn a_session_moves_between_cores_and_its_old_connection_ends() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let _others = open_sessions(&server);
        let mut session = Session::open(server.address());
        session.create("/mine", b"", EPHEMERAL).unwrap();
        for round in 0..10 {
            let text = round.to_string();
            session.set("/mine", text.as_bytes(), ANY_VERSION).expect(layout);
            // The client has seen its own write, so every core must return it immediately.
            let mut moved = session.reattach(server.address()).expect("the session lives");
            assert_eq!(moved.id(), session.id(), "{layout}");
            assert_eq!(value_of(&mut moved, "/mine"), text.as_bytes(), "{layout}");
            assert_eq!(
                session.connection().receive(),
                Received::Closed,
                "{layout}: the old connection"
            );
            session = moved;
        }

        session.close();
        let mut other = Session::open(server.address());
        other.sync();
        assert_eq!(other.exists("/mine", false), Err(code::NO_NODE), "{layout}");
    });
}

#[test]
#[ignore = "takes long"]
fn a_silent_session_expires_for_every_core() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = open_sessions(&server);
        let mut owner = Session::open(server.address());
        owner.create("/ephemeral", b"", EPHEMERAL).unwrap();
        for session in &mut sessions {
            session.sync();
            session.exists("/ephemeral", true).expect(layout);
        }

        // The timeout becomes short only after the watches are set, which may take any time.
        let short_timeout = Handshake {
            timeout_ms: 1000,
            ..owner.resume_handshake()
        };
        let mut silent = Session::handshake(server.address(), &short_timeout).expect("the session lives");
        assert_eq!(
            silent.connection().receive(),
            Received::Closed,
            "{layout}: an expired session's connection"
        );

        for session in &mut sessions {
            until("the ephemeral is deleted", || {
                session.exists("/ephemeral", false) == Err(code::NO_NODE)
            });
            assert_eq!(session.events.len(), 1, "{layout}");
        }
        let refused = silent.reattach(server.address()).expect("an answer");
        assert_eq!(
            refused.granted.timeout_ms, 0,
            "{layout}: an expired session must not be resumed"
        );
    });
}

#[test]
#[ignore = "takes long"]
fn sequence_numbers_are_unique_across_cores() {
    const CREATES_PER_SESSION: usize = 50;
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let create_sequentials = || {
            let mut session = Session::open(server.address());
            let mut names = Vec::new();
            for _ in 0..CREATES_PER_SESSION {
                names.push(session.create("/s-", b"", PERSISTENT_SEQUENTIAL).unwrap());
            }
            names
        };

        let mut names = BTreeSet::new();
        thread::scope(|scope| {
            let workers: Vec<_> = (0..SESSIONS).map(|_| scope.spawn(create_sequentials)).collect();
            for worker in workers {
                names.extend(worker.join().unwrap());
            }
        });

        assert_eq!(names.len(), SESSIONS * CREATES_PER_SESSION, "{layout}");
        let last = format!("/s-{:010}", SESSIONS * CREATES_PER_SESSION - 1);
        assert_eq!(names.last(), Some(&last), "{layout}");
    });
}

#[test]
#[ignore = "takes long"]
fn limits_count_the_connections_of_all_cores() {
    on_each_layout(|layout, settings| {
        let server = start(settings.line("maxCnxns", SESSIONS));
        let connect = || Session::handshake(server.address(), &Handshake::default());
        let mut sessions = Vec::new();
        // The connection of the readiness probe may still be counted.
        until("all connections below the limit are accepted", || {
            if let Ok(session) = connect() {
                sessions.push(session);
            }
            sessions.len() == SESSIONS
        });

        assert!(connect().is_err(), "{layout}: one too many");
        sessions.pop().expect("there are several").close();
        until("a new connection is accepted after one has closed", || {
            connect().is_ok()
        });
    });
}

#[test]
#[ignore = "takes long"]
fn four_letter_reports_cover_all_cores() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = open_sessions(&server);
        sessions[0].create("/watched", b"", PERSISTENT).unwrap();
        for session in &mut sessions {
            session.sync();
            session.get("/watched", true).unwrap();
        }

        let ask = |command: &str| ask(server.address(), command).unwrap();
        // The connection of `mntr` itself is counted too.
        let connections_line = format!("zk_num_alive_connections\t{}\n", SESSIONS + 1);
        until("the connections of earlier commands are closed", || {
            ask("mntr").contains(&connections_line)
        });
        let mntr = ask("mntr");
        for expected in [
            format!("zk_watch_count\t{SESSIONS}\n"),
            format!("zk_global_sessions\t{SESSIONS}\n"),
            // One transaction has opened each session, and one has created the znode.
            format!("zk_sum_sync_processor_batch_size\t{}\n", SESSIONS + 1),
            "zk_outstanding_txns\t0\n".to_owned(),
        ] {
            assert!(mntr.contains(&expected), "{layout}: {expected:?} is missing in\n{mntr}");
        }

        let watches = format!("{SESSIONS} connections watching 1 paths\nTotal watches:{SESSIONS}\n");
        assert_eq!(ask("wchs"), watches, "{layout}");
        let count =
            |command: &str, matches: fn(&str) -> bool| ask(command).lines().filter(|line| matches(line)).count();
        assert_eq!(count("wchp", |line| line.starts_with("\t0x")), SESSIONS, "{layout}");
        assert_eq!(count("wchc", |line| line.starts_with("0x")), SESSIONS, "{layout}");
        assert_eq!(count("cons", |line| line.contains("sid=0x")), SESSIONS, "{layout}");
        assert!(
            count("dump", |line| line.contains("sessionId: 0x")) >= SESSIONS,
            "{layout}"
        );

        assert_eq!(ask("srst"), "Server stats reset.\n", "{layout}");
        assert!(
            ask("srvr").contains("Received: 1\n"),
            "{layout}: every core has reset its counts"
        );

        assert_eq!(ask("crst"), "Connection stats reset.\n", "{layout}");
        // An earlier command's connection may still be listed, without a session.
        let is_reset = |line: &str| line.contains("sid=0x") && line.contains("recved=0,");
        assert_eq!(count("cons", is_reset), SESSIONS, "{layout}");
    });
}

/// Creates small and large znodes whose paths start with `prefix`, and returns the paths.
fn create_mixed(server: &Server, prefix: &str) -> Vec<String> {
    let mut session = Session::open(server.address());
    let large = vec![7; 20_000];
    let mut paths = Vec::new();
    for number in 0..30 {
        let value: &[u8] = if number % 5 == 0 { &large } else { b"small" };
        let path = session.create(&format!("{prefix}{number}"), value, PERSISTENT);
        paths.push(path.expect("it serves"));
    }
    paths
}

/// Creates the znodes of one round from three sessions at once, and returns their paths.
fn create_in_parallel(server: &Server, round: usize) -> Vec<String> {
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for worker in 0..3 {
            let prefix = format!("/r{round}w{worker}n");
            workers.push(scope.spawn(move || create_mixed(server, &prefix)));
        }
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("every create succeeds"))
            .collect()
    })
}

#[test]
#[ignore = "takes long"]
fn what_was_acknowledged_survives_a_kill_and_a_stop() {
    on_each_layout(|layout, settings| {
        let mut server = start(settings);
        let mut acknowledged = Vec::new();
        let mut owner = Session::open(server.address());
        owner.create("/owned", b"", EPHEMERAL).unwrap();
        for round in 0..4 {
            acknowledged.extend(create_in_parallel(&server, round));

            if round % 2 == 0 {
                server.kill();
            } else {
                assert!(
                    server.terminate().success(),
                    "{layout}: SIGTERM ends with 0\n{}",
                    server.log_tail(20)
                );
            }

            server.restart();
            owner = owner.reattach(server.address()).expect("sessions survive");
            assert!(owner.exists("/owned", false).is_ok(), "{layout}: with their ephemerals");
            let mut reader = Session::open(server.address());
            for path in &acknowledged {
                assert!(
                    reader.exists(path, false).is_ok(),
                    "{layout}: {path} was acknowledged and is gone"
                );
            }
        }
    });
}

#[test]
#[ignore = "takes long"]
fn a_second_server_on_the_same_port_does_not_start() {
    on_each_layout(|layout, settings| {
        let first = start(settings.clone());
        assert!(TcpListener::bind(first.address()).is_err(), "{layout}");
        let port = first.address().port();
        let config = first.directory().join("second.cfg");
        let data = first.directory().join("second");
        let text = format!(
            "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n",
            data.display()
        );
        fs::write(&config, text).unwrap();

        let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command
            .args(["server", &format!("-Dringkeeper.layout={layout}")])
            .arg(config);
        let output = without_host_env(&mut command).output().unwrap();

        let log = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{layout}: {log}");
        assert!(log.contains("cannot listen on 127.0.0.1"), "{layout}: {log}");
    });
}

/// Opens a session that sets `/busy` in bursts of pipelined requests, all of which must succeed.
fn write_in_bursts(server: &Server, layout: &str) {
    const BURSTS: usize = 20;
    const BURST_LEN: usize = 200;

    let mut session = Session::open(server.address());
    session.sync();
    session.connection().set_limit(Duration::from_secs(60));

    let body = record::set_data("/busy", &[1; 2000], ANY_VERSION);
    for _ in 0..BURSTS {
        for _ in 0..BURST_LEN {
            session.send(opcode::SET_DATA, &body);
        }
        for _ in 0..BURST_LEN {
            assert_eq!(session.receive_reply().expect(layout).err, code::OK);
        }
    }
}

#[test]
#[ignore = "takes long"]
fn many_small_requests_on_every_core_do_not_deadlock() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        Session::open(server.address())
            .create("/busy", b"", PERSISTENT)
            .unwrap();
        thread::scope(|scope| {
            for _ in 0..SESSIONS {
                scope.spawn(|| write_in_bursts(&server, layout));
            }
        });
    });
}

/// There are more watchers than the server sends to in one turn.
#[test]
#[ignore = "takes long"]
fn every_one_of_many_watchers_is_notified() {
    const WATCHERS: usize = 400;
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut writer = Session::open(server.address());
        writer.create("/watched", b"", PERSISTENT).unwrap();
        let mut watchers: Vec<Session> = (0..WATCHERS).map(|_| Session::open(server.address())).collect();
        for watcher in &mut watchers {
            watcher.sync();
            watcher.get("/watched", true).unwrap();
        }

        writer.set("/watched", b"new", ANY_VERSION).unwrap();
        // No watcher sends a request, which would start another turn.
        for watcher in &mut watchers {
            let Received::Frame(frame) = watcher.connection().receive() else {
                panic!("{layout}: no notification")
            };
            let event = Reply::decode(&frame)
                .and_then(|reply| reply.as_event())
                .expect("no reply is outstanding");
            assert_eq!(event.kind, DATA_CHANGED, "{layout}");
            assert_eq!(event.path.as_str(), "/watched", "{layout}");
        }
    });
}
