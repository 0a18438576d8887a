//! Tests of mailbox bounds, message order and shutdown.

use std::time::Duration;

use futures_channel::oneshot;
use runtime::sleep;
use runtime::{Driver, Executor};

use super::*;

#[derive(Debug, PartialEq, Eq)]
struct Weighed {
    number: usize,
    bytes: usize,
}

fn weighed(number: usize, bytes: usize) -> Weighed {
    Weighed { number, bytes }
}

impl Weigh for Weighed {
    fn weight_bytes(&self) -> usize {
        self.bytes
    }
}

/// Runs one task on each of two executors, whose drivers differ if the host has io_uring.
fn run_on_two_executors<A, B>(left: impl FnOnce() -> A + Send + 'static, right: impl FnOnce() -> B + Send + 'static)
where
    A: Future<Output = ()> + 'static,
    B: Future<Output = ()> + 'static,
{
    let preferred = |driver| support::driver::usable([driver, Driver::Epoll])[0];
    let left = std::thread::spawn(move || Executor::new(Some(preferred(Driver::Uring))).unwrap().run(left()));
    let right = std::thread::spawn(move || Executor::new(Some(preferred(Driver::Glommio))).unwrap().run(right()));
    left.join().unwrap();
    right.join().unwrap();
}

async fn connect_outlet(ends: MailboxEnds<Weighed>, mailbox_room: &Rc<Notify>) -> Outlet<Weighed> {
    let (outlet, _) = ends.connect(mailbox_room).await;
    outlet.expect("these are the sender's ends")
}

async fn connect_inlet(ends: MailboxEnds<Weighed>) -> Inlet<Weighed> {
    let (_, inlet) = ends.connect(&Rc::default()).await;
    inlet.expect("these are the receiver's ends")
}

