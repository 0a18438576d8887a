//! Every file that a user saves is read with a byte order mark. Another encoding or an endless file is rejected, with
//! the cause.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::certificates::{Authority, LOOPBACK, PASSWORD};
use support::command::{Finished, run};
use support::server::{Settings, free_address};

use crate::command_line::commands::{binary, ringkeeper};
use crate::start;

const LIMIT: Duration = Duration::from_secs(60);
const MARK: &str = "\u{feff}";

/// Runs a command in `folder`. `FILE` in its words stands for `file`.
fn run_in(folder: &Path, words: &str, file: &str) -> Finished {
    run(
        Command::new(binary())
            .args(words.replace("FILE", file).split(' '))
            .current_dir(folder),
        LIMIT,
    )
}

/// Checks that the command rejects the file `name` in UTF-16 and an endless file, and also Latin-1 if `is_strict`.
fn check_rejections(folder: &Path, words: &str, name: &str, is_strict: bool) {
    let path = folder.join(name);
    let text = format!("{MARK}first line\n");
    let rejects = |cause: &str| {
        let ended = run_in(folder, words, name);
        assert!(
            ended.status.code() == Some(2) && ended.stderr.contains(cause),
            "{words}: {cause}: {ended:?}"
        );
        fs::remove_file(&path).expect("the file exists");
    };
    fs::write(
        &path,
        text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(),
    )
    .expect("it is writable");
    rejects("the file is UTF-16");
    if is_strict {
        fs::write(&path, [text.as_bytes(), b"caf\xe9\n"].concat()).expect("it is writable");
        rejects("line 2 is not UTF-8");
    }
    std::os::unix::fs::symlink("/dev/zero", &path).expect("it is writable");
    rejects("the file is longer than");
}

#[test]
fn other_encodings_and_endless_files_are_rejected_with_the_cause() {
    let authority = Authority::new();
    let nowhere = free_address();
    let folder = &authority.path("");
    fs::write(folder.join("zoo.cfg"), "dataDir=.\nclientPort=2181").unwrap();
    let secure = "check-config zoo.cfg -DsecureClientPort=2281 -Dzookeeper.ssl.keyStore.location";
    let proxy = format!("proxy --server {nowhere} --secure-listen 127.0.0.1:0 --secure-key");
    for (words, is_strict) in [
        (format!("status --server {nowhere} --tls FILE"), false),
        (format!("status --server {nowhere} --tls ca.pem --tls-key FILE"), false),
        (
            format!("status --server {nowhere} --tls ca.pem --tls-password-file FILE"),
            true,
        ),
        (format!("status --server {nowhere} --auth-file FILE"), true),
        (format!("bench --server {nowhere} --file FILE"), true),
        (format!("{proxy} FILE"), false),
        (format!("{proxy} ca.key --secure-password-file FILE"), true),
        ("proxy --config FILE".to_owned(), true),
        (format!("{secure}=FILE"), false),
        (
            format!("{secure}=ca.key -Dzookeeper.ssl.keyStore.passwordPath=FILE"),
            true,
        ),
        ("check-config zoo.cfg -Dringkeeper.loginFile=FILE".to_owned(), false),
    ] {
        check_rejections(folder, &words, "saved", is_strict);
    }
    check_rejections(folder, "check-config zoo.cfg", "myid", false);
    let reconfig = format!("reconfig --server {nowhere} --members FILE");
    for words in [
        "check-config FILE",
        "check-config zoo.cfg -DdynamicConfigFile=FILE",
        "bench report FILE",
        &reconfig,
    ] {
        let ended = run_in(folder, words, "/dev/zero");
        assert!(
            ended.status.code() == Some(2) && ended.stderr.contains("is longer than"),
            "{words}: {ended:?}"
        );
    }
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let authority = Authority::new();
    let secure = free_address();
    authority.issue("server", "/CN=server", LOOPBACK);
    let folder = &authority.path("");
    let save = |name: &str, text: &str| {
        fs::write(folder.join(name), format!("{MARK}{}", text.replace('\n', "\r\n"))).unwrap();
        folder.join(name).display().to_string()
    };
    let [ca, _] = ["ca.pem", "server.pem"].map(|name| save(name, &fs::read_to_string(folder.join(name)).unwrap()));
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
        assert!(
            identities.contains("bob") && identities.contains("CN=server"),
            "{identities}"
        );
    }

    save(
        "load.toml",
        &format!(
            "server = '{}'\ntime = '100ms'\nwarm-up = 0\nnodes = 1\n",
            server.address()
        ),
    );
    save(
        "result.json",
        &run_in(folder, "bench --file FILE --json", "load.toml")
            .expect_success("bench")
            .stdout,
    );
    run_in(folder, "bench report FILE", "result.json").expect_success("report");

    save("myid", "7\n");
    save(
        "zoo.cfg",
        "dataDir=.\nserver.7=127.0.0.1:2888:3888;2187\nserver.8=127.0.0.1:2889:3889:observer;2188\n",
    );
    let words = "check-config -DstandaloneEnabled=false -DinitLimit=5 -DsyncLimit=2 FILE";
    assert!(
        run_in(folder, words, "zoo.cfg")
            .expect_success("check-config")
            .stdout
            .contains("myid=7")
    );

    save("proxy.toml", "threads = 0\n");
    assert!(
        run_in(folder, "proxy --config FILE", "proxy.toml")
            .stderr
            .contains("threads: 0 is not in")
    );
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
        b"// caf\xe9\rServer { a.DigestLoginModule required user_amy=\"pw\" user_bob=\"\xe9\"; };\r",
    );
    let warnings = run_in(folder.path(), "check-config FILE", "zoo.cfg")
        .expect_success("check-config")
        .stderr;
    assert!(
        warnings.contains("user_bob has bytes that are not UTF-8") && !warnings.contains("user_amy"),
        "{warnings}"
    );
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
        fs::write(
            &file,
            format!("dataDir={}\ninitLimit=5\nsyncLimit=2\n{lines}", folder.path().display()),
        )
        .unwrap();
        ringkeeper(&["check-config"], Some(&file))
    };
    let line = "server.1=127.0.0.1:2888:3888;2181";
    check("clientPort=2181").expect_success("no server list");
    check(line).expect_success("a list of one");
    let member = check(&format!("{line}\nstandaloneEnabled=false"));
    assert!(
        member.status.code() == Some(2) && member.stderr.contains("myid: found -1"),
        "{member:?}"
    );
}
