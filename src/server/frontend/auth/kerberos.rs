//! Verifies Kerberos tickets on a separate thread, because each verification reads files and may resolve names.
//!
//! A client's token is sent to the thread, and a task on the frontend sends the result to the client.

use std::path::PathBuf;

use config::kerberos::principal::PrincipalMapping;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use runtime::blocking::ThreadPool;
use sasl::gssapi::{Exchange, GssStep};
use security::login::SaslStep;

use crate::frontend::pipeline::RequestContext;
use crate::mailbox::messages::ConnId;

/// A client's token to verify.
pub struct VerifyRequest {
    /// The connection.
    pub conn: ConnId,
    /// The request to reply to.
    pub request: RequestContext,
    /// The state of the client's exchange.
    pub exchange: Exchange,
    /// The token that the client sent.
    pub token: Vec<u8>,
    /// The keytab that decrypts tickets.
    pub keytab: PathBuf,
    /// The rules that map principals to user names.
    pub names: PrincipalMapping,
}

/// The result of verifying a token.
pub struct VerifyResult {
    pub(crate) conn: ConnId,
    pub(super) request: RequestContext,
    /// `None` if the exchange has ended.
    pub(super) exchange: Option<Exchange>,
    pub(super) step: SaslStep,
}

/// One frontend's verification thread, which starts with the first ticket.
pub struct KerberosVerifier {
    pool: ThreadPool,
    answers: UnboundedSender<VerifyResult>,
    /// The receiver of results, which the frontend's task takes.
    pub results: Option<UnboundedReceiver<VerifyResult>>,
}

impl Default for KerberosVerifier {
    fn default() -> KerberosVerifier {
        let (answers, results) = unbounded();
        KerberosVerifier {
            pool: ThreadPool::serial("tickets"),
            answers,
            results: Some(results),
        }
    }
}

impl KerberosVerifier {
    /// Submits a token for verification.
    pub fn submit(&mut self, task: VerifyRequest) {
        let answers = self.answers.clone();
        // The send fails only if the executor has already stopped.
        if let Err(error) = self.pool.spawn(move || drop(answers.unbounded_send(verify(task)))) {
            // The client gets no response, and times out.
            tracing::error!("Kerberos authentication is unavailable: {error}");
        }
    }
}

fn verify(task: VerifyRequest) -> VerifyResult {
    let VerifyRequest {
        conn,
        request,
        mut exchange,
        token,
        keytab,
        names,
    } = task;
    let (step, goes_on) = match exchange.step(&keytab, &token) {
        Ok(GssStep::Said(token)) => (SaslStep::Said(Some(token)), true),
        Ok(GssStep::Known(principal)) => match names.identity(&principal) {
            Some(user) => (SaslStep::Known { user, token: None }, false),
            None => (
                SaslStep::Failed(format!("{principal} is not a valid Kerberos principal name")),
                false,
            ),
        },
        Err(error) => (SaslStep::Failed(error.to_string()), false),
    };
    VerifyResult {
        conn,
        request,
        exchange: goes_on.then_some(exchange),
        step,
    }
}
