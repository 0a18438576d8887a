//! Parses a command's options as zkCli does: `-s`, combined flags as in `-sw`, and values as in `-v 3` or `-v3`.

use std::slice::Iter;
use std::str::FromStr;
use std::time::Duration;

use proto::record::ANY_VERSION;
use time_format::duration::{DurationError, to_millis};

use crate::failure::CliError;

/// An option's name, and whether it takes a value.
pub(crate) type OptionSpec = (&'static str, bool);

/// The most options of one command. Each letter of a word such as `-sss` is one.
const OPTIONS_MAX: usize = 1_000;

/// Describes an option without a value.
pub(crate) const fn flag(name: &'static str) -> OptionSpec {
    (name, false)
}

/// Describes an option that takes a value.
pub(crate) const fn with_value(name: &'static str) -> OptionSpec {
    (name, true)
}

/// Why a command's options are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// This word is not an option of the command.
    #[error("Unrecognized option: {0}")]
    Unrecognized(String),
    /// There are more options than any command needs.
    #[error("more than the limit of {OPTIONS_MAX} options")]
    TooMany,
    /// The line ends before the value of this option.
    #[error("Missing argument for option: {0}")]
    MissingValue(&'static str),
    /// The value of an option cannot be parsed as a number.
    #[error("-{option}: expected a number, found {value:?}")]
    Number {
        /// The option's name.
        option: String,
        /// The value as the user typed it.
        value: String,
    },
    /// The value of an option cannot be parsed as a duration.
    #[error("-{option}: {reason}; found {value:?}")]
    Duration {
        /// The option's name.
        option: String,
        /// The value as the user typed it.
        value: String,
        /// The message of the duration parser.
        reason: DurationError,
    },
}

impl From<OptionError> for CliError {
    fn from(error: OptionError) -> CliError {
        CliError::new(error)
    }
}

/// The parsed options and arguments of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ParsedArgs {
    options: Vec<(&'static str, String)>,
    /// The positional arguments.
    pub words: Vec<String>,
}

impl ParsedArgs {
    /// Parses the words after a command's name. `known` lists the options that the command accepts.
    ///
    /// # Errors
    /// An option is unknown, its value is missing, or there are too many.
    pub(crate) fn parse(words: &[String], known: &[OptionSpec]) -> Result<ParsedArgs, OptionError> {
        let mut args = ParsedArgs::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                args.words.extend(words.cloned());
                break;
            }
            if word.starts_with('-') && word != "-" {
                args.add_options(word, &mut words, known)?;
            } else {
                args.words.push(word.clone());
            }
        }
        Ok(args)
    }

    /// Adds the options in `word`, which starts with a dash. The last one may take its value from `following`.
    fn add_options(
        &mut self,
        word: &str,
        following: &mut Iter<'_, String>,
        known: &[OptionSpec],
    ) -> Result<(), OptionError> {
        let unrecognized = || OptionError::Unrecognized(word.to_owned());
        let mut rest = word.strip_prefix("--").unwrap_or(&word[1..]);
        while !rest.is_empty() {
            if self.options.len() == OPTIONS_MAX {
                return Err(OptionError::TooMany);
            }
            let (option, takes_value) = first_option(rest, known).ok_or_else(unrecognized)?;
            rest = &rest[option.len()..];
            if !takes_value {
                self.options.push((option, String::new()));
                continue;
            }

            let value = if rest.is_empty() {
                following.next().ok_or(OptionError::MissingValue(option))?
            } else if option == "f" {
                // `-f` takes no attached value, or the data `-fast` would be read as the file `ast`.
                return Err(unrecognized());
            } else {
                rest.strip_prefix('=').unwrap_or(rest)
            };
            self.options.push((option, value.to_owned()));
            break;
        }
        Ok(())
    }

    /// Returns whether an option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Returns an option's value. If the option was repeated, the last value is used.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.options
            .iter()
            .rev()
            .find(|(option, _)| *option == name)
            .map(|(_, value)| value.as_str())
    }

    /// Treats a final number as the value of `-v`, as in zkCli's old form `delete /a 3`.
    pub(super) fn take_trailing_version(&mut self) {
        if !self.has("v")
            && let Some(version) = self.words.pop_if(|word| word.parse::<i32>().is_ok())
        {
            self.options.push(("v", version));
        }
    }

    /// Returns all values of a repeated option, separated by commas.
    pub(super) fn joined(&self, name: &str) -> Option<String> {
        let occurrences = self.options.iter().filter(|(option, _)| *option == name);
        let values: Vec<&str> = occurrences.map(|(_, value)| value.as_str()).collect();
        if values.is_empty() {
            None
        } else {
            Some(values.join(","))
        }
    }

    /// Returns the version that `-v` requires, or [`ANY_VERSION`] without that option.
    pub(super) fn version(&self) -> Result<i32, OptionError> {
        Ok(self.number("v")?.unwrap_or(ANY_VERSION))
    }

    /// Returns the positional argument at `index`, or the root if that optional path was omitted.
    pub(super) fn path_or_root(&self, index: usize) -> &str {
        self.words.get(index).map_or("/", String::as_str)
    }

    /// Returns an option's value as a duration in ms. `parse` determines the unit of a plain number.
    pub(super) fn duration_ms(
        &self,
        name: &str,
        parse: fn(&str) -> Result<Duration, DurationError>,
    ) -> Result<Option<i64>, OptionError> {
        let Some(value) = self.value(name) else {
            return Ok(None);
        };
        match parse(value) {
            Ok(duration) => Ok(Some(to_millis(duration))),
            Err(reason) => Err(OptionError::Duration {
                option: name.to_owned(),
                value: value.to_owned(),
                reason,
            }),
        }
    }

    /// Returns an option's value as a number.
    ///
    /// # Errors
    /// The value is not a valid number.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, OptionError> {
        let Some(value) = self.value(name) else {
            return Ok(None);
        };
        match value.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(OptionError::Number {
                option: name.to_owned(),
                value: value.to_owned(),
            }),
        }
    }
}

