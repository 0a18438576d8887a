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

use crate::command_line::commands::ringkeeper;
use crate::command_line::refusals::below;

/// How long a command may take. Only a server that starts by mistake comes close to it.
const LIMIT: Duration = Duration::from_secs(60);
/// A file name with every character that is special to a shell or a systemd unit file.
const NASTY: &str = "-it's $HOME;\"`id`\" 50% &";

fn folder() -> TempDir {
    TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made")
}

/// Installs a program with install(1). A separate process writes the file, because it could not be executed if one of
/// our children had inherited it open for writing.
pub fn install(from: &Path, to: &Path) {
    run(Command::new("install").args(["-m", "755"]).args([from, to]), LIMIT).expect_success("install");
}

/// Installs a shell script that consists of `lines`.
pub fn install_script(to: &Path, lines: &str) {
    let text = to.with_extension("txt");
    fs::write(&text, format!("#!/bin/sh\n{lines}\n")).expect("the folder is ours");
    install(&text, to);
}

/// Writes a zoo.cfg with the given data directory and returns its path.
fn zoo_cfg(folder: &Path, data_dir: &Path) -> PathBuf {
    let path = folder.join("zoo.cfg");
    let port = free_address().port();
    let text = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n",
        data_dir.display()
    );
    fs::write(&path, text).expect("the folder is ours");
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
fn paste(command: &str) -> Finished {
    let tools = folder();
    let sudo = tools.path().join("sudo");
    install_script(&sudo, "exec \"$@\"");
    let path = format!(
        "{}:{}",
        tools.path().display(),
        std::env::var("PATH").expect("there is a PATH")
    );
    run(
        Command::new("sh")
            .args(["-c", command])
            .env("PATH", path)
            .current_dir(tools.path()),
        LIMIT,
    )
}

/// Returns the owner and permissions of everything under `folder`.
fn permissions(folder: &Path) -> BTreeMap<PathBuf, (u32, u32)> {
    below(folder, |metadata| (metadata.uid(), metadata.mode()))
}

/// For a missing directory directly under `/`, the suggestion used to be `sudo chown -R $(id -un) /`.
#[test]
fn the_printed_command_creates_the_directory_and_changes_nothing_else() {
    needs::root();
    let folder = folder();
    let closed = folder.path().join("closed");
    fs::create_dir_all(closed.join("others")).expect("ours");
    fs::set_permissions(&closed, Permissions::from_mode(0o555)).expect("ours");
    let data_dir = closed.join(NASTY);
    let zoo_cfg = zoo_cfg(folder.path(), &data_dir);
    let before = permissions(&closed);

    let refused = run_unprivileged(&["check-config"], &zoo_cfg);
    assert_eq!(refused.status.code(), Some(3), "{}", refused.stderr);
    let said = run_unprivileged(&["server"], &zoo_cfg);
    assert_eq!(said.status.code(), Some(3), "{}", said.stderr);
    let (wrong, command) = said.stderr.rsplit_once("; to fix it: ").expect("a command");
    assert!(wrong.contains("is not writable for user"), "{wrong}");
    assert!(
        refused.stderr.contains(command.trim()),
        "check-config must suggest the same command: {}",
        refused.stderr
    );

    paste(command).expect_success("the suggested command (needs root)");
    let mut after = permissions(&closed);
    assert!(after.remove(&data_dir).is_some(), "the data directory must exist now");
    assert_eq!(after, before);
    run_unprivileged(&["check-config"], &zoo_cfg).expect_success("check-config");
    fs::set_permissions(&closed, Permissions::from_mode(0o755)).expect("ours");
}

