//! Tickets of Kerberos, judged on a thread of their own: files are read for each, and names may be looked up.
//!
//! Flow       a client's token -> the thread -> a task of the core -> the client's answer.
//! Invariant  nothing more is read of a client until it has its answer.

use std::path::PathBuf;

use config::kerberos::principal::Names;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use runtime::blocking::ThreadPool;
use sasl::gssapi::{Answer, Exchange};

use super::login::{Login, Step};
use crate::serve::connection::Question;
use crate::serve::{Frontend, Next};

/// A token that somebody has sent.
pub struct Task {
    /// What is to be answered.
    pub question: Question,
    /// How far the client has come.
    pub exchange: Exchange,
    /// What it says.
    pub token: Vec<u8>,
    /// By which tickets are read.
    pub keytab: PathBuf,
    /// Who is whom.
    pub names: Names,
}

/// What has come of it.
pub struct Judged {
    question: Question,
    /// `None` when it is over.
    exchange: Option<Exchange>,
    step: Step,
}

/// One core's thread, which begins with the first ticket.
pub struct Tickets {
    pool: ThreadPool,
    answers: UnboundedSender<Judged>,
    /// For the core's task.
    pub judged: Option<UnboundedReceiver<Judged>>,
}

impl Default for Tickets {
    fn default() -> Tickets {
        let (answers, judged) = unbounded();
        Tickets { pool: ThreadPool::serial("tickets"), answers, judged: Some(judged) }
    }
}

impl Tickets {
    /// Has a token judged.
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
    /// A ticket is judged.
    pub fn on_ticket(&mut self, judged: Judged) {
        let Judged { question, exchange, step } = judged;
        let Some(conn) = self.conn(question.conn) else { return };
        conn.login = exchange.map_or(Login::Over, Login::Ticket);
        let next = self.answer_login(question, step);
        if let Some(conn) = self.conn(question.conn) {
            conn.resume.ring();
        }
        debug_assert!(next.is_none_or(|next| next == Next::Finish), "its task looks what comes next");
    }
}

fn judge(task: Task) -> Judged {
    let Task { question, mut exchange, token, keytab, names } = task;
    let (step, goes_on) = match exchange.step(&keytab, &token) {
        Ok(Answer::Said(token)) => (Step::Said(Some(token)), true),
        Ok(Answer::Known(principal)) => match names.identity(&principal) {
            Some(user) => (Step::Known { user, token: None }, false),
            None => (Step::Failed(format!("{principal} is no name of Kerberos")), false),
        },
        Err(error) => (Step::Failed(error.to_string()), false),
    };
    Judged { question, exchange: goes_on.then_some(exchange), step }
}
