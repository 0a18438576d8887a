//! Compares the outcomes of two servers. Values that differ between servers are mapped in order of appearance.
//!
//! Invariants: the zxid mapping is one-to-one and preserves order. The session id mapping is one-to-one. Each zxid has
//! one timestamp, and timestamps never decrease as zxids increase. A mapping never changes once it is made.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;

use super::answer::{Field, Frame, Value};
use crate::wire::{self, PASSWORD_LEN};

/// The zxids, session ids and timestamps that have been matched between the two servers so far.
#[derive(Debug, Default)]
pub struct Mapping {
    /// The right server's zxid for each zxid of the left server.
    zxids: BTreeMap<i64, i64>,
    /// The inverse of `zxids`.
    zxids_inverse: BTreeMap<i64, i64>,
    /// The right server's session id for each session id of the left server.
    sessions: HashMap<i64, i64>,
    /// The inverse of `sessions`.
    sessions_inverse: HashMap<i64, i64>,
    /// For each server, the timestamps by zxid.
    times: [BTreeMap<i64, i64>; 2],
}

/// The indexes of the two servers in `Mapping::times`.
const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Zxid values that mean the same on every server: 0 (no transaction yet) and -1 (not from a transaction).
const FIXED_ZXIDS: [i64; 2] = [0, -1];

impl Mapping {
    /// Compares the frames that one connection received. With `any_order`, the notifications of one transaction are
    /// compared as a set, because a closing session deletes its ephemerals in no defined order.
    ///
    /// # Errors
    /// A description of the first difference.
    pub fn frames(&mut self, left: &[Frame], right: &[Frame], any_order: bool) -> Result<(), String> {
        if any_order {
            self.frames_in_order(&sorted(left), &sorted(right))
        } else {
            self.frames_in_order(left, right)
        }
    }

    fn frames_in_order(&mut self, left: &[Frame], right: &[Frame]) -> Result<(), String> {
        for (index, (left, right)) in left.iter().zip(right).enumerate() {
            self.frame(left, right)
                .map_err(|problem| format!("frame {index}: {problem}"))?;
        }
        if left.len() != right.len() {
            return Err(format!("frame counts differ: {} vs {}", left.len(), right.len()));
        }
        Ok(())
    }

    fn frame(&mut self, left: &Frame, right: &Frame) -> Result<(), String> {
        match (left, right) {
            (Frame::Granted(left), Frame::Granted(right)) => self.value("handshake", left, right),
            (Frame::Event(left), Frame::Event(right)) => {
                self.value("event", &left.body, &right.body)?;
                self.zxid("event.zxid", left.zxid, right.zxid)
            }
            (Frame::Reply(left), Frame::Reply(right)) => {
                check_equal("xid", &left.xid, &right.xid)?;
                check_equal("err", &left.err, &right.err)?;
                self.value("reply", &left.body, &right.body)?;
                self.zxid("reply.zxid", left.zxid, right.zxid)
            }
            (Frame::Closed, Frame::Closed) | (Frame::Silent, Frame::Silent) => Ok(()),
            _ => Err("different kinds of frame".to_owned()),
        }
    }

    /// Compares two values. `field_path` names them in the description of a difference.
    fn value(&mut self, field_path: &str, left: &Value, right: &Value) -> Result<(), String> {
        match (left, right) {
            (Value::Zxid(left), Value::Zxid(right)) => self.zxid(field_path, *left, *right),
            (Value::Session(left), Value::Session(right)) => self.session(field_path, *left, *right),
            (Value::Time(left_ms, left_zxid), Value::Time(right_ms, right_zxid)) => {
                self.time(LEFT, field_path, *left_ms, *left_zxid)?;
                self.time(RIGHT, field_path, *right_ms, *right_zxid)
            }
            (Value::Password(left, left_session), Value::Password(right, right_session)) => {
                check_password(field_path, left, *left_session)?;
                check_password(field_path, right, *right_session)
            }
            (Value::List(left), Value::List(right)) | (Value::Set(left), Value::Set(right)) => {
                self.elements(field_path, left, right)
            }
            (Value::Record(left), Value::Record(right)) => self.fields(field_path, left, right),
            _ => check_equal(field_path, left, right),
        }
    }

    fn elements(&mut self, field_path: &str, left: &[Value], right: &[Value]) -> Result<(), String> {
        check_equal(&format!("{field_path}.length"), &left.len(), &right.len())?;
        for (index, (left, right)) in left.iter().zip(right).enumerate() {
            self.value(&format!("{field_path}[{index}]"), left, right)?;
        }
        Ok(())
    }

