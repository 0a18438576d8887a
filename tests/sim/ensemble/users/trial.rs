//! Ensembles, users and faults of a seed.

use support::random::Random;
use tree::tree::Tree;

use super::judge::Customs;
use super::{Mistake, ROOT, Recipe, Usage};
use crate::ensemble::trial::{Draw, EnsembleTrial};
use crate::ensemble::{Process, Setup, lines};
use crate::faults::{Plan, Profile, Shape};
use crate::run::{Outcome, Trial};
use crate::schedule::{Micros, SECOND};
use crate::story::Detail;
use crate::world::{Frame, World};

/// By when all must have done enough, after the last fault: there is a leader again after ten seconds, and a session that nobody
/// needs any more ends after four.
const BOUND: Micros = 40 * SECOND;

/// Runs of one recipe.
#[derive(Clone, Copy, Debug)]
pub struct RecipeTrial {
    /// What is used; `None` for any.
    pub recipe: Option<Recipe>,
    /// How rough.
    pub profile: Profile,
    /// What is wrong on purpose.
    pub mistake: Option<Mistake>,
}

impl RecipeTrial {
    fn draw(&self, seed: u64) -> (Random, Draw, Usage) {
        let mut random = Random::new(seed);
        let draw = EnsembleTrial { profile: self.profile }.draw(&mut random);
        let recipe = self.recipe.unwrap_or_else(|| random.pick(&Recipe::ALL));
        let usage = Usage { recipe, users: 2 + random.below(3), mistake: self.mistake };
        (random, draw, usage)
    }
}

impl Trial for RecipeTrial {
    fn plan(&self, seed: u64) -> Plan {
        let (mut random, draw, usage) = self.draw(seed);
        let servers = draw.setup.servers;
        let shape = Shape { servers, nodes: servers + usage.users, span: draw.span, faults_max: 12, wipes_max: 0 };
        Plan::draw(&mut random, self.profile, &shape)
    }

    fn play(&self, seed: u64, plan: Plan, detail: Detail) -> Outcome {
        lines::watch();
        let (_, Draw { setup, quality, .. }, usage) = self.draw(seed);
        let (servers, setup) = (setup.servers, Setup { usage: Some(usage), ..setup });
        let nodes = servers + usage.users;
        let mut judge = Customs::new(usage, servers);
        let mut world = World::<Process>::new(Frame { seed, setup, nodes, quality, plan, detail });
        let verdict = world.run(&mut judge, BOUND).and_then(|()| {
            // The one that knows most has all that was answered.
            let trees = (0..servers).filter_map(|node| world.node(node)?.server()?.look(|tree, _| look(tree)));
            let (_, counted, left) = trees.max().ok_or("no server has a tree at the end")?;
            judge.finish(counted, left)
        });
        Outcome { verdict, story: world.into_story() }
    }
}

/// How far a server is, the number that it has, and the items that wait.
fn look(tree: &Tree) -> (u64, i64, usize) {
    let data = tree.get(&format!("{ROOT}/c")).and_then(|node| Some(node.data()?.as_slice().to_vec()));
    let counted = data.and_then(|data| Some(i64::from_be_bytes(data.try_into().ok()?))).unwrap_or_default();
    let left = tree.get(&format!("{ROOT}/entries")).map_or(0, |node| node.children().count());
    (tree.last_zxid().to_u64(), counted, left)
}
