//! Tests of the pages in which monitoring reads large tables.

use futures_channel::oneshot;
use status::command::FourLetterCommand;
use status::scan::{Page, Row, Scan, SessionScope};
use tree::session::SessionTracker;

use super::*;
use crate::frontend::inspect::status_query::{Requester, WAITING_MAX};

/// Enough entries that a table needs three pages.
const ENTRIES: usize = 2 * work::SLICE_UNITS as usize + 1;
const TICK_MS: i64 = 2000;

/// Reads all pages from `first` on, and checks that each counts its work and takes at most one slice.
fn read_all(first: Scan, mut read: impl FnMut(Scan) -> Page) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut next = Some(first);
    while let Some(scan) = next {
        let slice = Slice::begin();
        let page = read(scan);
        let units = slice.units();
        let row_count = page.rows.len() as u64;
        assert!(units >= row_count, "{units} units for {row_count} rows");
        assert!(units <= work::SLICE_UNITS, "{units} units");
        rows.extend(page.rows);
        next = page.next;
    }
    rows
}

/// Submits a status query. Returns false if it is refused, which closes its channel.
fn is_accepted(harness: &mut Harness, command: FourLetterCommand) -> bool {
    let (reply, mut report) = oneshot::channel();
    let requester = Requester::Thread(reply);
    harness.frontend.query_status(requester, command, Now::read());
    report.try_recv().is_ok()
}

#[test]
fn every_table_is_read_in_pages_of_one_slice() {
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut tracker = SessionTracker::new(TICK_MS);
    let mut clients: Vec<Client> = (0..ENTRIES).map(|_| harness.connect()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        harness.send(client, 1, &watch("/a"));
        tracker.track(client.session, SESSION_TIMEOUT_MS, Millis::new(0));
        let quota = format!("/zookeeper/quota/{number}");
        let limits = format!("{quota}/zookeeper_limits");
        harness.commit(client.session, None, create_txn(&quota));
        harness.commit(client.session, None, create_txn(&limits));
    }

    let mut read = |scan| match scan {
        Scan::Expiries(scope, first) => Page::of_expiries(&tracker, scope, first),
        scan => harness.frontend.read_page(scan),
    };
    for scan in [
        Scan::Connections(0),
        Scan::Timeouts(0),
        Scan::Watches(0),
        Scan::Watchers(0),
        Scan::Sessions(SessionId::NONE),
        Scan::Quotas(String::new()),
        Scan::Expiries(SessionScope::Global, 0),
    ] {
        assert_eq!(read_all(scan.clone(), &mut read).len(), ENTRIES, "{scan:?}");
    }

    read_all(Scan::ResetStats(0), read);
    assert!(harness.frontend.conns.iter().all(|conn| conn.stats().sent == 0));
}

#[test]
fn a_scan_finds_the_watches_that_stay_while_others_are_removed() {
    let mut harness = Harness::new();
    let mut leaving = harness.connect();
    let mut staying = harness.connect();
    for path in (0..ENTRIES).map(|number| format!("/{number}")) {
        harness.send(&mut leaving, 1, &watch(&path));
        harness.send(&mut staying, 1, &watch(&path));
    }

    let first_page = harness.frontend.read_page(Scan::Watches(0));
    let has_watches_left = harness.frontend.disconnect(leaving.id);
    assert!(has_watches_left);
    let next = first_page.next.expect("there are more pages");
    let later_rows = read_all(next, |scan| harness.frontend.read_page(scan));

    let stays = |row: &Row| matches!(row, Row::Watch(_, session, _) if *session == staying.session);
    let staying_on_first_page = first_page.rows.iter().filter(|row| stays(row)).count();
    assert!(later_rows.iter().all(stays));
    assert_eq!(staying_on_first_page + later_rows.len(), ENTRIES);
}

#[test]
fn a_full_lane_refuses_only_its_own_commands() {
    let mut harness = Harness::new();
    for _ in 0..WAITING_MAX {
        assert!(is_accepted(&mut harness, FourLetterCommand::Wchp));
    }

    assert!(!is_accepted(&mut harness, FourLetterCommand::Wchp));
    assert!(is_accepted(&mut harness, FourLetterCommand::Mntr));
    assert!(is_accepted(&mut harness, FourLetterCommand::Stat));
    assert!(is_accepted(&mut harness, FourLetterCommand::Srvr));
}
