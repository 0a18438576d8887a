//! Runs in which clients also use ClickHouse Keeper's extensions. Odd seeds have no proxies, and even seeds have two.
//!
//! The deployment, the faults and the checks are those of the same seed without the extensions.

use support::random::Random;

use super::Setup;
use super::proxied::bugs::ProxyBug;
use super::proxied::trial::ProxyTrial;
use super::trial::EnsembleTrial;
use crate::faults::{FaultPlan, Profile};
use crate::run::{Outcome, Trial};
use crate::trace::Detail;

/// In one seed of this many, the servers have the default setting and offer only the reads.
const READS_ONLY_PERIOD: u64 = 7;

/// Runs ensembles whose clients use the extensions, under one fault profile.
#[derive(Debug)]
pub struct KeeperTrial {
    direct: EnsembleTrial,
    proxied: ProxyTrial,
}

impl KeeperTrial {
    /// Creates a trial, with an injected bug of the proxies if one is given.
    pub fn new(profile: Profile, bug: Option<ProxyBug>) -> KeeperTrial {
        KeeperTrial {
            direct: EnsembleTrial { profile },
            proxied: ProxyTrial::new(profile, bug),
        }
    }

    /// Switches the extensions on in the setup of `seed`.
    fn extend(&self, seed: u64, setup: &mut Setup) {
        if !seed.is_multiple_of(READS_ONLY_PERIOD) {
            setup.deployment.set("ringkeeper.keeperExtensions=all");
        }
        // The proxies then stream long replies. They close the client's connection if the member fails during one.
        let has_small_frames = seed.is_multiple_of(4) && !self.proxied.is_seamless();
        if has_small_frames && let Some(proxies) = &mut setup.proxies {
            proxies.flags.push("--max-request-bytes=12KiB".to_owned());
            proxies.flags.push("--max-reply-bytes=12KiB".to_owned());
        }
        setup.workload.use_extensions();
    }
}

fn has_proxies(seed: u64) -> bool {
    seed.is_multiple_of(2)
}

impl Trial for KeeperTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        if has_proxies(seed) {
            self.proxied.plan(seed)
        } else {
            self.direct.plan(seed)
        }
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        if has_proxies(seed) {
            let extend = |setup: &mut Setup| self.extend(seed, setup);
            return self.proxied.play_with(extend, seed, plan, detail);
        }
        let mut params = self.direct.draw_direct(&mut Random::new(seed));
        self.extend(seed, &mut params.setup);
        self.direct.play_with(params, seed, plan, detail)
    }
}
