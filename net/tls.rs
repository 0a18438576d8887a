//! TLS of one connection, between bytes: rustls without buffers of its own.
//!
//! Flow       received -> [`Session::open`] -> plain bytes, and what must be answered;  plain -> [`Session::seal`] -> to be sent.
//! Invariant  what is to be sent leaves in the order in which it was made, or the peer cannot read it.
//! Invariant  rustls keeps offsets into received bytes until it reports them used, and panics if a call comes without them.
//!            So sealing takes the received bytes too, and after an error rustls is only asked for its alert.
//! Absent     sockets, which `conn` has, and who is trusted, which the settings say that a session is made from.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, CommonState, Error, InvalidMessage, ServerConfig,
    client::UnbufferedClientConnection,
    pki_types::{CertificateDer, ServerName},
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus},
};

/// First byte of a connection that speaks TLS: a handshake record. No other first frame or word begins so.
pub const FIRST_BYTE: u8 = 0x16;

/// More than a record is longer than what is in it, in any version.
const OVERHEAD_MAX: usize = 64;

/// Bytes in a record, as rustls cuts them.
const RECORD_MAX: usize = 16 * 1024;

/// Received for handshake messages that are not complete yet. The longest that rustls takes has 64 KiB.
pub(crate) const HELD_MAX_BYTES: usize = 128 * 1024;

/// One side of a connection.
pub struct Session {
    side: Side,
    /// One side has said that nothing follows.
    is_ended: bool,
    /// Whole records at the front of the received bytes that rustls has read and still refers to.
    held_bytes: usize,
    /// The first error in what was received. Every later call returns it.
    failure: Option<Error>,
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// What came of looking at what was received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opened {
    /// A record of plain bytes.
    Bytes,
    /// Nothing, until more is received.
    Nothing,
    /// The peer has ended its side.
    End,
}

/// One step of rustls.
enum Step {
    Opened(Opened),
    Again,
}

impl Session {
    /// Of who has accepted a connection.
    ///
    /// # Errors
    /// When `settings` contradict themselves.
    pub fn server(settings: Arc<ServerConfig>) -> Result<Session, Error> {
        Ok(Session::new(Side::Server(UnbufferedServerConnection::new(settings)?)))
    }

    /// Of who has connected to `name`.
    ///
    /// # Errors
    /// When `settings` contradict themselves.
    pub fn client(settings: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Session, Error> {
        Ok(Session::new(Side::Client(UnbufferedClientConnection::new(settings, name)?)))
    }

    fn new(side: Side) -> Session {
        Session { side, is_ended: false, held_bytes: 0, failure: None }
    }

    fn state(&self) -> &CommonState {
        match &self.side {
            Side::Server(connection) => connection,
            Side::Client(connection) => connection,
        }
    }

    /// Whether nothing else can be said yet.
    pub fn is_handshaking(&self) -> bool {
        self.state().is_handshaking()
    }

    /// The certificates that the peer has shown, its own first.
    pub(crate) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.state().peer_certificates()
    }

    /// Takes records off the front of `received` until one has plain bytes, which `take` gets. Says how many bytes that were.
    /// What must be answered is added to `outgoing`, in case of an error too.
    ///
    /// # Panics
    /// If `received` does not begin with the bytes that the last call left unused.
    pub fn open(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Opened, Error>) {
        let mut used = 0;
        loop {
            if let Some(error) = &self.failure {
                return (used, Err(error.clone()));
            }
            if self.is_ended {
                return (used, Ok(Opened::End));
            }
            // One new record at a time, to know how far rustls has read. Of an incomplete one it only checks the header.
            let record = record_len(&received[used + self.held_bytes..]);
            self.held_bytes += record.unwrap_or(0);
            let end = if record.is_some() { used + self.held_bytes } else { received.len() };
            let (count, opened) = self.process(&mut received[used..end], outgoing, take);
            used += count;
            self.held_bytes -= count;
            match opened {
                Err(error) => self.fail(error, outgoing),
                Ok(_) if self.held_bytes > HELD_MAX_BYTES => {
                    self.fail(InvalidMessage::HandshakePayloadTooLarge.into(), outgoing);
                }
                Ok(Opened::End) => self.is_ended = true,
                Ok(Opened::Nothing) if record.is_some() => {}
                Ok(opened) => return (used, Ok(opened)),
            }
        }
    }

    /// Steps until rustls has plain bytes, or nothing left to do.
    fn process(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Opened, Error>) {
        let mut used = 0;
        loop {
            let (count, step) = self.step(&mut received[used..], outgoing, take);
            used += count;
            match step {
                Ok(Step::Again) => {}
                Ok(Step::Opened(opened)) => return (used, Ok(opened)),
                Err(error) => return (used, Err(error)),
            }
        }
    }

    /// Ends the session, and adds the alert for the peer to `outgoing`.
    fn fail(&mut self, error: Error, outgoing: &mut Vec<u8>) {
        // While it has something to send, rustls does not look at what was received.
        while self.state().wants_write() && self.step(&mut [], outgoing, &mut |_| {}).1.is_ok() {}
        self.failure = Some(error);
    }

