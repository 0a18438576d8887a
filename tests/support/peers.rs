//! Locates the third-party programs that tests use: Java programs and their class paths, Python with kazoo, and the C
//! compiler.
//!
//! `tests/setup` installs them in one directory. A test that needs a missing one stops (see [`needs`]).

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::geteuid;

use crate::needs::{self, installed};
use crate::{checkout, command};

/// As `is_logged`, makes ZooKeeper's server write a log.
pub const WITH_LOG: bool = true;
/// As `is_logged`, makes ZooKeeper's server write no log.
pub const WITHOUT_LOG: bool = false;

/// The timeouts of the compilers. Only a hang reaches them.
const JAVAC_LIMIT: Duration = Duration::from_secs(300);
const GCC_LIMIT: Duration = Duration::from_secs(120);

/// The options of a JVM that must start quickly, and ends before its optimizing compiler would pay off.
const SHORT_LIVED_JVM: [&str; 4] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
    "-XX:-UsePerfData",
];

/// Returns the directory that `tests/setup` installs into.
pub fn directory() -> PathBuf {
    if let Some(directory) = env::var_os("RINGKEEPER_PEERS") {
        return PathBuf::from(directory);
    }
    let home = env::var_os("HOME").unwrap_or_else(|| OsString::from("."));
    Path::new(&home).join(".cache/ringkeeper-peers")
}

/// Returns the directory with the sources of the Java, Python and C test clients.
pub fn sources() -> PathBuf {
    checkout::path("tests/clients")
}

/// Returns the class path of ZooKeeper, its client and Curator with service discovery, preceded by `first`.
pub fn class_path(first: Option<&Path>) -> OsString {
    let mut path = OsString::new();
    if let Some(first) = first {
        path.push(first);
        path.push(":");
    }
    path.push(jars_in(&["jars", "jars-discovery"]));
    path
}

/// Returns the class path of a server whose jars are in the directory `jars`. `is_logged` adds a logging backend.
pub fn server_class_path(jars: &str, is_logged: bool) -> OsString {
    jars_in(&server_folders(jars, is_logged))
}

/// Returns a class path with all jars in these folders of the installation.
fn jars_in(folders: &[&str]) -> OsString {
    let mut path = OsString::new();
    for folder in folders {
        path.push(installed(directory().join(folder)));
        path.push("/*:");
    }
    path
}

/// Returns the JVM option that maps the parsed classes of [`server_class_path`], if `tests/setup` has archived them.
pub fn class_archive_option(jars: &str, is_logged: bool) -> Option<String> {
    let name = server_folders(jars, is_logged).join("+");
    let archive = directory().join("classes").join(name);
    if !archive.exists() {
        return None;
    }
    Some(format!("-XX:SharedArchiveFile={}", archive.display()))
}

fn server_folders(jars: &str, is_logged: bool) -> Vec<&str> {
    let is_newest = jars == "jars";
    let mut folders = Vec::new();
    // Debian's logging library works with all versions. It must come first, because the jars of 3.9.5 have a newer API
    // without a backend. The older jars have neither.
    if is_logged || !is_newest {
        folders.push("jars-log");
    }
    folders.push(jars);
    // The AdminServer of 3.9.5 needs Jetty.
    if is_newest {
        folders.push("jars-jetty");
    }
    folders
}

/// Returns the command for a small, fast-starting JVM. `heap_mib` limits its memory, since many run in parallel.
pub fn java(heap_mib: u32, first: Option<&Path>) -> Command {
    java_of(heap_mib, &class_path(first))
}

/// Like `java`, with an arbitrary class path.
pub fn java_of(heap_mib: u32, class_path: &OsStr) -> Command {
    let mut command = needs::program("java");
    // The caller may spawn the command without `run`, so clean the environment here.
    command::without_host_env(&mut command)
        .arg(format!("-Xmx{heap_mib}m"))
        .args(SHORT_LIVED_JVM)
        // Force English and UTC regardless of the host's settings, because tests compare the output.
        .args(["-Duser.language=en", "-Duser.country=US", "-Duser.timezone=UTC"])
        .arg("-cp")
        .arg(class_path);
    command
}

/// Returns the command for a tool of the JDK, such as `keytool`.
pub fn jdk_tool(name: &str) -> Command {
    let mut command = needs::program(name);
    command.args(SHORT_LIVED_JVM.map(|option| format!("-J{option}")));
    command
}

