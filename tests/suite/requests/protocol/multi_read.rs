//! The limits `multiRead.maxOps` and `multiRead.maxResponseBytes` of ZooKeeper 3.9.7.

use std::iter::repeat_n;

use support::client::Session;
use support::server::Settings;
use support::wire::create_mode::PERSISTENT;
use support::wire::{code, opcode, record};

use super::auth_acl::{create, multi};
use crate::start;

/// Sends a multiRead that reads `path` `count` times.
fn read(session: &mut Session, op: i32, path: &str, count: usize) -> Result<(), i32> {
    let body = record::read(path, false);
    session
        .call(opcode::MULTI_READ, &multi(op, repeat_n(body, count)))
        .map(drop)
}

/// The server builds a long reply in slices. The limit 3 is reached in the first slice, and 1000 in a later one.
#[test]
fn the_number_of_reads_can_be_limited() {
    for limit in [3, 1000] {
        let settings = Settings::new()
            .line("multiRead.maxOps", limit)
            .line("multiRead.maxResponseBytes", -1);
        let server = start(settings);
        let mut session = Session::open(server.address());
        for path in ["/", "/missing"] {
            assert_eq!(
                read(&mut session, opcode::GET_DATA, path, limit + 1),
                Err(code::BAD_ARGUMENTS)
            );
            assert_eq!(read(&mut session, opcode::GET_DATA, path, limit), Ok(()));
        }
    }
}

#[test]
fn the_data_and_the_names_in_a_reply_can_be_limited() {
    let server = start(Settings::new().property("zookeeper.multiRead.maxResponseBytes", 16_000));
    let mut session = Session::open(server.address());
    session.create("/small", &[0; 8], PERSISTENT).expect("it is new");
    session.create("/large", &[0; 8_000], PERSISTENT).expect("it is new");
    let children = (1000..3000).map(|name| create(&format!("/small/{name}"), "world", b"anyone"));
    session
        .call(opcode::MULTI, &multi(opcode::CREATE, children))
        .expect("they are new");

    // Each case reads exactly 16,000 bytes. A list has 2,000 names of four bytes.
    let at_limit = [
        (opcode::GET_DATA, "/large", 2),
        (opcode::GET_DATA, "/small", 2000),
        (opcode::GET_CHILDREN, "/small", 2),
    ];
    for (op, path, count) in at_limit {
        assert_eq!(
            read(&mut session, op, path, count + 1),
            Err(code::BAD_ARGUMENTS),
            "{op} {path}"
        );
        assert_eq!(read(&mut session, op, path, count), Ok(()), "{op} {path}");
    }
}
