//! Tests the fallbacks and warnings for invalid values and for settings without effect. The expected behaviour was
//! observed on a running ZooKeeper 3.9.5.

use super::*;
use crate::keys::{Key, KeySupport, Scope, ValueKind};

/// Loads these lines, which must be accepted with exactly one warning. Returns that warning without its location.
fn warning(lines: &str) -> String {
    let warnings = minimal_with(lines).warnings(&[]);
    assert_eq!(warnings.len(), 1, "{lines:?} gave {warnings:?}");
    warnings[0].trim_start_matches("zoo.cfg:3: ").to_owned()
}

#[test]
fn invalid_values_fall_back_as_in_zookeeper() {
    let cases = [
        (
            "skipACL=true",
            "skipACL: found \"true\"; using no, so ACLs are checked; allowed: yes, no",
        ),
        (
            "forceSync=false",
            "forceSync: found \"false\"; using yes, so every write is synced; allowed: yes, no",
        ),
        (
            "leaderServes=true",
            "leaderServes: found \"true\"; using yes, so the leader serves clients; allowed: yes, no",
        ),
        (
            "snapCount=100,000",
            "snapCount: found \"100,000\"; using the default, 100000; allowed: a whole number from 2 to 2147483647 \
             (transactions)",
        ),
        (
            "enforceQuota=yes",
            "enforceQuota: found \"yes\"; using false; allowed: true or false",
        ),
        (
            "digest.enabled=",
            "digest.enabled: found \"\"; using false; allowed: true or false",
        ),
        (
            "preAllocSize=64M",
            "preAllocSize: found \"64M\"; allowed: a whole number (KiB); it has no effect here: the size of \
             transaction log files is set by ringkeeper.log.segmentSizeKb",
        ),
    ];

    for (line, expected) in cases {
        assert_eq!(warning(line), expected);
    }
}

