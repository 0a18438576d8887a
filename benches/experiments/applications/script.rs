//! What one client of a load does. Its requests are encoded in advance, so that a measurement does not include that.
//!
//! A member is given by its index, modulo the size of the ensemble.

use std::time::Duration;

use support::wire::{self, ANY_VERSION, Writer, frame, length, opcode, record};

/// The index of the leader.
pub(crate) const LEADER: usize = 0;
/// The index of a follower.
pub(crate) const FOLLOWER: usize = 1;
/// The window of a client that sends all its requests without waiting.
pub(crate) const AT_ONCE: usize = usize::MAX;
/// The window of a client that waits for each reply.
pub(crate) const ONE_BY_ONE: usize = 1;
/// Whether a read sets a watch.
pub(crate) const WATCH: bool = true;

/// A request without its xid.
#[derive(Clone)]
pub(crate) struct Request {
    op: i32,
    record: Vec<u8>,
    children: Option<Children>,
}

/// The number of children that a list must return.
#[derive(Clone, Copy)]
pub(crate) enum Children {
    Exactly(usize),
    /// The list races with the multi that creates them.
    NoneOr(usize),
}

/// What a reply must match.
#[derive(Clone, Copy)]
pub(crate) struct Expected {
    pub xid: i32,
    pub op: i32,
    /// `None` unless the request is a list.
    pub children: Option<Children>,
}

/// The steps of one client.
#[derive(Default)]
pub(crate) struct Script {
    steps: Vec<Step>,
    /// The number of steps before the measurement begins.
    prepared: usize,
    last_xid: i32,
}

/// One step. The next begins when it is complete.
pub(crate) enum Step {
    /// Connects to a member, and opens or resumes the session.
    Connect(usize),
    /// Sends requests, and waits for their replies.
    Send(Batch),
    /// Sends a setWatches for each of these [`watch_lists`], with the last zxid that the client has seen.
    RestoreWatches(Vec<Vec<u8>>),
    /// Waits until the connection has received this many notifications in total.
    AwaitEvents(usize),
    Pause(Duration),
    /// Runs these steps only if the last list had no children.
    IfListWasEmpty(Vec<Step>),
}

/// Encoded requests.
#[derive(Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    /// The offset at which each request ends.
    ends: Vec<usize>,
    expected: Vec<Expected>,
    /// The most requests that may be unanswered.
    window: usize,
}

impl Request {
    /// Returns a request that is not a list.
    pub(crate) fn new(op: i32, record: Vec<u8>) -> Request {
        Request {
            op,
            record,
            children: None,
        }
    }

    fn into_operation(self) -> (i32, Vec<u8>) {
        (self.op, self.record)
    }
}

impl Children {
    /// Returns whether a list may have `count` children.
    pub(crate) fn allows(self, count: i32) -> bool {
        match self {
            Children::Exactly(all) => count == length(all),
            Children::NoneOr(all) => count == 0 || count == length(all),
        }
    }
}

impl Script {
    /// Returns a script that opens a session at `member`.
    pub(crate) fn at(member: usize) -> Script {
        Script::default().then(Step::Connect(member))
    }

    /// Adds a step.
    pub(crate) fn then(mut self, step: Step) -> Script {
        self.steps.push(step);
        self
    }

    /// Adds requests, of which at most `window` are unanswered.
    pub(crate) fn send(mut self, window: usize, requests: impl IntoIterator<Item = Request>) -> Script {
        let mut batch = Batch::new(window);
        for request in requests {
            self.last_xid += 1;
            batch.push(self.last_xid, &request);
        }
        self.then(Step::Send(batch))
    }

    /// Adds steps for the case that the last list was empty: wait for the first notification, and send `list`.
    pub(crate) fn list_again_if_empty(mut self, list: &Request) -> Script {
        let mut batch = Batch::new(ONE_BY_ONE);
        self.last_xid += 1;
        batch.push(self.last_xid, list);
        self.then(Step::IfListWasEmpty(vec![Step::AwaitEvents(1), Step::Send(batch)]))
    }

