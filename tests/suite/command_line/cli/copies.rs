//! A copy works like its original: protected parents keep their ACL, and parents keep their sequence counter.

use support::client::Session;
use support::command::Finished;
use support::server::{Kind, Server, Settings};

use super::{refused, run_cli, run_with_input, stdout_of};
use crate::command_line::commands::{binary, ringkeeper};
use crate::start;

const SEQUENTIAL: i32 = 2;

fn import(server: &Server, lines: &str, target: &str) -> Finished {
    run_with_input(server, &["import", "-", target], lines.as_bytes())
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
        stdout_of(
            &server,
            &["cp", "-r", "/a", "/authenticated", "--auth", "digest:bob:pw"],
        );
        import(&server, &exported, "/imported").expect_success("import");
    }
    for copy in ["/copied", "/authenticated", "/imported"] {
        assert_eq!(stdout_of(&server, &["export", copy]), exported, "{copy}");
    }
}

#[test]
fn an_x509_id_keeps_its_commas_in_an_argument_and_in_a_file() {
    let server = Server::start(&Kind::Ringkeeper(binary()), Settings::new());
    stdout_of(
        &server,
        &["create", "/a", "x", "x509:CN=alice,O=Example:cdrwa,world:anyone:r"],
    );
    let exported = stdout_of(&server, &["export", "/a"]);
    assert!(
        exported.contains(r#"["x509:CN=alice,O=Example:cdrwa","world:anyone:r"]"#),
        "{exported}"
    );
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
        let words: Vec<&str> = line.split(' ').chain(["--server", &here]).collect();
        ringkeeper(&words, None).expect_success(line).stdout
    };
    output("queue push /a/queue q0 q1");
    output("queue pop /a/queue");
    output("topic publish /a/topic t0 t1 t2");
    for offset in 0..2 {
        session
            .delete(&format!("/a/topic/messages/msg-{offset:010}"), -1)
            .expect("it was published");
    }
    output("cli cp -r /a /copied");
    import(&server, &output("cli export /a"), "/imported").expect_success("import");
    output("cli mv /a /moved");
    for copy in ["/copied", "/imported", "/moved"] {
        output(&format!("queue push {copy}/queue q2"));
        let pop = || output(&format!("queue pop {copy}/queue"));
        assert_eq!(pop() + &pop(), "q1\nq2\n", "{copy}");
        output(&format!("topic publish {copy}/topic t3"));
        assert_eq!(
            output(&format!("topic subscribe {copy}/topic --from first --count 2")),
            "t2\nt3\n",
            "{copy}"
        );
    }
}

#[test]
fn only_counters_in_use_are_restored_and_only_up_to_a_limit() {
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    let lines =
        |next| format!("{{\"path\":\"\",\"acl\":[\"world:anyone:cr\"],\"next_sequence\":{next}}}\n{{\"path\":\"/x\"}}");
    import(&server, &lines(1_500), "/a").expect_success("import");
    assert_eq!(session.create("/a/", b"", SEQUENTIAL).as_deref(), Ok("/a/0000001500"));
    refused(
        &import(&server, &lines(10_000_002), "/b"),
        "the limit is 10000000 steps",
    );
    run_with_input(&server, &["import", "-f", "-", "/b"], lines(10_000_002).as_bytes()).expect_success("import -f");
    // A Unix time is not a sequence number.
    stdout_of(&server, &["create", "-p", "/times/1700000000"]);
    assert!(!run_cli(&server, &["export", "/times"]).stdout.contains("next_sequence"));
    // A topic without messages keeps its offsets.
    stdout_of(&server, &["create", "-p", "/t/messages/msg-0000000000"]);
    stdout_of(&server, &["rm", "/t/messages/msg-0000000000"]);
    stdout_of(&server, &["mv", "/t", "/u"]);
    assert_eq!(
        session.create("/u/messages/", b"", SEQUENTIAL).as_deref(),
        Ok("/u/messages/0000000001")
    );
    stdout_of(&server, &["rm", "/u/messages/0000000001"]);
    stdout_of(&server, &["cp", "/u/messages", "/v/messages"]);
    assert_eq!(
        session.create("/v/messages/", b"", SEQUENTIAL).as_deref(),
        Ok("/v/messages/0000000002")
    );
}

#[test]
fn a_counter_is_restored_in_a_copy_that_fills_its_quota() {
    let server = start(Settings::new().property("zookeeper.enforceQuota", true));
    for (path, limit) in [("/a", "3"), ("/b", "2")] {
        stdout_of(&server, &["create", path]);
        stdout_of(&server, &["setquota", "-N", limit, path]);
    }
    import(
        &server,
        "{\"path\":\"\",\"next_sequence\":9}\n{\"path\":\"/x\"}\n{\"path\":\"/y\"}",
        "/a",
    )
    .expect_success("import");
    stdout_of(&server, &["rm", "/a/x"]);
    assert_eq!(
        Session::open(server.address())
            .create("/a/", b"", SEQUENTIAL)
            .as_deref(),
        Ok("/a/0000000009")
    );
    // An empty topic has no child whose room could be used.
    let topic = r#"{"path":"/messages","acl":["world:anyone:ra"],"next_sequence":9}"#;
    refused(&import(&server, topic, "/b"), "Quota has exceeded");
    assert!(stdout_of(&server, &["getAcl", "/b/messages", "--json"]).contains(r#"["world:anyone:ra"]"#));
    run_with_input(&server, &["import", "-f", "-", "/b"], topic.as_bytes()).expect_success("import -f");
}

#[test]
fn an_export_resumes_within_a_character_and_other_encodings_are_refused() {
    let server = start(Settings::new());
    stdout_of(&server, &["create", "-p", "/a/b", "é"]);
    let whole = run_cli(&server, &["export", "/a"]).stdout;
    let file = server.directory().join("a.jsonl");
    std::fs::write(&file, &whole.as_bytes()[..=whole.find('é').expect("it is the value")]).expect("it is ours");
    stdout_of(&server, &["export", "-c", "/a", &file.display().to_string()]);
    assert_eq!(std::fs::read_to_string(&file).expect("it was written"), whole);
    for notes in ["precious notes".to_owned(), format!("{whole}{{notes")] {
        std::fs::write(&file, &notes).expect("it is ours");
        refused(
            &run_cli(&server, &["export", "-c", "/a", &file.display().to_string()]),
            "not from an interrupted export",
        );
        assert_eq!(std::fs::read_to_string(&file).expect("it was written"), notes);
    }
    let import = |bytes: &[u8]| run_with_input(&server, &["import", "-", "/b"], bytes);
    refused(
        &import(b"{\"path\":\"\"}\n{\"path\":\"/\xe9\"}\n"),
        "line 2: byte 11 (0xe9) is not valid UTF-8",
    );
    refused(&import(b"\xff\xfe{\0}\0"), "line 1: the text is UTF-16");
}
