//! Commands that error messages suggest, pasted into a shell as an operator would. They must fix the problem for any
//! directory name, and change nothing else.
//!
//! In each test the server cannot use its directory. The test runs the suggested command, with a stub `sudo` that only
//! runs its arguments, and then checks the directory again.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::command::{Finished, run, without_host_env};
use support::needs;
use support::server::free_address;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::commands::ringkeeper;
use crate::command_line::exit_code;
use crate::command_line::refusals::describe_tree;
use crate::deployment::tune::lasting_folder;

/// How long a command may take. Only a server that starts by mistake comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// A file name with every character that is special to a shell or a systemd unit file.
const SPECIAL_NAME: &str = "-it's $HOME;\"`id`\" 50% &";

fn create_folder() -> TempDir {
    TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made")
}

/// Installs a program with install(1).
///
/// If this process wrote the file, a child of another thread could inherit the open descriptor, and the kernel would
/// then refuse to execute the file.
pub(crate) fn install(from: &Path, to: &Path) {
    run(Command::new("install").args(["-m", "755"]).args([from, to]), LIMIT).expect_success("install");
}

/// Installs a shell script that consists of `lines`.
pub(crate) fn install_script(to: &Path, lines: &str) {
    let text = to.with_extension("txt");
    fs::write(&text, format!("#!/bin/sh\n{lines}\n")).expect("the test owns the directory");
    install(&text, to);
}

/// Writes a zoo.cfg with the given data directory and returns its path.
fn write_zoo_cfg(folder: &Path, data_dir: &Path) -> PathBuf {
    let path = folder.join("zoo.cfg");
    let port = free_address().port();
    let text = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n",
        data_dir.display()
    );
    fs::write(&path, text).expect("the test owns the directory");
    path
}

/// Runs the binary without capabilities, so that file permissions apply even to root.
fn run_unprivileged(words: &[&str], zoo_cfg: &Path) -> Finished {
    let mut command = Command::new("setpriv");
    command.args([
        "--bounding-set=-all",
        "--inh-caps=-all",
        env!("CARGO_BIN_EXE_ringkeeper"),
    ]);
    run(command.args(words).arg(zoo_cfg), LIMIT)
}

/// Runs a suggested command in a temporary directory.
fn paste(line: &str) -> Finished {
    let tools = create_folder();
    let sudo = tools.path().join("sudo");
    install_script(&sudo, "exec \"$@\"");
    let inherited = std::env::var("PATH").expect("there is a PATH");
    let path = format!("{}:{inherited}", tools.path().display());

    let mut command = Command::new("sh");
    command.args(["-c", line]).env("PATH", path).current_dir(tools.path());
    run(&mut command, LIMIT)
}

/// The owner and the permissions of a file.
#[derive(Debug, PartialEq)]
struct Access {
    uid: u32,
    mode: u32,
}

/// Returns the owner and permissions of everything under `folder`.
fn permissions(folder: &Path) -> BTreeMap<PathBuf, Access> {
    describe_tree(folder, |metadata| Access {
        uid: metadata.uid(),
        mode: metadata.mode(),
    })
}

/// For a missing directory directly under `/`, the suggestion used to be `sudo chown -R $(id -un) /`.
#[test]
#[ignore = "needs root"]
fn the_printed_command_creates_the_directory_and_changes_nothing_else() {
    needs::root();
    let folder = create_folder();
    let read_only = folder.path().join("closed");
    fs::create_dir_all(read_only.join("others")).expect("the test owns the directory");
    fs::set_permissions(&read_only, Permissions::from_mode(0o555)).expect("the test owns the directory");
    let data_dir = read_only.join(SPECIAL_NAME);

    let zoo_cfg = write_zoo_cfg(folder.path(), &data_dir);
    let before = permissions(&read_only);

    let checked = run_unprivileged(&["check-config"], &zoo_cfg);
    let refused = run_unprivileged(&["server"], &zoo_cfg);
    assert_eq!(refused.status.code(), Some(exit_code::DATA_DIRECTORY), "{refused:?}");

    let (problem, command) = refused
        .stderr
        .rsplit_once("; to fix it: ")
        .expect("the error has a command");
    assert_contains(problem, "is not writable for user");

    // `check-config` suggests the same command.
    assert_exit(&checked, exit_code::DATA_DIRECTORY, command.trim());

    paste(command).expect_success("the suggested command (needs root)");
    let mut after = permissions(&read_only);
    assert!(after.remove(&data_dir).is_some(), "the data directory must exist now");
    assert_eq!(after, before);

    run_unprivileged(&["check-config"], &zoo_cfg).expect_success("check-config");
    fs::set_permissions(&read_only, Permissions::from_mode(0o755)).expect("the test owns the directory");
}

/// The files were left by a server that once ran as another user.
#[test]
#[ignore = "needs root"]
fn the_printed_command_changes_the_owner_of_server_files_only() {
    needs::root();
    let folder = create_folder();
    let data_dir = folder.path().join(SPECIAL_NAME);
    let server_dir = data_dir.join("version-2/ringkeeper");
    fs::create_dir_all(&server_dir).expect("the test owns the directory");
    let lock = server_dir.join("lock");
    for file in [&lock, &data_dir.join("myid")] {
        fs::write(file, "1\n").expect("the test owns the directory");
        let chown = Command::new("chown").arg("65534").arg(file).status();
        assert!(chown.is_ok_and(|status| status.success()), "it needs root");
    }
    let zoo_cfg = write_zoo_cfg(folder.path(), &data_dir);

    let refused = run_unprivileged(&["server"], &zoo_cfg);
    assert_eq!(refused.status.code(), Some(exit_code::DATA_DIRECTORY), "{refused:?}");

    let (_, command) = refused
        .stderr
        .rsplit_once("; to fix it: ")
        .expect("the error has a command");
    paste(command).expect_success("the suggested command");

    let owner = |path: &Path| fs::metadata(path).expect("the file exists").uid();
    assert_eq!(owner(&lock), 0);
    assert_eq!(owner(&data_dir.join("myid")), 65_534);
    run_unprivileged(&["check-config"], &zoo_cfg).expect_success("check-config");
}

