//! Nodes, as code that waits reads and writes them.
//!
//! Flow       a read is asked again until there is an answer.  A write is asked once: only whoever wrote knows what it means that
//!            nobody can say whether it was done.
//! Invariant  a missing node is no error for who reads.

use std::borrow::Cow;

use proto::jute::{Record, decode};
use proto::record::{
    Acl, Create2Response, CreateRequest, DeleteRequest, ExistsRequest, ExistsResponse, GetChildrenRequest,
    GetChildrenResponse, GetDataRequest, GetDataResponse, MultiOp, MultiRequest, MultiResponse, MultiResult, Request,
    SetDataRequest, SetDataResponse, Stat, SyncRequest,
};
use tree::code::Code;

use crate::core::{Failure, Reply, State};
use crate::error::ClientError;
use crate::handle::Client;

/// How long a node lives. The numbers are the wire's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Until somebody deletes it.
    Persistent = 0,
    /// As long as its session.
    Ephemeral = 1,
    /// As `Persistent`, with a number behind its name that its parent counts.
    PersistentSequential = 2,
    /// As `Ephemeral`, with such a number.
    EphemeralSequential = 3,
    /// Until its last child is gone for a while.
    Container = 4,
}

/// A node's data, and what is known of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    /// Empty, too, where it has none.
    pub data: Vec<u8>,
    /// See ZooKeeper's.
    pub stat: Stat,
}

/// What an operation of a multi has led to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// A node was created: its path.
    Created(Box<str>),
    /// Anything else.
    Other,
}

/// Why a multi did nothing, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitError {
    /// One of the operations is refused, with this code.
    Refused {
        /// Which.
        op: usize,
        /// Why.
        code: i32,
    },
    /// The connection was lost before the answer.
    Unknown,
    /// The session ended before it was sent.
    SessionLost,
}

/// A create for a multi, with the open ACL. [`Client::create_op`] uses the client's ACL.
pub fn create(path: impl Into<String>, data: &[u8], life: Life) -> MultiOp<'_> {
    MultiOp::Create(create_request(path.into(), data, life, vec![Acl::open()]))
}

fn create_request<'a>(path: String, data: &'a [u8], life: Life, acl: Vec<Acl<'a>>) -> CreateRequest<'a> {
    CreateRequest { path: Some(path.into()), data: Some(data), acl: Some(acl), flags: life as i32 }
}

/// A delete for a multi, whatever the version.
pub fn delete(path: impl Into<String>) -> MultiOp<'static> {
    MultiOp::Delete(DeleteRequest { path: Some(Cow::Owned(path.into())), version: -1 })
}

/// A write for a multi, to this version only.
pub fn set<'a>(path: &'a str, data: &'a [u8], version: i32) -> MultiOp<'a> {
    MultiOp::SetData(SetDataRequest { path: Some(path.into()), data: Some(data), version })
}

/// A node's parent; empty for the root's children.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// A record of an answer to what was asked of a node.
pub fn decoded<'a, T: Record<'a>>(record: &'a [u8], path: &str) -> Result<T, ClientError> {
    decode(record).map_err(|_| ClientError::refused(Code::MarshallingError.to_i32(), path))
}

impl Client {
    /// Waits for a session that is connected, and says which it is.
    ///
    /// # Errors
    /// When there will be none any more.
    pub async fn connected(&self) -> Result<i64, ClientError> {
        loop {
            let happened = self.happened();
            match (self.state(), self.session()) {
                (State::Connected { .. }, Some(session)) => return Ok(session),
                (State::Refused, _) => return Err(ClientError::NotBelieved),
                (State::Closed, _) => return Err(ClientError::Over),
                _ => self.happened_since(happened).await,
            }
        }
    }

