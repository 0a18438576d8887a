//! Values and navigation in the tree of the admin web page.

use std::fs;

use serde_json::json;
use support::browser::Browser;
use support::client::Session;
use support::server::{Server, Settings};
use support::wait;
use support::wire::create_mode::PERSISTENT;

use super::{NO_ERRORS, hold_node_requests, open, start_one, text_of, visit, wait_for_node, wait_in_section};

/// Starts a server with these znodes, and opens its page at `hash`.
fn open_with(znodes: &[(&str, &[u8])], hash: &str) -> (Server, Browser) {
    let (server, page) = start_one(Settings::new());
    let mut session = Session::open(server.address());
    for (path, data) in znodes {
        session.create(path, data, PERSISTENT).expect("the path is free");
    }
    let browser = open(&server, page, hash);
    (server, browser)
}

/// Fills in a field of the tree's form, and submits the form.
fn submit(browser: &mut Browser, field: &str, value: &str) {
    browser.value(&format!(
        "document.querySelector('#place [name={field}]').value = {value:?}"
    ));
    browser.click("#place button");
}

/// Waits until the list of children has loaded, and has this length and first name.
fn wait_for_children(browser: &mut Browser, count: usize, first: &str) {
    let links = "document.querySelectorAll('#node:not([inert]) #children a')";
    browser.wait_for(&format!(
        "{links}.length === {count} && {links}[0].textContent === {first:?}"
    ));
}

/// Regression: a last byte that could start a UTF-8 character was dropped.
#[test]
#[ignore = "needs other programs"]
fn data_that_is_not_utf8_is_displayed_in_hex() {
    let (_server, mut browser) = open_with(&[("/byte", b"\xc8"), ("/latin1", b"caf\xe9")], "");
    for (path, dump) in [("/byte", "000000  c8 "), ("/latin1", "000000  63 61 66 e9 ")] {
        visit(&mut browser, path);
        let text = text_of(&mut browser, "#data");
        assert!(text.starts_with(dump), "{path}: {text:?}");
    }
}

#[test]
#[ignore = "needs other programs"]
fn long_data_can_be_downloaded_whole() {
    let data: Vec<u8> = (0..=u8::MAX).cycle().take(1_000_000).collect();
    let (server, mut browser) = open_with(&[("/long", &data)], "#tree=/long");
    let downloads = server.directory().join("downloads");
    let behavior = json!({ "behavior": "allow", "downloadPath": downloads });
    browser.call("Browser.setDownloadBehavior", behavior);

    wait_for_node(&mut browser, "/long");
    browser.click("#download");
    // The browser gives the file its name after it has written it.
    wait::until("the file has the data", || {
        fs::read(downloads.join("long")).is_ok_and(|saved| saved == data)
    });
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// Regression: a filter stayed, and hid the children of the next znode.
#[test]
#[ignore = "needs other programs"]
fn a_filter_applies_to_one_znode() {
    let znodes = ["/app", "/app/one", "/other", "/other/two"].map(|path| (path, &b""[..]));
    let (_server, mut browser) = open_with(&znodes, "#tree=/");
    wait_for_children(&mut browser, 3, "app");
    submit(&mut browser, "part", "ap");
    wait_for_children(&mut browser, 1, "app");

    browser.click("#children a");
    wait_for_children(&mut browser, 1, "one");

    browser.value("history.back()");
    wait_for_children(&mut browser, 1, "app");
    submit(&mut browser, "path", "/other");
    wait_for_children(&mut browser, 1, "two");
}

/// Regression: Back did nothing if the earlier URL named no znode.
#[test]
#[ignore = "needs other programs"]
fn back_returns_to_the_previous_znode() {
    let (_server, mut browser) = open_with(&[("/a", b""), ("/a/b", b"")], "");
    wait_in_section(&mut browser, "#tree", "!document.querySelector('#node').hidden");
    wait_for_node(&mut browser, "/");
    browser.click("#children a");
    wait_for_node(&mut browser, "/a");
    browser.value("new Promise((done) => { onhashchange = () => done(); location.hash = '#tree'; })");
    browser.click("#children a");
    wait_for_node(&mut browser, "/a/b");

    for (steps, path) in [(-1, "/a"), (-2, "/"), (1, "/a")] {
        browser.value(&format!("history.go({steps})"));
        wait_for_node(&mut browser, path);
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_pages_of_children_turn_in_both_directions() {
    let (server, mut browser) = open_with(&[("/many", b"")], "");
    assert!(Session::open(server.address()).create_many("/many/n", b"", 450));
    let name = |number: usize| format!("n{number:010}");
    visit(&mut browser, "/many");

    for (link, count, first) in [("#more", 200, 200), ("#more", 50, 400), ("#previous", 200, 200)] {
        browser.click(link);
        wait_for_children(&mut browser, count, &name(first));
    }
    browser.value("history.back()");
    wait_for_children(&mut browser, 50, &name(400));
}

#[test]
#[ignore = "needs other programs"]
fn a_znode_is_marked_as_loading_and_a_late_response_is_ignored() {
    let (_server, mut browser) = open_with(&[("/a", b""), ("/b", b"")], "#tree=/");
    wait_for_children(&mut browser, 3, "a");
    hold_node_requests(&mut browser);

    submit(&mut browser, "part", "a");
    browser.wait_for("held.length === 1");
    let tree = browser.value("document.querySelector('#tree').innerText").to_string();
    assert!(tree.contains("Loading /…"), "{tree}");

    submit(&mut browser, "part", "b");
    browser.wait_for("held.length === 2");
    browser.value("held[1]().then(held[0])");
    wait_for_children(&mut browser, 1, "b");
    assert_eq!(text_of(&mut browser, "#loading"), "");
}

/// Regression: the script failed on a percent sign that starts no escape.
#[test]
#[ignore = "needs other programs"]
fn any_name_can_be_in_the_url() {
    let paths = ["/odd", "/odd/100%", "/odd/%C8", "/odd/a?b c", "/odd/%41?after=+&#"];
    let (_server, mut browser) = open_with(&paths.map(|path| (path, &b""[..])), "#tree=/odd/100%");
    assert_eq!(browser.take_errors(), NO_ERRORS);
    wait_for_node(&mut browser, "/odd/100%");
    visit(&mut browser, "/odd/%C8");
    visit(&mut browser, "/odd/a?b c");

    for path in paths {
        submit(&mut browser, "path", path);
        wait_for_node(&mut browser, path);
    }
    assert_eq!(browser.take_errors(), NO_ERRORS);
}
