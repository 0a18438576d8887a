//! Generates a plan from a seed, favouring requests that are likely to conflict with each other.
//!
//! This file chooses steps, handshakes and batches. `operations` chooses the single requests, and `learn` corrects the
//! tree model after each step.

mod learn;
mod operations;
mod quota_targets;

use std::collections::VecDeque;

use super::play::SLOTS;
use super::request::{Corruption, Data, Op, Path, Request};
use super::step::{HandshakeSpec, LastZxid, Password, Plan, Profile, SessionChoice, Step};
use super::tree_model::TreeModel;
use super::{defect, pool};
use crate::random::Random;
use crate::wire::{create_mode, opcode};

/// The distance of an unknown session id from the slot's own. It is far from the ids of the other slots, because a
/// wrong password makes ZooKeeper close their connections (defect 8).
const UNKNOWN_SESSION_OFFSET: i64 = 1_000_000;

/// The kinds of step after the first connects.
#[derive(Clone, Copy)]
enum StepKind {
    Batch,
    Reconnect,
    RawBytes,
    Close,
    Quota,
}

/// Each kind of step with its weight.
const STEP_KINDS: [(u32, StepKind); 5] = [
    (900, StepKind::Batch),
    (60, StepKind::Reconnect),
    (15, StepKind::RawBytes),
    (15, StepKind::Close),
    (10, StepKind::Quota),
];

/// Generates a plan step by step. Each step depends on the seed and on ZooKeeper's earlier responses.
#[derive(Debug)]
pub struct Generator {
    random: Random,
    profile: Profile,
    model: TreeModel,
    /// The tree model as it was before the current step.
    model_before_step: TreeModel,
    /// The slot that sends the current step.
    slot: usize,
    /// The counter from which most xids are taken.
    xid: i32,
    /// The number of slots that have had their first connect.
    connected: usize,
    /// The paths on which each slot has recently set watches.
    watched: [VecDeque<Path>; SLOTS],
}

