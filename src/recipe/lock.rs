//! A distributed lock that interoperates with Curator and kazoo. Each contender waits for all earlier ones.
//!
//! A contender creates one znode per library layout in a single multi, and waits until it is first in the queue. It
//! then gets [`Ephemerals`] with a fencing token.
//!
//! Invariant: the order is given by the sequence number in the last ten digits of each name.
//!
//! Curator sorts kazoo's names as text, which puts some of them before its own znodes. The contenders can then deadlock
//! in a cycle that only a Ringkeeper contender can break. It checks for this periodically, and rejoins the queue at the
//! end.
//!
//! The lock is not reentrant, and a shared lock cannot be upgraded.

use client::error::ClientError;
use client::handle::Client;
use ids::Millis;

use crate::ephemerals::{DIGITS, Ephemerals, sequence_number};

/// The interval between deadlock checks, in ms.
const DEADLOCK_CHECK_MS: i64 = 10_000;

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
            Mode::Shared => &["-__READ__", "__rlock__"],
            Mode::Leader => &["-lock-", "-latch-", "__lock__"],
        }
    }
}

/// A handle to a distributed lock.
pub struct Lock {
    client: Client,
    /// The parent of all contenders' znodes.
    dir: String,
    mode: Mode,
    /// The data of our znodes, which identifies this contender to other clients.
    owner: Vec<u8>,
}

/// The result of waiting in the queue.
enum WaitOutcome {
    First,
    /// The deadline has passed.
    TimedOut,
    /// We are no longer in the queue, or had to leave it to break a deadlock.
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
        (ending.ends_with('-') || ending.ends_with("__")).then_some(Contender { number, name })
    }

    fn is_reader(&self) -> bool {
        let ending = &self.name[..self.name.len() - DIGITS];
        Mode::Shared.endings().iter().any(|reader| ending.ends_with(reader))
    }
}

impl Lock {
    /// Creates a handle for the lock whose contenders are the children of `dir`.
    pub fn new(client: &Client, dir: &str, mode: Mode, owner: &str) -> Lock {
        Lock { client: client.clone(), dir: dir.to_owned(), mode, owner: owner.as_bytes().to_vec() }
    }

    /// Acquires the lock. Returns `None` if the deadline `deadline` passes first, but a free lock is acquired even after
    /// the deadline. Use the lock only while [`Ephemerals::in_danger`] is pending, because that future renews the
    /// lease.
    ///
    /// # Errors
    /// If the server rejects a request.
    ///
    /// # Cancel safety
    /// If the future is dropped, its znodes may block other contenders until the session ends. Close the session.
    pub async fn acquire(&self, give_up: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        self.client.prepare_lease();
        loop {
            let queued = Ephemerals::queue(&self.client, &self.dir, self.mode.endings(), &self.owner).await?;
            let Some(place) = queued else { continue };
            match self.wait_turn(&place, give_up).await? {
                WaitOutcome::First if place.confirm().await? => return Ok(Some(place)),
                WaitOutcome::First => place.remove().await,
                WaitOutcome::TimedOut => return Ok(None),
                WaitOutcome::Lost => {}
            }
        }
    }

    /// Waits until no earlier contender blocks us.
    async fn wait_turn(&self, place: &Ephemerals, give_up: Option<Millis>) -> Result<WaitOutcome, ClientError> {
        let client = &self.client;
        let turn = loop {
            let happened = client.change_count();
            let children = client.children(&self.dir, false).await?.unwrap_or_default();
            let is_there = |path: &String| children.iter().any(|name| path[self.dir.len() + 1..] == *name);
            if !place.paths().iter().all(is_there)
                || client.session() != Some(place.session())
                || is_deadlocked(&children, place.name())
            {
                break WaitOutcome::Lost;
            }
            let Some(before) = blocker(&children, place.name(), self.mode) else { return Ok(WaitOutcome::First) };
            if give_up.is_some_and(|give_up| client.now() >= give_up) {
                break WaitOutcome::TimedOut;
            }
            if client.get(&format!("{}/{before}", self.dir), true).await?.is_some() {
                let look = client.now().plus(DEADLOCK_CHECK_MS);
                client.wait_for_change_until(happened, Some(give_up.map_or(look, |give_up| give_up.min(look)))).await;
            }
        };
        place.remove().await;
        Ok(turn)
    }
}

/// Returns the last contender that `own` has to wait for.
fn blocker<'c>(children: &'c [String], own: &str, mode: Mode) -> Option<&'c str> {
    let own = Contender::of(own).expect("our znode is sequential");
    let contenders = children.iter().filter_map(|name| Contender::of(name));
    let before = contenders.filter(|other| other.number < own.number);
    let before = before.filter(|other| mode != Mode::Shared || !other.is_reader());
    before.max().map(|before| before.name)
}

/// Returns whether an earlier Curator contender waits for a kazoo znode that is later than ours, which is a deadlock.
fn is_deadlocked(children: &[String], own: &str) -> bool {
    let own = Contender::of(own).expect("our znode is sequential");
    let contenders: Vec<Contender<'_>> = children.iter().filter_map(|name| Contender::of(name)).collect();
    let is_curators = |one: &&Contender<'_>| one.name.starts_with("_c_") && one.number < own.number;
    contenders.iter().filter(is_curators).any(|waiter| {
        let digits = &waiter.name[waiter.name.len() - DIGITS..];
        contenders.iter().any(|other| other.number > own.number && other.name < digits)
    })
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
        let others = [
            "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000001",
            "244a1a64d37e431a92157e0195c2db9d__lock__0000000005",
            "b7997391d03640819c84e53d152f0417__rlock__0000000006",
            "x-72057594037927936-0000000002",
            "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000008",
            "config",
            own,
        ];
        let children = names(&others);
        assert_eq!(blocker(&children, own, Mode::Exclusive), Some(others[2]));
        assert_eq!(blocker(&children, own, Mode::Shared), Some(others[1]), "readers do not wait for readers");
        assert_eq!(blocker(&names(&[own, others[4], "config"]), own, Mode::Exclusive), None);
    }

    #[test]
    fn a_curator_kazoo_deadlock_is_detected() {
        let waiter = "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000002";
        let own = "_c_74053d98-bfdc-4b47-9d5d-9b35d63397ea-lock-0000000005";
        let early = "00000000000000000000000000000000__lock__0000000009";
        let late = "b7997391d03640819c84e53d152f0417__lock__0000000009";
        assert!(is_deadlocked(&names(&[waiter, own, early]), own));
        assert!(!is_deadlocked(&names(&[waiter, own, late]), own));
        let before_us = "00000000000000000000000000000000__lock__0000000003";
        assert!(!is_deadlocked(&names(&[waiter, own, before_us]), own), "rejoining the queue breaks the cycle");
    }
}
