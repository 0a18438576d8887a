//! Chooses the requests for the nested znodes, among those that a connection's dialect allows.

use support::random::Random;

use super::Dialect;
use crate::check::nested::{Batch, Filter, Form, NESTED, OPS_MAX, Op, ancestry, parent};
use crate::check::{Path, ROOT};
use crate::ensemble::frames::ClientOp;

/// How often a multiRead repeats its operations, and the frequency of each number. With the last, the request can exceed
/// `jute.maxbuffer`, and a server with the smallest slices streams the reply. Only Keeper's form allows that.
const REPEATS: [u16; 4] = [1, 4, 60, 200];
const REPEAT_WEIGHTS: [u32; 4] = [20, 15, 2, 1];

/// Chooses a request. Only runs that have proxies can check child watches and persistent watches.
pub fn choose(dialect: Dialect, has_proxies: bool, is_watched: impl Fn(Path) -> bool, random: &mut Random) -> ClientOp {
    let (path, count) = (choose_path(random), 1 + random.below(OPS_MAX));
    let (form, ops) = match random.weighted(&[5, 4, 4, 2, 2, 1, 4]) {
        0 if dialect == Dialect::All => (Form::Multi, create_with_ancestors(random)),
        0 => (Form::Alone, vec![(Op::Create { is_ephemeral: is_ephemeral(path, random) }, path)]),
        1 => match choose_write(dialect, random) {
            check @ (Op::Check { .. }, _) => (Form::Multi, vec![check]),
            write => (Form::Alone, vec![write]),
        },
        2 => (Form::Multi, (0..count).map(|_| choose_write(dialect, random)).collect()),
        3 if dialect != Dialect::ZooKeeper => {
            (Form::Alone, vec![(filtered_list(has_proxies && random.chance(60), random), path)])
        }
        4 if !is_watched(path) => return ClientOp::Watch(path),
        5 if has_proxies && random.chance(30) => return ClientOp::AddWatch(path, random.chance(50)),
        5 if has_proxies => return ClientOp::RemoveWatches(path),
        _ => {
            let allowed = REPEATS.len() - usize::from(dialect == Dialect::ZooKeeper);
            let form = Form::MultiRead(REPEATS[random.weighted(&REPEAT_WEIGHTS[..allowed])]);
            (form, (0..count).map(|_| choose_read(dialect, random)).collect())
        }
    };
    ClientOp::Batch(Batch { form, ops: ops.into_iter().collect() })
}

/// Chooses a znode, with a preference for those that can have children.
fn choose_path(random: &mut Random) -> Path {
    let path = NESTED.start + random.below(NESTED.len()) as Path;
    if path != NESTED.start && random.chance(35) { parent(path) } else { path }
}

/// Decides whether a new znode is ephemeral. Few inner znodes are, or the subtree would stay small.
fn is_ephemeral(path: Path, random: &mut Random) -> bool {
    random.chance(if path > parent(NESTED.end - 1) { 40 } else { 4 })
}

/// Creates a znode and its ancestors, as ClickHouse does. Sometimes other writes follow.
fn create_with_ancestors(random: &mut Random) -> Vec<(Op, Path)> {
    let paths = ancestry(NESTED.start + random.below(NESTED.len()) as Path).filter(|path| *path != ROOT);
    let mut ops: Vec<_> =
        paths.map(|path| (Op::CreateIfNotExists { is_ephemeral: is_ephemeral(path, random) }, path)).collect();
    ops.reverse();
    while ops.len() < OPS_MAX && random.chance(25) {
        ops.push(choose_write(Dialect::All, random));
    }
    ops
}

fn choose_write(dialect: Dialect, random: &mut Random) -> (Op, Path) {
    let (path, version) = (choose_path(random), random.pick(&[-1, -1, 0, 1]));
    let (is_ephemeral, extension) = (is_ephemeral(path, random), if dialect == Dialect::All { 4 } else { 0 });
    let op = match random.weighted(&[2, 3, 1, 1, extension, extension, extension]) {
        0 => Op::Create { is_ephemeral },
        1 => Op::Set,
        2 => Op::Delete,
        3 => Op::Check { version },
        4 => Op::CheckNotExists { version },
        5 => Op::CreateIfNotExists { is_ephemeral },
        _ => Op::RemoveRecursive { limit: random.pick(&[0, 1, 2, 3, 6, 1000, 1000, u32::MAX]) },
    };
    (op, path)
}

fn choose_read(dialect: Dialect, random: &mut Random) -> (Op, Path) {
    let ops = [Op::Get, Op::List, Op::Exists, Op::ListWithStat, filtered_list(false, random)];
    (random.pick(if dialect == Dialect::ZooKeeper { &ops[..2] } else { &ops }), choose_path(random))
}

fn filtered_list(watches: bool, random: &mut Random) -> Op {
    Op::FilteredList { filter: random.pick(&[Filter::All, Filter::Persistent, Filter::Ephemeral]), watches }
}
