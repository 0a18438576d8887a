//! The name, help text and accepted arguments of every command of the shell.

use std::ops::RangeInclusive;

use crate::options::{OptionSpec, flag, with_value};

/// A command's name, help text and accepted arguments.
pub struct CommandSpec {
    /// The command's name.
    pub name: &'static str,
    /// The synopsis of its options and arguments.
    pub usage: &'static str,
    /// A one-line description.
    pub about: &'static str,
    pub(super) options: &'static [OptionSpec],
    /// The number of positional arguments. zkCli ignores extra ones, so that `set /a two words` stores one word.
    pub(super) arg_count: RangeInclusive<usize>,
}

/// All commands: first zkCli's, then Ringkeeper's own, each sorted by name.
pub const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "addWatch",
        usage: "[-m PERSISTENT|PERSISTENT_RECURSIVE] path",
        about: "set a persistent watch, which stays until removewatches; recursive by default",
        options: &[with_value("m")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "addauth",
        usage: "scheme auth",
        about: "add credentials to the session, as in addauth digest user:password",
        options: &[],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "close",
        usage: "",
        about: "close the session",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "config",
        usage: "[-c] [-w] [-s]",
        about: "show the ensemble's members; -c as a connect string, -w sets a watch, -s adds the stat",
        options: &[flag("c"), flag("w"), flag("s")],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "connect",
        usage: "host:port",
        about: "connect to another ensemble",
        options: &[],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "create",
        usage: "[-s] [-e] [-c] [-t ttl] [-p] path [data | -f file] [acl]",
        about: "create a znode; -s sequential, -e ephemeral, -c container, -t with a TTL (5s, or ms), -p with parents",
        options: &[
            flag("s"),
            flag("e"),
            flag("c"),
            with_value("t"),
            flag("p"),
            with_value("f"),
            with_value("file"),
        ],
        arg_count: 1..=3,
    },
    CommandSpec {
        name: "delete",
        usage: "[-v version] path",
        about: "delete a znode that has no children; -v only if it has this version",
        options: &[with_value("v")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "deleteall",
        usage: "path [-b batch size]",
        about: "delete a znode and all its descendants",
        options: &[with_value("b")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "delquota",
        usage: "[-n|-b|-N|-B] path",
        about: "remove a quota, or only the given limits",
        options: &[flag("n"), flag("b"), flag("N"), flag("B")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "get",
        usage: "[-s] [-w] [-b] [-x] [-n] path",
        about: "print a znode's data; -s adds the stat, -w sets a watch, -b as base64, -x as hex, -n adds no newline",
        options: &[flag("s"), flag("w"), flag("b"), flag("x"), flag("n")],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "getAcl",
        usage: "[-s] path",
        about: "print a znode's ACL; -s adds the stat",
        options: &[flag("s")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "getAllChildrenNumber",
        usage: "path",
        about: "count a znode's descendants",
        options: &[],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "getEphemerals",
        usage: "[path]",
        about: "list the ephemeral znodes of this session",
        options: &[],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "history",
        usage: "",
        about: "list the most recent commands",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "listquota",
        usage: "path",
        about: "show a quota's limits and current usage",
        options: &[],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "ls",
        usage: "[-s] [-w] [-R] path",
        about: "list a znode's children; -s adds the stat, -w sets a watch, -R lists all descendants",
        options: &[flag("s"), flag("w"), flag("R")],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "printwatches",
        usage: "on|off",
        about: "turn the printing of watch events on or off",
        options: &[],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "quit",
        usage: "",
        about: "exit the shell",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "reconfig",
        usage: "[-s] [-v version] [-file path | -members list | -add list -remove ids]",
        about: "change the ensemble's members; -v only if the configuration has this version",
        options: &[
            flag("s"),
            with_value("v"),
            with_value("file"),
            with_value("members"),
            with_value("add"),
            with_value("remove"),
        ],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "redo",
        usage: "number",
        about: "repeat the command with this number in the history",
        options: &[],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "removewatches",
        usage: "path [-c|-d|-p|-r|-a] [-l]",
        about: "remove watches; -c child, -d data, -p persistent, -r recursive, -a all (the default)",
        options: &[flag("c"), flag("d"), flag("p"), flag("r"), flag("a"), flag("l")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "set",
        usage: "path (data | -f file) [-s] [-v version] [-b]",
        about: "set a znode's data; -v only if it has this version, -b from base64, -s prints the stat",
        options: &[
            flag("s"),
            with_value("v"),
            flag("b"),
            with_value("f"),
            with_value("file"),
        ],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "setAcl",
        usage: "[-s] [-v version] [-R] path acl",
        about: "set a znode's ACL, as in world:anyone:cdrwa; -R also for all descendants",
        options: &[flag("s"), with_value("v"), flag("R")],
        arg_count: 2..=2,
    },
    CommandSpec {
        name: "setquota",
        usage: "-n|-b|-N|-B val path",
        about: "set a quota on the number of znodes (-n) or bytes (-b); -N and -B set hard limits",
        options: &[with_value("n"), with_value("b"), with_value("N"), with_value("B")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "stat",
        usage: "[-w] path",
        about: "print a znode's metadata; -w sets a watch",
        options: &[flag("w")],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "sync",
        usage: "path",
        about: "wait until the server has caught up with the leader",
        options: &[],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "version",
        usage: "",
        about: "print the client version",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "whoami",
        usage: "",
        about: "list the identities that this session is authenticated as",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "close-session",
        usage: "[--dry-run] id",
        about: "end a client's session on any member; --dry-run only shows the client and its ephemeral znodes",
        options: &[flag("dry-run")],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "cp",
        usage: "[-r] [-f] source target",
        about: "copy a znode; -r with descendants, -f overwrites. Use host:port/path for another ensemble",
        options: &[flag("r"), flag("f")],
        arg_count: 2..=2,
    },
    CommandSpec {
        name: "deletions",
        usage: "path",
        about: "with --backup, list when znodes at or below a path were deleted, by which session, and the state before",
        options: &[],
        arg_count: 1..=1,
    },
    CommandSpec {
        name: "diff",
        usage: "path1 path2",
        about: "compare two subtrees: - only in the first, + only in the second, ~ different",
        options: &[],
        arg_count: 2..=2,
    },
    CommandSpec {
        name: "du",
        usage: "[-d depth] [path]",
        about: "show the bytes and znodes in each subtree, down to depth -d (default 1)",
        options: &[with_value("d")],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "export",
        usage: "[-c] path [file]",
        about: "write a subtree as JSON lines (- for standard output); -c resumes an export to a file",
        options: &[flag("c")],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "find",
        usage: "[-name pattern] [-size +N] [-e] [-empty] [path]",
        about: "find znodes by name pattern or data size; -e only ephemeral ones, -empty only empty ones",
        options: &[with_value("name"), with_value("size"), flag("e"), flag("empty")],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "grep",
        usage: "[-i] [-l] pattern [path]",
        about: "search znode data for a regular expression; -i ignores case, -l prints only paths",
        options: &[flag("i"), flag("l")],
        arg_count: 1..=2,
    },
    CommandSpec {
        name: "help",
        usage: "[command]",
        about: "list the commands, or show the usage of one",
        options: &[],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "import",
        usage: "[-f] file path",
        about: "create znodes from an exported file (- for standard input); -f overwrites",
        options: &[flag("f")],
        arg_count: 2..=2,
    },
    CommandSpec {
        name: "mv",
        usage: "[-f] source target",
        about: "move a subtree; -f merges it into an existing target",
        options: &[flag("f"), flag("r")],
        arg_count: 2..=2,
    },
    CommandSpec {
        name: "rm",
        usage: "[-r] [-f] [-n] [-v version] path...",
        about: "delete znodes; -r with descendants, -f ignores missing ones, -n only lists what would be deleted",
        options: &[flag("r"), flag("f"), flag("n"), with_value("v")],
        arg_count: 1..=usize::MAX,
    },
    CommandSpec {
        name: "sessions",
        usage: "",
        about: "list the client sessions on the servers in the connect string",
        options: &[],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "top",
        usage: "[-d interval] [-n rounds] [-p]",
        about: "show the load and the busiest clients of all members; -p also counts changes by path",
        options: &[with_value("d"), with_value("n"), flag("p")],
        arg_count: 0..=0,
    },
    CommandSpec {
        name: "tree",
        usage: "[-d depth] [-a] [path]",
        about: "print a subtree, indented; -a shows more than 100 children per znode in the shell",
        options: &[with_value("d"), flag("a")],
        arg_count: 0..=1,
    },
    CommandSpec {
        name: "watch",
        usage: "[path]",
        about: "print every change in a subtree until interrupted",
        options: &[],
        arg_count: 0..=1,
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_and_usage_lists_every_option() {
        for (index, command) in COMMANDS.iter().enumerate() {
            let is_unique = COMMANDS[..index].iter().all(|earlier| earlier.name != command.name);
            assert!(is_unique, "{}", command.name);
            for (option, _) in command.options {
                let is_alias = matches!((command.name, *option), ("mv", "r") | ("create" | "set", "file"));
                let is_listed = command.usage.contains(&format!("-{option}")) || is_alias;
                assert!(is_listed, "{} -{option}", command.name);
            }
        }
    }
}
