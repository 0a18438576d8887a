//! Why the proxy's flags or its configuration file are invalid.

use std::error::Error as _;
use std::path::PathBuf;
use std::{fmt, io};

/// Why the flags and the configuration file yield no settings.
#[derive(Debug, thiserror::Error)]
pub enum OptionsError {
    /// The configuration file cannot be read.
    #[error("cannot read {}: {cause}", .file.display())]
    Unreadable {
        /// The configuration file.
        file: PathBuf,
        /// The error of the read.
        cause: io::Error,
    },
    /// The configuration file has a mistake.
    #[error("{}: {problem}", .file.display())]
    File {
        /// The configuration file.
        file: PathBuf,
        /// Its first mistake.
        problem: FileError,
    },
    /// The flags are invalid.
    #[error(transparent)]
    Flags(#[from] FlagError),
}

/// A mistake in the configuration file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is not valid TOML.
    #[error("line {line}: {message}")]
    Syntax {
        /// The number of the line, from 1.
        line: usize,
        /// The parser's description of the mistake.
        message: String,
    },
    /// No setting has this name.
    #[error("unknown setting {0:?}; `ringkeeper proxy --help` lists the settings")]
    Unknown(String),
    /// A name differs from a setting's only in case or in underscores.
    #[error("unknown setting {name:?}; write {meant:?}")]
    Misspelled {
        /// The name in the file.
        name: String,
        /// The name of the setting.
        meant: String,
    },
    /// A setting has an invalid value.
    #[error("{name}: {problem}")]
    Value {
        /// The name of the setting.
        name: String,
        /// What is wrong with its value.
        problem: EntryError,
    },
}

/// Why the value of one entry of the file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// A switch has a value of another type.
    #[error("expected true or false, without quotes")]
    NotBoolean,
    /// Any other setting has a value of this TOML type.
    #[error("expected a string or a whole number, but found a value of type {0}")]
    WrongType(&'static str),
    /// The flag of the same name rejects the value.
    #[error(transparent)]
    Rejected(#[from] FlagError),
}

/// An error of the command line parser. It is displayed in one line, and without the usage.
#[derive(Debug, thiserror::Error)]
pub struct FlagError(pub(super) clap::Error);

impl FileError {
    /// Locates a TOML error in `text`.
    pub(super) fn syntax(text: &str, error: &toml::de::Error) -> FileError {
        let offset = error.span().map_or(0, |span| span.start);
        let newlines = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        FileError::Syntax {
            line: newlines + 1,
            message: error.message().to_owned(),
        }
    }
}

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(cause) = self.0.source() {
            return write!(f, "{cause}");
        }

        // The first paragraph has the problem, and the others describe the command line.
        let text = self.0.to_string();
        let lines = text.trim_start_matches("error: ").lines();
        let problem: Vec<&str> = lines.take_while(|line| !line.is_empty()).map(str::trim).collect();
        f.write_str(&problem.join(" "))
    }
}
