//! Writes records to an ensemble.
//!
//! Invariant: a znode that already exists with the same data, ACL and kind is left unchanged, so an interrupted command can
//! be repeated.

use std::fmt;

use client::internal::{Failure, decoded};
use client::path::parent;
use client::{Client, ClientError};
use futures_lite::future;
use output::errln;
use proto::record::{Acl, GetAclRequest, GetAclResponse, MultiOp, Request, SetAclRequest};
use serde_json::{Value, json};
use tree::acl::perms;
use tree::code::Code;

use super::{ZnodeKind, ZnodeRecord, is_staged};
use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::options::ANY_VERSION;
use crate::show::acl_text;
use crate::walk::reported_kind;
use crate::watch_flag::NO_WATCH;

/// Counts of what happened to the records that were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// Number of znodes that were created.
    pub created: u64,
    /// Number of existing znodes that differed and were overwritten.
    pub replaced: u64,
    /// Number of existing znodes that were already identical.
    pub same: u64,
}

/// What happened to one record.
#[derive(Clone, Copy)]
enum WriteOutcome {
    Created,
    Replaced,
    Unchanged,
}

impl WriteCounts {
    /// Adds the counts of `other` to these.
    pub fn add(&mut self, other: WriteCounts) {
        self.created += other.created;
        self.replaced += other.replaced;
        self.same += other.same;
    }

    /// Returns the counts as they are printed with `--json`.
    pub(crate) fn to_json(self) -> Value {
        json!({ "created": self.created, "replaced": self.replaced, "unchanged": self.same })
    }

    fn count(&mut self, outcome: WriteOutcome) {
        match outcome {
            WriteOutcome::Created => self.created += 1,
            WriteOutcome::Replaced => self.replaced += 1,
            WriteOutcome::Unchanged => self.same += 1,
        }
    }
}

impl fmt::Display for WriteCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WriteCounts {
            created,
            replaced,
            same,
        } = self;
        write!(f, "{created} created, {replaced} replaced, {same} unchanged")
    }
}

/// Creates the records below `root`, parents first. With `force`, they overwrite nodes that differ.
///
/// # Errors
/// If a server refuses a node, or a different node exists.
pub async fn write(client: &Client, root: &str, records: &[ZnodeRecord], force: bool) -> Result<WriteCounts, CliError> {
    let mut written = WriteCounts::default();
    let records = match records {
        // The root of the whole tree cannot be created, only compared and overwritten.
        [top, rest @ ..] if root.is_empty() && top.path.is_empty() => {
            let outcome = replace(client, "/", top, force).await?;
            written.count(outcome.unwrap_or(WriteOutcome::Unchanged));
            rest
        }
        all => all,
    };

    let requests: Vec<Request<'_>> = records.iter().map(|record| create_request(record, root)).collect();
    let replies = client.request_all(&requests).await;
    for (record, reply) in records.iter().zip(replies) {
        let outcome = match reply {
            Ok(_) => WriteOutcome::Created,
            Err(failure) => recover(client, root, record, force, failure).await?,
        };
        written.count(outcome);
    }
    Ok(written)
}

fn create_request<'r>(record: &'r ZnodeRecord, root: &str) -> Request<'r> {
    match record.op(root) {
        MultiOp::CreateContainer(create) => Request::CreateContainer(create),
        MultiOp::CreateTtl(create) => Request::CreateTtl(create),
        MultiOp::Create(create) => Request::Create(create),
        _ => unreachable!("records only produce create operations"),
    }
}

