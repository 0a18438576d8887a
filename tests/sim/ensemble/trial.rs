//! Ensembles and faults of a seed, and what must hold when a run is over.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use server::replica::member::ROLL_OVER_AT;
use support::random::Random;
use tree::tree::Tree;
use zab::config::EnsembleConfig;
use zab::election::ElectionSettings;
use zab::settings::Limits;

use super::judge::Chronicle;
use super::lineage::Lineage;
use super::operator::Operator;
use super::{Process, Setup, line, lines, speech};
use crate::check::{Path, Seen, Session};
use crate::faults::{Crash, Fault, Plan, Planned, Profile, Shape, When};
use crate::network::{NodeId, Quality};
use crate::run::{Outcome, Trial};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::story::Detail;
use crate::world::{Frame, World};

/// How long things go wrong at least, and how much longer at most.
const SPAN: (Micros, Micros) = (1500 * MILLI, 4500 * MILLI);
/// The same where a majority forgets: some come when the others have settled.
const SPAN_OF_WIPES: (Micros, Micros) = (8 * SECOND, 6 * SECOND);
/// By when there must be a leader, after that. A process that has exited comes back after 1.5 s, a dial that went into the
/// void takes half a second, a try that fails for want of learners two.
const LEADER_BOUND: Micros = 10 * SECOND;
/// By when every client must have been served, and every member be in step.
const BOUND: Micros = 30 * SECOND;

/// Runs of one profile.
#[derive(Clone, Copy, Debug)]
pub struct EnsembleTrial {
    /// How rough.
    pub profile: Profile,
}

/// What a seed draws.
pub struct Draw {
    /// For all nodes.
    pub setup: Setup,
    nodes: usize,
    observers: usize,
    /// Servers that are no members at first.
    joiners: usize,
    has_groups: bool,
    /// How long things go wrong.
    pub span: Micros,
    /// Of the network.
    pub quality: Quality,
}

impl EnsembleTrial {
    /// The ensemble of a seed.
    pub fn draw(&self, random: &mut Random) -> Draw {
        let is_dynamic = self.profile == Profile::Members;
        let wipes = self.profile == Profile::Wipes;
        let voters = random.pick(match self.profile {
            Profile::Members => &[2, 3, 3, 4][..],
            Profile::Wipes => &[3, 3, 3, 4, 5],
            _ => &[1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 7],
        });
        let observes = match self.profile {
            Profile::Elections => 60,
            Profile::Wipes => 0,
            _ => 25,
        };
        let observers = if random.chance(observes) { 1 + random.below(2) } else { 0 };
        let joiners = if is_dynamic { random.below(2) } else { 0 };
        let members = voters + observers;
        let servers = members + joiners;
        let clients = 2 + random.below(3);
        let may_have_groups = !is_dynamic && !wipes && voters >= 3;
        let text = text(random, voters, members, may_have_groups);
        let config = Arc::new(EnsembleConfig::parse(&text).expect("it is written as servers write it"));
        let operator = is_dynamic.then(|| Rc::new(RefCell::new(Operator::new(servers, Arc::clone(&config)))));
        let mut limits = limits(random);
        let election = ElectionSettings {
            settle_ms: 50 + random.below(100) as i64,
            resend_min_ms: 100,
            resend_max_ms: 1000,
            takes_newer_config: is_dynamic,
        };
        let segment_len = 64 << (10 + random.below(3));
        // Little enough that large values push the rest out of memory.
        limits.kept_bytes = segment_len as usize / 16;
        let setup = Setup {
            servers,
            config,
            operator,
            limits,
            election,
            segment_len,
            outstanding_limit: random.pick(&[1000, 1000, 20, 3]),
            snapshot_every: random.pick(&[20, 60, 200, 1000]),
            think: random.pick(&[20, 60, 60, 150]) * MILLI,
            restless: random.pick(if self.profile == Profile::Elections { &[1, 4, 8, 15] } else { &[0, 0, 1, 4] }),
            paths: random.pick(&[3, 8, 20]),
            usage: None,
            first_counter: if random.chance(25) { ROLL_OVER_AT - 1 - random.below(300) as u32 } else { 0 },
        };
        let (least, spread) = if wipes { SPAN_OF_WIPES } else { SPAN };
        let span = least + random.bits() % spread;
        let quality = if self.profile != Profile::Calm && random.chance(25) { Quality::ROUGH } else { Quality::LOCAL };
        Draw { setup, nodes: servers + clients, observers, joiners, has_groups: text.contains("group"), span, quality }
    }
}

