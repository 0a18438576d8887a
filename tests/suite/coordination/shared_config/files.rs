//! How `config render` treats its output file, the check, and the command that follows a change.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::process::Command;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use support::command::run;
use support::namespace::{Kind, Namespace};
use support::needs;

use super::{LIMIT, PROGRAM, Running, Shell, assert_error};
use crate::command_line::assertions::assert_contains;
use crate::command_line::exit_code;

/// Starts a server with the setting `a`, and writes the template `t`, which prints it.
fn with_template() -> Shell {
    let shell = Shell::new();
    shell.output("config set /c a=one");
    shell.write("t", "{{ a }}\n");
    shell
}

/// The owner, group and permissions of a file.
#[derive(Debug, PartialEq)]
struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
}

fn attributes(shell: &Shell, name: &str) -> Attributes {
    let file = fs::metadata(shell.folder.join(name)).expect("the file exists");
    Attributes {
        uid: file.uid(),
        gid: file.gid(),
        mode: file.mode() & 0o7777,
    }
}

#[test]
fn a_file_keeps_its_owner_and_mode_and_a_new_one_gets_those_given() {
    let shell = with_template();
    let own = attributes(&shell, "t");

    // Only root can give a file away.
    let uid = if own.uid == 0 { 1234 } else { own.uid };
    let gid = if own.uid == 0 { 5678 } else { own.gid };

    shell.write("old", "");
    chown(shell.folder.join("old"), Some(uid), Some(gid)).unwrap();
    fs::set_permissions(shell.folder.join("old"), Permissions::from_mode(0o664)).unwrap();
    symlink("old", shell.folder.join("link")).unwrap();

    let other_uid = uid + 1;
    let mut render = shell.command(&format!("config render /c t --to link --mode 600 --owner {other_uid}"));
    let warnings = run(&mut render, LIMIT).expect_success("render").stderr;
    assert_contains(&warnings, "--mode is ignored");
    assert_contains(&warnings, "--owner is ignored");
    assert_eq!(shell.read("old"), "one\n");
    assert_eq!(attributes(&shell, "old"), Attributes { uid, gid, mode: 0o664 });

    shell.output("config render /c t --to private");
    assert_eq!(attributes(&shell, "private"), Attributes { mode: 0o600, ..own });

    shell.output(&format!("config render /c t --to new --mode 0640 --owner {uid}:{gid}"));
    assert_eq!(attributes(&shell, "new"), Attributes { uid, gid, mode: 0o640 });

    shell.assert_refused(
        "config render /c t --to x --owner root:no-such-group",
        "no group no-such-group",
    );
    shell.assert_refused("config render /c t --to x --mode 800", "octal mode");
}

#[test]
fn a_missing_root_does_not_change_the_file() {
    let shell = with_template();
    shell.write("t", "{{ a|default('fallback') }}\n");
    shell.write("out", "good");
    for roots in ["/no/root", "/c --defaults /no/root"] {
        shell.assert_refused(&format!("config render {roots} t --to out"), "/no/root does not exist");
    }

    let chroot = format!("{}/absent", shell.server.connect_string());
    shell.assert_refused(
        &format!("config render /c t --to out --server {chroot}"),
        "does not exist",
    );

    let running = Running::start(&mut shell.command("config render /no/root t --to out --watch -- cat out"));
    running.wait_for_line("/no/root does not exist");
    assert_eq!(shell.read("out"), "good");

    shell.output("config set /no/root a=created");
    let before = running.wait_for_line("created");
    assert!(!before.contains(&"fallback".to_owned()));
}

#[test]
fn the_template_is_not_overwritten() {
    let shell = with_template();
    fs::hard_link(shell.folder.join("t"), shell.folder.join("same")).unwrap();
    shell.assert_refused("config render /c t --to t", "t is the template");
    shell.assert_refused("config render /c t --to same", "same is the template");
}

#[test]
fn the_check_can_run_the_file_and_sees_its_extension() {
    let shell = with_template();
    shell.write("t", "#!/bin/sh\necho $0\n");
    // The name is close to the limit of 255 bytes, so the temporary file cannot simply extend it.
    let name = "n".repeat(250) + ".sh";
    let printed = shell.output(&format!(
        "config render /c t --to {name} --mode 700 --check $RINGKEEPER_FILE"
    ));
    assert!(printed.ends_with("n.sh\n"), "{printed}");
}

