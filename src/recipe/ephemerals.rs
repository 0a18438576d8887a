//! Ephemeral znodes that a recipe creates exactly once, tracks and deletes.
//!
//! They are created by [`queue`](Ephemerals::queue), [`create_or_replace`](Ephemerals::create_or_replace) or
//! [`claim`](Ephemerals::claim), and deleted by [`Ephemerals::remove`] or when the session ends.
//!
//! Invariant: if the reply to a create is lost, the client syncs and checks whether the znode exists before it retries.
//! It therefore never leaks a znode or waits for one of its own.

use client::RetryPolicy;
use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CreateMode, MultiError, OpOutcome, delete, parent};
use futures_lite::future;
use tree::code::Code;

use crate::paths::{child, or_root, validate};
use crate::reads::NO_WATCH;
use crate::recovery::recovering;

/// The number of digits appended to the name of a sequential znode.
pub const DIGITS: usize = 10;
/// The czxid of znodes that are only deleted, and whose token is therefore never read. No znode is newer.
const UNKNOWN_CZXID: i64 = i64::MAX;

/// Ephemeral znodes that this client created in one transaction.
#[derive(Clone, Debug)]
pub struct Ephemerals {
    client: Client,
    /// The paths, all under one parent, in order of sequence number.
    paths: Vec<String>,
    /// The zxid of the transaction that created them.
    czxid: i64,
    session: i64,
    naming: Naming,
}

/// Whether another client may create a znode with the same name.
#[derive(Clone, Copy, Debug)]
enum Naming {
    /// The names contain a random id.
    Unique,
    /// There is one znode, whose name can be taken as soon as it has been deleted.
    Reusable,
}

/// Runs a cleanup in the background if it is dropped before [`disarm`](Cleanup::disarm), as by a cancelled future or an
/// early return.
#[must_use]
pub(super) struct Cleanup {
    client: Client,
    task: Option<future::Boxed<()>>,
}

impl Cleanup {
    fn new(client: &Client, task: impl Future<Output = ()> + Send + 'static) -> Cleanup {
        Cleanup {
            client: client.clone(),
            task: Some(Box::pin(task)),
        }
    }

    /// Returns a cleanup that deletes `path` in the current or a later session. No other client may use that name.
    pub fn remove_in_any_session(client: &Client, path: &str) -> Cleanup {
        let background = client.for_background();
        let path = path.to_owned();
        // If the delete fails, the znode stays until the server expires its session.
        Cleanup::new(client, async move { drop(background.remove(&path).await) })
    }

    /// Drops the cleanup without running it.
    pub fn disarm(mut self) {
        self.task = None;
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            self.client.spawn(task);
        }
    }
}

/// Returns the sequence number at the end of a sequential znode's name.
pub fn sequence_number(name: &str) -> Option<i64> {
    let start = name.len().checked_sub(DIGITS)?;
    let digits = name.get(start..)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// A random name prefix, by which the creator can find its znode after a lost reply.
struct NameId {
    high: u64,
    low: u64,
}

impl NameId {
    fn new(client: &Client) -> NameId {
        NameId {
            high: client.random(),
            low: client.random(),
        }
    }

    /// Returns the name prefix. An `ending` that starts with a dash gets Curator's format, and any other gets kazoo's.
    ///
    /// Curator compares a kazoo name as text with the digits of its own sequence number. The kazoo form therefore
    /// starts with a letter, so that it sorts last and an earlier Curator contender does not wait for it.
    fn prefix(&self, ending: &str) -> String {
        if ending.starts_with('-') {
            return format!("_c_{}{ending}", uuid([self.high, self.low]));
        }
        // Force the first hexadecimal digit to be a letter.
        let high = self.high | (0xa << 60);
        let low = self.low;
        format!("{high:016x}{low:016x}{ending}")
    }
}

/// Formats 128 random bits as a version 4 UUID.
pub fn uuid([high, low]: [u64; 2]) -> String {
    // Set the version to 4, and the variant to that of RFC 4122.
    let high = (high & !0xf000) | 0x4000;
    let low = (low & !(0b11 << 62)) | (0b10 << 62);
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        high >> 32,
        (high >> 16) & 0xffff,
        high & 0xffff,
        low >> 48,
        low & 0xffff_ffff_ffff
    )
}

/// Returns a new UUID from the client's seeded generator.
pub(crate) fn random_uuid(client: &Client) -> String {
    uuid([client.random(), client.random()])
}

