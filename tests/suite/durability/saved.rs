//! Data directories written by released versions open without loss.
//!
//! Each `testdata/saved/<version>/<name>.tar.gz` is unpacked into a new server's data directory. Clients must see
//! exactly what that version's own servers returned, which is recorded in `<name>.txt`, and the server must accept
//! writes.
//!
//! Invariant: an archive is written once, by the version that it is named after, and is never rewritten.
//!
//! To create the archives for another version, set `RINGKEEPER_SAVE=<its binary> RINGKEEPER_SAVE_AS=<its commit>`.
//! The archive `gapped` needs root for that, and a version with log format 2. The archive `imported` needs ZooKeeper,
//! and a version with `RINGKEEPER_MIGRATE`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use support::client::{Handshake, Session};
use support::disk::FileSystem;
use support::ensemble::dump::Dump;
use support::ensemble::{self, Ensemble};
use support::four_letter;
use support::server::{Kind, Server, Settings};
use support::volume::{Model, VolumeConfig};
use support::wire::create_mode::{CONTAINER, EPHEMERAL, PERSISTENT, PERSISTENT_SEQUENTIAL, PERSISTENT_WITH_TTL};
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, opcode, record, session_password};

use crate::under_test;

const MEMBERS: usize = 3;
/// Long enough that the session's ephemerals still exist at the comparison. Session timeouts restart when a server
/// starts.
const SESSION_TIMEOUT_MS: i32 = 120_000;
/// This znode contains the ports of one run, so it is not compared.
const CONFIG: &str = "/zookeeper/config";

fn version_dir(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/testdata/saved")
        .join(version)
}

/// Returns the versions that have an archive with this name.
///
/// # Panics
/// If there are none.
pub(crate) fn versions_with(name: &str) -> Vec<String> {
    let saved = fs::read_dir(version_dir(""))
        .expect("there are saved directories")
        .flatten();
    let versions: Vec<_> = saved
        .filter(|entry| entry.path().join(format!("{name}.tar.gz")).exists())
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    assert!(!versions.is_empty(), "no version has saved {name}");
    versions
}

/// Returns the binary and name of the version to create archives for, if one is requested.
pub(crate) fn version_to_save() -> Option<(Kind, String)> {
    let kind = Kind::Ringkeeper(PathBuf::from(env::var_os("RINGKEEPER_SAVE")?));
    let version = env::var("RINGKEEPER_SAVE_AS").expect("RINGKEEPER_SAVE_AS names the version");
    Some((kind, version))
}

