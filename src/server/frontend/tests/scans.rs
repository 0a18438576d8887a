//! Tests of the pages in which monitoring reads large tables.

use futures_channel::oneshot;
use status::command::FourLetterCommand;
use status::scan::{Page, Row, Scan, SessionScope};
use tree::session::SessionTracker;

use super::*;
use crate::frontend::inspect::status_query::{Requester, WAITING_MAX};

const ENTRIES: usize = 2 * work::SLICE_UNITS as usize + 1;

/// Reads all pages from `first` on, and checks that each counts its work and takes at most one slice.
fn read_all(first: Scan, mut read: impl FnMut(Scan) -> Page) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut next = Some(first);
    while let Some(scan) = next {
        let slice = Slice::begin();
        let page = read(scan);
        assert!(
            (page.rows.len() as u64..=work::SLICE_UNITS).contains(&slice.units()),
            "{} units",
            slice.units()
        );
        rows.extend(page.rows);
        next = page.next;
    }
    rows
}

#[test]
fn every_table_is_read_in_pages_of_one_slice() {
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut tracker = SessionTracker::new(2000);
    let mut clients: Vec<Client> = (0..ENTRIES).map(|_| harness.connect()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        harness.send(client, 1, &watch("/a"));
        tracker.track(client.session, 10_000, Millis::new(0));
        harness.commit(client.session, None, create_txn(&format!("/zookeeper/quota/{number}")));
        harness.commit(
            client.session,
            None,
            create_txn(&format!("/zookeeper/quota/{number}/zookeeper_limits")),
        );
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
    assert!(harness.frontend.conns.iter().all(|conn| conn.stats.sent == 0));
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
    let Page { mut rows, next } = harness.frontend.read_page(Scan::Watches(0));
    assert!(harness.frontend.disconnect(leaving.id), "some of its watches remain");
    let rest = read_all(next.expect("there are more pages"), |scan| {
        harness.frontend.read_page(scan)
    });
    let stays = |row: &Row| matches!(row, Row::Watch(_, session, _) if *session == staying.session);
    rows.retain(stays);
    assert!(rest.iter().all(stays));
    assert_eq!(rows.len() + rest.len(), ENTRIES);
}

#[test]
fn a_full_lane_refuses_only_its_own_commands() {
    let mut harness = Harness::new();
    let mut is_accepted = |command| {
        let (reply, mut report) = oneshot::channel();
        harness
            .frontend
            .query_status(Requester::Thread(reply), command, Now::read());
        report.try_recv().is_ok()
    };
    assert!((0..WAITING_MAX).all(|_| is_accepted(FourLetterCommand::Wchp)));
    assert!(!is_accepted(FourLetterCommand::Wchp));
    assert!(
        [
            FourLetterCommand::Mntr,
            FourLetterCommand::Stat,
            FourLetterCommand::Srvr
        ]
        .into_iter()
        .all(is_accepted)
    );
}
