//! Sends commands to a server's admin port, for `drain` and `rebalance`.

use std::fmt::Display;
use std::process::ExitCode;
use std::time::Duration;

use backup::admin_client::{AdminClient, AdminResponse, NoResponse};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{exit_code, fail};
use crate::exit::Exit;
use crate::options::credentials::{Credentials, authorization};

/// The timeout for a response. Before it responds, the server may query the other members, which takes at most a few
/// seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The server's reason if the credentials are valid, but lack a permission. The text is ZooKeeper's.
const LACKS_PERMISSION: &str = "Not authorized";

const CREDENTIALS_ADVICE: &str = "Run the command on the server's host as root or as the server's user, or pass an \
                                  administrator's credentials in --auth-file";

/// Why a command failed. Each text begins with the server's address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    /// The server is unreachable or overloaded, or does not have the command.
    #[error("{0}")]
    Unavailable(String),
    /// The server has rejected the caller or the request.
    #[error("{0}")]
    Rejected(String),
    #[error("the credentials contain a control character")]
    InvalidCredentials,
}

impl From<NoResponse> for AdminError {
    fn from(error: NoResponse) -> AdminError {
        AdminError::Unavailable(error.to_string())
    }
}

/// A connection to the admin port of one server.
pub(crate) struct AdminPort {
    client: AdminClient,
}

impl AdminPort {
    /// Creates a client that is not yet connected.
    pub(crate) fn new(client: AdminClient, credentials: &Credentials) -> Result<AdminPort, AdminError> {
        let value = authorization(credentials.0.as_ref());
        let header =
            HeaderValue::from_bytes(value.trim_end().as_bytes()).map_err(|_| AdminError::InvalidCredentials)?;
        let client = client.with_authorization(header);
        Ok(AdminPort { client })
    }

    /// Runs a command that only reads, and decodes its response.
    pub(crate) async fn get<R: DeserializeOwned>(&mut self, command: &str) -> Result<R, AdminError> {
        self.forget_closed_connection();
        let path = format!("/commands/{command}");
        let response = self.client.get(&path, RESPONSE_TIMEOUT).await?;
        let response = self.client.read(response).await?;
        self.decode(command, response)
    }

    /// Runs a command with `body` as its JSON request, and decodes its response.
    pub(crate) async fn post<R: DeserializeOwned>(
        &mut self,
        command: &str,
        body: impl Serialize,
    ) -> Result<R, AdminError> {
        self.forget_closed_connection();
        let body = serde_json::to_vec(&body).expect("requests consist of numbers and flags");
        let path = format!("/commands/{command}");
        let response = self.client.post(&path, body.into(), RESPONSE_TIMEOUT).await?;
        let response = self.client.read(response).await?;
        self.decode(command, response)
    }

    /// Makes the next request reconnect if the server has closed the connection, as it does after `admin.idleTimeout`.
    fn forget_closed_connection(&mut self) {
        if !self.client.is_connected() {
            self.client.disconnect();
        }
    }

    /// Decodes a response, or classifies the error that it reports.
    fn decode<R: DeserializeOwned>(&self, command: &str, response: AdminResponse) -> Result<R, AdminError> {
        let address = self.client.address();
        let AdminResponse { status, body } = response;
        // A body that is not JSON is treated as `null`, which has no fields.
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, fields["error"].as_str()) {
            (_, Some(reason)) if is_about_credentials(status, reason) => Err(AdminError::Rejected(format!(
                "{address}: {reason}. {CREDENTIALS_ADVICE}"
            ))),
            (status, Some(reason)) if status.is_client_error() => {
                Err(AdminError::Rejected(format!("{address}: {reason}")))
            }
            (status, Some(reason)) if status.is_server_error() => {
                Err(AdminError::Unavailable(format!("{address}: {reason}")))
            }
            _ => R::deserialize(&fields).map_err(|_| {
                let causes = "it runs ZooKeeper or an older Ringkeeper, or has another admin.commandURL";
                AdminError::Unavailable(format!("{address} does not have /commands/{command}: {causes}"))
            }),
        }
    }
}

/// Returns whether other credentials may help. A setting can also forbid a request, and the reason then names it.
fn is_about_credentials(status: StatusCode, reason: &str) -> bool {
    status == StatusCode::UNAUTHORIZED || (status == StatusCode::FORBIDDEN && reason == LACKS_PERMISSION)
}

/// Runs a command to its end, prints its error if it has one, and returns the exit code.
pub(crate) fn run(command: impl Future<Output = Result<(), impl Display>>) -> ExitCode {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => exit_code(runtime.block_on(command)),
        Err(error) => fail(Exit::Unexpected, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_a_setting_forbids_is_not_blamed_on_the_credentials() {
        assert!(is_about_credentials(StatusCode::UNAUTHORIZED, "Not authenticated"));
        assert!(is_about_credentials(StatusCode::FORBIDDEN, "Not authorized"));

        let reason = "ringkeeper.admin.loopbackOnly=true allows only health checks and metrics from other hosts";
        assert!(!is_about_credentials(StatusCode::FORBIDDEN, reason));
    }
}
