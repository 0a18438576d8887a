//! The state that `cli` commands share: the session, the chroot and the output settings.

use std::fmt::Display;
use std::io::{self, IsTerminal};

use client::connect_string::ConnectString;
use client::internal::sockets::{self, Sessions};
use client::internal::walk::{Visit, Walk, WalkDetail, WalkStep};
use client::internal::{Reply, SessionConfig};
use client::{Client, ClientError, State, Znode};
use futures_lite::future;
use output::stdout::print_json;
use output::{errln, outln};
use proto::record::{NO_WATCH, Request, Stat};
use serde_json::{Value, json};

use crate::failure::CliError;
use crate::progress::{Counting, ReadProgress};
use crate::show::{base64, one_line};

/// How long a command waits for an ensemble that does not respond.
pub(super) const RESPONSE_TIMEOUT_MS: i64 = 5_000;

/// The session and settings with which commands run.
pub struct Cli {
    /// All open sessions, including those with other ensembles.
    pub sessions: Sessions,
    /// The session that commands use.
    pub client: Client,
    /// The servers of that session, and the chroot that paths are relative to.
    pub target: ConnectString,
    /// The configuration for new sessions.
    pub session_config: SessionConfig,
    /// Whether watch events are printed.
    pub prints_watches: bool,
    /// Whether output is printed as JSON.
    pub as_json: bool,
    /// Whether output is text on a terminal, where binary values are printed in hexadecimal.
    pub is_terminal: bool,
    /// Whether long values and lists are truncated. Only the interactive shell does that, because a terminal such as
    /// that of `docker exec -t` may lead to a file.
    pub shortens_output: bool,
    /// The count of the znodes that the current command has read.
    pub(crate) progress: ReadProgress,
}

/// The location of a znode, on the current ensemble or on another one.
///
/// Several methods take a path relative to this znode. Such a path starts with a slash, as in `/child`, or is empty.
/// The empty path `""` means the znode itself.
pub struct ZnodeLocation {
    /// The session with the znode's ensemble.
    pub client: Client,
    /// The znode's absolute path, including any chroot. Empty for the root.
    pub path: String,
    /// The location as the user typed it.
    pub text: String,
}

impl ZnodeLocation {
    /// Converts a client error, and rewrites its path as the user would type it.
    pub(crate) fn map_error(&self, error: ClientError) -> CliError {
        match error {
            ClientError::Refused { code, path } => {
                let below = path.strip_prefix(&*self.path).unwrap_or(&path);
                CliError::refused(code, &self.name(below.trim_end_matches('/')))
            }
            error => CliError::client(error),
        }
    }

    /// Returns the name of the node at a relative path, as the user would type it. `""` gives the name of this
    /// location.
    pub(super) fn name(&self, relative: &str) -> String {
        let name = format!("{}{relative}", self.text);
        if name.is_empty() { "/".to_owned() } else { name }
    }

    /// Returns the absolute path of the node at a relative path. `""` gives the path of this location.
    pub(super) fn absolute(&self, relative: &str) -> String {
        let path = format!("{}{relative}", self.path);
        if path.is_empty() { "/".to_owned() } else { path }
    }

    /// Prepares a walk of the subtree. It is empty if the node does not exist.
    pub(super) fn walk(&self, detail: WalkDetail) -> Walk {
        Walk::new(&self.client, &self.path, detail)
    }

    /// Returns the next znode of a walk of this subtree, or `None` at its end.
    pub(super) async fn next_node(&self, walk: &mut Walk) -> Result<Option<Visit>, CliError> {
        walk.next_node().await.map_err(|error| self.map_error(error))
    }

    /// Returns the error for a node that does not exist.
    pub(super) fn missing(&self) -> CliError {
        CliError::no_node(&self.name(""))
    }

    /// Returns whether a node exists at a relative path. `""` checks this location itself.
    pub(super) async fn exists(&self, relative: &str) -> Result<bool, CliError> {
        let stat = self.client.exists(&self.absolute(relative), NO_WATCH).await;
        Ok(stat.map_err(|error| self.map_error(error))?.is_some())
    }

    /// Waits until the server has caught up with its leader.
    pub(super) async fn sync(&self) -> Result<(), CliError> {
        self.client.sync("/").await.map_err(|error| CliError::about(error, "/"))
    }

