//! A client's and a server's `net::tls::Session`, with the fuzzer as the network between them.
//!
//! The input is one byte of options, followed by two-byte steps. A step's first byte is the side (lowest bit) and an
//! action, and its second byte is the argument.
//!
//! Invariant: nothing panics. Unless bytes were tampered with, neither side fails and each reads what the other wrote.

use std::sync::{Arc, LazyLock};

use net::tls::{Decrypted, Session};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, ServerConfig};
use tls::store::{self, Store};
use tls::verify::{ClientVerifier, ServerVerifier};

use crate::null_cipher::{TAG, TLS12, TLS13};

const CERTIFICATE_REQUIRED: bool = true;
const ANY_HOST_NAME: bool = false;
/// Option: TLS 1.3 instead of 1.2.
const USE_TLS13: u8 = 1;
/// Option: both sides split messages into the shortest records that rustls writes.
const FRAGMENT: u8 = 2;

/// Action: receive everything that is in flight.
const RECEIVE_ALL: u8 = 0;
/// Action: receive the given number of bytes.
const RECEIVE: u8 = 2;
/// Action: write the given number of bytes.
const WRITE: u8 = 4;
/// Action: send `close_notify`.
const CLOSE: u8 = 6;
/// Action: insert a record before the bytes in flight. The given number of input bytes are its type and payload.
const FORGE: u8 = 8;
/// Action: overwrite the first bytes in flight with the given number of input bytes.
const OVERWRITE: u8 = 10;
/// Action: connect again, which resumes the session if it can.
const RECONNECT: u8 = 12;

/// The bits of a step's first byte that select the action.
const ACTION_MASK: u8 = 0b1110;
/// The length of the shortest records that rustls writes.
const FRAGMENT_LEN_MIN: usize = 32;

/// The side that takes a step, in the lowest bit of the step's first byte.
const CLIENT: u8 = 0;
const SERVER: u8 = 1;
/// Two steps, in which each side receives everything that is in flight. They ignore their arguments.
const ROUND_TRIP: [u8; 4] = [CLIENT | RECEIVE_ALL, 0, SERVER | RECEIVE_ALL, 0];

/// The content types of TLS records.
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;
/// The types of TLS handshake messages. In a message, the type is followed by a length of three bytes.
const HELLO_REQUEST: u8 = 0;
const KEY_UPDATE: u8 = 24;

/// The certificate that both sides present and trust.
static STORE: LazyLock<Store> =
    LazyLock::new(|| store::open(include_bytes!("../../src/base/tls/testdata/self.pem"), "").expect("it is PEM"));

/// Runs `bytes` as a script.
pub fn fuzz_tls_records(bytes: &[u8]) {
    if let Some((&options, steps)) = bytes.split_first() {
        play(options, steps);
    }
}

/// Returns scripts that forge one record for either side after each flight of the handshake, and then continue.
pub fn seeds() -> Vec<Vec<u8>> {
    let half_key_update: &[u8] = &[HANDSHAKE, KEY_UPDATE, 0, TAG];
    let key_update: &[u8] = &[HANDSHAKE, KEY_UPDATE, 0, 0, 1, 1, TAG];
    let hello_request: &[u8] = &[HANDSHAKE, HELLO_REQUEST, 0, 0, 0, TAG];
    let user_canceled_warning: &[u8] = &[ALERT, 1, 90, TAG];
    let data: &[u8] = &[APPLICATION_DATA, 7, TAG];
    let records = [half_key_update, key_update, hello_request, user_canceled_warning, data];

    let mut seeds = Vec::new();
    for options in 0..=(USE_TLS13 | FRAGMENT) {
        for side in [CLIENT, SERVER] {
            let rest = [
                [side | RECEIVE_ALL, 0],
                [side | WRITE, 9],
                [side | CLOSE, 0],
                [RECONNECT, 0],
            ]
            .concat();
            for flights in 0..4 {
                let before = ROUND_TRIP.repeat(flights);
                let after = ROUND_TRIP.repeat(3);
                for record in records {
                    seeds.push([&[options], &*before, &forge(side, record), &rest, &after].concat());
                }
            }
        }
    }
    seeds
}

/// Returns the step that inserts `record`, which is a type and a payload, before the bytes in flight to `side`.
fn forge(side: u8, record: &[u8]) -> Vec<u8> {
    let len = u8::try_from(record.len()).expect("it is short");
    [&[side | FORGE, len], record].concat()
}

