//! The entry point and the container's files: read-only mounts, owners, and ZooKeeper's environment files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;
use std::process::Command;

use support::client::{Handshake, Session};
use support::command::run;
use support::namespace::{Kind, Namespace};
use support::server::free_address;
use support::wait::until;

use super::{Container, LIMIT, Running, SERVER, USER, instructions};
use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::command_line::suggested_commands::{install, install_script};

/// An arbitrary user id without an account, such as OpenShift assigns.
const ARBITRARY_UID: &str = "1000680000";

/// Creates a file that belongs to root in the configuration directory.
fn write_conf_file(container: &Container, name: &str, mode: u32, text: &str) {
    let path = container.path("conf").join(name);
    fs::create_dir_all(path.parent().expect("the path has a parent")).expect("the test owns the directory");
    fs::write(&path, text).expect("the test owns the directory");
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the test owns the directory");
}

/// Returns the entry point under this user id, with group 0.
fn as_user(container: &Container, uid: &str, variables: &[(&str, &str)], words: &[&str]) -> Command {
    let options = ["--reuid", uid, "--regid=0", "--clear-groups"];
    let mut command = container.exec(Path::new("setpriv"), variables, &options);
    command.arg(container.path("docker-entrypoint.sh")).args(words);
    command
}

/// Creates the directories with the Containerfile's command, and mounts all but the two volumes with `access`.
fn mount_image(container: &Container, access: &str) -> Namespace {
    let commands = instructions("RUN").join("&&");
    let create = commands
        .split("&&")
        .find(|command| command.contains("install -d"))
        .expect("the image has directories");
    // The host has no user `zookeeper`, and the directories are created relative to the container's folder.
    let create = create.replace("zookeeper", "1000").replace(" /", " ");
    let script = format!(
        r#"mount --bind "$1" "$1" && cd "$1" && {create} && mount --bind data data && mount --bind datalog datalog &&
        mount -o remount,bind,{access} "$1" && mount -o remount,bind,{access} /"#
    );
    Namespace::hold(Kind::Mount, &script, &[container.folder.path().as_os_str()])
}

#[test]
#[ignore = "needs root"]
fn the_server_starts_with_a_read_only_root_and_under_any_user_id() {
    for (uid, access) in [("0", "ro"), (ARBITRARY_UID, "rw"), (ARBITRARY_UID, "ro")] {
        let container = Container::new();
        let address = free_address();
        install(&binary(), &container.path("bin/ringkeeper"));
        let image = mount_image(&container, access);

        let servers = format!("server.1=localhost:2888:3888;{address}");
        let variables = [("ZOO_SERVERS", &*servers), ("ZOO_ADMINSERVER_ENABLED", "false")];
        let command = |words: &[&str]| image.inside(&as_user(&container, uid, &variables, words));

        let _running = Running::start(&mut command(&SERVER));
        until("it serves", || {
            Session::handshake(address, &Handshake::default()).is_ok()
        });
        run(&mut command(&["healthcheck"]), LIMIT).expect_success("the health check");
        assert_eq!(container.path("conf/zoo.cfg").exists(), access == "rw");
    }
}

#[test]
#[ignore = "needs root"]
fn a_zoo_cfg_on_the_data_volume_is_generated_at_every_start() {
    let container = Container::new();
    // The stub prints the file that its last argument names. The empty loop leaves that argument in `last`.
    install_script(
        &container.path("bin/ringkeeper"),
        r#"for last; do :; done; cat "$last""#,
    );
    let image = mount_image(&container, "ro");

    let configuration = |tick: &str, words: &[&str]| {
        let mut command = image.inside(&container.command(&[("ZOO_TICK_TIME", tick)], words));
        run(&mut command, LIMIT).expect_success("the entry point").stdout
    };

    assert!(configuration("100", &["ringkeeper", "import"]).contains("tickTime=100\n"));
    assert!(configuration("200", &SERVER).contains("tickTime=200\n"));
    assert!(configuration("300", &["zkServer.sh", "start-foreground", "zoo.cfg"]).contains("tickTime=300\n"));

    let generated = container.path("data/generated-conf/zoo.cfg");
    assert_eq!(generated.metadata().unwrap().mode() & 0o777, 0o600);

    let inode = || container.path("data/generated-conf/zoo.cfg").metadata().unwrap().ino();
    let before = inode();
    configuration("300", &SERVER);
    assert_eq!(inode(), before, "a start on a full volume must need no write");

    write_conf_file(&container, "misnamed.cfg", 0o644, "dataDir=/data");
    let refused = run(&mut image.inside(&container.command(&[], &SERVER)), LIMIT);
    assert_exit(&refused, exit_code::USAGE, "misnamed.cfg");

    write_conf_file(&container, "zoo.cfg", 0o644, "mounted");
    assert_eq!(configuration("400", &SERVER), "mounted");
}

