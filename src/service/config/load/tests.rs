//! Tests loading: each key's range and origin, and the messages for invalid values.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::{DigestAlgorithm, LogStrategy, MultiReadLimits, Purge, Whitelist};

#[path = "tests/client_port.rs"]
mod client_port;
#[path = "tests/fallback.rs"]
mod fallback;
#[path = "tests/membership.rs"]
mod membership;
#[path = "tests/merge.rs"]
mod merge;

/// A temporary directory that contains a zoo.cfg.
struct ConfigDir {
    dir: tempfile::TempDir,
}

impl ConfigDir {
    fn new(text: &str) -> ConfigDir {
        let dir = tempfile::tempdir().unwrap();
        let folder = ConfigDir { dir };
        fs::write(folder.file(), text).unwrap();
        folder
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn file(&self) -> PathBuf {
        self.path().join("zoo.cfg")
    }

    /// Removes the directory's path from a text, because it differs between runs.
    fn strip(&self, text: impl ToString) -> String {
        text.to_string().replace(&format!("{}/", self.path().display()), "")
    }

    /// Loads the zoo.cfg with these `-D` definitions. An error has the text of each problem.
    fn load(&self, defines: &[&str]) -> Result<LoadedConfig, Vec<String>> {
        let defines: Vec<Define> = defines.iter().map(|text| Define::parse(text)).collect();
        load(Some(&self.file()), &defines)
            .map_err(|error| error.problems.iter().map(|problem| self.strip(problem)).collect())
    }

    /// Returns the problems of a configuration that must be invalid.
    fn problems(&self, defines: &[&str]) -> Vec<String> {
        self.load(defines).expect_err("the configuration is invalid")
    }

    fn config(&self, defines: &[&str]) -> Config {
        self.load(defines).unwrap().config
    }

    fn warnings(&self, defines: &[&str]) -> Vec<String> {
        self.load(defines)
            .unwrap()
            .warnings
            .iter()
            .map(|warning| self.strip(warning))
            .collect()
    }
}

/// The minimal valid zoo.cfg.
/// It has two lines, so the first line that a test adds is `zoo.cfg:3`.
const MINIMAL: &str = "dataDir=/d\nclientPort=2181\n";

const NO_WARNINGS: [&str; 0] = [];

/// Creates a directory whose zoo.cfg is the minimal one, followed by `lines`.
fn minimal_with(lines: &str) -> ConfigDir {
    ConfigDir::new(&format!("{MINIMAL}{lines}\n"))
}

/// Returns the problems of the minimal zoo.cfg with these lines added.
fn problems(lines: &str) -> Vec<String> {
    minimal_with(lines).problems(&[])
}

/// Asserts that there is exactly one diagnostic, and that it starts with `expected`.
#[track_caller]
fn assert_only(found: &[String], expected: &str) {
    assert_eq!(found.len(), 1, "expected {expected:?}, found {found:?}");
    assert!(found[0].starts_with(expected), "expected {expected:?}, found {found:?}");
}

/// Loads the minimal zoo.cfg with these lines added, and with these `-D` definitions.
fn config(lines: &str, defines: &[&str]) -> Config {
    minimal_with(lines).config(defines)
}

#[test]
fn without_a_file_there_is_a_server_on_2181() {
    let loaded = load(None, &[]).unwrap();
    let local = loaded.config.local;
    assert_eq!(local.client_port, 2181);
    assert!(local.client_addresses.is_empty());
    assert_eq!(local.file, None);
    assert_eq!(local.data_dir, std::env::current_dir().unwrap().join("ringkeeper-data"));
    assert_eq!(local.data_log_dir, local.data_dir);
    assert_eq!(loaded.config.ensemble.tick_time_ms, 2000);
    assert_eq!(loaded.warnings, []);
}

#[test]
fn a_minimal_file_has_zookeepers_defaults() {
    let Config {
        ensemble,
        local,
        membership,
    } = config("", &[]);

    assert_eq!(membership, None);
    assert_eq!(ensemble.tick_time_ms, 3000);
    assert_eq!(ensemble.session_timeout_min_ms, 6000);
    assert_eq!(ensemble.session_timeout_max_ms, 60_000);
    assert_eq!(ensemble.jute_max_buffer_bytes, 0xfffff);

    assert_eq!(local.max_client_cnxns, 60);
    assert_eq!(local.max_cnxns, 0);
    assert_eq!(local.global_outstanding_limit, 1000);
    assert_eq!(local.listen_backlog, None);
    assert_eq!(local.whitelist, Whitelist::Only(vec!["srvr".into()]));
    assert_eq!(local.auth.digest_algorithm, DigestAlgorithm::Sha1);
    assert_eq!(local.auth.super_digest, None);

    assert_eq!(local.storage.snap_count, 100_000);
    assert_eq!(local.storage.snap_size_limit_kib, Some(4_194_304));
    assert_eq!(local.storage.strategy, LogStrategy::Auto);
    assert_eq!(local.storage.segment_size_kib, 65_536);
    assert!(local.storage.force_sync);

    assert!(ensemble.digest_enabled);
    assert!(ensemble.close_session_txn);
    assert!(!ensemble.skip_acl);
    assert!(!ensemble.extended_types);
    assert!(!ensemble.enforce_quota);
    assert_eq!(ensemble.containers.never_used_interval_ms, None);
}

#[test]
fn purging_is_on_unless_it_is_switched_off() {
    let retention = config("", &[]).local.storage.retention;
    assert_eq!(retention.snapshots, 3);
    assert_eq!(retention.purge, Purge::EverySnapshot);

    let switched_off = config("autopurge.purgeInterval=0\nautopurge.snapRetainCount=7", &[]);
    let retention = switched_off.local.storage.retention;
    assert_eq!(retention.snapshots, 7);
    assert_eq!(retention.purge, Purge::Never);
}

#[test]
fn the_purge_interval_keeps_its_minutes() {
    for (text, minutes) in [("30m", 30), ("90m", 90), ("2", 120), ("1d", 1440)] {
        let storage = config(&format!("autopurge.purgeInterval={text}"), &[]).local.storage;
        let interval = Duration::from_mins(minutes);
        assert_eq!(storage.retention.purge, Purge::Interval(interval), "{text}");
    }
}

#[test]
fn zero_or_less_disables_the_limits_of_a_multi_read() {
    for value in ["0", "-1"] {
        let lines = format!("multiRead.maxOps={value}\nmultiRead.maxResponseBytes={value}");
        assert_eq!(config(&lines, &[]).local.multi_read, MultiReadLimits::default());
    }
}

#[test]
fn switching_purging_off_warns_that_zookeepers_cleanup_script_removes_nothing() {
    let warnings = minimal_with("autopurge.purgeInterval=0").warnings(&[]);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("zoo.cfg:3: autopurge.purgeInterval: purging is off"));
    assert!(warnings[0].contains("zkCleanup.sh"));

