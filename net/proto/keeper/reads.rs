//! The reads that a multiRead may contain, in ZooKeeper's form and in Keeper's.

use std::borrow::Cow;

use super::Extensions;
use crate::error::DecodeError;
use crate::jute::{Reader, Record as _, Writer};
use crate::opcode::OpCode;
use crate::record::{GetDataRequest, MultiHeader, MultiResult};

/// One read of a multiRead. Its watch flag is ignored.
#[derive(Debug)]
pub struct ReadOp<'a> {
    /// The path of the node to read.
    pub path: Cow<'a, str>,
    /// What the result contains.
    pub kind: ReadKind,
    opcode: i32,
    extensions: Extensions,
}

/// What the result of a read contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// The Stat.
    Stat,
    /// The data and the Stat.
    Data,
    /// The names of all children.
    Children,
    /// The names of some children, and the Stat.
    ChildrenAndStat(ListFilter),
}

/// The children that a list includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListFilter {
    /// Every child.
    All,
    /// Those that no session owns.
    Persistent,
    /// Those that a session owns.
    Ephemeral,
}

impl<'a> ReadOp<'a> {
    /// Decodes the next read. Returns `None` after the last one.
    ///
    /// # Errors
    /// If the bytes are neither a read that `extensions` allow nor the end marker.
    pub fn next(reader: &mut Reader<'a>, extensions: Extensions) -> Result<Option<ReadOp<'a>>, DecodeError> {
        let header = MultiHeader::decode(reader)?;
        if header.done {
            return Ok(None);
        }

        let opcode = header.op;
        let GetDataRequest { path, .. } = GetDataRequest::decode(reader)?;
        let kind = match extensions.interpret(opcode) {
            (Some(OpCode::GetData), _) => ReadKind::Data,
            (Some(OpCode::GetChildren), _) => ReadKind::Children,
            _ if extensions == Extensions::Off => return Err(DecodeError::Tag(opcode)),
            (Some(OpCode::Exists), _) => ReadKind::Stat,
            (Some(OpCode::GetChildren2), None) => ReadKind::ChildrenAndStat(ListFilter::All),
            (Some(OpCode::GetChildren2), Some(_)) => ReadKind::ChildrenAndStat(ListFilter::decode(reader)?),
            _ => return Err(DecodeError::Tag(opcode)),
        };
        Ok(Some(ReadOp {
            path,
            kind,
            opcode,
            extensions,
        }))
    }

    /// Appends the header of the result. Unless `err` is 0, that completes the result.
    pub fn encode_header(&self, err: i32, writer: &mut Writer<'_>) {
        if self.extensions == Extensions::Off && err != 0 {
            MultiResult::Error(err).encode(writer);
            return;
        }

        let header = MultiHeader {
            op: self.opcode,
            done: false,
            err,
        };
        header.encode(writer);
    }
}

impl ReadKind {
    /// Returns which children the result includes, if it is a list.
    pub fn filter(self) -> Option<ListFilter> {
        match self {
            ReadKind::Stat | ReadKind::Data => None,
            ReadKind::Children => Some(ListFilter::All),
            ReadKind::ChildrenAndStat(filter) => Some(filter),
        }
    }
}

impl ListFilter {
    /// Decodes the byte that a filtered list adds to the record of getChildren.
    ///
    /// # Errors
    /// If it is missing or unknown.
    pub fn decode(reader: &mut Reader<'_>) -> Result<ListFilter, DecodeError> {
        match reader.u8()? {
            0 => Ok(ListFilter::All),
            1 => Ok(ListFilter::Persistent),
            2 => Ok(ListFilter::Ephemeral),
            other => Err(DecodeError::Tag(other.into())),
        }
    }
}
