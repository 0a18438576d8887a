//! Converts raw packets of the quorum port to and from [`PeerPacket`]: Zab's packets, plus those about sessions and
//! requests.
//!
//! [`from_raw`] converts the output of `net::quorum::Decoder`. [`encode`] writes a packet, and [`encode_around`] does
//! so without copying a large payload.
//!
//! Invariant: a decoded packet has all its required data, so later code never sees null, truncated or mismatched data.
//! A peer that sends an invalid packet is disconnected, and the error is logged as the reason.
//!
//! This module does not check whether a packet is allowed in the current protocol state. Of a transaction it checks
//! only that its zxid matches the packet's.

use std::sync::Arc;

use bytes::Bytes;
use ids::{Epoch, SessionId, Sid, Xid, Zxid};
use proto::error::DecodeError;
use proto::jute;
use proto::quorum::payload::{self, Capabilities, LeaderInfo, LearnerInfo, PROTOCOL_VERSION, RequestData};
use proto::quorum::{RawPacket, encode_head, encode_tail, kind};
use proto::record::ControlEnvelope;
use tree::acl::Identity;
use tree::digest::DigestCheck;
use zab::leader::Priority;
use zab::message::{Hello, Packet};
use zab::origin::{DataOrigin, EnsembleId};

/// The optional packets that this build understands.
const EXTENSIONS: u32 =
    Capabilities::RELAYS_CONTROL | Capabilities::COMPARES_DIGESTS | Capabilities::KNOWS_PRIORITY | Capabilities::PROBES;

/// The zxid of packets that do not refer to a transaction.
const NO_ZXID: i64 = -1;

/// The current epoch in an ACKEPOCH that must not count towards the quorum.
const NO_EPOCH: i32 = -1;

/// Offset of the zxid in an encoded transaction, after session and cxid.
const ENTRY_ZXID_AT: usize = 12;

/// Length of a transaction's header.
const ENTRY_LEN_MIN: usize = 32;

/// Which side of the connection sent a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// A follower or observer, to its leader.
    FromLearner,
    /// The leader, to a learner.
    FromLeader,
}

/// A client request that a learner forwards to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedRequest {
    /// The client's session.
    pub session: SessionId,
    /// The client's request number. The learner matches the result by session and cxid only.
    pub cxid: Xid,
    /// The operation code, not yet validated.
    pub opcode: i32,
    /// The request body as the client sent it.
    pub body: Bytes,
    /// The client's identities. ZooKeeper sends `None` for creating and closing sessions, but never for a request that
    /// is checked against an ACL.
    pub identities: Option<Arc<[Identity]>>,
}

/// A packet of the quorum port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerPacket {
    /// A packet of the Zab protocol. A received one is never a [`Packet::Pong`].
    Zab(Packet),
    /// A learner's reply to PING.
    Pong {
        /// The zxid from the PING.
        last: Zxid,
        /// The sessions that were active since the last reply, with their timeouts in ms.
        touched: Vec<(SessionId, i32)>,
    },
    /// A client's write or sync.
    Request(ForwardedRequest),
    /// A learner asks whether a session that a client wants to resume is still valid.
    Revalidate {
        /// The session.
        session: SessionId,
        /// The session's new timeout.
        timeout_ms: i32,
        /// Set if a proxy moves the session: the last zxid on its connection. Only Ringkeeper leaders understand it.
        moved_after: Option<Zxid>,
    },
    /// The leader's reply to `Revalidate`. If the session is valid, the learner now owns it.
    Revalidated {
        /// The session.
        session: SessionId,
        /// Whether the session is still valid.
        is_valid: bool,
    },
    /// The learner's oldest forwarded sync has completed.
    Sync,
    /// The leader reports that a session has moved to another member. Sent only between Ringkeeper members.
    Dismiss {
        /// The session.
        session: SessionId,
    },
    /// An operator's request or its reply. Sent only to a member that announces [`Capabilities::RELAYS_CONTROL`].
    Control(Box<ControlEnvelope>),
    /// The leader asks for a `DigestReport`. This and the next two are sent only to a member that announces
    /// [`Capabilities::COMPARES_DIGESTS`].
    DigestQuery,
    /// A learner reports how its tree's digest compares with the leader's.
    DigestReport(DigestCheck),
    /// The leader reports that the learner's tree differs from a quorum's.
    Diverged,
    /// A learner reports its leader priority. Sent only to a leader that announces [`Capabilities::KNOWS_PRIORITY`].
    Priority(Priority),
    /// The leader asks a follower that announces [`Capabilities::PROBES`] to connect to this member's quorum port.
    Probe(Sid),
    /// The follower reports the result.
    Probed {
        /// The member that it dialled.
        target: Sid,
        /// Whether it could connect.
        is_reached: bool,
    },
}

