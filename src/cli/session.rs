//! What the commands of a command line share: a session, and how their answers are shown.

use std::io::{self, IsTerminal};

use client::connect_string::ConnectString;
use client::core::{State, Wishes};
use client::error::ClientError;
use client::handle::Client;
use client::sockets::{self, Sessions};
use futures_lite::future;
use serde_json::{Value, json};
use tree::code::Code;

use crate::failure::CliError;

/// How long a command waits for an ensemble that does not answer.
const ANSWER_MS: i64 = 5_000;

/// See the head of the file.
pub struct Cli {
    /// All sessions that are open.
    pub sessions: Sessions,
    /// The one that commands use.
    pub client: Client,
    /// Where it is, and the node below which everything is meant.
    pub target: ConnectString,
    /// For other sessions.
    pub wishes: Wishes,
    /// Whether events are shown.
    pub prints_watches: bool,
    /// Answers are for programs.
    pub as_json: bool,
    /// Answers are for people, who see a screen at once.
    pub is_terminal: bool,
}

/// A node, in this ensemble or in another.
pub struct Place {
    /// The session there.
    pub client: Client,
    /// The node's full path; empty for the whole tree.
    pub path: String,
    /// As it was typed.
    pub text: String,
}

impl Place {
    /// What went wrong there, about a path as the user would type it.
    pub fn problem(&self, error: ClientError) -> CliError {
        match error {
            ClientError::Refused { code, path } => {
                let below = path.strip_prefix(&*self.path).unwrap_or(&path);
                CliError::refused(code, &format!("{}{below}", self.text))
            }
            error => error.to_string().into(),
        }
    }

    /// Returns the name of a node at this relative path, as the user would type it.
    pub(super) fn name(&self, relative: &str) -> String {
        let name = format!("{}{relative}", self.text);
        if name.is_empty() { "/".to_owned() } else { name }
    }

    /// Returns the error for a node that does not exist.
    pub(super) fn missing(&self) -> CliError {
        CliError::refused(Code::NoNode.to_i32(), &self.name(""))
    }

    /// Returns whether a node exists at this relative path.
    pub(super) async fn exists(&self, relative: &str) -> Result<bool, CliError> {
        let stat = self.client.stat(&format!("{}{relative}", self.path), false).await;
        Ok(stat.map_err(|error| self.problem(error))?.is_some())
    }

    /// Waits until the server has caught up with its leader.
    pub(super) async fn sync(&self) -> Result<(), CliError> {
        self.client.sync("/").await.map_err(|error| CliError::about(error, "/"))
    }

    /// Runs `work`, and fails if this ensemble stops answering meanwhile.
    pub(super) async fn while_served<T>(&self, work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
        let silence = async {
            self.client.unserved_for(ANSWER_MS).await;
            let why = self.client.complaint().map_or_else(String::new, |why| format!(" ({why})"));
            Err(format!("no member answers at {}{why}", self.name("")).into())
        };
        future::or(work, silence).await
    }
}

impl Cli {
    /// A session that is still to be had.
    pub fn new(target: ConnectString, wishes: Wishes, as_json: bool) -> Cli {
        let sessions = Sessions::default();
        let client = sockets::client(target.servers.clone(), wishes.clone());
        sessions.add(&client);
        let is_terminal = io::stdout().is_terminal() && !as_json;
        Cli { sessions, client, target, wishes, prints_watches: true, as_json, is_terminal }
    }

    /// A node's path in the whole tree, from one as a user types it.
    ///
    /// # Errors
    /// When it is none.
    pub fn path(&self, text: &str) -> Result<String, CliError> {
        if tree::path::validate(text).is_err() {
            return Err(format!("{text:?} is no path: it begins with a slash, and has no empty part, . or ..").into());
        }
        if self.target.chroot.is_empty() {
            return Ok(text.to_owned());
        }
        Ok(format!("{}{}", self.target.chroot, text.trim_end_matches('/')))
    }

    /// A path in the whole tree, as the user knows it.
    pub fn shown<'p>(&self, path: &'p str) -> &'p str {
        match path.strip_prefix(&*self.target.chroot) {
            Some("") => "/",
            Some(below) => below,
            None => path,
        }
    }

    /// What went wrong, about a path as the user knows it.
    pub fn problem(&self, error: ClientError) -> CliError {
        match error {
            ClientError::Refused { code, path } => CliError::refused(code, self.shown(&path)),
            error => error.to_string().into(),
        }
    }

    /// A node here, as `/a/b`, or in another ensemble, as `host:port/a/b`.
    ///
    /// # Errors
    /// When it is no such text, or nobody answers there.
    pub async fn place(&self, text: &str) -> Result<Place, CliError> {
        if text.starts_with('/') {
            return Ok(self.own(&self.path(text)?, text));
        }
        let target: ConnectString = text.parse().map_err(|error| format!("{error}; or a path, as in /a/b"))?;
        let client = sockets::client(target.servers, self.wishes.clone());
        self.sessions.add(&client);
        let place = Place { client, path: target.chroot.into(), text: text.to_owned() };
        place.while_served(async { place.client.connected().await.map_err(|error| place.problem(error)) }).await?;
        Ok(place)
    }

    /// A node of this ensemble, by its full path.
    pub fn own(&self, path: &str, text: &str) -> Place {
        let path = path.trim_end_matches('/').to_owned();
        Place { client: self.client.clone(), path, text: text.trim_end_matches('/').to_owned() }
    }

    /// Leaves the ensemble for another.
    pub async fn connect(&mut self, target: ConnectString) {
        self.client.close().await;
        self.client = sockets::client(target.servers.clone(), self.wishes.clone());
        self.sessions.add(&self.client);
        self.target = target;
    }

    /// How the session is, in ZooKeeper's words.
    pub fn state(&self) -> &'static str {
        match self.client.state() {
            State::Connected { is_read_only: false } => "CONNECTED",
            State::Connected { is_read_only: true } => "CONNECTEDREADONLY",
            State::Suspended | State::Lost => "CONNECTING",
            State::Refused => "AUTH_FAILED",
            State::Closed => "CLOSED",
        }
    }
}

/// Data for programs: as text, or in base64 where it is none.
pub fn data_json(data: Option<&[u8]>) -> (&'static str, Value) {
    match data.map(std::str::from_utf8) {
        None => ("data", Value::Null),
        Some(Ok(text)) => ("data", json!(text)),
        Some(Err(_)) => ("base64", json!(crate::show::base64(data.unwrap_or_default()))),
    }
}
