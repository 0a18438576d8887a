//! Reads, which are retried until they get a reply, and the low-level writes that recipes use.
//!
//! Those writes are sent only once, and return an error that a recipe can match exhaustively.
//!
//! Invariant: reading a missing znode is not an error.

use std::borrow::Cow;

use proto::jute::{Record, decode};
use proto::record::{
    ANY_VERSION, Acl, Create2Response, CreateRequest, DeleteRequest, ExistsRequest, ExistsResponse, GetAclRequest,
    GetAclResponse, GetChildrenRequest, GetChildrenResponse, GetDataRequest, GetDataResponse, Id, MultiOp,
    MultiRequest, MultiResponse, MultiResult, NO_WATCH, Request, SetDataRequest, SetDataResponse, Stat, SyncRequest,
};
use tree::code::Code;

use crate::core::{Failure, Reply, State};
use crate::error::ClientError;
use crate::handle::{Attempts, Client};
use crate::path::{is_invalid_in_op, validate};

/// The maximum number of times that missing parents are created again. One attempt may not be enough, because a server
/// can delete an empty container just before its child is created.
pub(crate) const PARENT_RETRIES_MAX: usize = 5;

/// The lifetime and naming of a new znode. The values are those of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    /// Exists until it is deleted.
    Persistent = 0,
    /// Exists until its session ends.
    Ephemeral = 1,
    /// Like `Persistent`, with the parent's sequence number appended to the name.
    PersistentSequential = 2,
    /// Like `Ephemeral`, with the parent's sequence number appended to the name.
    EphemeralSequential = 3,
    /// Deleted by the server some time after its last child is deleted.
    Container = 4,
}

/// A znode's data and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    /// The data. Null data is returned as empty.
    pub data: Vec<u8>,
    /// The metadata, as ZooKeeper defines it.
    pub stat: Stat,
}

/// The result of one operation in a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpOutcome {
    /// A znode was created at this path.
    Created(Box<str>),
    /// The result of any other operation.
    Other,
}

/// Why a multi failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MultiError {
    /// The server rejected one of the operations, so none was applied.
    Refused {
        /// The index of the operation.
        op: usize,
        /// The ZooKeeper error code.
        code: i32,
    },
    /// The connection was lost before the reply, so the multi may have been applied.
    ConnectionLoss,
    /// The session ended before the multi was sent.
    SessionLost,
}

fn create_request<'a>(path: String, data: &'a [u8], mode: CreateMode, acl: Vec<Acl<'a>>) -> CreateRequest<'a> {
    CreateRequest {
        path: Some(path.into()),
        data: Some(data),
        acl: Some(acl),
        flags: mode as i32,
    }
}

/// Builds a delete operation for a multi, for any version.
pub fn delete(path: impl Into<String>) -> MultiOp<'static> {
    MultiOp::Delete(DeleteRequest {
        path: Some(Cow::Owned(path.into())),
        version: ANY_VERSION,
    })
}

/// Builds a setData operation for a multi, conditional on `version`.
pub fn set<'a>(path: &'a str, data: &'a [u8], version: i32) -> MultiOp<'a> {
    MultiOp::SetData(SetDataRequest {
        path: Some(path.into()),
        data: Some(data),
        version,
    })
}

/// Decodes the body of a reply. `path` is used in the error.
pub fn decoded<'a, T: Record<'a>>(record: &'a [u8], path: &str) -> Result<T, ClientError> {
    decode(record).map_err(|_| ClientError::refused(Code::MarshallingError, path))
}

