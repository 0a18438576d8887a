//! Tests of the host checks, with synthetic host states.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use super::*;
use crate::shell::quoted;

/// The values of `datadir.autocreate`.
const MAY_CREATE: bool = true;
const MUST_EXIST: bool = false;

/// Returns the requirements of one sleeping executor with `ringkeeper.runtime=auto`.
fn needs() -> HostRequirements {
    HostRequirements {
        executors: 1,
        glommio_executors: 0,
        driver: None,
        connections_max: None,
        directories: Vec::new(),
        create_directories: true,
    }
}

fn configured(driver: Driver) -> HostRequirements {
    HostRequirements {
        driver: Some(driver),
        ..needs()
    }
}

fn polling() -> HostRequirements {
    HostRequirements {
        glommio_executors: 1,
        ..needs()
    }
}

/// Returns a host that meets all requirements.
fn suitable_host() -> HostFacts {
    HostFacts {
        kernel: "6.1.0-13-amd64".to_owned(),
        io_uring_error: None,
        io_uring_disabled: Some(0),
        seccomp: false,
        memlock_bytes: Some(8 << 20),
        descriptors: Some(65_536),
        directories: Vec::new(),
    }
}

fn only_finding(facts: HostFacts, needs: &HostRequirements) -> Finding {
    let findings = evaluate(&facts, needs);
    assert_eq!(findings.len(), 1, "{findings:?}");
    findings.into_iter().next().unwrap()
}

#[test]
fn a_sound_host_has_no_findings() {
    assert_eq!(evaluate(&suitable_host(), &needs()), []);
}

#[test]
fn unlimited_resources_cause_no_finding() {
    let host = HostFacts {
        memlock_bytes: None,
        descriptors: None,
        ..suitable_host()
    };

    assert_eq!(evaluate(&host, &needs()), []);
}

#[test]
fn a_kernel_release_that_cannot_be_parsed_counts_as_recent() {
    let host = HostFacts {
        kernel: "odd".to_owned(),
        ..suitable_host()
    };

    assert_eq!(evaluate(&host, &needs()), []);
}

/// Returns a host whose kernel rejects the flags of the `uring` driver.
fn old_kernel(kernel: &str) -> HostFacts {
    HostFacts {
        kernel: kernel.to_owned(),
        io_uring_error: Some(Errno::INVAL),
        ..suitable_host()
    }
}

#[test]
fn an_old_kernel_prevents_the_start_only_of_a_configured_driver() {
    let glommio_ring = |kernel| HostFacts {
        io_uring_error: None,
        ..old_kernel(kernel)
    };

    for (facts, needs, severity, version) in [
        (
            glommio_ring("5.4.0-150-generic"),
            configured(Driver::Glommio),
            Severity::Fatal,
            "5.8",
        ),
        (glommio_ring("5.4.0-150-generic"), polling(), Severity::Advice, "5.8"),
        (old_kernel("5.15.0"), configured(Driver::Uring), Severity::Fatal, "6.1"),
        (old_kernel("5.15.0"), needs(), Severity::Advice, "6.1"),
    ] {
        let finding = only_finding(facts, &needs);
        assert_eq!(finding.subject, FindingSubject::Kernel);
        assert_eq!(finding.severity, severity);
        assert!(finding.problem.contains(&format!("older than {version}")), "{finding}");
    }

    assert_eq!(
        evaluate(&glommio_ring("5.10.0"), &configured(Driver::Glommio)),
        [],
        "5.10 is after 5.8"
    );
    assert_eq!(evaluate(&glommio_ring("5.10.0"), &polling()), []);
}

#[test]
fn an_old_kernel_with_a_backported_io_uring_has_no_findings() {
    let facts = HostFacts {
        kernel: "5.14.0-570.el9.x86_64".to_owned(),
        ..suitable_host()
    };
    assert_eq!(evaluate(&facts, &configured(Driver::Uring)), []);
}

#[test]
fn epoll_needs_no_recent_kernel_no_io_uring_and_no_locked_memory() {
    let facts = HostFacts {
        io_uring_error: Some(Errno::NOSYS),
        memlock_bytes: Some(0),
        ..old_kernel("3.10.0")
    };
    let requirements = HostRequirements {
        glommio_executors: 1,
        ..configured(Driver::Epoll)
    };

    assert_eq!(evaluate(&facts, &requirements), []);
    let findings = evaluate(&facts, &polling());
    assert_eq!(
        findings.iter().map(|finding| finding.severity).collect::<Vec<_>>(),
        [Severity::Advice; 3]
    );
}

