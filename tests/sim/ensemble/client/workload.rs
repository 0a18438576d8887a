//! What the clients of a run do. The workload is drawn from the seed, so that each run concentrates on a few things.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use proto::record::{ControlRequest, NO_MEMBER};
use support::random::Random;

use super::requests::{KINDS, Kind};
use crate::choice::pick_weighted;
use crate::ensemble::{PORT_SHIFT, line, shifted_line};
use crate::faults::ranges::RandomRanges;
use crate::faults::{Profile, disable_random_subset};
use crate::model::request::Request;
use crate::model::{Path, Session};
use crate::schedule::{MILLI, Micros};

/// The number of most recently opened sessions among which one is chosen.
const RECENT_SESSIONS: usize = 4;
/// A session id that no server assigns.
const UNKNOWN_SESSION: Session = 1;
/// The lowest weight of the requests on which a run concentrates.
const FREQUENT_WEIGHT: u32 = 12;
/// The [`Workload::path_weights`] that favour the znodes which may have a quota.
const MOSTLY_LIMITED_PATHS: PathWeights = PathWeights {
    flat: 2,
    nested: 2,
    limited: 5,
};
/// The [`Workload::path_weights`] that favour nested znodes, and avoid quotas.
const MOSTLY_NESTED_PATHS: PathWeights = PathWeights {
    flat: 3,
    nested: 5,
    limited: 0,
};
/// The [`Workload::path_weights`] with which clients use only children of the root.
const ONLY_FLAT_PATHS: PathWeights = PathWeights {
    flat: 1,
    nested: 0,
    limited: 0,
};
/// The [`Workload::mode_weights`] of most runs.
const MOSTLY_PERSISTENT_MODES: ModeWeights = ModeWeights {
    persistent: 12,
    ephemeral: 8,
    reaped: 2,
};
/// The [`Workload::mode_weights`] that keep the leader busy with containers and TTL znodes.
const MOSTLY_REAPED_MODES: ModeWeights = ModeWeights {
    persistent: 4,
    ephemeral: 2,
    reaped: 8,
};
/// The percentage of runs with [`MOSTLY_REAPED_MODES`].
const MOSTLY_REAPED_PERCENT: usize = 20;
/// Every focus. If a run has several, a later one overrides the choices of an earlier one.
const FOCUSES: [Focus; 5] = [
    Focus::Limits,
    Focus::Watches,
    Focus::Access,
    Focus::Sessions,
    Focus::Scans,
];

/// The percentage of reconfigs that change several members.
const SEVERAL_CHANGES_PERCENT: usize = 50;
/// The percentage of reconfigs that only remove members.
const ONLY_REMOVES_PERCENT: usize = 35;
/// The percentage of the other reconfigs that add their server as an observer.
const OBSERVER_PERCENT: usize = 25;
/// The percentage of the other reconfigs that also remove a member.
const ALSO_REMOVES_PERCENT: usize = 15;
/// The percentage of additions of the first server that give it other ports.
const SHIFTED_PORTS_PERCENT: usize = 50;

