//! An enum of all client requests, dispatched by opcode.

use super::{
    AddWatchRequest, AuthPacket, CheckWatchesRequest, CreateRequest, CreateTtlRequest, DeleteRequest, ExistsRequest,
    GetAclRequest, GetAllChildrenNumberRequest, GetChildrenRequest, GetDataRequest, GetEphemeralsRequest,
    MultiReadRequest, MultiRequest, ReconfigRequest, RemoveWatchesRequest, SaslRequest, SetAclRequest, SetDataRequest,
    SetWatches, SetWatches2, SyncRequest,
};
use crate::{
    error::DecodeError,
    jute::{Reader, Record, Writer},
    opcode::OpCode,
};

/// Lists every client request once and derives encoding and decoding from that list.
macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident $(($record:ident $(<$lifetime:lifetime>)?))?,)*) => {
        /// A client's request, borrowing from its frame.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Request<'a> {
            $($(#[$doc])* $name $(($record $(<$lifetime>)?))?,)*
        }

        impl<'a> Request<'a> {
            /// Returns the operation code.
            pub fn op(&self) -> OpCode {
                match self {
                    $(requests!(@pattern $name $($record)?) => OpCode::$name,)*
                }
            }

            /// Decodes the record that follows a request header. Returns `None` if `op` is not a client request.
            ///
            /// # Errors
            /// If `body` is not a valid record for `op`. The client gets MARSHALLINGERROR and keeps its connection.
            pub fn decode(op: OpCode, body: &'a [u8]) -> Option<Result<Request<'a>, DecodeError>> {
                #[allow(unused_mut)]
                let mut reader = Reader::new(body);
                match op {
                    $(OpCode::$name => Some(requests!(@decode reader $name $($record)?)),)*
                    OpCode::CreateSession
                    | OpCode::Error
                    | OpCode::Notification
                    | OpCode::Check
                    | OpCode::DeleteContainer => None,
                }
            }

            /// Appends the record, without the request header.
            pub fn encode(&self, writer: &mut Writer<'_>) {
                match self {
                    $(requests!(@bind $name record $($record)?) => requests!(@encode writer record $($record)?),)*
                }
            }
        }
    };
    (@pattern $name:ident) => { Request::$name };
    (@pattern $name:ident $record:ident) => { Request::$name(_) };
    (@bind $name:ident $bound:ident) => { Request::$name };
    (@bind $name:ident $bound:ident $record:ident) => { Request::$name($bound) };
    (@decode $reader:ident $name:ident) => { Ok(Request::$name) };
    (@decode $reader:ident $name:ident $record:ident) => { Record::decode(&mut $reader).map(Request::$name) };
    (@encode $writer:ident $bound:ident) => { {} };
    (@encode $writer:ident $bound:ident $record:ident) => { $bound.encode($writer) };
}

requests! {
    /// Ends the session.
    CloseSession,
    /// Creates a node; its type follows from the flags.
    Create(CreateRequest<'a>),
    /// Like `Create`, and also returns the Stat.
    Create2(CreateRequest<'a>),
    /// Creates a container.
    CreateContainer(CreateRequest<'a>),
    /// Creates a node with a TTL.
    CreateTtl(CreateTtlRequest<'a>),
    /// Deletes a node.
    Delete(DeleteRequest<'a>),
    /// Returns the Stat of a node that may not exist.
    Exists(ExistsRequest<'a>),
    /// Returns a node's data and Stat.
    GetData(GetDataRequest<'a>),
    /// Replaces the data.
    SetData(SetDataRequest<'a>),
    /// Returns a node's ACL and Stat.
    GetAcl(GetAclRequest<'a>),
    /// Replaces the ACL.
    SetAcl(SetAclRequest<'a>),
    /// Returns the names of a node's children.
    GetChildren(GetChildrenRequest<'a>),
    /// Returns the names of a node's children, and its Stat.
    GetChildren2(GetChildrenRequest<'a>),
    /// Returns the number of a node's descendants.
    GetAllChildrenNumber(GetAllChildrenNumberRequest<'a>),
    /// Returns the paths of this session's ephemeral nodes.
    GetEphemerals(GetEphemeralsRequest<'a>),
    /// Makes later reads see everything that was committed before it.
    Sync(SyncRequest<'a>),
    /// Keeps the session alive.
    Ping,
    /// Several writes as one transaction.
    Multi(MultiRequest<'a>),
    /// Several reads in one request.
    MultiRead(MultiReadRequest<'a>),
    /// Changes the ensemble.
    Reconfig(ReconfigRequest<'a>),
    /// Checks whether a watch is registered.
    CheckWatches(CheckWatchesRequest<'a>),
    /// Removes watches.
    RemoveWatches(RemoveWatchesRequest<'a>),
    /// Registers watches again after a reconnect.
    SetWatches(SetWatches<'a>),
    /// Like `SetWatches`, including persistent watches.
    SetWatches2(SetWatches2<'a>),
    /// Registers a persistent watch.
    AddWatch(AddWatchRequest<'a>),
    /// Adds an identity.
    Auth(AuthPacket<'a>),
    /// A step of a SASL exchange.
    Sasl(SaslRequest<'a>),
    /// Returns the connection's identities.
    WhoAmI,
}

/// Fuzz target: uses the first byte to select an opcode and decodes the rest. A decoded request must survive a round
/// trip.
///
/// # Panics
/// If it does not, which is a bug.
pub fn fuzz_request(bytes: &[u8]) {
    let Some((selector, body)) = bytes.split_first() else {
        return;
    };
    let op = OpCode::ALL[usize::from(*selector) % OpCode::ALL.len()];
    if let Some(Ok(request)) = Request::decode(op, body) {
        assert_eq!(request.op(), op);
        let mut again = Vec::new();
        request.encode(&mut Writer::new(&mut again));
        assert_eq!(Request::decode(op, &again), Some(Ok(request)));
    }
}

#[cfg(test)]
mod tests;
