//! A stateless server that answers every request with the same bytes: a getData response with 100 B of data.
//!
//! It uses the same runtime and connections as the real server, so it shows the highest throughput that they allow.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use net::buffer::{Pool, ReceiveBuffer};
use net::conn::{Connection, Flushed};
use net::listener::{ListenAddress, ListenOptions, Listener};
use proto::frame::LEN_MAX_DEFAULT;
use proto::jute::{Reader, Record};
use proto::record::{ConnectResponse, GetDataResponse, PASSWORD_LEN, ReplyHeader, RequestHeader, Stat};
use runtime::run_with_sockets;

const SESSION: ConnectResponse<'_> = ConnectResponse {
    protocol_version: 0,
    timeout_ms: 60_000,
    session_id: 1,
    password: Some(&[0; PASSWORD_LEN]),
    read_only: Some(false),
};

/// Serves until the process ends.
///
/// # Errors
/// Fails if the port is in use or the io_uring cannot be created.
pub fn run(address: SocketAddr) -> io::Result<()> {
    let served = run_with_sockets(async {
        let pool = Pool::new();
        let listener = Listener::bind(ListenAddress::At(address), &ListenOptions::default(), &pool)?;
        loop {
            let connection = listener.accept().await?;
            runtime::spawn(answer(connection, Rc::clone(&pool))).detach();
        }
    });
    served.map_err(|error| io::Error::other(error.to_string()))?
}

/// Queues the response to a handshake.
fn grant_session(connection: &Connection) {
    let mut outbox = connection.outbox();
    let mut frame = outbox.frame();
    SESSION.encode(&mut frame.writer());
    frame.finish();
}

/// Grants the client a session, and then sends the fixed reply for each request.
async fn answer(connection: Connection, pool: Rc<Pool>) {
    let mut inbox = ReceiveBuffer::new(&pool);
    let mut has_session = false;
    let data = [b'x'; 100];
    let response = GetDataResponse {
        data: Some(&data),
        stat: Stat::default(),
    };
    while connection.receive(&mut inbox).await.is_ok_and(|count| count > 0) {
        while let Ok(Some(frame)) = inbox.next_frame(LEN_MAX_DEFAULT) {
            if !has_session {
                has_session = true;
                grant_session(&connection);
                continue;
            }
            let Ok(RequestHeader { xid, .. }) = RequestHeader::decode(&mut Reader::new(frame.bytes())) else {
                return;
            };
            connection
                .outbox()
                .reply(ReplyHeader { xid, zxid: 1, err: 0 }, &response);
        }
        if let Ok(Flushed::Remainder) = connection.try_flush()
            && connection.flush().await.is_err()
        {
            return;
        }
    }
}
