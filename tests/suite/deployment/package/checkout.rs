//! A git repository with a copy of the sources under test, and a Cargo home of its own.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use support::command::{Finished, run};
use support::needs;
use tempfile::TempDir;

use super::LIMIT;

/// Commits files with new dates and strict modes. The user's git configuration has no effect.
const COPY_AND_COMMIT: &str = r#"
tar -C "$ORIGINAL" --exclude=target --exclude=.git -c "$SELECTED" | tar -x --touch --no-same-permissions --no-same-owner
git init --quiet
git -c core.looseCompression=0 add --all
GIT_COMMITTER_DATE="@$COMMIT_TIME +0000" git -c user.name=test -c user.email= commit --quiet --message=test
"#;

/// The repository and the Cargo home, which are deleted on drop.
pub(super) struct Checkout {
    folder: TempDir,
}

impl Checkout {
    /// Copies the path `selected` of the sources, and commits it with a date in seconds since 1970.
    pub(super) fn new(selected: &str, commit_time: i64) -> Checkout {
        needs::programs(&["git"]);
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let checkout = Checkout { folder };
        fs::create_dir(checkout.path()).expect("the test owns the directory");
        checkout.share_downloads();

        let mut command = checkout.shell(COPY_AND_COMMIT);
        command.env("ORIGINAL", env!("CARGO_MANIFEST_DIR"));
        command.env("SELECTED", selected);
        command.env("COMMIT_TIME", commit_time.to_string());
        run(&mut command, LIMIT).expect_success("copying the sources");
        checkout
    }

    /// Returns the top directory of the repository.
    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("source")
    }

    /// Runs a script in the repository.
    pub(super) fn run(&self, script: &str) -> Finished {
        run(&mut self.shell(script), LIMIT)
    }

    /// Returns the command for a script that runs in the repository, with a strict umask and an offline Cargo.
    pub(super) fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.arg("-ec").arg(format!("umask 077\n{script}"));
        command.current_dir(self.path());
        command.env("GIT_CONFIG_GLOBAL", "/dev/null");
        command.env("GIT_CONFIG_NOSYSTEM", "1");
        command.env("CARGO_HOME", self.cargo_home());
        command.env("CARGO_NET_OFFLINE", "true");
        // This Cargo home does not know which of the shared crates are in use.
        command.env("CARGO_CACHE_AUTO_CLEAN_FREQUENCY", "never");
        command.env_remove("CARGO_TARGET_DIR");
        command
    }

    fn cargo_home(&self) -> PathBuf {
        self.folder.path().join("cargo-home")
    }

    /// Gives the Cargo home the crates that the user's has downloaded, and the configuration of their source.
    fn share_downloads(&self) {
        let default = env::home_dir().expect("the user has a home").join(".cargo");
        let original = env::var_os("CARGO_HOME").map_or(default, PathBuf::from);

        fs::create_dir(self.cargo_home()).expect("the test owns the directory");
        for name in ["registry", "config.toml"] {
            link_if_present(&original.join(name), &self.cargo_home().join(name));
        }
    }
}

/// Creates the symbolic link `link` and its directory, unless `original` is missing.
pub(super) fn link_if_present(original: &Path, link: &Path) {
    if original.exists() {
        let folder = link.parent().expect("the link is in a directory");
        fs::create_dir_all(folder).expect("the test owns the directory");
        symlink(original, link).expect("the test owns the directory");
    }
}
