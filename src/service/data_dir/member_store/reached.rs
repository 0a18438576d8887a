//! Records in the `identity` file how far the log has reached.
//!
//! A log whose end was overwritten looks like a valid, shorter log. A standalone server would serve that log, and a
//! member could win an election with it, although it has lost acknowledged transactions. The end of the log is therefore
//! recorded in a separate file, and the next start compares the two.
//!
//! Invariant: the recorded zxid is durable in the log of the recorded generation. It is lowered before a truncation.

use ids::Zxid;
use process::error::RunError;
use runtime::mutex::MutexGuard;
use storage::Disk;

use super::MemberStore;
use crate::recovery::identity::{Identity, IdentityFile, LogId};

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Lets this store update `identity`. Without this call, nothing is recorded.
    pub(crate) fn keep_identity(&self, identity: IdentityFile<D>) {
        self.identity.replace(Some(identity));
    }

    fn is_standalone(&self) -> bool {
        let file = self.identity.borrow();
        let identity = file.as_ref().and_then(|file| file.identity.as_ref());
        identity.is_some_and(|identity| identity.member.is_none())
    }

    /// Records the durable end of the log, if that has changed and the disk has space.
    ///
    /// # Errors
    /// The disk has failed. The process must exit.
    pub async fn record_durable_end(&self) -> Result<(), RunError> {
        let recording = self.recording.lock().await;
        // The recorded zxid must describe the log of the generation that the register names, so record nothing while
        // another log is active: a damaged member uses an empty log, and a member with a staged state uses that state's
        // log. A member records nothing before the register exists either, because the next start would conclude from
        // the recorded zxid that the register was lost.
        let uses_other_log = self.is_damaged() || self.staged.borrow().is_some();
        let lacks_register = !self.is_standalone() && self.register.borrow().is_none();
        if uses_other_log || lacks_register {
            return Ok(());
        }
        let durable_end = Zxid::from_u64(self.log.log().stable_seq());
        match self.record_reached(durable_end, &recording).await {
            // The older record is still true, and the next call tries again.
            Err(error) if error.is_out_of_space() => Ok(()),
            recorded => recorded,
        }
    }

    /// Records that the current generation's log reaches `reached`.
    pub(super) async fn record_reached(&self, reached: Zxid, _recording: &MutexGuard<'_>) -> Result<(), RunError> {
        let Some(mut file) = self.identity.take() else {
            return Ok(());
        };
        let known = file.identity.clone().unwrap_or_default();
        let paths = self.paths();
        // If the identity names another generation, this process has created the current log, with its own salt.
        let created = LogId {
            generation: paths.generation,
            salt: self.options.log_at(&paths).salt,
        };
        let log = known
            .log
            .filter(|log| log.generation == paths.generation)
            .unwrap_or(created);

        let identity = Identity {
            log: Some(log),
            reached,
            is_repaired: false,
            ..known
        };
        let is_unchanged = file.identity.as_ref() == Some(&identity);
        let path = paths.identity();
        let saved = if is_unchanged {
            file.save(&self.disk, identity).await
        } else {
            self.contents.change(&path, file.save(&self.disk, identity)).await
        };
        self.identity.replace(Some(file));
        // After a failure, the next search reads the file.
        let _ = self.read_small_file(&path).await;
        saved
    }
}
