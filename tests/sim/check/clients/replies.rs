//! Compares one reply with what the model predicts at its zxid.

use support::wire::code::{BAD_ARGUMENTS, NO_AUTH, NOT_READ_ONLY, SYSTEM_ERROR};

use super::connection::Pending;
use super::writes::{WriteRequest, may_reconfigure};
use super::{Route, SessionRecord};
use crate::check::Facts;
use crate::check::event::Change;
use crate::check::history::{Entry, History};
use crate::model::acl::Acl;
use crate::model::execute::{Caller, Prediction, is_equivalent};
use crate::model::limits::acl_bytes;
use crate::model::request::{Action, Mode, Op, OpResult, Request};
use crate::model::state::{Edit, State};
use crate::model::{CONFIG, Session, Zxid};
use crate::network::only;

/// The error of a reconfig whose new list has no quorum that is connected and up to date.
const NEW_CONFIG_NO_QUORUM: i32 = -13;
/// The error of a reconfig while another one is in progress.
const RECONFIG_IN_PROGRESS: i32 = -14;
/// The errors of a reconfig that depend on the state of the members. `BAD_ARGUMENTS` reports an invalid list.
const RECONFIG_ERRORS: [i32; 3] = [BAD_ARGUMENTS, NEW_CONFIG_NO_QUORUM, RECONFIG_IN_PROGRESS];
/// The error of a write whose session is closing.
const SESSION_EXPIRED: i32 = -112;
/// The most bytes that one member's line in the member list adds to the data that counts towards the data limit.
const MEMBER_BYTES: u64 = 80;

/// A reply with its circumstances.
#[derive(Clone, Copy)]
pub struct Reply<'a> {
    /// The request.
    pub pending: &'a Pending,
    /// The zxid in its header.
    pub zxid: Zxid,
    /// Its results.
    pub results: &'a [OpResult],
    /// The zxid of the connection's previous reply.
    pub previous: Zxid,
    /// The connection's session.
    pub session: Session,
    /// The connection.
    pub route: Route,
}

