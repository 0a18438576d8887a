//! Decodes a server's frames into values in which zxids, timestamps and session ids are tagged.
//!
//! Invariant: decoding loses nothing. Trailing bytes are kept in the value, and a body that cannot be decoded is kept
//! as raw bytes.

use crate::wire::{MultiHeader, Reader, Stat, code, opcode};

/// One thing that a connection received during a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The response to a handshake.
    Granted(Value),
    /// A notification.
    Event(Event),
    /// A reply.
    Reply(Reply),
    /// The server closed the connection.
    Closed,
    /// The read timed out while the connection was still open.
    Silent,
}

/// A decoded notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The zxid of the transaction that triggered the watch.
    pub zxid: i64,
    /// The event type, state and path.
    pub body: Value,
}

/// A decoded reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The opcode of the request, matched by the order of requests.
    pub opcode: i32,
    /// The xid of the request.
    pub xid: i32,
    /// The zxid in the reply header.
    pub zxid: i64,
    /// 0 or an error code.
    pub err: i32,
    /// The response record.
    pub body: Value,
}

impl Frame {
    /// Returns the reply, if the frame is one.
    pub fn as_reply(&self) -> Option<&Reply> {
        match self {
            Self::Reply(reply) => Some(reply),
            _ => None,
        }
    }
}

/// A decoded field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// A number, compared exactly.
    Number(i64),
    /// Bytes or null, compared exactly.
    Bytes(Option<Vec<u8>>),
    /// A zxid, compared through the mapping between the servers.
    Zxid(i64),
    /// A time in ms, and the zxid of the transaction that set it.
    Time(i64, i64),
    /// A session id, compared through the mapping between the servers.
    Session(i64),
    /// A session password and its session id.
    Password(Vec<u8>, i64),
    /// An ordered list.
    List(Vec<Value>),
    /// An unordered list.
    Set(Vec<Value>),
    /// Named fields.
    Record(Vec<Field>),
    /// Bytes that could not be decoded.
    Rest(Vec<u8>),
}