/// Why a packet is invalid. Each message names the packet, so that the log shows what the peer sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PacketError {
    /// The packet type is unknown.
    #[error("a packet of unknown type {0}")]
    Unknown(i32),
    /// Only the other side of the connection may send this type.
    #[error("{0} from the wrong side of the connection")]
    Misdirected(&'static str),
    /// Required data is null.
    #[error("{0} without data")]
    NoData(&'static str),
    /// The data is truncated or malformed.
    #[error("{name} with malformed data")]
    Data {
        /// The packet's name.
        name: &'static str,
        /// The decoding error.
        source: DecodeError,
    },
    /// The peer uses a protocol version older than ZooKeeper 3.4's, or sent none.
    #[error("{name} with protocol version {version:#x}; the minimum is {PROTOCOL_VERSION:#x}")]
    Protocol {
        /// The packet's name.
        name: &'static str,
        /// The version in the packet.
        version: i32,
    },
    /// The transaction's zxid differs from the packet's.
    #[error("{name} for zxid {packet} that contains transaction {entry}")]
    OtherZxid {
        /// The packet's name.
        name: &'static str,
        /// The zxid in the packet.
        packet: Zxid,
        /// The zxid in the transaction.
        entry: Zxid,
    },
    /// The configuration is not valid UTF-8.
    #[error("{0} with a configuration that is not UTF-8")]
    NotText(&'static str),
}

/// Validates and converts a raw packet.
///
/// # Errors
/// The packet is invalid, or may not come from this side. The connection must then be closed.
pub fn from_raw(raw: RawPacket, direction: Direction) -> Result<PeerPacket, PacketError> {
    let name = kind::name(raw.kind).ok_or(PacketError::Unknown(raw.kind))?;
    let parts = PacketParts {
        name,
        zxid: Zxid::from_wire(raw.zxid),
        data: raw.data,
    };
    let packet = match direction {
        _ if raw.kind == kind::CONTROL => {
            return parts
                .read(|data| jute::decode(data))
                .map(|envelope| PeerPacket::Control(Box::new(envelope)));
        }
        Direction::FromLearner => from_learner(raw.kind, parts, raw.identities),
        Direction::FromLeader => from_leader(raw.kind, parts),
    };
    packet?.ok_or(PacketError::Misdirected(name))
}

/// Returns the extensions that a Ringkeeper member announces, if `raw` is its first packet.
pub fn announced_capabilities(raw: &RawPacket) -> Option<Capabilities> {
    let data = raw.data.as_deref()?;
    match raw.kind {
        kind::FOLLOWER_INFO | kind::OBSERVER_INFO => LearnerInfo::decode(data).ok()?.capabilities,
        kind::LEADER_INFO => LeaderInfo::decode(data).ok()?.capabilities,
        _ => None,
    }
}

/// The fields that all packets have.
struct PacketParts {
    name: &'static str,
    zxid: Zxid,
    data: Option<Bytes>,
}

impl PacketParts {
    /// Decodes the packet's data, which must not be null.
    fn read<T>(&self, decode: impl FnOnce(&Bytes) -> Result<T, DecodeError>) -> Result<T, PacketError> {
        let data = self.data.as_ref().ok_or(PacketError::NoData(self.name))?;
        decode(data).map_err(|source| PacketError::Data {
            name: self.name,
            source,
        })
    }

    fn check_protocol(&self, version: i32) -> Result<(), PacketError> {
        if version < PROTOCOL_VERSION {
            return Err(PacketError::Protocol {
                name: self.name,
                version,
            });
        }
        Ok(())
    }

    /// Checks the length and zxid of an encoded transaction. It is the whole data, or the part after the designated
    /// leader.
    fn entry(&self, entry: Bytes) -> Result<Bytes, PacketError> {
        if entry.len() < ENTRY_LEN_MIN {
            let source = DecodeError::Short {
                needed_bytes: ENTRY_LEN_MIN,
                left_bytes: entry.len(),
            };
            return Err(PacketError::Data {
                name: self.name,
                source,
            });
        }
        let zxid = entry[ENTRY_ZXID_AT..]
            .first_chunk()
            .expect("the header's length was checked");
        let zxid = Zxid::from_wire(i64::from_be_bytes(*zxid));
        if zxid != self.zxid {
            return Err(PacketError::OtherZxid {
                name: self.name,
                packet: self.zxid,
                entry: zxid,
            });
        }
        Ok(entry)
    }

    fn into_entry(mut self) -> Result<Bytes, PacketError> {
        let data = self.data.take().ok_or(PacketError::NoData(self.name))?;
        self.entry(data)
    }

    fn designated(&self) -> Result<(Sid, Bytes), PacketError> {
        let (sid, entry) = self.read(payload::decode_designated)?;
        Ok((Sid::new(sid.cast_unsigned()), entry))
    }
}

/// Returns `None` for packet types that learners do not send.
fn from_learner(
    kind: i32,
    parts: PacketParts,
    identities: Option<Vec<(Box<str>, Box<str>)>>,
) -> Result<Option<PeerPacket>, PacketError> {
    Ok(Some(match kind {
        kind::FOLLOWER_INFO | kind::OBSERVER_INFO => {
            let info = parts.read(|data| LearnerInfo::decode(data))?;
            parts.check_protocol(info.protocol_version)?;
            PeerPacket::Zab(Packet::Hello(Hello {
                sid: Sid::new(info.sid.cast_unsigned()),
                is_observer: kind == kind::OBSERVER_INFO,
                accepted_epoch: parts.zxid.epoch(),
                config_version: info.config_version.cast_unsigned(),
                is_ringkeeper: info.capabilities.is_some(),
                origin: learner_origin(&info),
            }))
        }
        kind::ACK_EPOCH => {
            let epoch = parts.read(|data| payload::decode_epoch(data))?;
            let current_epoch = (epoch != NO_EPOCH).then_some(Epoch::new(epoch.cast_unsigned()));
            PeerPacket::Zab(Packet::AckEpoch {
                last: parts.zxid,
                current_epoch,
            })
        }
        kind::ACK => PeerPacket::Zab(Packet::Ack { zxid: parts.zxid }),
        kind::PAUSE => PeerPacket::Zab(Packet::Paused),
        kind::PRIORITY => PeerPacket::Priority(Priority::new(parts.read(|data| jute::Reader::new(data).i32())?)),
        kind::PROBE => {
            let (target, is_reached) = parts.read(|data| payload::decode_probed(data))?;
            PeerPacket::Probed {
                target: Sid::new(target.cast_unsigned()),
                is_reached,
            }
        }
        kind::DIGEST => {
            let (difference, since) = parts.read(|data| payload::decode_digest(data))?;
            let difference = difference.cast_unsigned();
            let since = Zxid::from_wire(since);
            PeerPacket::DigestReport(DigestCheck {
                zxid: parts.zxid,
                difference,
                since,
            })
        }
        kind::PING => {
            let touched = parts.read(|data| payload::decode_touched(data))?;
            let touched = touched
                .into_iter()
                .map(|(id, timeout_ms)| (SessionId::new(id), timeout_ms))
                .collect();
            PeerPacket::Pong {
                last: parts.zxid,
                touched,
            }
        }
        kind::REVALIDATE => {
            let (session, timeout_ms) = parts.read(|data| payload::decode_revalidate(data))?;
            let moved_after = (parts.zxid.to_wire() != NO_ZXID).then_some(parts.zxid);
            PeerPacket::Revalidate {
                session: SessionId::new(session),
                timeout_ms,
                moved_after,
            }
        }
        kind::REQUEST => {
            let RequestData {
                session,
                cxid,
                opcode,
                body,
            } = parts.read(RequestData::decode)?;
            let identities =
                identities.map(|list| list.into_iter().map(|(scheme, id)| Identity { scheme, id }).collect());
            let session = SessionId::new(session);
            let cxid = Xid::new(cxid);
            PeerPacket::Request(ForwardedRequest {
                session,
                cxid,
                opcode,
                body,
                identities,
            })
        }
        _ => return Ok(None),
    }))
}

/// Returns `None` for packet types that leaders do not send.
fn from_leader(kind: i32, parts: PacketParts) -> Result<Option<PeerPacket>, PacketError> {
    let zxid = parts.zxid;
    Ok(Some(PeerPacket::Zab(match kind {
        kind::LEADER_INFO => {
            let info = parts.read(|data| LeaderInfo::decode(data))?;
            parts.check_protocol(info.protocol_version)?;
            Packet::LeaderInfo {
                epoch: zxid.epoch(),
                is_ringkeeper: info.capabilities.is_some(),
            }
        }
        kind::DIFF => Packet::Diff { last: zxid },
        kind::TRUNC => Packet::Trunc { last: zxid },
        kind::SNAP => Packet::Snap { last: zxid },
        kind::NEW_LEADER => Packet::NewLeader {
            epoch: zxid.epoch(),
            config: config(&parts)?,
        },
        kind::UP_TO_DATE => Packet::UpToDate,
        kind::PROPOSAL => Packet::Proposal {
            zxid,
            entry: parts.into_entry()?,
        },
        kind::INFORM => Packet::Inform {
            zxid,
            entry: parts.into_entry()?,
        },
        kind::COMMIT => Packet::Commit { zxid },
        kind::COMMIT_AND_ACTIVATE => Packet::CommitAndActivate {
            zxid,
            designated: parts.designated()?.0,
        },
        kind::INFORM_AND_ACTIVATE => {
            let (designated, entry) = parts.designated()?;
            Packet::InformAndActivate {
                zxid,
                designated,
                entry: parts.entry(entry)?,
            }
        }
        kind::PING => Packet::Ping { last: zxid },
        kind::REVALIDATE => {
            let (session, is_valid) = parts.read(|data| payload::decode_revalidated(data))?;
            return Ok(Some(PeerPacket::Revalidated {
                session: SessionId::new(session),
                is_valid,
            }));
        }
        kind::SYNC => return Ok(Some(PeerPacket::Sync)),
        kind::DIGEST => return Ok(Some(PeerPacket::DigestQuery)),
        kind::DIVERGED => return Ok(Some(PeerPacket::Diverged)),
        kind::PROBE => return Ok(Some(PeerPacket::Probe(parts.designated()?.0))),
        kind::PAUSE => Packet::Pause,
        kind::HAND_OVER => Packet::HandOver {
            successor: parts.designated()?.0,
        },
        kind::ENSEMBLE => {
            let named = parts.read(|data| payload::decode_ensemble(data))?;
            Packet::Ensemble {
                origin: named.map_or(DataOrigin::Unknown, |(is_decided, id)| to_origin(is_decided, id)),
            }
        }
        kind::DISMISS => {
            let (session, _) = parts.read(payload::decode_designated)?;
            return Ok(Some(PeerPacket::Dismiss {
                session: SessionId::new(session),
            }));
        }
        _ => return Ok(None),
    })))
}

/// Returns `None` for learners that do not store an ensemble id.
fn learner_origin(info: &LearnerInfo) -> Option<DataOrigin> {
    let capabilities = info
        .capabilities
        .filter(|bits| bits.has(Capabilities::KEEPS_ENSEMBLE))?;
    let is_decided = capabilities.has(Capabilities::IS_DECIDED);
    Some(
        info.ensemble
            .map_or(DataOrigin::Unknown, |id| to_origin(is_decided, id)),
    )
}

fn to_origin(is_decided: bool, id: i64) -> DataOrigin {
    let id = EnsembleId::new(id.cast_unsigned());
    if is_decided {
        DataOrigin::Decided(id)
    } else {
        DataOrigin::Tentative(id)
    }
}

/// Returns the capability bits to send with `hello`.
fn capabilities_of(hello: &Hello) -> Option<Capabilities> {
    let origin_bits = |origin: DataOrigin| {
        let named = if origin.id().is_some() {
            Capabilities::NAMES_ENSEMBLE
        } else {
            0
        };
        let decided = if origin.decided().is_some() {
            Capabilities::IS_DECIDED
        } else {
            0
        };
        Capabilities::KEEPS_ENSEMBLE | named | decided
    };
    hello
        .is_ringkeeper
        .then(|| Capabilities(EXTENSIONS | hello.origin.map_or(0, origin_bits)))
}

/// Returns the configuration text. As in ZooKeeper, one byte or less means that there is none.
fn config(parts: &PacketParts) -> Result<Option<Box<str>>, PacketError> {
    match parts.data.as_deref() {
        None | Some([] | [_]) => Ok(None),
        Some(text) => {
            let text = str::from_utf8(text).map_err(|_| PacketError::NotText(parts.name))?;
            Ok(Some(text.into()))
        }
    }
}

/// The rest of a packet, to be sent after the bytes that [`encode_around`] appended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PacketRemainder {
    /// The payload, sent first and without copying.
    pub payload: Bytes,
    /// The bytes after the payload.
    pub tail: Vec<u8>,
}

/// Appends a whole packet.
pub fn encode(packet: &PeerPacket, out: &mut Vec<u8>) {
    let behind = encode_around(packet, usize::MAX, out);
    assert!(behind.is_none(), "no payload is that large");
}

/// Appends a packet. If its payload has at least `shared_len_min` bytes, stops before the payload and returns the rest
/// for the caller to send.
///
/// # Panics
/// If the payload is 2 GiB or longer, which is far above any limit.
pub fn encode_around(packet: &PeerPacket, shared_len_min: usize, out: &mut Vec<u8>) -> Option<PacketRemainder> {
    let outgoing = outgoing(packet);
    let payload_len = outgoing.payload.map_or(0, Bytes::len);
    encode_head(
        outgoing.kind,
        outgoing.zxid,
        outgoing.data.as_ref().map(|data| data.len() + payload_len),
        out,
    );
    out.extend_from_slice(outgoing.data.as_deref().unwrap_or_default());
    let identities = outgoing
        .identities
        .map(|list| list.iter().map(|identity| (&*identity.scheme, &*identity.id)));
    match outgoing.payload {
        Some(payload) if payload.len() >= shared_len_min => {
            let mut tail = Vec::new();
            encode_tail(identities, &mut tail);
            Some(PacketRemainder {
                payload: payload.clone(),
                tail,
            })
        }
        payload => {
            out.extend_from_slice(payload.map_or(&[][..], |payload| &payload[..]));
            encode_tail(identities, out);
            None
        }
    }
}

/// The fields of a packet, in wire order.
struct Outgoing<'p> {
    kind: i32,
    zxid: i64,
    /// The data, or its part before the payload.
    data: Option<Vec<u8>>,
    /// The last part of the data.
    payload: Option<&'p Bytes>,
    identities: Option<&'p [Identity]>,
}

