//! TLS: its cost compared with the same server's plain port, for many clients, for one client, and for 10,000 idle
//! sessions. Also measures how long the idle sessions take to reconnect after a restart.
//!
//! Clients present certificates. The load generator encrypts and decrypts as much as the server does, on the same CPUs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use load::generator::{Phase, Progress};
use load::plan::Load;
use load::workload::Pace;
use support::certificates::{Authority, LOOPBACK};
use support::four_letter;
use support::server::free_address;
use tls::settings::{ClientAuth, StoreContents, TlsRules, client, identities};
use tls::store;

use crate::report::mebibytes;
use crate::trial::Trial;

/// The timeout for 10,000 handshakes.
const HANDSHAKES_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let authority = Authority::new();
    authority.issue("server", "/CN=localhost", LOOPBACK);
    authority.issue("client", "/CN=client", "basicConstraints=CA:FALSE");
    let port = free_address().port();
    let stores = authority
        .settings("ssl.", "server")
        .map(|(key, value)| format!("{key}={value}\n"));
    let lines = format!(
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\nsecureClientPort={port}\n{}",
        stores.collect::<String>()
    );
    let read = |name: &str| store::open(&fs::read(authority.path(name))?, "").map_err(io::Error::other);
    let contents = StoreContents {
        identities: identities(read("client.pem")?).map_err(io::Error::other)?,
        trusted: read("ca.pem")?.trusted,
    };
    let rules = TlsRules {
        versions: [true, true],
        ciphers: Vec::new(),
        client_auth: ClientAuth::None,
    };
    let settings = Arc::new(client(&contents, &rules, false).map_err(io::Error::other)?);

    let mut servers = trial.start(&lines)?;
    let mut secure = servers[0].address();
    secure.set_port(port);
    let by_tls = |load: Load| Load {
        servers: vec![secure],
        tls: Some(Arc::clone(&settings)),
        ..load
    };
    for (name, sessions, pace) in [
        (
            "saturated",
            trial.setup.sessions,
            Pace::Outstanding(trial.setup.outstanding),
        ),
        ("one client", 1, Pace::Outstanding(1)),
    ] {
        let plain = Load {
            sessions,
            pace,
            ..trial.load(&servers, "get;set")
        };
        for (port, load) in [("plain", plain.clone()), ("TLS", by_tls(plain))] {
            for outcome in trial.run(&load, &|| {})? {
                #[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
                let answered = outcome.answered() as f64;
                let name = format!("{}, {name}, {port}", outcome.mix);
                trial.add(&format!("{name}: 1/s"), answered / outcome.elapsed().as_secs_f64());
                trial.add_latencies(&name, &outcome, &[("p50", 0.5)]);
            }
        }
    }
    servers[0].stop()?;
    for port in ["plain", "TLS"] {
        servers[0].restart()?;
        let idle = trial.setup.idle;
        let load = Load {
            sessions: 1,
            idle,
            pace: Pace::Random(10.0),
            time: HANDSHAKES_TIMEOUT,
            ..trial.load(&servers, "get")
        };
        let load = if port == "TLS" { by_tls(load) } else { load };
        let stop = Arc::clone(&load.stop);
        let address = servers[0].address();
        let before = servers[0].resident_bytes()?;
        let measures = Arc::new(AtomicBool::new(false));
        let measuring = Arc::clone(&measures);
        let generator = thread::spawn(move || {
            let ended = load.run(&|progress| {
                if let Progress::Phase(Phase::Measuring(_)) = progress {
                    measuring.store(true, Relaxed);
                }
            });
            ended.map(drop).map_err(|error| error.to_string())
        });
        let have_left = || generator.is_finished();
        wait(&|| measures.load(Relaxed), &have_left)?;
        let held = mebibytes(servers[0].resident_bytes()?.saturating_sub(before)) * 1024.0;
        servers[0].stop()?;
        servers[0].restart()?;
        let took = wait(&|| sessions(address) >= idle, &have_left)?;
        stop.store(true, Relaxed);
        generator.join().expect("it does not panic").map_err(io::Error::other)?;
        #[expect(clippy::cast_precision_loss, reason = "sessions are thousands")]
        trial.add(&format!("RSS per idle session, {port}: KiB"), held / idle as f64);
        trial.add(
            &format!("{idle} sessions back after a restart, {port}: s"),
            took.as_secs_f64(),
        );
        servers[0].stop()?;
    }
    Ok(())
}

/// Returns the number of clients that have a session.
fn sessions(address: SocketAddr) -> usize {
    // A connection without a session is listed too, with sid=0x0 or without a sid.
    let listed = four_letter::ask(address, "cons").unwrap_or_default();
    listed
        .lines()
        .filter(|line| line.contains("sid=0x") && !line.contains("sid=0x0,"))
        .count()
}

/// Waits until the condition holds and returns the time taken. Fails if the generator stops or the timeout expires
/// first.
fn wait(is_so: &dyn Fn() -> bool, has_given_up: &dyn Fn() -> bool) -> io::Result<Duration> {
    let begun = Instant::now();
    while !is_so() {
        if has_given_up() || begun.elapsed() > HANDSHAKES_TIMEOUT {
            return Err(io::Error::other("not all idle sessions connected"));
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(begun.elapsed())
}