/// One end of the connection.
struct Side {
    session: Session,
    /// The bytes in flight to this side.
    in_flight: Vec<u8>,
    /// The bytes that have arrived, but are not decrypted yet.
    received: Vec<u8>,
    /// All plaintext that this side has written.
    written: Vec<u8>,
    /// All plaintext that this side has read.
    read: Vec<u8>,
    /// The error of the last attempt to decrypt.
    failure: Option<Error>,
}

impl Side {
    fn new(session: Session) -> Side {
        Side {
            session,
            in_flight: Vec::new(),
            received: Vec::new(),
            written: Vec::new(),
            read: Vec::new(),
            failure: None,
        }
    }

    /// Lets up to `count` bytes in flight arrive, and decrypts them. The session's own replies go to `outgoing`.
    ///
    /// Decryption stops after the first record that has plaintext, as on a connection that writes between two reads.
    /// Returns whether there was such a record. If so, more records may be waiting.
    fn receive(&mut self, count: usize, outgoing: &mut Vec<u8>) -> bool {
        let arriving_len = count.min(self.in_flight.len());
        self.received.extend(self.in_flight.drain(..arriving_len));

        let (consumed_len, outcome) = self
            .session
            .decrypt(&mut self.received, outgoing, &mut |plain| self.read.extend(plain));
        self.received.drain(..consumed_len);

        let has_plaintext = outcome == Ok(Decrypted::Bytes);
        self.failure = outcome.err();
        has_plaintext
    }

    /// Receives and decrypts everything that is in flight.
    fn receive_all(&mut self, outgoing: &mut Vec<u8>) {
        let mut may_have_more = true;
        while may_have_more {
            may_have_more = self.receive(usize::MAX, outgoing);
        }
    }

    /// Encrypts `count` bytes of plaintext into `outgoing`, unless the session has failed or is closed.
    fn write(&mut self, count: u8, outgoing: &mut Vec<u8>) {
        let plain: Vec<u8> = (0..count).collect();
        if self.session.encrypt(&plain, &mut self.received, outgoing).is_ok() {
            self.written.extend(plain);
        }
    }

    /// Writes `close_notify` into `outgoing`.
    fn close(&mut self, outgoing: &mut Vec<u8>) {
        // A script may close a session in any state, so an error is a valid outcome.
        _ = self.session.send_close_notify(&mut self.received, outgoing);
    }

    /// Inserts `record`, which is a content type and a payload, before the bytes in flight to this side.
    fn insert_in_flight(&mut self, record: &[u8]) {
        let [content_type, payload @ ..] = record else { return };
        let tls12_version = [3, 3];
        let payload_len = (payload.len() as u16).to_be_bytes();
        self.in_flight = [
            &[*content_type][..],
            &tls12_version,
            &payload_len,
            payload,
            &self.in_flight,
        ]
        .concat();
    }

    /// Replaces the first bytes in flight to this side with `bytes`.
    fn overwrite_in_flight(&mut self, bytes: &[u8]) {
        for (old, new) in self.in_flight.iter_mut().zip(bytes) {
            *old = *new;
        }
    }
}

/// Both ends of the connection.
struct Connection {
    client: Side,
    server: Side,
}

impl Connection {
    fn new(client_config: &Arc<ClientConfig>, server_config: &Arc<ServerConfig>) -> Connection {
        let name = "localhost".try_into().expect("it is a host name");
        let client = Session::client(Arc::clone(client_config), name).expect("the settings fit");
        let server = Session::server(Arc::clone(server_config)).expect("the settings fit");
        Connection {
            client: Side::new(client),
            server: Side::new(server),
        }
    }

    /// Asserts that neither side has failed, and that each has read a prefix of what the other has written.
    fn assert_intact(&self) {
        assert_eq!(self.client.failure, None);
        assert_eq!(self.server.failure, None);
        assert!(self.client.written.starts_with(&self.server.read));
        assert!(self.server.written.starts_with(&self.client.read));
    }
}

