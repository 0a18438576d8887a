//! What there is to type, and who does it.

use output::outln;

use crate::failure::CliError;
use crate::options::{Given, Known};
use crate::session::Cli;
use crate::{access, copying, difference, ensemble, listing, moving, nodes, quota, top, transfer, watches};

/// A command, as `help` shows it.
pub struct Command {
    /// Its name.
    pub name: &'static str,
    /// What stands behind it.
    pub usage: &'static str,
    /// What it does.
    pub about: &'static str,
    options: &'static [Known],
    /// Words that it needs at least.
    least: usize,
}

const fn command(
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    options: &'static [Known],
    least: usize,
) -> Command {
    Command { name, usage, about, options, least }
}

const S: Known = ("s", false);
const W: Known = ("w", false);
const V: Known = ("v", true);

/// Commands that refuse extra arguments, which zkCli's commands ignore. `mv /a /b /c` must not move `/a` to `/b`.
const WORDS_MAX: [(&str, usize); 6] = [("cp", 2), ("diff", 2), ("export", 2), ("import", 2), ("mv", 2), ("rm", 1)];

/// All of them: first ZooKeeper's, by name, then ours.
pub const COMMANDS: &[Command] = &[
    command("addWatch", "[-m PERSISTENT|PERSISTENT_RECURSIVE] path", "watches until removewatches", &[("m", true)], 1),
    command("addauth", "scheme auth", "says who we are, too", &[], 1),
    command("close", "", "ends the session", &[], 0),
    command("config", "[-c] [-w] [-s]", "the members; -c as connect string", &[("c", false), W, S], 0),
    command("connect", "host:port", "goes to another ensemble", &[], 0),
    command(
        "create",
        "[-s] [-e] [-c] [-t ttl] path [data] [acl]",
        "makes a node: sequential, ephemeral, container, or with a time to live in ms",
        &[S, ("e", false), ("c", false), ("t", true)],
        1,
    ),
    command("delete", "[-v version] path", "deletes a node without children", &[V], 1),
    command("deleteall", "path [-b batch size]", "deletes a node and everything below it", &[("b", true)], 1),
    command(
        "delquota",
        "[-n|-b|-N|-B] path",
        "takes limits back",
        &[("n", false), ("b", false), ("N", false), ("B", false)],
        1,
    ),
    command(
        "get",
        "[-s] [-w] [-b] [-x] path",
        "shows a node's data; -b in base64, -x in hexadecimal",
        &[S, W, ("b", false), ("x", false)],
        1,
    ),
    command("getAcl", "[-s] path", "who may do what", &[S], 1),
    command("getAllChildrenNumber", "path", "how many nodes are below one", &[], 1),
    command("getEphemerals", "[path]", "the session's ephemeral nodes", &[], 0),
    command("history", "", "what was typed last", &[], 0),
    command("listquota", "path", "limits, and what is used", &[], 1),
    command("ls", "[-s] [-w] [-R] path", "the children; -R everything below", &[S, W, ("R", false)], 1),
    command("printwatches", "on|off", "whether events are shown", &[], 0),
    command("quit", "", "ends", &[], 0),
    command(
        "reconfig",
        "[-s] [-v version] [-file path | -members list | -add list -remove ids]",
        "changes the members",
        &[S, V, ("file", true), ("members", true), ("add", true), ("remove", true)],
        0,
    ),
    command("redo", "number", "does again what history shows", &[], 1),
    command(
        "removewatches",
        "path [-c|-d|-p|-r|-a] [-l]",
        "watches no longer",
        &[("c", false), ("d", false), ("p", false), ("r", false), ("a", false), ("l", false)],
        1,
    ),
    command(
        "set",
        "path data [-s] [-v version] [-b]",
        "writes a node's data; -b from base64",
        &[S, V, ("b", false)],
        2,
    ),
    command(
        "setAcl",
        "[-s] [-v version] [-R] path acl",
        "says who may do what, as in world:anyone:cdrwa",
        &[S, V, ("R", false)],
        2,
    ),
    command(
        "setquota",
        "-n|-b|-N|-B val path",
        "limits nodes or bytes; capitals for good",
        &[("n", true), ("b", true), ("N", true), ("B", true)],
        1,
    ),
    command("stat", "[-w] path", "a node's statistics", &[W], 1),
    command("sync", "path", "waits until this server knows everything", &[], 1),
    command("version", "", "the version", &[], 0),
    command("whoami", "", "who we are", &[], 0),
    command(
        "cp",
        "[-r] [-f] from to",
        "copies; -r everything below, -f over what is there. Other ensembles: host:port/path",
        &[("r", false), ("f", false)],
        2,
    ),
    command("diff", "one other", "what differs between two subtrees", &[], 2),
    command("du", "[-d depth] [path]", "bytes and nodes", &[("d", true)], 0),
    command("export", "[-c] path [file]", "a subtree as lines of JSON; -c goes on with a file", &[("c", false)], 1),
    command(
        "find",
        "[-name pattern] [-size +N] [-e] [-empty] [path]",
        "nodes by name, size, or because they are ephemeral",
        &[("name", true), ("size", true), ("e", false), ("empty", false)],
        0,
    ),
    command(
        "grep",
        "[-i] [-l] pattern [path]",
        "nodes whose data fits a regular expression",
        &[("i", false), ("l", false)],
        1,
    ),
    command("help", "[command]", "this", &[], 0),
    command(
        "import",
        "[-f] file path",
        "what was exported; - is standard input, -f over what is there",
        &[("f", false)],
        2,
    ),
    command(
        "mv",
        "[-f] from to",
        "moves a subtree; -f merges it into an existing target",
        &[("f", false), ("r", false)],
        2,
    ),
    command(
        "rm",
        "[-r] [-n] path",
        "deletes; -r everything below, -n only says what would go",
        &[("r", false), ("n", false), V],
        1,
    ),
    command("sessions", "", "the clients of the servers that were named", &[], 0),
    command(
        "top",
        "[-d seconds] [-n rounds] [-p]",
        "who does how much; -p counts changes by path, too",
        &[("d", true), ("n", true), ("p", false)],
        0,
    ),
    command("tree", "[-d depth] [-a] [path]", "a subtree, indented; -a all of it", &[("d", true), ("a", false)], 0),
    command("watch", "[path]", "shows everything that happens below a node", &[], 0),
];

/// Does what the words say. Those that are about the command line itself are not for here.
///
/// # Errors
/// What was wrong.
pub async fn execute(cli: &mut Cli, words: &[String]) -> Result<(), CliError> {
    let Some((name, rest)) = words.split_first() else { return Ok(()) };
    let command = find(name)?;
    let given = Given::read(rest, command.options)?;
    let has_excess = WORDS_MAX.iter().any(|(name, most)| *name == command.name && given.words.len() > *most);
    if has_excess {
        return Err(format!("too many arguments. Usage: {} {}", command.name, command.usage).into());
    }
    if given.words.len() < command.least {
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
        _ => Box::pin(ask(cli, command.name, &given)).await,
    }
}

/// Those that ask the ensemble.
async fn ask(cli: &Cli, name: &str, given: &Given) -> Result<(), CliError> {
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
        // History and its like, which a single command has none of.
        other => Err(format!("{other} is for the interactive command line").into()),
    }
}

fn find(name: &str) -> Result<&'static Command, CliError> {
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
    outln!("\nhelp COMMAND shows what stands behind it.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_options_are_told_apart() {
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
