//! Renews the lease under which ephemeral znodes are held, and reports when they are at risk.
//!
//! The client sends the probes, once for all holders of the session.
//!
//! Invariant: a holder acts only until [`Ephemerals::held_until`].

use std::pin::pin;

use client::internal::{Attempts, MultiError, check_ops};
use client::{ClientError, State};
use futures_lite::future;
use ids::Millis;
use proto::record::SET_WATCH;
use tree::code::Code;

use crate::ephemerals::Ephemerals;

/// Work starts only when the remaining lease is above this percentage of the timeout, so that the first probes arrive
/// in time.
const START_ABOVE_PERCENT: i64 = 42;

impl Ephemerals {
    /// Returns the time until which the znodes cannot expire. It is not in the future once their session has ended.
    pub fn held_until(&self) -> Millis {
        // Read the lease first and check the session afterwards. In the other order, the session could be replaced in
        // between, and the lease would be that of the new session.
        match self.client().lease_until() {
            Some(until) if self.has_session() => until,
            _ => Millis::default(),
        }
    }

    /// Renews the lease until it is long enough to start work. Sends nothing if the lease is already that long. Returns
    /// whether the znodes still exist.
    ///
    /// # Errors
    /// If the ACL does not allow reading the znodes, or every attempt loses its connection.
    pub async fn confirm(&self) -> Result<bool, ClientError> {
        let confirmed = async {
            if !self.lease_exceeds(START_ABOVE_PERCENT) {
                let still_exist = self.renew().await?;
                if !still_exist {
                    return Ok(false);
                }
            }

            // Keep probing until the lease is long enough. On a slow link it may never be, so stop after half a session
            // timeout, when the lease is as long as it can get.
            let client = self.client();
            let give_up_at = client.now().plus(self.timeout_ms() / 2);
            let mut renewal = None;
            while !self.lease_exceeds(START_ABOVE_PERCENT) && client.now() < give_up_at {
                renewal.get_or_insert_with(|| client.renew_lease(self.paths()));
                client.sleep_until(client.now().plus(client.probe_interval_ms())).await;
            }
            Ok(true)
        };
        self.during_session(pin!(confirmed)).await.unwrap_or(Ok(false))
    }

    /// Keeps renewing the lease. Returns when a znode is gone, or when less than `notice_ms` of the lease is left.
    ///
    /// # Errors
    /// If the ACL does not allow reading the znodes.
    pub async fn until_at_risk(&self, notice_ms: i64) -> Result<(), ClientError> {
        let client = self.client();
        let _renewal = client.renew_lease(self.paths());
        let expiring = async {
            loop {
                let change = client.next_change();
                let deadline = self.held_until().plus(-notice_ms);
                if client.now() >= deadline {
                    break;
                }
                change.wait_until(Some(deadline)).await;
            }
            Ok(())
        };

        let deleted = async {
            loop {
                let mut change = client.next_change();
                for path in self.paths() {
                    change.include(path);
                }
                // Read the znodes only while connected. During an outage the read could fail and end the wait early,
                // although the lease still holds. `expiring` covers that case.
                let is_connected = matches!(client.state(), State::Connected { .. });
                if is_connected {
                    // The watches end the wait below when a znode is deleted.
                    let still_exist = self.exist(SET_WATCH).await?;
                    if !still_exist {
                        return Ok(());
                    }
                }
                change.wait().await;
            }
        };

        let ended = future::or(expiring, deleted);
        // The end of the session also puts the znodes at risk.
        self.during_session(pin!(ended)).await.unwrap_or(Ok(()))
    }

    /// Returns whether all znodes exist on the connected member and belong to this session.
    ///
    /// # Errors
    /// If the ACL does not allow reading the znodes.
    pub async fn exist(&self, watch: bool) -> Result<bool, ClientError> {
        for path in self.paths() {
            let stat = self.client().exists(path, watch).await?;
            let is_ours = stat.is_some_and(|stat| stat.ephemeral_owner == self.session());
            if !is_ours {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Extends the lease in two round trips. Returns false if the znodes are gone.
    async fn renew(&self) -> Result<bool, ClientError> {
        let client = self.client();
        let paths = self.paths();
        let mut attempts = Attempts::default();
        loop {
            // If the sync is rejected, by an overloaded server for example, the lease is merely not extended.
            let _ = client.sync(&paths[0]).await;
            match client.multi(check_ops(paths)).await {
                Err(MultiError::ConnectionLoss) => attempts.after_connection_loss(client).await?,
                Err(MultiError::SessionLost) => {
                    client.connected().await?;
                }
                Err(MultiError::Refused { code, .. }) if code == Code::NoAuth => {
                    return Err(ClientError::refused(code, &paths[0]));
                }
                Err(MultiError::Refused { code, .. }) => {
                    let are_gone = code == Code::NoNode || code == Code::SessionExpired;
                    return Ok(!are_gone);
                }
                Ok(_) => return Ok(true),
            }
        }
    }

    fn timeout_ms(&self) -> i64 {
        self.client().timeout_ms().unwrap_or_default()
    }

    /// Returns whether more than `percent` of the session timeout is left of the lease.
    fn lease_exceeds(&self, percent: i64) -> bool {
        self.held_until() > self.client().now().plus(self.timeout_ms() * percent / 100)
    }
}
