//! The TLS state of one connection, on top of rustls's unbuffered API.
//!
//! [`Session::decrypt`] turns received bytes into plaintext, plus any TLS messages that must be sent in response.
//! [`Session::encrypt`] turns plaintext into bytes to send. Sockets are handled in `conn`, and trust is defined by the
//! settings that a session is created from.
//!
//! Invariant: output must be sent in the order in which it was produced, or the peer cannot decrypt it.
//!
//! Invariant: every call to rustls includes the received bytes that rustls has read but not yet reported as used.
//! rustls keeps offsets into those bytes, and panics if a call omits them. This is why encrypting also takes the
//! received bytes. After an error, rustls is only asked for its alert, which needs no input.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, CommonState, Error, InvalidMessage, ServerConfig,
    client::UnbufferedClientConnection,
    pki_types::{CertificateDer, ServerName},
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, EncryptError, InsufficientSizeError, UnbufferedStatus},
};

/// The first byte of a TLS connection (a handshake record). No valid first frame or four-letter command starts with it.
pub const FIRST_BYTE: u8 = 0x16;

/// An upper bound for a record's overhead in any TLS version, in bytes.
const OVERHEAD_MAX: usize = 64;

/// The maximum plaintext that rustls puts in one record, in bytes.
const RECORD_MAX: usize = 16 * 1024;

/// Maximum bytes buffered for incomplete handshake messages. The longest message that rustls accepts is 64 KiB.
pub(crate) const HELD_MAX_BYTES: usize = 128 * 1024;

/// One side of a TLS connection.
pub struct Session {
    side: Side,
    /// Either side has sent `close_notify`.
    is_ended: bool,
    /// Length of the complete records at the front of the received bytes that rustls has read and still refers to.
    held_bytes: usize,
    /// The first error in the received data. Every later call returns it.
    failure: Option<Error>,
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// The result of decrypting received bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decrypted {
    /// A record of plaintext was decrypted.
    Bytes,
    /// More input is needed.
    Nothing,
    /// The peer has closed its side.
    End,
}

/// The result of one rustls step.
enum Step {
    /// rustls has decrypted a record, needs more input, or has seen the end.
    Done(Decrypted),
    /// rustls has produced or released a message, and must be called again.
    Again,
}

impl Session {
    /// Creates the session for an accepted connection.
    ///
    /// # Errors
    /// If `settings` are inconsistent.
    pub fn server(settings: Arc<ServerConfig>) -> Result<Session, Error> {
        Ok(Session::new(Side::Server(UnbufferedServerConnection::new(settings)?)))
    }

    /// Creates the session for an outgoing connection to `name`.
    ///
    /// # Errors
    /// If `settings` are inconsistent.
    pub fn client(settings: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Session, Error> {
        let connection = UnbufferedClientConnection::new(settings, name)?;
        Ok(Session::new(Side::Client(connection)))
    }

    fn new(side: Side) -> Session {
        Session {
            side,
            is_ended: false,
            held_bytes: 0,
            failure: None,
        }
    }

    fn state(&self) -> &CommonState {
        match &self.side {
            Side::Server(connection) => connection,
            Side::Client(connection) => connection,
        }
    }

    /// Returns whether the handshake is still in progress.
    pub fn is_handshaking(&self) -> bool {
        self.state().is_handshaking()
    }

    /// Returns the peer's certificate chain, leaf first.
    pub(crate) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.state().peer_certificates()
    }

