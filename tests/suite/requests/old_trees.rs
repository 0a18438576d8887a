//! A server's resident memory follows its data, whatever the tree has held before.

use support::client::Session;
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, Reader, opcode, record};

use crate::requests::budget::rss_mib;
use crate::start;

/// A transaction has operations up to about this length.
const BATCH_BYTES: usize = 256 << 10;

/// Znodes that are created together, of which every `survivor_step`th is kept.
#[derive(Clone, Copy)]
struct Generation {
    count: usize,
    value_len: usize,
    survivor_step: usize,
}

impl Generation {
    fn path(self, number: usize) -> String {
        format!("/{}-{number}", self.value_len)
    }

    fn value(self, number: usize) -> Vec<u8> {
        vec![number as u8; self.value_len]
    }

    fn survivors(self) -> impl Iterator<Item = usize> {
        (0..self.count).step_by(self.survivor_step)
    }

    fn create(self, session: &mut Session, numbers: impl Iterator<Item = usize>) {
        let create = |number| record::create(&self.path(number), &self.value(number), PERSISTENT);
        write_all(session, opcode::CREATE, numbers.map(create));
    }

    fn delete_all_but_survivors(self, session: &mut Session) {
        let numbers = (0..self.count).filter(|number| number % self.survivor_step != 0);
        let delete = |number| record::delete(&self.path(number), ANY_VERSION);
        write_all(session, opcode::DELETE, numbers.map(delete));
    }

    fn assert_survivors_are_intact(self, session: &mut Session) {
        for number in self.survivors() {
            let (value, _) = session.get(&self.path(number), false).unwrap();
            assert_eq!(value, Some(self.value(number)));
        }
    }
}

/// Sends operations of one kind in as few transactions as [`BATCH_BYTES`] allows.
fn write_all(session: &mut Session, op: i32, bodies: impl Iterator<Item = Vec<u8>>) {
    let mut bodies = bodies.peekable();
    while let Some(first) = bodies.peek() {
        let batch_len = (BATCH_BYTES / first.len()).min(1_000);
        let batch: Vec<_> = bodies.by_ref().take(batch_len).map(|body| (op, body)).collect();
        let results = session.call(opcode::MULTI, &wire::multi(batch)).unwrap();
        assert_eq!(Reader::new(&results).int(), Some(op));
    }
}

/// Returns the resident memory that a server with only the survivors of `history` may have.
fn allowed_mib(settings: Settings, history: &[Generation]) -> usize {
    let server = start(settings);
    let mut session = Session::open(server.address());
    for generation in history {
        generation.create(&mut session, generation.survivors());
    }
    rss_mib(&server) * 13 / 10 + 32
}

fn assert_memory_is_returned(server: &Server, history: &[Generation], allowed_mib: usize) {
    until("the memory is returned", || rss_mib(server) <= allowed_mib);
    let mut session = Session::open(server.address());
    for generation in history {
        generation.assert_survivors_are_intact(&mut session);
    }
    assert_eq!(metric(server.address(), "zk_digest_mismatches_count"), 0);
}

/// Regression: a few survivors kept the allocator's pages and the slab's chunks in use, also after a replay.
#[test]
fn a_few_survivors_keep_no_more_memory_than_they_need() {
    let generation = |count, value_len, survivor_step| Generation {
        count,
        value_len,
        survivor_step,
    };
    let history = [
        generation(150_000, 100, 100),
        generation(30_000, 2_000, 10),
        generation(12_000, 5_000, 10),
    ];

    let cpu = tuning::Machine::read().cpus()[0].id;
    for layout in ["single".to_owned(), format!("replica+log={cpu}/serve={cpu}")] {
        let settings = || Settings::new().line("ringkeeper.layout", &layout);
        let allowed_mib = allowed_mib(settings(), &history);

        // Without a snapshot, the restart replays the whole history.
        let mut server = start(settings().line("snapCount", 1_000_000));
        let mut session = Session::open(server.address());
        for generation in history {
            generation.create(&mut session, 0..generation.count);
        }
        for generation in history {
            generation.delete_all_but_survivors(&mut session);
        }
        assert_memory_is_returned(&server, &history, allowed_mib);

        server.kill();
        server.restart();
        assert_memory_is_returned(&server, &history, allowed_mib);
    }
}
