//! The TLS options that all client commands share.

use std::sync::Arc;

use clap::Args;
use client::internal::transport;
use tls::verify::explain_to_client;

use crate::options::files::FileOrStream;

#[derive(Debug, Args)]
#[command(next_help_heading = "TLS options")]
pub(crate) struct TlsArguments {
    /// Connect with TLS, and verify servers with the CA certificates in this file (PEM, PKCS12 or JKS). The port must
    /// be a TLS port: the secureClientPort, or an admin port with HTTPS.
    #[arg(long, global = true, env = "RINGKEEPER_TLS", value_name = "FILE")]
    pub tls: Option<FileOrStream>,
    /// File with the client's private key and certificate, for mutual TLS.
    #[arg(long, global = true, env = "RINGKEEPER_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<FileOrStream>,
    /// File whose first line is the password for --tls and --tls-key.
    #[arg(long, global = true, env = "RINGKEEPER_TLS_PASSWORD_FILE", value_name = "FILE")]
    pub tls_password_file: Option<FileOrStream>,
}

/// Why the TLS options cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    /// Another TLS option is set without `--tls`.
    #[error("--tls-key and --tls-password-file require --tls")]
    MissingTls,
    /// A file cannot be read, or has no usable certificates or keys. Holds the message of the `tls` crate.
    #[error("{0}")]
    Files(tls::files::FilesError),
}

impl TlsArguments {
    /// Returns whether a TLS option was given on the command line. Environment variables are ignored, because they may
    /// be set for other commands.
    pub(crate) fn is_on_command_line(&self) -> bool {
        let is_typed = |given: &Option<FileOrStream>, variable| given.is_some() && std::env::var_os(variable).is_none();
        is_typed(&self.tls, "RINGKEEPER_TLS") || is_typed(&self.tls_key, "RINGKEEPER_TLS_KEY")
    }

    /// Enables TLS for this process's client connections, if `--tls` is set.
    ///
    /// # Errors
    /// A file cannot be read, or does not contain usable certificates or keys. Or another option is set without
    /// `--tls`.
    pub(crate) fn apply(&self) -> Result<(), TlsError> {
        // clap cannot check this if `--tls` precedes the command's name and the other option follows it.
        let trusted = match (&self.tls, &self.tls_key, &self.tls_password_file) {
            (Some(trusted), ..) => trusted,
            (None, None, None) => return Ok(()),
            (None, ..) => return Err(TlsError::MissingTls),
        };
        let settings = tls::files::client(trusted, self.tls_key.as_deref(), self.tls_password_file.as_deref());
        let settings = Arc::new(settings.map_err(TlsError::Files)?);
        transport::enable(move || Arc::clone(&settings), explain_to_client);
        Ok(())
    }
}
