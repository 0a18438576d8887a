//! The admin web page in a real browser: what it displays while members stop and start, and that user data never
//! becomes markup.

mod changes;
mod charts;
mod edits;
mod links;
mod outages;
mod proxy;
mod recipes;
mod states;
mod top;
mod tree;

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::browser::Browser;
use support::certificates::Authority;
use support::client::Session;
use support::command;
use support::ensemble::{self, Ensemble};
use support::http::{exchange, get};
use support::peers;
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ALL_PERMISSIONS, Writer, opcode};

use crate::replication::ensemble::list_client_ports;
use crate::security::admin_access::SUPER_DIGEST;
use crate::security::tls::authority;
use crate::{start, under_test};

/// How long a tool may run, or a condition may take to become true.
const LIMIT: Duration = Duration::from_secs(120);
/// What [`Browser::take_errors`] returns if the page's script has not failed.
const NO_ERRORS: [&str; 0] = [];
/// The body of the page's request to create `/a`.
const CREATE: &str = r#"{"path":"/","czxid":"0x0","user":"","what":{"create":{"name":"a","data":"","aversion":0}}}"#;

/// Prepares three members with admin ports. Their member lists include the client addresses.
fn prepare_three() -> Ensemble {
    prepare_three_with(ensemble::Settings::new())
}

fn prepare_three_with(settings: ensemble::Settings) -> Ensemble {
    // The load of a starting browser must not replace the leader.
    let settings = settings
        .admin_port()
        .quorum_bootstrap()
        .line("ringkeeper.suspectAfterMs", 60_000);
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    list_client_ports(&mut ensemble);
    ensemble
}

/// Waits until the page's status headline contains all of `parts`.
fn wait_for_headline(browser: &mut Browser, parts: &[&str]) {
    browser.wait_for(&format!(
        "{parts:?}.every((part) => document.querySelector('h1').textContent.includes(part))"
    ));
}

#[test]
#[ignore = "needs other programs"]
fn the_script_passes_its_type_checker_and_its_linter() {
    let rules = peers::sources().join("web/eslint.config.js");
    command::run(peers::web_tool("tsc").args(["--project", "."]), LIMIT).expect_success("tsc");
    command::run(peers::web_tool("eslint").arg("--config").arg(rules).arg("."), LIMIT).expect_success("eslint");
}

