//! The parts of a history: many znodes or watches that arrive together, and of which most go away again.

use support::client::Session;
use support::random::Random;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{self, ALL_PERMISSIONS, ANY_VERSION, Reader, Writer, code, opcode, record};

/// A transaction has operations up to about this length.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_LEN_MAX: usize = 1_000;
/// About the memory of a znode without its value.
const ZNODE_BYTES: usize = 200;
/// The type of `checkWatches` and `removeWatches` that selects data watches.
const DATA_WATCHER: i32 = 2;

/// What a generation consists of, and how it goes away.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    /// Znodes that are deleted.
    Persistent,
    /// Likewise, but they belong to the session.
    Ephemeral,
    /// Likewise, but each has its own ACL, which holds the payload.
    OwnAcl,
    /// Znodes whose values are emptied.
    Emptied,
    /// Watches that are removed. Their paths hold the payload.
    Watch,
}

/// Znodes or watches, of which every `survivor_step`th is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Generation {
    /// Distinguishes the paths from those of other generations.
    pub id: usize,
    pub kind: Kind,
    /// About the memory of the whole generation.
    pub bytes: usize,
    pub payload_len: usize,
    pub survivor_step: usize,
}

/// A request's opcode and record.
type Request = (i32, Vec<u8>);

impl Generation {
    /// Draws a generation of up to 80 MiB.
    pub(crate) fn draw(id: usize, random: &mut Random) -> Generation {
        let kind = random.pick(&[
            Kind::Persistent,
            Kind::Ephemeral,
            Kind::OwnAcl,
            Kind::Emptied,
            Kind::Watch,
        ]);
        let payload_len_bits = match kind {
            Kind::OwnAcl | Kind::Watch => 6 + random.below(5),
            Kind::Persistent | Kind::Ephemeral | Kind::Emptied => 7 + random.below(11),
        };
        Generation {
            id,
            kind,
            bytes: (40 + random.below(41)) << 20,
            payload_len: (1 << payload_len_bits) + random.below(1 << payload_len_bits),
            survivor_step: random.pick(&[2, 5, 10, 30, 100]),
        }
    }

    /// Adds the whole generation. Returns false if the server has refused a part.
    pub(crate) fn add(self, session: &mut Session) -> bool {
        self.send(session, (0..self.len()).map(|number| self.addition(number)))
    }

    /// Removes all but the survivors.
    pub(crate) fn thin_out(self, session: &mut Session) {
        let removed = (0..self.len()).filter(|number| !self.survives(*number));
        assert!(self.send(session, removed.map(|number| self.removal(number))));
    }

    /// Adds only what [`thin_out`](Generation::thin_out) leaves.
    pub(crate) fn add_remains(self, session: &mut Session) {
        let remains = (0..self.len()).filter_map(|number| {
            if self.survives(number) {
                return Some(self.addition(number));
            }
            let emptied = || (opcode::CREATE, record::create(&self.path(number), b"", PERSISTENT));
            (self.kind == Kind::Emptied).then(emptied)
        });
        assert!(self.send(session, remains));
    }

    /// Asserts that the survivors have their payloads. Watches must belong to `session`.
    pub(crate) fn assert_survivors_are_intact(self, session: &mut Session) {
        // Each check takes a round trip.
        let checked = (0..self.len()).step_by(self.survivor_step).step_by(7);
        for number in checked {
            let path = self.path(number);
            match self.kind {
                Kind::Persistent | Kind::Ephemeral | Kind::Emptied => {
                    let (value, _) = session.get(&path, false).expect("it survives");
                    assert_eq!(value, Some(self.payload(number).into_bytes()));
                }
                Kind::OwnAcl => {
                    let reply = session
                        .call(opcode::GET_ACL, &record::path(&path))
                        .expect("it survives");
                    assert!(reply.starts_with(&self.own_acl(Writer::new(), number).done()));
                }
                Kind::Watch => {
                    session
                        .call(opcode::CHECK_WATCHES, &data_watch(&path))
                        .expect("it survives");
                }
            }
        }
    }

    fn len(self) -> usize {
        self.bytes / (ZNODE_BYTES + self.payload_len)
    }

    fn survives(self, number: usize) -> bool {
        number.is_multiple_of(self.survivor_step)
    }

    fn payload(self, number: usize) -> String {
        let digits = number.to_string();
        "x".repeat(self.payload_len - digits.len()) + &digits
    }

    fn path(self, number: usize) -> String {
        match self.kind {
            Kind::Watch => format!("/{}-{}", self.id, self.payload(number)),
            _ => format!("/{}-{number}", self.id),
        }
    }

    fn own_acl(self, writer: Writer, number: usize) -> Writer {
        let user = format!("{}-{}:hash", self.id, self.payload(number));
        let writer = writer.int(2);
        let writer = writer.int(ALL_PERMISSIONS).string("world").string("anyone");
        writer.int(ALL_PERMISSIONS).string("digest").string(&user)
    }

    fn addition(self, number: usize) -> Request {
        let path = self.path(number);
        let create = |mode| {
            (
                opcode::CREATE,
                record::create(&path, self.payload(number).as_bytes(), mode),
            )
        };
        match self.kind {
            Kind::Persistent | Kind::Emptied => create(PERSISTENT),
            Kind::Ephemeral => create(EPHEMERAL),
            Kind::OwnAcl => {
                let before_acl = Writer::new().string(&path).buffer(None);
                (opcode::CREATE, self.own_acl(before_acl, number).int(PERSISTENT).done())
            }
            Kind::Watch => (opcode::EXISTS, record::read(&path, true)),
        }
    }

    fn removal(self, number: usize) -> Request {
        let path = self.path(number);
        match self.kind {
            Kind::Persistent | Kind::Ephemeral | Kind::OwnAcl => (opcode::DELETE, record::delete(&path, ANY_VERSION)),
            Kind::Emptied => (opcode::SET_DATA, record::set_data(&path, b"", ANY_VERSION)),
            Kind::Watch => (opcode::REMOVE_WATCHES, data_watch(&path)),
        }
    }

    /// Sends requests in batches, until one fails. Returns whether all have succeeded.
    fn send(self, session: &mut Session, mut requests: impl Iterator<Item = Request>) -> bool {
        let batch_len = (BATCH_BYTES / self.payload_len).clamp(1, BATCH_LEN_MAX);
        loop {
            let batch: Vec<Request> = requests.by_ref().take(batch_len).collect();
            match self.kind {
                _ if batch.is_empty() => return true,
                Kind::Watch => pipeline(session, &batch),
                _ if commit(session, batch) => {}
                _ => return false,
            }
        }
    }
}

fn data_watch(path: &str) -> Vec<u8> {
    Writer::new().string(path).int(DATA_WATCHER).done()
}

/// Sends writes as one transaction, and returns whether it has succeeded.
fn commit(session: &mut Session, writes: Vec<Request>) -> bool {
    let results = session.call(opcode::MULTI, &wire::multi(writes));
    results.is_ok_and(|results| Reader::new(&results).int() != Some(opcode::ERROR))
}

/// Sends requests for the watches of missing znodes, and then reads all replies.
fn pipeline(session: &mut Session, requests: &[Request]) {
    for (op, body) in requests {
        session.send(*op, body);
    }
    for _ in requests {
        let reply = session.receive_reply().expect("the session stays open");
        assert!([code::OK, code::NO_NODE].contains(&reply.err));
    }
}
