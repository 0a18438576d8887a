//! The member lists that one member knows, in a form that can be hashed.
//!
//! The real [`Electorate`] makes every change and counts every quorum. Its results are cached, because a search asks
//! the same few questions millions of times.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use ids::{Epoch, Sid, Zxid};
use zab::config::EnsembleConfig;
use zab::electorate::Electorate;

/// The number of members, including those that are not in a list.
pub const MEMBERS: u8 = 3;

/// A set of members, with one bit for each.
pub type MemberSet = u8;

/// A zxid. Its counter is the position in the log, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position {
    pub epoch: u8,
    pub counter: u8,
}

/// A member list. A newer list compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct List {
    pub version: Position,
    pub voters: MemberSet,
}

/// The state of an [`Electorate`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lists {
    pub committed: List,
    pub proposed: Option<List>,
}

/// A call of the [`Electorate`] method with the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Change {
    Note(List),
    OnNewLeader(List),
    Propose(Option<List>),
    Activate(Position),
    Adopt(List),
    Truncate(Position),
}

thread_local! {
    static CHANGES: RefCell<BTreeMap<(Lists, Change), Lists>> = RefCell::default();
    static QUORUMS: RefCell<BTreeMap<Lists, [bool; 1 << MEMBERS]>> = RefCell::default();
}

impl Lists {
    /// Returns the state in which no list is proposed.
    pub fn only(committed: List) -> Lists {
        Lists {
            committed,
            proposed: None,
        }
    }

    pub fn apply(&mut self, change: Change) {
        *self = CHANGES.with_borrow_mut(|known| *known.entry((*self, change)).or_insert_with(|| self.after(change)));
    }

    pub fn is_quorum(self, members: MemberSet) -> bool {
        let count = || {
            let electorate = self.to_electorate();
            std::array::from_fn(|set| electorate.is_quorum(|sid| set >> sid.to_u64() & 1 == 1))
        };
        QUORUMS.with_borrow_mut(|known| known.entry(self).or_insert_with(count)[usize::from(members)])
    }

    fn after(self, change: Change) -> Lists {
        let mut electorate = self.to_electorate();
        match change {
            Change::Note(list) => electorate.note(list.to_config().to_text().as_bytes()),
            Change::OnNewLeader(list) => electorate.on_new_leader(list.to_config()),
            Change::Propose(list) => electorate.propose(list.map(List::to_config)),
            Change::Activate(upto) => _ = electorate.activate(upto.to_zxid()),
            Change::Adopt(list) => _ = electorate.adopt(list.to_config()),
            Change::Truncate(last) => electorate.truncate(last.to_zxid()),
        }
        let proposed = electorate.proposed().map(|config| List::from_config(config));
        Lists {
            committed: List::from_config(electorate.committed()),
            proposed,
        }
    }

    fn to_electorate(self) -> Electorate {
        Electorate::new(self.committed.to_config(), self.proposed.map(List::to_config))
            .with_reader(Some(|entry| EnsembleConfig::parse(str::from_utf8(entry).ok()?).ok()))
    }
}

impl List {
    pub fn contains(self, member: u8) -> bool {
        self.voters >> member & 1 == 1
    }

    fn to_config(self) -> Arc<EnsembleConfig> {
        let voters = (0..MEMBERS).filter(|member| self.contains(*member));
        let text: String = voters
            .map(|member| format!("server.{member}=host{member}:1:2\n"))
            .collect();
        let config = EnsembleConfig::parse(&text).expect("the list is valid");
        Arc::new(config.with_version(self.version.to_zxid().to_u64()))
    }

    fn from_config(config: &EnsembleConfig) -> List {
        let zxid = Zxid::from_u64(config.version());
        let voters = (0..MEMBERS).filter(|member| config.voters().contains(&Sid::new((*member).into())));
        List {
            version: Position {
                epoch: zxid.epoch().to_u32() as u8,
                counter: zxid.counter() as u8,
            },
            voters: voters.map(|member| 1 << member).sum(),
        }
    }
}

impl Position {
    fn to_zxid(self) -> Zxid {
        Zxid::new(Epoch::new(self.epoch.into()), self.counter.into())
    }
}
