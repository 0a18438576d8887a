//! Paths from earlier releases, which must keep compiling. New code uses the current names.
//!
//! Each module re-exports the crate that replaced it, and adds the old name of every item that has moved or been
//! renamed.

#![allow(
    missing_docs,
    unused_qualifications,
    reason = "the items are documented under their current names"
)]

pub mod answer;
pub mod backup;
pub mod cli;
pub mod client;
pub mod config;
pub mod load;
pub mod recipe;
pub mod sasl;
pub mod server;
pub mod tls;

use std::io;
use std::sync::Arc;

use ::client::transport;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

pub use ::client::balance;
pub use ::output::cause;
pub use ::random;
pub use ::runtime;
pub use ::time_format::dates;

/// Enables TLS for this process's client connections. `settings` is called for each connection.
pub fn speak(settings: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static) {
    transport::enable(settings, ::tls::verify::explain_to_client);
}

/// Returns the connector and the server name for a TLS connection to `host`, or `None` if TLS is not enabled.
pub fn connector(host: &str) -> io::Result<Option<(TlsConnector, ServerName<'static>)>> {
    let Some(settings) = transport::settings() else {
        return Ok(None);
    };
    let server_name = transport::server_name(host)?;
    Ok(Some((TlsConnector::from(settings), server_name)))
}
