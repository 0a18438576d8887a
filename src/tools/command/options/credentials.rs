//! Reads a client command's credentials from an option, a file or the environment.
//!
//! Invariant: credentials never appear in help text, in error messages, or in the environment of a child process.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::Command;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, FromArgMatches};
use user_file::EncodingError;

const VARIABLE: &str = "RINGKEEPER_AUTH";
const FILE_VARIABLE: &str = "RINGKEEPER_AUTH_FILE";
const SECRET_VARIABLES: [&str; 2] = [VARIABLE, "RINGKEEPER_BACKUP_AUTH"];
/// Maximum size of a credentials file, far more than any password or token needs.
const FILE_LEN_MAX: u64 = 64 << 10;

/// An authentication scheme, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Auth {
    /// The scheme, such as `digest`.
    pub scheme: String,
    /// The text after the scheme, such as `user:password`.
    pub secret: String,
}

/// Returns the value of the `Authorization` header for an admin port. Without credentials, the server identifies the
/// client by its IP address.
pub(crate) fn authorization(auth: Option<&Auth>) -> String {
    match auth {
        Some(Auth { scheme, secret }) => format!("{scheme} {secret}"),
        None => "ip".to_owned(),
    }
}

/// Why a value or the content of a file is not valid as credentials.
#[derive(Debug, thiserror::Error)]
pub(super) enum FormatError {
    #[error("expected SCHEME:CREDENTIALS, as in digest:user:password")]
    NoScheme,
    #[error("expected UTF-8 text")]
    NotUtf8,
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error("expected exactly one line, as in digest:user:password")]
    LineCount,
    #[error("the line starts or ends with white space; remove it")]
    WhiteSpace,
}

/// Why a credentials file cannot be used.
#[derive(Debug, thiserror::Error)]
enum FileError {
    /// The path is not printed, because the user may have passed the credentials themselves.
    #[error("{0}; expected the path of a file, not SCHEME:CREDENTIALS")]
    NotAPath(io::Error),
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("{path}: {source}")]
    Format { path: String, source: FormatError },
}

/// The scheme and the credentials, from the first source that provides them.
#[derive(Clone, Debug)]
pub(crate) struct Credentials(pub Option<Auth>);

#[derive(Args)]
struct AuthOptions {
    /// Credentials, as in digest:user:password or sasl:user:password. Pass kerberos: (with the colon) to use the ticket
    /// from kinit. Other users can see this option in the process list, so prefer --auth-file. [environment:
    /// RINGKEEPER_AUTH]
    #[arg(long, global = true, value_name = "SCHEME:CREDENTIALS", value_parser = AuthParser)]
    auth: Option<Auth>,
    /// File that contains SCHEME:CREDENTIALS as its only line, or - for standard input. [environment:
    /// RINGKEEPER_AUTH_FILE]
    #[arg(long, global = true, value_name = "FILE", value_parser = AuthFileParser, conflicts_with = "auth")]
    auth_file: Option<Auth>,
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
        match auth.or(auth_file) {
            Some(auth) => Ok(Credentials(Some(auth))),
            None => from_environment().map(Credentials),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Credentials::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Reads credentials from the environment. An empty variable is treated as unset.
fn from_environment() -> Result<Option<Auth>, clap::Error> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let invalid = |message: String| clap::Error::raw(ErrorKind::ValueValidation, message);
    if let Some(value) = variable(VARIABLE) {
        let auth = parse(&value).map_err(|error| invalid(format!("{VARIABLE}: {error}")))?;
        return Ok(Some(auth));
    }
    if let Some(path) = variable(FILE_VARIABLE) {
        let auth =
            read_auth_file(&path.to_string_lossy()).map_err(|error| invalid(format!("{FILE_VARIABLE}: {error}")))?;
        return Ok(Some(auth));
    }
    Ok(None)
}

fn parse(value: &OsStr) -> Result<Auth, FormatError> {
    split_credentials(value.to_str().ok_or(FormatError::NotUtf8)?)
}

/// Parses the value of `--auth`. Unlike clap's own parsers, it does not repeat a rejected value in the error.
#[derive(Clone)]
pub(crate) struct AuthParser;

impl TypedValueParser for AuthParser {
    type Value = Auth;

    fn parse_ref(&self, command: &clap::Command, _: Option<&Arg>, value: &OsStr) -> Result<Self::Value, clap::Error> {
        let invalid = |error| format!("invalid value for '--auth': {error}");
        parse(value).map_err(|error| command.clone().error(ErrorKind::ValueValidation, invalid(error)))
    }
}

/// Reads the file that `--auth-file` names.
#[derive(Clone)]
pub(crate) struct AuthFileParser;

impl TypedValueParser for AuthFileParser {
    type Value = Auth;

    fn parse_ref(&self, command: &clap::Command, _: Option<&Arg>, path: &OsStr) -> Result<Self::Value, clap::Error> {
        let invalid = |error| {
            command
                .clone()
                .error(ErrorKind::ValueValidation, format!("--auth-file: {error}"))
        };
        read_auth_file(&path.to_string_lossy()).map_err(invalid)
    }
}

fn read_auth_file(path: &str) -> Result<Auth, FileError> {
    let path = path.to_owned();
    match user_file::read(Path::new(&path), FILE_LEN_MAX) {
        Ok(bytes) => parse_file(&bytes).map_err(|source| FileError::Format { path, source }),
        Err(error) if path.contains(':') => Err(FileError::NotAPath(error)),
        Err(source) => Err(FileError::Read { path, source }),
    }
}

/// Parses a credentials file strictly. A server accepts any digest password, so a stray character would silently select
/// another identity.
fn parse_file(bytes: &[u8]) -> Result<Auth, FormatError> {
    let text = user_file::text(bytes)?;
    let lines: Vec<&str> = text
        .split(['\r', '\n'])
        .filter(|line| !line.trim().is_empty())
        .collect();
    let [line] = lines[..] else {
        return Err(FormatError::LineCount);
    };

    if line != line.trim() {
        return Err(FormatError::WhiteSpace);
    }
    split_credentials(line)
}

/// Removes the variables that hold credentials from the environment of a child process.
pub(crate) fn without_credentials(command: &mut Command) -> &mut Command {
    for variable in SECRET_VARIABLES {
        command.env_remove(variable);
    }
    command
}

/// Splits `SCHEME:CREDENTIALS` at its first colon.
pub(super) fn split_credentials(text: &str) -> Result<Auth, FormatError> {
    let (scheme, secret) = text.split_once(':').ok_or(FormatError::NoScheme)?;
    Ok(Auth {
        scheme: scheme.to_owned(),
        secret: secret.to_owned(),
    })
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
            let auth = parse_file(text.as_bytes()).expect(text);
            assert_eq!(auth.scheme, "digest", "{text:?}");
            assert_eq!(auth.secret, "a:b c", "{text:?}");
        }
    }

    #[test]
    fn a_file_with_anything_but_one_clean_line_is_rejected() {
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
    }

    #[test]
    fn an_endless_file_is_rejected() {
        let error = read_auth_file("/dev/zero").unwrap_err().to_string();
        assert!(error.contains("longer than"), "{error}");
    }
}
