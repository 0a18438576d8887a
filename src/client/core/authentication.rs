//! SASL authentication with a password or a Kerberos ticket. It completes before any request is sent.

use ids::Millis;
use proto::jute::decode;
use proto::record::{ReplyHeader, SaslResponse};
use sasl::digest_md5::{self, CLIENTS};
use sasl::gssapi::{GssContext, Service};

use super::frames::sasl_frame;
use super::messages::{Action, State};
use super::{Core, HEADER_LEN, Phase, SASL};

impl Core {
    /// For drivers: returns the Kerberos service for which a ticket is needed before connecting.
    pub fn service(&self) -> Option<&Service> {
        self.config.service.as_ref()
    }

    /// For drivers: supplies the Kerberos context for the new connection.
    pub fn set_gss_context(&mut self, context: Option<GssContext>) {
        self.gss_context = context;
    }

    /// Handles a SASL response from the server.
    pub(super) fn on_sasl_response(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> Option<()> {
        let Phase::Authenticating(server, until, expected, is_read_only) = &self.phase else {
            return None;
        };
        let header: ReplyHeader = decode(message.get(..HEADER_LEN)?).ok()?;
        let response = decode::<SaslResponse<'_>>(&message[HEADER_LEN..])
            .ok()
            .filter(|_| header.err == 0);
        // With Kerberos, the final response has no token.
        let token = response.map(|response| response.token.unwrap_or_default());
        let is_proven = expected
            .as_ref()
            .is_some_and(|expected| token == Some(expected.as_bytes()));
        let answer = token
            .filter(|_| expected.is_none())
            .and_then(|token| self.answer_challenge(token));
        let server = server.clone();
        let until = *until;
        let is_read_only = *is_read_only;
        if is_proven {
            self.serve(server, is_read_only, now, out);
        } else if let Some((answer, proof)) = answer {
            self.phase = Phase::Authenticating(server, until, Some(proof), is_read_only);
            out.push(Action::Send(sasl_frame(&answer)));
        } else {
            self.fail_authentication(out);
        }
        Some(())
    }

    /// Returns the response to the server's first token, and the final token that a genuine server will send.
    fn answer_challenge(&self, token: &[u8]) -> Option<(Vec<u8>, String)> {
        if let Some(context) = &self.gss_context {
            return Some((context.accept_offer(token).ok()?, String::new()));
        }
        let (_, proof) = self.config.identities.iter().find(|(scheme, _)| &**scheme == SASL)?;
        let (user, password) = str::from_utf8(proof).ok()?.split_once(':').unwrap_or_default();
        let cnonce = random::nonce()
            .inspect_err(|error| tracing::error!("cannot authenticate: {error}"))
            .ok()?;
        let (answer, proof) = digest_md5::answer(CLIENTS, token, user, password, &cnonce)?;
        Some((answer.into_bytes(), proof))
    }

    /// Closes the connection and ends the session because authentication failed.
    pub(super) fn fail_authentication(&mut self, out: &mut Vec<Action>) {
        out.push(Action::Close);
        self.end(State::AuthFailed, out);
    }
}
