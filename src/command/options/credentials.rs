//! Reads a client command's credentials from an option, a file or the environment.
//!
//! Invariant: credentials never appear in help text, in error messages, or in the environment of a child process.

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, FromArgMatches};

const VARIABLE: &str = "RINGKEEPER_AUTH";
const FILE_VARIABLE: &str = "RINGKEEPER_AUTH_FILE";
const SECRET_VARIABLES: [&str; 2] = [VARIABLE, "RINGKEEPER_BACKUP_AUTH"];
/// Maximum size of a credentials file, far more than any password or token needs.
const FILE_LEN_MAX: u64 = 64 << 10;

/// The scheme and the credentials, from the first source that provides them.
#[derive(Clone, Debug)]
pub struct Credentials(pub Option<(String, String)>);

#[derive(Args)]
struct AuthOptions {
    /// Credentials, as in digest:user:password or sasl:user:password. Pass kerberos: (with the colon) to use the ticket
    /// from kinit. Other users can see this option in the process list, so prefer --auth-file. [environment:
    /// RINGKEEPER_AUTH]
    #[arg(long, global = true, value_name = "SCHEME:CREDENTIALS", value_parser = AuthParser)]
    auth: Option<(String, String)>,
    /// File that contains SCHEME:CREDENTIALS as its only line. [environment: RINGKEEPER_AUTH_FILE]
    #[arg(long, global = true, value_name = "FILE", value_parser = AuthFileParser, conflicts_with = "auth")]
    auth_file: Option<(String, String)>,
}

impl Args for Credentials {
    fn augment_args(command: clap::Command) -> clap::Command {
        AuthOptions::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        AuthOptions::augment_args_for_update(command)
    }
}

impl FromArgMatches for Credentials {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Credentials, clap::Error> {
        let AuthOptions { auth, auth_file } = AuthOptions::from_arg_matches(matches)?;
        // The environment is read here because clap would read it once per subcommand level, and would let a variable
        // conflict with the other option.
        let found = auth.or(auth_file).map(Ok).or_else(from_environment);
        found
            .transpose()
            .map(Credentials)
            .map_err(|text| clap::Error::raw(ErrorKind::ValueValidation, text))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Credentials::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Reads credentials from the environment. An empty variable is treated as unset.
fn from_environment() -> Option<Result<(String, String), String>> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    if let Some(value) = variable(VARIABLE) {
        return Some(parse(&value).map_err(|error| format!("{VARIABLE}: {error}")));
    }
    let path = variable(FILE_VARIABLE)?.to_string_lossy().into_owned();
    Some(read_auth_file(&path).map_err(|error| format!("{FILE_VARIABLE}: {error}")))
}

fn parse(value: &OsStr) -> Result<(String, String), &'static str> {
    split_credentials(value.to_str().ok_or("expected UTF-8 text")?)
}

/// Parses the value of `--auth`. Unlike clap's own parsers, it does not repeat a rejected value in the error.
#[derive(Clone)]
pub struct AuthParser;

impl TypedValueParser for AuthParser {
    type Value = (String, String);

    fn parse_ref(&self, command: &clap::Command, _: Option<&Arg>, value: &OsStr) -> Result<Self::Value, clap::Error> {
        let invalid = |error| format!("invalid value for '--auth': {error}");
        parse(value).map_err(|error| command.clone().error(ErrorKind::ValueValidation, invalid(error)))
    }
}

/// Reads the file that `--auth-file` names.
#[derive(Clone)]
pub struct AuthFileParser;

impl TypedValueParser for AuthFileParser {
    type Value = (String, String);

    fn parse_ref(&self, command: &clap::Command, _: Option<&Arg>, path: &OsStr) -> Result<Self::Value, clap::Error> {
        let invalid = |error| {
            command
                .clone()
                .error(ErrorKind::ValueValidation, format!("--auth-file: {error}"))
        };
        read_auth_file(&path.to_string_lossy()).map_err(invalid)
    }
}

pub(crate) fn read_auth_file(path: &str) -> Result<(String, String), String> {
    match user_file::read(Path::new(path), FILE_LEN_MAX) {
        // Do not print the path: the user may have passed the credentials themselves.
        Err(error) if path.contains(':') => {
            Err(format!("{error}; expected the path of a file, not SCHEME:CREDENTIALS"))
        }
        Err(error) => Err(format!("cannot read {path}: {error}")),
        Ok(bytes) => parse_file(&bytes).map_err(|error| format!("{path}: {error}")),
    }
}

/// Parses a credentials file strictly. A server accepts any digest password, so a stray character would silently select
/// another identity.
fn parse_file(bytes: &[u8]) -> Result<(String, String), String> {
    let text = user_file::text(bytes).map_err(|error| error.to_string())?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    let (Some(line), None) = (lines.next(), lines.next()) else {
        return Err("expected exactly one line, as in digest:user:password".to_owned());
    };
    if line.contains('\0') {
        return Err("the line contains a NUL byte; remove it".to_owned());
    }
    if line != line.trim() {
        return Err("the line starts or ends with white space; remove it".to_owned());
    }
    Ok(split_credentials(line)?)
}

/// Removes the variables that hold credentials from the environment of a child process.
pub fn without_credentials(command: &mut Command) -> &mut Command {
    SECRET_VARIABLES.into_iter().fold(command, Command::env_remove)
}

pub(crate) fn split_credentials(text: &str) -> Result<(String, String), &'static str> {
    let (scheme, proof) = text
        .split_once(':')
        .ok_or("expected SCHEME:CREDENTIALS, as in digest:user:password")?;
    Ok((scheme.to_owned(), proof.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_line_with_any_line_ending() {
        for text in [
            "digest:a:b c",
            "digest:a:b c\n",
            "\u{feff}digest:a:b c\r\n\r\n",
            "\ndigest:a:b c\r",
        ] {
            assert_eq!(
                parse_file(text.as_bytes()),
                Ok(("digest".to_owned(), "a:b c".to_owned())),
                "{text:?}"
            );
        }
        for bytes in [
            &b""[..],
            b"secret",
            b"digest:a:b \n",
            b"digest:a:b\ndigest:c:d",
            b"d\0:\0",
            b"digest:a:\xff",
        ] {
            assert!(parse_file(bytes).is_err(), "{bytes:?}");
        }
        assert!(read_auth_file("/dev/zero").unwrap_err().contains("longer than"));
    }
}
