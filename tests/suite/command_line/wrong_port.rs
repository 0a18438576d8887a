//! Every command that connects names the cause and the next step at a wrong port, or with a wrong TLS option.
//!
//! The commands wait more than they work, so all of them run at once against each port.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use support::command::without_host_env;
use support::ensemble::{self, Ensemble, LIMIT};
use support::server::{Settings, free_address};
use tempfile::TempDir;

use crate::command_line::commands::{binary, ringkeeper};
use crate::security::tls;
use crate::{start, under_test};

/// The commands that need a client port. `HOST` and `PORT` are replaced.
const CLIENT_COMMANDS: &[&str] = &[
    "status",
    "status --all",
    "reconfig --remove 2",
    "cli ls /",
    "cli top",
    "cli close-session 0x1",
    "transfer-leader",
    "drain 2",
    "cli watch /",
    "lock /a -- true",
    "lock --timeout 1h /a -- true",
    "elect /a -- true",
    "semaphore --leases 2 /a -- true",
    "barrier wait /a",
    "counter get /a",
    "queue push /a item",
    "queue pop /a",
    "topic subscribe /a",
    "discover list /a",
    "group watch /a",
    "config get /a",
    "bench",
    "proxy --listen FREE",
];
/// The commands that need an admin port.
const ADMIN_COMMANDS: &[&str] = &[
    "drain HOST:PORT",
    "rebalance",
    "backup backup",
    "doctor --output - zoo.cfg",
];
/// The commands that take no server address.
const OTHER_COMMANDS: &str =
    "server dev check-config repair import export verify restore detach recover tune completions version help";

const ATTEMPT_LIMIT: Duration = Duration::from_secs(30);
const USE_CLIENT_PORT: &str = "use the client port";
const USE_ADMIN_PORT: &str = "use the admin port";

/// A command that runs in a directory of its own.
struct Running {
    line: String,
    process: Child,
    folder: TempDir,
}

impl Running {
    fn start(command: &str, address: SocketAddr, options: &str) -> Running {
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let host = address.ip().to_string();
        let port = address.port().to_string();
        let settings = format!(
            "dataDir=.\nclientPortAddress={host}\nclientPort={}\n",
            free_address().port()
        );
        let settings = format!("{settings}admin.serverAddress={host}\nadmin.serverPort={port}\n");
        fs::write(folder.path().join("zoo.cfg"), settings).expect("the folder is ours");
        let (name, rest) = command.split_once(' ').unwrap_or((command, ""));
        let server = if rest.contains("HOST") || name == "doctor" {
            ""
        } else {
            "--server HOST:PORT"
        };
        let line = format!("{name} {server} {rest}")
            .replace("HOST", &host)
            .replace("PORT", &port);
        let line = line
            .replace("FREE", &free_address().to_string())
            .replacen(' ', &format!(" {options} "), 1);
        let output = File::create(folder.path().join("output")).expect("the folder is ours");
        let mut command = Command::new(binary());
        command
            .args(line.split_whitespace())
            .current_dir(folder.path())
            .stdin(Stdio::null());
        command
            .stdout(output.try_clone().expect("it can be duplicated"))
            .stderr(output);
        Running {
            process: without_host_env(&mut command).spawn().expect("it starts"),
            line,
            folder,
        }
    }

    /// Waits until the output has all `texts`. Returns the output if the command exits without that, or hangs.
    fn expect(&mut self, texts: [&str; 2]) -> Option<String> {
        let deadline = Instant::now() + ATTEMPT_LIMIT;
        loop {
            let is_over = self.process.try_wait().expect("it is ours").is_some() || Instant::now() > deadline;
            let output = fs::read_to_string(self.folder.path().join("output")).expect("it is there");
            if texts.iter().all(|text| output.contains(text)) {
                return None;
            }
            if is_over {
                return Some(format!("`{}` lacks {texts:?}:\n{output}", self.line));
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A probe can time out on a slow machine, so a command that reports something else is repeated.
fn check(commands: &[&str], address: SocketAddr, options: &str, texts: [&str; 2]) {
    let mut all: Vec<Running> = commands
        .iter()
        .map(|command| Running::start(command, address, options))
        .collect();
    for (command, running) in commands.iter().zip(&mut all) {
        let deadline = Instant::now() + LIMIT;
        while let Some(problem) = running.expect(texts) {
            assert!(Instant::now() < deadline, "{problem}");
            *running = Running::start(command, address, options);
        }
    }
}

/// Starts a service that sends `response` on each connection, and keeps it open until the client closes it.
fn mock(response: &'static str) -> SocketAddr {
    let listener = TcpListener::bind(free_address()).expect("the port is free");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let _ = stream
                    .read(&mut [0; 4096])
                    .and_then(|_| stream.write_all(response.as_bytes()));
                drop(std::io::copy(&mut stream, &mut std::io::sink()));
            });
        }
    });
    address
}

/// Starts a balancer for a port that accepts both TLS and plaintext. It closes every connection until it has responded
/// to a TLS handshake, and then forwards to `server`.
fn recovering_balancer(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(free_address()).expect("the port is free");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        let is_hello = |mut stream: &TcpStream| {
            let mut bytes = [0; 4096];
            stream.read(&mut bytes).is_ok() && bytes[0] == 0x16
        };
        let mut hello = listener
            .incoming()
            .flatten()
            .find(|stream| is_hello(stream))
            .expect("it listens for good");
        let _ = hello.write_all(&[0x16, 3, 3, 0, 0]);
        for client in listener.incoming().flatten() {
            let Ok(backend) = TcpStream::connect(server) else {
                return;
            };
            for (from, to) in [(&client, &backend), (&backend, &client)] {
                let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("it can be duplicated"));
                thread::spawn(move || drop(std::io::copy(&mut from, &mut to)));
            }
        }
    });
    address
}

