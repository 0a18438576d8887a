//! Request templates. Each request is encoded once, and the generator only copies it and fills in the variable parts,
//! so that encoding is never the bottleneck.
//!
//! There is one `Template` per operation. `append` fills in the znode number and the value, and the session then sets
//! the xid.

use std::borrow::Cow;

use client::internal::framed;
use proto::frame::HEADER_LEN;
use proto::record::{
    ANY_VERSION, Acl, CheckVersionRequest, CreateRequest, DeleteRequest, ExistsRequest, GetChildrenRequest,
    GetDataRequest, MultiOp, MultiReadOp, MultiReadRequest, MultiRequest, Request, SetDataRequest, SyncRequest,
};

use crate::tree::{DIGITS, Tree, hex_digit};
use crate::workload::Operation;

/// The number of znodes that `Operation::MultiRead` reads.
const MULTI_READ_LEN: usize = 10;
/// Placeholders for one level of directories and for a znode's name. A path cannot contain these characters.
const DIRECTORY_MARK: &str = "/\u{1}";
const NAME_MARK: &str = "/n\u{2}\u{2}\u{2}\u{2}\u{2}\u{2}\u{2}\u{2}";
/// A placeholder for the value while a template is built. It cannot occur elsewhere in a frame.
const VALUE_MARK: [u8; 16] = *b"\0the value here\0";
/// The create flags for a persistent znode.
pub(crate) const PERSISTENT: i32 = 0;
/// The create flag for an ephemeral znode. Flags can be combined.
pub const EPHEMERAL: i32 = 1;
/// The create flag for a sequential znode.
pub const SEQUENTIAL: i32 = 2;

/// A piece of a frame.
#[derive(Clone, Debug)]
enum Piece {
    /// Bytes that are the same in every frame.
    Fixed(Box<[u8]>),
    /// This many levels of the znode's directories.
    Directories(u32),
    /// The digits of the znode's number.
    Number,
    /// The value, with its length prefix.
    Value,
}

/// A request frame that lacks only its xid and, where applicable, the znode's path and the value.
#[derive(Clone, Debug)]
pub struct Template {
    pieces: Vec<Piece>,
    /// If set, each path names the znode after the previous one, modulo this number.
    walks_over: Option<u32>,
}

impl Template {
    /// Returns the template for an operation on a znode of `tree`, or `None` if the operation needs several requests.
    pub fn of(operation: Operation, tree: &Tree) -> Option<Template> {
        let directory = tree.root().to_owned() + &DIRECTORY_MARK.repeat(tree.branching_levels() as usize);
        let path = format!("{directory}{NAME_MARK}");
        let request = match operation {
            Operation::Get | Operation::Watch => {
                let watch = operation == Operation::Watch;
                get(path, watch)
            }
            Operation::Set => set(path, &VALUE_MARK),
            Operation::Exists => Request::Exists(ExistsRequest {
                path: path.into(),
                watch: false,
            }),
            Operation::Children => children(&directory),
            Operation::Create => create(path, &VALUE_MARK, PERSISTENT),
            Operation::Ephemeral => create(path, &VALUE_MARK, EPHEMERAL),
            Operation::Sequential => create(format!("{directory}/s"), &VALUE_MARK, SEQUENTIAL),
            Operation::Delete => delete(path),
            Operation::Multi => check_and_set(path, Vec::new()),
            Operation::Insert => {
                let part = || {
                    MultiOp::Create(create_record(
                        format!("{directory}/s"),
                        b"the name of a part",
                        SEQUENTIAL,
                    ))
                };
                check_and_set(path, vec![part(), part()])
            }
            Operation::Sync => sync(path),
            Operation::MultiRead => multi_read(path),
            Operation::Session | Operation::Lock | Operation::Notify => return None,
        };
        Some(Template {
            pieces: cut(&request, tree.branching_levels()),
            walks_over: (operation == Operation::MultiRead).then_some(tree.nodes()),
        })
    }

    /// Appends the frame to `out`. The sender must still set its xid.
    pub fn append(&self, out: &mut Vec<u8>, mut number: u32, value: &[u8]) {
        let start = out.len();
        for piece in &self.pieces {
            match piece {
                Piece::Fixed(bytes) => out.extend_from_slice(bytes),
                Piece::Directories(levels) => {
                    out.extend((0..*levels).flat_map(|level| [b'/', hex_digit(number, level)]));
                }
                Piece::Number => {
                    out.extend_from_slice(&hex_digits(number));
                    if let Some(nodes) = self.walks_over {
                        number = number.wrapping_add(1) % nodes;
                    }
                }
                Piece::Value => {
                    out.extend_from_slice(&len(value.len()));
                    out.extend_from_slice(value);
                }
            }
        }
        let body_len = len(out.len() - start - HEADER_LEN);
        out[start..][..HEADER_LEN].copy_from_slice(&body_len);
    }
}

