//! Settings of the audit log.

use std::path::PathBuf;

/// How the audit log is written.
#[derive(Clone, Debug, PartialEq)]
pub struct Audit {
    /// `ringkeeper.audit.file`: a separate file for the audit log. The default, `None`, uses the server log.
    pub file: Option<PathBuf>,
    /// Whether `ringkeeper.audit.format` is `json`. The default is `text`, ZooKeeper's format.
    pub is_json: bool,
    /// `ringkeeper.audit.digestUsers`: also lists the user names of the digest scheme, which any client can claim.
    /// Default true, as in ZooKeeper.
    pub lists_digests: bool,
}
