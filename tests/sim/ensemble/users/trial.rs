//! Derives an ensemble, its recipe clients and its faults from a seed.

use support::random::Random;
use tree::tree::Tree;

use super::checker::RecipeChecker;
use super::{ClientBug, ROOT, Recipe, RecipeSetup, claims};
use crate::ensemble::Process;
use crate::ensemble::trial::{EnsembleTrial, RunParams};
use crate::faults::ranges::RandomRanges;
use crate::faults::{FaultPlan, PlanLimits, Profile};
use crate::run::{Outcome, Trial};
use crate::trace::Detail;
use crate::world::World;

/// Runs ensembles with recipe clients under one fault profile.
#[derive(Clone, Copy, Debug)]
pub struct RecipeTrial {
    /// The recipe to use, or `None` to let the seed choose.
    pub recipe: Option<Recipe>,
    /// The fault profile.
    pub profile: Profile,
    /// The injected bug, if any.
    pub bug: Option<ClientBug>,
}

impl RecipeTrial {
    fn draw(&self, random: &mut Random) -> (RunParams, RecipeSetup) {
        let params = EnsembleTrial { profile: self.profile }.draw(random);
        // The recipe is always drawn, so that naming it does not change the rest of the run.
        let recipe = self.recipe.unwrap_or(random.pick(&Recipe::ALL));
        let recipes = RecipeSetup {
            recipe,
            users: random.number_in(2..=4),
            bug: self.bug,
        };
        (params, recipes)
    }
}

impl Trial for RecipeTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let mut random = Random::new(seed);
        let (params, recipes) = self.draw(&mut random);
        let servers = params.setup.servers;
        let limits = PlanLimits {
            servers,
            nodes: servers + recipes.users,
            span: params.span,
            faults_max: 12,
            wipes_max: 0,
        };
        FaultPlan::draw_for_ensemble(&mut random, self.profile, &limits)
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let (mut params, recipes) = self.draw(&mut Random::new(seed));
        let servers = params.setup.servers;
        params.setup.recipes = Some(recipes);
        params.nodes = servers + recipes.users;
        let protocol_checker = RecipeChecker::new(recipes, servers);
        let (mut world, mut checker) = params.start(self.profile, seed, plan, detail, protocol_checker);
        let result = checker.run(&mut world).and_then(|()| {
            claims::check(checker.history())?;
            let state = newest_state(&world, servers).ok_or("no server has a tree at the end")?;
            checker.protocol_checker.finish(state.counter, state.queue_len)
        });

        Outcome {
            result,
            trace: world.into_trace(),
        }
    }
}

/// What a server's tree holds of the recipes. States are ordered by their zxid.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RecipeState {
    zxid: u64,
    counter: i64,
    queue_len: usize,
}

/// Returns the state of the server with the highest zxid, which has every acknowledged write.
fn newest_state(world: &World<Process>, servers: usize) -> Option<RecipeState> {
    let running = (0..servers).filter_map(|node| world.node(node)?.server());
    running.filter_map(|server| server.inspect(recipe_state)).max()
}

fn recipe_state(tree: &Tree) -> RecipeState {
    let queue = tree.get(&format!("{ROOT}/entries"));
    RecipeState {
        zxid: tree.last_zxid().to_u64(),
        counter: counter_value(tree).unwrap_or(0),
        queue_len: queue.map_or(0, |znode| znode.children().count()),
    }
}

fn counter_value(tree: &Tree) -> Option<i64> {
    let znode = tree.get(&format!("{ROOT}/c"))?;
    let bytes = znode.data()?.as_slice().try_into().ok()?;
    Some(i64::from_be_bytes(bytes))
}
