//! A server on a modelled cloud volume is killed, or loses its power, while writes to its log are in flight.
//!
//! In each round, several sessions create numbered znodes below a new parent until the server fails. The rounds
//! alternate between a kill and a power cut. The driver changes after two rounds, and the file system after four.
//!
//! Invariant: a restarted server has every acknowledged write. It has a prefix of each session's writes, and a prefix
//! of the order of all writes. Whatever one restart has kept or dropped, all later ones keep or drop too.
//!
//! `RINGKEEPER_ROUNDS` (default 8) and `RINGKEEPER_SEED` (default 1) set the number of rounds and the seed. The seed
//! does not determine the timing, so it cannot replay a failure.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use support::client::Session;
use support::disk::FileSystem;
use support::driver::Driver;
use support::random::Random;
use support::server::{Server, Settings};
use support::volume::{Cut, Model, Pause, Volume, VolumeConfig};
use support::wire::create_mode::PERSISTENT;
use support::wire::{self, ANY_VERSION, Stat, code, opcode, record};

use crate::{number, start};

const FAULTS: [Fault; 2] = [Fault::Kill, Fault::PowerCut];
const DRIVERS: [Driver; 2] = [Driver::Uring, Driver::Epoll];
const FILE_SYSTEMS: [FileSystem; 2] = [FileSystem::Ext4, FileSystem::Xfs];
/// Writes take about 2 ms, and often complete out of order. One in 40 is late, so the server sends it again, and the
/// slower of the two is in flight for much of the time.
const MODEL: Model = Model {
    sigma: 0.2,
    late_share: 0.025,
    ..Model::CLOUD
};

const WRITERS: usize = 10;
/// The most requests that a writer sends before it waits for the replies.
const BATCH_MAX: usize = 2;
/// The longest pause of a writer between two batches. It keeps the writers from falling into step.
const WRITER_PAUSE_MAX_US: usize = 3_000;
/// Each request sets this znode to a filler and back, so that only writes to the log contain the filler.
const SCRATCH: &str = "/scratch";
const FILLER: &[u8] = b"<in the log>";
/// The most repetitions of the filler in a request, which then spans several sectors.
const FILLERS_MAX: usize = 200;

/// The longest time from the start of a round until the test starts to look for writes in flight.
const FAULT_AFTER_MAX_MS: usize = 100;
/// The most writes in flight that the test waits for.
const WANTED_WRITES_MAX: usize = 5;
/// How long the test waits for each wanted write. A new server allows one more write in flight every 250 ms.
const PATIENCE_PER_WRITE: Duration = Duration::from_millis(250);
/// After that, the test accepts one write fewer in each of these intervals.
const WAIVER_INTERVAL: Duration = Duration::from_millis(25);
/// How long the test waits for a single write. Only a hang reaches it.
const WRITE_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_micros(200);
/// The share of rounds in which the power also fails during the restart, and the longest time until it does.
const SECOND_CUT_PERCENT: usize = 30;
const SECOND_CUT_AFTER_MAX_MS: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    PowerCut,
}

/// A server with its volume and its writers.
struct Subject {
    server: Server,
    sessions: Vec<Session>,
    /// The parent of each earlier round, as the first restart after that round had it.
    parents: BTreeMap<String, Stat>,
}

/// What one writer has done in a round.
struct Writes {
    /// The paths of its znodes, without their numbers.
    prefix: String,
    sent: usize,
    acknowledged: usize,
}

/// What the faults have hit.
#[derive(Default)]
struct Tally {
    /// For each fault, how many rounds had each number of log writes in flight.
    log_writes: BTreeMap<Fault, BTreeMap<usize, usize>>,
    /// For each fault, how many rounds had a write in flight whose bytes another write had stored already.
    with_straggler: BTreeMap<Fault, usize>,
    /// All writes that power cuts have interrupted, including those of snapshots and of the file system.
    cut: Cut,
}

