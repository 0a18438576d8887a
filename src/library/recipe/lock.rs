//! A distributed lock that interoperates with Curator and kazoo. Each contender waits for all earlier ones.
//!
//! A contender creates one znode per library layout in a single multi, and waits until it is first in the queue. It
//! then gets a [`LockGuard`] with a fencing token.
//!
//! Invariant: the order is given by the sequence number in the last ten digits of each name.
//!
//! Curator compares kazoo's names with its own sequence numbers as text, so a Curator contender can wait for a kazoo
//! contender that joined later. If a Ringkeeper contender is queued between the two, all three wait for each other. The
//! Ringkeeper contender checks for this cycle periodically, and breaks it by rejoining the queue at the end.
//!
//! The lock is not reentrant, and a shared lock cannot be upgraded.

use std::time::Duration;

use client::{Client, ClientError};
use ids::Millis;
use proto::record::{NO_WATCH, SET_WATCH};

use crate::ephemerals::{DIGITS, Ephemerals, sequence_number};
use crate::guard::LockGuard;
use crate::paths::{child, validate};
use crate::recovery::{recovering, waiting};

/// The interval between deadlock checks, in ms.
const DEADLOCK_CHECK_MS: i64 = 10_000;

/// The name suffixes of a shared holder. The first makes Curator's write lock wait, the second its mutex, and the third
/// all of kazoo's locks. kazoo's `Lock` and `ReadLock` wait for the same names, so a name cannot block only one of
/// them.
const SHARED_ENDINGS: [&str; 3] = ["-__READ__", "-shared-lock-", "__rlock____lock__"];
/// The name suffixes of a shared holder that admits kazoo's readers. The third is that of kazoo's `ReadLock`, for which
/// only its `WriteLock` waits.
const KAZOO_SHARED_ENDINGS: [&str; 3] = ["-__READ__", "-shared-lock-", "__rlock__"];

/// The mode of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Excludes all other holders.
    Exclusive,
    /// Allows other shared holders.
    Shared,
    /// Exclusive, and also competes with the candidates of Curator's LeaderLatch.
    Leader,
}

impl Mode {
    /// Returns the name suffixes that precede the sequence number, for Curator's and kazoo's recipes.
    fn endings(self) -> &'static [&'static str] {
        match self {
            Mode::Exclusive => &["-lock-", "-__WRIT__", "__lock__"],
            Mode::Shared => &SHARED_ENDINGS,
            Mode::Leader => &["-lock-", "-latch-", "__lock__"],
        }
    }
}

/// A handle to a distributed lock. It is fair, and not reentrant.
#[derive(Clone, Debug)]
pub struct Lock {
    client: Client,
    /// The parent of all contenders' znodes.
    dir: String,
    mode: Mode,
    endings: &'static [&'static str],
    /// The data of our znodes, which identifies this contender to other clients.
    owner: Vec<u8>,
}

/// The result of waiting in the queue.
#[derive(PartialEq, Eq)]
enum WaitOutcome {
    First,
    /// The deadline has passed.
    TimedOut,
    /// We are no longer in the queue, or have to leave it to break a deadlock.
    Lost,
}

/// A child of the lock's znode that competes for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contender<'n> {
    /// The sequence number. Lower numbers come first.
    pub number: i64,
    /// The name of the znode.
    pub name: &'n str,
}

