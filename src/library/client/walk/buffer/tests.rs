//! Walks trees that exist only as a function, and checks the order, the number of rounds and the bounds.

use super::*;
use crate::walk::plan::{Read, WalkDetail};

/// A tree: returns the number of children and the length of the data of the znode at a path.
type Shape = fn(&str) -> (usize, usize);

/// What a walk has done.
#[derive(Default)]
struct Outcome {
    paths: Vec<String>,
    round_count: usize,
    request_count: usize,
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number:05}")).collect()
}

fn depth(path: &str) -> usize {
    path.matches('/').count()
}

/// Returns whether the znode and all its ancestors are the first child of their parents.
fn is_leftmost(path: &str) -> bool {
    path.chars().all(|character| matches!(character, '/' | '0'))
}

fn answer(entry: &mut Entry, read: Read, shape: Shape) {
    let (child_count, data_len) = shape(&entry.visit.path);
    match read {
        Read::Stat => {
            entry.visit.stat.num_children = child_count as i32;
            entry.visit.stat.data_length = data_len as i32;
        }
        Read::Data => entry.visit.data = Some(vec![0; data_len]),
        Read::Acl => {}
        Read::Children => entry.visit.add_page(Page {
            names: names(child_count),
            next_after: None,
        }),
    }
}

/// Walks a tree, and skips the descendants of the znodes for which `skips` is true.
fn walk(shape: Shape, skips: fn(&str) -> bool) -> Outcome {
    let plan = Plan::new("/", WalkDetail::All);
    let mut buffer = Buffer::with_root();
    let mut outcome = Outcome::default();
    while !buffer.is_empty() {
        if buffer.needs_round() {
            outcome.request_count += run_round(&mut buffer, &plan, shape);
            outcome.round_count += 1;
        } else if let Some(WalkStep::Enter(visit)) = buffer.take_step(&plan).unwrap() {
            assert_eq!(visit.data.unwrap().len(), shape(&visit.path).1);
            if skips(&visit.path) {
                buffer.skip();
            }
            outcome.paths.push(visit.path);
        }
    }
    assert_eq!(buffer.held_bytes, 0);

    let mut expected = Vec::new();
    list_recursively(String::new(), shape, skips, &mut expected);
    assert!(outcome.paths == expected, "the order is not depth-first");
    outcome
}

/// Answers one round, checks its bounds, and returns the number of its requests.
fn run_round(buffer: &mut Buffer, plan: &Plan, shape: Shape) -> usize {
    let start = buffer.plan_round(plan);
    let mut request_count = 0;
    let mut data_bytes = 0;
    buffer.finish_round(start, plan, |entries| {
        for entry in entries {
            assert!(data_bytes < READ_AHEAD_BYTES);
            for read in entry.reads(plan) {
                answer(entry, *read, shape);
                request_count += 1;
            }
            data_bytes += entry.visit.data.as_ref().map_or(0, Vec::len);
        }
    });
    assert!(request_count <= ROUND_REQUESTS_MAX);
    assert!(buffer.held_bytes <= HELD_BYTES_MAX);
    request_count
}

fn list_recursively(path: String, shape: Shape, skips: fn(&str) -> bool, paths: &mut Vec<String>) {
    paths.push(path.clone());
    if skips(&path) {
        return;
    }
    for name in names(shape(&path).0) {
        list_recursively(format!("{path}/{name}"), shape, skips, paths);
    }
}

#[test]
fn a_level_costs_at_most_two_rounds_that_are_not_full() {
    let chains: Shape = |path| match depth(path) {
        0 => (300, 0),
        1..20 => (1, 0),
        _ => (0, 0),
    };
    // The buffer fills with the root's later children, before the chain below the first one reaches a wide znode.
    let wide_after_a_full_buffer: Shape = |path| match depth(path) {
        0 => (2_000, 0),
        1..20 if is_leftmost(path) => (1, 0),
        20 => (2_000, 0),
        _ => (0, 20_000),
    };
    for shape in [chains, wide_after_a_full_buffer] {
        let outcome = walk(shape, |_| false);
        let level_count = outcome.paths.iter().map(|path| depth(path) + 1).max().unwrap();
        let full_count = outcome.request_count.div_ceil(ROUND_REQUESTS_MAX - 2);
        assert!(outcome.round_count <= 2 * level_count + full_count);
    }
}

#[test]
fn large_values_beside_each_level_of_a_chain_are_dropped_and_read_again() {
    let comb: Shape = |path| match depth(path) {
        0..30 if is_leftmost(path) => (10, 0),
        _ if path.ends_with('1') && depth(path) < 30 => (1, 1 << 20),
        _ => (0, 1 << 20),
    };
    let outcome = walk(comb, |_| false);
    let parent_count = outcome.paths.iter().filter(|path| comb(path).0 > 0).count();
    let needed = 3 * outcome.paths.len() + parent_count;
    assert!((needed + 1..2 * needed).contains(&outcome.request_count));
}

#[test]
fn skipping_drops_the_descendants_that_were_read_ahead() {
    let uneven: Shape = |path| match depth(path) {
        0..8 if is_leftmost(path) => (4, 0),
        0..4 => (3, 0),
        _ => (0, 0),
    };
    walk(uneven, |path| path.ends_with('1'));
}
