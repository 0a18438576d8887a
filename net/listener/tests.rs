//! Tests of listening on loopback.

use std::{net::TcpStream as Peer, os::fd::AsRawFd, process::Command, thread};

use runtime::{Driver, Executor};
use rustix::process::{Resource, Rlimit};

use super::*;

const ANY: ListenAddress = ListenAddress::Any { port: 0 };

/// Runs a test on each driver.
fn run(test: impl AsyncFn()) {
    for driver in support::driver::usable(Driver::ALL) {
        Executor::new(Some(driver)).unwrap().run(test());
    }
}

#[test]
fn the_wildcard_accepts_ipv4_and_ipv6() {
    run(async || {
        let listener = Listener::bind(ANY, &ListenOptions::default(), &Pool::new()).unwrap();
        let address = listener.local_addr().unwrap();
        let mut addresses = vec!["127.0.0.1"];
        // A container often has IPv6 sockets, but no IPv6 address.
        if TcpListener::bind("[::1]:0").is_ok() {
            addresses.push("::1");
        }

        for ip in addresses {
            let target = SocketAddr::new(ip.parse().unwrap(), address.port());
            let client = thread::spawn(move || Peer::connect(target).unwrap());
            let connection = listener.accept().await.unwrap();
            assert_eq!(connection.peer_addr(), client.join().unwrap().local_addr().unwrap());
            assert_eq!(connection.local_addr().unwrap(), target);
        }
    });
}

#[test]
fn a_taken_port_is_an_error() {
    run(async || {
        let pool = Pool::new();
        let first = Listener::bind(ANY, &ListenOptions::default(), &pool).unwrap();
        let same = ListenAddress::Any {
            port: first.local_addr().unwrap().port(),
        };
        let error = Listener::bind(same, &ListenOptions::default(), &pool).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    });
}

#[test]
fn bind_each_skips_addresses_that_the_host_lacks() {
    run(async || {
        let pool = Pool::new();
        let bind = |addresses: &[&str]| {
            let at: Vec<SocketAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
            Listener::bind_each(&at, &ListenOptions::default(), &pool)
        };

        // Reserved for documentation (RFC 5737): no host has it.
        let missing = "192.0.2.1:0";
        assert_eq!(bind(&["127.0.0.1:0", missing, "127.0.0.2:0"]).unwrap().len(), 2);
        assert_eq!(bind(&[missing]).unwrap_err().kind(), io::ErrorKind::AddrNotAvailable);

        let taken = bind(&["127.0.0.1:0"]).unwrap();
        let taken = taken[0].local_addr().unwrap().to_string();
        assert_eq!(
            bind(&["127.0.0.2:0", &taken]).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    });
}

/// Set in the child process that exhausts its file descriptors. Lowering the limit in this process would affect other
/// tests.
const CHILD_MARK: &str = "RINGKEEPER_TEST_EXHAUSTED";

#[test]
fn accepting_survives_exhausted_descriptors() {
    if std::env::var_os(CHILD_MARK).is_some() {
        run(accept_without_descriptors);
        return;
    }

    let name = thread::current().name().unwrap().to_owned();
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &name])
        .env(CHILD_MARK, "1")
        .output()
        .unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stdout));
    assert!(String::from_utf8_lossy(&child.stdout).contains("1 passed"));
}

#[test]
fn a_backlog_of_connections_does_not_starve_other_tasks() {
    run(async || {
        let listener = Listener::bind(ANY, &ListenOptions::default(), &Pool::new()).unwrap();
        let target = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), listener.local_addr().unwrap().port());
        let _clients: Vec<_> = (0..=2 * ATTEMPTS_PER_YIELD)
            .map(|_| Peer::connect(target).unwrap())
            .collect();
        listener.accept_any().await.unwrap();

        let has_run = Rc::new(Cell::new(false));
        let flag = Rc::clone(&has_run);
        let _other = runtime::spawn(async move {
            runtime::sleep(Duration::ZERO).await;
            flag.set(true);
        });

        for _ in 0..2 * ATTEMPTS_PER_YIELD {
            listener.accept_any().await.unwrap();
        }
        assert!(has_run.get());
    });
}

async fn accept_without_descriptors() {
    let listener = Listener::bind(ANY, &ListenOptions::default(), &Pool::new()).unwrap();
    let target = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), listener.local_addr().unwrap().port());
    let client = Peer::connect(target).unwrap();

    // Lower the limit to just above the descriptors in use, and take the remaining ones.
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let mut spare = vec![client.try_clone().unwrap()];
    let used = u64::try_from(spare[0].as_raw_fd()).unwrap();
    let lowered = Rlimit {
        current: Some(used + 8),
        ..limit
    };
    rustix::process::setrlimit(Resource::Nofile, lowered).unwrap();

    while let Ok(another) = client.try_clone() {
        spare.push(another);
    }

    let freeing = runtime::spawn(async move {
        runtime::sleep(EXHAUSTED_PAUSE * 2).await;
        drop(spare);
    });
    assert_eq!(
        listener.accept().await.unwrap().peer_addr(),
        client.local_addr().unwrap()
    );

    freeing.await;
    rustix::process::setrlimit(Resource::Nofile, limit).unwrap();
}

#[test]
fn a_connection_of_a_std_listener_holds_little_for_a_peer_that_does_not_read() {
    let listener = bind_std("127.0.0.1:0".parse().unwrap()).unwrap();
    listener.set_nonblocking(false).unwrap();
    let _peer = Peer::connect(listener.local_addr().unwrap()).unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_nonblocking(true).unwrap();

    while io::Write::write(&mut stream, &[0; 4096]).is_ok() {}

    // The bytes in flight and the kernel's overhead come on top of the unsent ones.
    let queued_bytes = socket_buffers::queued_bytes(stream.as_fd());
    assert!(queued_bytes < 3 * socket_buffers::UNSENT_MAX_BYTES, "{queued_bytes}");
}