impl Generator {
    /// Creates the generator for a seed.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let profile = Profile {
            extended_types: random.chance(70),
            enforce_quota: random.chance(40),
            skip_acl: random.chance(5),
        };
        Self {
            random,
            profile,
            model: TreeModel::new(),
            model_before_step: TreeModel::new(),
            slot: 0,
            xid: 0,
            connected: 0,
            watched: Default::default(),
        }
    }

    /// Returns an empty plan with this seed's configuration.
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            profile: self.profile,
            steps: Vec::new(),
        }
    }

    /// Returns the next step. The first steps connect each slot.
    pub fn next_step(&mut self) -> Step {
        self.model_before_step = self.model.clone();
        if self.connected < SLOTS {
            let slot = self.connected;
            self.connected += 1;
            return self.first_connect(slot);
        }
        self.step()
    }

    fn first_connect(&mut self, slot: usize) -> Step {
        // A slot has no session yet that it could resume.
        let mut hello = self.hello();
        hello.session = SessionChoice::New;
        hello.password = Password::Right;
        hello.last_zxid = LastZxid::Zero;
        self.slot = slot;
        Step::Connect {
            slot,
            hello,
            requests: self.batch(),
        }
    }

    fn step(&mut self) -> Step {
        let slot = self.random.below(SLOTS);
        self.slot = slot;
        match self.random.pick_weighted(&STEP_KINDS) {
            StepKind::Batch => Step::Requests {
                slot,
                requests: self.batch(),
            },
            StepKind::Reconnect => Step::Connect {
                slot,
                hello: self.hello(),
                requests: self.batch_or_none(),
            },
            StepKind::RawBytes => self.raw(slot),
            StepKind::Close => Step::Requests {
                slot,
                requests: self.batch_with_close(),
            },
            StepKind::Quota => Step::Requests {
                slot,
                requests: self.quota(),
            },
        }
    }

    /// Returns a batch to send in one write: usually one request, sometimes several.
    fn batch(&mut self) -> Vec<Request> {
        if self.random.chance(75) {
            return vec![self.request()];
        }

        let count = 2 + self.random.below(6);
        let mut batch: Vec<Request> = Vec::new();
        for _ in 0..count {
            let request = self.request();
            if may_be_pipelined(&request.op) && !self.races(&batch, &request) {
                batch.push(request);
            }
        }
        if batch.is_empty() { vec![self.request()] } else { batch }
    }

    /// Returns whether ZooKeeper's response to `request` depends on whether an earlier write in `batch` has been
    /// applied yet. ZooKeeper checks enforced quotas against the applied state, and later writes do not see an ACL
    /// change that is still in flight.
    fn races(&self, batch: &[Request], request: &Request) -> bool {
        if !request.op.is_write() {
            return false;
        }
        let follows_acl_change = batch.iter().any(|earlier| matches!(earlier.op, Op::SetAcl { .. }));
        let follows_write = batch.iter().any(|earlier| earlier.op.is_write());
        follows_acl_change || (follows_write && self.profile.enforce_quota)
    }

    /// Returns a batch, often an empty one, that may share a write with a handshake or a closeSession.
    fn batch_or_none(&mut self) -> Vec<Request> {
        if self.random.chance(50) {
            return Vec::new();
        }
        let mut batch = self.batch();
        batch.retain(|request| may_be_pipelined(&request.op));
        batch
    }

    /// Returns a batch that ends with closeSession.
    fn batch_with_close(&mut self) -> Vec<Request> {
        let mut batch = self.batch_or_none();
        batch.push(self.intact_request(Op::CloseSession));
        self.model.close_session(self.slot);
        batch
    }

    /// Sets a quota on a znode as zkCli does. A multi is sometimes used, so that the quota nodes are created all or not
    /// at all.
    fn quota(&mut self) -> Vec<Request> {
        let ops = self.quota_creates();
        // A multi fails if a parent already exists, so usually send separate requests in one write, unless they would
        // race.
        if self.random.chance(30) || self.profile.enforce_quota {
            let multi = Op::Multi {
                opcode: opcode::MULTI,
                ops,
            };
            return vec![self.intact_request(multi)];
        }
        if ops.is_empty() {
            return vec![self.intact_request(Op::Ping)];
        }
        ops.into_iter().map(|op| self.intact_request(op)).collect()
    }

    /// Picks a znode, and returns the creates of its quota nodes and their parents. There may be none.
    fn quota_creates(&mut self) -> Vec<Op> {
        let mut path = self.model.existing(&mut self.random);
        if !quota_targets::may_be_target(&path) {
            path = "/a".to_owned();
        }
        let mut ops = Vec::new();
        // Such a quota would cover the multis that set later ones, which ZooKeeper counts differently.
        if self.profile.enforce_quota && path.starts_with("/zookeeper") {
            return ops;
        }
        let mut quota_path = "/zookeeper/quota".to_owned();
        for name in path.split('/').filter(|name| !name.is_empty()) {
            quota_path = format!("{quota_path}/{name}");
            ops.push(persistent_create(quota_path.clone(), None));
        }

        if path != "/" {
            let limits = pool::quota(&mut self.random);
            ops.push(persistent_create(format!("{quota_path}/zookeeper_limits"), limits));
            let usage = Some(b"count=0,bytes=0".to_vec());
            ops.push(persistent_create(format!("{quota_path}/zookeeper_stats"), usage));
        }
        ops
    }

    fn hello(&mut self) -> HandshakeSpec {
        let random = &mut self.random;
        let session = random.pick_weighted(&[
            (80, SessionChoice::Own),
            (12, SessionChoice::New),
            (8, SessionChoice::Unknown(UNKNOWN_SESSION_OFFSET)),
        ]);
        let password = random.pick_weighted(&[
            (88, Password::Right),
            (6, Password::Wrong),
            (3, Password::Short),
            (3, Password::Null),
        ]);
        let last_zxid = random.pick_weighted(&[(80, LastZxid::Seen), (15, LastZxid::Zero), (5, LastZxid::TooHigh)]);
        HandshakeSpec {
            session,
            password,
            last_zxid,
            timeout_ms: random.pick(&[0, -5, 1, 600_000, 700_000, 1_000_000, i32::MAX, i32::MIN]),
            read_only: random.pick(&[Some(false), Some(false), Some(true), None]),
            protocol_version: random.pick(&[0, 0, 0, 1, -1, i32::MAX]),
            // Defect 8: ZooKeeper closes the owner's connection before it checks the password.
            leave_old_open: random.chance(40) && password == Password::Right,
        }
    }

    fn raw(&mut self, slot: usize) -> Step {
        /// A frame of 50 bytes, of which only five are sent before the client disconnects.
        const PARTIAL_FRAME: &[u8] = &[0, 0, 0, 50, 0, 0, 0, 1, 0];
        const LENGTH_MINUS_ONE: &[u8] = &[0xff, 0xff, 0xff, 0xff];
        const NEGATIVE_LENGTH_WITH_BODY: &[u8] = &[0x80, 0, 0, 0, 1, 2, 3];
        const HIGHEST_LENGTH: &[u8] = &[0x7f, 0xff, 0xff, 0xff];
        const LENGTH_ABOVE_LIMIT: &[u8] = &[0x00, 0x10, 0x00, 0x00];

        let bytes = self.random.pick(&[
            LENGTH_MINUS_ONE,
            NEGATIVE_LENGTH_WITH_BODY,
            HIGHEST_LENGTH,
            LENGTH_ABOVE_LIMIT,
            PARTIAL_FRAME,
        ]);
        let server_closes = bytes != PARTIAL_FRAME;
        Step::Raw {
            slot,
            bytes: bytes.to_vec(),
            server_closes,
        }
    }

    /// Returns the next xid, or in one of ten cases a repeated or negative one, which a server must simply echo.
    fn next_xid(&mut self) -> i32 {
        self.xid += 1;
        match self.random.below(40) {
            0 => 0,
            1 => -5,
            2 => 1,
            3 => i32::MIN,
            _ => self.xid,
        }
    }

    /// Returns an uncorrupted request.
    fn intact_request(&mut self, op: Op) -> Request {
        Request {
            xid: self.next_xid(),
            op,
            corruption: Corruption::No,
        }
    }

    /// Returns a random request that does not break ZooKeeper, and leaves the targets of quotas readable.
    fn request(&mut self) -> Request {
        loop {
            let request = Request {
                xid: self.next_xid(),
                op: self.op(),
                corruption: self.corruption(),
            };
            // These must stay intact: an unknown opcode's body has no defined length, and auth is parsed by another
            // part of the server.
            let is_comparable = request.corruption == Corruption::No || !request.op.must_be_sent_alone();
            if is_comparable && !defect::breaks_zookeeper(&request) && !quota_targets::may_hide_target(&request) {
                return request;
            }
        }
    }

    fn corruption(&mut self) -> Corruption {
        #[derive(Clone, Copy)]
        enum Kind {
            Intact,
            Truncate,
            Append,
            Replace,
        }

        let kinds = [
            (955, Kind::Intact),
            (18, Kind::Truncate),
            (9, Kind::Append),
            (18, Kind::Replace),
        ];
        match self.random.pick_weighted(&kinds) {
            Kind::Intact => Corruption::No,
            Kind::Truncate => Corruption::Truncate(1 + self.random.below(30)),
            Kind::Append => Corruption::Append(vec![0xab; 1 + self.random.below(5)]),
            Kind::Replace => {
                let byte = self.random.pick(&[0x00, 0xff, 0x7f, 0x80, 0x01, 0x2f]);
                let offset = self.random.below(4096);
                Corruption::Replace(offset, byte)
            }
        }
    }
}

/// Returns whether `op` may be in one write with other requests.
fn may_be_pipelined(op: &Op) -> bool {
    !op.must_be_sent_alone() && !defect::is_half_ephemeral(op)
}

fn persistent_create(path: String, data: Data) -> Op {
    Op::Create {
        opcode: opcode::CREATE,
        path: path_of(path),
        data,
        acl: pool::open_acl(),
        flags: create_mode::PERSISTENT,
    }
}

fn path_of(text: String) -> Path {
    Some(text.into_bytes())
}

/// Returns a path as the tree model names it. A null path is the empty string.
fn text_of(path: &Path) -> String {
    let bytes = path.as_deref().unwrap_or_default();
    String::from_utf8_lossy(bytes).into_owned()
}
