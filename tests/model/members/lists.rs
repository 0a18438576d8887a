//! The member lists that one member knows, in a form that can be hashed.
//!
//! The product's [`Electorate`] performs every change of the lists and decides every quorum. Its results are cached,
//! because a search makes the same few calls millions of times.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use ids::{Epoch, Sid, Zxid};
use zab::config::EnsembleConfig;
use zab::electorate::{ConfigReader, Electorate};
use zab::standing;

/// The number of members, including those that are not in a list.
pub(crate) const MEMBERS: u8 = 3;

/// A set of members, with one bit for each.
pub(crate) type MemberSet = u8;

/// The value of `voters` in a transaction that does not change the member list. It is the empty set.
pub(crate) const ORDINARY_WRITE: MemberSet = 0;

/// Returns whether `member` is in `set`.
pub(crate) fn contains(set: MemberSet, member: u8) -> bool {
    set & (1 << member) != 0
}

/// Returns the members of `set` in ascending order.
pub(crate) fn members_of(set: MemberSet) -> impl Iterator<Item = u8> {
    (0..MEMBERS).filter(move |member| contains(set, *member))
}

/// Returns the set of the members that `is_included` accepts.
pub(crate) fn set_of(is_included: impl Fn(u8) -> bool) -> MemberSet {
    let members = (0..MEMBERS).filter(|member| is_included(*member));
    members.map(|member| 1 << member).sum()
}

/// A zxid. Its counter is the position in the log, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Position {
    pub epoch: u8,
    pub counter: u8,
}

/// A member list. A newer list compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct List {
    pub version: Position,
    pub voters: MemberSet,
}

/// The state of an [`Electorate`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Lists {
    pub committed: List,
    pub proposed: Option<List>,
}

/// A call of the [`Electorate`] method with the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Change {
    OnLogged(List),
    OnNewLeader(List),
    Propose(Option<List>),
    Activate(Position),
    Adopt(List),
    Truncate(Position),
}

thread_local! {
    static CHANGES: RefCell<BTreeMap<(Lists, Change), Lists>> = RefCell::default();
    static QUORUMS: RefCell<BTreeMap<Lists, [bool; 1 << MEMBERS]>> = RefCell::default();
    static ROLES: RefCell<BTreeMap<(List, u8), standing::Role>> = RefCell::default();
}

impl Lists {
    /// Returns the state in which no list is proposed.
    pub(crate) fn only(committed: List) -> Lists {
        Lists {
            committed,
            proposed: None,
        }
    }

    /// Changes these lists as the real electorate would.
    pub(crate) fn apply(&mut self, change: Change) {
        let before = *self;
        *self = CHANGES.with_borrow_mut(|cache| *cache.entry((before, change)).or_insert_with(|| before.after(change)));
    }

    /// Returns whether `members` are a quorum of both lists.
    pub(crate) fn is_quorum(self, members: MemberSet) -> bool {
        QUORUMS.with_borrow_mut(|cache| {
            let quorums = cache.entry(self).or_insert_with(|| self.quorums());
            quorums[usize::from(members)]
        })
    }

    /// Returns for each set of members whether it is a quorum.
    fn quorums(self) -> [bool; 1 << MEMBERS] {
        let electorate = self.to_electorate();
        std::array::from_fn(|set| electorate.is_quorum(|sid| contains(set as MemberSet, sid.to_u64() as u8)))
    }

    fn after(self, change: Change) -> Lists {
        let mut electorate = self.to_electorate();
        match change {
            Change::OnLogged(list) => electorate.on_logged(list.to_config().to_text().as_bytes()),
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
        let read_config: ConfigReader = |entry| {
            let text = str::from_utf8(entry).ok()?;
            EnsembleConfig::parse(text).ok()
        };
        let proposed = self.proposed.map(List::to_config);
        Electorate::new(self.committed.to_config(), proposed).with_reader(Some(read_config))
    }
}

impl List {
    /// Returns whether `member` is a voter of this list.
    pub(crate) fn contains(self, member: u8) -> bool {
        contains(self.voters, member)
    }

    /// Returns the place of `member` in the quorums of this list.
    pub(crate) fn role_of(self, member: u8) -> standing::Role {
        let role = || standing::Role::of(Sid::new(member.into()), self.to_config().verifier());
        ROLES.with_borrow_mut(|cache| *cache.entry((self, member)).or_insert_with(role))
    }

    fn to_config(self) -> Arc<EnsembleConfig> {
        let text: String = members_of(self.voters)
            .map(|member| format!("server.{member}=host{member}:1:2\n"))
            .collect();
        let config = EnsembleConfig::parse(&text).expect("the list is valid");
        Arc::new(config.with_version(self.version.to_zxid().to_u64()))
    }

    fn from_config(config: &EnsembleConfig) -> List {
        let zxid = Zxid::from_u64(config.version());
        let voters = set_of(|member| config.voters().contains(&Sid::new(member.into())));
        List {
            version: Position {
                epoch: zxid.epoch().to_u32() as u8,
                counter: zxid.counter() as u8,
            },
            voters,
        }
    }
}

impl Position {
    /// Returns the zxid with the same numbers.
    pub(crate) fn to_zxid(self) -> Zxid {
        Zxid::new(Epoch::new(self.epoch.into()), self.counter.into())
    }
}
