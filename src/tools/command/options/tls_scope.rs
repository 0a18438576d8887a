//! Decides which commands have the TLS options.
//!
//! A command that connects to a server documents the options and reads their environment variables. Every other command
//! accepts the options and ignores them, so that an alias or a wrapper script can always pass them.

use clap::{Arg, ArgMatches, Args, Command};

use super::tls::TlsArguments;

/// The commands that open no client connection. `proxy` has TLS options of its own.
const NOT_CLIENTS: [&str; 14] = [
    "server",
    "dev",
    "proxy",
    "check-config",
    "repair",
    "import",
    "export",
    "verify",
    "restore",
    "detach",
    "tune",
    "completions",
    "package-files",
    "version",
];
/// A client command whose subcommands do not connect.
const BENCH: &str = "bench";

/// Adds the options to the commands that connect.
pub(crate) fn add_to_clients(root: Command) -> Command {
    root.mut_subcommands(|command| match command.get_name() {
        name if NOT_CLIENTS.contains(&name) => command,
        BENCH => command.args(options().map(|option| option.global(false))),
        _ => command.args(options()),
    })
}

/// Adds hidden options wherever [`add_to_clients`] adds none, including before the command's name.
pub(crate) fn accept_everywhere(root: Command) -> Command {
    let add_hidden = |command: Command| command.args(options().map(|option| option.hide(true).env(None)));
    add_hidden(root).mut_subcommands(|command| match command.get_name() {
        BENCH => command.mut_subcommands(add_hidden),
        _ => command,
    })
}

/// Returns whether the command that was given connects to a server.
pub(crate) fn is_client(root: &ArgMatches) -> bool {
    root.subcommand().is_some_and(|(name, command)| match name {
        BENCH => command.subcommand().is_none(),
        _ => !NOT_CLIENTS.contains(&name),
    })
}

fn options() -> impl Iterator<Item = Arg> {
    let command = TlsArguments::augment_args(Command::new("tls"));
    let options: Vec<Arg> = command.get_arguments().cloned().collect();
    options.into_iter()
}
