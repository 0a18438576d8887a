//! The wire protocol's share of a request: splitting frames, decoding requests and encoding replies.
//!
//! One iteration is a receive buffer of 64 frames, as a saturated connection delivers them, or the 64 replies to them.
//! Criterion divides by 64. Data is 100 B long and paths are 15 B.

use std::borrow::Cow;
use std::hint::black_box;

use criterion::{Criterion, Throughput};
use load::template::Template;
use load::tree::Tree as LoadTree;
use load::workload::Operation;
use net::buffer::{Pool, ReplyBuffer};
use proto::frame::{HEADER_LEN, LEN_MAX_DEFAULT, Split, split};
use proto::jute::{Reader, Record};
use proto::opcode::OpCode;
use proto::record::{
    CreateResponse, GetDataResponse, ReplyHeader, Request, RequestHeader, SetDataResponse, Stat, WatcherEvent,
};

/// The parent of the requested znodes.
const PARENT: &str = "/load";
const DATA: [u8; 100] = [b'x'; 100];
/// Frames per iteration.
const FRAMES: u32 = 64;
const NOTIFICATION_XID: i32 = -1;
const NODE_DATA_CHANGED: i32 = 3;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    requests(&mut criterion);
    replies(&mut criterion);
    criterion.final_summary();
}

fn requests(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("split_and_decode");
    group.throughput(Throughput::Elements(FRAMES.into()));
    for operation in [Operation::Set, Operation::Create, Operation::Get, Operation::Children] {
        let template = Template::of(operation, &LoadTree::new(PARENT, 1, 1)).expect("each is one request");
        let mut received = Vec::new();
        for number in 0..FRAMES {
            template.append(&mut received, number, &DATA);
        }
        group.bench_function(operation.name(), |bencher| {
            bencher.iter(|| decode_all(black_box(&received)));
        });
    }
    group.finish();
}

/// Splits and decodes received bytes, as the server does before it handles the requests.
fn decode_all(mut received: &[u8]) -> u32 {
    let mut decoded = 0;
    while let Ok(Split::Frame { body_len }) = split(received, LEN_MAX_DEFAULT) {
        let (frame, rest) = received.split_at(HEADER_LEN + body_len);
        let mut reader = Reader::new(&frame[HEADER_LEN..]);
        let header = RequestHeader::decode(&mut reader).expect("our own frame");
        let op = OpCode::from_wire(header.op).expect("our own frame");
        let request = Request::decode(op, reader.rest())
            .expect("a client's opcode")
            .expect("our own frame");
        black_box(&request);
        received = rest;
        decoded += 1;
    }
    assert_eq!(decoded, FRAMES);
    decoded
}

fn replies(criterion: &mut Criterion) {
    let stat = Stat {
        czxid: 1,
        mzxid: 2,
        version: 3,
        data_length: 100,
        ..Stat::default()
    };
    let path = LoadTree::new(PARENT, 1, 1).node(7);
    let mut group = criterion.benchmark_group("encode_reply");
    group.throughput(Throughput::Elements(FRAMES.into()));
    let pool = Pool::new();
    let mut bench = |name: &str, encode: &dyn Fn(&mut ReplyBuffer, ReplyHeader)| {
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                let mut replies = ReplyBuffer::new(&pool);
                for xid in 0..FRAMES.cast_signed() {
                    encode(&mut replies, ReplyHeader { xid, zxid: 9, err: 0 });
                }
                black_box(replies.pending_bytes())
            });
        });
    };
    bench("set", &|replies, header| {
        replies.reply(header, &SetDataResponse { stat });
    });
    bench("get", &|replies, header| {
        let data = Some(&DATA[..]);
        replies.reply(header, &GetDataResponse { data, stat });
    });
    bench("create", &|replies, header| {
        replies.reply(header, &CreateResponse { path: Cow::from(&path) });
    });
    bench("notification", &|replies, mut header| {
        header.xid = NOTIFICATION_XID;
        replies.reply(header, &WatcherEvent::new(NODE_DATA_CHANGED, &path));
    });
    group.finish();
}
