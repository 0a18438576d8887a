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

const CLIENT: u8 = 0;
const SERVER: u8 = 1;
const ROUND_TRIP: [u8; 4] = [CLIENT | RECEIVE_ALL, 0, SERVER | RECEIVE_ALL, 0];

/// The certificate that both sides present and trust.
static STORE: LazyLock<Store> =
    LazyLock::new(|| store::open(include_bytes!("../../src/tls/testdata/self.pem"), "").expect("it is PEM"));

/// Runs `bytes` as a script.
pub fn fuzz_tls_records(bytes: &[u8]) {
    if let Some((&options, steps)) = bytes.split_first() {
        play(options, steps);
    }
}

/// Returns scripts that forge one record for either side after each flight of the handshake, and then continue.
pub fn seeds() -> Vec<Vec<u8>> {
    // Half a KeyUpdate, a whole one, a HelloRequest, a warning, and data.
    let records: [&[u8]; 5] = [
        &[22, 24, 0, TAG],
        &[22, 24, 0, 0, 1, 1, TAG],
        &[22, 0, 0, 0, 0, TAG],
        &[21, 1, 90, TAG],
        &[23, 7, TAG],
    ];
    let mut seeds = Vec::new();
    for options in 0..=(USE_TLS13 | FRAGMENT) {
        for side in [CLIENT, SERVER] {
            let rest = [side | RECEIVE_ALL, 0, side | WRITE, 9, side | CLOSE, 0, RECONNECT, 0];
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

    /// Decrypts up to the first record that has data, like a connection that writes between two reads.
    fn receive(&mut self, count: usize, outgoing: &mut Vec<u8>) -> bool {
        let count = count.min(self.in_flight.len());
        self.received.extend(self.in_flight.drain(..count));
        let (used, opened) = self
            .session
            .decrypt(&mut self.received, outgoing, &mut |bytes| self.read.extend(bytes));
        self.received.drain(..used);
        let has_data = opened == Ok(Decrypted::Bytes);
        self.failure = opened.err();
        has_data
    }

    fn write(&mut self, count: u8, outgoing: &mut Vec<u8>) {
        let plain: Vec<u8> = (0..count).collect();
        if self.session.encrypt(&plain, &mut self.received, outgoing).is_ok() {
            self.written.extend(plain);
        }
    }
}

/// Runs a script, and returns the client and the server in their final states.
fn play(options: u8, mut steps: &[u8]) -> [Side; 2] {
    let (client, server) = configs(options);
    let connect = || {
        let name = "localhost".try_into().expect("it is a host name");
        [
            Session::client(Arc::clone(&client), name),
            Session::server(Arc::clone(&server)),
        ]
        .map(|session| Side::new(session.expect("the settings fit")))
    };
    let mut sides = connect();
    let mut is_tampered = false;
    while let Some(&[action, count]) = steps.split_off(..2) {
        let [client, server] = &mut sides;
        let (side, other) = if action & SERVER == 0 {
            (client, server)
        } else {
            (server, client)
        };
        let mut forged = || {
            is_tampered = true;
            steps.split_off(..usize::from(count)).unwrap_or_default()
        };
        match action & ACTION_MASK {
            RECEIVE_ALL => while side.receive(usize::MAX, &mut other.in_flight) {},
            RECEIVE => _ = side.receive(count.into(), &mut other.in_flight),
            WRITE if !side.session.is_handshaking() => side.write(count, &mut other.in_flight),
            CLOSE if !side.session.is_handshaking() => {
                _ = side.session.send_close_notify(&mut side.received, &mut other.in_flight);
            }
            FORGE => {
                if let [kind, payload @ ..] = forged() {
                    // The type, the version of TLS 1.2, and the length.
                    let header = [*kind, 3, 3, 0, count - 1];
                    side.in_flight = [&header, payload, &side.in_flight].concat();
                }
            }
            OVERWRITE => {
                for (old, new) in side.in_flight.iter_mut().zip(forged()) {
                    *old = *new;
                }
            }
            RECONNECT => sides = connect(),
            _ => {}
        }
        if !is_tampered {
            let [client, server] = &sides;
            assert_eq!(client.failure, None);
            assert_eq!(server.failure, None);
            assert!(client.written.starts_with(&server.read));
            assert!(server.written.starts_with(&client.read));
        }
    }
    sides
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
    let checks_names = false;
    let server_verifier = ServerVerifier::new(chain, &provider, checks_names);
    let needs_certificate = true;
    let client_verifier = ClientVerifier::new(chain, &provider, needs_certificate);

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
            let [client, server] = play(options, &steps);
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
                forge(SERVER, &[22, 0, TAG]).repeat(records),
                forge(SERVER, &[22, 24, 0, 240, 0, TAG]),
            ];
            let steps = [ROUND_TRIP.repeat(3), message.concat(), ROUND_TRIP.into()].concat();
            let [_, server] = play(USE_TLS13, &steps);
            server.failure
        };
        assert_eq!(failure_after(18_000), None);
        assert_eq!(
            failure_after(19_000),
            Some(InvalidMessage::HandshakePayloadTooLarge.into())
        );
    }
}
