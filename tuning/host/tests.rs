//! Tests of the host checks, with synthetic host states.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::*;
use crate::shell;

fn needs() -> HostRequirements {
    HostRequirements { executors: 1, connections_max: None, directories: Vec::new(), create_directories: true }
}

/// Returns a host that meets all requirements.
fn sound() -> HostFacts {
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

fn only(facts: HostFacts, needs: &HostRequirements) -> Finding {
    let findings = evaluate(&facts, needs);
    assert_eq!(findings.len(), 1, "{findings:?}");
    findings.into_iter().next().unwrap()
}

#[test]
fn a_sound_host_has_no_findings() {
    assert_eq!(evaluate(&sound(), &needs()), []);
    assert_eq!(evaluate(&HostFacts { memlock_bytes: None, descriptors: None, ..sound() }, &needs()), []);
    assert_eq!(evaluate(&HostFacts { kernel: "odd".to_owned(), ..sound() }, &needs()), []);
}

#[test]
fn an_old_kernel_prevents_the_start() {
    let found = only(HostFacts { kernel: "5.4.0-150-generic".to_owned(), ..sound() }, &needs());
    assert_eq!((found.subject, found.severity), (FindingSubject::Kernel, Severity::Stops));
    assert!(evaluate(&HostFacts { kernel: "5.10.0".to_owned(), ..sound() }, &needs()).is_empty(), "5.10 is after 5.8");
}

#[test]
fn locked_memory_is_needed_once_and_per_executor_where_rings_are_charged() {
    let found = only(HostFacts { memlock_bytes: Some(64 << 10), ..sound() }, &needs());
    assert_eq!(found.wrong, "locked memory is limited to 64 KiB, 512 KiB are needed");
    assert!(found.mend.contains("prlimit"), "{}", found.mend);
    let many = HostRequirements { executors: 64, ..needs() };
    assert_eq!(evaluate(&sound(), &many), []);
    let found = only(HostFacts { kernel: "5.10.0".to_owned(), ..sound() }, &many);
    assert_eq!(found.wrong, "locked memory is limited to 8192 KiB, 32768 KiB are needed");
}

#[test]
fn each_reason_for_no_io_uring_has_its_own_command() {
    let cases = [
        (Errno::PERM, Some(2), false, "sudo sysctl -w kernel.io_uring_disabled=0"),
        (Errno::PERM, Some(0), true, "--security-opt seccomp=/usr/share/ringkeeper/seccomp.json"),
        (Errno::NOSYS, None, true, "--security-opt seccomp=/usr/share/ringkeeper/seccomp.json"),
        (Errno::NOSYS, None, false, "CONFIG_IO_URING=y"),
        (Errno::NOMEM, Some(0), false, "--memlock=unlimited"),
        (Errno::MFILE, Some(0), false, "--nofile="),
        (Errno::INVAL, Some(0), false, "dmesg"),
    ];
    for (errno, disabled, seccomp, command) in cases {
        let facts = HostFacts { io_uring_error: Some(errno), io_uring_disabled: disabled, seccomp, ..sound() };
        let found = only(facts, &needs());
        assert_eq!((found.subject, found.severity), (FindingSubject::IoUring, Severity::Stops));
        assert!(found.mend.contains(command), "{errno}: {}", found.mend);
    }
}

#[test]
fn descriptors_are_compared_with_the_connections_allowed() {
    let found = only(HostFacts { descriptors: Some(1024), ..sound() }, &needs());
    assert_eq!(found.severity, Severity::Warns);
    assert_eq!(
        found.wrong,
        "open files are limited to 1024, enough for 944 connections; 10080 are needed for 10000 connections"
    );
    let few = HostRequirements { connections_max: Some(100), ..needs() };
    assert_eq!(evaluate(&HostFacts { descriptors: Some(1024), ..sound() }, &few), []);
    let found = only(HostFacts { descriptors: Some(90), ..sound() }, &few);
    assert_eq!(found.severity, Severity::Stops, "ten connections are below the minimum");
}

/// Returns a directory laid out like a server's.
fn directory(configured: impl Into<PathBuf>) -> Directory {
    let configured = configured.into();
    Directory { own: configured.join("version/ours"), configured }
}

#[test]
fn missing_directories_are_checked_through_their_parent() {
    let root = tempfile::tempdir().unwrap();
    let (file, link) = (root.path().join("file"), root.path().join("link"));
    fs::write(&file, "").unwrap();
    symlink("nowhere", &link).unwrap();
    assert_eq!(directory(root.path()).problem(true), None);
    assert_eq!(directory(root.path().join("a/b")).problem(true), None);
    assert_eq!(directory(root.path().join("a/b")).problem(false), Some(DirectoryProblem::Missing));
    assert_eq!(directory(&file).problem(true), Some(DirectoryProblem::NotADirectory(file.clone())));
    assert_eq!(directory(file.join("below")).problem(true), Some(DirectoryProblem::NotADirectory(file.clone())));
    let dangling = DirectoryProblem::Dangling { link: link.clone(), target: "nowhere".into() };
    assert_eq!(directory(&link).problem(true), Some(dangling.clone()));
    assert_eq!(directory(link.join("below")).problem(false), Some(dangling));
    let own = directory(root.path());
    fs::create_dir_all(&own.own).unwrap();
    assert_eq!(own.problem(false), None);
}

#[test]
fn every_directory_problem_is_fatal_and_names_the_path() {
    let place = PathBuf::from("/data");
    let faults = [
        DirectoryProblem::Missing,
        DirectoryProblem::Dangling { link: place.clone(), target: "/mnt".into() },
        DirectoryProblem::NotADirectory(place.clone()),
        DirectoryProblem::Closed(place.clone()),
        DirectoryProblem::NotWritable(place.clone(), Errno::ROFS),
        DirectoryProblem::NotWritable(place.clone(), Errno::ACCESS),
    ];
    for fault in faults {
        let found = only(HostFacts { directories: vec![(directory(&place), Some(fault))], ..sound() }, &needs());
        assert_eq!((found.subject, found.severity), (FindingSubject::Directory, Severity::Stops));
        assert!(found.wrong.contains("/data") && found.mend.contains("/data"), "{found}");
    }
}

/// Regression test: for a missing directory directly under `/`, the advice was to chown the whole file system.
#[test]
fn a_fix_changes_only_the_servers_own_directory() {
    let root = tempfile::tempdir().unwrap();
    let place = directory(root.path().join("it's new"));
    let paths = |path: &Path| shell::quoted(path);
    assert_eq!(place.give_to("zk"), format!("sudo install -d -o zk {}", paths(&place.configured)));
    fs::create_dir(&place.configured).unwrap();
    assert_eq!(place.give_to("zk"), format!("sudo install -d -o zk {}", paths(&place.own)));
    fs::create_dir_all(&place.own).unwrap();
    assert_eq!(place.give_to("zk"), format!("sudo chown -R zk {}", paths(&place.own)));
}

#[test]
fn this_host_can_be_checked() {
    for finding in check(&needs()) {
        assert!(!finding.wrong.is_empty() && !finding.mend.is_empty(), "{finding:?}");
    }
}
