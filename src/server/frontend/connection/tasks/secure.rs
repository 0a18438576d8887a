//! The start of a connection's task on a port with TLS: the handshake, and the check of the client's certificate.

use std::rc::Rc;

use net::buffer::ReceiveBuffer;
use net::conn::Connection;
use runtime::clock::Now;
use runtime::notify::Notify;

use super::{CLOSE_TIMEOUT, Connections, serve};
use crate::frontend::connection::incoming::PortTlsMode;
use crate::frontend::connection::tls::TlsRejection;
use crate::mailbox::messages::ConnId;

impl Connections {
    /// Serves a connection on a port that requires or allows TLS.
    pub(super) async fn serve_tls(
        self: Rc<Self>,
        link: Rc<Connection>,
        id: ConnId,
        resume: Rc<Notify>,
        mut inbox: ReceiveBuffer,
        tls_mode: PortTlsMode,
    ) {
        // Box the handshake future, which needs several KiB, so that the long-lived task stays small.
        if let Err(refusal) = Box::pin(self.tls_handshake(&link, id, &mut inbox, tls_mode)).await {
            self.roles.frontend().report_tls_rejection(id, &refusal);
            if let TlsRejection::Reported(_) = refusal {
                link.finish(&mut inbox, CLOSE_TIMEOUT).await;
            }
            return self.roles.serve(Now::read(), |frontend| frontend.disconnect(id));
        }
        serve(Rc::clone(&self.roles), link, id, resume, inbox).await;
    }

    async fn tls_handshake(
        &self,
        link: &Connection,
        id: ConnId,
        inbox: &mut ReceiveBuffer,
        tls_mode: PortTlsMode,
    ) -> Result<(), TlsRejection> {
        let acceptor = self.tls_acceptor.as_ref().expect("only a port with TLS has a TLS mode");
        if acceptor.drops_early() && !self.roles.frontend().serves_clients() {
            return Err(TlsRejection::Gone);
        }
        acceptor.accept(link, inbox, tls_mode, &self.shared).await?;
        match link.peer_certificates().as_deref() {
            Some([own, ..]) => self.roles.frontend().authenticate_certificate(id, own, acceptor.checks_addresses()),
            _ => Ok(()),
        }
    }
}
