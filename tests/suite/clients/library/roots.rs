//! Every recipe at the root of a chroot, and with invalid paths.

use std::time::Duration;

use client::{Client, ClientError, Code, CreateMode};
use futures_lite::future::block_on;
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

use super::{connect, finishes};
use crate::start;

const RECIPES: [&str; 13] = [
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

fn use_recipe(recipe: &str, client: &Client, path: &str) -> Result<(), ClientError> {
    match recipe {
        "lock" => {
            let lock = Lock::new(client, path, Mode::Exclusive, "me");
            let guard = finishes(lock.lock())?;
            assert!(finishes(lock.try_lock_for(Duration::from_millis(50)))?.is_none());
            assert_eq!(block_on(election::candidates(client, path))?, ["me"]);
            finishes(guard.release())?;
        }
        "election" => drop(finishes(Election::join(client, path, "me")?.elected())?),
        "semaphore" => drop(finishes(Semaphore::new(client, path, 1, Layout::Curator, "me").lock())?),
        "stripes" => assert_eq!(finishes(stripes::stripe(client, path, 1, "key"))?, "/0"),
        "barrier" => {
            finishes(barrier::close(client, path))?;
            assert_eq!(finishes(barrier::wait(client, path, Some(client.now())))?, None);
            finishes(barrier::open(client, path))?;
            finishes(barrier::wait(client, path, None))?;
        }
        "double barrier" => {
            let barrier = DoubleBarrier::new(client, path, 1, "me");
            finishes(barrier.leave(&finishes(barrier.enter(None))?.expect("there is no deadline")))?;
        }
        "counter" => assert_eq!(
            finishes(Counter::new(client, path, None).change(|count| Some(count + 1)))?,
            1
        ),
        "queue" => {
            let mut queue = Queue::new(client, path, "me");
            finishes(queue.push(&[b"item"], 0))?;
            assert!(finishes(
                finishes(queue.take(None))?.expect("there is no deadline").done()
            )?);
        }
        "topic" => {
            let mut topic = Topic::new(client, path, Retention::default());
            finishes(topic.publish(b"message"))?;
            assert!(finishes(topic.read(0, None))?.is_some());
            finishes(
                finishes(topic.subscribe("me", None))?
                    .expect("there is no deadline")
                    .confirm(1),
            )?;
        }
        "config" => {
            finishes(config::write(client, path, &[("db.url".into(), "x".into())], &[]))?;
            assert_eq!(block_on(config::read(client, path, true))?["db.url"], "x");
            finishes(config::write(client, path, &[], &["db.url".into()]))?;
            assert_eq!(block_on(View::read(client, path, Depth::All, false))?, View::default());
        }
        "cache" => {
            let cache = finishes(Cache::start(client, path, Depth::All))?;
            block_on(client.ensure("/a/b", CreateMode::Persistent))?;
            while cache.get("a/b").is_none() {
                finishes(cache.changed())?;
            }
            assert!(finishes(Cache::start(client, path, Depth::All))?.get("a/b").is_some());
        }
        "group" => {
            let member = Member {
                name: "me".into(),
                data: Vec::new(),
            };
            let (znode, data) = group::member_znode(client, path, &member, group::Layout::Curator);
            let _registration = finishes(Registration::start(client, &znode, &data))?;
            assert_eq!(group::members(&block_on(group::read(client, path, false))?), [member]);
        }
        "services" => {
            let _registration = finishes(services::register(client, path, &Instance::new("web", "one")))?;
            assert!(
                block_on(services::list(client, path, false))?
                    .instances
                    .contains_key("one")
            );
            finishes(services::next_turn(client, path))?;
        }
        _ => unreachable!("{recipe}"),
    }
    Ok(())
}

/// Regression: the paths of children began with two slashes, so reads returned nothing and writes failed.
#[test]
fn every_recipe_works_at_the_root_of_a_chroot() {
    let server = start(Settings::new());
    let client = connect(&server);
    for recipe in RECIPES {
        block_on(client.ensure(&format!("/existing/{recipe}"), CreateMode::Persistent)).unwrap();
        for chroot in [format!("/existing/{recipe}"), format!("/{recipe}/missing")] {
            assert_eq!(
                use_recipe(recipe, &client.chroot(&chroot).unwrap(), "/"),
                Ok(()),
                "{chroot}"
            );
        }
    }
    // The empty path was the only way to use these at the root.
    for recipe in ["semaphore", "queue", "topic", "config", "group"] {
        assert_eq!(
            use_recipe(recipe, &client.chroot(&format!("/empty/{recipe}")).unwrap(), ""),
            Ok(()),
            "{recipe}"
        );
    }
}

/// Regression: a lock with an empty path hung, and reads of invalid paths returned nothing.
#[test]
fn every_recipe_refuses_an_invalid_path() {
    let server = start(Settings::new());
    let client = connect(&server).chroot("/app").unwrap();
    let is_refused = |result: Result<(), ClientError>| result.is_err_and(|error| error.is(Code::BadArguments));
    for path in ["t", "/t/", "//", "/t/..", "/\0"] {
        for recipe in RECIPES {
            assert!(is_refused(use_recipe(recipe, &client, path)), "{recipe} at {path:?}");
        }
        assert!(is_refused(
            finishes(View::read(&client, path, Depth::One, false)).map(drop)
        ));
        assert!(is_refused(
            finishes(Queue::new(&client, path, "me").take(None)).map(drop)
        ));
        assert!(is_refused(
            finishes(Topic::new(&client, path, Retention::default()).read(0, None)).map(drop)
        ));
        assert!(is_refused(finishes(barrier::wait(&client, path, None)).map(drop)));
    }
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
    for id in ["", "a/b"] {
        assert!(
            finishes(services::register(&client, "/", &Instance::new("web", id))).is_err(),
            "{id:?}"
        );
    }
    assert!(finishes(stripes::stripe(&client, "/", 0, "key")).is_err());
    assert!(finishes(Semaphore::new(&client, "/", 1, Layout::Kazoo, "me").lock()).is_err());
    assert_eq!(block_on(client.exists("/", false)), Ok(None), "nothing was created");
}
