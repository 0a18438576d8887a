//! What Ringkeeper's own crates need beyond the documented API. It may change in any release.

pub use crate::core::frames::framed;
pub use crate::core::{Action, Core, Failure, Reply, RequestId, SessionConfig, fuzz_answers};
pub use crate::error::describe_code;
pub use crate::handle::{Attempts, NextChange, Renewal, check_ops};
pub use crate::kinds::{StatAndKind, reported_kind};
pub use crate::pages::{Page, short_first_page};
pub use crate::pipeline::{Pipeline, WriteFailure, Written};
pub use crate::servers::Servers;
pub use crate::wrong_port::{Diagnosis, Port, diagnose};
pub use crate::znodes::{MultiError, decoded, delete, owned_acl, set};

/// The member list that a server reports on its client port.
pub mod roster {
    pub use crate::roster::{COMMAND, Roster, list_addresses};
}

/// The driver that runs a client on real sockets.
pub mod sockets {
    pub use crate::sockets::{Sessions, client, now, run};
}

/// Connections with or without TLS, and the TLS settings of the whole process.
pub mod transport {
    pub use crate::transport::{Stream, process_wide, set_suspended, spread};
    #[cfg(feature = "tls")]
    pub use crate::transport::{enable, explain, server_name, settings};
}

/// The pipelined traversal of a subtree.
pub mod walk {
    pub use crate::walk::{Visit, Walk, WalkDetail, WalkStep, order};
}