    /// Consumes records from the front of `received` until one yields plaintext, which is passed to `on_plaintext`.
    /// Returns the number of bytes consumed and the outcome. TLS messages for the peer are appended to `outgoing`, even
    /// on error.
    ///
    /// # Panics
    /// If `received` does not begin with the bytes that the last call left unused.
    pub fn decrypt(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        on_plaintext: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Decrypted, Error>) {
        let mut used = 0;
        loop {
            if let Some(error) = &self.failure {
                return (used, Err(error.clone()));
            }
            if self.is_ended {
                return (used, Ok(Decrypted::End));
            }

            // Pass rustls one new record at a time, so that `held_bytes` is exactly what rustls has read. An incomplete
            // record is passed too but not counted, because rustls checks only its header.
            let record = record_len(&received[used + self.held_bytes..]);
            self.held_bytes += record.unwrap_or(0);
            let end = if record.is_some() {
                used + self.held_bytes
            } else {
                received.len()
            };
            let (count, decrypted) = self.process(&mut received[used..end], outgoing, on_plaintext);
            used += count;
            self.held_bytes -= count;

            match decrypted {
                Err(error) => self.set_failed(error, outgoing),
                Ok(_) if self.held_bytes > HELD_MAX_BYTES => {
                    self.set_failed(InvalidMessage::HandshakePayloadTooLarge.into(), outgoing);
                }
                Ok(Decrypted::End) => self.is_ended = true,
                // The record had no plaintext, but another one may follow it.
                Ok(Decrypted::Nothing) if record.is_some() => {}
                Ok(decrypted) => return (used, Ok(decrypted)),
            }
        }
    }

    /// Runs rustls until it yields plaintext or has nothing left to do.
    fn process(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        on_plaintext: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Decrypted, Error>) {
        let mut used = 0;
        loop {
            let (count, step) = self.step(&mut received[used..], outgoing, on_plaintext);
            used += count;
            match step {
                Ok(Step::Again) => {}
                Ok(Step::Done(decrypted)) => return (used, Ok(decrypted)),
                Err(error) => return (used, Err(error)),
            }
        }
    }

    /// Ends the session, and adds the alert for the peer to `outgoing`.
    fn set_failed(&mut self, error: Error, outgoing: &mut Vec<u8>) {
        // rustls ignores its input while it has data to send, so an empty slice is safe.
        while self.state().wants_write() {
            let mut ignore_plaintext = |_: &[u8]| {};
            let (_, step) = self.step(&mut [], outgoing, &mut ignore_plaintext);
            if step.is_err() {
                break;
            }
        }
        self.failure = Some(error);
    }

    /// Calls rustls once. Returns the number of bytes consumed, and the outcome.
    fn step(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        on_plaintext: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Step, Error>) {
        match &mut self.side {
            Side::Server(connection) => handle_state(connection.process_tls_records(received), outgoing, on_plaintext),
            Side::Client(connection) => handle_state(connection.process_tls_records(received), outgoing, on_plaintext),
        }
    }

    /// Encrypts `plain` into `outgoing`, using as many records as needed. `received` holds the bytes that
    /// [`decrypt`](Session::decrypt) has not consumed.
    ///
    /// # Errors
    /// If the session's keys are exhausted, or the session has failed or is closed.
    pub fn encrypt(&mut self, plain: &[u8], received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        let records_max = plain.len() / RECORD_MAX + 1;
        let room = plain.len() + records_max * OVERHEAD_MAX;
        self.write(received, outgoing, room, Write::Bytes(plain))
    }

    /// Appends a `close_notify` alert. The session decrypts nothing afterwards, because it could no longer answer a bad
    /// record with an alert.
    ///
    /// # Errors
    /// Same as [`encrypt`](Session::encrypt).
    pub fn send_close_notify(&mut self, received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        self.is_ended = true;
        self.write(received, outgoing, OVERHEAD_MAX, Write::CloseNotify)
    }

    /// Appends the records for `write` to `outgoing`. `room` is their estimated length.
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
                Side::Server(connection) => try_write(connection.process_tls_records(held), outgoing, room, write),
                Side::Client(connection) => try_write(connection.process_tls_records(held), outgoing, room, write),
            };
            if written? {
                return Ok(());
            }
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("version", &self.state().protocol_version())
            .finish_non_exhaustive()
    }
}

/// What is sent to the peer: application data, or `close_notify`.
#[derive(Clone, Copy)]
enum Write<'p> {
    Bytes(&'p [u8]),
    CloseNotify,
}

