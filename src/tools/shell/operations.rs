//! What the commands of the shell do. `specs` lists them with their help texts, and this file dispatches them.
//!
//! zkCli's commands are in `simple`, `nodes`, `access`, `quota`, `watches` and `ensemble`. The additional ones are in
//! `listing`, `copying`, `moving`, `deleting`, `exporting`, `importing`, `difference`, `top` and `close_session`.

mod access;
mod close_session;
mod copying;
mod deleting;
mod difference;
mod ensemble;
mod exporting;
mod importing;
mod listing;
mod moving;
mod nodes;
mod quota;
mod simple;
mod specs;
mod top;
pub(crate) mod watches;

use output::outln;
use serde_json::json;

use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs, flag};
use crate::reading::METADATA_LEN_MAX;
use crate::session::Cli;
use crate::staged_acl::StagedAcls;
pub(crate) use simple::{Shown, SimpleCommand};
pub use specs::{COMMANDS, CommandSpec};

/// Every command accepts this option.
const HELP: OptionSpec = flag("help");
const OPTIONS_HINT: &str = "put -- before a value that starts with a dash; --help lists the options";
/// `ringkeeper cli` runs `deletions` before it starts a shell, because that command needs no session.
const DELETIONS_USAGE: &str = "deletions searches the whole log of a backup, and takes no point in time. Run it outside \
                               the shell, as in `ringkeeper cli --backup DIR deletions /config`. Without a backup, first \
                               run `ringkeeper backup --since 1h DIR`";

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

/// Like [`execute`], for a caller that may drop the future before it completes. Unless the command succeeds, the caller
/// must call `StagedAcls::abandon` on `acls`, which removes the temporary ACL entries of an unfinished copy.
pub(super) async fn dispatch(cli: &mut Cli, words: &[String], acls: &mut StagedAcls) -> Result<(), CliError> {
    let Some((name, rest)) = words.split_first() else {
        return Ok(());
    };
    let command = find(name)?;
    let args = command.checked_args(rest)?;
    if args.has("help") {
        return help(cli, Some(name));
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
        "connect" => connect(cli, args.words.first()).await,
        "printwatches" => print_watches(cli, args.words.first()),
        "version" => {
            ensemble::version(cli);
            Ok(())
        }
        // As in zkCli, this is valid as a single command.
        "quit" => Ok(()),
        "deletions" => Err(DELETIONS_USAGE.into()),
        "help" => help(cli, args.words.first()),
        _ => Box::pin(execute_remote(cli, command.name, &args, acls)).await,
    }
}

/// Returns the command in `words`, if it is valid and a script may send it before the earlier lines have their replies.
pub(super) async fn overlapping_command(cli: &Cli, words: &[String]) -> Option<SimpleCommand> {
    let (name, rest) = words.split_first()?;
    let command = find(name).ok()?;
    let args = command.checked_args(rest).ok()?;
    SimpleCommand::overlapping(cli, command.name, args).await
}

/// Returns whether `words` is a command that ends with an option whose value is still to come.
pub fn expects_value(words: &[String]) -> bool {
    let Some((name, rest)) = words.split_first() else {
        return false;
    };
    let Ok(command) = find(name) else { return false };
    // A value is expected if the words are invalid now, but valid with one more word.
    let with_value = [rest, &[String::new()]].concat();
    command.parse(rest).is_err() && command.parse(&with_value).is_ok()
}

impl CommandSpec {
    /// Parses the words after the command's name, and checks their number and length unless they ask for help.
    fn checked_args(&self, words: &[String]) -> Result<ParsedArgs, CliError> {
        let mut args = self.parse(words)?;
        // zkCli's old syntax has the version as an extra argument. `set` does not accept it, because there a final
        // number may be part of an unquoted value.
        if matches!(self.name, "delete" | "setAcl") && args.words.len() > *self.arg_count.end() {
            args.take_trailing_version();
        }
        if !args.has("help") {
            self.check_arg_count(&args)?;
            self.check_len(words, &args)?;
        }
        Ok(args)
    }

