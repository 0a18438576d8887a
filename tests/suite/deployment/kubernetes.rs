//! The Kubernetes manifest, tested without a cluster: against the API's schemas, and by running its container three
//! times.
//!
//! The pods share the loopback interface, so each gets its own ports. Their DNS is an /etc/hosts in a mount namespace.

use std::array;
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use support::command::{Finished, kill, run};
use support::four_letter;
use support::namespace::{Kind, Namespace};
use support::server::free_address;
use support::wait::until;
use support::{needs, peers};
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::command_line::suggested_commands::install;
use crate::deployment::container::{Running, health_check_option, package_file};

const LIMIT: Duration = Duration::from_secs(120);

/// Checks a manifest against the schemas. The output has its resources, as JSON.
pub(crate) fn validate(manifest: &Path) -> Finished {
    let mut python = Command::new(needs::installed(peers::directory().join("kubernetes/bin/python")));
    run(python.arg(peers::sources().join("manifest.py")).arg(manifest), LIMIT)
}

/// The resources of the manifest.
struct Resources {
    headless_service: Value,
    client_service: Value,
    disruption_budget: Value,
    stateful_set: Value,
}

/// Validates the manifest, and returns its resources.
fn resources() -> Resources {
    let json = validate(&package_file("kubernetes.yaml"))
        .expect_success("validation")
        .stdout;
    let [headless_service, client_service, disruption_budget, stateful_set]: [Value; 4] =
        serde_json::from_str(&json).expect("there are four resources");
    Resources {
        headless_service,
        client_service,
        disruption_budget,
        stateful_set,
    }
}

/// Returns a value that must be a string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

/// Returns a value that must be a list.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is not a list"))
}

#[test]
#[ignore = "needs other programs"]
fn the_manifest_is_valid_and_its_parts_fit_together() {
    let Resources {
        headless_service,
        client_service,
        disruption_budget,
        stateful_set,
    } = resources();
    let spec = &stateful_set["spec"];
    // The selector of an existing StatefulSet cannot change.
    let labels = &json!({ "app.kubernetes.io/name": "ringkeeper" });
    assert_eq!(
        spec["template"]["metadata"]["labels"]["app.kubernetes.io/name"],
        "ringkeeper"
    );
    let pod = &spec["template"]["spec"];
    let anti_affinity = &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];

    for selector in [
        &spec["selector"],
        &disruption_budget["spec"]["selector"],
        &anti_affinity[0]["labelSelector"],
    ] {
        assert_eq!(&selector["matchLabels"], labels);
    }

    assert_eq!(&headless_service["spec"]["selector"], labels);
    assert_eq!(&client_service["spec"]["selector"], labels);
    assert_eq!(spec["serviceName"], headless_service["metadata"]["name"]);

    // A pod becomes ready only once there is a quorum. So the pods must start in parallel, and their names must resolve
    // before they are ready. If either setting is missing, no pod ever becomes ready.
    assert_eq!(spec["podManagementPolicy"], "Parallel");
    assert_eq!(headless_service["spec"]["publishNotReadyAddresses"], true);

    // Kubernetes ignores the image's health check, so the probes repeat its tolerances.
    let start_s = health_check_option("start-period", "h") * 3600;
    let hang_s = health_check_option("retries", "") * health_check_option("interval", "s");
    for (name, tolerance_s) in [("startupProbe", start_s), ("livenessProbe", hang_s)] {
        let probe = &pod["containers"][0][name];
        let [period_s, failures] = ["periodSeconds", "failureThreshold"].map(|field| probe[field].as_u64().unwrap());
        assert_eq!(period_s * failures, tolerance_s, "{name}");
    }

    let hook = &pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"];
    let delay_s: u64 = text(&hook[1]).parse().unwrap();
    assert_eq!(hook[0], "sleep");
    // The grace period includes the hook, and must leave the server time to stop.
    let stop_time_s = 90;
    let grace_period_s = pod["terminationGracePeriodSeconds"].as_u64().unwrap();
    assert!(grace_period_s >= delay_s + stop_time_s);
}