    fn fields(&mut self, field_path: &str, left: &[Field], right: &[Field]) -> Result<(), String> {
        let names = |record: &[Field]| record.iter().map(|(name, _)| *name).collect::<Vec<_>>();
        check_equal(&format!("{field_path}: fields"), &names(left), &names(right))?;
        for ((name, left), (_, right)) in left.iter().zip(right) {
            self.value(&format!("{field_path}.{name}"), left, right)?;
        }
        Ok(())
    }

    /// Checks that `left` and `right` can be the same transaction. Maps them to each other if both are new.
    fn zxid(&mut self, field_path: &str, left: i64, right: i64) -> Result<(), String> {
        if FIXED_ZXIDS.contains(&left) || FIXED_ZXIDS.contains(&right) {
            return check_equal(field_path, &left, &right);
        }
        if let Some(known) = self.zxids.get(&left) {
            if *known == right {
                return Ok(());
            }
            return Err(format!(
                "{field_path}: zxid {left:#x} was mapped to {known:#x}, but now corresponds to {right:#x}"
            ));
        }
        if let Some(known) = self.zxids_inverse.get(&right) {
            return Err(format!(
                "{field_path}: zxid {right:#x} was mapped to {known:#x}, but now corresponds to {left:#x}"
            ));
        }

        let previous = self.zxids.range(..left).next_back();
        let next = self.zxids.range(left..).next();
        let is_after_previous = previous.is_none_or(|(_, previous)| *previous < right);
        let is_before_next = next.is_none_or(|(_, next)| right < *next);
        if !is_after_previous || !is_before_next {
            return Err(format!(
                "{field_path}: zxids {left:#x} and {right:#x} are ordered differently on the two servers"
            ));
        }

        self.zxids.insert(left, right);
        self.zxids_inverse.insert(right, left);
        Ok(())
    }

    /// Checks that `left` and `right` can be the same session. Maps them to each other if both are new.
    fn session(&mut self, field_path: &str, left: i64, right: i64) -> Result<(), String> {
        if left == 0 || right == 0 {
            return check_equal(field_path, &left, &right);
        }
        let mapped_right = *self.sessions.entry(left).or_insert(right);
        let mapped_left = *self.sessions_inverse.entry(right).or_insert(left);
        if mapped_right == right && mapped_left == left {
            return Ok(());
        }
        Err(format!(
            "{field_path}: session mismatch: {left:#x} was mapped to {mapped_right:#x}, and {right:#x} to \
             {mapped_left:#x}"
        ))
    }

    /// Checks on one server that a transaction has one timestamp, and that timestamps do not decrease.
    fn time(&mut self, side: usize, field_path: &str, ms: i64, zxid: i64) -> Result<(), String> {
        let times = &mut self.times[side];
        let known = *times.entry(zxid).or_insert(ms);

        let previous = times.range(..zxid).next_back();
        let next = times.range(zxid + 1..).next();
        let is_in_order =
            previous.is_none_or(|(_, previous)| *previous <= ms) && next.is_none_or(|(_, next)| ms <= *next);
        // The time is 0 if and only if the zxid is 0, which means that no transaction has written the znode.
        let is_set_with_zxid = (zxid == 0) == (ms == 0);
        if known == ms && is_in_order && is_set_with_zxid {
            return Ok(());
        }
        Err(format!(
            "{field_path}: server {side}: time {ms} of zxid {zxid:#x} conflicts with the times seen so far (recorded: \
             {known})"
        ))
    }
}

/// Returns the frames with the notifications of each transaction sorted by content.
fn sorted(frames: &[Frame]) -> Vec<Frame> {
    let mut frames = frames.to_vec();
    for run in frames.chunk_by_mut(are_events_of_one_txn) {
        run.sort_by(|left, right| match (left, right) {
            (Frame::Event(left), Frame::Event(right)) => left.body.cmp(&right.body),
            _ => Ordering::Equal,
        });
    }
    frames
}

fn are_events_of_one_txn(left: &Frame, right: &Frame) -> bool {
    matches!((left, right), (Frame::Event(left), Frame::Event(right)) if left.zxid == right.zxid)
}

/// Checks that `password` is one of Ringkeeper's secret ones, or computed from the session id. A refused session, whose
/// id is 0, has a password of zeros.
fn check_password(field_path: &str, password: &[u8], session: i64) -> Result<(), String> {
    let is_secret = password.len() == PASSWORD_LEN && password.starts_with(b"RK");
    if is_secret && session != 0 {
        return Ok(());
    }
    let expected = if session == 0 {
        [0; PASSWORD_LEN]
    } else {
        wire::session_password(session)
    };
    check_equal(
        &format!("{field_path} of {session:#x}"),
        &expected.as_slice(),
        &password,
    )
}

fn check_equal<T: PartialEq + Debug>(field_path: &str, left: &T, right: &T) -> Result<(), String> {
    if left == right {
        Ok(())
    } else {
        Err(format!("{field_path}: {left:?} vs {right:?}"))
    }
}
