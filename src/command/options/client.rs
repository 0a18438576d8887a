//! The options that all client commands share, and the helpers that run such a command and report its errors.

use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::connect_string::ConnectString;
use client::core::SessionConfig;
use client::error::ClientError;
use client::handle::Client;
use client::members::follow;
use client::{Code, Config, sockets, transport};
use futures_channel::mpsc;
use futures_lite::{StreamExt, future};
use output::stdout::is_pipe_closed;
use output::{duration, errln};
use proto::record::Acl;
use signal_hook::consts::SIGTERM;

use super::acl_check::warn_if_unprotected;
use super::credentials::Credentials;
use crate::command::exit::Exit;
use crate::command::signals::{SIGNALLED, signals};

/// How long the ensemble may be unreachable before a command reports it.
pub const RESPONSE_TIMEOUT_MS: i64 = 5_000;
/// The pseudo-scheme that selects authentication with a Kerberos ticket. It may be followed by the servers' principal,
/// which defaults to [`SERVICE`].
const KERBEROS: &str = "kerberos";
const SERVICE: &str = "zookeeper/_HOST";
/// What a user of the command line can do about an error. The library's messages name no options.
const HINTS: [(Code, &str); 5] = [
    (Code::NoAuth, ", which --auth or --auth-file provide"),
    (Code::InvalidAcl, "; give them with --auth"),
    (
        Code::SessionClosedRequireSaslAuth,
        "; the credentials are missing or of another scheme; check --auth",
    ),
    (Code::AuthFailed, "; check --auth"),
    (Code::QuotaExceeded, "; `ringkeeper cli listquota` shows the limits"),
];

#[derive(Clone, Debug, Args)]
#[expect(missing_docs, reason = "clap would show a doc comment as help text")]
pub struct ClientArguments {
    /// Connect string: the client addresses of one or more servers, optionally followed by a chroot that all paths are
    /// relative to.
    #[arg(
        long,
        global = true,
        env = "RINGKEEPER_CONNECT",
        value_name = "HOST:PORT[,HOST:PORT…][/CHROOT]",
        default_value = "127.0.0.1:2181",
        value_parser = connect_string
    )]
    pub server: ConnectString,
    #[command(flatten)]
    pub credentials: Credentials,
    /// Credentials that a command sets internally. They override the user's.
    #[arg(skip)]
    pub auth: Option<(String, String)>,
    /// The ACL of new znodes. Only recipe commands have an option for it.
    #[arg(skip)]
    pub acl: Option<Vec<Acl<'static>>>,
    /// Session timeout to request, as in 30s; a plain number is in ms. If the client crashes, its ephemeral znodes and
    /// locks are released after this long. Servers limit the value to their configured range.
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = session_timeout_ms)]
    pub session_timeout: u32,
}

/// Why a command failed, and its exit code if that differs from the default.
#[derive(Debug)]
pub struct CommandError {
    /// The exit code, if it is not the general one for a failure.
    pub code: Option<u8>,
    /// The message for the user.
    pub text: String,
}

impl CommandError {
    /// Creates an error with a specific exit code.
    pub fn new(code: u8, text: impl Into<String>) -> CommandError {
        CommandError {
            code: Some(code),
            text: text.into(),
        }
    }
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> CommandError {
        let hint = HINTS
            .iter()
            .find(|(code, _)| error.is(*code))
            .map_or("", |(_, hint)| hint);
        CommandError {
            code: None,
            text: format!("{error}{hint}"),
        }
    }
}

impl From<String> for CommandError {
    fn from(text: String) -> CommandError {
        CommandError { code: None, text }
    }
}

impl ClientArguments {
    /// Returns the client configuration for these options. It has no connect timeout, because each command decides how
    /// long it waits.
    pub fn config(&self) -> Config {
        let session_timeout = Duration::from_millis(self.session_timeout.into());
        let mut config = Config::from(self.server.clone())
            .session_timeout(session_timeout)
            .connect_timeout(None);
        if let Some(acl) = &self.acl {
            config = config.default_acl(acl.clone());
        }
        if let Some(tls) = transport::process_wide() {
            config = config.tls(tls.clone());
        }
        match self.auth.as_ref().or(self.credentials.0.as_ref()) {
            Some((scheme, principal)) if scheme == KERBEROS && principal.is_empty() => config.kerberos(SERVICE),
            Some((scheme, principal)) if scheme == KERBEROS => config.kerberos(principal),
            Some((scheme, secret)) => config.credentials(scheme, secret),
            None => config,
        }
    }

    /// Creates a client that is not yet connected. [`drive`](Self::drive) runs it on the calling thread.
    pub fn client(&self) -> Client {
        self.config().into_client()
    }