#[test]
#[ignore = "needs other programs"]
fn the_validation_rejects_a_broken_manifest() {
    let folder = TempDir::with_prefix("ringkeeper-test-").unwrap();
    let manifest = fs::read_to_string(package_file("kubernetes.yaml")).unwrap();
    let broken = folder.path().join("broken");

    let cases = [
        ("readinessProbe", "readynessProbe", "readynessProbe"),
        ("replicas: 3", "replicas: three", "three"),
        ("policy/v1", "policy/v1beta1", "v1beta1"),
    ];
    for (valid, invalid, reported) in cases {
        fs::write(&broken, manifest.replace(valid, invalid)).unwrap();
        let refused = validate(&broken);
        assert_contains(&refused.stderr, "is invalid");
        assert_contains(&refused.stderr, reported);
        assert_eq!(refused.status.code(), Some(exit_code::FAILURE));
    }
}

/// The addresses of one pod.
struct Addresses {
    quorum: SocketAddr,
    election: SocketAddr,
    client: SocketAddr,
    admin: SocketAddr,
}

impl Addresses {
    fn free() -> Addresses {
        Addresses {
            quorum: free_address(),
            election: free_address(),
            client: free_address(),
            admin: free_address(),
        }
    }
}

/// The pods of the StatefulSet.
struct Cluster {
    stateful_set: Value,
    folder: TempDir,
    dns: Namespace,
    addresses: [Addresses; 3],
}

impl Cluster {
    fn new() -> Cluster {
        needs::root();
        let stateful_set = resources().stateful_set;
        assert_eq!(stateful_set["spec"]["replicas"], 3);
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        install(&binary(), &folder.path().join("ringkeeper"));
        install(
            &package_file("docker-entrypoint.sh"),
            &folder.path().join("docker-entrypoint.sh"),
        );

        let script = r#"cd "$1" && echo 127.0.0.1 localhost > hosts && echo hosts: files > nsswitch.conf &&
            chmod 644 hosts *.conf &&
            mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf &&
            for pod in 0 1 2; do mkdir -p $pod/conf $pod/data; done && chown -R "$2" ."#;
        let user = stateful_set["spec"]["template"]["spec"]["securityContext"]["runAsUser"].to_string();
        let dns = Namespace::hold(Kind::Mount, script, &[folder.path().as_os_str(), user.as_ref()]);
        Cluster {
            stateful_set,
            folder,
            dns,
            addresses: array::from_fn(|_| Addresses::free()),
        }
    }

    fn container(&self) -> &Value {
        &self.stateful_set["spec"]["template"]["spec"]["containers"][0]
    }

    fn pod_name(&self, pod: usize) -> String {
        format!("{}-{pod}", text(&self.stateful_set["metadata"]["name"]))
    }

    fn host_name(&self, pod: usize) -> String {
        format!(
            "{}.{}",
            self.pod_name(pod),
            text(&self.stateful_set["spec"]["serviceName"])
        )
    }

    /// Makes the names of all pods resolve.
    fn publish_names(&self) {
        let mut hosts = fs::File::options()
            .append(true)
            .open(self.folder.path().join("hosts"))
            .expect("it exists");
        for pod in 0..3 {
            writeln!(hosts, "127.0.0.1 {}", self.host_name(pod)).expect("the disk has room");
        }
    }

