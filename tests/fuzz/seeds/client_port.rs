//! Seeds in the protocol of the client port, from our own encoders.

use std::borrow::Cow;

use proto::jute::{Writer, encode};
use proto::opcode::OpCode;
use proto::record::{
    Acl, AddWatchRequest, AuthPacket, CheckVersionRequest, ConnectRequest, ConnectResponse, ControlCaller,
    ControlEnvelope, ControlMessage, ControlReply, ControlRequest, CreateRequest, CreateTtlRequest, DeleteRequest,
    GetChildrenRequest, GetDataRequest, GetEphemeralsRequest, MultiOp, MultiReadOp, MultiReadRequest, MultiRequest,
    MultiResponse, MultiResult, PASSWORD_LEN, ProxyWelcome, ReconfigRequest, ReplyHeader, Request, RequestHeader,
    SaslRequest, SetAclRequest, SetDataRequest, SetDataResponse, SetWatches2, Stat,
};

use crate::write;

/// The xid of the sync that the proxy sends after a move.
const SYNC_XID: i32 = -9;

/// The events of `fuzz_proxy_session`.
const CLIENT_FRAME: u8 = 0;
const MEMBER_FRAME: u8 = 1;
const MEMBER_CLOSED: u8 = 2;
const CHECK_CLOSED: u8 = 4;
/// The flag that directs an event at the second member instead of the first.
const SECOND_MEMBER: u8 = 0x80;

/// Writes the corpora of requests, handshakes and the proxy.
pub(crate) fn write_seeds() {
    let requests: Vec<Vec<u8>> = requests().iter().map(request_seed).collect();
    write("fuzz_request", &requests);
    write("fuzz_frame", &frames(&requests));
    write("fuzz_connect", &[handshakes(), controls()].concat());
    write("fuzz_proxy_protocol", &proxy_headers());
    write("fuzz_proxy_session", &proxy_sessions(&requests));
    write("fuzz_multi", &multis());
}

fn proxy_headers() -> Vec<Vec<u8>> {
    let header = |address: &str, subject: Option<&str>| {
        let addresses = address.parse().ok().map(|address| (address, address));
        let header = proto::proxy_protocol::Header {
            addresses,
            subject: subject.map(str::to_owned),
        };
        header.encode()
    };
    vec![
        header("", None),
        header("10.0.0.1:2181", None),
        header("[2001:db8::1]:2181", Some("CN=alice")),
    ]
}

/// A session that sends one request, loses its member, and gets as far as the next member's reply to the sync.
fn proxy_sessions(requests: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let handshake = &handshakes()[0];
    let response = ConnectResponse {
        timeout_ms: 9_000,
        session_id: 1,
        ..ConnectResponse::refused(None)
    };
    let welcome = ProxyWelcome {
        zxid: 1,
        replays_after: 0,
        proxy_protocol_port: 0,
    };
    let granted = welcome.append_to(response);
    let synced = encode(&ReplyHeader {
        xid: SYNC_XID,
        zxid: 1,
        err: 0,
    });

    let session = |seed: &Vec<u8>| {
        let (op_index, record) = seed.split_first()?;
        let op = OpCode::ALL[usize::from(*op_index) % OpCode::ALL.len()].to_wire();
        let request = [&encode(&RequestHeader { xid: 1, op }), record].concat();
        let steps = [
            step(CLIENT_FRAME, handshake)?,
            step(MEMBER_FRAME, &granted)?,
            step(CLIENT_FRAME, &request)?,
            step(CHECK_CLOSED, &[])?,
            step(CHECK_CLOSED | SECOND_MEMBER, &[])?,
            step(MEMBER_CLOSED, &[])?,
            step(MEMBER_FRAME, &granted)?,
            step(MEMBER_FRAME, &synced)?,
        ];
        Some(steps.concat())
    };
    requests.iter().filter_map(session).collect()
}

/// Encodes one step for `fuzz_proxy_session`. Returns `None` if the frame is too long.
fn step(event: u8, frame: &[u8]) -> Option<Vec<u8>> {
    let len = u8::try_from(frame.len()).ok()?;
    Some([&[event, len], frame].concat())
}

fn requests() -> Vec<Request<'static>> {
    let text = Cow::Borrowed;
    let create = |path| CreateRequest {
        path: Some(text(path)),
        data: Some(b"value"),
        acl: Some(acl()),
        flags: 0,
    };
    let paths = || Some(vec![Some(text("/a")), None, Some(text("/b/c"))]);
    vec![
        Request::Create(create("/a")),
        Request::Create2(create("/b/\u{e9}")),
        Request::CreateTtl(CreateTtlRequest {
            path: Some(text("/t")),
            data: None,
            acl: Some(acl()),
            flags: 5,
            ttl_ms: 1000,
        }),
        Request::Delete(DeleteRequest {
            path: Some(text("/a")),
            version: -1,
        }),
        Request::GetData(GetDataRequest {
            path: text("/a"),
            watch: true,
        }),
        Request::SetData(SetDataRequest {
            path: Some(text("/a")),
            data: Some(b"x"),
            version: 7,
        }),
        Request::SetAcl(SetAclRequest {
            path: Some(text("/a")),
            acl: Some(acl()),
            version: 0,
        }),
        Request::GetEphemerals(GetEphemeralsRequest { prefix_path: None }),
        Request::Multi(writes()),
        Request::MultiRead(reads()),
        Request::Reconfig(ReconfigRequest {
            joining_servers: Some(text("server.1=a:1:2;3")),
            leaving_servers: None,
            new_members: None,
            cur_config_id: -1,
        }),
        Request::SetWatches2(SetWatches2 {
            relative_zxid: 5,
            data_watches: paths(),
            exist_watches: paths(),
            child_watches: None,
            persistent_watches: paths(),
            persistent_recursive_watches: paths(),
        }),
        Request::AddWatch(AddWatchRequest {
            path: Some(text("/a")),
            mode: 1,
        }),
        Request::Auth(AuthPacket {
            auth_type: 0,
            scheme: Some(text("digest")),
            auth: Some(b"a:b"),
        }),
        Request::Sasl(SaslRequest { token: Some(b"token") }),
        Request::WhoAmI,
    ]
}