/// Completes a record whose create has failed, or whose reply was lost.
async fn recover(
    client: &Client,
    root: &str,
    record: &ZnodeRecord,
    force: bool,
    mut failure: Failure,
) -> Result<WriteOutcome, CliError> {
    let path = format!("{root}{}", record.path);
    let has_ttl = matches!(record.kind, Some(ZnodeKind::Ttl(_)));
    for attempt in 0..ATTEMPTS_MAX {
        let is_first_attempt = attempt == 0;
        match failure {
            Failure::Code(code) if code == Code::NodeExists.to_i32() => {
                if let Some(outcome) = replace(client, &path, record, force).await? {
                    return Ok(outcome);
                }
            }
            // A server checks the parent's ACL before it checks for an existing node, so `NoAuth` may also mean that
            // the node already exists.
            Failure::Code(code) if code == Code::NoAuth.to_i32() => {
                match replace(client, &path, record, force).await? {
                    Some(outcome) => return Ok(outcome),
                    // The node does not exist. Retry once, because the parent's ACL may have been set after this create
                    // was sent.
                    None if is_first_attempt => {}
                    None => return Err(CliError::refused(code, &path)),
                }
            }
            // The parent did not exist. Retry once, because the parent's own create may have been repeated after this
            // one was sent.
            Failure::Code(code) if code == Code::NoNode.to_i32() && is_first_attempt => {}
            Failure::Code(code) if code == Code::NoNode.to_i32() => return Err(CliError::refused(code, parent(&path))),
            Failure::Code(code) if code == Code::Unimplemented.to_i32() && has_ttl => {
                let advice = "The znode has a TTL, so the target's servers need extendedTypesEnabled=true";
                return Err(CliError::refused(code, &path).followed_by(advice));
            }
            Failure::Code(code) => return Err(CliError::refused(code, &path)),
            Failure::ConnectionLoss | Failure::SessionLost => {
                client
                    .connected()
                    .await
                    .map_err(|error| CliError::about(error, &path))?;
            }
        }

        match client.request(&create_request(record, root)).await {
            Ok(_) => return Ok(WriteOutcome::Created),
            Err(next) => failure = next,
        }
    }

    let bytes = record.data.as_ref().map_or(0, Vec::len);
    Err(format!("creating {path} failed {ATTEMPTS_MAX} times: check that its {bytes} bytes fit jute.maxbuffer").into())
}

/// Makes an existing node equal to the record. Returns `None` if it does not exist.
async fn replace(
    client: &Client,
    path: &str,
    record: &ZnodeRecord,
    force: bool,
) -> Result<Option<WriteOutcome>, CliError> {
    let map_error = |error: ClientError| CliError::about(error, path);
    let (node, kind) = future::zip(client.get(path, NO_WATCH), existing_kind(client, path)).await;
    let Some(node) = node.map_err(map_error)? else {
        return Ok(None);
    };
    if node.stat.ephemeral_owner != 0 {
        return Err(format!("{path} already exists as an ephemeral node, which would vanish with its session").into());
    }
    if let Some(existing) = kind.map_err(map_error)?
        && let Some(wanted) = record.kind
    {
        check_kind(path, existing, wanted, force)?;
    }

    let get_acl = Request::GetAcl(GetAclRequest { path: path.into() });
    let Some(reply) = client.read(&get_acl, path).await.map_err(map_error)? else {
        return Ok(None);
    };
    let GetAclResponse { acl, .. } = decoded(&reply.record, path).map_err(map_error)?;
    let existing = ExistingZnode {
        client,
        path,
        data: &node.data,
        acl: &acl,
    };

    let is_same_data = existing.has_data_of(record);
    let is_same = is_same_data && existing.has_acl_of(record);
    if !is_same && !force {
        let difference = if is_same_data {
            "a different ACL"
        } else {
            "different data"
        };
        return Err(format!("{path} already exists with {difference}; -f overwrites it").into());
    }

    existing.update(record).await?;
    let outcome = if is_same {
        WriteOutcome::Unchanged
    } else {
        WriteOutcome::Replaced
    };
    Ok(Some(outcome))
}

/// Returns the kind of the znode at `path`, if it exists and the server reports it.
async fn existing_kind(client: &Client, path: &str) -> Result<Option<ZnodeKind>, ClientError> {
    let mut results = client.stats_and_kinds(&[path.to_owned()]).await;
    let found = results.pop().expect("each path has a result")?;
    Ok(found.as_ref().and_then(reported_kind).and_then(ZnodeKind::from_owner))
}

/// Fails if an existing znode has another kind than its record, because no request can change that. `force` accepts a
/// persistent znode, which cannot vanish earlier than the original.
fn check_kind(path: &str, existing: ZnodeKind, wanted: ZnodeKind, force: bool) -> Result<(), CliError> {
    if existing == wanted {
        return Ok(());
    }
    let conflict = format!("{path} already exists as {existing} instead of {wanted}");
    match existing {
        ZnodeKind::Persistent if force => {
            errln!("warning: {conflict}, and stays one");
            Ok(())
        }
        ZnodeKind::Persistent => Err(format!("{conflict}; delete it first, or accept that with -f").into()),
        _ => Err(format!("{conflict}, and would vanish with its data; delete it first").into()),
    }
}

