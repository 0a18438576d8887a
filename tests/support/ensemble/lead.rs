//! Makes a chosen member the leader, using the rule that the member with the highest zxid wins an election.
//!
//! First a bare quorum that includes the chosen member and the current leader commits some transactions. Then all of
//! that quorum except the chosen member are killed, and the other members are started. Among those, only the chosen
//! member has the last transaction.
//!
//! This does not depend on timing: the chosen member has the highest zxid in the only possible quorum, so no other
//! member can win.

use super::Ensemble;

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
        let quorum = voters / 2 + 1;
        let mut inside = vec![chosen, leader];
        inside.extend((0..voters).filter(|index| *index != chosen && *index != leader));
        let outside = inside.split_off(quorum);
        for index in outside.iter() {
            self.kill(*index);
        }
        // Every running voter must log these writes to commit them. A new session is not enough, as it may be local.
        let mut session = self.session(chosen);
        session
            .create("/lead", b"", 0)
            .expect("no other client creates this znode");
        session.delete("/lead", -1).expect("no other client deletes this znode");
        session.close();
        for index in inside.iter().filter(|index| **index != chosen) {
            self.kill(*index);
        }
        for index in outside.iter() {
            self.spawn(*index);
        }
        self.wait_until_serving(chosen);
        assert_eq!(
            self.wait_for_leader(),
            chosen,
            "the member with the highest zxid must be elected\n{}",
            self.logs()
        );
        for index in inside.iter().filter(|index| **index != chosen) {
            self.spawn(*index);
        }
        self.wait_until_all_serve();
    }
}
