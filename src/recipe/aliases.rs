//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use client::error::ClientError;
use client::handle::Client;

use crate::ephemerals::Ephemerals;
use crate::once::OnceError;
use crate::view::{Depth, View};

#[doc(hidden)]
impl OnceError {
    pub fn about(self, path: &str) -> ClientError {
        self.into_client_error(path)
    }
}

#[doc(hidden)]
impl View {
    pub async fn look(client: &Client, root: &str, depth: Depth, watch: bool) -> Result<View, ClientError> {
        Self::read(client, root, depth, watch).await
    }
}

#[doc(hidden)]
impl Ephemerals {
    pub async fn announce(client: &Client, path: &str, data: &[u8]) -> Result<Option<Ephemerals>, ClientError> {
        Self::create_or_replace(client, path, data).await
    }

    pub async fn in_danger(&self, notice_ms: i64) -> Result<(), ClientError> {
        self.until_at_risk(notice_ms).await
    }
}
