//! A proxy that holds back a request while the test acts, so that a race does not depend on timing.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use support::wire::frame;

use super::frames::{opcode_of, read_frame, spawn_copy};

/// What the proxy does with the reply to the request that it has held back.
pub(crate) enum Reply {
    Deliver,
    /// The client's connection is closed before the request is forwarded.
    Lose,
    /// The client's connection is closed, and the request is not forwarded.
    LoseWithRequest,
}

/// Starts a proxy that calls `hook` before it forwards the first request with the opcode `op`. Returns its address.
pub(crate) fn start_proxy(server: SocketAddr, op: i32, hook: impl FnOnce() -> Reply + Send + 'static) -> String {
    start_proxy_for(server, move |request| opcode_of(request) == op, hook)
}

/// Like [`start_proxy`], for the first request for which `is_wanted` returns true.
pub(crate) fn start_proxy_for(
    server: SocketAddr,
    is_wanted: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
    hook: impl FnOnce() -> Reply + Send + 'static,
) -> String {
    let hook = Mutex::new(Some(hook));
    start_proxy_with(server, move |request| {
        if !is_wanted(request) {
            return Reply::Deliver;
        }
        let hook = hook.lock().expect("no hook panics").take();
        hook.map_or(Reply::Deliver, |hook| hook())
    })
}

/// Starts a proxy that calls `hook` before it forwards each request. Returns its address.
pub(crate) fn start_proxy_with(server: SocketAddr, hook: impl Fn(&[u8]) -> Reply + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = listener.local_addr().expect("the listener is bound").to_string();
    let hook = Arc::new(hook);

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let hook = Arc::clone(&hook);
            thread::spawn(move || forward(client, server, &*hook));
        }
    });
    address
}

/// Forwards one connection.
fn forward(mut client: TcpStream, server: SocketAddr, hook: impl Fn(&[u8]) -> Reply) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    spawn_copy(server.try_clone()?, client.try_clone()?);

    loop {
        let request = read_frame(&mut client)?;
        match hook(&request) {
            Reply::Deliver => {}
            Reply::Lose => client.shutdown(Shutdown::Both)?,
            Reply::LoseWithRequest => return client.shutdown(Shutdown::Both),
        }
        server.write_all(&frame(&request))?;
    }
}
