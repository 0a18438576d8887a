//! The admin web page in a real browser: what it displays while members stop and start, and that user data never
//! becomes markup.

mod charts;
mod recipes;
mod states;

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::browser::Browser;
use support::client::Session;
use support::command;
use support::ensemble::{self, Ensemble};
use support::http::get;
use support::peers;
use support::server::{Server, Settings, free_address};
use support::wire::{Writer, opcode};

use crate::security::admin_access::SUPER_DIGEST;
use crate::security::tls::authority;
use crate::{start, under_test};

const LIMIT: Duration = Duration::from_secs(120);

/// Prepares three members with admin ports. Their member lists include the client addresses.
fn prepare_three() -> Ensemble {
    // The load of a starting browser must not replace the leader.
    let settings = ensemble::Settings::new()
        .admin_port()
        .line("ringkeeper.suspectAfterMs", 60_000);
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    let lines: Vec<String> = (0..3).map(|index| ensemble.line(index)).collect();
    for index in 0..3 {
        let own = lines.iter().filter_map(|line| line.split_once('='));
        ensemble.change_settings(index, |settings| {
            own.fold(settings, |settings, (key, value)| settings.line(key, value))
        });
    }
    ensemble
}

/// Waits until the page's status headline contains all of `parts`.
fn wait_for_headline(browser: &mut Browser, parts: &[&str]) {
    browser.wait_for(&format!(
        "{parts:?}.every((part) => document.querySelector('h1').textContent.includes(part))"
    ));
}

#[test]
fn the_script_passes_its_type_checker_and_its_linter() {
    let rules = peers::sources().join("web/eslint.config.js");
    command::run(peers::web_tool("tsc").args(["--project", "."]), LIMIT).expect_success("tsc");
    command::run(peers::web_tool("eslint").arg("--config").arg(rules).arg("."), LIMIT).expect_success("eslint");
}

