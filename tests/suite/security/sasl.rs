//! SASL authentication of clients, with passwords and Kerberos. Java's client and kazoo must get the same results as
//! from a real ZooKeeper with the same files. `members` covers authentication between members.

mod members;
mod replays;

use std::fs;
use std::process::Command;
use std::time::Duration;

use config::kerberos::principal::PrincipalMapping;
use support::client::Session;
use support::kerberos::{REALM, Realm};
use support::server::{Kind, Server, Settings};
use support::wire::{Writer, code, opcode};
use support::{command, peers};
use tempfile::TempDir;

use crate::command_line::commands::ringkeeper;
use crate::under_test;

const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";
const PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
const ZK_CLI: &str = "org.apache.zookeeper.ZooKeeperMain";
const JAVA_HEAP_MIB: u32 = 64;
/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Starts a server with some SASL users. Returns it and the directory of its login file.
fn start_with_users(kind: &Kind, settings: Settings) -> (Server, TempDir) {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let users = dir.path().join("server.conf");
    let text = format!(
        "Server {{\n    {MODULE}\n    user_super=\"supersecret\" user_operator=\"o\"\n    user_carol=\"carolsecret\" \
         user_bob=\"bobsecret\";\n}};\n"
    );
    fs::write(&users, text).expect("a test's own directory is writable");

    let settings = settings
        .line("authProvider.1", PROVIDER)
        .line("superUser.1", "operator")
        .property("java.security.auth.login.config", users.display());
    (Server::start(kind, settings), dir)
}

/// Returns the identity lines that zkCli prints for `whoami`.
fn java_identities(server: &Server, dir: &TempDir, password: &str) -> Vec<String> {
    let users = dir.path().join("client.conf");
    let text = format!("Client {{ {MODULE} username=\"bob\" password=\"{password}\"; }};");
    fs::write(&users, text).expect("a test's own directory is writable");

    let mut shell = peers::java(JAVA_HEAP_MIB, None);
    shell
        .arg(format!("-Djava.security.auth.login.config={}", users.display()))
        .arg("-Dzookeeper.fips-mode=false");
    shell.args([ZK_CLI, "-server", &server.connect_string(), "whoami"]);

    let output = command::run(&mut shell, LIMIT).stdout;
    let mut lines: Vec<String> = output
        .lines()
        .filter(|line| line.contains(": "))
        .map(str::to_owned)
        .collect();
    lines.sort();
    lines
}

fn kazoo_output(server: &Server) -> String {
    let mut script = peers::python();
    script
        .arg(peers::sources().join("kazoo_sasl.py"))
        .arg(server.connect_string());
    command::run(&mut script, LIMIT).expect_success("kazoo").stdout
}

#[test]
#[ignore = "needs other programs"]
fn users_log_in_as_with_zookeeper() {
    let (ours, our_dir) = start_with_users(&under_test(), Settings::new());
    let (zookeeper, zookeeper_dir) = start_with_users(&Kind::ZooKeeper395, Settings::new());

    let expected = kazoo_output(&zookeeper);
    let outcomes = "bob read\nnobody NoAuthError\nwrong AuthFailedError";
    assert!(expected.contains(outcomes), "{expected}");
    assert_eq!(kazoo_output(&ours), expected);

    let expected = java_identities(&zookeeper, &zookeeper_dir, "bobsecret");
    assert!(expected.contains(&"sasl: bob".to_owned()), "{expected:?}");
    assert_eq!(java_identities(&ours, &our_dir, "bobsecret"), expected);
    assert_eq!(
        java_identities(&ours, &our_dir, "wrong"),
        java_identities(&zookeeper, &zookeeper_dir, "wrong")
    );
}