    /// Parses the words after the command's name.
    fn parse(&self, words: &[String]) -> Result<ParsedArgs, CliError> {
        // `-h` asks for help only if it is the sole argument. After a path, it is more likely to be meant as data.
        let help = ["--help".to_owned()];
        let words = if words == ["-h"] { &help } else { words };
        let options = [self.options, &[HELP]].concat();
        ParsedArgs::parse(words, &options).map_err(|error| CliError::new(error).with_hint(OPTIONS_HINT))
    }

    /// Limits the words after the command's name, apart from a znode's data. Lists and patterns need many times the
    /// memory of their text.
    fn check_len(&self, words: &[String], args: &ParsedArgs) -> Result<(), CliError> {
        let has_data = matches!(self.name, "create" | "set") && !args.has("f") && !args.has("file");
        let data_len = args.words.get(1).filter(|_| has_data).map_or(0, String::len);
        let len: usize = words.iter().map(String::len).sum();
        if len - data_len > METADATA_LEN_MAX {
            let limit_mib = METADATA_LEN_MAX >> 20;
            return Err(format!("apart from its data, the command is longer than the limit of {limit_mib} MiB").into());
        }
        Ok(())
    }

    fn check_arg_count(&self, args: &ParsedArgs) -> Result<(), CliError> {
        let CommandSpec {
            name, usage, arg_count, ..
        } = self;
        if args.words.len() > *arg_count.end() {
            return Err(
                format!("too many arguments; quote a value that contains spaces. Usage: {name} {usage}").into(),
            );
        }
        if args.words.len() < *arg_count.start() {
            return Err(format!("{name} {usage}").into());
        }
        Ok(())
    }
}

/// Runs a command that sends requests to the ensemble.
async fn execute_remote(cli: &Cli, name: &str, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    match name {
        "setAcl" if args.has("R") => access::set_acls(cli, args).await,
        "create" | "get" | "set" | "delete" | "stat" | "getAllChildrenNumber" | "sync" | "getAcl" | "setAcl" => {
            simple::run(cli, name, args).await
        }
        "ls" => nodes::ls(cli, args).await,
        "getEphemerals" => nodes::ephemerals(cli, args).await,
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
        "export" => exporting::export(cli, args).await,
        "import" => importing::import(cli, args, acls).await,
        "diff" => difference::diff(cli, args).await,
        "top" => top::top(cli, args).await,
        "close-session" => close_session::close_session(cli, args).await,
        "sessions" => top::sessions(cli).await,
        // `history` and `redo` have no meaning as a single command.
        other => Err(format!("{other} is only available in the shell").into()),
    }
}

/// Returns the command with this name. `exit` is another name for `quit`.
fn find(name: &str) -> Result<&'static CommandSpec, CliError> {
    let name = if name == "exit" { "quit" } else { name };
    COMMANDS
        .iter()
        .find(|command| command.name == name)
        .ok_or_else(|| CliError::unknown(name))
}

/// Runs `connect`. Without a connect string, it opens a new session with the current ensemble.
async fn connect(cli: &mut Cli, connect_string: Option<&String>) -> Result<(), CliError> {
    let target = match connect_string {
        Some(text) => text.parse().map_err(CliError::new)?,
        None => cli.target.clone(),
    };
    cli.connect(target).await;
    Ok(())
}

/// Runs `printwatches`, which changes the setting, or prints it if there is no argument.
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

/// Runs `help`, which describes the command `name`, or else lists all commands.
fn help(cli: &Cli, name: Option<&String>) -> Result<(), CliError> {
    let json = |command: &CommandSpec| json!({ "name": command.name, "usage": command.usage, "about": command.about });
    if let Some(name) = name {
        let command = find(name)?;
        cli.print_text(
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
