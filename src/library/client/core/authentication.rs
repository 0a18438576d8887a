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

    /// Handles a SASL response from the server. Returns `None` if it is malformed or unexpected.
    pub(super) fn on_sasl_response(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> Option<()> {
        let Phase::Authenticating {
            server,
            expected_token,
            is_read_only,
            ..
        } = &self.phase
        else {
            return None;
        };

        let (header, record) = message.split_at_checked(HEADER_LEN)?;
        let header: ReplyHeader = decode(header).ok()?;
        let token = match decode::<SaslResponse<'_>>(record) {
            // With Kerberos, the final response has no token.
            Ok(response) if header.err == 0 => response.token.unwrap_or_default(),
            _ => {
                self.fail_authentication(out);
                return Some(());
            }
        };

        match expected_token {
            None => self.on_challenge(token, out),
            Some(expected) if token == expected.as_bytes() => self.serve(server.clone(), *is_read_only, now, out),
            Some(_) => self.fail_authentication(out),
        }
        Some(())
    }

    /// Responds to the server's first token, and then expects its final one.
    fn on_challenge(&mut self, token: &[u8], out: &mut Vec<Action>) {
        let Some((answer, final_token)) = self.answer_challenge(token) else {
            return self.fail_authentication(out);
        };
        if let Phase::Authenticating { expected_token, .. } = &mut self.phase {
            *expected_token = Some(final_token);
        }
        out.push(Action::Send(sasl_frame(&answer)));
    }

    /// Returns the response to the server's first token, and the final token that a genuine server will send.
    fn answer_challenge(&self, token: &[u8]) -> Option<(Vec<u8>, String)> {
        if let Some(context) = &self.gss_context {
            let answer = context.accept_offer(token).ok()?;
            // With Kerberos, the final token is empty.
            return Some((answer, String::new()));
        }

        let (_, secret) = self.config.identities.iter().find(|(scheme, _)| &**scheme == SASL)?;
        let secret = str::from_utf8(secret).ok()?;
        let (user, password) = secret.split_once(':').unwrap_or_default();
        let cnonce = random::nonce()
            .inspect_err(|error| tracing::error!("cannot authenticate: {error}"))
            .ok()?;
        let (answer, final_token) = digest_md5::answer(CLIENTS, token, user, password, &cnonce)?;
        Some((answer.into_bytes(), final_token))
    }

    /// Closes the connection and ends the session because authentication failed.
    pub(super) fn fail_authentication(&mut self, out: &mut Vec<Action>) {
        out.push(Action::Close);
        self.end(State::AuthFailed, out);
    }
}
