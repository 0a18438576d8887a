//! What callers cannot take from the admin port: its connections, and the server's disk space.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use support::client::{FRAME_LIMIT, Session};
use support::http::{exchange_on, get, get_without_proof, owner};
use support::server::{Server, Settings, free_address};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::assertions::assert_contains;
use crate::security::admin_access::SUPER_DIGEST;
use crate::start;

const SUPER_AUTH: &str = "digest super:secret";
/// More connections than a port keeps open.
const CROWD: usize = 70;
/// Longer than any test, so that no connection ends because it is idle.
const IDLE_TIMEOUT_MS: u32 = 3_600_000;
/// The header of a snapshot: its magic number, version and database id.
const SNAPSHOT_HEADER: &[u8] = b"ZKSN\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff";

fn start_patient(settings: Settings) -> (Server, SocketAddr) {
    let admin = free_address();
    let settings = settings
        .admin_port(admin)
        .line("superDigest", SUPER_DIGEST)
        .line("admin.idleTimeout", IDLE_TIMEOUT_MS)
        .line("admin.rateLimiterIntervalInMS", 0);
    (start(settings), admin)
}

/// Opens a connection, and sends `bytes`.
fn open_with(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the port is open");
    stream
        .set_read_timeout(Some(FRAME_LIMIT))
        .expect("the timeout is valid");
    stream.write_all(bytes).expect("the connection is open");
    stream
}

fn status_line(stream: &TcpStream) -> String {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("a response");
    line
}

/// Regression: 70 idle connections blocked `/live` until they timed out, so a pod was restarted.
#[test]
fn probes_get_through_despite_idle_and_slow_connections() {
    let metrics = free_address();
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let settings = Settings::new()
        .line("metricsProvider.className", provider)
        .line("metricsProvider.httpHost", metrics.ip())
        .line("metricsProvider.httpPort", metrics.port());
    let (_server, admin) = start_patient(settings);

    let administrators = format!("GET /log?after=0x0 HTTP/1.1\r\nAuthorization: {SUPER_AUTH}\r\n\r\n");
    let slow_body = "POST /page/node HTTP/1.1\r\nContent-Type: application/json\r\nringkeeper-page: 1\r\n\
                     Content-Length: 9\r\n\r\n{";
    for address in [admin, metrics] {
        for sent in ["", "GET /li", "GET /live HTTP/1.1\r\n\r\n", slow_body, &administrators] {
            let _crowd: Vec<TcpStream> = (0..CROWD).map(|_| open_with(address, sent.as_bytes())).collect();
            for probe in ["/live", "/ready"] {
                let stream = open_with(address, format!("GET {probe} HTTP/1.0\r\n\r\n").as_bytes());
                assert_contains(&status_line(&stream), "200 OK");
            }
        }
    }
}

#[test]
fn idle_connections_do_not_displace_that_of_a_backup() {
    let (_server, admin) = start_patient(Settings::new());
    let (mut backup, proof) = owner::connect(admin).unwrap();
    let request = |version| format!("HEAD /log?after=0x0 HTTP/{version}\r\nAuthorization: ip\r\n{proof}\r\n");
    backup.write_all(request("1.1").as_bytes()).unwrap();
    assert_contains(&status_line(&backup), "200 OK");

    let _crowd: Vec<TcpStream> = (0..CROWD).map(|_| open_with(admin, b"")).collect();
    assert_eq!(get(admin, "/live").0, 200);
    assert_eq!(exchange_on(backup, request("1.0").as_bytes()).unwrap().0, 200);
}

/// Begins a restore whose body has `len` bytes, and sends only its `start`.
fn begin_restore(admin: SocketAddr, len: u64, start: &[u8]) -> TcpStream {
    let head =
        format!("POST /commands/restore HTTP/1.1\r\nAuthorization: {SUPER_AUTH}\r\nContent-Length: {len}\r\n\r\n");
    open_with(admin, &[head.as_bytes(), start].concat())
}

/// Regression: the server stored the whole upload before it looked at it.
#[test]
fn a_restore_refuses_junk_before_the_rest_has_arrived() {
    let (server, admin) = start_patient(Settings::new());
    let text = b"this is not a snapshot".to_vec();
    let zeros = [SNAPSHOT_HEADER, &[0; 200]].concat();
    let noise = [SNAPSHOT_HEADER, b"\x7f\xff\xff\xff", &[0xa5; 200]].concat();

    for junk in [text, zeros, noise] {
        let stream = begin_restore(admin, 10 << 20, &junk);
        assert_contains(&status_line(&stream), "500");
        assert!(!server.data_dir().join("version-2/received").exists());
    }
}

#[test]
fn a_restore_is_refused_while_another_upload_arrives() {
    let (server, admin) = start_patient(Settings::new());
    let _first = begin_restore(admin, 1 << 20, SNAPSHOT_HEADER);
    until("the first upload is stored", || {
        server.data_dir().join("version-2/received").exists()
    });

    let second = begin_restore(admin, 1 << 20, SNAPSHOT_HEADER);
    assert_contains(&status_line(&second), "429");
}

/// Returns the names of a server's snapshots.
fn snapshots(server: &Server) -> BTreeSet<OsString> {
    let entries = fs::read_dir(server.data_dir_from_here().join("version-2/ringkeeper/snapshots"))
        .expect("the directory is readable");
    entries
        .map(|entry| entry.expect("the directory is readable").file_name())
        .collect()
}

/// Regression: an upload filled the disk, and the server removed its retained snapshots to make room.
#[test]
#[ignore = "needs root"]
fn a_restore_takes_no_space_that_the_server_needs() {
    const DISK_MIB: u64 = 64;
    let short_segments = Settings::new()
        .property("jute.maxbuffer", 65_536)
        .property("ringkeeper.log.segmentSizeKb", 2048);
    let (server, admin) = start_patient(short_segments.logged().disk_mib(DISK_MIB));
    let mut session = Session::open(server.address());
    for number in 0..3 {
        session.create(&format!("/{number}"), b"", PERSISTENT).unwrap();
        assert_eq!(get_without_proof(admin, "/commands/snapshot", SUPER_AUTH).0, 200);
    }
    until("the free space is known", || {
        support::four_letter::metric(server.address(), "zk_snapshot_free_bytes") > 0
    });
    let retained = snapshots(&server);
    assert_eq!(retained.len(), 3);

    let announced = begin_restore(admin, (DISK_MIB / 2) << 20, SNAPSHOT_HEADER);
    assert_contains(&status_line(&announced), "507");

    // A body without a length, which is the start of a valid snapshot with very many sessions.
    let head =
        format!("POST /commands/restore HTTP/1.1\r\nAuthorization: {SUPER_AUTH}\r\nTransfer-Encoding: chunked\r\n\r\n");
    let chunk = |bytes: &[u8]| [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat();
    let start = chunk(&[SNAPSHOT_HEADER, b"\x7f\xff\xff\xff"].concat());
    let mut stream = open_with(admin, &[head.as_bytes(), &start].concat());
    let sessions = chunk(&vec![1; 1 << 20]);
    let is_cut_off = (0..DISK_MIB).any(|_| stream.write_all(&sessions).is_err());
    assert!(is_cut_off);
    server.wait_for_log("has room to restore a snapshot of at most");

    session.create("/later", b"", PERSISTENT).unwrap();
    assert_eq!(snapshots(&server), retained);
}
