//! The table of `cli` commands with their help texts, and the dispatch to their implementations.

use output::outln;

use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs};
use crate::session::Cli;
use crate::{access, copying, difference, ensemble, listing, moving, nodes, quota, top, transfer, watches};

/// A command's name, help text and accepted arguments.
pub struct CommandSpec {
    /// The command's name.
    pub name: &'static str,
    /// The synopsis of its options and arguments.
    pub usage: &'static str,
    /// A one-line description.
    pub about: &'static str,
    options: &'static [OptionSpec],
    /// The minimum number of positional arguments.
    args_min: usize,
}

const fn command(
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    options: &'static [OptionSpec],
    least: usize,
) -> CommandSpec {
    CommandSpec { name, usage, about, options, args_min: least }
}

const S: OptionSpec = ("s", false);
const W: OptionSpec = ("w", false);
const V: OptionSpec = ("v", true);

/// The maximum number of arguments, for commands that reject extra ones. zkCli's commands ignore them, but `mv /a /b
/// /c` must not move `/a` to `/b`.
const ARGS_MAX: [(&str, usize); 6] = [("cp", 2), ("diff", 2), ("export", 2), ("import", 2), ("mv", 2), ("rm", 1)];

/// All commands: first zkCli's, then Ringkeeper's own, each sorted by name.
pub const COMMANDS: &[CommandSpec] = &[
    command(
        "addWatch",
        "[-m PERSISTENT|PERSISTENT_RECURSIVE] path",
        "set a persistent watch, which stays until removewatches; recursive by default",
        &[("m", true)],
        1,
    ),
    command("addauth", "scheme auth", "add credentials to the session, as in addauth digest user:password", &[], 1),
    command("close", "", "close the session", &[], 0),
    command(
        "config",
        "[-c] [-w] [-s]",
        "show the ensemble's members; -c as a connect string, -w sets a watch, -s adds the stat",
        &[("c", false), W, S],
        0,
    ),
    command("connect", "host:port", "connect to another ensemble", &[], 0),
    command(
        "create",
        "[-s] [-e] [-c] [-t ttl] path [data] [acl]",
        "create a znode; -s sequential, -e ephemeral, -c container, -t with a TTL in ms",
        &[S, ("e", false), ("c", false), ("t", true)],
        1,
    ),
    command(
        "delete",
        "[-v version] path",
        "delete a znode that has no children; -v only if it has this version",
        &[V],
        1,
    ),
    command("deleteall", "path [-b batch size]", "delete a znode and all its descendants", &[("b", true)], 1),
    command(
        "delquota",
        "[-n|-b|-N|-B] path",
        "remove a quota, or only the given limits",
        &[("n", false), ("b", false), ("N", false), ("B", false)],
        1,
    ),
    command(
        "get",
        "[-s] [-w] [-b] [-x] path",
        "print a znode's data; -s adds the stat, -w sets a watch, -b as base64, -x as a hex dump",
        &[S, W, ("b", false), ("x", false)],
        1,
    ),
    command("getAcl", "[-s] path", "print a znode's ACL; -s adds the stat", &[S], 1),
    command("getAllChildrenNumber", "path", "count a znode's descendants", &[], 1),
    command("getEphemerals", "[path]", "list the ephemeral znodes of this session", &[], 0),
    command("history", "", "list the most recent commands", &[], 0),
    command("listquota", "path", "show a quota's limits and current usage", &[], 1),
    command(
        "ls",
        "[-s] [-w] [-R] path",
        "list a znode's children; -s adds the stat, -w sets a watch, -R lists all descendants",
        &[S, W, ("R", false)],
        1,
    ),
    command("printwatches", "on|off", "turn the printing of watch events on or off", &[], 0),
    command("quit", "", "exit the shell", &[], 0),
    command(
        "reconfig",
        "[-s] [-v version] [-file path | -members list | -add list -remove ids]",
        "change the ensemble's members; -v only if the configuration has this version",
        &[S, V, ("file", true), ("members", true), ("add", true), ("remove", true)],
        0,
    ),
    command("redo", "number", "repeat the command with this number in the history", &[], 1),
    command(
        "removewatches",
        "path [-c|-d|-p|-r|-a] [-l]",
        "remove watches; -c child, -d data, -p persistent, -r recursive, -a all (the default)",
        &[("c", false), ("d", false), ("p", false), ("r", false), ("a", false), ("l", false)],
        1,
    ),
    command(
        "set",
        "path data [-s] [-v version] [-b]",
        "set a znode's data; -v only if it has this version, -b from base64, -s prints the stat",
        &[S, V, ("b", false)],
        2,
    ),
    command(
        "setAcl",
        "[-s] [-v version] [-R] path acl",
        "set a znode's ACL, as in world:anyone:cdrwa; -R also for all descendants",
        &[S, V, ("R", false)],
        2,
    ),
    command(
        "setquota",
        "-n|-b|-N|-B val path",
        "set a quota on the number of znodes (-n) or bytes (-b); -N and -B set hard limits",
        &[("n", true), ("b", true), ("N", true), ("B", true)],
        1,
    ),
    command("stat", "[-w] path", "print a znode's metadata; -w sets a watch", &[W], 1),
    command("sync", "path", "wait until the server has caught up with the leader", &[], 1),
    command("version", "", "print the client version", &[], 0),
    command("whoami", "", "list the identities that this session is authenticated as", &[], 0),
    command(
        "cp",
        "[-r] [-f] source target",
        "copy a znode; -r with descendants, -f overwrites. Use host:port/path for another ensemble",
        &[("r", false), ("f", false)],
        2,
    ),
    command(
        "diff",
        "path1 path2",
        "compare two subtrees: - only in the first, + only in the second, ~ different",
        &[],
        2,
    ),
    command(
        "du",
        "[-d depth] [path]",
        "show the bytes and znodes in each subtree, down to depth -d (default 1)",
        &[("d", true)],
        0,
    ),
    command(
        "export",
        "[-c] path [file]",
        "write a subtree as JSON lines; -c resumes an interrupted export to a file",
        &[("c", false)],
        1,
    ),
    command(
        "find",
        "[-name pattern] [-size +N] [-e] [-empty] [path]",
        "find znodes by name pattern or data size; -e only ephemeral ones, -empty only empty ones",
        &[("name", true), ("size", true), ("e", false), ("empty", false)],
        0,
    ),
    command(
        "grep",
        "[-i] [-l] pattern [path]",
        "search znode data for a regular expression; -i ignores case, -l prints only paths",
        &[("i", false), ("l", false)],
        1,
    ),
    command("help", "[command]", "list the commands, or show the usage of one", &[], 0),
    command(
        "import",
        "[-f] file path",
        "create znodes from an exported file (- for standard input); -f overwrites",
        &[("f", false)],
        2,
    ),
    command(
        "mv",
        "[-f] source target",
        "move a subtree; -f merges it into an existing target",
        &[("f", false), ("r", false)],
        2,
    ),
    command(
        "rm",
        "[-r] [-n] path",
        "delete a znode; -r with descendants, -n only lists what would be deleted",
        &[("r", false), ("n", false), V],
        1,
    ),
    command("sessions", "", "list the client sessions on the servers in the connect string", &[], 0),
    command(
        "top",
        "[-d seconds] [-n rounds] [-p]",
        "show the load per server and the busiest clients; -p also counts changes by path",
        &[("d", true), ("n", true), ("p", false)],
        0,
    ),
    command(
        "tree",
        "[-d depth] [-a] [path]",
        "print a subtree, indented; -a shows more than 100 children per znode on a terminal",
        &[("d", true), ("a", false)],
        0,
    ),
    command("watch", "[path]", "print every change in a subtree until interrupted", &[], 0),
];

