//! Gathers the evidence from which `zab::standing::assess` decides whether a server starts, heals or exits. Nothing here
//! decides, and nothing changes a file.

use config::Config;
use process::error::RunError;
use storage::Disk;
use zab::standing::{Damage, Evidence, Refusal, Role};

use super::advice::DirAdvice;
use super::data_paths::DataPaths;
use super::dir_check::{self, DirCheck, DirMismatch, ShortLog};
use super::load_error::LoadError;
use super::role::role;
use super::{epochs, stamp};

/// What a server's files show.
pub(crate) struct Findings {
    /// The input of the decision.
    pub evidence: Evidence,
    /// The details of `evidence.damage`, for messages.
    loss: Option<Loss>,
}

/// What the files have lost.
enum Loss {
    LogGone,
    ShortLog(ShortLog),
    Unreadable(LoadError),
}

impl Findings {
    /// Examines directories without loading their state.
    ///
    /// # Errors
    /// If the directories do not belong together. No leader could resolve that.
    pub(crate) async fn gather<D: Disk>(
        disk: &D,
        config: &Config,
        checked: &DirCheck<D>,
    ) -> Result<Findings, RunError> {
        let paths = &checked.paths;
        let is_copy = stamp::is_copied(disk, paths);
        let loss = match &checked.mismatch {
            // The copy of a running standalone server may start with a log that is older than its record.
            None if config.membership.is_none() && is_copy => None,
            None => {
                let short_log = dir_check::shortened_log(disk, paths, &checked.identity_file).await;
                short_log.map(Loss::ShortLog)
            }
            // If the directory is missing too, the likely cause is a disk that is not mounted.
            Some(DirMismatch::LogGone) if disk.is_dir(&paths.log()) => Some(Loss::LogGone),
            Some(mismatch) => return Err(DirAdvice { config, paths }.refuse(mismatch)),
        };

        let known = checked.identity_file.identity.as_ref();
        let evidence = Evidence {
            role: role(disk, config, paths),
            epochs: epochs::peek(disk, paths).unwrap_or_default(),
            has_run_standalone: known.is_some_and(|known| known.is_of_standalone(paths.generation)),
            is_repaired: known.is_some_and(|known| known.awaits_healing(paths.generation)),
            is_copy,
            damage: loss.as_ref().map(Loss::damage),
        };
        Ok(Findings { evidence, loss })
    }

    /// Adds that the state could not be loaded.
    ///
    /// # Errors
    /// If the cause is not damage, but for example a wrong permission or a newer format.
    pub(crate) fn add_load_error(&mut self, error: LoadError) -> Result<(), RunError> {
        if error.damage().is_none() {
            return Err(error.into());
        }
        self.evidence.damage = Some(Damage::Unreadable);
        self.loss = Some(Loss::Unreadable(error));
        Ok(())
    }

    /// Returns the error that explains `refusal`, with the next step.
    pub(crate) fn refuse(self, refusal: Refusal, advice: DirAdvice<'_>) -> RunError {
        let is_member_copy = self.evidence.is_copy && self.evidence.role != Role::Standalone;
        let text = match (refusal, self.loss) {
            (Refusal::LostMemberList, _) => advice.on_lost_member_list(),
            (Refusal::RanStandalone, _) => advice.on_standalone_run(),
            (Refusal::CannotHeal(_), None) => advice.on_repaired(),
            (Refusal::CannotHeal(_), Some(Loss::LogGone)) => advice.on_mismatch(&DirMismatch::LogGone),
            (Refusal::CannotHeal(_), Some(Loss::ShortLog(short_log))) => advice.on_short_log(short_log),
            (Refusal::CannotHeal(_), Some(Loss::Unreadable(error)))
                if is_member_copy && error.ends_before_snapshot() =>
            {
                return RunError::Recovery(advice.on_short_member_copy().into());
            }
            (Refusal::CannotHeal(_), Some(Loss::Unreadable(error))) => return advice.refuse_load(error),
        };
        RunError::DataDirectory(text.into())
    }

    /// Describes the damage without advice, for a member that heals.
    pub(crate) fn describe(&self, paths: &DataPaths) -> String {
        let log = paths.log();
        let log = log.display();
        match &self.loss {
            None => "it has been repaired, and may lack writes that it has acknowledged".to_owned(),
            Some(Loss::LogGone) => format!("{log} has no log segment"),
            Some(Loss::ShortLog(ShortLog { last, recorded })) => {
                format!("the log in {log} ends at zxid {last}, but had reached {recorded}")
            }
            Some(Loss::Unreadable(error)) => error.damage().unwrap_or_default(),
        }
    }
}

impl Loss {
    fn damage(&self) -> Damage {
        match self {
            Loss::ShortLog(_) => Damage::ShortLog,
            Loss::LogGone | Loss::Unreadable(_) => Damage::Unreadable,
        }
    }
}
