//! Reads the keys and certificates that command-line options name. Each error starts with the path of its file.

use std::error::Error;
use std::path::{Path, PathBuf};

use rustls::ClientConfig;

use crate::settings::{self, ClientAuth, SettingsError, StoreContents, TlsRules, identities};
use crate::store::{self, Store};

/// Allows TLS 1.2 and TLS 1.3.
const BOTH_VERSIONS: [bool; 2] = [true, true];
/// A server's certificate must name the host that was dialled.
const CHECK_HOST_NAME: bool = true;

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// A file cannot be read, or has no usable key.
    #[error("{}: {reason}", .path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: Box<dyn Error + Send + Sync>,
    },
    /// The file of CA certificates contains none.
    #[error("{}: has no certificate", .0.display())]
    NoCertificate(PathBuf),
    /// The contents do not yield a TLS configuration.
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

/// Reads a file of CA certificates, and a file with a private key and its certificate. The first line of
/// `password_file` is the password of both.
///
/// # Errors
/// A file cannot be read, or does not contain usable certificates or keys.
pub fn read(
    trusted: Option<&Path>,
    key: Option<&Path>,
    password_file: Option<&Path>,
) -> Result<StoreContents, FilesError> {
    let password_text = match password_file {
        Some(file) => user_file::read_text(file).map_err(|error| unusable(file, error))?,
        None => String::new(),
    };
    let password = password_text.lines().next().unwrap_or_default();

    let mut contents = StoreContents::default();
    if let Some(file) = trusted {
        contents.trusted = open(file, password)?.into_trusted();
        if contents.trusted.is_empty() {
            return Err(FilesError::NoCertificate(file.to_owned()));
        }
    }
    if let Some(file) = key {
        contents.identities = identities(open(file, password)?).map_err(|error| unusable(file, error))?;
    }
    Ok(contents)
}

/// Builds the configuration for outgoing connections, which verifies each server's host name.
///
/// # Errors
/// The same as [`read`].
pub fn client(trusted: &Path, key: Option<&Path>, password_file: Option<&Path>) -> Result<ClientConfig, FilesError> {
    let contents = read(Some(trusted), key, password_file)?;
    let rules = TlsRules {
        versions: BOTH_VERSIONS,
        ciphers: Vec::new(),
        client_auth: ClientAuth::None,
    };
    Ok(settings::client(&contents, &rules, CHECK_HOST_NAME)?)
}

fn open(file: &Path, password: &str) -> Result<Store, FilesError> {
    let bytes = user_file::read(file, store::FILE_LEN_MAX).map_err(|error| unusable(file, error))?;
    store::open(&bytes, password).map_err(|error| unusable(file, error))
}

fn unusable(file: &Path, reason: impl Error + Send + Sync + 'static) -> FilesError {
    FilesError::Unusable {
        path: file.to_owned(),
        reason: Box::new(reason),
    }
}
