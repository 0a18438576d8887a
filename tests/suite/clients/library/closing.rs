//! The client and the recipes after `close`.
//!
//! Regression: they reported `SessionExpired`, so a program could not tell whether a retry would help.

use std::pin::pin;

use client::{ClientError, Code, CreateMode, WatchScope, members};
use futures_lite::future::{block_on, poll_once};
use proto::record::NO_WATCH;
use recipe::queue::Queue;
use recipe::topic::{Retention, Topic};
use recipe::view::Depth;
use recipe::{Cache, Election, Lock, Mode, Registration, barrier};
use support::server::Settings;

use super::roots::{RECIPES, use_recipe};
use super::{connect, wait_on};
use crate::start;

#[track_caller]
fn assert_closed<T>(operation: impl Future<Output = Result<T, ClientError>>) {
    assert_eq!(wait_on(operation).err(), Some(ClientError::closed()));
}

#[test]
fn every_operation_and_recipe_reports_that_the_client_is_closed() {
    let server = start(Settings::new());
    let client = connect(&server);
    block_on(client.close());

    for client in [client.clone(), client.retrying()] {
        assert_closed(client.connected());
        assert_closed(client.get("/a", NO_WATCH));
        assert_closed(client.exists("/a", NO_WATCH));
        assert_closed(client.children("/a", NO_WATCH));
        assert_closed(client.get_acl("/a"));
        assert_closed(client.sync("/a"));
        assert_closed(client.watch("/a", WatchScope::Znode));
        assert_closed(client.create_znode("/a", b"", CreateMode::Persistent));
        assert_closed(client.ensure("/a", CreateMode::Persistent));
        assert_closed(client.set_data("/a", b"", None));
        assert_closed(client.set_acl("/a", &client.default_acl(), None));
        assert_closed(client.delete("/a", None));
        assert_closed(client.remove("/a"));
        assert_closed(client.delete_recursive("/a"));
        assert_closed(client.transaction().check("/a", None).commit());
        assert_closed(members::current(&client));
        assert_closed(members::change(&client, &members::MembershipChange::default(), None));

        for recipe in RECIPES {
            assert_eq!(
                use_recipe(recipe, &client, "/a"),
                Err(ClientError::closed()),
                "{recipe}"
            );
        }
    }
}

#[test]
fn closing_ends_the_recipes_that_run_in_the_background() {
    let server = start(Settings::new());
    let client = connect(&server);
    let cache = wait_on(Cache::start(&client, "/cache", Depth::All)).unwrap();
    let registration = wait_on(Registration::start(&client, "/member", b"")).unwrap();
    let election = Election::join(&client, "/election", "me").unwrap();
    let term = wait_on(election.elected()).unwrap();

    block_on(client.close());

    assert_closed(cache.changed());
    assert_closed(cache.sync());
    assert_eq!(wait_on(registration.failed()), ClientError::closed());
    wait_on(registration.deregister());
    wait_on(term.lost());
    assert_closed(election.elected());
    assert_closed(election.while_leader(|_term| async {}));
}

#[test]
fn closing_ends_the_operations_that_wait() {
    let server = start(Settings::new());
    let holder = connect(&server);
    let _guard = wait_on(Lock::new(&holder, "/lock", Mode::Exclusive, "holder").lock()).unwrap();
    wait_on(barrier::close(&holder, "/barrier")).unwrap();

    let client = connect(&server);
    let lock = Lock::new(&client, "/lock", Mode::Exclusive, "me");
    let mut queue = Queue::new(&client, "/queue", "me");
    let topic = Topic::new(&client, "/topic", Retention::default());
    let mut subscription = wait_on(topic.subscribe("me", None)).unwrap().unwrap();
    let mut watcher = wait_on(client.watch("/watched", WatchScope::Znode)).unwrap();

    let mut locking = pin!(lock.lock());
    let mut taking = pin!(queue.take(None));
    let mut reading = pin!(topic.read(0, None));
    let mut passing = pin!(barrier::wait(&client, "/barrier", None));
    let mut watching = pin!(watcher.next());
    // Replies arrive in order, so after each sync, every operation can take one more step. None needs this many.
    for _ in 0..30 {
        assert!(block_on(poll_once(&mut locking)).is_none());
        assert!(block_on(poll_once(&mut taking)).is_none());
        assert!(block_on(poll_once(&mut reading)).is_none());
        assert!(block_on(poll_once(&mut passing)).is_none());
        assert!(block_on(poll_once(&mut watching)).is_none());
        wait_on(client.sync("/")).unwrap();
    }

    block_on(client.close());

    assert_closed(locking);
    assert_closed(taking);
    assert_closed(reading);
    assert_closed(passing);
    assert_closed(watching);
    assert_closed(subscription.confirm(1));
}

/// Programs for earlier versions may end their loops on this code.
#[test]
fn a_closed_client_keeps_the_code_of_an_expired_session() {
    assert!(ClientError::closed().is(Code::SessionExpired));
    assert_eq!(ClientError::closed().code(), ClientError::SessionExpired.code());
}
