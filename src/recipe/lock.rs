//! A lock between processes that may use Curator, kazoo, or this: each waits for all the others that came before.
//!
//! Flow       a node for each library, all in one multi -> wait while somebody is before -> [`Ephemerals`], with a fencing token.
//! Invariant  who comes first is told by the last ten digits of the names, which the parent counts.
//! Knot       Curator sorts kazoo's names as text, and some of them before its own nodes. Then each may wait for the next, in a
//!            circle that only one of ours can open: it looks for that now and then, and queues again.
//! Absent     taking a lock twice, and making a reader a writer.

use client::error::ClientError;
use client::handle::Client;
use ids::Millis;

use crate::ephemerals::{DIGITS, Ephemerals, number};

/// Between two looks for a knot, ms.
const KNOT_PAUSE_MS: i64 = 10_000;

/// Who may hold it at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Nobody else.
    Exclusive,
    /// Others that share it.
    Shared,
    /// Nobody else, and those who stand for election by Curator's LeaderLatch take part.
    Leader,
}

impl Mode {
    /// What stands before the digits: for Curator's recipes, and for kazoo's.
    fn endings(self) -> &'static [&'static str] {
        match self {
            Mode::Exclusive => &["-lock-", "-__WRIT__", "__lock__"],
            Mode::Shared => &["-__READ__", "__rlock__"],
            Mode::Leader => &["-lock-", "-latch-", "__lock__"],
        }
    }
}

/// See the head of the file.
pub struct Lock {
    client: Client,
    /// The parent of everybody's nodes.
    dir: String,
    mode: Mode,
    /// Who this is, for whoever looks at the nodes.
    owner: Vec<u8>,
}

/// How waiting has ended.
enum Turn {
    Ours,
    /// It took too long.
    Over,
    /// We are not in the queue any more, or have to leave it for a moment.
    Lost,
}

/// Of a child of the lock's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contender<'n> {
    /// Its place: lower ones come first.
    pub number: i64,
    /// The child.
    pub name: &'n str,
}

impl<'n> Contender<'n> {
    /// `None` for what takes no part.
    pub fn of(name: &'n str) -> Option<Contender<'n>> {
        let number = number(name)?;
        let ending = &name[..name.len() - DIGITS];
        (ending.ends_with('-') || ending.ends_with("__")).then_some(Contender { number, name })
    }

    fn is_reader(&self) -> bool {
        let ending = &self.name[..self.name.len() - DIGITS];
        Mode::Shared.endings().iter().any(|reader| ending.ends_with(reader))
    }
}

impl Lock {
    /// A lock whose contenders are children of `dir`.
    pub fn new(client: &Client, dir: &str, mode: Mode, owner: &str) -> Lock {
        Lock { client: client.clone(), dir: dir.to_owned(), mode, owner: owner.as_bytes().to_vec() }
    }

    /// Waits until nobody is before, or until `give_up`: then it is `None`. Whoever is first has it at once, however late it is.
    /// Use it only while [`Ephemerals::in_danger`] is pending, which renews the lease.
    ///
    /// # Errors
    /// When the server refuses.
    ///
    /// # Cancel safety
    /// Dropped, it may leave nodes that hold up others until the session ends: end it.
    pub async fn acquire(&self, give_up: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        self.client.prepare_lease();
        loop {
            let queued = Ephemerals::queue(&self.client, &self.dir, self.mode.endings(), &self.owner).await?;
            let Some(place) = queued else { continue };
            match self.wait_turn(&place, give_up).await? {
                Turn::Ours if place.confirm().await? => return Ok(Some(place)),
                Turn::Ours => place.remove().await,
                Turn::Over => return Ok(None),
                Turn::Lost => {}
            }
        }
    }

    /// Waits while somebody is before us.
    async fn wait_turn(&self, place: &Ephemerals, give_up: Option<Millis>) -> Result<Turn, ClientError> {
        let client = &self.client;
        let turn = loop {
            let happened = client.happened();
            let children = client.children(&self.dir, false).await?.unwrap_or_default();
            let is_there = |path: &String| children.iter().any(|name| path[self.dir.len() + 1..] == *name);
            if !place.paths().iter().all(is_there)
                || client.session() != Some(place.session())
                || is_knotted(&children, place.name())
            {
                break Turn::Lost;
            }
            let Some(before) = blocker(&children, place.name(), self.mode) else { return Ok(Turn::Ours) };
            if give_up.is_some_and(|give_up| client.now() >= give_up) {
                break Turn::Over;
            }
            if client.get(&format!("{}/{before}", self.dir), true).await?.is_some() {
                let look = client.now().plus(KNOT_PAUSE_MS);
                client.happened_until(happened, Some(give_up.map_or(look, |give_up| give_up.min(look)))).await;
            }
        };
        place.remove().await;
        Ok(turn)
    }
}

/// The last of those whom somebody has to wait for.
fn blocker<'c>(children: &'c [String], own: &str, mode: Mode) -> Option<&'c str> {
    let own = Contender::of(own).expect("a sequential node");
    let contenders = children.iter().filter_map(|name| Contender::of(name));
    let before = contenders.filter(|other| other.number < own.number);
    let before = before.filter(|other| mode != Mode::Shared || !other.is_reader());
    before.max().map(|before| before.name)
}

/// Whether a Curator waiter before us waits for a node that kazoo has made behind us.
fn is_knotted(children: &[String], own: &str) -> bool {
    let own = Contender::of(own).expect("a sequential node");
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
    fn the_one_before_is_found_whoever_made_it() {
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
    fn a_knot_is_seen() {
        let waiter = "_c_fba95368-0317-49cb-a53c-3e4a040b2276-lock-0000000002";
        let own = "_c_74053d98-bfdc-4b47-9d5d-9b35d63397ea-lock-0000000005";
        let early = "00000000000000000000000000000000__lock__0000000009";
        let late = "b7997391d03640819c84e53d152f0417__lock__0000000009";
        assert!(is_knotted(&names(&[waiter, own, early]), own));
        assert!(!is_knotted(&names(&[waiter, own, late]), own));
        let before_us = "00000000000000000000000000000000__lock__0000000003";
        assert!(!is_knotted(&names(&[waiter, own, before_us]), own), "who has queued again is out of it");
    }
}
