//! A directory that imitates a container's file system, and the server process that runs in it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use support::command::{Finished, run};
use support::needs;
use tempfile::TempDir;

use super::{LIMIT, USER, package_file};
use crate::command_line::suggested_commands::{install, install_script};

/// A temporary directory with the directories that a container has.
pub(crate) struct Container {
    pub folder: TempDir,
}

impl Container {
    /// Creates the directory, with the entry point and its links but without the binary.
    pub(crate) fn new() -> Container {
        needs::root();
        let container = Container {
            folder: TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made"),
        };
        run(Command::new("chmod").arg("755").arg(container.folder.path()), LIMIT).expect_success("chmod");

        fs::create_dir(container.path("bin")).expect("the test owns the directory");
        let entry_point = container.path("docker-entrypoint.sh");
        install(&package_file("docker-entrypoint.sh"), &entry_point);
        for name in ["zkServer.sh", "zkCli.sh"] {
            symlink(&entry_point, container.path("bin").join(name)).expect("the test owns the directory");
        }
        container
    }

    /// Returns the path on the host of the container's file `name`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Puts the real binary on the container's search path.
    pub(crate) fn install_binary(&self) {
        install(
            Path::new(env!("CARGO_BIN_EXE_ringkeeper")),
            &self.path("bin/ringkeeper"),
        );
    }

    /// Returns the entry point with only these environment variables, and `words` as the container's command.
    pub(crate) fn command(&self, variables: &[(&str, &str)], words: &[&str]) -> Command {
        self.exec(&self.path("docker-entrypoint.sh"), variables, words)
    }

    /// Returns a command that bypasses the entry point, as `docker exec` and health checks do.
    pub(crate) fn exec(&self, program: &Path, variables: &[(&str, &str)], words: &[&str]) -> Command {
        let search_path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", self.path("bin").display());
        let mut command = Command::new(program);
        command.args(words).env_clear().env("PATH", search_path);

        let directories = [
            ("ZOO_CONF_DIR", "conf"),
            ("ZOO_DATA_DIR", "data"),
            ("ZOO_DATA_LOG_DIR", "datalog"),
        ];
        for (variable, name) in directories {
            command.env(variable, self.path(name));
        }
        command.env("ZOO_USER", USER).envs(variables.iter().copied());
        command
    }

    /// Runs the entry point with a stub server that prints its user and its arguments.
    pub(crate) fn run_with_stub(&self, variables: &[(&str, &str)], words: &[&str]) -> Finished {
        install_script(&self.path("bin/ringkeeper"), "id -un; echo \"$@\"");
        run(&mut self.command(variables, words), LIMIT).expect_success("the entry point")
    }

    /// Returns the contents of the container's file `name`.
    pub(crate) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }
}

/// A server process that is killed on drop.
pub(crate) struct Running {
    pub process: Child,
}

impl Running {
    /// Starts `command` with an empty input.
    pub(crate) fn start(command: &mut Command) -> Running {
        let process = command.stdin(Stdio::null()).spawn().expect("the process starts");
        Running { process }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
