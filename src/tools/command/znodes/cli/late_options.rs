//! Accepts the options of `ringkeeper cli` after its command, as in `ringkeeper cli ls / --json`.
//!
//! clap cannot do this itself, because it passes on all words after the command's name unparsed. The options are
//! therefore moved before clap sees them. A word after `--`, or the value of one of the command's options, never moves.

use std::ffi::OsString;

use clap::{Arg, Command};
use shell::operations::{COMMANDS, expects_value};

/// Returns the program's arguments, with the options of `cli` moved directly after the word `cli`. Arguments of other
/// subcommands are returned unchanged.
pub(crate) fn move_forward(definition: &Command, mut arguments: Vec<OsString>) -> Vec<OsString> {
    let Some(cli) = definition.find_subcommand("cli") else {
        return arguments;
    };
    let options: Vec<&Arg> = cli.get_arguments().chain(definition.get_arguments()).collect();

    let subcommand_index = subcommand_index(&options, &arguments);
    if arguments.get(subcommand_index).is_none_or(|word| word != "cli") {
        return arguments;
    }

    let mut words = arguments.split_off(subcommand_index + 1).into_iter();
    let mut kept: Vec<OsString> = Vec::new();
    while let Some(word) = words.next() {
        match movable_len(&options, &kept, &word) {
            Some(len) => {
                let value_count = len - 1;
                arguments.push(word);
                if words.len() < value_count {
                    // The option's value is missing. Drop the command, or clap would take its name as the value.
                    return arguments;
                }
                arguments.extend(words.by_ref().take(value_count));
            }
            None if word == "--" => {
                kept.push(word);
                kept.extend(words.by_ref());
            }
            None => kept.push(word),
        }
    }
    [arguments, kept].concat()
}

/// Returns the position after the program's name and the options that precede the subcommand.
fn subcommand_index(options: &[&Arg], arguments: &[OsString]) -> usize {
    let mut index = 1;
    while let Some(len) = arguments.get(index).and_then(|word| option_len(options, word)) {
        index += len;
    }
    index
}

/// Returns the number of words that move forward, starting with `word`. Returns `None` if `word` stays in place after
/// the `preceding` words.
fn movable_len(options: &[&Arg], preceding: &[OsString], word: &OsString) -> Option<usize> {
    let command = command(preceding);
    if expects_value(&command) {
        return None;
    }
    // After a command's name, `--help` asks for the help of that command.
    if word == "--help" && command.is_empty() {
        return Some(1);
    }
    option_len(options, word)
}

/// Returns the number of words in the option that starts with `word`, or `None` if it is not one of `options`.
fn option_len(options: &[&Arg], word: &OsString) -> Option<usize> {
    let word = word.to_string_lossy();
    let has_value = word.contains('=');
    let name = word.split('=').next()?;
    let name = name.strip_prefix("--")?;
    let option = options.iter().find(|option| option.get_long() == Some(name))?;
    let takes_next_word = !has_value && option.get_action().takes_values();
    Some(if takes_next_word { 2 } else { 1 })
}

/// Returns the words from the command's name on. zkCli's own options, such as `-server`, may come before it.
fn command(words: &[OsString]) -> Vec<String> {
    let words = words.iter().map(|word| word.to_string_lossy().into_owned());
    words
        .skip_while(|word| COMMANDS.iter().all(|command| command.name != word))
        .collect()
}
