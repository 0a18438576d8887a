//! The admin web page behind a real nginx, with the configuration of docs/operating/monitoring.md.

use std::net::SocketAddr;

use support::browser::Browser;
use support::nginx::Nginx;
use support::server::{Server, Settings};

use super::{NO_ERRORS, start_one, text_of, wait_for_headline, wait_for_node};

/// Starts nginx in front of the admin port `page`.
fn start_nginx(page: SocketAddr) -> Nginx {
    let manual = include_str!("../../../../docs/operating/monitoring.md");
    let (_, rest) = manual.split_once("```nginx\n").expect("the page has a configuration");
    let (location, _) = rest.split_once("```").expect("the block ends");
    Nginx::start(&location.replace("127.0.0.1:8080", &page.to_string()))
}

fn open_through(nginx: &Nginx, server: &Server, path: &str) -> Browser {
    let url = format!("http://{}{path}", nginx.address());
    Browser::open(&server.directory().join("browser"), &url)
}

/// Regression: the script requested `/page/now` from the proxy's root.
#[test]
#[ignore = "needs other programs"]
fn the_page_works_under_a_path_prefix() {
    let (server, page) = start_one(Settings::new().line("ringkeeper.page.writable", true));
    let nginx = start_nginx(page);
    let mut browser = open_through(&nginx, &server, "/rk/#tree=/");
    wait_for_headline(&mut browser, &["This server is running in standalone mode."]);
    wait_for_node(&mut browser, "/");

    browser.value("document.querySelector('#change [name=name]').value = 'new'");
    browser.click("#change [name=create]");
    browser.wait_for("document.querySelector('#children').textContent.includes('new')");
    browser.click("#children a");
    wait_for_node(&mut browser, "/new");
    assert_eq!(browser.value("location.pathname"), "/rk/");
    assert_eq!(browser.take_errors(), NO_ERRORS);
}

/// Regression: the headline and the tree displayed the HTML source of the proxy's error page.
#[test]
#[ignore = "needs other programs"]
fn a_proxys_error_is_reported_by_its_status() {
    let (mut server, page) = start_one(Settings::new());
    let nginx = Nginx::start(&format!("location / {{ proxy_pass http://{page}; }}"));
    let mut browser = open_through(&nginx, &server, "/");
    wait_for_headline(&mut browser, &["This server is running in standalone mode."]);

    server.kill();
    let status = "A proxy responded for the server, with HTTP status 502";
    wait_for_headline(&mut browser, &["502"]);
    let headline = text_of(&mut browser, "h1");
    assert!(
        headline.starts_with("This server has not responded since"),
        "{headline}"
    );
    assert!(headline.contains(status) && !headline.contains('<'), "{headline}");

    browser.value("location.hash = '#tree=/zookeeper'");
    browser.wait_for("document.querySelector('#problem').textContent !== ''");
    assert_eq!(text_of(&mut browser, "#problem"), status);

    server.restart();
    wait_for_headline(&mut browser, &["This server is running in standalone mode."]);
}
