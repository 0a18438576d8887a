//! Barriers: one that somebody opens for all, and one that a group passes together.
//!
//! A single barrier is closed while its node is there. A double one has a node for each member; the member that completes the
//! group makes `ready`, and the last to leave takes it away with its own node, so that the next group does not find it. One that is
//! left of a group that has died counts for nothing.

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::watches::Change;
use client::znodes::{Life, delete};
use ids::Millis;
use tree::code::Code;

use crate::ephemerals::{Ephemerals, uuid};

/// The node of a double barrier that lets everybody in.
const READY: &str = "ready";

/// Closes a barrier.
///
/// # Errors
/// When the server refuses.
pub async fn close(client: &Client, path: &str) -> Result<(), ClientError> {
    client.ensure(path, Life::Persistent).await.inspect(|()| client.note_created(path))
}

/// Opens it for everybody who waits.
///
/// # Errors
/// When the server refuses.
pub async fn open(client: &Client, path: &str) -> Result<(), ClientError> {
    client.remove(path).await
}

/// Waits until it is open, or until `give_up`: then it is `None`.
///
/// # Errors
/// When the server refuses.
pub async fn wait(client: &Client, path: &str, give_up: Option<Millis>) -> Result<Option<()>, ClientError> {
    gone(client, path, give_up).await
}

/// Waits until there is no such node.
pub(super) async fn gone(client: &Client, path: &str, give_up: Option<Millis>) -> Result<Option<()>, ClientError> {
    loop {
        let happened = client.happened();
        if client.stat(path, true).await?.is_none() {
            return Ok(Some(()));
        }
        if !client.happened_until(happened, give_up).await {
            return Ok(None);
        }
    }
}

/// A barrier that a group passes together, twice: when all have come, and when all are done.
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: u32,
    owner: String,
}

impl DoubleBarrier {
    /// For a group of so many.
    pub fn new(client: &Client, path: &str, members: u32, owner: &str) -> DoubleBarrier {
        DoubleBarrier { client: client.clone(), path: path.to_owned(), members, owner: owner.to_owned() }
    }

    fn ready(&self) -> String {
        format!("{}/{READY}", self.path)
    }

    /// Waits until all have come, or until `give_up`: then it is `None`, and we have not come. One who comes when the others are in
    /// is let in, too.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn enter(&self, give_up: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        let (client, ready) = (&self.client, self.ready());
        let events = client.events();
        client.prepare_lease();
        loop {
            let path = format!("{}/{}", self.path, uuid([client.random(), client.random()]));
            let Some(place) = Ephemerals::announce(client, &path, self.owner.as_bytes()).await? else { continue };
            while client.session() == Some(place.session()) {
                let happened = client.happened();
                // Somebody who is in may have left, and taken it away, before we look.
                let is_told = std::iter::from_fn(|| events.take())
                    .any(|event| event.change == Change::Created && *event.path == *ready);
                let opened = client.stat(&ready, true).await?;
                if is_told || opened.is_some_and(|opened| place.token() < opened.czxid) {
                    return Ok(Some(place));
                }
                if let Some(opened) = opened {
                    if self.is_occupied(opened.czxid).await? {
                        return Ok(Some(place));
                    }
                    // All who were let in have died.
                    client.remove(&ready).await?;
                    continue;
                }
                let here = client.children(&self.path, false).await?.map_or(0, |children| children.len());
                if here >= self.members as usize {
                    match client.create(&ready, &[], Life::Persistent).await {
                        Err(Failure::Code(code)) if code != Code::NodeExists.to_i32() => {
                            return Err(ClientError::refused(code, &ready));
                        }
                        _ => {}
                    }
                } else if !client.happened_until(happened, give_up).await {
                    place.remove().await;
                    return Ok(None);
                }
            }
        }
    }

    /// Whether somebody is there who has come before this transaction.
    async fn is_occupied(&self, czxid: i64) -> Result<bool, ClientError> {
        for name in self.client.children(&self.path, false).await?.unwrap_or_default() {
            let member = self.client.stat(&format!("{}/{name}", self.path), false).await?;
            if name != READY && member.is_some_and(|member| member.czxid < czxid) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until all are done.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn leave(&self, place: &Ephemerals) -> Result<(), ClientError> {
        let client = &self.client;
        // Whoever comes later is of the next group, and waits for us.
        let mut group: Option<Vec<String>> = None;
        loop {
            let mut names = client.children(&self.path, false).await?.unwrap_or_default();
            names.retain(|name| name != READY && group.as_ref().is_none_or(|group| group.contains(name)));
            names.sort_unstable();
            group.get_or_insert_with(|| names.clone());
            let own = names.iter().position(|name| name == place.name());
            let other = match (own, &names[..]) {
                (_, []) => return Ok(()),
                (Some(_), [_]) => {
                    // Where kazoo was first to leave it is not there any more.
                    if client.commit(vec![delete(place.paths()[0].as_str()), delete(self.ready())]).await.is_err() {
                        place.remove().await;
                    }
                    return Ok(());
                }
                // The lowest stays until all others are gone.
                (Some(0), [.., highest]) => highest,
                (Some(_), [lowest, ..]) => {
                    place.remove().await;
                    lowest
                }
                (None, [lowest, ..]) => lowest,
            };
            gone(client, &format!("{}/{other}", self.path), None).await?;
        }
    }
}
