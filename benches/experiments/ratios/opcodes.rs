//! The server's CPU time for each opcode, with pipelined requests of one session.

use std::io;

use proto::opcode::OpCode;
use support::client::Session;
use support::wire::{self, ALL_PERMISSIONS, ANY_VERSION, Writer, create_mode, opcode, record};

use super::cost::{Costs, Reference};
use super::fixture::{Fixture, Request, send_all};

/// The most requests, and the most sessions, in one measurement.
const REQUESTS_MAX: u32 = 20_000;
const SESSIONS_MAX: u32 = 100;
/// A TTL that outlasts the experiment.
const TTL_MS: i64 = 3_600_000;
/// The `WatcherType` of data watches, and the `AddWatchMode` of recursive ones.
const DATA_WATCH: i32 = 2;
const RECURSIVE_WATCH: i32 = 1;

/// An opcode, what grows with the input, and its record.
type Row = (OpCode, &'static str, fn(&Input<'_>) -> Vec<u8>);

/// The rows, in the order in which they run. A read follows the write that sets its result.
pub(super) const ROWS: &[Row] = &[
    (OpCode::Ping, "the tree", |_| Vec::new()),
    (OpCode::Sync, "the tree", |input| input.only_path("wide")),
    (OpCode::Exists, "children", |input| input.read("wide")),
    (OpCode::GetChildren, "children", |input| input.read("wide")),
    (OpCode::GetChildren2, "children", |input| input.read("wide")),
    (OpCode::GetAllChildrenNumber, "children", |input| {
        input.only_path("wide")
    }),
    (OpCode::GetEphemerals, "ephemerals", |_| record::path("/")),
    (OpCode::GetEphemerals, "other ephemerals", |input| {
        input.only_path("owned/e0000000000")
    }),
    (OpCode::SetData, "the value", |input| input.set_data()),
    (OpCode::GetData, "the value", |input| input.read("value")),
    (OpCode::SetAcl, "the ACL", |input| input.set_acl()),
    (OpCode::GetAcl, "the ACL", |input| input.only_path("guarded")),
    (OpCode::Multi, "writes", |input| {
        input.multi(opcode::SET_DATA, &record::set_data(input.root, b"", ANY_VERSION))
    }),
    (OpCode::Multi, "checks", |input| {
        input.multi(opcode::CHECK, &with_int(input.root, ANY_VERSION))
    }),
    (OpCode::MultiRead, "reads", |input| {
        input.multi(opcode::GET_DATA, &input.read("wide"))
    }),
    (OpCode::CheckWatches, "watches", |input| {
        with_int(&input.path("wide/child-000000"), DATA_WATCH)
    }),
    (OpCode::SetWatches, "watches", |input| input.set_watches(2)),
    (OpCode::SetWatches2, "watches", |input| input.set_watches(4)),
    (OpCode::RemoveWatches, "watches", |input| {
        with_int(&input.new_path(), DATA_WATCH)
    }),
    (OpCode::AddWatch, "watches", |input| {
        with_int(&input.new_path(), RECURSIVE_WATCH)
    }),
    (OpCode::Delete, "the value", |input| {
        record::delete(&input.new_path(), ANY_VERSION)
    }),
    (OpCode::Create, "the value", |input| {
        input.create(create_mode::PERSISTENT)
    }),
    (OpCode::Create2, "the value", |input| {
        input.create(create_mode::PERSISTENT_SEQUENTIAL)
    }),
    (OpCode::CreateContainer, "the value", |input| {
        input.create(create_mode::CONTAINER)
    }),
    (OpCode::CreateTtl, "the value", |input| input.create_with_ttl()),
    (OpCode::Auth, "the password", |input| input.auth()),
    (OpCode::WhoAmI, "the tree", |_| Vec::new()),
];

/// The opcodes that have no row, because each needs a session of its own.
pub(super) const SESSION_OPCODES: [OpCode; 2] = [OpCode::CreateSession, OpCode::CloseSession];

/// What one request is built from.
pub(super) struct Input<'f> {
    root: &'f str,
    size: usize,
    /// A number that no other request has.
    serial: u32,
}

