//! Changes through the forms of the admin web page.

use support::browser::Browser;
use support::client::Session;
use support::server::{Server, Settings};
use support::wait;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ALL_PERMISSIONS, ANY_VERSION, Writer, code, opcode};

use super::{NO_ERRORS, hold_node_requests, open, start_one, text_of, visit, wait_for_node};
use crate::command_line::assertions::assert_contains;

/// Makes the page count its requests for changes in `changes`.
const COUNT_CHANGES: &str = "{
    const send = fetch;
    window.changes = 0;
    window.fetch = (url, options) => {
        if (url.endsWith('/change')) changes += 1;
        return send(url, options);
    };
}";
pub(super) const EDITOR: &str = "document.querySelector('#change [name=data]')";

/// Starts a server with a writable page and these znodes, and opens the page.
pub(super) fn open_writable(znodes: &[(&str, &str)]) -> (Server, Session, Browser) {
    let (server, page) = start_one(Settings::new().line("ringkeeper.page.writable", true));
    let mut session = Session::open(server.address());
    for (path, data) in znodes {
        session
            .create(path, data.as_bytes(), PERSISTENT)
            .expect("the path is free");
    }
    let mut browser = open(&server, page, "#tree=/");
    wait_for_node(&mut browser, "/");
    browser.wait_for("!document.querySelector('#change').hidden");
    browser.value(COUNT_CHANGES);
    (server, session, browser)
}

/// Waits until a znode has `version`, and returns its data.
pub(super) fn data_at(session: &mut Session, path: &str, version: i32) -> String {
    wait::value("the change", || {
        let (data, stat) = session.get(path, false).ok()?;
        (stat.version == version).then(|| String::from_utf8(data.unwrap_or_default()).expect("it is text"))
    })
}

/// Clicks a button of the form, and returns the problem that the page reports. It is empty after a success.
fn problem_of(browser: &mut Browser, button: &str) -> String {
    browser.click(&format!("#change [name={button}]"));
    browser.wait_for("!document.querySelector('#change fieldset').disabled");
    let problem = browser.value("document.querySelector('#outcome.bad')?.textContent ?? ''");
    problem.as_str().expect("it is text").to_owned()
}

/// Creates a child of the displayed znode, and returns the problem that the page reports.
fn create_child(browser: &mut Browser, name: &str) -> String {
    browser.value(&format!(
        "document.querySelector('#change [name=name]').value = {name:?}"
    ));
    problem_of(browser, "create")
}

/// Replaces a znode's ACL with one that grants `permissions` to anyone.
fn grant_anyone(session: &mut Session, path: &str, permissions: i32) {
    let acl_entries = 1;
    let request = Writer::new().string(path).int(acl_entries).int(permissions);
    let request = request.string("world").string("anyone").int(ANY_VERSION);
    session
        .call(opcode::SET_ACL, &request.done())
        .expect("the ACL allows it");
}

/// Regression: Save wrote the displayed data into the znode that was loading.
#[test]
#[ignore = "needs other programs"]
fn nothing_can_be_changed_while_a_znode_is_loading() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "of a"), ("/b", "of b")]);
    visit(&mut browser, "/a");
    hold_node_requests(&mut browser);
    browser.value("location.hash = '#tree=/b'");
    browser.wait_for("held.length === 1");

    browser.value("document.querySelector('#change [name=name]').value = 'child'");
    browser.value("document.querySelectorAll('#change button').forEach((button) => button.click())");
    assert_eq!(browser.value("changes"), 0);

    browser.value("held[0]()");
    wait_for_node(&mut browser, "/b");
    browser.click("#change [name=set]");
    assert_eq!(data_at(&mut session, "/b", 1), "of b");
}

/// Regression: Save turned CRLF into LF.
#[test]
#[ignore = "needs other programs"]
fn saving_keeps_the_line_breaks() {
    let znodes = [
        ("/crlf", "a\r\n"),
        ("/lf", "a\n"),
        ("/mixed", "a\r\nb\n"),
        ("/cr", "a\r"),
    ];
    let (_server, mut session, mut browser) = open_writable(&znodes);

    for (path, expected) in [("/crlf", "a\r\nb\r\n"), ("/lf", "a\nb\n")] {
        visit(&mut browser, path);
        browser.value(&format!("{EDITOR}.value += 'b\\n'"));
        browser.click("#change [name=set]");
        assert_eq!(data_at(&mut session, path, 1), expected);
    }
    for path in ["/mixed", "/cr"] {
        visit(&mut browser, path);
        browser.click("#change [name=set]");
    }
    assert_eq!(browser.value("changes"), 2);
}

