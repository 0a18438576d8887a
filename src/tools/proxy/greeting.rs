//! A client's task: the TLS handshake and the first bytes, and then a four-letter command or a session.
//!
//! The futures of the start and the end are boxed, so that the task is small while it relays.

use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use proto::frame::{HEADER_LEN, command_word};
use proto::proxy_protocol::SUBJECT_LEN_MAX;
use rustls::CertificateError;

use crate::admission::Permit;
use crate::metrics::Rejection;
use crate::relay::Relay;
use crate::sockets;
use crate::worker::Worker;

/// How long a client may take for TLS and its first bytes.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a four-letter command may take, including its answer.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may take to close its connection after the answer.
const COMMAND_LINGER: Duration = Duration::from_secs(1);

/// Serves a client in a new task, unless its address has too many connections.
pub(crate) fn spawn(worker: &Rc<Worker>, client: Connection, is_secure: bool, mut permit: Permit) {
    let address = client.peer_addr().ip();
    let is_within_limit = permit.count_for_address(address, worker.config().options.max_connections_per_address);
    if !is_within_limit {
        return worker.reject(Some(address), Rejection::AddressConnections, None);
    }

    worker.counters.borrow_mut().accepted += 1;
    worker.config().limit_socket_buffers(&client);

    let greeting = Box::pin(greet(Rc::clone(worker), client, is_secure));
    let task = async move {
        let Some(mut relay) = greeting.await else { return };
        let end = relay.run().await;
        Box::pin(relay.close(end)).await;
        drop(permit);
    };
    runtime::spawn(task).detach();
}

/// Reads a client's first bytes. Returns its relay if it wants a session, and otherwise serves its four-letter command.
async fn greet(worker: Rc<Worker>, client: Connection, is_secure: bool) -> Option<Box<Relay>> {
    let mut inbox = worker.new_inbox();
    let address = Some(client.peer_addr().ip());
    let opening = async {
        let subject = if is_secure {
            Box::pin(accept_tls(&worker, &client, &mut inbox)).await?
        } else {
            String::new()
        };
        receive_at_least(&client, &mut inbox, HEADER_LEN).await?;
        io::Result::Ok(subject)
    };
    let subject = match runtime::timeout(GREETING_TIMEOUT, opening).await {
        Some(Ok(subject)) => subject,
        // TLS errors have this kind. Any other error means that the client has disconnected.
        Some(Err(error)) if error.kind() == io::ErrorKind::Other => {
            worker.reject(address, Rejection::Tls, Some(&explain(&error)));
            return None;
        }
        Some(Err(_)) => return None,
        None => {
            worker.reject(address, Rejection::Timeout, None);
            return None;
        }
    };

    if command_word(inbox.bytes()).is_some() {
        worker.counters.borrow_mut().four_letter_commands += 1;
        let relayed = Box::pin(relay_command(&worker, &client, &subject, &mut inbox));
        // The client notices any failure as an answer that is missing or incomplete.
        let _ = runtime::timeout(COMMAND_TIMEOUT, relayed).await;
        Box::pin(client.finish(&mut inbox, COMMAND_LINGER)).await;
        return None;
    }

    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    Some(Box::new(Relay::new(worker, client, subject.into(), inbox, waker)))
}

async fn receive_at_least(client: &Connection, inbox: &mut ReceiveBuffer, len: usize) -> io::Result<()> {
    while inbox.bytes().len() < len {
        if client.receive(inbox).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Performs the TLS handshake. Returns the subject of the client's verified certificate, or an empty text.
async fn accept_tls(worker: &Worker, client: &Connection, inbox: &mut ReceiveBuffer) -> io::Result<String> {
    receive_at_least(client, inbox, 1).await?;
    if inbox.bytes()[0] != net::tls::FIRST_BYTE {
        return Err(io::Error::other("it sent plaintext to the --secure-listen address"));
    }
    let settings = worker.config().client_tls(inbox.bytes()).expect("a TLS port has a key");
    let session = net::tls::Session::server(settings).map_err(io::Error::other)?;
    worker
        .client_handshakes
        .secure(client, session, inbox.take_all())
        .await?;

    let Some(certificate) = client.peer_certificates().into_iter().flatten().next() else {
        return Ok(String::new());
    };
    let subject = tls::name::of(&certificate).filter(|subject| subject.len() <= SUBJECT_LEN_MAX);
    subject.ok_or_else(|| io::Error::other("the subject of its certificate is invalid or too long"))
}

/// Describes a failed TLS handshake, with the option that concerns it.
fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        None => error.to_string(),
        Some(rustls::Error::NoCertificatesPresented) => {
            "it sent no certificate; --optional-client-certificate allows that".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "no authority in --secure-trust has signed its certificate".to_owned()
        }
        Some(other) => tls::verify::explain(other, "the proxy's "),
    }
}

/// Sends the command in `inbox` to any member, and its answer to the client.
async fn relay_command(
    worker: &Worker,
    client: &Connection,
    subject: &str,
    inbox: &mut ReceiveBuffer,
) -> io::Result<()> {
    let Some(target) = worker.pool.borrow_mut().any_member() else {
        return Ok(());
    };
    let config = Arc::clone(&worker.config());
    let header = sockets::header(client, subject);
    let member = worker.dialer.dial(&config, &target, &header).await?;

    member.outbox().raw(inbox.take_all().bytes());
    member.flush().await?;
    while member.receive(inbox).await? > 0 {
        client.outbox().raw(inbox.take_all().bytes());
        client.flush().await?;
    }
    Ok(())
}
