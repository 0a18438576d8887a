//! The archive and the deb and rpm packages. `tuning/package/build` builds them from the binary under test, and the
//! tests install, use, upgrade and remove them in a clean root.
//!
//! The root is a copy of the minimal Debian that `tests/setup` creates. The server is started with the unit file's
//! command, user and system call filter.
//!
//! systemd does not run as init here, so what the unit and the scripts ask it to do is checked but not executed.

mod checkout;
mod compiling;
mod licenses;
mod release;
mod sample;

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs};

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, kill, run, without_host_env};
use support::needs;
use support::peers;
use support::server::free_address;
use support::wire::create_mode::PERSISTENT;
use tempfile::TempDir;

use crate::command_line::assertions::assert_contains;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(480);
const ZOO_CFG: &str = "etc/ringkeeper/zoo.cfg";
const DATA: &str = "var/lib/ringkeeper";
const UNIT: &str = "usr/lib/systemd/system/ringkeeper.service";
const ARCHIVE_UNIT: &str = "usr/local/lib/systemd/system/ringkeeper.service";
const INSTALLING: &str = include_str!("../../../docs/getting-started/installing.md");
/// Builds `/earlier.deb`. Like the releases up to 0.3.0, it lists `zoo.cfg` as a conffile, and its default differs.
const BUILD_EARLIER_DEB: &str = r"
mkdir $ROOT/earlier && cd $ROOT/earlier
install -d -m 755 DEBIAN etc/ringkeeper
echo clientPort=2181 >etc/ringkeeper/zoo.cfg
echo /etc/ringkeeper/zoo.cfg >DEBIAN/conffiles
printf '%s\n' 'Package: ringkeeper' 'Version: 0.2.0' 'Architecture: all' 'Maintainer: -' 'Description: -' >DEBIAN/control
chroot $ROOT dpkg-deb --build /earlier /earlier.deb
";

/// The directory with the packages and their unpacked contents. The first test that needs the packages builds them.
static PACKAGES: LazyLock<PathBuf> = LazyLock::new(|| {
    needs::programs(&["strip", "readelf", "python3"]);
    // The build installs nfpm with Python.
    peers::python();

    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let program = env!("CARGO_BIN_EXE_ringkeeper");

    // Each test runs in its own process, and only one of them may build. The file `run-id` records the nextest run that
    // has built the packages, so the other tests of that run reuse them.
    let lock_path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("package.lock");
    let lock = fs::File::create(lock_path).expect("the test owns the directory");
    lock.lock().expect("the file system supports locks");

    let packages = repository.join("target/package");
    let run_id = env::var("NEXTEST_RUN_ID").ok();
    let is_current = run_id.is_some() && fs::read_to_string(packages.join("run-id")).ok() == run_id;
    if !is_current {
        let mut command = Command::new(repository.join("tuning/package/build"));
        command.args(["--program", program]);
        run(&mut command, LIMIT).expect_success("build");
        fs::write(packages.join("run-id"), run_id.unwrap_or_default()).expect("the test owns the directory");
    }
    packages
});

/// Returns the path of the package whose extension is `kind`.
fn package(kind: &str) -> PathBuf {
    fs::read_dir(&*PACKAGES)
        .expect("the path was created")
        .map(|entry| entry.expect("the directory is readable").path())
        .find(|path| path.extension().is_some_and(|extension| extension == kind))
        .unwrap_or_else(|| panic!("no {kind} in {}", PACKAGES.display()))
}

/// Returns the first block of commands after a heading of the page on installing.
fn documented_commands(heading: &str) -> &'static str {
    let (_, section) = INSTALLING
        .split_once(&format!("# {heading}\n"))
        .expect("the page has the heading");
    let (_, block) = section.split_once("```sh\n").expect("the section has commands");
    let (commands, _) = block.split_once("```").expect("the block ends");
    commands
}

/// A private copy of the minimal Debian root.
struct Root {
    folder: TempDir,
    /// Where the unit file is installed.
    unit: &'static str,
}

impl Root {
    fn new() -> Root {
        needs::namespaces();
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let mut command = Command::new("cp");
        command.arg("-aT").arg(peers::clean_root()).arg(folder.path());
        run(&mut command, LIMIT).expect_success("cp");
        Root { folder, unit: UNIT }
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.folder.path().join(inside)
    }

