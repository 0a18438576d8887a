//! Writes whose transaction is much longer than their request.

use support::client::Session;
use support::ensemble::{self, Ensemble};
use support::server::{Kind, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ALL_PERMISSIONS, MultiHeader, Reader, Writer, code, opcode};

use super::auth_record;
use crate::{start, under_test};

/// Gives the session the digest identity of `user`.
pub(super) fn log_in(session: &mut Session, user: &str) {
    let request = auth_record("digest", Some(format!("{user}:secret").as_bytes()));
    session.call(opcode::AUTH, &request).expect("any digest is accepted");
}

/// Encodes a create whose ACL has one entry.
pub(super) fn create(path: &str, scheme: &str, id: &[u8]) -> Vec<u8> {
    let acl_entries = 1;
    let request = Writer::new().string(path).buffer(None).int(acl_entries);
    let request = request.int(ALL_PERMISSIONS).string(scheme).buffer(Some(id));
    request.int(PERSISTENT).done()
}

/// Encodes a multi or a multiRead whose operations all have one opcode.
pub(super) fn multi(op: i32, bodies: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    wire::multi(bodies.map(|body| (op, body)))
}

/// Creates `count` znodes with the `auth` ACL in one multi. An error is that of the operation that failed.
fn create_many(session: &mut Session, prefix: &str, count: usize) -> Result<(), i32> {
    let creates = (0..count).map(|number| create(&format!("{prefix}{number}"), "auth", b""));
    let results = session.call(opcode::MULTI, &multi(opcode::CREATE, creates))?;
    let mut reader = Reader::new(&results);
    loop {
        let header = MultiHeader::read(&mut reader).expect("a result or the end");
        // In a failed multi, every result is an error.
        if header.is_end || header.op != opcode::ERROR {
            return Ok(());
        }
        let err = reader.int().expect("an error code");
        if err != code::OK {
            return Err(err);
        }
    }
}

/// Regression: all `auth` entries of a request shared 256 KiB, so ClickHouse could not insert 5,000 rows into a
/// KeeperMap. With the longer name, the transaction would be more than ZooKeeper accepts from its leader.
#[test]
#[ignore = "needs other programs"]
fn a_multi_may_expand_to_what_every_member_accepts() {
    // No member fails in this test, however long a multi takes on a busy host.
    let settings = ensemble::Settings::new().line("syncLimit", 120).quorum_bootstrap();
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), Kind::ZooKeeper395], settings);
    ensemble.spawn(0);
    ensemble.spawn(1);
    let follower = if ensemble.wait_for_leader() == 0 { 1 } else { 0 };
    ensemble.restart(2);

    let mut session = ensemble.session(follower);
    log_in(&mut session, "clickhouse");
    assert_eq!(create_many(&mut session, "/a", 5_000), Ok(()));
    // With a second identity of this length, the limit lies between 4,900 and 5,000 creates.
    log_in(&mut session, &"u".repeat(290));
    assert_eq!(create_many(&mut session, "/b", 5_000), Err(code::BAD_ARGUMENTS));
    assert_eq!(create_many(&mut session, "/c", 4_900), Ok(()));

    let mut java = ensemble.session(2);
    java.sync();
    // This session has not authenticated, so it gets `NO_AUTH` for a znode that was created, and `NO_NODE` otherwise.
    assert_eq!(java.exists("/a4999", false), Err(code::NO_AUTH));
    assert_eq!(java.exists("/b0", false), Err(code::NO_NODE));
    assert_eq!(java.exists("/c4899", false), Err(code::NO_AUTH));
}

#[test]
fn a_short_multi_may_not_expand_to_megabytes() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    // Each `auth` entry expands to this name, so 100 creates take 1 MB, and 25 take less than 256 KiB.
    log_in(&mut session, &"u".repeat(10_000));
    assert_eq!(create_many(&mut session, "/a", 100), Err(code::INVALID_ACL));
    assert_eq!(create_many(&mut session, "/a", 25), Ok(()));
}

/// Regression: each invalid byte of an id becomes three bytes. The transaction did not fit in the log, and the server
/// exited.
#[test]
fn a_write_that_does_not_fit_in_the_log_is_rejected() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let id = [&vec![0xff; 800_000][..], b":hash"].concat();
    assert_eq!(
        session.call(opcode::CREATE, &create("/a", "digest", &id)),
        Err(code::BAD_ARGUMENTS)
    );
    assert_eq!(session.create("/a", b"", PERSISTENT), Ok("/a".to_owned()));
}