#[test]
#[ignore = "needs root"]
fn mounted_files_keep_their_owner_and_the_server_can_read_them() {
    let container = Container::new();
    write_conf_file(&container, "zoo.cfg", 0o644, "public ");
    write_conf_file(&container, "tls/key", 0o600, "secret");
    fs::set_permissions(container.path("conf/tls"), Permissions::from_mode(0o744)).unwrap();
    write_conf_file(&container, "shared", 0o640, "");
    let other_group = 7;
    chown(container.path("conf/shared"), None, Some(other_group)).unwrap();
    install_script(
        &container.path("bin/ringkeeper"),
        r#"cd "$ZOO_CONF_DIR" && cat zoo.cfg tls/key"#,
    );

    let started = run(&mut container.command(&[], &SERVER), LIMIT).expect_success("the stub");
    assert_eq!(started.stdout, "public secret");

    let metadata = |name: &str| container.path(name).metadata().unwrap();
    for name in ["conf", "conf/zoo.cfg", "conf/tls/key"] {
        assert_eq!(metadata(name).uid(), 0, "{name}");
    }
    assert_eq!(metadata("conf/zoo.cfg").gid(), 0);
    assert_eq!(metadata("conf/zoo.cfg").mode() & 0o777, 0o644);
    assert_eq!(metadata("conf/tls/key").mode() & 0o777, 0o640);
    assert_eq!(metadata("conf/shared").gid(), other_group);
}

/// Regression: root gave the target of each link to the service user, who can write the volume.
#[test]
#[ignore = "needs root"]
fn links_in_the_data_do_not_change_the_owner_of_their_targets() {
    let container = Container::new();
    for directory in ["data/version-2", "outside", "disk"] {
        fs::create_dir_all(container.path(directory)).unwrap();
    }
    for file in ["data/version-2/log", "outside/file", "disk/log"] {
        fs::write(container.path(file), "").unwrap();
    }

    symlink("../outside/file", container.path("data/file")).unwrap();
    symlink("../outside", container.path("data/directory")).unwrap();
    symlink("disk", container.path("datalog")).unwrap();
    let belongs_to_root = |name: &str| container.path(name).metadata().unwrap().uid() == 0;

    container.run_with_stub(&[], &SERVER);
    assert!(belongs_to_root("outside"));
    assert!(belongs_to_root("outside/file"));
    for name in ["data", "data/version-2/log", "disk", "disk/log"] {
        assert!(!belongs_to_root(name), "{name}");
    }

    // The service user can also replace a log directory that is inside the data directory.
    let link = container.path("data/directory");
    lchown(&link, Some(container.path("data").metadata().unwrap().uid()), None).unwrap();
    symlink("data/directory", container.path("chain")).unwrap();

    for name in ["data/directory", "data/directory/", "chain"] {
        let directory = container.path(name).display().to_string();
        let started = container.run_with_stub(&[("ZOO_DATA_LOG_DIR", &directory)], &SERVER);
        assert!(belongs_to_root("outside"), "{name}");
        assert!(belongs_to_root("outside/file"), "{name}");
        assert_contains(&started.stderr, "belongs to another user");
    }
}

#[test]
#[ignore = "needs root"]
fn backslashes_reach_zoo_cfg_unchanged() {
    let container = Container::new();
    let line = r"ssl.keyStore.password=a\\b\nc\cd";
    container.run_with_stub(&[("ZOO_CFG_EXTRA", line)], &SERVER);
    assert!(container.text("conf/zoo.cfg").ends_with(&format!("\n{line}\n")));
}