    /// Runs `work`, and fails if this ensemble stops responding in the meantime.
    pub(super) async fn while_responsive<T>(
        &self,
        work: impl Future<Output = Result<T, CliError>>,
    ) -> Result<T, CliError> {
        let outage = async {
            self.client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            Err(self.client.describe_outage(self.name("")).into())
        };
        future::or(work, outage).await
    }
}

impl Cli {
    /// Creates a client that is not yet connected.
    pub fn new(target: ConnectString, session_config: SessionConfig, as_json: bool) -> Cli {
        let sessions = Sessions::default();
        let client = sockets::client(target.servers.clone(), session_config.clone());
        sessions.add(&client);
        let is_terminal = io::stdout().is_terminal() && !as_json;
        Cli {
            sessions,
            client,
            target,
            session_config,
            prints_watches: true,
            as_json,
            is_terminal,
            shortens_output: false,
            progress: ReadProgress::default(),
        }
    }

    /// Sends a request once. Errors name `typed_path`, the path as the user typed it.
    pub(super) async fn request(&self, request: &Request<'_>, typed_path: &str) -> Result<Reply, CliError> {
        self.client
            .request(request)
            .await
            .map_err(|failure| CliError::failed(failure, typed_path))
    }

    /// Like [`request`](Cli::request), for a write of `bytes` bytes.
    pub(super) async fn write(&self, request: &Request<'_>, typed_path: &str, bytes: usize) -> Result<Reply, CliError> {
        self.client
            .request(request)
            .await
            .map_err(|failure| CliError::failed_write(failure, typed_path, bytes))
    }

    /// Sends a read request, and retries it until there is a response.
    pub(super) async fn read(&self, request: &Request<'_>, typed_path: &str) -> Result<Reply, CliError> {
        let reply = self
            .client
            .read(request, typed_path)
            .await
            .map_err(|error| self.map_error(error))?;
        reply.ok_or_else(|| CliError::no_node(typed_path))
    }

    /// Prints a result as one line: JSON with `--json`, and otherwise `row` with its control characters escaped.
    pub(super) fn print(&self, row: impl Display, json: impl FnOnce() -> Value) {
        self.print_text(one_line(&row.to_string()), json);
    }

    /// Like [`print`](Cli::print), for several lines or a znode's data. The caller must escape the names in `text`.
    pub(super) fn print_text(&self, text: impl Display, json: impl FnOnce() -> Value) {
        self.progress.before_output();
        if self.as_json {
            print_json(&json());
        } else {
            outln!("{text}");
        }
    }

    /// Like [`print`](Cli::print), for a command that changes znodes. Its text goes to stderr, as in zkCli.
    pub(super) fn report(&self, text: impl Display, json: impl FnOnce() -> Value) {
        if self.as_json {
            print_json(&json());
        } else {
            errln!("{text}");
        }
    }

    /// Returns the location of a path that the user typed, on the current ensemble.
    pub(super) fn resolve(&self, text: &str) -> Result<ZnodeLocation, CliError> {
        let path = self.path(text)?;
        Ok(self.local_location(&path, text))
    }

    /// Returns the stat of the znode at an absolute path, if it exists. No watch is set.
    pub(super) async fn stat(&self, path: &str) -> Result<Option<Stat>, CliError> {
        let stat = self.client.exists(path, NO_WATCH).await;
        stat.map_err(|error| self.map_error(error))
    }

    /// Returns the znode at an absolute path, if it exists. No watch is set.
    pub(super) async fn get(&self, path: &str) -> Result<Option<Znode>, CliError> {
        let znode = self.client.get(path, NO_WATCH).await;
        znode.map_err(|error| self.map_error(error))
    }

    /// Returns the next znode of a walk on the current ensemble, or `None` at its end.
    pub(super) async fn next_node(&self, walk: &mut Walk) -> Result<Option<Visit>, CliError> {
        self.progress.on_znode();
        walk.next_node().await.map_err(|error| self.map_error(error))
    }

    /// Returns the next step of a walk on the current ensemble, or `None` at its end.
    pub(super) async fn next_step(&self, walk: &mut Walk) -> Result<Option<WalkStep>, CliError> {
        let step = walk.next().await.map_err(|error| self.map_error(error))?;
        if let Some(WalkStep::Enter(_)) = step {
            self.progress.on_znode();
        }
        Ok(step)
    }

