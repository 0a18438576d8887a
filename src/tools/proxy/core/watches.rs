//! A session's watches, as its member has them.
//!
//! A watch is entered at the reply that confirms it, and removed at its event or by removeWatches. A watch whose event
//! the member withheld for lack of READ permission stays in the table, as it does in the client.

use std::borrow::Cow;
use std::collections::BTreeMap;

use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::{
    AddWatchRequest, GetDataRequest, RemoveWatchesRequest, SetWatches, SetWatches2, WatchList, WatcherEvent,
};
use tree::code::Code;
use tree::watch::{Watch, WatcherType};
use tree::watch_fire::EventKind;

/// The kinds of watch on a path, as bits, in the order of the lists of setWatches2. A watch that `exists` set on an
/// existing node counts as `DATA`. If it were restored as `EXIST`, the member would report that the node was created.
const DATA: u8 = 1;
const EXIST: u8 = 2;
const CHILD: u8 = 4;
const PERSISTENT: u8 = 8;
const RECURSIVE: u8 = 16;
const NONE: u8 = 0;
const LISTS: [u8; 5] = [DATA, EXIST, CHILD, PERSISTENT, RECURSIVE];

/// The memory of an entry beyond its path, roughly.
const ENTRY_BYTES: usize = 48;

/// The size of the paths in one request that restores watches, as in the Java client.
pub(crate) const BATCH_BYTES_MAX: usize = 128 * 1024;

/// The watches of one session.
#[derive(Default)]
pub(crate) struct Watches {
    by_path: BTreeMap<Box<str>, u8>,
    bytes: usize,
    /// The number of paths with a persistent or recursive watch.
    persistent_count: usize,
}

impl Watches {
    /// Returns whether the session has no watch.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    /// Returns roughly how much memory the table uses.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a watch is persistent. setWatches reports nothing that such a watch has missed.
    pub(crate) fn has_persistent(&self) -> bool {
        self.persistent_count > 0
    }

    /// Returns whether a missing node is watched. setWatches does not report one that was created and deleted.
    pub(crate) fn awaits_creation(&self) -> bool {
        self.by_path.values().any(|kinds| kinds & EXIST != 0)
    }

    /// Enters the watches of a client's own setWatches when it is sent, because their events can precede its reply.
    /// Returns `None` if the table cannot represent them.
    pub(crate) fn on_set_watches(&mut self, op: OpCode, body: &[u8]) -> Option<()> {
        let lists = if op == OpCode::SetWatches2 {
            let request: SetWatches2<'_> = decode(body).ok()?;
            vec![
                request.data_watches,
                request.exist_watches,
                request.child_watches,
                request.persistent_watches,
                request.persistent_recursive_watches,
            ]
        } else {
            let request: SetWatches<'_> = decode(body).ok()?;
            vec![request.data_watches, request.exist_watches, request.child_watches]
        };

        for (kind, paths) in LISTS.into_iter().zip(lists) {
            for path in paths? {
                self.add(&path?, kind);
            }
        }
        Some(())
    }

    /// Updates the table for an answered request. Returns `None` if the table cannot represent its effect.
    pub(crate) fn on_reply(&mut self, op: OpCode, body: &[u8], err: i32) -> Option<()> {
        match op {
            OpCode::Exists if err == Code::NoNode => self.on_read(body, EXIST)?,
            OpCode::SetWatches | OpCode::SetWatches2 if err != 0 => return None,
            _ if err != 0 => {}
            OpCode::Exists | OpCode::GetData => self.on_read(body, DATA)?,
            OpCode::GetChildren | OpCode::GetChildren2 => self.on_read(body, CHILD)?,
            OpCode::AddWatch => {
                let request: AddWatchRequest<'_> = decode(body).ok()?;
                let kind = if Watch::from_add_mode(request.mode)? == Watch::Persistent {
                    PERSISTENT
                } else {
                    RECURSIVE
                };
                self.add(&request.path?, kind);
            }
            OpCode::RemoveWatches => {
                let request: RemoveWatchesRequest<'_> = decode(body).ok()?;
                let kinds = match WatcherType::from_wire(request.watcher_type)? {
                    WatcherType::Children => CHILD,
                    WatcherType::Data => DATA | EXIST,
                    WatcherType::Any => u8::MAX,
                    WatcherType::Persistent => PERSISTENT,
                    WatcherType::PersistentRecursive => RECURSIVE,
                };
                self.remove(&request.path?, kinds);
            }
            _ => {}
        }
        Some(())
    }