/// Returns settings with small segments and frequent snapshots, so that a little data produces every kind of file.
fn settings() -> Settings {
    Settings::new()
        .property("zookeeper.extendedTypesEnabled", true)
        .property("jute.maxbuffer", 65_536)
        .line("snapCount", 100)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

/// Returns the command that saves a server's data directory as the archive `name` of `version`.
fn pack_command(server: &Server, version: &str, name: &str) -> Command {
    fs::create_dir_all(version_dir(version)).expect("the checkout is writable");
    let mut command = tar(server, version, name);
    command.args(["--create", "--sparse", "--exclude=lost+found", "."]);
    command
}

fn tar(server: &Server, version: &str, name: &str) -> Command {
    let archive = version_dir(version).join(format!("{name}.tar.gz"));
    let mut command = Command::new("tar");
    command.arg("--gzip").arg("--file").arg(archive);
    command.arg("--directory").arg(server.data_dir());
    command
}

fn run(command: &mut Command) {
    let status = command.status().expect("tar is on every Debian");
    assert!(status.success(), "{command:?}: {status}");
}

/// Saves the data directory of a stopped server as the archive `name` of `version`.
pub(crate) fn pack(server: &Server, version: &str, name: &str) {
    run(&mut pack_command(server, version, name));
}

/// Extracts the archive `name` of `version` into a server's data directory.
pub(crate) fn unpack(server: &Server, version: &str, name: &str) {
    fs::create_dir_all(server.data_dir()).expect("the server's directory is ours");
    run(tar(server, version, name).arg("--extract"));
}

/// Creates every kind of znode, data and ACL. Makes hundreds of changes, so that there are both snapshots and a log.
pub(crate) fn fill(session: &mut Session) {
    create_every_kind(session);
    create_with_acl(session);
    create_quota(session);

    create_deep_path(session);
    create_and_thin_out_children(session);

    for version in 0..30 {
        session
            .set("/plain", format!("version {version}").as_bytes(), version)
            .expect("there is no other writer");
    }
}

/// Creates `/level0/level1` and so on, 40 levels deep.
fn create_deep_path(session: &mut Session) {
    let mut path = String::new();
    for level in 0..40 {
        write!(path, "/level{level}").expect("writing to a String cannot fail");
        create(session, &path, Some(b""), PERSISTENT);
    }
}

/// Creates `/many` with many children, and deletes every third child.
fn create_and_thin_out_children(session: &mut Session) {
    const CHILDREN: usize = 250;
    create(session, "/many", Some(b""), PERSISTENT);
    for number in 0..CHILDREN {
        let data = number.to_string();
        create(session, &format!("/many/{number}"), Some(data.as_bytes()), PERSISTENT);
    }
    for number in (0..CHILDREN).step_by(3) {
        session
            .delete(&format!("/many/{number}"), ANY_VERSION)
            .expect("it is there");
    }
}

fn create_every_kind(session: &mut Session) {
    const TTL_MS: i64 = 1_000_000;

    create(session, "/plain", Some(b"data"), PERSISTENT);
    create(session, "/null", None, PERSISTENT);
    create(session, "/large", Some(&[b'x'; 20_000]), PERSISTENT);
    create(session, "/sequence", Some(b""), PERSISTENT);
    for _ in 0..3 {
        create(session, "/sequence/n-", Some(b"n"), PERSISTENT_SEQUENTIAL);
    }
    create(session, "/ephemeral", Some(b"mine"), EPHEMERAL);

    let container = record::create("/container", b"", CONTAINER);
    session.call(opcode::CREATE_CONTAINER, &container).expect("/container");
    create(session, "/container/child", Some(b""), PERSISTENT);

    // Its child keeps this znode from expiring, however old the archive is.
    let ttl = Writer::new()
        .raw(&record::create("/ttl", b"", PERSISTENT_WITH_TTL))
        .long(TTL_MS);
    session.call(opcode::CREATE_TTL, &ttl.done()).expect("/ttl");
    create(session, "/ttl/child", Some(b""), PERSISTENT);
}

/// Creates `/guarded`, whose ACL has two entries.
fn create_with_acl(session: &mut Session) {
    /// The permission bits that allow reading and administering.
    const READ_AND_ADMIN: i32 = 17;

    let user = "user:Tj7CnPCfpjwKb4zrJZ6sDZ0zvjs=";
    let acl_entries = 2;
    let guarded = Writer::new()
        .string("/guarded")
        .buffer(Some(b"secret"))
        .int(acl_entries);
    let guarded = guarded.int(READ_AND_ADMIN).string("world").string("anyone");
    let guarded = guarded.int(ALL_PERMISSIONS).string("digest").string(user);
    session
        .call(opcode::CREATE, &guarded.int(PERSISTENT).done())
        .expect("/guarded");
}

/// Sets a quota on `/plain`.
fn create_quota(session: &mut Session) {
    let limits = "/zookeeper/quota/plain/zookeeper_limits";
    let stats = "/zookeeper/quota/plain/zookeeper_stats";
    create(session, "/zookeeper/quota/plain", None, PERSISTENT);
    create(session, limits, Some(b"count=5,bytes=1000"), PERSISTENT);
    create(session, stats, Some(b"count=1,bytes=4"), PERSISTENT);
}

/// Creates a znode with the open ACL. Unlike with [`Session::create`], its data may be null.
fn create(session: &mut Session, path: &str, data: Option<&[u8]>, mode: i32) {
    let request = Writer::new().string(path).buffer(data).open_acl().int(mode);
    session.call(opcode::CREATE, &request.done()).expect(path);
}

/// Opens a session whose timeout outlasts a restart.
pub(crate) fn long_session(address: SocketAddr) -> Session {
    let handshake = Handshake {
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
fn assert_equals_saved(found: &Dump, version: &str, name: &str) {
    let path = version_dir(version).join(format!("{name}.txt"));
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

fn save_standalone(kind: &Kind, version: &str) {
    let mut server = Server::start(kind, settings());
    let mut session = long_session(server.address());
    fill(&mut session);
    let dump = Dump::of(&mut Session::open(server.address())).expect("the tree is readable");
    server.kill();
    pack(&server, version, "one");
    fs::write(version_dir(version).join("one.txt"), describe(&dump)).expect("the checkout is writable");
}

/// Saves a log whose last writes overlapped on a slow volume. No snapshot covers them, so recovery reads their gaps.
fn save_gapped(kind: &Kind, version: &str) {
    const WRITERS: usize = 6;
    const WRITES: usize = 30;

    let volume = VolumeConfig {
        system: FileSystem::Ext4,
        model: Model::CLOUD,
    };
    let mut server = Server::start(kind, settings().volume(volume).line("snapCount", 100_000));
    let address = server.address();
    fill(&mut long_session(address));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                let mut session = Session::open(address);
                for number in 0..WRITES {
                    create(&mut session, &format!("/{writer}-{number}"), Some(b"data"), PERSISTENT);
                }
            });
        }
    });
    let padding_bytes = four_letter::metric(address, "zk_log_padding_bytes");
    assert!(padding_bytes > 0, "no write has overlapped another");

    let dump = Dump::of(&mut Session::open(address)).expect("the tree is readable");
    server.kill();
    run(&mut server.volume().inside(&pack_command(&server, version, "gapped")));
    fs::write(version_dir(version).join("gapped.txt"), describe(&dump)).expect("the checkout is writable");
}

