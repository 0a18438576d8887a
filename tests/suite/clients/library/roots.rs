//! Every recipe at the root of a chroot, and with invalid paths.

use std::time::Duration;

use client::{Client, ClientError, Code, CreateMode};
use futures_lite::future::block_on;
use proto::record::{NO_WATCH, SET_WATCH};
use recipe::barrier::{self, DoubleBarrier};
use recipe::counter::Counter;
use recipe::group::{self, Member};
use recipe::instance::Instance;
use recipe::queue::Queue;
use recipe::semaphore::Layout;
use recipe::topic::{Retention, Topic};
use recipe::view::{Depth, View};
use recipe::{Cache, Election, Lock, Mode, Registration, Semaphore, config, election, services, stripes};
use support::server::Settings;

use super::{connect, wait_on};
use crate::start;

pub(super) const RECIPES: [&str; 13] = [
    "lock",
    "election",
    "semaphore",
    "stripes",
    "barrier",
    "double barrier",
    "counter",
    "queue",
    "topic",
    "config",
    "cache",
    "group",
    "services",
];

/// Uses each operation of the named recipe once at `path`, and returns the first error.
pub(super) fn use_recipe(recipe: &str, client: &Client, path: &str) -> Result<(), ClientError> {
    match recipe {
        "lock" => use_lock(client, path),
        "election" => use_election(client, path),
        "semaphore" => use_semaphore(client, path),
        "stripes" => use_stripes(client, path),
        "barrier" => use_barrier(client, path),
        "double barrier" => use_double_barrier(client, path),
        "counter" => use_counter(client, path),
        "queue" => use_queue(client, path),
        "topic" => use_topic(client, path),
        "config" => use_config(client, path),
        "cache" => use_cache(client, path),
        "group" => use_group(client, path),
        "services" => use_services(client, path),
        _ => unreachable!("{recipe}"),
    }
}

fn use_lock(client: &Client, path: &str) -> Result<(), ClientError> {
    let lock = Lock::new(client, path, Mode::Exclusive, "me");
    let guard = wait_on(lock.lock())?;
    assert!(wait_on(lock.try_lock_for(Duration::from_millis(50)))?.is_none());
    assert_eq!(block_on(election::candidates(client, path))?, ["me"]);
    wait_on(guard.release())?;
    Ok(())
}

fn use_election(client: &Client, path: &str) -> Result<(), ClientError> {
    let election = Election::join(client, path, "me")?;
    drop(wait_on(election.elected())?);
    Ok(())
}

fn use_semaphore(client: &Client, path: &str) -> Result<(), ClientError> {
    let leases = 1;
    let semaphore = Semaphore::new(client, path, leases, Layout::Curator, "me");
    drop(wait_on(semaphore.lock())?);
    Ok(())
}

fn use_stripes(client: &Client, path: &str) -> Result<(), ClientError> {
    let stripe_count = 1;
    assert_eq!(wait_on(stripes::stripe(client, path, stripe_count, "key"))?, "/0");
    Ok(())
}

fn use_barrier(client: &Client, path: &str) -> Result<(), ClientError> {
    wait_on(barrier::close(client, path))?;
    assert_eq!(wait_on(barrier::wait(client, path, Some(client.now())))?, None);
    wait_on(barrier::open(client, path))?;
    wait_on(barrier::wait(client, path, None))?;
    Ok(())
}

fn use_double_barrier(client: &Client, path: &str) -> Result<(), ClientError> {
    let members = 1;
    let barrier = DoubleBarrier::new(client, path, members, "me");
    let entered = wait_on(barrier.enter(None))?.expect("there is no deadline");
    wait_on(barrier.leave(&entered))?;
    Ok(())
}

fn use_counter(client: &Client, path: &str) -> Result<(), ClientError> {
    let mut counter = Counter::new(client, path, None);
    assert_eq!(wait_on(counter.change(|count| Some(count + 1)))?, 1);
    Ok(())
}

fn use_queue(client: &Client, path: &str) -> Result<(), ClientError> {
    let mut queue = Queue::new(client, path, "me");
    let priority = 0;
    wait_on(queue.push(&[b"item"], priority))?;
    let item = wait_on(queue.take(None))?.expect("there is no deadline");
    assert!(wait_on(item.done())?);
    Ok(())
}

fn use_topic(client: &Client, path: &str) -> Result<(), ClientError> {
    let mut topic = Topic::new(client, path, Retention::default());
    wait_on(topic.publish(b"message"))?;
    assert!(wait_on(topic.read(0, None))?.is_some());
    let mut subscription = wait_on(topic.subscribe("me", None))?.expect("there is no deadline");
    wait_on(subscription.confirm(1))?;
    Ok(())
}