    /// Enters the watch that a read has set, if any. All reads that can set a watch have the record of getData, which
    /// ends with the watch flag.
    fn on_read(&mut self, body: &[u8], kind: u8) -> Option<()> {
        let request: GetDataRequest<'_> = decode(body).ok()?;
        if request.watch {
            // A member keeps a single watch per path for getData and exists. The new kind therefore replaces both
            // `DATA` and `EXIST`, because the latest read shows whether the node exists.
            let replaced = if kind == CHILD { NONE } else { DATA | EXIST };
            self.change(&request.path, kind, replaced);
        }
        Some(())
    }

    /// Removes the one-shot watches that an event consumes. Returns whether there were any.
    pub(crate) fn on_event(&mut self, event: &WatcherEvent<'_>) -> bool {
        let consumed = match event.event {
            kind if kind == EventKind::ChildrenChanged.to_wire() => CHILD,
            kind if kind == EventKind::Deleted.to_wire() => DATA | EXIST | CHILD,
            _ => DATA | EXIST,
        };
        self.remove(&event.path, consumed)
    }

    fn add(&mut self, path: &str, kind: u8) {
        self.change(path, kind, NONE);
    }

    /// Removes kinds of watch from a path. Returns whether it had any of them.
    fn remove(&mut self, path: &str, kinds: u8) -> bool {
        let before = self.change(path, NONE, kinds);
        before & kinds != 0
    }

    /// Removes and then adds kinds of watch on a path. Returns the kinds that it had before.
    fn change(&mut self, path: &str, added: u8, removed: u8) -> u8 {
        let before = self.by_path.get(path).copied().unwrap_or(NONE);
        let after = (before & !removed) | added;
        if after == before {
            return before;
        }

        let is_persistent = |kinds: u8| kinds & (PERSISTENT | RECURSIVE) != 0;
        match (is_persistent(before), is_persistent(after)) {
            (false, true) => self.persistent_count += 1,
            (true, false) => self.persistent_count -= 1,
            _ => {}
        }

        let entry_bytes = path.len() + ENTRY_BYTES;
        if before == NONE {
            self.bytes += entry_bytes;
        }
        if after == NONE {
            self.bytes -= entry_bytes;
            self.by_path.remove(path);
        } else {
            self.by_path.insert(path.into(), after);
        }
        before
    }

    /// Returns the watches in batches that each fit into one request. There is at least one batch.
    pub(crate) fn batches(&self, relative_zxid: i64) -> Vec<SetWatches2<'_>> {
        let mut batches = Vec::new();
        let mut lists = <[Vec<_>; LISTS.len()]>::default();
        let mut batch_bytes = 0;
        for (path, kinds) in &self.by_path {
            for (index, kind) in LISTS.into_iter().enumerate() {
                if kinds & kind == 0 {
                    continue;
                }
                if batch_bytes > 0 && batch_bytes + path.len() > BATCH_BYTES_MAX {
                    let full = std::mem::take(&mut lists);
                    batches.push(batch(relative_zxid, full.map(Some)));
                    batch_bytes = 0;
                }
                lists[index].push(Some(Cow::Borrowed(&**path)));
                batch_bytes += size_of::<i32>() + path.len();
            }
        }
        batches.push(batch(relative_zxid, lists.map(Some)));
        batches
    }
}

fn batch(relative_zxid: i64, lists: [WatchList<'_>; 5]) -> SetWatches2<'_> {
    let [
        data_watches,
        exist_watches,
        child_watches,
        persistent_watches,
        persistent_recursive_watches,
    ] = lists;
    SetWatches2 {
        relative_zxid,
        data_watches,
        exist_watches,
        child_watches,
        persistent_watches,
        persistent_recursive_watches,
    }
}