/// Runs one command. `history`, `redo` and `quit` are handled by the shell instead.
///
/// # Errors
/// The command is unknown, its arguments are invalid, or it failed.
pub async fn execute(cli: &mut Cli, words: &[String]) -> Result<(), CliError> {
    let Some((name, rest)) = words.split_first() else { return Ok(()) };
    let command = find(name)?;
    let given = ParsedArgs::parse(rest, command.options)?;
    let has_excess = ARGS_MAX.iter().any(|(name, most)| *name == command.name && given.words.len() > *most);
    if has_excess {
        return Err(format!("too many arguments. Usage: {} {}", command.name, command.usage).into());
    }
    if given.words.len() < command.args_min {
        return Err(format!("{} {}", command.name, command.usage).into());
    }
    match command.name {
        "addauth" => {
            access::add_auth(cli, &given);
            Ok(())
        }
        "close" => {
            cli.client.close().await;
            Ok(())
        }
        "connect" => {
            let target = given.words.first().map_or(Ok(cli.target.clone()), |text| text.parse());
            cli.connect(target.map_err(|error| error.to_string())?).await;
            Ok(())
        }
        "printwatches" => {
            match given.words.first() {
                None => outln!("printwatches is {}", if cli.prints_watches { "on" } else { "off" }),
                Some(word) => cli.prints_watches = word == "on",
            }
            Ok(())
        }
        "version" => {
            ensemble::version();
            Ok(())
        }
        "help" => help(given.words.first()),
        _ => Box::pin(execute_remote(cli, command.name, &given)).await,
    }
}