impl Ephemerals {
    /// Creates one sequential znode below `dir` for each ending, in a single transaction. Each name starts with a
    /// random id. Returns `None` if the session ends first, which also deletes any znodes that were created.
    ///
    /// # Errors
    /// If the server rejects a request.
    ///
    /// # Cancel safety
    /// If the future is dropped, any znodes that it created are deleted in the background.
    pub async fn queue(
        client: &Client,
        dir: &str,
        endings: &[&str],
        data: &[u8],
    ) -> Result<Option<Ephemerals>, ClientError> {
        let dir = or_root(dir);
        validate(dir)?;
        let session = client.connected().await?;
        let id = NameId::new(client);
        let prefixes: Vec<String> = endings.iter().map(|ending| child(dir, &id.prefix(ending))).collect();

        // If this future is cancelled, the reply with the znodes' paths may never arrive. The cleanup therefore
        // searches for the znodes by their prefixes.
        let leftovers = Ephemerals::for_deletion(client.for_background(), Vec::new(), session);
        let cleanup = Cleanup::new(client, leftovers.remove_found(dir.to_owned(), prefixes.clone()));
        let created = Ephemerals::create_sequential(client, session, dir, &prefixes, data).await?;
        cleanup.disarm();
        Ok(created)
    }

    /// Describes znodes that are only going to be deleted.
    fn for_deletion(client: Client, paths: Vec<String>, session: i64) -> Ephemerals {
        Ephemerals {
            client,
            paths,
            czxid: UNKNOWN_CZXID,
            session,
            naming: Naming::Unique,
        }
    }

