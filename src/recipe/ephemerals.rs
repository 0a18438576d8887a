//! Nodes that live by our session: made exactly once, looked after, and taken back.
//!
//! Flow       [`queue`](Ephemerals::queue), [`announce`](Ephemerals::announce) or [`claim`](Ephemerals::claim) -> what they mean for a recipe -> [`Ephemerals::remove`], or the end
//!            of the session.
//! Invariant  a create whose answer was lost is looked for, on a server that knows of everything that was answered, before another
//!            is tried: nothing of ours stays behind, and nobody waits for himself.

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CommitError, Done, Life, delete, parent};
use futures_lite::future;
use proto::record::Stat;
use tree::code::Code;

/// Digits behind the name of a sequential node.
pub const DIGITS: usize = 10;

/// See the head of the file.
#[derive(Clone)]
pub struct Ephemerals {
    client: Client,
    /// Of one parent, in the order in which it counted them.
    paths: Vec<String>,
    /// The transaction that made them.
    czxid: i64,
    session: i64,
}

/// The number behind a sequential node's name.
pub fn number(name: &str) -> Option<i64> {
    let digits = name.get(name.len().checked_sub(DIGITS)?..)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// What stands before a name so that whoever made it finds it again.
struct Id([u64; 2]);

impl Id {
    fn new(client: &Client) -> Id {
        Id([client.random(), client.random()])
    }

    /// As Curator has it, or as kazoo has it. Where kazoo's names begin with a letter they sort behind Curator's numbers.
    fn before(&self, ending: &str) -> String {
        match ending.starts_with('-') {
            true => format!("_c_{}{ending}", uuid(self.0)),
            false => format!("{:016x}{:016x}{ending}", self.0[0] | 0xa << 60, self.0[1]),
        }
    }
}

/// As text, of version 4.
pub fn uuid([high, low]: [u64; 2]) -> String {
    let (high, low) = (high & !0xf000 | 0x4000, low & !(0b11 << 62) | 0b10 << 62);
    let (a, b, c, d, e) = (high >> 32, high >> 16 & 0xffff, high & 0xffff, low >> 48, low & 0xffff_ffff_ffff);
    format!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}")
}