#[test]
#[ignore = "needs root"]
fn bash_runs_each_environment_file_once_as_the_service_user() {
    let container = Container::new();
    // The scripts append to `JVMFLAGS`, which shows how often and in which order they ran, and record their user. They
    // also do things that must not disturb the entry point: they use bash syntax and an unset variable, end with a
    // failing command, and change `ZOO_MY_ID`, `PATH` and the shell's arguments.
    let zookeeper_env =
        "[[ -z $UNSET ]] && SERVER_JVMFLAGS=-Duser=$(id -un)\nJVMFLAGS+=' -Db'\nZOOCFG=other.cfg\nfalse";
    write_conf_file(&container, "zookeeper-env.sh", 0o644, zookeeper_env);
    let java_env = "JVMFLAGS+=' -Dc'\nexport KRB5_CONFIG=krb ZOO_MY_ID=9 PATH=/jdk\nset -- x";
    write_conf_file(&container, "java.env", 0o644, java_env);
    write_conf_file(&container, "other.cfg", 0o644, "admin.serverAddress=127.0.0.1");
    install_script(&container.path("bin/ringkeeper"), r#"echo "$KRB5_CONFIG $*""#);

    let started = run(&mut container.command(&[("JVMFLAGS", "-Da")], &SERVER), LIMIT).expect_success("the stub");
    let other = container.path("conf/other.cfg");
    assert_eq!(
        started.stdout,
        format!("krb server -Duser={USER} -Da -Db -Dc {}\n", other.display())
    );
    assert_eq!(container.text("data/myid"), "1\n");
}

/// Regression: the file was ignored, so anonymous clients were served.
#[test]
#[ignore = "needs root"]
fn authentication_that_java_env_requires_is_enforced() {
    let container = Container::new();
    let address = free_address();
    install(&binary(), &container.path("bin/ringkeeper"));

    let data = container.path("data");
    let zoo_cfg = format!("dataDir={}\nadmin.enableServer=false\n", data.display());
    write_conf_file(&container, "zoo.cfg", 0o644, &zoo_cfg);
    let flags = format!(
        "SERVER_JVMFLAGS='-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest \
         -DclientPortAddress={} -DclientPort={}'\nid -un",
        address.ip(),
        address.port()
    );
    write_conf_file(&container, "java.env", 0o644, &flags);

    let _running = Running::start(&mut container.command(&[], &SERVER));
    until("it serves", || {
        Session::handshake(address, &Handshake::default()).is_ok()
    });

    let health = run(&mut container.command(&[], &["healthcheck"]), LIMIT).expect_success("the health check");
    assert_eq!(health.stderr, format!("{USER}\n"));

    let words = ["zkCli.sh", "-server", &address.to_string(), "ls", "/"];
    let mut command = container.command(&[("RINGKEEPER_AUTH", "digest:a:b")], &words);
    run(&mut command, LIMIT).expect_success("ls");
    assert_eq!(run(&mut container.command(&[], &words), LIMIT).stdout, "");
}

#[test]
#[ignore = "needs root"]
fn settings_that_cannot_be_read_keep_the_server_from_starting() {
    let container = Container::new();
    let assert_not_started = |cause: &str| {
        let refused = run(&mut as_user(&container, ARBITRARY_UID, &[], &SERVER), LIMIT);
        assert_exit(&refused, exit_code::USAGE, cause);
    };

    install_script(&container.path("bin/ringkeeper"), "true");
    // Each case has the mode and the text of java.env, and a part of the error.
    let cases = [
        (0o600, "JVMFLAGS=-Da", "make it readable"),
        (0o644, "JVMFLAGS='-Da", "not a valid bash script"),
        (0o644, "JVMFLAGS=-Da\r\n", "Unix line endings"),
        (0o644, "JVMFLAGS=-Xmx1g\u{a0}-Da", "no-break space"),
        (
            0o644,
            "SERVER_JVMFLAGS=$SERVER_JVMFLAGS' -Da=b,c' -Db",
            "put the value in quotes",
        ),
        (0o644, "exit 0", "must run to its end"),
        (0o644, "\u{feff}JVMFLAGS=-Da", "byte order mark"),
    ];
    for (mode, text, cause) in cases {
        write_conf_file(&container, "java.env", mode, text);
        assert_not_started(cause);
    }

    symlink("missing", container.path("conf/zookeeper-env.sh")).unwrap();
    assert_not_started("zookeeper-env.sh; make it readable");

    fs::set_permissions(container.path("conf"), Permissions::from_mode(0o700)).unwrap();
    assert_not_started("make it accessible");
}

/// Regression: the server did not look into the folder `data` of Bitnami's volume, and served an empty tree.
#[test]
#[ignore = "needs root"]
fn a_volume_of_bitnamis_image_is_refused() {
    let container = Container::new();
    install_script(&container.path("bin/ringkeeper"), "echo started");
    fs::create_dir_all(container.path("data/data/version-2")).unwrap();

    let refused = run(&mut container.command(&[], &SERVER), LIMIT);
    assert_contains(&refused.stderr, "would serve an empty tree");
    assert_eq!((refused.status.code(), &*refused.stdout), (Some(2), ""));

    let inner = container.path("data/data").display().to_string();
    container.run_with_stub(&[("ZOO_DATA_DIR", &inner)], &SERVER);
}