/// The behaviour of all clients with random requests.
#[derive(Clone, Debug)]
pub struct Workload {
    /// What the run concentrates on.
    focuses: Vec<Focus>,
    /// The maximum time between two steps of a client.
    pub think_time_max: Micros,
    /// Whether all clients take their steps at the same moments, so that their requests race.
    pub steps_in_lockstep: bool,
    /// The percentage of steps in which a client moves to another server.
    pub reconnect_percent: usize,
    /// The percentage of a connection's last bursts that only close the session, which the client then resumes.
    pub late_close_percent: usize,
    /// The percentage of connections that go to the same node as the previous one.
    pub return_percent: usize,
    /// The time in which clients mostly ping. Traffic would hide work that waits for the next request, and faults
    /// would never meet an idle ensemble.
    pub lull: Range<Micros>,
    /// A further lull, for every second client.
    pub partial_lull: Range<Micros>,
    /// The percentage of bursts that consist of writes to one znode and its parent.
    pub series_percent: usize,
    /// The percentage of requests that are reconfigs, if membership is dynamic.
    pub reconfig_percent: usize,
    /// The percentage of steps just before a fault that begin with a reconfig, if membership is dynamic.
    pub pre_fault_reconfig_percent: usize,
    /// The percentage of resumes that request another session timeout.
    pub renegotiation_percent: usize,
    /// The percentage of requests that ask whether the server has one of the client's watches, or its identities.
    pub audit_percent: usize,
    /// The percentage of requests that use the znode in [`Workload::last_path`], its parent or its child.
    pub locality_percent: usize,
    /// In how many of a thousand steps a client falls silent, for about its session timeout.
    pub silence_permille: usize,
    /// The percentage of pings after whose reply a client falls silent at once, before its member has reported them.
    pub last_ping_percent: usize,
    /// The percentage of connections that begin with an auth packet.
    pub early_auth_percent: usize,
    /// The percentage of steps in which a client authenticates on a connection that is in use.
    pub late_auth_percent: usize,
    /// The shortest session timeout that clients request, in ms.
    pub timeout_min_ms: i32,
    /// The relative frequency of each of the [`KINDS`] of requests.
    pub request_weights: [u32; KINDS.len()],
    /// How often requests use each part of the tree.
    pub path_weights: PathWeights,
    /// How often new znodes have each mode.
    pub mode_weights: ModeWeights,
    /// The number of children of the root that clients contend for.
    pub flat_paths: usize,
    /// The percentage of reads that set a watch.
    pub watch_percent: usize,
    /// The percentage of new znodes whose ACL is not the open one.
    pub acl_percent: usize,
    /// The percentage of clients that overload their server.
    pub eager_percent: usize,
    /// The percentage of clients that write large values.
    pub large_writer_percent: usize,
    /// Whether connections use ClickHouse Keeper's extensions.
    pub uses_extensions: bool,
    /// The percentage of steps in which a client sends an operator's request.
    pub control_percent: usize,
    /// How often each kind of an operator's request occurs.
    pub control_weights: ControlWeights,
    /// The sessions that clients have opened with secret passwords.
    pub opened_sessions: OpenedSessions,
    /// The znode of the last request of any client. All clones share it, so that clients contend for that znode.
    pub last_path: Rc<RefCell<Option<Path>>>,
}

/// The relative frequencies of the modes of new znodes.
#[derive(Clone, Copy, Debug)]
pub struct ModeWeights {
    /// Persistent znodes.
    pub persistent: u32,
    /// Ephemeral znodes.
    pub ephemeral: u32,
    /// Containers, and also TTL znodes.
    pub reaped: u32,
}

/// The relative frequencies with which requests use the parts of the tree.
#[derive(Clone, Copy, Debug)]
pub struct PathWeights {
    /// Children of the root.
    pub flat: u32,
    /// Znodes in a deep subtree.
    pub nested: u32,
    /// Znodes that may have a quota.
    pub limited: u32,
}

impl PathWeights {
    /// Returns these weights, of which a random subset may be set to zero.
    fn with_random_subset_disabled(self, random: &mut Random) -> PathWeights {
        let [flat, nested, limited] = disable_random_subset([self.flat, self.nested, self.limited], random);
        PathWeights { flat, nested, limited }
    }
}

/// The relative frequencies of an operator's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControlWeights {
    /// `transfer-leader --to`.
    pub transfer_leader: u32,
    /// `drain`.
    pub drain: u32,
    /// `close-session`.
    pub close_session: u32,
}

/// A kind of an operator's request.
#[derive(Clone, Copy)]
enum Control {
    TransferLeader,
    Drain,
    CloseSession,
}

/// A part of the service. Many bugs need several of its requests and settings together, which independent choices
/// rarely give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Few znodes have many watches, which clients often restore.
    Watches,
    /// ACLs hide znodes and events from clients that authenticate late.
    Access,
    /// Sessions move, fall silent, change their timeouts and end.
    Sessions,
    /// Limits and quotas are low.
    Limits,
    /// Few znodes change while long reads and snapshots of them run in slow, small slices.
    Scans,
}

