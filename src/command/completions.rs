//! `completions`: what a shell needs to complete our command lines.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use cli::command::exit::Exit;
use output::answer::print;
use output::errln;

/// Writes what a shell needs to complete commands and options.
///
/// Packages install it for bash, zsh and fish.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper completions bash > ~/.local/share/bash-completion/completions/ringkeeper
  ringkeeper completions fish > ~/.config/fish/completions/ringkeeper.fish
  ringkeeper completions zsh > ~/.zfunc/_ringkeeper
      needs `fpath+=~/.zfunc` before `compinit` in ~/.zshrc")]
pub(super) struct Arguments {
    /// The shell.
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

/// Prints it to standard output.
pub(super) fn run(arguments: &Arguments, line: Command) -> ExitCode {
    match print(script(arguments.shell, line)) {
        Ok(()) => Exit::Success.into(),
        Err(complaint) => {
            errln!("error: {complaint}");
            Exit::Unexpected.into()
        }
    }
}

/// What `shell` reads. It would be offered hidden commands, too, so these are left out.
pub(super) fn script(shell: Shell, line: Command) -> String {
    let subcommands = line.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let mut shown = Command::new("ringkeeper").args(line.get_arguments().cloned()).subcommands(subcommands);
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut shown, "ringkeeper", &mut text);
    String::from_utf8(text).expect("names and helps are text")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::command::Line;

    #[test]
    fn every_shell_is_offered_commands_and_options_and_nothing_hidden() {
        for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
            let text = script(shell, Line::command());
            assert!(text.contains("check-config") && text.contains("log-format"), "{shell}");
            assert!(!text.contains("package-files"), "{shell}");
        }
    }
}
