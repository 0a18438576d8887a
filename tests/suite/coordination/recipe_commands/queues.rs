//! Long queues, copied queues, and the order in which a running worker takes items.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use support::server::Settings;

use super::{Background, Scripts};

/// A worker's command that prints its item, and then waits until the file `ITEM.done` exists or the test has ended.
const WORKER_JOB: &str =
    r#"sh -c 'item=$(cat); echo "<$item>"; while [ -e worker.out ] && [ ! -e $item.done ]; do sleep 0.02; done'"#;

/// Forwards connections to a server, and counts the bytes that the clients receive.
struct CountingRelay {
    address: SocketAddr,
    received: Arc<AtomicUsize>,
    connections: Arc<Mutex<Vec<TcpStream>>>,
}

impl CountingRelay {
    fn start(target: SocketAddr) -> CountingRelay {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("the listener is bound");
        let relay = CountingRelay {
            address,
            received: Arc::default(),
            connections: Arc::default(),
        };
        let received = Arc::clone(&relay.received);
        let connections = Arc::clone(&relay.connections);

        thread::spawn(move || -> io::Result<()> {
            loop {
                let (client, _) = listener.accept()?;
                let server = TcpStream::connect(target)?;
                connections.lock().expect("no thread panics").push(client.try_clone()?);
                forward(client.try_clone()?, server.try_clone()?, Arc::default());
                forward(server, client, Arc::clone(&received));
            }
        });
        relay
    }

    fn received(&self) -> usize {
        self.received.load(Ordering::Relaxed)
    }
}

/// Starts a thread that copies `from` to `to`, and adds the number of bytes to `count`.
fn forward(mut from: TcpStream, mut to: TcpStream, count: Arc<AtomicUsize>) {
    thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            count.fetch_add(len, Ordering::Relaxed);
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Both)
    });
}

/// Starts a worker whose session and lease outlast any pause of a loaded host.
fn start_worker(scripts: &Scripts, relay: &CountingRelay) -> Background {
    let address = relay.address;
    let words = format!("queue take /q --each --session-timeout 120000 --server {address} -- {WORKER_JOB}");
    scripts.spawn("worker", &words)
}

/// Starts a server that grants the session timeout of [`start_worker`].
fn server_with_long_sessions() -> Scripts {
    Scripts::with(Settings::new().line("maxSessionTimeout", 120_000))
}

/// Regression: a worker listed the whole queue again after nearly every item.
#[test]
fn a_worker_lists_a_long_queue_once_and_still_takes_urgent_items_first() {
    const ITEMS: usize = 4_000;

    let scripts = server_with_long_sessions();
    scripts.stdout(&format!("seq {ITEMS} | $RK queue push /q --lines"));

    let relay = CountingRelay::start(scripts.server.address());
    let _worker = start_worker(&scripts, &relay);
    scripts.wait_for_text("worker.out", "<1>");
    let initial_bytes = relay.received();
    // The worker has received at least the names of all items.
    assert!(initial_bytes > ITEMS * "entry-100-0000000000".len());

    // Another consumer takes item 2.
    assert_eq!(scripts.stdout("$RK queue pop /q"), "2\n");

    // Each case pushes an item and finishes the current one. The worker must then take `next`. A lower priority number
    // comes first, and the default is 100, so only `urgent` overtakes the waiting items.
    let mut current = "1".to_owned();
    let cases = [
        ("late", "3"),
        ("urgent --priority 7", "urgent"),
        ("idle --priority 999", "4"),
        ("later", "5"),
    ];
    for (push, next) in cases {
        scripts.stdout(&format!("$RK queue push /q {push}; touch {current}.done"));
        scripts.wait_for_text("worker.out", &format!("<{current}>\n<{next}>"));
        current = next.to_owned();
    }

    // A second listing would add about as many bytes as the first.
    let later_bytes = relay.received() - initial_bytes;
    assert!(
        later_bytes < initial_bytes / 2,
        "{later_bytes} bytes after {initial_bytes}"
    );
}

#[test]
fn a_worker_finds_the_items_that_were_pushed_while_it_was_disconnected() {
    let scripts = server_with_long_sessions();
    let relay = CountingRelay::start(scripts.server.address());
    let _worker = start_worker(&scripts, &relay);
    scripts.stdout("$RK queue push /q a c");
    scripts.wait_for_text("worker.out", "<a>");

    // The relay forwards no new connection while the list is locked.
    let connections = relay.connections.lock().unwrap();
    for connection in connections.iter() {
        // The connection may already be closed.
        let _ = connection.shutdown(Shutdown::Both);
    }
    scripts.stdout("$RK queue push /q b --priority 1");
    drop(connections);
    scripts.stdout("touch a.done b.done");
    scripts.wait_for_text("worker.out", "<a>\n<b>\n<c>");
}

/// Regression: `push` failed with "the znode already exists", because the copy's sequence counter was behind.
#[test]
fn a_queue_that_was_copied_znode_by_znode_accepts_items() {
    let scripts = Scripts::new();
    let entries = ["/q/entries/entry-100-0000000002", "/q/entries/entry-100-0000000600"];
    scripts.create(&["/q", "/q/entries", entries[0], entries[1]]);
    let listed = scripts.stdout("$RK queue push /q new; $RK queue list /q");
    assert_eq!(
        listed,
        "100 0000000002 waits\n100 0000000600 waits\n100 0000000601 waits\n"
    );

    // The counter would have to advance too far to pass the second of these entries.
    scripts.create(&["/q/entries/entry-100-0000000604", "/q/entries/entry-100-2000000000"]);
    scripts.assert_fails("$RK queue push /q new", "probably because it is a copy");
}