/// Regression: an operator who forgot `sudo` got no next step, and from `doctor` an almost empty report without notice.
#[test]
#[ignore = "needs root"]
fn unreadable_files_and_a_missing_backup_are_reported_with_the_next_step() {
    needs::root();
    let folder = create_folder();
    let zoo_cfg = write_zoo_cfg(folder.path(), folder.path());
    for name in ["myid", "manifest"] {
        let file = folder.path().join(name);
        fs::write(&file, "1\n").expect("the test owns the directory");
        fs::set_permissions(&file, Permissions::from_mode(0o000)).expect("the test owns the directory");
    }

    let checked = run_unprivileged(&["check-config"], &zoo_cfg);
    assert_exit(&checked, exit_code::USAGE, "for example with sudo");
    let report = run_unprivileged(&["doctor", "--output", "-"], &zoo_cfg).expect_success("doctor");
    assert_contains(&report.stderr, "the report is incomplete: myid: cannot read");

    let verified = run_unprivileged(&["verify"], folder.path());
    assert_exit(&verified, exit_code::FAILURE, "run this as that user, or with sudo");
    let missing = ringkeeper(&["verify"], Some(&folder.path().join("elsewhere")));
    assert_exit(&missing, exit_code::FAILURE, "copy the backup to this host");
}

#[test]
fn a_dangling_symlink_is_reported_with_its_target() {
    let folder = create_folder();
    let link = folder.path().join("data");
    symlink("/nowhere/disk", &link).expect("the test owns the directory");

    for command in ["server", "check-config"] {
        let refused = ringkeeper(&[command], Some(&write_zoo_cfg(folder.path(), &link)));
        let link = link.display();
        let expected = format!("{link} is a link to /nowhere/disk, which does not exist; to fix it: mount");
        assert_exit(&refused, exit_code::DATA_DIRECTORY, &expected);
    }
}

/// This test does not change the host. The unit file is only checked by `systemd-analyze verify`, and all directories
/// are temporary.
#[test]
#[ignore = "needs other programs"]
fn a_profile_quotes_paths_for_shells_and_systemd() {
    let folder = lasting_folder();
    let home = folder.path().join(SPECIAL_NAME);
    fs::create_dir(&home).expect("the test owns the directory");
    let program = home.join("ring keeper");
    install(Path::new(env!("CARGO_BIN_EXE_ringkeeper")), &program);
    let zoo_cfg = write_zoo_cfg(&home, &home.join("data"));
    let target = home.join("profile");

    let mut tune = Command::new(&program);
    tune.args(["tune", "-Da=$b", "--write"]).arg(&target).arg(&zoo_cfg);
    let advice = run(&mut tune, LIMIT).expect_success("tune --write").stdout;

    let prefix = folder.path().to_str().expect("a temporary path is text");
    let commands: Vec<&str> = advice.lines().filter(|line| line.contains(prefix)).collect();
    assert_eq!(commands.len(), 4, "a directory and three files: {advice}");

    for command in commands {
        // Let the shell split the command into words without running it, and print one word per line. `&&` is replaced,
        // because it would end the `set` command and run the rest.
        let script = format!("set -- {}; printf '%s\\n' \"$@\"", command.replace("&&", "AND"));
        let words = paste(&script).stdout;
        // A word with the temporary path must have the whole of `home`. Otherwise the shell has split or expanded it.
        let is_whole = |word: &str| !word.contains(prefix) || Path::new(word).starts_with(&home);
        assert!(words.lines().all(is_whole), "{command}\n{words}");
        assert!(words.contains(SPECIAL_NAME), "{command}\n{words}");
    }
    assert_contains(&advice, "install -d -o ringkeeper ");
    assert!(!advice.contains("chown -R"), "no files need a new owner yet: {advice}");

    assert_unit_quotes(&target.join("ringkeeper.service"), &home);
}

/// Checks that the unit file quotes the paths under `home`, and that systemd accepts it.
fn assert_unit_quotes(unit: &Path, home: &Path) {
    let text = fs::read_to_string(unit).expect("tune has written the unit");
    let escaped = home.to_string_lossy().replace('%', "%%").replace('"', "\\\"");
    assert_contains(&text, &format!("RequiresMountsFor=\"{escaped}/data\""));

    // systemd expands variables only in commands.
    let escaped = escaped.replace('$', "$$");
    let command = format!(" \"{escaped}/ring keeper\" server -Da=$$b \"{escaped}/zoo.cfg\"\n");
    assert_contains(&text, &command);

    let mut verify = needs::program("systemd-analyze");
    verify.args(["verify", "--man=no"]).arg(unit);
    // Not every host that runs tests has systemd.
    if let Ok(verified) = without_host_env(&mut verify).output() {
        let problems = String::from_utf8_lossy(&verified.stderr);
        assert!(!problems.contains("ringkeeper.service"), "{problems}\n{text}");
    }
}