/// Appends the records for `write` to `outgoing`, and returns whether that is done. If rustls had to emit another
/// message first, it returns false, and the caller must try again.
fn try_write<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    outgoing: &mut Vec<u8>,
    room: usize,
    write: Write<'_>,
) -> Result<bool, Error> {
    let UnbufferedStatus {
        state: Ok(ConnectionState::WriteTraffic(mut traffic)),
        ..
    } = status
    else {
        let (_, step) = handle_state(status, outgoing, &mut |_| {});
        return match step? {
            Step::Again => Ok(false),
            Step::Done(Decrypted::End) if matches!(write, Write::CloseNotify) => Ok(true),
            Step::Done(Decrypted::End) => Err(Error::General("the TLS connection is closed".into())),
            Step::Done(_) => Err(Error::HandshakeNotComplete),
        };
    };

    let appended = append(outgoing, room, |room| match write {
        Write::Bytes(plain) => traffic.encrypt(plain, room),
        Write::CloseNotify => traffic.queue_close_notify(room),
    });
    appended.map_err(|error| Error::General(error.to_string()))?;
    Ok(true)
}

/// Does what rustls's state asks for. Returns the number of bytes consumed, and the outcome.
fn handle_state<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    outgoing: &mut Vec<u8>,
    on_plaintext: &mut dyn FnMut(&[u8]),
) -> (usize, Result<Step, Error>) {
    let mut used = status.discard;
    let step = status.state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                used += record.discard;
                on_plaintext(record.payload);
            }
            Ok(Step::Done(Decrypted::Bytes))
        }
        ConnectionState::EncodeTlsData(mut data) => {
            append(outgoing, RECORD_MAX, |room| data.encode(room))
                .map_err(|error| Error::General(error.to_string()))?;
            Ok(Step::Again)
        }
        ConnectionState::TransmitTlsData(data) => {
            // The data is already in `outgoing`, ahead of anything appended later.
            data.done();
            Ok(Step::Again)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(Step::Done(Decrypted::Nothing)),
        ConnectionState::PeerClosed | ConnectionState::Closed => Ok(Step::Done(Decrypted::End)),
        // Early data is never allowed, and no other state is known.
        _ => Err(Error::General("unexpected state of a TLS connection".into())),
    });
    (used, step)
}

/// An error that may report how much buffer space was required.
trait RequiredSize {
    fn required(&self) -> Option<usize>;
}

impl RequiredSize for EncryptError {
    fn required(&self) -> Option<usize> {
        match self {
            EncryptError::InsufficientSize(InsufficientSizeError { required_size }) => Some(*required_size),
            EncryptError::EncryptExhausted => None,
        }
    }
}

impl RequiredSize for EncodeError {
    fn required(&self) -> Option<usize> {
        match self {
            EncodeError::InsufficientSize(InsufficientSizeError { required_size }) => Some(*required_size),
            EncodeError::AlreadyEncoded => None,
        }
    }
}

/// Lets `write` append to `outgoing`, and retries with more space if it requires that.
fn append<E: RequiredSize>(
    outgoing: &mut Vec<u8>,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, E>,
) -> Result<(), E> {
    let len = outgoing.len();
    loop {
        outgoing.resize(len + room, 0);
        let error = match write(&mut outgoing[len..]) {
            Ok(written_len) => {
                outgoing.truncate(len + written_len);
                return Ok(());
            }
            Err(error) => error,
        };

        outgoing.truncate(len);
        match error.required() {
            Some(required) if required > room => room = required,
            _ => return Err(error),
        }
    }
}

/// Returns the length of the first record in `received`, including its header, if the record is complete.
pub(crate) fn record_len(received: &[u8]) -> Option<usize> {
    // The header has the content type, two bytes of version, and the length of the rest.
    let header @ [_, _, _, high, low] = received.first_chunk()?;
    let len = header.len() + usize::from(u16::from_be_bytes([*high, *low]));
    (len <= received.len()).then_some(len)
}
