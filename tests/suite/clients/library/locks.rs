//! The library's lock guards: renewal, loss, release and cancellation.

use std::pin::pin;
use std::time::Duration;

use client::{Client, ClientError, Code};
use futures_lite::future::{block_on, poll_once};
use proto::record::{NO_WATCH, SET_WATCH};
use recipe::semaphore::Layout;
use recipe::{Lock, Mode, Semaphore};
use support::client::Session;
use support::server::Settings;
use support::wait::until;
use support::wire::ANY_VERSION;

use super::{config, connect, wait_on};
use crate::backups::backup::zxid;
use crate::start;

fn lock(client: &Client) -> Lock {
    Lock::new(client, "/lock", Mode::Exclusive, "test")
}

/// This function only has to compile.
#[expect(dead_code)]
fn the_futures_of_all_recipes_can_be_sent_to_other_threads(
    client: Client,
    mut queue: recipe::queue::Queue,
    mut topic: recipe::topic::Topic,
    mut counter: recipe::counter::Counter,
    semaphore: Semaphore,
    barrier: recipe::barrier::DoubleBarrier,
) {
    tokio::spawn(async move {
        let guard = lock(&client).lock().await?;
        guard.at_risk(Duration::ZERO).await;
        semaphore.lock().await?.release().await?;
        queue.push(&[b"item"], 0).await?;
        queue.take(None).await?.expect("there is no deadline").done().await?;
        topic.publish(b"message").await?;
        topic.subscribe("name", None).await?;
        counter.change(|value| value.checked_add(1)).await?;
        barrier.enter(None).await?;
        recipe::config::read(&client, "/config", SET_WATCH).await?;
        recipe::services::list(&client, "/services", SET_WATCH).await?;
        let cache = recipe::Cache::start(&client, "/config", recipe::view::Depth::All).await?;
        recipe::Election::join(&client, "/leader", "name")?
            .while_leader(|_| cache.changed())
            .await??;
        recipe::Registration::start(&client, "/member", b"")
            .await?
            .deregister()
            .await;
        recipe::group::keep_registered(&client, "/group/member", b"", |_| {}).await
    });
}

#[test]
fn a_guard_excludes_others_until_it_is_dropped_and_tokens_grow() {
    let server = start(Settings::new());
    let holder = connect(&server);
    let contender = connect(&server);
    let first = block_on(lock(&holder).lock()).unwrap();
    assert!(first.is_held());
    assert!(block_on(poll_once(first.lost())).is_none());
    let refused = block_on(lock(&contender).try_lock_for(Duration::ZERO)).unwrap();
    assert!(refused.is_none());

    let token = first.token();
    let znode = first.znode().to_owned();
    drop(first);

    let second = block_on(lock(&contender).lock()).unwrap();
    assert!(second.token() > token);

    let fenced_write = holder.transaction().check(&znode, None);
    assert!(block_on(fenced_write.commit()).unwrap_err().is(Code::NoNode));
    block_on(second.release()).unwrap();
    assert_eq!(block_on(contender.children("/lock", NO_WATCH)), Ok(Some(Vec::new())));
}

#[test]
fn a_lock_is_lost_with_its_znode_or_its_client() {
    let server = start(Settings::new());
    let client = connect(&server);
    let guard = block_on(lock(&client).lock()).unwrap();
    Session::open(server.address())
        .delete(guard.znode(), ANY_VERSION)
        .unwrap();

    wait_on(guard.lost());
    assert!(!guard.is_held());
    assert_eq!(
        block_on(guard.release()),
        Err(ClientError::LockLost { path: "/lock".into() })
    );

    let guard = block_on(lock(&client).lock()).unwrap();

    // The server may give the lock to another client before the reply to the close arrives. The guard must therefore
    // become invalid as soon as the close begins. Freezing the server holds back that reply.
    server.send_signal("STOP");
    let mut closing = pin!(client.close());
    assert!(block_on(poll_once(&mut closing)).is_none());
    assert!(!guard.is_held());

    server.send_signal("CONT");
    block_on(closing);
    wait_on(guard.lost());
    assert!(block_on(guard.release()).is_err());
}

#[test]
fn a_lock_is_renewed_without_its_holders_help_until_the_server_is_gone() {
    let mut server = start(Settings::new());
    let config = config(&server.connect_string()).session_timeout(Duration::from_secs(8));
    let client = block_on(Client::connect(config)).unwrap();
    let guard = block_on(lock(&client).lock()).unwrap();
    drop(client);

    // This thread polls no future, and nothing else writes. A new zxid therefore proves a renewal in the background.
    let acquired = zxid(&server);
    until("the lock is renewed", || zxid(&server) != acquired);

    server.kill();
    wait_on(guard.at_risk(Duration::from_secs(1)));
    wait_on(guard.lost());
    assert!(!guard.is_held());
}

/// More polls than any attempt to acquire a lock or a lease needs.
const STEPS_MAX: usize = 12;

/// Drops the future of `acquire` after each number of steps in turn, so that it is cancelled during each of its
/// requests. Checks that `znode_count` returns to its initial value each time.
fn cancel_at_each_step<F: Future>(client: &Client, acquire: impl Fn() -> F, znode_count: impl Fn() -> usize) {
    let before = znode_count();
    for steps in 1..=STEPS_MAX {
        poll_and_drop(client, acquire(), steps);
        until(&format!("the znodes are gone after {steps} steps"), || {
            znode_count() == before
        });
    }
}

/// Polls `future` until it is ready or has been polled `steps` times, and drops it.
fn poll_and_drop(client: &Client, future: impl Future, steps: usize) {
    let mut future = pin!(future);
    for step in 1..=steps {
        // The reply to a later request proves that the future's request was answered.
        if step > 1 {
            block_on(client.sync("/")).expect("the server runs");
        }
        if block_on(poll_once(&mut future)).is_some() {
            break;
        }
    }
}

#[test]
fn a_cancelled_acquire_removes_its_znodes() {
    let server = start(Settings::new());
    let holder = connect(&server);
    let client = connect(&server);
    let count = |paths: &[&str]| -> usize {
        let children = |path: &&str| block_on(client.children(path, NO_WATCH)).unwrap().unwrap();
        paths.iter().map(|path| children(path).len()).sum()
    };

    let leases = 1;
    let semaphore = |client| Semaphore::new(client, "/semaphore", leases, Layout::Curator, "test");
    let waiting_lock = lock(&client);
    let waiting_semaphore = semaphore(&client);

    let cancel_both = || {
        cancel_at_each_step(&client, || waiting_lock.lock(), || count(&["/lock"]));
        let semaphore_znodes = || count(&["/semaphore/locks", "/semaphore/leases"]);
        cancel_at_each_step(&client, || waiting_semaphore.lock(), semaphore_znodes);
    };

    // Cancel first while another client holds both, and then while both are free.
    let guards = [
        block_on(lock(&holder).lock()).unwrap(),
        block_on(semaphore(&holder).lock()).unwrap(),
    ];
    cancel_both();
    for guard in guards {
        block_on(guard.release()).unwrap();
    }
    cancel_both();
}
