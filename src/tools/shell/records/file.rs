//! Reads the lines of an exported file.

use std::io::Read;

use super::{ExportedLine, RecordError};
use crate::failure::CliError;
use crate::reading::{LineError, TextLines};

/// Why the next line of a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{name}, {source}")]
    Unreadable { name: String, source: LineError },
    #[error("{name}, line {line}: {source}")]
    Invalid {
        name: String,
        line: u64,
        source: RecordError,
    },
}

impl From<ReadError> for CliError {
    fn from(error: ReadError) -> CliError {
        CliError::new(error)
    }
}

/// The lines of an exported file.
pub(crate) struct ExportedLines<'n, R> {
    /// The file's name, for errors.
    name: &'n str,
    lines: TextLines<R>,
}

impl<'n, R: Read> ExportedLines<'n, R> {
    /// Creates a reader that starts at line 1.
    pub(crate) fn new(name: &'n str, from: R) -> ExportedLines<'n, R> {
        ExportedLines {
            name,
            lines: TextLines::new(from),
        }
    }

    /// Returns the number of the line that was read last, from 1. The end of the file counts as a line.
    pub(crate) fn number(&self) -> u64 {
        self.lines.number
    }

    /// Returns the next line, or `None` at the end of the file. Blank lines are skipped.
    pub(crate) fn next(&mut self) -> Result<Option<ExportedLine>, ReadError> {
        let unreadable = |source| ReadError::Unreadable {
            name: self.name.to_owned(),
            source,
        };

        while let Some(line) = self.lines.next().map_err(unreadable)? {
            if line.trim().is_empty() {
                continue;
            }
            return match ExportedLine::from_json(line.trim()) {
                Ok(parsed) => Ok(Some(parsed)),
                Err(source) => Err(ReadError::Invalid {
                    name: self.name.to_owned(),
                    line: self.lines.number,
                    source,
                }),
            };
        }
        Ok(None)
    }
}
