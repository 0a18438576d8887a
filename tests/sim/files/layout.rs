//! The byte offsets of fields in a server's files, and the lengths of their headers, from `storage/DESIGN.md`.

/// The header of a log segment.
pub(super) mod segment {
    pub(crate) const VERSION: usize = 8;
    pub(crate) const CRC: usize = 12;
    pub(crate) const INDEX: usize = 16;
    pub(crate) const FILE_LEN: usize = 24;
    pub(crate) const SALT: usize = 32;
    pub(crate) const PREVIOUS_ZXID: usize = 40;
    pub(crate) const HEADER_LEN: usize = 64;
    /// The version in which a batch may start after a gap.
    pub(crate) const VERSION_WITH_GAPS: u32 = 2;
}

/// The header of a batch of records.
pub(super) mod batch {
    pub(crate) const CRC: usize = 4;
    pub(crate) const SALT: usize = 8;
    pub(crate) const SEGMENT_INDEX: usize = 16;
    /// The segment in which the durable log ended when the batch was written.
    pub(crate) const DURABLE_INDEX: usize = 24;
    /// The offset at which it ended there.
    pub(crate) const DURABLE_OFFSET: usize = 32;
    /// The checksum of the last record before the batch.
    pub(crate) const PREVIOUS_CRC: usize = 40;
    /// The checksum of the last record in the batch.
    pub(crate) const LAST_CRC: usize = 44;
    pub(crate) const RECORDS_LEN: usize = 48;
    pub(crate) const RECORD_COUNT: usize = 52;
    pub(crate) const FLAGS: usize = 56;
    /// The number of bytes between the end of the previous batch and this one.
    pub(crate) const GAP: usize = 60;
    pub(crate) const HEADER_LEN: usize = 64;
    /// The flag of the batch after which the log continues in the next segment.
    pub(crate) const CLOSES_SEGMENT: u32 = 1;
}

/// A record of the log.
pub(super) mod record {
    pub(crate) const PAYLOAD_LEN: usize = 0;
    pub(crate) const CRC: usize = 4;
    pub(crate) const ZXID: usize = 8;
    pub(crate) const HEADER_LEN: usize = 16;
    /// A payload is padded to a multiple of this length.
    pub(crate) const ALIGNMENT: usize = 8;
}

/// The header and the footer of a snapshot.
pub(super) mod snapshot {
    use std::ops::Range;

    pub(crate) const CRC: usize = 12;
    /// The part of the header that its checksum covers.
    pub(crate) const CHECKED: Range<usize> = 16..32;
    pub(crate) const FOOTER_LEN: usize = 16;
}

/// A chunk of a snapshot.
pub(super) mod chunk {
    pub(crate) const CRC: usize = 0;
    pub(crate) const PAYLOAD_LEN: usize = 4;
    pub(crate) const FLAGS: usize = 12;
    pub(crate) const HEADER_LEN: usize = 16;
    /// The length of every chunk but the last, with its header.
    pub(crate) const LEN: usize = 256 << 10;
    /// The value of the flags in the last chunk.
    pub(crate) const IS_LAST: u32 = 1;
}

/// A slot of a register.
pub(super) mod slot {
    pub(crate) const VERSION: usize = 8;
    pub(crate) const CRC: usize = 12;
    pub(crate) const NUMBER: usize = 16;
    pub(crate) const LEN: usize = 512;
}

/// The value of the register `epochs`.
pub(super) mod epochs {
    pub(crate) const ACCEPTED: usize = 1;
    pub(crate) const CURRENT: usize = 5;
    pub(crate) const GENERATION: usize = 9;
}

/// The value of the register `identity`.
pub(super) mod identity {
    pub(crate) const HAS_LOG: usize = 1;
    pub(crate) const GENERATION: usize = 10;
    pub(crate) const SALT: usize = 18;
    pub(crate) const REACHED: usize = 26;
}

/// The first copy in a mirrored file.
pub(super) mod mirror {
    pub(crate) const VALUE_LEN: usize = 16;
    pub(crate) const HEADER_LEN: usize = 24;
}
