//! Runs in which clients also use ClickHouse Keeper's extensions. Odd seeds have no proxies, and even seeds have two.
//!
//! [`workload`] chooses the additional requests, and [`wire`] encodes them. The deployment, the faults and the
//! checks are those of the same seed without the extensions.

pub mod wire;
pub mod workload;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use support::random::Random;

use super::Setup;
use super::proxied::bugs::ProxyBug;
use super::proxied::trial::ProxyTrial;
use super::trial::EnsembleTrial;
use crate::check::batches::OpResult;
use crate::check::nested::{Batch, Form};
use crate::faults::{FaultPlan, Profile};
use crate::run::{Outcome, Trial};
use crate::trace::Detail;

/// In one seed of this many, the servers have the default setting and offer only the reads.
const READS_ONLY_PERIOD: u64 = 7;

/// The extensions that a connection has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// None, because its first request did not read the feature flags.
    ZooKeeper,
    /// Filtered lists, and Keeper's multiRead.
    Reads,
    /// The three writes as well.
    All,
}

/// A kind of result that a client has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reached {
    /// The operation.
    pub opcode: i32,
    /// Whether it was outside a multi or multiRead.
    pub is_alone: bool,
    /// Its error, if it failed.
    pub err: Option<i32>,
    /// Whether the connection was to a proxy.
    pub is_proxied: bool,
}

/// The extensions of a run.
#[derive(Clone, Debug)]
pub struct KeeperSetup {
    /// What the servers must offer.
    pub offered: Dialect,
    reached: Arc<Mutex<BTreeSet<Reached>>>,
}

impl KeeperSetup {
    /// Records the kinds of results in a reply.
    pub fn tally(&self, batch: Batch, results: &[OpResult], is_proxied: bool) {
        let kinds = batch.ops.items().zip(results).map(|((op, _), result)| {
            let err = result.as_ref().err().copied();
            Reached { opcode: wire::opcode(op), is_alone: batch.form == Form::Alone, err, is_proxied }
        });
        self.reached.lock().expect("adding cannot panic").extend(kinds);
    }
}

/// Runs ensembles whose clients use the extensions, under one fault profile.
#[derive(Debug)]
pub struct KeeperTrial {
    direct: EnsembleTrial,
    proxied: ProxyTrial,
    reached: Arc<Mutex<BTreeSet<Reached>>>,
}

impl KeeperTrial {
    /// Creates a trial, with an injected bug of the proxies if one is given.
    pub fn new(profile: Profile, bug: Option<ProxyBug>) -> KeeperTrial {
        KeeperTrial {
            direct: EnsembleTrial { profile },
            proxied: ProxyTrial::new(profile, bug),
            reached: Arc::default(),
        }
    }

    /// Returns the kinds of results in all runs so far.
    pub fn reached(&self) -> BTreeSet<Reached> {
        self.reached.lock().expect("adding cannot panic").clone()
    }

    fn extend(&self, seed: u64, setup: &mut Setup) {
        let offered = if seed.is_multiple_of(READS_ONLY_PERIOD) { Dialect::Reads } else { Dialect::All };
        if offered == Dialect::All {
            setup.deployment.set("ringkeeper.keeperExtensions=all");
        }
        // The proxies then stream long replies. They close the client's connection if the member fails during one.
        if let Some(proxies) = setup.proxies.as_mut().filter(|_| seed.is_multiple_of(4) && !self.proxied.is_seamless())
        {
            proxies.flags.extend(["--max-request-bytes=12KiB", "--max-reply-bytes=12KiB"].map(str::to_owned));
        }
        setup.keeper = Some(KeeperSetup { offered, reached: Arc::clone(&self.reached) });
    }
}

impl Trial for KeeperTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        if seed.is_multiple_of(2) { self.proxied.plan(seed) } else { self.direct.plan(seed) }
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        if seed.is_multiple_of(2) {
            return self.proxied.play_with(|setup| self.extend(seed, setup), seed, plan, detail);
        }
        let mut params = self.direct.draw(&mut Random::new(seed));
        self.extend(seed, &mut params.setup);
        self.direct.play_with(params, seed, plan, detail)
    }
}