/// Short ones, so that a run sees many terms. Observers come again where one of them is enough for a leader.
fn limits(random: &mut Random) -> Limits {
    let is_narrow = random.chance(25);
    Limits {
        tick_ms: 200,
        init_ms: 2000,
        sync_ms: 1000,
        heartbeat_ms: 50,
        suspect_ms: 300,
        epoch_ms: random.pick(&[300, 2000]),
        connect_ms: random.pick(&[500, 2000]),
        snap_syncs_max: if is_narrow { 1 } else { 10 },
        diff_syncs_max: if is_narrow { 1 } else { 100 },
        observer_reconnect_ms: random.pick(&[0, 0, 100]),
        ..Limits::default()
    }
}

/// A server list: majorities mostly, groups sometimes.
fn text(random: &mut Random, voters: usize, members: usize, may_have_groups: bool) -> String {
    let mut text = String::new();
    for node in 0..members {
        text += &line(node, if node < voters { "participant" } else { "observer" });
        text.push('\n');
    }
    if may_have_groups && random.chance(12) {
        let groups = if voters >= 5 { 1 + 2 * random.below(2) } else { 1 };
        for group in 0..groups {
            let members: Vec<String> =
                (0..voters).filter(|node| node % groups == group).map(|node| (node + 1).to_string()).collect();
            text += &format!("group.{}={}\n", group + 1, members.join(":"));
        }
        for node in 0..voters {
            text += &format!("weight.{}={}\n", node + 1, if node == 0 { 1 } else { random.below(3) });
        }
    }
    text + "version=0"
}

/// Servers that are no members yet come when the others are at work, from nothing.
fn delay_joiners(random: &mut Random, plan: &mut Plan, draw: &Draw) {
    let servers = draw.setup.servers;
    for node in servers - draw.joiners..servers {
        let end = 1 + random.bits() % draw.span;
        let fault = Fault::Crash { node, how: Crash::Wiped, when: When::Now };
        plan.faults.push(Planned { begin: 0, end, fault });
    }
}

/// A voter or an observer whose disk is replaced, when everybody else is in step and stays so.
fn wipe(random: &mut Random, plan: &mut Plan, draw: &Draw) {
    let servers = draw.setup.servers;
    let is_voter = draw.observers == 0 || random.chance(60);
    // With weights one member may be a quorum.
    if is_voter && (servers - draw.observers < 3 || draw.has_groups) {
        return;
    }
    let node = if is_voter { random.below(servers - draw.observers) } else { servers - 1 };
    let begin = plan.quiet_from + 4 * SECOND;
    let end = begin + 1500 * MILLI;
    plan.faults.push(Planned { begin, end, fault: Fault::Crash { node, how: Crash::Wiped, when: When::Now } });
    plan.quiet_from = end;
}

/// Observers whose disks are replaced, again and again, and which die while they are sent another's state: nobody's history
/// rests on them.
fn replace_observers(random: &mut Random, plan: &mut Plan, draw: &Draw) {
    let servers = draw.setup.servers;
    for node in servers - draw.observers..servers {
        // Later there is more to send than a log.
        let mut begin = draw.span / 4 + random.bits() % (draw.span / 4);
        while begin + SECOND < draw.span {
            let mut crash = |after, len, how, when| {
                let (begin, fault) = (begin + after, Fault::Crash { node, how, when });
                plan.faults.push(Planned { begin, end: begin + len, fault });
            };
            crash(0, 10 * MILLI, Crash::Wiped, When::Now);
            crash(20 * MILLI, 500 * MILLI, Crash::Power, When::Aimed(random.below(40) as u64));
            begin += 600 * MILLI + random.bits() % SECOND;
        }
    }
}