impl<'p> Outgoing<'p> {
    fn bare(kind: i32, zxid: i64) -> Outgoing<'p> {
        Outgoing {
            kind,
            zxid,
            data: None,
            payload: None,
            identities: None,
        }
    }

    fn with(self, fill: impl FnOnce(&mut Vec<u8>)) -> Outgoing<'p> {
        let mut data = Vec::with_capacity(32);
        fill(&mut data);
        Outgoing {
            data: Some(data),
            ..self
        }
    }

    fn entry(kind: i32, zxid: Zxid, entry: &'p Bytes) -> Outgoing<'p> {
        Outgoing {
            data: Some(Vec::new()),
            payload: Some(entry),
            ..Outgoing::bare(kind, zxid.to_wire())
        }
    }
}

fn outgoing(packet: &PeerPacket) -> Outgoing<'_> {
    match packet {
        PeerPacket::Zab(packet) => outgoing_zab(packet),
        PeerPacket::Pong { last, touched } => Outgoing::bare(kind::PING, last.to_wire()).with(|data| {
            for (session, timeout_ms) in touched.iter() {
                payload::encode_touched(session.to_i64(), *timeout_ms, data);
            }
        }),
        PeerPacket::Request(request) => {
            let head = |data: &mut Vec<u8>| {
                let session = request.session.to_i64();
                let cxid = request.cxid.to_i32();
                payload::encode_request_head(session, cxid, request.opcode, data);
            };
            let identities = request.identities.as_deref();
            Outgoing {
                payload: Some(&request.body),
                identities,
                ..Outgoing::bare(kind::REQUEST, NO_ZXID).with(head)
            }
        }
        PeerPacket::Revalidate {
            session,
            timeout_ms,
            moved_after,
        } => Outgoing::bare(kind::REVALIDATE, moved_after.map_or(NO_ZXID, Zxid::to_wire))
            .with(|data| payload::encode_touched(session.to_i64(), *timeout_ms, data)),
        PeerPacket::Revalidated { session, is_valid } => Outgoing::bare(kind::REVALIDATE, NO_ZXID)
            .with(|data| payload::encode_revalidated(session.to_i64(), *is_valid, data)),
        PeerPacket::Sync => Outgoing::bare(kind::SYNC, 0),
        PeerPacket::Control(envelope) => {
            Outgoing::bare(kind::CONTROL, NO_ZXID).with(|data| *data = jute::encode(&**envelope))
        }
        PeerPacket::Dismiss { session } => {
            let session = session.to_i64().to_be_bytes();
            Outgoing::bare(kind::DISMISS, NO_ZXID).with(|data| data.extend_from_slice(&session))
        }
        PeerPacket::DigestQuery => Outgoing::bare(kind::DIGEST, NO_ZXID),
        PeerPacket::DigestReport(check) => Outgoing::bare(kind::DIGEST, check.zxid.to_wire()).with(|data| {
            data.extend(
                [check.difference, check.since.to_u64()]
                    .map(u64::to_be_bytes)
                    .as_flattened(),
            )
        }),
        PeerPacket::Diverged => Outgoing::bare(kind::DIVERGED, NO_ZXID),
        PeerPacket::Probe(target) => {
            Outgoing::bare(kind::PROBE, NO_ZXID).with(|data| data.extend(target.to_u64().to_be_bytes()))
        }
        PeerPacket::Probed { target, is_reached } => Outgoing::bare(kind::PROBE, NO_ZXID).with(|data| {
            data.extend(target.to_u64().to_be_bytes());
            data.push(u8::from(*is_reached));
        }),
        PeerPacket::Priority(priority) => {
            Outgoing::bare(kind::PRIORITY, 0).with(|data| data.extend(priority.to_i32().to_be_bytes()))
        }
    }
}

