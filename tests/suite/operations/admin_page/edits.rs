//! Unsaved input in the admin web page, and what the page reports about a change.

use serde_json::json;
use support::browser::Browser;
use support::wire::{ANY_VERSION, code};

use super::changes::{EDITOR, data_at, open_writable};
use super::states::wait_for_text;
use super::{NO_ERRORS, create_private, visit, wait_for_node};

/// Replaces the text of the tree's field `name`, with the events that typing causes.
pub(super) fn type_into(browser: &mut Browser, name: &str, text: &str) {
    let field = format!("#tree [name={name}]");
    browser.click(&field);
    browser.value(&format!("document.querySelector({field:?}).select()"));
    browser.call("Input.insertText", json!({ "text": text }));
}

/// Presses Show, and waits until the tree has loaded `path`.
fn show(browser: &mut Browser, path: &str) {
    browser.click("#place button");
    wait_for_node(browser, path);
}

#[track_caller]
fn assert_editor(browser: &mut Browser, text: &str) {
    assert_eq!(browser.value(&format!("{EDITOR}.value")), text);
}

/// Returns whether the page makes the browser ask before it reloads or closes the page.
fn asks_before_leaving(browser: &mut Browser) -> bool {
    browser.value("dispatchEvent(new Event('beforeunload', { cancelable: true }))") == false
}

/// Regression: Save overwrote the displayed znode, although the user had typed another path.
#[test]
#[ignore = "needs other programs"]
fn nothing_is_changed_while_the_path_field_names_another_znode() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "of a"), ("/b", "of b")]);
    visit(&mut browser, "/a");
    type_into(&mut browser, "path", "/b");
    type_into(&mut browser, "data", "edited");
    type_into(&mut browser, "name", "child");
    for button in ["set", "create", "delete", "confirm"] {
        browser.click(&format!("#change [name={button}]"));
        assert_eq!(browser.value("changes"), 0, "{button}");
    }
    let mismatch = r"The Path field has \/b, but \/a is displayed";
    wait_for_text(&mut browser, "#outcome", mismatch);
    browser.click("#download");
    wait_for_text(&mut browser, "#problem", mismatch);

    type_into(&mut browser, "path", "/a/");
    browser.click("#change [name=set]");
    assert_eq!(data_at(&mut session, "/a", 1), "edited");
}

/// Regression: the reload that a conflict asks for discarded the edit.
#[test]
#[ignore = "needs other programs"]
fn an_edit_survives_a_conflict_and_overwrites_only_the_displayed_data() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "old")]);
    visit(&mut browser, "/a");
    type_into(&mut browser, "data", "mine");

    for (button, theirs) in [("set", "first"), ("overwrite", "second")] {
        session.set("/a", theirs.as_bytes(), ANY_VERSION).expect("it exists");
        browser.click(&format!("#change [name={button}]"));
        wait_for_text(&mut browser, "#tree", "modified in the meantime");
        show(&mut browser, "/a");
        wait_for_text(&mut browser, "#data", theirs);
        assert_editor(&mut browser, "mine");
    }

    browser.click("#change [name=set]");
    assert_eq!(browser.value("changes"), 2);
    browser.click("#change [name=overwrite]");
    assert_eq!(data_at(&mut session, "/a", 3), "mine");
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// Regression: entering credentials discarded the edit that needed them.
#[test]
#[ignore = "needs other programs"]
fn an_edit_survives_wrong_and_right_credentials() {
    let (_server, mut session, mut browser) = open_writable(&[]);
    create_private(&mut session, "/bob", "digest", "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=");
    type_into(&mut browser, "user", "bob:pw");
    visit(&mut browser, "/bob");
    type_into(&mut browser, "data", "edited");

    type_into(&mut browser, "user", "bob:wrong");
    browser.press("Enter");
    wait_for_text(&mut browser, "#problem", "does not allow");
    type_into(&mut browser, "user", "bob:pw");
    browser.press("Enter");
    wait_for_node(&mut browser, "/bob");
    assert_editor(&mut browser, "edited");

    browser.click("#change [name=set]");
    wait_for_text(&mut browser, "#data", "^edited$");
}

