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
pub(crate) struct VerifyRequest {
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
    /// The file that records the tokens that have been used.
    pub replay_cache: PathBuf,
    /// The rules that map principals to user names.
    pub names: PrincipalMapping,
}

/// The result of verifying a token.
pub(crate) struct VerifyResult {
    pub(crate) conn: ConnId,
    pub(super) request: RequestContext,
    /// `None` if the exchange has ended.
    pub(super) exchange: Option<Exchange>,
    pub(super) step: SaslStep,
}

/// One frontend's verification thread, which starts with the first ticket.
pub(crate) struct KerberosVerifier {
    pool: ThreadPool,
    sender: UnboundedSender<VerifyResult>,
    /// The receiver of results, which the frontend's task takes.
    pub results: Option<UnboundedReceiver<VerifyResult>>,
}

impl Default for KerberosVerifier {
    fn default() -> KerberosVerifier {
        let (sender, results) = unbounded();
        KerberosVerifier {
            pool: ThreadPool::serial("tickets"),
            sender,
            results: Some(results),
        }
    }
}

impl KerberosVerifier {
    /// Queues a token for the verification thread. Its result arrives at [`results`](KerberosVerifier::results).
    pub(crate) fn submit(&mut self, task: VerifyRequest) {
        let sender = self.sender.clone();
        let job = move || {
            let result = verify(task);
            // The send fails only if the executor has already stopped.
            drop(sender.unbounded_send(result));
        };
        if let Err(error) = self.pool.spawn(job) {
            // The client gets no response, and times out.
            tracing::error!("Kerberos authentication is unavailable: {error}");
        }
    }
}

/// Advances a client's exchange by its token. It blocks, so an executor must not call it.
fn verify(mut task: VerifyRequest) -> VerifyResult {
    let step = match task.exchange.step(&task.keytab, &task.replay_cache, &task.token) {
        Ok(GssStep::Challenge(token)) => SaslStep::Challenge(Some(token)),
        Ok(GssStep::Authenticated(principal)) => match task.names.identity(&principal) {
            Some(user) => SaslStep::Authenticated { user, token: None },
            None => SaslStep::Failed(format!("{principal} is not a valid Kerberos principal name")),
        },
        Err(error) => SaslStep::Failed(error.to_string()),
    };
    let continues = matches!(step, SaslStep::Challenge(_));
    VerifyResult {
        conn: task.conn,
        request: task.request,
        exchange: continues.then_some(task.exchange),
        step,
    }
}
