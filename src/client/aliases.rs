//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use ids::Millis;
use proto::record::{MultiOp, Request, Stat};
use sasl::gssapi::GssContext;

use crate::connect_string::Address;
use crate::core::{Action, Core, Failure, Reply, SessionConfig, State};
use crate::error::ClientError;
use crate::handle::Client;
use crate::injected_bug::InjectedClientBug;
use crate::members::{ReconfigPrediction, ReconfigPreview};
use crate::transport::Stream;
use crate::znodes::{MultiError, OpOutcome};

#[doc(hidden)]
impl Core {
    pub fn on_better(&mut self, server: Address, now: Millis, out: &mut Vec<Action>) {
        self.on_writable_server(server, now, out);
    }

    pub fn bring(&mut self, context: Option<GssContext>) {
        self.set_gss_context(context);
    }
}

#[doc(hidden)]
impl Failure {
    pub const Unknown: Failure = Failure::ConnectionLoss;
}

#[doc(hidden)]
impl State {
    pub const Refused: State = State::AuthFailed;
}

#[doc(hidden)]
impl SessionConfig {
    pub fn of_timeout(timeout_ms: i32) -> SessionConfig {
        Self::with_timeout(timeout_ms)
    }
}

#[doc(hidden)]
impl ClientError {
    pub const NotBelieved: ClientError = ClientError::AuthFailed;

    pub const Unknown: ClientError = ClientError::ConnectionLoss;

    pub const Over: ClientError = ClientError::SessionExpired;

    pub fn nonsense(path: &str, problem: impl Into<Box<str>>) -> ClientError {
        Self::invalid_data(path, problem)
    }
}

#[doc(hidden)]
impl Client {
    pub async fn ask(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        self.request(request).await
    }

    pub async fn ask_all(&self, requests: &[Request<'_>]) -> Vec<Result<Reply, Failure>> {
        self.request_all(requests).await
    }

    pub fn complaint(&self) -> Option<Box<str>> {
        self.connect_error()
    }

    pub fn complain(&self, why: impl Into<Box<str>>) {
        self.set_connect_error(why);
    }

    pub fn plant(&self, flaw: InjectedClientBug) {
        self.inject_bug(flaw);
    }

    pub fn happened(&self) -> u64 {
        self.change_count()
    }

    pub async fn happened_since(&self, before: u64) {
        self.wait_for_change(before).await;
    }

    pub async fn happened_until(&self, before: u64, give_up: Option<Millis>) -> bool {
        self.wait_for_change_until(before, give_up).await
    }

    pub async fn unserved_for(&self, patience_ms: i64) {
        self.disconnected_for(patience_ms).await;
    }

    pub fn at(&self, now: Millis) {
        self.set_time(now);
    }

    pub fn act<T>(&self, act: impl FnOnce(&mut Core, Millis, &mut Vec<Action>) -> T) -> T {
        self.with_core(act)
    }

    pub async fn stat(&self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        self.exists(path, watch).await
    }

    pub async fn commit(&self, ops: Vec<MultiOp<'_>>) -> Result<(Vec<OpOutcome>, i64), MultiError> {
        self.multi(ops).await
    }
}

#[doc(hidden)]
impl ReconfigPrediction {
    pub const Done: ReconfigPrediction = ReconfigPrediction::Accepted;
}

#[doc(hidden)]
impl ReconfigPreview {
    pub fn verdict(&self) -> ReconfigPrediction {
        self.predict()
    }
}

#[doc(hidden)]
impl Stream {
    pub fn is_sealed(&self) -> bool {
        self.is_tls()
    }
}

#[doc(hidden)]
impl MultiError {
    pub const Unknown: MultiError = MultiError::ConnectionLoss;
}