/// Saves a directory that also has ZooKeeper's files, and the record of them that the import has written.
fn save_imported(kind: &Kind, version: &str) {
    let mut server = Server::start(&Kind::ZooKeeper395, settings().line("preAllocSize", 16));
    fill(&mut long_session(server.address()));
    server.terminate();

    server.set_kind(kind);
    server.change_settings(|_| migrating_settings());
    server.restart();
    let mut session = Session::open(server.address());
    create(&mut session, "/after-import", Some(b""), PERSISTENT);
    let dump = Dump::of(&mut session).expect("the tree is readable");
    server.kill();
    pack(&server, version, "imported");
    fs::write(version_dir(version).join("imported.txt"), describe(&dump)).expect("the checkout is writable");
}

fn migrating_settings() -> Settings {
    settings().environment("RINGKEEPER_MIGRATE", "from-zookeeper")
}

/// Starts a standalone server on each version's archive `name`, and checks its tree and a further write.
fn assert_standalone_opens(name: &str, settings: fn() -> Settings) {
    for version in versions_with(name) {
        let mut server = Server::prepare(&under_test(), settings());
        unpack(&server, &version, name);
        server.restart();
        let mut session = Session::open(server.address());
        assert_equals_saved(&Dump::of(&mut session).expect("the tree is readable"), &version, name);
        session
            .create("/later", b"", PERSISTENT)
            .expect("the server accepts writes");

        server.kill();
        server.restart();
        Session::open(server.address())
            .exists("/later", false)
            .expect("the new write survives a restart");
    }
}

fn ensemble_settings() -> ensemble::Settings {
    ensemble::Settings::new()
        .property("zookeeper.extendedTypesEnabled", true)
        .property("jute.maxbuffer", 65_536)
        .line("snapCount", 100)
        .line("ringkeeper.log.segmentSizeKb", 2048)
}

fn save_ensemble(kind: &Kind, version: &str) {
    let mut ensemble = Ensemble::start(&vec![kind.clone(); MEMBERS], ensemble_settings());
    fill(&mut long_session(ensemble.address(0)));
    let dump = ensemble.check_equal();
    for index in 0..MEMBERS {
        ensemble.kill(index);
        pack(ensemble.member(index), version, &format!("three-{}", index + 1));
    }
    fs::write(version_dir(version).join("three.txt"), describe(&dump)).expect("the checkout is writable");
}

#[test]
fn a_released_servers_directory_opens_without_loss() {
    if let Some((kind, version)) = version_to_save() {
        save_standalone(&kind, &version);
    }
    assert_standalone_opens("one", settings);
}

#[test]
fn a_session_of_0_5_0_keeps_its_computed_password() {
    let mut server = Server::prepare(&under_test(), settings());
    unpack(&server, "1cfdf320", "one");
    server.restart();
    let mut session = Session::open(server.address());
    assert_ne!(session.granted.password, session_password(session.id()));

    let owner = session.exists("/ephemeral", false).expect("it exists").ephemeral_owner;
    let handshake = Handshake {
        session_id: owner,
        password: Some(session_password(owner).to_vec()),
        ..Handshake::default()
    };
    let resumed = Session::handshake(server.address(), &handshake).expect("the server serves");
    assert_eq!(resumed.id(), owner);
    assert_eq!(resumed.granted.password, session_password(owner));
}

#[test]
fn a_released_log_with_gaps_opens_without_loss() {
    if let Some((kind, version)) = version_to_save() {
        save_gapped(&kind, &version);
    }
    assert_standalone_opens("gapped", settings);
}

#[test]
fn a_released_import_opens_without_loss() {
    if let Some((kind, version)) = version_to_save() {
        save_imported(&kind, &version);
    }
    assert_standalone_opens("imported", settings);
    assert_standalone_opens("imported", migrating_settings);
}

#[test]
fn a_released_ensembles_directories_open_without_loss() {
    if let Some((kind, version)) = version_to_save() {
        save_ensemble(&kind, &version);
    }
    for version in versions_with("three-1") {
        let mut ensemble = Ensemble::prepare(&vec![under_test(); MEMBERS], ensemble_settings());
        for index in 0..MEMBERS {
            unpack(ensemble.member(index), &version, &format!("three-{}", index + 1));
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        assert_equals_saved(&ensemble.check_equal(), &version, "three");

        ensemble
            .session(0)
            .create("/later", b"", PERSISTENT)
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
