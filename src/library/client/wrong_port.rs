//! Finds out why a port accepts connections, but does not respond as expected.
//!
//! [`diagnose`] opens at most three more connections. The first carries `PROBE`, to which both a client port and an
//! HTTP server respond. A TLS port and a quorum port both close that connection, so the second starts a TLS handshake.
//! If both sides use TLS, the third repeats the probe with it.
//!
//! Invariant: no credentials are sent in plaintext, and a diagnosis never changes how a command connects. A closed
//! connection proves nothing, because a server that restarts or is at its connection limit closes connections too.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::connect_string::Address;
use crate::transport::{self, Stream, Tls};

/// How long a first response may take before the port is diagnosed.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);
/// The timeout for connecting, and for each response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Both a four-letter command and a complete HTTP request.
const PROBE: &[u8] = b"srvr / HTTP/1.0\r\n\r\n";
/// The number of bytes that identify a response.
const PREFIX_LEN: usize = 5;
/// How a response to `srvr` begins if the server is serving, is not serving, denies the command, or is ClickHouse
/// Keeper.
const SRVR_PREFIXES: [&[u8; PREFIX_LEN]; 4] = [b"Zooke", b"This ", b"srvr ", b"Click"];

/// The first bytes of a TLS record: its content type, and then the major version.
const TLS_ALERT: u8 = 0x15;
const TLS_HANDSHAKE: u8 = 0x16;
const TLS_MAJOR_VERSION: u8 = 3;

/// The port that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// `clientPort` or `secureClientPort`.
    Client,
    /// `admin.serverPort`.
    Admin,
}

/// Why a port cannot be used, and what the user can do.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}; {advice}")]
pub struct Diagnosis {
    cause: &'static str,
    advice: &'static str,
    /// Whether the address or the TLS option is wrong. Otherwise, the server may only be restarting, overloaded or
    /// frozen.
    pub is_certain: bool,
}

impl Diagnosis {
    fn certain(cause: &'static str, advice: &'static str) -> Diagnosis {
        Diagnosis {
            cause,
            advice,
            is_certain: true,
        }
    }

    fn likely(cause: &'static str, advice: &'static str) -> Diagnosis {
        Diagnosis {
            cause,
            advice,
            is_certain: false,
        }
    }
}

/// How a port has responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Response {
    Srvr,
    Http,
    Tls,
    Unknown,
    Closed,
    Silent,
}

/// What the connections of a diagnosis have found.
struct Findings {
    /// How the port has responded to [`PROBE`]. It is [`Response::Tls`] if the port has responded only to a TLS
    /// handshake, and the client has no TLS settings with which to send the probe.
    response: Response,
    /// Whether the probe was sent with TLS.
    speaks_tls: bool,
    /// Whether the port has closed one of the connections without a response.
    has_closed: bool,
}

/// Checks whether `server` is a port of the kind `wanted`, for a client with the TLS settings `tls`. Returns `None` if
/// it is, or if connecting or the TLS handshake fails, because the caller's own error then names the cause. It blocks.
pub fn diagnose(server: &Address, wanted: Port, tls: Option<&Tls>) -> Option<Diagnosis> {
    let findings = probe(server, tls)?;
    interpret(&findings, wanted, tls)
}

/// Returns the problem that `findings` show, or `None` if the port suits the client.
fn interpret(findings: &Findings, wanted: Port, tls: Option<&Tls>) -> Option<Diagnosis> {
    let use_port = match wanted {
        Port::Client => "use the client port (clientPort, usually 2181)",
        Port::Admin => "use the admin port (admin.serverPort, usually 8080)",
    };
    let omit_tls = match wanted {
        Port::Client => "omit --tls, or use the secureClientPort",
        Port::Admin => "omit --tls, or set admin.portUnification=true",
    };
    let pass_tls = "pass --tls with the server's CA certificate";

    let diagnosis = match (findings.response, wanted) {
        (Response::Tls, _) if findings.has_closed => Diagnosis::likely("this port probably requires TLS", pass_tls),
        (Response::Tls, _) => Diagnosis::certain("this port requires TLS", pass_tls),
        (Response::Http, Port::Client) => Diagnosis::certain(
            "this is an HTTP port, such as the admin port or the metrics port",
            use_port,
        ),
        (Response::Srvr, Port::Admin) => Diagnosis::certain("this is a client port", use_port),
        (Response::Srvr | Response::Http, _) => {
            if tls.is_none() || findings.speaks_tls {
                return None;
            }
            if findings.has_closed {
                Diagnosis::likely("this port probably does not use TLS", omit_tls)
            } else {
                Diagnosis::certain("this port does not use TLS", omit_tls)
            }
        }
        (Response::Unknown, _) => Diagnosis::certain("this port belongs to another service", use_port),
        (Response::Closed, _) => Diagnosis::likely(
            "this port closes connections without a response: it is a quorum or election port, unless the server is at \
             its connection limit or down behind a proxy",
            use_port,
        ),
        (Response::Silent, _) => Diagnosis::likely(
            "this port accepts connections but does not respond: it belongs to another service, unless the server is \
             frozen",
            use_port,
        ),
    };
    Some(diagnosis)
}

