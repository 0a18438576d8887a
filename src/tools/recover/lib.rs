//! Recovery from a lost majority: makes one stopped survivor the origin of a new ensemble with the same members.
//!
//! 1. Lock and load the survivor's data (`data_dir::offline::survivor`).
//! 2. Ask the other voters what data they have (`poll`). Refuse if a quorum is still alive, or if another member is
//!    further ahead or was already recovered (`report`).
//! 3. Let the operator confirm the loss. After a prompt, repeat step 2, because members may have started meanwhile.
//! 4. Save unused epochs and a *recovery seed*, the id from which the new ensemble derives its own (`zab::restored`).
//!    Empty members then elect the survivor.
//!
//! Invariant: nothing is changed before step 4, which is atomic. A second run before the survivor has led changes
//! nothing.
//!
//! An unreachable member is assumed to be lost. A member that may be running but does not answer prevents the recovery,
//! unless the operator declares it lost with `--assume-lost`.

mod poll;
mod report;

use config::{Config, Membership};
use data_dir::host::Host;
use data_dir::offline::epoch_clock;
use data_dir::offline::survivor::Survivor;
use ids::{Epoch, Sid, Zxid};
use process::error::RunError;
use security::audit::{self, AuditOutcome};
use zab::origin::EnsembleId;
use zab::outbox::Epochs;

use report::Position;
pub use report::Report;

/// What a recovery would keep and lose.
#[derive(Debug)]
pub struct Plan {
    /// The survivor's id.
    pub survivor: Sid,
    /// Its last transaction.
    pub last: Zxid,
    /// Its number of znodes.
    pub nodes: usize,
    /// What is known about each of the other members.
    pub others: Vec<(Sid, Report)>,
}

/// Whether to go ahead with a [`Plan`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Recover. The decision was immediate, so the plan is current.
    Proceed,
    /// Ask the other members again, and recover if there is still no objection.
    Recheck,
    /// Change nothing, and succeed.
    DryRun,
    /// Change nothing, and fail for this reason.
    Declined(&'static str),
}

/// The result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    /// The id from which the new ensemble derives its own.
    pub seed: EnsembleId,
    /// The lowest epoch that the new ensemble can use.
    pub first_epoch: Epoch,
    /// Whether an earlier run had already recovered this member.
    pub is_repeated: bool,
}

/// Recovers the member with this configuration, if `decide` agrees to the plan. Returns `None` after a dry run.
///
/// Members whose ids are in `assumed_lost` may be [`Report::Unresponsive`]. If they answer, the answer is still used.
///
/// # Errors
/// The member is running or has no usable data, the other members offer a better way, or `decide` declines.
pub async fn recover<H: Host>(
    config: &Config,
    assumed_lost: &[u64],
    decide: impl FnOnce(&Plan) -> Decision,
) -> Result<Option<Recovered>, RunError> {
    let Some(membership) = &config.membership else {
        return Err(refused(
            "this configuration is that of a standalone server, which needs no majority: start it",
        ));
    };

    let survivor = Survivor::<H>::open(config, membership).await?;
    let me = membership.my_id;
    if let Some(recovered) = recorded_recovery(survivor.epochs()) {
        // The earlier run may have been interrupted.
        survivor.accept_repair().await?;
        return Ok(Some(Recovered {
            is_repeated: true,
            ..recovered
        }));
    }
    if !survivor.electorate.may_lead(me) {
        return Err(refused(
            "this member cannot lead, because it has no vote: list it as a participant on every member, and run \
             recover again",
        ));
    }

    let others = check_others(membership, &survivor, assumed_lost).await?;
    let plan = Plan {
        survivor: me,
        last: survivor.last,
        nodes: survivor.nodes,
        others,
    };

    match decide(&plan) {
        Decision::Proceed => {}
        Decision::Recheck => {
            check_others(membership, &survivor, assumed_lost).await?;
        }
        Decision::DryRun => return Ok(None),
        Decision::Declined(reason) => return Err(refused(reason)),
    }

    save(config, &survivor, recovered_epochs(&survivor)).await?;
    let recovered = recorded_recovery(survivor.epochs());
    if let Some(recovered) = &recovered {
        epoch_clock::wait_until(recovered.first_epoch).await;
    }
    Ok(recovered)
}

