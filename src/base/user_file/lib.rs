//! Reads the files that users save, such as settings, passwords and certificates. [`durable`] replaces files.
//!
//! Invariant: every read has a size limit, so an endless file such as `/dev/zero` is an error. Text is UTF-8, unless
//! a byte order mark declares UTF-16. No encoding is guessed.
//!
//! Errors name neither the path, which the caller adds, nor the contents, which may be secret.

pub mod dash;
pub mod durable;
pub mod properties;

use std::borrow::Cow;
use std::io::{self, Read as _};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

/// The maximum size of a text file, in bytes. A list of a thousand servers needs a tenth of it.
pub const TEXT_LEN_MAX: u64 = 1 << 20;

/// A line that must be text has invalid bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} is not UTF-8; save the file as UTF-8")]
pub struct EncodingError {
    /// The line number, starting at 1.
    line: usize,
}

/// An input that is read as bytes starts with a byte order mark of UTF-16.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the text is UTF-16; convert it to UTF-8")]
pub struct Utf16Error;

impl From<EncodingError> for io::Error {
    fn from(error: EncodingError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file, which may be a pipe, or standard input for [`-`](dash).
///
/// # Errors
/// If the file cannot be read, or has more than `len_max` bytes.
pub fn read(path: &Path, len_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One more byte shows whether the file exceeds the limit.
    let file = dash::open(path).map_err(with_permission_advice)?;
    file.take(len_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > len_max {
        let text = format!("the file is longer than {len_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// Reads a text file of at most [`TEXT_LEN_MAX`] bytes.
///
/// # Errors
/// The same as [`read`] and [`text`].
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read(path, TEXT_LEN_MAX)?;
    Ok(text(&bytes)?.into_owned())
}

/// Reads a text file as Java does: invalid bytes are replaced, so that a comment may have any encoding.
///
/// # Errors
/// The same as [`read`].
pub fn read_lossy_text(path: &Path) -> io::Result<String> {
    let bytes = read(path, TEXT_LEN_MAX)?;
    Ok(lossy_text(&bytes).into_owned())
}

/// Returns the text of a file, without its byte order mark.
///
/// # Errors
/// If the file has invalid bytes.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let decoded = Decoded::new(bytes);
    match decoded.text.split('\n').position(|line| !decoded.is_valid(line)) {
        Some(index) => Err(EncodingError { line: index + 1 }),
        None => Ok(decoded.text),
    }
}

/// Like [`text`], but replaces invalid bytes with U+FFFD. It suits formats that have them only in comments.
pub fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    Decoded::new(bytes).text
}

/// Skips the byte order mark of an input that is read as bytes, such as the first line of a stream.
///
/// # Errors
/// If the mark declares UTF-16, whose lines do not end at a byte `\n`.
pub fn without_mark(bytes: &[u8]) -> Result<&[u8], Utf16Error> {
    match Encoding::for_bom(bytes) {
        None => Ok(bytes),
        Some((encoding, mark_len)) if encoding == UTF_8 => Ok(&bytes[mark_len..]),
        Some(_) => Err(Utf16Error),
    }
}

/// The text of a file, with U+FFFD instead of invalid bytes.
struct Decoded<'a> {
    text: Cow<'a, str>,
    has_invalid_bytes: bool,
}

impl<'a> Decoded<'a> {
    fn new(bytes: &'a [u8]) -> Decoded<'a> {
        let (text, _encoding, has_invalid_bytes) = UTF_8.decode(bytes);
        Decoded {
            text,
            has_invalid_bytes,
        }
    }

    /// Returns whether `part` of the text was decoded from valid bytes. Only a file without any invalid bytes may
    /// contain U+FFFD itself. Text has no NUL, whereas UTF-16 without a mark has many.
    fn is_valid(&self, part: &str) -> bool {
        let has_replaced_bytes = self.has_invalid_bytes && part.contains(char::REPLACEMENT_CHARACTER);
        !has_replaced_bytes && !part.contains('\0')
    }
}

/// Adds the next step to an error that is caused by missing permissions.
fn with_permission_advice(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let advice = "run this as a user that may read the file, for example with sudo, or change the file's owner";
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "first\r\nd\u{e4}ta \u{1f600}\n";

    /// Returns `text` in both byte orders of UTF-16, with a mark.
    pub(crate) fn as_utf16(text: &str) -> [Vec<u8>; 2] {
        let marked = format!("\u{feff}{text}");
        [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn a_mark_selects_the_encoding_and_is_dropped() {
        assert_eq!(text(TEXT.as_bytes()).unwrap(), TEXT);
        assert_eq!(text(format!("\u{feff}{TEXT}").as_bytes()).unwrap(), TEXT);
        for bytes in as_utf16(TEXT) {
            assert_eq!(text(&bytes).unwrap(), TEXT);
            assert_eq!(lossy_text(&bytes), TEXT);
        }
    }

    #[test]
    fn invalid_bytes_are_reported_with_their_line() {
        let error = text(b"\xef\xbb\xbfa\n\ncaf\xe9\n\xe9").unwrap_err();
        assert_eq!(error.to_string(), "line 3 is not UTF-8; save the file as UTF-8");

        for mut bytes in as_utf16(TEXT) {
            bytes.push(b'x');
            assert_eq!(text(&bytes), Err(EncodingError { line: 3 }));
        }
    }

    /// Regression: such a file is valid UTF-8, and gave a value or a password with a NUL after each character.
    #[test]
    fn utf16_without_a_mark_is_refused() {
        for bytes in as_utf16("a=1\n") {
            let unmarked = &bytes[2..];
            assert_eq!(text(unmarked), Err(EncodingError { line: 1 }));
            assert!(properties::parse(unmarked).is_err());
        }
    }

    #[test]
    fn a_replacement_character_is_valid_text() {
        assert_eq!(text("\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
    }

    #[test]
    fn a_stream_loses_only_its_mark() {
        assert_eq!(without_mark(b"\xef\xbb\xbf\xff\0").unwrap(), b"\xff\0");
        assert_eq!(without_mark(b"a\0\xe9").unwrap(), b"a\0\xe9");
        for bytes in as_utf16(TEXT) {
            assert_eq!(without_mark(&bytes), Err(Utf16Error));
        }
    }
}
