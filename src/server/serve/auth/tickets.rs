//! Tickets of Kerberos, judged on a thread of their own: files are read for each, and names may be looked up.
//!
//! Flow       a client's token -> the thread -> a task of the core -> the client's answer.
//! Invariant  nothing more is read of a client until it has its answer.

use std::path::PathBuf;
use std::sync::mpsc;
use std::thread;

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};

use super::connection::Question;
use super::login::{Login, Step};
use super::{Frontend, Next};
use crate::sasl::gssapi::{Answer, Exchange};
use crate::sasl::principal::Names;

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
    thread: Option<mpsc::Sender<Task>>,
    answers: UnboundedSender<Judged>,
    /// For the core's task.
    pub judged: Option<UnboundedReceiver<Judged>>,
}

impl Default for Tickets {
    fn default() -> Tickets {
        let (answers, judged) = unbounded();
        Tickets { thread: None, answers, judged: Some(judged) }
    }
}

impl Tickets {
    /// Has a token judged.
    pub fn judge(&mut self, task: Task) {
        let task = match &self.thread {
            Some(thread) => match thread.send(task) {
                Ok(()) => return,
                // It has ended by itself.
                Err(mpsc::SendError(task)) => task,
            },
            None => task,
        };
        let ((tasks, waiting), answers) = (mpsc::channel(), self.answers.clone());
        let work = move || {
            while let Ok(task) = waiting.recv() {
                // The core ends before its threads.
                let _ = answers.unbounded_send(judge(task));
            }
        };
        // Without a thread the client waits, and goes when its patience ends.
        if let Err(error) = thread::Builder::new().name("tickets".into()).spawn(work) {
            return tracing::error!("nobody can log in by Kerberos: no thread: {error}");
        }
        let _ = tasks.send(task);
        self.thread = Some(tasks);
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