    assert_eq!(minimal_with("autopurge.purgeInterval=1").warnings(&[]), NO_WARNINGS);
}

#[test]
fn the_sample_file_of_zookeeper_is_read() {
    let folder = ConfigDir::new("");
    // Avoid the sample's own dataDir, where the host may have real data.
    let text = format!(
        "# The number of milliseconds of each tick\ntickTime=2000\ninitLimit=10\nsyncLimit=5\n\
         dataDir={}\nclientPort=2181\n#maxClientCnxns=60\n",
        folder.path().join("zookeeper").display()
    );
    fs::write(folder.file(), text).unwrap();

    assert_eq!(folder.config(&[]).ensemble.session_timeout_max_ms, 40_000);
    assert_eq!(
        folder.warnings(&[]),
        NO_WARNINGS,
        "settings that only members need cause no warning"
    );
}

#[test]
fn all_problems_are_reported_in_line_order() {
    let text = "tickTime=0\nmaxClientCnxns=many\nclientPort=65536\nringkeeper.layuot=auto\n";
    let found = ConfigDir::new(text).problems(&[]);
    assert_eq!(
        found,
        [
            "zoo.cfg:1: tickTime: found \"0\"; allowed: a whole number from 1 to 107374182 (ms)",
            "zoo.cfg:2: maxClientCnxns: found \"many\"; allowed: a whole number from 0 to 2147483647 (connections per \
             client address; 0 means no limit)",
            "zoo.cfg:3: clientPort: found \"65536\"; allowed: a whole number from 0 to 65535 (0 means not set)",
            "zoo.cfg:4: ringkeeper.layuot: there is no such setting; did you mean ringkeeper.layout?",
            "dataDir: is not set in zoo.cfg; allowed: a directory, as in dataDir=/data",
            "clientPort: is not set in zoo.cfg, so no client could connect; allowed: a port, as in clientPort=2181",
        ]
    );
}

