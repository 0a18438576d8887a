//! A queue's consumer that has lost its claim leaves the item and the next consumer's claim alone.

use client::Client;
use recipe::queue::{Item, PRIORITY, Queue};
use support::server::{Server, Settings};
use support::wire::opcode;

use super::{config, connect, wait_on};
use crate::clients::watch_flag::NO_WATCH;
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy_for};
use crate::start;

const CLAIM: &str = "/queue/taken/entry-100-0000000000";
/// The length of a request's xid and opcode.
const HEADER_LEN: usize = 8;

fn queue(client: &Client) -> Queue {
    Queue::new(client, "/queue", "test")
}

/// Returns a server whose queue has one item, and a client of it.
fn start_with_item() -> (Server, Client) {
    let server = start(Settings::new());
    let client = connect(&server);
    wait_on(queue(&client).push(&[b"item"], PRIORITY)).expect("the queue has room");
    (server, client)
}

fn take(client: &Client) -> Item {
    let item = wait_on(queue(client).take(None)).expect("the server runs");
    item.expect("there is no deadline")
}

/// Deletes the claim, and takes the item.
fn take_over(client: &Client) {
    wait_on(client.remove(CLAIM)).expect("the server runs");
    take(client);
}

/// Returns whether the request is a multi that begins with a delete. The other multis renew the lease.
fn deletes_claim(request: &[u8]) -> bool {
    opcode_of(request) == opcode::MULTI && request[HEADER_LEN..].starts_with(&opcode::DELETE.to_be_bytes())
}

/// Takes the item on a connection that breaks at the delete of the claim, while `successor` takes the item over.
fn take_until_delete(server: &Server, successor: &Client) -> Item {
    let successor = successor.clone();
    let address = start_proxy_for(server.address(), deletes_claim, move || {
        take_over(&successor);
        Reply::LoseWithRequest
    });
    let client = wait_on(Client::connect(config(&address))).expect("the server runs");
    take(&client)
}

#[track_caller]
fn assert_is_claimed_by(client: &Client) {
    let claim = wait_on(client.exists(CLAIM, NO_WATCH)).expect("the server runs");
    assert_eq!(claim.map(|stat| stat.ephemeral_owner), client.session());
}

#[test]
fn done_spares_an_item_that_another_consumer_has_claimed() {
    let (server, successor) = start_with_item();
    let item = take(&connect(&server));
    take_over(&successor);

    assert_eq!(wait_on(item.done()), Ok(false));
    assert_is_claimed_by(&successor);
}

#[test]
fn put_back_spares_a_later_claim_of_the_same_session() {
    let (_server, client) = start_with_item();
    let item = take(&client);
    take_over(&client);

    wait_on(item.put_back());
    assert_is_claimed_by(&client);
}

/// Regression: the consumer took its missing claim as proof that its request had removed the item.
#[test]
fn done_reports_no_removal_if_the_item_remains_after_a_connection_loss() {
    let (server, successor) = start_with_item();
    let item = take_until_delete(&server, &successor);

    assert_eq!(wait_on(item.done()), Ok(false));
    assert_is_claimed_by(&successor);
}

/// Regression: the consumer repeated its delete, and so removed the next consumer's claim.
#[test]
fn put_back_spares_the_next_claim_after_a_connection_loss() {
    let (server, successor) = start_with_item();
    let item = take_until_delete(&server, &successor);

    wait_on(item.put_back());
    assert_is_claimed_by(&successor);
}
