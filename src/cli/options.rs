//! Parses a command's options as zkCli does: `-s`, combined flags as in `-sw`, and values as in `-v 3` or `-v3`.

use std::time::Duration;

use output::duration::to_millis;

/// An option's name, and whether it takes a value.
pub type OptionSpec = (&'static str, bool);

/// The parsed options and arguments of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParsedArgs {
    options: Vec<(&'static str, String)>,
    /// The positional arguments.
    pub words: Vec<String>,
}

impl ParsedArgs {
    /// Parses the words after a command's name. `known` lists the options that the command accepts.
    ///
    /// # Errors
    /// An option is unknown, or its value is missing.
    pub fn parse(words: &[String], known: &[OptionSpec]) -> Result<ParsedArgs, String> {
        let mut args = ParsedArgs::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word == "--" {
                args.words.extend(words.cloned());
                break;
            }
            let Some(mut name) = word.strip_prefix('-').filter(|name| !name.is_empty()) else {
                args.words.push(word.clone());
                continue;
            };
            name = name.strip_prefix('-').unwrap_or(name);
            while !name.is_empty() {
                let whole = known.iter().find(|(one, _)| *one == name);
                let first = || known.iter().find(|(one, _)| one.len() == 1 && name.starts_with(one));
                let (option, takes_value) = *whole
                    .or_else(first)
                    .ok_or_else(|| format!("Unrecognized option: {word}"))?;
                name = &name[option.len()..];
                let value = match (takes_value, name) {
                    (false, _) => String::new(),
                    (true, "") => words
                        .next()
                        .cloned()
                        .ok_or_else(|| format!("Missing argument for option: {option}"))?,
                    // Otherwise a value such as `-fast` would name a file.
                    (true, _) if option == "f" => return Err(format!("Unrecognized option: {word}")),
                    (true, value) => std::mem::take(&mut name).strip_prefix('=').unwrap_or(value).to_owned(),
                };
                args.options.push((option, value));
            }
        }
        Ok(args)
    }

    /// Returns whether an option was given.
    pub fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Returns an option's value. If the option was repeated, the last value is used.
    pub fn value(&self, name: &str) -> Option<&str> {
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
        let values = self
            .options
            .iter()
            .filter(|(option, _)| *option == name)
            .map(|(_, value)| value.clone());
        values.reduce(|all, next| format!("{all},{next}"))
    }

    /// Returns an option's value as a duration in ms. `parse` determines the unit of a plain number.
    pub(super) fn duration_ms(
        &self,
        name: &str,
        parse: fn(&str) -> Result<Duration, String>,
    ) -> Result<Option<i64>, String> {
        let parse = |value| {
            parse(value)
                .map(to_millis)
                .map_err(|error| format!("-{name}: {error}; found {value:?}"))
        };
        self.value(name).map(parse).transpose()
    }

    /// Returns an option's value as a number.
    ///
    /// # Errors
    /// The value is not a valid number.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let parse = |value: &str| {
            value
                .parse()
                .map_err(|_| format!("-{name}: expected a number, found {value:?}"))
        };
        self.value(name).map(parse).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &[OptionSpec] = &[("s", false), ("w", false), ("v", true), ("file", true)];

    fn read(line: &str) -> Result<ParsedArgs, String> {
        ParsedArgs::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), KNOWN)
    }

    #[test]
    fn options_may_appear_in_any_position() {
        let args = read("/a -sw x -v 3").unwrap();
        assert_eq!(args.words, ["/a", "x"]);
        assert!(args.has("s") && args.has("w") && !args.has("file"));
        assert_eq!(args.number::<i32>("v"), Ok(Some(3)));
        assert_eq!(read("-v7 -file f").unwrap().value("file"), Some("f"));
        assert_eq!(read("-- -s").unwrap().words, ["-s"]);
        assert_eq!(read("-v -1").unwrap().number::<i32>("v"), Ok(Some(-1)));
    }

    #[test]
    fn errors_name_the_invalid_option() {
        assert_eq!(read("-z"), Err("Unrecognized option: -z".to_owned()));
        assert_eq!(read("-v"), Err("Missing argument for option: v".to_owned()));
        assert!(read("-v x").unwrap().number::<i32>("v").is_err());
    }
}