/// Rejects a multi that has an invalid path.
pub(crate) fn check_paths(ops: &[MultiOp<'_>]) -> Result<(), MultiError> {
    match ops.iter().position(is_invalid_in_op) {
        Some(op) => Err(MultiError::Refused {
            op,
            code: Code::BadArguments.to_i32(),
        }),
        None => Ok(()),
    }
}

/// Returns the error of a failed multi, which is in its results and not in its header.
fn check_results(results: &[MultiResult<'_>]) -> Result<(), MultiError> {
    for (op, result) in results.iter().enumerate() {
        // The operations before the failed one have code 0.
        if let MultiResult::Error(code) = *result
            && code != 0
        {
            return Err(MultiError::Refused { op, code });
        }
    }
    Ok(())
}

/// Converts an ACL entry to one that owns its strings.
pub fn owned_acl(acl: Acl<'_>) -> Acl<'static> {
    let owned = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
    let id = Id {
        scheme: acl.id.scheme.map(owned),
        id: acl.id.id.map(owned),
    };
    Acl { perms: acl.perms, id }
}

impl Client {
    /// Sends an idempotent request, and retries until it gets a reply. Returns `None` if the znode does not exist.
    ///
    /// # Errors
    /// If the server rejects the request.
    #[doc(hidden)]
    pub async fn read(&self, request: &Request<'_>, path: &str) -> Result<Option<Reply>, ClientError> {
        self.read_with(request, &[], path).await
    }

    /// Like [`read`](Client::read), and sends `suffix` after the request's record.
    pub(crate) async fn read_with(
        &self,
        request: &Request<'_>,
        suffix: &[u8],
        path: &str,
    ) -> Result<Option<Reply>, ClientError> {
        let mut attempts = Attempts::default();
        loop {
            match self.request_with(request, suffix).await {
                Ok(reply) => return Ok(Some(reply)),
                Err(Failure::Code(code)) if code == Code::NoNode => return Ok(None),
                Err(Failure::Code(code)) => return Err(ClientError::refused(code, path)),
                Err(Failure::ConnectionLoss) => attempts.after_connection_loss(self).await?,
                Err(Failure::SessionLost) => attempts.after_session_loss(self).await?,
            }
        }
    }

    /// Pipelines several reads, and retries each until it gets a reply. A result is `None` if its znode does not exist.
    ///
    /// # Errors
    /// A result is an error if the server rejects that request.
    #[doc(hidden)]
    pub async fn read_all(
        &self,
        requests: &[Request<'_>],
        paths: &[String],
    ) -> Vec<Result<Option<Reply>, ClientError>> {
        self.read_all_with(requests, &[], paths).await
    }

    /// Like [`read_all`](Client::read_all), and sends `suffix` after each request's record.
    pub(crate) async fn read_all_with(
        &self,
        requests: &[Request<'_>],
        suffix: &[u8],
        paths: &[String],
    ) -> Vec<Result<Option<Reply>, ClientError>> {
        let first_attempts = self.request_all_with(requests, suffix).await;

        let mut answers = Vec::with_capacity(requests.len());
        for ((request, path), first_attempt) in requests.iter().zip(paths).zip(first_attempts) {
            let answer = match first_attempt {
                Ok(reply) => Ok(Some(reply)),
                Err(Failure::Code(code)) if code == Code::NoNode => Ok(None),
                Err(Failure::Code(code)) => Err(ClientError::refused(code, path)),
                Err(Failure::ConnectionLoss | Failure::SessionLost) => self.read_with(request, suffix, path).await,
            };
            answers.push(answer);
        }
        answers
    }

    /// Reads a znode, or returns `None` if it does not exist. If it exists and `watch` is true, sets a one-time watch
    /// on its data, which [`events`](Client::events) and [`wait_for_change`](Client::wait_for_change) report.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn get(&self, path: &str, watch: bool) -> Result<Option<Znode>, ClientError> {
        let request = Request::GetData(GetDataRequest {
            path: path.into(),
            watch,
        });
        let Some(reply) = self.read(&request, path).await? else {
            return Ok(None);
        };
        let response: GetDataResponse<'_> = decoded(&reply.record, path)?;
        Ok(Some(Znode {
            data: response.data.unwrap_or_default().to_vec(),
            stat: response.stat,
        }))
    }

    /// Returns a znode's metadata, or `None` if it does not exist. If `watch` is true, watches for its creation,
    /// deletion or a data change.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn exists(&self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        let request = Request::Exists(ExistsRequest {
            path: path.into(),
            watch,
        });
        let Some(reply) = self.read(&request, path).await? else {
            return Ok(None);
        };
        let response: ExistsResponse = decoded(&reply.record, path)?;
        Ok(Some(response.stat))
    }

    /// Returns the names of a znode's children, in no particular order. If `watch` is true, sets a child watch.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn children(&self, path: &str, watch: bool) -> Result<Option<Vec<String>>, ClientError> {
        let request = Request::GetChildren(GetChildrenRequest {
            path: path.into(),
            watch,
        });
        let Some(reply) = self.read(&request, path).await? else {
            return Ok(None);
        };
        let response: GetChildrenResponse<'_> = decoded(&reply.record, path)?;
        Ok(Some(response.children.into_iter().map(Cow::into_owned).collect()))
    }

    /// Returns a znode's ACL and metadata, or `None` if it does not exist.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn get_acl(&self, path: &str) -> Result<Option<(Vec<Acl<'static>>, Stat)>, ClientError> {
        let request = Request::GetAcl(GetAclRequest { path: path.into() });
        let Some(reply) = self.read(&request, path).await? else {
            return Ok(None);
        };
        let response: GetAclResponse<'_> = decoded(&reply.record, path)?;
        let acl = response.acl.into_iter().map(owned_acl).collect();
        Ok(Some((acl, response.stat)))
    }

    /// Waits until this server has applied every write that any server acknowledged before the call.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn sync(&self, path: &str) -> Result<(), ClientError> {
        let request = Request::Sync(SyncRequest {
            path: Some(path.into()),
        });
        self.read(&request, path).await?;
        Ok(())
    }

    /// Applies the operations atomically. Returns the result of each, and the zxid.
    ///
    /// # Errors
    /// See [`MultiError`].
    #[doc(hidden)]
    pub async fn multi(&self, ops: Vec<MultiOp<'_>>) -> Result<(Vec<OpOutcome>, i64), MultiError> {
        check_paths(&ops)?;
        match self.request(&Request::Multi(MultiRequest { ops })).await {
            Ok(reply) => Ok((self.multi_outcomes(&reply)?, reply.zxid)),
            // An error of the whole request is attributed to its first operation.
            Err(Failure::Code(code)) => Err(MultiError::Refused { op: 0, code }),
            Err(Failure::ConnectionLoss) => Err(MultiError::ConnectionLoss),
            Err(Failure::SessionLost) => Err(MultiError::SessionLost),
        }
    }

    /// Decodes the reply to a multi, and records the znode that it has created.
    pub(crate) fn multi_outcomes(&self, reply: &Reply) -> Result<Vec<OpOutcome>, MultiError> {
        let undecodable = MultiError::Refused {
            op: 0,
            code: Code::MarshallingError.to_i32(),
        };
        let response: MultiResponse<'_> = decode(&reply.record).map_err(|_| undecodable)?;
        check_results(&response.results)?;

        let outcomes: Vec<OpOutcome> = response.results.iter().map(|result| self.outcome_of(result)).collect();
        let last_created = outcomes.iter().rfind(|outcome| **outcome != OpOutcome::Other);
        if let Some(OpOutcome::Created(path)) = last_created {
            self.note_created(path);
        }
        Ok(outcomes)
    }

    fn outcome_of(&self, result: &MultiResult<'_>) -> OpOutcome {
        match result {
            MultiResult::Create(response) => OpOutcome::Created(self.relative(&response.path)),
            MultiResult::Create2(response) => OpOutcome::Created(self.relative(&response.path)),
            _ => OpOutcome::Other,
        }
    }

    /// Builds a create operation for a multi, with the [default ACL](Client::set_default_acl).
    #[doc(hidden)]
    pub fn create_op<'a>(&self, path: impl Into<String>, data: &'a [u8], mode: CreateMode) -> MultiOp<'a> {
        MultiOp::Create(create_request(path.into(), data, mode, self.default_acl()))
    }

    /// Creates a znode with the [default ACL](Client::set_default_acl). The request is not retried.
    ///
    /// # Errors
    /// The same as [`request`](Client::request).
    #[doc(hidden)]
    pub async fn create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<(Box<str>, Stat), Failure> {
        let (created, stat) = self.send_create(path, data, mode).await?;
        self.note_created(&created);
        Ok((created, stat))
    }

    async fn send_create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<(Box<str>, Stat), Failure> {
        let request = create_request(path.to_owned(), data, mode, self.default_acl());
        let request = if mode == CreateMode::Container {
            Request::CreateContainer(request)
        } else {
            Request::Create2(request)
        };
        let reply = self.request(&request).await?;
        let response: Create2Response<'_> =
            decode(&reply.record).map_err(|_| Failure::Code(Code::MarshallingError.to_i32()))?;
        Ok((self.relative(&response.path), response.stat))
    }

    /// Sets a znode's data if its version matches; -1 matches any version. The request is not retried.
    ///
    /// # Errors
    /// The same as [`request`](Client::request).
    #[doc(hidden)]
    pub async fn set(&self, path: &str, data: &[u8], version: i32) -> Result<Stat, Failure> {
        let request = SetDataRequest {
            path: Some(path.into()),
            data: Some(data),
            version,
        };
        let reply = self.request(&Request::SetData(request)).await?;
        let response: SetDataResponse =
            decode(&reply.record).map_err(|_| Failure::Code(Code::MarshallingError.to_i32()))?;
        Ok(response.stat)
    }

    /// Deletes a znode regardless of its version, and retries until it is gone.
    ///
    /// # Errors
    /// If the server rejects the request. A missing znode is not an error.
    pub async fn remove(&self, path: &str) -> Result<(), ClientError> {
        let request = Request::Delete(DeleteRequest {
            path: Some(path.into()),
            version: ANY_VERSION,
        });
        self.read(&request, path).await?;
        Ok(())
    }

    /// Creates an empty znode unless it exists, and any missing ancestors, including the chroot.
    ///
    /// # Errors
    /// If the server rejects a create, or every attempt loses its connection.
    pub async fn ensure(&self, path: &str, mode: CreateMode) -> Result<(), ClientError> {
        // The empty path is the parent of a top-level znode.
        let path = if path.is_empty() { "/" } else { path };
        validate(path)?;
        self.ensure_absolute(&self.root().absolute(path), mode).await
    }

    /// Like [`ensure`](Client::ensure), for a path that includes the chroot.
    pub(crate) async fn ensure_absolute(&self, path: &str, mode: CreateMode) -> Result<(), ClientError> {
        let client = self.without_chroot();
        let mut retries_left = PARENT_RETRIES_MAX;
        loop {
            match client.create_each_level(path, mode).await {
                Err(error) if error.is(Code::NoNode) && retries_left > 0 => retries_left -= 1,
                Err(error) if error.is_closed() => return Err(error),
                Err(ClientError::Refused { code, path }) => {
                    return Err(ClientError::refused(code, &self.relative(&path)));
                }
                result => return result,
            }
        }
    }

    async fn create_each_level(&self, path: &str, mode: CreateMode) -> Result<(), ClientError> {
        // The first slash is the root, which always exists.
        for (ancestor_len, _) in path.match_indices('/').skip(1) {
            self.create_unless_present(&path[..ancestor_len], mode).await?;
        }
        self.create_unless_present(path, mode).await
    }

    async fn create_unless_present(&self, path: &str, mode: CreateMode) -> Result<(), ClientError> {
        let mut attempts = Attempts::default();
        let code = loop {
            match self.send_create(path, &[], mode).await {
                Ok(_) => return Ok(()),
                Err(Failure::Code(code)) => break code,
                // Retrying is safe, because `NodeExists` counts as success.
                Err(Failure::ConnectionLoss) => attempts.after_connection_loss(self).await?,
                Err(Failure::SessionLost) => attempts.after_session_loss(self).await?,
            }
        };

        if code == Code::NodeExists {
            return Ok(());
        }
        // Servers check the parent's ACL before they check whether the znode exists, so `NoAuth` can also mean that the
        // znode is already there.
        if code == Code::NoAuth && self.is_present(path).await? {
            return Ok(());
        }
        Err(ClientError::refused(code, path))
    }

    /// Removes the chroot from a path that the server returned.
    fn relative(&self, absolute: &str) -> Box<str> {
        self.root().relative(absolute).unwrap_or(absolute).into()
    }

    /// Converts the failure of a request for `path`.
    pub(crate) fn error(&self, failure: Failure, path: &str) -> ClientError {
        match failure {
            Failure::Code(code) => ClientError::refused(code, path),
            Failure::ConnectionLoss => ClientError::ConnectionLoss,
            Failure::SessionLost => self.session_error(),
        }
    }

    /// Returns the error for a request that failed because its session ended.
    pub(crate) fn session_error(&self) -> ClientError {
        match self.state() {
            State::AuthFailed => ClientError::AuthFailed,
            State::Closed => ClientError::closed(),
            State::Connected { .. } | State::Suspended | State::Lost => ClientError::SessionExpired,
        }
    }

    /// Returns whether a znode exists, even if the client may not read it.
    async fn is_present(&self, path: &str) -> Result<bool, ClientError> {
        self.sync(path).await?;
        match self.exists(path, NO_WATCH).await {
            Err(error) if error.is(Code::NoAuth) => Ok(true),
            result => result.map(|stat| stat.is_some()),
        }
    }
}
