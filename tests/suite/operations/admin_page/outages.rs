//! The admin web page during an outage, and after it.

use support::browser::Browser;
use support::client::Session;
use support::ensemble;
use support::server::Settings;
use support::wire::create_mode::{EPHEMERAL_SEQUENTIAL, PERSISTENT};

use super::changes::EDITOR;
use super::edits::type_into;
use super::states::wait_for_text;
use super::{open, prepare_three_with, start_one, wait_for_headline, wait_for_node, wait_in_section};

/// Is true if the headline is in the window, and nothing covers it.
const IS_HEADLINE_IN_VIEW: &str = "(() => {
    const headline = document.querySelector('h1');
    const { x, y } = headline.getBoundingClientRect();
    return document.elementFromPoint(x + 5, y + 5) === headline;
})()";

/// Returns whether an element or one of its ancestors is translucent.
fn is_faded(browser: &mut Browser, selector: &str) -> bool {
    let is_faded = browser.value(&format!(
        "(function isFaded(element) {{
            return element !== null && (getComputedStyle(element).opacity < 1 || isFaded(element.parentElement));
        }})(document.querySelector({selector:?}))"
    ));
    is_faded == true
}

/// Regression: the tree kept its warning about the lost leader, and hid the holders of the lock.
#[test]
#[ignore = "needs other programs"]
fn the_tree_recovers_with_the_ensemble_and_keeps_an_edit() {
    // The holder's session must outlast the outage.
    let settings = ensemble::Settings::new().line("minSessionTimeout", 600_000);
    let settings = settings.line("maxSessionTimeout", 600_000);
    let mut ensemble = prepare_three_with(settings.line("ringkeeper.page.writable", true));
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_for_agreement();
    let mut session = ensemble.session(0);
    session.create("/lock", b"", PERSISTENT).expect("the path is free");
    session
        .create("/lock/a-lock-", b"owner", EPHEMERAL_SEQUENTIAL)
        .expect("the lock exists");
    let mut browser = open(ensemble.member(0), ensemble.admin_address(0), "#tree=/lock");
    wait_for_headline(&mut browser, &["All 3 members are serving."]);
    wait_for_text(&mut browser, "#tree", "1 holder");
    type_into(&mut browser, "data", "edited");

    ensemble.kill_and_wait_for_ports(&[1, 2]);
    wait_for_text(&mut browser, "#tree", "has lost its leader");
    ensemble.restart(1);
    wait_for_text(&mut browser, "#tree", "1 holder");
    assert_eq!(browser.value("document.querySelector('#stale').hidden"), true);
    assert_eq!(browser.value(&format!("{EDITOR}.value")), "edited");
    assert_eq!(browser.value(&format!("document.activeElement === {EDITOR}")), true);

    // This time, the znode is requested during the outage.
    ensemble.kill_and_wait_for_ports(&[1]);
    wait_for_text(&mut browser, "#tree", "has lost its leader");
    browser.click("#place button");
    wait_for_text(&mut browser, "#problem", "has no leader");
    ensemble.restart(1);
    wait_for_text(&mut browser, "#tree", "1 holder");
}

/// Regression: the tree was requested only once.
#[test]
#[ignore = "needs other programs"]
fn a_tree_that_was_opened_during_an_outage_is_filled_after_it() {
    let (mut server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "");
    wait_for_headline(&mut browser, &["standalone mode"]);
    server.kill();
    wait_in_section(
        &mut browser,
        "#tree",
        "document.querySelector('#problem').innerText !== ''",
    );

    server.restart();
    wait_for_node(&mut browser, "/");
}

/// An election can be so short that no poll finds the server without a leader.
#[test]
#[ignore = "needs other programs"]
fn a_failed_read_is_repeated_although_no_poll_has_failed() {
    let (server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "#tree=/");
    wait_for_node(&mut browser, "/");
    browser.value(
        "{
            const send = fetch;
            window.fetch = async (url, options) => {
                if (!url.endsWith('/node')) return send(url, options);
                window.fetch = send;
                return Response.json({ problem: 'This server has no leader.', is_temporary: true });
            };
            location.hash = '#tree=/zookeeper';
        }",
    );
    wait_for_node(&mut browser, "/zookeeper");
}

/// Regression: the list was requested only at the moment when it was opened.
#[test]
#[ignore = "needs other programs"]
fn connections_that_were_opened_during_an_outage_are_listed_after_it() {
    let (mut server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "");
    wait_for_headline(&mut browser, &["standalone mode"]);
    server.kill();
    browser.click("#connections summary");
    wait_for_headline(&mut browser, &["has not responded"]);

    server.restart();
    wait_for_headline(&mut browser, &["standalone mode"]);
    let session = Session::open(server.address());
    let is_listed = format!(
        "document.querySelector('#connections').innerText.includes('{:#x}')",
        session.id()
    );
    wait_in_section(&mut browser, "#connections", &is_listed);
}

/// Regression: only the headline reported the outage, and it had scrolled out of view.
#[test]
#[ignore = "needs other programs"]
fn stale_figures_are_marked_below_the_first_screen() {
    let figures = ["#members td", "#plots", "#usage td", "#paths", "#children", "#chosen"];
    let (mut server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "#tree=/");
    wait_for_headline(&mut browser, &["standalone mode"]);
    wait_for_node(&mut browser, "/");
    wait_in_section(
        &mut browser,
        "#settings",
        "document.querySelector('#chosen td') !== null",
    );

    server.kill();
    wait_for_headline(&mut browser, &["has not responded", "stale"]);
    assert_eq!(browser.value(IS_HEADLINE_IN_VIEW), true);
    for selector in figures {
        assert!(is_faded(&mut browser, selector), "{selector}");
    }

    server.restart();
    wait_for_headline(&mut browser, &["standalone mode"]);
    wait_in_section(&mut browser, "#settings", "!document.querySelector('#settings.stale')");
    assert_eq!(browser.value(IS_HEADLINE_IN_VIEW), false);
    for selector in ["#members td", "#children", "#chosen"] {
        assert!(!is_faded(&mut browser, selector), "{selector}");
    }
}

#[test]
#[ignore = "needs other programs"]
fn a_section_that_alone_cannot_be_loaded_is_marked() {
    let (server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "");
    wait_for_headline(&mut browser, &["standalone mode"]);
    browser.value(
        "window.send = fetch;
        window.fetch = (url, options) => (url.endsWith('/settings') ? Promise.reject(new Error()) : send(url, options))",
    );
    let has_note = "document.querySelector('#settings').innerText.includes('cannot be loaded')";
    wait_in_section(&mut browser, "#settings", has_note);
    assert!(is_faded(&mut browser, "#chosen"));

    browser.value("window.fetch = send");
    wait_in_section(&mut browser, "#settings", &format!("!{has_note}"));
    assert!(!is_faded(&mut browser, "#chosen"));
}
