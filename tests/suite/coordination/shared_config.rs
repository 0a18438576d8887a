//! `ringkeeper config`: reading and changing settings. The submodules test `config render`.

mod files;
mod following;
mod templates;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use proto::record::NO_WATCH;
use support::client::Session;
use support::command::{Finished, kill, run, run_with_stdin, without_host_env};
use support::needs;
use support::server::{Server, Settings};
use support::wire::create_mode::PERSISTENT;
use support::wire::opcode::{GET_DATA, MULTI};
use support::wire::{ANY_VERSION, frame};

use crate::command_line::frames::{opcode_of, read_frame};
use crate::start;

/// How long any command here may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
const PROGRAM: &str = env!("CARGO_BIN_EXE_ringkeeper");

/// A server, and a working directory for the commands.
struct Shell {
    server: Server,
    folder: PathBuf,
}

impl Shell {
    fn new() -> Shell {
        let server = start(Settings::new());
        let folder = server.directory().join("work");
        fs::create_dir(&folder).expect("the test owns the directory");
        Shell { server, folder }
    }

    /// Returns `ringkeeper` with `words`, which are separated by spaces.
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(words.split(' ')).current_dir(&self.folder);
        command.env("RINGKEEPER_CONNECT", self.server.connect_string());
        command
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn output(&self, words: &str) -> String {
        run(&mut self.command(words), LIMIT).expect_success(words).stdout
    }

    /// Runs a command that must fail with `cause`.
    fn assert_refused(&self, words: &str, cause: &str) {
        assert_error(&run(&mut self.command(words), LIMIT), cause);
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.folder.join(name), content).expect("the test owns the directory");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).expect("the file exists")
    }

    fn session(&self) -> Session {
        Session::open(self.server.address())
    }
}

/// Checks that a command has exited by itself with an error, and wrote `cause` to stderr.
#[track_caller]
fn assert_error(finished: &Finished, cause: &str) {
    let has_failed = finished.status.code().is_some_and(|code| code != 0);
    assert!(has_failed, "expected {cause:?}: {finished:?}");
    assert!(finished.stderr.contains(cause), "expected {cause:?}: {finished:?}");
}

