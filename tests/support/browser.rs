//! Drives a real browser over the DevTools protocol, to open a page, query it and send key presses.
//!
//! Requests and responses are NUL-terminated JSON messages on two pipes, which the browser inherits as descriptors 3
//! and 4.
//!
//! Tests never sleep for a fixed time. [`Browser::wait_for`] waits for a condition in the page.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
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
    answers: Receiver<Value>,
    last: u64,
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
        std::fs::create_dir(directory).expect("a test's own directory is writable");
        let pipes = ["requests", "answers"].map(|name| directory.join(name));
        for pipe in &pipes {
            mknodat(CWD, pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("pipes can be made");
        }
        let mut browser = peers::browser(&directory.join("profile"));
        browser.arg("--remote-debugging-pipe");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"exec 3<"$1" 4>"$2"; shift 2; exec "$@""#, "sh"])
            .args(&pipes);
        shell
            .arg(browser.get_program())
            .args(browser.get_args())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = without_host_env(&mut shell).spawn().expect("there is a shell");
        // Open for reading and writing, so that the call does not block until the other end is opened.
        let requests = File::options()
            .read(true)
            .write(true)
            .open(&pipes[0])
            .expect("the pipe was created above");
        let (sender, answers) = mpsc::channel();
        let answers_pipe = pipes[1].clone();
        thread::spawn(move || {
            let pipe = BufReader::new(File::open(answers_pipe).expect("the pipe was created above"));
            for message in pipe.split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("the browser speaks JSON");
                if sender.send(message).is_err() {
                    break;
                }
            }
        });
        let mut browser = Browser {
            child,
            requests,
            answers,
            last: 0,
            session: None,
            is_loaded: false,
            errors: VecDeque::new(),
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].clone();
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        browser.call("Page.enable", json!({}));
        browser.call("Page.navigate", json!({ "url": url }));
        while !browser.is_loaded {
            let message = browser.receive("the page");
            browser.on_event(&message);
        }
        browser
    }

    fn receive(&self, about: &str) -> Value {
        self.answers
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
        self.last += 1;
        let mut request = json!({ "id": self.last, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        self.requests
            .write_all(format!("{request}\0").as_bytes())
            .expect("the pipe is open on both sides");
        loop {
            let message = self.receive(method);
            if message["id"] == self.last {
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
