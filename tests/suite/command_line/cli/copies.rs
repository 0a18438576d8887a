//! A copy works like its original: protected parents keep their ACL, and parents keep their sequence counter.

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::Finished;
use support::server::{Kind, Server, Settings};
use support::wire::ANY_VERSION;
use support::wire::create_mode::{EPHEMERAL_SEQUENTIAL, PERSISTENT_SEQUENTIAL};

use super::{run_cli, run_with_input, stdout_of};
use crate::command_line::assertions::{assert_contains, assert_lacks, assert_refused};
use crate::command_line::commands::{binary, ringkeeper_line};
use crate::start;

fn import(server: &Server, lines: &str, target: &str) -> Finished {
    run_with_input(server, &["import", "-", target], lines.as_bytes())
}

/// Creates a sequential znode in `parent`, and returns its path.
fn create_next(session: &mut Session, parent: &str) -> String {
    session
        .create(&format!("{parent}/"), b"", PERSISTENT_SEQUENTIAL)
        .expect("the parent exists")
}

/// `cp -r` and `import` used to stop at the first child of a read-only parent.
#[test]
fn children_are_copied_below_a_read_only_parent() {
    let server = start(Settings::new());
    stdout_of(&server, &["create", "-p", "/a/b/c", "x"]);
    stdout_of(&server, &["setAcl", "-R", "/a", "world:anyone:r"]);
    let exported = stdout_of(&server, &["export", "/a"]);

    // The second round finds everything in place.
    for _ in 0..2 {
        stdout_of(&server, &["cp", "-r", "/a", "/copied"]);
        let authenticated = ["cp", "-r", "/a", "/authenticated", "--auth", "digest:bob:pw"];
        stdout_of(&server, &authenticated);
        import(&server, &exported, "/imported").expect_success("import");
    }

    for copy in ["/copied", "/authenticated", "/imported"] {
        assert_eq!(stdout_of(&server, &["export", copy]), exported, "{copy}");
    }
}

#[test]
fn an_x509_id_keeps_its_commas_in_an_argument_and_in_a_file() {
    let server = Server::start(&Kind::Ringkeeper(binary()), Settings::new());
    let acl = "x509:CN=alice,O=Example:cdrwa,world:anyone:r";
    stdout_of(&server, &["create", "/a", "x", acl]);

    let exported = stdout_of(&server, &["export", "/a"]);
    assert_contains(&exported, r#"["x509:CN=alice,O=Example:cdrwa","world:anyone:r"]"#);
    import(&server, &exported, "/b").expect_success("import");
    assert_eq!(stdout_of(&server, &["export", "/b"]), exported);
}

/// A copied queue used to refuse `push`, and a copied topic hid its messages.
#[test]
fn queues_and_topics_work_after_a_copy_an_import_and_a_move() {
    let server = start(Settings::new());
    let here = server.connect_string();
    let mut session = Session::open(server.address());
    let output = |line: &str| {
        let finished = ringkeeper_line(&format!("{line} --server {here}"), None);
        finished.expect_success(line).stdout
    };

    output("queue push /a/queue q0 q1");
    output("queue pop /a/queue");
    output("topic publish /a/topic t0 t1 t2");
    for offset in 0..2 {
        session
            .delete(&format!("/a/topic/messages/msg-{offset:010}"), ANY_VERSION)
            .expect("it was published");
    }

    output("cli cp -r /a /copied");
    import(&server, &output("cli export /a"), "/imported").expect_success("import");
    output("cli mv /a /moved");

    for copy in ["/copied", "/imported", "/moved"] {
        output(&format!("queue push {copy}/queue q2"));
        for item in ["q1\n", "q2\n"] {
            assert_eq!(output(&format!("queue pop {copy}/queue")), item, "{copy}");
        }

        output(&format!("topic publish {copy}/topic t3"));
        let messages = output(&format!("topic subscribe {copy}/topic --from first --count 2"));
        assert_eq!(messages, "t2\nt3\n", "{copy}");
    }
}

#[test]
fn only_counters_in_use_are_restored_and_only_up_to_a_limit() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());

    let lines = |next: u32| {
        let parent = format!(r#"{{"path":"","acl":["world:anyone:cr"],"next_sequence":{next}}}"#);
        format!("{parent}\n{{\"path\":\"/x\"}}")
    };

    // A counter is advanced up to a limit, which -f overrides.
    import(&server, &lines(1_500), "/a").expect_success("import");
    assert_eq!(create_next(&mut session, "/a"), "/a/0000001500");

    let refused = import(&server, &lines(10_000_002), "/b");
    assert_refused(&refused, "the limit is 10000000 steps");
    run_with_input(&server, &["import", "-f", "-", "/b"], lines(10_000_002).as_bytes()).expect_success("import -f");

    // A Unix time is not a sequence number.
    stdout_of(&server, &["create", "-p", "/times/1700000000"]);
    let finished = run_cli(&server, &["export", "/times"]);
    assert_lacks(&finished.stdout, "next_sequence");

    assert_empty_topic_keeps_its_counter(&server, &mut session);
}