#[test]
#[ignore = "needs root"]
fn kills_and_power_cuts_keep_a_prefix_with_every_acknowledged_write() {
    let seed = number("RINGKEEPER_SEED", 1);
    let rounds = number("RINGKEEPER_ROUNDS", 8) as usize;
    println!("seed {seed}, {rounds} rounds");
    let mut random = Random::new(seed);
    let mut subjects = FILE_SYSTEMS.map(Subject::start);
    let mut tally = Tally::default();

    for round in 0..rounds {
        let fault = FAULTS[round % 2];
        let driver = DRIVERS[round / 2 % 2];
        let next_driver = DRIVERS[round.div_ceil(2) % 2];
        let system = round / 4 % 2;
        println!("round {round}: {fault:?}, {driver}, {:?}", FILE_SYSTEMS[system]);

        let subject = &mut subjects[system];
        let parent = format!("/round-{round}");
        let writes = subject.write_until(fault, &parent, &mut random, &mut tally);
        subject.server.change_settings(|settings| settings.driver(next_driver));
        if random.chance(SECOND_CUT_PERCENT) {
            tally.cut += subject.cut_power_during_start(&mut random);
        }
        subject.server.restart();
        subject.check(&parent, &writes);
    }

    for (fault, rounds) in &tally.log_writes {
        println!("{fault:?}: rounds by the number of log writes in flight: {rounds:?}");
    }
    println!(
        "rounds with the slower of two copies in flight: {:?}",
        tally.with_straggler
    );
    println!("all interrupted writes: {:?}", tally.cut);
}

impl Subject {
    /// Starts a server with short segments and frequent snapshots, so that faults also hit those.
    fn start(system: FileSystem) -> Self {
        let settings = Settings::new()
            .volume(VolumeConfig { system, model: MODEL })
            .driver(DRIVERS[0])
            .line("snapCount", 1_000)
            .property("jute.maxbuffer", 65_536)
            .property("ringkeeper.log.segmentSizeKb", 2048);
        let server = start(settings);
        let mut sessions: Vec<_> = (0..WRITERS).map(|_| Session::open(server.address())).collect();
        sessions[0].create(SCRATCH, b"", PERSISTENT).expect("a fresh server");
        Self {
            server,
            sessions,
            parents: BTreeMap::new(),
        }
    }

    /// Lets the sessions write below `parent`, and ends the server with `fault`.
    fn write_until(&mut self, fault: Fault, parent: &str, random: &mut Random, tally: &mut Tally) -> Vec<Writes> {
        self.sessions[0].create(parent, b"", PERSISTENT).expect("it serves");
        let (in_flight, writes) = thread::scope(|scope| {
            let mut writers = Vec::new();
            for (index, session) in self.sessions.iter_mut().enumerate() {
                let random = Random::new(random.bits());
                writers.push(scope.spawn(move || write(session, format!("{parent}/{index}-"), random)));
            }
            thread::sleep(Duration::from_millis(random.below(FAULT_AFTER_MAX_MS) as u64));

            let pause = pause_with_log_writes(self.server.volume(), 1 + random.below(WANTED_WRITES_MAX));
            let in_flight = pause.writes_with(FILLER);
            *tally.with_straggler.entry(fault).or_default() += usize::from(pause.has_repeated_write(FILLER));
            match fault {
                Fault::Kill => {
                    self.server.send_signal("KILL");
                    drop(pause);
                }
                Fault::PowerCut => tally.cut += pause.cut_power(random),
            }
            self.server.kill();
            let writes = writers
                .into_iter()
                .map(|writer| writer.join().expect("a writer asserts nothing"));
            (in_flight, writes.collect())
        });

        assert!(in_flight > 0, "the log is not written\n{}", self.server.log());
        *tally.log_writes.entry(fault).or_default().entry(in_flight).or_default() += 1;
        if fault == Fault::PowerCut {
            self.server.reboot_volume();
        }
        writes
    }

    fn cut_power_during_start(&mut self, random: &mut Random) -> Cut {
        self.server.spawn().expect("it ran before");
        thread::sleep(Duration::from_millis(random.below(SECOND_CUT_AFTER_MAX_MS) as u64));
        let cut = self.server.volume().pause().cut_power(random);
        self.server.kill();
        self.server.reboot_volume();
        cut
    }

