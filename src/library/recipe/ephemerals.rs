//! Ephemeral znodes that a recipe creates exactly once, tracks and deletes.
//!
//! They are created by [`queue`](Ephemerals::queue), [`create_or_replace`](Ephemerals::create_or_replace) or
//! [`claim`](Ephemerals::claim), and deleted by [`Ephemerals::remove`] or when the session ends.
//!
//! Invariant: if the reply to a create is lost, the client syncs and checks whether the znode exists before it retries.
//! It therefore never leaks a znode or waits for one of its own.

mod removal;

use client::internal::{Attempts, Failure, MultiError, delete};
use client::path::parent;
use client::{Client, ClientError, CreateMode, OpOutcome};
use futures_lite::future;
use proto::record::NO_WATCH;
use tree::code::Code;

use crate::acl::{creator_of_ephemerals, inherit_or_create, transient_parent_mode};
use crate::paths::{child, or_root, validate};

pub(crate) use removal::{Cleanup, Ownership};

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
    /// The names were generated here, and contain a random id.
    Unique,
    /// The caller has chosen the name of the only znode. It can be taken as soon as that znode has been deleted.
    Reusable,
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
    let bits = (u128::from(high) << 64) | u128::from(low);
    uuid::Builder::from_random_bytes(bits.to_be_bytes())
        .into_uuid()
        .to_string()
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
    /// If the server rejects a request, or every attempt loses its connection.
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
        let mut attempts = Attempts::default();
        while client.connected().await? == session {
            let creator = creator_of_ephemerals(client, dir).await?;
            let ops = prefixes
                .iter()
                .map(|prefix| creator.create_op(prefix.as_str(), data, CreateMode::EphemeralSequential));
            match client.bound_to(session).multi(ops.collect()).await {
                Ok((outcomes, czxid)) => return Ok(Some(ephemerals(created_paths(outcomes), czxid))),
                Err(MultiError::Refused { code, .. }) if code == Code::NoNode => {
                    creator.ensure(dir, CreateMode::Persistent).await?;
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
                    attempts.after_connection_loss(client).await?;
                }
            }
        }
        Ok(None)
    }

    /// Creates the znode `path`, replacing one that has other data or belongs to another session. Returns `None` if
    /// the session ends first.
    ///
    /// # Errors
    /// If the server rejects a request, or every attempt loses its connection.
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
        let mut attempts = Attempts::default();
        while client.connected().await? == session {
            let creator = inherit_or_create(client, parent(path), transient_parent_mode(client)).await?;
            let mut ops = Vec::new();
            if must_replace {
                // Delete the old znode, so that watchers see that it was replaced.
                ops.push(delete(path));
                must_replace = false;
            }
            ops.push(creator.create_op(path, data, CreateMode::Ephemeral));

            match client.bound_to(session).multi(ops).await {
                Ok((_outcomes, czxid)) => return Ok(Some(ephemerals(czxid))),
                Err(MultiError::Refused { op: 0, code }) if code == Code::NoNode => {
                    creator.ensure(parent(path), transient_parent_mode(&creator)).await?;
                }
                Err(MultiError::Refused { code, .. }) if code != Code::NodeExists => {
                    return Err(ClientError::refused(code, path));
                }
                // The znode exists, or the outcome is unknown. Either way, it may be ours.
                Err(error) => {
                    client.sync(path).await?;
                    let existing = client.exists(path, NO_WATCH).await?;
                    if let Some(stat) = existing
                        && stat.ephemeral_owner == session
                        && has_data(client, path, data).await?
                    {
                        return Ok(Some(ephemerals(stat.czxid)));
                    }
                    must_replace = existing.is_some();
                    if error == MultiError::ConnectionLoss {
                        attempts.after_connection_loss(client).await?;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Creates the znode `path` unless it exists. Returns `None` if it exists, or if the session ends first.
    ///
    /// # Errors
    /// If the server rejects a request, or every attempt loses its connection.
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
        let mut attempts = Attempts::default();
        while client.connected().await? == session {
            let creator = creator_of_ephemerals(client, parent(path)).await?;
            let bound = creator.bound_to(session);
            match bound.create(path, data.as_bytes(), CreateMode::Ephemeral).await {
                Ok((_, stat)) => return Ok(Some(ephemerals(stat.czxid))),
                Err(Failure::Code(code)) if code == Code::NodeExists => return Ok(None),
                Err(Failure::Code(code)) if code == Code::NoNode => {
                    creator.ensure(parent(path), CreateMode::Persistent).await?;
                }
                Err(Failure::Code(code)) => return Err(ClientError::refused(code, path)),
                Err(Failure::SessionLost) => {}
                Err(Failure::ConnectionLoss) => {
                    client.sync(path).await?;
                    match client.get(path, NO_WATCH).await? {
                        Some(node) if node.data == data.as_bytes() => return Ok(Some(ephemerals(node.stat.czxid))),
                        Some(_) => return Ok(None),
                        None => attempts.after_connection_loss(client).await?,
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
                let change = self.client.next_change();
                if !self.has_session() {
                    return None;
                }
                change.wait().await;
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