/// Returns the option that `text` names, or else the one-letter option that it starts with.
fn first_option(text: &str, known: &[OptionSpec]) -> Option<OptionSpec> {
    let whole = known.iter().find(|(name, _)| *name == text);
    let letter = || known.iter().find(|(name, _)| name.len() == 1 && text.starts_with(name));
    whole.or_else(letter).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &[OptionSpec] = &[flag("s"), flag("w"), with_value("v"), with_value("file")];

    fn parse(line: &str) -> Result<ParsedArgs, OptionError> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        ParsedArgs::parse(&words, KNOWN)
    }

    #[test]
    fn options_may_appear_in_any_position() {
        let args = parse("/a -sw x -v 3").unwrap();
        assert_eq!(args.words, ["/a", "x"]);
        assert!(args.has("s"));
        assert!(args.has("w"));
        assert!(!args.has("file"));
        assert_eq!(args.number::<i32>("v"), Ok(Some(3)));
    }

    #[test]
    fn an_attached_value_does_not_consume_the_next_option() {
        assert_eq!(parse("-v7 -file f").unwrap().value("file"), Some("f"));
    }

    #[test]
    fn arguments_and_values_may_start_with_a_dash() {
        assert_eq!(parse("-- -s").unwrap().words, ["-s"]);
        assert_eq!(parse("-v -1").unwrap().number::<i32>("v"), Ok(Some(-1)));
    }

    #[test]
    fn errors_name_the_invalid_option() {
        assert_eq!(parse("-z").unwrap_err().to_string(), "Unrecognized option: -z");
        assert_eq!(parse("-v").unwrap_err().to_string(), "Missing argument for option: v");
        assert!(parse("-v x").unwrap().number::<i32>("v").is_err());
    }
}