/// Regression: the error said only that `initLimit` was missing, although the file seemed to have it.
#[test]
fn the_error_for_a_missing_setting_names_its_misspelling() {
    let problems = ConfigDir::new("dataDirectory=/data\nclient_port=2181\nunrelated=1\n").problems(&[]);
    assert!(
        problems[0].ends_with("misspell it as dataDirectory (zoo.cfg:1)?"),
        "{problems:?}"
    );
    assert!(
        problems[1].ends_with("misspell it as client_port (zoo.cfg:2)?"),
        "{problems:?}"
    );

    // Each of these resembles another key, or belongs to another program.
    let problems = ConfigDir::new("datalogdir=/log\nkafka.data.dir=/k\nsecureClientPorts=2281\n").problems(&[]);
    assert!(!problems.concat().contains("misspell"), "{problems:?}");

    let members = "server.1=127.0.0.1:2888:3888\nserver.2=127.0.0.1:2889:3889";
    let problems = minimal_with(&format!("initialLimit=10\n{members}")).problems(&[]);
    let about = |key| problems.iter().find(|problem| problem.starts_with(key)).expect(key);
    assert!(
        about("initLimit").ends_with("misspell it as initialLimit (zoo.cfg:3)?"),
        "{problems:?}"
    );
    assert!(about("syncLimit").ends_with("as in syncLimit=10"), "{problems:?}");
}

#[test]
fn checks_between_keys_refuse_what_zookeeper_refuses() {
    let cases = [
        (
            "minSessionTimeout=9000\nmaxSessionTimeout=8000",
            "zoo.cfg:3: minSessionTimeout: found 9000; allowed: at most",
        ),
        (
            "maxSessionTimeout=0\nminSessionTimeout=0",
            "zoo.cfg:3: maxSessionTimeout: found 0; allowed: at least 1",
        ),
        (
            "secureClientPort=2281",
            "zoo.cfg:3: secureClientPort: needs ssl.keyStore.location: a PEM",
        ),
        (
            "secureClientPortAddress=::1",
            "zoo.cfg:3: secureClientPortAddress: is set, but secureClientPort is not",
        ),
        (
            "quorum.auth.learnerRequireSasl=true",
            "zoo.cfg:3: quorum.auth.learnerRequireSasl: needs",
        ),
        (
            "quorum.auth.serverRequireSasl=true\nquorum.auth.enableSasl=true",
            "zoo.cfg:3: quorum.auth.serverRequireSasl: needs",
        ),
        (
            "electionAlg=2",
            "zoo.cfg:3: electionAlg: found \"2\"; allowed: 3 (fast leader election, the only supported algorithm)",
        ),
        (
            "clientPortAddress=no such host",
            "zoo.cfg:3: clientPortAddress: found \"no such host\"; allowed: an address",
        ),
        (
            "enforce.auth.enabled=true",
            "zoo.cfg:3: enforce.auth.enabled: needs enforce.auth.schemes",
        ),
        (
            "enforce.auth.enabled=true\nenforce.auth.schemes=sasl",
            "zoo.cfg:4: enforce.auth.schemes: found sasl; allowed: ip, digest",
        ),
        (
            "ringkeeper.log.segmentSizeKb=1024",
            "zoo.cfg:3: ringkeeper.log.segmentSizeKb: found 1024; allowed: at least 17408",
        ),
        ("a=\\u00", "zoo.cfg:3: syntax: found a \\u escape"),
    ];

    for (lines, expected) in cases {
        let found = problems(lines);
        assert_only(&found, expected);
    }
}

#[test]
fn a_client_address_without_a_port_is_refused() {
    let without_port = ConfigDir::new("dataDir=/d\nclientPortAddress=127.0.0.1").problems(&[]);
    assert_eq!(
        without_port,
        ["zoo.cfg:2: clientPortAddress: is set, but clientPort is not"]
    );
}

#[test]
fn values_that_zookeeper_raises_are_raised_with_a_warning() {
    let cases = [
        ("autopurge.snapRetainCount=1", "found 1; using the minimum, 3"),
        ("snapCount=0", "found 0; using the minimum, 2"),
        ("maxClientCnxns=-1", "found -1; using the minimum, 0"),
    ];

    for (line, expected) in cases {
        let warnings = minimal_with(line).warnings(&[]);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].ends_with(expected), "{warnings:?}");
    }

    assert_eq!(config("snapCount=0", &[]).local.storage.snap_count, 2);
}

#[test]
fn the_whitelist_is_read_as_zookeeper_reads_it() {
    let list = config("4lw.commands.whitelist= ruok , mntr,,", &[]).local.whitelist;
    assert!(list.allows("ruok"));
    assert!(list.allows("mntr"));
    assert!(list.allows("srvr"));
    assert!(!list.allows("stat"));
    assert_eq!(
        config("4lw.commands.whitelist=ruok, *", &[]).local.whitelist,
        Whitelist::All
    );
}

