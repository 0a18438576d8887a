//! The sequence counter of a znode, from which the names of its sequential children get their numbers.
//!
//! The counter is the number of children ever created. A copy that was made znode by znode therefore has a counter
//! that is behind the numbers of its children, and its next names would be out of order or already in use.

use client::internal::{Attempts, MultiError, delete};
use client::{Client, ClientError, CreateMode};
use proto::record::Stat;
use tree::code::Code;

use crate::ephemerals::{DIGITS, sequence_number};
use crate::reads::NO_WATCH;

/// The largest distance by which [`advance`] moves a counter. It is limited because each step costs the server a create
/// and a delete.
pub const GAP_MAX: i64 = 10_000_000;
/// The size of one transaction, far below the default `jute.maxbuffer`.
const BATCH_BYTES: usize = 64 << 10;
/// The encoded size of a create and a delete, without their paths.
const STEP_BYTES: usize = 100;

/// Returns the number that the next sequential child gets, which is the number of children ever created. `cversion` is
/// creates plus deletes, and `num_children` is creates minus deletes, so their sum is twice the creates.
pub fn next_number(parent: &Stat) -> i64 {
    let twice_creates = parent.cversion.wrapping_add(parent.num_children);
    i64::from(twice_creates.cast_unsigned() / 2)
}

/// Advances the counter of `parent` to the number after that of its last child, if it is behind.
pub(crate) async fn catch_up(client: &Client, parent: &str) -> Result<(), ClientError> {
    let names = client.children(parent, NO_WATCH).await?.unwrap_or_default();
    let Some(last) = names.iter().filter_map(|name| sequence_number(name)).max() else {
        return Ok(());
    };
    if advance(client, parent, last + 1).await? {
        return Ok(());
    }
    let problem = format!(
        "its sequence counter is more than {GAP_MAX} behind its child numbered {last}, probably because it is a copy; \
         read the remaining data, and use a new path"
    );
    Err(ClientError::invalid_data(parent, problem))
}

/// Advances the counter of `parent` to `wanted`, if it is behind. Returns false, and stops, if the counter is more than
/// [`GAP_MAX`] behind.
///
/// No request sets the counter. So each step creates a sequential child, and deletes it by its expected name in the
/// same transaction. No client ever lists that child, and the transaction fails if another client has advanced the
/// counter first.
///
/// # Errors
/// If `parent` does not exist, the server rejects a request, or every attempt loses its connection.
pub async fn advance(client: &Client, parent: &str, wanted: i64) -> Result<bool, ClientError> {
    let prefix = format!("{}/skipped-", parent.trim_end_matches('/'));
    let steps_max = BATCH_BYTES.div_ceil(STEP_BYTES + 2 * prefix.len());
    // The counter and the error code of the last rejected transaction.
    let mut refused = None;
    let mut attempts = Attempts::default();
    loop {
        client.sync(parent).await?;
        let Some(stat) = client.exists(parent, NO_WATCH).await? else {
            return Err(ClientError::refused(Code::NoNode.to_i32(), parent));
        };
        let next = next_number(&stat);
        if next >= wanted {
            return Ok(true);
        }
        if wanted - next > GAP_MAX {
            return Ok(false);
        }
        // A rejection is expected if another client has advanced the counter first. If the counter is still where it
        // was, the rejection had another cause, and a retry would fail again.
        if let Some((refused_at, code)) = refused
            && refused_at == next
        {
            return Err(ClientError::refused(code, parent));
        }

        let step = |number| {
            let create = client.create_op(prefix.as_str(), &[], CreateMode::PersistentSequential);
            [create, delete(format!("{prefix}{number:0DIGITS$}"))]
        };
        let steps = (next..wanted).take(steps_max).flat_map(step).collect();
        attempts.check_limit()?;
        match client.multi(steps).await {
            Ok(_) => attempts = Attempts::default(),
            Err(MultiError::Refused { code, .. }) => refused = Some((next, code)),
            Err(MultiError::ConnectionLoss) => attempts.count_and_wait(client).await?,
            Err(MultiError::SessionLost) => {}
        }
    }
}
