//! Multi and multiRead: several operations in one request, each with its own header.
//!
//! Invariant: a multi contains only writes and a multiRead only reads. A mixed request fails to decode. So does a multi
//! with a create whose flags or null ACL ZooKeeper's decoder (`MultiOperationRecord`) rejects. The first error in byte
//! order is returned, because the kind of error determines whether the multi consumes a zxid.

use super::{
    children::{GetChildrenRequest, GetChildrenResponse},
    header::MultiHeader,
    node::{
        CheckVersionRequest, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest,
        GetDataRequest, GetDataResponse, SetDataRequest, SetDataResponse,
    },
    server::ErrorResponse,
};
use crate::{
    error::DecodeError,
    jute::{self, Reader, Record, Writer},
    opcode::OpCode,
};

/// Defines the operations of one kind of multi and derives encoding and decoding from that list.
macro_rules! operations {
    ($(#[$doc:meta])* $ops:ident { $($(#[$variant_doc:meta])* $variant:ident($record:ty),)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $ops<'a> {
            $($(#[$variant_doc])* $variant($record),)*
        }

        impl<'a> $ops<'a> {
            /// Returns the operation code.
            pub fn op(&self) -> OpCode {
                match self {
                    $($ops::$variant(_) => OpCode::$variant,)*
                }
            }

            /// Decodes the operation that follows a header. Returns `None` and consumes nothing if `op` is not in this
            /// list.
            pub(crate) fn decode(op: i32, reader: &mut Reader<'a>) -> Result<Option<Self>, DecodeError> {
                match OpCode::from_wire(op) {
                    $(Some(OpCode::$variant) => Record::decode(reader).map($ops::$variant).map(Some),)*
                    _ => Ok(None),
                }
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                MultiHeader { op: self.op().to_wire(), done: false, err: -1 }.encode(writer);
                match self {
                    $($ops::$variant(record) => record.encode(writer),)*
                }
            }
        }
    };
}

operations! {
    /// One write of a multi.
    MultiOp {
        /// Creates a node, and returns its path.
        Create(CreateRequest<'a>),
        /// Creates a node, and returns its path and Stat.
        Create2(CreateRequest<'a>),
        /// Creates a node that is deleted after its last child.
        CreateContainer(CreateRequest<'a>),
        /// Creates a node that is deleted after its time to live.
        CreateTtl(CreateTtlRequest<'a>),
        /// Deletes a node that has no children.
        Delete(DeleteRequest<'a>),
        /// Replaces a node's data.
        SetData(SetDataRequest<'a>),
        /// Fails the multi unless a node has a certain version.
        Check(CheckVersionRequest<'a>),
    }
}

operations! {
    /// One read of a multiRead.
    MultiReadOp {
        /// Lists a node's children. The watch flag is ignored.
        GetChildren(GetChildrenRequest<'a>),
        /// Reads a node's data and Stat. The watch flag is ignored.
        GetData(GetDataRequest<'a>),
    }
}

/// An atomic batch of writes: all of them take effect, or none does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiRequest<'a> {
    /// The operations, in order.
    pub ops: Vec<MultiOp<'a>>,
}

impl<'a> Record<'a> for MultiRequest<'a> {
    const LEN_MIN: usize = MultiHeader::LEN_MIN;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let mut ops = Vec::new();
        // ZooKeeper's decoder accepts reads if the multi has no writes. They fail later, when they are prepared.
        let mut read_op = None;
        loop {
            let header = MultiHeader::decode(reader)?;
            if header.done {
                break;
            }

            let opcode = header.op;
            match MultiOp::decode(opcode, reader)? {
                Some(op) => {
                    op.check()?;
                    ops.push(op);
                    // ZooKeeper's decoder stops at the first write that follows a read.
                    if read_op.is_some() {
                        break;
                    }
                }
                None if ops.is_empty() => {
                    MultiReadOp::decode(opcode, reader)?.ok_or(DecodeError::Tag(opcode))?;
                    read_op = Some(opcode);
                }
                None => return Err(DecodeError::Tag(opcode)),
            }
        }

        match read_op {
            Some(opcode) => Err(DecodeError::Tag(opcode)),
            None => Ok(MultiRequest { ops }),
        }
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        for op in &self.ops {
            op.encode(writer);
        }
        MultiHeader::END.encode(writer);
    }
}

impl MultiOp<'_> {
    /// Applies the checks that ZooKeeper's decoder makes on creates without a TTL field. createTTL is validated when it
    /// is prepared.
    fn check(&self) -> Result<(), DecodeError> {
        // The highest create mode, and the two modes that need a TTL field.
        const FLAGS_MAX: i32 = 6;
        const TTL_FLAGS: [i32; 2] = [5, 6];
        let (MultiOp::Create(create) | MultiOp::Create2(create) | MultiOp::CreateContainer(create)) = self else {
            return Ok(());
        };
        if !(0..=FLAGS_MAX).contains(&create.flags) {
            return Err(DecodeError::Tag(create.flags));
        }
        if create.acl.is_none() {
            return Err(DecodeError::NullAcl);
        }
        if TTL_FLAGS.contains(&create.flags) {
            Err(DecodeError::Tag(create.flags))
        } else {
            Ok(())
        }
    }
}

impl<'a> MultiReadOp<'a> {
    /// Decodes the next operation of a multiRead. Returns `None` after the last one.
    ///
    /// # Errors
    /// If the bytes are neither a read operation nor the end marker.
    pub fn next(reader: &mut Reader<'a>) -> Result<Option<Self>, DecodeError> {
        let header = MultiHeader::decode(reader)?;
        if header.done {
            return Ok(None);
        }
        let op = MultiReadOp::decode(header.op, reader)?.ok_or(DecodeError::Tag(header.op))?;
        Ok(Some(op))
    }
}

/// A batch of reads, each of which succeeds or fails independently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiReadRequest<'a> {
    /// The operations, in order.
    pub ops: Vec<MultiReadOp<'a>>,
}

impl<'a> Record<'a> for MultiReadRequest<'a> {
    const LEN_MIN: usize = MultiHeader::LEN_MIN;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let mut ops = Vec::new();
        while let Some(op) = MultiReadOp::next(reader)? {
            ops.push(op);
        }
        Ok(MultiReadRequest { ops })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        for op in &self.ops {
            op.encode(writer);
        }
        MultiHeader::END.encode(writer);
    }
}

/// The result of one operation. The server encodes these one by one and ends with `encode_multi_end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultiResult<'a> {
    /// The path from a create.
    Create(CreateResponse<'a>),
    /// The path and Stat from a create2, createContainer or createTTL.
    Create2(Create2Response<'a>),
    /// A node was deleted.
    Delete,
    /// The Stat after a setData.
    SetData(SetDataResponse),
    /// A version check has passed.
    Check,
    /// The names from a getChildren.
    GetChildren(GetChildrenResponse<'a>),
    /// The data and Stat from a getData.
    GetData(GetDataResponse<'a>),
    /// The operation failed with this code, or it would have worked (0) but another one failed.
    Error(i32),
}

impl<'a> MultiResult<'a> {
    /// Returns the operation code for the result's header.
    pub fn op(&self) -> OpCode {
        match self {
            MultiResult::Create(_) => OpCode::Create,
            MultiResult::Create2(_) => OpCode::Create2,
            MultiResult::Delete => OpCode::Delete,
            MultiResult::SetData(_) => OpCode::SetData,
            MultiResult::Check => OpCode::Check,
            MultiResult::GetChildren(_) => OpCode::GetChildren,
            MultiResult::GetData(_) => OpCode::GetData,
            MultiResult::Error(_) => OpCode::Error,
        }
    }

    fn decode(op: i32, reader: &mut Reader<'a>) -> Result<MultiResult<'a>, DecodeError> {
        Ok(match OpCode::from_wire(op) {
            Some(OpCode::Create) => MultiResult::Create(Record::decode(reader)?),
            Some(OpCode::Create2) => MultiResult::Create2(Record::decode(reader)?),
            Some(OpCode::Delete) => MultiResult::Delete,
            Some(OpCode::SetData) => MultiResult::SetData(Record::decode(reader)?),
            Some(OpCode::Check) => MultiResult::Check,
            Some(OpCode::GetChildren) => MultiResult::GetChildren(Record::decode(reader)?),
            Some(OpCode::GetData) => MultiResult::GetData(Record::decode(reader)?),
            Some(OpCode::Error) => MultiResult::Error(ErrorResponse::decode(reader)?.err),
            _ => return Err(DecodeError::Tag(op)),
        })
    }

    /// Appends the result, its header included.
    pub fn encode(&self, writer: &mut Writer<'_>) {
        let err = match self {
            MultiResult::Error(err) => *err,
            _ => 0,
        };
        let header = MultiHeader {
            op: self.op().to_wire(),
            done: false,
            err,
        };
        header.encode(writer);

        match self {
            MultiResult::Create(response) => response.encode(writer),
            MultiResult::Create2(response) => response.encode(writer),
            MultiResult::Delete | MultiResult::Check => {}
            MultiResult::SetData(response) => response.encode(writer),
            MultiResult::GetChildren(response) => response.encode(writer),
            MultiResult::GetData(response) => response.encode(writer),
            MultiResult::Error(err) => writer.i32(*err),
        }
    }
}

/// The response to multi and multiRead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiResponse<'a> {
    /// One result per operation, in the same order.
    pub results: Vec<MultiResult<'a>>,
}

impl<'a> Record<'a> for MultiResponse<'a> {
    const LEN_MIN: usize = MultiHeader::LEN_MIN;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let mut results = Vec::new();
        loop {
            let header = MultiHeader::decode(reader)?;
            if header.done {
                return Ok(MultiResponse { results });
            }
            results.push(MultiResult::decode(header.op, reader)?);
        }
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        for result in &self.results {
            result.encode(writer);
        }
        encode_multi_end(writer);
    }
}

/// Appends the end marker after a multi's results.
pub fn encode_multi_end(writer: &mut Writer<'_>) {
    MultiHeader::END.encode(writer);
}

/// Fuzz target: decodes `bytes` as each multi request and response type. Decoded values must survive a round trip.
///
/// # Panics
/// If they do not, which is a bug.
pub fn fuzz_multi(bytes: &[u8]) {
    if let Ok(request) = jute::decode::<MultiRequest<'_>>(bytes) {
        assert_eq!(jute::decode(&jute::encode(&request)), Ok(request));
    }
    if let Ok(request) = jute::decode::<MultiReadRequest<'_>>(bytes) {
        assert_eq!(jute::decode(&jute::encode(&request)), Ok(request));
    }
    if let Ok(response) = jute::decode::<MultiResponse<'_>>(bytes) {
        assert_eq!(jute::decode(&jute::encode(&response)), Ok(response));
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;
    use crate::{
        jute::{decode, encode},
        record::Acl,
    };

    fn delete() -> MultiOp<'static> {
        MultiOp::Delete(DeleteRequest {
            path: Some(Cow::Borrowed("/a")),
            version: -1,
        })
    }

    fn read() -> MultiReadOp<'static> {
        MultiReadOp::GetData(GetDataRequest {
            path: Cow::Borrowed("/a"),
            watch: false,
        })
    }

    #[test]
    fn an_empty_multi_is_just_the_end_marker() {
        let bytes = encode(&MultiRequest { ops: vec![] });
        assert_eq!(bytes, [0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff]);
        assert_eq!(decode(&bytes), Ok(MultiRequest { ops: vec![] }));
    }

    #[test]
    fn reads_and_writes_do_not_mix() {
        let writes = encode(&MultiRequest {
            ops: vec![delete(), delete()],
        });
        let reads = encode(&MultiReadRequest {
            ops: vec![read(), read()],
        });

        assert_eq!(decode::<MultiRequest<'_>>(&writes).unwrap().ops.len(), 2);
        assert_eq!(decode::<MultiReadRequest<'_>>(&reads).unwrap().ops.len(), 2);
        assert_eq!(
            decode::<MultiRequest<'_>>(&reads),
            Err(DecodeError::Tag(OpCode::GetData.to_wire()))
        );
        assert_eq!(
            decode::<MultiReadRequest<'_>>(&writes),
            Err(DecodeError::Tag(OpCode::Delete.to_wire()))
        );
    }

    fn create(flags: i32, acl: Option<Vec<Acl<'static>>>) -> MultiOp<'static> {
        MultiOp::Create2(CreateRequest {
            path: Some(Cow::Borrowed("/a")),
            data: None,
            acl,
            flags,
        })
    }

    /// Encodes and decodes a multi, and returns the number of its operations.
    fn decoded(ops: Vec<MultiOp<'_>>) -> Result<usize, DecodeError> {
        decode::<MultiRequest<'_>>(&encode(&MultiRequest { ops })).map(|request| request.ops.len())
    }

    #[test]
    fn the_first_error_in_a_create_is_reported() {
        const PERSISTENT: i32 = 0;
        const CONTAINER: i32 = 4;
        const WITH_TTL: i32 = 5;
        const UNKNOWN_MODE: i32 = 7;
        let open = || Some(vec![Acl::open()]);

        for (ops, expected) in [
            (vec![create(PERSISTENT, open()), create(CONTAINER, Some(vec![]))], Ok(2)),
            (
                vec![create(PERSISTENT, None), create(UNKNOWN_MODE, open())],
                Err(DecodeError::NullAcl),
            ),
            (
                vec![create(UNKNOWN_MODE, None), create(PERSISTENT, None)],
                Err(DecodeError::Tag(UNKNOWN_MODE)),
            ),
            (vec![create(WITH_TTL, None)], Err(DecodeError::NullAcl)),
            (
                vec![create(WITH_TTL, open()), create(PERSISTENT, None)],
                Err(DecodeError::Tag(WITH_TTL)),
            ),
        ] {
            assert_eq!(decoded(ops.clone()), expected, "{ops:?}");
        }
    }

    #[test]
    fn an_invalid_create_after_a_read_is_reported_first() {
        let mut bytes = encode(&MultiReadRequest { ops: vec![read()] });
        bytes.truncate(bytes.len() - MultiHeader::LEN_MIN);
        bytes.extend(encode(&MultiRequest {
            ops: vec![create(0, None)],
        }));
        assert_eq!(decode::<MultiRequest<'_>>(&bytes), Err(DecodeError::NullAcl));
    }

    #[test]
    fn other_operations_are_refused() {
        let set_acl = OpCode::SetAcl.to_wire();
        let bytes = encode(&MultiHeader {
            op: set_acl,
            done: false,
            err: -1,
        });
        assert_eq!(decode::<MultiRequest<'_>>(&bytes), Err(DecodeError::Tag(set_acl)));
    }

    #[test]
    fn a_missing_end_marker_is_an_error() {
        let bytes = encode(&MultiRequest { ops: vec![delete()] });
        assert!(matches!(
            decode::<MultiRequest<'_>>(&bytes[..bytes.len() - MultiHeader::LEN_MIN]),
            Err(DecodeError::Short { .. })
        ));
    }

    #[test]
    fn an_error_result_carries_its_code_twice() {
        let no_node: i32 = -101;
        let response = MultiResponse {
            results: vec![MultiResult::Error(no_node)],
        };

        let bytes = encode(&response);

        let opcode = OpCode::Error.to_wire().to_be_bytes();
        let not_done = [0];
        let code = no_node.to_be_bytes();
        assert!(bytes.starts_with(&[&opcode[..], &not_done, &code, &code].concat()));
        assert_eq!(decode(&bytes), Ok(response));
    }
}