/// Encodes `request`, and cuts the frame into pieces at its placeholders.
fn cut(request: &Request<'_>, branching_levels: u32) -> Vec<Piece> {
    let value = [&len(VALUE_MARK.len()), VALUE_MARK.as_slice()].concat();
    let directories = DIRECTORY_MARK.repeat(branching_levels as usize);
    let mut placeholders = vec![
        Placeholder {
            bytes: NAME_MARK.as_bytes(),
            fixed_len: NAME_MARK.len() - DIGITS,
            piece: Piece::Number,
        },
        Placeholder {
            bytes: &value,
            fixed_len: 0,
            piece: Piece::Value,
        },
    ];
    if branching_levels > 0 {
        placeholders.push(Placeholder {
            bytes: directories.as_bytes(),
            fixed_len: 0,
            piece: Piece::Directories(branching_levels),
        });
    }

    let frame = framed(0, request);
    let mut pieces = Vec::new();
    let mut rest = frame.as_slice();
    while let Some((offset, placeholder)) = find_first(rest, &placeholders) {
        pieces.push(Piece::Fixed(rest[..offset + placeholder.fixed_len].into()));
        pieces.push(placeholder.piece.clone());
        rest = &rest[offset + placeholder.bytes.len()..];
    }
    pieces.push(Piece::Fixed(rest.into()));
    pieces
}

/// The bytes that stand for a variable piece while a template is built.
struct Placeholder<'p> {
    bytes: &'p [u8],
    /// The length of the prefix of `bytes` that stays in the frame.
    fixed_len: usize,
    /// The piece that replaces the rest.
    piece: Piece,
}

/// Returns the placeholder that occurs first in `frame`, with its offset.
fn find_first<'p>(frame: &[u8], placeholders: &'p [Placeholder<'p>]) -> Option<(usize, &'p Placeholder<'p>)> {
    let found = placeholders.iter().filter_map(|placeholder| {
        let mut windows = frame.windows(placeholder.bytes.len());
        let offset = windows.position(|window| window == placeholder.bytes)?;
        Some((offset, placeholder))
    });
    found.min_by_key(|(offset, _)| *offset)
}

/// Formats a znode's number as [`Tree::node`] does, without allocating.
fn hex_digits(number: u32) -> [u8; DIGITS] {
    std::array::from_fn(|index| hex_digit(number, (DIGITS - 1 - index) as u32))
}

/// Builds a multiRead that gets `path` [`MULTI_READ_LEN`] times.
fn multi_read(path: String) -> Request<'static> {
    let read = MultiReadOp::GetData(GetDataRequest {
        path: path.into(),
        watch: false,
    });
    let ops = vec![read; MULTI_READ_LEN];
    Request::MultiRead(MultiReadRequest { ops })
}

/// Builds a multi that checks the znode at `path`, runs `between`, and sets that znode.
fn check_and_set(path: String, between: Vec<MultiOp<'static>>) -> Request<'static> {
    let path = Some(Cow::from(path));
    let check = CheckVersionRequest {
        path: path.clone(),
        version: ANY_VERSION,
    };
    let set = SetDataRequest {
        path,
        data: Some(&VALUE_MARK),
        version: ANY_VERSION,
    };
    let mut ops = vec![MultiOp::Check(check)];
    ops.extend(between);
    ops.push(MultiOp::SetData(set));
    Request::Multi(MultiRequest { ops })
}

/// Encodes a length prefix.
fn len(bytes: usize) -> [u8; HEADER_LEN] {
    u32::try_from(bytes)
        .expect("a load's values and frames are short")
        .to_be_bytes()
}

/// Builds a getData request.
pub fn get(path: String, watch: bool) -> Request<'static> {
    Request::GetData(GetDataRequest {
        path: path.into(),
        watch,
    })
}

/// Builds a getData request that sets a watch.
pub(crate) fn get_and_watch(path: String) -> Request<'static> {
    get(path, true)
}

/// Builds a setData request for any version.
pub fn set(path: String, data: &[u8]) -> Request<'_> {
    Request::SetData(SetDataRequest {
        path: Some(path.into()),
        data: Some(data),
        version: ANY_VERSION,
    })
}

