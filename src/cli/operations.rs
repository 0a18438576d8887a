//! The table of `cli` commands with their help texts, and the dispatch to their implementations.

mod access;
mod close_session;
mod copying;
mod deleting;
mod difference;
mod ensemble;
mod listing;
mod moving;
mod nodes;
mod quota;
mod top;
mod transfer;
pub(crate) mod watches;

use std::ops::RangeInclusive;

use output::outln;
use serde_json::json;

use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs};
use crate::session::Cli;
use crate::staged_acl::StagedAcls;

/// A command's name, help text and accepted arguments.
pub struct CommandSpec {
    /// The command's name.
    pub name: &'static str,
    /// The synopsis of its options and arguments.
    pub usage: &'static str,
    /// A one-line description.
    pub about: &'static str,
    options: &'static [OptionSpec],
    /// The number of positional arguments. zkCli ignores extra ones, so that `set /a two words` stores one word.
    arg_count: RangeInclusive<usize>,
}

const fn command(
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    options: &'static [OptionSpec],
    arg_count: RangeInclusive<usize>,
) -> CommandSpec {
    CommandSpec {
        name,
        usage,
        about,
        options,
        arg_count,
    }
}

const S: OptionSpec = ("s", false);
const W: OptionSpec = ("w", false);
const V: OptionSpec = ("v", true);
const F: OptionSpec = ("f", true);
const FILE: OptionSpec = ("file", true);
/// Every command accepts this.
const HELP: OptionSpec = ("help", false);