/// Our own client authenticates to both Ringkeeper and ZooKeeper.
#[test]
#[ignore = "needs other programs"]
fn our_commands_log_in_too() {
    for kind in [under_test(), Kind::ZooKeeper395] {
        let settings = Settings::new()
            .line("sessionRequireClientSASLAuth", true)
            .property("zookeeper.letAnySaslUserDoX", "staff");
        let (server, _dir) = start_with_users(&kind, settings);

        let call = |auth: &str, words: &[&str]| {
            let command = ["cli", "--server", &server.connect_string(), "--auth", auth];
            ringkeeper(&[&command, words].concat(), None)
        };
        let who_am_i = |auth: &str| call(auth, &["whoami"]);
        let output = who_am_i("sasl:bob:bobsecret").expect_success("ringkeeper").stdout;
        assert!(output.contains("sasl: bob"), "{kind:?}: {output}");

        // An ACL for `staff` admits every user who has authenticated with SASL.
        for (path, acl, is_readable) in [("/all", "sasl:staff:r", true), ("/carols", "sasl:carol:r", false)] {
            call("sasl:carol:carolsecret", &["create", path, "x", acl]).expect_success("carol");
            assert_eq!(
                call("sasl:bob:bobsecret", &["get", path]).status.success(),
                is_readable,
                "{kind:?}: {path}"
            );
        }

        for (auth, reason) in [
            ("sasl:bob:wrong", "authentication failed"),
            ("sasl:eve:bobsecret", "authentication failed"),
            ("digest:bob:bobsecret", "failed to authenticate"),
        ] {
            let refused = who_am_i(auth);
            assert!(!refused.status.success(), "{kind:?}, {auth}: {refused:?}");
            assert!(refused.stderr.contains(reason), "{kind:?}, {auth}: {refused:?}");
        }
    }
}

/// Rules for every part of the syntax. Each is applied to all of [`PRINCIPALS`].
const RULES: &[&str] = &[
    "DEFAULT",
    "",
    "RULE:[1:$1]s/(.*)/$1_x/",
    "RULE:[1:$1](a.*)s/(a)(.*)/$2$1x/ DEFAULT",
    "RULE:[1:$1]s/(a)/$10$11/",
    r"RULE:[1:$1]s/a/\$1\\$0/",
    "RULE:[1:$1]s/(?<first>.)(q)?/${first}$2-/g",
    "RULE:[1:$1]s/.*/x/g",
    "RULE:[1:$1]s/l*/-/g",
    "RULE:[1:$1]s/.*//",
    "RULE:[1:$1]s/a/$7/ DEFAULT",
    "RULE:[1:$1]s/a/$x/ DEFAULT",
    "RULE:[1:$1]s/a/$/ DEFAULT",
    "RULE:[1:$2] DEFAULT",
    "RULE:[1:$10] DEFAULT",
    "RULE:[1:a$] DEFAULT",
    "RULE:[1:] DEFAULT",
    "RULE:[2:$1-$2-$0]RULE:[1:$01]DEFAULT",
    "RULE:[1:$1 $0](.* OURS)s/ /_/\tDEFAULT",
    "RULE:[1:$1@$0] RULE:[1:guest]",
    "RULE:[1:$1@$0](.*@THEIRS|bob)s/@.*// RULE:[2:$1;$2](^zk;.*$)s/;.*//",
    r"RULE:[1:$1](\w+)s/\d/#/g",
    r"RULE:[1:$1]s/[^\w]|\s/_/g",
    r"RULE:[1:$1](\p{Lower}+\P{Alpha}?)",
    r"RULE:[1:$1](\Qa.b\E|\<.*)",
    "RULE:[1:$1]s/[[:alpha:]]/_/g",
    "RULE:[1:$1]s/[a-z&&[^l]]{2}/_/g",
    "RULE:[1:$1]s/(?i)A/_/",
    "RULE:[3:$1] RULE:[0:$0]",
    "default",
    "DEFAULT,DEFAULT",
    "RULE:[1:$1",
    "RULE:[:$1]",
    "RULE:[1:$1](*)",
    "RULE:[1:$1]s/a/b",
    "RULE:[1:$1]s/(/b/",
];
const PRINCIPALS: [&str; 13] = [
    "alice@OURS",
    "bob@OURS",
    "Alice@THEIRS",
    "zk/one.example@OURS",
    "zk/two.example@THEIRS",
    "host$2/a@OURS",
    "a.b@OURS",
    "a7@OURS",
    "j\u{fc}rgen\u{663}@OURS",
    "<x@OURS",
    "alice@ours",
    "plain/name",
    "a@b@c",
];