impl Ephemerals {
    /// Makes sequential nodes below `dir`, one for each ending and all in one transaction, with an id before each ending. `None`
    /// when the session has ended meanwhile: what it may have made ends with it.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn queue(
        client: &Client,
        dir: &str,
        endings: &[&str],
        data: &[u8],
    ) -> Result<Option<Ephemerals>, ClientError> {
        let session = client.connected().await?;
        let id = Id::new(client);
        let prefixes: Vec<String> = endings.iter().map(|ending| format!("{dir}/{}", id.before(ending))).collect();
        let of = |paths, czxid| Ephemerals { client: client.clone(), paths, czxid, session };
        while client.connected().await? == session {
            let ops = prefixes.iter().map(|prefix| client.create_op(prefix.as_str(), data, Life::EphemeralSequential));
            match client.commit(ops.collect()).await {
                Ok((done, czxid)) => {
                    let path = |done| if let Done::Created(path) = done { Some(path.into_string()) } else { None };
                    return Ok(Some(of(done.into_iter().filter_map(path).collect(), czxid)));
                }
                Err(CommitError::Refused { code, .. }) if code == Code::NoNode.to_i32() => {
                    client.ensure(dir, Life::Persistent).await?;
                }
                Err(CommitError::Refused { code, .. }) => return Err(ClientError::refused(code, dir)),
                Err(CommitError::SessionLost) => {}
                Err(CommitError::Unknown) => {
                    let found = of(find(client, dir, &prefixes).await?, 0);
                    if found.paths.len() == prefixes.len()
                        && let Some(stat) = client.stat(&found.paths[0], false).await?
                    {
                        return Ok(Some(Ephemerals { czxid: stat.czxid, ..found }));
                    }
                    // Somebody has deleted the others.
                    found.remove().await;
                }
            }
        }
        Ok(None)
    }

    /// Makes the node `path`, in the place of one that another session may have there. `None` as for [`queue`](Ephemerals::queue).
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn announce(client: &Client, path: &str, data: &[u8]) -> Result<Option<Ephemerals>, ClientError> {
        let session = client.connected().await?;
        let mut before: Option<Stat> = None;
        while client.connected().await? == session {
            // Whoever watches learns that it is another.
            let old = before.take().map(|_| delete(path));
            let ops = old.into_iter().chain([client.create_op(path, data, Life::Ephemeral)]);
            match client.commit(ops.collect()).await {
                Ok((_, czxid)) => {
                    let paths = vec![path.to_owned()];
                    return Ok(Some(Ephemerals { client: client.clone(), paths, czxid, session }));
                }
                Err(CommitError::Refused { op: 0, code }) if code == Code::NoNode.to_i32() => {
                    client.ensure(parent(path), Life::Container).await?;
                }
                Err(CommitError::Refused { code, .. }) if code != Code::NodeExists.to_i32() => {
                    return Err(ClientError::refused(code, path));
                }
                Err(_) => {
                    client.sync(path).await?;
                    before = client.stat(path, false).await?;
                    if let Some(stat) = before.filter(|stat| stat.ephemeral_owner == session) {
                        let paths = vec![path.to_owned()];
                        return Ok(Some(Ephemerals { client: client.clone(), paths, czxid: stat.czxid, session }));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Makes the node `path` if nobody has it: else, or when the session has ended meanwhile, it is `None`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn claim(client: &Client, path: &str, owner: &str) -> Result<Option<Ephemerals>, ClientError> {
        let session = client.connected().await?;
        // By this we know our own.
        let data = format!("{owner} {}", uuid([client.random(), client.random()]));
        let of = |czxid| Ephemerals { client: client.clone(), paths: vec![path.to_owned()], czxid, session };
        while client.connected().await? == session {
            match client.create(path, data.as_bytes(), Life::Ephemeral).await {
                Ok((_, stat)) => return Ok(Some(of(stat.czxid))),
                Err(Failure::Code(code)) if code == Code::NodeExists.to_i32() => return Ok(None),
                Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => {
                    client.ensure(parent(path), Life::Persistent).await?;
                }
                Err(Failure::Code(code)) => return Err(ClientError::refused(code, path)),
                Err(Failure::SessionLost) => {}
                Err(Failure::Unknown) => {
                    client.sync(path).await?;
                    match client.get(path, false).await? {
                        Some(node) if node.data == data.as_bytes() => return Ok(Some(of(node.stat.czxid))),
                        Some(_) => return Ok(None),
                        None => {}
                    }
                }
            }
        }
        Ok(None)
    }

    /// The nodes.
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// The name of the first.
    pub fn name(&self) -> &str {
        self.paths[0].rsplit_once('/').map_or("", |(_, name)| name)
    }

    /// The session by which they live.
    pub fn session(&self) -> i64 {
        self.session
    }

    /// Greater than that of all that were made before: a fencing token.
    pub fn token(&self) -> i64 {
        self.czxid
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn has_session(&self) -> bool {
        self.client.session() == Some(self.session)
    }

    /// Runs `work` until it is done. Returns `None` if the session ends first, and does not poll `work` after that.
    pub(super) async fn during_session<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let session_ends = async {
            while self.has_session() {
                self.client.happened_since(self.client.happened()).await;
            }
            None
        };
        future::or(session_ends, async { Some(work.await) }).await
    }

    /// Deletes them, if they are still there: they go with their session.
    pub async fn remove(&self) {
        if self.paths.is_empty() {
            return;
        }
        let removed = async {
            if self.client.commit(self.paths.iter().map(|path| delete(path.as_str())).collect()).await.is_err() {
                for path in &self.paths {
                    // Refused, it stays until the session ends.
                    let _ = self.client.remove(path).await;
                }
            }
        };
        // After the session, a node of the same name belongs to another client.
        self.during_session(removed).await;
    }
}

/// Nodes below `dir` whose paths begin so, in the order of their numbers.
async fn find(client: &Client, dir: &str, prefixes: &[String]) -> Result<Vec<String>, ClientError> {
    client.sync(dir).await?;
    let children = client.children(dir, false).await?.unwrap_or_default();
    let paths = children.into_iter().map(|name| format!("{dir}/{name}"));
    let mut ours: Vec<String> =
        paths.filter(|path| prefixes.iter().any(|prefix| path.starts_with(prefix.as_str()))).collect();
    ours.sort_by_key(|path| number(path));
    Ok(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_uuids_of_the_random_kind() {
        assert_eq!(uuid([u64::MAX; 2]), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(uuid([0; 2]), "00000000-0000-4000-8000-000000000000");
    }

    #[test]
    fn a_number_has_ten_digits() {
        assert_eq!(number("x-lock-0000000012"), Some(12));
        assert_eq!(number("0000000012"), Some(12));
        for name in ["lock-000000001", "x-lock-00000000a2", "", "héllo-é"] {
            assert_eq!(number(name), None, "{name}");
        }
    }
}
