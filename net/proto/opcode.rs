//! Operation codes (ZooDefs.OpCode).

#![expect(missing_docs, reason = "strum does not document the method that it derives")]

use strum::{FromRepr, IntoStaticStr, VariantArray};

/// The type of a request or transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, FromRepr, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "camelCase", const_into_str)]
#[repr(i32)]
pub enum OpCode {
    /// Closes the session. Clients may send it too.
    CloseSession = -11,
    /// Creates a session. Never valid as a client request, because the handshake creates sessions.
    CreateSession = -10,
    /// A transaction that failed, or an error among multi's results.
    Error = -1,
    /// A watch notification. Never a request.
    Notification = 0,
    /// Creates a node and returns its path.
    Create = 1,
    /// Deletes a node.
    Delete = 2,
    /// Returns the Stat of a node that may not exist.
    Exists = 3,
    /// Returns a node's data and Stat.
    GetData = 4,
    /// Replaces the data.
    SetData = 5,
    /// Returns a node's ACL and Stat.
    #[strum(serialize = "getACL")]
    GetAcl = 6,
    /// Replaces the ACL.
    #[strum(serialize = "setACL")]
    SetAcl = 7,
    /// Returns the names of a node's children.
    GetChildren = 8,
    /// Makes later reads see everything that was committed before it.
    Sync = 9,
    /// Keeps the session alive.
    Ping = 11,
    /// Returns the names of a node's children, and its Stat.
    GetChildren2 = 12,
    /// Compares a version; only inside multi.
    Check = 13,
    /// Several writes as one transaction.
    Multi = 14,
    /// Creates a node and returns its path and Stat.
    Create2 = 15,
    /// Changes the ensemble.
    Reconfig = 16,
    /// Checks whether a watch is registered.
    CheckWatches = 17,
    /// Removes watches.
    RemoveWatches = 18,
    /// Creates a container node, which is deleted after its last child is deleted.
    CreateContainer = 19,
    /// Deletes a container node. Internal to the server.
    DeleteContainer = 20,
    /// Creates a node that is deleted when it has not been modified within its TTL.
    #[strum(serialize = "createTTL")]
    CreateTtl = 21,
    /// Several reads in one request.
    MultiRead = 22,
    /// Adds an identity to the connection (also called setAuth).
    Auth = 100,
    /// Registers watches again after a reconnect.
    SetWatches = 101,
    /// A step of a SASL exchange.
    Sasl = 102,
    /// Returns the paths of this session's ephemeral nodes.
    GetEphemerals = 103,
    /// Returns the number of a node's descendants.
    GetAllChildrenNumber = 104,
    /// Like `SetWatches`, including persistent watches.
    SetWatches2 = 105,
    /// Registers a persistent watch.
    AddWatch = 106,
    /// Returns the connection's identities.
    WhoAmI = 107,
}

impl OpCode {
    /// Every code, for counters and tests.
    pub const ALL: &[OpCode] = OpCode::VARIANTS;

    /// Returns the operation with this number, or `None` if ZooKeeper defines none.
    pub const fn from_wire(raw: i32) -> Option<OpCode> {
        OpCode::from_repr(raw)
    }

    /// Returns the number used in headers and transactions.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }

    /// Returns whether the operation goes through the transaction pipeline and consumes a zxid even if it fails.
    pub const fn is_write(self) -> bool {
        matches!(
            self,
            OpCode::CloseSession
                | OpCode::CreateSession
                | OpCode::Create
                | OpCode::Create2
                | OpCode::CreateContainer
                | OpCode::CreateTtl
                | OpCode::Delete
                | OpCode::DeleteContainer
                | OpCode::SetData
                | OpCode::SetAcl
                | OpCode::Check
                | OpCode::Multi
                | OpCode::Reconfig
        )
    }

    /// Returns whether a client may send this operation as a top-level request. Other operations get UNIMPLEMENTED, and
    /// the connection is closed.
    ///
    /// ZooKeeper also accepts `CreateSession` and `DeleteContainer` from clients. Both are treated as unknown here: the
    /// first would respond with a handshake frame, and the second deletes without checking ACLs.
    pub const fn is_client_request(self) -> bool {
        !matches!(
            self,
            OpCode::CreateSession | OpCode::Error | OpCode::Notification | OpCode::Check | OpCode::DeleteContainer
        )
    }

    /// Returns ZooKeeper's name of the operation, as in its logs and metrics.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips() {
        for &code in OpCode::ALL {
            assert_eq!(OpCode::from_wire(code.to_wire()), Some(code));
        }
    }

    #[test]
    fn names_are_those_of_zookeeper() {
        let ops = [OpCode::GetChildren2, OpCode::GetAcl, OpCode::CreateTtl, OpCode::WhoAmI];
        assert_eq!(ops.map(OpCode::name), ["getChildren2", "getACL", "createTTL", "whoAmI"]);
    }

    #[test]
    fn gaps_in_the_numbers_are_unknown() {
        for raw in (-128..128).filter(|raw| OpCode::ALL.iter().all(|code| code.to_wire() != *raw)) {
            assert_eq!(OpCode::from_wire(raw), None, "{raw}");
        }
        assert_eq!(OpCode::from_wire(10), None);
        assert_eq!(OpCode::from_wire(i32::MIN), None);
    }
}