#[test]
fn a_misspelled_command_in_the_whitelist_causes_a_warning() {
    let warnings = minimal_with("4lw.commands.whitelist=rouk").warnings(&[]);
    assert_eq!(
        warnings,
        ["zoo.cfg:3: 4lw.commands.whitelist: contains \"rouk\", which is not a four-letter command"]
    );
}

#[test]
fn secrets_are_compared_and_never_shown() {
    let lines = "DigestAuthenticationProvider.superDigest=super:aGFzaA==\nssl.keyStore.password=hunter2";
    let folder = minimal_with(lines);
    let loaded = folder.load(&[]).unwrap();
    assert_eq!(
        loaded.config.local.auth.super_digest.as_ref().unwrap().reveal(),
        "super:aGFzaA=="
    );

    let effective: String = loaded.effective.iter().map(ToString::to_string).collect();
    let shown = format!("{loaded:?}{effective}");
    assert!(!shown.contains("aGFzaA"), "{shown}");
    assert!(!shown.contains("hunter2"), "{shown}");
    assert!(shown.contains("superDigest=<hidden>"));
}

#[test]
fn authentication_is_enforced_by_schemes_that_exist() {
    let auth = |lines: &str| config(lines, &[]).local.auth;
    assert!(auth("").enforced_schemes.is_empty());

    let digest: Box<str> = "digest".into();
    assert_eq!(
        auth("enforce.auth.enabled=true\nenforce.auth.schemes=digest").enforced_schemes,
        [digest]
    );
    assert!(
        auth("enforce.auth.schemes=digest").enforced_schemes.is_empty(),
        "the switch is off"
    );
}

#[test]
fn enforcing_only_the_digest_scheme_causes_a_warning() {
    let warnings = minimal_with("enforce.auth.enabled=true\nenforce.auth.schemes=digest").warnings(&[]);
    assert!(
        matches!(&warnings[..], [warning] if warning.contains("does not restrict access")),
        "{warnings:?}"
    );
}

/// The start of a line that enables one of ZooKeeper's authentication providers. The name of its class follows.
const PROVIDER: &str = "authProvider.1=org.apache.zookeeper.server.auth.";

#[test]
fn enforcing_sasl_without_users_causes_a_warning() {
    let without_users = format!("{PROVIDER}SASLAuthenticationProvider\nsessionRequireClientSASLAuth=true");
    let warnings = minimal_with(&without_users).warnings(&[]);
    assert!(
        matches!(&warnings[..], [warning] if warning.contains("locks out")),
        "{warnings:?}"
    );
}

#[test]
fn the_ensemble_provider_accepts_the_listed_names() {
    let lines = format!("{PROVIDER}EnsembleAuthenticationProvider\nensembleAuthName=a, b");
    let auth = config(&lines, &[]).local.auth;
    assert_eq!(auth.ensemble_names, Some(vec!["a".into(), "b".into()]));
}

#[test]
fn a_custom_provider_class_causes_a_warning() {
    let warnings = minimal_with("authProvider.1=com.example.Mine").warnings(&[]);
    assert!(warnings[0].contains("is a Java class"), "{warnings:?}");
}

#[test]
fn segments_do_not_grow_with_the_longest_request() {
    let segment_kib = |lines: &str| {
        config(lines, &["jute.maxbuffer=104857600"])
            .local
            .storage
            .segment_size_kib
    };

    assert!(segment_kib("") <= 64 * 1024);
    assert_eq!(segment_kib("ringkeeper.log.segmentSizeKb=65536"), 65_536);

    // The minimum is 16 requests of 1024 KiB, each with a margin of 64 KiB.
    let found = minimal_with("ringkeeper.log.segmentSizeKb=1024").problems(&[]);
    assert!(found[0].contains("allowed: at least 17408"), "{found:?}");
}

#[test]
fn our_own_settings_work_in_a_file_and_as_defines() {
    let lines = "ringkeeper.layout=single\nringkeeper.spin=50\nringkeeper.log.strategy=direct";
    let local = config(lines, &[]).local;
    assert_eq!(local.layout, tuning::Layout::Single);
    assert_eq!(local.spin_us, Some(50));
    assert_eq!(local.storage.strategy, LogStrategy::Direct);

    let local = config("", &["ringkeeper.spin=0", "ringkeeper.log.strategy=direct-dsync"]).local;
    assert_eq!(local.spin_us, Some(0));
    assert_eq!(local.storage.strategy, LogStrategy::DirectDsync);
    assert_eq!(config("", &[]).local.spin_us, None);
}

