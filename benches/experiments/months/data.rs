//! Values that grow and shrink, written by one session that lives for as long as the members let it.
//!
//! The load has ten months. In each, the session fills a new top-level znode with values of that month's length,
//! rewrites them with other lengths, and deletes nine tenths at random. The survivors stay until the end, scattered over
//! the memory that the others have used.

use std::io;
use std::time::Duration;

use support::random::Random;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, Reader, Writer, opcode, record};

use super::client::{Client, Endpoints, PERSISTENT_WATCH, Port, set_acl};
use super::pacer::{self, Tally};
use super::variant::SNAP_COUNT;

const INTERVAL: Duration = Duration::from_millis(200);
/// The length of each month's new values.
const VALUE_LENS: [usize; 10] = [100, 1_000, 10_000, 300, 3_000, 30_000, 30, 2_000, 500, 5_000];
/// Each month creates, rewrites and deletes.
const PHASES: usize = 3;
/// One step writes one batch of znodes in a multi. A batch has at most this many bytes and znodes.
const BATCH_BYTES_MAX: usize = 256 << 10;
const BATCH_NODES_MAX: usize = 400;
const SURVIVOR_PERCENT: usize = 10;
/// The type of `removeWatches` for any watch.
const ANY_WATCH: i32 = 3;
/// The snapshots that a server keeps, and one more, because a snapshot that is due during another is skipped.
const SNAPSHOTS_TO_REPLACE: usize = 4;

type Ops = Vec<(i32, Vec<u8>)>;

/// Runs the load for `duration`.
pub(crate) fn run(endpoints: &Endpoints, duration: Duration) -> Tally {
    let planned = pacer::step_count(INTERVAL, duration);
    let batches = planned.div_ceil(VALUE_LENS.len() * PHASES);
    let mut tally = Tally::new("Batches of values", planned);
    let mut random = Random::new(2);
    let mut session = LongSession::new(endpoints);

    for step in pacer::steps(INTERVAL, duration) {
        let batch = Batch {
            month: step / (batches * PHASES),
            number: step % batches,
        };
        let ops = match step / batches % PHASES {
            0 => batch.creates(),
            1 => batch.rewrites(&mut random),
            _ => batch.deletes(&mut random),
        };
        let result = session.retry(|client| {
            touch(client, &batch.folder(), step)?;
            client.multi(&ops)
        });
        tally.add(result.and_then(|is_applied| {
            let refused = || io::Error::other("a multi was refused, or applied before its retry");
            is_applied.then_some(()).ok_or_else(refused)
        }));
    }
    tally
}

/// Deletes every znode outside `/zookeeper`.
pub(crate) fn empty_tree(endpoints: &Endpoints) -> io::Result<()> {
    let mut session = LongSession::new(endpoints);
    // Sessions expire meanwhile, so a multi can fail.
    session.retry(|client| {
        delete_children(client, "")?;
        match children(client, "")?.len() {
            0 => Ok(()),
            count => Err(io::Error::other(format!("{count} top-level znodes cannot be deleted"))),
        }
    })
}

/// Writes to the root until the snapshots of the old tree, and the log that they need, may be purged.
pub(crate) fn replace_snapshots(endpoints: &Endpoints) -> io::Result<()> {
    let mut session = LongSession::new(endpoints);
    let set = record::set_data("/", b"", ANY_VERSION);
    for _ in 0..SNAPSHOTS_TO_REPLACE * SNAP_COUNT / BATCH_NODES_MAX {
        session.retry(|client| client.repeat(opcode::SET_DATA, &set, BATCH_NODES_MAX))?;
    }
    Ok(())
}

/// A session that is replaced only when one of its requests fails.
struct LongSession<'e> {
    endpoints: &'e Endpoints,
    client: Option<Client>,
    member: usize,
}

impl<'e> LongSession<'e> {
    fn new(endpoints: &'e Endpoints) -> Self {
        Self {
            endpoints,
            client: None,
            member: 0,
        }
    }

