//! Generates docs/reference/commands.md from the clap definitions and the table of `ringkeeper cli` commands.
//!
//! The page is only an index. The options and examples are in `--help` and the man pages.

use std::collections::BTreeSet;

use clap::Command;
use regex::Regex;
use shell::operations::COMMANDS;

use super::{check_page, code};

const INTRODUCTION: &str = "\
# Command reference

`ringkeeper COMMAND --help` and `man ringkeeper-COMMAND` have the options, examples and exit codes.

";

const CLI_INTRODUCTION: &str = "
## Commands of `ringkeeper cli`

`ringkeeper cli help COMMAND` prints the arguments and options. The [guide](../applications/cli.md) has examples.

";

const VARIABLES_INTRODUCTION: &str = "
## Environment variables

Each is explained in the `--help` of the commands that read or set it:

";

#[test]
fn the_commands_page_is_current() {
    let mut root = command::definition().disable_help_subcommand(true);
    root.build();

    let mut page = INTRODUCTION.to_owned();
    for command in visible_subcommands(&root) {
        let about = command.get_about().expect("every command has a description");
        page += &format!("- `{}`: {about}\n", command.get_name());
    }

    page += CLI_INTRODUCTION;
    for spec in COMMANDS {
        page += &format!("- `{}`: {}\n", spec.name, summary(spec.about));
    }

    page += VARIABLES_INTRODUCTION;
    let names: Vec<String> = variables(&root).into_iter().collect();
    page += &names.join(",\n");
    check_page("commands.md", &page);
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

/// Returns the description of a `cli` command without the details and examples that follow its first clause.
fn summary(about: &str) -> &str {
    let ends = ["; ", ": ", ", as in "].into_iter().filter_map(|mark| about.find(mark));
    &about[..ends.min().unwrap_or(about.len())]
}

/// Returns the environment variables that the help of `command` and of its subcommands names, as inline code.
fn variables(command: &Command) -> BTreeSet<String> {
    let variable = Regex::new("RINGKEEPER_[A-Z_]+").expect("the pattern is valid");
    let help = help_texts(command);
    variable.find_iter(&help).map(|found| code(found.as_str())).collect()
}

/// Returns the `--help` text of `command`, followed by those of its subcommands.
fn help_texts(command: &Command) -> String {
    let mut text = command.clone().render_long_help().to_string();
    for subcommand in visible_subcommands(command) {
        text += &help_texts(subcommand);
    }
    text
}
