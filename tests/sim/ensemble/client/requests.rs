//! Chooses the requests of a client that connects to the servers directly, and those that it sends as an operator.

use std::cell::RefCell;
use std::rc::Rc;

use proto::record::{ControlRequest, NO_MEMBER};
use support::random::Random;

use crate::check::{Path, ROOT, Session};
use crate::ensemble::Setup;
use crate::ensemble::frames::ClientOp;

/// The default frequencies of creates, sequential creates, sets, multis, deletes, reads, syncs, closes, listings, and
/// creates of containers and TTL znodes.
pub const REQUEST_WEIGHTS: [u32; 10] = [16, 4, 30, 4, 10, 24, 6, 1, 4, 4];
/// The percentage of reads whose reply takes several turns.
const LONG_READ_PERCENT: usize = 5;
/// The number of reads in a multiRead that a server answers in one slice of the normal size.
const SLICE_READS: u16 = 256;
/// The number of most recently opened sessions among which an operator chooses one to close.
const RECENT_SESSIONS: usize = 4;

/// The sessions that clients have opened, in order. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Roster(Rc<RefCell<Vec<Session>>>);

impl Roster {
    /// Adds a new session.
    pub fn add(&self, session: Session) {
        self.0.borrow_mut().push(session);
    }
}

/// Chooses a request. A session is closed only if it `is_idle`, and no second watch is set on a znode that `is_watched`.
pub fn choose(setup: &Setup, is_idle: bool, is_watched: impl Fn(Path) -> bool, random: &mut Random) -> ClientOp {
    let path = random.below(setup.paths as usize) as Path;
    match random.weighted(&setup.request_weights) {
        0 => ClientOp::Create(path, random.chance(40)),
        1 => ClientOp::CreateNext { is_ephemeral: random.chance(70) },
        2 => ClientOp::Set(path, if random.chance(20) { random.below(4) as i32 } else { -1 }),
        3 => ClientOp::SetBoth(path, (path + 1) % setup.paths),
        4 => ClientOp::Delete(path),
        5 if random.chance(LONG_READ_PERCENT) => {
            ClientOp::LongRead(path, (SLICE_READS >> setup.deployment.limits.slice_halvings).max(2))
        }
        5 if is_watched(path) => ClientOp::Read(path, false),
        5 if random.chance(20) => ClientOp::Watch(path),
        5 => ClientOp::Read(path, random.chance(25)),
        6 => ClientOp::Sync,
        7 if is_idle && random.chance(30) => ClientOp::Close,
        8 => ClientOp::List(ROOT, false),
        9 => ClientOp::CreateTransient { path, ttl_ms: random.chance(50).then(|| 1 + random.below(500) as u16) },
        _ => ClientOp::Read(path, false),
    }
}

/// Chooses the request of `transfer-leader --to`, `drain` or `close-session`.
pub fn choose_control(setup: &Setup, random: &mut Random) -> ControlRequest {
    let member = random.below(setup.servers) as i64 + 1;
    let transfer = |successor, draining| ControlRequest::TransferLeader {
        successor,
        draining,
        unchecked: Vec::new(),
        is_dry_run: false,
    };
    match random.weighted(&setup.control_weights) {
        0 => transfer(member, Vec::new()),
        1 => transfer(NO_MEMBER, vec![member]),
        _ => {
            let sessions = setup.roster.0.borrow();
            let session = random.pick(&sessions[sessions.len().saturating_sub(RECENT_SESSIONS)..]);
            ControlRequest::CloseSession { session: session as i64, is_dry_run: false }
        }
    }
}
