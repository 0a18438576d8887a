//! `completions`: generates shell completion scripts.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use output::stdout::print;

use crate::error::exit_code;

/// Print a shell completion script.
///
/// The Ringkeeper packages already install completions for bash, zsh and fish.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper completions bash > ~/.local/share/bash-completion/completions/ringkeeper
  ringkeeper completions fish > ~/.config/fish/completions/ringkeeper.fish
  ringkeeper completions zsh > ~/.zfunc/_ringkeeper
      For zsh, also add `fpath+=~/.zfunc` before `compinit` in ~/.zshrc")]
pub(crate) struct Arguments {
    /// Shell to generate the script for.
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

/// Prints the completion script to stdout.
pub(crate) fn run(arguments: &Arguments, definition: Command) -> ExitCode {
    let script = script(arguments.shell, definition);
    exit_code(print(script))
}

/// Returns the completion script for `shell`. Hidden subcommands are removed first, because the script would offer them
/// too.
pub(crate) fn script(shell: Shell, definition: Command) -> String {
    let subcommands = definition
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .cloned();
    let mut visible = Command::new("ringkeeper")
        .args(definition.get_arguments().cloned())
        .subcommands(subcommands);
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut visible, "ringkeeper", &mut text);
    String::from_utf8(text).expect("names and help texts are UTF-8")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::CommandLine;

    #[test]
    fn completions_include_commands_and_options_but_not_hidden_commands() {
        for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
            let text = script(shell, CommandLine::command());
            assert!(text.contains("check-config"), "{shell}");
            assert!(text.contains("log-format"), "{shell}");
            assert!(!text.contains("package-files"), "{shell}");
        }
    }
}
