//! ClickHouse Keeper's extensions, byte by byte. `clickhouse.rs` tests them with ClickHouse's own client.

mod members;
mod reads;
mod writes;

use std::net::SocketAddr;

use support::client::Session;
use support::proxied::Proxied;
use support::server::{Server, Settings};
use support::wire::{Writer, code, opcode};

const SETTING: &str = "ringkeeper.keeperExtensions";
const FLAGS: &str = "/keeper/feature_flags";
const READS: [u8; 2] = [0xc0, 0];
const ALL: [u8; 2] = [0xf8, 0];

const FILTERED_LIST: i32 = 500;
const CHECK_NOT_EXISTS: i32 = 501;
const CREATE_IF_NOT_EXISTS: i32 = 502;
const REMOVE_RECURSIVE: i32 = 503;

const EPHEMERAL: i32 = 1;

/// An opcode, and the record of a request or of its result.
type Op = (i32, Vec<u8>);

fn start(settings: Settings) -> Server {
    crate::start(settings.line(SETTING, "all"))
}

fn data(session: &mut Session, path: &str) -> Result<Vec<u8>, i32> {
    session.get(path, false).map(|(data, _)| data.unwrap_or_default())
}

/// Opens a session that has all extensions.
fn open(address: SocketAddr) -> Session {
    let mut session = Session::open(address);
    assert_eq!(data(&mut session, FLAGS), Ok(ALL.into()));
    session
}

fn call(session: &mut Session, (op, record): Op) -> Result<Vec<u8>, i32> {
    session.call(op, &record)
}

fn read(op: i32, path: &str) -> Op {
    (op, Writer::new().string(path).byte(0).done())
}

fn filtered(path: &str, kind: u8) -> Op {
    (FILTERED_LIST, Writer::new().string(path).byte(0).byte(kind).done())
}

fn create(op: i32, path: &str, flags: i32) -> Op {
    (
        op,
        Writer::new().string(path).string("new").open_acl().int(flags).done(),
    )
}

/// Encodes an operation that has a path, and a version or a limit.
fn numbered(op: i32, path: &str, number: i32) -> Op {
    (op, Writer::new().string(path).int(number).done())
}

/// Encodes a multi or its reply from operations with their error codes.
fn with_codes(ops: impl IntoIterator<Item = (Op, i32)>) -> Vec<u8> {
    let all = ops.into_iter().fold(Writer::new(), |all, ((op, record), err)| {
        all.int(op).byte(0).int(err).raw(&record)
    });
    all.int(-1).byte(1).int(-1).done()
}

fn batch(ops: impl IntoIterator<Item = Op>) -> Vec<u8> {
    with_codes(ops.into_iter().map(|op| (op, 0)))
}

/// Encodes a reply in which each result is an error in ZooKeeper's form.
fn errors(codes: &[i32]) -> Vec<u8> {
    with_codes(codes.iter().map(|code| ((-1, code.to_be_bytes().into()), *code)))
}

fn add_children(session: &mut Session, parent: &str, count: usize) {
    let paths = [parent.to_owned()]
        .into_iter()
        .chain((0..count).map(|number| format!("{parent}/{number}")));
    session
        .call(
            opcode::MULTI,
            &batch(paths.map(|path| create(opcode::CREATE, &path, 0))),
        )
        .expect("it serves");
}

/// Encodes a setACL that gives everyone these permissions.
fn permissions(path: &str, bits: i32) -> Vec<u8> {
    Writer::new()
        .string(path)
        .int(1)
        .int(bits)
        .string("world")
        .string("anyone")
        .int(-1)
        .done()
}

fn set_permissions(session: &mut Session, path: &str, bits: i32) {
    session
        .call(opcode::SET_ACL, &permissions(path, bits))
        .expect("the znode allows it");
}

#[test]
fn the_setting_decides_what_is_offered() {
    let server = crate::start(Settings::new().line(SETTING, "off"));
    let mut session = Session::open(server.address());
    assert_eq!(data(&mut session, FLAGS), Err(code::NO_NODE));
    assert_eq!(call(&mut session, filtered("/", 0)), Err(code::UNIMPLEMENTED));

    for (server, path, announced) in [
        (crate::start(Settings::new()), FLAGS, &READS[..]),
        (start(Settings::new()), "/keeper/api_version", b"2"),
    ] {
        let mut session = Session::open(server.address());
        session
            .call(
                opcode::AUTH,
                &Writer::new().int(0).string("digest").string("a:b").done(),
            )
            .unwrap();
        assert_eq!(data(&mut session, path), Ok(announced.into()));
        assert!(call(&mut session, filtered("/", 0)).is_ok());
        assert_eq!(
            call(&mut session, numbered(REMOVE_RECURSIVE, "/a", 1)),
            Err(code::UNIMPLEMENTED)
        );
    }
}

#[test]
fn a_client_that_does_not_begin_with_the_flags_sees_no_extension() {
    let server = start(Settings::new());
    for op in [FILTERED_LIST, CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE] {
        let mut session = Session::open(server.address());
        assert_eq!(session.children("/", false).unwrap(), ["zookeeper"]);
        assert_eq!(data(&mut session, FLAGS), Err(code::NO_NODE));
        let mut multi_read = |op| session.call(opcode::MULTI_READ, &batch([read(op, "/none")]));
        assert_eq!(multi_read(opcode::GET_DATA), Ok(errors(&[code::NO_NODE])));
        assert_eq!(multi_read(opcode::EXISTS), Err(code::MARSHALLING_ERROR));
        assert_eq!(
            session.call(opcode::MULTI, &batch([numbered(op, "/a", 1)])),
            Err(code::MARSHALLING_ERROR)
        );
        assert_eq!(call(&mut session, numbered(op, "/a", 1)), Err(code::UNIMPLEMENTED));
    }
}

#[test]
fn a_proxy_that_does_not_know_the_extensions_gets_none() {
    let server = start(Settings::new());
    let (op, request) = read(opcode::GET_DATA, FLAGS);
    assert_eq!(Proxied::open(server.address()).call(op, &request).err, code::NO_NODE);
}

#[test]
fn an_ordinary_znode_hides_the_flags_with_a_warning() {
    let server = start(Settings::new().logged());
    let mut owner = Session::open(server.address());
    owner
        .create("/keeper", b"", 0)
        .and_then(|_| owner.create(FLAGS, b"own", 0))
        .unwrap();
    let mut session = Session::open(server.address());
    assert_eq!(data(&mut session, FLAGS), Ok(b"own".into()));
    assert_eq!(call(&mut session, filtered("/", 0)), Err(code::UNIMPLEMENTED));
    server.wait_for_log("an ordinary znode hides");
}