#[test]
#[ignore = "needs other programs"]
fn the_page_shows_how_an_ensemble_loses_its_leader_and_gets_another() {
    let mut ensemble = prepare_three();
    for index in 0..3 {
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_agreement();
    let page_member = (leader + 1) % 3;
    // The first letter is left out, because the headline has "Member" at its start and "member" elsewhere.
    let name = |index: usize| format!("ember {} ", index + 1);
    let directory = ensemble.member(page_member).directory().join("browser");
    let mut browser = Browser::open(&directory, &format!("http://{}/", ensemble.admin_address(page_member)));
    wait_for_headline(
        &mut browser,
        &[&name(leader), "is the leader. All 3 members are serving."],
    );
    let identity = format!("Ringkeeper, member {} at ", page_member + 1);
    browser.wait_for(&format!(
        "document.querySelector('#identity').textContent.startsWith({identity:?})"
    ));
    assert_eq!(browser.take_errors(), NO_ERRORS);

    let page = ensemble.admin_address(page_member);
    let uptime_ms = || charts::status(page)["server"]["uptime_ms"].as_u64().unwrap();
    let uptime_before_ms = uptime_ms();
    ensemble.kill(leader);
    let successor = ensemble.wait_for_leader();
    let new_leader = format!("{}is the leader", name(successor));
    let old_leader = format!("{}is not responding", name(leader));
    wait_for_headline(&mut browser, &[&new_leader, &old_leader, "If one more member fails"]);
    browser.wait_for("document.querySelector('#members tbody').innerText.includes('not responding')");
    // Regression: the uptime restarted with each election.
    assert!(uptime_ms() >= uptime_before_ms);

    let third_member = (leader + 2) % 3;
    ensemble.kill(third_member);
    wait_for_headline(
        &mut browser,
        &[
            "has had no leader since ",
            ". It serves no clients. 1 of 3 voting members is responding.",
        ],
    );

    ensemble.restart(leader);
    ensemble.restart(third_member);
    wait_for_headline(&mut browser, &["is the leader. All 3 members are serving."]);

    // Kill and restart the server that serves the page.
    ensemble.kill(page_member);
    wait_for_headline(&mut browser, &["This server has not responded since"]);
    ensemble.restart(page_member);
    wait_for_headline(&mut browser, &["is the leader. All 3 members are serving."]);
}

/// Starts a server with an admin port. Returns the server and that port's address.
fn start_one(settings: Settings) -> (Server, SocketAddr) {
    let page = free_address();
    (start(settings.admin_port(page)), page)
}

/// Opens the page in a browser. `hash` is the URL's fragment with its `#`, or empty.
fn open(server: &Server, page: SocketAddr, hash: &str) -> Browser {
    Browser::open(&server.directory().join("browser"), &format!("http://{page}/{hash}"))
}

/// Returns the text of an element.
fn text_of(browser: &mut Browser, selector: &str) -> String {
    let text = browser.value(&format!("document.querySelector({selector:?}).textContent"));
    text.as_str().expect("an element has text").to_owned()
}

/// Scrolls to a section until an expression is true. The page loads some sections only while they are visible.
fn wait_in_section(browser: &mut Browser, section: &str, expression: &str) {
    browser.wait_for(&format!(
        "document.querySelector({section:?}).scrollIntoView({{ behavior: 'instant' }}), {expression}"
    ));
}

/// Waits until the tree has loaded the znode `path`.
fn wait_for_node(browser: &mut Browser, path: &str) {
    let breadcrumbs = path.replace('/', " / ");
    browser.wait_for(&format!(
        "document.querySelector('#node:not([inert], [hidden]) #above')?.textContent === {:?}",
        breadcrumbs.trim()
    ));
}

/// Displays a znode by changing the URL.
fn visit(browser: &mut Browser, path: &str) {
    browser.value(&format!("location.hash = '#tree=' + {path:?}"));
    wait_for_node(browser, path);
}

/// Delays the page's requests for znodes. Each adds a function to the array `held`, which sends the request and
/// resolves after the page has received the response.
fn hold_node_requests(browser: &mut Browser) {
    browser.value(
        "{
            const send = fetch;
            window.held = [];
            window.fetch = (url, options) => {
                if (!url.endsWith('/node')) return send(url, options);
                return new Promise((respond) => held.push(async () => {
                    const response = await send(url, options);
                    const body = await response.json();
                    respond(Object.assign(response, { json: async () => body }));
                    await new Promise((done) => setTimeout(done));
                }));
            };
        }",
    );
}

/// Creates a znode that only this identity may read.
fn create_private(session: &mut Session, path: &str, scheme: &str, id: &str) {
    let acl_entries = 1;
    let request = Writer::new().string(path).buffer(Some(b"a secret")).int(acl_entries);
    let request = request.int(ALL_PERMISSIONS).string(scheme).string(id).int(PERSISTENT);
    session.call(opcode::CREATE, &request.done()).expect("the path is free");
}

/// Sends a request as the page's script does, and returns the response.
fn post_from_page(browser: &mut Browser, route: &str, body: &Value) -> Value {
    let headers = json!({ "content-type": "application/json", "ringkeeper-page": "1" });
    let request = json!({ "method": "POST", "headers": headers, "body": body.to_string() });
    browser.value(&format!("fetch({route:?}, {request}).then((answer) => answer.json())"))
}