#[test]
fn a_closed_connection_does_not_end_the_retries() {
    let server = start(Settings::new());
    let authority = tls::authority();
    let deadline = Instant::now() + LIMIT;
    // On a slow machine, the command can time out before the balancer has recovered.
    while let Some(problem) =
        Running::start("cli ls /", recovering_balancer(server.address()), "").expect(["[", "zookeeper]"])
    {
        assert!(
            Instant::now() < deadline && !problem.contains("this port requires TLS"),
            "{problem}"
        );
    }
    let option = format!("--tls {}", authority.path("ca.pem").display());
    check(
        &["status"],
        server.address(),
        &option,
        ["probably does not use TLS", "omit --tls"],
    );
}

#[test]
fn status_all_gives_only_advice_that_works() {
    let authority = tls::authority();
    let (settings, secure) = tls::settings(&authority);
    let _server = start(settings);
    let secure = secure.to_string();
    let plain = ringkeeper(&["status", "--all", "--server", &secure], None);
    assert!(
        plain.stdout.lines().next().is_some_and(|head| head.len() < 100) && plain.stderr.is_empty(),
        "{plain:?}"
    );
    let [trusted, key] = ["ca.pem", "server.pem"].map(|name| authority.path(name).display().to_string());
    ringkeeper(
        &[
            "status",
            "--all",
            "--server",
            &secure,
            "--tls",
            &trusted,
            "--tls-key",
            &key,
        ],
        None,
    )
    .expect_success("status --all with TLS");
}

#[test]
fn the_tables_have_every_command() {
    let help = ringkeeper(&["--help"], None).stdout;
    let lines = help
        .lines()
        .skip_while(|line| !line.ends_with(':'))
        .take_while(|line| *line != "Options:");
    let names = lines
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next());
    let checked = CLIENT_COMMANDS
        .iter()
        .chain(ADMIN_COMMANDS)
        .filter_map(|command| command.split(' ').next());
    let known: Vec<&str> = checked.chain(OTHER_COMMANDS.split(' ')).collect();
    assert_eq!(names.filter(|name| !known.contains(name)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn another_port_of_the_server_is_named() {
    let admin = free_address();
    let metrics = free_address();
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let settings = Settings::new()
        .admin_port(admin)
        .line("metricsProvider.className", provider);
    let server = start(
        settings
            .line("metricsProvider.httpHost", metrics.ip())
            .line("metricsProvider.httpPort", metrics.port()),
    );
    check(CLIENT_COMMANDS, admin, "", ["is an HTTP port", USE_CLIENT_PORT]);
    check(CLIENT_COMMANDS, metrics, "", ["is an HTTP port", USE_CLIENT_PORT]);
    check(
        &["drain HOST:PORT", "doctor --output - zoo.cfg"],
        server.address(),
        "",
        ["is a client port", USE_ADMIN_PORT],
    );
    check(ADMIN_COMMANDS, metrics, "", ["the metrics port", USE_ADMIN_PORT]);
}

#[test]
fn the_quorum_port_and_the_election_port_are_named() {
    let ensemble = Ensemble::start(&[under_test(), under_test()], ensemble::Settings::new());
    for address in [ensemble.quorum_address(1), ensemble.election_address(1)] {
        check(
            CLIENT_COMMANDS,
            address,
            "",
            ["quorum or election port", USE_CLIENT_PORT],
        );
        check(ADMIN_COMMANDS, address, "", ["quorum or election port", USE_ADMIN_PORT]);
    }
}

#[test]
fn another_service_is_named() {
    let greeter = mock("220 mail.example is ready\r\n");
    check(CLIENT_COMMANDS, greeter, "", ["another service", USE_CLIENT_PORT]);
    check(ADMIN_COMMANDS, greeter, "", ["another service", USE_ADMIN_PORT]);
    check(
        &["drain 2", "backup backup"],
        mock("Zookeeper version: 3.9.5\n"),
        "",
        ["of ZooKeeper", "admin address"],
    );
    let web = mock("HTTP/1.1 200 OK\r\ncontent-type: text/html\r\nconnection: close\r\ncontent-length: 2\r\n\r\nhi");
    check(ADMIN_COMMANDS, web, "", ["another service", USE_ADMIN_PORT]);
    check(
        &["status", "cli ls /"],
        mock(""),
        "",
        ["does not respond", USE_CLIENT_PORT],
    );
}

#[test]
fn a_missing_or_needless_tls_option_is_named() {
    let authority = tls::authority();
    let (settings, secure) = tls::settings(&authority);
    let https = free_address();
    let http = free_address();
    let settings = settings.admin_port(https).line("admin.forceHttps", true);
    let lines = authority.settings("ssl.quorum.", "server");
    let _with_tls = start(lines.fold(settings, |settings, (key, value)| settings.line(&key, value)));
    check(CLIENT_COMMANDS, secure, "", ["requires TLS", "pass --tls"]);
    check(ADMIN_COMMANDS, https, "", ["requires TLS", "pass --tls"]);

    let plain = start(Settings::new().admin_port(http));
    let option = format!("--tls {}", authority.path("ca.pem").display());
    check(
        CLIENT_COMMANDS,
        plain.address(),
        &option,
        ["does not use TLS", "omit --tls"],
    );
    check(ADMIN_COMMANDS, http, &option, ["does not use TLS", "omit --tls"]);
    check(
        &["status", "cli ls /"],
        https,
        &option,
        ["is an HTTP port", USE_CLIENT_PORT],
    );
}
