//! Decides which arguments accept the file name [`-`](user_file::dash).
//!
//! An argument of the type [`FileOrStream`] accepts it, and every [`PathBuf`] rejects it. A new argument therefore
//! never reads or creates a file of that name by accident.

use std::any::TypeId;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use clap::builder::{MapValueParser, PathBufValueParser, TypedValueParser as _, ValueParserFactory};
use clap::{Arg, Command, ValueHint};
use user_file::dash::is_dash;

/// A file that is read or written once, or `-` for standard input or standard output.
#[derive(Clone, Debug)]
pub(crate) struct FileOrStream(PathBuf);

impl Deref for FileOrStream {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl ValueParserFactory for FileOrStream {
    type Parser = MapValueParser<PathBufValueParser, fn(PathBuf) -> FileOrStream>;

    fn value_parser() -> Self::Parser {
        PathBufValueParser::new().map(FileOrStream)
    }
}

/// Applies the rule to the arguments of `command` and of all its subcommands.
pub(crate) fn apply_dash_rule(command: Command) -> Command {
    command.mut_args(apply_to_argument).mut_subcommands(apply_dash_rule)
}

fn apply_to_argument(argument: Arg) -> Arg {
    let value_type = argument.get_value_parser().type_id();
    if value_type == TypeId::of::<PathBuf>() {
        argument.value_parser(PathBufValueParser::new().try_map(reject_dash))
    } else if value_type == TypeId::of::<FileOrStream>() {
        // clap completes file names by itself only for a `PathBuf`.
        argument.value_hint(ValueHint::AnyPath)
    } else {
        argument
    }
}

fn reject_dash(path: PathBuf) -> Result<PathBuf, &'static str> {
    if is_dash(&path) {
        return Err(
            "this needs a path, and cannot be standard input or output; for a file or directory named -, write ./-",
        );
    }
    Ok(path)
}
