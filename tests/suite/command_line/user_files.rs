//! Every file that a user saves is read with a byte order mark, also as UTF-16. Another encoding or an endless file is
//! rejected, with the cause.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::certificates::{Authority, LOOPBACK, PASSWORD};
use support::command::{Finished, run};
use support::server::{Settings, free_address};

use crate::command_line::assertions::{assert_contains, assert_exit, assert_lacks};
use crate::command_line::commands::{binary, ringkeeper};
use crate::command_line::exit_code;
use crate::start;

const LIMIT: Duration = Duration::from_secs(60);
/// The byte order mark.
const BOM: &str = "\u{feff}";

/// Runs a command in `folder`. `FILE` in its words stands for `file`.
fn run_in(folder: &Path, words: &str, file: &str) -> Finished {
    let mut command = Command::new(binary());
    command.args(words.replace("FILE", file).split(' ')).current_dir(folder);
    run(&mut command, LIMIT)
}

/// An encoding that a byte order mark can declare.
#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16,
}

/// Saves a file with a byte order mark and CRLF line endings, as an editor on Windows does. Returns its path.
fn save_like_windows(folder: &Path, name: &str, text: &str, encoding: Encoding) -> String {
    let text = format!("{BOM}{}", text.replace('\n', "\r\n"));
    let bytes = match encoding {
        Encoding::Utf8 => text.into_bytes(),
        Encoding::Utf16 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    };
    let path = folder.join(name);
    fs::write(&path, bytes).expect("the directory is writable");
    path.display().to_string()
}

/// How a command treats a file with bytes that are not UTF-8.
#[derive(Clone, Copy, PartialEq)]
enum Latin1 {
    Rejected,
    Tolerated,
}

/// Checks that the command `words` rejects the file `name` if it is endless. `latin1` tells whether the
/// command must also reject Latin-1.
fn check_rejections(folder: &Path, words: &str, name: &str, latin1: Latin1) {
    let path = folder.join(name);
    let text = format!("{BOM}first line\n");
    let assert_rejected_and_remove = |cause: &str| {
        let finished = run_in(folder, words, name);
        let code = finished.status.code();
        assert_eq!(code, Some(exit_code::USAGE), "{words}: {cause}: {finished:?}");
        assert!(finished.stderr.contains(cause), "{words}: {cause}: {finished:?}");
        fs::remove_file(&path).expect("the file exists");
    };

    if latin1 == Latin1::Rejected {
        fs::write(&path, [text.as_bytes(), b"caf\xe9\n"].concat()).expect("the directory is writable");
        assert_rejected_and_remove("line 2 is not UTF-8");
    }

    std::os::unix::fs::symlink("/dev/zero", &path).expect("the directory is writable");
    assert_rejected_and_remove("the file is longer than");
}

#[test]
#[ignore = "needs other programs"]
fn other_encodings_and_endless_files_are_rejected_with_the_cause() {
    let authority = Authority::new();
    let nowhere = free_address();
    let folder = &authority.path("");
    fs::write(folder.join("zoo.cfg"), "dataDir=.\nclientPort=2181").unwrap();
    let secure = "check-config zoo.cfg -DsecureClientPort=2281 -Dzookeeper.ssl.keyStore.location";
    let proxy = format!("proxy --server {nowhere} --secure-listen 127.0.0.1:0 --secure-key");
    let status = format!("status --server {nowhere}");

    let cases = [
        (format!("{status} --tls FILE"), Latin1::Tolerated),
        (format!("{status} --tls ca.pem --tls-key FILE"), Latin1::Tolerated),
        (
            format!("{status} --tls ca.pem --tls-password-file FILE"),
            Latin1::Rejected,
        ),
        (format!("{status} --auth-file FILE"), Latin1::Rejected),
        (format!("bench --server {nowhere} --file FILE"), Latin1::Rejected),
        (format!("{proxy} FILE"), Latin1::Tolerated),
        (format!("{proxy} ca.key --secure-password-file FILE"), Latin1::Rejected),
        ("proxy --config FILE".to_owned(), Latin1::Rejected),
        (format!("{secure}=FILE"), Latin1::Tolerated),
        (
            format!("{secure}=ca.key -Dzookeeper.ssl.keyStore.passwordPath=FILE"),
            Latin1::Rejected,
        ),
        (
            "check-config zoo.cfg -Dringkeeper.loginFile=FILE".to_owned(),
            Latin1::Tolerated,
        ),
    ];
    for (words, latin1) in cases {
        check_rejections(folder, &words, "saved", latin1);
    }
    check_rejections(folder, "check-config zoo.cfg", "myid", Latin1::Tolerated);

    let reconfig = format!("reconfig --server {nowhere} --members FILE");
    for words in [
        "check-config FILE",
        "check-config zoo.cfg -DdynamicConfigFile=FILE",
        "bench report FILE",
        &reconfig,
    ] {
        let finished = run_in(folder, words, "/dev/zero");
        assert_eq!(finished.status.code(), Some(exit_code::USAGE), "{words}: {finished:?}");
        assert!(finished.stderr.contains("is longer than"), "{words}: {finished:?}");
    }
}