/// Returns the command for a headless Chromium that keeps its files in `profile`.
pub fn browser(profile: &Path) -> Command {
    let mut command = needs::program("chromium");
    command.args([
        "--headless",
        "--disable-gpu",
        "--no-first-run",
        "--window-size=1400,1000",
    ]);
    // Disable Chromium's own background network traffic.
    command.args([
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--disable-quic",
    ]);
    command.arg(format!("--user-data-dir={}", profile.display()));
    if geteuid().is_root() {
        // Chromium refuses to start as root with the sandbox enabled.
        command.arg("--no-sandbox");
    }
    command
}

/// Returns the directory with the classes of a Java source file from `clients/`, to prepend to the class path. Each
/// version of the file is compiled once, by the first test that needs it.
pub fn compile_java(source: &str) -> PathBuf {
    let mut command = jdk_tool("javac");
    let file = sources().join(source);
    command.args(["-Xlint:all,-path,-classfile", "-Werror", "-proc:none"]);
    command.arg("-cp").arg(class_path(None));

    let classes = class_cache(source, &command);
    fs::create_dir_all(&classes).expect("the cache is writable");

    // The lock on this file lets one test compile at a time. The file is empty until that has succeeded.
    let mut marker = File::options()
        .create(true)
        .append(true)
        .open(classes.join("mark"))
        .expect("the cache is writable");
    marker.lock().expect("the file system supports locks");
    let is_compiled = marker.metadata().expect("the file is open").len() > 0;
    if !is_compiled {
        command.arg("-d").arg(&classes).arg(file);
        command::run(&mut command, JAVAC_LIMIT).expect_success("javac");
        marker.write_all(b"compiled\n").expect("the cache is writable");
    }
    classes
}

/// Returns the directory for the classes of `source`. Its name depends on the file's contents and on the arguments of
/// `javac`. `tests/setup` empties the cache when the JDK or a jar changes.
fn class_cache(source: &str, javac: &Command) -> PathBuf {
    let contents = fs::read(sources().join(source)).expect("the source is in the checkout");
    let mut hasher = DefaultHasher::new();
    contents.hash(&mut hasher);
    javac.get_args().collect::<Vec<_>>().hash(&mut hasher);
    directory()
        .join("classes")
        .join(format!("{source}-{:x}", hasher.finish()))
}

/// Compiles a C source file from `clients/` against the multi-threaded C client, and returns the program's path.
pub fn compile_c(source: &str, into: &Path) -> PathBuf {
    installed("/usr/include/zookeeper/zookeeper.h");
    let program = into.join(source.trim_end_matches(".c"));
    let mut command = needs::program("gcc");
    // THREADED enables the synchronous calls in the header.
    command
        .args(["-std=gnu11", "-O1", "-Wall", "-Wextra", "-Werror", "-DTHREADED", "-o"])
        .arg(&program)
        .arg(sources().join(source))
        .args(["-lzookeeper_mt", "-lpthread"]);
    command::run(&mut command, GCC_LIMIT).expect_success("gcc");
    program
}

/// Returns the command for the Python interpreter that has kazoo installed.
pub fn python() -> Command {
    let mut command = Command::new(installed(directory().join("venv/bin/python")));
    command.env("PYTHONDONTWRITEBYTECODE", "1").env("PYTHONUNBUFFERED", "1");
    command
}

/// Returns the command for Debian's Python, which has bindings to the system's Kerberos, with the same kazoo.
pub fn system_python() -> Command {
    let versions = fs::read_dir(installed(directory().join("venv/lib"))).expect("the virtual environment is readable");
    let packages = versions.filter_map(|version| Some(version.ok()?.path().join("site-packages")));
    let python_path = env::join_paths(packages).expect("the paths contain no separator");

    let mut command = needs::program("/usr/bin/python3");
    for module in ["pytest", "OpenSSL", "jks"] {
        installed(format!("/usr/lib/python3/dist-packages/{module}"));
    }
    let mut probe = Command::new(command.get_program());
    probe.args(["-c", "import kerberos"]);
    needs::success(&mut probe, "python3-kerberos is missing");

    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("PYTHONPATH", python_path);
    command
}

/// Returns the command for a tool that checks the admin page's script. It runs in that script's directory.
pub fn web_tool(name: &str) -> Command {
    let program = installed(directory().join("web/node_modules/.bin").join(name));
    let mut command = Command::new(program);
    command.current_dir(checkout::path("src/service/admin/page"));
    command
}

/// Returns the root directory of a minimal Debian installation. Copy it before use.
pub fn clean_root() -> PathBuf {
    installed(directory().join("debian"))
}

/// Returns the command for a program installed in the Python virtual environment.
pub fn tool(name: &str) -> Command {
    Command::new(installed(directory().join("venv/bin").join(name)))
}
