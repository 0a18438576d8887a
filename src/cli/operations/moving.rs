//! `mv`: moves a subtree, within an ensemble or to another one.
//!
//! A small subtree within one session is read, checked for changes, and then created and deleted in a single
//! transaction. Any other subtree, and one with a sequence counter to restore, is copied, checked for changes, and
//! then deleted in batches, children first.
//!
//! Invariant: a znode is deleted only if it was copied, and only at the version that was copied. The server enforces
//! the data version and that the znode has no children. The protocol has no such condition for the ACL version, or for
//! a znode that was deleted and created again, so those are checked one round trip before the delete.
//!
//! The path and the `Stat` of every znode are kept in memory, but not its data.

use client::error::ClientError;
use client::znodes::{CreateMode, MultiError, decoded, parent};
use proto::record::{DeleteRequest, ExistsRequest, ExistsResponse, MultiOp, Request, Stat};
use tree::code::Code;

use crate::copier::{Copier, progress};
use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::options::ParsedArgs;
use crate::overlap::{Overlap, overlap, relative};
use crate::records::CopiedZnode;
use crate::session::{Cli, ZnodeLocation};
use crate::show::acl_text;
use crate::staged_acl::StagedAcls;
use crate::walk::{Walk, WalkDetail};

/// Number of znodes that are checked or deleted in one batch.
const BATCH_LEN: usize = 100;
/// Limits of a move in one transaction, which must fit the servers' `jute.maxbuffer`.
const ATOMIC_NODES_MAX: usize = 500;
const ATOMIC_BYTES_MAX: usize = 512 << 10;
/// The subtree that is reserved for the servers.
const RESERVED: &str = "/zookeeper";

/// A source node as it was when it was read.
struct Original {
    /// The path relative to the source.
    path: String,
    stat: Stat,
}

/// Reads the source, parents first, and remembers the version of each node.
struct MoveSource<'p> {
    location: &'p ZnodeLocation,
    walk: Walk,
    originals: Vec<Original>,
}

pub(super) async fn mv(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let from = cli.locate(&args.words[0]).await?;
    let to = cli.locate(&args.words[1]).await?;
    let copier = Copier::new(cli, &to, args.has("f"), acls);
    from.while_responsive(to.while_responsive(Box::pin(move_subtree(&from, &to, copier))))
        .await
}

async fn move_subtree(from: &ZnodeLocation, to: &ZnodeLocation, mut copier: Copier<'_>) -> Result<(), CliError> {
    check_movable(from, to).await?;
    let mut source = MoveSource::open(from).await?;
    let (records, is_small) = source.read_start(to).await?;
    if records.is_empty() {
        return Err(from.missing());
    }
    if is_small && from.client.is_same(&to.client) && !(copier.force && to.exists("").await?) {
        return move_atomically(from, to, &records, &source.originals).await;
    }
    let copied = async {
        copier.start().await?;
        for record in records {
            copier.push(record).await?;
        }
        while let Some(record) = source.next().await? {
            copier.push(record).await?;
        }
        copier.finish().await?;
        check_unchanged(from, &source.originals).await
    };
    let retry = "After fixing the cause, run mv again with -f";
    let outcome = format!(
        "Nothing was deleted, and {} may hold an incomplete copy. {retry}",
        to.name("")
    );
    copied.await.map_err(|error| error.followed_by(&outcome))?;
    let outcome = format!("The nodes that were not moved remain in {}. {retry}", from.name(""));
    delete_copied(from, &source.originals)
        .await
        .map_err(|error| error.followed_by(&outcome))
}

async fn check_movable(from: &ZnodeLocation, to: &ZnodeLocation) -> Result<(), CliError> {
    let source = from.name("");
    let target = to.name("");
    if from.path.is_empty() || relative(&from.path, RESERVED).is_some() {
        return Err(format!("cannot move {source}: the servers need {RESERVED}. Name another subtree").into());
    }
    let (inner, outer) = match overlap(from, to).await? {
        None => return Ok(()),
        Some(Overlap::TargetInSource) => (target, source),
        Some(Overlap::SourceInTarget(_)) => (source, target),
    };
    Err(format!("{inner} is within {outer} on the same ensemble. Nothing was changed; choose another target").into())
}