    fn step(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Step, Error>) {
        match &mut self.side {
            Side::Server(connection) => handle(connection.process_tls_records(received), outgoing, take),
            Side::Client(connection) => handle(connection.process_tls_records(received), outgoing, take),
        }
    }

    /// Adds `plain` to `outgoing`, in as many records as it needs. `received` is what [`open`](Session::open) has not used.
    ///
    /// # Errors
    /// When no more can be sent with the keys of this session, or it has failed or is closed.
    pub fn seal(&mut self, plain: &[u8], received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        let room = plain.len() + (plain.len() / RECORD_MAX + 1) * OVERHEAD_MAX;
        self.write(received, outgoing, room, Write::Bytes(plain))
    }

    /// Adds the word that nothing follows. Nothing is opened afterwards: no alert could answer a bad record.
    ///
    /// # Errors
    /// As [`seal`](Session::seal).
    pub fn seal_end(&mut self, received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        self.is_ended = true;
        self.write(received, outgoing, OVERHEAD_MAX, Write::End)
    }

    fn write(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        room: usize,
        write: Write<'_>,
    ) -> Result<(), Error> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        let held = &mut received[..self.held_bytes];
        loop {
            let written = match &mut self.side {
                Side::Server(connection) => write_to(connection.process_tls_records(held), outgoing, room, write),
                Side::Client(connection) => write_to(connection.process_tls_records(held), outgoing, room, write),
            };
            if written? {
                return Ok(());
            }
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("version", &self.state().protocol_version()).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy)]
enum Write<'p> {
    Bytes(&'p [u8]),
    End,
}

/// Whether it was written; else rustls had something else to say first.
fn write_to<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    outgoing: &mut Vec<u8>,
    room: usize,
    write: Write<'_>,
) -> Result<bool, Error> {
    let UnbufferedStatus { state: Ok(ConnectionState::WriteTraffic(mut traffic)), .. } = status else {
        return match handle(status, outgoing, &mut |_| {}).1? {
            Step::Again => Ok(false),
            Step::Opened(Opened::End) if matches!(write, Write::End) => Ok(true),
            Step::Opened(Opened::End) => Err(Error::General("the TLS connection is closed".into())),
            Step::Opened(_) => Err(Error::HandshakeNotComplete),
        };
    };
    append(outgoing, room, |room| match write {
        Write::Bytes(plain) => traffic.encrypt(plain, room),
        Write::End => traffic.queue_close_notify(room),
    })
    .map_err(|error| Error::General(error.to_string()))?;
    Ok(true)
}

fn handle<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    outgoing: &mut Vec<u8>,
    take: &mut dyn FnMut(&[u8]),
) -> (usize, Result<Step, Error>) {
    let mut used = status.discard;
    let step = status.state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                used += record.discard;
                take(record.payload);
            }
            Ok(Step::Opened(Opened::Bytes))
        }
        ConnectionState::EncodeTlsData(mut data) => {
            append(outgoing, RECORD_MAX, |room| data.encode(room))
                .map_err(|error| Error::General(error.to_string()))?;
            Ok(Step::Again)
        }
        ConnectionState::TransmitTlsData(data) => {
            // It is in `outgoing`, before all that follows.
            data.done();
            Ok(Step::Again)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(Step::Opened(Opened::Nothing)),
        ConnectionState::PeerClosed | ConnectionState::Closed => Ok(Step::Opened(Opened::End)),
        // Early data is never allowed, and no other state is known.
        _ => Err(Error::General("unexpected state of a TLS connection".into())),
    });
    (used, step)
}

/// Why there was too little room, if that is why.
trait Shortage {
    fn required(&self) -> Option<usize>;
}

impl Shortage for EncryptError {
    fn required(&self) -> Option<usize> {
        match self {
            EncryptError::InsufficientSize(InsufficientSizeError { required_size }) => Some(*required_size),
            EncryptError::EncryptExhausted => None,
        }
    }
}

impl Shortage for EncodeError {
    fn required(&self) -> Option<usize> {
        match self {
            EncodeError::InsufficientSize(InsufficientSizeError { required_size }) => Some(*required_size),
            EncodeError::AlreadyEncoded => None,
        }
    }
}

/// Has `write` write to the end of `outgoing`, with more room if it asks for it.
fn append<E: Shortage>(
    outgoing: &mut Vec<u8>,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, E>,
) -> Result<(), E> {
    let len = outgoing.len();
    loop {
        outgoing.resize(len + room, 0);
        let written = write(&mut outgoing[len..]);
        outgoing.truncate(len + written.as_ref().copied().unwrap_or(0));
        match written {
            Ok(_) => return Ok(()),
            Err(error) => room = error.required().filter(|required| *required > room).ok_or(error)?,
        }
    }
}

/// The length of the first record of `received`, with its header, if it is there whole.
pub(crate) fn record_len(received: &[u8]) -> Option<usize> {
    let header @ [_, _, _, high, low] = received.first_chunk()?;
    let len = header.len() + usize::from(u16::from_be_bytes([*high, *low]));
    (len <= received.len()).then_some(len)
}
