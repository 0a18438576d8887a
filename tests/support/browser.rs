//! Drives a real browser over the DevTools protocol, to open a page, query it, and send key presses and clicks.
//!
//! Requests and responses are NUL-terminated JSON messages on two pipes, which the browser inherits as descriptors 3
//! and 4.
//!
//! Tests never sleep for a fixed time. [`Browser::wait_for`] waits for a condition in the page.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::{Value, json};

use crate::command::without_host_env;
use crate::peers;

/// The response timeout. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(120);

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    child: Child,
    requests: File,
    messages: Receiver<Value>,
    /// The id of the last request.
    last_id: u64,
    /// The DevTools session of the page, once the browser is attached to it.
    session: Option<String>,
    is_loaded: bool,
    errors: VecDeque<String>,
}

impl Browser {
    /// Opens `url` in a new browser that keeps its files in `directory`, which must not exist yet.
    ///
    /// # Panics
    /// If no browser is installed, or a DevTools command fails.
    pub fn open(directory: &Path, url: &str) -> Browser {
        fs::create_dir(directory).expect("a test's own directory is writable");
        let request_pipe = create_pipe(directory, "requests");
        let message_pipe = create_pipe(directory, "answers");
        let child = spawn_browser(&directory.join("profile"), &request_pipe, &message_pipe);

        // Open for reading and writing, so that the call does not block until the other end is opened.
        let requests = File::options()
            .read(true)
            .write(true)
            .open(&request_pipe)
            .expect("the pipe was created above");
        let mut browser = Browser {
            child,
            requests,
            messages: spawn_reader(message_pipe),
            last_id: 0,
            session: None,
            is_loaded: false,
            errors: VecDeque::new(),
        };
        browser.load_page(url);
        browser
    }

    /// Attaches to a new page, subscribes to its events, and waits until it has loaded `url`.
    fn load_page(&mut self, url: &str) {
        let created = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let target = &created["targetId"];
        let attached = self.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        self.session = attached["sessionId"].as_str().map(str::to_owned);

        self.call("Runtime.enable", json!({}));
        self.call("Log.enable", json!({}));
        self.call("Page.enable", json!({}));
        self.navigate(url);
    }

    /// Waits until the page has loaded another document from `url`.
    pub fn navigate(&mut self, url: &str) {
        self.is_loaded = false;
        self.call("Page.navigate", json!({ "url": url }));
        while !self.is_loaded {
            let message = self.receive("the page");
            self.on_event(&message);
        }
    }

    fn receive(&self, about: &str) -> Value {
        self.messages
            .recv_timeout(LIMIT)
            .unwrap_or_else(|_| panic!("timed out waiting for the browser: {about}"))
    }

    /// Handles an unsolicited event from the browser.
    fn on_event(&mut self, message: &Value) {
        match message["method"].as_str() {
            Some("Page.loadEventFired") => self.is_loaded = true,
            Some("Runtime.exceptionThrown" | "Log.entryAdded") => {
                self.errors.push_back(message["params"].to_string());
            }
            _ => {}
        }
    }

    /// Sends a DevTools command and returns its result.
    ///
    /// # Panics
    /// If the browser returns an error or does not respond.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        self.requests
            .write_all(format!("{request}\0").as_bytes())
            .expect("the pipe is open on both sides");

        loop {
            let message = self.receive(method);
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{request}: {message}");
                return message["result"].clone();
            }
            self.on_event(&message);
        }
    }

    /// Evaluates an expression in the page and returns its value. A promise is awaited.
    ///
    /// # Panics
    /// If the expression throws.
    pub fn value(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let answer = self.call("Runtime.evaluate", params);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until an expression is true in the page, and returns its value.
    ///
    /// # Panics
    /// On timeout. The message includes the text of the page.
    pub fn wait_for(&mut self, expression: &str) -> Value {
        let seconds = LIMIT.as_secs() / 2;
        let found = self.value(&format!(
            "new Promise((done) => {{
                const until = Date.now() + {seconds}000;
                const look = () => {{
                    const found = ({expression});
                    if (found || Date.now() > until) done(found); else setTimeout(look, 10);
                }};
                look();
            }})"
        ));
        let is_found = !matches!(found, Value::Null | Value::Bool(false));
        assert!(
            is_found,
            "timed out waiting for: {expression}\n{}",
            self.value("document.body.innerText")
        );
        found
    }

    /// Presses and releases a key, given by name: `Tab`, `Enter` or `ArrowLeft`.
    pub fn press(&mut self, key: &str) {
        let code = match key {
            "Tab" => 9,
            "Enter" => 13,
            "ArrowLeft" => 37,
            _ => panic!("no code is known for {key}"),
        };
        for kind in ["keyDown", "keyUp"] {
            let mut event = json!({ "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code });
            if key == "Enter" && kind == "keyDown" {
                event["text"] = json!("\r");
            }
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Clicks on the middle of the first element that matches `selector`.
    ///
    /// # Panics
    /// If no such element is displayed.
    pub fn click(&mut self, selector: &str) {
        self.click_repeatedly(selector, 1);
    }

    /// Like [`click`](Browser::click), but clicks twice on the same point.
    pub fn double_click(&mut self, selector: &str) {
        self.click_repeatedly(selector, 2);
    }

    /// Finds the point and clicks on it in one script, so that no scrolling or update moves the element in between.
    fn click_repeatedly(&mut self, selector: &str, times: u32) {
        self.value(&format!(
            "{{
                const element = document.querySelector({selector:?});
                if (!element.checkVisibility()) throw new Error('the element is hidden');
                element.scrollIntoView({{ behavior: 'instant', block: 'center' }});
                const {{ x, y, width, height }} = element.getBoundingClientRect();
                for (let count = 0; count < {times}; count++) {{
                    const target = document.elementFromPoint(x + width / 2, y + height / 2);
                    target.focus();
                    target.click();
                }}
            }}"
        ));
    }

    /// Returns the errors reported since the last call: script exceptions and content security policy violations.
    pub fn take_errors(&mut self) -> Vec<String> {
        self.errors.drain(..).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn create_pipe(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("pipes can be made");
    path
}

/// Starts the browser through a shell, which opens the two pipes as descriptors 3 and 4.
fn spawn_browser(profile: &Path, request_pipe: &Path, message_pipe: &Path) -> Child {
    let mut browser = peers::browser(profile);
    browser.arg("--remote-debugging-pipe");

    let mut shell = Command::new("sh");
    shell
        .args(["-c", r#"exec 3<"$1" 4>"$2"; shift 2; exec "$@""#, "sh"])
        .args([request_pipe, message_pipe])
        .arg(browser.get_program())
        .args(browser.get_args())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    without_host_env(&mut shell).spawn().expect("there is a shell")
}

/// Starts a thread that parses the browser's messages, so that the test can wait for them with a timeout.
fn spawn_reader(pipe: PathBuf) -> Receiver<Value> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let pipe = File::open(pipe).expect("the pipe was created above");
        for message in BufReader::new(pipe).split(b'\0').map_while(Result::ok) {
            let message = serde_json::from_slice(&message).expect("the browser speaks JSON");
            if sender.send(message).is_err() {
                break;
            }
        }
    });
    receiver
}
