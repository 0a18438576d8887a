//! The values that a member must never lose: its epochs, its generation and the ensemble id. They are stored as one
//! register value, so that they change atomically.
//!
//! ```text
//! 0 format u8    1 accepted epoch u32    5 current epoch u32    9 generation u64
//!                17 origin u8 (1 founder, 2 tentative, 3 decided)    18 ensemble id u64
//! ```
//!
//! Numbers are little-endian. Format 1 ends before the origin. It is written as long as there is no origin, for which
//! format 2 has no code.

use std::io;

use ids::{Epoch, Zxid};
use process::error::RunError;
use storage::{Disk, Register, RegisterError};
use zab::origin::{DataOrigin, EnsembleId};
use zab::outbox::Epochs;

use super::data_paths::DataPaths;

/// The format without an origin.
const FORMAT_PLAIN: u8 = 1;
const PLAIN_LEN: usize = 17;
/// The format with an origin.
const FORMAT: u8 = 2;
const RECORD_LEN: usize = 26;

/// The codes of the origin.
const FOUNDER: u8 = 1;
const TENTATIVE: u8 = 2;
const DECIDED: u8 = 3;
/// The value that is stored in the ensemble id field for a founder, which has no id yet.
const NO_ENSEMBLE_ID: u64 = 0;

/// The value stored in the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EpochRecord {
    /// The epochs that this member has promised.
    pub epochs: Epochs,
    /// The generation that holds the current state.
    pub generation: u64,
}

/// Why the register's value cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum RecordError {
    /// The format number is unknown to this version.
    #[error(
        "the epochs file has format {0}, but this version supports only {FORMAT_PLAIN} and {FORMAT}: use a newer \
         version"
    )]
    Format(u8),
    /// The length does not match the format.
    #[error("the record in the epochs file is {0} bytes long, expected {PLAIN_LEN} or {RECORD_LEN}")]
    Length(usize),
    /// The origin code is invalid.
    #[error("the epochs file has an invalid origin code {0}")]
    Origin(u8),
}

impl EpochRecord {
    /// Returns the record for a server that has never been a member, and so has no register.
    ///
    /// Both epochs are those of `last`, the end of its log. If it has data, the ensemble id is derived from `last` and
    /// the tree's `digest`, so that copies of the same data get the same id.
    pub(crate) fn first(last: Zxid, digest: u64) -> EpochRecord {
        let id = EnsembleId::new(digest ^ last.to_u64().rotate_left(32));
        let origin = if last == Zxid::ZERO {
            DataOrigin::Unknown
        } else {
            DataOrigin::Decided(id)
        };
        EpochRecord {
            epochs: Epochs {
                accepted: last.epoch(),
                current: last.epoch(),
                origin,
            },
            generation: 0,
        }
    }

    /// Encodes the record.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let origin = match self.epochs.origin {
            DataOrigin::Unknown => None,
            DataOrigin::Founder => Some((FOUNDER, NO_ENSEMBLE_ID)),
            DataOrigin::Tentative(id) => Some((TENTATIVE, id.to_u64())),
            DataOrigin::Decided(id) => Some((DECIDED, id.to_u64())),
        };
        let format = if origin.is_some() { FORMAT } else { FORMAT_PLAIN };

        let mut bytes = vec![format];
        bytes.extend_from_slice(&self.epochs.accepted.to_u32().to_le_bytes());
        bytes.extend_from_slice(&self.epochs.current.to_u32().to_le_bytes());
        bytes.extend_from_slice(&self.generation.to_le_bytes());
        if let Some((code, id)) = origin {
            bytes.push(code);
            bytes.extend_from_slice(&id.to_le_bytes());
        }
        bytes
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// If the bytes are not a record that this version supports.
    pub(crate) fn decode(bytes: &[u8]) -> Result<EpochRecord, RecordError> {
        let len = match bytes.first() {
            Some(&FORMAT_PLAIN) | None => PLAIN_LEN,
            Some(&FORMAT) => RECORD_LEN,
            Some(&other) => return Err(RecordError::Format(other)),
        };
        if bytes.len() != len {
            return Err(RecordError::Length(bytes.len()));
        }

        let mut rest = &bytes[1..];
        let accepted = Epoch::new(u32::from_le_bytes(take(&mut rest)));
        let current = Epoch::new(u32::from_le_bytes(take(&mut rest)));
        let generation = u64::from_le_bytes(take(&mut rest));
        let origin = decode_origin(rest)?;
        Ok(EpochRecord {
            epochs: Epochs {
                accepted,
                current,
                origin,
            },
            generation,
        })
    }
}

/// Reads the epochs of a server, which may be running. Returns `None` if there are none that can be read.
pub(crate) fn peek<D: Disk>(disk: &D, paths: &DataPaths) -> Option<Epochs> {
    let Ok(Some(bytes)) = storage::register::peek(disk, &paths.register()) else {
        return None;
    };
    EpochRecord::decode(&bytes).ok().map(|record| record.epochs)
}

/// Creates the register of a stopped server whose data is in generation 0.
pub(crate) async fn write_first(disk: &impl Disk, paths: &DataPaths, epochs: Epochs) -> Result<(), RunError> {
    let to_run_error = |error: RegisterError| RunError::DataDirectory(error.into());
    let (register, _) = Register::open(disk, &paths.register()).await.map_err(to_run_error)?;
    let record = EpochRecord { epochs, generation: 0 };
    register.save(&record.encode()).await.map_err(to_run_error)
}