/// All commands: first zkCli's, then Ringkeeper's own, each sorted by name.
pub const COMMANDS: &[CommandSpec] = &[
    command(
        "addWatch",
        "[-m PERSISTENT|PERSISTENT_RECURSIVE] path",
        "set a persistent watch, which stays until removewatches; recursive by default",
        &[("m", true)],
        1..=1,
    ),
    command(
        "addauth",
        "scheme auth",
        "add credentials to the session, as in addauth digest user:password",
        &[],
        1..=2,
    ),
    command("close", "", "close the session", &[], 0..=0),
    command(
        "config",
        "[-c] [-w] [-s]",
        "show the ensemble's members; -c as a connect string, -w sets a watch, -s adds the stat",
        &[("c", false), W, S],
        0..=0,
    ),
    command("connect", "host:port", "connect to another ensemble", &[], 0..=1),
    command(
        "create",
        "[-s] [-e] [-c] [-t ttl] [-p] path [data | -f file] [acl]",
        "create a znode; -s sequential, -e ephemeral, -c container, -t with a TTL (5s, or ms), -p with parents",
        &[S, ("e", false), ("c", false), ("t", true), ("p", false), F, FILE],
        1..=3,
    ),
    command(
        "delete",
        "[-v version] path",
        "delete a znode that has no children; -v only if it has this version",
        &[V],
        1..=1,
    ),
    command(
        "deleteall",
        "path [-b batch size]",
        "delete a znode and all its descendants",
        &[("b", true)],
        1..=1,
    ),
    command(
        "delquota",
        "[-n|-b|-N|-B] path",
        "remove a quota, or only the given limits",
        &[("n", false), ("b", false), ("N", false), ("B", false)],
        1..=1,
    ),
    command(
        "get",
        "[-s] [-w] [-b] [-x] [-n] path",
        "print a znode's data; -s adds the stat, -w sets a watch, -b as base64, -x as hex, -n adds no newline",
        &[S, W, ("b", false), ("x", false), ("n", false)],
        1..=2,
    ),
    command(
        "getAcl",
        "[-s] path",
        "print a znode's ACL; -s adds the stat",
        &[S],
        1..=1,
    ),
    command(
        "getAllChildrenNumber",
        "path",
        "count a znode's descendants",
        &[],
        1..=1,
    ),
    command(
        "getEphemerals",
        "[path]",
        "list the ephemeral znodes of this session",
        &[],
        0..=1,
    ),
    command("history", "", "list the most recent commands", &[], 0..=0),
    command(
        "listquota",
        "path",
        "show a quota's limits and current usage",
        &[],
        1..=1,
    ),
    command(
        "ls",
        "[-s] [-w] [-R] path",
        "list a znode's children; -s adds the stat, -w sets a watch, -R lists all descendants",
        &[S, W, ("R", false)],
        1..=2,
    ),
    command(
        "printwatches",
        "on|off",
        "turn the printing of watch events on or off",
        &[],
        0..=1,
    ),
    command("quit", "", "exit the shell", &[], 0..=0),
    command(
        "reconfig",
        "[-s] [-v version] [-file path | -members list | -add list -remove ids]",
        "change the ensemble's members; -v only if the configuration has this version",
        &[S, V, FILE, ("members", true), ("add", true), ("remove", true)],
        0..=0,
    ),
    command(
        "redo",
        "number",
        "repeat the command with this number in the history",
        &[],
        1..=1,
    ),
    command(
        "removewatches",
        "path [-c|-d|-p|-r|-a] [-l]",
        "remove watches; -c child, -d data, -p persistent, -r recursive, -a all (the default)",
        &[
            ("c", false),
            ("d", false),
            ("p", false),
            ("r", false),
            ("a", false),
            ("l", false),
        ],
        1..=1,
    ),
    command(
        "set",
        "path (data | -f file) [-s] [-v version] [-b]",
        "set a znode's data; -v only if it has this version, -b from base64, -s prints the stat",
        &[S, V, ("b", false), F, FILE],
        1..=2,
    ),
    command(
        "setAcl",
        "[-s] [-v version] [-R] path acl",
        "set a znode's ACL, as in world:anyone:cdrwa; -R also for all descendants",
        &[S, V, ("R", false)],
        2..=2,
    ),
    command(
        "setquota",
        "-n|-b|-N|-B val path",
        "set a quota on the number of znodes (-n) or bytes (-b); -N and -B set hard limits",
        &[("n", true), ("b", true), ("N", true), ("B", true)],
        1..=1,
    ),
    command(
        "stat",
        "[-w] path",
        "print a znode's metadata; -w sets a watch",
        &[W],
        1..=2,
    ),
    command(
        "sync",
        "path",
        "wait until the server has caught up with the leader",
        &[],
        1..=1,
    ),
    command("version", "", "print the client version", &[], 0..=0),
    command(
        "whoami",
        "",
        "list the identities that this session is authenticated as",
        &[],
        0..=0,
    ),
    command(
        "close-session",
        "[--dry-run] id",
        "end a client's session on any member; --dry-run only shows the client and its ephemeral znodes",
        &[("dry-run", false)],
        1..=1,
    ),
    command(
        "cp",
        "[-r] [-f] source target",
        "copy a znode; -r with descendants, -f overwrites. Use host:port/path for another ensemble",
        &[("r", false), ("f", false)],
        2..=2,
    ),
    command(
        "diff",
        "path1 path2",
        "compare two subtrees: - only in the first, + only in the second, ~ different",
        &[],
        2..=2,
    ),
    command(
        "du",
        "[-d depth] [path]",
        "show the bytes and znodes in each subtree, down to depth -d (default 1)",
        &[("d", true)],
        0..=1,
    ),
    command(
        "export",
        "[-c] path [file]",
        "write a subtree as JSON lines; -c resumes an interrupted export to a file",
        &[("c", false)],
        1..=2,
    ),
    command(
        "find",
        "[-name pattern] [-size +N] [-e] [-empty] [path]",
        "find znodes by name pattern or data size; -e only ephemeral ones, -empty only empty ones",
        &[("name", true), ("size", true), ("e", false), ("empty", false)],
        0..=1,
    ),
    command(
        "grep",
        "[-i] [-l] pattern [path]",
        "search znode data for a regular expression; -i ignores case, -l prints only paths",
        &[("i", false), ("l", false)],
        1..=2,
    ),
    command(
        "help",
        "[command]",
        "list the commands, or show the usage of one",
        &[],
        0..=1,
    ),
    command(
        "import",
        "[-f] file path",
        "create znodes from an exported file (- for standard input); -f overwrites",
        &[("f", false)],
        2..=2,
    ),
    command(
        "mv",
        "[-f] source target",
        "move a subtree; -f merges it into an existing target",
        &[("f", false), ("r", false)],
        2..=2,
    ),
    command(
        "rm",
        "[-r] [-f] [-n] [-v version] path...",
        "delete znodes; -r with descendants, -f ignores missing ones, -n only lists what would be deleted",
        &[("r", false), ("f", false), ("n", false), V],
        1..=usize::MAX,
    ),
    command(
        "sessions",
        "",
        "list the client sessions on the servers in the connect string",
        &[],
        0..=0,
    ),
    command(
        "top",
        "[-d interval] [-n rounds] [-p]",
        "show the load and the busiest clients of all members; -p also counts changes by path",
        &[("d", true), ("n", true), ("p", false)],
        0..=0,
    ),
    command(
        "tree",
        "[-d depth] [-a] [path]",
        "print a subtree, indented; -a shows more than 100 children per znode on a terminal",
        &[("d", true), ("a", false)],
        0..=1,
    ),
    command(
        "watch",
        "[path]",
        "print every change in a subtree until interrupted",
        &[],
        0..=1,
    ),
];

