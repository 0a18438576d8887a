//! What the operator does after a disaster: `recover` on the survivor, or `restore` on every member. Without a
//! disaster, the operator may run `repair`.
//!
//! All run the production code on the member's machine. The commands' prompts and the backup's files are left out.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use codec::java_dir::MemberEpochs;
use config::Config;
use data_dir::host::Host as _;
use data_dir::offline::import;
use data_dir::recovery::data_paths::DataPaths;
use data_dir::recovery::repair::{DataLoss, repair};
use output::cause::with_cause;
use process::error::RunError;
use recover::{Decision, recover};
use storage::Disk as _;
use tree::tree::Tree;

use super::Report;
use super::machine::{self, SimHost};
use crate::check::event::CheckEvent;
use crate::faults::Remedy;

/// How long the operator takes to react. By then, clients have received the last replies of the lost members.
const REACTION_TIME: Duration = Duration::from_secs(2);

/// The operator's backup, which is a committed state of any member. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Backup {
    state: Rc<RefCell<BackupState>>,
}

#[derive(Debug, Default)]
struct BackupState {
    tree: Option<Tree>,
    /// How many more times a newer state replaces the backup.
    updates_left: usize,
}

impl Backup {
    /// Creates a backup that follows the members through `updates` states, and then stays as it is.
    pub fn with_updates(updates: usize) -> Backup {
        let state = BackupState {
            tree: None,
            updates_left: updates,
        };
        Backup {
            state: Rc::new(RefCell::new(state)),
        }
    }

    /// Returns a backup with the current state of this one, which nothing updates.
    pub fn frozen(&self) -> Backup {
        let state = BackupState {
            tree: self.state.borrow().tree.clone(),
            updates_left: 0,
        };
        Backup {
            state: Rc::new(RefCell::new(state)),
        }
    }

    /// Offers the tree of a member that serves clients.
    pub fn offer(&self, tree: &Tree) {
        let state = &mut *self.state.borrow_mut();
        // The disaster may come before the first transaction.
        let saved = state.tree.get_or_insert_with(|| tree.clone());
        if state.updates_left > 0 && tree.last_zxid() > saved.last_zxid() {
            state.tree = Some(tree.clone());
            state.updates_left -= 1;
        }
    }
}

/// Runs the command of `remedy` for the member with this configuration. Returns why its process exits.
///
/// # Panics
/// If the command fails. Only `repair` may fail, and only if the member's files `may_be_damaged`.
pub async fn apply(remedy: Remedy, config: Config, backup: Backup, may_be_damaged: bool) -> String {
    if remedy == Remedy::Repair {
        return repair_member(&config, may_be_damaged).await;
    }

    runtime::sleep(REACTION_TIME).await;
    let result = match remedy.survivor() {
        Some(_) => recover_survivor(&config).await,
        None => restore(&config, &backup).await,
    };
    let last_kept = result.unwrap_or_else(|error| panic!("exits: {remedy:?} failed: {}", with_cause(&error)));
    machine::report(Report::Check(CheckEvent::Rewound(last_kept.to_u64())));
    format!("{remedy:?} is done")
}

/// Runs `repair`, and accepts any loss. Returns why its process exits.
async fn repair_member(config: &Config, may_be_damaged: bool) -> String {
    SimHost::disk().wait_for_orphans().await;
    let accept = |_: &DataLoss| true;
    let Err(error) = repair::<SimHost>(config, accept).await else {
        return format!("{:?} is done", Remedy::Repair);
    };
    let reason = with_cause(&error);
    assert!(may_be_damaged, "exits: the repair of intact files failed: {reason}");
    reason
}

/// Runs `recover`, and accepts its plan. Returns the last transaction that it keeps.
async fn recover_survivor(config: &Config) -> Result<ids::Zxid, RunError> {
    let mut last = ids::Zxid::ZERO;
    let accept = |plan: &recover::Plan| {
        last = plan.last;
        Decision::Proceed
    };
    recover::<SimHost>(config, &[], accept).await?;
    Ok(last)
}

/// Writes the backup to the member's new disk. Returns the backup's last transaction.
async fn restore(config: &Config, backup: &Backup) -> Result<ids::Zxid, RunError> {
    let saved = backup.state.borrow().tree.clone();
    let mut tree = saved.expect("harness: the ensemble served before the disaster");
    // The member may have been writing a snapshot of its own.
    tree.cancel_snapshot();

    let disk = SimHost::disk();
    let paths = DataPaths::new(config);
    let last = tree.last_zxid();
    disk.create_dir(&paths.base).await.expect("the disk is new");

    let epochs = MemberEpochs::settled(last.epoch());
    let original_last_zxid = Some(last);
    let original_seen_at_ms = None;
    import::write(
        &disk,
        &paths,
        config,
        &mut tree,
        epochs,
        original_last_zxid,
        original_seen_at_ms,
    )
    .await?;
    Ok(last)
}
