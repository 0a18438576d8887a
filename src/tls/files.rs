//! Reads the keys and certificates that command-line options name. Each error starts with the path of its file.

use std::fmt::Display;
use std::path::Path;

use rustls::ClientConfig;

use crate::settings::{self, ClientAuth, StoreContents, TlsRules, identities};
use crate::store::{self, Store};

/// Reads a file of CA certificates, and a file with a private key and its certificate. The first line of
/// `password_file` is the password of both.
///
/// # Errors
/// A file cannot be read, or does not contain usable certificates or keys.
pub fn read(trusted: Option<&Path>, key: Option<&Path>, password_file: Option<&Path>) -> Result<StoreContents, String> {
    let password = match password_file {
        Some(file) => user_file::read_text(file).map_err(|error| about(file, error))?,
        None => String::new(),
    };
    let open = |file: &Path| -> Result<Store, String> {
        let bytes = user_file::read(file, store::FILE_LEN_MAX).map_err(|error| about(file, error))?;
        store::open(&bytes, password.lines().next().unwrap_or_default()).map_err(|error| about(file, error))
    };
    let mut contents = StoreContents::default();
    if let Some(file) = trusted {
        contents.trusted = open(file)?.into_trusted();
        if contents.trusted.is_empty() {
            return Err(about(file, "has no certificate"));
        }
    }
    if let Some(file) = key {
        contents.identities = identities(open(file)?).map_err(|error| about(file, error))?;
    }
    Ok(contents)
}

/// Builds the configuration for outgoing connections, which verifies each server's host name.
///
/// # Errors
/// The same as [`read`].
pub fn client(trusted: &Path, key: Option<&Path>, password_file: Option<&Path>) -> Result<ClientConfig, String> {
    let rules = TlsRules {
        versions: [true, true],
        ciphers: Vec::new(),
        client_auth: ClientAuth::None,
    };
    settings::client(&read(Some(trusted), key, password_file)?, &rules, true).map_err(|error| error.to_string())
}

fn about(file: &Path, problem: impl Display) -> String {
    format!("{}: {problem}", file.display())
}
