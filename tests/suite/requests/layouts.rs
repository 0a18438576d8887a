//! The server with its roles on one executor, on two, and on one each. Clients must see no difference.
//!
//! For each layout, a test opens more sessions than there are serving cores, so that every core has some. It then
//! performs each kind of cross-core operation between sessions on different cores.
//!
//! Speed is not tested, because the executors share two CPUs here. A layout's benefit is measured on machines with more
//! cores.

use std::net::TcpListener;
use std::time::Duration;

use support::client::{Handshake, Received, Reply, Session};
use support::four_letter::ask;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::{code, opcode};

use crate::start;

/// Enough sessions for every serving core to have several.
const SESSIONS: usize = 6;

/// Enough rounds to expose a message that arrives too late.
const ROUNDS: usize = 200;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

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

pub fn on_each_layout(test: impl Fn(&str, Settings)) {
    for layout in layouts() {
        println!("layout {layout}");
        test(&layout, Settings::new().property("ringkeeper.layout", &layout));
    }
}

fn sessions(server: &Server) -> Vec<Session> {
    (0..SESSIONS).map(|_| Session::open(server.address())).collect()
}

fn value_of(session: &mut Session, path: &str) -> Vec<u8> {
    session
        .get(path, false)
        .expect("the node is there")
        .0
        .expect("it has a value")
}

#[test]
fn a_write_is_visible_to_other_sessions_after_a_sync() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = sessions(&server);
        sessions[0].create("/counter", b"0", 0).unwrap();
        for round in 0..ROUNDS {
            let writer = round % SESSIONS;
            let text = round.to_string();
            sessions[writer]
                .set("/counter", text.as_bytes(), i32::try_from(round).unwrap())
                .expect(layout);
            let reader = &mut sessions[(round * 5 + 1) % SESSIONS];
            reader.sync();
            assert_eq!(value_of(reader, "/counter"), text.as_bytes(), "{layout}, round {round}");
        }
    });
}

#[test]
fn requests_of_one_connection_are_answered_in_their_order() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = sessions(&server);
        sessions[0].create("/node", b"", 0).unwrap();
        for session in &mut sessions {
            session.sync();
            let get = support::wire::Writer::new().string("/node").byte(0).done();
            let bad = support::wire::Writer::new().string("/node").done();
            let mut asked = Vec::new();
            for round in 0..ROUNDS {
                let set = support::wire::Writer::new()
                    .string("/node")
                    .buffer(Some(b"x"))
                    .int(-1)
                    .done();
                asked.push((session.send(opcode::SET_DATA, &set), 0));
                asked.push((session.send(opcode::GET_DATA, &get), 0));
                if round % 7 == 0 {
                    asked.push((session.send(opcode::SET_DATA, &bad), code::MARSHALLING_ERROR));
                    asked.push((session.send(opcode::SYNC, &bad), 0));
                }
            }
            let mut zxid = 0;
            for (xid, err) in asked {
                let reply = session.receive_reply().expect(layout);
                assert_eq!((reply.xid, reply.err), (xid, err), "{layout}");
                assert!(reply.zxid >= zxid, "{layout}: the zxids of replies decreased");
                zxid = reply.zxid;
            }
        }
    });
}

#[test]
fn watchers_on_every_core_are_notified_before_they_can_see_the_change() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = sessions(&server);
        sessions[0].create("/watched", b"", 0).unwrap();
        for round in 0..20 {
            for session in &mut sessions {
                session.sync();
                session.get("/watched", true).unwrap();
            }
            let text = format!("round {round}");
            sessions[round % SESSIONS].set("/watched", text.as_bytes(), -1).unwrap();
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
fn a_session_moves_between_cores_and_its_old_connection_ends() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let _others = sessions(&server);
        let mut session = Session::open(server.address());
        session.create("/mine", b"", EPHEMERAL).unwrap();
        for round in 0..10 {
            let text = round.to_string();
            session.set("/mine", text.as_bytes(), -1).expect(layout);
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
fn a_silent_session_expires_for_every_core() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = sessions(&server);
        let mut owner = Session::open(server.address());
        owner.create("/ephemeral", b"", EPHEMERAL).unwrap();
        for session in &mut sessions {
            session.sync();
            session.exists("/ephemeral", true).expect(layout);
        }
        // The timeout becomes short only after the watches are set, which may take any time.
        let short = Handshake {
            timeout_ms: 1000,
            ..owner.resume_handshake()
        };
        let mut silent = Session::handshake(server.address(), &short).expect("the session lives");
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
fn sequence_numbers_are_unique_across_cores() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let names = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..SESSIONS)
                .map(|_| {
                    scope.spawn(|| {
                        let mut session = Session::open(server.address());
                        (0..50)
                            .map(|_| session.create("/s-", b"", SEQUENTIAL).unwrap())
                            .collect::<Vec<_>>()
                    })
                })
                .collect();
            workers
                .into_iter()
                .flat_map(|worker| worker.join().unwrap())
                .collect::<std::collections::BTreeSet<_>>()
        });
        assert_eq!(names.len(), SESSIONS * 50, "{layout}");
        let last = format!("/s-{:010}", SESSIONS * 50 - 1);
        assert_eq!(names.last(), Some(&last), "{layout}");
    });
}