/// Builds a create request with the open ACL.
pub fn create(path: String, data: &[u8], flags: i32) -> Request<'_> {
    Request::Create(create_record(path, data, flags))
}

fn create_record(path: String, data: &[u8], flags: i32) -> CreateRequest<'_> {
    CreateRequest {
        path: Some(path.into()),
        data: Some(data),
        acl: Some(vec![Acl::open()]),
        flags,
    }
}

/// Builds a delete request for any version.
pub fn delete(path: String) -> Request<'static> {
    Request::Delete(DeleteRequest {
        path: Some(path.into()),
        version: ANY_VERSION,
    })
}

/// Builds a multi that creates a znode and deletes it. It changes nothing, and fails if either is not allowed.
pub(crate) fn create_and_delete(path: &str) -> Request<'static> {
    let delete = DeleteRequest {
        path: Some(path.to_owned().into()),
        version: ANY_VERSION,
    };
    let create = create_record(path.to_owned(), &[], PERSISTENT);
    let ops = vec![MultiOp::Create(create), MultiOp::Delete(delete)];
    Request::Multi(MultiRequest { ops })
}

/// Builds a sync request.
pub(crate) fn sync(path: String) -> Request<'static> {
    Request::Sync(SyncRequest {
        path: Some(path.into()),
    })
}

/// Builds a getChildren request.
pub fn children(path: &str) -> Request<'static> {
    Request::GetChildren(GetChildrenRequest {
        path: path.to_owned().into(),
        watch: false,
    })
}

#[cfg(test)]
mod tests {
    use proto::jute::{Reader, Record};
    use proto::opcode::OpCode;
    use proto::record::RequestHeader;

    use super::*;

    fn sent(operation: Operation, number: u32, value: &[u8]) -> (RequestHeader, Vec<u8>) {
        let mut out = Vec::new();
        Template::of(operation, &Tree::new("/load", 100, 1))
            .unwrap()
            .append(&mut out, number, value);
        let (len, message) = out.split_at(HEADER_LEN);
        assert_eq!(len, u32::try_from(message.len()).unwrap().to_be_bytes());
        let mut reader = Reader::new(message);
        let header = RequestHeader::decode(&mut reader).unwrap();
        (header, reader.rest().to_vec())
    }

    #[test]
    fn numbers_and_values_are_put_in_and_nothing_else() {
        let (header, body) = sent(Operation::Set, 0xab12, b"value");
        assert_eq!(header.xid, 0);
        assert_eq!(header.op, OpCode::SetData.to_wire());
        let request = Request::decode(OpCode::SetData, &body).unwrap().unwrap();
        assert_eq!(request, set("/load/n0000ab12".to_owned(), b"value"));
    }

    #[test]
    fn a_multi_checks_and_sets_the_same_node() {
        let (_, body) = sent(Operation::Multi, 1, b"");
        let Some(Ok(Request::Multi(multi))) = Request::decode(OpCode::Multi, &body) else {
            panic!("{body:?}")
        };
        let path = Some(Cow::from("/load/n00000001"));
        let check = CheckVersionRequest {
            path: path.clone(),
            version: ANY_VERSION,
        };
        let set = SetDataRequest {
            path,
            data: Some(b""),
            version: ANY_VERSION,
        };
        assert_eq!(multi.ops, [MultiOp::Check(check), MultiOp::SetData(set)]);
    }

    #[test]
    fn a_multi_read_gets_consecutive_znodes_of_a_deep_tree() {
        let tree = Tree::new("/load", 1_000, 5);
        let mut out = Vec::new();
        Template::of(Operation::MultiRead, &tree)
            .unwrap()
            .append(&mut out, 995, b"");

        let read = |number| {
            let path = tree.node(number).into();
            MultiReadOp::GetData(GetDataRequest { path, watch: false })
        };
        let ops = (995..1_000).chain(0..5).map(read).collect();
        assert_eq!(out, framed(0, &Request::MultiRead(MultiReadRequest { ops })));
    }

    #[test]
    fn every_operation_of_one_request_can_be_decoded() {
        for operation in Operation::ALL {
            let Some(template) = Template::of(operation, &Tree::new("/load", 100, 1)) else {
                continue;
            };
            let mut out = Vec::new();
            template.append(&mut out, 5, b"abc");

            let mut reader = Reader::new(&out[HEADER_LEN..]);
            let header = RequestHeader::decode(&mut reader).unwrap();
            let op = OpCode::from_wire(header.op).unwrap();
            let request = Request::decode(op, reader.rest()).unwrap().unwrap();
            assert_eq!(framed(0, &request), out, "{operation:?}");
        }
    }
}
