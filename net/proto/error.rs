//! Errors from decoding a peer's bytes.

/// A record cannot be decoded. Clients get MARSHALLINGERROR for every variant; the details are for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The record is truncated.
    #[error("truncated record: the next field needs {needed_bytes} bytes, but only {left_bytes} are left")]
    Short {
        /// How many bytes the next field needs.
        needed_bytes: usize,
        /// How many are left.
        left_bytes: usize,
    },
    /// A length or count below -1.
    #[error("negative length {0}")]
    Length(i32),
    /// Null where a value is required.
    #[error("null where a value is required")]
    Null,
    /// A sub-operation, mode or tag that this record does not allow.
    #[error("type {0} is not allowed here")]
    Tag(i32),
    /// A create inside a multi has a null ACL list. This is a separate variant because such a multi consumes no zxid.
    #[error("null ACL list inside a multi")]
    NullAcl,
}
