//! Jute, ZooKeeper's encoding: big-endian integers, length-prefixed bytes, counted vectors, no tags.
//!
//! A `Record` is decoded from a `Reader` and encoded through a `Writer`, which appends to a `Vec<u8>`. Both directions
//! of a type are in one `impl`, so they cannot drift apart.
//!
//! Invariant: lengths and counts are untrusted. No more memory is reserved than the remaining bytes can fill.
//!
//! Float and double are not supported, because no ZooKeeper record uses them. There is no per-string limit, because the
//! frame limit is smaller.

mod fixed;

use std::borrow::Cow;

use crate::error::DecodeError;
pub(crate) use fixed::Fixed;
pub use fixed::FixedWriter;

/// The length or count that stands for null.
const NULL: i32 = -1;

/// A type with a jute encoding. A decoded value may borrow from the input for `'a`.
pub trait Record<'a>: Sized {
    /// The minimum encoded length in bytes. It limits how much is reserved for a vector's count.
    const LEN_MIN: usize;

    /// Decodes one value from `reader`.
    ///
    /// # Errors
    /// If the bytes are not a valid value. The reader's position is then unspecified.
    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError>;

    /// Appends the value.
    fn encode(&self, writer: &mut Writer<'_>);
}

/// Decodes one record from the start of `bytes`. What follows it is ignored, as ZooKeeper does.
///
/// # Errors
/// When `bytes` do not start with such a record.
pub fn decode<'a, T: Record<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    T::decode(&mut Reader::new(bytes))
}

/// Encodes the record into a new vector. For tests and clients; the server appends to an existing buffer.
pub fn encode<'a, T: Record<'a>>(record: &T) -> Vec<u8> {
    let mut out = Vec::new();
    record.encode(&mut Writer::new(&mut out));
    out
}

/// Decodes values from the front of a slice.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads from the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads the next `count_bytes` as raw bytes.
    ///
    /// # Errors
    /// `Short` if fewer are left.
    pub fn take(&mut self, count_bytes: usize) -> Result<&'a [u8], DecodeError> {
        match self.rest.split_at_checked(count_bytes) {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(taken)
            }
            None => Err(DecodeError::Short {
                needed_bytes: count_bytes,
                left_bytes: self.rest.len(),
            }),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        match self.rest.split_first_chunk::<N>() {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(*taken)
            }
            None => Err(DecodeError::Short {
                needed_bytes: N,
                left_bytes: self.rest.len(),
            }),
        }
    }

    /// Reads a `byte`.
    ///
    /// # Errors
    /// [`DecodeError::Short`] if too few bytes are left.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Reads an `int`.
    ///
    /// # Errors
    /// [`DecodeError::Short`] if too few bytes are left.
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a `long`.
    ///
    /// # Errors
    /// [`DecodeError::Short`] if too few bytes are left.
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a `boolean`. Any nonzero byte is true.
    ///
    /// # Errors
    /// [`DecodeError::Short`] if too few bytes are left.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        self.u8().map(|byte| byte != 0)
    }

    /// Reads the length of a buffer or string. Returns `None` for null (-1).
    ///
    /// # Errors
    /// `Short`, or `Length` if the value is below -1.
    pub fn count(&mut self) -> Result<Option<usize>, DecodeError> {
        match self.i32()? {
            NULL => Ok(None),
            raw => usize::try_from(raw).map(Some).map_err(|_| DecodeError::Length(raw)),
        }
    }

    /// Reads a `buffer`. Returns `None` for null.
    ///
    /// # Errors
    /// If too few bytes are left, or the length is below -1.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        match self.count()? {
            None => Ok(None),
            Some(count_bytes) => self.take(count_bytes).map(Some),
        }
    }

    /// Reads a `ustring`. Returns `None` for null. Invalid UTF-8 becomes U+FFFD, as in ZooKeeper; only that case
    /// allocates.
    ///
    /// # Errors
    /// If too few bytes are left, or the length is below -1.
    pub fn string(&mut self) -> Result<Option<Cow<'a, str>>, DecodeError> {
        let Some(bytes) = self.buffer()? else {
            return Ok(None);
        };
        let text = match str::from_utf8(bytes) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => Cow::Owned(decode_lossy_like_java(bytes)),
        };
        Ok(Some(text))
    }
}

/// Decodes invalid UTF-8 as Java does. Each invalid sequence becomes U+FFFD, as in Rust, except that an encoded
/// surrogate yields one replacement character instead of three.
fn decode_lossy_like_java(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut rest = bytes;
    while let Some(chunk) = rest.utf8_chunks().next() {
        text.push_str(chunk.valid());
        let broken = &rest[chunk.valid().len()..];
        let broken_len = match broken {
            [] => 0,
            // A complete surrogate, and one without its last byte.
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        if broken_len > 0 {
            text.push(char::REPLACEMENT_CHARACTER);
        }
        rest = &broken[broken_len..];
    }
    text
}

/// Appends values to a byte vector.
#[derive(Debug)]
pub struct Writer<'o> {
    out: &'o mut Vec<u8>,
}

