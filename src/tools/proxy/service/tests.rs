//! Tests of a proxy's start.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::pin::pin;

use clap::{Args, Command, FromArgMatches};
use futures_lite::future::poll_once;

use super::*;
use crate::options::Flags;

fn config(listen: SocketAddr, member: SocketAddr) -> Config {
    let arguments = [
        "--threads=1".to_owned(),
        format!("--listen={listen}"),
        format!("--server={member}"),
    ];
    let command = Flags::augment_args(Command::new("proxy").no_binary_name(true));
    let flags = Flags::from_arg_matches(&command.get_matches_from(arguments)).unwrap();
    Config::load(flags, None).unwrap()
}

/// Regression: right after kill -9, a new proxy exited because the kernel had not yet closed the old one's port.
#[test]
fn a_client_port_that_becomes_free_is_listened_on() {
    let member = TcpListener::bind("127.0.0.1:0").unwrap();
    // Outgoing connections take their ports on 127.0.0.1, so none of them can take this one once it is free.
    let taken = TcpListener::bind("127.0.0.2:0").unwrap();
    let address = taken.local_addr().unwrap();
    let capacity = 1;
    let (proxy, mut threads) = Proxy::new(config(address, member.local_addr().unwrap()), capacity);

    let mut connected = None;
    let running = threads.remove(0).run(|| {
        connected = Some(TcpStream::connect(address));
        proxy.stop();
    });
    Executor::new(Some(Driver::Epoll)).unwrap().run(async {
        let mut running = pin!(running);
        let early_outcome = poll_once(&mut running).await;
        assert!(early_outcome.is_none(), "{early_outcome:?}");

        drop(taken);
        running.await.unwrap();
    });
    connected.expect("the proxy has started").unwrap();
}