#[test]
fn locked_memory_is_needed_once_and_per_executor_where_rings_are_charged() {
    let host = HostFacts {
        memlock_bytes: Some(64 << 10),
        ..suitable_host()
    };
    let finding = only_finding(host, &configured(Driver::Glommio));

    let expected = "locked memory is limited to 64 KiB, glommio needs 512 KiB";
    assert!(finding.problem.ends_with(expected), "{finding}");
    assert_eq!(finding.severity, Severity::Fatal, "{finding:?}");
    assert!(finding.fix.contains("prlimit"), "{finding:?}");

    let many = HostRequirements {
        executors: 64,
        ..configured(Driver::Glommio)
    };
    assert_eq!(evaluate(&suitable_host(), &many), []);

    let host = HostFacts {
        kernel: "5.10.0".to_owned(),
        ..suitable_host()
    };
    let finding = only_finding(host, &many);

    let expected = "locked memory is limited to 8192 KiB, glommio needs 32768 KiB";
    assert!(finding.problem.ends_with(expected), "{finding}");
}

#[test]
fn little_locked_memory_is_reported_only_if_an_executor_would_use_glommio() {
    let facts = HostFacts {
        memlock_bytes: Some(64 << 10),
        ..suitable_host()
    };
    assert_eq!(evaluate(&facts, &needs()), []);

    let requirements = HostRequirements {
        glommio_executors: 1,
        ..configured(Driver::Uring)
    };
    assert_eq!(evaluate(&facts, &requirements), []);

    let finding = only_finding(facts, &polling());
    assert_eq!(finding.subject, FindingSubject::LockedMemory);
    assert_eq!(finding.severity, Severity::Advice);
}

#[test]
fn each_reason_for_no_io_uring_has_its_own_command() {
    let failing = |errno| HostFacts {
        io_uring_error: Some(errno),
        ..suitable_host()
    };
    let disabled = HostFacts {
        io_uring_disabled: Some(2),
        ..failing(Errno::PERM)
    };
    let without_io_uring = HostFacts {
        io_uring_disabled: None,
        ..failing(Errno::NOSYS)
    };
    let filtered = |facts| HostFacts { seccomp: true, ..facts };
    let allow_in_seccomp = "--security-opt seccomp=/usr/share/ringkeeper/seccomp.json";
    let cases = [
        (disabled, "sudo sysctl -w kernel.io_uring_disabled=0"),
        (filtered(failing(Errno::PERM)), allow_in_seccomp),
        (filtered(without_io_uring.clone()), allow_in_seccomp),
        (without_io_uring, "CONFIG_IO_URING=y"),
        (failing(Errno::NOMEM), "--memlock=unlimited"),
        (failing(Errno::MFILE), "--nofile="),
        (failing(Errno::INVAL), "dmesg"),
    ];

    for (facts, command) in cases {
        for (needs, severity) in [
            (configured(Driver::Glommio), Severity::Fatal),
            (configured(Driver::Uring), Severity::Fatal),
            (needs(), Severity::Advice),
        ] {
            let finding = only_finding(facts.clone(), &needs);
            assert_eq!(finding.subject, FindingSubject::IoUring);
            assert_eq!(finding.severity, severity);
            assert!(finding.fix.contains(command), "{facts:?}: {}", finding.fix);
            assert_eq!(
                finding.fix.contains("ringkeeper.runtime=auto"),
                severity == Severity::Fatal,
                "{finding}"
            );
        }
    }
}