impl<'o> Writer<'o> {
    /// Appends to `out`.
    pub fn new(out: &'o mut Vec<u8>) -> Writer<'o> {
        Writer { out }
    }

    /// Returns the current length of the vector, for use with `patch_i32`.
    pub fn position(&self) -> usize {
        self.out.len()
    }

    /// Writes raw bytes without a length prefix.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Writes a `byte`.
    pub fn u8(&mut self, value: u8) {
        self.out.push(value);
    }

    /// Writes an `int`.
    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a `long`.
    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes a `boolean`.
    pub fn bool(&mut self, value: bool) {
        self.u8(value.into());
    }

    /// Writes a length or count, or -1 for null.
    ///
    /// # Panics
    /// If `count` exceeds `i32::MAX`. Nothing that arrived in a frame or fits in a reply is that large.
    #[inline]
    pub fn count(&mut self, count: Option<usize>) {
        let raw = match count {
            Some(count) => i32::try_from(count).expect("a length on the wire is below 2 GiB"),
            None => NULL,
        };
        self.i32(raw);
    }

    /// Writes a `buffer`.
    #[inline]
    pub fn buffer(&mut self, bytes: Option<&[u8]>) {
        self.count(bytes.map(<[u8]>::len));
        self.raw(bytes.unwrap_or_default());
    }

    /// Writes a `ustring`.
    #[inline]
    pub fn string(&mut self, text: Option<&str>) {
        self.buffer(text.map(str::as_bytes));
    }

    /// Overwrites the `int` at `position`, for a count that is known only later.
    ///
    /// # Panics
    /// If fewer than 4 bytes follow `position`.
    pub fn patch_i32(&mut self, position: usize, value: i32) {
        self.out[position..position + 4].copy_from_slice(&value.to_be_bytes());
    }
}

impl Record<'_> for i32 {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'_>) -> Result<i32, DecodeError> {
        reader.i32()
    }

    #[inline]
    fn encode(&self, writer: &mut Writer<'_>) {
        writer.i32(*self);
    }
}

impl Record<'_> for i64 {
    const LEN_MIN: usize = 8;

    fn decode(reader: &mut Reader<'_>) -> Result<i64, DecodeError> {
        reader.i64()
    }

    #[inline]
    fn encode(&self, writer: &mut Writer<'_>) {
        writer.i64(*self);
    }
}

impl Record<'_> for bool {
    const LEN_MIN: usize = 1;

    fn decode(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
        reader.bool()
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.bool(*self);
    }
}

/// A `buffer`; `None` is null, which is not the same as empty.
impl<'a> Record<'a> for Option<&'a [u8]> {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        reader.buffer()
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.buffer(*self);
    }
}

/// A `ustring` that may be null.
impl<'a> Record<'a> for Option<Cow<'a, str>> {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        reader.string()
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(self.as_deref());
    }
}

/// A `ustring`; null is refused.
impl<'a> Record<'a> for Cow<'a, str> {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        reader.string()?.ok_or(DecodeError::Null)
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(Some(self));
    }
}

/// A `vector` that may be null. A count below -1 gives an empty vector, because ZooKeeper's loop over the items never
/// runs.
impl<'a, T: Record<'a>> Record<'a> for Option<Vec<T>> {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let count = match reader.i32()? {
            NULL => return Ok(None),
            raw => usize::try_from(raw).unwrap_or(0),
        };
        // A huge count is not rejected here. The loop below fails when the bytes run out.
        let mut items = Vec::with_capacity(count.min(reader.rest.len() / T::LEN_MIN));
        for _ in 0..count {
            items.push(T::decode(reader)?);
        }
        Ok(Some(items))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        match self {
            None => writer.count(None),
            Some(items) => items.encode(writer),
        }
    }
}

/// A `vector`; null is refused.
impl<'a, T: Record<'a>> Record<'a> for Vec<T> {
    const LEN_MIN: usize = 4;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Option::<Vec<T>>::decode(reader)?.ok_or(DecodeError::Null)
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.count(Some(self.len()));
        for item in self {
            item.encode(writer);
        }
    }
}

