//! Does some work while holding a lock, and stops if the lock is lost.

use futures_lite::future;
use ringkeeper_client::{Client, ClientError, Config, CreateMode};
use ringkeeper_recipe::{Lock, Mode};

/// Records one billing run, while no other client does.
pub async fn bill_customers(servers: &str) -> Result<(), ClientError> {
    let client = Client::connect(Config::new(servers)?).await?;
    let lock = Lock::new(&client, "/billing/lock", Mode::Exclusive, "billing on host-1");
    let guard = lock.lock().await?;

    let work = async {
        let token = guard.token();
        println!("send the fencing token {token} with each write to the database");
        // The check makes this transaction fail if the lock has passed to another client.
        client
            .transaction()
            .check(guard.znode(), None)
            .create("/billing/run-", b"done", CreateMode::PersistentSequential)
            .commit()
            .await?;
        Ok::<(), ClientError>(())
    };
    let lost = async {
        guard.lost().await;
        Ok(())
    };
    // With tokio, use `select!` instead.
    future::or(work, lost).await?;

    // This fails if the lock was lost in the meantime.
    guard.release().await?;
    client.close().await;
    Ok(())
}
