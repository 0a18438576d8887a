//! SASL authentication of clients and members, with passwords and Kerberos. Java's client and kazoo must get the same
//! results as from a real ZooKeeper with the same files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use config::kerberos::principal::PrincipalMapping;
use support::client::Session;
use support::ensemble::{self, Ensemble};
use support::kerberos::{REALM, Realm};
use support::server::{Kind, Server, Settings};
use support::wire::{Writer, code, opcode};
use support::{command, peers};
use tempfile::TempDir;

use crate::command_line::commands::ringkeeper;
use crate::under_test;

const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";
/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);

/// Starts a server with some SASL users. Returns it and the directory of its login file.
fn server(kind: &Kind, settings: Settings) -> (Server, TempDir) {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let users = dir.path().join("server.conf");
    let text = format!(
        "Server {{\n    {MODULE}\n    user_super=\"supersecret\" user_operator=\"o\"\n    user_carol=\"carolsecret\" \
         user_bob=\"bobsecret\";\n}};\n"
    );
    fs::write(&users, text).expect("a test's own directory is writable");
    let settings = settings
        .line(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .line("superUser.1", "operator")
        .property("java.security.auth.login.config", users.display());
    (Server::start(kind, settings), dir)
}

/// Returns the identity lines that zkCli prints for `whoami`.
fn java_identities(server: &Server, dir: &TempDir, password: &str) -> Vec<String> {
    let users = dir.path().join("client.conf");
    let text = format!("Client {{ {MODULE} username=\"bob\" password=\"{password}\"; }};");
    fs::write(&users, text).expect("a test's own directory is writable");
    let mut shell = peers::java(64, None);
    shell
        .arg(format!("-Djava.security.auth.login.config={}", users.display()))
        .arg("-Dzookeeper.fips-mode=false");
    shell.args([
        "org.apache.zookeeper.ZooKeeperMain",
        "-server",
        &server.connect_string(),
        "whoami",
    ]);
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
fn users_log_in_as_with_zookeeper() {
    let [(ours, our_dir), (theirs, their_dir)] =
        [under_test(), Kind::ZooKeeper395].map(|kind| server(&kind, Settings::new()));
    let said = kazoo_output(&theirs);
    assert!(
        said.contains("bob read\nnobody NoAuthError\nwrong AuthFailedError"),
        "{said}"
    );
    assert_eq!(kazoo_output(&ours), said);
    let said = java_identities(&theirs, &their_dir, "bobsecret");
    assert!(said.contains(&"sasl: bob".to_owned()), "{said:?}");
    assert_eq!(java_identities(&ours, &our_dir, "bobsecret"), said);
    assert_eq!(
        java_identities(&ours, &our_dir, "wrong"),
        java_identities(&theirs, &their_dir, "wrong")
    );
}

/// Our own client authenticates to both Ringkeeper and ZooKeeper.
#[test]
fn our_commands_log_in_too() {
    for kind in [under_test(), Kind::ZooKeeper395] {
        let settings = Settings::new()
            .line("sessionRequireClientSASLAuth", true)
            .property("zookeeper.letAnySaslUserDoX", "staff");
        let (server, _dir) = server(&kind, settings);
        let call = |auth: &str, words: &[&str]| {
            ringkeeper(
                &[&["cli", "--server", &server.connect_string(), "--auth", auth], words].concat(),
                None,
            )
        };
        let ask = |auth: &str| call(auth, &["whoami"]);
        let said = ask("sasl:bob:bobsecret").expect_success("ringkeeper").stdout;
        assert!(said.contains("sasl: bob"), "{kind:?}: {said}");
        // An ACL for `staff` admits every user who has authenticated with SASL.
        for (path, acl, is_read) in [("/all", "sasl:staff:r", true), ("/carols", "sasl:carol:r", false)] {
            call("sasl:carol:carolsecret", &["create", path, "x", acl]).expect_success("carol");
            assert_eq!(
                call("sasl:bob:bobsecret", &["get", path]).status.success(),
                is_read,
                "{kind:?}: {path}"
            );
        }
        for (wrong, reason) in [
            ("sasl:bob:wrong", "authentication failed"),
            ("sasl:eve:bobsecret", "authentication failed"),
            ("digest:bob:bobsecret", "failed to authenticate"),
        ] {
            let refused = ask(wrong);
            assert!(
                !refused.status.success() && refused.stderr.contains(reason),
                "{kind:?}, {wrong}: {refused:?}"
            );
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
fn auth_to_local_maps_names_as_zookeeper_does() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let classes = peers::compile_java("KerberosNames.java");
    let table = dir.path().join("table");
    fs::write(&table, format!("{}\n{}\n", PRINCIPALS.join(" "), RULES.join("\n"))).expect("it is the test's directory");
    let mut java = peers::java(64, Some(&classes));
    java.args([
        "-Djava.security.krb5.realm=OURS",
        "-Djava.security.krb5.kdc=localhost",
        "KerberosNames",
    ])
    .arg(table);
    let answers = command::run(&mut java, LIMIT).expect_success("KerberosNames").stdout;
    let mut answers = answers.lines();
    for rules in RULES {
        let names = PrincipalMapping::new(rules);
        assert_eq!(names.is_ok(), answers.next() == Some("valid"), "{rules}");
        let Ok(mut names) = names else { continue };
        names.realm = Some("OURS".to_owned());
        names.removes_host = true;
        names.removes_realm = true;
        for principal in PRINCIPALS {
            let expected = match answers.next().expect("a line for each principal") {
                "malformed" => None,
                "failed" | "=" => Some(principal),
                mapped => mapped.strip_prefix('='),
            };
            assert_eq!(
                names.identity(principal).as_deref(),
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
        let words = [
            "cli",
            "--server",
            &server.connect_string(),
            "--auth",
            &format!("sasl:{login}"),
            "whoami",
        ];
        let said = ringkeeper(&words, None).expect_success(login).stdout;
        said.lines()
            .find_map(|line| line.strip_prefix("sasl: "))
            .unwrap_or_default()
            .to_owned()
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

    let dir = TempDir::new().expect("a temporary directory can be made");
    let zoo_cfg = dir.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort=1\nringkeeper.loginFile=${{dir}}/server.conf\n",
        dir.path().display()
    );
    fs::write(&zoo_cfg, text).expect("it is the test's directory");
    fs::write(
        dir.path().join("server.conf"),
        format!("Server {{ {MODULE} user_a=\"${{secret}}\"; }};"),
    )
    .expect("it is the test's directory");
    for (define, reason) in [
        ("-Dsecret=", "expands to nothing"),
        ("-Dother=x", "set it with -Dsecret="),
    ] {
        let refused = ringkeeper(
            &["check-config", define, &format!("-Ddir={}", dir.path().display())],
            Some(&zoo_cfg),
        );
        assert!(
            refused.status.code() == Some(2) && refused.stderr.contains(reason),
            "{refused:?}"
        );
    }
}

/// Returns a login file section for this Kerberos principal and its keytab.
fn ticket_section(name: &str, realm: &Realm, principal: &str, keytab: &str) -> String {
    let module =
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true useTicketCache=false";
    let keytab = realm.path(keytab).display().to_string();
    format!("{name} {{ {module} keyTab=\"{keytab}\" principal=\"{principal}@{REALM}\"; }};\n")
}

/// Starts a server in the realm. Returns the output of Java's client, of our client and of kazoo after they
/// authenticate with Kerberos.
fn in_realm(kind: &Kind, realm: &Realm) -> Vec<String> {
    let section = |name: &str, principal: &str, keytab: &str| {
        let file = realm.path(&format!("{principal}.conf").replace('/', "-"));
        fs::write(&file, ticket_section(name, realm, principal, keytab)).expect("a test's own directory is writable");
        file.display().to_string()
    };
    let settings = Settings::new()
        .line(
            "authProvider.1",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        )
        .line("kerberos.removeHostFromPrincipal", true)
        .line("kerberos.removeRealmFromPrincipal", true)
        .property("java.security.krb5.conf", realm.path("krb5.conf").display())
        .property(
            "java.security.auth.login.config",
            section("Server", "zookeeper/localhost", "server.keytab"),
        );
    let server = Server::start(kind, settings);
    let mut said = Vec::new();
    let mut shell = peers::java(64, None);
    shell.arg(format!(
        "-Djava.security.krb5.conf={}",
        realm.path("krb5.conf").display()
    ));
    shell.arg(format!(
        "-Djava.security.auth.login.config={}",
        section("Client", "alice", "alice.keytab")
    ));
    shell.arg("-Dzookeeper.server.principal=zookeeper/localhost");
    shell.args([
        "org.apache.zookeeper.ZooKeeperMain",
        "-server",
        &server.connect_string(),
        "whoami",
    ]);
    let output = command::run(&mut shell, LIMIT).stdout;
    said.extend(
        output
            .lines()
            .filter(|line| line.starts_with("sasl: "))
            .map(str::to_owned),
    );
    let mut own = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    own.args([
        "cli",
        "--server",
        &server.connect_string(),
        "--auth",
        "kerberos:",
        "whoami",
    ]);
    realm.tickets("alice", "alice.keytab");
    let output = command::run(realm.inside(&mut own, "alice.keytab"), LIMIT)
        .expect_success("ringkeeper")
        .stdout;
    said.extend(
        output
            .lines()
            .filter(|line| line.starts_with("sasl: "))
            .map(str::to_owned),
    );
    for user in ["alice.keytab", "bob.keytab"] {
        let mut script = peers::system_python();
        let host = server.connect_string().replace("127.0.0.1", "localhost");
        script.arg(peers::sources().join("kazoo_kerberos.py")).arg(host);
        said.push(
            command::run(realm.inside(&mut script, user), LIMIT)
                .expect_success("kazoo")
                .stdout,
        );
    }
    said
}

#[test]
fn kerberos_tickets_are_accepted_as_by_zookeeper() {
    let realm = Realm::start();
    for (principal, keytab) in [
        ("zookeeper/localhost", "server.keytab"),
        ("alice", "alice.keytab"),
        ("bob", "bob.keytab"),
    ] {
        realm.keytab(principal, keytab);
    }
    let ours = in_realm(&under_test(), &realm);
    assert_eq!(ours, ["sasl: alice", "sasl: alice", "read\n", "NoAuthError\n"]);
    assert_eq!(in_realm(&Kind::ZooKeeper395, &realm), ours);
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
    let packet = Writer::new().int(8).raw(b"a ticket").done();
    let refused = session.call(opcode::SASL, &packet);
    assert_eq!(refused, Err(code::AUTH_FAILED));
}

/// Writes a login file for members, in which this member uses `password`.
fn members_file(dir: &TempDir, password: &str) -> PathBuf {
    let file = dir.path().join(format!("{password}.conf"));
    let text = format!(
        "QuorumServer {{ {MODULE} user_member=\"right\"; }};\n\
         QuorumLearner {{ {MODULE} username=\"member\" password=\"{password}\"; }};\n"
    );
    fs::write(&file, text).expect("a test's own directory is writable");
    file
}

/// The settings that enable SASL in a running ensemble. Each is applied to all members before the next.
const STEPS: [&str; 3] = [
    "quorum.auth.enableSasl",
    "quorum.auth.learnerRequireSasl",
    "quorum.auth.serverRequireSasl",
];

/// A client session survives the rolling restarts.
#[test]
fn sasl_can_be_enabled_in_a_running_ensemble() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let file = members_file(&dir, "right");
    let settings = ensemble::Settings::new()
        .property("java.security.auth.login.config", file.display())
        .property("zookeeper.fips-mode", false);
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    ensemble.wait_for_agreement();
    let mut session = ensemble.session(0);
    assert!(session.create("/mine", b"", 1).is_ok());
    for step in STEPS {
        for index in 0..ensemble.size() {
            ensemble.terminate(index);
            ensemble.change_settings(index, |settings| settings.line(step, true));
            ensemble.restart(index);
            session = ensemble.moved(&session, (index + 1) % ensemble.size());
            assert!(session.set("/mine", step.as_bytes(), -1).is_ok(), "{step}, {index}");
        }
    }
    assert_eq!(
        session.exists("/mine", false).map(|stat| stat.ephemeral_owner),
        Ok(session.id())
    );
}

/// Kills and restarts the leader once per member, so that members both open and accept connections.
fn each_leads_once(ensemble: &mut Ensemble) {
    for round in 0..ensemble.size() {
        let leader = ensemble.wait_for_agreement();
        for index in 0..ensemble.size() {
            let path = format!("/{round}-{index}");
            assert!(ensemble.session(index).create(&path, b"", 0).is_ok());
        }
        ensemble.kill(leader);
        ensemble.wait_for_leader();
        ensemble.restart(leader);
    }
}

/// Adds the settings that make a member require Kerberos from the others, and authenticate as `principal` with
/// `keytab`.
fn with_tickets(settings: Settings, realm: &Realm, principal: &str, keytab: &str) -> Settings {
    realm.keytab(principal, keytab);
    let file = realm.path(&format!("{keytab}.conf"));
    let sections = ["QuorumServer", "QuorumLearner"].map(|name| ticket_section(name, realm, principal, keytab));
    fs::write(&file, sections.concat()).expect("a test's own directory is writable");
    let krb5 = realm.path("krb5.conf");
    let settings = settings
        .property("java.security.krb5.conf", krb5.display())
        .environment("KRB5_CONFIG", krb5.display());
    STEPS.into_iter().fold(
        settings.property("java.security.auth.login.config", file.display()),
        |settings, step| settings.line(step, true),
    )
}

/// The member list has addresses, but the tickets of both kinds of member have the host name. Once the members have
/// tickets, failover works even when the KDC is down.
#[test]
fn members_authenticate_with_kerberos() {
    let mut realm = Realm::start();
    let settings = ensemble::Settings::new()
        .property("zookeeper.kerberos.canonicalizeHostNames", true)
        .each(|each| with_tickets(each, &realm, "zkquorum/localhost", "member.keytab"));
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    each_leads_once(&mut ensemble);
    let leader = ensemble.wait_for_agreement();
    realm.stop();
    ensemble.kill(leader);
    let leader = ensemble.wait_for_leader();
    assert!(ensemble.session(leader).create("/without-kdc", b"", 0).is_ok());
}

/// Members may open no connection for days, until a leader fails. The KDC may be down at that time.
#[test]
fn tickets_are_renewed_without_new_connections() {
    let realm = Realm::with_tickets_for("20s");
    let settings = ensemble::Settings::new()
        .line("quorum.auth.kerberos.servicePrincipal", "zk/_HOST")
        .each(|each| with_tickets(each, &realm, "zk/127.0.0.1", "member.keytab"));
    let ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    ensemble.wait_for_agreement();
    let before = realm.logins();
    ensemble.wait_for("new tickets for every member", |_| {
        (realm.logins() >= before + 3).then_some(())
    });
}

/// A host is admitted as soon as it is in the member list. ZooKeeper admits only the hosts that were listed when it
/// started.
#[test]
fn a_new_members_ticket_is_accepted_immediately() {
    let realm = Realm::start();
    let settings = ensemble::Settings::new()
        .line("reconfigEnabled", true)
        .line("quorum.auth.kerberos.servicePrincipal", "zk/_HOST")
        .property("zookeeper.skipACL", "yes")
        .each(|each| with_tickets(each, &realm, "zk/127.0.0.1", "old.keytab"));
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    ensemble.kill(2);
    ensemble.change_settings(2, |settings| {
        with_tickets(settings, &realm, "zk/127.0.0.3", "new.keytab")
    });
    ensemble.spawn(2);
    let stranger = format!("principal zk/127.0.0.3@{REALM} names no host in the member list");
    ensemble.wait_for("the member is refused", |ensemble| {
        ensemble.member(0).log().contains(&stranger).then_some(())
    });
    assert_eq!(ensemble.mode(2), None);
    let line = ensemble.line(2).replacen("127.0.0.1", "127.0.0.3", 1);
    let leader = ensemble.address(ensemble.wait_for_leader()).to_string();
    ringkeeper(&["reconfig", "--server", &leader, "--add", &line], None).expect_success("a member with a new host");
    ensemble.wait_until_serving(2);
    assert!(ensemble.session(2).create("/in", b"", 0).is_ok());
    // The member also works with a ticket cache that another program fills.
    ensemble.kill(2);
    let tickets = realm.tickets("zk/127.0.0.3", "new.keytab").display().to_string();
    let file = realm.path("new.keytab.conf");
    let text = fs::read_to_string(&file).expect("we have written it");
    let (others, _) = text.split_once("QuorumLearner").expect("it has both sections");
    let own = format!("QuorumLearner {{ a.Krb5LoginModule required useTicketCache=true ticketCache=\"{tickets}\"; }};");
    fs::write(&file, others.to_owned() + &own).expect("a test's own directory is writable");
    ensemble.restart(2);
    assert!(ensemble.session(2).exists("/in", false).is_ok());
}

/// Members of both kinds require a password from each other.
#[test]
fn members_authenticate_with_passwords() {
    let dir = TempDir::new().expect("a temporary directory can be made");
    let right = members_file(&dir, "right");
    let wrong = members_file(&dir, "wrong");
    let mut settings = ensemble::Settings::new()
        .property("java.security.auth.login.config", right.display())
        .property("zookeeper.fips-mode", false);
    for step in STEPS {
        settings = settings.line(step, true);
    }
    let mut ensemble = Ensemble::start(&[under_test(), Kind::ZooKeeper395, under_test()], settings);
    each_leads_once(&mut ensemble);
    // A member with the wrong password cannot join, and both sides log the reason.
    ensemble.wait_for_agreement();
    ensemble.kill(0);
    let login = |file: &Path| ("java.security.auth.login.config", file.display().to_string());
    ensemble.change_settings(0, |settings| settings.property(login(&wrong).0, login(&wrong).1));
    ensemble.spawn(0);
    ensemble.wait_for("the member is refused", |ensemble| {
        let is_told = ensemble
            .member(0)
            .log()
            .contains("the peer rejected our login as member");
        (is_told
            && ensemble
                .member(2)
                .log()
                .contains("the user is not in the QuorumServer section"))
        .then_some(())
    });
    assert_eq!(ensemble.mode(0), None);
    ensemble.kill(0);
    ensemble.change_settings(0, |settings| settings.property(login(&right).0, login(&right).1));
    ensemble.restart(0);
    assert!(ensemble.session(0).exists("/2-2", false).is_ok());
}
