//! Scaling against a member list in memory.

use std::cell::{Cell, RefCell};

use super::*;
use crate::chart::fake::{Fake, Pod, release};

const UNCOMMITTED: u64 = 1 << 32;
const COMMITTED: u64 = UNCOMMITTED + 5;

/// A member list that records its changes, and loses the reply to each.
struct Recorded {
    lines: RefCell<Vec<String>>,
    version: Cell<u64>,
    sizes: RefCell<Vec<usize>>,
}

impl Recorded {
    fn new(size: u8, version: u64) -> Recorded {
        Recorded {
            lines: RefCell::new(release(size).member_lines(size)),
            version: Cell::new(version),
            sizes: RefCell::default(),
        }
    }

    /// Runs a phase, and returns the size of the list after each change.
    fn scale(&self, cluster: &Fake, phase: Phase, count: u8) -> Result<Vec<usize>, String> {
        let scaling = Scaling {
            release: &release(count),
            cluster,
            members: self,
            time_limit: Duration::from_secs(240),
        };
        scaling.run(phase, count).map_err(|error| error.text)?;
        Ok(self.sizes.take())
    }
}

impl MemberList for Recorded {
    fn read(&self) -> Result<EnsembleConfig, CommandError> {
        let config = EnsembleConfig::parse(&self.lines.borrow().join("\n")).unwrap();
        Ok(config.with_version(self.version.get()))
    }

    fn replace(&self, lines: &[String], version: u64) -> Result<(), CommandError> {
        assert_eq!(version, self.version.get());
        self.version.set(version + 1);
        self.lines.replace(lines.to_vec());
        self.sizes.borrow_mut().push(lines.len());
        Err("the connection was lost".into())
    }
}

fn all_but(down: u8) -> Fake {
    Fake::new(move |id, _| (id != down).then(|| Pod::follower(3)))
}

#[test]
fn members_leave_before_their_pods_and_join_after_them() {
    let cluster = all_but(9);
    let list = Recorded::new(3, COMMITTED);
    assert_eq!(list.scale(&cluster, Phase::Before, 5).unwrap(), [3]);
    assert_eq!(list.scale(&cluster, Phase::After, 5).unwrap(), [4, 5]);
    assert_eq!(list.scale(&cluster, Phase::Before, 1).unwrap(), [5, 4, 3, 2, 1]);
    assert!(list.scale(&cluster, Phase::After, 1).unwrap().is_empty());
}

#[test]
fn the_first_list_is_committed() {
    let list = Recorded::new(3, UNCOMMITTED);
    assert_eq!(list.scale(&all_but(9), Phase::After, 3).unwrap(), [3]);
}

#[test]
fn scaling_waits_for_the_members_that_the_new_list_needs() {
    let list = Recorded::new(3, COMMITTED);
    let refusal = list.scale(&all_but(1), Phase::Before, 1).unwrap_err();
    assert!(refusal.starts_with("zk-0 does not serve, so removing zk-2 could cost the quorum"));
    let refusal = list.scale(&all_but(5), Phase::After, 5).unwrap_err();
    assert!(refusal.starts_with("zk-4 does not serve, so it was not added"));
    assert_eq!(list.sizes.take(), [3, 4]);
}

#[test]
fn a_list_with_other_members_is_left_alone() {
    let list = Recorded::new(3, COMMITTED);
    list.lines.borrow_mut()[1].push_str(":participant;2181");
    assert_eq!(list.scale(&all_but(9), Phase::Before, 3).unwrap(), [3]);

    list.lines.borrow_mut()[1].push_str(":observer");
    let refusal = list.scale(&all_but(9), Phase::After, 5).unwrap_err();
    assert!(refusal.starts_with("the member list was changed by hand"));
    assert!(list.sizes.take().is_empty());
}

#[test]
fn two_leaders_fail_the_upgrade() {
    let cluster = Fake::new(|id, _| Some(if id == 2 { Pod::follower(3) } else { Pod::leader(3) }));
    let refusal = Recorded::new(3, COMMITTED)
        .scale(&cluster, Phase::After, 3)
        .unwrap_err();
    assert!(refusal.starts_with("zk-0 and zk-2 lead two ensembles"));
}
