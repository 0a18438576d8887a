//! Writes and transactions.
//!
//! Invariant: a write whose outcome is unknown is never sent again, because only the caller knows whether that is safe.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use proto::record::{
    ANY_VERSION, Acl, CheckVersionRequest, CreateRequest, CreateTtlRequest, DeleteRequest, MultiOp, Request,
    SetAclRequest, SetAclResponse, SetDataRequest, Stat,
};
use tree::code::Code;

use crate::error::ClientError;
use crate::handle::{Client, millis};
use crate::path::{as_created, is_invalid_in_op, parent, validate};
use crate::znodes::{CreateMode, MultiError, OpOutcome, PARENT_RETRIES_MAX, decoded};

/// The create flags for a TTL, without and with a sequence number.
const TTL_FLAGS: i32 = 5;
const SEQUENTIAL_TTL_FLAGS: i32 = 6;

/// The mode, ACL, TTL and parents of a new znode. A [`CreateMode`] converts into it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct CreateOptions {
    mode: CreateMode,
    acl: Option<Vec<Acl<'static>>>,
    ttl: Option<Duration>,
    parents: Option<CreateMode>,
}

impl From<CreateMode> for CreateOptions {
    fn from(mode: CreateMode) -> CreateOptions {
        CreateOptions {
            mode,
            acl: None,
            ttl: None,
            parents: None,
        }
    }
}

impl CreateOptions {
    /// Uses this ACL instead of the client's default.
    pub fn acl(self, acl: impl Into<Vec<Acl<'static>>>) -> CreateOptions {
        CreateOptions {
            acl: Some(acl.into()),
            ..self
        }
    }

    /// Lets the server delete the znode once it has no children and has not been changed for `ttl`. This needs a
    /// persistent mode, and servers with `extendedTypesEnabled`.
    pub fn ttl(self, ttl: Duration) -> CreateOptions {
        CreateOptions { ttl: Some(ttl), ..self }
    }

    /// Creates missing ancestors, including the chroot. They are empty, and have the client's default ACL. `mode` must
    /// be [`CreateMode::Persistent`] or [`CreateMode::Container`].
    ///
    /// The ancestors are separate writes, which remain if the create or its transaction fails. That transaction must
    /// not create any of them itself.
    pub fn parents(self, mode: CreateMode) -> CreateOptions {
        CreateOptions {
            parents: Some(mode),
            ..self
        }
    }
}

/// Writes that are applied together or not at all. A `version` of `None` matches any version.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_client::{Client, ClientError};
/// use ringkeeper_client::CreateMode;
///
/// # async fn example(client: &Client) -> Result<(), ClientError> {
/// client
///     .transaction()
///     .delete("/orders/open/17", None)
///     .create("/orders/shipped/17", b"by rail", CreateMode::Persistent)
///     .commit()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing is written until commit is awaited"]
pub struct Transaction<'a> {
    client: &'a Client,
    ops: Vec<MultiOp<'a>>,
    paths: Vec<String>,
    /// The absolute path and the mode of each parent that is created if it is missing, by the index of its operation.
    parents: BTreeMap<usize, (String, CreateMode)>,
    /// The index of the first operation that cannot be sent.
    first_invalid: Option<usize>,
}

impl Client {
    /// Creates a znode, and returns its path. In a sequential mode, the path ends with the sequence number.
    ///
    /// # Errors
    /// If the server rejects the write, for example with [`Code::NodeExists`], or [`Code::NoNode`] if the parent is
    /// missing. After [`ClientError::ConnectionLoss`], the write may or may not have been applied.
    pub async fn create_znode(
        &self,
        path: &str,
        data: &[u8],
        options: impl Into<CreateOptions>,
    ) -> Result<String, ClientError> {
        let mut outcomes = self.transaction().create(path, data, options).commit().await?;
        match outcomes.pop() {
            Some(OpOutcome::Created(created)) => Ok(created.into()),
            _ => Err(ClientError::refused(Code::MarshallingError, path)),
        }
    }

    /// Replaces a znode's data, and returns its new metadata. If `version` is given, the data must have that version.
    ///
    /// # Errors
    /// Like [`create_znode`](Client::create_znode), for example [`Code::BadVersion`].
    pub async fn set_data(&self, path: &str, data: &[u8], version: Option<i32>) -> Result<Stat, ClientError> {
        validate(path)?;
        self.connected().await?;
        self.set(path, data, version.unwrap_or(ANY_VERSION))
            .await
            .map_err(|failure| self.error(failure, path))
    }

    /// Replaces a znode's ACL, and returns its new metadata. If `version` is given, the ACL must have that version.
    ///
    /// # Errors
    /// Like [`create_znode`](Client::create_znode), for example [`Code::InvalidAcl`].
    pub async fn set_acl(&self, path: &str, acl: &[Acl<'_>], version: Option<i32>) -> Result<Stat, ClientError> {
        let version = version.unwrap_or(ANY_VERSION);
        let request = Request::SetAcl(SetAclRequest {
            path: Some(path.into()),
            acl: Some(acl.to_vec()),
            version,
        });
        let record = self.write(&request, path).await?;
        let response: SetAclResponse = decoded(&record, path)?;
        Ok(response.stat)
    }

    /// Deletes a znode. If `version` is given, its data must have that version.
    ///
    /// # Errors
    /// Like [`create_znode`](Client::create_znode), for example [`Code::NoNode`] or [`Code::NotEmpty`].
    pub async fn delete(&self, path: &str, version: Option<i32>) -> Result<(), ClientError> {
        let request = DeleteRequest {
            path: Some(path.into()),
            version: version.unwrap_or(ANY_VERSION),
        };
        self.write(&Request::Delete(request), path).await?;
        Ok(())
    }

    /// Starts a transaction.
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction {
            client: self,
            ops: Vec::new(),
            paths: Vec::new(),
            parents: BTreeMap::new(),
            first_invalid: None,
        }
    }