/// Makes the page's script request a change as `user`. Returns the problem that the server reports, or null.
fn change_as(browser: &mut Browser, user: &str, path: &str, change: &Value) -> Value {
    let node = post_from_page(browser, "/page/node", &json!({ "path": path, "user": user }));
    let czxid = node["stat"]["czxid"].as_str().unwrap_or_default();
    let body = json!({ "path": path, "czxid": czxid, "user": user, "what": change });
    post_from_page(browser, "/page/change", &body)["problem"].clone()
}

#[track_caller]
fn assert_rejected(problem: &Value, reason: &str) {
    let text = problem.as_str().expect("the change is rejected");
    assert!(text.contains(reason), "{text}");
}

/// Regression: the header had "1 watches, 1 sessions".
#[test]
#[ignore = "needs other programs"]
fn the_header_uses_the_singular_only_for_one() {
    let (server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "");
    browser.wait_for("document.querySelector('#identity').textContent.includes(', 0 watches, 0 sessions,')");

    let mut session = Session::open(server.address());
    session.exists("/", true).expect("the root exists");
    browser.wait_for("document.querySelector('#identity').textContent.includes(', 1 watch, 1 session,')");
}

#[test]
#[ignore = "needs other programs"]
fn user_data_is_never_rendered_as_markup() {
    let (server, page) = start_one(Settings::new());
    let mut session = Session::open(server.address());
    let name = "<img src=x onerror=alert(1)>";
    let data = "</pre><script>document.title='owned'</script>";
    session
        .create(&format!("/{name}"), data.as_bytes(), PERSISTENT)
        .expect("markup is a name like any other");
    session
        .create("/binary", &[0, 255, b'a'], PERSISTENT)
        .expect("the path is free");

    let mut browser = open(&server, page, "#tree=/");
    let link = format!("[...document.querySelectorAll('#children a')].find((link) => link.textContent === {name:?})");
    browser.wait_for(&format!("{link}?.click(), {link} !== undefined"));
    browser.wait_for(&format!("document.querySelector('#data').textContent === {data:?}"));
    browser.value("location.hash = '#tree=/binary'");
    browser.wait_for("document.querySelector('#data').textContent.includes('00 ff 61')");

    assert_eq!(
        browser.value("document.querySelectorAll('img, pre *, #children script').length"),
        0
    );
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// A page user must not inherit the server's own address, which some ACLs trust.
#[test]
#[ignore = "needs other programs"]
fn the_tree_is_shown_and_changed_with_the_page_users_permissions() {
    let (server, page) = start_one(Settings::new().line("ringkeeper.page.writable", true));
    let mut session = Session::open(server.address());
    create_private(&mut session, "/here", "ip", "127.0.0.1");
    create_private(&mut session, "/bob", "digest", "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=");

    let mut browser = open(&server, page, "#tree=/here");
    let problem = "document.querySelector('#problem').textContent";
    browser.wait_for(&format!(
        "{problem}.includes('does not allow this user to read the node')"
    ));

    let set = json!({ "set": { "data": "mine", "version": 0 } });
    for (user, path) in [("", "/bob"), ("bob:wrong", "/bob"), ("", "/here")] {
        let problem = change_as(&mut browser, user, path, &set);
        assert_rejected(&problem, "does not allow this user to make the change");
    }
    assert_eq!(change_as(&mut browser, "bob:pw", "/bob", &set), Value::Null);
    let repeated = change_as(&mut browser, "bob:pw", "/bob", &set);
    assert_rejected(&repeated, "was modified in the meantime");

    // Through the forms: read bob's znode, create a child, and delete the child.
    browser.value("location.hash = '#tree=/bob'; document.querySelector('[name=user]').value = 'bob:pw'");
    // The form holds the previous path until the page has handled the `hashchange` event.
    browser.wait_for("document.querySelector('#place [name=path]').value === '/bob'");
    browser.value("document.querySelector('#place').requestSubmit()");
    browser.wait_for("document.querySelector('#data').textContent === 'mine'");
    browser.value(
        "document.querySelector('#change [name=name]').value = 'child'; \
         document.querySelector('#change').requestSubmit()",
    );
    browser.wait_for("document.querySelector('#children a')?.click(), location.hash === '#tree=/bob/child'");
    wait_for_node(&mut browser, "/bob/child");
    browser.click("#change [name=delete]");
    browser.click("#change [name=confirm]");
    wait_for_node(&mut browser, "/bob");
    browser.wait_for("document.querySelector('#summary').textContent.startsWith('0 children')");
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// Sends a request that another site's script or an older browser could send. Returns the status and the response text.
fn request(page: SocketAddr, head: &str, body: &str) -> (u16, String) {
    let text = format!(
        "{head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (status, head, body) = exchange(page, text.as_bytes());
    (status, head + &String::from_utf8_lossy(&body))
}

#[test]
fn other_sites_learn_nothing_and_change_nothing() {
    let (_server, page) = start_one(Settings::new());
    let query = r#"{"path":"/"}"#;
    let page_headers = format!("Host: {page}\r\nContent-Type: application/json\r\nringkeeper-page: 1");

    // The page's own requests.
    let (status, _) = request(page, &format!("GET /page/now HTTP/1.1\r\nHost: {page}"), "");
    assert_eq!(status, 200);
    let (status, _) = request(page, &format!("POST /page/node HTTP/1.1\r\n{page_headers}"), query);
    assert_eq!(status, 200);

    // DNS rebinding: another site's name resolves to this address.
    let (status, _) = request(page, "GET /page/now HTTP/1.1\r\nHost: rebound.example", "");
    assert_eq!(status, 403);

    // A request that an HTML form can send.
    let form = format!("POST /page/node HTTP/1.1\r\nHost: {page}\r\nContent-Type: text/plain");
    let (status, _) = request(page, &form, query);
    assert_eq!(status, 403);

    // A CORS preflight.
    let (status, answer) = request(page, &format!("OPTIONS /page/node HTTP/1.1\r\nHost: {page}"), "");
    assert_eq!(status, 404, "{answer}");
    assert!(!answer.to_lowercase().contains("access-control"), "{answer}");

    // The page is read-only by default.
    let (status, answer) = request(page, &format!("POST /page/change HTTP/1.1\r\n{page_headers}"), CREATE);
    assert_eq!(status, 403, "{answer}");
    assert!(answer.contains("ringkeeper.page.writable"), "{answer}");
}

/// A script that returns the lowest contrast between any text and the background, and whether the background is dark.
///
/// The numbers in `luminance` and `contrast` are from WCAG 2's "relative luminance" and "contrast ratio".
const CONTRAST: &str = "(() => {
    // Converts an sRGB channel, from 0 to 1, to linear light.
    const linear = (channel) => channel <= 0.04045 ? channel / 12.92 : ((channel + 0.055) / 1.055) ** 2.4;
    // Takes a colour such as `rgb(0, 128, 255)`. The result is 0 for black and 1 for white.
    const luminance = (colour) => {
        const channels = colour.match(/[\\d.]+/g).slice(0, 3);
        const [red, green, blue] = channels.map((channel) => linear(channel / 255));
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
    };
    const contrast = (lighter, darker) => (lighter + 0.05) / (darker + 0.05);

    const background = luminance(getComputedStyle(document.body).backgroundColor);
    const hasText = (element) => element.checkVisibility() && element.innerText;
    const contrasts = [...document.querySelectorAll('body *')].filter(hasText).map((element) => {
        const text = luminance(getComputedStyle(element).color);
        return text > background ? contrast(text, background) : contrast(background, text);
    });

    const DARK_LUMINANCE_MAX = 0.15;
    return { least: Math.min(...contrasts), isDark: background < DARK_LUMINANCE_MAX };
})()";

/// The lowest contrast that WCAG 2 allows for text at level AA.
const CONTRAST_MIN: f64 = 4.5;

/// A script that returns the name of the focused control, and the style of its focus ring.
const FOCUS: &str = "(() => {
    const { id, name, type, hash, role } = document.activeElement;
    return { what: hash || id || name || type || role, ring: getComputedStyle(document.activeElement).outlineStyle };
})()";