/// Runs a script, and returns the connection in its final state.
fn play(options: u8, mut steps: &[u8]) -> Connection {
    let (client_config, server_config) = configs(options);
    let mut connection = Connection::new(&client_config, &server_config);
    let mut is_tampered = false;
    while let Some(&[side_and_action, count]) = steps.split_off(..2) {
        let Connection { client, server } = &mut connection;
        let is_client_step = side_and_action & SERVER == 0;
        let (side, peer) = if is_client_step {
            (client, server)
        } else {
            (server, client)
        };
        let outgoing = &mut peer.in_flight;

        let action = side_and_action & ACTION_MASK;
        match action {
            RECEIVE_ALL => side.receive_all(outgoing),
            RECEIVE => _ = side.receive(count.into(), outgoing),
            WRITE if !side.session.is_handshaking() => side.write(count, outgoing),
            CLOSE if !side.session.is_handshaking() => side.close(outgoing),
            FORGE => side.insert_in_flight(take_bytes(&mut steps, count)),
            OVERWRITE => side.overwrite_in_flight(take_bytes(&mut steps, count)),
            RECONNECT => connection = Connection::new(&client_config, &server_config),
            _ => {}
        }

        if matches!(action, FORGE | OVERWRITE) {
            is_tampered = true;
        }
        if !is_tampered {
            connection.assert_intact();
        }
    }
    connection
}

/// Removes the next `count` bytes from a script, and returns them. Returns no bytes if the script is too short.
fn take_bytes<'s>(steps: &mut &'s [u8], count: u8) -> &'s [u8] {
    steps.split_off(..usize::from(count)).unwrap_or_default()
}

/// Creates new configurations for each input, so that no input resumes another input's session.
fn configs(options: u8) -> (Arc<ClientConfig>, Arc<ServerConfig>) {
    let suite = if options & USE_TLS13 == 0 {
        (&*TLS12).into()
    } else {
        (&*TLS13).into()
    };
    let provider = Arc::new(CryptoProvider {
        cipher_suites: vec![suite],
        ..aws_lc_rs::default_provider()
    });
    let chain = &STORE.trusted;
    let key = aws_lc_rs::sign::any_supported_type(&STORE.keys[0]).expect("it is P-256");
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key)));
    let server_verifier = ServerVerifier::new(chain, &provider, ANY_HOST_NAME);
    let client_verifier = ClientVerifier::new(chain, &provider, CERTIFICATE_REQUIRED);

    let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[suite.version()])
        .expect("it has a suite")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(server_verifier))
        .with_client_cert_resolver(Arc::<SingleCertAndKey>::clone(&identity));
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[suite.version()])
        .expect("it has a suite")
        .with_client_cert_verifier(Arc::new(client_verifier))
        .with_cert_resolver(identity);
    client.max_fragment_size = (options & FRAGMENT != 0).then_some(FRAGMENT_LEN_MIN);
    server.max_fragment_size = client.max_fragment_size;
    (Arc::new(client), Arc::new(server))
}

#[cfg(test)]
mod tests {
    use rustls::InvalidMessage;

    use super::*;

    #[test]
    fn data_arrives_with_every_option() {
        for options in 0..=(USE_TLS13 | FRAGMENT) {
            let steps = [
                &ROUND_TRIP.repeat(3)[..],
                &[CLIENT | WRITE, 200, SERVER | WRITE, 100],
                &ROUND_TRIP,
            ]
            .concat();
            let Connection { client, server } = play(options, &steps);
            assert_eq!(client.read.len(), 100, "options {options}");
            assert_eq!(server.read.len(), 200, "options {options}");
        }
    }

    #[test]
    fn no_seed_panics() {
        for seed in seeds() {
            fuzz_tls_records(&seed);
        }
    }

    /// rustls limits the size of a message, but not the headers and padding of the records that carry it.
    #[test]
    fn buffering_of_a_message_in_tiny_records_is_bounded() {
        let failure_after = |records| {
            // Forged records go to the front: this header of a 60 KiB message arrives first.
            let message = [
                forge(SERVER, &[HANDSHAKE, 0, TAG]).repeat(records),
                forge(SERVER, &[HANDSHAKE, KEY_UPDATE, 0, 240, 0, TAG]),
            ];
            let steps = [ROUND_TRIP.repeat(3), message.concat(), ROUND_TRIP.into()].concat();
            play(USE_TLS13, &steps).server.failure
        };

        // Each record takes 7 bytes for one byte of the message, so these counts buffer 123 KiB and 130 KiB.
        assert_eq!(failure_after(18_000), None);
        assert_eq!(
            failure_after(19_000),
            Some(InvalidMessage::HandshakePayloadTooLarge.into())
        );
    }
}