    /// Checks the restarted server against this round's `writes` and the earlier rounds, and resumes the sessions.
    fn check(&mut self, parent: &str, writes: &[Writes]) {
        let mut checker = Session::open(self.server.address());
        let mut zxids: Vec<i64> = writes.iter().flat_map(|writes| writes.check(&mut checker)).collect();
        zxids.sort_unstable();

        // The round has no other transactions, so a gap in the zxids is a write that is missing before a later one.
        let stat = checker.exists(parent, false).expect("the parent was acknowledged");
        let unbroken: Vec<i64> = (stat.czxid + 1..).take(zxids.len()).collect();
        assert_eq!(zxids, unbroken, "the writes are not a prefix of the order");

        for (path, earlier) in &self.parents {
            let found = checker.exists(path, false);
            assert_eq!(found.as_ref(), Ok(earlier), "{path} has changed since its round");
        }
        self.parents.insert(parent.to_owned(), stat);
        checker.close();

        for session in &mut self.sessions {
            *session = session.reattach(self.server.address()).expect("sessions survive");
        }
        let acknowledged: usize = writes.iter().map(|writes| writes.acknowledged).sum();
        let sent: usize = writes.iter().map(|writes| writes.sent).sum();
        println!("  {acknowledged} acknowledged, {} kept, {sent} sent", zxids.len());
    }
}

impl Writes {
    /// Checks that the server has a prefix of these writes that includes the acknowledged ones. Returns their zxids.
    fn check(&self, checker: &mut Session) -> Vec<i64> {
        let mut zxids = Vec::new();
        for number in 0..self.sent {
            let path = format!("{}{number}", self.prefix);
            match checker.exists(&path, false) {
                Ok(stat) => {
                    assert_eq!(zxids.len(), number, "{path} exists without an earlier write");
                    zxids.push(stat.czxid);
                }
                Err(error) => {
                    assert_eq!(error, code::NO_NODE, "{path}");
                    assert!(number >= self.acknowledged, "{path} was acknowledged, and is lost");
                }
            }
        }
        zxids
    }
}

/// Creates znodes until a request fails.
fn write(session: &mut Session, prefix: String, mut random: Random) -> Writes {
    let mut writes = Writes {
        prefix,
        sent: 0,
        acknowledged: 0,
    };
    loop {
        for _ in 0..=random.below(BATCH_MAX) {
            let path = format!("{}{}", writes.prefix, writes.sent);
            let filler = FILLER.repeat(1 + random.below(FILLERS_MAX));
            let request = wire::multi([
                (opcode::CREATE, record::create(&path, b"", PERSISTENT)),
                (opcode::SET_DATA, record::set_data(SCRATCH, &filler, ANY_VERSION)),
                (opcode::SET_DATA, record::set_data(SCRATCH, b"", ANY_VERSION)),
            ]);
            session.send(opcode::MULTI, &request);
            writes.sent += 1;
        }
        while writes.acknowledged < writes.sent {
            if !session.receive_reply().is_ok_and(|reply| reply.err == code::OK) {
                return writes;
            }
            writes.acknowledged += 1;
        }
        thread::sleep(Duration::from_micros(random.below(WRITER_PAUSE_MAX_US) as u64));
    }
}

/// Pauses the volume when `wanted` writes to the log are in flight, or fewer if the server does not reach that number.
fn pause_with_log_writes(volume: &Volume, wanted: usize) -> Pause<'_> {
    let begin = Instant::now();
    loop {
        let overdue = begin.elapsed().saturating_sub(PATIENCE_PER_WRITE * wanted as u32);
        let waived = overdue.div_duration_f64(WAIVER_INTERVAL) as usize;
        let needed = wanted.saturating_sub(waived).max(1);
        let pause = volume.pause();
        if pause.writes_with(FILLER) >= needed || begin.elapsed() > WRITE_LIMIT {
            return pause;
        }
        drop(pause);
        thread::sleep(POLL_INTERVAL);
    }
}