    fn text(&self, inside: &str) -> String {
        fs::read_to_string(self.path(inside)).unwrap_or_else(|error| panic!("{inside}: {error}"))
    }

    /// Runs a shell script on the host, with the root's path in `$ROOT`.
    fn run(&self, script: &str) -> Finished {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .env("ROOT", self.folder.path())
            .env("DEBIAN_FRONTEND", "noninteractive");
        run(command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), LIMIT).expect_success(script)
    }

    /// Copies a package into the root, as `/ringkeeper.<kind>`.
    fn copy_package(&self, kind: &str) {
        fs::copy(package(kind), self.path(&format!("ringkeeper.{kind}"))).expect("the disk has room");
    }

    /// Edits the configuration as an operator would, to give the server a free port.
    fn configure(&self) {
        let port = free_address().port();
        let text = self
            .text(ZOO_CFG)
            .replace("clientPort=2181", &format!("clientPort={port}"));
        fs::write(self.path(ZOO_CFG), format!("{text}admin.enableServer=false\n")).expect("the file exists");
    }

    /// Returns the value of a setting in the installed unit. `key` includes the equals sign.
    fn unit_value(&self, key: &str) -> String {
        self.text(self.unit)
            .lines()
            .find_map(|line| line.strip_prefix(key))
            .expect("the unit has it")
            .to_owned()
    }

    /// Returns a command that runs `line` with the unit's user and system call filter.
    fn as_service(&self, line: &str) -> Command {
        let mut command = Command::new("unshare");
        // In a new mount namespace, the shell mounts `/proc` and `/sys` into the root, whose path is its `$1`. It then
        // drops that argument, and executes the remaining ones. The mounts disappear with the namespace.
        let script = r#"mount -t proc proc "$1/proc" && mount -t sysfs sys "$1/sys" && shift && exec "$@""#;
        command
            .args(["--mount", "sh", "-c", script, "sh"])
            .arg(self.folder.path());

        command.arg(peers::python().get_program());
        command.arg(peers::sources().join("confined.py"));
        command.arg(self.folder.path()).arg(self.unit_value("User="));
        command.arg(self.path(self.unit)).args(line.split(' '));
        command
    }

    /// Starts the server as the unit does, and waits until it is ready.
    fn start(&self) -> Service {
        let socket = self.path("run/notify");
        // The socket exists only if the server was started before.
        let _ = fs::remove_file(&socket);
        let ready = UnixDatagram::bind(&socket).expect("the test owns the directory");
        run(Command::new("chmod").arg("777").arg(&socket), LIMIT).expect_success("chmod");

        let mut command = self.as_service(&self.unit_value("ExecStart="));
        command.env("NOTIFY_SOCKET", "/run/notify").stdin(Stdio::null());
        without_host_env(&mut command);
        let process = command.spawn().expect("unshare is in util-linux");
        let service = Service { process };

        ready.set_read_timeout(Some(LIMIT)).expect("the timeout is not zero");
        let mut message = [0; 64];
        let len = ready.recv(&mut message).expect("the server reports readiness");
        assert_eq!(&message[..len], b"READY=1");
        service
    }

    /// Opens a session on the configured client port.
    fn session(&self) -> Session {
        let text = self.text(ZOO_CFG);
        let port = text
            .lines()
            .find_map(|line| line.strip_prefix("clientPort="))
            .expect("it was set");
        Session::open(format!("127.0.0.1:{port}").parse().expect("an address"))
    }
}

/// A server process that is killed on drop.
struct Service {
    process: Child,
}