/// Regression: a filter, or a look at another znode, discarded all input.
#[test]
#[ignore = "needs other programs"]
fn input_stays_with_its_znode_until_it_is_discarded() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "of a"), ("/b", "of b")]);
    let name = "document.querySelector('#change [name=name]').value";
    visit(&mut browser, "/a");
    type_into(&mut browser, "data", "edited");
    type_into(&mut browser, "name", "child");
    type_into(&mut browser, "part", "x");
    show(&mut browser, "/a");
    visit(&mut browser, "/b");
    assert_editor(&mut browser, "of b");
    assert_eq!(browser.value(name), "");

    visit(&mut browser, "/a");
    assert_editor(&mut browser, "edited");
    assert_eq!(browser.value(name), "child");
    wait_for_text(&mut browser, "#unsaved", r"^Unsaved input for \/a$");
    browser.click("#change [name=discard]");
    assert_editor(&mut browser, "of a");

    // The editor is hidden with a deleted znode, but the edit can still be copied.
    type_into(&mut browser, "data", "precious");
    session.delete("/a", ANY_VERSION).expect("it exists");
    browser.click("#place button");
    wait_for_text(&mut browser, "#tree", "does not exist[^]*precious");
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

#[test]
#[ignore = "needs other programs"]
fn the_browser_asks_before_it_discards_input() {
    let (_server, _session, mut browser) = open_writable(&[("/a", "a\r\n")]);
    visit(&mut browser, "/a");
    assert!(!asks_before_leaving(&mut browser));
    type_into(&mut browser, "data", "edited");
    visit(&mut browser, "/");
    assert!(asks_before_leaving(&mut browser));

    visit(&mut browser, "/a");
    browser.click("#change [name=set]");
    wait_for_text(&mut browser, "#data", "^edited$");
    assert!(!asks_before_leaving(&mut browser));
}

/// Regression: a successful change had no message.
#[test]
#[ignore = "needs other programs"]
fn each_successful_change_is_reported() {
    let (_server, mut session, mut browser) = open_writable(&[("/a", "old")]);
    visit(&mut browser, "/a");
    type_into(&mut browser, "data", "new");
    browser.click("#change [name=set]");
    wait_for_text(&mut browser, "#data", "^new$");
    wait_for_text(&mut browser, "#tree", r"Saved \/a at \d\d:");

    type_into(&mut browser, "name", "child");
    browser.click("#change [name=create]");
    wait_for_text(&mut browser, "#children", "child\t");
    wait_for_text(&mut browser, "#tree", r"Created \/a\/child at \d\d:");

    visit(&mut browser, "/a/child");
    type_into(&mut browser, "data", "deleted with its znode");
    browser.click("#change [name=delete]");
    browser.click("#change [name=confirm]");
    wait_for_node(&mut browser, "/a");
    wait_for_text(&mut browser, "#tree", r"Deleted \/a\/child at \d\d:");
    assert_eq!(session.exists("/a/child", false).err(), Some(code::NO_NODE));
    assert!(!asks_before_leaving(&mut browser));
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

#[test]
#[ignore = "needs other programs"]
fn a_change_is_reported_after_the_user_has_gone_to_another_znode() {
    let (_server, _session, mut browser) = open_writable(&[("/a", "of a"), ("/b", "of b")]);
    browser.value(
        "{
            const send = fetch;
            const released = new Promise((done) => { window.release = done; });
            window.fetch = (url, options) =>
                url.endsWith('/change') ? released.then(() => send(url, options)) : send(url, options);
        }",
    );
    visit(&mut browser, "/a");
    type_into(&mut browser, "data", "edited");
    browser.click("#change [name=set]");
    visit(&mut browser, "/b");
    browser.value("release()");

    wait_for_text(&mut browser, "#tree", r"Saved \/a at ");
    assert_editor(&mut browser, "of b");
    assert!(!asks_before_leaving(&mut browser));
}
