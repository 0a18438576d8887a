//! Reads the files that users save, such as settings, passwords and certificates.
//!
//! Invariant: every read has a size limit, so an endless file such as `/dev/zero` is an error. Text is UTF-8, with or
//! without a byte order mark.
//!
//! Errors name neither the path, which the caller adds, nor the contents, which may be secret.

pub mod properties;

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The maximum size of a text file, in bytes. A list of a thousand servers needs a tenth of it.
pub const TEXT_LEN_MAX: u64 = 1 << 20;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Why the contents of a file are not text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncodingError {
    /// The whole file is UTF-16.
    #[error("the file is UTF-16; save it as UTF-8")]
    Utf16,
    /// The line with this number, starting at 1, has another encoding, such as Latin-1.
    #[error("line {0} is not UTF-8; save the file as UTF-8")]
    Line(usize),
}

impl From<EncodingError> for io::Error {
    fn from(error: EncodingError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file, which may be a pipe.
///
/// # Errors
/// If the file cannot be read, or has more than `len_max` bytes.
pub fn read(path: &Path, len_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One more byte shows whether the file exceeds the limit.
    let file = File::open(path).map_err(with_permission_advice)?;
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
    Ok(text(&bytes)?.to_owned())
}

/// Reads a text file as Java does: invalid bytes are replaced, so that a comment may have any encoding.
///
/// # Errors
/// The same as [`read`] and [`lossy_text`].
pub fn read_lossy_text(path: &Path) -> io::Result<String> {
    let bytes = read(path, TEXT_LEN_MAX)?;
    Ok(lossy_text(&bytes)?.into_owned())
}

/// Returns the text of a file, without its byte order mark.
///
/// # Errors
/// If `bytes` is not UTF-8.
pub fn text(bytes: &[u8]) -> Result<&str, EncodingError> {
    let bytes = without_mark(bytes)?;
    str::from_utf8(bytes).map_err(|error| {
        let valid = &bytes[..error.valid_up_to()];
        EncodingError::Line(valid.split(|byte| *byte == b'\n').count())
    })
}

/// Like [`text`], but replaces invalid bytes. It suits formats that have them only in comments.
///
/// # Errors
/// If `bytes` is UTF-16.
pub fn lossy_text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    without_mark(bytes).map(String::from_utf8_lossy)
}

/// Detects UTF-16 and returns the decoder for its byte order. It uses the byte order mark, or the zero byte of a
/// leading ASCII character.
pub fn utf16_unit(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => Some(u16::from_be_bytes),
        _ => None,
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

fn without_mark(bytes: &[u8]) -> Result<&[u8], EncodingError> {
    match utf16_unit(bytes) {
        Some(_) => Err(EncodingError::Utf16),
        None => Ok(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes)),
    }
}
