//! Does some work while holding a lock, and stops if the lock is lost.

use futures_lite::future;
use ringkeeper_client::{Client, ClientError, Config, CreateMode};
use ringkeeper_recipe::{Lock, Mode};

pub async fn bill_customers(servers: &str) -> Result<(), ClientError> {
    let client = Client::connect(Config::new(servers)?).await?;
    let guard = Lock::new(&client, "/billing/lock", Mode::Exclusive, "billing on host-1")
        .lock()
        .await?;

    let work = async {
        println!(
            "send the fencing token {} with each write to the database",
            guard.token()
        );
        // The check makes this transaction fail if the lock has passed to another client.
        let transaction = client.transaction().check(guard.znode(), None);
        transaction
            .create("/billing/run-", b"done", CreateMode::PersistentSequential)
            .commit()
            .await
            .map(drop)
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