impl<'n> Contender<'n> {
    /// Parses a child's name. Returns `None` if the child is not a contender.
    pub fn of(name: &'n str) -> Option<Contender<'n>> {
        let number = sequence_number(name)?;
        let ending = &name[..name.len() - DIGITS];
        // Curator's endings end with a dash or two underscores, and kazoo's with two underscores.
        let is_contender = ending.ends_with('-') || ending.ends_with("__");
        is_contender.then_some(Contender { number, name })
    }

    /// Returns whether the contender asks for a shared lock.
    pub(super) fn is_reader(&self) -> bool {
        let ending = &self.name[..self.name.len() - DIGITS];
        let mut shared_endings = SHARED_ENDINGS.iter().chain(&KAZOO_SHARED_ENDINGS);
        shared_endings.any(|shared| ending.ends_with(shared))
    }
}

impl Lock {
    /// Creates a handle for the lock at `path`, which is created when it is first needed. `owner` identifies this
    /// contender to other clients.
    pub fn new(client: &Client, path: &str, mode: Mode, owner: &str) -> Lock {
        Lock {
            client: client.clone(),
            dir: path.to_owned(),
            mode,
            endings: mode.endings(),
            owner: owner.into(),
        }
    }

    /// Lets kazoo's `ReadLock` enter while this shared lock is held. kazoo's `Lock` then enters too, so kazoo's writers
    /// must use `WriteLock`. It has no effect on an exclusive lock.
    #[must_use]
    pub fn admit_kazoo_readers(self) -> Lock {
        if self.mode == Mode::Shared {
            Lock {
                endings: &KAZOO_SHARED_ENDINGS,
                ..self
            }
        } else {
            self
        }
    }

    /// Waits for the lock.
    ///
    /// # Errors
    /// If the server rejects a request, or the retry policy gives up.
    ///
    /// # Cancel safety
    /// If the future is dropped or fails, its znodes are deleted in the background.
    pub async fn lock(&self) -> Result<LockGuard, ClientError> {
        let znodes = recovering(&self.client, || self.acquire(None)).await?;
        Ok(LockGuard::new(znodes.expect("there is no deadline")))
    }

    /// Like [`lock`](Lock::lock), but returns `None` if another client still holds the lock after `timeout`. With a
    /// zero timeout, it takes the lock only if it is free.
    ///
    /// # Errors
    /// The same as [`lock`](Lock::lock), but with a deadline, an outage is limited by the connect timeout.
    pub async fn try_lock_for(&self, timeout: Duration) -> Result<Option<LockGuard>, ClientError> {
        let deadline = self.client.deadline(timeout);
        let znodes = self.acquire(Some(deadline)).await?;
        Ok(znodes.map(LockGuard::new))
    }

    /// Like [`try_lock_for`](Lock::try_lock_for), for a caller that renews the lease and deletes the znodes itself. Use
    /// the lock only while [`Ephemerals::until_at_risk`] is pending, because that future renews the lease.
    ///
    /// # Errors
    /// The same as [`lock`](Lock::lock), but with a deadline, an outage is limited by the connect timeout.
    pub async fn acquire(&self, deadline: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        validate(&self.dir)?;
        let client = waiting(&self.client, deadline);
        client.prepare_lease();
        loop {
            let Some(znodes) = Ephemerals::queue(&client, &self.dir, self.endings, &self.owner).await? else {
                continue;
            };
            let cleanup = znodes.remove_on_drop();
            let outcome = self.wait_turn(&znodes, deadline).await?;
            let is_held = outcome == WaitOutcome::First && znodes.confirm().await?;
            cleanup.disarm();
            if is_held {
                let token = znodes.token();
                tracing::debug!(path = self.dir, token, token_str = %token, "acquired the lock");
                return Ok(Some(znodes));
            }

            znodes.remove().await;
            if outcome == WaitOutcome::TimedOut {
                return Ok(None);
            }
        }
    }

