//! Reads, writes and watches znodes below a chroot.

use std::time::Duration;

use ringkeeper_client::{Client, ClientError, Code, Config, CreateMode, WatchEvent, WatchScope};

/// Takes one order from its creation to its shipment.
pub async fn znodes(servers: &str) -> Result<(), ClientError> {
    let config = Config::new(&format!("{servers}/shop"))?.session_timeout(Duration::from_secs(30));
    let client = Client::connect(config).await?;
    client.ensure("/orders", CreateMode::Persistent).await?;
    let mut watcher = client.watch("/orders", WatchScope::Subtree).await?;

    let order = client
        .create_znode("/orders/order-", b"new", CreateMode::PersistentSequential)
        .await?;
    match watcher.next().await? {
        WatchEvent::Changed(event) => assert_eq!(*event.path, order),
        WatchEvent::Resync => println!("events were missed, so read /orders again"),
    }

    // A write with a version succeeds only if no other write came in between.
    let version = client.get(&order, false).await?.map(|znode| znode.stat.version);
    client.set_data(&order, b"paid", version).await?;
    let outdated = client.set_data(&order, b"cancelled", version).await;
    assert!(outdated.is_err_and(|error| error.is(Code::BadVersion)));

    client
        .transaction()
        .delete(&order, None)
        .create("/orders/shipped", b"1", CreateMode::Persistent)
        .commit()
        .await?;
    client.close().await;
    Ok(())
}
