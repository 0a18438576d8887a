//! Shuts down an executor's roles in the order in which messages flow.
//!
//! The replica stops accepting requests. Writes in flight become durable and are answered. Then the other roles receive
//! `End`.

use std::rc::Rc;
use std::time::{Duration, Instant};

use data_dir::host::Host;
use process::error::RunError;
use process::signals::StopReason;
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::{sleep, timeout};
use shared::file_guard::ExitStatus;

use super::turn::Roles;
use super::{ExecutorState, LogRole};
use crate::link::links::{FINISH_MAX, Links};
use crate::log::file_watch;

/// How long the other executors wait for the replica's `End`, in addition to the replica's own shutdown timeout.
const END_MARGIN: Duration = Duration::from_secs(2);

/// Time for slow clients to read their last replies.
const LAST_REPLIES_GRACE: Duration = Duration::from_millis(10);

/// The polling interval while the server waits for shutdown to progress.
pub(super) const DRAIN_PAUSE: Duration = Duration::from_millis(1);

impl<H: Host> ExecutorState<H> {
    /// Shuts down the roles. No new requests are accepted, and those in flight become durable and are answered.
    pub(super) async fn end(mut self, reason: StopReason) -> Result<(), RunError> {
        drop(self.accepting.take());
        let signal = match reason {
            StopReason::Fatal(reason) => return Err(RunError::Fatal(reason)),
            StopReason::DataDirectory(reason) => return Err(RunError::DataDirectory(reason.into())),
            StopReason::Signal(name) => name,
            StopReason::Restored => "restore",
        };
        let timeout_ms = self.context.config.local.request_throttle.shutdown_timeout_ms;
        let drain_timeout = Duration::from_millis(timeout_ms.into());

        if let Some(roles) = &self.roles
            && roles.has_replica()
        {
            self.end_replica(roles, signal, drain_timeout).await?;
        }

        if let Some(roles) = &self.roles
            && roles.has_frontend()
        {
            let wakeups = Rc::clone(&roles.frontend().context().wakeups);
            self.wait_for_replica_end(&wakeups.ended, drain_timeout).await?;
            // The last replies have been passed to the kernel. Give slow clients time to read them.
            sleep(LAST_REPLIES_GRACE).await;
            roles.frontend().finish_all();
        }

        if let Some(links) = &self.links {
            self.end_link(links, drain_timeout).await?;
        }
        match &self.log {
            Some(log) => self.end_log(log, drain_timeout).await,
            None => self.wait_for_file_guard(drain_timeout).await,
        }
    }

    /// Keeps the replica's executor running until the log's has checked the files, which may need a snapshot.
    async fn wait_for_file_guard(&self, drain_timeout: Duration) -> Result<(), RunError> {
        if !self.roles.as_ref().is_some_and(|roles| roles.has_replica()) {
            return Ok(());
        }
        let handshake = &self.context.shared.file_guard.handshake;
        let deadline = runtime::now() + drain_timeout;
        let must_stay = || match handshake.exit_status() {
            ExitStatus::Checking => runtime::now() < deadline,
            ExitStatus::Saving => true,
            ExitStatus::Done => false,
        };
        while must_stay() {
            self.check_fatal()?;
            sleep(DRAIN_PAUSE).await;
        }
        Ok(())
    }

    /// Hands leadership over, answers the requests in flight, and sends `End` to the other roles.
    async fn end_replica(&self, roles: &Roles, signal: &str, drain_timeout: Duration) -> Result<(), RunError> {
        let in_flight = roles.replica().outstanding();
        tracing::info!(signal, in_flight, "stopping: no longer accepting requests");
        let deadline = runtime::now() + drain_timeout;

        let now = Now::read();
        roles.with_replica(now, |replica| replica.leave(now));
        self.wait_while(deadline, || roles.replica().is_handing_over()).await?;

        let now = Now::read();
        roles.with_replica(now, |replica| replica.stop_accepting(now));
        self.wait_while(deadline, || roles.replica().is_busy()).await?;

        let now = Now::read();
        roles.with_replica(now, |replica| replica.end(now));
        self.wait_while(deadline + END_MARGIN, || !roles.replica().is_drained())
            .await
    }

    /// Waits until the log is synced, and records its end.
    async fn end_log(&self, role: &LogRole<H::Disk>, drain_timeout: Duration) -> Result<(), RunError> {
        self.wait_for_replica_end(&role.ended, drain_timeout).await?;
        file_watch::check_before_exit(&role.store, &self.context.shared, drain_timeout).await?;
        // A member's replies need not wait for its own disk, but its shutdown does.
        let deadline = runtime::now() + drain_timeout;
        let has_unsynced = || role.log.log().pending() > 0;
        self.wait_while(deadline, has_unsynced).await?;
        if has_unsynced() {
            let reason = "stopped before the log was synced: timed out waiting for the disk";
            return Err(RunError::Fatal(reason.to_owned()));
        }

        // Without the mark, later damage to the last writes would look like a write that a crash interrupted.
        if let Some(Err(error)) = timeout(drain_timeout, role.log.mark()).await {
            return Err(RunError::Fatal(error.to_string()));
        }
        let record = async {
            role.store.record_durable_end().await?;
            role.store.renew_stamp().await;
            Ok(())
        };
        timeout(drain_timeout, record).await.unwrap_or(Ok(()))
    }

    /// Waits until the replica has sent `End` and all connections are closed.
    async fn end_link(&self, links: &Links, drain_timeout: Duration) -> Result<(), RunError> {
        self.wait_for_replica_end(links.ended(), drain_timeout).await?;
        let deadline = runtime::now() + FINISH_MAX;
        while !links.has_no_connections() && runtime::now() < deadline {
            sleep(DRAIN_PAUSE).await;
        }
        Ok(())
    }

    /// Waits until the replica has sent `End`, or another executor has failed.
    async fn wait_for_replica_end(&self, ended: &Notify, drain_timeout: Duration) -> Result<(), RunError> {
        let deadline = runtime::now() + drain_timeout + END_MARGIN;
        while timeout(DRAIN_PAUSE, ended.wait()).await.is_none() {
            self.check_fatal()?;
            if runtime::now() >= deadline {
                tracing::warn!("timed out waiting for the replica to stop; stopping anyway");
                break;
            }
        }
        self.check_fatal()
    }

    /// Waits while `is_pending` returns true, at most until `deadline`. Fails if another executor has failed.
    async fn wait_while(&self, deadline: Instant, is_pending: impl Fn() -> bool) -> Result<(), RunError> {
        while is_pending() && runtime::now() < deadline {
            self.check_fatal()?;
            sleep(DRAIN_PAUSE).await;
        }
        Ok(())
    }

    /// Fails if any executor has reported a fatal error.
    fn check_fatal(&self) -> Result<(), RunError> {
        match self.context.stop.reason() {
            Some(StopReason::Fatal(reason)) => Err(RunError::Fatal(reason)),
            _ => Ok(()),
        }
    }
}
