//! Makes a chosen member the leader, using the rule that the member with the highest zxid wins an election.
//!
//! First a bare quorum that includes the chosen member and the current leader commits some transactions. Then all of
//! that quorum except the chosen member are killed, and the other members are started. Among those, only the chosen
//! member has the last transaction.
//!
//! This does not depend on timing: the chosen member has the highest zxid in the only possible quorum, so no other
//! member can win.

use super::Ensemble;
use crate::wire::{ANY_VERSION, create_mode};

impl Ensemble {
    /// Makes the voter `chosen` the leader. All members must be running, and all are running again on return.
    ///
    /// # Panics
    /// If the number of voters is even (the two quorums would then not overlap in the chosen member alone), or if
    /// another member is elected.
    pub fn make_leader(&mut self, chosen: usize) {
        let voters = self.voters();
        let leader = self.wait_for_leader();
        assert!(
            voters % 2 == 1 && chosen < voters,
            "the number of voters must be odd, and the chosen member must be a voter"
        );
        if leader == chosen {
            return;
        }

        // With the chosen member, the companions are a bare quorum. So are the outsiders.
        let mut companions = vec![leader];
        companions.extend((0..voters).filter(|index| *index != chosen && *index != leader));
        let outsiders = companions.split_off(voters / 2);

        self.kill_each(&outsiders);
        self.commit_writes_through(chosen);

        self.kill_each(&companions);
        self.spawn_each(&outsiders);
        self.wait_until_serving(chosen);
        assert_eq!(
            self.wait_for_leader(),
            chosen,
            "the member with the highest zxid must be elected\n{}",
            self.logs()
        );

        self.spawn_each(&companions);
        self.wait_until_all_serve();
    }

    /// Commits writes that every running voter of a bare quorum must log. A new session is not enough, as it may be
    /// local.
    fn commit_writes_through(&self, index: usize) {
        let mut session = self.session(index);
        session
            .create("/lead", b"", create_mode::PERSISTENT)
            .expect("no other client creates this znode");
        session
            .delete("/lead", ANY_VERSION)
            .expect("no other client deletes this znode");
        session.close();
    }
}