/// Checks that a topic without messages continues at its next offset after a move, and after a copy.
fn assert_empty_topic_keeps_its_counter(server: &Server, session: &mut Session) {
    stdout_of(server, &["create", "-p", "/t/messages/msg-0000000000"]);
    stdout_of(server, &["rm", "/t/messages/msg-0000000000"]);
    stdout_of(server, &["mv", "/t", "/u"]);
    assert_eq!(create_next(session, "/u/messages"), "/u/messages/0000000001");

    stdout_of(server, &["rm", "/u/messages/0000000001"]);
    stdout_of(server, &["cp", "/u/messages", "/v/messages"]);
    assert_eq!(create_next(session, "/v/messages"), "/v/messages/0000000002");
}

/// Creates and deletes `count` sequential children.
fn use_numbers(session: &mut Session, parent: &str, count: usize) {
    for _ in 0..count {
        let path = create_next(session, parent);
        session.delete(&path, ANY_VERSION).expect("it was created");
    }
}

/// Regression: a parent kept its counter only if it still had a persistent sequential child.
#[test]
fn a_copy_uses_no_number_of_a_deleted_child_again() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    for path in ["/a/emptied", "/a/mixed/plain", "/a/trimmed"] {
        stdout_of(&server, &["create", "-p", path]);
    }
    create_next(&mut session, "/a/trimmed");
    for (parent, count) in [("/a/emptied", 3), ("/a/mixed", 2), ("/a/trimmed", 2)] {
        use_numbers(&mut session, parent, count);
    }

    stdout_of(&server, &["cp", "-r", "/a", "/copied"]);
    import(&server, &stdout_of(&server, &["export", "/a"]), "/imported").expect_success("import");
    stdout_of(&server, &["cp", "-r", "/a", "/b"]);
    stdout_of(&server, &["mv", "/b", &format!("{}/remote", server.connect_string())]);
    stdout_of(&server, &["mv", "/a", "/moved"]);

    let stat = |session: &mut Session, path| session.exists(path, NO_WATCH).expect("it was moved");
    let top = stat(&mut session, "/moved");
    let last = stat(&mut session, "/moved/trimmed/0000000000");
    assert_eq!(top.czxid, last.czxid, "a small move is one transaction");

    for copy in ["/moved", "/remote", "/copied", "/imported"] {
        for name in ["emptied", "mixed", "trimmed"] {
            let parent = format!("{copy}/{name}");
            assert_eq!(create_next(&mut session, &parent), format!("{parent}/0000000003"));
        }
    }
}

#[test]
fn a_lock_keeps_its_counter_unless_it_is_a_container() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    stdout_of(&server, &["create", "-p", "/a/persistent"]);
    stdout_of(&server, &["create", "-c", "/a/container"]);
    for prefix in ["/a/persistent/", "/a/container/"] {
        session
            .create(prefix, b"", EPHEMERAL_SEQUENTIAL)
            .expect("the parent exists");
    }

    stdout_of(&server, &["cp", "-r", "/a", "/b"]);
    assert_eq!(create_next(&mut session, "/b/persistent"), "/b/persistent/0000000001");
    assert_eq!(create_next(&mut session, "/b/container"), "/b/container/0000000000");
}

