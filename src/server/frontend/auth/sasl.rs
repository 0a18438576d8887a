//! SASL packets (opcode 102), and what their outcome means for the connection.

use std::rc::Rc;

use proto::jute::decode;
use proto::record::{ReplyHeader, SaslRequest, SaslResponse};
use security::login::{SaslStep, identities};
use tree::code::Code;

use super::kerberos::VerifyRequest;
use crate::frontend::connection::RequestContext;
use crate::frontend::{Frontend, ReaderAction};

impl Frontend {
    /// Handles one packet. A packet without a token closes the connection, as in ZooKeeper.
    pub(crate) fn sasl(&mut self, request: RequestContext, body: &[u8]) -> Option<ReaderAction> {
        let Ok(SaslRequest { token: Some(token) }) = decode(body) else { return Some(ReaderAction::Close) };
        let settings = Rc::clone(&self.settings);
        let sasl = &settings.auth.sasl;
        match self.conn(request.conn)?.login.step(sasl, token) {
            SaslStep::Judge(exchange, keytab) => {
                let (token, names) = (token.to_vec(), sasl.names.clone());
                self.kerberos.submit(VerifyRequest { request, exchange, token, keytab, names });
                Some(ReaderAction::Wait)
            }
            step => self.answer_login(request, step),
        }
    }

    /// Replies with the outcome of a SASL step.
    pub(crate) fn answer_login(&mut self, request: RequestContext, step: SaslStep) -> Option<ReaderAction> {
        let settings = Rc::clone(&self.settings);
        let settings = &settings.auth;
        let conn = self.conn(request.conn)?;
        let (code, token, next) = match step {
            SaslStep::Said(token) => (0, token, None),
            SaslStep::Known { user, token } if conn.add_identities(identities(&settings.sasl, &user)) => {
                tracing::debug!(peer = ?self.peer(request.conn), user, "SASL authentication succeeded");
                (0, token, None)
            }
            step => {
                let reason =
                    if let SaslStep::Failed(reason) = step { reason } else { "too many identities".to_owned() };
                let is_enforced = settings.enforced_schemes.iter().any(|scheme| &**scheme == "sasl");
                let stays = settings.sasl.is_failure_allowed && !is_enforced;
                let goes_on = if stays { "continuing unauthenticated" } else { "closing the connection" };
                self.log_auth_failure(request.conn, &format!("{reason}; {goes_on}"), "SASL authentication failed");
                match (stays, is_enforced) {
                    (true, _) => (0, None, None),
                    (false, true) => (Code::SessionClosedRequireSaslAuth.to_i32(), None, Some(ReaderAction::Finish)),
                    (false, false) => (Code::AuthFailed.to_i32(), None, Some(ReaderAction::Finish)),
                }
            }
        };
        let header = ReplyHeader { xid: request.xid, zxid: 0, err: code };
        self.conn(request.conn)?.link.outbox().reply(header, &SaslResponse { token: token.as_deref() });
        self.sent_out_of_turn(request);
        if next.is_some() {
            self.finish(request.conn);
        }
        next
    }
}