    /// Returns the value of one of the container's variables, with the pod's own ports and directories.
    fn value(&self, pod: usize, variable: &Value) -> String {
        if variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name" {
            return self.pod_name(pod);
        }
        let value = text(&variable["value"]);
        match text(&variable["name"]) {
            "ZOO_SERVERS" => self.with_own_ports(value),
            "ZOO_CFG_EXTRA" => format!("{value} admin.serverPort={}", self.addresses[pod].admin.port()),
            "ZOO_DATA_LOG_DIR" => format!("{}/{pod}{value}", self.folder.path().display()),
            _ => value.to_owned(),
        }
    }

    /// Replaces the standard ports in the manifest's list of servers with those of each pod.
    fn with_own_ports(&self, servers: &str) -> String {
        let mut servers = servers.to_owned();
        for (pod, addresses) in self.addresses.iter().enumerate() {
            let host = self.host_name(pod);
            let quorum = addresses.quorum.port();
            let election = addresses.election.port();
            let client = addresses.client.port();
            let standard = format!("={host}:2888:3888;2181");
            servers = servers.replace(&standard, &format!("={host}:{quorum}:{election};{client}"));
        }
        servers
    }

    /// Returns a command with the pod's user and environment.
    fn exec<'w>(&self, pod: usize, words: impl IntoIterator<Item = &'w str>) -> Command {
        let root = self.folder.path().display();
        let user = self.stateful_set["spec"]["template"]["spec"]["securityContext"]["runAsUser"].to_string();
        let mut command = Command::new("setpriv");
        command.args(["--reuid", &user, "--regid", &user, "--clear-groups", "env", "-i"]);
        command.arg(format!("PATH={root}:/usr/bin:/bin"));
        command.args([
            format!("ZOO_CONF_DIR={root}/{pod}/conf"),
            format!("ZOO_DATA_DIR={root}/{pod}/data"),
        ]);
        for variable in list(&self.container()["env"]) {
            command.arg(format!("{}={}", text(&variable["name"]), self.value(pod, variable)));
        }

        for word in words {
            command.arg(word.replace("/docker-entry", &format!("{root}/docker-entry")));
        }
        self.dns.inside(&command)
    }

    fn start(&self, pod: usize) -> Running {
        let mut command = self.exec(pod, list(&self.container()["command"]).iter().map(text));
        Running::start(&mut command)
    }

    /// Returns whether the pod passes the container's HTTP probe of this name.
    fn passes(&self, pod: usize, probe: &str) -> bool {
        let admin = self.addresses[pod].admin;
        let path = text(&self.container()[probe]["httpGet"]["path"]);
        if TcpStream::connect(admin).is_err() {
            return false;
        }
        let (status, _body) = support::http::get(admin, path);
        status == 200
    }

    fn wait_until_ready(&self) {
        for pod in 0..3 {
            until("the pod is ready", || self.passes(pod, "readinessProbe"));
        }
    }

    fn status(&self, pod: usize) -> Finished {
        let mut command = self.exec(pod, ["/docker-entrypoint.sh", "zkServer.sh", "status"]);
        run(&mut command, LIMIT)
    }
}

#[test]
#[ignore = "needs root"]
fn the_pods_start_before_dns_knows_them_and_survive_a_rolling_update() {
    let cluster = Cluster::new();
    let mut pods = [0, 1, 2].map(|pod| cluster.start(pod));
    for pod in 0..3 {
        until("the pod is live", || {
            cluster.passes(pod, "startupProbe") && cluster.passes(pod, "livenessProbe")
        });
        assert!(!cluster.passes(pod, "readinessProbe"));
    }

    assert_eq!(cluster.status(0).status.code(), Some(exit_code::FAILURE));

    cluster.publish_names();
    cluster.wait_until_ready();

    let mut command = cluster.exec(0, ["sh", "-c", "ringkeeper check-config $ZOO_CONF_DIR/zoo.cfg"]);
    let settings = run(&mut command, LIMIT).stdout;
    assert_contains(&settings, "\nringkeeper.admin.loopbackOnly=true ");

    let metrics = four_letter::ask(cluster.addresses[0].client, "mntr").unwrap();
    assert_lacks(&metrics, "whitelist");
    until("a pod leads", || {
        (0..3).any(|pod| cluster.status(pod).stdout.ends_with("\nMode: leader\n"))
    });

    // A rolling update replaces the pods from the last to the first.
    for (pod, running) in pods.iter_mut().enumerate().rev() {
        run(kill().arg(running.process.id().to_string()), LIMIT).expect_success("kill");
        let status = running.process.wait().unwrap();
        assert_eq!(
            status.code(),
            Some(0),
            "the server must be the container's main process"
        );

        // A new pod has an empty /conf.
        fs::remove_file(cluster.folder.path().join(format!("{pod}/conf/zoo.cfg"))).unwrap();
        *running = cluster.start(pod);
        cluster.wait_until_ready();
    }
}
