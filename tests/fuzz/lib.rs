//! What fuzz targets share: a memory budget per input, and checksums and ciphers that mutations don't break.

pub mod budget;
pub mod mend;
mod null_cipher;
pub mod tls_records;
