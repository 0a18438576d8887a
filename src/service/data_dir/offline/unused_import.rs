//! Determines whether a server has acknowledged nothing since its import, so that ZooKeeper's files have all its data.
//!
//! That is proved from the data: ZooKeeper's files must reproduce our oldest snapshot, and our log must add nothing
//! that a client or another member was told. Anything that cannot be read counts as data of our own.

use std::path::Path;

use codec::java_dir::{self, MemberEpochs};
use config::Config;
use ids::Zxid;
use storage::{LogPresence, OsDisk, SnapshotReader, inspect, snapshot};
use tree::tree::TreeOptions;
use tree::txn::TxnOp;

use crate::recovery::data_paths::DataPaths;
use crate::recovery::generation::tree_options;
use crate::recovery::zookeeper_files::oldest_snapshot;
use crate::recovery::{dir_check, epochs};
use crate::snapshot::parse_metadata;

/// Returns whether our data can be discarded without a loss. Changes nothing, but may read all of ZooKeeper's data.
pub(super) async fn is_unused(config: &Config) -> bool {
    let disk = OsDisk::new();
    let Ok(checked) = dir_check::check(&disk, config, &DataPaths::new(config)).await else {
        return false;
    };
    let paths = &checked.paths;
    let identity = checked.identity_file.identity.unwrap_or_default();
    let is_restored_or_repaired = identity.skip_to > Zxid::ZERO;
    if checked.mismatch.is_some() || paths.generation > 0 || is_restored_or_repaired {
        return false;
    }

    let Ok(imported) = oldest_snapshot(paths) else {
        return false;
    };
    let log_end = end_of_unused_log(&disk, config, &paths.log(), imported.unwrap_or(Zxid::ZERO)).await;
    if log_end.is_none_or(|end| end < identity.reached) {
        return false;
    }

    let zookeepers_epochs = match imported {
        Some(zxid) => reproduce(&disk, config, paths, zxid),
        // The server has started with an empty tree.
        None => Some(MemberEpochs::settled(Zxid::ZERO.epoch())),
    };
    let Some(theirs) = zookeepers_epochs else { return false };
    if !has_other_members(config) || !paths.register().exists() {
        return true;
    }
    epochs::peek(&disk, paths).is_some_and(|ours| ours.accepted <= theirs.accepted && ours.current <= theirs.current)
}

/// Returns whether the server is one of several members.
pub(super) fn has_other_members(config: &Config) -> bool {
    let membership = config.membership.as_ref();
    membership.is_some_and(|membership| membership.members.len() > 1)
}

/// Returns the end of the log, unless it has a transaction after `imported` that may have been acknowledged.
async fn end_of_unused_log(disk: &OsDisk, config: &Config, dir: &Path, imported: Zxid) -> Option<Zxid> {
    let LogPresence::Log(_) = inspect::inspect(disk, dir).await.ok()? else {
        return Some(imported);
    };

    // A member acknowledges every transaction to its leader. A single server expires sessions and containers by
    // itself. A client can close a session only after it has created or resumed it, which is logged too.
    let is_single = !has_other_members(config);
    let mut end = imported;
    let refuse_acknowledged = |seq, entry: &[u8]| {
        end = Zxid::from_u64(seq);
        let txn = codec::txn::decode(entry, None)?;
        let is_expiry = matches!(txn.op, TxnOp::CloseSession { .. } | TxnOp::DeleteContainer { .. });
        if is_single && is_expiry {
            Ok(())
        } else {
            Err("it may have been acknowledged".into())
        }
    };
    let reader = inspect::reader(disk, dir, imported.to_u64()).await.ok()?;
    reader.read(refuse_acknowledged, |_done, _total| ()).ok()?;
    Some(end)
}

/// Returns ZooKeeper's epochs, if its files up to `zxid` result in our snapshot at that zxid.
fn reproduce(disk: &OsDisk, config: &Config, paths: &DataPaths, zxid: Zxid) -> Option<MemberEpochs> {
    let path = paths.snapshots().join(snapshot::name(zxid.to_u64()));
    let ours = SnapshotReader::open(disk, &path).ok()?;
    let (digest, _nodes) = parse_metadata(ours.metadata())?;

    let options = TreeOptions {
        digest: true,
        ..tree_options(&config.ensemble)
    };
    let theirs = java_dir::read(&config.local.data_dir, &config.local.data_log_dir, options, zxid).ok()?;
    let is_same = theirs.tree.last_zxid() == zxid && theirs.tree.digest() == digest;
    is_same.then_some(theirs.epochs)
}