    /// Waits until no earlier contender blocks us.
    async fn wait_turn(&self, znodes: &Ephemerals, deadline: Option<Millis>) -> Result<WaitOutcome, ClientError> {
        let client = znodes.client();
        // Where a child's name begins in its path: after the parent and a slash.
        let name_start = self.dir.trim_end_matches('/').len() + 1;
        loop {
            let mut change = client.next_change();
            let children = client.children(&self.dir, NO_WATCH).await?.unwrap_or_default();
            let is_listed = |path: &String| children.iter().any(|name| path[name_start..] == *name);
            let is_queued = znodes.paths().iter().all(is_listed) && znodes.has_session();
            if !is_queued || is_deadlocked(&children, znodes.name()) {
                return Ok(WaitOutcome::Lost);
            }

            let Some(blocker) = blocker(&children, znodes.name(), self.mode) else {
                return Ok(WaitOutcome::First);
            };
            if deadline.is_some_and(|deadline| client.now() >= deadline) {
                return Ok(WaitOutcome::TimedOut);
            }

            // Watch only the blocker. If it is already gone, list the queue again at once.
            let blocker = child(&self.dir, blocker);
            change.include(&blocker);
            let watched = client.get(&blocker, SET_WATCH).await?;
            if watched.is_some() {
                let next_check = client.now().plus(DEADLOCK_CHECK_MS);
                let wake_at = deadline.map_or(next_check, |deadline| deadline.min(next_check));
                change.wait_until(Some(wake_at)).await;
            }
        }
    }
}

/// Returns the last contender that `own` has to wait for.
fn blocker<'c>(children: &'c [String], own: &str, mode: Mode) -> Option<&'c str> {
    let own = Contender::of(own).expect("our znode is sequential");
    let contenders = children.iter().filter_map(|name| Contender::of(name));
    let earlier = contenders.filter(|other| other.number < own.number);
    let conflicting = earlier.filter(|other| mode != Mode::Shared || !other.is_reader());
    conflicting.max().map(|last| last.name)
}

/// Returns whether an earlier Curator contender waits for a kazoo znode that is later than ours, which is a deadlock.
fn is_deadlocked(children: &[String], own: &str) -> bool {
    let own = Contender::of(own).expect("our znode is sequential");
    let contenders: Vec<Contender<'_>> = children.iter().filter_map(|name| Contender::of(name)).collect();
    for waiter in &contenders {
        let is_earlier_curator = waiter.name.starts_with("_c_") && waiter.number < own.number;
        if !is_earlier_curator {
            continue;
        }
        // Curator compares the digits of its own znode with the whole name of a kazoo znode.
        let digits = &waiter.name[waiter.name.len() - DIGITS..];
        let blocks_waiter = |other: &Contender<'_>| other.number > own.number && other.name < digits;
        if contenders.iter().any(blocks_waiter) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn the_blocker_is_found_in_every_librarys_layout() {
        let own = "_c_74053d98-bfdc-4b47-9d5d-9b35d63397ea-lock-0000000007";
        let kazoo_writer = "244a1a64d37e431a92157e0195c2db9d__lock__0000000005";
        let kazoo_reader = "b7997391d03640819c84e53d152f0417__rlock__0000000006";
        let later = "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000008";
        let children = names(&[
            "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000001",
            kazoo_writer,
            kazoo_reader,
            "x-72057594037927936-0000000002",
            later,
            "config",
            own,
        ]);

        assert_eq!(blocker(&children, own, Mode::Exclusive), Some(kazoo_reader));
        assert_eq!(
            blocker(&children, own, Mode::Shared),
            Some(kazoo_writer),
            "readers do not wait for readers"
        );
        assert_eq!(blocker(&names(&[own, later, "config"]), own, Mode::Exclusive), None);
    }

    #[test]
    fn a_curator_kazoo_deadlock_is_detected() {
        let waiter = "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000002";
        let own = "_c_74053d98-bfdc-4b47-9d5d-9b35d63397ea-lock-0000000005";
        let sorts_first = "00000000000000000000000000000000__lock__0000000009";
        let sorts_last = "b7997391d03640819c84e53d152f0417__lock__0000000009";
        assert!(is_deadlocked(&names(&[waiter, own, sorts_first]), own));
        assert!(!is_deadlocked(&names(&[waiter, own, sorts_last]), own));

        let before_us = "00000000000000000000000000000000__lock__0000000003";
        assert!(
            !is_deadlocked(&names(&[waiter, own, before_us]), own),
            "rejoining the queue breaks the cycle"
        );
    }
}