#[test]
fn the_number_of_serving_cores_is_optional_and_at_least_one() {
    assert_eq!(config("", &[]).local.serving_cores, None);
    assert_eq!(config("ringkeeper.servingCores=3", &[]).local.serving_cores, Some(3));
    let found = minimal_with("ringkeeper.servingCores=0").problems(&[]);
    assert!(found[0].contains("allowed: a whole number from 1 to 1024"), "{found:?}");
}

#[test]
fn the_runtime_setting_selects_a_driver() {
    assert_eq!(config("", &[]).local.driver, None);
    for driver in tuning::Driver::ALL {
        assert_eq!(
            config(&format!("ringkeeper.runtime={driver}"), &[]).local.driver,
            Some(driver)
        );
    }

    let found = minimal_with("ringkeeper.runtime=tokio").problems(&[]);
    assert!(found[0].contains("allowed: auto, glommio, uring, epoll"), "{found:?}");
}

#[test]
fn relative_directories_become_absolute_with_a_warning() {
    let folder = ConfigDir::new("dataDir=data\nclientPort=2181");
    assert!(folder.config(&[]).local.data_dir.is_absolute());
    assert!(folder.warnings(&[])[0].starts_with("zoo.cfg:1: dataDir: is relative to the server's working directory"));
}

#[test]
fn a_directory_with_a_drive_letter_gets_a_hint() {
    for windows in ["C:/data", "C:\\\\data", "c:data"] {
        let warning = &ConfigDir::new(&format!("dataDir={windows}\nclientPort=2181")).warnings(&[])[0];
        assert!(
            warning.ends_with("(Windows drive letters are not supported); allowed: a path like /data"),
            "{warning}"
        );
    }
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let error = load(Some(Path::new("/no/such/zoo.cfg")), &[]).unwrap_err().to_string();
    assert!(
        error.starts_with("/no/such/zoo.cfg: cannot be read: No such file"),
        "{error}"
    );
}

#[test]
fn a_file_above_one_mib_is_refused() {
    let huge = ConfigDir::new(&"#\n".repeat(600_000));
    assert!(huge.problems(&[])[0].contains("the file is longer than 1048576 bytes"));
}

proptest! {
    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..512)) {
        fuzz_zoo_cfg(&bytes);
    }

    #[test]
    fn any_text_of_the_format_s_own_characters_is_read_or_refused(text in "[a\\\\u0#!=: \t\r\n]{0,64}") {
        fuzz_zoo_cfg(text.as_bytes());
    }

    #[test]
    fn any_value_of_any_key_is_read_or_refused(
        lines in prop::collection::vec((0..keys::all().count(), "-?[0-9a-fx.;:|=\\[\\]]{0,24}|true|yes|auto|.*"), 0..8),
    ) {
        let names: Vec<&str> = keys::all().map(|key| key.name).collect();
        let mut text = String::new();
        for (index, value) in lines {
            let name = names[index].replace('*', "1");
            text += &format!("{name}={value}\n");
        }

        fuzz_zoo_cfg(text.as_bytes());
    }
}

#[test]
fn connection_memory_follows_the_host_and_holds_a_few_requests() {
    assert!(config("", &[]).local.connection_memory_mib >= 64);
    let configured = config("ringkeeper.connectionMemoryMb=8", &[]);
    assert_eq!(configured.local.connection_memory_mib, 8);

    // Eight requests of a little more than 4 MiB need 33 MiB.
    let refused = minimal_with("ringkeeper.connectionMemoryMb=31").problems(&["jute.maxbuffer=4194304"]);
    assert!(
        refused[0].contains("found 31; allowed: auto, or at least 33"),
        "{refused:?}"
    );
}

/// Checks the output of `check-config`. `RINGKEEPER_GOLDEN=write cargo test golden` rewrites the golden file.
#[test]
fn effective_settings_are_as_in_the_golden_file() {
    let folder = minimal_with(
        "tickTime=2000\n4lw.commands.whitelist=*\nserver.1=zoo1:2888:3888\nadmin.enableServer=false\nfoo=bar\n\
         DigestAuthenticationProvider.superDigest=super:x\nringkeeper.connectionMemoryMb=512",
    );
    let loaded = folder
        .load(&["zookeeper.snapCount=0x10", "jute.maxbuffer=4194304"])
        .unwrap();
    let shown: String = loaded
        .effective
        .iter()
        .map(|setting| folder.strip(setting) + "\n")
        .collect();

    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("load/effective.golden");
    if std::env::var("RINGKEEPER_GOLDEN").is_ok_and(|mode| mode == "write") {
        fs::write(&golden, &shown).unwrap();
    }

    assert_eq!(shown, fs::read_to_string(&golden).unwrap());
}