fn outgoing_zab(packet: &Packet) -> Outgoing<'_> {
    match packet {
        Packet::Hello(hello) => {
            let kind = if hello.is_observer {
                kind::OBSERVER_INFO
            } else {
                kind::FOLLOWER_INFO
            };
            let info = LearnerInfo {
                sid: hello.sid.to_u64().cast_signed(),
                protocol_version: PROTOCOL_VERSION,
                config_version: hello.config_version.cast_signed(),
                capabilities: capabilities_of(hello),
                ensemble: hello
                    .origin
                    .and_then(DataOrigin::id)
                    .map(|id| id.to_u64().cast_signed()),
            };
            Outgoing::bare(kind, epoch_start(hello.accepted_epoch)).with(|data| info.encode(data))
        }
        Packet::LeaderInfo { epoch, is_ringkeeper } => {
            let capabilities = is_ringkeeper.then_some(Capabilities(EXTENSIONS | Capabilities::PREPARES_KEEPER_WRITES));
            let info = LeaderInfo {
                protocol_version: PROTOCOL_VERSION,
                capabilities,
            };
            Outgoing::bare(kind::LEADER_INFO, epoch_start(*epoch)).with(|data| info.encode(data))
        }
        Packet::Ensemble { origin } => Outgoing::bare(kind::ENSEMBLE, NO_ZXID).with(|data| {
            if let Some(id) = origin.id() {
                payload::encode_ensemble(origin.decided().is_some(), id.to_u64().cast_signed(), data);
            }
        }),
        Packet::AckEpoch { last, current_epoch } => {
            let epoch = current_epoch.map_or(NO_EPOCH, |epoch| epoch.to_u32().cast_signed());
            Outgoing::bare(kind::ACK_EPOCH, last.to_wire()).with(|data| data.extend_from_slice(&epoch.to_be_bytes()))
        }
        Packet::Diff { last } => Outgoing::bare(kind::DIFF, last.to_wire()),
        Packet::Trunc { last } => Outgoing::bare(kind::TRUNC, last.to_wire()),
        Packet::Snap { last } => Outgoing::bare(kind::SNAP, last.to_wire()),
        Packet::NewLeader { epoch, config } => {
            let data = config.as_ref().map(|text| text.as_bytes().to_vec());
            Outgoing {
                data,
                ..Outgoing::bare(kind::NEW_LEADER, epoch_start(*epoch))
            }
        }
        Packet::UpToDate => Outgoing::bare(kind::UP_TO_DATE, NO_ZXID),
        Packet::Sync => Outgoing::bare(kind::SYNC, 0),
        Packet::Pause | Packet::Paused => Outgoing::bare(kind::PAUSE, NO_ZXID),
        Packet::HandOver { successor } => {
            Outgoing::bare(kind::HAND_OVER, NO_ZXID).with(|data| put_sid(*successor, data))
        }
        Packet::Proposal { zxid, entry } => Outgoing::entry(kind::PROPOSAL, *zxid, entry),
        Packet::Inform { zxid, entry } => Outgoing::entry(kind::INFORM, *zxid, entry),
        Packet::Ack { zxid } => Outgoing::bare(kind::ACK, zxid.to_wire()),
        Packet::Commit { zxid } => Outgoing::bare(kind::COMMIT, zxid.to_wire()),
        Packet::CommitAndActivate { zxid, designated } => {
            Outgoing::bare(kind::COMMIT_AND_ACTIVATE, zxid.to_wire()).with(|data| put_sid(*designated, data))
        }
        Packet::InformAndActivate {
            zxid,
            designated,
            entry,
        } => Outgoing::entry(kind::INFORM_AND_ACTIVATE, *zxid, entry).with(|data| put_sid(*designated, data)),
        Packet::Ping { last } => Outgoing::bare(kind::PING, last.to_wire()),
        // ZooKeeper's leader fails on null data.
        Packet::Pong { last } => Outgoing::bare(kind::PING, last.to_wire()).with(|_| {}),
    }
}