    /// Creates one sequential znode for each prefix, exactly once. Returns `None` if `session` ends first.
    async fn create_sequential(
        client: &Client,
        session: i64,
        dir: &str,
        prefixes: &[String],
        data: &[u8],
    ) -> Result<Option<Ephemerals>, ClientError> {
        let ephemerals = |paths, czxid| Ephemerals {
            client: client.clone(),
            paths,
            czxid,
            session,
            naming: Naming::Unique,
        };
        while client.connected().await? == session {
            let ops = prefixes
                .iter()
                .map(|prefix| client.create_op(prefix.as_str(), data, CreateMode::EphemeralSequential));
            match client.bound_to(session).multi(ops.collect()).await {
                Ok((outcomes, czxid)) => return Ok(Some(ephemerals(created_paths(outcomes), czxid))),
                Err(MultiError::Refused { code, .. }) if code == Code::NoNode.to_i32() => {
                    client.ensure(dir, CreateMode::Persistent).await?;
                }
                Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, dir)),
                Err(MultiError::SessionLost) => {}
                Err(MultiError::ConnectionLoss) => {
                    let paths = find(client, dir, prefixes).await?;
                    if let Some(czxid) = czxid_if_complete(client, &paths, prefixes.len()).await? {
                        return Ok(Some(ephemerals(paths, czxid)));
                    }
                    // Nothing was created, or another client deleted some of the znodes. Remove the rest and retry.
                    Ephemerals::for_deletion(client.clone(), paths, session).remove().await;
                }
            }
        }
        Ok(None)
    }

    /// Creates the znode `path`, replacing one that has other data or belongs to another session. Returns `None` if
    /// the session ends first.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn create_or_replace(
        client: &Client,
        path: &str,
        data: &[u8],
    ) -> Result<Option<Ephemerals>, ClientError> {
        validate(path)?;
        let session = client.connected().await?;
        let ephemerals = |czxid| Ephemerals {
            client: client.clone(),
            paths: vec![path.to_owned()],
            czxid,
            session,
            naming: Naming::Reusable,
        };
        let mut must_replace = false;
        while client.connected().await? == session {
            let mut ops = Vec::new();
            if must_replace {
                // Delete the old znode, so that watchers see that it was replaced.
                ops.push(delete(path));
                must_replace = false;
            }
            ops.push(client.create_op(path, data, CreateMode::Ephemeral));

            match client.bound_to(session).multi(ops).await {
                Ok((_outcomes, czxid)) => return Ok(Some(ephemerals(czxid))),
                Err(MultiError::Refused { op: 0, code }) if code == Code::NoNode.to_i32() => {
                    client.ensure(parent(path), CreateMode::Container).await?;
                }
                Err(MultiError::Refused { code, .. }) if code != Code::NodeExists.to_i32() => {
                    return Err(ClientError::refused(code, path));
                }
                // The znode exists, or the outcome is unknown. Either way, it may be ours.
                Err(_) => {
                    client.sync(path).await?;
                    let existing = client.exists(path, NO_WATCH).await?;
                    if let Some(stat) = existing
                        && stat.ephemeral_owner == session
                        && has_data(client, path, data).await?
                    {
                        return Ok(Some(ephemerals(stat.czxid)));
                    }
                    must_replace = existing.is_some();
                }
            }
        }
        Ok(None)
    }

    /// Creates the znode `path` unless it exists. Returns `None` if it exists, or if the session ends first.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn claim(client: &Client, path: &str, owner: &str) -> Result<Option<Ephemerals>, ClientError> {
        validate(path)?;
        let session = client.connected().await?;
        // The UUID identifies our znode after a lost reply.
        let data = format!("{owner} {}", random_uuid(client));
        let ephemerals = |czxid| Ephemerals {
            client: client.clone(),
            paths: vec![path.to_owned()],
            czxid,
            session,
            naming: Naming::Reusable,
        };
        while client.connected().await? == session {
            let bound = client.bound_to(session);
            match bound.create(path, data.as_bytes(), CreateMode::Ephemeral).await {
                Ok((_, stat)) => return Ok(Some(ephemerals(stat.czxid))),
                Err(Failure::Code(code)) if code == Code::NodeExists.to_i32() => return Ok(None),
                Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => {
                    client.ensure(parent(path), CreateMode::Persistent).await?;
                }
                Err(Failure::Code(code)) => return Err(ClientError::refused(code, path)),
                Err(Failure::SessionLost) => {}
                Err(Failure::ConnectionLoss) => {
                    client.sync(path).await?;
                    match client.get(path, NO_WATCH).await? {
                        Some(node) if node.data == data.as_bytes() => return Ok(Some(ephemerals(node.stat.czxid))),
                        Some(_) => return Ok(None),
                        None => {}
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the paths of the znodes.
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Returns the name of the first znode.
    pub fn name(&self) -> &str {
        self.paths[0].rsplit_once('/').map_or("", |(_, name)| name)
    }

    /// Returns the id of the session that owns the znodes.
    pub fn session(&self) -> i64 {
        self.session
    }

    /// Returns a fencing token, which is greater than that of all znodes created earlier.
    pub fn token(&self) -> i64 {
        self.czxid
    }

    /// Returns the handle that created the znodes.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns whether the session that owns the znodes is still the client's.
    pub(super) fn has_session(&self) -> bool {
        self.client.session() == Some(self.session)
    }

    /// Runs `work` until it is done. Returns `None` if the session ends first, and does not poll `work` after that.
    pub(super) async fn during_session<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let session_ends = async {
            loop {
                let changes = self.client.change_count();
                if !self.has_session() {
                    return None;
                }
                self.client.wait_for_change(changes).await;
            }
        };
        future::or(session_ends, async { Some(work.await) }).await
    }

    /// Returns a copy for a background task.
    pub(super) fn for_background(&self) -> Ephemerals {
        Ephemerals {
            client: self.client.for_background(),
            ..self.clone()
        }
    }

    /// Returns a cleanup that deletes the znodes.
    pub(super) fn remove_on_drop(&self) -> Cleanup {
        let znodes = self.for_background();
        Cleanup::new(&self.client, async move { znodes.delete().await })
    }

    /// Deletes the znodes, unless they have already been deleted with their session. If the server rejects that, it is
    /// retried in the background.
    ///
    /// # Cancel safety
    /// If the future is dropped after its first poll, the znodes are deleted in the background.
    pub async fn remove(&self) {
        let cleanup = self.remove_on_drop();
        let outcome = self.during_session(self.for_background().try_delete()).await;
        let was_rejected = matches!(outcome, Some(Err(_)));
        if !was_rejected {
            cleanup.disarm();
        }
    }

    /// Deletes the znode at `path` if the current session has created it with `data`, even if the reply was lost.
    pub(super) async fn remove_if_owned(client: Client, path: String, data: Vec<u8>) {
        let Some(session) = client.session() else { return };
        let own = Ephemerals {
            naming: Naming::Reusable,
            ..Ephemerals::for_deletion(client, vec![path], session)
        };
        let remove = || async {
            own.client.sync(&own.paths[0]).await?;
            match own.client.get(&own.paths[0], NO_WATCH).await? {
                Some(znode) if znode.stat.ephemeral_owner == session && znode.data == data => own.try_delete().await,
                _ => Ok(()),
            }
        };
        own.clean_up(remove).await;
    }

    /// Deletes the znodes that a create with an unknown outcome has left.
    async fn remove_found(self, dir: String, prefixes: Vec<String>) {
        if let Some(paths) = self.clean_up(|| find(&self.client, &dir, &prefixes)).await {
            Ephemerals { paths, ..self }.delete().await;
        }
    }

    async fn delete(&self) {
        self.clean_up(|| self.try_delete()).await;
    }

    /// Repeats `step` after transient errors for as long as the session lasts, whatever the user's retry policy is,
    /// because a forgotten znode blocks other clients. After any other error, the znodes stay until the session ends.
    async fn clean_up<T, F: Future<Output = Result<T, ClientError>>>(&self, step: impl FnMut() -> F) -> Option<T> {
        let client = self.client.with_retry_policy(RetryPolicy::default());
        self.during_session(recovering(&client, step)).await?.ok()
    }

    async fn try_delete(&self) -> Result<(), ClientError> {
        let Some(first) = self.paths.first() else { return Ok(()) };
        match self.naming {
            Naming::Unique => self.delete_all().await?,
            Naming::Reusable => self.delete_unless_replaced(first).await?,
        }
        tracing::debug!(path = first, "deleted the ephemeral znode");
        Ok(())
    }

    async fn delete_all(&self) -> Result<(), ClientError> {
        let client = self.client.bound_to(self.session);
        let ops = self.paths.iter().map(|path| delete(path.as_str())).collect();
        let outcome = client.multi(ops).await;
        if outcome.is_err() {
            // One znode that is already gone fails the whole multi, so delete them one by one.
            for path in &self.paths {
                client.remove(path).await?;
            }
        }
        Ok(())
    }

    /// Reads the znode before each attempt to delete it, because a delete cannot be conditional on the owner. An attempt
    /// whose reply was lost may have freed the name for another client.
    async fn delete_unless_replaced(&self, path: &str) -> Result<(), ClientError> {
        // The end of the session frees the name too.
        let client = self.client.bound_to(self.session);
        while !self.is_deleted_or_replaced(path).await? {
            match client.multi(vec![delete(path)]).await {
                Ok(_) | Err(MultiError::SessionLost) => break,
                Err(MultiError::Refused { code, .. }) if code == Code::NoNode.to_i32() => break,
                Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, path)),
                Err(MultiError::ConnectionLoss) => self.client.sync(path).await?,
            }
        }
        Ok(())
    }

    /// Returns whether the server no longer has the znode that this client created at `path`. Returns false if the
    /// client may not read it.
    async fn is_deleted_or_replaced(&self, path: &str) -> Result<bool, ClientError> {
        match self.client.exists(path, NO_WATCH).await {
            // Another user of the same session may have taken the name.
            Ok(Some(stat)) => Ok(stat.ephemeral_owner != self.session || stat.czxid > self.czxid),
            Ok(None) => Ok(true),
            Err(error) if error.is(Code::NoAuth) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn created_paths(outcomes: Vec<OpOutcome>) -> Vec<String> {
    let paths = outcomes.into_iter().filter_map(|outcome| match outcome {
        OpOutcome::Created(path) => Some(path.into_string()),
        OpOutcome::Other => None,
    });
    paths.collect()
}

/// Returns the znodes below `dir` whose paths start with one of the prefixes, in order of sequence number.
async fn find(client: &Client, dir: &str, prefixes: &[String]) -> Result<Vec<String>, ClientError> {
    client.sync(dir).await?;
    let children = client.children(dir, NO_WATCH).await?.unwrap_or_default();
    let paths = children.into_iter().map(|name| child(dir, &name));
    let mut ours: Vec<String> = paths
        .filter(|path| prefixes.iter().any(|prefix| path.starts_with(prefix.as_str())))
        .collect();
    ours.sort_by_key(|path| sequence_number(path));
    Ok(ours)
}

/// Returns the zxid that created the znodes at `paths`, if all `expected_count` of them still exist.
async fn czxid_if_complete(
    client: &Client,
    paths: &[String],
    expected_count: usize,
) -> Result<Option<i64>, ClientError> {
    if paths.len() != expected_count {
        return Ok(None);
    }
    let stat = client.exists(&paths[0], NO_WATCH).await?;
    Ok(stat.map(|stat| stat.czxid))
}

/// Returns whether the znode at `path` exists and has `data`.
async fn has_data(client: &Client, path: &str, data: &[u8]) -> Result<bool, ClientError> {
    let znode = client.get(path, NO_WATCH).await?;
    Ok(znode.is_some_and(|znode| znode.data == data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_version_4_uuids() {
        assert_eq!(uuid([u64::MAX; 2]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(uuid([0; 2]), "00000000-0000-4000-8000-000000000000");
    }

    #[test]
    fn a_number_has_ten_digits() {
        assert_eq!(sequence_number("x-lock-0000000012"), Some(12));
        assert_eq!(sequence_number("0000000012"), Some(12));

        for name in ["lock-000000001", "x-lock-00000000a2", "", "héllo-é"] {
            assert_eq!(sequence_number(name), None, "{name}");
        }
    }
}