    /// Runs `work` on `client`, warns about unprotected nodes, and closes the session.
    pub fn drive<T>(
        &self,
        client: &Client,
        work: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        let outcome = sockets::run(client, async {
            let mut warning = pin!(warn_if_unprotected(
                self.acl.as_deref(),
                self.credentials.0.is_some(),
                client
            ));
            let mut is_checked = false;
            let checking = async {
                warning.as_mut().await;
                is_checked = true;
                future::pending().await
            };
            let outcome = future::or(work, checking).await;
            if client.has_created() && !is_checked {
                future::or(warning, client.sleep_until(client.now().plus(RESPONSE_TIMEOUT_MS))).await;
            }
            client.close().await;
            outcome
        });
        outcome.unwrap_or_else(|error| Err(CommandError::from(error.to_string())))
    }

    /// Returns the session configuration for these options.
    pub fn session_config(&self) -> SessionConfig {
        self.config().session_config()
    }

    /// Runs a short-lived command. Fails if no server responds within [`RESPONSE_TIMEOUT_MS`].
    pub fn run(&self, work: impl AsyncFnOnce(&Client) -> Result<ExitCode, CommandError>) -> ExitCode {
        self.serve(async |client| {
            let silence = async {
                client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
                Err(self.unreachable_error(client))
            };
            future::or(work(client), silence).await
        })
    }

    /// Runs a long-lived command. It waits for an unreachable ensemble, and closes the session cleanly on a signal.
    pub fn run_until_signalled(&self, work: impl AsyncFnOnce(&Client) -> Result<ExitCode, CommandError>) -> ExitCode {
        let mut signals = match signals() {
            Ok(signals) => signals,
            Err(error) => {
                return report_exit(Err(CommandError::from(format!(
                    "cannot set up signal handling: {error}"
                ))));
            }
        };
        self.serve(async |client| {
            let told = async {
                self.warn_if_unreachable(client).await;
                future::pending().await
            };
            let followed = async {
                // The member list only has plaintext ports, so it is not followed when TLS is used.
                match transport::settings() {
                    Some(_) => future::pending().await,
                    None => match follow(client, &self.server.servers).await {},
                }
            };
            let told = future::or(told, followed);
            future::or(work(client), future::or(told, signalled(&mut signals))).await
        })
    }

    fn serve(&self, work: impl AsyncFnOnce(&Client) -> Result<ExitCode, CommandError>) -> ExitCode {
        let client = self.client();
        report_exit(self.drive(&client, work(&client)))
    }

    /// Calls `show` now and after every event, until stdout is closed.
    pub fn follow(&self, mut show: impl AsyncFnMut(&Client) -> Result<(), CommandError>) -> ExitCode {
        self.run_until_signalled(async |client| {
            while !is_pipe_closed() {
                let change_count = client.change_count();
                show(client).await?;
                client.wait_for_change(change_count).await;
            }
            Ok(ExitCode::SUCCESS)
        })
    }

    /// Prints a warning once the ensemble has been unreachable for [`RESPONSE_TIMEOUT_MS`].
    pub async fn warn_if_unreachable(&self, client: &Client) {
        client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
        errln!("{}; still trying", self.unreachable_error(client).text);
    }

    /// Returns the error for an unreachable ensemble, including the last connection error.
    pub fn unreachable_error(&self, client: &Client) -> CommandError {
        CommandError::from(client.describe_outage(&self.server))
    }
}

async fn signalled(signals: &mut mpsc::UnboundedReceiver<i32>) -> Result<ExitCode, CommandError> {
    let signal = signals.next().await.unwrap_or(SIGTERM);
    Ok(u8::try_from(SIGNALLED + signal).unwrap_or(u8::MAX).into())
}

/// Prints the error, if there is one, and returns the exit code.
pub fn report_exit(outcome: Result<ExitCode, CommandError>) -> ExitCode {
    outcome.unwrap_or_else(|CommandError { code, text }| {
        errln!("error: {text}");
        code.map_or(Exit::Unexpected.into(), ExitCode::from)
    })
}

/// Parses a session timeout.
///
/// # Errors
/// If `text` is not a duration, or does not fit the protocol.
pub fn session_timeout_ms(text: &str) -> Result<u32, String> {
    u32::try_from(duration::to_millis(duration::millis(text)?)).map_err(|_| "expected at most 49 days".to_owned())
}

fn connect_string(text: &str) -> Result<ConnectString, String> {
    if text.contains("://") {
        return Err("found a URL; expected the address of a client port, as in one.example:2181".to_owned());
    }
    text.parse::<ConnectString>().map_err(|error| error.to_string())
}

/// Parses a znode path other than the root.
pub(crate) fn node_path(text: &str) -> Result<String, &'static str> {
    let is_node = tree::path::validate(text).is_ok() && text != "/";
    is_node
        .then(|| text.to_owned())
        .ok_or("expected the path of a znode other than the root, as in /jobs/nightly")
}

#[cfg(test)]
mod tests {
    use crate::command::options::credentials::split_credentials;

    /// Regression test: credentials without a scheme were silently ignored, so the request was sent unauthenticated.
    #[test]
    fn credentials_without_a_scheme_are_rejected() {
        assert_eq!(
            split_credentials("digest:super:secret"),
            Ok(("digest".to_owned(), "super:secret".to_owned()))
        );
        assert!(split_credentials("secret").is_err());
    }
}
