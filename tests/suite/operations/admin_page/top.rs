//! The top clients and paths of the admin web page.

use std::net::SocketAddr;

use serde_json::Value;
use support::client::Session;
use support::http::get;
use support::server::Settings;
use support::wait;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode, record};

use super::charts::status;
use super::{open, start_one, wait_in_section};

/// Returns the lists. Like an open page, it makes the server collect its samples every second.
fn lists(page: SocketAddr) -> Value {
    status(page);
    serde_json::from_str(&get(page, "/page/heaviest").1).expect("the response is JSON")
}

/// Waits for the first collection of samples, which only marks the start of the measured period.
fn wait_for_first_collection(page: SocketAddr) {
    wait::until("the first collection", || !lists(page).is_null());
}

/// Sends all requests, and then reads their replies.
fn pipeline(session: &mut Session, requests: &[(i32, Vec<u8>)]) {
    for (op, body) in requests {
        session.send(*op, body);
    }
    for _ in requests {
        session.receive_reply().expect("the server replies");
    }
}

/// Regression: only a znode and its parent were counted, so this load had no row.
#[test]
#[ignore = "needs other programs"]
fn a_load_on_many_branches_is_listed_as_their_subtree() {
    let (server, page) = start_one(Settings::new());
    let mut session = Session::open(server.address());
    session.create("/topics", b"", PERSISTENT).expect("the path is free");
    wait_for_first_collection(page);

    let read = |topic| (opcode::EXISTS, record::read(&format!("/topics/t{topic}/state"), false));
    let reads: Vec<_> = (0..500).map(read).collect();
    for _ in 0..20 {
        pipeline(&mut session, &reads);
    }

    let mut browser = open(&server, page, "");
    let is_listed = "document.querySelector('#paths td')?.textContent === '/topics/*'";
    wait_in_section(&mut browser, "#heaviest", is_listed);
}

/// Regression: the reply to a read that waited for an earlier write was not counted.
#[test]
fn the_replies_of_pipelined_requests_are_counted() {
    const VALUE_LEN: usize = 100_000;
    let (server, page) = start_one(Settings::new());
    let mut session = Session::open(server.address());
    session
        .create("/large", &vec![0; VALUE_LEN], PERSISTENT)
        .expect("the path is free");
    wait_for_first_collection(page);

    let set = (opcode::SET_DATA, record::set_data("/", b"", ANY_VERSION));
    let read = (opcode::GET_DATA, record::read("/large", false));
    let pairs = vec![[set, read]; 50].concat();
    for _ in 0..20 {
        pipeline(&mut session, &pairs);
    }

    let (path, client) = wait::value("a row for /large", || {
        let lists = lists(page);
        let path = lists["paths"].as_array()?.iter().find(|row| row["path"] == "/large")?;
        Some((path.clone(), lists["clients"][0].clone()))
    });
    let figure = |row: &Value, name: &str| row[name].as_f64().expect("it is a number");
    // The rate of requests is rounded to a whole number.
    let values_per_s = figure(&path, "bytes") / VALUE_LEN as f64;
    let requests_per_s = figure(&path, "requests");
    let tolerance = 0.5 + requests_per_s / 100.0;
    assert!(values_per_s > 0.1, "{path}");
    assert!((values_per_s - requests_per_s).abs() <= tolerance, "{path}");
    assert!(figure(&client, "bytes") >= figure(&path, "bytes"), "{client}");
}
