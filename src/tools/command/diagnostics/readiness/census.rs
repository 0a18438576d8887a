//! Reads the stat of every znode at a limited rate, and keeps only sums and extremes.

use std::collections::HashMap;
use std::num::NonZeroU32;

use client::internal::walk::{Visit, Walk, WalkDetail};
use client::{Client, ClientError, members};
use futures_lite::future;
use proto::record::Acl;
use tree::code::Code;
use tree::{java, memory, quota};
use zab::config::EnsembleConfig;

use crate::error::CommandError;
use crate::options::client::ClientArguments;

/// The znode whose ACL makes administrators.
pub(super) const CONFIG: &str = "/zookeeper/config";
/// The znode below which the data decides whether ZooKeeper can load a znode.
const BUILT_IN: &str = "/zookeeper";
/// The most paths that a finding names.
const EXAMPLES_MAX: usize = 5;
/// The number of znodes after which the rate is checked, and the progress is reported.
const BATCH_LEN: u64 = 100;

/// What one session has seen of the tree.
#[derive(Default)]
pub(super) struct Census {
    /// Why it has ended early.
    pub failure: Option<String>,
    /// The member list, if `/zookeeper/config` has one and may be read.
    pub list: Option<EnsembleConfig>,
    pub config_acl: Option<Vec<Acl<'static>>>,
    pub znodes: u64,
    pub path_bytes: u64,
    pub value_bytes: u64,
    /// The memory that Ringkeeper needs for those znodes.
    pub memory_bytes: u64,
    pub largest_value: Extreme,
    pub longest_list: Extreme,
    /// The number of ephemeral znodes of each session.
    ephemerals: HashMap<i64, u64>,
    /// The subtrees that the caller may not read.
    pub unreadable: Paths,
    /// The znodes that would crash ZooKeeper.
    pub fatal_to_java: Paths,
}

/// The highest size, and its znode.
#[derive(Default)]
pub(super) struct Extreme {
    pub size: u64,
    pub path: String,
}

/// A number of paths, with the first few.
#[derive(Default)]
pub(super) struct Paths {
    pub count: u64,
    examples: Vec<String>,
}

impl Census {
    /// Opens a session, and reads at most `rate` znodes per second. `on_progress` gets the number so far.
    pub(super) fn take(arguments: &ClientArguments, rate: NonZeroU32, on_progress: &dyn Fn(u64)) -> Census {
        let mut census = Census::default();
        let client = arguments.client();
        let reading = async { Ok::<_, CommandError>(census.read(&client, rate, on_progress).await?) };
        let outcome = arguments.drive(&client, future::or(reading, arguments.fail_if_unreachable(&client)));
        census.failure = outcome.err().map(|error| error.text);
        census
    }

    /// Returns whether every znode was read.
    pub(super) fn is_complete(&self) -> bool {
        self.failure.is_none() && self.unreadable.count == 0
    }

    /// Returns the most ephemeral znodes of one session.
    pub(super) fn ephemerals_max(&self) -> u64 {
        self.ephemerals.values().copied().max().unwrap_or(0)
    }

    async fn read(&mut self, client: &Client, rate: NonZeroU32, on_progress: &dyn Fn(u64)) -> Result<(), ClientError> {
        self.list = members::current(client).await.ok();
        self.config_acl = client.get_acl(CONFIG).await.ok().flatten().map(|(acl, _)| acl);

        let began = client.now();
        let mut steps = 0;
        for (root, detail) in [("", WalkDetail::Stat), (BUILT_IN, WalkDetail::Data)] {
            let mut walk = Walk::new(client, root, detail);
            loop {
                match walk.next_node().await {
                    Ok(None) => break,
                    Ok(Some(visit)) if root.is_empty() && visit.path == BUILT_IN => walk.skip(),
                    Ok(Some(visit)) => {
                        if !self.add(&format!("{root}{}", visit.path), &visit) {
                            walk.skip();
                        }
                    }
                    Err(ClientError::Refused { code, path }) if code == Code::NoAuth => {
                        self.unreadable.add(&path);
                    }
                    Err(error) => return Err(error),
                }
                steps += 1;
                if steps % BATCH_LEN == 0 {
                    on_progress(self.znodes);
                    let due_ms = steps * 1_000 / u64::from(rate.get());
                    client.sleep_until(began.plus(due_ms.cast_signed())).await;
                }
            }
        }
        Ok(())
    }

    /// Adds a znode. Returns whether its descendants are of interest, which those of a too deep one are not.
    fn add(&mut self, path: &str, visit: &Visit) -> bool {
        let value_len = visit.stat.data_length.unsigned_abs() as usize;
        let name = path.rsplit('/').next().unwrap_or_default();
        self.znodes += 1;
        self.path_bytes += path.len() as u64;
        self.value_bytes += value_len as u64;
        self.memory_bytes += memory::of_node_with(name.len(), value_len);
        self.largest_value.offer(value_len as u64, path);
        self.longest_list.offer(visit.child_count() as u64, path);
        if visit.stat.ephemeral_owner != 0 {
            *self.ephemerals.entry(visit.stat.ephemeral_owner).or_default() += 1;
        }

        let is_fatal = java::is_fatal_to_load(path, visit.data.as_deref());
        if is_fatal {
            self.fatal_to_java.add(path);
        }
        !is_fatal || path.starts_with(quota::ROOT)
    }
}

impl Extreme {
    fn offer(&mut self, size: u64, path: &str) {
        if size > self.size || self.path.is_empty() {
            self.size = size;
            self.path = shortened(path);
        }
    }
}

impl Paths {
    fn add(&mut self, path: &str) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(shortened(path));
        }
    }

    /// Returns the first paths, and how many more there are.
    pub(super) fn describe(&self) -> String {
        match self.count - self.examples.len() as u64 {
            0 => self.examples.join(", "),
            more => format!("{} and {more} more", self.examples.join(", ")),
        }
    }
}

/// Returns a path for a report. That of the root is empty in a walk.
fn shortened(path: &str) -> String {
    const LEN_MAX: usize = 200;
    match path.char_indices().nth(LEN_MAX) {
        _ if path.is_empty() => "/".to_owned(),
        None => path.to_owned(),
        Some((end, _)) => format!("{}… ({} levels)", &path[..end], path.matches('/').count()),
    }
}