/// Defines records as their fields in wire order and derives both directions from that one list. A record
/// without a lifetime must have a fixed length.
macro_rules! records {
    () => {};
    ($(#[$doc:meta])* $name:ident<'a> { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* } $($rest:tt)*) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name<'a> { $($(#[$field_doc])* pub $field: $type,)* }

        impl<'a> $crate::jute::Record<'a> for $name<'a> {
            $crate::jute::records!(@body $name { $($field: $type,)* });
        }
        $crate::jute::records!($($rest)*);
    };
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* } $($rest:tt)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        impl<'a> $crate::jute::Record<'a> for $name {
            $crate::jute::records!(@decode $name { $($field: $type,)* });

            #[inline]
            fn encode(&self, writer: &mut $crate::jute::Writer<'_>) {
                const LEN: usize = <$name as $crate::jute::Record<'static>>::LEN_MIN;
                writer.fixed::<LEN>(|fields| $crate::jute::Fixed::encode_fixed(self, fields));
            }
        }

        impl $crate::jute::Fixed for $name {
            #[inline]
            fn encode_fixed<const LEN: usize>(&self, writer: &mut $crate::jute::FixedWriter<LEN>) {
                $($crate::jute::Fixed::encode_fixed(&self.$field, writer);)*
            }
        }
        $crate::jute::records!($($rest)*);
    };
    (@body $name:ident { $($field:ident: $type:ty,)* }) => {
        $crate::jute::records!(@decode $name { $($field: $type,)* });

        #[inline]
        fn encode(&self, writer: &mut $crate::jute::Writer<'_>) {
            $($crate::jute::Record::encode(&self.$field, writer);)*
        }
    };
    (@decode $name:ident { $($field:ident: $type:ty,)* }) => {
        const LEN_MIN: usize = 0 $(+ <$type as $crate::jute::Record<'a>>::LEN_MIN)*;

        #[inline]
        fn decode(reader: &mut $crate::jute::Reader<'a>) -> Result<Self, $crate::error::DecodeError> {
            Ok($name { $($field: $crate::jute::Record::decode(reader)?,)* })
        }
    };
}
pub(crate) use records;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_empty_are_different() {
        assert_eq!(encode(&None::<&[u8]>), [0xff; 4]);
        assert_eq!(encode(&Some(&b""[..])), [0; 4]);
        assert_eq!(decode::<Option<&[u8]>>(&[0xff; 4]), Ok(None));
        assert_eq!(decode::<Option<&[u8]>>(&[0; 4]), Ok(Some(&b""[..])));
    }

    #[test]
    fn any_nonzero_byte_is_true() {
        assert_eq!(decode::<bool>(&[7]), Ok(true));
        assert_eq!(decode::<bool>(&[0]), Ok(false));
    }

    #[test]
    fn a_length_below_null_is_refused() {
        assert_eq!(
            decode::<Option<&[u8]>>(&(-2i32).to_be_bytes()),
            Err(DecodeError::Length(-2))
        );
    }

    #[test]
    fn a_count_below_null_is_an_empty_vector() {
        assert_eq!(decode::<Option<Vec<i32>>>(&(-2i32).to_be_bytes()), Ok(Some(vec![])));
        assert_eq!(decode::<Option<Vec<i32>>>(&(-1i32).to_be_bytes()), Ok(None));
    }

    #[test]
    fn a_length_beyond_the_bytes_is_short() {
        let bytes = [0, 0, 0, 9, b'a'];
        let expected = DecodeError::Short {
            needed_bytes: 9,
            left_bytes: 1,
        };
        assert_eq!(decode::<Cow<'_, str>>(&bytes), Err(expected));
    }

    #[test]
    fn a_huge_count_reserves_only_what_the_bytes_can_hold() {
        let mut bytes = i32::MAX.to_be_bytes().to_vec();
        bytes.extend_from_slice(&[0; 64]);
        assert!(matches!(
            decode::<Vec<Cow<'_, str>>>(&bytes),
            Err(DecodeError::Short { .. })
        ));
    }

    #[test]
    fn strings_borrow_unless_they_are_broken() {
        assert!(matches!(
            decode::<Cow<'_, str>>(&[0, 0, 0, 2, b'/', b'a']),
            Ok(Cow::Borrowed("/a"))
        ));
        assert_eq!(decode::<Cow<'_, str>>(&[0, 0, 0, 2, b'/', 0xff]).unwrap(), "/\u{fffd}");
    }

    #[test]
    fn broken_text_is_replaced_as_in_java() {
        for (bytes, text) in [
            (&b"a\xff\xc3\xe2\x82x"[..], "a\u{fffd}\u{fffd}\u{fffd}x"),
            (b"\xed\xa0\x80b", "\u{fffd}b"),
            (b"\xed\xbf\x7f", "\u{fffd}\x7f"),
            (b"\xed\xa0\xed\xa0", "\u{fffd}\u{fffd}"),
            (
                b"\xc3\xa9\xed\xa0\xbd\xed\xb8\x80\xf0\x9f\x98",
                "\u{e9}\u{fffd}\u{fffd}\u{fffd}",
            ),
        ] {
            assert_eq!(decode_lossy_like_java(bytes), text, "{bytes:x?}");
        }
    }

    #[test]
    fn null_is_refused_where_a_value_is_required() {
        assert_eq!(decode::<Cow<'_, str>>(&[0xff; 4]), Err(DecodeError::Null));
        assert_eq!(decode::<Vec<i32>>(&[0xff; 4]), Err(DecodeError::Null));
    }
}
