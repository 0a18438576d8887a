//! `mv`: moves a subtree, within an ensemble or to another one.
//!
//! A small subtree within one session is read, checked for changes, and then created and deleted in a single
//! transaction, which also restores its sequence counters. Any other subtree is copied, checked for changes, and then
//! deleted in batches, children first.
//!
//! Invariant: a znode is deleted only if it was copied, and only at the version that was copied. The server enforces
//! the data version and that the znode has no children. The protocol has no such condition for the ACL version, or for
//! a znode that was deleted and created again, so those are checked one round trip before the delete.
//!
//! The path and the `Stat` of every znode are kept in memory, but not its data.

use client::internal::walk::{Walk, WalkDetail};
use client::internal::{MultiError, Pipeline, WriteFailure};
use client::path::parent;
use futures_lite::future;
use proto::record::{DeleteRequest, MultiOp, MultiRequest, Request, Stat};
use recipe::sequence::{skip_step, step_bytes};
use tree::code::Code;

use crate::copier::{BATCH_LEN, Copier};
use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::options::ParsedArgs;
use crate::overlap::{Overlap, overlap, relative};
use crate::parents::MissingParents;
use crate::progress::progress;
use crate::records::{CopiedZnode, warn_of_hidden_kinds};
use crate::sequence::is_restored;
use crate::session::{Cli, ZnodeLocation};
use crate::show::acl_text;
use crate::staged_acl::StagedAcls;

/// Number of znodes that are deleted in one transaction.
const TRANSACTION_LEN: usize = 100;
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

/// The first znodes of the source.
struct SubtreeStart {
    records: Vec<CopiedZnode>,
    /// Whether `records` is the whole subtree, and one transaction can move it.
    is_complete: bool,
}

/// The result of a move in one transaction.
#[derive(PartialEq, Eq)]
enum AtomicMove {
    Done,
    /// Nothing was moved, because a counter could not be advanced. A copy may succeed, because it can stage an ACL.
    CounterRefused,
}

