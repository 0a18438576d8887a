//! The container's entry point, tested without a container engine.
//!
//! Given the variables of ZooKeeper's official image, it writes the same zoo.cfg. The server runs as the configured
//! user, under the seccomp profile that we ship or under the engines' default one. The image itself is not built here,
//! because that needs an engine.

mod files;
mod fixture;
mod image;
mod limits;
mod scripts;

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::certificates::Authority;
use support::client::Session;
use support::command::{run, without_host_env};
use support::namespace::{Kind, Namespace};
use support::needs;
use support::peers;
use support::server::free_address;
use support::wait::until;

use self::fixture::Container;
pub(crate) use self::fixture::Running;
pub(crate) use self::image::health_check_option;
use crate::command_line::assertions::assert_contains;
use crate::command_line::exit_code;

const LIMIT: Duration = Duration::from_secs(60);
/// A user that exists on every Linux system.
const USER: &str = "nobody";
/// The image's default command.
const SERVER: [&str; 2] = ["ringkeeper", "server"];

/// Returns the path of a file in `tuning/package`.
pub(crate) fn package_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tuning/package").join(name)
}

#[test]
#[ignore = "needs root"]
fn without_variables_the_server_is_standalone() {
    let container = Container::new();
    let started = container.run_with_stub(&[], &SERVER);
    assert_eq!(
        started.stdout,
        format!("{USER}\nserver {}\n", container.path("conf/zoo.cfg").display())
    );
    assert_eq!(container.text("data/myid"), "1\n");

    let data = container.path("data");
    let log = container.path("datalog");
    let expected = format!(
        "dataDir={}\ndataLogDir={}\ntickTime=2000\ninitLimit=5\nsyncLimit=2\nautopurge.snapRetainCount=3\n\
         maxClientCnxns=60\nstandaloneEnabled=true\nadmin.enableServer=true\n\
         admin.serverAddress=0.0.0.0\nserver.1=localhost:2888:3888;2181\n",
        data.display(),
        log.display()
    );
    assert_eq!(container.text("conf/zoo.cfg"), expected);
}

