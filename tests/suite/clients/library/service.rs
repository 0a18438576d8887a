//! Runs two instances of the manual's example service through leader kills, an expired session and a long outage.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use client::{Client, ClientError, Config};
use futures_lite::future::block_on;
use proto::record::NO_WATCH;
use support::ensemble::{Ensemble, Settings};
use support::wait::{until, value};

use super::service_example::serve;
use super::{config, wait_on};
use crate::command_line::frames::spawn_copy;
use crate::under_test;

/// How long the whole ensemble is down. This exceeds the default connect timeout and the session timeout.
const OUTAGE: Duration = Duration::from_secs(20);

/// A price that a leader has published.
#[derive(Debug)]
struct Publication {
    price: Vec<u8>,
    /// The leader's fencing token.
    token: i64,
    /// The index of the leader.
    instance: usize,
}

/// The published prices, oldest first.
type Database = Arc<Mutex<Vec<Publication>>>;

/// The network between one instance and the ensemble, which a test can cut.
#[derive(Clone)]
struct Link {
    /// The instance's open connections, or `None` while the link is cut.
    connections: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Link {
    /// Starts a relay to `server` over this link, and returns the relay's address.
    fn start_relay(self, server: SocketAddr) -> String {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("the listener is bound").to_string();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // The server may be down. The client then sees a closed connection.
                let _ = self.join(client, server);
            }
        });
        address
    }

    /// Connects `client` to `server`, or closes it while the link is cut.
    fn join(&self, client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut guard = self.connections.lock().expect("no thread panics");
        let Some(connections) = guard.as_mut() else {
            return Ok(());
        };
        let server = TcpStream::connect(server)?;
        connections.push(client.try_clone()?);

        server.set_nodelay(true)?;
        client.set_nodelay(true)?;
        spawn_copy(client.try_clone()?, server.try_clone()?);
        spawn_copy(server, client);
        Ok(())
    }

    /// Closes the open connections, and refuses new ones.
    fn cut(&self) {
        let open = self.connections.lock().expect("no thread panics").take();
        for stream in open.unwrap_or_default() {
            // The connection may already be closed.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Accepts connections again after [`Link::cut`].
    fn restore(&self) {
        *self.connections.lock().expect("no thread panics") = Some(Vec::new());
    }
}

/// One instance of the example service.
struct Service {
    client: Client,
    link: Link,
    thread: JoinHandle<ClientError>,
}

fn start_service(instance: usize, ensemble: &Ensemble, database: Database) -> Service {
    let link = Link {
        connections: Arc::new(Mutex::new(Some(Vec::new()))),
    };
    let servers: Vec<_> = ensemble
        .addresses()
        .into_iter()
        .map(|server| link.clone().start_relay(server))
        .collect();
    let config = Config::new(&servers.join(","))
        .expect("the connect string is valid")
        .session_timeout(Duration::from_secs(4));
    let client = block_on(Client::connect(config)).expect("the ensemble runs");

    let service_client = client.clone();
    let thread = thread::spawn(move || {
        let publish = async |price: &[u8], token| {
            let publication = Publication {
                price: price.to_vec(),
                token,
                instance,
            };
            database.lock().expect("no thread panics").push(publication);
        };
        let Err(error) = block_on(serve(&service_client, &instance.to_string(), publish));
        error
    });
    Service { client, link, thread }
}

/// Two instances of the service, their database, and the client of an operator who changes the price.
struct Shop {
    services: [Service; 2],
    database: Database,
    operator: Client,
}

impl Shop {
    fn start(ensemble: &Ensemble) -> Shop {
        let servers: Vec<_> = ensemble.addresses().iter().map(ToString::to_string).collect();
        let operator = block_on(Client::connect(config(&servers.join(",")))).expect("the ensemble runs");
        let database = Database::default();
        let services = [0, 1].map(|instance| start_service(instance, ensemble, database.clone()));
        Shop {
            services,
            database,
            operator,
        }
    }

    /// Changes the price, and returns the instance that publishes it.
    fn set_price(&self, price: &str) -> usize {
        let settings = [("price".into(), price.into())];
        wait_on(recipe::config::write(&self.operator, "/config/shop", &settings, &[])).expect("the ensemble runs");

        value(price, || {
            let published = self.database.lock().expect("no thread panics");
            let last = published.last()?;
            (last.price == price.as_bytes()).then_some(last.instance)
        })
    }

    /// Returns the session that owns the registration of `instance`, if it is registered.
    fn registered_session(&self, instance: usize) -> Option<i64> {
        let path = format!("/services/shop/{instance}");
        let stat = block_on(self.operator.exists(&path, NO_WATCH)).expect("the ensemble runs")?;
        Some(stat.ephemeral_owner)
    }

    /// Returns whether the current session of `instance` is a candidate and is registered.
    fn takes_part(&self, instance: usize) -> bool {
        let candidates =
            block_on(recipe::election::participants(&self.operator, "/shop/leader")).expect("the ensemble runs");
        let session = self.services[instance].client.session();
        let is_candidate = candidates.iter().any(|candidate| Some(candidate.session) == session);
        is_candidate && self.registered_session(instance) == session
    }

    fn wait_until_both_take_part(&self) {
        until("both are registered, and candidates", || {
            self.takes_part(0) && self.takes_part(1)
        });
    }
}

fn assert_page_has_the_example() {
    let page = include_str!("../../../../docs/applications/rust-services.md");
    let example = include_str!("../../../../docs/examples/service.rs");
    let (_header, code) = example.split_once("\n\n").expect("the example has a header");
    assert!(page.contains(code), "the page lacks the example");
}

#[test]
fn the_example_service_survives_leader_kills_an_expired_session_and_a_long_outage() {
    assert_page_has_the_example();

    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], Settings::new());
    let shop = Shop::start(&ensemble);
    shop.wait_until_both_take_part();

    for price in ["after one kill", "after two kills"] {
        let leader = ensemble.wait_for_leader();
        ensemble.kill(leader);
        shop.set_price(price);
        ensemble.restart(leader);
        shop.wait_until_both_take_part();
    }

    // The session of the leading instance expires.
    let deposed = shop.set_price("before the expiry");
    shop.services[deposed].link.cut();
    until("the ensemble expires the session", || {
        shop.registered_session(deposed).is_none()
    });
    assert_ne!(shop.set_price("after the expiry"), deposed);
    shop.services[deposed].link.restore();
    shop.wait_until_both_take_part();

    // The whole ensemble is down for a while.
    for member in 0..3 {
        ensemble.kill(member);
    }
    thread::sleep(OUTAGE);
    for member in 0..3 {
        ensemble.spawn(member);
    }
    ensemble.wait_until_all_serve();
    let leader = shop.set_price("after the outage");
    shop.wait_until_both_take_part();
    assert!(shop.services.iter().all(|service| !service.thread.is_finished()));

    // The leading instance shuts down.
    block_on(shop.services[leader].client.close());
    assert_ne!(shop.set_price("after the handover"), leader);
    until("closing the client ends the service", || {
        shop.services[leader].thread.is_finished()
    });

    let published = shop.database.lock().unwrap();
    let tokens_increase = published.is_sorted_by(|earlier, later| earlier.token < later.token);
    assert!(tokens_increase, "{published:?}");
}