/// ZooKeeper's own class is the oracle. Where it fails or returns nothing, the principal must keep its name.
#[test]
#[ignore = "needs other programs"]
fn auth_to_local_maps_names_as_zookeeper_does() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let classes = peers::compile_java("KerberosNames.java");
    let table = dir.path().join("table");
    fs::write(&table, format!("{}\n{}\n", PRINCIPALS.join(" "), RULES.join("\n"))).expect("it is the test's directory");
    let mut java = peers::java(JAVA_HEAP_MIB, Some(&classes));
    java.args(["-Djava.security.krb5.realm=OURS", "-Djava.security.krb5.kdc=localhost"]);
    java.arg("KerberosNames").arg(table);

    let answers = command::run(&mut java, LIMIT).expect_success("KerberosNames").stdout;
    // For each rule, the program prints whether it is valid. A valid rule is followed by a line for each principal:
    // "malformed", "failed", or "=" and the mapped name.
    let mut answers = answers.lines();
    for rules in RULES {
        let mapping = PrincipalMapping::new(rules);
        assert_eq!(mapping.is_ok(), answers.next() == Some("valid"), "{rules}");
        let Ok(mut mapping) = mapping else { continue };
        mapping.realm = Some("OURS".to_owned());
        mapping.removes_host = true;
        mapping.removes_realm = true;
        for principal in PRINCIPALS {
            let expected = match answers.next().expect("a line for each principal") {
                "malformed" => None,
                "failed" | "=" => Some(principal),
                mapped => mapped.strip_prefix('='),
            };
            assert_eq!(
                mapping.identity(principal).as_deref(),
                expected,
                "{rules} for {principal}"
            );
        }
    }
    assert_eq!(answers.next(), None);
}

/// Starts a server with these options in its login file, and returns the identity of each `user:password`.
fn identities(settings: Settings, options: &str, logins: &[&str]) -> Vec<String> {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let file = dir.path().join("server.conf");
    let krb5 = dir.path().join("krb5.conf");
    fs::write(&file, format!("Server {{ {MODULE} {options}; }};")).expect("it is the test's directory");
    fs::write(&krb5, "[libdefaults]\n default_realm = OURS\n").expect("it is the test's directory");

    let settings = settings
        .line("kerberos.removeRealmFromPrincipal", true)
        .property("java.security.krb5.conf", krb5.display())
        .property("java.security.auth.login.config", file.display());
    let server = Server::start(&under_test(), settings);
    let identity = |login: &&str| {
        let auth = format!("sasl:{login}");
        let words = ["cli", "--server", &server.connect_string(), "--auth", &auth, "whoami"];
        let output = ringkeeper(&words, None).expect_success(login).stdout;
        let name = output.lines().find_map(|line| line.strip_prefix("sasl: "));
        name.unwrap_or_default().to_owned()
    };
    logins.iter().map(identity).collect()
}

/// `$1_x` used to be read as a group named `1_x`, which gave every user the empty identity.
#[test]
fn users_keep_distinct_identities() {
    let rules = "RULE:[1:$1@$0](.*@A)s/(.*)@A/$1_x/ RULE:[1:$0](B)s/.*// DEFAULT";
    let users = ["alice@A", "bob@A", "carol@B", "dave@OURS", "dave@THEIRS"];
    let options = users.map(|user| format!("\"user_{user}\"=\"p\"")).join(" ");
    let logins = users.map(|user| format!("{user}:p"));
    let settings = Settings::new().line("security.auth_to_local", rules);
    let found = identities(settings, &options, &logins.each_ref().map(String::as_str));
    assert_eq!(found, ["alice_x", "bob_x", "carol@B", "dave", "dave@THEIRS"]);
}

#[test]
fn a_login_file_expands_system_properties() {
    let settings = Settings::new()
        .property("secret", "one")
        .property("user.home", "two")
        .line("mine", "three");
    let options = r#"user_a="${secret}" user_b="${user.home}${file.separator}" user_c="${zookeeper.mine}""#;
    assert_eq!(
        identities(settings, options, &["a:one", "b:two/", "c:three"]),
        ["a", "b", "c"]
    );

    assert_unresolved_properties_are_refused();
}

/// Checks that `check-config` refuses a login file whose password is an empty or undefined property.
fn assert_unresolved_properties_are_refused() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = dir.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort=1\nringkeeper.loginFile=${{dir}}/server.conf\n",
        dir.path().display()
    );
    fs::write(&zoo_cfg, text).expect("it is the test's directory");
    let logins = format!("Server {{ {MODULE} user_a=\"${{secret}}\"; }};");
    fs::write(dir.path().join("server.conf"), logins).expect("it is the test's directory");
    let define_dir = format!("-Ddir={}", dir.path().display());

    for (define, reason) in [
        ("-Dsecret=", "expands to nothing"),
        ("-Dother=x", "set it with -Dsecret="),
    ] {
        let refused = ringkeeper(&["check-config", define, &define_dir], Some(&zoo_cfg));
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        assert!(refused.stderr.contains(reason), "{refused:?}");
    }
}

