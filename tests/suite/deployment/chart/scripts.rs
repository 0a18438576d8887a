//! The checks that the chart's scripts make. They run in a temporary directory, with stubs for the network.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use support::command::{Finished, run};
use tempfile::TempDir;

use super::{LIMIT, find, resources};
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::binary;
use crate::command_line::suggested_commands::install_script;
use crate::deployment::kubernetes::{list, text};

/// The absolute paths that the scripts use.
const ROOTS: [&str; 5] = ["/scripts", "/conf/", "/super", "/docker-entrypoint.sh", "/proc/1/fd/2"];

/// The files of member 3's pod.
struct Pod {
    folder: TempDir,
}

impl Pod {
    /// Installs the scripts of a release with these values. No other member responds.
    fn new(values: &[&str]) -> Pod {
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let pod = Pod { folder };
        let all = resources(values, &["--show-only=templates/scripts.yaml"]);
        let scripts = find(&all, "ConfigMap")["data"].as_object().expect("it has files");
        for (name, script) in scripts {
            pod.write(&format!("scripts/{name}"), pod.relocate(text(script)));
        }

        for name in ["conf/.keep", "data/.keep", "bin/.keep", "proc/1/fd/2"] {
            pod.write(name, "");
        }
        install_script(&pod.path("docker-entrypoint.sh"), "echo started");
        pod.stub("ringkeeper", &format!("exec {} \"$@\"", binary().display()));
        pod.stub("wget", "exit 4");
        pod.stub("getent", "exit 2");
        pod.stub("nc", "exit 1");
        pod
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("it has a parent")).expect("the test owns the directory");
        fs::write(path, contents).expect("the disk has room");
    }

    fn stub(&self, program: &str, script: &str) {
        install_script(&self.path("bin").join(program), script);
    }

    /// Moves the paths that start a word of the script into the directory.
    fn relocate(&self, script: &str) -> String {
        let top = self.folder.path().display();
        let mut script = script.to_owned();
        for root in ROOTS {
            for before in [' ', '>', '<', '='] {
                script = script.replace(&format!("{before}{root}"), &format!("{before}{top}{root}"));
            }
        }
        script
    }

    fn bash(&self, variables: &[(&str, &str)]) -> Command {
        let mut command = Command::new("bash");
        command.env_clear();
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command.env("ZOO_DATA_DIR", self.path("data"));
        command.env("ZOO_DATA_LOG_DIR", self.path("data"));
        command.envs([
            ("POD_NAME", "ringkeeper-2"),
            ("ZOO_MY_ID", "3"),
            ("MEMBER_CHECKS", "true"),
        ]);
        command.envs([("ZOO_INIT_LIMIT", "10"), ("ZOO_SYNC_LIMIT", "5"), ("ZOO_CFG_EXTRA", "")]);
        command.envs(variables.iter().copied());
        command
    }

    fn start(&self, variables: &[(&str, &str)]) -> Finished {
        run(self.bash(variables).arg(self.path("scripts/start.sh")), LIMIT)
    }

    /// Runs the hook that precedes an upgrade to these values.
    fn before_upgrade(&self, values: &[&str]) -> Finished {
        let all = resources(values, &["--show-only=templates/scaling-hooks.yaml"]);
        let hook = all
            .iter()
            .find(|job| text(&job["metadata"]["name"]).ends_with("-before"));
        let words = list(&hook.expect("there is a hook")["spec"]["template"]["spec"]["containers"][0]["command"]);
        let arguments = words[1..]
            .iter()
            .map(|word| self.relocate(&text(word).replace("$$", "$")));
        run(self.bash(&[]).args(arguments), LIMIT)
    }
}

#[track_caller]
fn assert_refused(finished: &Finished, reason: &str) {
    assert_contains(&finished.stderr, reason);
    assert_lacks(&finished.stdout, "started");
    assert!(!finished.status.success());
}

#[track_caller]
fn assert_started(finished: Finished) {
    assert_eq!(finished.expect_success("start.sh").stdout, "started\n");
}

#[test]
#[ignore = "needs other programs"]
fn a_member_does_not_start_in_another_namespace() {
    let pod = Pod::new(&[]);
    assert_refused(&pod.start(&[("POD_NAMESPACE", "staging")]), "rendered for default");
    assert_started(pod.start(&[("POD_NAMESPACE", "default")]));
}

#[test]
#[ignore = "needs other programs"]
fn a_member_does_not_overlook_zookeepers_files() {
    let pod = Pod::new(&["bitnami=takeover,replicaCount=1"]);
    let migrating = [("RINGKEEPER_MIGRATE", "from-zookeeper"), ("ZOO_MY_ID", "1")];
    assert_refused(&pod.start(&migrating), "no data to take over");

    pod.write("data/version-2/snapshot.0", "");
    assert_refused(&pod.start(&[]), "its log is missing");

    pod.write("data/myid", "4\n");
    assert_refused(&pod.start(&[]), "belongs to member 4");
}

#[test]
#[ignore = "needs other programs"]
fn a_volume_keeps_its_kind_of_member_list() {
    let line = |id: u32| format!("server.{id}=ringkeeper-{}.ringkeeper-members:2888:3888;2181 ", id - 1);
    let [three, five] = [3, 5].map(|count| (1..=count).map(line).collect::<String>());

    let fixed = Pod::new(&[]);
    assert_started(fixed.start(&[("ZOO_SERVERS", &three)]));
    fixed.write("data/version-2/ringkeeper/lock", "");
    assert_refused(&fixed.start(&[("ZOO_SERVERS", &five)]), "the member list is fixed");
    assert_refused(&fixed.start(&[]), "the member list is fixed");
    assert_started(fixed.start(&[("ZOO_SERVERS", &three.replace(";2181", ""))]));

    let scaled = Pod::new(&[]);
    assert_started(scaled.start(&[]));
    scaled.write("data/version-2/ringkeeper/lock", "");
    assert_refused(&scaled.start(&[("ZOO_SERVERS", &three)]), "cannot become fixed");
}

