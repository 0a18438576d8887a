//! Interprets the other members' answers, and finds the reasons not to recover.

use std::fmt;

use ids::{Epoch, Sid, Zxid};
use zab::electorate::Electorate;
use zab::origin::HeldData;
use zab::vote::{Notification, PeerState};

/// How far a history reaches, in the order in which elections compare histories.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    epoch: Epoch,
    last: Zxid,
}

impl Position {
    /// Creates the position of a history that was adopted in `epoch` and ends at `last`.
    pub(super) fn new(epoch: Epoch, last: Zxid) -> Position {
        // ZooKeeper may report the start of an epoch without transactions, where Ringkeeper reports the last
        // transaction.
        let last = last.max(Zxid::new(epoch, 0));
        Position { epoch, last }
    }
}

/// What is known about another member, compared with the survivor.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Report {
    /// It is unreachable or an observer, as this reason states.
    Unknown(Box<str>),
    /// It may be running, but gave no valid answer, for this reason.
    Unresponsive(Box<str>),
    /// It leads or follows.
    HasLeader,
    /// It is empty, or waits for a leader to replace its damaged data.
    NoData,
    /// It has data of the survivor's ensemble, and nothing that the survivor lacks.
    NotAhead,
    /// It knows of a later history than the survivor's.
    Ahead {
        /// The member with that history, which may be another one.
        holder: Sid,
        /// The end of that history.
        last: Zxid,
    },
    /// It has data of an ensemble that an earlier recovery began.
    Recovered,
    /// It has data of any other ensemble.
    Foreign,
}

impl Report {
    /// Compares an answer with the survivor's data, which ends at `own_position`.
    pub(super) fn new(answer: Result<Notification, Report>, own_data: HeldData, own_position: Position) -> Report {
        let notification = match answer {
            Ok(notification) if notification.state == PeerState::Looking => notification,
            Ok(_) => return Report::HasLeader,
            Err(report) => return report,
        };
        if has_no_data(&notification) {
            return Report::NoData;
        }

        let vote = notification.vote;
        let (Ok(epoch), Some(holder)) = (u32::try_from(vote.epoch), vote.leader()) else {
            return Report::NoData;
        };

        let last = Zxid::from_wire(vote.zxid);
        let is_ahead = Position::new(Epoch::new(epoch), last) > own_position;
        match notification.holds {
            // The member is a survivor that was recovered and has not led yet.
            HeldData::DataOf(id) if id.is_recovery_seed() => Report::Recovered,
            HeldData::DataOf(id) if matches!(own_data, HeldData::DataOf(own) if own != id) => {
                // A recovered ensemble that is not ahead cannot have continued the survivor's history.
                if id.is_recovered() && is_ahead {
                    Report::Recovered
                } else {
                    Report::Foreign
                }
            }
            _ if is_ahead => Report::Ahead { holder, last },
            _ => Report::NotAhead,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Report::Unknown(reason) => write!(f, "could not be asked: {reason}"),
            Report::Unresponsive(reason) => write!(f, "may be running, but did not answer: {reason}"),
            Report::HasLeader => f.write_str("has a leader"),
            Report::NoData => f.write_str("has no usable data"),
            Report::NotAhead => f.write_str("has nothing that the survivor lacks"),
            Report::Ahead { last, .. } => write!(f, "knows of transactions up to zxid {last}"),
            Report::Recovered => f.write_str("has been recovered"),
            Report::Foreign => f.write_str("has the data of another ensemble"),
        }
    }
}

/// Returns whether the sender abstains or has no data. A Ringkeeper member reports that in `holds`. A ZooKeeper member
/// shows it only by a vote without a positive zxid.
pub(super) fn has_no_data(notification: &Notification) -> bool {
    notification.vote.zxid <= 0 || (notification.is_ringkeeper && notification.holds == HeldData::Nothing)
}

/// Returns an objection if a member may be running and is not in `assumed_lost`. Such a member matters even if it
/// completes no quorum, because it may be further ahead.
pub(super) fn unresponsive_objection(others: &[(Sid, Report)], assumed_lost: &[u64]) -> Option<String> {
    let mut ids = Vec::new();
    let mut reports = Vec::new();
    for (sid, report) in others {
        let id = sid.to_u64();
        if matches!(report, Report::Unresponsive(_)) && !assumed_lost.contains(&id) {
            ids.push(id.to_string());
            reports.push(format!("member {id} {report}"));
        }
    }

    if ids.is_empty() {
        return None;
    }

    Some(format!(
        "{}. Such a member may belong to a live quorum or be further ahead. Check it, and this command's settings for \
         TLS and SASL. If it is lost, for example because only a proxy accepts its connections, pass --assume-lost {}",
        reports.join("; "),
        ids.join(",")
    ))
}

/// Returns why this member must not be recovered, with the next step. `own_vote` is its id, unless it cannot vote.
pub(super) fn objection(own_vote: Option<Sid>, lists: &Electorate, others: &[(Sid, Report)]) -> Option<String> {
    let members_with = |wanted: fn(&Report) -> bool| -> Vec<Sid> {
        others
            .iter()
            .filter(|(_, report)| wanted(report))
            .map(|(sid, _)| *sid)
            .collect()
    };

    if let Some(sid) = members_with(|report| *report == Report::HasLeader).first() {
        return Some(format!(
            "a quorum is alive, because member {} has a leader. Start this member to let it join. If that ensemble has \
             the wrong data, stop its members first",
            sid.to_u64()
        ));
    }

    if let Some(sid) = members_with(|report| *report == Report::Recovered).first() {
        return Some(format!(
            "member {} already belongs to a recovered ensemble. To join it, move version-2 out of this member's \
             dataDir and dataLogDir, and start this member",
            sid.to_u64()
        ));
    }

    let alive = members_with(|report| matches!(report, Report::NotAhead | Report::Ahead { .. }));
    if !alive.is_empty() && lists.is_quorum(|sid| Some(sid) == own_vote || alive.contains(&sid)) {
        let ids: Vec<String> = alive.iter().map(|sid| sid.to_u64().to_string()).collect();
        return Some(format!(
            "a quorum is alive: this member forms one with the running members that have data ({}). Start this \
             member. If `ringkeeper status` reports one of them as copied, stop that one instead, and run recover again",
            ids.join(", ")
        ));
    }

    let ahead = others.iter().filter_map(|(_, report)| match report {
        Report::Ahead { holder, last } => Some((*last, holder.to_u64())),
        _ => None,
    });
    let (last, holder) = ahead.max()?;
    Some(format!(
        "member {holder} is further ahead, at zxid {last}. Stop it, and run recover there instead. If it runs \
         ZooKeeper, run `ringkeeper import` there first"
    ))
}