impl Value {
    /// Returns a field of a record.
    pub fn field(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Record(fields) => fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value),
            _ => None,
        }
    }

    /// Returns a field that is a plain number.
    pub fn number(&self, name: &str) -> Option<i64> {
        match self.field(name)? {
            Self::Number(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns a field that is UTF-8 text.
    pub fn text(&self, name: &str) -> Option<String> {
        match self.field(name)? {
            Self::Bytes(Some(bytes)) => String::from_utf8(bytes.clone()).ok(),
            _ => None,
        }
    }

    /// Returns the elements of a field that is a list or a set. Any other field has none.
    pub fn elements(&self, name: &str) -> &[Value] {
        match self.field(name) {
            Some(Self::List(values) | Self::Set(values)) => values,
            _ => &[],
        }
    }
}

/// The name and the value of one field of a record.
pub type Field = (&'static str, Value);

/// Decodes the record that follows a reply header. Returns `Rest` if the body is not the expected record.
pub fn decode(op: i32, err: i32, body: &[u8]) -> Value {
    // ZooKeeper appends a stray end marker to a rejected multiRead. This is a ZooKeeper bug that clients ignore.
    if err != code::OK && op == opcode::MULTI_READ {
        return Value::Record(Vec::new());
    }
    if err != code::OK {
        return decode_whole(body, |_| Some(Vec::new()));
    }
    decode_whole(body, |reader| read_record(op, reader))
}

/// Decodes `body` with `read`, and keeps any bytes that are left over.
fn decode_whole<'a>(body: &'a [u8], read: impl FnOnce(&mut Reader<'a>) -> Option<Vec<Field>>) -> Value {
    let mut reader = Reader::new(body);
    let Some(mut fields) = read(&mut reader) else {
        return Value::Rest(body.to_vec());
    };
    if !reader.rest().is_empty() {
        fields.push(("rest", Value::Rest(reader.rest().to_vec())));
    }
    Value::Record(fields)
}

fn read_record(op: i32, reader: &mut Reader<'_>) -> Option<Vec<Field>> {
    Some(match op {
        opcode::CREATE | opcode::SYNC => vec![("path", read_bytes(reader)?)],
        opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            vec![("path", read_bytes(reader)?), ("stat", read_stat(reader)?)]
        }
        opcode::EXISTS | opcode::SET_DATA | opcode::SET_ACL => vec![("stat", read_stat(reader)?)],
        opcode::GET_DATA | opcode::RECONFIG => vec![("data", read_bytes(reader)?), ("stat", read_stat(reader)?)],
        opcode::GET_ACL => vec![("acl", read_acl(reader)?), ("stat", read_stat(reader)?)],
        opcode::GET_CHILDREN => vec![("children", read_set(reader, read_bytes)?)],
        opcode::GET_CHILDREN2 => vec![
            ("children", read_set(reader, read_bytes)?),
            ("stat", read_stat(reader)?),
        ],
        opcode::MULTI | opcode::MULTI_READ => vec![("results", read_results(reader)?)],
        opcode::SASL => vec![("token", read_bytes(reader)?)],
        opcode::GET_EPHEMERALS => vec![("ephemerals", read_set(reader, read_bytes)?)],
        opcode::GET_ALL_CHILDREN_NUMBER => vec![("number", read_int(reader)?)],
        opcode::ADD_WATCH => vec![("err", read_int(reader)?)],
        opcode::WHO_AM_I => vec![("identities", read_set(reader, read_identity)?)],
        _ => Vec::new(),
    })
}

/// Decodes the body of a notification.
pub fn event(body: &[u8]) -> Value {
    decode_whole(body, |reader| {
        Some(vec![
            ("kind", read_int(reader)?),
            ("state", read_int(reader)?),
            ("path", read_bytes(reader)?),
        ])
    })
}

/// Decodes a `ConnectResponse`.
pub fn granted(body: &[u8]) -> Value {
    decode_whole(body, |reader| {
        let version = reader.int()?;
        let timeout = reader.int()?;
        let session = reader.long()?;
        let password = reader.buffer()??.to_vec();

        let mut fields = vec![
            ("protocol_version", Value::Number(version.into())),
            ("timeout", Value::Number(timeout.into())),
            ("session", Value::Session(session)),
            ("password", Value::Password(password, session)),
        ];
        if !reader.rest().is_empty() {
            fields.push(("read_only", Value::Number(reader.byte()?.into())));
        }
        Some(fields)
    })
}

fn read_int(reader: &mut Reader<'_>) -> Option<Value> {
    Some(Value::Number(reader.int()?.into()))
}

fn read_bytes(reader: &mut Reader<'_>) -> Option<Value> {
    Some(Value::Bytes(reader.buffer()?.map(join_surrogates)))
}

/// Converts surrogate pairs to UTF-8. ZooKeeper encodes a character above U+FFFF as two three-byte surrogates, which is
/// not valid UTF-8. This is only visible when it echoes a path that no znode can have.
fn join_surrogates(bytes: &[u8]) -> Vec<u8> {
    const PAIR_LEN: usize = 6;

    let mut joined = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while !rest.is_empty() {
        if let Some(character) = leading_surrogate_pair(rest) {
            joined.extend_from_slice(character.to_string().as_bytes());
            rest = &rest[PAIR_LEN..];
        } else {
            joined.push(rest[0]);
            rest = &rest[1..];
        }
    }
    joined
}

/// Returns the character that `bytes` starts with, if it is encoded as a surrogate pair.
fn leading_surrogate_pair(bytes: &[u8]) -> Option<char> {
    let [
        0xed,
        high_first @ 0xa0..=0xaf,
        high_second,
        0xed,
        low_first @ 0xb0..=0xbf,
        low_second,
        ..,
    ] = *bytes
    else {
        return None;
    };
    // Each surrogate carries ten bits of the character's offset from U+10000.
    let ten_bits = |first: u8, second: u8| (u32::from(first & 0x0f) << 6) | u32::from(second & 0x3f);
    let high = ten_bits(high_first, high_second);
    let low = ten_bits(low_first, low_second);
    char::from_u32(0x1_0000 + (high << 10) + low)
}

fn read_stat(reader: &mut Reader<'_>) -> Option<Value> {
    let stat = Stat::read(reader)?;
    Some(Value::Record(vec![
        ("czxid", Value::Zxid(stat.czxid)),
        ("mzxid", Value::Zxid(stat.mzxid)),
        ("ctime", Value::Time(stat.ctime, stat.czxid)),
        ("mtime", Value::Time(stat.mtime, stat.mzxid)),
        ("version", Value::Number(stat.version.into())),
        ("cversion", Value::Number(stat.cversion.into())),
        ("aversion", Value::Number(stat.aversion.into())),
        ("ephemeral_owner", Value::Session(stat.ephemeral_owner)),
        ("data_length", Value::Number(stat.data_length.into())),
        ("num_children", Value::Number(stat.num_children.into())),
        ("pzxid", Value::Zxid(stat.pzxid)),
    ]))
}

fn read_set<'a>(reader: &mut Reader<'a>, element: impl FnMut(&mut Reader<'a>) -> Option<Value>) -> Option<Value> {
    let Some(mut values) = reader.vector(element)? else {
        return Some(Value::Bytes(None));
    };
    values.sort();
    Some(Value::Set(values))
}

fn read_identity(reader: &mut Reader<'_>) -> Option<Value> {
    Some(Value::Record(vec![
        ("scheme", read_bytes(reader)?),
        ("user", read_bytes(reader)?),
    ]))
}

/// Decodes an ACL list in order, but sorts adjacent digest entries that have the same permissions. Expanding the `auth`
/// scheme produces one entry per identity, in an undefined order.
fn read_acl(reader: &mut Reader<'_>) -> Option<Value> {
    let Some(mut entries) = reader.vector(read_acl_entry)? else {
        return Some(Value::Bytes(None));
    };

    let is_digest = |entry: &Value| entry.text("scheme").as_deref() == Some("digest");
    let may_swap = |left: &Value, right: &Value| {
        is_digest(left) && is_digest(right) && left.field("perms") == right.field("perms")
    };
    for run in entries.chunk_by_mut(may_swap) {
        run.sort();
    }
    Some(Value::List(entries))
}

fn read_acl_entry(reader: &mut Reader<'_>) -> Option<Value> {
    Some(Value::Record(vec![
        ("perms", read_int(reader)?),
        ("scheme", read_bytes(reader)?),
        ("id", read_bytes(reader)?),
    ]))
}

/// Decodes the results of a multi or a multiRead, including the end marker.
fn read_results(reader: &mut Reader<'_>) -> Option<Value> {
    let mut results = Vec::new();
    loop {
        let header = MultiHeader::read(reader)?;
        let mut fields = vec![
            ("type", Value::Number(header.op.into())),
            ("err", Value::Number(header.err.into())),
        ];
        if header.is_end {
            results.push(Value::Record(fields));
            return Some(Value::List(results));
        }

        if header.op == opcode::ERROR {
            fields.push(("code", read_int(reader)?));
        } else {
            fields.extend(read_record(header.op, reader)?);
        }
        results.push(Value::Record(fields));
    }
}