    /// Asks until there is an answer; for reads. `None` if there is no such node.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn read(&self, request: &Request<'_>, path: &str) -> Result<Option<Reply>, ClientError> {
        loop {
            match self.ask(request).await {
                Ok(reply) => return Ok(Some(reply)),
                Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => return Ok(None),
                Err(Failure::Code(code)) => return Err(ClientError::refused(code, path)),
                Err(Failure::Unknown | Failure::SessionLost) => drop(self.connected().await?),
            }
        }
    }

    /// Reads several things at once, until there is an answer to each; `None` where there is no such node.
    ///
    /// # Errors
    /// For each that the server refuses.
    pub async fn read_all(
        &self,
        requests: &[Request<'_>],
        paths: &[String],
    ) -> Vec<Result<Option<Reply>, ClientError>> {
        let mut answers = Vec::with_capacity(requests.len());
        for ((request, path), answer) in requests.iter().zip(paths).zip(self.ask_all(requests).await) {
            answers.push(match answer {
                Ok(reply) => Ok(Some(reply)),
                Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => Ok(None),
                Err(Failure::Code(code)) => Err(ClientError::refused(code, path)),
                Err(Failure::Unknown | Failure::SessionLost) => self.read(request, path).await,
            });
        }
        answers
    }

    /// A node, watched until its data changes if `watch` says so. A missing one is not watched.
    ///
    /// # Errors
    /// As [`read`](Client::read).
    pub async fn get(&self, path: &str, watch: bool) -> Result<Option<Znode>, ClientError> {
        let request = Request::GetData(GetDataRequest { path: path.into(), watch });
        let Some(reply) = self.read(&request, path).await? else { return Ok(None) };
        let response: GetDataResponse<'_> = decoded(&reply.record, path)?;
        Ok(Some(Znode { data: response.data.unwrap_or_default().to_vec(), stat: response.stat }))
    }

    /// Whether a node is there, watched until it changes, comes or goes if `watch` says so.
    ///
    /// # Errors
    /// As [`read`](Client::read).
    pub async fn stat(&self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        let request = Request::Exists(ExistsRequest { path: path.into(), watch });
        let Some(reply) = self.read(&request, path).await? else { return Ok(None) };
        Ok(Some(decoded::<ExistsResponse>(&reply.record, path)?.stat))
    }

    /// The names of a node's children, in no order, watched until there are others if `watch` says so.
    ///
    /// # Errors
    /// As [`read`](Client::read).
    pub async fn children(&self, path: &str, watch: bool) -> Result<Option<Vec<String>>, ClientError> {
        let request = Request::GetChildren(GetChildrenRequest { path: path.into(), watch });
        let Some(reply) = self.read(&request, path).await? else { return Ok(None) };
        let response: GetChildrenResponse<'_> = decoded(&reply.record, path)?;
        Ok(Some(response.children.into_iter().map(Cow::into_owned).collect()))
    }

    /// Waits until this server has everything that was answered by any before.
    ///
    /// # Errors
    /// As [`read`](Client::read).
    pub async fn sync(&self, path: &str) -> Result<(), ClientError> {
        self.read(&Request::Sync(SyncRequest { path: Some(path.into()) }), path).await.map(drop)
    }

    /// Does all of it or nothing, and says what has come of each.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit(&self, ops: Vec<MultiOp<'_>>) -> Result<(Vec<Done>, i64), CommitError> {
        let undecodable = CommitError::Refused { op: 0, code: Code::MarshallingError.to_i32() };
        let reply = match self.ask(&Request::Multi(MultiRequest { ops })).await {
            Ok(reply) => reply,
            Err(Failure::Code(code)) => return Err(CommitError::Refused { op: 0, code }),
            Err(Failure::Unknown) => return Err(CommitError::Unknown),
            Err(Failure::SessionLost) => return Err(CommitError::SessionLost),
        };
        let response: MultiResponse<'_> = decode(&reply.record).map_err(|_| undecodable)?;
        // The answer is none of failure, but its parts are; those before the one that failed would have worked.
        let failed = |result: &MultiResult<'_>| match result {
            MultiResult::Error(code) if *code != 0 => Some(*code),
            _ => None,
        };
        if let Some((op, code)) =
            response.results.iter().enumerate().find_map(|(op, result)| Some((op, failed(result)?)))
        {
            return Err(CommitError::Refused { op, code });
        }
        let done = response.results.into_iter().map(|result| match result {
            MultiResult::Create(response) => Done::Created(response.path.into()),
            MultiResult::Create2(response) => Done::Created(response.path.into()),
            _ => Done::Other,
        });
        let done: Vec<Done> = done.collect();
        if let Some(Done::Created(path)) = done.iter().rfind(|done| **done != Done::Other) {
            self.note_created(path);
        }
        Ok((done, reply.zxid))
    }

    /// A create for a multi, with the [default ACL](Client::set_default_acl).
    pub fn create_op<'a>(&self, path: impl Into<String>, data: &'a [u8], life: Life) -> MultiOp<'a> {
        MultiOp::Create(create_request(path.into(), data, life, self.default_acl()))
    }

    /// Creates a node with the [default ACL](Client::set_default_acl), once.
    ///
    /// # Errors
    /// As [`ask`](Client::ask).
    pub async fn create(&self, path: &str, data: &[u8], life: Life) -> Result<(Box<str>, Stat), Failure> {
        self.send_create(path, data, life).await.inspect(|(path, _)| self.note_created(path))
    }

    async fn send_create(&self, path: &str, data: &[u8], life: Life) -> Result<(Box<str>, Stat), Failure> {
        let request = create_request(path.to_owned(), data, life, self.default_acl());
        let is_container = life == Life::Container;
        let request = if is_container { Request::CreateContainer(request) } else { Request::Create2(request) };
        let reply = self.ask(&request).await?;
        let response: Create2Response<'_> =
            decode(&reply.record).map_err(|_| Failure::Code(Code::MarshallingError.to_i32()))?;
        Ok((response.path.into(), response.stat))
    }

    /// Writes a node's data, once, if it has this version; -1 is any.
    ///
    /// # Errors
    /// As [`ask`](Client::ask).
    pub async fn set(&self, path: &str, data: &[u8], version: i32) -> Result<Stat, Failure> {
        let request = SetDataRequest { path: Some(path.into()), data: Some(data), version };
        let reply = self.ask(&Request::SetData(request)).await?;
        let response: SetDataResponse =
            decode(&reply.record).map_err(|_| Failure::Code(Code::MarshallingError.to_i32()))?;
        Ok(response.stat)
    }

    /// Deletes a node, whatever its version: until it is gone.
    ///
    /// # Errors
    /// When the server refuses. A missing node is as good as a deleted one.
    pub async fn remove(&self, path: &str) -> Result<(), ClientError> {
        self.read(&Request::Delete(DeleteRequest { path: Some(path.into()), version: -1 }), path).await.map(drop)
    }

    /// Makes a node without data, and whatever is missing above it.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn ensure(&self, path: &str, life: Life) -> Result<(), ClientError> {
        let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
        for end in ends {
            loop {
                match self.send_create(&path[..end], &[], life).await {
                    Ok(_) => break,
                    Err(Failure::Code(code)) if code == Code::NodeExists.to_i32() => break,
                    // Servers check the parent's ACL first, so they also refuse a node that exists.
                    Err(Failure::Code(code)) if code == Code::NoAuth.to_i32() && self.exists(&path[..end]).await? => {
                        break;
                    }
                    Err(Failure::Code(code)) => return Err(ClientError::refused(code, &path[..end])),
                    // Done twice it is the same.
                    Err(Failure::Unknown | Failure::SessionLost) => drop(self.connected().await?),
                }
            }
        }
        Ok(())
    }

    /// Whether a node exists, even one that we may not read.
    async fn exists(&self, path: &str) -> Result<bool, ClientError> {
        self.sync(path).await?;
        match self.stat(path, false).await {
            Err(error) if error.is(Code::NoAuth) => Ok(true),
            result => result.map(|stat| stat.is_some()),
        }
    }
}
