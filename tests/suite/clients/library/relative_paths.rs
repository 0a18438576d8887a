//! The ways to write a path below the root of a cache or of shared configuration.

use client::{Client, CreateMode};
use futures_lite::future::block_on;
use proto::record::NO_WATCH;
use recipe::Cache;
use recipe::config::{self, Settings as SharedSettings};
use recipe::view::{Depth, View};
use support::server::Settings;

use super::{connect, wait_on};
use crate::start;

/// Returns the paths of all znodes below `root`.
fn paths_below(client: &Client, root: &str) -> Vec<String> {
    let View(znodes) = block_on(View::read(client, root, Depth::All, NO_WATCH)).expect("the server runs");
    znodes.into_keys().collect()
}

/// Regression: only `db/url` found the znode.
#[test]
fn a_cache_ignores_slashes_at_the_ends_of_a_path() {
    let server = start(Settings::new());
    let client = connect(&server);
    block_on(client.ensure("/shop/db/url", CreateMode::Persistent)).unwrap();
    let znode = block_on(client.get("/shop/db/url", NO_WATCH)).unwrap();
    let cache = wait_on(Cache::start(&client, "/shop", Depth::All)).unwrap();

    for path in ["db/url", "/db/url", "db/url/", "/db/url/"] {
        assert_eq!(cache.get(path), znode, "{path}");
    }
    // Every path is below the root.
    for path in ["/shop/db/url", "/", ""] {
        assert_eq!(cache.get(path), None, "{path}");
    }
}

/// Regression: a key with a slash was not removed, without an error. With a leading slash, it could not be set.
#[test]
fn a_setting_can_be_named_by_its_path_in_both_layouts() {
    let server = start(Settings::new());
    let client = connect(&server);
    for stored in ["db/url", "db.url"] {
        for key in ["db.url", "db/url", "/db/url", "/db.url"] {
            block_on(client.ensure(&format!("/shop/{stored}"), CreateMode::Persistent)).unwrap();
            let paths = paths_below(&client, "/shop");

            wait_on(config::write(&client, "/shop", &[(key.into(), "x".into())], &[])).unwrap();
            let settings = block_on(config::read(&client, "/shop", NO_WATCH)).unwrap();
            let expected = SharedSettings::from([("db.url".into(), "x".into())]);
            assert_eq!(settings, expected, "{key} in {stored}");
            assert_eq!(paths_below(&client, "/shop"), paths, "{key} in {stored}");

            wait_on(config::write(&client, "/shop", &[], &[key.into()])).unwrap();
            assert!(paths_below(&client, "/shop").is_empty(), "{key} in {stored}");
        }
    }

    wait_on(config::write(&client, "/shop", &[("/db/new".into(), "x".into())], &[])).unwrap();
    assert_eq!(paths_below(&client, "/shop"), ["db", "db/new"]);
}