impl Service {
    fn stop(mut self) {
        run(kill().arg(self.process.id().to_string()), LIMIT).expect_success("kill");
        assert_eq!(self.process.wait().expect("the process is our child").code(), Some(0));
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Installs the package, serves, reinstalls it over the changed files, and removes it. The data must survive.
fn check_package_life_cycle(root: &Root, install: &str, reinstall: &str, remove: &str) {
    // The data directory is the mount point of a new volume.
    fs::create_dir_all(root.path(DATA).join("lost+found")).expect("the test owns the directory");
    root.run(install);

    let owners = root
        .run("chroot $ROOT stat -c '%U:%G:%a' /var/lib/ringkeeper /etc/ringkeeper")
        .stdout;
    assert_eq!(owners, "ringkeeper:ringkeeper:750\nroot:ringkeeper:775\n");

    root.configure();
    let service = root.start();
    root.session()
        .create("/kept", b"", PERSISTENT)
        .expect("the server accepts clients once it is ready");

    // The unit's reload command must work in the minimal root, which has no /bin/kill.
    let reload = root
        .unit_value("ExecReload=")
        .replace("$MAINPID", &service.process.id().to_string());
    run(&mut root.as_service(&reload), LIMIT).expect_success("reload");
    service.stop();

    let configured = root.text(ZOO_CFG);
    root.run(reinstall);
    assert_eq!(root.text(ZOO_CFG), configured);

    let service = root.start();
    root.session()
        .exists("/kept", NO_WATCH)
        .expect("data outlives an upgrade");
    service.stop();

    root.run(remove);
    assert!(!root.path("usr/bin/ringkeeper").exists());
    assert!(root.path(DATA).join("version-2/ringkeeper").exists());
}

/// An upgrade from 0.2.0 stopped at dpkg's question about the edited `zoo.cfg`, because the default had changed too.
#[test]
#[ignore = "needs root"]
fn the_deb_package_keeps_data_and_configuration() {
    let root = Root::new();
    root.copy_package("deb");
    let install = "chroot $ROOT apt-get install -y /ringkeeper.deb";
    let remove = "chroot $ROOT apt-get remove -y ringkeeper";
    root.run(BUILD_EARLIER_DEB);
    let down_and_up = format!("chroot $ROOT dpkg --force-confold -i /earlier.deb && {install} </dev/null");
    check_package_life_cycle(&root, install, &down_and_up, remove);
    assert!(
        root.text(ZOO_CFG).contains("admin.enableServer=false"),
        "only a purge may remove the configuration"
    );

    let output = root.run("chroot $ROOT apt-get purge -y ringkeeper").stdout;
    assert_contains(&output, "its data stays in /var/lib/ringkeeper");
    assert!(!root.path("etc/ringkeeper").exists());
    assert!(root.path(DATA).join("version-2/ringkeeper").exists());
}

#[test]
#[ignore = "needs root"]
fn the_service_is_not_enabled_while_another_server_has_the_port() {
    let root = Root::new();
    root.copy_package("deb");
    let enabled = root.path("etc/systemd/system/multi-user.target.wants/ringkeeper.service");

    // A /proc/net/tcp entry for a ZooKeeper on port 2181, which is 0885 in hexadecimal. The state 0A means listening.
    let listener_entry =
        "   0: 00000000:0885 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 1 1\n";
    fs::create_dir_all(root.path("proc/net")).expect("the test owns the directory");
    fs::write(root.path("proc/net/tcp"), listener_entry).expect("the test owns the directory");

    let output = root.run("chroot $ROOT apt-get install -y /ringkeeper.deb").stdout;
    assert_contains(&output, "another server listens on port 2181");
    assert!(!enabled.is_symlink());

    root.run("chroot $ROOT apt-get install -y --reinstall /ringkeeper.deb");
    assert!(!enabled.is_symlink(), "an upgrade does not enable it either");

    fs::remove_file(root.path("proc/net/tcp")).expect("the file was written");
    root.run("chroot $ROOT apt-get purge -y ringkeeper");
    assert!(
        !root.path(ZOO_CFG).exists(),
        "a purge removes what postinst has written"
    );
    root.run("chroot $ROOT apt-get install -y /ringkeeper.deb");
    assert!(enabled.is_symlink());
}

#[test]
#[ignore = "needs other programs"]
fn the_rpm_package_keeps_data_and_configuration() {
    needs::programs(&["rpm"]);
    let root = Root::new();
    root.copy_package("rpm");
    root.run("rpm --root $ROOT --initdb");
    // The dependencies are installed, but this root's rpm database does not list them.
    let install = "rpm --root $ROOT --nodeps -U $ROOT/ringkeeper.rpm";
    let remove = "rpm --root $ROOT -e ringkeeper";
    check_package_life_cycle(&root, install, &format!("{install} --replacepkgs"), remove);

    let saved = root.text("etc/ringkeeper/zoo.cfg.rpmsave");
    assert!(
        saved.contains("admin.enableServer=false"),
        "the edited configuration must be kept"
    );
}

#[test]
#[ignore = "needs root"]
fn the_archive_installs_a_service_as_documented() {
    let root = Root {
        unit: ARCHIVE_UNIT,
        ..Root::new()
    };
    let archive = package("gz");
    let name = archive.file_name().expect("the archive is a file");
    fs::copy(&archive, root.folder.path().join(name)).expect("the disk has room");
    fs::copy(PACKAGES.join("SHA256SUMS"), root.path("SHA256SUMS")).expect("the disk has room");

    let script = [
        documented_commands("The files of a release"),
        documented_commands("From the archive"),
    ]
    .concat();
    fs::write(root.path("install.sh"), script.replace("sudo ", "")).expect("the test owns the directory");
    let output = root.run("chroot $ROOT sh -e /install.sh").stdout;
    assert_contains(&output, "-linux.tar.gz: OK");

    root.configure();
    let service = root.start();
    root.session()
        .create("/served", b"", PERSISTENT)
        .expect("the server accepts clients once it is ready");
    service.stop();
}

#[test]
#[ignore = "needs other programs"]
fn the_unit_is_valid_and_has_a_low_exposure_score() {
    let unit = PACKAGES.join("root").join(UNIT);
    let text = fs::read_to_string(&unit).expect("the path was created");

    // On this host the binary has a different path, and the man page is not installed.
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let copy = folder.path().join("ringkeeper.service");
    let text = text.replace("/usr/bin/ringkeeper", env!("CARGO_BIN_EXE_ringkeeper"));
    fs::write(&copy, text.replace("Documentation=man:ringkeeper(1)\n", "")).expect("the test owns the directory");

    let verified = run(needs::program("systemd-analyze").arg("verify").arg(&copy), LIMIT).expect_success("verify");
    assert_eq!(verified.stderr, "");

    // The threshold is in tenths of a point, so the score must be at most 2.0. systemd rates 5.0 as medium exposure.
    let security = ["security", "--offline=true", "--threshold=20"];
    run(needs::program("systemd-analyze").args(security).arg(&copy), LIMIT).expect_success("security");
}

#[test]
#[ignore = "needs other programs"]
fn man_pages_are_well_formed() {
    needs::programs(&["mandoc"]);
    let pages = PACKAGES.join("root/usr/share/man/man1");
    let lint = "for page in *.gz; do zcat $page | mandoc -T lint -W warning || echo \"in $page\"; done";
    let linted = run(Command::new("sh").args(["-c", lint]).current_dir(pages), LIMIT).expect_success("mandoc");
    assert_eq!(linted.stdout, "");
    assert_eq!(linted.stderr, "");
}

#[test]
#[ignore = "needs other programs"]
fn shell_scripts_pass_shellcheck() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let package = [
        "build",
        "check",
        "lint",
        "release",
        "docker-entrypoint.sh",
        "deb/postinst",
        "deb/prerm",
        "deb/postrm",
        "rpm/pre",
        "rpm/post",
        "rpm/preun",
        "rpm/postun",
    ]
    .map(|name| repository.join("tuning/package").join(name));
    let others = [
        "tests/setup",
        "tests/run",
        "tests/quick",
        "tests/run-one",
        "tests/cpu-time",
        "tests/apt-get",
        "tests/rustc",
        "tests/sim/coverage",
        "tests/large-host",
        "tests/large-host-guest",
        "tests/portable",
        "tests/portable-guest",
        "tests/previous-release",
        "tests/qemu/guest.sh",
        "tests/qemu/host.sh",
        ".ci/run",
        "tests/clients/tls_matrix.sh",
        "tests/kubernetes/zookeeper.sh",
    ]
    .map(|name| repository.join(name));
    let mut shellcheck = needs::program("shellcheck");
    shellcheck.arg("--external-sources").args(package).args(others);
    for script in fs::read_dir(repository.join("tuning/package/chart/scripts")).unwrap() {
        shellcheck.arg(script.unwrap().path());
    }
    run(&mut shellcheck, LIMIT).expect_success("shellcheck");
}

#[test]
#[ignore = "needs other programs"]
fn python_scripts_pass_the_linter_and_the_type_checker() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (tool, words) in [
        ("ruff", "check --no-cache --config ../../tests/clients/ruff.toml"),
        (
            "ruff",
            "format --check --no-cache --config ../../tests/clients/ruff.toml",
        ),
        ("ty", "check --error-on-warning --python-version 3.11"),
    ] {
        for folder in ["tuning/package", "tests/kubernetes"] {
            let mut command = peers::tool(tool);
            command.current_dir(repository.join(folder)).args(words.split(' '));
            run(&mut command, LIMIT).expect_success(tool);
        }
    }
}