/// Returns the zxid that represents `epoch` on the wire.
fn epoch_start(epoch: Epoch) -> i64 {
    Zxid::new(epoch, 0).to_wire()
}

fn put_sid(sid: Sid, data: &mut Vec<u8>) {
    data.extend_from_slice(&sid.to_u64().to_be_bytes());
}

/// Fuzz target: decodes `bytes` as a packet from either side. A valid packet must survive encoding and decoding again.
///
/// # Panics
/// If it does not, which is a bug.
pub fn fuzz_peer_packet(bytes: &[u8]) {
    let limits = proto::quorum::Limits::from_settings(bytes.len(), None);
    let Ok(Some((raw, _))) = proto::quorum::Decoder::new(limits).decode(bytes) else {
        return;
    };
    for direction in [Direction::FromLearner, Direction::FromLeader] {
        let Ok(packet) = from_raw(raw.clone(), direction) else {
            continue;
        };
        let mut again = Vec::new();
        let behind = encode_around(&packet, 8, &mut again);
        if let Some(PacketRemainder { payload, tail }) = behind {
            again.extend_from_slice(&payload);
            again.extend_from_slice(&tail);
        }
        let limits = proto::quorum::Limits::from_settings(again.len(), None);
        let decoded = proto::quorum::Decoder::new(limits)
            .decode(&again)
            .expect("our own packet");
        let (raw, len) = decoded.expect("a whole one");
        assert_eq!((from_raw(raw, direction), len), (Ok(packet), again.len()));
    }
}

#[cfg(test)]
mod tests;