#[test]
#[ignore = "needs other programs"]
fn the_page_is_readable_in_dark_mode_and_usable_by_keyboard() {
    let (server, page) = start_one(Settings::new());
    let mut browser = open(&server, page, "");
    browser.wait_for("document.querySelector('h1').textContent === 'This server is running in standalone mode.'");

    for scheme in ["light", "dark"] {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        browser.call("Emulation.setEmulatedMedia", json!({ "features": [feature] }));
        let found = browser.value(CONTRAST);
        assert_eq!(found["isDark"], scheme == "dark");
        assert!(
            found["least"].as_f64().is_some_and(|least| least >= CONTRAST_MIN),
            "{scheme}: {found}"
        );
    }

    wait_in_section(
        &mut browser,
        "#tree",
        "document.querySelector('#node:not([inert], [hidden])') !== null",
    );

    // The Tab key must reach every control from the top of the page. 40 presses are enough to pass them all.
    let mut reached = Vec::new();
    for _ in 0..40 {
        browser.press("Tab");
        let focus = browser.value(FOCUS);
        assert!(
            focus["ring"] != "none" || focus["what"].is_null(),
            "no focus ring: {focus}"
        );
        reached.push(focus["what"].as_str().unwrap_or_default().to_owned());
    }

    for expected in [
        "#members", "#tree", "window", "slider", "path", "user", "submit", "data",
    ] {
        assert!(
            reached.iter().any(|control| control == expected),
            "{expected} is not reached: {reached:?}"
        );
    }
}

