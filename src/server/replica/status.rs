//! Describes the replica's state for the thread dump.

use super::Replica;

impl Replica {
    /// Returns the replica's role and the progress of its writes, in one line.
    pub fn status_line(&self) -> String {
        let part = self.member.as_ref().map_or("alone", |member| member.peer().state_name());
        format!(
            "{part}, {} transactions in flight, {} messages waiting for room in the log, prepared up to {}, \
                 durable {}, committed {}, announced {}",
            self.outstanding.len(),
            self.held.len(),
            self.prepared,
            self.durable,
            self.committed,
            self.announced,
        )
    }
}