/// Runs one command. `history`, `redo` and `quit` are handled by the shell instead.
///
/// # Errors
/// The command is unknown, its arguments are invalid, or it failed.
pub async fn execute(cli: &mut Cli, words: &[String]) -> Result<(), CliError> {
    let mut acls = StagedAcls::default();
    let Err(error) = dispatch(cli, words, &mut acls).await else {
        return Ok(());
    };
    Err(acls.abandon(error).await)
}

/// Like [`execute`], for a caller that may drop the future. It must abandon `acls` unless the command succeeds.
pub(super) async fn dispatch(cli: &mut Cli, words: &[String], acls: &mut StagedAcls) -> Result<(), CliError> {
    let Some((name, rest)) = words.split_first() else {
        return Ok(());
    };
    let command = find(name)?;
    let mut args = command.parse(rest)?;
    // Not for `set`, where a final number may be part of an unquoted value.
    if matches!(command.name, "delete" | "setAcl") && args.words.len() > *command.arg_count.end() {
        args.take_trailing_version();
    }
    if args.has("help") {
        return help(cli, Some(name));
    }
    if args.words.len() > *command.arg_count.end() {
        let usage = format!("{} {}", command.name, command.usage);
        return Err(format!("too many arguments; quote a value that contains spaces. Usage: {usage}").into());
    }
    if args.words.len() < *command.arg_count.start() {
        return Err(format!("{} {}", command.name, command.usage).into());
    }
    match command.name {
        "addauth" => {
            access::add_auth(cli, &args);
            Ok(())
        }
        "close" => {
            cli.client.close().await;
            Ok(())
        }
        "connect" => {
            let target = args.words.first().map_or(Ok(cli.target.clone()), |text| text.parse());
            cli.connect(target.map_err(|error| error.to_string())?).await;
            Ok(())
        }
        "printwatches" => print_watches(cli, args.words.first()),
        "version" => {
            ensemble::version(cli);
            Ok(())
        }
        "help" => help(cli, args.words.first()),
        _ => Box::pin(execute_remote(cli, command.name, &args, acls)).await,
    }
}

/// Returns whether `words` is a command that ends with an option whose value is still to come.
pub fn expects_value(words: &[String]) -> bool {
    let Some((name, rest)) = words.split_first() else {
        return false;
    };
    let completed = [rest, &[String::new()]].concat();
    find(name).is_ok_and(|command| command.parse(rest).is_err() && command.parse(&completed).is_ok())
}

impl CommandSpec {
    fn parse(&self, words: &[String]) -> Result<ParsedArgs, CliError> {
        // After a path, -h is more likely to be meant as data.
        let help = ["--help".to_owned()];
        let words = if words == ["-h"] { &help } else { words };
        let hint = Some("put -- before a value that starts with a dash; --help lists the options");
        ParsedArgs::parse(words, &[self.options, &[HELP]].concat()).map_err(|text| CliError { hint, ..text.into() })
    }
}

