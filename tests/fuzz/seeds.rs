//! Writes the seed corpora to `tests/fuzz/corpus/<target>/`: the repository's captures of ZooKeeper and its clients, the
//! output of our own encoders, and a dictionary for zoo.cfg.
//!
//! Seeds are generated instead of checked in, so that a format change cannot leave stale ones.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::borrow::Cow;
use std::fs;
use std::path::{Path, PathBuf};

use futures_lite::future::block_on;
use proto::jute::{Reader, Writer, encode};
use proto::opcode::OpCode;
use proto::record::{
    Acl, AddWatchRequest, AuthPacket, CheckVersionRequest, ConnectRequest, ConnectResponse, ControlCaller,
    ControlEnvelope, ControlMessage, ControlReply, ControlRequest, CreateRequest, CreateTtlRequest, DeleteRequest,
    GetChildrenRequest, GetDataRequest, GetEphemeralsRequest, MultiOp, MultiReadOp, MultiReadRequest, MultiRequest,
    MultiResponse, MultiResult, PASSWORD_LEN, ProxyWelcome, ReconfigRequest, ReplyHeader, Request, RequestHeader,
    SaslRequest, SetAclRequest, SetDataRequest, SetDataResponse, SetWatches2, Stat,
};
use storage::record::{BATCH_HEADER_LEN, Batch, Position, SegmentId, encode_record, record_len};
use storage::segment::{BATCHES_AT, Header};
use storage::snapshot::SnapshotWriter;
use storage::{Disk, MemDisk, Register};