fn decode_origin(bytes: &[u8]) -> Result<DataOrigin, RecordError> {
    let Some((&code, mut rest)) = bytes.split_first() else {
        return Ok(DataOrigin::Unknown);
    };
    let id = EnsembleId::new(u64::from_le_bytes(take(&mut rest)));
    match code {
        FOUNDER => Ok(DataOrigin::Founder),
        TENTATIVE => Ok(DataOrigin::Tentative(id)),
        DECIDED => Ok(DataOrigin::Decided(id)),
        other => Err(RecordError::Origin(other)),
    }
}

/// Removes the next field from the front of a record.
fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (field, rest) = bytes.split_first_chunk().expect("the record's length was checked");
    *bytes = rest;
    *field
}

/// Why the epochs cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ReadEpochsError {
    /// The register cannot be opened.
    #[error(transparent)]
    Register(RegisterError),
    /// Its value cannot be decoded.
    #[error(transparent)]
    Record(RecordError),
}

/// Opens the register and decodes its value, which is `None` until the first save.
///
/// Returns `None`, without creating the file, if this server has never been a member.
///
/// # Errors
/// The saved epochs cannot be read.
pub(crate) async fn open_register<D: Disk>(
    disk: &D,
    paths: &DataPaths,
) -> Result<Option<(Register<D>, Option<EpochRecord>)>, ReadEpochsError> {
    let path = paths.register();
    let is_missing = disk
        .map(&path)
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    if is_missing {
        return Ok(None);
    }

    let (register, value) = Register::open(disk, &path).await.map_err(ReadEpochsError::Register)?;
    let record = match value {
        Some(value) => Some(EpochRecord::decode(&value).map_err(ReadEpochsError::Record)?),
        None => None,
    };
    Ok(Some((register, record)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: EpochRecord = EpochRecord {
        epochs: Epochs {
            accepted: Epoch::new(0x0403_0201),
            current: Epoch::new(7),
            origin: DataOrigin::Unknown,
        },
        generation: 0x0102_0304_0506_0708,
    };

    /// The encoded fields of [`RECORD`].
    const ACCEPTED_BYTES: [u8; 4] = [1, 2, 3, 4];
    const CURRENT_BYTES: [u8; 4] = [7, 0, 0, 0];
    const GENERATION_BYTES: [u8; 8] = [8, 7, 6, 5, 4, 3, 2, 1];

    fn with_origin(origin: DataOrigin) -> EpochRecord {
        EpochRecord {
            epochs: Epochs {
                origin,
                ..RECORD.epochs
            },
            ..RECORD
        }
    }

    /// The first releases wrote this format, and must still be able to read it.
    #[test]
    fn a_record_without_an_origin_has_a_stable_encoding() {
        let format = [1];
        let bytes = [&format[..], &ACCEPTED_BYTES, &CURRENT_BYTES, &GENERATION_BYTES].concat();
        assert_eq!(RECORD.encode(), bytes);
        assert_eq!(EpochRecord::decode(&bytes), Ok(RECORD));
    }

    #[test]
    fn a_record_with_an_origin_has_a_stable_encoding() {
        let id = EnsembleId::new(0x1817_1615_1413_1211);
        let decided = with_origin(DataOrigin::Decided(id));
        let id_bytes = [0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18];
        let format = [2];
        let origin_code = [3];
        let bytes = [
            &format[..],
            &ACCEPTED_BYTES,
            &CURRENT_BYTES,
            &GENERATION_BYTES,
            &origin_code,
            &id_bytes,
        ]
        .concat();
        assert_eq!(decided.encode(), bytes);

        for record in [
            decided,
            with_origin(DataOrigin::Tentative(id)),
            with_origin(DataOrigin::Founder),
        ] {
            assert_eq!(EpochRecord::decode(&record.encode()), Ok(record));
        }
    }

    #[test]
    fn an_unknown_format_origin_or_length_is_rejected() {
        let mut bytes = with_origin(DataOrigin::Founder).encode();
        let origin_offset = PLAIN_LEN;
        bytes[origin_offset] = 9;
        assert_eq!(EpochRecord::decode(&bytes), Err(RecordError::Origin(9)));

        bytes[0] = 3;
        let error = EpochRecord::decode(&bytes).unwrap_err();
        assert_eq!(error, RecordError::Format(3));
        assert!(error.to_string().contains("format 3"));

        assert_eq!(
            EpochRecord::decode(&RECORD.encode()[..PLAIN_LEN - 1]),
            Err(RecordError::Length(PLAIN_LEN - 1))
        );
        assert_eq!(
            EpochRecord::decode(&with_origin(DataOrigin::Founder).encode()[..PLAIN_LEN]),
            Err(RecordError::Length(PLAIN_LEN))
        );
        assert_eq!(EpochRecord::decode(&[]), Err(RecordError::Length(0)));
    }

    #[test]
    fn data_without_a_record_gets_an_ensemble_id_from_its_content() {
        let origin_of = |last, digest| EpochRecord::first(Zxid::from_u64(last), digest).epochs.origin;
        assert_eq!(origin_of(0, 5), DataOrigin::Unknown, "there is no data");
        assert!(origin_of(3, 5).decided().is_some());
        assert_eq!(origin_of(3, 5), origin_of(3, 5), "copies get the same id");
        assert_ne!(origin_of(3, 5), origin_of(4, 5), "another last zxid");
        assert_ne!(origin_of(3, 5), origin_of(3, 6), "another digest");
    }
}