/// Runs a command that sends requests to the ensemble.
async fn execute_remote(cli: &Cli, name: &str, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    match name {
        "create" => nodes::create(cli, args).await,
        "get" => nodes::get(cli, args).await,
        "set" => nodes::set(cli, args).await,
        "delete" => nodes::delete(cli, &args.words[0], args).await,
        "stat" => nodes::stat(cli, args).await,
        "ls" => nodes::ls(cli, args).await,
        "getAllChildrenNumber" => nodes::all_children_number(cli, args).await,
        "getEphemerals" => nodes::ephemerals(cli, args).await,
        "sync" => nodes::sync(cli, args).await,
        "getAcl" => access::get_acl(cli, args).await,
        "setAcl" => access::set_acl(cli, args).await,
        "whoami" => access::who_am_i(cli).await,
        "setquota" => quota::set(cli, args).await,
        "listquota" => quota::list(cli, args).await,
        "delquota" => quota::delete(cli, args).await,
        "addWatch" => watches::add(cli, args).await,
        "removewatches" => watches::remove(cli, args).await,
        "watch" => watches::follow(cli, args).await,
        "config" => ensemble::config(cli, args).await,
        "reconfig" => ensemble::reconfig(cli, args).await,
        "tree" => listing::tree(cli, args).await,
        "du" => listing::du(cli, args).await,
        "find" => listing::find(cli, args).await,
        "grep" => listing::grep(cli, args).await,
        "cp" => copying::cp(cli, args, acls).await,
        "mv" => moving::mv(cli, args, acls).await,
        "rm" => deleting::rm(cli, args).await,
        "deleteall" => deleting::deleteall(cli, args).await,
        "export" => transfer::export(cli, args).await,
        "import" => transfer::import(cli, args, acls).await,
        "diff" => difference::diff(cli, args).await,
        "top" => top::top(cli, args).await,
        "close-session" => close_session::close_session(cli, args).await,
        "sessions" => top::sessions(cli).await,
        // `history`, `redo` and `quit` have no meaning as a single command.
        other => Err(format!("{other} is only available in the shell").into()),
    }
}

fn find(name: &str) -> Result<&'static CommandSpec, CliError> {
    let name = if name == "exit" { "quit" } else { name };
    COMMANDS
        .iter()
        .find(|command| command.name == name)
        .ok_or_else(|| CliError::unknown(name))
}

fn print_watches(cli: &mut Cli, word: Option<&String>) -> Result<(), CliError> {
    match word.map(String::as_str) {
        None => {
            let state = if cli.prints_watches { "on" } else { "off" };
            cli.print(
                format_args!("printwatches is {state}"),
                || json!({ "printwatches": state }),
            );
        }
        Some(word @ ("on" | "off")) => cli.prints_watches = word == "on",
        Some(word) => return Err(format!("printwatches: expected on or off, found {word:?}").into()),
    }
    Ok(())
}

fn help(cli: &Cli, name: Option<&String>) -> Result<(), CliError> {
    let json = |command: &CommandSpec| json!({ "name": command.name, "usage": command.usage, "about": command.about });
    if let Some(name) = name {
        let command = find(name)?;
        cli.print(
            format_args!("{} {}\n    {}", command.name, command.usage, command.about),
            || json(command),
        );
        return Ok(());
    }
    for command in COMMANDS {
        cli.print(format_args!("{:22}{}", command.name, command.about), || json(command));
    }
    if !cli.as_json {
        outln!("\nRun `help COMMAND` to see the options and arguments of a command.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_and_usage_lists_every_option() {
        for (at, command) in COMMANDS.iter().enumerate() {
            assert!(
                COMMANDS[..at].iter().all(|other| other.name != command.name),
                "{}",
                command.name
            );
            for (option, _) in command.options {
                let is_alias = matches!((command.name, *option), ("mv", "r") | ("create" | "set", "file"));
                let is_listed = command.usage.contains(&format!("-{option}")) || is_alias;
                assert!(is_listed, "{} -{option}", command.name);
            }
        }
    }
}