#[test]
fn limits_count_the_connections_of_all_cores() {
    on_each_layout(|layout, settings| {
        let server = start(settings.line("maxCnxns", SESSIONS));
        let connect = || Session::handshake(server.address(), &Handshake::default());
        let mut sessions = Vec::new();
        // The connection of the readiness probe may still be counted.
        until("all connections below the limit are accepted", || {
            sessions.extend(connect());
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
fn four_letter_reports_cover_all_cores() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut sessions = sessions(&server);
        sessions[0].create("/watched", b"", 0).unwrap();
        for session in &mut sessions {
            session.sync();
            session.get("/watched", true).unwrap();
        }
        let ask = |word: &str| ask(server.address(), word).unwrap();
        let own = format!("zk_num_alive_connections\t{}\n", SESSIONS + 1);
        until("the connections of earlier commands are closed", || {
            ask("mntr").contains(&own)
        });
        let mntr = ask("mntr");
        for expected in [
            format!("zk_watch_count\t{SESSIONS}\n"),
            format!("zk_global_sessions\t{SESSIONS}\n"),
            format!("zk_sum_sync_processor_batch_size\t{}\n", SESSIONS + 1),
            "zk_outstanding_txns\t0\n".to_owned(),
        ] {
            assert!(mntr.contains(&expected), "{layout}: {expected:?} is missing in\n{mntr}");
        }
        let watches = format!("{SESSIONS} connections watching 1 paths\nTotal watches:{SESSIONS}\n");
        assert_eq!(ask("wchs"), watches, "{layout}");
        let count = |word: &str, of: fn(&str) -> bool| ask(word).lines().filter(|line| of(line)).count();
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

#[test]
fn what_was_acknowledged_survives_a_kill_and_a_stop() {
    on_each_layout(|layout, settings| {
        let mut server = start(settings);
        let mut kept = Vec::new();
        let mut owner = Session::open(server.address());
        owner.create("/owned", b"", EPHEMERAL).unwrap();
        for round in 0..4 {
            std::thread::scope(|scope| {
                let workers: Vec<_> = (0..3)
                    .map(|worker| {
                        let server = &server;
                        scope.spawn(move || {
                            let mut session = Session::open(server.address());
                            let large = vec![7; 20_000];
                            (0..30)
                                .map(|at| {
                                    let path = format!("/r{round}w{worker}n{at}");
                                    session
                                        .create(&path, if at % 5 == 0 { &large } else { b"small" }, 0)
                                        .unwrap()
                                })
                                .collect::<Vec<_>>()
                        })
                    })
                    .collect();
                for worker in workers {
                    kept.extend(worker.join().unwrap());
                }
            });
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
            for path in &kept {
                assert!(
                    reader.exists(path, false).is_ok(),
                    "{layout}: {path} was acknowledged and is gone"
                );
            }
        }
    });
}

#[test]
fn a_second_server_on_the_same_port_does_not_start() {
    on_each_layout(|layout, settings| {
        let first = start(settings.clone());
        assert!(TcpListener::bind(first.address()).is_err(), "{layout}");
        let port = first.address().port();
        let config = first.directory().join("second.cfg");
        let data = first.directory().join("second");
        std::fs::write(
            &config,
            format!(
                "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n",
                data.display()
            ),
        )
        .unwrap();
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
        command
            .args(["server", &format!("-Dringkeeper.layout={layout}")])
            .arg(config);
        let output = support::command::without_host_env(&mut command).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{layout}: {log}");
        assert!(log.contains("cannot listen on 127.0.0.1"), "{layout}: {log}");
    });
}

#[test]
fn many_small_requests_on_every_core_do_not_deadlock() {
    on_each_layout(|layout, settings| {
        let server = start(settings);
        Session::open(server.address()).create("/busy", b"", 0).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..SESSIONS {
                scope.spawn(|| {
                    let mut session = Session::open(server.address());
                    session.sync();
                    session.connection().set_limit(Duration::from_secs(60));
                    let body = support::wire::Writer::new()
                        .string("/busy")
                        .buffer(Some(&[1; 2000]))
                        .int(-1)
                        .done();
                    for _ in 0..20 {
                        for _ in 0..200 {
                            session.send(opcode::SET_DATA, &body);
                        }
                        for _ in 0..200 {
                            assert_eq!(session.receive_reply().expect(layout).err, 0);
                        }
                    }
                });
            }
        });
    });
}

/// There are more watchers than the server sends to in one turn.
#[test]
fn every_one_of_many_watchers_is_notified() {
    const WATCHERS: usize = 400;
    on_each_layout(|layout, settings| {
        let server = start(settings);
        let mut writer = Session::open(server.address());
        writer.create("/watched", b"", 0).unwrap();
        let mut watchers: Vec<Session> = (0..WATCHERS).map(|_| Session::open(server.address())).collect();
        for watcher in &mut watchers {
            watcher.sync();
            watcher.get("/watched", true).unwrap();
        }
        writer.set("/watched", b"new", -1).unwrap();
        // No watcher sends a request, which would start another turn.
        for watcher in &mut watchers {
            let Received::Frame(frame) = watcher.connection().receive() else {
                panic!("{layout}: no notification")
            };
            let event = Reply::decode(&frame)
                .and_then(|reply| reply.as_event())
                .expect("no reply is outstanding");
            assert_eq!((event.kind, event.path.as_str()), (3, "/watched"), "{layout}");
        }
    });
}