impl Reply<'_> {
    /// Checks the reply of a server that has a leader. Returns whether the transaction at its zxid carries out the
    /// request.
    ///
    /// # Errors
    /// If the model does not allow it.
    pub fn check(self, record: &SessionRecord, facts: Facts<'_>) -> Result<bool, String> {
        if !facts.history.is_committed(self.zxid) {
            return Err("lost write: the reply reflects a transaction that is not committed".to_owned());
        }
        let entry = facts.history.entry(self.zxid);
        if !self.pending.request.is_write() {
            self.check_sync(facts)?;
            self.check_read(&entry.state, facts)?;
            return Ok(false);
        }
        if self.results.iter().all(Result::is_ok) {
            return self.check_success(entry, facts);
        }

        // These errors need no transaction.
        let is_refused = match self.results {
            [Err(SYSTEM_ERROR)] => self.may_lack_space(facts),
            [Err(SESSION_EXPIRED)] => record.lifetime.may_have_expired(facts),
            _ => false,
        };
        if !is_refused {
            self.check_is_own_txn(entry)?;
            self.check_failure(entry, facts)?;
        }
        Ok(false)
    }

    /// Returns whether the log of the connection's server has refused writes since the request was sent. It does so if
    /// it cannot prepare its next segment, whether the disk is full or has failed. A leader also refuses writes if its
    /// quorum needs such a server.
    fn may_lack_space(self, facts: Facts<'_>) -> bool {
        let has_led = |server| facts.roles.of(server).iter().any(|(_, role)| role.leads());
        let follower = self.route.server.filter(|server| !has_led(*server));
        let servers = follower.map_or(facts.rules.all_servers(), only);
        facts.roles.shortages().during(self.pending.sent_at, facts.now) & servers != 0
    }

    /// Checks the reply of a read-only server, whose state may never be committed.
    ///
    /// # Errors
    /// If the model does not allow it.
    pub fn check_read_only(self, facts: Facts<'_>) -> Result<(), String> {
        let request = &*self.pending.request;
        let needs_leader = (request.is_write() || request.is_sync()) && *request != Request::Close;
        if needs_leader {
            if self.results != [Err(NOT_READ_ONLY)] {
                return Err("read-only: the request is not refused".to_owned());
            }
            return Ok(());
        }

        // A member of an earlier ensemble answers from a state that the history no longer has, so there is nothing to
        // compare the reply with.
        let Some(entry) = facts.history.get(self.zxid) else {
            return Ok(());
        };
        self.check_read(&entry.state, facts)
    }

    /// Checks that the reply to a sync reflects everything that was committed when it was sent, and that a quorum has
    /// confirmed the leader since. Other requests pass.
    fn check_sync(self, facts: Facts<'_>) -> Result<(), String> {
        if !self.pending.request.is_sync() {
            return Ok(());
        }
        if self.zxid < self.pending.committed {
            return Err("stale sync: the reply lacks a transaction that was committed before the request".to_owned());
        }

        let Some(epoch) = self.route.server.and_then(|member| facts.roles.last_epoch_of(member)) else {
            return Ok(());
        };
        if epoch < self.pending.epoch {
            return Err(format!("stale sync: the deposed leader of epoch {epoch} answers"));
        }
        let confirming = facts.roles.confirming_since(self.pending.sent_at, self.pending.epoch);
        if !facts.rules.is_dynamic && !facts.rules.members.has_quorum(confirming) {
            return Err(format!(
                "stale sync: only {confirming:#b} have confirmed the leader since the request"
            ));
        }
        Ok(())
    }

    fn check_read(self, state: &State, facts: Facts<'_>) -> Result<(), String> {
        let request = &*self.pending.request;
        if request.reads_flags() {
            return self.check_flags(facts);
        }
        match request {
            // The replies to these requests depend on the connection's watches, so `Watcher` checks them.
            Request::One(Op {
                action: Action::CheckWatches(_) | Action::RemoveWatches(_),
                ..
            }) => Ok(()),
            // The model has neither the text of the member list, nor the replies to operators.
            Request::One(Op { path, .. }) if &**path == CONFIG => Ok(()),
            Request::Control(_) => Ok(()),
            _ => {
                let mut predicted = self.caller(facts).read(request, state);
                if let Request::One(Op { page: Some(page), .. }) = request
                    && let ([Ok(list)], [Ok(found)]) = (&mut predicted[..], self.results)
                {
                    page.select(list, found);
                }
                self.compare(&predicted)
            }
        }
    }

    /// Checks that the feature flags are those of the dialect that the server offers.
    fn check_flags(self, facts: Facts<'_>) -> Result<(), String> {
        let flags = match &self.results[0] {
            Ok(output) => output.data.as_ref(),
            Err(_) => None,
        };
        let offered = facts.rules.service.offered.flags();
        if flags.is_none_or(|flags| flags.bytes() != offered) {
            return Err(format!("dialect: the flags are {flags:x?}"));
        }
        Ok(())
    }

    /// Checks a write that has succeeded. Returns whether `entry` carries it out.
    fn check_success(self, entry: &Entry, facts: Facts<'_>) -> Result<bool, String> {
        let is_closed =
            matches!(entry.txn.change, Change::CloseSession { .. }) && entry.txn.stamp.session == self.session;
        // A local session ends without a transaction, so the reply to its close has no entry to match.
        let may_be_local = facts.rules.service.has_local_sessions && entry.state.session(self.session).is_none();
        if *self.pending.request == Request::Close && !is_closed && may_be_local {
            return Ok(false);
        }

        self.check_is_own_txn(entry)?;
        let write = WriteRequest {
            request: &self.pending.request,
            caller: self.caller(facts),
        };
        if let Some(prediction) = write.check_effect(entry, facts)? {
            self.compare(&prediction.results)?;
        }
        Ok(true)
    }

    /// Checks that `entry` is a new transaction of this session.
    fn check_is_own_txn(self, entry: &Entry) -> Result<(), String> {
        if entry.txn.stamp.session != self.session {
            Err(format!(
                "lost write: the reply is {:x?}, but its zxid belongs to {:x?}",
                self.results, entry.txn
            ))
        } else if self.zxid == self.previous {
            Err("session order: an earlier reply has reflected this write".to_owned())
        } else if self.zxid <= self.pending.committed {
            Err("real time: the write is ordered before one that was committed before its request".to_owned())
        } else {
            Ok(())
        }
    }

    /// Checks that a failed write has no effect, and that the model allows its error.
    fn check_failure(self, entry: &Entry, facts: Facts<'_>) -> Result<(), String> {
        if !matches!(entry.txn.change, Change::Nothing) {
            return Err(format!(
                "exactly once: the reply is {:x?}, but the history has {:x?}",
                self.results, entry.txn
            ));
        }
        match (&*self.pending.request, self.results) {
            (Request::Reconfig { .. }, [Err(code)]) if RECONFIG_ERRORS.contains(code) => Ok(()),
            (Request::Reconfig { .. }, [Err(NO_AUTH)]) if !may_reconfigure(&self.pending.rights) => Ok(()),
            (Request::Reconfig { .. } | Request::Close, _) => {
                Err("results: the request cannot fail in this way".to_owned())
            }
            _ => self.check_predicted_failure(entry, facts),
        }
    }

    /// Checks that the model predicts the failure of a write to znodes, in at least one of the states that the leader
    /// may have applied.
    fn check_predicted_failure(self, entry: &Entry, facts: Facts<'_>) -> Result<(), String> {
        let write = WriteRequest {
            request: &self.pending.request,
            caller: self.caller(facts),
        };
        let mut first_problem = None;
        for prediction in write.predict(entry, facts) {
            let Err(problem) = self.compare(&prediction.results) else {
                return Ok(());
            };
            if self.is_at_data_limit(&prediction, entry, facts) {
                return Ok(());
            }
            first_problem.get_or_insert(problem);
        }
        Err(first_problem.expect("there is at least one prediction"))
    }

    /// Returns whether the reply rejects the write because of the data limit, and the leader may be right to do so. The
    /// model cannot know the leader's exact count, so this function uses an upper bound.
    fn is_at_data_limit(self, prediction: &Prediction, entry: &Entry, facts: Facts<'_>) -> bool {
        let Facts { rules, history, .. } = facts;
        let (Some(limit_bytes), Some(edits)) = (rules.service.limits.data_bytes, &prediction.edits) else {
            return false;
        };
        let before = entry.state.memory();
        let after = prediction.state.memory();

        let member_bytes = rules.servers as u64 * MEMBER_BYTES;
        let counted_bytes_max = after.bytes + member_bytes + self.acl_bytes_max(edits, entry, history);
        let stores_acl = |edit: &Edit| special_acl(edit).is_some();
        let allowed_bytes = if edits.iter().any(|edit| stores_acl(edit) && is_ordinary_create(edit)) {
            limit_bytes
        } else {
            after.allowed_bytes(before, limit_bytes)
        };

        let grows = after.bytes > before.bytes || edits.iter().any(stores_acl);
        self.results.contains(&Err(SYSTEM_ERROR)) && grows && counted_bytes_max > allowed_bytes
    }

    /// Returns the most bytes that the leader may count for ACLs when it prepares `edits` as `entry`. The leader counts
    /// each distinct ACL in its applied state once, and every ACL in an unapplied write as a new one.
    fn acl_bytes_max(self, edits: &[Edit], entry: &Entry, history: &History) -> u64 {
        let applied = entry.proposal.applied;
        let mut acls: Vec<&Acl> = Vec::new();
        for (_, znode) in history.entry(applied).state.znodes() {
            if !acls.contains(&&znode.acl) {
                acls.push(&znode.acl);
            }
        }

        for in_flight in history.between(applied, self.zxid) {
            acls.extend(in_flight.txn.edits().iter().filter_map(special_acl));
        }
        acls.extend(edits.iter().filter_map(special_acl));
        acls.into_iter().map(acl_bytes).sum()
    }

    /// Compares the results with the `predicted` ones, and describes the first that differs.
    fn compare(self, predicted: &[OpResult]) -> Result<(), String> {
        let pairs = self.results.iter().zip(predicted);
        // The first difference is at this index. If there is none, both lists end here.
        let matching = pairs
            .take_while(|(found, predicted)| is_equivalent(found, predicted))
            .count();
        let found = self.results.get(matching);
        let predicted = predicted.get(matching);
        if found.is_none() && predicted.is_none() {
            return Ok(());
        }

        let is_denied = self.results.contains(&Err(NO_AUTH)) || predicted == Some(&Err(NO_AUTH));
        let check = if is_denied || *self.pending.request == Request::WhoAmI {
            "identities"
        } else {
            "results"
        };
        let show = |result: Option<&OpResult>| match result {
            Some(Err(code)) => format!("the error {code}"),
            other => format!("{other:x?}"),
        };
        Err(format!(
            "{check}: result {matching} is {}, but the history implies {}",
            show(found),
            show(predicted)
        ))
    }

    fn caller<'a>(&'a self, facts: Facts<'a>) -> Caller<'a> {
        Caller {
            session: self.session,
            rights: &self.pending.rights,
            limits: &facts.rules.service.limits,
        }
    }
}

/// Returns whether an edit creates a znode that is neither ephemeral nor a container.
fn is_ordinary_create(edit: &Edit) -> bool {
    let Edit::Create { mode, .. } = edit else {
        return false;
    };
    matches!(mode, Mode::Persistent | Mode::Ttl { .. })
}

/// Returns the ACL that an edit stores, or `None` if the edit stores no ACL or the open one.
fn special_acl(edit: &Edit) -> Option<&Acl> {
    match edit {
        Edit::Create { acl, .. } | Edit::SetAcl { acl, .. } if *acl != Acl::open() => Some(acl),
        _ => None,
    }
}
