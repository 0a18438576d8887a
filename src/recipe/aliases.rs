//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use client::error::ClientError;
use client::handle::Client;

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