/// The largest gap that one transaction can skip is about 3,900 numbers. A read-only parent needs a staged ACL.
#[test]
fn a_move_keeps_a_counter_of_any_size_under_any_acl() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let cases = [(3_900, "cdrwa"), (50_000, "cdrwa"), (7, "r")];
    for (next, perms) in cases {
        let line = format!(r#"{{"path":"","acl":["world:anyone:{perms}"],"next_sequence":{next}}}"#);
        import(&server, &line, "/from").expect_success("import");
        let to = format!("/to{next}");
        stdout_of(&server, &["mv", "/from", &to]);

        let stat = session.exists(&to, NO_WATCH).expect("it was moved");
        assert_eq!((stat.cversion, stat.num_children), (2 * next, 0), "{to}");
    }
}

#[test]
fn the_root_keeps_its_counter() {
    let server = start(Settings::new());
    assert_lacks(&stdout_of(&server, &["export", "/"]), "next_sequence");
    use_numbers(&mut Session::open(server.address()), "", 1);

    let other = start(Settings::new());
    stdout_of(&server, &["cp", "-r", "/", &format!("{}/", other.connect_string())]);
    assert_eq!(create_next(&mut Session::open(other.address()), ""), "/0000000001");
}

#[test]
fn a_counter_is_restored_in_a_copy_that_fills_its_quota() {
    let server = start(Settings::new().property("zookeeper.enforceQuota", true));
    for (path, limit) in [("/a", "3"), ("/b", "2")] {
        stdout_of(&server, &["create", path]);
        stdout_of(&server, &["setquota", "-N", limit, path]);
    }

    // The parent and its two children fill the quota of `/a`.
    let lines = "{\"path\":\"\",\"next_sequence\":9}\n{\"path\":\"/x\"}\n{\"path\":\"/y\"}";
    import(&server, lines, "/a").expect_success("import");
    stdout_of(&server, &["rm", "/a/x"]);
    assert_eq!(create_next(&mut Session::open(server.address()), "/a"), "/a/0000000009");

    // `import` advances a sequence counter by creating a temporary child, which needs room in the quota. `/b` and its
    // empty topic fill the quota of 2, and the topic has no child whose place the temporary one could take.
    let topic = r#"{"path":"/messages","acl":["world:anyone:ra"],"next_sequence":9}"#;
    assert_refused(&import(&server, topic, "/b"), "Quota has exceeded");

    let acl = stdout_of(&server, &["getAcl", "/b/messages", "--json"]);
    assert_contains(&acl, r#"["world:anyone:ra"]"#);
    run_with_input(&server, &["import", "-f", "-", "/b"], topic.as_bytes()).expect_success("import -f");
}

#[test]
fn an_export_resumes_within_a_character_and_other_encodings_are_refused() {
    let server = start(Settings::new());
    stdout_of(&server, &["create", "-p", "/a/b", "é"]);
    let whole = run_cli(&server, &["export", "/a"]).stdout;
    let file = server.directory().join("a.jsonl");
    let resume = ["export", "-c", "/a", &file.display().to_string()];

    let first_byte = whole.find('é').expect("it is the value");
    std::fs::write(&file, &whole.as_bytes()[..=first_byte]).expect("the test owns the directory");
    stdout_of(&server, &resume);
    assert_eq!(std::fs::read_to_string(&file).expect("the file was written"), whole);

    // A file with other contents is left unchanged.
    for notes in ["precious notes".to_owned(), format!("{whole}{{notes")] {
        std::fs::write(&file, &notes).expect("the test owns the directory");
        assert_refused(&run_cli(&server, &resume), "not from an interrupted export");
        assert_eq!(std::fs::read_to_string(&file).expect("the file was written"), notes);
    }

    let import = |bytes: &[u8]| run_with_input(&server, &["import", "-", "/b"], bytes);
    let refused = import(b"{\"path\":\"\"}\n{\"path\":\"/\xe9\"}\n");
    assert_refused(&refused, "line 2: byte 11 (0xe9) is not valid UTF-8");
    assert_refused(&import(b"\xff\xfe{\0}\0"), "line 1: the text is UTF-16");
}