async fn until_drained(outlet: &Outlet<Weighed>) {
    while !outlet.is_drained() {
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_near_mailbox_delivers_in_order_within_the_turn() {
    let (outlet, inlet) = near(Rc::default());
    for number in 0..5 {
        outlet.post(weighed(number, 1 << 30));
    }
    assert!(
        !outlet.is_full(),
        "a mailbox that is drained in the same turn is never full"
    );

    let received: Vec<usize> = inlet
        .drain()
        .expect("they are there")
        .map(|message| message.number)
        .collect();
    assert_eq!(received, [0, 1, 2, 3, 4]);
}

/// The receiver waits until the sender reports that it is full. That must happen at the documented bound, and all
/// messages must still arrive in order.
fn assert_fills_and_recovers(weight_bytes: usize, per_batch: usize) {
    let (outlet, inlet) = MailboxEnds::<Weighed>::between_executors();
    let (filled, until_filled) = oneshot::channel();
    run_on_two_executors(
        move || async move {
            let mailbox_room = Rc::new(Notify::default());
            let outlet = connect_outlet(outlet, &mailbox_room).await;
            let mut posted = 0;
            while !outlet.is_full() {
                outlet.post(weighed(posted, weight_bytes));
                posted += 1;
                if posted % per_batch == 0 {
                    outlet.dispatch();
                }
                assert!(posted <= (BATCHES_MAX + 2) * per_batch, "the bound does not hold");
            }
            assert!(posted >= BATCHES_MAX * per_batch, "full with {posted} messages already");
            filled.send(posted).expect("the other end waits");
            mailbox_room.wait().await;
            assert!(!outlet.is_full());
            outlet.post(weighed(posted, 0));
            outlet.dispatch();
            until_drained(&outlet).await;
        },
        move || async move {
            let inlet = connect_inlet(inlet).await;
            let posted = until_filled.await.unwrap();
            let mut received = 0;
            while received <= posted {
                let batch = inlet.receive().await.unwrap();
                assert!(batch.len() <= BATCH_LEN_MAX);
                for message in batch {
                    assert_eq!(message.number, received, "out of order");
                    received += 1;
                }
            }
        },
    );
}

#[test]
fn a_far_mailbox_is_full_at_its_bound_of_messages_and_recovers() {
    assert_fills_and_recovers(0, BATCH_LEN_MAX);
}

#[test]
fn a_far_mailbox_is_full_at_its_bound_of_bytes_and_recovers() {
    assert_fills_and_recovers(BATCH_MAX_BYTES / 4, 4);
}

/// Regression: a frontend whose mailbox stayed full under load seemed stalled, so no session expired.
#[test]
fn a_full_mailbox_takes_a_periodic_report_only_if_its_receiver_advances() {
    const SKIPPED: usize = 1;
    const DELIVERED: usize = 2;
    let (outlet, inlet) = MailboxEnds::<Weighed>::between_executors();
    Executor::new(Some(Driver::Epoll)).unwrap().run(async {
        let outlet = connect_outlet(outlet, &Rc::default()).await;
        let inlet = connect_inlet(inlet).await;
        for _ in 0..2 * BATCHES_MAX {
            outlet.post(weighed(0, BATCH_MAX_BYTES));
        }
        outlet.dispatch();
        outlet.post_periodic(weighed(SKIPPED, 0));

        inlet.receive().await.unwrap();
        // Let the sending task fill the channel again.
        runtime::yield_now().await;
        assert!(outlet.is_full());
        outlet.post_periodic(weighed(DELIVERED, 0));
        outlet.post_periodic(weighed(SKIPPED, 0));
        outlet.post(weighed(0, 0));

        for _ in 1..2 * BATCHES_MAX {
            inlet.receive().await.unwrap();
        }
        assert_eq!(inlet.receive().await.unwrap(), [weighed(DELIVERED, 0), weighed(0, 0)]);
    });
}

#[test]
fn a_postponed_message_leaves_with_the_next_one_or_when_it_is_released() {
    let (outlet, inlet) = MailboxEnds::<Weighed>::between_executors();
    Executor::new(Some(Driver::Epoll)).unwrap().run(async {
        let outlet = connect_outlet(outlet, &Rc::default()).await;
        let inlet = connect_inlet(inlet).await;
        outlet.postpone(weighed(1, 0));
        outlet.dispatch();
        outlet.post(weighed(2, 0));
        outlet.dispatch();
        assert_eq!(inlet.receive().await.unwrap(), [weighed(1, 0), weighed(2, 0)]);

        outlet.postpone(weighed(3, 0));
        outlet.release_postponed();
        outlet.dispatch();
        assert!(outlet.is_drained());
    });
}

#[test]
fn one_turn_of_any_size_leaves_in_bounded_batches() {
    let (outlet, inlet) = MailboxEnds::<Weighed>::between_executors();
    run_on_two_executors(
        move || async move {
            let outlet = connect_outlet(outlet, &Rc::default()).await;
            for number in 0..1000 {
                outlet.post(weighed(number, 1000));
            }
            outlet.dispatch();
            until_drained(&outlet).await;
        },
        move || async move {
            let inlet = connect_inlet(inlet).await;
            let mut received = 0;
            while received < 1000 {
                let batch = inlet.receive().await.unwrap();
                assert!(batch.len() <= BATCH_LEN_MAX);
                let batch_bytes: usize = batch.iter().map(|message| message.bytes).sum();
                assert!(batch_bytes < BATCH_MAX_BYTES + 1000);
                received += batch.len();
            }
        },
    );
}

#[test]
fn messages_for_a_stopped_receiver_are_dropped() {
    let (outlet, inlet) = MailboxEnds::<Weighed>::between_executors();
    let (ended, until_ended) = oneshot::channel();
    run_on_two_executors(
        move || async move {
            let outlet = connect_outlet(outlet, &Rc::default()).await;
            until_ended.await.unwrap();
            for number in 0..10 * BATCHES_MAX {
                outlet.post(weighed(number, BATCH_MAX_BYTES));
                outlet.dispatch();
            }
            assert!(!outlet.is_full());
        },
        move || async move {
            drop(inlet.connect(&Rc::default()).await);
            ended.send(()).expect("the other end waits");
        },
    );
}

/// A receiving task can fall behind the sender even on the same executor.
#[test]
fn a_near_mailbox_that_a_task_empties_has_a_bound() {
    Executor::new(None).unwrap().run(async {
        let mailbox_room = Rc::new(Notify::default());
        let (outlet, inlet) = near(Rc::clone(&mailbox_room));
        outlet.post(weighed(0, 0));
        inlet.receive().await.unwrap();

        let mut posted = 0;
        while !outlet.is_full() {
            posted += 1;
            outlet.post(weighed(posted, BATCH_MAX_BYTES));
        }
        assert_eq!(posted, BATCHES_MAX);

        let received = inlet.receive().await.unwrap();
        assert_eq!(received.len(), BATCHES_MAX);
        assert!(mailbox_room.take());
        assert!(!outlet.is_full());
    });
}

#[test]
fn a_receiver_is_idle_only_after_it_has_asked_for_more() {
    let (outlet, inlet) = near(Rc::default());
    let try_receive = || futures_lite::future::block_on(futures_lite::future::poll_once(inlet.receive()));
    assert!(!outlet.is_receiver_idle(), "its task has not started");
    assert!(try_receive().is_none());
    assert!(outlet.is_receiver_idle());

    outlet.post(weighed(1, 0));
    assert!(!outlet.is_receiver_idle(), "a message is queued");
    assert!(try_receive().is_some());
    assert!(!outlet.is_receiver_idle(), "the message is being handled");
    assert!(try_receive().is_none());
    assert!(outlet.is_receiver_idle());
}
