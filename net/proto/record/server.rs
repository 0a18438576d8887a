//! Records that do not concern a znode: sync, reconfig and bare error codes.

use std::borrow::Cow;

use crate::jute::records;

records! {
    /// Waits until the client's server has applied everything that the leader has committed.
    SyncRequest<'a> {
        /// Unused. Echoed in the response, even if null.
        path: Option<Cow<'a, str>>,
    }

    /// The response to sync.
    SyncResponse<'a> {
        /// The path from the request.
        path: Option<Cow<'a, str>>,
    }

    /// Changes the ensemble's members, either incrementally or by replacing all of them.
    ReconfigRequest<'a> {
        /// Servers to add or change, separated by commas.
        joining_servers: Option<Cow<'a, str>>,
        /// Ids of servers to remove, separated by commas.
        leaving_servers: Option<Cow<'a, str>>,
        /// The complete new membership, as an alternative to the two lists above.
        new_members: Option<Cow<'a, str>>,
        /// The expected version of the current configuration, or -1 for any.
        cur_config_id: i64,
    }

    /// An error code as a record: an error among a multi's results, or 0 in the response to addWatch.
    ErrorResponse {
        /// The error code, or 0 for success.
        err: i32,
    }
}