fn acl() -> Vec<Acl<'static>> {
    vec![Acl::new(31, "world", "anyone"), Acl::new(5, "digest", "a:b=")]
}

/// Returns the index of the request's opcode in `OpCode::ALL`, followed by the request's body.
fn request_seed(request: &Request<'_>) -> Vec<u8> {
    let place = OpCode::ALL
        .iter()
        .position(|op| *op == request.op())
        .expect("all opcodes are listed");
    let mut seed = vec![u8::try_from(place).expect("fewer than 256 opcodes")];
    request.encode(&mut Writer::new(&mut seed));
    seed
}

fn frames(bodies: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let framed = |body: &Vec<u8>| [&(body.len() as u32).to_be_bytes()[..], body].concat();
    vec![
        b"ruok".to_vec(),
        bodies.iter().take(4).flat_map(framed).collect(),
        framed(&vec![]),
    ]
}

/// Returns handshakes with and without the readOnly byte: a new session, a resumed session, and the responses.
fn handshakes() -> Vec<Vec<u8>> {
    let password = Some(&[7; PASSWORD_LEN][..]);
    let new = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout_ms: 30_000,
        session_id: 0,
        password: None,
        read_only: Some(true),
    };
    let known = ConnectRequest {
        last_zxid_seen: 9,
        session_id: 0x1234,
        password,
        read_only: None,
        ..new
    };
    let granted = ConnectResponse {
        protocol_version: 0,
        timeout_ms: 30_000,
        session_id: 0x1234,
        password,
        read_only: Some(false),
    };
    vec![
        encode(&new),
        encode(&known),
        encode(&granted),
        encode(&ConnectResponse::refused(None)),
    ]
}

fn controls() -> Vec<Vec<u8>> {
    let request = ControlRequest::TransferLeader {
        successor: 2,
        draining: vec![3],
        unchecked: vec![4],
        is_dry_run: true,
    };
    let reply = ControlReply::CloseSession {
        ephemeral_count: 2,
        ephemerals: vec!["/a".to_owned()],
    };
    let identities = vec![("ip".to_owned(), "127.0.0.1".to_owned())];
    let caller = ControlCaller {
        session: 1,
        ip: "127.0.0.1".to_owned(),
        identities,
    };
    let message = ControlMessage::Request {
        request: request.clone(),
        caller,
    };
    let envelope = ControlEnvelope {
        from: 1,
        to: 3,
        number: 7,
        list_len_max: 4096,
        message,
    };
    vec![
        encode(&request),
        encode(&reply),
        encode(&envelope),
        encode(&envelope.answer(reply)),
    ]
}

fn writes() -> MultiRequest<'static> {
    let path = || Some(Cow::Borrowed("/a"));
    let create = || CreateRequest {
        path: path(),
        data: None,
        acl: Some(acl()),
        flags: 3,
    };
    MultiRequest {
        ops: vec![
            MultiOp::Create(create()),
            MultiOp::Create2(create()),
            MultiOp::CreateContainer(create()),
            MultiOp::CreateTtl(CreateTtlRequest {
                path: path(),
                data: Some(b"d"),
                acl: None,
                flags: 6,
                ttl_ms: 1,
            }),
            MultiOp::SetData(SetDataRequest {
                path: path(),
                data: Some(b"e"),
                version: 1,
            }),
            MultiOp::Check(CheckVersionRequest {
                path: path(),
                version: 2,
            }),
            MultiOp::Delete(DeleteRequest {
                path: path(),
                version: -1,
            }),
        ],
    }
}

fn reads() -> MultiReadRequest<'static> {
    let path = || Cow::Borrowed("/a");
    MultiReadRequest {
        ops: vec![
            MultiReadOp::GetData(GetDataRequest {
                path: path(),
                watch: false,
            }),
            MultiReadOp::GetChildren(GetChildrenRequest {
                path: path(),
                watch: false,
            }),
        ],
    }
}

fn multis() -> Vec<Vec<u8>> {
    let results = vec![
        MultiResult::Delete,
        MultiResult::SetData(SetDataResponse { stat: Stat::default() }),
        MultiResult::Check,
        MultiResult::Error(-101),
    ];
    vec![
        encode(&writes()),
        encode(&reads()),
        encode(&MultiResponse { results }),
        recursive_delete(),
    ]
}

/// Returns a seed whose first half is a multi with a recursive delete of "/a". The second half has the results of its
/// transaction.
fn recursive_delete() -> Vec<u8> {
    let mut seed = b"\0\0\x01\xf7\0\0\0\0\0\0\0\0\x02/a\0\0\0\x09".to_vec();
    let end_marker = encode(&MultiRequest { ops: vec![] });
    seed.extend(end_marker);
    let half_len = seed.len();

    let results = vec![MultiResult::Delete, MultiResult::Check];
    seed.extend(encode(&MultiResponse { results }));
    seed.resize(2 * half_len, 0);
    seed
}