#[test]
#[ignore = "needs root"]
fn every_variable_becomes_a_setting_and_jvm_flags_reach_the_server() {
    let container = Container::new();
    let variables = [
        ("ZOO_MY_ID", "2"),
        ("ZOO_SERVERS", "server.1=a:2888:3888;2181 server.2=b:2888:3888;2181"),
        ("ZOO_TICK_TIME", "1000"),
        ("ZOO_INIT_LIMIT", "6"),
        ("ZOO_SYNC_LIMIT", "3"),
        ("ZOO_AUTOPURGE_PURGEINTERVAL", "1"),
        ("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "4"),
        ("ZOO_MAX_CLIENT_CNXNS", "0"),
        ("ZOO_STANDALONE_ENABLED", "false"),
        ("ZOO_ADMINSERVER_ENABLED", "false"),
        ("ZOO_4LW_COMMANDS_WHITELIST", "*"),
        ("ZOO_CFG_EXTRA", "snapCount=5 metricsProvider.httpPort=7070"),
        ("JVMFLAGS", "-Xmx1g -server -Dzookeeper.forceSync=no"),
    ];

    let started = container.run_with_stub(&variables, &["zkServer.sh", "start-foreground"]);
    let called = format!(
        "server -Xmx1g -Dzookeeper.forceSync=no {}\n",
        container.path("conf/zoo.cfg").display()
    );
    assert!(started.stdout.ends_with(&called), "{started:?}");
    assert_contains(&started.stderr, "-server has no effect");
    assert_eq!(container.text("data/myid"), "2\n");

    let written = container.text("conf/zoo.cfg");
    for line in [
        "tickTime=1000",
        "initLimit=6",
        "syncLimit=3",
        "autopurge.purgeInterval=1",
        "autopurge.snapRetainCount=4",
        "maxClientCnxns=0",
        "standaloneEnabled=false",
        "admin.enableServer=false",
        "4lw.commands.whitelist=*",
        "server.1=a:2888:3888;2181",
        "server.2=b:2888:3888;2181",
        "snapCount=5",
        "metricsProvider.httpPort=7070",
    ] {
        assert!(written.lines().any(|found| found == line), "{line} in\n{written}");
    }
    assert!(
        !written.contains("clientPort="),
        "the server list already has the client port:\n{written}"
    );
}

#[test]
#[ignore = "needs root"]
fn servers_without_a_client_port_get_the_default() {
    let container = Container::new();
    container.run_with_stub(&[("ZOO_SERVERS", "server.1=a:2888:3888 server.2=b:2888:3888")], &SERVER);
    assert!(container.text("conf/zoo.cfg").starts_with("clientPort=2181\n"));
}

#[test]
#[ignore = "needs root"]
fn with_a_tls_port_a_plaintext_port_is_opened_only_on_request() {
    let extra = "ZOO_CFG_EXTRA";
    let servers = "ZOO_SERVERS";
    let tls = (extra, "secureClientPort=2281");

    let without_plaintext_port = [
        &[tls][..],
        &[tls, (servers, "server.1=a:2888:3888 server.2=b:2888:3888")],
        &[("JVMFLAGS", "-DsecureClientPort=2281")],
    ];
    let with_plaintext_port = [
        &[tls, (servers, "server.1=a:2888:3888;2181")][..],
        &[(extra, "secureClientPort=2281 clientPort=2181")],
        &[(extra, "secureClientPort=0")],
    ];
    let generate_zoo_cfg = |variables: &[(&str, &str)]| {
        let container = Container::new();
        container.run_with_stub(variables, &SERVER);
        container.text("conf/zoo.cfg")
    };
    let has_plaintext_port = |zoo_cfg: &str| zoo_cfg.contains(";2181") || zoo_cfg.contains("clientPort=2181");

    for variables in without_plaintext_port {
        let written = generate_zoo_cfg(variables);
        assert!(!has_plaintext_port(&written), "{written}");
    }
    for variables in with_plaintext_port {
        let written = generate_zoo_cfg(variables);
        assert!(has_plaintext_port(&written), "{written}");
    }
}

#[test]
#[ignore = "needs root"]
fn import_gets_both_volumes_and_runs_as_the_user() {
    let container = Container::new();
    let stub_output = |variables: &[(&str, &str)], words: &[&str]| container.run_with_stub(variables, words).stdout;
    let volumes = format!(
        "{} {}",
        container.path("data").display(),
        container.path("conf/zoo.cfg").display()
    );

    let output = stub_output(&[("JVMFLAGS", "-Da=b")], &["ringkeeper", "import"]);
    assert_eq!(output, format!("{USER}\nimport -Da=b {volumes}\n"));

    let output = stub_output(&[], &["ringkeeper", "import", "--log", "/old"]);
    assert_eq!(output, format!("{USER}\nimport --log /old {volumes}\n"));

    let output = stub_output(&[], &["ringkeeper", "import", "/a", "b.cfg"]);
    assert_eq!(output, "root\nimport /a b.cfg\n");

    let log_line = format!("dataLogDir={}\n", container.path("datalog").display());
    assert_contains(&container.text("conf/zoo.cfg"), &log_line);
}

#[test]
#[ignore = "needs root"]
fn an_existing_zoo_cfg_and_myid_are_kept() {
    let container = Container::new();
    for (name, text) in [("conf/zoo.cfg", "dataDir=/mine\n"), ("data/myid", "3\n")] {
        let path = container.path(name);
        fs::create_dir(path.parent().expect("the path has a parent")).expect("the test owns the directory");
        fs::write(path, text).expect("the test owns the directory");
    }

    container.run_with_stub(&[("ZOO_MY_ID", "1"), ("ZOO_TICK_TIME", "1000")], &SERVER);
    assert_eq!(container.text("conf/zoo.cfg"), "dataDir=/mine\n");
    assert_eq!(container.text("data/myid"), "3\n");
}

#[test]
#[ignore = "needs root"]
fn other_commands_are_just_run() {
    let container = Container::new();
    assert_eq!(container.run_with_stub(&[], &["echo", "a  b"]).stdout, "a  b\n");
    assert_eq!(
        container.run_with_stub(&[], &["zkCli.sh", "-server", "a"]).stdout,
        "root\ncli --zkcli -server a\n"
    );
    assert!(!container.path("conf").exists());
}

#[test]
#[ignore = "needs root"]
fn the_configuration_file_may_be_named() {
    let container = Container::new();
    let zoo_cfg = container.path("conf/zoo.cfg");
    let other = container.path("conf/other.cfg");
    let zoo_cfg = zoo_cfg.to_str().unwrap();
    let other = other.to_str().unwrap();

    // Returns the arguments with which the server is started.
    let arguments = |words: &[&str]| {
        container
            .run_with_stub(&[], words)
            .stdout
            .replace(&format!("{USER}\nserver "), "")
    };

    assert_eq!(arguments(&["ringkeeper", "server", zoo_cfg]), format!("{zoo_cfg}\n"));
    assert_eq!(
        arguments(&["ringkeeper", "server", "--log-level", "warn"]),
        format!("--log-level warn {zoo_cfg}\n")
    );

    let admin = "-Dzookeeper.admin.serverAddress";
    assert_eq!(
        arguments(&["zkServer.sh", "start-foreground", "other.cfg"]),
        format!("{admin}=0.0.0.0 -Dringkeeper.admin.loopbackOnly=true {other}\n")
    );

    let chosen = format!("{admin}=127.0.0.1");
    assert_eq!(
        arguments(&["ringkeeper", "server", &chosen, other]),
        format!("{chosen} {other}\n")
    );
    assert!(!Path::new(other).exists(), "only the default file is generated");
}

#[test]
#[ignore = "needs root"]
fn probes_and_zookeepers_scripts_work_with_a_mounted_zoo_cfg() {
    let container = Container::new();
    let address = free_address();
    let admin = free_address();
    container.install_binary();

    let zoo_cfg = container.path("conf/zoo.cfg");
    let data = container.path("data");
    fs::create_dir(container.path("conf")).unwrap();
    let text = format!(
        "dataDir={}\nclientPort={}\nadmin.serverPort={}\n",
        data.display(),
        address.port(),
        admin.port()
    );
    fs::write(&zoo_cfg, text).unwrap();

    let mut entry = container.command(&[], &["ringkeeper", "server", zoo_cfg.to_str().unwrap()]);
    let running = Running::start(&mut entry);

    // A port that listens only on 127.0.0.1 would refuse this address, as it would refuse a probe of a pod's address.
    let probed = ([127, 0, 0, 2], admin.port()).into();
    until("it is ready", || {
        if TcpStream::connect(probed).is_err() {
            return false;
        }
        let (status, _body) = support::http::get(probed, "/ready");
        status == 200
    });

    let exec = |name: &str, words: &[&str]| run(&mut container.exec(&container.path(name), &[], words), LIMIT);
    let list = |path| exec("bin/zkCli.sh", &["-server", &address.to_string(), "ls", path]);
    let found = format!(
        "Client port found: {}. Client address: localhost. Client SSL: false.\n",
        address.port()
    );

    let status = exec("bin/zkServer.sh", &["status"]).expect_success("status");
    assert_eq!(status.stdout, format!("{found}Mode: standalone\n"));
    assert_eq!(list("/").expect_success("ls").stdout, "[zookeeper]\n");
    assert_eq!(list("/missing").status.code(), Some(exit_code::FAILURE));
    let restart = exec("bin/zkServer.sh", &["restart"]);
    assert_eq!(restart.status.code(), Some(exit_code::USAGE));

    drop(running);
    let down = exec("bin/zkServer.sh", &["status"]);
    assert_eq!(
        down.stdout,
        format!("{found}Error contacting service. It is probably not running.\n")
    );
    assert_eq!(down.status.code(), Some(exit_code::FAILURE));
}

/// Regression: any host could download or replace the data.
#[test]
#[ignore = "needs root"]
fn with_a_mounted_zoo_cfg_other_hosts_get_only_health_checks_and_metrics() {
    needs::root();
    needs::programs(&["ip"]);

    // The network namespace has only its loopback interface. A caller with the second address counts as another host.
    let setup = "ip link set lo up && ip address add 192.0.2.1/32 dev lo";
    let network = Namespace::hold(Kind::Net, setup, &[]);

    let container = Container::new();
    let port = free_address().port();
    container.install_binary();
    fs::create_dir(container.path("conf")).unwrap();
    let text = format!(
        "dataDir={}\nclientPort=2181\nadmin.serverPort={port}\n",
        container.path("data").display()
    );
    fs::write(container.path("conf/zoo.cfg"), text).unwrap();

    let mut entry = network.inside(&container.command(&[], &SERVER));
    let _running = Running::start(&mut entry);

    // curl prints the body of the response to stdout, and its status to stderr.
    let request = |source: &str, route: &str| {
        let (method, path) = route.split_once(' ').unwrap();
        let mut curl = needs::program("curl");
        curl.args(["-s", "--noproxy", "*", "-w", "%{stderr}%{http_code}"]);
        curl.args(["-H", "Authorization: ip", "-X", method]);
        curl.args(["--interface", source, &format!("http://127.0.0.1:{port}{path}")]);
        run(&mut network.inside(&curl), LIMIT)
    };

    until("it is ready", || request("192.0.2.1", "GET /ready").stderr == "200");
    for route in admin::routes("/commands") {
        let response = request("192.0.2.1", &route);
        let is_public = ["GET /live", "GET /ready", "GET /metrics", "GET /commands/ruok"].contains(&&*route);
        if is_public {
            assert_eq!(response.stderr, "200", "{route}");
        } else {
            assert_eq!(response.stderr, "403", "{route}");
            assert_contains(&response.stdout, "ringkeeper.admin.loopbackOnly");
        }
    }

    for route in ["GET /", "GET /commands/dump"] {
        assert_eq!(request("127.0.0.1", route).stderr, "200", "{route}");
    }
    // A sidecar relays other hosts' requests from this address.
    assert_eq!(request("127.0.0.1", "POST /commands/undrain").stderr, "403");
    let mut undrain = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    undrain.args(["drain", "--undo", &format!("127.0.0.1:{port}")]);
    run(&mut network.inside(&undrain), LIMIT).expect_success("drain --undo");
}

#[test]
#[ignore = "needs root"]
fn the_generated_file_does_not_override_an_admin_address_in_jvm_flags() {
    let container = Container::new();
    let flag = "-Dzookeeper.admin.serverAddress=127.0.0.1";
    let started = container.run_with_stub(&[("JVMFLAGS", flag)], &SERVER);
    assert_eq!(
        started.stdout,
        format!("{USER}\nserver {flag} {}\n", container.path("conf/zoo.cfg").display())
    );
    assert!(!container.text("conf/zoo.cfg").contains("admin.serverAddress"));
}

#[test]
fn the_image_has_the_scripts_and_the_kerberos_library() {
    let text = fs::read_to_string(package_file("Containerfile")).unwrap();
    for part in [
        "/docker-entrypoint.sh /usr/bin/zkServer.sh",
        "/docker-entrypoint.sh /usr/bin/zkCli.sh",
        "libgssapi-krb5-2",
    ] {
        assert!(text.contains(part), "{part}");
    }
}

/// Returns the arguments of each instruction of this kind in the Containerfile.
fn instructions(kind: &str) -> Vec<String> {
    instructions_of("Containerfile", kind)
}

/// Returns the arguments of each instruction of this kind in the file `name`.
fn instructions_of(name: &str, kind: &str) -> Vec<String> {
    let text = fs::read_to_string(package_file(name))
        .expect("it exists")
        .replace("\\\n", "");
    text.lines()
        .filter_map(|line| line.strip_prefix(kind))
        .map(|arguments| arguments.trim().to_owned())
        .collect()
}

#[test]
#[ignore = "needs root"]
fn the_images_variables_equal_the_entry_points_defaults() {
    let container = Container::new();
    let text = instructions("ENV").join(" ");
    let (paths, values): (Vec<_>, Vec<_>) = text
        .split(' ')
        .filter_map(|word| word.split_once('='))
        .partition(|(name, _)| name.ends_with("DIR"));

    // These are the official image's variables, except the purge interval.
    assert_eq!(paths.len(), 5);
    assert_eq!(values.len(), 7);

    container.run_with_stub(&[], &SERVER);
    let by_default = container.text("conf/zoo.cfg");
    fs::remove_file(container.path("conf/zoo.cfg")).unwrap();
    container.run_with_stub(&values, &SERVER);
    assert_eq!(container.text("conf/zoo.cfg"), by_default);
}

/// Regression: Swarm publishes only the names of healthy containers. The health check needed a quorum, and a quorum
/// needs those names, so no container became healthy.
#[test]
#[ignore = "needs root"]
fn the_images_health_check_passes_before_any_name_resolves() {
    let container = Container::new();
    container.install_binary();
    let script = r#"echo hosts: files >"$1" && chmod 644 "$1" && mount --bind "$1" /etc/nsswitch.conf"#;
    let dns = Namespace::hold(Kind::Mount, script, &[container.path("nsswitch.conf").as_os_str()]);

    let port = || free_address().port();
    let servers = [1, 2, 3]
        .map(|id| format!("server.{id}=zoo{id}.invalid:{}:{};{}", port(), port(), free_address()))
        .join(" ");
    let variables = [
        ("ZOO_SERVERS", &*servers),
        ("ZOO_CFG_EXTRA", "admin.enableServer=false quorumListenOnAllIPs=true"),
    ];
    let command = |words: &[&str]| dns.inside(&container.command(&variables, words));
    let code_of = |words: &[&str]| run(&mut command(words), LIMIT).status.code();

    let instruction = instructions("HEALTHCHECK").remove(0);
    let (_, json) = instruction.split_once("CMD").unwrap();
    let words: Vec<&str> = serde_json::from_str(json).unwrap();
    // The first word is the entry point.
    let check = &words[1..];

    let running = Running::start(&mut command(&SERVER));
    until("it is healthy", || {
        container.path("data/version-2").exists() && code_of(check) == Some(0)
    });
    assert_eq!(code_of(&["healthcheck"]), Some(exit_code::FAILURE));
    assert_eq!(code_of(&["zkServer.sh", "status"]), Some(exit_code::FAILURE));
    assert_eq!(code_of(check), Some(0));

    drop(running);
    assert_eq!(code_of(check), Some(exit_code::FAILURE));
}

#[test]
#[ignore = "needs root"]
fn a_server_starts_from_the_variables_under_the_seccomp_profile() {
    start_confined(&[]);
}

/// Regression: Docker 20.10 refused `clone3` with EPERM, so no thread could start.
#[test]
#[ignore = "needs root"]
fn a_server_starts_under_the_seccomp_profile_where_its_default_errno_is_ignored() {
    start_confined(&["--ignore-default-errno"]);
}

#[test]
#[ignore = "needs other programs"]
fn the_seccomp_profile_has_a_rule_for_every_recent_system_call() {
    let mut python = peers::python();
    python.arg(peers::sources().join("recent_calls.py"));
    let missing = run(python.arg(package_file("seccomp.json")), LIMIT).expect_success("recent_calls.py");
    assert_eq!(missing.stdout, "", "allow these calls, or make them fail with ENOSYS");
}

#[test]
#[ignore = "needs root"]
fn a_server_starts_from_the_variables_under_the_engines_defaults() {
    start_confined(&["--io-uring", "EPERM", "--memlock-kib", "64"]);
}

/// Starts the entry point with these options of confined.py, and checks the server's health.
fn start_confined(options: &[&str]) {
    let container = Container::new();
    container.install_binary();
    let address = free_address();
    let servers = format!("server.1=localhost:2888:3888;{}", address.port());
    let variables = [("ZOO_SERVERS", &*servers), ("ZOO_ADMINSERVER_ENABLED", "false")];
    let entry = container.command(&variables, &SERVER);

    let mut confined = Command::new(peers::python().get_program());
    // Start as root, which changes the directories' owner and then switches user. The profile must allow that too.
    confined
        .arg(peers::sources().join("confined.py"))
        .args(options)
        .args(["/", "root"]);
    confined.arg(package_file("seccomp.json"));
    confined.arg(entry.get_program()).args(entry.get_args()).env_clear();
    for (name, value) in entry.get_envs() {
        if let Some(value) = value {
            confined.env(name, value);
        }
    }
    let _running = Running::start(without_host_env(&mut confined));
    until("it serves", || {
        Session::handshake(address, &support::client::Handshake::default()).is_ok()
    });
    run(&mut container.command(&variables, &["healthcheck"]), LIMIT).expect_success("the health check");
}

#[test]
#[ignore = "needs other programs"]
fn the_health_check_follows_a_tls_only_server() {
    let authority = Authority::new();
    authority.issue("server", "/CN=localhost", "subjectAltName=DNS:localhost");
    let mut command = Command::new("chmod");
    command.args(["-R", "a+rX"]).arg(authority.path(""));
    run(&mut command, LIMIT).expect_success("chmod");

    for has_admin_port in [true, false] {
        let container = Container::new();
        let secure = free_address();
        let admin = free_address();
        container.install_binary();

        let mut extra = format!(
            "secureClientPort={} secureClientPortAddress={} admin.enableServer={has_admin_port} admin.serverPort={} \
             admin.serverAddress={}",
            secure.port(),
            secure.ip(),
            admin.port(),
            admin.ip()
        );
        for (key, value) in authority.settings("ssl.", "server") {
            extra += &format!(" {key}={value}");
        }

        let variables = [("ZOO_CFG_EXTRA", &*extra)];
        let mut entry = container.command(&variables, &SERVER);
        let running = Running::start(&mut entry);
        until("it listens", || TcpStream::connect(secure).is_ok());

        let check = || run(&mut container.command(&variables, &["healthcheck"]), LIMIT);
        until("it is healthy", || check().status.success());
        assert_eq!(check().stdout.contains("/ready: 200"), has_admin_port);

        let live = run(&mut container.command(&variables, &["healthcheck", "live"]), LIMIT).expect_success("the check");
        assert_eq!(live.stdout.contains("/live: 200"), has_admin_port);
        let status = run(&mut container.command(&variables, &["zkServer.sh", "status"]), LIMIT);
        assert_eq!(
            status.stdout.ends_with("Client SSL: true.\nMode: standalone\n"),
            has_admin_port,
            "{status:?}"
        );

        drop(running);
        until("it is unhealthy", || !check().status.success());
    }
}

/// Writes a memory limit to the files of cgroup versions 1 and 2 that `server` reads. The server needs a private disk,
/// whose mount namespace hides the real files. The kernel does not enforce the limit.
///
/// The first call mounts a tmpfs over `/sys/fs/cgroup`, and the directory `private` tells later calls that this is
/// done. Each file is replaced by a rename, so that a running server never reads an empty one.
pub(crate) fn limit_memory(server: &support::server::Server, mib: u64) {
    let bytes = mib << 20;
    let disk = server.disk().expect("the server has a mount namespace");
    disk.run(&format!(
        "{{ [ -e /sys/fs/cgroup/private ] || mount -t tmpfs none /sys/fs/cgroup; }} && cd /sys/fs/cgroup && \
         mkdir -p private memory && for file in memory.max memory/memory.limit_in_bytes; do \
         echo {bytes} >new && mv new $file; done"
    ));
}