#[test]
fn a_negative_purge_interval_is_reported_together_with_its_effect() {
    let warnings = minimal_with("autopurge.purgeInterval=-1").warnings(&[]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert_eq!(
        warnings[0],
        "zoo.cfg:3: autopurge.purgeInterval: found \"-1\"; using 0; allowed: a whole number of hours, or of ms, s, \
         m, h or d, as in 30m (0 disables purging)"
    );
    assert!(warnings[1].contains("purging is off"), "{warnings:?}");
}

#[test]
fn a_fallback_value_takes_effect() {
    let Config { ensemble, local, .. } = config("skipACL=true\nenforceQuota=1\ndigest.enabled=on\nsnapCount=10k", &[]);
    assert!(!ensemble.skip_acl);
    assert!(!ensemble.enforce_quota);
    assert!(!ensemble.digest_enabled);
    assert_eq!(local.storage.snap_count, 100_000);
    assert_eq!(
        config("autopurge.purgeInterval=-1", &[]).local.storage.retention.purge,
        Purge::Never
    );
    assert_eq!(
        config("", &["jute.maxbuffer=4M"]).ensemble.jute_max_buffer_bytes,
        0xf_ffff
    );
}

#[test]
fn out_of_range_numbers_fall_back_as_in_zookeeper() {
    let throttle = |line: &str| config(line, &[]).local.connection_throttle;
    assert_eq!(
        throttle("connection_throttle_global_session_weight=0").global_session_weight,
        3
    );
    assert_eq!(throttle("connection_throttle_fill_time=-7").fill_time_ms, 1);
    assert_eq!(throttle("connection_throttle_drop_increase=7.5").drop_increase, 1.0);
    assert_eq!(throttle("connection_throttle_drop_increase=0.5f").drop_increase, 0.5);
    assert_eq!(
        config("largeRequestMaxBytes=0", &[]).local.large_requests.max_bytes,
        104_857_600
    );
    assert_eq!(config("minSessionTimeout=-5", &[]).ensemble.session_timeout_min_ms, 0);
}

#[test]
fn a_number_above_32_bits_is_clamped_only_if_java_reads_a_long() {
    let sync_warning_ms = |value: &str| {
        config(&format!("fsync.warningthresholdms={value}"), &[])
            .local
            .storage
            .sync_warning_ms
    };

    assert_eq!(
        sync_warning_ms("99999999999"),
        i32::MAX.unsigned_abs(),
        "Java reads this key as a long"
    );
    assert_eq!(sync_warning_ms("-1"), 0, "a negative value is clamped");
    assert_eq!(
        config("maxCnxns=99999999999", &[]).local.max_cnxns,
        0,
        "Java reads this key as an int"
    );
}

#[test]
fn a_negative_interval_for_unused_containers_becomes_the_shortest_one() {
    let never_used_ms = |value: &str| {
        let define = format!("znode.container.maxNeverUsedIntervalMs={value}");
        config("", &[&define]).ensemble.containers.never_used_interval_ms
    };
    assert_eq!(never_used_ms("-5"), Some(1));
    assert_eq!(never_used_ms("0"), None);
}

/// Covers keys that ZooKeeper knows by name, and values with which a server would start but could not serve clients.
#[test]
fn values_that_zookeeper_rejects_are_errors() {
    for line in [
        "tickTime=2s",
        "tickTime=-2000",
        "maxSessionTimeout=-5",
        "clientPort=2181 # plain",
        "secureClientPort=-1",
        "standaloneEnabled=yes",
        "peerType=",
        "electionAlg=0",
        "dataLogDir=",
        "autopurge.purgeInterval=1w",
        "maxClientCnxns=99999999999",
        "nio.sessionlessCnxnTimeout=0",
        "connection_throttle_tokens=-5",
    ] {
        let (key, _) = line.split_once('=').unwrap();
        let found = problems(line);
        assert!(
            found[0].starts_with(&format!("zoo.cfg:3: {key}: found ")),
            "{line} gave {found:?}"
        );
    }

    for define in ["jute.maxbuffer=0", "jute.maxbuffer=-1"] {
        assert!(minimal_with("").load(&[define]).is_err(), "{define}");
    }
}

/// The system properties for which ZooKeeper rejects an invalid value.
const STRICT: [&str; 6] = [
    "DigestAuthenticationProvider.digestAlg",
    "admin.rateLimiterIntervalInMS",
    "connection_throttle_decrease_ratio",
    "connection_throttle_drop_decrease",
    "connection_throttle_drop_increase",
    "pathStats.sampleRate",
];

#[test]
fn every_invalid_value_is_reported_with_its_location_and_allowed_values() {
    let mut checked = 0;
    for key in keys::all().filter(|key| !matches!(key.kind, ValueKind::Text | ValueKind::Secret)) {
        let invalid = if key.kind == ValueKind::Path { "" } else { "wro ng" };
        let setting = format!("{}={invalid}", key.name);
        let (lines, defines, location) = match key.scope {
            Scope::Jvm => ("", vec![setting.as_str()], "-D"),
            _ => (setting.as_str(), vec![], "zoo.cfg:3: "),
        };

        let loaded = minimal_with(lines).load(&defines);
        // ZooKeeper passes these to its metrics provider, which does not read them unless it serves HTTPS.
        let is_for_metrics_tls = key.name.starts_with("metricsProvider.ssl.");
        let is_named = matches!(key.scope, Scope::File | Scope::Own) && !is_for_metrics_tls;
        let is_strict = is_named || STRICT.contains(&key.name);
        assert_eq!(loaded.is_err(), is_strict, "{}: {loaded:?}", key.name);
        let diagnostics = match loaded {
            Ok(_) => minimal_with(lines).warnings(&defines),
            Err(problems) => problems,
        };
        let expected = format!("{location}{}: found {invalid:?}; ", key.name);
        let is_expected = |text: &String| text.starts_with(&expected) && text.contains("allowed: ");
        assert!(diagnostics.iter().any(is_expected), "{}: {diagnostics:?}", key.name);
        checked += 1;
    }

    // The bound is well below the number of such keys. It only guards against a loop that checks almost nothing.
    assert!(checked > 150, "the table has lost entries: {checked}");
}

/// Enables the switches without which ZooKeeper ignores the other keys of a family.
const SWITCHED_ON: &str = "admin.enableServer=true\naudit.enable=true\njvm.pause.monitor=true\n\
    messageTracker.Enabled=true\nmultiAddress.enabled=true\npathStats.enabled=true\nquorum.auth.enableSasl=true\n\
    quorum.auth.learnerRequireSasl=true\n";

/// Returns two different valid values for a key.
fn two_values(key: &Key) -> [&'static str; 2] {
    match key.kind {
        // The first word may be the empty one, which means "not set".
        ValueKind::Word { words, .. } => [words[1], words[2]],
        ValueKind::Bool => ["true", "false"],
        ValueKind::Int { .. } => ["7", "8"],
        ValueKind::Decimal { .. } => ["0.5", "0.25"],
        _ => ["some", "other"],
    }
}

/// Keys for which neither value causes a warning. They either depend on a port that enables TLS, or describe existing
/// behaviour.
const NEVER_WARN: [&str; 9] = [
    "fips-mode",
    "leader.closeSocketAsync",
    "learner.asyncSending",
    "learner.closeSocketAsync",
    "multiAddress.reachabilityCheckEnabled",
    "ssl.hostnameVerification",
    "ssl.quorum.allowReverseDnsLookup",
    "ssl.quorum.clientHostnameVerification",
    "ssl.quorum.hostnameVerification",
];

/// Sets `key` to `value`, and returns the number of warnings that it has no effect.
fn count_no_effect_warnings(key: &Key, value: &str) -> usize {
    let name = key.name.replace('*', "x");
    let setting = format!("{name}={value}");
    let (loaded, expected) = if key.scope == Scope::Jvm {
        (
            minimal_with(SWITCHED_ON).load(&[&setting]),
            format!("-D{name}: has no effect"),
        )
    } else {
        let lines = format!("{SWITCHED_ON}{setting}");
        (minimal_with(&lines).load(&[]), format!(": {name}: has no effect"))
    };

    // SASL cannot be required while it is disabled, so one of the values may be an error.
    let Ok(loaded) = loaded else { return 0 };
    loaded
        .warnings
        .iter()
        .filter(|warning| warning.to_string().contains(&expected))
        .count()
}

#[test]
fn every_key_without_effect_gets_exactly_one_warning_that_names_it() {
    let is_ineffective = |key: &&Key| matches!(key.state, KeySupport::NotYet(_) | KeySupport::Never(_));
    let mut checked = 0;
    // A TLS port without a key store is an error.
    let needs_no_key_store = |key: &&Key| key.name != "secureClientPort";

    for key in keys::all().filter(is_ineffective).filter(needs_no_key_store) {
        // One of the two values may request the existing behaviour, which causes no warning.
        let [first, second] = two_values(key).map(|value| count_no_effect_warnings(key, value));
        let expected = if NEVER_WARN.contains(&key.name) { 0 } else { 1 };
        assert_eq!(
            first.max(second),
            expected,
            "{}: {first} and {second} warnings",
            key.name
        );
        checked += 1;
    }

    // The bound only guards against a loop that checks almost nothing.
    assert!(checked > 80, "the table has lost entries: {checked}");
}

#[test]
fn settings_that_request_the_existing_behaviour_cause_no_warning() {
    let cases = [
        "admin.enableServer=false",
        "admin.enableServer=false\nadmin.serverPort=9090",
        "sslQuorum=false\nportUnification=false",
        "client.portUnification=false",
        "audit.enable=false\naudit.impl.class=some.Logger",
        "secureClientPort=0\nobserverMasterPort=0",
        "jvm.pause.monitor=false\njvm.pause.sleep.time.ms=500",
        "quorum.auth.enableSasl=false\nquorum.auth.learner.saslLoginContext=Mine",
        "snapshot.compression.method=\nssl.keyStore.location=",
        "preAllocSize=65536\nflushDelay=0",
        "serializeLastProcessedZxid.enabled=true\nsyncEnabled=true\nlearner.asyncSending=true",
        "metricsProvider.className=org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
    ];

    for lines in cases {
        assert_eq!(
            minimal_with(lines).warnings(&["leader.nodelay=true"]),
            NO_WARNINGS,
            "{lines}"
        );
    }
}

#[test]
fn settings_that_request_unsupported_behaviour_cause_a_warning() {
    for line in ["jvm.pause.monitor=true", "preAllocSize=131072"] {
        assert!(warning(line).contains("has no effect"), "{line}");
    }
}

/// Regression: a trailing comment silently became part of a directory name.
#[test]
fn trailing_comments_and_quotes_cause_a_warning() {
    let first_warning = |line: &str| ConfigDir::new(&format!("{line}\nclientPort=2181")).warnings(&[])[0].clone();
    let comment = "the text after # is part of the value; put comments on their own line";
    assert_eq!(
        first_warning("dataDir=/data  # ours"),
        format!("zoo.cfg:1: dataDir: found \"/data  # ours\": {comment}")
    );
    assert_eq!(
        first_warning("dataDir='/data'"),
        "zoo.cfg:1: dataDir: found \"'/data'\": the quotes are part of the value"
    );
    assert_eq!(minimal_with("4lw.commands.whitelist=*").warnings(&[]), NO_WARNINGS);
}

#[test]
fn a_value_that_is_not_utf8_is_refused_with_its_line() {
    let folder = ConfigDir::new("");
    fs::write(folder.file(), b"clientPort=2181\ndataDir=/d\xe4ta\n").unwrap();
    assert_only(
        &folder.problems(&[]),
        "zoo.cfg:2: syntax: found bytes that are not UTF-8",
    );
}

#[test]
fn common_encodings_and_line_endings_are_accepted() {
    // The text has non-ASCII letters, all three separators, and a value that continues on the next line.
    let text =
        "# f\u{fc}r alle\r\ntickTime : 1500 \t\r\ndataDir = /d\u{e4}ta\r\n\tclientPort\t21\\\r\n   81\r\nfoo=bar";
    let expected = ConfigDir::new(text).config(&[]);
    assert_eq!(expected.ensemble.tick_time_ms, 1500);
    assert_eq!(expected.local.client_port, 2181);
    assert_eq!(expected.local.data_dir, Path::new("/d\u{e4}ta"));

    let folder = ConfigDir::new("");
    let utf16 = format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect::<Vec<u8>>();
    let latin1_comment = [&b"# caf\xe9\n"[..], text.as_bytes()].concat();

    for bytes in [
        format!("\u{feff}{text}").into_bytes(),
        text.replace("\r\n", "\r").into_bytes(),
        latin1_comment,
        utf16,
    ] {
        fs::write(folder.file(), &bytes).unwrap();
        let mut loaded = folder.load(&[]).unwrap();
        // Only the directory of the file differs.
        loaded.config.local.file.clone_from(&expected.local.file);
        assert_eq!(loaded.config, expected);

        let warnings: Vec<String> = loaded.warnings.iter().map(|warning| folder.strip(warning)).collect();
        let is_utf16 = bytes.starts_with(b"\xff\xfe");
        if is_utf16 {
            assert_only(&warnings, "zoo.cfg:1: encoding: is UTF-16");
        } else {
            assert!(warnings.is_empty(), "{warnings:?}");
        }
    }
}
