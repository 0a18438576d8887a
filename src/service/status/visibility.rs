//! Removes from a report the names of znodes that its reader may not see.
//!
//! Invariant: a reader sees a path only if it may read every znode on that path, as it would have to in order to find
//! the path with `getChildren`.

use std::collections::BTreeSet;

use runtime::request_channel::RequestChannel;
use runtime::work;
use tree::acl::{Identity, perms};
use tree::code::Code;
use tree::path::ROOT;
use tree::scheme::Schemes;
use tree::tree::Tree;

use crate::status_report::StatusReport;

/// The most components of a path that are checked, which bounds the work for one path. Deeper znodes count as
/// protected.
const DEPTH_MAX: usize = 256;

/// The channel through which other threads ask how far a reader can follow paths. The reply has each path again.
pub type ReachQueries = RequestChannel<ReachQuery, Vec<(String, Reach)>>;

/// A request for the [`Reach`] of a reader on each of several paths.
#[derive(Debug)]
pub struct ReachQuery {
    /// The reader's identities.
    pub identities: Vec<Identity>,
    /// The paths, which need not be valid.
    pub paths: Vec<String>,
}

/// How far a reader can follow a path from the root.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reach {
    /// The length of the path of the last znode that exists and may be read. It is 0 for the root, and for none.
    readable_len: usize,
    /// Whether the next znode exists, and may not be read.
    is_refused: bool,
}

impl Reach {
    /// Follows `path` as a client with `identities`.
    pub fn of(path: &str, tree: &Tree, identities: &[Identity], schemes: &Schemes) -> Reach {
        let component_ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let mut readable_len = 0;
        for (depth, end) in component_ends.enumerate() {
            let prefix = if end == 0 { ROOT } else { &path[..end] };
            work::charge(work::units_of_item(prefix.len()));
            let is_refused = match tree.readable(prefix, identities, schemes) {
                Ok(_) if depth <= DEPTH_MAX => {
                    readable_len = end;
                    continue;
                }
                Err(Code::NoNode) => false,
                Ok(_) | Err(_) => true,
            };
            return Reach {
                readable_len,
                is_refused,
            };
        }
        Reach {
            readable_len,
            is_refused: false,
        }
    }

    /// Whether a znode on the path may not be read. This decides about watches and ephemerals, which end with their
    /// znodes.
    pub fn is_refused(self) -> bool {
        self.is_refused
    }

    /// Whether `path` may be shown although it was recorded in the past. A path whose parent is gone may not, because
    /// that parent may have been protected.
    pub fn shows_past(self, path: &str) -> bool {
        let missing_components = path[self.readable_len..].matches('/').count();
        !self.is_refused && missing_components <= 1
    }

    /// Returns the start of `path` that the reader can follow. It is empty for the root.
    pub fn readable_part(self, path: &str) -> &str {
        &path[..self.readable_len]
    }
}

impl StatusReport {
    /// Returns the paths of the report's watches and ephemerals.
    pub fn paths(&self) -> BTreeSet<&str> {
        let watchers = self.frontends.iter().flat_map(|frontend| &frontend.by_session);
        let of_sessions = watchers.chain(&self.ephemerals).flat_map(|(_, paths)| paths);
        let watched = self.frontends.iter().flat_map(|frontend| &frontend.by_path);
        let all = of_sessions.chain(watched.map(|(path, _)| path));
        all.map(String::as_str).collect()
    }

    /// Removes the watches and ephemerals at the `hidden` paths.
    pub fn hide_paths(&mut self, hidden: &BTreeSet<String>) {
        for frontend in &mut self.frontends {
            frontend.by_path.retain(|(path, _)| !hidden.contains(path));
            for (_, paths) in &mut frontend.by_session {
                paths.retain(|path| !hidden.contains(path));
            }
        }
        self.ephemerals.retain_mut(|(_, paths)| {
            paths.retain(|path| !hidden.contains(path));
            !paths.is_empty()
        });
    }

    /// Removes the quotas that a reader may not read. If it may not list the root, removes all metrics that are named
    /// after top-level znodes. `identities` is `None` if the server would answer none of its reads.
    pub fn hide_metrics(&mut self, identities: Option<&[Identity]>, schemes: &Schemes) {
        match identities {
            Some(identities) if schemes.allow(&self.root_acl, perms::READ, identities) => {
                self.quotas.retain(|quota| quota.is_readable(identities, schemes));
            }
            _ => {
                self.metrics.clear_namespaces();
                self.quotas.clear();
            }
        }
    }
}
