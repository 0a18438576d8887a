//! Model of one session on two followers: forwarding, resuming, fences, elections and a proxy's moves.
//!
//! The client starts behind a proxy, and may reconnect without it. It issues its writes as soon as it is connected, and
//! never repeats one. A member may read them at any later time, also after the connection was abandoned.
//!
//! A link delivers its packets in order, until an election or a break drops the undelivered ones. The model has a
//! single log for the whole ensemble, and assumes that an election keeps at least its committed part. The model in
//! `members` checks that assumption.

mod following;
mod leading;
mod properties;
mod state;
mod tests;

use stateright::{Model, Property};

use state::{Conn, FOLLOWERS, Leader, Stage, State};

const AT_MOST_ONCE: &str = "a write takes effect at most once";
const IN_ORDER: &str = "writes take effect in order, and a connection skips none";
const NOT_AFTER_RESUME: &str = "no write takes effect after its session has resumed elsewhere";
const OWN_REPLY: &str = "no write of an earlier connection can answer a request";

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
struct Sessions {
    /// The number of writes on each of the client's successive connections.
    writes: &'static [u8],
    moves_max: usize,
    elections_max: u8,
    /// How often a follower may lose its link to a leader that stays.
    breaks_max: u8,
    /// Whether a leader may run ZooKeeper.
    has_zookeeper: bool,
    bug: Option<Bug>,
}

/// A deliberate deviation from the code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// The leader accepts writes from a member that does not own the session.
    NoOwnerCheck,
    /// The leader logs no fence.
    NoFence,
    /// The leader answers a revalidation before its fence has committed.
    ReplyBeforeFence,
    /// A move succeeds although the client has resumed the session since.
    MoveNotRefused,
    /// The proxy repeats its writes without a sync.
    MoveWithoutSync,
    /// A member asks a ZooKeeper leader for a move while forwarded writes are unanswered.
    MoveOvertakes,
    /// A member sends a client's revalidation to a ZooKeeper leader without a sync.
    ResumeOvertakes,
    /// A member opens a connection as soon as a ZooKeeper leader has revalidated it.
    OpensWithoutSync,
    /// A member sends no sync for forwarded writes that it has discarded.
    ForgetsDiscards,
    /// A member opens a connection while it waits for another revalidation.
    AttachesEarly,
    /// The leader accepts a move although the client has resumed the session while the reply waited.
    AcceptsLateMove,
    /// A member reads the session's old connection until the new one is revalidated.
    OldConnectionStaysOpen,
    /// After an election, a member also repeats the writes that the history contains.
    RepeatsAnsweredWrites,
    /// A member keeps its connections when a ZooKeeper leader fails.
    OutlivesZooKeeperLeader,
    /// A member keeps its connections although it has missed a leader that may have run ZooKeeper.
    SkipsEpoch,
    /// A member that rejoins the same leader repeats its writes without a barrier.
    NoBarrier,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// The client abandons its connection, and sends a handshake to a member.
    Reconnect {
        member: u8,
    },
    /// The proxy abandons its connection, and sends a handshake to a member.
    Move {
        member: u8,
    },
    /// A member reads from a connection.
    Read {
        conn: u8,
    },
    /// The leader handles a request from a member.
    Handle {
        member: u8,
        index: usize,
    },
    Commit,
    /// A member handles a packet from the leader.
    Receive {
        member: u8,
    },
    /// A new leader becomes active with the first `kept` transactions.
    Elect {
        kept: usize,
        is_zookeeper: bool,
    },
    /// A follower loses its link, and the packets on it.
    Break {
        member: u8,
    },
    Join {
        member: u8,
    },
}

impl Model for Sessions {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let conn = Conn {
            member: 0,
            reconnects: 0,
            moved_after: None,
            stage: Stage::Open { next: 0 },
        };
        let initial = |&is_zookeeper: &bool| {
            let leader = Leader {
                is_zookeeper,
                owner: Some(0),
                ..Leader::default()
            };
            State {
                leader,
                conns: vec![conn],
                ..State::default()
            }
        };
        self.leader_kinds().iter().map(initial).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for member in 0..FOLLOWERS {
            if state.serves(member) {
                self.serving_steps(state, member, steps);
            } else if self.may_join(state, member) {
                steps.push(Step::Join { member });
            }
        }
        for conn in 0..state.conns.len() as u8 {
            steps.push(Step::Read { conn });
        }
        if state.has_uncommitted() {
            steps.push(Step::Commit);
        }

