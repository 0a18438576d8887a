//! Drives a client session over simulated streams, as the client's `sockets` does over real sockets.

use std::ops::RangeInclusive;

use client::Client;
use client::balance::Policy;
use client::connect_string::Address;
use client::internal::{Action, Core, Servers, SessionConfig};
use ids::Millis;

use super::tampering::{SessionBug, Tamperer};
use super::workload::{EventSink, run_workload};
use super::{ClientBug, RecipeSetup};
use crate::ensemble::{CLIENT_PORT, Process, Report, Setup, host, node_of};
use crate::faults::ranges::RandomRanges;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::tasks::Tasks;
use crate::world::{Context, Event};

/// The connect timeout. The session's own timeout is shorter.
const CONNECT_TIMEOUT: Micros = 5 * SECOND;

/// The session timeout that a user requests.
const SESSION_TIMEOUT_MS: RangeInclusive<usize> = 1000..=3999;

/// The percentage of writes that a client with [`SessionBug::RepeatsBlindly`] repeats, until the faults have ended.
const LOST_REPLY_PERCENT: usize = 10;

/// A simulated process that uses a recipe.
pub struct User {
    client: Client,
    tasks: Tasks<()>,
    conn: Option<StreamId>,
    bug: Option<SessionBug>,
    /// Injects `bug` into `conn`.
    tamperer: Option<Tamperer>,
    sink: EventSink,
    /// When the current timer fires. Timers that were set before it are ignored.
    timer_deadline: Option<Millis>,
    /// The token of the current timer.
    timer_token: u64,
}

impl User {
    /// Starts the process.
    pub fn boot(setup: &Setup, recipes: RecipeSetup, context: &mut Context<'_, Process>) -> User {
        let address = |node| Address {
            host: host(node).into(),
            port: CLIENT_PORT,
        };
        let servers = (0..setup.servers).map(address).collect();
        let servers = Servers::new(servers, Policy::Random, context.random().bits());
        let timeout_ms = context.random().number_in(SESSION_TIMEOUT_MS) as i32;
        let config = SessionConfig::with_timeout(timeout_ms);
        let client = Client::new(servers, config, now(context), context.random().bits());
        let bug = match recipes.bug {
            Some(ClientBug::Session(bug)) => Some(bug),
            _ => None,
        };

        let sink = EventSink::default();
        let mut tasks = Tasks::default();
        tasks.spawn(run_workload(recipes, context.id(), client.clone(), sink.clone()));
        tasks.spawn(client.run_tasks());
        let mut user = User {
            client,
            tasks,
            conn: None,
            bug,
            tamperer: None,
            sink,
            timer_deadline: None,
            timer_token: 0,
        };
        user.run(context);
        user
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        self.client.set_time(now(context));
        match event {
            Event::Opened { conn } if self.conn == Some(conn) => self.client.with_core(Core::on_connected),
            Event::Bytes { conn, mut bytes } if self.conn == Some(conn) => {
                if let Some(tamperer) = &mut self.tamperer {
                    bytes = tamperer.on_receive(&bytes);
                }
                self.client.with_core(|core, now, out| core.on_bytes(&bytes, now, out));
            }
            Event::Closed { conn, .. } if self.conn == Some(conn) => {
                self.conn = None;
                self.client.with_core(Core::on_closed);
            }
            Event::Timer { token } if token == self.timer_token => self.timer_deadline = None,
            Event::Timer { .. } => return,
            _ => {}
        }
        self.run(context);
    }

    /// Runs the session and the workload until no work is left.
    fn run(&mut self, context: &mut Context<'_, Process>) {
        self.sink.is_quiet.set(context.is_quiet());
        loop {
            self.client.on_time(now(context));
            self.tasks.run();
            for event in self.sink.events.take() {
                context.report(Report::Recipe(event));
            }
            let actions = self.client.take_actions();
            if actions.is_empty() && !self.tasks.is_woken() {
                break;
            }
            for action in actions {
                self.execute(action, context);
            }
        }

        let Some(next) = self.client.next_time() else { return };
        if self.timer_deadline.is_none_or(|deadline| next < deadline) {
            self.timer_deadline = Some(next);
            self.timer_token += 1;
            let remaining_ms = next.to_i64() - now(context).to_i64();
            // A deadline that has passed needs no pause.
            let pause_ms = u64::try_from(remaining_ms).unwrap_or(0);
            context.timer(1 + pause_ms * MILLI, self.timer_token);
        }
    }

    fn execute(&mut self, action: Action, context: &mut Context<'_, Process>) {
        match action {
            Action::Connect(address) => {
                let node = node_of(&address.host).expect("all servers are nodes");
                self.conn = Some(context.dial(node, address.port, CONNECT_TIMEOUT));
                self.tamperer = self.bug.map(Tamperer::new);
            }
            Action::Send(mut bytes) => {
                if let Some(tamperer) = &mut self.tamperer {
                    let loses_replies = !context.is_quiet() && context.random().chance(LOST_REPLY_PERCENT);
                    bytes = tamperer.on_send(&bytes, loses_replies);
                }
                if let Some(conn) = self.conn {
                    context.send(conn, bytes);
                }
            }
            Action::Close => {
                if let Some(conn) = self.conn.take() {
                    context.abort(conn);
                }
            }
            // Simulated members never enter read-only mode, so there is no need to probe for a writable server.
            Action::Look(_) => {}
            Action::Answer(..) | Action::Event(_) | Action::Become(_) => {
                unreachable!("the client handle consumes these actions")
            }
        }
    }
}

fn now(context: &Context<'_, Process>) -> Millis {
    Millis::new((context.steady() / MILLI) as i64)
}
