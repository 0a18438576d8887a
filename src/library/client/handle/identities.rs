//! Asks the server for the identities of a session.
//!
//! ZooKeeper before 3.7 closes the connection after it has rejected `whoAmI`, so a client asks such servers only once.
//! Servers other than ZooKeeper and Ringkeeper are never asked.

use proto::record::{Request, WhoAmIResponse};
use tree::acl::Identity;
use tree::code::Code;

use super::Client;
use crate::error::ClientError;
use crate::znodes::decoded;

impl Client {
    /// Returns the identities of this session, or `None` if the server cannot report them. The id of a `digest`
    /// identity is only the user's name.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    #[doc(hidden)]
    pub async fn identities(&self) -> Result<Option<Vec<Identity>>, ClientError> {
        self.connected().await?;
        if !self.may_send_who_am_i() {
            return Ok(None);
        }
        let reply = match self.read(&Request::WhoAmI, "").await {
            Err(error) if error.is(Code::Unimplemented) => {
                self.shared.lock().lacks_who_am_i = true;
                // Wait for the next connection, so that the caller's next write is not lost with this one.
                self.sync("/").await?;
                None
            }
            outcome => outcome?,
        };
        let Some(reply) = reply else { return Ok(None) };

        let response: WhoAmIResponse<'_> = decoded(&reply.record, "")?;
        let infos = response.client_info.iter();
        let identities = infos.map(|info| Identity::new(&info.auth_scheme, &info.user));
        Ok(Some(identities.collect()))
    }

    fn may_send_who_am_i(&self) -> bool {
        let session = self.shared.lock();
        session.core.is_server_known() && !session.lacks_who_am_i
    }
}
