//! Detects that the source and the target of `cp` or `mv` are the same nodes.
//!
//! That requires knowing whether two sessions are on the same ensemble. Their addresses do not determine it, because an
//! ensemble has many members, and each can have several names. Node metadata alone does not either, because a restored
//! backup has the same metadata as its original. Two sessions are therefore taken to be on one ensemble if they report
//! the same creation of the source node, and their transactions also draw zxids from one sequence. The check creates
//! and changes no node.

use proto::record::{ANY_VERSION, CheckVersionRequest, MultiOp, NO_WATCH, Request, SyncRequest};

use crate::failure::CliError;
use crate::session::ZnodeLocation;

/// How a target relates to a source on the same ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overlap<'p> {
    /// The target is the source, or one of its descendants.
    TargetInSource,
    /// The source is at this relative path below the target.
    SourceInTarget(&'p str),
}

/// Returns how the two subtrees overlap, or `None` if they have no node in common.
pub(super) async fn overlap<'p>(from: &'p ZnodeLocation, to: &ZnodeLocation) -> Result<Option<Overlap<'p>>, CliError> {
    let overlap = match (relative(&to.path, &from.path), relative(&from.path, &to.path)) {
        (Some(_), _) => Overlap::TargetInSource,
        (None, Some(path)) => Overlap::SourceInTarget(path),
        (None, None) => return Ok(None),
    };
    if is_same_ensemble(from, to).await? {
        Ok(Some(overlap))
    } else {
        Ok(None)
    }
}

/// Returns `path` relative to `root`, if it is `root` or one of its descendants.
pub(super) fn relative<'p>(path: &'p str, root: &str) -> Option<&'p str> {
    path.strip_prefix(root)
        .filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether two sessions are on the same ensemble. In case of doubt it returns true. That is the safe answer,
/// because it can only make the command refuse to run, whereas a wrong false could let it overwrite its own source.
async fn is_same_ensemble(from: &ZnodeLocation, to: &ZnodeLocation) -> Result<bool, CliError> {
    if from.client.is_same(&to.client) {
        return Ok(true);
    }
    let path = if from.path.is_empty() { "/" } else { &from.path };
    let Some(created) = creation(from, path).await? else {
        return Err(from.missing());
    };
    if creation(to, path).await? != Some(created) {
        // The ensembles differ, unless the source was replaced between the two reads.
        let was_replaced = creation(from, path).await? != Some(created);
        return Ok(was_replaced);
    }
    shares_zxids(from, to, path).await
}

/// Returns whether `from` and `to` draw their zxids from the same sequence.
///
/// This reads the newest zxid at `from`, commits two transactions at `to`, and reads the newest zxid at `from` again.
/// On one ensemble, `before < first < second <= after`. One transaction is not enough, because an idle copy of the
/// ensemble could then match by being one zxid ahead.
async fn shares_zxids(from: &ZnodeLocation, to: &ZnodeLocation, path: &str) -> Result<bool, CliError> {
    let before = newest_zxid(from, path).await?;
    let first = commit_no_op(to, path).await;
    let second = commit_no_op(to, path).await;
    let (Some(first), Some(second)) = (first, second) else {
        // Without the transactions, the same ensemble cannot be ruled out.
        return Ok(true);
    };

    if first <= before {
        return Ok(false);
    }
    let after = newest_zxid(from, path).await?;
    Ok(second <= after)
}

/// When a znode was created. Two znodes with different values are not the same.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Creation {
    zxid: i64,
    time_ms: i64,
}

/// Returns when the znode at `path` was created, as the ensemble of `location` reports it.
async fn creation(location: &ZnodeLocation, path: &str) -> Result<Option<Creation>, CliError> {
    let map_error = |error| CliError::about(error, path);
    location.client.sync(path).await.map_err(map_error)?;
    let stat = location.client.exists(path, NO_WATCH).await.map_err(map_error)?;
    Ok(stat.map(|stat| Creation {
        zxid: stat.czxid,
        time_ms: stat.ctime,
    }))
}

/// Returns the ensemble's newest zxid. A transaction confirms it with a quorum. If the source is read-only, a `sync` is
/// used instead.
async fn newest_zxid(location: &ZnodeLocation, path: &str) -> Result<i64, CliError> {
    if let Some(zxid) = commit_no_op(location, path).await {
        return Ok(zxid);
    }
    let sync = Request::Sync(SyncRequest {
        path: Some(path.into()),
    });
    match location.client.read(&sync, path).await {
        Ok(Some(reply)) => Ok(reply.zxid),
        Ok(None) => Err(location.missing()),
        Err(error) => Err(location.map_error(error)),
    }
}

/// Commits a transaction that changes nothing, and returns its zxid. Returns `None` if the transaction fails.
async fn commit_no_op(location: &ZnodeLocation, path: &str) -> Option<i64> {
    let check = MultiOp::Check(CheckVersionRequest {
        path: Some(path.into()),
        version: ANY_VERSION,
    });
    let (_, zxid) = location.client.multi(vec![check]).await.ok()?;
    Some(zxid)
}
