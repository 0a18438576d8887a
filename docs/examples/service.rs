//! A service whose instances register themselves, and whose leader publishes the current price.

use std::convert::Infallible;

use futures_lite::future;
use ringkeeper_client::{Client, ClientError};
use ringkeeper_recipe::instance::Instance;
use ringkeeper_recipe::view::Depth;
use ringkeeper_recipe::{Cache, Election, Lock, Mode, services};

/// Runs one instance. `publish` writes a price to the database, together with a fencing token.
pub async fn serve(client: &Client, host: &str, publish: impl AsyncFn(&[u8], i64)) -> Result<Infallible, ClientError> {
    let settings = Cache::start(client, "/config/shop", Depth::All).await?;
    let instance = Instance {
        address: Some(host.to_owned()),
        port: Some(8080),
        ..Instance::new("shop", host)
    };
    let registration = services::register(client, "/services/shop", &instance).await?;
    let election = Election::join(client, "/shop/leader", host)?;
    // Maintenance scripts take this lock too, with `ringkeeper lock`.
    let database = Lock::new(client, "/shop/database", Mode::Exclusive, host);

    let lead = election.while_leader(|_term| async {
        loop {
            let guard = database.lock().await?;
            settings.sync().await?;
            if let Some(price) = settings.get("price") {
                future::or(guard.lost(), publish(&price.data, guard.token())).await;
            }
            if guard.release().await.is_ok() {
                settings.changed().await?;
            }
        }
    });
    future::or(lead, async { Err(registration.failed().await) }).await?
}