    /// Shows on a terminal how many znodes the command's walks have read, until the result is dropped.
    pub(super) fn show_progress(&self) -> Counting<'_> {
        self.progress.start(self.as_json)
    }

    /// Returns the location of a path that the user typed. Fails if the znode does not exist.
    pub(super) async fn existing(&self, text: &str) -> Result<ZnodeLocation, CliError> {
        let location = self.resolve(text)?;
        if location.exists("").await? {
            Ok(location)
        } else {
            Err(location.missing())
        }
    }

    /// Converts a path that the user typed to an absolute path, by prepending the chroot.
    ///
    /// # Errors
    /// `text` is not a valid path.
    pub fn path(&self, text: &str) -> Result<String, CliError> {
        if let Some(rule) = tree::path::broken_rule(text) {
            return Err(format!("{text:?} is not a valid path: {rule}").into());
        }
        if self.target.chroot.is_empty() {
            return Ok(text.to_owned());
        }
        Ok(format!("{}{}", self.target.chroot, text.trim_end_matches('/')))
    }

    /// Converts an absolute path to the one that the user sees, by removing the chroot.
    pub(crate) fn strip_chroot<'p>(&self, path: &'p str) -> &'p str {
        match path.strip_prefix(&*self.target.chroot) {
            Some("") => "/",
            Some(below) => below,
            None => path,
        }
    }

    /// Converts a client error, and removes the chroot from its path.
    pub(crate) fn map_error(&self, error: ClientError) -> CliError {
        match error {
            ClientError::Refused { code, path } => CliError::refused(code, self.strip_chroot(&path)),
            error => CliError::client(error),
        }
    }

    /// Resolves `/a/b` to a znode on the current ensemble, or `host:port/a/b` to one on another ensemble, which it
    /// connects to.
    ///
    /// # Errors
    /// `text` has neither form, or no server responds at that address.
    pub async fn locate(&self, text: &str) -> Result<ZnodeLocation, CliError> {
        if text.starts_with('/') {
            return self.resolve(text);
        }
        let target: ConnectString = text
            .parse()
            .map_err(|error| format!("{error}; a path such as /a/b is also accepted"))?;
        let client = sockets::client(target.servers, self.session_config.clone());
        self.sessions.add(&client);
        let location = ZnodeLocation {
            client,
            path: target.chroot.into(),
            text: text.to_owned(),
        };
        let connected = async {
            let session = location.client.connected().await;
            session.map_err(|error| location.map_error(error))
        };
        location.while_responsive(connected).await?;
        Ok(location)
    }

    /// Returns the location of an absolute path on the current ensemble. `text` is how the user typed it.
    pub(crate) fn local_location(&self, path: &str, text: &str) -> ZnodeLocation {
        let path = path.trim_end_matches('/').to_owned();
        ZnodeLocation {
            client: self.client.clone(),
            path,
            text: text.trim_end_matches('/').to_owned(),
        }
    }

    /// Closes the session, and opens one with another ensemble.
    pub async fn connect(&mut self, target: ConnectString) {
        self.client.close().await;
        self.client = sockets::client(target.servers.clone(), self.session_config.clone());
        self.sessions.add(&self.client);
        self.target = target;
    }

    /// Returns ZooKeeper's name for the state of the session.
    pub fn state(&self) -> &'static str {
        match self.client.state() {
            State::Connected { is_read_only: false } => "CONNECTED",
            State::Connected { is_read_only: true } => "CONNECTEDREADONLY",
            State::Suspended | State::Lost => "CONNECTING",
            State::AuthFailed => "AUTH_FAILED",
            State::Closed => "CLOSED",
        }
    }
}

/// Returns the JSON key and value for znode data: `data` for UTF-8 text or null, and `base64` otherwise.
pub(crate) fn data_json(data: Option<&[u8]>) -> (&'static str, Value) {
    let Some(data) = data else {
        return ("data", Value::Null);
    };
    match str::from_utf8(data) {
        Ok(text) => ("data", json!(text)),
        Err(_) => ("base64", json!(base64(data))),
    }
}
