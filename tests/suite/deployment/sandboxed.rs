//! The binary under the restrictions of a default container: no root, no io_uring, and 64 KiB of locked memory.
//!
//! The tests also cover a container that allows io_uring, and a filter that kills a process that uses it. Each sets
//! `ringkeeper.runtime`, so `RINGKEEPER_DRIVER` has no effect here.

mod threads;

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use proto::record::NO_WATCH;
use rustix::process::Signal;
use support::client::Session;
use support::command::{Finished, run};
use support::driver::{Driver, SETTING};
use support::ensemble::{self, Ensemble};
use support::sandbox::{IoUring, Sandbox};
use support::server::{Kind, Server, Settings, free_address};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::{binary, damage_log};
use crate::command_line::exit_code;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// The two ways in which the engines' default profiles block io_uring.
const BLOCKED: [IoUring; 2] = [IoUring::NotPermitted, IoUring::NotImplemented];
/// The start of the advice that a blocked io_uring causes.
const ADVICE: &str = "io_uring is blocked by a seccomp filter (";

fn ours() -> Kind {
    Kind::Ringkeeper(binary())
}

/// Returns the settings of a server in `sandbox` that chooses its driver itself.
fn auto_settings(sandbox: Sandbox) -> Settings {
    Settings::new().property(SETTING, "auto").sandbox(sandbox)
}

/// Returns a layout in which one pinned executor has all roles, and polls.
fn polling_layout() -> String {
    format!("replica+log+serve={}", tuning::Machine::read().cpus()[0].id)
}

/// Runs the binary in the sandbox. In `words`, `CFG` is the server's zoo.cfg and `DIR` is its temporary directory.
fn ringkeeper(sandbox: Sandbox, server: &Server, words: &str) -> Finished {
    let directory = server.directory().display().to_string();
    let words = words
        .split(' ')
        .map(|word| word.replace("CFG", "DIR/zoo.cfg").replace("DIR", &directory));
    let mut command = sandbox.inside(Command::new(binary()).args(words), server.directory());
    run(&mut command, LIMIT)
}

/// Runs `tune --write` in the sandbox. The command refuses /tmp, and the sandbox's user may be unable to enter the
/// build directory.
fn write_profile(sandbox: Sandbox) {
    let folder = TempDir::with_prefix_in("ringkeeper-test-", "/run").expect("the test runs as root");
    let zoo_cfg = folder.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}/data\nclientPort=2181\n{SETTING}=auto\n",
        folder.path().display()
    );
    fs::write(&zoo_cfg, text).expect("the test owns the directory");

    let mut tune = Command::new(binary());
    tune.args(["tune", "--write"])
        .arg(folder.path().join("profile"))
        .arg(zoo_cfg);
    run(&mut sandbox.inside(&tune, folder.path()), LIMIT).expect_success("tune --write");
}

/// Returns a server that has not run, with a zoo.cfg that has this value for `ringkeeper.runtime`.
fn prepare_server(sandbox: Sandbox, runtime: &str) -> Server {
    let server = Server::prepare(&ours(), auto_settings(sandbox));
    let data_dir = server.data_dir();
    let address = server.address();
    let text = format!(
        "dataDir={}\nclientPort={}\nclientPortAddress={}\nadmin.enableServer=false\n{SETTING}={runtime}\n",
        data_dir.display(),
        address.port(),
        address.ip()
    );
    fs::write(server.config_path(), text).expect("the test owns the directory");
    server
}

/// Checks that the server runs only on `driver`, and that its log gives this reason.
#[track_caller]
fn assert_driver(server: &Server, driver: Driver, reason: &str) {
    let uses_only_that_driver = server.drivers().iter().all(|found| *found == driver);
    let log = server.log();
    assert!(uses_only_that_driver, "{log}");

    let chosen = format!("driver={driver} reason=");
    assert!(
        log.lines().any(|line| line.contains(&chosen) && line.contains(reason)),
        "{chosen}{reason} in\n{log}"
    );
}

/// Checks that a write survives a kill, and that the server then stops cleanly.
fn assert_survives_a_kill(server: &mut Server) {
    Session::open(server.address())
        .create("/kept", b"", PERSISTENT)
        .expect("the server serves");
    server.kill();
    server.restart();
    assert!(Session::open(server.address()).exists("/kept", NO_WATCH).is_ok());
    assert_eq!(server.terminate().code(), Some(0), "{}", server.log());
}