fn main() {
    let requests: Vec<Vec<u8>> = requests().iter().map(request_seed).collect();
    write("fuzz_request", &requests);
    write("fuzz_frame", &frames(&requests));
    write("fuzz_connect", &[handshakes(), controls()].concat());
    write("fuzz_proxy_protocol", &proxy_headers());
    write("fuzz_proxy_config", &[PROXY_CONFIG.into()]);
    write("fuzz_proxy_session", &proxy_sessions(&requests));
    write("fuzz_multi", &multis());
    write("fuzz_quorum", &quorum());
    write("fuzz_election", &elections());
    write("fuzz_config_text", &ensemble_configs());
    write("fuzz_peer_packet", &captures("proto/testdata/"));
    write("fuzz_txn", &txns());
    write("fuzz_snapshot", &snapshots());
    write("fuzz_zoo_cfg", &zoo_cfgs());
    write("fuzz_quota_text", &quotas());
    write(
        "fuzz_x500_name",
        &[
            br#"CN="x,y" ,O="a\"b""#.to_vec(),
            b"1.2.840.113549.1.9.1=#160161+C=D\\20E".to_vec(),
        ],
    );
    text_seeds();
    let names = include_str!("../../src/tls/testdata/names.tsv")
        .lines()
        .filter_map(|line| line.split('\t').next());
    let byte = |hex: &[u8]| u8::from_str_radix(std::str::from_utf8(hex).expect("ASCII"), 16).expect("hex");
    let bytes = |hex: &str| hex.as_bytes().chunks(2).map(byte).collect();
    write("fuzz_x509_name", &names.map(bytes).collect::<Vec<_>>());
    let stores = fs::read_dir(home().join("../../src/tls/testdata")).expect("the stores are there");
    let stores = stores.filter(|entry| entry.as_ref().is_ok_and(|entry| entry.path().is_file()));
    let read = |entry: std::io::Result<fs::DirEntry>| fs::read(entry.expect("listed").path()).expect("a file");
    write("fuzz_key_store", &stores.map(read).collect::<Vec<_>>());
    let revoked = fs::read_dir(home().join("../../src/tls/testdata/revoked")).expect("the files are there");
    write("fuzz_revocation", &revoked.map(read).collect::<Vec<_>>());
    write("fuzz_tls_records", &fuzz_support::tls_records::seeds());
    write(
        "fuzz_jks",
        &[include_bytes!("../../src/tls/testdata/both.jks")[4..].to_vec()],
    );
    write(
        "fuzz_script",
        &[b"\xef\xbb\xbf# note\r\ncreate -p -t 5s /a 'b c' # note\nset /a -- -1\n".to_vec()],
    );
    let exported = br#"{"path":"/a","data":"x","acl":["world:anyone:cdrwa"],"kind":"container"}"#;
    write(
        "fuzz_exported",
        &[exported.to_vec(), br#"{"path":"","base64":"AP8=","ttl_ms":7}"#.to_vec()],
    );
    let member = br#"{"serviceEndpoint":{"host":"h","port":1},"status":"ALIVE"}"#;
    let instance =
        br#"{"name":"s","id":"i","address":"::1","port":"80","uriSpec":{"parts":[{"value":"port","variable":true}]}}"#;
    write(
        "fuzz_template",
        &[b"{% for a in b.c|d([]) if a not in e or 1 < -a %}{{ a[0] ~ f * 2 }}{% endfor %}".to_vec()],
    );
    write("fuzz_instance", &[member.to_vec(), instance.to_vec()]);
    let srvr = b"Latency min/avg/max: 0/0.7/18\nReceived: 7\nZxid: 0x2000000ca\nMode: leader\nzk_a\t1\n";
    let cons = b" /127.0.0.1:5[1](queued=0,recved=1,sent=0,sid=0x1,lop=PING,est=5,to=4000,maxlat=3)\n";
    write("fuzz_survey", &[srvr.to_vec(), cons.to_vec()]);
    let change = br#"{"path":"/a","user":"u:p","what":{"set":{"data":"x","version":0}}}"#;
    write(
        "fuzz_page",
        &[
            br#"{"path":"/a","after":"b","part":"c","user":"u:p"}"#.to_vec(),
            change.to_vec(),
            b"[::1]:80".to_vec(),
            b"Basic YTpi".to_vec(),
        ],
    );
    write("fuzz_segment", &[segment(), segment()[BATCHES_AT as usize..].to_vec()]);
    write("fuzz_record", &[records()]);
    write("fuzz_mirrored", &[mirrored_file()]);
    write("fuzz_register", &[register()]);
    write(
        "fuzz_snapshot_file",
        &[snapshot_file(b"some state"), snapshot_file(&[])],
    );
    fs::write(home().join("corpus/zoo_cfg.dict"), dictionary()).expect("tests/fuzz/corpus is writable");
}

/// Writes the seeds that are short texts.
fn text_seeds() {
    write(
        "fuzz_certificate",
        &[include_bytes!("../../src/tls/testdata/constrained.der").to_vec()],
    );
    write("fuzz_manifest", &[br#"{"20261221T142233Z":{"last_zxid":9,"complete_until_ms":1,"snapshots":{"snapshot.5":{"len":1,"crc32":2,"taken_ms":3}},"logs":{"log.5":{"len":100,"last_zxid":9}}}}"#.to_vec()]);
    write(
        "fuzz_krb5_conf",
        &[b"[libdefaults]\ndefault_realm = A\nb = {\n}\n".to_vec()],
    );
    write(
        "fuzz_auth_to_local",
        &[b"RULE:[1:$1@$0](.*@A)s/(.*)@A/$1_x/g DEFAULT\nalice@A\nzk/host@B".to_vec()],
    );
    write(
        "fuzz_login_file",
        &[br#"Server { a.B required user_x="y" b=c; };"#.to_vec()],
    );
}

const PROXY_CONFIG: &str =
    "listen = '[::]:2181'\nserver = ['a:2181=2', 'b']\nthreads = 2\nfixed-members = true\ntls = 'ca.pem'\n";

fn proxy_headers() -> Vec<Vec<u8>> {
    let header = |address: &str, subject: Option<&str>| {
        let addresses = address.parse().ok().map(|address| (address, address));
        proto::proxy_protocol::Header {
            addresses,
            subject: subject.map(str::to_owned),
        }
        .encode()
    };
    vec![
        header("", None),
        header("10.0.0.1:2181", None),
        header("[2001:db8::1]:2181", Some("CN=alice")),
    ]
}

/// A session that sends one request, loses its member, and gets as far as the next member's reply to the sync.
fn proxy_sessions(requests: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let step = |event: u8, frame: &[u8]| Some([&[event, u8::try_from(frame.len()).ok()?], frame].concat());
    let response = ConnectResponse {
        timeout_ms: 9_000,
        session_id: 1,
        ..ConnectResponse::refused(None)
    };
    let granted = ProxyWelcome {
        zxid: 1,
        replays_after: 0,
        proxy_protocol_port: 0,
    }
    .append_to(response);
    let synced = encode(&ReplyHeader {
        xid: -9,
        zxid: 1,
        err: 0,
    });
    let session = |request: &Vec<u8>| {
        let (op, record) = request.split_first()?;
        let op = OpCode::ALL[usize::from(*op) % OpCode::ALL.len()].to_wire();
        let request = [&encode(&RequestHeader { xid: 1, op }), record].concat();
        let opening = [step(0, &handshakes()[0])?, step(1, &granted)?, step(0, &request)?];
        let moving = [
            step(4, &[])?,
            step(0x84, &[])?,
            step(2, &[])?,
            step(1, &granted)?,
            step(1, &synced)?,
        ];
        Some([opening.concat(), moving.concat()].concat())
    };
    requests.iter().filter_map(session).collect()
}

fn home() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn write(target: &str, seeds: &[Vec<u8>]) {
    let folder = home().join("corpus").join(target);
    fs::create_dir_all(&folder).expect("tests/fuzz/corpus is writable");
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(folder.join(format!("seed-{number:02}")), seed).expect("tests/fuzz/corpus is writable");
    }
    println!("{target}: {} seeds", seeds.len());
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
    // A recursive delete of "/a", and in the second half the results of its transaction.
    let mut keeper = [
        &b"\0\0\x01\xf7\0\0\0\0\0\0\0\0\x02/a\0\0\0\x09"[..],
        &encode(&MultiRequest { ops: vec![] }),
    ]
    .concat();
    let len = 2 * keeper.len();
    keeper.extend(encode(&MultiResponse {
        results: vec![MultiResult::Delete, MultiResult::Check],
    }));
    keeper.resize(len, 0);
    vec![
        encode(&writes()),
        encode(&reads()),
        encode(&MultiResponse { results }),
        keeper,
    ]
}

/// Reads a test's capture file, which is one line of hex.
fn captured(path: &Path) -> Vec<u8> {
    let hex = fs::read_to_string(path).expect("a capture is one line of hex");
    let digit_pairs = hex
        .trim()
        .as_bytes()
        .chunks(2)
        .map(|pair| str::from_utf8(pair).expect("hex is ASCII"));
    digit_pairs
        .map(|pair| u8::from_str_radix(pair, 16).expect("hex"))
        .collect()
}

/// Returns the codec tests' captures whose names contain `part`, sorted by name.
fn captures(part: &str) -> Vec<Vec<u8>> {
    captures_in(&["../../src/codec/testdata", "../../net/proto/testdata"], part)
}

/// Returns whole connections, and single notifications without their length prefix. One notification is in Ringkeeper's
/// extended form.
fn elections() -> Vec<Vec<u8>> {
    let notifications = captures_in(&["../../net/proto/testdata"], "_notification_");
    let connections = captures_in(&["../../net/proto/testdata"], "_initial_")
        .into_iter()
        .map(|initial| {
            let frames = notifications.iter().flatten().copied();
            initial.into_iter().chain(frames).collect::<Vec<u8>>()
        });
    let mut ours = Vec::new();
    let mut notification = proto::election::decode_notification(&notifications[0][4..]).expect("a capture");
    notification.capabilities = Some(0);
    proto::election::encode_notification(&notification, &mut ours);
    let bodies = notifications.iter().chain([&ours]).map(|frame| frame[4..].to_vec());
    connections.chain(bodies).collect()
}

/// Returns the configurations in the captured notifications, and one with every kind of line.
fn ensemble_configs() -> Vec<Vec<u8>> {
    let every = "server.1=a:1:2|b:3:4:observer;2181\nserver.2=[::1]:5:6;[::]:7\ngroup.1=1:2\nweight.2=3\nversion=1f";
    let frames = captures_in(&["../../net/proto/testdata"], "_notification_");
    let config = |frame: &Vec<u8>| {
        let notification = proto::election::decode_notification(&frame[4..]).expect("a capture");
        notification.config.map(|text| text.into_owned().into_bytes())
    };
    frames
        .iter()
        .filter_map(config)
        .chain([every.as_bytes().to_vec()])
        .collect()
}

fn captures_in(folders: &[&str], part: &str) -> Vec<Vec<u8>> {
    let listed = folders
        .iter()
        .flat_map(|folder| fs::read_dir(home().join(folder)).expect("the captures are there"));
    let mut paths: Vec<PathBuf> = listed.map(|entry| entry.expect("listed").path()).collect();
    paths.sort();
    paths.retain(|path| path.to_string_lossy().contains(part));
    assert!(!paths.is_empty(), "no capture is named {part}");
    paths.iter().map(|path| captured(path)).collect()
}

/// Returns each quorum port packet on its own, and all of them concatenated.
fn quorum() -> Vec<Vec<u8>> {
    let mut packets = captures_in(&["../../net/proto/testdata"], "");
    packets.push(packets.concat());
    packets
}

/// Returns the data of captured packets. A packet is a type (i32), a zxid (i64) and a data buffer.
fn txns() -> Vec<Vec<u8>> {
    let entry = |packet: Vec<u8>| {
        let mut reader = Reader::new(packet.get(12..).expect("a packet has a header"));
        reader
            .buffer()
            .expect("a packet's data is whole")
            .expect("and not null")
            .to_vec()
    };
    ["_INFORM_", "_PROPOSAL_"]
        .into_iter()
        .flat_map(captures)
        .map(entry)
        .collect()
}

/// Returns snapshot bodies. In a file the body starts after 16 bytes; a stream is only the body.
fn snapshots() -> Vec<Vec<u8>> {
    let files = captures("_snapshot_").into_iter().map(|file| file[16..].to_vec());
    files.chain(captures("_SNAP_stream")).collect()
}

/// Returns a typical file, one with every syntax feature, and one with every form of server line.
fn zoo_cfgs() -> Vec<Vec<u8>> {
    let usual = "tickTime=2000\ndataDir=/var/lib/zookeeper\nclientPort=2181\nmaxClientCnxns=60\n\
                 autopurge.snapRetainCount=3\nautopurge.purgeInterval=1\n4lw.commands.whitelist=ruok, stat\n";
    let syntax =
        "# comment\n! comment\n a\\ key : value \\\n   continued\nb\\u0041\\ud83d\\ude00=\\t\\n\nempty\n=x\r\n";
    let servers = "server.1=zoo1:2888:3888\nserver.2=[::1]:2888:3888:observer;[::]:2181\n\
                   server.3=a:1:2|b:1:2:participant;2181\ngroup.1=1:2\nweight.1=3\n";
    [usual, syntax, servers].map(|text| text.as_bytes().to_vec()).to_vec()
}

/// Returns quotas as two versions of ZooKeeper's tools write them.
fn quotas() -> Vec<Vec<u8>> {
    ["count=5,bytes=10", "count=5,bytes=-1=;byteHardLimit=2;countHardLimit=3"]
        .map(|text| text.as_bytes().to_vec())
        .to_vec()
}

/// Returns a fuzzer dictionary of setting names, taken from the golden file of effective settings.
fn dictionary() -> String {
    let listed = home().join("../../src/config/load/effective.golden");
    let listed = fs::read_to_string(listed).expect("the list is there");
    let names = listed.lines().filter_map(|line| Some(line.split_once('=')?.0));
    let words = [
        "ringkeeper.",
        "zookeeper.",
        "server.1=",
        ":observer",
        "auto",
        "true",
        "false",
        "dynamicConfigFile=",
    ];
    names
        .map(|name| format!("\"{name}=\"\n"))
        .chain(words.map(|word| format!("\"{word}\"\n")))
        .collect()
}

/// Returns a segment of three batches with two records each. The target also accepts batches without a segment header.
fn segment() -> Vec<u8> {
    let home = SegmentId { salt: 3, index: 1 };
    let mut bytes = vec![0; BATCHES_AT as usize];
    Header {
        home,
        segment_len: 65536,
        prev_seq: 0,
        prev_end: 0,
        link: 5,
        cut: 0,
    }
    .encode(&mut bytes);
    let mut chain = 5;
    for first_seq in [1, 3, 5] {
        let at = bytes.len();
        bytes.resize(at + BATCH_HEADER_LEN, 0);
        let end_chain = append_records(first_seq, chain, &mut bytes);
        let len = u32::try_from(bytes.len() - at - BATCH_HEADER_LEN).expect("a small batch");
        let durable = Position {
            index: 1,
            offset: at as u64,
        };
        let batch = Batch {
            home,
            durable,
            len,
            count: 2,
            flags: 0,
            chain,
            end_chain,
        };
        batch.encode(at as u64, &mut bytes[at..]);
        chain = end_chain;
    }
    bytes
}

/// Returns a one-byte record count followed by the records.
fn records() -> Vec<u8> {
    let mut bytes = vec![2];
    append_records(1, 0, &mut bytes);
    bytes
}

/// Appends two records and returns the checksum chain after them.
fn append_records(first_seq: u64, mut chain: u32, out: &mut Vec<u8>) -> u32 {
    for (seq, payload) in [(first_seq, &b"a payload"[..]), (first_seq + 1, b"")] {
        let at = out.len();
        out.resize(at + record_len(payload.len()), 0);
        chain = encode_record(chain, seq, &[payload], &mut out[at..]);
    }
    chain
}

/// Returns a mirrored file with a short value.
fn mirrored_file() -> Vec<u8> {
    let disk = MemDisk::new();
    let dir = Path::new("/m");
    block_on(disk.create_dir(dir)).expect("memory");
    block_on(storage::mirrored::save(&disk, dir, "file", b"one")).expect("memory");
    disk.bytes(&dir.join("file")).expect("it was made")
}

/// Returns a register with a value in each slot.
fn register() -> Vec<u8> {
    let disk = MemDisk::new();
    let path = PathBuf::from("/r/register");
    block_on(async {
        disk.create_dir(Path::new("/r")).await.expect("memory");
        let (register, _) = Register::open(&disk, &path).await.expect("memory");
        for value in [&b"one"[..], b"another"] {
            register.save(value).await.expect("memory");
        }
    });
    disk.bytes(&path).expect("it was made")
}

fn snapshot_file(payload: &[u8]) -> Vec<u8> {
    let disk = MemDisk::new();
    let dir = PathBuf::from("/s");
    block_on(async {
        disk.create_dir(&dir).await.expect("memory");
        let mut writer = SnapshotWriter::create(disk.clone(), &dir, 9).await.expect("memory");
        writer.write(payload).await.expect("memory");
        writer.finish(b"metadata").await.expect("memory");
    });
    disk.bytes(&dir.join(storage::snapshot::name(9)))
        .expect("a finished snapshot has its name")
}