/// Returns the `zoo.cfg` of a server whose only client port is a TLS port, and whose page is writable.
fn tls_only_config(authority: &Authority, data_dir: &Path, secure_port: u16, page: SocketAddr) -> String {
    let mut text = format!(
        "dataDir={}\nsecureClientPort={secure_port}\nsecureClientPortAddress=127.0.0.1\nringkeeper.page.writable=true\n\
         superDigest={SUPER_DIGEST}\nadmin.serverAddress={}\nadmin.serverPort={}\n",
        data_dir.display(),
        page.ip(),
        page.port()
    );
    for (key, value) in authority.settings("ssl.", "server") {
        text.push_str(&format!("{key}={value}\n"));
    }
    text
}

/// The page makes changes through a client connection, which needs TLS here. It presents the server's certificate.
#[test]
#[ignore = "needs other programs"]
fn the_page_changes_nodes_where_clients_need_tls() {
    let authority = authority();
    let page = free_address();
    let folder = tempfile::tempdir().expect("there is room");
    let port = free_address().port();
    let file = folder.path().join("zoo.cfg");
    let text = tls_only_config(&authority, &folder.path().join("data"), port, page);
    std::fs::write(&file, text).expect("it is ours");

    let mut server = Command::new(env!("CARGO_BIN_EXE_ringkeeper"))
        .arg("server")
        .arg(&file)
        .stderr(Stdio::null())
        .spawn()
        .expect("it runs");
    let began = Instant::now();
    while TcpStream::connect(page).is_err() || get(page, "/ready").0 != 200 {
        assert!(began.elapsed() < LIMIT, "it does not become ready");
        thread::sleep(Duration::from_millis(20));
    }

    let head = format!(
        "POST /page/change HTTP/1.1\r\nHost: {page}\r\nAuthorization: digest super:secret\r\n\
         Content-Type: application/json\r\nringkeeper-page: 1"
    );
    let (status, answer) = request(page, &head, CREATE);
    server.kill().expect("the child is ours to kill");
    server.wait().expect("the child is ours to wait for");
    assert_eq!(status, 200, "{answer}");
    assert!(answer.contains(r#""problem":null"#), "{answer}");
}