#[test]
fn the_page_shows_how_an_ensemble_loses_its_leader_and_gets_another() {
    let mut ensemble = prepare_three();
    for index in 0..3 {
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_agreement();
    let here = (leader + 1) % 3;
    let name = |index: usize| format!("erver {} ", index + 1);
    let directory = ensemble.member(here).directory().join("browser");
    let mut browser = Browser::open(&directory, &format!("http://{}/", ensemble.admin_address(here)));
    wait_for_headline(
        &mut browser,
        &[&name(leader), "is the leader. All 3 members are serving."],
    );
    assert_eq!(browser.take_errors(), [""; 0]);

    let page = ensemble.admin_address(here);
    let uptime_ms = || charts::status(page)["server"]["uptime_ms"].as_u64().unwrap();
    let uptime_before_ms = uptime_ms();
    ensemble.kill(leader);
    let next = ensemble.wait_for_leader();
    let parts = [
        format!("{}is the leader", name(next)),
        format!("{}is not responding", name(leader)),
        "If one more member fails".to_owned(),
    ];
    wait_for_headline(&mut browser, &parts.each_ref().map(String::as_str));
    browser.wait_for("document.querySelector('#members tbody').innerText.includes('not responding')");
    // Regression: the uptime restarted with each election.
    assert!(uptime_ms() >= uptime_before_ms);

    let other = 3 - leader - here;
    ensemble.kill(other);
    wait_for_headline(
        &mut browser,
        &[
            "has had no leader since ",
            ". It serves no clients. 1 of 3 voting members is responding.",
        ],
    );

    ensemble.restart(leader);
    ensemble.restart(other);
    wait_for_headline(&mut browser, &["is the leader. All 3 members are serving."]);

    // Kill and restart the server that serves the page.
    ensemble.kill(here);
    wait_for_headline(&mut browser, &["This server has not responded since"]);
    ensemble.restart(here);
    wait_for_headline(&mut browser, &["is the leader. All 3 members are serving."]);
}

/// Starts a server with an admin port. Returns the server and that port's address.
fn start_one(settings: Settings) -> (Server, SocketAddr) {
    let page = free_address();
    (start(settings.admin_port(page)), page)
}

fn open(server: &Server, page: SocketAddr, hash: &str) -> Browser {
    Browser::open(&server.directory().join("browser"), &format!("http://{page}/{hash}"))
}

/// Creates a znode that only this identity may read.
fn create_for(session: &mut Session, path: &str, scheme: &str, id: &str) {
    let acl = Writer::new().int(1).int(31).string(scheme).string(id).done();
    let body = Writer::new()
        .string(path)
        .buffer(Some(b"a secret"))
        .raw(&acl)
        .int(0)
        .done();
    session.call(opcode::CREATE, &body).expect("the path is free");
}

#[test]
fn user_data_is_never_rendered_as_markup() {
    let (server, page) = start_one(Settings::new());
    let mut session = Session::open(server.address());
    let name = "<img src=x onerror=alert(1)>";
    let data = "</pre><script>document.title='owned'</script>";
    session
        .create(&format!("/{name}"), data.as_bytes(), 0)
        .expect("markup is a name like any other");
    session.create("/binary", &[0, 255, b'a'], 0).expect("the path is free");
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
    assert_eq!(browser.take_errors(), [""; 0]);
}

/// A page user must not inherit the server's own address, which some ACLs trust.
#[test]
fn the_tree_is_shown_and_changed_with_the_page_users_permissions() {
    let (server, page) = start_one(Settings::new().line("ringkeeper.page.writable", true));
    let mut session = Session::open(server.address());
    create_for(&mut session, "/here", "ip", "127.0.0.1");
    create_for(&mut session, "/bob", "digest", "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=");
    let mut browser = open(&server, page, "#tree=/here");
    let problem = "document.querySelector('#problem').textContent";
    browser.wait_for(&format!(
        "{problem}.includes('does not allow this user to read the node')"
    ));
    let mut change = |path: &str, user: &str, what: Value| {
        let body = json!({ "path": path, "user": user, "what": what }).to_string();
        let headers = json!({ "content-type": "application/json", "ringkeeper-page": "1" });
        let request = json!({ "method": "POST", "headers": headers, "body": body });
        browser.value(&format!(
            "fetch('/page/change', {request}).then((answer) => answer.json())"
        ))["problem"]
            .clone()
    };
    let set = json!({ "set": { "data": "mine", "version": 0 } });
    let denied = "does not allow this user to make the change";
    for user in ["", "bob:wrong"] {
        assert!(
            change("/bob", user, set.clone())
                .as_str()
                .expect("the change is rejected")
                .contains(denied)
        );
    }
    assert!(
        change("/here", "", set.clone())
            .as_str()
            .expect("the change is rejected")
            .contains(denied)
    );
    assert_eq!(change("/bob", "bob:pw", set.clone()), Value::Null);
    assert!(
        change("/bob", "bob:pw", set)
            .as_str()
            .expect("the change is rejected")
            .contains("was modified in the meantime")
    );

    // Through the forms: read bob's znode, create a child, and delete the child.
    browser.value("location.hash = '#tree=/bob'; document.querySelector('[name=user]').value = 'bob:pw'");
    // The form holds the previous path until the page has handled the `hashchange` event.
    browser.wait_for("document.querySelector('#place [name=path]').value === '/bob'");
    browser.value("document.querySelector('#place').requestSubmit()");
    browser.wait_for("document.querySelector('#data').textContent === 'mine'");
    browser.value("document.querySelector('#change [name=name]').value = 'child'; document.querySelector('#change').requestSubmit()");
    browser.wait_for("document.querySelector('#children a')?.click(), location.hash === '#tree=/bob/child'");
    browser.wait_for("document.querySelector('#above').textContent.includes('child')");
    browser.wait_for("document.querySelector('#change [name=delete]').click(), location.hash === '#tree=/bob'");
    browser.wait_for("document.querySelector('#summary').textContent.startsWith('0 children')");
    assert_eq!(browser.take_errors(), [""; 0]);
}

/// Sends a request that another site's script or an older browser could send. Returns the status and the response text.
fn request(page: SocketAddr, head: &str, body: &str) -> (u16, String) {
    let text = format!(
        "{head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (status, head, body) = support::http::exchange(page, text.as_bytes());
    (status, head + &String::from_utf8_lossy(&body))
}

#[test]
fn other_sites_learn_nothing_and_change_nothing() {
    let (_server, page) = start_one(Settings::new());
    let question = r#"{"path":"/"}"#;
    let json = "Content-Type: application/json\r\nringkeeper-page: 1";
    assert_eq!(
        request(page, &format!("GET /page/now HTTP/1.1\r\nHost: {page}"), "").0,
        200
    );
    assert_eq!(
        request(
            page,
            &format!("POST /page/node HTTP/1.1\r\nHost: {page}\r\n{json}"),
            question
        )
        .0,
        200
    );
    // DNS rebinding: another site's name resolves to this address.
    assert_eq!(
        request(page, "GET /page/now HTTP/1.1\r\nHost: rebound.example", "").0,
        403
    );
    // A request that an HTML form can send.
    let form = format!("POST /page/node HTTP/1.1\r\nHost: {page}\r\nContent-Type: text/plain");
    assert_eq!(request(page, &form, question).0, 403);
    let (status, answer) = request(page, &format!("OPTIONS /page/node HTTP/1.1\r\nHost: {page}"), "");
    assert!(
        status == 404 && !answer.to_lowercase().contains("access-control"),
        "{answer}"
    );
    let change = r#"{"path":"/a","user":"","what":{"create":{"data":""}}}"#;
    let (status, answer) = request(
        page,
        &format!("POST /page/change HTTP/1.1\r\nHost: {page}\r\n{json}"),
        change,
    );
    assert!(status == 403 && answer.contains("ringkeeper.page.writable"), "{answer}");
}

/// A script that returns the lowest contrast between any text and the background, by the WCAG 2 formula.
const CONTRAST: &str = "(() => {
    const light = (colour) => {
        const parts = colour.match(/[\\d.]+/g).slice(0, 3).map((part) => part / 255);
        const [red, green, blue] = parts.map((part) => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
    };
    const ground = light(getComputedStyle(document.body).backgroundColor);
    const texts = [...document.querySelectorAll('body *')].filter((one) => one.checkVisibility() && one.innerText);
    const contrasts = texts.map((one) => light(getComputedStyle(one).color)).map((ink) => Math.max(ink / ground, ground / ink));
    return { least: Math.min(...contrasts), isDark: ground < 0.2 };
})()";

#[test]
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
            found["least"].as_f64().is_some_and(|least| least >= 4.5),
            "{scheme}: {found}"
        );
    }
    // The tree is loaded when it becomes visible.
    browser.wait_for("document.querySelector('#tree').scrollIntoView({ behavior: 'instant' }), !document.querySelector('#node').hidden");
    // The Tab key must reach every control from the top of the page.
    let mut reached = Vec::new();
    for _ in 0..40 {
        browser.press("Tab");
        let focus = browser.value(
            "(({ id, name, type, hash, role }) => ({ what: hash || id || name || type || role, ring: getComputedStyle(document.activeElement).outlineStyle }))(document.activeElement)",
        );
        assert!(
            focus["ring"] != "none" || focus["what"].is_null(),
            "no focus ring: {focus}"
        );
        reached.push(focus["what"].as_str().unwrap_or_default().to_owned());
    }
    for what in [
        "#members", "#tree", "window", "slider", "path", "user", "submit", "data",
    ] {
        assert!(
            reached.iter().any(|one| one == what),
            "{what} is not reached: {reached:?}"
        );
    }
}

/// Clients need TLS and a certificate. So does the page's own connection, which uses the server's certificate.
#[test]
fn the_page_changes_nodes_where_clients_need_tls() {
    let authority = authority();
    let page = free_address();
    let folder = tempfile::tempdir().expect("there is room");
    let port = free_address().port();
    let mut text = format!(
        "dataDir={}\nsecureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nringkeeper.page.writable=true\n\
         superDigest={SUPER_DIGEST}\nadmin.serverAddress={}\nadmin.serverPort={}\n",
        folder.path().join("data").display(),
        page.ip(),
        page.port()
    );
    for (key, value) in authority.settings("ssl.", "server") {
        text.push_str(&format!("{key}={value}\n"));
    }
    let file = folder.path().join("zoo.cfg");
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
    let (status, answer) = request(page, &head, r#"{"path":"/a","user":"","what":{"create":{"data":""}}}"#);
    server.kill().expect("the child is ours to kill");
    server.wait().expect("the child is ours to wait for");
    assert!(status == 200 && answer.contains(r#""problem":null"#), "{answer}");
}
