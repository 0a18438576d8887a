//! A queue's consumer that has lost its claim leaves the item and the next consumer's claim alone.

use client::{Acl, Client, Code, perms};
use proto::record::NO_WATCH;
use recipe::queue::{Item, PRIORITY, Queue};
use support::server::{Server, Settings};
use support::wire::opcode;

use super::{config, connect, wait_on};
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy_for};
use crate::start;

pub(super) const ENTRY: &str = "/queue/entries/entry-100-0000000000";
pub(super) const CLAIM: &str = "/queue/taken/entry-100-0000000000";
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

fn make_claim_unreadable(client: &Client) {
    let acl = Acl {
        perms: perms::ADMIN,
        ..Acl::open()
    };
    wait_on(client.set_acl(CLAIM, &[acl], None)).expect("the claim has the open ACL");
}

/// Returns the number of claims.
fn claims(client: &Client) -> usize {
    let names = wait_on(client.children("/queue/taken", NO_WATCH)).expect("the server runs");
    names.expect("the queue exists").len()
}

/// Returns whether the request is a multi that begins with a delete. The other multis renew the lease.
pub(super) fn is_delete(request: &[u8]) -> bool {
    opcode_of(request) == opcode::MULTI && request[HEADER_LEN..].starts_with(&opcode::DELETE.to_be_bytes())
}

/// Takes the item on a connection that breaks at the delete of the claim, after `other` has run `interfere`.
fn take_until_delete(server: &Server, other: &Client, interfere: fn(&Client)) -> Item {
    let other = other.clone();
    let address = start_proxy_for(server.address(), is_delete, move || {
        interfere(&other);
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
    let item = take_until_delete(&server, &successor, take_over);

    assert_eq!(wait_on(item.done()), Ok(false));
    assert_is_claimed_by(&successor);
}

/// Regression: the consumer repeated its delete, and so removed the next consumer's claim.
#[test]
fn put_back_spares_the_next_claim_after_a_connection_loss() {
    let (server, successor) = start_with_item();
    let item = take_until_delete(&server, &successor, take_over);

    wait_on(item.put_back());
    assert_is_claimed_by(&successor);
}

#[test]
fn put_back_spares_an_unreadable_next_claim_after_a_connection_loss() {
    let (server, successor) = start_with_item();
    let item = take_until_delete(&server, &successor, |successor| {
        take_over(successor);
        make_claim_unreadable(successor);
    });

    wait_on(item.put_back());
    assert_eq!(claims(&successor), 1);
}

#[test]
fn put_back_repeats_a_delete_that_was_lost() {
    let (server, other) = start_with_item();
    let item = take_until_delete(&server, &other, |_| {});

    wait_on(item.put_back());
    assert_eq!(claims(&other), 0);
}

#[test]
fn done_needs_no_permission_to_read_the_claim() {
    let (_server, client) = start_with_item();
    let item = take(&client);
    make_claim_unreadable(&client);

    assert_eq!(wait_on(item.done()), Ok(true));
    assert_eq!(claims(&client), 0);
}

#[test]
fn done_repeats_no_delete_of_a_claim_that_it_cannot_read() {
    let (server, successor) = start_with_item();
    let item = take_until_delete(&server, &successor, |successor| {
        take_over(successor);
        make_claim_unreadable(successor);
    });
    make_claim_unreadable(&successor);

    assert!(wait_on(item.done()).unwrap_err().is(Code::NoAuth));
    assert_eq!(claims(&successor), 1);
}

#[test]
fn done_releases_the_claim_of_a_deleted_item() {
    let (_server, client) = start_with_item();
    let item = take(&client);
    wait_on(client.remove(ENTRY)).expect("the server runs");

    assert_eq!(wait_on(item.done()), Ok(false));
    assert_eq!(claims(&client), 0);
}
