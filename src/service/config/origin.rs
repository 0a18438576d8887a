//! The origin of a setting, and diagnostics about settings. Problems prevent startup, and warnings do not.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The setting was not given.
    Default,
    /// A line of a file.
    File {
        /// The file.
        path: Arc<PathBuf>,
        /// The line number, starting at 1.
        line: u32,
    },
    /// A `-D` on the command line, with the property's full name.
    Define(Box<str>),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File { path, line } => write!(f, "{}:{line}", path.display()),
            Origin::Define(name) => write!(f, "-D{name}"),
        }
    }
}

/// A problem or warning about one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigDiagnostic {
    /// Where the setting was given, or `Default` if it is missing.
    pub origin: Origin,
    /// The setting's name.
    pub key: Box<str>,
    /// The message: what was found and what is allowed, or why the setting has no effect.
    pub text: String,
}

impl ConfigDiagnostic {
    /// Creates a diagnostic about `key`.
    pub fn new(origin: &Origin, key: &str, text: impl Into<String>) -> ConfigDiagnostic {
        ConfigDiagnostic {
            origin: origin.clone(),
            key: key.into(),
            text: text.into(),
        }
    }
}

impl fmt::Display for ConfigDiagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Default => write!(f, "{}: {}", self.key, self.text),
            // The property's name already contains the key.
            Origin::Define(_) => write!(f, "{}: {}", self.origin, self.text),
            Origin::File { .. } => write!(f, "{}: {}: {}", self.origin, self.key, self.text),
        }
    }
}
