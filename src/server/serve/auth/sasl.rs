//! SASL packets (opcode 102), and what their outcome means for the connection.

use std::rc::Rc;

use proto::jute::decode;
use proto::record::{ReplyHeader, SaslRequest, SaslResponse};
use tree::code::Code;

use super::login::{Step, identities};
use super::tickets::Task;
use crate::serve::connection::Question;
use crate::serve::{Frontend, Next};

impl Frontend {
    /// Handles one packet. A packet without a token closes the connection, as in ZooKeeper.
    pub(crate) fn sasl(&mut self, question: Question, body: &[u8]) -> Option<Next> {
        let Ok(SaslRequest { token: Some(token) }) = decode(body) else { return Some(Next::Close) };
        let settings = Rc::clone(&self.settings);
        let sasl = &settings.auth.sasl;
        match self.conn(question.conn)?.login.step(sasl, token) {
            Step::Judge(exchange, keytab) => {
                let (token, names) = (token.to_vec(), sasl.names.clone());
                self.tickets.judge(Task { question, exchange, token, keytab, names });
                Some(Next::Wait)
            }
            step => self.answer_login(question, step),
        }
    }

    /// Replies with the outcome of a SASL step.
    pub(crate) fn answer_login(&mut self, question: Question, step: Step) -> Option<Next> {
        let settings = Rc::clone(&self.settings);
        let settings = &settings.auth;
        let conn = self.conn(question.conn)?;
        let (code, token, next) = match step {
            Step::Said(token) => (0, token, None),
            Step::Known { user, token } if conn.add_identities(identities(&settings.sasl, &user)) => {
                tracing::debug!(peer = ?self.peer(question.conn), user, "SASL authentication succeeded");
                (0, token, None)
            }
            step => {
                let reason = if let Step::Failed(reason) = step { reason } else { "too many identities".to_owned() };
                let is_enforced = settings.enforced_schemes.iter().any(|scheme| &**scheme == "sasl");
                let stays = settings.sasl.is_failure_allowed && !is_enforced;
                let goes_on = if stays { "continuing unauthenticated" } else { "closing the connection" };
                self.tell_trouble(question.conn, &format!("{reason}; {goes_on}"), "SASL authentication failed");
                match (stays, is_enforced) {
                    (true, _) => (0, None, None),
                    (false, true) => (Code::SessionClosedRequireSaslAuth.to_i32(), None, Some(Next::Finish)),
                    (false, false) => (Code::AuthFailed.to_i32(), None, Some(Next::Finish)),
                }
            }
        };
        let header = ReplyHeader { xid: question.xid, zxid: 0, err: code };
        self.conn(question.conn)?.link.outbox().reply(header, &SaslResponse { token: token.as_deref() });
        self.sent_out_of_turn(question);
        if next.is_some() {
            self.finish(question.conn);
        }
        next
    }
}
