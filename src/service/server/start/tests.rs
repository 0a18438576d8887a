//! Tests that executors start and stop together, for every placement of the link role.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use futures_lite::future;
use runtime::{Driver, Executor};
use tuning::{Machine, PlanOptions};

use super::*;

/// A startup timeout that is long enough even on a busy host.
const TIMEOUT: Duration = Duration::from_secs(30);

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn connect(port: u16) -> TcpStream {
    let begun = Instant::now();
    loop {
        match TcpStream::connect(("127.0.0.1", port)) {
            Ok(stream) => return stream,
            Err(error) => assert!(begun.elapsed() < TIMEOUT, "the server is not listening: {error}"),
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Writes and loads the configuration of member 1, whose two peers are not running.
fn member_config(directory: &Path, quorum_port: u16, election_port: u16) -> Config {
    let path = directory.join("zoo.cfg");
    let others = "server.2=127.0.0.1:1:2\nserver.3=127.0.0.1:3:4";
    let own = format!("server.1=127.0.0.1:{quorum_port}:{election_port}");
    let text = format!(
        "dataDir={}\nclientPort=1\ninitLimit=5\nsyncLimit=5\n{own}\n{others}\n",
        directory.display()
    );
    std::fs::write(&path, text).unwrap();
    std::fs::write(directory.join("myid"), "1").unwrap();

    let mut config = config::load(Some(&path), &[]).unwrap().config;
    config.local.client_port = 0;
    config
}

/// Starts a member with `layout`, connects to its member ports, and stops it.
fn starts_and_stops(layout: &str) {
    let directory = tempfile::tempdir().unwrap();
    let election_port = free_port();
    let quorum_port = free_port();
    let config = member_config(directory.path(), quorum_port, election_port);
    let options = PlanOptions {
        has_peers: true,
        layout: layout.parse().unwrap(),
        ..PlanOptions::default()
    };
    let plan = tuning::plan(&Machine::read(), &options).unwrap();

    let stop = Stop::default();
    let context = ExecutorContext::new(config, &plan, stop.clone()).unwrap();
    let server = thread::spawn(move || {
        let locks = claim_data(&context.config)?;
        held_lock::protect(locks, || {
            block_on(run_executors::<OsHost>(&plan, context, &ThreadDump::default()))
        })
    });

    let mut peers = [election_port, quorum_port].map(connect);
    for peer in &mut peers {
        peer.write_all(b"hello").unwrap();
        peer.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        assert_eq!(
            peer.read(&mut [0; 1]).unwrap_err().kind(),
            ErrorKind::WouldBlock,
            "{layout}: it stays open"
        );
        peer.set_read_timeout(None).unwrap();
    }

    let begun = Instant::now();
    stop.set(StopReason::Signal("a test's signal"));
    for mut peer in peers {
        assert_eq!(peer.read(&mut [0; 1]).unwrap(), 0, "{layout}: closed at the end");
    }
    server.join().unwrap().unwrap();
    assert!(
        begun.elapsed() < Duration::from_secs(2),
        "{layout}: shutdown ran into a timeout, {:?}",
        begun.elapsed()
    );
}

#[test]
fn a_link_beside_the_replica_starts_and_stops() {
    starts_and_stops("single");
}

#[test]
fn a_link_elsewhere_starts_and_stops() {
    let cpus = Machine::read();
    let first = cpus.cpus()[0].id;
    let last = cpus.cpus()[cpus.cpus().len() - 1].id;
    starts_and_stops(&format!("replica+log+serve={first}/link={last}"));
    starts_and_stops(&format!("replica={first}/link+serve={last}/log={first}"));
    starts_and_stops(&format!("replica={first}/link+log={last}/serve={first},{last}"));
}

/// Regression: the locks were released when the executors had ended, although a file thread could still write.
#[test]
fn the_directory_stays_locked_until_a_stalled_write_has_ended() {
    let directory = tempfile::tempdir().unwrap();
    let (end_stall, stall) = mpsc::channel::<()>();
    let (report_start, started) = mpsc::channel();
    let write = move || {
        report_start.send(()).unwrap();
        Ok(stall.recv())
    };
    let fail_during_write = move || async move {
        let mut writing = Box::pin(runtime::file::unblock(write));
        assert!(future::poll_once(&mut writing).await.is_none());
        started.recv().unwrap();
        Err(RunError::Fatal("a sync has failed".to_owned()))
    };

    let locks = vec![DirLock::take(directory.path()).unwrap()];
    let ended = held_lock::protect(locks, || {
        let create = || Ok(Executor::new(Some(Driver::Epoll))?);
        block_on(
            runtime::start_executor("log", create, fail_during_write)
                .unwrap()
                .join(),
        )
    });
    assert!(matches!(ended, Err(RunError::Fatal(_))));
    assert!(DirLock::take(directory.path()).is_err(), "the write can still happen");

    drop(end_stall);
    let begun = Instant::now();
    while let Err(error) = DirLock::take(directory.path()) {
        assert!(begun.elapsed() < TIMEOUT, "{error}");
        thread::sleep(Duration::from_millis(5));
    }
}