/// Regression: Create copied the displayed data into a child with the open ACL.
#[test]
#[ignore = "needs other programs"]
fn a_new_child_has_its_own_data_and_its_parents_acl() {
    let (_server, mut session, mut browser) = open_writable(&[]);
    // Without the admin permission, bob cannot read the hash in this ACL.
    let all_but_admin = 15;
    let acl = Writer::new().int(1).int(all_but_admin).string("digest");
    let acl = acl.string("bob:ikIaKsbtGweaHnb/jKn7OHqbunM=").done();
    let create = Writer::new().string("/bob").string("a secret").raw(&acl);
    session
        .call(opcode::CREATE, &create.int(PERSISTENT).done())
        .expect("the path is free");

    browser.value("document.querySelector('#place [name=user]').value = 'bob:pw'");
    visit(&mut browser, "/bob");
    browser.value("document.querySelector('#change [name=name]').value = 'child'");
    browser.click("#change [name=create]");
    let anonymous_read = wait::value("the child", || {
        let read = session.get("/bob/child", false).map(|(data, _)| data);
        (read != Err(code::NO_NODE)).then_some(read)
    });
    assert_eq!(anonymous_read, Err(code::NO_AUTH));

    visit(&mut browser, "/bob/child");
    assert_eq!(browser.value(&format!("{EDITOR}.value")), "");
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// Regression: one button asked for the confirmation and gave it.
#[test]
#[ignore = "needs other programs"]
fn a_repeated_click_or_key_does_not_confirm_a_deletion() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "")]);
    visit(&mut browser, "/a");
    browser.double_click("#change [name=delete]");
    browser.press("Enter");
    browser.press("Enter");
    assert_eq!(browser.value("changes"), 0);

    browser.click("#change [name=confirm]");
    wait_for_node(&mut browser, "/");
    assert_eq!(session.exists("/a", false).err(), Some(code::NO_NODE));
}

/// Regression: only the version was compared, which starts at 0 again in a new znode.
#[test]
#[ignore = "needs other programs"]
fn a_znode_that_was_created_again_is_not_changed() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "old")]);
    visit(&mut browser, "/a");
    session.delete("/a", ANY_VERSION).expect("it exists");
    session.create("/a", b"new", PERSISTENT).expect("the path is free");

    assert_contains(&problem_of(&mut browser, "set"), "created again");
    assert_contains(&create_child(&mut browser, "child"), "created again");
    browser.click("#change [name=delete]");
    assert_contains(&problem_of(&mut browser, "confirm"), "created again");
    assert_eq!(data_at(&mut session, "/a", 0), "new");
}

/// Regression: `open/kid` got the ACL of `open`, although the form promises that of the displayed znode.
#[test]
#[ignore = "needs other programs"]
fn a_new_child_gets_no_other_acl_than_the_displayed_one() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", ""), ("/a/open", "")]);
    visit(&mut browser, "/a");
    assert_contains(&create_child(&mut browser, "open/kid"), "cannot contain a slash");
    assert_eq!(session.exists("/a/open/kid", false).err(), Some(code::NO_NODE));

    grant_anyone(&mut session, "/a", ALL_PERMISSIONS);
    assert_contains(&create_child(&mut browser, "kid"), "modified in the meantime");
    assert_eq!(session.exists("/a/kid", false).err(), Some(code::NO_NODE));
}

/// Regression: below a root with `world:anyone:cr`, the page created znodes that only the super user could change.
#[test]
#[ignore = "needs other programs"]
fn a_child_that_its_creator_could_not_change_is_refused() {
    let (_server, mut session, mut browser) = open_writable(&[("/write", ""), ("/admin", "")]);
    let [read, write, create, admin] = [1, 2, 4, 16];
    for (path, permission) in [("/write", write), ("/admin", admin)] {
        grant_anyone(&mut session, path, create | read | permission);
        visit(&mut browser, path);
        assert_eq!(create_child(&mut browser, "child"), "");
    }

    grant_anyone(&mut session, "/", create | read);
    visit(&mut browser, "/");
    assert_contains(&create_child(&mut browser, "top"), "with an ACL of its own");
    assert_eq!(session.exists("/top", false).err(), Some(code::NO_NODE));
}

/// Regression: Create discarded an unsaved edit, and Save discarded the input for a new child.
#[test]
#[ignore = "needs other programs"]
fn a_change_keeps_the_forms_other_input() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "old")]);
    visit(&mut browser, "/a");
    browser.value(&format!("{EDITOR}.value = 'edited'"));
    assert_eq!(create_child(&mut browser, "first"), "");
    browser.value("document.querySelector('#change [name=childData]').value = 'typed'");
    assert_eq!(problem_of(&mut browser, "set"), "");
    assert_eq!(data_at(&mut session, "/a", 1), "edited");

    // An edit that is kept must not overwrite a change that was made after it began.
    browser.value(&format!("{EDITOR}.value = 'stale'"));
    session.set("/a", b"newer", 1).expect("the version matches");
    assert_eq!(create_child(&mut browser, "second"), "");
    assert_eq!(data_at(&mut session, "/a/second", 0), "typed");
    assert_eq!(problem_of(&mut browser, "set"), "");
    assert_eq!(data_at(&mut session, "/a", 2), "newer");
    assert_contains(&text_of(&mut browser, "#conflict:not([hidden])"), "modified after");

    browser.click("#change [name=discard]");
    browser.wait_for(&format!("{EDITOR}.value === 'newer'"));
    assert_eq!(browser.take_errors(), NO_ERRORS);
}
