//! Changes through the forms of the admin web page.

use support::browser::Browser;
use support::client::Session;
use support::server::{Server, Settings};
use support::wait;
use support::wire::create_mode::PERSISTENT;
use support::wire::{Writer, code, opcode};

use super::{NO_ERRORS, hold_node_requests, open, start_one, visit, wait_for_node};

/// Makes the page count its requests for changes in `changes`.
const COUNT_CHANGES: &str = "{
    const send = fetch;
    window.changes = 0;
    window.fetch = (url, options) => {
        if (url.endsWith('/change')) changes += 1;
        return send(url, options);
    };
}";
const EDITOR: &str = "document.querySelector('#change [name=data]')";

/// Starts a server with a writable page and these znodes, and opens the page.
fn open_writable(znodes: &[(&str, &str)]) -> (Server, Session, Browser) {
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
fn data_at(session: &mut Session, path: &str, version: i32) -> String {
    wait::value("the change", || {
        let (data, stat) = session.get(path, false).ok()?;
        (stat.version == version).then(|| String::from_utf8(data.unwrap_or_default()).expect("it is text"))
    })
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