/// What an operation of an atomic move does.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    CreateParent(&'a str),
    Create(&'a CopiedZnode),
    SkipNumber,
    Delete(&'a Original),
}

/// Runs `mv`. It prints only errors and warnings.
pub(super) async fn mv(cli: &Cli, args: &ParsedArgs, acls: &mut StagedAcls) -> Result<(), CliError> {
    let from = cli.locate(&args.words[0]).await?;
    let to = cli.locate(&args.words[1]).await?;
    let copier = Copier::new(cli, &to, args.has("f"), acls);
    let moved = Box::pin(move_subtree(&from, &to, copier));
    from.while_responsive(to.while_responsive(moved)).await
}

/// Moves the subtree in one transaction if possible, and otherwise by copying and then deleting it.
async fn move_subtree(from: &ZnodeLocation, to: &ZnodeLocation, copier: Copier<'_>) -> Result<(), CliError> {
    check_movable(from, to).await?;
    let mut source = MoveSource::open(from).await?;
    let SubtreeStart { records, is_complete } = source.read_start(to).await?;
    if records.is_empty() {
        return Err(from.missing());
    }

    if is_complete && from.client.is_same(&to.client) {
        let is_merge = copier.force && to.exists("").await?;
        if !is_merge && move_atomically(from, to, &records, &source.originals).await? == AtomicMove::Done {
            warn_of_hidden_kinds(from, &source.walk);
            return Ok(());
        }
    }

    let retry = "After fixing the cause, run mv again with -f";
    let outcome = format!(
        "Nothing was deleted, and {} may hold an incomplete copy. {retry}",
        to.name("")
    );
    let copied = copy_subtree(records, &mut source, copier).await;
    copied.map_err(|error| error.followed_by(&outcome))?;
    warn_of_hidden_kinds(from, &source.walk);

    let outcome = format!("The nodes that were not moved remain in {}. {retry}", from.name(""));
    delete_copied(from, &source.originals)
        .await
        .map_err(|error| error.followed_by(&outcome))
}

/// Copies `first_records` and the rest of the source, and checks that the source has not changed meanwhile.
async fn copy_subtree(
    first_records: Vec<CopiedZnode>,
    source: &mut MoveSource<'_>,
    mut copier: Copier<'_>,
) -> Result<(), CliError> {
    copier.start().await?;
    for record in first_records {
        copier.push(record).await?;
    }
    while let Some(record) = source.next().await? {
        copier.push(record).await?;
    }
    copier.finish().await?;
    check_unchanged(source.location, &source.originals).await
}

/// Fails if the servers need the source, or if the source and the target overlap.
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
        let walk = location.walk(WalkDetail::All);
        Ok(MoveSource {
            location,
            walk,
            originals: Vec::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<CopiedZnode>, CliError> {
        let Some(visit) = self.location.next_node(&mut self.walk).await? else {
            return Ok(None);
        };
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

    /// Reads as many nodes as one transaction can move.
    async fn read_start(&mut self, to: &ZnodeLocation) -> Result<SubtreeStart, CliError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some(znode) = self.next().await? {
            let record = &znode.record;
            // The transaction has each path twice: in the create, and in the delete.
            bytes += self.location.path.len() + to.path.len() + 2 * record.path.len();
            bytes += record.data.as_ref().map_or(0, Vec::len);
            bytes += record.acl.iter().map(|acl| acl_text(acl).len()).sum::<usize>();
            bytes += gap_len(&znode) as usize * step_bytes(&to.absolute(&record.path));

            records.push(znode);
            if records.len() > ATOMIC_NODES_MAX || bytes > ATOMIC_BYTES_MAX {
                return Ok(SubtreeStart {
                    records,
                    is_complete: false,
                });
            }
        }

        Ok(SubtreeStart {
            records,
            is_complete: true,
        })
    }
}

impl Original {
    fn delete_op(&self, from: &ZnodeLocation) -> MultiOp<'static> {
        let path = Some(format!("{}{}", from.path, self.path).into());
        MultiOp::Delete(DeleteRequest {
            path,
            version: self.stat.version,
        })
    }

    /// Returns whether `current` describes the same znode, with the same data and ACL.
    fn matches(&self, current: &Stat) -> bool {
        current.czxid == self.stat.czxid && current.mzxid == self.stat.mzxid && current.aversion == self.stat.aversion
    }

    fn changed_error(&self, from: &ZnodeLocation) -> CliError {
        let name = from.name(&self.path);
        format!("another client changed {name} or its children during the move").into()
    }

    /// Returns the error for a delete of this znode that the server rejected.
    fn refused_error(&self, from: &ZnodeLocation, code: i32) -> CliError {
        let is_conflict = [Code::BadVersion, Code::NotEmpty, Code::NoNode]
            .iter()
            .any(|known| code == *known);
        if is_conflict {
            self.changed_error(from)
        } else {
            CliError::refused(code, &from.name(&self.path))
        }
    }
}

/// Returns how many sequence numbers the source has used that its children do not account for.
fn gap_len(znode: &CopiedZnode) -> u32 {
    match znode.next_sequence {
        Some(next) if is_restored(znode.record.kind, znode.children) => next.saturating_sub(znode.children as u32),
        _ => 0,
    }
}

/// Creates the target and deletes the source in one transaction.
async fn move_atomically(
    from: &ZnodeLocation,
    to: &ZnodeLocation,
    records: &[CopiedZnode],
    originals: &[Original],
) -> Result<AtomicMove, CliError> {
    let outcome = "Nothing was moved";
    let parents = MissingParents::find(&to.client, parent(&to.path)).await?;
    check_unchanged(from, originals)
        .await
        .map_err(|error| error.followed_by(outcome))?;

    let mut steps = Vec::new();
    for (op, path) in parents.ops().zip(parents.paths()) {
        steps.push((op, Purpose::CreateParent(path)));
    }
    for znode in records {
        steps.push((znode.record.op(&to.path), Purpose::Create(znode)));
        let path = to.absolute(&znode.record.path);
        for number in 0..gap_len(znode) {
            let ops = skip_step(&to.client, &path, number.into());
            steps.extend(ops.map(|op| (op, Purpose::SkipNumber)));
        }
    }
    for original in originals.iter().rev() {
        steps.push((original.delete_op(from), Purpose::Delete(original)));
    }
    let (ops, purposes): (Vec<_>, Vec<_>) = steps.into_iter().unzip();

    match from.client.multi(ops).await {
        Ok(_) => Ok(AtomicMove::Done),
        Err(MultiError::Refused { op, code }) => match purposes.get(op) {
            Some(Purpose::CreateParent(path)) => Err(CliError::refused(code, path).followed_by(outcome)),
            Some(Purpose::Create(znode)) => Err(CliError::refused(code, &to.name(&znode.record.path))),
            Some(Purpose::SkipNumber) => Ok(AtomicMove::CounterRefused),
            Some(Purpose::Delete(original)) => Err(original.refused_error(from, code).followed_by(outcome)),
            None => Err(CliError::refused(code, &to.name(""))),
        },
        Err(MultiError::ConnectionLoss | MultiError::SessionLost) => Err(format!(
            "the connection was lost: either everything or nothing was moved. Check whether {} still exists",
            from.name("")
        )
        .into()),
    }
}

/// Fails if any node, or its list of children, has changed since it was read.
async fn check_unchanged(from: &ZnodeLocation, originals: &[Original]) -> Result<(), CliError> {
    let bar = progress("checked");
    for batch in originals.chunks(BATCH_LEN) {
        let stats = current_stats(from, batch).await?;
        for (original, current) in batch.iter().zip(stats) {
            if current != Some(original.stat) {
                return Err(original.changed_error(from));
            }
        }
        bar.inc(batch.len() as u64);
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

/// Deletes the znodes of a batch, children first. It skips those that are already gone: a server removes an empty
/// container, and a delete may succeed although its reply is lost.
async fn delete_batch(from: &ZnodeLocation, batch: &[Original]) -> Result<(), CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let mut present = Vec::new();
        let stats = current_stats(from, batch).await?;
        for (original, current) in batch.iter().zip(stats).rev() {
            match current {
                Some(current) if original.matches(&current) => present.push(original),
                Some(_) => return Err(original.changed_error(from)),
                None => {}
            }
        }
        if delete_present(from, &present).await? {
            return Ok(());
        }
    }
    Err(format!("deleting {} failed {ATTEMPTS_MAX} times", from.name(&batch[0].path)).into())
}

/// Deletes znodes in this order. Returns false if a reply was lost or a znode has vanished, so that some may remain.
async fn delete_present(from: &ZnodeLocation, present: &[&Original]) -> Result<bool, CliError> {
    let mut transactions = present.chunks(TRANSACTION_LEN).map(|chunk| {
        let ops = chunk.iter().map(|original| original.delete_op(from)).collect();
        (Request::Multi(MultiRequest { ops }), chunk)
    });
    let mut pipeline = Pipeline::new(&from.client);
    while let Some((chunk, outcome)) = pipeline.advance(&mut transactions).await.map_err(CliError::client)? {
        match outcome {
            Ok(_) => {}
            Err(WriteFailure::Refused { op, code }) if code != Code::NoNode => {
                return Err(chunk.get(op).unwrap_or(&chunk[0]).refused_error(from, code));
            }
            Err(_) => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns the stat that each znode has after a `sync`, or `None` for one that no longer exists.
async fn current_stats(from: &ZnodeLocation, batch: &[Original]) -> Result<Vec<Option<Stat>>, CliError> {
    let paths: Vec<String> = batch.iter().map(|original| from.absolute(&original.path)).collect();
    let (synced, results) = future::zip(from.sync(), from.client.stats_and_kinds(&paths)).await;
    synced?;

    let mut stats = Vec::new();
    for found in results {
        let found = found.map_err(|error| from.map_error(error))?;
        stats.push(found.map(|found| found.stat));
    }
    Ok(stats)
}