impl<'p> MoveSource<'p> {
    async fn open(location: &'p ZnodeLocation) -> Result<MoveSource<'p>, CliError> {
        location.sync().await?;
        let walk = location.walk(WalkDetail::All).await?;
        Ok(MoveSource {
            location,
            walk,
            originals: Vec::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<CopiedZnode>, CliError> {
        let visit = self
            .walk
            .next_node()
            .await
            .map_err(|error| self.location.map_error(error))?;
        let Some(visit) = visit else { return Ok(None) };
        let original = Original {
            path: visit.path.clone(),
            stat: visit.stat,
        };
        let Some(record) = CopiedZnode::from_visit(self.location, visit)? else {
            let name = self.location.name(&original.path);
            return Err(format!("{name} is ephemeral and cannot be moved: stop the client that owns it first").into());
        };
        self.originals.push(original);
        Ok(Some(record))
    }

    /// Reads as many nodes as one transaction can move. Also returns whether that is the whole subtree.
    async fn read_start(&mut self, to: &ZnodeLocation) -> Result<(Vec<CopiedZnode>, bool), CliError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some(znode) = self.next().await? {
            let record = &znode.record;
            bytes += self.location.path.len() + to.path.len() + 2 * record.path.len();
            bytes += record.data.as_ref().map_or(0, Vec::len);
            bytes += record.acl.iter().map(|acl| acl_text(acl).len()).sum::<usize>();
            let children = self.originals[records.len()].stat.num_children.unsigned_abs();
            let has_gap = znode.next_sequence.is_some_and(|next| next > children);
            records.push(znode);
            if records.len() > ATOMIC_NODES_MAX || bytes > ATOMIC_BYTES_MAX || has_gap {
                return Ok((records, false));
            }
        }
        Ok((records, true))
    }
}

impl Original {
    fn delete(&self, from: &ZnodeLocation) -> MultiOp<'static> {
        let path = Some(format!("{}{}", from.path, self.path).into());
        MultiOp::Delete(DeleteRequest {
            path,
            version: self.stat.version,
        })
    }

    /// Returns whether `now` describes the same znode, with the same data and ACL.
    fn matches(&self, now: &Stat) -> bool {
        (now.czxid, now.mzxid, now.aversion) == (self.stat.czxid, self.stat.mzxid, self.stat.aversion)
    }

    fn changed(&self, from: &ZnodeLocation) -> CliError {
        format!(
            "another client changed {} or its children during the move",
            from.name(&self.path)
        )
        .into()
    }

    /// Returns the error for a delete of this znode that the server rejected.
    fn refused(&self, from: &ZnodeLocation, code: i32) -> CliError {
        let is_conflict = [Code::BadVersion, Code::NotEmpty, Code::NoNode]
            .iter()
            .any(|known| known.to_i32() == code);
        if is_conflict {
            self.changed(from)
        } else {
            CliError::refused(code, &from.name(&self.path))
        }
    }
}

async fn move_atomically(
    from: &ZnodeLocation,
    to: &ZnodeLocation,
    records: &[CopiedZnode],
    originals: &[Original],
) -> Result<(), CliError> {
    let outcome = "Nothing was moved";
    let ancestors = missing_ancestors(to).await?;
    check_unchanged(from, originals)
        .await
        .map_err(|error| error.followed_by(outcome))?;
    let creates = ancestors
        .iter()
        .map(|path| to.client.create_op(*path, &[], CreateMode::Persistent));
    let creates = creates.chain(records.iter().map(|znode| znode.record.op(&to.path)));
    let deletes = originals.iter().rev().map(|original| original.delete(from));
    match from.client.multi(creates.chain(deletes).collect()).await {
        Ok(_) => Ok(()),
        Err(MultiError::Refused { op, code }) => {
            let Some(op) = op.checked_sub(ancestors.len()) else {
                return Err(CliError::refused(code, ancestors[op]).followed_by(outcome));
            };
            match op
                .checked_sub(records.len())
                .and_then(|op| originals.iter().rev().nth(op))
            {
                Some(original) => Err(original.refused(from, code).followed_by(outcome)),
                None => Err(CliError::refused(
                    code,
                    &to.name(records.get(op).map_or("", |znode| &znode.record.path)),
                )),
            }
        }
        Err(MultiError::ConnectionLoss | MultiError::SessionLost) => Err(format!(
            "the connection was lost: either everything or nothing was moved. Check whether {} still exists",
            from.name("")
        )
        .into()),
    }
}

/// Returns the target's ancestors that do not exist, from the top down.
async fn missing_ancestors(to: &ZnodeLocation) -> Result<Vec<&str>, CliError> {
    let mut missing = Vec::new();
    let mut path = parent(&to.path);
    while !path.is_empty() {
        match to.client.exists(path, false).await {
            Ok(None) => missing.insert(0, path),
            // Only a node that exists can deny access.
            Ok(Some(_)) | Err(ClientError::Refused { .. }) => break,
            Err(error) => return Err(CliError::about(error, path)),
        }
        path = parent(path);
    }
    Ok(missing)
}

/// Fails if any node, or its list of children, has changed since it was read.
async fn check_unchanged(from: &ZnodeLocation, originals: &[Original]) -> Result<(), CliError> {
    for batch in originals.chunks(BATCH_LEN) {
        for (original, now) in batch.iter().zip(current_stats(from, batch).await?) {
            if now != Some(original.stat) {
                return Err(original.changed(from));
            }
        }
    }
    Ok(())
}

async fn delete_copied(from: &ZnodeLocation, originals: &[Original]) -> Result<(), CliError> {
    let bar = progress("deleted");
    for batch in originals.rchunks(BATCH_LEN) {
        delete_batch(from, batch).await?;
        bar.inc(batch.len() as u64);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Skips nodes that are already gone: a server removes an empty container, and a delete may succeed although its reply is lost.
async fn delete_batch(from: &ZnodeLocation, batch: &[Original]) -> Result<(), CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let mut present = Vec::new();
        for (original, now) in batch.iter().zip(current_stats(from, batch).await?).rev() {
            match now {
                Some(now) if original.matches(&now) => present.push(original),
                Some(_) => return Err(original.changed(from)),
                None => {}
            }
        }
        if present.is_empty() {
            return Ok(());
        }
        match from
            .client
            .multi(present.iter().map(|original| original.delete(from)).collect())
            .await
        {
            Ok(_) => return Ok(()),
            Err(MultiError::Refused { op, code }) if code != Code::NoNode.to_i32() => {
                return Err(present.get(op).unwrap_or(&present[0]).refused(from, code));
            }
            Err(_) => {}
        }
    }
    Err(format!("deleting {} failed {ATTEMPTS_MAX} times", from.name(&batch[0].path)).into())
}

async fn current_stats(from: &ZnodeLocation, batch: &[Original]) -> Result<Vec<Option<Stat>>, CliError> {
    from.sync().await?;
    let paths: Vec<String> = batch
        .iter()
        .map(|original| format!("{}{}", from.path, original.path))
        .collect();
    let exists = paths.iter().map(|path| {
        Request::Exists(ExistsRequest {
            path: path.into(),
            watch: false,
        })
    });
    let replies = from.client.read_all(&exists.collect::<Vec<_>>(), &paths).await;
    let stats = replies.into_iter().zip(&paths).map(|(reply, path)| {
        reply?
            .map(|reply| decoded::<ExistsResponse>(&reply.record, path).map(|response| response.stat))
            .transpose()
    });
    stats.collect::<Result<_, _>>().map_err(|error| from.map_error(error))
}