/// A command that keeps running, and the lines of its stdout and stderr. It is killed when dropped.
struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    fn start(command: &mut Command) -> Running {
        let (output, writer) = io::pipe().expect("the stream is a pipe");
        let command = without_host_env(command).stdin(Stdio::null());
        let child = command
            .stdout(writer.try_clone().expect("the stream is a pipe"))
            .stderr(writer)
            .spawn()
            .expect("the process starts");

        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });

        Running { child, lines }
    }

    /// Waits for a line that contains `text`, and returns the lines before it.
    #[track_caller]
    fn wait_for_line(&self, text: &str) -> Vec<String> {
        let mut before = Vec::new();
        loop {
            match self.lines.recv_timeout(LIMIT) {
                Ok(line) if line.contains(text) => return before,
                Ok(line) => before.push(line),
                Err(error) => panic!("{error} before {text:?}: {before:#?}"),
            }
        }
    }

    /// Sends SIGTERM, and returns the exit code.
    fn terminate(mut self) -> Option<i32> {
        run(kill().arg(self.child.id().to_string()), LIMIT).expect_success("kill");
        let deadline = Instant::now() + LIMIT;
        loop {
            if let Some(status) = self.child.try_wait().expect("it is our child") {
                return status.code();
            }
            assert!(Instant::now() < deadline, "SIGTERM was ignored");
            thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Regression test: setting `db.url` while removing `db` was retried forever.
#[test]
fn a_setting_can_be_replaced_by_settings_below_it() {
    let shell = Shell::new();
    shell.output("config set /c db=x keep=1");
    shell.output("config set /c db.url=y --unset db");
    assert_eq!(shell.output("config get /c"), "db.url=y\nkeep=1\n");

    shell.output("config set /c db=x db.a.b=z");
    shell.output("config set /c --unset db.url --unset db.url --unset db --unset db.a.b --unset absent");
    assert_eq!(
        shell.output("config get /c"),
        "keep=1\n",
        "empty parents must not become settings"
    );
    shell.assert_refused("config set /c keep=2 --unset keep", "keep is both set and unset");
}

#[test]
fn dotted_znode_names_are_changed_where_they_are() {
    let shell = Shell::new();
    let mut session = shell.session();

    let znodes = [
        ("/c", ""),
        ("/c/db.url", "a"),
        ("/c/db.pool", "1"),
        ("/c/db", ""),
        ("/c/db/pool", "2"),
    ];
    for (path, data) in znodes {
        session.create(path, data.as_bytes(), PERSISTENT).unwrap();
    }

    shell.output("config set /c db.url=b log.level=info --unset db.pool");
    assert_eq!(shell.output("config get /c"), "db.url=b\nlog.level=info\n");

    let mut names = session.children("/c", NO_WATCH).unwrap();
    names.sort();
    assert_eq!(names, ["db.url", "log.level"]);
}

#[test]
fn get_fails_for_what_does_not_exist() {
    let shell = Shell::new();
    shell.output("config set /c a=1");
    for words in ["/none", "/none --json", "/none a", "/none --defaults /neither"] {
        shell.assert_refused(&format!("config get {words}"), "/none does not exist");
    }
    shell.assert_refused("config get /c b", "/c has no setting b");

    shell.output("config set /c --unset a");
    assert_eq!(shell.output("config get /c --json"), "{}\n");
}

#[test]
fn a_host_without_overrides_gets_the_defaults() {
    let shell = Shell::new();
    shell.output("config set /all a=1");
    shell.write("t", "{{ a }}");
    assert_eq!(shell.output("config get /host --defaults /all"), "a=1\n");
    assert_eq!(shell.output("config render /host t --defaults /all"), "1\n");

    let read = run(&mut shell.command("config get /all a --defaults /none"), LIMIT).expect_success("get");
    assert_eq!(read.stdout, "1\n");
    assert_eq!(read.stderr, "warning: /none does not exist\n");
}

#[test]
fn a_value_that_is_not_utf8_fails_where_it_is_used() {
    let shell = Shell::new();
    shell.output("config set /c a=1 db.name=x");
    shell.session().set("/c/db/name", b"caf\xe9", ANY_VERSION).unwrap();
    let cause = "db.name is not UTF-8";
    for template in [
        "{{ db.name|default('a') }}",
        "{{ settings['db.name'] }}",
        "{{ db|tojson }}",
        "{{ db|items }}",
    ] {
        shell.write("t", template);
        shell.assert_refused("config render /c t", cause);
    }

    for words in ["/c", "/c --json", "/c db.name"] {
        shell.assert_refused(&format!("config get {words}"), cause);
    }
    Running::start(&mut shell.command("config watch /c")).wait_for_line(r"+ db.name=caf\xe9");

    shell.write("t", "{{ a }}");
    assert_eq!(shell.output("config render /c t"), "1\n");
    assert_eq!(shell.output("config get /c a"), "1\n");
}

#[test]
fn an_empty_value_above_other_settings_is_not_a_setting() {
    let shell = Shell::new();
    shell.output("config set /c a.b=1 a=");
    shell.assert_refused("config get /c a", "has no setting a");
}

#[test]
fn values_come_from_files_and_standard_input() {
    let shell = Shell::new();
    shell.write("marked", "\u{feff}one\ntwo\r\n");
    shell.write("latin1", b"a\nb\xe9\n");
    shell.write("large", "x".repeat(2 << 20));

    let input = File::open(shell.folder.join("marked")).unwrap();
    let mut command = shell.command("config set /c c=3 --file a=- --file b=marked");
    run_with_stdin(&mut command, input, LIMIT).expect_success("set");
    let output = shell.output("config get /c --json");
    assert_eq!(output.trim(), r#"{"a":"one\ntwo","b":"one\ntwo","c":"3"}"#);

    shell.assert_refused("config set /c --file a=latin1", "latin1: line 2 is not UTF-8");
    shell.assert_refused("config set /c --file a=/dev/zero", "longer than 16777216 bytes");

    let endless = File::open("/dev/zero").unwrap();
    let refused = run_with_stdin(&mut shell.command("config set /c --file a=-"), endless, LIMIT);
    assert_error(&refused, "longer than");

    shell.assert_refused("config set /c --file a=- --file b=-", "only one value");
    shell.assert_refused("config set /c --file a=large", "/c: ");
}

#[test]
#[ignore = "needs other programs"]
fn escape_sequences_do_not_reach_a_terminal() {
    let shell = Shell::new();
    shell.output("config set /c a=\x1b[2J\u{9b}x");
    shell.write("t", "{{ a }}");
    assert_eq!(shell.output("config get /c a"), "\x1b[2J\u{9b}x\n");

    for words in ["get /c", "get /c a", "get /c --json", "render /c t"] {
        let line = format!("{PROGRAM} config {words} --server {}", shell.server.connect_string());
        let mut command = needs::program("script");
        command.args(["-qec", &line, "/dev/null"]).current_dir(&shell.folder);
        let shown = run(&mut command, LIMIT).stdout;
        assert!(shown.contains("[2J"), "{words}: {shown:?}");
        assert!(!shown.contains("\x1b[2J"), "{words}: {shown:?}");
        assert!(!shown.contains('\u{9b}'), "{words}: {shown:?}");
    }
}

/// Starts a relay to the server that changes `/c/a` just before each request with `opcode`. Returns its address.
fn interfering_relay(shell: &Shell, opcode: i32) -> String {
    let mut other = shell.session();
    relay(shell, move |seen, _| {
        if seen == opcode {
            other.set("/c/a", b"other", ANY_VERSION).expect("the znode exists");
        }
    })
}

/// Starts a relay to the server that passes each request and its opcode to `on_request`. Returns its address.
fn relay(shell: &Shell, mut on_request: impl FnMut(i32, &mut [u8]) + Send + 'static) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("the listener is bound");
    let server = shell.server.address();

    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            // Every connection ends with an error, when the client closes it.
            let _ = relay_connection(client, server, &mut on_request);
        }
    });
    address.to_string()
}

/// Relays one connection to `server` until the client closes it.
fn relay_connection(
    mut client: TcpStream,
    server: SocketAddr,
    mut on_request: impl FnMut(i32, &mut [u8]),
) -> io::Result<()> {
    let mut upstream = TcpStream::connect(server)?;
    let mut from_server = upstream.try_clone()?;
    let mut to_client = client.try_clone()?;
    to_client.set_nodelay(true)?;
    thread::spawn(move || {
        io::copy(&mut from_server, &mut to_client)?;
        to_client.shutdown(Shutdown::Both)
    });

    loop {
        let mut request = read_frame(&mut client)?;
        on_request(opcode_of(&request), &mut request);
        upstream.write_all(&frame(&request))?;
    }
}

#[test]
fn reads_and_writes_give_up_if_another_client_always_interferes() {
    let shell = Shell::new();
    shell.output("config set /c a=1");

    let address = interfering_relay(&shell, GET_DATA);
    shell.assert_refused(&format!("config get /c --server {address}"), "each of 100 reads");

    let address = interfering_relay(&shell, MULTI);
    shell.assert_refused(&format!("config set /c --unset a --server {address}"), "100 attempts");
}
