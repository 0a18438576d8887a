//! Generates docs/reference/commands.md from the clap definitions and the table of `ringkeeper cli` commands.

use clap::{Arg, Command, Id};
use shell::operations::COMMANDS;

use super::{check_page, code, table};

/// The width of the help texts, which otherwise depends on the terminal.
const WIDTH: usize = 110;

const INTRODUCTION: &str = "\
# Command reference

This page contains the `--help` text of every `ringkeeper` subcommand, followed by the
[commands of `ringkeeper cli`](#commands-of-ringkeeper-cli). Options that a command shares with its
subcommands, such as `--log-level` and `--server`, are not repeated for each subcommand.
";

const CLI_INTRODUCTION: &str = "
## Commands of `ringkeeper cli`

Run one of these as `ringkeeper cli COMMAND`, or type it in the interactive shell. The [guide](../applications/cli.md) has examples.
";

#[test]
fn the_commands_page_is_current() {
    let mut root = reproducible(command::definition()).disable_help_subcommand(true);
    root.build();

    let mut page = INTRODUCTION.to_owned();
    page += &table(["Command", "Description"], visible_subcommands(&root).map(index_row));
    add_help(&mut page, "ringkeeper", root, &[]);
    page += CLI_INTRODUCTION;
    let rows = COMMANDS.iter().map(|spec| {
        let usage = format!("{} {}", spec.name, spec.usage);
        [code(usage.trim_end()), spec.about.to_owned()]
    });
    page += &table(["Command", "Description"], rows);
    check_page("commands.md", &page);
}

/// Makes the help of `command` and its subcommands independent of the terminal and of environment variables.
fn reproducible(command: Command) -> Command {
    let hide_value = |argument: Arg| {
        if argument.get_env().is_some() {
            argument.hide_env_values(true)
        } else {
            argument
        }
    };
    command
        .term_width(WIDTH)
        .mut_args(hide_value)
        .mut_subcommands(reproducible)
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn index_row(command: &Command) -> [String; 2] {
    let name = command.get_name();
    [
        format!("[`{name}`](#ringkeeper-{name})"),
        command.get_about().map(ToString::to_string).unwrap_or_default(),
    ]
}

/// Appends a section for `command`, whose full name is `path`, and one for each of its subcommands. It omits the
/// `inherited` options.
fn add_help(page: &mut String, path: &str, command: Command, inherited: &[Id]) {
    let shared = command
        .get_arguments()
        .filter(|argument| argument.is_global_set() && !argument.is_hide_set());
    let shared: Vec<Id> = shared.map(|argument| argument.get_id().clone()).collect();
    let mut command = command.mut_args(|argument| {
        if inherited.contains(argument.get_id()) {
            argument.hide(true)
        } else {
            argument
        }
    });

    // A path such as `ringkeeper a b` gets a subsection under `ringkeeper a`.
    let is_nested = path.split(' ').count() > 2;
    let level = if is_nested { "###" } else { "##" };
    let help = command.render_long_help().to_string();
    *page += &format!("\n{level} `{path}`\n\n```text\n{}\n```\n", help.trim_end());
    for subcommand in visible_subcommands(&command) {
        let subcommand_path = format!("{path} {}", subcommand.get_name());
        add_help(page, &subcommand_path, subcommand.clone(), &shared);
    }
}
