//! Checks that no consumer of a queue deletes the claim of another.
//!
//! A delete cannot be conditional on the owner, so the recipe has one race: a third client deletes a claim just as its
//! consumer finishes, and that consumer then deletes the next consumer's claim. The race itself begins with the delete
//! of a foreign claim, which no simulated client sends on purpose. The first such delete of a run is therefore a bug.

use super::ROOT;
use crate::check::history::History;
use crate::model::state::Edit;
use crate::model::{Session, Zxid};

/// Checks the committed transactions.
///
/// # Errors
/// If one deletes a claim of another session.
pub(crate) fn check(history: &History) -> Result<(), String> {
    let claims_dir = format!("{ROOT}/taken/");
    for entry in history.between(0, Zxid::MAX) {
        let session = entry.txn.stamp.session;
        let before = &history.entry(entry.prev).state;
        for edit in entry.txn.edits() {
            if let Edit::Delete { path } = edit
                && path.starts_with(claims_dir.as_str())
                && let Some(claim) = before.get(path)
                && claim.stat.ephemeral_owner as Session != session
            {
                return Err(format!(
                    "queue: session {session:#x} deletes {path} at {:#x}, which another session has claimed",
                    entry.zxid()
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::check::event::{Change, Txn};
    use crate::check::history::Proposal;
    use crate::check::rules::Rules;
    use crate::model::Data;
    use crate::model::acl::Acl;
    use crate::model::request::Mode;
    use crate::model::state::Stamp;

    const OWNER: Session = 1;
    const OTHER: Session = 2;
    const CLAIM: &str = "/r/taken/entry-100-0000000000";

    fn create(path: &str, mode: Mode) -> Change {
        Change::Edits(vec![Edit::Create {
            path: path.into(),
            data: Data::of(b""),
            acl: Acl::open(),
            mode,
        }])
    }

    /// Returns a history in which [`OWNER`] claims an item, and `session` deletes that claim.
    fn claim_deleted_by(session: Session) -> History {
        let changes = [
            (
                OWNER,
                Change::OpenSession {
                    timeout_ms: 1000,
                    is_secret: true,
                },
            ),
            (
                OTHER,
                Change::OpenSession {
                    timeout_ms: 1000,
                    is_secret: true,
                },
            ),
            (OWNER, create(ROOT, Mode::Persistent)),
            (OWNER, create("/r/taken", Mode::Persistent)),
            (OWNER, create(CLAIM, Mode::Ephemeral)),
            (session, Change::Edits(vec![Edit::Delete { path: CLAIM.into() }])),
        ];

        let mut history = History::default();
        let leader = Proposal::default().leader;
        for (zxid, (session, change)) in (1..).zip(changes) {
            let txn = Rc::new(Txn {
                stamp: Stamp { zxid, time: 0, session },
                change,
                ..Txn::default()
            });
            let proposed = history.propose(txn, zxid - 1, Proposal::default(), &Rules::default());
            proposed.unwrap();
            history.commit(leader, zxid).unwrap();
        }
        history
    }

    #[test]
    fn only_its_owner_deletes_a_claim() {
        assert_eq!(check(&claim_deleted_by(OWNER)), Ok(()));
        assert!(check(&claim_deleted_by(OTHER)).unwrap_err().starts_with("queue"));
    }
}