impl Focus {
    /// Returns the kinds of requests that have at least [`FREQUENT_WEIGHT`].
    fn frequent_requests(self) -> &'static [Kind] {
        use Kind::{
            ChangeWatches, CreateSequential, Delete, List, Multi, MultiRead, Quota, Read, Replace, SetAcl, SetData,
        };

        match self {
            Focus::Watches | Focus::Access => &[Read, List, MultiRead, ChangeWatches, SetData, Delete],
            Focus::Sessions => &[Replace, CreateSequential],
            Focus::Scans => &[MultiRead, List, SetAcl, SetData, Delete, Multi],
            Focus::Limits => &[Quota, MultiRead, Multi, SetData, Delete],
        }
    }
}

/// The sessions that clients have opened, in order. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct OpenedSessions {
    sessions: Rc<RefCell<Vec<Session>>>,
}

impl Default for Workload {
    fn default() -> Workload {
        Workload {
            focuses: Vec::new(),
            reconfig_percent: 7,
            pre_fault_reconfig_percent: 40,
            renegotiation_percent: 0,
            audit_percent: 0,
            locality_percent: 0,
            think_time_max: 60 * MILLI,
            steps_in_lockstep: false,
            reconnect_percent: 0,
            late_close_percent: 0,
            return_percent: 20,
            lull: 0..0,
            partial_lull: 0..0,
            series_percent: 0,
            silence_permille: 0,
            last_ping_percent: 0,
            early_auth_percent: 70,
            late_auth_percent: 0,
            timeout_min_ms: 400,
            request_weights: KINDS.map(|(_, weight)| weight),
            path_weights: PathWeights {
                flat: 5,
                nested: 4,
                limited: 2,
            },
            mode_weights: MOSTLY_PERSISTENT_MODES,
            flat_paths: 8,
            watch_percent: 25,
            acl_percent: 0,
            eager_percent: 15,
            large_writer_percent: 25,
            uses_extensions: false,
            control_percent: 0,
            control_weights: ControlWeights::default(),
            opened_sessions: OpenedSessions::default(),
            last_path: Rc::default(),
        }
    }
}

impl Workload {
    /// Draws the workload of a run under `profile`. It has each focus in `focus_percent` of the runs.
    pub fn draw(random: &mut Random, profile: Profile, focus_percent: usize) -> Workload {
        let defaults = Workload::default();
        let mut workload = Workload {
            think_time_max: random.pick(&[20, 60, 60, 150]) * MILLI,
            reconnect_percent: random.pick(&[0, 0, 1, 4]),
            return_percent: random.pick(&[20, 20, 60]),
            series_percent: random.pick(&[0, 10, 30]),
            renegotiation_percent: random.pick(&[0, 30]),
            audit_percent: random.pick(&[2, 10]),
            locality_percent: random.pick(&[0, 20, 50, 70]),
            silence_permille: random.pick(&[0, 3, 10]),
            late_auth_percent: random.pick(&[0, 3, 20]),
            request_weights: disable_random_subset(defaults.request_weights, random),
            path_weights: defaults.path_weights.with_random_subset_disabled(random),
            flat_paths: random.pick(&[3, 8, 20]),
            watch_percent: random.pick(&[10, 30, 70]),
            acl_percent: random.pick(&[0, 10, 40]),
            large_writer_percent: random.pick(&[0, 30, 30, 100]),
            ..defaults
        };

        // Without creates, there would be nothing to work on.
        let create = Kind::Create as usize;
        workload.request_weights[create] = defaults.request_weights[create];
        if random.chance(MOSTLY_REAPED_PERCENT) {
            workload.mode_weights = MOSTLY_REAPED_MODES;
        }
        for focus in FOCUSES {
            if random.chance(focus_percent) {
                workload.concentrate(focus, random);
            }
        }
        workload.adapt_to(profile, random);
        workload
    }

