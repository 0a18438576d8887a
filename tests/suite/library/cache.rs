//! The cache of a subtree. `shared_config` counts its requests, and the simulator checks it under faults.

use client::{Acl, ClientError, Code, CreateMode, perms};
use futures_lite::future::{block_on, poll_once};
use recipe::Cache;
use recipe::view::{Depth, ZnodeChange};
use support::server::Settings;
use support::wait::until;

use super::{connect, create, finishes};
use crate::start;

fn next_changes(cache: &Cache) -> Vec<String> {
    let describe = |change| match change {
        ZnodeChange::Created(path, _) => format!("+{path}"),
        ZnodeChange::Updated(path, _) => format!("~{path}"),
        ZnodeChange::Deleted(path, _) => format!("-{path}"),
    };
    finishes(cache.changed()).expect("the cache runs").into_iter().map(describe).collect()
}

#[test]
fn a_transaction_is_reported_as_a_whole_and_within_the_depth() {
    let server = start(Settings::new());
    let (client, mode) = (connect(&server), CreateMode::Persistent);
    for path in ["/c", "/c/set", "/c/gone", "/c/set/old"] {
        create(&client, path, mode).unwrap();
    }
    let [all, one] = [Depth::All, Depth::One].map(|depth| finishes(Cache::start(&client, "/c", depth)).unwrap());
    assert!(block_on(poll_once(all.changed())).is_none() && one.get("set/old").is_none());
    let before = all.snapshot();
    let transaction = client.transaction().delete("/c/gone", None).set_data("/c/set", b"1", None);
    block_on(transaction.create("/c/set/new", b"", mode).create("/cousin", b"", mode).commit()).unwrap();
    assert_eq!(next_changes(&all), ["-gone", "~set", "+set/new"]);
    assert_eq!(next_changes(&one), ["-gone", "~set"]);
    assert_eq!(all.snapshot().view().diff(before.view()).len(), 3, "a snapshot does not change");
    for count in 0..20 {
        block_on(client.set_data("/c/set", &[count], None)).unwrap();
        block_on(one.sync()).unwrap();
        assert_eq!(one.get("set").unwrap().data, [count]);
    }
    finishes(all.sync()).unwrap();
    assert_eq!(next_changes(&all), ["~set"]);
    block_on(client.close());
    assert_eq!(finishes(all.changed()), Err(ClientError::SessionExpired));
    assert!(finishes(Cache::start(&client, "/c", Depth::All)).is_err());
}

#[test]
fn a_dropped_cache_removes_its_watch() {
    let server = start(Settings::new());
    let client = connect(&server);
    drop(finishes(Cache::start(&client, "/", Depth::All)).unwrap());
    let events = client.events();
    until("changes cause no events", || block_on(client.set_data("/", b"", None)).is_ok() && events.take().is_none());
}

#[test]
fn an_unreadable_znode_is_named_and_does_not_stop_the_cache() {
    let server = start(Settings::new());
    let client = connect(&server);
    block_on(client.ensure("/c/secret", CreateMode::Persistent)).unwrap();
    block_on(client.set_acl("/c/secret", &[Acl::new(perms::WRITE, "world", "anyone")], None)).unwrap();
    let denied = ClientError::refused(Code::NoAuth.to_i32(), "/c/secret");
    assert_eq!(finishes(Cache::start(&client, "/c/secret", Depth::All)).unwrap_err(), denied);
    let cache = finishes(Cache::start(&client, "/c", Depth::All)).unwrap();
    assert_eq!(recipe::config::from_snapshot(&cache.snapshot()), Err(denied));
    create(&client, "/c/open", CreateMode::Persistent).unwrap();
    assert_eq!(next_changes(&cache), ["+open"]);
    block_on(client.remove("/c/secret")).unwrap();
    until("the cache notices that it is gone", || cache.snapshot().check_access().is_ok());
}
