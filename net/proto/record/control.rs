//! Ringkeeper's extension of the client protocol for operators: member status, moving leadership and closing a session.
//!
//! A client sends a [`ControlRequest`] to any member, and gets a [`ControlReply`]. If another member has to handle the
//! request, both travel through the quorum port in a [`ControlEnvelope`].
//!
//! Every enum is encoded as an i32 tag, followed by the fields of its variant.

use std::borrow::Cow;

use crate::error::DecodeError;
use crate::jute::{Reader, Record, Writer, decode, encode, records};

/// The opcode of a [`ControlRequest`].
pub const CONTROL_OP: i32 = 0x524b_0002;

/// Stands for a server id that is not given or not known. It is also the id of a standalone server.
pub const NO_MEMBER: i64 = -1;

/// Defines an enum, and derives its encoder and decoder from the tags and fields.
macro_rules! tagged {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $tag:literal {
            $($(#[$field_doc:meta])* $field:ident: $type:ty,)*
        })*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant { $($(#[$field_doc])* $field: $type,)* },)*
        }

        impl<'a> Record<'a> for $name {
            const LEN_MIN: usize = size_of::<i32>();

            fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
                match reader.i32()? {
                    $($tag => Ok($name::$variant { $($field: Record::decode(reader)?,)* }),)*
                    tag => Err(DecodeError::Tag(tag)),
                }
            }

            fn encode(&self, writer: &mut Writer<'_>) {
                match self {
                    $($name::$variant { $($field,)* } => {
                        writer.i32($tag);
                        $(Record::encode($field, writer);)*
                    })*
                }
            }
        }
    };
}

tagged! {
    /// An operator's request.
    ControlRequest {
        /// Reports a member's state and its client connections.
        Status = 1 {
            /// The member, or [`NO_MEMBER`] for the one that the client is connected to.
            member: i64,
            /// The session whose connection is listed, or 0 for the busiest connections.
            session: i64,
        }

        /// Makes the leader hand over.
        TransferLeader = 2 {
            /// The member that should lead, or [`NO_MEMBER`] to let the leader choose.
            successor: i64,
            /// The members that are being drained, and must not lead.
            draining: Vec<i64>,
            /// The members that have not reported whether they are being drained, and must not lead either.
            unchecked: Vec<i64>,
            /// Checks the request without executing it.
            is_dry_run: bool,
        }

        /// Ends a session as if it had expired.
        CloseSession = 3 {
            /// The id of the session to close.
            session: i64,
            /// Checks the request without executing it.
            is_dry_run: bool,
        }
    }
}

tagged! {
    /// The result of a [`ControlRequest`]. A change has been started, but may not be complete yet.
    ControlReply {
        /// The request was not executed.
        Refused = 0 {
            /// The message for the operator.
            reason: String,
        }

        /// A member's state.
        Status = 1 {
            /// The member's id.
            member: i64,
            /// The leader that it serves under.
            leader: i64,
            /// Its current epoch.
            epoch: i64,
            /// Whether its tree has the session of the request.
            has_session: bool,
            /// The output of `srvr`.
            summary: String,
            /// Lines of `cons`, busiest first. The session ids are 0 if the client may not see them.
            connections: String,
            /// For each of these lines, the requests per second since the connection was opened.
            average_rates: Vec<i64>,
            /// The number of connections that did not fit into the reply.
            unlisted_count: i64,
        }

        /// The leader hands over, unless it is the successor.
        TransferLeader = 2 {
            /// The current leader.
            leader: i64,
            /// The member that it has chosen.
            successor: i64,
            /// The current epoch.
            epoch: i64,
            /// The members that run ZooKeeper, which disconnect their clients when the leader changes.
            zookeeper_members: Vec<i64>,
        }

        /// The session is being closed.
        CloseSession = 3 {
            /// The number of its ephemeral znodes.
            ephemeral_count: i64,
            /// As many of their paths as fit into the reply.
            ephemerals: Vec<String>,
        }

        /// Another member has not replied in time, and may have executed the request.
        Unknown = 4 {
            /// The message for the operator.
            reason: String,
        }
    }
}

tagged! {
    /// The contents of a [`ControlEnvelope`].
    ControlMessage {
        /// A request. The sender has checked the client's permission, and the receiver checks it again.
        Request = 1 {
            /// The client's request.
            request: ControlRequest,
            /// The client that has sent it, for the permission check and the audit log.
            caller: ControlCaller,
        }

        /// The result of a forwarded request.
        Reply = 2 {
            /// The reply for the client.
            reply: ControlReply,
        }
    }
}

/// The client that has sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlCaller {
    /// Its session.
    pub session: i64,
    /// Its IP address, as in the audit log.
    pub ip: String,
    /// The scheme and the id of each of its identities.
    pub identities: Vec<(String, String)>,
}

impl<'a> Record<'a> for ControlCaller {
    records!(@body ControlCaller { session: i64, ip: String, identities: Vec<(String, String)>, });
}

/// An identity of a [`ControlCaller`]: its scheme and its id.
impl<'a> Record<'a> for (String, String) {
    const LEN_MIN: usize = 2 * size_of::<i32>();

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok((Record::decode(reader)?, Record::decode(reader)?))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        let (scheme, id) = self;
        Record::encode(scheme, writer);
        Record::encode(id, writer);
    }
}

/// A request or reply on its way between two members. The leader relays it between learners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlEnvelope {
    /// The sending member.
    pub from: i64,
    /// The receiving member.
    pub to: i64,
    /// Identifies the request on the client's member.
    pub number: i64,
    /// The limit for the lists in the reply, in bytes.
    pub list_len_max: i32,
    /// The request or reply.
    pub message: ControlMessage,
}

impl<'a> Record<'a> for ControlEnvelope {
    records!(@body ControlEnvelope { from: i64, to: i64, number: i64, list_len_max: i32, message: ControlMessage, });
}

impl<'a> Record<'a> for String {
    const LEN_MIN: usize = size_of::<i32>();

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        reader.string()?.map(Cow::into_owned).ok_or(DecodeError::Null)
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(Some(self));
    }
}

impl ControlEnvelope {
    /// Returns the envelope that carries `reply` back to the sender.
    #[must_use]
    pub fn answer(&self, reply: ControlReply) -> ControlEnvelope {
        ControlEnvelope {
            from: self.to,
            to: self.from,
            message: ControlMessage::Reply { reply },
            ..*self
        }
    }

    /// Takes as many of `items` as fit into the reply. Besides its text, each item is counted with an i32 for its
    /// length and an i64 for a number that the reply may list with it.
    pub fn fit(&self, items: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
        let mut left_bytes = usize::try_from(self.list_len_max).unwrap_or(0);
        items.map_while(move |item| {
            let encoded_len = size_of::<i32>() + size_of::<i64>() + item.len();
            left_bytes = left_bytes.checked_sub(encoded_len)?;
            Some(item)
        })
    }
}

/// Fuzz target: decodes arbitrary bytes as each of these records, and checks that it survives encoding.
///
/// # Panics
/// If a check fails, which is a bug.
pub fn fuzz_control(bytes: &[u8]) {
    fn check<T: for<'a> Record<'a> + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
        if let Ok(record) = decode::<T>(bytes) {
            assert_eq!(decode::<T>(&encode(&record)), Ok(record));
        }
    }
    check::<ControlRequest>(bytes);
    check::<ControlReply>(bytes);
    check::<ControlEnvelope>(bytes);
}
