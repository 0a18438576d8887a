//! Verifies Kerberos tickets on a separate thread, because each verification reads files and may resolve names.
//!
//! A client's token is sent to the thread, and a task on the core sends the result to the client.
//!
//! Invariant: a connection is not read while its token is being verified.

use std::path::PathBuf;

use config::kerberos::principal::Names;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use runtime::blocking::ThreadPool;
use sasl::gssapi::{Answer, Exchange};

use super::login::{Login, Step};
use crate::serve::connection::Question;
use crate::serve::{Frontend, Next};

/// A client's token to verify.
pub struct Task {
    /// The request to reply to.
    pub question: Question,
    /// The state of the client's exchange.
    pub exchange: Exchange,
    /// The token that the client sent.
    pub token: Vec<u8>,
    /// The keytab that decrypts tickets.
    pub keytab: PathBuf,
    /// The rules that map principals to user names.
    pub names: Names,
}

/// The result of verifying a token.
pub struct Judged {
    question: Question,
    /// `None` if the exchange has ended.
    exchange: Option<Exchange>,
    step: Step,
}

/// One core's verification thread, which starts with the first ticket.
pub struct Tickets {
    pool: ThreadPool,
    answers: UnboundedSender<Judged>,
    /// The receiver of results, which the core's task takes.
    pub judged: Option<UnboundedReceiver<Judged>>,
}

impl Default for Tickets {
    fn default() -> Tickets {
        let (answers, judged) = unbounded();
        Tickets { pool: ThreadPool::serial("tickets"), answers, judged: Some(judged) }
    }
}

impl Tickets {
    /// Submits a token for verification.
    pub fn judge(&mut self, task: Task) {
        let answers = self.answers.clone();
        // The send fails only if the executor has already stopped.
        if let Err(error) = self.pool.spawn(move || drop(answers.unbounded_send(judge(task)))) {
            // The client gets no response, and times out.
            tracing::error!("Kerberos authentication is unavailable: {error}");
        }
    }
}

impl Frontend {
    /// Handles the result of a verification.
    pub fn on_ticket(&mut self, judged: Judged) {
        let Judged { question, exchange, step } = judged;
        let Some(conn) = self.conn(question.conn) else { return };
        conn.login = exchange.map_or(Login::Over, Login::Ticket);
        let next = self.answer_login(question, step);
        if let Some(conn) = self.conn(question.conn) {
            conn.resume.ring();
        }
        debug_assert!(
            next.is_none_or(|next| next == Next::Finish),
            "the reader task can derive its next action from the connection's phase"
        );
    }
}

fn judge(task: Task) -> Judged {
    let Task { question, mut exchange, token, keytab, names } = task;
    let (step, goes_on) = match exchange.step(&keytab, &token) {
        Ok(Answer::Said(token)) => (Step::Said(Some(token)), true),
        Ok(Answer::Known(principal)) => match names.identity(&principal) {
            Some(user) => (Step::Known { user, token: None }, false),
            None => (Step::Failed(format!("{principal} is not a valid Kerberos principal name")), false),
        },
        Err(error) => (Step::Failed(error.to_string()), false),
    };
    Judged { question, exchange: goes_on.then_some(exchange), step }
}
