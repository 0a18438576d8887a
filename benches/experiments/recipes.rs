//! Recipes: locks, queue items and messages per second with our recipes and with those of Curator and kazoo, in turn on
//! the same server.
//!
//! One iteration acquires and releases a lock, pushes and completes a queue item, or publishes and reads a message. One
//! client does this and waits for every step. For libraries without topics, the benchmark performs the equivalent znode
//! operations.

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use client::connect_string::Address;
use client::core::SessionConfig;
use client::error::ClientError;
use client::handle::Client;
use client::sockets;
use recipe::lock::{Lock, Mode};
use recipe::queue::{PRIORITY, Queue};
use recipe::topic::{Retention, Topic};
use support::peers;

use crate::server::Server;
use crate::trial::Trial;

/// The measured recipes, by the names that the Curator and kazoo programs use.
const RECIPES: [&str; 3] = ["lock", "queue", "topic"];
const SESSION_MS: i32 = 10_000;
const JAVA_HEAP_MIB: u32 = 256;

/// Runs one round on one server.
///
/// # Errors
/// Returns I/O errors and errors from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start()?;
    let classes = peers::compile_java("CuratorRecipes.java");
    let mut java = peers::java(JAVA_HEAP_MIB, Some(&classes));
    java.arg("CuratorRecipes");
    let mut python = peers::python();
    python.arg(peers::sources().join("kazoo_recipes.py"));
    let mut curator = Peer::start(java, &servers[0])?;
    let mut kazoo = Peer::start(python, &servers[0])?;

    for recipe in RECIPES {
        let mut rates = |time| -> io::Result<_> {
            Ok([
                ("Ringkeeper", our_rate(&servers[0], recipe, time)?),
                ("Curator", curator.rate(recipe, time)?),
                ("kazoo", kazoo.rate(recipe, time)?),
            ])
        };
        // The first pass lets the JVM compile its hot code.
        rates(trial.setup.warm_up)?;
        for (library, rate) in rates(trial.setup.time)? {
            trial.add(&format!("{recipe}: {library}, 1/s"), rate);
        }
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn our_rate(server: &Server, recipe: &str, time: Duration) -> io::Result<f64> {
    let address = server.address();
    let address = Address {
        host: address.ip().to_string().into(),
        port: address.port(),
    };
    let client = sockets::client(vec![address], SessionConfig::with_timeout(SESSION_MS));
    let begin = Instant::now();
    let path = format!("/bench/ours/{recipe}");
    let count = sockets::run(&client, async {
        let count = repeat(&client, recipe, &path, time).await;
        client.close().await;
        count
    })?;
    let count = count.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(count as f64 / begin.elapsed().as_secs_f64())
}

/// Runs our implementation of a recipe for `time`, and returns the number of iterations.
async fn repeat(client: &Client, recipe: &str, path: &str, time: Duration) -> Result<u64, ClientError> {
    let begin = Instant::now();
    let mut count = 0;
    let lock = Lock::new(client, path, Mode::Exclusive, "bench");
    let mut queue = Queue::new(client, path, "bench");
    let mut topic = Topic::new(client, path, Retention::default());
    while begin.elapsed() < time {
        match recipe {
            "lock" => lock.acquire(None).await?.expect("there is no timeout").remove().await,
            "queue" => {
                queue.push(&[b"item"], PRIORITY).await?;
                queue.take(None).await?.expect("there is no timeout").done().await?;
            }
            _ => {
                let offset = topic.publish(b"message").await?.expect("the connection stays open");
                topic.read(offset, None).await?;
            }
        }
        count += 1;
    }
    Ok(count)
}

/// A process that runs the same recipes with another library.
struct Peer(Child);

impl Peer {
    fn start(mut command: Command, server: &Server) -> io::Result<Peer> {
        command
            .arg(server.address().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map(Peer)
    }

    /// Lets the process run a recipe for `time`, and returns its iterations per second.
    fn rate(&mut self, recipe: &str, time: Duration) -> io::Result<f64> {
        let request = format!("rate /bench/{}/{recipe} {recipe} {}\n", self.0.id(), time.as_millis());
        let stdin = self.0.stdin.as_mut().expect("it is a pipe");
        stdin.write_all(request.as_bytes())?;
        let mut answer = String::new();
        // The process writes one line per request, so dropping the buffer loses nothing.
        BufReader::new(self.0.stdout.as_mut().expect("it is a pipe")).read_line(&mut answer)?;
        answer
            .trim()
            .parse()
            .map_err(|_| io::Error::other(format!("{recipe}: {answer:?} is not a rate")))
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