#[test]
fn a_file_keeps_its_acl_and_does_not_inherit_one() {
    const ACL: &str = "system.posix_acl_access";
    let shell = with_template();

    // The kernel's format is a version and then two words per entry. The first word has the permissions in its upper
    // half and the tag in its lower half. The second word is a user or group id.
    let version = 2_u32;
    let no_id = u32::MAX;
    let entries = [
        [0x6_0001, no_id], // user::rw-
        [0x4_0002, 1234],  // user:1234:r--
        [0x0_0004, no_id], // group::---
        [0x4_0010, no_id], // mask::r--
        [0x0_0020, no_id], // other::---
    ];
    let mut acl = version.to_le_bytes().to_vec();
    for word in entries.as_flattened() {
        acl.extend(word.to_le_bytes());
    }

    shell.write("with", "");
    shell.write("without", "");
    setxattr(shell.folder.join("with"), ACL, &acl, XattrFlags::empty()).unwrap();
    setxattr(&shell.folder, "system.posix_acl_default", &acl, XattrFlags::empty()).unwrap();

    for (name, expected) in [("with", Some(&acl[..])), ("without", None)] {
        shell.output(&format!("config render /c t --to {name}"));
        let mut value = [0; 100];
        let len = getxattr(shell.folder.join(name), ACL, &mut value[..]).ok();
        assert_eq!(len.map(|len| &value[..len]), expected, "{name}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_file_of_another_user_is_replaced_without_widening_access() {
    // Only root can give a file away.
    needs::root();
    let shell = with_template();

    // Each case has the old file's group, its mode, and the expected mode of the new file. The command runs in group 0,
    // and cannot give the new file to group 1. The file's new group must then get no more access than other users had.
    // A file of group 0 keeps its group and its mode.
    for (gid, old_mode, new_mode) in [(1, 0o644, 0o644), (1, 0o440, 0o400), (0, 0o440, 0o440)] {
        shell.write("out", "");
        chown(shell.folder.join("out"), Some(1234), Some(gid)).unwrap();
        fs::set_permissions(shell.folder.join("out"), Permissions::from_mode(old_mode)).unwrap();

        // Without these capabilities, root has the rights of any other user.
        let mut command = Command::new("setpriv");
        command.args([
            "--bounding-set=-chown,-dac_override,-fowner",
            "--inh-caps=-all",
            "--clear-groups",
            PROGRAM,
        ]);
        command.args(["config", "render", "/c", "t", "--to", "out"]);
        command.args(["--server", &shell.server.connect_string()]);
        let warning = run(command.current_dir(&shell.folder), LIMIT)
            .expect_success("render")
            .stderr;
        assert_contains(&warning, "could not keep its owner");
        assert_eq!(shell.read("out"), "one\n");

        let expected = Attributes {
            uid: 0,
            gid: 0,
            mode: new_mode,
        };
        assert_eq!(attributes(&shell, "out"), expected);
    }
}

#[test]
fn only_a_regular_file_is_replaced() {
    let shell = with_template();
    run(Command::new("mkfifo").arg(shell.folder.join("fifo")), LIMIT).expect_success("mkfifo");
    symlink("absent", shell.folder.join("link")).unwrap();
    shell.assert_refused("config render /c t --to fifo", "fifo: not a regular file");
    shell.assert_refused(
        "config render /c t --to link",
        "link: a symbolic link to absent, which does not exist",
    );
    assert!(fs::metadata(shell.folder.join("fifo")).unwrap().file_type().is_fifo());
    assert!(shell.folder.join("link").is_symlink());
}

#[test]
#[ignore = "needs root"]
fn a_bind_mounted_file_is_overwritten() {
    let shell = with_template();
    // Mount the file `for-rw` at `rw/f` in a writable directory, and `for-ro` at `ro/f` in a read-only one. A mount
    // point cannot be replaced by a rename, so the command has to overwrite both files in place.
    let script = "cd \"$1\" && mkdir rw ro && touch rw/f ro/f && mount --bind -o ro ro ro \
                  && mount --bind for-rw rw/f && mount --bind for-ro ro/f";
    shell.write("for-rw", "a longer text\n");
    shell.write("for-ro", "a longer text\n");
    let namespace = Namespace::hold(Kind::Mount, script, &[shell.folder.as_os_str()]);

    for folder in ["rw", "ro"] {
        let mut command = shell.command("config render /c");
        command
            .arg(shell.folder.join("t"))
            .arg("--to")
            .arg(shell.folder.join(folder).join("f"));
        run(&mut namespace.inside(&command), LIMIT).expect_success(folder);
        assert_eq!(shell.read(&format!("for-{folder}")), "one\n");
    }
}

#[test]
fn a_file_is_replaced_only_if_the_check_accepts_it() {
    let shell = with_template();
    let render = || {
        let mut command = shell.command("config render /c t --to out --check");
        command.args(["grep -q one \"$RINGKEEPER_FILE\"", "--", "echo", "reloaded"]);
        run(&mut command, LIMIT)
    };

    assert_eq!(render().expect_success("render").stdout, "reloaded\n");

    shell.output("config set /c a=two");
    let rejected = render();
    assert_error(&rejected, "the check exited with code 1, so out was not changed");
    assert_eq!(rejected.stdout, "");
    assert_eq!(shell.read("out"), "one\n");
    let files = fs::read_dir(&shell.folder).unwrap().count();
    assert_eq!(files, 2, "only the template and the output may remain");
}

#[test]
fn the_next_run_repeats_a_failed_command() {
    let shell = with_template();
    let words = "config render /c t --to out -- cat ready";
    let failed = run(&mut shell.command(words), LIMIT);
    assert_error(&failed, "\"cat\" exited with code 1; the next run repeats it");
    assert_eq!(failed.status.code(), Some(exit_code::FAILURE));

    shell.write("ready", "reloaded");
    assert_eq!(shell.output(words), "reloaded");
    assert_eq!(shell.output(words), "");
}

#[test]
fn a_failed_command_is_repeated_with_a_bounded_backoff() {
    let shell = with_template();
    let mut command = shell.command("config render /c t --to out --watch --retry-delay 1ms -- sh -c");

    // The command succeeds the third time that it sees the second value.
    let running = Running::start(command.arg("cat out >> seen; test $(grep -c two seen) = 3 && echo reloaded"));
    let lines = running.wait_for_line("giving up after 12 attempts");
    let delays: Vec<_> = lines
        .iter()
        .filter_map(|line| line.split_once("again in "))
        .map(|(_, delay)| delay)
        .collect();
    assert_eq!(delays.join(" "), "1ms 2ms 4ms 8ms 16ms 32ms 64ms 64ms 64ms 64ms 64ms");

    shell.output("config set /c a=two");
    running.wait_for_line("reloaded");
    assert_eq!(shell.read("seen"), "one\n".repeat(12) + &"two\n".repeat(3));
}

/// Regression: a check or a command that hung stopped all further updates.
#[test]
fn a_check_or_command_that_hangs_is_killed_with_its_processes() {
    let shell = with_template();
    shell.write(
        "hang",
        "for how in env setsid; do $how sleep 600 & echo $! >> pids; done; wait",
    );
    shell.write("pids", "");
    shell.write("out", "good");

    let mut render = shell.command("config render /c t --to out --check-timeout 300ms --check");
    let checked = run(render.arg("sh hang"), LIMIT);
    assert_error(
        &checked,
        "killed after the --check-timeout of 300ms, so out was not changed",
    );
    assert_eq!(checked.status.code(), Some(exit_code::TIMED_OUT));
    assert_eq!(shell.read("out"), "good");

    shell.assert_refused(
        "config render /c t --to out --reload-timeout 300ms -- sh hang",
        "the next run repeats it",
    );

    let is_running = |pid: &str| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| !words.is_empty());
    support::wait::until("all processes have ended", || {
        !shell.read("pids").lines().any(is_running)
    });

    let words = "config render /c t --to out --watch --retry-delay 10ms --reload-timeout 50ms -- sleep 600";
    Running::start(&mut shell.command(words)).wait_for_line("of 50ms; will run it again in 20ms");

    shell.assert_refused("config render /c t --to out --reload-timeout 0 -- true", "more than 0");
}
