//! `package-files`: generates the files that a package installs along with the binary. Used by `tuning/package/build`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use clap::{Args, Command};
use clap_complete::Shell;
use output::errln;
use server::executor::client_ports::accept_queue;
use tuning::profile;

use super::completions;
use super::manual;
use crate::exit::Exit;

/// The folder and the file name of each shell's completion script.
const COMPLETIONS: [(Shell, &str, &str); 3] = [
    (Shell::Bash, "usr/share/bash-completion/completions", "ringkeeper"),
    (Shell::Zsh, "usr/share/zsh/site-functions", "_ringkeeper"),
    (Shell::Fish, "usr/share/fish/vendor_completions.d", "ringkeeper.fish"),
];

/// Write the support files for a package: man pages, shell completions, a systemd unit and sysctl settings.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ringkeeper package-files root
      Write root/usr/share/man/man1/ringkeeper.1 and the other files")]
pub(crate) struct Arguments {
    /// Staging directory that represents the root of the target system.
    #[arg(value_name = "DIRECTORY")]
    root: PathBuf,
}

/// Writes each file at its installed path below `root`.
pub(crate) fn run(arguments: &Arguments, definition: Command) -> ExitCode {
    match write(&arguments.root, definition) {
        Ok(()) => Exit::Success.into(),
        Err(error) => {
            errln!("error: {}: {error}", arguments.root.display());
            Exit::Unexpected.into()
        }
    }
}

fn write(root: &Path, definition: Command) -> io::Result<()> {
    let write_file = |folder: &str, name: &str, text: &str| {
        let folder = root.join(folder.trim_start_matches('/'));
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(name), text)
    };

    let defaults = config::load(None, &[])
        .expect("the default configuration is valid")
        .config;
    for file in profile::packaged(accept_queue(&defaults.local)) {
        write_file(file.folder, file.name, &file.text)?;
    }

    for (shell, folder, name) in COMPLETIONS {
        write_file(folder, name, &completions::script(shell, definition.clone()))?;
    }
    for (name, text) in manual::pages(definition.clone())? {
        write_file("usr/share/man/man1", &name, &text)?;
    }
    Ok(())
}