    fn retry<T>(&mut self, mut requests: impl FnMut(&mut Client) -> io::Result<T>) -> io::Result<T> {
        self.endpoints.retry(self.member, |member| {
            let mut client = match self.client.take() {
                Some(client) => client,
                None => self.endpoints.open(member, Port::Tls)?,
            };
            let result = requests(&mut client)?;
            self.client = Some(client);
            self.member = member;
            Ok(result)
        })
    }
}

/// The znodes that one step writes. They are the children of one folder.
struct Batch {
    month: usize,
    number: usize,
}

impl Batch {
    fn folder(&self) -> String {
        format!("/month-{}/{}", self.month, self.number)
    }

    fn value_len(&self) -> usize {
        VALUE_LENS[self.month]
    }

    fn paths(&self) -> impl Iterator<Item = String> {
        let count = (BATCH_BYTES_MAX / self.value_len()).min(BATCH_NODES_MAX);
        (0..count).map(|index| format!("{}/{index}", self.folder()))
    }

    fn creates(&self) -> Ops {
        let create = |path: &str, data: &[u8]| (opcode::CREATE, record::create(path, data, PERSISTENT));
        let mut ops = Vec::new();
        if self.number == 0 {
            ops.push(create(&format!("/month-{}", self.month), b""));
        }
        ops.push(create(&self.folder(), b""));

        let value = vec![b'a'; self.value_len()];
        ops.extend(self.paths().map(|path| create(&path, &value)));
        ops
    }

    /// Gives each value a random length of up to twice its first.
    fn rewrites(&self, random: &mut Random) -> Ops {
        let mut ops = Vec::new();
        for path in self.paths() {
            let value = vec![b'b'; random.below(2 * self.value_len())];
            ops.push((opcode::SET_DATA, record::set_data(&path, &value, ANY_VERSION)));
        }
        ops
    }

    fn deletes(&self, random: &mut Random) -> Ops {
        let doomed = self.paths().filter(|_| !random.chance(SURVIVOR_PERCENT));
        doomed.map(|path| delete(&path)).collect()
    }
}

/// Changes a folder's ACL, sets a one-shot watch on it, and adds and removes a persistent one. The error codes are
/// ignored, because the folder does not exist before its first step.
fn touch(client: &mut Client, folder: &str, step: usize) -> io::Result<()> {
    let with_mode = |mode| Writer::new().string(folder).int(mode).done();
    _ = client.request(opcode::SET_ACL, &set_acl(folder, &format!("owner-{step}")))?;
    _ = client.request(opcode::ADD_WATCH, &with_mode(PERSISTENT_WATCH))?;
    _ = client.request(opcode::REMOVE_WATCHES, &with_mode(ANY_WATCH))?;
    _ = client.request(opcode::GET_CHILDREN, &record::read(folder, true))?;
    Ok(())
}

fn delete(path: &str) -> (i32, Vec<u8>) {
    (opcode::DELETE, record::delete(path, ANY_VERSION))
}

/// Tries to delete the descendants of `parent`, which is empty for the root.
fn delete_children(client: &mut Client, parent: &str) -> io::Result<()> {
    for paths in children(client, parent)?.chunks(BATCH_NODES_MAX) {
        let ops: Ops = paths.iter().map(|path| delete(path)).collect();
        if client.multi(&ops)? {
            continue;
        }
        for path in paths {
            delete_children(client, path)?;
            client.multi(&[delete(path)])?;
        }
    }
    Ok(())
}

/// Returns the paths of the children of `parent`, except for `/zookeeper`. A missing znode has none.
fn children(client: &mut Client, parent: &str) -> io::Result<Vec<String>> {
    let path = if parent.is_empty() { "/" } else { parent };
    let Ok(reply) = client.request(opcode::GET_CHILDREN, &record::read(path, false))? else {
        return Ok(Vec::new());
    };
    let names = Reader::new(&reply).vector(Reader::string).flatten();
    let names = names.ok_or(io::ErrorKind::InvalidData)?;
    let paths = names.iter().map(|name| format!("{parent}/{name}"));
    Ok(paths.filter(|path| path != "/zookeeper").collect())
}