    /// Sends a write, and returns the body of its reply.
    async fn write(&self, request: &Request<'_>, path: &str) -> Result<Vec<u8>, ClientError> {
        validate(path)?;
        // Waiting first separates an unreachable ensemble from a write whose outcome is unknown.
        self.connected().await?;
        self.request(request)
            .await
            .map(|reply| reply.record)
            .map_err(|failure| self.error(failure, path))
    }
}

impl<'a> Transaction<'a> {
    /// Creates a znode.
    pub fn create(mut self, path: &str, data: &'a [u8], options: impl Into<CreateOptions>) -> Transaction<'a> {
        let CreateOptions {
            mode,
            acl,
            ttl,
            parents,
        } = options.into();
        if let Some(parent_mode) = parents {
            self.add_parent(&as_created(path, mode as i32), parent_mode);
        }

        let acl = Some(acl.unwrap_or_else(|| self.client.default_acl()));
        let request = CreateRequest {
            path: Some(path.to_owned().into()),
            data: Some(data),
            acl,
            flags: mode as i32,
        };
        let op = match (mode, ttl) {
            (CreateMode::Container, None) => MultiOp::CreateContainer(request),
            (CreateMode::Persistent, Some(ttl)) => with_ttl(request, TTL_FLAGS, ttl),
            (CreateMode::PersistentSequential, Some(ttl)) => with_ttl(request, SEQUENTIAL_TTL_FLAGS, ttl),
            (_, Some(_)) => {
                // The other modes cannot have a TTL.
                self.reject_next_op();
                MultiOp::Create(request)
            }
            (_, None) => MultiOp::Create(request),
        };
        self.push(path, op)
    }

    /// Replaces a znode's data.
    pub fn set_data(self, path: &str, data: &'a [u8], version: Option<i32>) -> Transaction<'a> {
        let request = SetDataRequest {
            path: Some(path.to_owned().into()),
            data: Some(data),
            version: version.unwrap_or(ANY_VERSION),
        };
        self.push(path, MultiOp::SetData(request))
    }

    /// Deletes a znode.
    pub fn delete(self, path: &str, version: Option<i32>) -> Transaction<'a> {
        let request = DeleteRequest {
            path: Some(path.to_owned().into()),
            version: version.unwrap_or(ANY_VERSION),
        };
        self.push(path, MultiOp::Delete(request))
    }

    /// Requires that a znode exists with this version.
    pub fn check(self, path: &str, version: Option<i32>) -> Transaction<'a> {
        let request = CheckVersionRequest {
            path: Some(path.to_owned().into()),
            version: version.unwrap_or(ANY_VERSION),
        };
        self.push(path, MultiOp::Check(request))
    }

    /// Applies the operations, and returns the result of each.
    ///
    /// # Errors
    /// If the server rejects an operation, none is applied, and the error has that operation's path. After
    /// [`ClientError::ConnectionLoss`], all or none were applied.
    pub async fn commit(mut self) -> Result<Vec<OpOutcome>, ClientError> {
        if let Some(op) = self.first_invalid {
            return Err(self.refused(op, Code::BadArguments.to_i32()));
        }
        let mut retries_left = self.parents.len() + PARENT_RETRIES_MAX;
        loop {
            self.client.connected().await?;
            // Without parents to create, there is no second attempt.
            let ops = if self.parents.is_empty() {
                take(&mut self.ops)
            } else {
                self.ops.clone()
            };

            match self.client.multi(ops).await {
                Ok((outcomes, _zxid)) => return Ok(outcomes),
                Err(MultiError::Refused { op, code }) => match self.parents.get(&op) {
                    Some((parent, mode)) if code == Code::NoNode && retries_left > 0 => {
                        retries_left -= 1;
                        self.client.ensure_absolute(parent, *mode).await?;
                    }
                    _ => return Err(self.refused(op, code)),
                },
                Err(MultiError::ConnectionLoss) => return Err(ClientError::ConnectionLoss),
                Err(MultiError::SessionLost) => return Err(self.client.session_error()),
            }
        }
    }

    fn refused(&self, op: usize, code: i32) -> ClientError {
        ClientError::refused(code, self.paths.get(op).map_or("", String::as_str))
    }

    /// Records that the operation that is added next is invalid, which makes `commit` fail.
    fn reject_next_op(&mut self) {
        self.first_invalid.get_or_insert(self.ops.len());
    }

    /// Records that the next operation may need the parent of `path`.
    fn add_parent(&mut self, path: &str, mode: CreateMode) {
        if !matches!(mode, CreateMode::Persistent | CreateMode::Container) {
            self.reject_next_op();
        }
        let absolute = self.client.root().absolute(path);
        let parent = parent(&absolute).to_owned();
        self.parents.insert(self.ops.len(), (parent, mode));
    }

    fn push(mut self, path: &str, op: MultiOp<'a>) -> Transaction<'a> {
        if is_invalid_in_op(&op) {
            self.reject_next_op();
        }
        self.ops.push(op);
        self.paths.push(path.to_owned());
        self
    }
}

fn with_ttl(request: CreateRequest<'_>, flags: i32, ttl: Duration) -> MultiOp<'_> {
    let CreateRequest { path, data, acl, .. } = request;
    MultiOp::CreateTtl(CreateTtlRequest {
        path,
        data,
        acl,
        flags,
        ttl_ms: millis(ttl),
    })
}