/// A znode at a record's path, as it was before it is overwritten.
struct ExistingZnode<'a> {
    client: &'a Client,
    path: &'a str,
    data: &'a [u8],
    acl: &'a [Acl<'a>],
}

impl ExistingZnode<'_> {
    fn has_data_of(&self, record: &ZnodeRecord) -> bool {
        self.data == record.data.as_deref().unwrap_or_default()
    }

    fn has_acl_of(&self, record: &ZnodeRecord) -> bool {
        final_acl(self.acl) == final_acl(&record.acl)
    }

    /// Sets the data and the ACL where they differ, in an order that never exposes secret data.
    ///
    /// Data is secret if the record's ACL does not let every client read. Data that is not secret is written before the
    /// ACL. Secret data is written while the znode is unreadable if the ACL changes, and after the ACL otherwise.
    async fn update(&self, record: &ZnodeRecord) -> Result<(), CliError> {
        let is_same_data = self.has_data_of(record);
        let is_same_acl = self.has_acl_of(record);
        let is_secret = !record.grants_anyone(perms::READ);

        if !is_same_data && !is_secret {
            self.set_data(record).await?;
        } else if !is_same_data && !is_same_acl {
            self.set_data_while_unreadable(record).await?;
        }

        let lacks_staged_entry = record
            .acl
            .iter()
            .any(|entry| is_staged(entry) && !self.acl.contains(entry));
        if !is_same_acl || lacks_staged_entry {
            match self.set_acl(record.acl.clone()).await {
                Ok(()) => {}
                // The final ACL is already in place, and only adding the staged entries was refused, which needs admin
                // permission. The copy can succeed without them, if the children already exist or the ACL allows
                // creating them.
                Err(Failure::Code(code)) if is_same_acl && code == Code::NoAuth.to_i32() => {}
                Err(failure) => return Err(CliError::failed(failure, self.path)),
            }
        }

        // Secret data under an unchanged ACL is written last, because the write may need the staged entries.
        if !is_same_data && is_secret && is_same_acl {
            self.set_data(record).await?;
        }
        Ok(())
    }

    /// Sets the data under an ACL that lets only this command read. Otherwise the old ACL would expose the new data,
    /// or the new ACL the old data.
    async fn set_data_while_unreadable(&self, record: &ZnodeRecord) -> Result<(), CliError> {
        let failed = |failure| CliError::failed(failure, self.path);
        let mut unreadable = self.acl.to_vec();
        for entry in &mut unreadable {
            entry.perms &= !perms::READ;
        }
        unreadable.extend(record.acl.iter().filter(|entry| is_staged(entry)).cloned());
        self.set_acl(unreadable).await.map_err(failed)?;

        let result = self.set_data(record).await;
        // Restore the old ACL only if the old data is known to be in place. After a lost connection, the write may have
        // succeeded, and the old ACL would then expose the new data.
        if result.is_err() && self.still_has_old_data().await {
            self.set_acl(self.acl.to_vec()).await.map_err(failed)?;
        }
        result
    }

    /// Returns whether the znode is known to have its old data. Returns false if that cannot be checked.
    async fn still_has_old_data(&self) -> bool {
        if self.client.sync(self.path).await.is_err() {
            return false;
        }
        let current = self.client.get(self.path, NO_WATCH).await;
        matches!(current, Ok(Some(znode)) if znode.data == self.data)
    }

    async fn set_data(&self, record: &ZnodeRecord) -> Result<(), CliError> {
        let data = record.data.as_deref().unwrap_or_default();
        match self.client.set(self.path, data, ANY_VERSION).await {
            Ok(_) => Ok(()),
            Err(failure) => Err(CliError::failed_write(failure, self.path, data.len())),
        }
    }

    async fn set_acl(&self, acl: Vec<Acl<'_>>) -> Result<(), Failure> {
        let request = Request::SetAcl(SetAclRequest {
            path: Some(self.path.into()),
            acl: Some(acl),
            version: ANY_VERSION,
        });
        self.client.request(&request).await?;
        Ok(())
    }
}

/// Returns the entries that remain after the copy, as text.
fn final_acl(acl: &[Acl<'_>]) -> Vec<String> {
    acl.iter().filter(|entry| !is_staged(entry)).map(acl_text).collect()
}
