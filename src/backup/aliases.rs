//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use std::io;
use std::path::{Path, PathBuf};

use hyper::header::HeaderValue;

use crate::admin_client::AdminClient;
use crate::store::BackupStore;

#[doc(hidden)]
impl BackupStore {
    /// The old name of [`BackupStore::rename_received`].
    pub fn name(&self, received: &Path) -> io::Result<PathBuf> {
        self.rename_received(received)
    }

    /// The old name of [`BackupStore::clear_receiving`].
    pub fn receiving(&self) -> io::Result<PathBuf> {
        self.clear_receiving()
    }
}

#[doc(hidden)]
impl AdminClient {
    /// The old name of [`AdminClient::with_authorization`].
    pub fn known_by(self, authorization: HeaderValue) -> AdminClient {
        self.with_authorization(authorization)
    }
}