/// Measures every row on one fixture.
pub(super) fn measure(fixture: &mut Fixture<'_>, costs: &mut Costs) -> io::Result<()> {
    let mut add = |op: OpCode, growing: &str, cpu_time| {
        let subject = format!("`{}`, by {growing}", op.name());
        costs.add(&subject, cpu_time, Reference::ZooKeeper(subject.clone()));
    };
    let mut serials = 0..u32::MAX;
    for &(op, growing, record) in ROWS {
        let prepare = |fixture: &mut Fixture<'_>, count| {
            let mut preparations = Vec::new();
            let mut requests = Vec::new();
            for serial in serials.by_ref().take(count as usize) {
                let input = Input {
                    root: &fixture.root,
                    size: fixture.size,
                    serial,
                };
                preparations.extend(input.preparation(op));
                requests.push((op.to_wire(), record(&input)));
            }
            send_all(&mut fixture.session, preparations)?;
            Ok(requests)
        };
        let run = |fixture: &mut Fixture<'_>, requests| send_all(&mut fixture.session, requests);
        add(op, growing, fixture.cpu_time_of(REQUESTS_MAX, prepare, run)?);
    }

    let [create, close] = SESSION_OPCODES;
    let mut opened = Vec::new();
    let open = |fixture: &mut Fixture<'_>, count| {
        opened.extend((0..count).map(|_| fixture.server.session()));
        Ok(())
    };
    add(
        create,
        "sessions",
        fixture.cpu_time_of(SESSIONS_MAX, |_, count| Ok(count), open)?,
    );
    close_all(fixture, opened)?;
    add(
        close,
        "ephemerals",
        fixture.cpu_time_of(SESSIONS_MAX, open_owners, close_all)?,
    );
    Ok(())
}

/// Opens sessions that each own an ephemeral for every 100 of the fixture's size.
fn open_owners(fixture: &mut Fixture<'_>, count: u32) -> io::Result<Vec<Session>> {
    let prefix = format!("{}/owned/e", fixture.root);
    let create = (
        opcode::CREATE,
        record::create(&prefix, b"", create_mode::EPHEMERAL_SEQUENTIAL),
    );
    let mut sessions = Vec::new();
    for _ in 0..count {
        let mut session = fixture.server.session();
        send_all(&mut session, vec![create.clone(); fixture.size / 100])?;
        sessions.push(session);
    }
    Ok(sessions)
}

fn close_all(_: &mut Fixture<'_>, sessions: Vec<Session>) -> io::Result<()> {
    for mut session in sessions {
        send_all(&mut session, [(opcode::CLOSE_SESSION, Vec::new())])?;
    }
    Ok(())
}

fn with_int(path: &str, value: i32) -> Vec<u8> {
    Writer::new().string(path).int(value).done()
}

impl Input<'_> {
    /// Returns the requests that create what a request with `op` removes.
    fn preparation(&self, op: OpCode) -> Vec<Request> {
        let create = || (opcode::CREATE, self.create(create_mode::PERSISTENT));
        match op {
            OpCode::Delete => vec![create()],
            OpCode::RemoveWatches => vec![create(), (opcode::EXISTS, record::read(&self.new_path(), true))],
            _ => Vec::new(),
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    fn new_path(&self) -> String {
        self.path(&format!("new/{}", self.serial))
    }

    fn value(&self) -> Vec<u8> {
        vec![b'v'; self.size / 10]
    }

    fn read(&self, name: &str) -> Vec<u8> {
        record::read(&self.path(name), false)
    }

    fn create(&self, mode: i32) -> Vec<u8> {
        record::create(&self.new_path(), &self.value(), mode)
    }

    fn only_path(&self, name: &str) -> Vec<u8> {
        record::path(&self.path(name))
    }

    fn set_data(&self) -> Vec<u8> {
        record::set_data(&self.path("value"), &self.value(), ANY_VERSION)
    }

    fn create_with_ttl(&self) -> Vec<u8> {
        let create = self.create(create_mode::PERSISTENT_WITH_TTL);
        Writer::new().raw(&create).long(TTL_MS).done()
    }

    fn multi(&self, op: i32, record: &[u8]) -> Vec<u8> {
        wire::multi(vec![(op, record.to_vec()); self.size.div_ceil(100)])
    }

    fn auth(&self) -> Vec<u8> {
        let credentials = [b"user:", &self.value()[..]].concat();
        Writer::new().int(0).string("digest").buffer(Some(&credentials)).done()
    }

    /// Sets an ACL whose last entry allows everything, so that each check visits all entries.
    fn set_acl(&self) -> Vec<u8> {
        let users = self.size / 100;
        let mut writer = Writer::new().string(&self.path("guarded")).int(wire::length(users + 1));
        for user in 0..users {
            writer = writer
                .int(ALL_PERMISSIONS)
                .string("digest")
                .string(&format!("user{user}:hash"));
        }
        let writer = writer.int(ALL_PERMISSIONS).string("world").string("anyone");
        writer.int(ANY_VERSION).done()
    }

    /// Restores data watches that have missed no change. The record's `other_lists` are empty.
    fn set_watches(&self, other_lists: usize) -> Vec<u8> {
        let watches = self.size / 10;
        let mut writer = Writer::new().long(i64::MAX).int(wire::length(watches));
        for index in 0..watches {
            writer = writer.string(&self.path(&format!("wide/child-{index:06}")));
        }
        for _ in 0..other_lists {
            writer = writer.int(0);
        }
        writer.done()
    }
}