    /// Returns whether the run concentrates on `focus`, among others.
    pub fn has_focus(&self, focus: Focus) -> bool {
        self.focuses.contains(&focus)
    }

    /// Adjusts the pace and the timeouts of the clients to the faults of `profile`.
    fn adapt_to(&mut self, profile: Profile, random: &mut Random) {
        match profile {
            Profile::Elections => self.reconnect_percent = random.pick(&[1, 4, 8, 15]),
            // Busy clients, with timeouts that outlast an election.
            Profile::Failovers => {
                self.think_time_max = 25 * MILLI;
                self.timeout_min_ms = 3000;
                // Only short connections have late writes with the same xids as new requests.
                self.reconnect_percent = if self.has_focus(Focus::Sessions) {
                    random.pick(&[2, 25])
                } else {
                    let percent_min = random.number_in(0..=1);
                    let percent_max = 4;
                    self.reconnect_percent.clamp(percent_min, percent_max)
                };
            }
            // The run is long, and a client must be patient enough to notice that it waits.
            Profile::Lasting => {
                self.think_time_max = 400 * MILLI;
                self.timeout_min_ms = 2000;
            }
            _ => {}
        }
    }

    /// Makes the clients send only writes, many at a time. A write after a read would wait for the earlier writes.
    pub fn pipeline_writes(&mut self) {
        self.request_weights = [0; KINDS.len()];
        self.request_weights[Kind::Create as usize] = 1;
        self.request_weights[Kind::SetData as usize] = 4;
        self.audit_percent = 0;
        self.series_percent = 0;
        self.eager_percent = 100;
    }

    /// Makes the log grow quickly, so that it has several segments.
    pub fn fill_log(&mut self) {
        self.large_writer_percent = 100;
        // At least half of the requests write a value.
        self.request_weights[Kind::SetData as usize] = self.request_weights.iter().sum();
        // A write that fails is small in the log, so clients use few znodes, which exist and have the open ACL.
        self.path_weights = ONLY_FLAT_PATHS;
        self.flat_paths = 3;
        self.locality_percent = 0;
        self.acl_percent = 0;
    }

    /// Makes clients read large values, and the long list of the root's children.
    pub fn read_large_replies(&mut self) {
        self.fill_log();
        self.flat_paths = 30;
        self.request_weights[Kind::Create as usize] = 4;
        self.request_weights[Kind::Read as usize] = 12;
        self.request_weights[Kind::List as usize] = 8;
    }

    /// Adjusts the workload to `focus`, and makes its requests frequent.
    pub fn concentrate(&mut self, focus: Focus, random: &mut Random) {
        self.focuses.push(focus);
        for kind in focus.frequent_requests() {
            let weight = &mut self.request_weights[*kind as usize];
            *weight = FREQUENT_WEIGHT.max(*weight);
        }

        match focus {
            Focus::Watches => self.stress_watches(random),
            Focus::Access => {
                self.stress_watches(random);
                self.stress_access(random);
            }
            Focus::Sessions => self.stress_sessions(random),
            Focus::Scans => self.stress_scans(),
            Focus::Limits => self.path_weights = MOSTLY_LIMITED_PATHS,
        }
    }

    fn stress_watches(&mut self, random: &mut Random) {
        self.watch_percent = 80;
        self.flat_paths = 3;
        self.audit_percent = 15;
        self.locality_percent = 50;
        self.reconnect_percent = random.pick(&[1, 4, 8]);
    }

    fn stress_access(&mut self, random: &mut Random) {
        self.acl_percent = 45;
        self.early_auth_percent = 40;
        self.late_auth_percent = random.pick(&[5, 20]);
        self.request_weights[Kind::SetAcl as usize] = 10;
    }