    /// Leaves the steps so far out of the measurement.
    pub(crate) fn start_clock(mut self) -> Script {
        self.prepared = self.steps.len();
        self
    }

    /// Returns the steps before the measurement.
    pub(crate) fn preparation(&self) -> &[Step] {
        &self.steps[..self.prepared]
    }

    /// Returns the steps that are measured.
    pub(crate) fn timed(&self) -> &[Step] {
        &self.steps[self.prepared..]
    }
}

impl Batch {
    /// Returns an empty batch.
    pub(crate) fn new(window: usize) -> Batch {
        Batch {
            window,
            ..Batch::default()
        }
    }

    /// Adds a request.
    pub(crate) fn push(&mut self, xid: i32, request: &Request) {
        let Request { op, children, .. } = *request;
        self.bytes.append(&mut frame(&wire::request(xid, op, &request.record)));
        self.ends.push(self.bytes.len());
        self.expected.push(Expected { xid, op, children });
    }

    /// Returns what each reply must match.
    pub(crate) fn expected(&self) -> &[Expected] {
        &self.expected
    }

    /// Returns the bytes that may have been sent once `answered` requests have their replies.
    pub(crate) fn allowed(&self, answered: usize) -> &[u8] {
        match self.ends.get(answered.saturating_add(self.window - 1)) {
            Some(&end) => &self.bytes[..end],
            None => &self.bytes,
        }
    }
}

/// Returns a create with a value of `len` bytes.
pub(crate) fn create(path: &str, len: usize, mode: i32) -> Request {
    Request::new(opcode::CREATE, record::create(path, &vec![b'x'; len], mode))
}

/// Returns a setData with a value of `len` bytes.
pub(crate) fn set(path: &str, len: usize) -> Request {
    Request::new(opcode::SET_DATA, record::set_data(path, &vec![b'x'; len], ANY_VERSION))
}

/// Returns a delete of any version.
pub(crate) fn delete(path: &str) -> Request {
    Request::new(opcode::DELETE, record::delete(path, ANY_VERSION))
}

/// Returns a check that a znode has never been set.
pub(crate) fn check(path: &str) -> Request {
    Request::new(opcode::CHECK, Writer::new().string(path).int(0).done())
}

/// Returns an exists.
pub(crate) fn exists(path: &str, watch: bool) -> Request {
    Request::new(opcode::EXISTS, record::read(path, watch))
}

/// Returns a getData.
pub(crate) fn get(path: &str, watch: bool) -> Request {
    Request::new(opcode::GET_DATA, record::read(path, watch))
}

/// Returns a getChildren2.
pub(crate) fn list(path: &str, watch: bool, children: Children) -> Request {
    Request {
        op: opcode::GET_CHILDREN2,
        record: record::read(path, watch),
        children: Some(children),
    }
}

/// Returns an addWatch for a whole subtree.
pub(crate) fn watch_recursively(path: &str) -> Request {
    const PERSISTENT_RECURSIVE: i32 = 1;
    Request::new(
        opcode::ADD_WATCH,
        Writer::new().string(path).int(PERSISTENT_RECURSIVE).done(),
    )
}

/// Returns a multi.
pub(crate) fn multi(writes: impl IntoIterator<Item = Request>) -> Request {
    let operations = writes.into_iter().map(Request::into_operation);
    Request::new(opcode::MULTI, wire::multi(operations))
}

/// Returns a multiRead.
pub(crate) fn multi_read(reads: impl IntoIterator<Item = Request>) -> Request {
    let operations = reads.into_iter().map(Request::into_operation);
    Request::new(opcode::MULTI_READ, wire::multi(operations))
}

/// Encodes the lists of a setWatches that has no watch on a missing znode.
pub(crate) fn watch_lists(data: &[String], children: &[String]) -> Vec<u8> {
    let mut writer = Writer::new();
    for paths in [data, &[], children] {
        writer = writer.int(length(paths.len()));
        for path in paths {
            writer = writer.string(path);
        }
    }
    writer.done()
}