#[test]
#[ignore = "needs root"]
fn a_server_runs_on_epoll_where_io_uring_is_blocked() {
    let cases = [
        (IoUring::NotPermitted, "(os error 1)"),
        (IoUring::NotImplemented, "(os error 38)"),
    ];
    for (io_uring, errno) in cases {
        for layout in ["auto".to_owned(), polling_layout()] {
            let settings = auto_settings(Sandbox::new(io_uring)).property("ringkeeper.layout", layout);
            let mut server = Server::start(&ours(), settings);
            assert_driver(
                &server,
                Driver::Epoll,
                "the uring driver is unavailable: io_uring is blocked",
            );

            let log = server.wait_for_log(ADVICE);
            let advice = log
                .lines()
                .find(|line| line.contains(ADVICE))
                .unwrap_or_else(|| panic!("{log}"));
            assert_contains(advice, errno);
            assert_contains(advice, "seccomp.json");
            assert_lacks(&log, " ERROR ");
            assert_survives_a_kill(&mut server);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn three_members_run_where_io_uring_is_blocked() {
    for io_uring in BLOCKED {
        let settings = ensemble::Settings::new()
            .property(SETTING, "auto")
            .each(|member| member.sandbox(Sandbox::new(io_uring)));
        let mut ensemble = Ensemble::start(&[ours(), ours(), ours()], settings);
        let leader = ensemble.wait_for_agreement();
        ensemble
            .session(leader)
            .create("/first", b"", PERSISTENT)
            .expect("the server serves");

        ensemble.kill(leader);
        ensemble
            .session(ensemble.wait_for_leader())
            .create("/second", b"", PERSISTENT)
            .expect("two members are a quorum");
        ensemble.restart(leader);

        let nodes = ensemble.check_equal().nodes;
        assert!(nodes.contains_key("/first"));
        assert!(nodes.contains_key("/second"));

        for index in 0..3 {
            assert_driver(ensemble.member(index), Driver::Epoll, "the uring driver is unavailable");
        }
    }
}

/// Offline commands never use io_uring, whichever driver the server is configured with.
#[test]
#[ignore = "needs root"]
fn import_needs_no_io_uring() {
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/zookeeper-3.4.14/log.1");
    let cases = [
        (IoUring::NotPermitted, "auto"),
        (IoUring::NotImplemented, "glommio"),
        (IoUring::Kills, "uring"),
    ];
    for (io_uring, runtime) in cases {
        let sandbox = Sandbox::new(io_uring);
        let mut server = prepare_server(sandbox, runtime);
        fs::create_dir(server.directory().join("old")).expect("the test owns the directory");
        fs::copy(&log, server.directory().join("old/log.1")).expect("the test owns the directory");

        let imported = ringkeeper(sandbox, &server, "import DIR/old CFG").expect_success("import");
        assert_lacks(&imported.stderr, "io_uring");

        server.change_settings(|_| auto_settings(Sandbox::new(IoUring::NotPermitted)));
        server.restart();
        assert!(Session::open(server.address()).exists("/app", NO_WATCH).is_ok());
    }
}

#[test]
#[ignore = "needs root"]
fn backup_restore_and_repair_work_where_io_uring_is_blocked() {
    for io_uring in BLOCKED {
        let sandbox = Sandbox::new(io_uring);
        let admin = free_address();
        let mut server = Server::start(&ours(), auto_settings(sandbox).admin_port(admin));

        let mut session = Session::open(server.address());
        for number in 0..100 {
            session
                .create(&format!("/{number}"), b"value", PERSISTENT)
                .expect("the server serves");
        }
        ringkeeper(sandbox, &server, &format!("backup --server {admin} DIR/backups")).expect_success("backup");
        server.kill();

        damage_log(&server);
        let repaired = ringkeeper(sandbox, &server, "repair CFG").expect_success("repair");
        assert_contains(&repaired.stdout, "saved ");
        server.restart();
        assert!(Session::open(server.address()).exists("/0", NO_WATCH).is_ok());
        server.kill();

        fs::remove_dir_all(server.data_dir().join("version-2")).expect("the test owns the directory");
        ringkeeper(sandbox, &server, "restore --at newest DIR/backups CFG").expect_success("restore");
        server.restart();
        assert!(Session::open(server.address()).exists("/99", NO_WATCH).is_ok());
    }
}

#[test]
#[ignore = "needs root"]
fn bench_works_where_io_uring_is_blocked() {
    for io_uring in BLOCKED {
        let sandbox = Sandbox::new(io_uring);
        let server = Server::start(&ours(), auto_settings(sandbox));
        let words = format!(
            "bench --server {} --mix=set --rate=200 --time=1 --warm-up=0 --nodes=10",
            server.address()
        );

        let report = ringkeeper(sandbox, &server, &words).expect_success("bench").stdout;
        let has_set_row = report.lines().any(|line| line.split_whitespace().next() == Some("set"));
        assert!(has_set_row, "{report}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_host_checks_only_advise_where_io_uring_is_blocked() {
    for io_uring in BLOCKED {
        let sandbox = Sandbox::new(io_uring);
        let server = prepare_server(sandbox, "auto");
        let checked = ringkeeper(sandbox, &server, "check-config CFG").expect_success("check-config");
        assert_contains(&checked.stderr, ADVICE);

        write_profile(sandbox);
        let tuned = ringkeeper(sandbox, &server, "tune -Dringkeeper.layout=single CFG");
        assert_eq!(
            tuned.status.code(),
            Some(exit_code::FAILURE),
            "advice counts as a problem: {tuned:?}"
        );

        let doctor = ringkeeper(sandbox, &server, "doctor -Dringkeeper.layout=single --output - CFG");
        let doctor = doctor.expect_success("doctor").stdout;
        assert_contains(&doctor, "==== data directories\n\nno problems found");

        for report in [tuned.stdout, doctor] {
            assert_contains(&report, ADVICE);
            assert_contains(&report, "cost  the server starts");
            assert_lacks(&report, "does not start");
            assert_lacks(&report, "locked memory is limited");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn little_locked_memory_only_keeps_polling_executors_from_glommio() {
    let start =
        |sandbox, layout: &str| Server::start(&ours(), auto_settings(sandbox).property("ringkeeper.layout", layout));

    let mut server = start(Sandbox::new(IoUring::Allowed), &polling_layout());
    assert_driver(
        &server,
        Driver::Uring,
        "the glommio driver is unavailable: locked memory is limited to 64 KiB",
    );
    server.wait_for_log("--ulimit memlock");
    assert_survives_a_kill(&mut server);

    let server = start(Sandbox::new(IoUring::Allowed), "single");
    assert_driver(&server, Driver::Uring, "the executor sleeps when idle");
    assert_lacks(&server.log(), "locked memory");

    let server = start(Sandbox::new(IoUring::Allowed).memlock_kib(1024), &polling_layout());
    assert_driver(&server, Driver::Glommio, "the executor polls");
    assert_lacks(&server.log(), "locked memory");
}

/// Some kernels charge rings to the limit on locked memory. Executors whose rings do not fit use another driver.
#[test]
#[ignore = "needs root"]
fn many_executors_start_with_any_limit_on_locked_memory() {
    let cpus: Vec<usize> = tuning::Machine::read().cpus().iter().map(|cpu| cpu.id).collect();
    let first = cpus[0];
    let last = cpus[cpus.len() - 1];
    // Each entry has a layout and its number of executors.
    let layouts = [
        (format!("replica+serve={first}/log={last}"), 2),
        (format!("replica={first}/log={last}/serve={first}/serve={last}"), 4),
    ];
    for (layout, executors) in layouts {
        for memlock_kib in [0, 64, 512] {
            println!("{layout} with {memlock_kib} KiB");
            let sandbox = Sandbox::new(IoUring::Allowed).memlock_kib(memlock_kib);
            let mut server = Server::start(&ours(), auto_settings(sandbox).property("ringkeeper.layout", &layout));
            until("every executor logs its driver", || server.drivers().len() == executors);
            assert_survives_a_kill(&mut server);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_configured_driver_that_cannot_work_is_an_error() {
    // Each case has the sandbox's treatment of io_uring, the configured driver, and the cause that must be reported.
    let cases = [
        (IoUring::NotPermitted, Driver::Uring, ADVICE),
        (IoUring::NotImplemented, Driver::Uring, ADVICE),
        (IoUring::NotPermitted, Driver::Glommio, ADVICE),
        (IoUring::Allowed, Driver::Glommio, "locked memory is limited to 64 KiB"),
    ];
    for (io_uring, driver, cause) in cases {
        let sandbox = Sandbox::new(io_uring);
        let server = prepare_server(sandbox, &driver.to_string());

        for words in ["server CFG", "check-config CFG"] {
            let refused = ringkeeper(sandbox, &server, words);
            assert_eq!(refused.status.code(), Some(exit_code::FAILURE), "{refused:?}");
            let problem = format!("{SETTING}={driver} cannot be used: {cause}");
            assert_contains(&refused.stderr, &problem);
            assert_contains(&refused.stderr, "set ringkeeper.runtime=auto");
        }
        assert!(!server.data_dir().exists(), "a refused start must not create files");
    }
}

#[test]
#[ignore = "needs root"]
fn epoll_makes_no_io_uring_call() {
    let sandbox = Sandbox::new(IoUring::Kills);
    let killed = ringkeeper(sandbox, &prepare_server(sandbox, "auto"), "check-config CFG");
    assert_eq!(
        killed.status.signal(),
        Some(Signal::SYS.as_raw()),
        "the filter must kill a probe: {killed:?}"
    );

    let server = prepare_server(sandbox, "epoll");
    ringkeeper(sandbox, &server, "check-config CFG").expect_success("check-config");
    ringkeeper(sandbox, &server, "doctor --output - CFG").expect_success("doctor");
    let tuned = ringkeeper(sandbox, &server, "tune CFG");
    assert!(matches!(tuned.status.code(), Some(0 | exit_code::FAILURE)), "{tuned:?}");
    assert_lacks(&tuned.stdout, "seccomp");

    for layout in ["auto".to_owned(), polling_layout()] {
        let settings = Settings::new()
            .driver(Driver::Epoll)
            .sandbox(sandbox)
            .property("ringkeeper.layout", layout);
        let mut server = Server::start(&ours(), settings);
        assert_driver(&server, Driver::Epoll, "as configured");
        assert_survives_a_kill(&mut server);
        assert_lacks(&server.log(), "io_uring");
        assert_lacks(&server.log(), "locked memory");
    }
}
