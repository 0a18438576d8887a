//! Runs two instances of the manual's example service through leader kills, an expired session and a long outage.

use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use client::{Client, ClientError, Config};
use futures_lite::future::block_on;
use support::ensemble::{Ensemble, Settings};
use support::wait::{until, value};

use super::service_example::serve;
use super::{config, finishes};
use crate::under_test;

/// It exceeds the default connect timeout, and the session timeout.
const OUTAGE: Duration = Duration::from_secs(20);

/// The published prices, each with its fencing token and the index of its instance.
type Database = Arc<Mutex<Vec<(Vec<u8>, i64, usize)>>>;

/// The connections of one instance, or `None` while it is cut off.
#[derive(Clone)]
struct Link(Arc<Mutex<Option<Vec<TcpStream>>>>);

impl Link {
    /// Returns an address that leads to `server`.
    fn relay(self, server: SocketAddr) -> String {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                drop(self.join(near, server));
            }
        });
        address
    }

    fn join(&self, near: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut open = self.0.lock().expect("no thread panics");
        let Some(open) = open.as_mut() else { return Ok(()) };
        let far = TcpStream::connect(server)?;
        open.push(near.try_clone()?);
        for (mut from, mut to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
            to.set_nodelay(true)?;
            thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        }
        Ok(())
    }

    fn set_up(&self, is_up: bool) {
        let open = std::mem::replace(&mut *self.0.lock().expect("no thread panics"), is_up.then(Vec::new));
        for stream in open.into_iter().flatten() {
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}

struct Service {
    client: Client,
    link: Link,
    thread: JoinHandle<ClientError>,
}

fn start_service(index: usize, ensemble: &Ensemble, database: Database) -> Service {
    let link = Link(Arc::new(Mutex::new(Some(Vec::new()))));
    let servers: Vec<_> = ensemble
        .addresses()
        .into_iter()
        .map(|server| link.clone().relay(server))
        .collect();
    let config = Config::new(&servers.join(","))
        .expect("it is well formed")
        .session_timeout(Duration::from_secs(4));
    let client = block_on(Client::connect(config)).expect("the ensemble runs");
    let own = client.clone();
    let thread = thread::spawn(move || {
        let publish = async |price: &[u8], token| {
            database
                .lock()
                .expect("no thread panics")
                .push((price.to_vec(), token, index))
        };
        let Err(error) = block_on(serve(&own, &index.to_string(), publish));
        error
    });
    Service { client, link, thread }
}

#[test]
fn the_example_service_survives_leader_kills_an_expired_session_and_a_long_outage() {
    let (_header, code) = include_str!("../../../../docs/examples/service.rs")
        .split_once("\n\n")
        .unwrap();
    assert!(
        include_str!("../../../../docs/applications/rust-services.md").contains(code),
        "the page lacks the example"
    );
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], Settings::new());
    let servers: Vec<_> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let operator = block_on(Client::connect(config(&servers.join(",")))).unwrap();
    let database = Database::default();
    let services = [0, 1].map(|index| start_service(index, &ensemble, database.clone()));
    // Returns the instance that publishes the new price.
    let set_price = |price: &str| {
        finishes(recipe::config::write(
            &operator,
            "/config/shop",
            &[("price".into(), price.into())],
            &[],
        ))
        .unwrap();
        value(price, || {
            database
                .lock()
                .unwrap()
                .last()
                .filter(|last| last.0 == price.as_bytes())
                .map(|last| last.2)
        })
    };
    let registration = |index: usize| block_on(operator.exists(&format!("/services/shop/{index}"), false)).unwrap();
    let takes_part = |index: usize| {
        let candidates = block_on(recipe::election::participants(&operator, "/shop/leader")).unwrap();
        let session = services[index].client.session();
        candidates.iter().any(|candidate| Some(candidate.session) == session)
            && registration(index).map(|stat| stat.ephemeral_owner) == session
    };
    let all_take_part = || until("both are registered, and candidates", || takes_part(0) && takes_part(1));
    all_take_part();

    for price in ["after one kill", "after two kills"] {
        let leader = ensemble.wait_for_leader();
        ensemble.kill(leader);
        set_price(price);
        ensemble.restart(leader);
        all_take_part();
    }

    let deposed = set_price("before the expiry");
    services[deposed].link.set_up(false);
    until("the ensemble expires the session", || registration(deposed).is_none());
    assert_ne!(set_price("after the expiry"), deposed);
    services[deposed].link.set_up(true);
    all_take_part();

    for member in 0..3 {
        ensemble.kill(member);
    }
    thread::sleep(OUTAGE);
    for member in 0..3 {
        ensemble.spawn(member);
    }
    ensemble.wait_until_all_serve();
    let leader = set_price("after the outage");
    all_take_part();
    assert!(services.iter().all(|service| !service.thread.is_finished()));

    block_on(services[leader].client.close());
    assert_ne!(set_price("after the handover"), leader);
    until("closing the client ends the service", || {
        services[leader].thread.is_finished()
    });
    let published = database.lock().unwrap();
    assert!(
        published.is_sorted_by(|earlier, later| earlier.1 < later.1),
        "{published:?}"
    );
}
