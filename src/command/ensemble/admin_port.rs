//! Sends commands to a server's admin port, for `drain` and `rebalance`.

use std::process::ExitCode;
use std::time::Duration;

use backup::admin_client::{AdminClient, read_body};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Response, StatusCode};
use output::errln;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::command::exit::Exit;
use crate::command::options::credentials::Credentials;

/// The timeout for a response. A command surveys the other members first, which takes at most a few seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a command failed. Each text begins with the server's address.
pub enum AdminError {
    /// The server is unreachable or overloaded, or does not have the command.
    Unavailable(String),
    /// The server has rejected the caller or the request.
    Rejected(String),
}

impl From<AdminError> for String {
    fn from(error: AdminError) -> String {
        match error {
            AdminError::Unavailable(text) | AdminError::Rejected(text) => text,
        }
    }
}

/// A connection to the admin port of one server.
pub struct AdminPort(AdminClient);

impl AdminPort {
    /// Creates a client that is not yet connected. Without credentials, the server identifies it by its IP address.
    pub fn new(client: AdminClient, credentials: &Credentials) -> Result<AdminPort, String> {
        let proof = credentials
            .0
            .as_ref()
            .map_or("ip".to_owned(), |(scheme, proof)| format!("{scheme} {proof}"));
        let header = HeaderValue::from_bytes(proof.trim_end().as_bytes());
        let header = header.map_err(|_| "the credentials contain a control character")?;
        Ok(AdminPort(client.with_authorization(header)))
    }

    pub async fn get<R: DeserializeOwned>(&mut self, command: &str) -> Result<R, AdminError> {
        self.forget_closed_connection();
        let response = self.0.get(&format!("/commands/{command}"), RESPONSE_TIMEOUT).await;
        self.read(command, response).await
    }

    pub async fn post<R: DeserializeOwned>(&mut self, command: &str, body: impl Serialize) -> Result<R, AdminError> {
        self.forget_closed_connection();
        let body = serde_json::to_vec(&body).expect("requests consist of numbers and flags");
        let response = self
            .0
            .post(&format!("/commands/{command}"), body.into(), RESPONSE_TIMEOUT)
            .await;
        self.read(command, response).await
    }

    /// The server closes connections that are idle for `admin.idleTimeout`.
    fn forget_closed_connection(&mut self) {
        if !self.0.is_connected() {
            self.0.disconnect();
        }
    }

    async fn read<R: DeserializeOwned>(
        &self,
        command: &str,
        response: Result<Response<Incoming>, String>,
    ) -> Result<R, AdminError> {
        let address = self.0.address();
        let unreachable = |cause: String| {
            let cause = cause.strip_prefix(&format!("{address}: ")).unwrap_or(&cause);
            AdminError::Unavailable(format!("{address}: {cause}"))
        };
        let response = response.map_err(unreachable)?;
        let status = response.status();
        let body = read_body(response).await.map_err(unreachable)?;
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (status, fields["error"].as_str()) {
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, Some(reason)) => Err(AdminError::Rejected(format!(
                "{address}: {reason}. The command needs all permissions on the znode /: check the credentials in --auth-file"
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

/// Runs a command to its end, prints its error if it has one, and returns the exit code.
pub fn run(command: impl Future<Output = Result<(), String>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(command))
    {
        Ok(()) => Exit::Success.into(),
        Err(error) => {
            errln!("error: {error}");
            Exit::Unexpected.into()
        }
    }
}