/// Regression: an upgrade that lowered the memory reached every member, and all creates failed.
#[test]
#[ignore = "needs other programs"]
fn a_member_does_not_start_with_a_lower_limit_than_the_data_needs() {
    let pod = Pod::new(&[]);
    let [used, limit] = [100 << 20, 90 << 20];
    pod.stub(
        "wget",
        &format!("echo data_memory_bytes {used}.0; echo data_memory_limit_bytes {limit}.0"),
    );
    let start = |limit_mib: u32| pod.start(&[("ZOO_CFG_EXTRA", &format!("ringkeeper.dataMemoryMb={limit_mib}"))]);

    assert_refused(&start(89), "the data takes 100 MiB, but the new limit would be 89 MiB");
    // Ephemeral znodes can exceed the limit, which must not keep a member from restarting.
    assert_started(start(90));
}

/// Regression: a rollout stopped a member while another was down.
#[test]
#[ignore = "needs other programs"]
fn a_member_delays_its_stop_only_while_the_quorum_needs_it() {
    let pod = Pod::new(&[]);
    assert_started(pod.start(&[]));
    pod.stub("getent", "exit 0");
    pod.stub("ringkeeper", r#"echo '{"mode":"leader"}'; echo '{"mode":null}'"#);
    // Two of the followers do not vote. The first pause brings the other voter back.
    let followers = pod.path("followers").display().to_string();
    let metrics = format!("quorum_size 3.0\nsynced_followers $(cat {followers})\nsynced_non_voting_followers 2.0");
    pod.stub("wget", &format!("echo \"{metrics}\""));
    pod.stub("sleep", &format!("echo $1; [ $1 != 1 ] || echo 4 > {followers}"));

    let pauses_with = |synchronized: &str| {
        pod.write("followers", synchronized);
        // The script must signal no process of this host.
        let mut stop = pod.bash(&[]);
        stop.arg("-c").arg(r#"kill() { false; }; . "$0" 86400 3 90"#);
        stop.arg(pod.path("conf/scripts/stop.sh"));
        run(&mut stop, LIMIT).expect_success("stop.sh").stdout
    };
    assert_eq!(pauses_with("4"), "3\n");
    assert_eq!(pauses_with("3"), "1\n3\n");

    // Regression: after the StatefulSet was deleted, its last two members waited for ever.
    pod.stub("nc", "[ $1 = -d ] && echo waiting");
    assert_eq!(pauses_with("3"), "3\n");
}

#[test]
#[ignore = "needs other programs"]
fn a_password_from_any_editor_gives_the_same_credentials() {
    let pod = Pod::new(&[]);
    let utf16: Vec<u8> = "\u{feff}pä ss\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in ["pä ss".as_bytes(), "\u{feff}pä ss\r\n".as_bytes(), &utf16] {
        pod.write("super/password", saved);
        assert_started(pod.start(&[]));
        let credentials = fs::read_to_string(pod.path("conf/super.auth")).unwrap();
        assert_eq!(credentials, "digest:super:pä ss\n");
    }
    for saved in [b"one\ntwo".as_slice(), b"pass ", b"p\xe4ss", b"p\0a\0s\0s\0"] {
        pod.write("super/password", saved);
        assert_refused(&pod.start(&[]), "must be one line of UTF-8 text");
    }
}

#[test]
#[ignore = "needs other programs"]
fn the_hook_refuses_steps_that_the_running_release_cannot_take() {
    let pod = Pod::new(&[]);
    let certificate = "tls.members.existingSecret=members";
    assert_refused(&pod.before_upgrade(&[certificate]), "tls.members.stage=accepted first");
    assert_refused(&pod.before_upgrade(&["bitnami=done"]), "Keep it at \"\"");
    let accepted = pod.before_upgrade(&[certificate, "tls.members.stage=accepted"]);
    accepted.expect_success("the next stage");

    let fixed = Pod::new(&["scaling.enabled=false"]);
    let smaller = fixed.before_upgrade(&["scaling.enabled=false,replicaCount=1"]);
    assert_refused(&smaller, "Keep replicaCount=3");

    fs::remove_file(pod.path("scripts/values.sh")).unwrap();
    pod.before_upgrade(&[certificate]).expect_success("a first sync");

    pod.write("scripts/setup.sh", "");
    pod.stub("getent", "case $2 in *-zookeeper-[012].*) exit 0 ;; *) exit 2 ;; esac");
    assert_refused(&pod.before_upgrade(&[]), "Set bitnami=takeover");
    assert_refused(
        &pod.before_upgrade(&["bitnami=takeover,replicaCount=1"]),
        "more than 1 pods",
    );
    assert_refused(
        &pod.before_upgrade(&["bitnami=takeover,replicaCount=5"]),
        "no running pod 4",
    );
    pod.before_upgrade(&["bitnami=takeover"]).expect_success("a takeover");

    pod.stub("nc", "case $3 in *-zookeeper-[12].*) echo Mode: follower ;; esac");
    let without_one = pod.before_upgrade(&["bitnami=takeover,scaling.timeoutSeconds=1"]);
    assert_refused(&without_one, "pod 0 does not serve");
}
