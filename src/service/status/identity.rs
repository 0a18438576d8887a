//! Lets a command find a server's admin port through its client port.
//!
//! The client port responds to [`COMMAND`] with an [`Identity`], which contains the admin address. That address may
//! lead the command to a different server: by default, it is 127.0.0.1:8080 on every host. Both ports therefore report
//! the same random instance id, with which the command checks that it has reached the right server.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

use config::Config;
use serde::{Deserialize, Serialize};

/// The four-letter command `srvr` with an argument. It is also the beginning of a valid HTTP request.
pub const COMMAND: &str = "srvr /admin";
/// The header with the instance id, in the response to `/live`.
pub const INSTANCE_HEADER: &str = "ringkeeper-instance";

/// The instance id: a random value that distinguishes this process from all others. It is not secret.
pub static INSTANCE: LazyLock<String> = LazyLock::new(|| format!("{:016x}", RandomState::new().hash_one(0)));

/// The response to [`COMMAND`], which is sent as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Identity {
    /// The server id, or `None` for a standalone server.
    pub id: Option<u64>,
    /// The ensemble id, or `None` if the server has not learned one since its start.
    pub ensemble: Option<u64>,
    /// The instance id.
    pub instance: String,
    /// The configured admin address, or `None` if the admin port is disabled.
    pub admin: Option<SocketAddr>,
}

/// Returns the response to `request`, if that is [`COMMAND`].
pub fn respond(request: &[u8], config: &Config, ensemble_id: Option<u64>) -> Option<String> {
    if !request.starts_with(COMMAND.as_bytes()) {
        return None;
    }
    let identity = Identity {
        id: config.membership.as_ref().map(|membership| membership.my_id.to_u64()),
        ensemble: ensemble_id,
        instance: INSTANCE.clone(),
        admin: config.local.admin.address,
    };
    Some(format!("{}\n", serde_json::json!(identity)))
}