/// Returns a new recovery seed, with epochs that no earlier history can have used.
fn recovered_epochs(survivor: &Survivor<impl Host>) -> Epochs {
    let epochs = survivor.epochs();
    // A list's version is the zxid of its reconfiguration. Treat the epoch of the committed list's version as used, so
    // that a later reconfiguration gets a higher version than that list.
    let list_epoch = Zxid::from_u64(survivor.electorate.committed().version()).epoch();
    let used = list_epoch.max(survivor.last.epoch()).max(epochs.accepted);
    let random_seed = random::bits() as u32;
    let mut recovered = epochs.recovered(used, random_seed);
    if !epoch_clock::may_skip(used, Some(epoch_clock::now_ms())) {
        recovered = recovered.without_skip(used);
    }

    // An earlier restore, or the recovery of another survivor, can have used every epoch below `first_epoch`. A leader
    // chooses an epoch above the accepted one, so raise the accepted epoch to just below `first_epoch`.
    let first_epoch = epoch_clock::next_epoch(used);
    let last_skipped = Epoch::new(first_epoch.to_u32().saturating_sub(1));
    recovered.accepted = recovered.accepted.max(last_skipped);
    recovered
}

/// Asks the other members what data they have, and returns their reports. Fails if a report is a reason not to recover.
async fn check_others(
    membership: &Membership,
    survivor: &Survivor<impl Host>,
    assumed_lost: &[u64],
) -> Result<Vec<(Sid, Report)>, RunError> {
    let lists = &survivor.electorate;
    let epochs = survivor.epochs();
    let own_data = epochs.holds(survivor.last);
    let position = Position::new(epochs.current, survivor.last);

    let answers = poll::ask(membership, lists).await?;
    let others: Vec<_> = answers
        .into_iter()
        .map(|(sid, answer)| (sid, Report::new(answer, own_data, position)))
        .collect();

    let own_vote = survivor.counts.then_some(membership.my_id);
    if let Some(objection) = report::objection(own_vote, lists, &others) {
        return Err(refused(&objection));
    }
    if let Some(objection) = report::unresponsive_objection(&others, assumed_lost) {
        return Err(refused(&objection));
    }
    Ok(others)
}

/// Saves the epochs. The audit log records the attempt first, so that a crash cannot hide a recovery.
async fn save(config: &Config, survivor: &Survivor<impl Host>, epochs: Epochs) -> Result<(), RunError> {
    let settings = config.local.audit.as_ref();
    if let Some(file) = settings.and_then(|settings| settings.file.as_ref()) {
        audit::open(file).map_err(|source| RunError::Audit {
            file: file.clone(),
            source,
        })?;
    }

    let record = |outcome| {
        if let Some(settings) = settings {
            audit::record_server_event(settings, "recover", outcome);
        }
    };

    record(AuditOutcome::Invoked);
    let saved = survivor.save(epochs).await;
    let outcome = if saved.is_ok() {
        AuditOutcome::Success
    } else {
        AuditOutcome::Failure
    };
    record(outcome);
    saved
}

/// Returns the result that these epochs record, if they are those of a recovered member that has not led yet.
fn recorded_recovery(epochs: Epochs) -> Option<Recovered> {
    let seed = epochs.seed().filter(|seed| seed.is_recovered())?;
    Some(Recovered {
        seed,
        first_epoch: Epoch::new(epochs.accepted.to_u32().saturating_add(1)),
        is_repeated: false,
    })
}

fn refused(reason: &str) -> RunError {
    RunError::Fatal(format!("nothing was changed: {reason}"))
}