        if state.leader.epoch < self.elections_max {
            for kept in state.committed().len()..=state.leader.log.len() {
                for &is_zookeeper in self.leader_kinds() {
                    steps.push(Step::Elect { kept, is_zookeeper });
                }
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        let stage = Stage::Connecting;
        match step {
            Step::Reconnect { member } => {
                next.conns.push(Conn {
                    member,
                    reconnects: state.reconnects() + 1,
                    moved_after: None,
                    stage,
                });
            }
            Step::Move { member } => {
                next.conns.push(Conn {
                    member,
                    reconnects: 0,
                    moved_after: Some(state.proxy_seen),
                    stage,
                });
            }
            Step::Read { conn } => self.read(&mut next, conn)?,
            Step::Handle { member, index } => self.on_request(&mut next, member, index),
            Step::Commit => self.commit(&mut next),
            Step::Receive { member } => self.receive(&mut next, member),
            Step::Elect { kept, is_zookeeper } => self.elect(&mut next, kept, is_zookeeper),
            Step::Break { member } => self.break_link(&mut next, member),
            Step::Join { member } => self.join(&mut next, member),
        }
        // Only a later move reads `proxy_seen`. After the last move, resetting the field merges states that behave
        // alike, which shrinks the search.
        if next.moves() == self.moves_max {
            next.proxy_seen = 0;
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Sessions>> {
        properties::of(self)
    }
}

impl Sessions {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns the possible values of `is_zookeeper`.
    fn leader_kinds(&self) -> &'static [bool] {
        if self.has_zookeeper { &[false, true] } else { &[false] }
    }

    /// Adds the steps of a `member` that serves under the current leader, and of its link.
    fn serving_steps(&self, state: &State, member: u8, steps: &mut Vec<Step>) {
        if usize::from(state.reconnects()) + 1 < self.writes.len() {
            steps.push(Step::Reconnect { member });
        }
        if state.moves() < self.moves_max {
            steps.push(Step::Move { member });
        }

        if state.breaks < self.breaks_max {
            steps.push(Step::Break { member });
        }

        let follower = &state.followers[usize::from(member)];
        if !follower.requests.is_empty() {
            steps.push(Step::Handle { member, index: 0 });
        }
        // A ZooKeeper leader may handle a revalidation before the requests that precede it.
        if let Some(index) = follower.first_unsynced_revalidation()
            && index > 0
            && state.leader.is_zookeeper
        {
            steps.push(Step::Handle { member, index });
        }
        if !follower.replies.is_empty() {
            steps.push(Step::Receive { member });
        }
    }

    /// Returns whether `member` can begin to serve. Under the same leader, it first waits for its barrier. The model
    /// has no packet for that: the answer comes once the leader has committed everything that it had ordered.
    fn may_join(&self, state: &State, member: u8) -> bool {
        let follower = &state.followers[usize::from(member)];
        let is_past_barrier = follower.broken_at.is_none_or(|len| state.leader.committed >= len);
        is_past_barrier || follower.served_epoch != state.leader.epoch || self.has(Bug::NoBarrier)
    }

    /// Closes a follower's link. The leader orders nothing more from it, and sends it none of the waiting replies.
    fn break_link(&self, state: &mut State, member: u8) {
        self.suspend(state, member);
        state.breaks += 1;
        state.leader.waiting.retain(|(receiver, _)| *receiver != member);
        state.follower(member).broken_at = Some(state.leader.log.len() as u8);
    }

    /// Replaces the leader with one that has committed the first `kept` transactions.
    fn elect(&self, state: &mut State, kept: usize, is_zookeeper: bool) {
        for member in 0..FOLLOWERS {
            self.suspend(state, member);
        }
        state.leader = Leader {
            epoch: state.leader.epoch + 1,
            is_zookeeper,
            log: state.leader.log[..kept].to_vec(),
            committed: kept as u8,
            ..Leader::default()
        };
    }
}