    fn stress_sessions(&mut self, random: &mut Random) {
        self.reconnect_percent = random.pick(&[2, 10]);
        self.late_close_percent = random.pick(&[0, 30]);
        self.silence_permille = random.pick(&[5, 20]);
        self.renegotiation_percent = random.pick(&[0, 50, 50]);
        self.request_weights[Kind::Close as usize] = 3;
    }

    fn stress_scans(&mut self) {
        self.flat_paths = 2;
        self.path_weights = MOSTLY_NESTED_PATHS;
        self.acl_percent = 20;
        self.watch_percent = 50;
        self.think_time_max = 30 * MILLI;
        self.series_percent = 30;
        self.request_weights[Kind::MultiRead as usize] = 30;
    }

    /// Lets connections use Keeper's extensions, most of which are for nested znodes.
    pub fn use_extensions(&mut self) {
        self.uses_extensions = true;
        self.path_weights.nested = 12;
    }

    /// Chooses the request of `transfer-leader --to`, `drain` or `close-session`.
    pub fn choose_control(&self, servers: usize, random: &mut Random) -> Request {
        let member = random.number_in(1..=servers) as i64;
        let transfer = |successor, draining| ControlRequest::TransferLeader {
            successor,
            draining,
            unchecked: Vec::new(),
            is_dry_run: false,
        };

        let controls = [
            (Control::TransferLeader, self.control_weights.transfer_leader),
            (Control::Drain, self.control_weights.drain),
            (Control::CloseSession, self.control_weights.close_session),
        ];
        let request = match pick_weighted(random, controls) {
            Control::TransferLeader => transfer(member, Vec::new()),
            Control::Drain => transfer(NO_MEMBER, vec![member]),
            Control::CloseSession => ControlRequest::CloseSession {
                session: self.opened_sessions.choose(random) as i64,
                is_dry_run: false,
            },
        };
        Request::Control(proto::jute::encode(&request))
    }
}

impl OpenedSessions {
    /// Adds a new session.
    pub fn add(&self, session: Session) {
        self.sessions.borrow_mut().push(session);
    }

    /// Chooses a recent session, or else one that does not exist.
    pub fn choose(&self, random: &mut Random) -> Session {
        let sessions = self.sessions.borrow();
        if sessions.is_empty() {
            return UNKNOWN_SESSION;
        }
        let recent = &sessions[sessions.len().saturating_sub(RECENT_SESSIONS)..];
        random.pick(recent)
    }
}

/// Returns the reconfig that makes the last server a voter.
pub fn add_last_server(servers: usize) -> Request {
    Request::Reconfig {
        joining: Some(line(servers - 1, "participant")),
        leaving: None,
    }
}

/// Chooses a reconfig. The quorums of two lists can be disjoint only if the lists differ in several members.
pub fn choose_reconfig(servers: usize, random: &mut Random) -> Request {
    let node = random.below(servers);
    let sid = node + 1;
    let next_sid = sid + 1;
    let changes_several = random.chance(SEVERAL_CHANGES_PERCENT);
    let only_removes = random.chance(ONLY_REMOVES_PERCENT);
    if only_removes {
        let leaving = if changes_several {
            format!("{sid},{next_sid}")
        } else {
            sid.to_string()
        };
        return Request::Reconfig {
            joining: None,
            leaving: Some(leaving),
        };
    }

    let role = if random.chance(OBSERVER_PERCENT) {
        "observer"
    } else {
        "participant"
    };
    // Only the first server ever changes its ports. Two servers that missed each other's change could never connect
    // again.
    let shift = if node == 0 && random.chance(SHIFTED_PORTS_PERCENT) {
        PORT_SHIFT
    } else {
        0
    };
    let mut joining = Vec::new();
    if changes_several {
        joining.extend((0..node).map(|earlier| line(earlier, "participant")));
    }
    joining.push(shifted_line(node, role, shift));

    let also_removes = random.chance(ALSO_REMOVES_PERCENT);
    let leaving = also_removes.then(|| next_sid.to_string());
    Request::Reconfig {
        joining: Some(joining.join(",")),
        leaving,
    }
}