/// Returns whether `bytes` begin like a response to `srvr`.
pub(crate) fn is_srvr_response(bytes: &[u8]) -> bool {
    SRVR_PREFIXES.iter().any(|prefix| bytes.starts_with(*prefix))
}

/// Opens the connections of a diagnosis. Returns `None` if they prove nothing.
fn probe(server: &Address, tls: Option<&Tls>) -> Option<Findings> {
    let plain = exchange(connect(server)?, PROBE).ok()?;
    let may_speak_tls = match plain {
        Response::Closed | Response::Tls => true,
        // With port unification, a port speaks both.
        Response::Srvr | Response::Http => tls.is_some(),
        Response::Unknown | Response::Silent => false,
    };

    if !may_speak_tls {
        return Some(Findings {
            response: plain,
            speaks_tls: false,
            has_closed: false,
        });
    }

    let request = client_hello(&server.host)?;
    let hello = exchange(connect(server)?, &request).ok()?;
    let speaks_tls = hello == Response::Tls && tls.is_some();
    let response = match hello {
        Response::Tls if speaks_tls => probe_with_tls(server, tls)?,
        Response::Tls => Response::Tls,
        // The TLS handshake got no response, but may only be slow, so do not conclude that the port lacks TLS. The
        // exception is a port that closed the first connection: it may be a quorum port that now waits for more bytes,
        // so the first result stands.
        Response::Silent if plain != Response::Closed => Response::Silent,
        // The two connections contradict each other.
        _ if plain == Response::Tls => return None,
        _ => plain,
    };

    Some(Findings {
        response,
        speaks_tls,
        has_closed: [plain, hello].contains(&Response::Closed),
    })
}

/// Sends [`PROBE`] after a TLS handshake.
fn probe_with_tls(server: &Address, tls: Option<&Tls>) -> Option<Response> {
    let stream = Stream::open_with(connect(server)?, &server.host, tls).ok()?;
    let response = exchange(stream, PROBE).ok()?;
    // A server that rejects the client's certificate may close without an alert.
    (response != Response::Closed).then_some(response)
}

fn connect(server: &Address) -> Option<TcpStream> {
    transport::connect(server, TIMEOUT).ok()
}

/// Sends `request`, and classifies the beginning of the response. Fails on a TLS error.
fn exchange(mut stream: impl Read + Write, request: &[u8]) -> io::Result<Response> {
    let mut bytes = [0; PREFIX_LEN];
    // A service that sends a greeting and closes can fail the write, although the greeting is readable.
    let _ = stream.write_all(request).and_then(|()| stream.flush());
    match stream.read_exact(&mut bytes).map_err(|error| error.kind()) {
        Ok(()) if is_srvr_response(&bytes) => Ok(Response::Srvr),
        Ok(()) if &bytes == b"HTTP/" => Ok(Response::Http),
        Ok(()) if matches!(bytes, [TLS_ALERT | TLS_HANDSHAKE, TLS_MAJOR_VERSION, ..]) => Ok(Response::Tls),
        Ok(()) => Ok(Response::Unknown),
        Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) => Ok(Response::Silent),
        Err(ErrorKind::InvalidData) => Err(ErrorKind::InvalidData.into()),
        Err(_) => Ok(Response::Closed),
    }
}

/// Returns the first message of a TLS handshake, which is never completed.
#[cfg(feature = "tls")]
fn client_hello(host: &str) -> Option<Vec<u8>> {
    use std::sync::Arc;

    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let settings = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .ok()?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let name = transport::server_name(host).ok()?;
    let mut connection = ClientConnection::new(Arc::new(settings), name).ok()?;

    let mut hello = Vec::new();
    connection.write_tls(&mut hello).ok()?;
    Some(hello)
}

/// Without TLS, a TLS port cannot be told from a quorum port, so neither is diagnosed.
#[cfg(not(feature = "tls"))]
fn client_hello(_: &str) -> Option<Vec<u8>> {
    None
}
