//! Derives an ensemble, its recipe clients and its faults from a seed.

use support::random::Random;
use tree::tree::Tree;

use super::checker::RecipeChecker;
use super::{ClientBug, ROOT, Recipe, RecipeSetup};
use crate::ensemble::trial::{EnsembleTrial, RunParams};
use crate::faults::{FaultPlan, PlanLimits, Profile};
use crate::run::{Outcome, Trial};
use crate::trace::Detail;

/// Runs ensembles with recipe clients under one fault profile.
#[derive(Clone, Copy, Debug)]
pub struct RecipeTrial {
    /// The recipe to use, or `None` to let the seed choose.
    pub recipe: Option<Recipe>,
    /// The fault profile.
    pub profile: Profile,
    /// The injected bug, if any.
    pub mistake: Option<ClientBug>,
}

impl RecipeTrial {
    fn draw(&self, seed: u64) -> (Random, RunParams, RecipeSetup) {
        let mut random = Random::new(seed);
        let params = EnsembleTrial { profile: self.profile }.draw(&mut random);
        // The recipe is always drawn, so that naming it does not change the rest of the run.
        let recipe = self.recipe.unwrap_or(random.pick(&Recipe::ALL));
        let usage = RecipeSetup {
            recipe,
            users: 2 + random.below(3),
            mistake: self.mistake,
        };
        (random, params, usage)
    }
}

impl Trial for RecipeTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let (mut random, params, usage) = self.draw(seed);
        let servers = params.setup.servers;
        let limits = PlanLimits {
            servers,
            nodes: servers + usage.users,
            span: params.span,
            faults_max: 12,
            wipes_max: 0,
        };
        FaultPlan::draw_for_ensemble(&mut random, self.profile, &limits)
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let (_, mut params, usage) = self.draw(seed);
        let servers = params.setup.servers;
        params.setup.usage = Some(usage);
        params.nodes = servers + usage.users;
        let added = RecipeChecker::new(usage, servers);
        let (mut world, mut checker) = params.start(self.profile, (seed, plan, detail), added);
        let verdict = checker.run(&mut world).and_then(|()| {
            // The server with the highest zxid has every acknowledged write.
            let trees = (0..servers).filter_map(|node| world.node(node)?.server()?.inspect(recipe_state));
            let (_, counted, left) = trees.max().ok_or("no server has a tree at the end")?;
            checker.added.finish(counted, left)
        });
        Outcome {
            result: verdict,
            trace: world.into_trace(),
        }
    }
}

/// Returns a tree's last zxid, the counter's value, and the number of items in the queue.
fn recipe_state(tree: &Tree) -> (u64, i64, usize) {
    let data = tree
        .get(&format!("{ROOT}/c"))
        .and_then(|node| Some(node.data()?.as_slice().to_vec()));
    let counted = data
        .and_then(|data| Some(i64::from_be_bytes(data.try_into().ok()?)))
        .unwrap_or_default();
    let left = tree
        .get(&format!("{ROOT}/entries"))
        .map_or(0, |node| node.children().count());
    (tree.last_zxid().to_u64(), counted, left)
}