#[test]
#[ignore = "needs other programs"]
fn a_byte_order_mark_is_ignored() {
    check_files_with_a_mark(Encoding::Utf8);
}

#[test]
#[ignore = "needs other programs"]
fn utf16_with_a_byte_order_mark_is_read() {
    check_files_with_a_mark(Encoding::Utf16);
}

/// Checks that a server and its clients work with files in `encoding`.
fn check_files_with_a_mark(encoding: Encoding) {
    let authority = Authority::new();
    let secure = free_address();
    authority.issue("server", "/CN=server", LOOPBACK);
    let folder = &authority.path("");

    let save = |name: &str, text: &str| save_like_windows(folder, name, text, encoding);
    let save_again = |name: &str| save(name, &fs::read_to_string(folder.join(name)).expect("the file exists"));

    let ca = save_again("ca.pem");
    save_again("server.pem");
    let logins = save("logins", "Server { a.DigestLoginModule required user_bob=\"pw\"; };\n");
    let settings = Settings::new()
        .line("secureClientPort", secure.port())
        .line("secureClientPortAddress", secure.ip())
        .line("ssl.keyStore.location", folder.join("server.p12").display())
        .line("ssl.keyStore.passwordPath", save("password", &format!("{PASSWORD}\n")))
        .line("ssl.trustStore.location", ca)
        .line("ringkeeper.loginFile", logins);
    let server = start(settings);

    save("auth", "sasl:bob:pw\n");
    for key in ["server.pem", "server.p12 --tls-password-file password"] {
        let words = format!("cli --server {secure} --auth-file auth --tls ca.pem --tls-key FILE whoami");
        let identities = run_in(folder, &words, key).expect_success(key).stdout;
        assert_contains(&identities, "bob");
        assert_contains(&identities, "CN=server");
    }

    let load = format!(
        "server = '{}'\ntime = '100ms'\nwarm-up = 0\nnodes = 1\n",
        server.address()
    );
    save("load.toml", &load);
    let result = run_in(folder, "bench --file FILE --json", "load.toml").expect_success("bench");
    save("result.json", &result.stdout);
    run_in(folder, "bench report FILE", "result.json").expect_success("report");

    assert_configurations_ignore_the_mark(folder, encoding);
}

/// Checks that a `myid`, a zoo.cfg and the proxy's configuration are parsed despite a byte order mark.
fn assert_configurations_ignore_the_mark(folder: &Path, encoding: Encoding) {
    save_like_windows(folder, "myid", "7\n", encoding);
    let zoo_cfg = "dataDir=.\nserver.7=127.0.0.1:2888:3888;2187\nserver.8=127.0.0.1:2889:3889:observer;2188\n";
    save_like_windows(folder, "zoo.cfg", zoo_cfg, encoding);
    let words = "check-config -DstandaloneEnabled=false -DinitLimit=5 -DsyncLimit=2 FILE";
    let checked = run_in(folder, words, "zoo.cfg").expect_success("check-config");
    assert_contains(&checked.stdout, "myid=7");

    save_like_windows(folder, "proxy.toml", "threads = 0\n", encoding);
    let refused = run_in(folder, "proxy --config FILE", "proxy.toml");
    assert_contains(&refused.stderr, "threads: 0 is not in");
}

#[test]
fn files_of_java_may_have_latin1_comments_and_any_line_ending() {
    let folder = tempfile::tempdir().unwrap();
    let save = |name: &str, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    save(
        "zoo.cfg",
        b"# caf\xe9\rdataDir=.\rclientPort=2181\rringkeeper.loginFile=logins\r",
    );
    save("myid", b"7\r# caf\xe9\r");
    save(
        "logins",
        b"// caf\xe9\rServer { a.DigestLoginModule required user_amy=\"pw\"; };\r",
    );

    let check = || run_in(folder.path(), "check-config FILE", "zoo.cfg");
    assert_lacks(&check().expect_success("check-config").stderr, "UTF-8");

    save(
        "logins",
        b"Server {\na.DigestLoginModule required user_bob=\"\xe9\"; };\n",
    );
    assert_exit(&check(), exit_code::USAGE, "line 2: found bytes that are not UTF-8");

    save("krb5.conf", b"# caf\xe9\r[libdefaults]\rdefault_realm = A\r");
    let realm = config::kerberos::realm::default_realm([&*folder.path().join("krb5.conf")]);
    assert_eq!(realm.unwrap().as_deref(), Some("A"));
}

/// In ZooKeeper, -1 means that the server has no id.
#[test]
fn a_negative_myid_is_an_error_only_in_an_ensemble() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("myid"), "-1\n").unwrap();
    let check = |lines: &str| {
        let file = folder.path().join("zoo.cfg");
        let text = format!("dataDir={}\ninitLimit=5\nsyncLimit=2\n{lines}", folder.path().display());
        fs::write(&file, text).unwrap();
        ringkeeper(&["check-config"], Some(&file))
    };

    let line = "server.1=127.0.0.1:2888:3888;2181";
    check("clientPort=2181").expect_success("no server list");
    check(line).expect_success("a list of one");
    let member = check(&format!("{line}\nstandaloneEnabled=false"));
    assert_exit(&member, exit_code::USAGE, "myid: found -1");
}
