//! Data directories written by released versions open without loss.
//!
//! Each `testdata/saved/<version>/<name>.tar.gz` is unpacked into a new server's data directory. Clients must see
//! exactly what that version's own servers returned, which is recorded in `<name>.txt`, and the server must accept
//! writes.
//!
//! Invariant: an archive is written once, by the version that it is named after, and is never rewritten.
//!
//! To create the archives for another version, set `RINGKEEPER_SAVE=<its binary> RINGKEEPER_SAVE_AS=<its commit>`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use support::client::Session;
use support::ensemble::dump::Dump;
use support::ensemble::{self, Ensemble};
use support::server::{Kind, Server, Settings};
use support::wire::{Writer, opcode};

use crate::under_test;

const MEMBERS: usize = 3;
/// Long enough that the session's ephemerals still exist at the comparison. Session timeouts restart when a server
/// starts.
const SESSION_TIMEOUT_MS: i32 = 120_000;
/// This znode contains the ports of one run, so it is not compared.
const CONFIG: &str = "/zookeeper/config";

fn folder(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/testdata/saved")
        .join(version)
}

fn versions() -> Vec<String> {
    let saved = fs::read_dir(folder("")).expect("there are saved directories").flatten();
    saved
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Returns the binary and name of the version to create archives for, if one is requested.
fn to_save() -> Option<(Kind, String)> {
    let kind = Kind::Ringkeeper(PathBuf::from(env::var_os("RINGKEEPER_SAVE")?));
    Some((
        kind,
        env::var("RINGKEEPER_SAVE_AS").expect("RINGKEEPER_SAVE_AS names the version"),
    ))
}

/// Returns settings with small segments and frequent snapshots, so that a little data produces every kind of file.
fn settings() -> Settings {
    let settings = Settings::new()
        .property("zookeeper.extendedTypesEnabled", true)
        .property("jute.maxbuffer", 65_536);
    settings
        .line("snapCount", 100)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

fn tar(arguments: &[&str], directory: &Path, archive: &Path) {
    let mut command = Command::new("tar");
    command.args(arguments).arg(archive).arg("-C").arg(directory);
    if arguments.contains(&"--create") {
        command.arg(".");
    }
    let status = command.status().expect("tar is on every Debian");
    assert!(status.success(), "{command:?}: {status}");
}

fn pack(server: &Server, version: &str, name: &str) {
    fs::create_dir_all(folder(version)).expect("the checkout is writable");
    tar(
        &["--create", "--gzip", "--sparse", "--file"],
        &server.data_dir(),
        &folder(version).join(format!("{name}.tar.gz")),
    );
}

fn unpack(server: &Server, version: &str, name: &str) {
    fs::create_dir_all(server.data_dir()).expect("the server's directory is ours");
    tar(
        &["--extract", "--gzip", "--file"],
        &server.data_dir(),
        &folder(version).join(format!("{name}.tar.gz")),
    );
}

/// Creates every kind of znode, data and ACL. Makes hundreds of changes, so that there are both snapshots and a log.
pub fn fill(session: &mut Session) {
    let mut create = |op: i32, path: &str, data: Option<&[u8]>, acl: Option<Writer>, flags: i32, ttl: Option<i64>| {
        let body = Writer::new().string(path).buffer(data);
        let body = acl
            .map_or_else(|| body.clone().open_acl(), |acl| body.clone().raw(&acl.done()))
            .int(flags);
        let body = ttl.map_or_else(|| body.clone(), |ttl| body.clone().long(ttl));
        session
            .call(op, &body.done())
            .unwrap_or_else(|code| panic!("{path}: {code:?}"));
    };
    let plain = opcode::CREATE;
    create(plain, "/plain", Some(b"data"), None, 0, None);
    create(plain, "/null", None, None, 0, None);
    create(plain, "/large", Some(&[b'x'; 20_000]), None, 0, None);
    create(plain, "/sequence", Some(b""), None, 0, None);
    for _ in 0..3 {
        create(plain, "/sequence/n-", Some(b"n"), None, 2, None);
    }
    create(plain, "/ephemeral", Some(b"mine"), None, 1, None);
    create(CREATE_CONTAINER, "/container", Some(b""), None, 4, None);
    create(plain, "/container/child", Some(b""), None, 0, None);
    // Its child keeps this znode from expiring, however old the archive is.
    create(CREATE_TTL, "/ttl", Some(b""), None, 5, Some(1_000_000));
    create(plain, "/ttl/child", Some(b""), None, 0, None);
    let user = Writer::new().int(2).int(17).string("world").string("anyone");
    let user = user
        .int(31)
        .string("digest")
        .string("user:Tj7CnPCfpjwKb4zrJZ6sDZ0zvjs=");
    create(plain, "/guarded", Some(b"secret"), Some(user), 0, None);
    create(plain, "/zookeeper/quota/plain", None, None, 0, None);
    create(
        plain,
        "/zookeeper/quota/plain/zookeeper_limits",
        Some(b"count=5,bytes=1000"),
        None,
        0,
        None,
    );
    create(
        plain,
        "/zookeeper/quota/plain/zookeeper_stats",
        Some(b"count=1,bytes=4"),
        None,
        0,
        None,
    );
    let mut path = String::new();
    for level in 0..40 {
        write!(path, "/level{level}").expect("writing to a String cannot fail");
        create(plain, &path, Some(b""), None, 0, None);
    }
    create(plain, "/many", Some(b""), None, 0, None);
    for number in 0..250 {
        create(
            plain,
            &format!("/many/{number}"),
            Some(number.to_string().as_bytes()),
            None,
            0,
            None,
        );
    }
    for number in (0..250).step_by(3) {
        session.delete(&format!("/many/{number}"), -1).expect("it is there");
    }
    for version in 0..30 {
        session
            .set("/plain", format!("version {version}").as_bytes(), version)
            .expect("there is no other writer");
    }
}

const CREATE_CONTAINER: i32 = 19;
const CREATE_TTL: i32 = 21;

/// Opens a session whose timeout outlasts a restart.
pub fn long_session(address: std::net::SocketAddr) -> Session {
    let handshake = support::client::Handshake {
        timeout_ms: SESSION_TIMEOUT_MS,
        ..Default::default()
    };
    Session::handshake(address, &handshake).expect("the server serves")
}

/// Formats a dump with one line per znode.
fn describe(dump: &Dump) -> String {
    let nodes: BTreeMap<_, _> = dump.nodes.iter().filter(|(path, _)| *path != CONFIG).collect();
    let mut text = String::new();
    for (path, node) in nodes {
        let data = node.data.as_ref().map(|data| String::from_utf8_lossy(data));
        writeln!(text, "{path} {data:?} {:?} {:?}", node.acl, node.stat).expect("writing to a String cannot fail");
    }
    text
}

/// Checks that a dump equals the saved one, and reports the first line that differs.
fn compare(found: &Dump, version: &str, name: &str) {
    let path = folder(version).join(format!("{name}.txt"));
    let expected = fs::read_to_string(&path).expect("every archive has a description file");
    let found = describe(found);
    for (found, expected) in found.lines().zip(expected.lines()) {
        assert_eq!(found, expected, "{version}, {name}");
    }
    assert_eq!(
        found.lines().count(),
        expected.lines().count(),
        "{version}, {name}: znodes"
    );
}

fn save_one(kind: &Kind, version: &str) {
    let mut server = Server::start(kind, settings());
    let mut session = long_session(server.address());
    fill(&mut session);
    let dump = Dump::of(&mut Session::open(server.address())).expect("the tree is readable");
    server.kill();
    pack(&server, version, "one");
    fs::write(folder(version).join("one.txt"), describe(&dump)).expect("the checkout is writable");
}

fn ensemble_settings() -> ensemble::Settings {
    let settings = ensemble::Settings::new().property("zookeeper.extendedTypesEnabled", true);
    settings
        .property("jute.maxbuffer", 65_536)
        .line("snapCount", 100)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

fn save_three(kind: &Kind, version: &str) {
    let mut ensemble = Ensemble::start(&vec![kind.clone(); MEMBERS], ensemble_settings());
    fill(&mut long_session(ensemble.address(0)));
    let dump = ensemble.check_equal();
    for index in 0..MEMBERS {
        ensemble.kill(index);
        pack(ensemble.member(index), version, &format!("three-{}", index + 1));
    }
    fs::write(folder(version).join("three.txt"), describe(&dump)).expect("the checkout is writable");
}

#[test]
fn a_released_servers_directory_opens_without_loss() {
    if let Some((kind, version)) = to_save() {
        save_one(&kind, &version);
    }
    for version in versions() {
        let mut server = Server::prepare(&under_test(), settings());
        unpack(&server, &version, "one");
        server.restart();
        let mut session = Session::open(server.address());
        compare(&Dump::of(&mut session).expect("the tree is readable"), &version, "one");
        session.create("/later", b"", 0).expect("the server accepts writes");
        server.kill();
        server.restart();
        Session::open(server.address())
            .exists("/later", false)
            .expect("the new write survives a restart");
    }
}

#[test]
fn a_released_ensembles_directories_open_without_loss() {
    if let Some((kind, version)) = to_save() {
        save_three(&kind, &version);
    }
    for version in versions() {
        let mut ensemble = Ensemble::prepare(&vec![under_test(); MEMBERS], ensemble_settings());
        for index in 0..MEMBERS {
            unpack(ensemble.member(index), &version, &format!("three-{}", index + 1));
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        compare(&ensemble.check_equal(), &version, "three");
        ensemble
            .session(0)
            .create("/later", b"", 0)
            .expect("the ensemble accepts writes");
        for index in 0..MEMBERS {
            ensemble.kill(index);
        }
        for index in 0..MEMBERS {
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        ensemble
            .session(1)
            .exists("/later", false)
            .expect("the new write survives a restart");
    }
}