#[test]
fn descriptors_are_compared_with_the_connections_allowed() {
    let host = HostFacts {
        descriptors: Some(1024),
        ..suitable_host()
    };
    let finding = only_finding(host, &needs());

    // A server with one executor reserves 80 descriptors for itself, and 80 for the files that it holds.
    assert_eq!(finding.severity, Severity::Warning);
    assert_eq!(
        finding.problem,
        "open files are limited to 1024, enough for 864 connections; 10160 are needed for 10000 connections"
    );

    // The server also runs without the descriptors for the files that it holds.
    let host = HostFacts {
        descriptors: Some(10_080),
        ..suitable_host()
    };
    assert_eq!(evaluate(&host, &needs()), []);

    let few = HostRequirements {
        connections_max: Some(100),
        ..needs()
    };
    let host = HostFacts {
        descriptors: Some(1024),
        ..suitable_host()
    };

    assert_eq!(evaluate(&host, &few), []);

    let host = HostFacts {
        descriptors: Some(90),
        ..suitable_host()
    };
    let finding = only_finding(host, &few);

    assert_eq!(
        finding.severity,
        Severity::Fatal,
        "ten connections are below the minimum"
    );
}

/// Returns a directory laid out like a server's.
fn directory(configured: impl Into<PathBuf>) -> Directory {
    let configured = configured.into();
    Directory {
        own: configured.join("version/ours"),
        configured,
    }
}

#[test]
fn missing_directories_are_checked_through_their_parent() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    let link = root.path().join("link");
    fs::write(&file, "").unwrap();
    symlink("nowhere", &link).unwrap();

    assert_eq!(directory(root.path()).problem(MAY_CREATE), None);
    assert_eq!(directory(root.path().join("a/b")).problem(MAY_CREATE), None);
    assert_eq!(
        directory(root.path().join("a/b")).problem(MUST_EXIST),
        Some(DirectoryProblem::Missing)
    );
    assert_eq!(
        directory(&file).problem(MAY_CREATE),
        Some(DirectoryProblem::NotADirectory(file.clone()))
    );
    assert_eq!(
        directory(file.join("below")).problem(MAY_CREATE),
        Some(DirectoryProblem::NotADirectory(file.clone()))
    );

    let dangling = DirectoryProblem::Dangling {
        link: link.clone(),
        target: "nowhere".into(),
    };
    assert_eq!(directory(&link).problem(MAY_CREATE), Some(dangling.clone()));
    assert_eq!(directory(link.join("below")).problem(MUST_EXIST), Some(dangling));

    let existing = directory(root.path());
    fs::create_dir_all(&existing.own).unwrap();
    assert_eq!(existing.problem(MUST_EXIST), None);
}

#[test]
fn every_directory_problem_is_fatal_and_names_the_path() {
    let path = PathBuf::from("/data");
    let problems = [
        DirectoryProblem::Missing,
        DirectoryProblem::Dangling {
            link: path.clone(),
            target: "/mnt".into(),
        },
        DirectoryProblem::NotADirectory(path.clone()),
        DirectoryProblem::Closed(path.clone()),
        DirectoryProblem::NotWritable(path.clone(), Errno::ROFS),
        DirectoryProblem::NotWritable(path.clone(), Errno::ACCESS),
    ];

    for problem in problems {
        let host = HostFacts {
            directories: vec![(directory(&path), Some(problem))],
            ..suitable_host()
        };
        let finding = only_finding(host, &needs());
        assert_eq!(finding.subject, FindingSubject::Directory);
        assert_eq!(finding.severity, Severity::Fatal);
        assert!(finding.problem.contains("/data"), "{finding}");
        assert!(finding.fix.contains("/data"), "{finding}");
    }
}

/// Regression test: for a missing directory directly under `/`, the advice was to chown the whole file system.
#[test]
fn a_fix_changes_only_the_servers_own_directory() {
    let root = tempfile::tempdir().unwrap();
    let data_dir = directory(root.path().join("it's new"));

    assert_eq!(
        data_dir.give_to("zk"),
        format!("sudo install -d -o zk {}", quoted(&data_dir.configured))
    );

    fs::create_dir(&data_dir.configured).unwrap();
    assert_eq!(
        data_dir.give_to("zk"),
        format!("sudo install -d -o zk {}", quoted(&data_dir.own))
    );

    fs::create_dir_all(&data_dir.own).unwrap();
    assert_eq!(
        data_dir.give_to("zk"),
        format!("sudo chown -R zk {}", quoted(&data_dir.own))
    );
}

#[test]
fn this_host_can_be_checked() {
    for finding in check(&needs()) {
        assert!(!finding.problem.is_empty(), "{finding:?}");
        assert!(!finding.fix.is_empty(), "{finding:?}");
    }
}
