//! Starts a server on real files with every combination of evidence, and compares the results with `starts.golden`.

use std::fmt::Write as _;
use std::fs;

use ids::{Epoch, Sid};
use runtime::Executor;
use zab::origin::{DataOrigin, EnsembleId};

use super::*;

/// The `server.N` lines of member 1, by the name of their column.
const ROLES: [(&str, usize); 4] = [
    ("standalone", 0),
    ("only voter", 1),
    ("one of two", 2),
    ("one of three", 3),
];
const HISTORIES: [History; 5] = [
    History::Empty,
    History::Founder,
    History::Adopted,
    History::Restored,
    History::Recovered,
];
const FAULTS: [Fault; 5] = [
    Fault::None,
    Fault::LogGone,
    Fault::ShortLog,
    Fault::Repaired,
    Fault::Unreadable,
];
const LAST_USES: [LastUse; 3] = [LastUse::Member, LastUse::Copied, LastUse::Standalone];

/// How the member got its state.
#[derive(Clone, Copy, Debug)]
enum History {
    Empty,
    Founder,
    Adopted,
    Restored,
    Recovered,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    LogGone,
    ShortLog,
    Repaired,
    Unreadable,
}

#[derive(Clone, Copy, Debug)]
enum LastUse {
    Member,
    /// A member has used the original of these files.
    Copied,
    Standalone,
}

#[test]
fn every_combination_of_evidence_has_its_golden_result() {
    let mut table = format!("{:<10}{:<11}{:<11}", "history", "fault", "last use");
    for (name, _) in ROLES {
        write!(table, "| {name:<13}").unwrap();
    }
    for history in HISTORIES {
        for fault in FAULTS {
            for last_use in LAST_USES {
                table.truncate(table.trim_end().len());
                table.push('\n');
                table.push_str(&row(history, fault, last_use));
            }
        }
    }
    let table = format!("{}\n", table.trim_end());

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/recovery/starts.golden");
    if std::env::var("RINGKEEPER_GOLDEN").is_ok_and(|mode| mode == "write") {
        fs::write(path, &table).unwrap();
    }
    let golden = fs::read_to_string(path).unwrap();
    for (actual, expected) in table.lines().zip(golden.lines()) {
        assert_eq!(
            actual, expected,
            "if that is intended, run with RINGKEEPER_GOLDEN=write"
        );
    }
    assert_eq!(table.len(), golden.len());
}

fn row(history: History, fault: Fault, last_use: LastUse) -> String {
    let [history_name, fault_name, use_name] = [format!("{history:?}"), format!("{fault:?}"), format!("{last_use:?}")];
    let mut row = format!("{history_name:<10}{fault_name:<11}{use_name:<11}");
    let executor = Executor::new(None).unwrap();
    executor.run(async {
        for (_, voters) in ROLES {
            let dir = tempfile::tempdir().unwrap();
            let member = configure(dir.path(), 3);
            write_history(&member, history).await;
            alter(&member, fault, last_use).await;
            let result = start(&configure(dir.path(), voters)).await;
            write!(row, "| {result:<13}").unwrap();
        }
    });
    row
}

fn configure(dir: &Path, voters: usize) -> Config {
    let mut text = format!("dataDir={}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\n", dir.display());
    if voters == 1 {
        text.push_str("standaloneEnabled=false\n");
    }
    for id in 1..=voters {
        writeln!(text, "server.{id}=host{id}:2888:3888").unwrap();
    }
    let file = dir.join("zoo.cfg");
    fs::write(&file, text).unwrap();
    fs::write(dir.join("myid"), "1").unwrap();
    let mut config = config::load(Some(&file), &[]).unwrap().config;
    // Every start writes a whole segment.
    config.ensemble.jute_max_buffer_bytes = 1024;
    config.local.storage.segment_size_kib = 64;
    config
}

async fn write_history(config: &Config, history: History) {
    let epoch = Epoch::new(1);
    let last = Zxid::new(epoch, 1);
    let adopted = Epochs {
        accepted: epoch,
        current: epoch,
        origin: DataOrigin::Decided(EnsembleId::new(7)),
    };
    let epochs = match history {
        History::Empty => Epochs::default(),
        History::Founder => Epochs {
            origin: DataOrigin::Founder,
            ..Epochs::default()
        },
        History::Adopted => adopted,
        History::Restored => Epochs::restored(last, 7, epoch),
        History::Recovered => adopted.recovered(epoch, 7),
    };

    let paths = DataPaths::new(config);
    let _locks = lock(&paths, config).unwrap();
    let mut recovery = recover(config, &paths, Strategy::Buffered).await.unwrap();
    if !epochs.are_blank() {
        skip_to(&recovery.store, &mut recovery.tree, last).await.unwrap();
    }
    recovery.store.save_epochs(epochs).await.unwrap();
}

async fn alter(config: &Config, fault: Fault, last_use: LastUse) {
    let disk = OsDisk::new();
    let paths = DataPaths::new(config);
    let mut file = IdentityFile::open(&disk, paths.identity()).await.unwrap();
    let mut identity = file.identity.clone().unwrap();
    let later = Zxid::new(Epoch::new(1), 9);

    match fault {
        Fault::None => {}
        Fault::LogGone => {
            fs::remove_dir_all(paths.log()).unwrap();
            fs::create_dir(paths.log()).unwrap();
        }
        Fault::ShortLog => identity.reached = later,
        Fault::Repaired => identity.is_repaired = true,
        Fault::Unreadable => {
            let snapshot = paths.snapshots().join(storage::snapshot::name(later.to_u64()));
            fs::write(snapshot, [7; 100]).unwrap();
        }
    }
    match last_use {
        LastUse::Member => assert_eq!(identity.member, Some(Sid::new(1))),
        // The stamp of a copy has the creation time of the original.
        LastUse::Copied => fs::write(paths.stamp(), "1700000000000000000\n").unwrap(),
        LastUse::Standalone => identity.member = None,
    }
    file.save(&disk, identity).await.unwrap();
}

async fn start(config: &Config) -> String {
    let mode = WriteMode::dense(Strategy::Buffered);
    match recover_or_heal::<OsHost>(config, &DataPaths::new(config), mode).await {
        Ok(recovery) if recovery.standing.is_damaged() => "heals".to_owned(),
        Ok(recovery) if recovery.standing == Standing::Copied => "copied".to_owned(),
        Ok(_) => "runs".to_owned(),
        Err(error) if error.is_permanent() => "exits".to_owned(),
        Err(error) => panic!("{error}"),
    }
}
