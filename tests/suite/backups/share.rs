//! A backup on a share that shows every file as root's, as SMB does. Another user may create, write and rename files
//! there, but not set their times, modes or owners.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use support::command::{Finished, captured, run};
use support::namespace::{Kind, Namespace};
use support::needs;
use support::server::{Server, Settings, free_address};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use super::backup::{cli_on_backup, paths_below};
use super::since::moment;
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::binary;
use crate::durability::saved::long_session;
use crate::security::admin_access::SUPER_DIGEST;

const LIMIT: Duration = Duration::from_secs(60);

/// A share that bindfs imitates, in a mount namespace of its own.
struct Share {
    bindfs: Child,
    namespace: Namespace,
    /// Has the mount point `share`, the directory `files` behind it, and a binary that any user can run.
    folder: TempDir,
}

impl Share {
    fn mount() -> Share {
        needs::fuse();
        let mut bindfs = needs::program("bindfs");
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("the test owns the directory");
        fs::copy(binary(), folder.path().join("ringkeeper")).expect("the test owns the directory");

        bindfs.args(["-f", "--force-user=root", "--force-group=root", "--perms=a+rwX"]);
        for name in ["files", "share"] {
            let dir = folder.path().join(name);
            fs::create_dir(&dir).expect("the test owns the directory");
            bindfs.arg(dir);
        }
        let namespace = Namespace::hold(Kind::Mount, "true", &[]);
        let bindfs = namespace.inside(&bindfs).stderr(captured()).spawn();
        let share = Share {
            bindfs: bindfs.expect("bindfs is installed"),
            namespace,
            folder,
        };

        let mount_point = share.folder.path().join("share");
        let mounts = share.namespace.folder().join("mounts");
        until("the share is mounted", || {
            fs::read_to_string(&mounts).is_ok_and(|list| list.contains(&*mount_point.to_string_lossy()))
        });
        share
    }

    /// Runs a program as `nobody`, with the backup's directory on the share as its last argument.
    fn run(&self, program: &Path, words: &str) -> Finished {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
        command.arg(program).args(words.split(' '));
        command.arg(self.folder.path().join("share/backups"));
        run(&mut self.namespace.inside(&command), LIMIT)
    }

    fn ringkeeper(&self, words: &str) -> Finished {
        self.run(&self.folder.path().join("ringkeeper"), words)
    }

    /// Returns the backup's directory as the file server has it.
    fn backups(&self) -> PathBuf {
        self.folder.path().join("files/backups")
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.bindfs.kill();
        let _ = self.bindfs.wait();
    }
}

/// Starts a server, and returns it with the options that let another user back it up.
fn start() -> (Server, String) {
    let admin = free_address();
    let server = crate::start(Settings::new().admin_port(admin).line("superDigest", SUPER_DIGEST));
    (server, format!("--server {admin} --auth digest:super:secret"))
}

/// Regression: `--since` set the time of its snapshot.
#[test]
#[ignore = "needs root"]
fn past_states_are_fetched_to_a_share() {
    let share = Share::mount();
    let (server, options) = start();
    let mut session = long_session(server.address());
    session.create("/a", b"then", PERSISTENT).expect("the server serves");
    let then = moment();
    session.create("/b", b"", PERSISTENT).expect("the server serves");

    let fetched = share.ringkeeper(&format!("backup --since 1h {options}"));
    let warnings = fetched.expect_success("a backup").stderr;
    assert_eq!(warnings.matches("other users may be able to read").count(), 1);
    share.ringkeeper("verify").expect_success("verify");
    let past = cli_on_backup(&share.backups(), &format!("get /a @{then}"));
    assert_eq!(past.stdout, "then\n");

    // The imitation refuses what the real share does.
    for (program, words) in [("touch", "-d @1"), ("chmod", "700"), ("chown", "65534")] {
        assert_contains(&share.run(Path::new(program), words).stderr, "not permitted");
    }
}

/// Regression: the snapshot of an unchanged state set the time of the existing file.
#[test]
#[ignore = "needs root"]
fn an_idle_server_is_backed_up_to_a_share_and_pruned() {
    let share = Share::mount();
    let (server, options) = start();
    let mut session = long_session(server.address());
    let words = format!("backup --snapshot-every 0s --keep 0s {options}");
    share.ringkeeper(&words).expect_success("the first backup");
    let idle = share.ringkeeper(&words).expect_success("a backup of the same state");
    assert_contains(&idle.stdout, "snapshot   zxid");
    assert_eq!(idle.stderr, "");

    session.create("/a", b"", PERSISTENT).expect("the server serves");
    share.ringkeeper(&words).expect_success("a backup of a new state");
    let mut snapshots = paths_below(&share.backups());
    snapshots.retain(|path| path.to_string_lossy().contains("/snapshot."));
    assert_eq!(snapshots.len(), 1, "the first is pruned");
    share.ringkeeper("verify").expect_success("verify");
}

/// Regression: the copy of a damaged file was given that file's mode, so every later backup failed.
#[test]
#[ignore = "needs root"]
fn a_backup_on_a_share_is_repaired() {
    let share = Share::mount();
    let (server, options) = start();
    let _session = long_session(server.address());
    let words = format!("backup {options}");
    share.ringkeeper(&words).expect_success("the first backup");
    fs::write(share.backups().join("manifest"), "damaged").expect("the test owns the directory");

    assert_lacks(&share.ringkeeper(&words).stderr, "cannot set");
    share.ringkeeper("verify").expect_success("verify");
    let kept = fs::read_to_string(share.backups().join("damaged/manifest"));
    assert_eq!(kept.expect("it was set aside"), "damaged");
}