/// Returns a login file section for this Kerberos principal and its keytab.
fn ticket_section(name: &str, realm: &Realm, principal: &str, keytab: &str) -> String {
    let module =
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true useTicketCache=false";
    let keytab = realm.path(keytab).display().to_string();
    format!("{name} {{ {module} keyTab=\"{keytab}\" principal=\"{principal}@{REALM}\"; }};\n")
}

/// Writes a login file with one section, and returns its path.
fn ticket_file(name: &str, realm: &Realm, principal: &str, keytab: &str) -> String {
    let file = realm.path(&format!("{principal}.conf").replace('/', "-"));
    fs::write(&file, ticket_section(name, realm, principal, keytab)).expect("a test's own directory is writable");
    file.display().to_string()
}

/// Returns the SASL identities in the output of `whoami`.
fn sasl_lines(output: &str) -> impl Iterator<Item = String> {
    output
        .lines()
        .filter(|line| line.starts_with("sasl: "))
        .map(str::to_owned)
}

/// Starts a server in the realm. Returns the output of Java's client, of our client and of kazoo after they
/// authenticate with Kerberos.
fn kerberos_outputs(kind: &Kind, realm: &Realm) -> Vec<String> {
    let krb5 = realm.path("krb5.conf");
    let server_login = ticket_file("Server", realm, "zookeeper/localhost", "server.keytab");
    let settings = Settings::new()
        .line("authProvider.1", PROVIDER)
        .line("kerberos.removeHostFromPrincipal", true)
        .line("kerberos.removeRealmFromPrincipal", true)
        .property("java.security.krb5.conf", krb5.display())
        .property("java.security.auth.login.config", server_login);
    let server = Server::start(kind, settings);
    let address = server.connect_string();
    let mut outputs = Vec::new();

    let mut java = peers::java(JAVA_HEAP_MIB, None);
    let client_login = ticket_file("Client", realm, "alice", "alice.keytab");
    java.arg(format!("-Djava.security.krb5.conf={}", krb5.display()));
    java.arg(format!("-Djava.security.auth.login.config={client_login}"));
    java.arg("-Dzookeeper.server.principal=zookeeper/localhost");
    java.args([ZK_CLI, "-server", &address, "whoami"]);
    let finished = command::run(&mut java, LIMIT);
    outputs.extend(sasl_lines(&finished.stdout));

    let mut ours = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    ours.args(["cli", "--server", &address, "--auth", "kerberos:", "whoami"]);
    realm.tickets("alice", "alice.keytab");
    let finished = command::run(realm.inside(&mut ours, "alice.keytab"), LIMIT).expect_success("ringkeeper");
    outputs.extend(sasl_lines(&finished.stdout));

    for keytab in ["alice.keytab", "bob.keytab"] {
        let mut kazoo = peers::system_python();
        let host = address.replace("127.0.0.1", "localhost");
        kazoo.arg(peers::sources().join("kazoo_kerberos.py")).arg(host);
        let finished = command::run(realm.inside(&mut kazoo, keytab), LIMIT).expect_success("kazoo");
        outputs.push(finished.stdout);
    }
    outputs
}

#[test]
#[ignore = "needs other programs"]
fn kerberos_tickets_are_accepted_as_by_zookeeper() {
    let realm = Realm::start();
    for (principal, keytab) in [
        ("zookeeper/localhost", "server.keytab"),
        ("alice", "alice.keytab"),
        ("bob", "bob.keytab"),
    ] {
        realm.keytab(principal, keytab);
    }

    let ours = kerberos_outputs(&under_test(), &realm);
    assert_eq!(ours, ["sasl: alice", "sasl: alice", "read\n", "NoAuthError\n"]);
    assert_eq!(kerberos_outputs(&Kind::ZooKeeper395, &realm), ours);
}

/// Without a readable keytab, a ticket cannot be verified. ZooKeeper reports success in this case, and lets the client
/// continue unauthenticated.
#[test]
fn a_server_without_its_keytab_rejects_every_ticket() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let file = dir.path().join("server.conf");
    let module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true";
    fs::write(&file, format!("Server {{ {module} keyTab=\"/nowhere\"; }};")).expect("it is the test's directory");
    let settings = Settings::new().property("java.security.auth.login.config", file.display());
    let server = Server::start(&under_test(), settings);
    server.wait_for_log("Kerberos authentication will fail: /nowhere: ");

    let mut session = Session::open(server.address());
    let packet = Writer::new().buffer(Some(b"a ticket")).done();
    let refused = session.call(opcode::SASL, &packet);
    assert_eq!(refused, Err(code::AUTH_FAILED));
}