impl Trial for EnsembleTrial {
    fn plan(&self, seed: u64) -> Plan {
        let mut random = Random::new(seed);
        let draw = self.draw(&mut random);
        let servers = draw.setup.servers;
        let wipes_max = if self.profile == Profile::Wipes { servers } else { 0 };
        let shape = Shape { servers, nodes: draw.nodes, span: draw.span, faults_max: 12, wipes_max };
        let mut plan = Plan::draw(&mut random, self.profile, &shape);
        if self.profile == Profile::Elections {
            replace_observers(&mut random, &mut plan, &draw);
        }
        delay_joiners(&mut random, &mut plan, &draw);
        let is_rough = matches!(self.profile, Profile::Disks | Profile::Crashes | Profile::Chaos);
        if is_rough && random.chance(10) {
            wipe(&mut random, &mut plan, &draw);
        }
        plan
    }

    fn play(&self, seed: u64, plan: Plan, detail: Detail) -> Outcome {
        lines::watch();
        let Draw { setup, nodes, quality, .. } = self.draw(&mut Random::new(seed));
        let servers = setup.servers;
        if self.profile == Profile::Wipes {
            let mut world = World::<Process>::new(Frame { seed, setup, nodes, quality, plan, detail });
            let verdict = world.run(&mut Lineage::new(servers), BOUND);
            return Outcome { verdict, story: world.into_story() };
        }
        let mut judge = Chronicle::new(servers, nodes, plan.quiet_from);
        let mut world = World::<Process>::new(Frame { seed, setup, nodes, quality, plan, detail });
        let verdict = world.run(&mut judge, BOUND);
        let verdict = verdict.and_then(|()| judge.check_leadership(LEADER_BOUND));
        let verdict = verdict.and_then(|()| check_end(&world, &mut judge, servers));
        Outcome { verdict, story: world.into_story() }
    }
}

/// The run is over: every member holds the same, and that is what the history says.
fn check_end(world: &World<Process>, judge: &mut Chronicle, servers: usize) -> Result<(), String> {
    let mut first = None;
    for node in 0..servers {
        let server = world.node(node).and_then(Process::server).ok_or("a server is gone at the end")?;
        let held = server.look(|tree, _| {
            tree.check();
            hold(node, tree)
        });
        let (inventory, znodes) = held.ok_or("a server has no tree at the end")?;
        judge.checks().see(world.now(), inventory)?;
        let znodes_first = first.get_or_insert_with(|| znodes.clone());
        if *znodes_first != znodes {
            return Err(format!("identical trees: n0 has {znodes_first:?}, n{node} {znodes:?}"));
        }
    }
    judge.checks().finish()
}

/// Everything that a tree holds: sessions and ephemerals for the checks, and every znode as text.
fn hold(member: NodeId, tree: &Tree) -> (Seen, BTreeMap<String, String>) {
    let mut sessions: Vec<Session> = tree.sessions().map(|(session, _)| session.to_i64() as u64).collect();
    sessions.sort_unstable();
    let mut ephemerals: Vec<(Path, Session)> = Vec::new();
    for (owner, paths) in tree.ephemeral_owners() {
        ephemerals.extend(paths.filter_map(|path| Some((speech::number(&path)?, owner.to_i64() as u64))));
    }
    ephemerals.sort_unstable();
    let mut znodes = BTreeMap::new();
    let mut waiting = vec!["/".to_owned()];
    while let Some(path) = waiting.pop() {
        let Some(node) = tree.get(&path) else { continue };
        let data = node.data().map(|data| data.as_slice().to_vec());
        let base = if path == "/" { "" } else { &path };
        waiting.extend(node.children().map(|child| format!("{base}/{child}")));
        // Each member writes its list of members itself, and gives it a time of its own.
        let stat = (path != "/zookeeper/config").then(|| node.stat());
        znodes.insert(path, format!("{stat:?} {data:x?} {:?}", node.acl()));
    }
    (Seen::Inventory { member, zxid: tree.last_zxid().to_u64(), sessions, ephemerals }, znodes)
}