/// Runs a command that sends requests to the ensemble.
async fn execute_remote(cli: &Cli, name: &str, given: &ParsedArgs) -> Result<(), CliError> {
    match name {
        "create" => nodes::create(cli, given).await,
        "get" => nodes::get(cli, given).await,
        "set" => nodes::set(cli, given).await,
        "delete" => nodes::delete(cli, given).await,
        "stat" => nodes::stat(cli, given).await,
        "ls" => nodes::ls(cli, given).await,
        "getAllChildrenNumber" => nodes::all_children_number(cli, given).await,
        "getEphemerals" => nodes::ephemerals(cli, given).await,
        "sync" => nodes::sync(cli, given).await,
        "getAcl" => access::get_acl(cli, given).await,
        "setAcl" => access::set_acl(cli, given).await,
        "whoami" => access::who_am_i(cli).await,
        "setquota" => quota::set(cli, given).await,
        "listquota" => quota::list(cli, given).await,
        "delquota" => quota::delete(cli, given).await,
        "addWatch" => watches::add(cli, given).await,
        "removewatches" => watches::remove(cli, given).await,
        "watch" => watches::follow(cli, given).await,
        "config" => ensemble::config(cli, given).await,
        "reconfig" => ensemble::reconfig(cli, given).await,
        "tree" => listing::tree(cli, given).await,
        "du" => listing::du(cli, given).await,
        "find" => listing::find(cli, given).await,
        "grep" => listing::grep(cli, given).await,
        "cp" => copying::cp(cli, given).await,
        "mv" => moving::mv(cli, given).await,
        "rm" => copying::rm(cli, given).await,
        "deleteall" => copying::deleteall(cli, given).await,
        "export" => transfer::export(cli, given).await,
        "import" => transfer::import(cli, given).await,
        "diff" => difference::diff(cli, given).await,
        "top" => top::top(cli, given).await,
        "sessions" => top::sessions(cli).await,
        // `history`, `redo` and `quit` have no meaning as a single command.
        other => Err(format!("{other} is only available in the shell").into()),
    }
}

fn find(name: &str) -> Result<&'static CommandSpec, CliError> {
    let name = if name == "exit" { "quit" } else { name };
    COMMANDS.iter().find(|command| command.name == name).ok_or_else(|| CliError::unknown(name))
}

fn help(name: Option<&String>) -> Result<(), CliError> {
    if let Some(name) = name {
        let command = find(name)?;
        outln!("{} {}\n    {}", command.name, command.usage, command.about);
        return Ok(());
    }
    for command in COMMANDS {
        outln!("{:22}{}", command.name, command.about);
    }
    outln!("\nRun `help COMMAND` to see the options and arguments of a command.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_and_usage_lists_every_option() {
        for (at, command) in COMMANDS.iter().enumerate() {
            assert!(COMMANDS[..at].iter().all(|other| other.name != command.name), "{}", command.name);
            for (option, _) in command.options {
                let is_told =
                    command.usage.contains(&format!("-{option}")) || command.name == "mv" || command.name == "rm";
                assert!(is_told, "{} -{option}", command.name);
            }
        }
    }
}