/// The files were left by a server that once ran as another user.
#[test]
fn the_printed_command_changes_the_owner_of_server_files_only() {
    needs::root();
    let folder = folder();
    let data_dir = folder.path().join(NASTY);
    let own = data_dir.join("version-2/ringkeeper");
    fs::create_dir_all(&own).expect("ours");
    let lock = own.join("lock");
    for file in [&lock, &data_dir.join("myid")] {
        fs::write(file, "1\n").expect("ours");
        let given = Command::new("chown").arg("65534").arg(file).status();
        assert!(given.is_ok_and(|status| status.success()), "it needs root");
    }
    let zoo_cfg = zoo_cfg(folder.path(), &data_dir);
    let said = run_unprivileged(&["server"], &zoo_cfg);
    assert_eq!(said.status.code(), Some(3), "{}", said.stderr);
    let (_, command) = said.stderr.rsplit_once("; to fix it: ").expect("a command");
    paste(command).expect_success("the suggested command");
    let owner = |path: &Path| fs::metadata(path).expect("it is there").uid();
    assert_eq!((owner(&lock), owner(&data_dir.join("myid"))), (0, 65_534));
    run_unprivileged(&["check-config"], &zoo_cfg).expect_success("check-config");
}

#[test]
fn a_dangling_symlink_is_reported_with_its_target() {
    let folder = folder();
    let link = folder.path().join("data");
    symlink("/nowhere/disk", &link).expect("ours");
    for command in ["server", "check-config"] {
        let said = ringkeeper(&[command], Some(&zoo_cfg(folder.path(), &link)));
        assert_eq!(said.status.code(), Some(3), "{}", said.stderr);
        let expected = format!(
            "{} is a link to /nowhere/disk, which does not exist; to fix it: mount",
            link.display()
        );
        assert!(said.stderr.contains(&expected), "{expected} in\n{}", said.stderr);
    }
}

/// This test does not change the host. The unit file is only checked by `systemd-analyze verify`, and all directories
/// are temporary.
#[test]
fn a_profile_quotes_paths_for_shells_and_systemd() {
    let folder = folder();
    let home = folder.path().join(NASTY);
    fs::create_dir(&home).expect("ours");
    let program = home.join("ring keeper");
    install(Path::new(env!("CARGO_BIN_EXE_ringkeeper")), &program);
    let zoo_cfg = zoo_cfg(&home, &home.join("data"));
    let target = home.join("profile");
    let mut tune = Command::new(&program);
    let said = run(
        tune.args(["tune", "-Da=$b", "--write"]).arg(&target).arg(&zoo_cfg),
        LIMIT,
    );
    let said = said.expect_success("tune --write").stdout;
    let ours = folder.path().to_str().expect("a temporary path is text");
    let lines: Vec<&str> = said.lines().filter(|line| line.contains(ours)).collect();
    assert_eq!(lines.len(), 4, "a directory and three files: {said}");
    for line in lines {
        // Print the words as the shell splits them, one per line.
        let words = paste(&format!("set -- {}; printf '%s\\n' \"$@\"", line.replace("&&", "AND"))).stdout;
        let is_whole = |word: &str| !word.contains(ours) || Path::new(word).starts_with(&home);
        assert!(words.lines().all(is_whole) && words.contains(NASTY), "{line}\n{words}");
    }
    assert!(
        said.lines().any(|line| line.contains("install -d -o ringkeeper ")),
        "{said}"
    );
    assert!(!said.contains("chown -R"), "no files need a new owner yet: {said}");

    let unit = target.join("ringkeeper.service");
    let text = fs::read_to_string(&unit).expect("written");
    let escaped = home.to_string_lossy().replace('%', "%%").replace('"', "\\\"");
    assert!(
        text.contains(&format!("RequiresMountsFor=\"{escaped}/data\"")),
        "{text}"
    );
    let started = escaped.replace('$', "$$");
    assert!(
        text.contains(&format!(
            " \"{started}/ring keeper\" server -Da=$$b \"{started}/zoo.cfg\"\n"
        )),
        "{text}"
    );
    let mut verify = needs::program("systemd-analyze");
    // Not every host that runs tests has systemd.
    if let Ok(told) = without_host_env(verify.args(["verify", "--man=no"]).arg(&unit)).output() {
        let told = String::from_utf8_lossy(&told.stderr).into_owned();
        assert!(!told.contains("ringkeeper.service"), "{told}\n{text}");
    }
}