fn use_config(client: &Client, path: &str) -> Result<(), ClientError> {
    wait_on(config::write(client, path, &[("db.url".into(), "x".into())], &[]))?;
    assert_eq!(block_on(config::read(client, path, SET_WATCH))?["db.url"], "x");

    wait_on(config::write(client, path, &[], &["db.url".into()]))?;
    assert_eq!(
        block_on(View::read(client, path, Depth::All, NO_WATCH))?,
        View::default()
    );
    Ok(())
}

fn use_cache(client: &Client, path: &str) -> Result<(), ClientError> {
    let cache = wait_on(Cache::start(client, path, Depth::All))?;
    block_on(client.ensure("/a/b", CreateMode::Persistent))?;
    while cache.get("a/b").is_none() {
        wait_on(cache.changed())?;
    }

    let later = wait_on(Cache::start(client, path, Depth::All))?;
    assert!(later.get("a/b").is_some());
    Ok(())
}

fn use_group(client: &Client, path: &str) -> Result<(), ClientError> {
    let member = Member {
        name: "me".into(),
        data: Vec::new(),
    };
    let (znode, data) = group::member_znode(client, path, &member, group::Layout::Curator);
    let _registration = wait_on(Registration::start(client, &znode, &data))?;

    let view = block_on(group::read(client, path, NO_WATCH))?;
    assert_eq!(group::members(&view), [member]);
    Ok(())
}

fn use_services(client: &Client, path: &str) -> Result<(), ClientError> {
    let _registration = wait_on(services::register(client, path, &Instance::new("web", "one")))?;
    let service = block_on(services::list(client, path, NO_WATCH))?;
    assert!(service.instances.contains_key("one"));
    wait_on(services::next_turn(client, path))?;
    Ok(())
}

fn is_refused<T>(result: Result<T, ClientError>) -> bool {
    result.is_err_and(|error| error.is(Code::BadArguments))
}

/// Regression: the paths of children began with two slashes, so reads returned nothing and writes failed.
#[test]
fn every_recipe_works_at_the_root_of_a_chroot() {
    let server = start(Settings::new());
    let client = connect(&server);
    for recipe in RECIPES {
        block_on(client.ensure(&format!("/existing/{recipe}"), CreateMode::Persistent)).unwrap();
        for chroot in [format!("/existing/{recipe}"), format!("/{recipe}/missing")] {
            let chrooted = client.chroot(&chroot).unwrap();
            assert_eq!(use_recipe(recipe, &chrooted, "/"), Ok(()), "{chroot}");
        }
    }

    // These recipes also accept the empty path for the root.
    for recipe in ["semaphore", "queue", "topic", "config", "group"] {
        let chrooted = client.chroot(&format!("/empty/{recipe}")).unwrap();
        assert_eq!(use_recipe(recipe, &chrooted, ""), Ok(()), "{recipe}");
    }
}

/// Regression: a lock with an empty path hung, and reads of invalid paths returned nothing.
#[test]
fn every_recipe_refuses_an_invalid_path() {
    let server = start(Settings::new());
    let client = connect(&server).chroot("/app").unwrap();

    for path in ["t", "/t/", "//", "/t/..", "/\0"] {
        for recipe in RECIPES {
            assert!(is_refused(use_recipe(recipe, &client, path)), "{recipe} at {path:?}");
        }

        // `use_recipe` stops at its first error, so it has not reached these operations.
        let mut queue = Queue::new(&client, path, "me");
        let topic = Topic::new(&client, path, Retention::default());
        assert!(is_refused(wait_on(View::read(&client, path, Depth::One, NO_WATCH))));
        assert!(is_refused(wait_on(queue.take(None))));
        assert!(is_refused(wait_on(topic.read(0, None))));
        assert!(is_refused(wait_on(barrier::wait(&client, path, None))));
    }

    // The other recipes refuse the empty path.
    for recipe in [
        "lock",
        "election",
        "stripes",
        "barrier",
        "double barrier",
        "counter",
        "cache",
        "services",
    ] {
        assert!(is_refused(use_recipe(recipe, &client, "")), "{recipe}");
    }

    // These arguments are invalid although the path is valid: an id that is no znode name, no stripes, and kazoo's
    // layout at the root.
    for id in ["", "a/b"] {
        let instance = Instance::new("web", id);
        assert!(wait_on(services::register(&client, "/", &instance)).is_err(), "{id:?}");
    }
    assert!(wait_on(stripes::stripe(&client, "/", 0, "key")).is_err());
    assert!(wait_on(Semaphore::new(&client, "/", 1, Layout::Kazoo, "me").lock()).is_err());
    assert_eq!(block_on(client.exists("/", NO_WATCH)), Ok(None), "nothing was created");
}
