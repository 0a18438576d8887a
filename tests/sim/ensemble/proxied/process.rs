//! A proxy process: the production proxy, configured by its flags, as a [`Program`].
//!
//! The process also breaks connections to members at the moments that a planned fault would rarely hit.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use proxy::config::Config;
use proxy::core::Stats;
use proxy::options::Flags;
use proxy::service;

use super::ProxySetup;
use super::bugs::ProxyBug;
use super::wires::{FrameKind, Wires, report};
use crate::check::event::ProxyEvent;
use crate::ensemble::program::{Program, WAKE_UP};
use crate::ensemble::{CLIENT_PORT, Process, Setup, host, machine};
use crate::faults::Fault;
use crate::faults::ranges::RandomRanges;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// How often the totals are collected.
const STATS_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time for which a connection delivers nothing before it breaks.
const SILENCE_MAX: Micros = 300 * MILLI;
/// The longest silence in a seamless run. It is shorter, because the move must still have time afterwards.
const SEAMLESS_SILENCE_MAX: Micros = 50 * MILLI;
/// The time by which a proxy has its health connections. Before that, the proxy regards every broken connection as
/// closed deliberately by the member.
const STARTED_BY: Micros = SECOND;
/// The time in which a proxy replaces the health connections that have broken.
const RECONNECT_TIME: Micros = SECOND;
/// The time between two seamless breaks. The proxy avoids the member after each, and needs another one that has the
/// history.
const SEAMLESS_PAUSE: Micros = 400 * MILLI;
/// The longest time for which a member is out in `rolling`. A proxy need not hide a break on another member meanwhile.
const OUTAGE_MAX: Micros = 1400 * MILLI;

/// The percentage of breaks at a reply, an event or a restoration that begin with a silence.
const SILENCE_PERCENT: usize = 50;
/// The percentage of a member's closes at which its health connections break too, in runs with breaks.
const DISGUISED_CLOSE_PERCENT: usize = 50;

/// A simulated proxy.
pub struct Proxy {
    program: Program,
    wires: Wires,
    break_percent: usize,
    is_seamless: bool,
    /// No connection breaks before this time.
    spared_until: Micros,
    /// When this process last broke a connection.
    broken_at: Micros,
    /// The connections whose frames are lost, each with the time at which it breaks.
    silent: BTreeMap<StreamId, Micros>,
    bug: Option<ProxyBug>,
    stats: Rc<RefCell<Vec<Stats>>>,
}

impl Proxy {
    /// Starts the proxy process.
    pub fn boot(setup: &Setup, proxies: &ProxySetup, context: &mut Context<'_, Process>) -> Proxy {
        let stats = Rc::default();
        let main = serve(configure(setup, proxies), Rc::clone(&stats));
        let mut proxy = Proxy {
            program: Program::new(setup, context, main),
            wires: Wires::new(proxies),
            break_percent: proxies.break_percent,
            is_seamless: proxies.is_seamless,
            spared_until: if proxies.is_seamless { STARTED_BY } else { 0 },
            broken_at: 0,
            silent: BTreeMap::new(),
            bug: proxies.bug,
            stats,
        };
        proxy.program.run(&mut proxy.wires, context);
        proxy
    }

    /// Returns recent totals of each thread.
    pub fn stats(&self) -> Vec<Stats> {
        self.stats.borrow().clone()
    }

    /// Begins or ends a fault.
    pub fn on_fault(&mut self, fault: &Fault, begins: bool, context: &mut Context<'_, Process>) {
        self.program.on_fault(fault, begins, context);
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Bytes { conn, .. } if self.silent.contains_key(&conn) => {}
            Event::Bytes { conn, bytes } if self.wires.carries_session(conn) => {
                self.wires.receive(conn, &bytes);
                self.deliver_frames(conn, context);
            }
            Event::Closed { conn, .. } if self.wires.carries_session(conn) && self.disguises_close(context) => {
                context.note(|| format!("FAULT the health connections break together with c{}", conn.0));
                self.reset(self.wires.health_links_to_same_member(conn), context);
                self.program.deliver(event, context);
            }
            event => self.program.deliver(event, context),
        }
        self.break_silent_connections(context);
        self.program.run(&mut self.wires, context);

        // After a break, the proxy distrusts the member until it has a new health connection.
        let has_health_connections = context.world_time() > self.broken_at + RECONNECT_TIME;
        for conn in self.wires.take_withheld_refusals() {
            if has_health_connections {
                report(conn, ProxyEvent::WithholdsRefusal, context);
            }
        }
    }

    /// Decides whether a member's close looks like its failure. The proxy then tries to move a session that has ended,
    /// or that its client is resuming elsewhere.
    fn disguises_close(&self, context: &mut Context<'_, Process>) -> bool {
        if self.bug == Some(ProxyBug::TakesSessionBack) {
            return true;
        }
        let may_break = self.break_percent > 0 && !self.is_seamless && !context.is_quiet();
        may_break && context.random().chance(DISGUISED_CLOSE_PERCENT)
    }

    /// Breaks the connections whose silence is over.
    fn break_silent_connections(&mut self, context: &mut Context<'_, Process>) {
        let now = context.world_time();
        let due = self.silent.iter().filter(|(_, breaks_at)| now >= **breaks_at);
        let due: Vec<StreamId> = due.map(|(conn, _)| *conn).collect();
        for conn in due {
            // The connection stays silent for good. A paused process may still have frames to read, and these must not
            // arrive after the dropped ones.
            self.silent.insert(conn, Micros::MAX);
            self.break_connection(conn, context);
        }
    }

    /// Delivers a member's complete frames. At some, the connection breaks or falls silent.
    fn deliver_frames(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        let is_second_failure =
            self.is_seamless && context.time_since_last_fault().is_some_and(|time| time < OUTAGE_MAX);
        let may_break = !context.is_quiet() && context.world_time() >= self.spared_until && !is_second_failure;
        while let Some((bytes, kind)) = self.wires.next_frame(conn, context) {
            let breaks = may_break && context.random().chance_permille(self.break_permille(kind));
            if breaks && self.is_seamless {
                self.spared_until = context.world_time() + SEAMLESS_PAUSE;
            }

            // A silent connection still carries requests to the member, so the move must find many results and events.
            let may_fall_silent = matches!(kind, FrameKind::Reply | FrameKind::Event | FrameKind::Restoration);
            if breaks && may_fall_silent && context.random().chance(SILENCE_PERCENT) {
                self.fall_silent(conn, context);
                return;
            }
            self.program.deliver(Event::Bytes { conn, bytes }, context);
            if breaks {
                self.break_connection(conn, context);
                return;
            }
        }
    }

    /// Drops the frames of a connection for a while, after which it breaks.
    fn fall_silent(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        let silence_max = if self.is_seamless {
            SEAMLESS_SILENCE_MAX
        } else {
            SILENCE_MAX
        };
        let silence = context.random().micros_in(0..silence_max);
        context.note(|| format!("FAULT the connection c{} falls silent", conn.0));
        // The proxy may give the connection up before it breaks, and it then has no client to report.
        if let Some(client) = self.wires.client_of(conn) {
            report(client, ProxyEvent::LosesMember, context);
        }
        context.timer(silence + MILLI, WAKE_UP);
        self.silent.insert(conn, context.world_time() + silence);
    }

    /// Breaks a session's connection, and the health connections to its member too, so that the session moves.
    fn break_connection(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        context.note(|| format!("FAULT the connection c{} breaks", conn.0));
        if let Some(client) = self.wires.client_of(conn) {
            report(client, ProxyEvent::LosesMember, context);
        }
        let mut broken = self.wires.health_links_to_same_member(conn);
        if !broken.is_empty() {
            // A session that is waiting to move cannot use this member until it has new health connections.
            for client in self.wires.clients_without_member() {
                report(client, ProxyEvent::LosesMember, context);
            }
        }
        broken.push(conn);
        self.program.run(&mut self.wires, context);
        self.reset(broken, context);
    }

    /// Returns the number of breaks per thousand frames of this kind.
    fn break_permille(&self, kind: FrameKind) -> usize {
        // `break_percent` is the rate for events, so their factor only converts it to permille.
        let factor = match kind {
            FrameKind::Reply => 3,
            FrameKind::Event => 10,
            FrameKind::Auth | FrameKind::Restoration | FrameKind::Setup if self.is_seamless => 0,
            FrameKind::Restoration => 10,
            FrameKind::Setup => 5,
            // Only a move before the next reply depends on these few frames.
            FrameKind::Auth => 50,
        };
        self.break_percent * factor
    }

    fn reset(&mut self, connections: Vec<StreamId>, context: &mut Context<'_, Process>) {
        self.broken_at = context.world_time();
        for conn in connections {
            self.program.reset(conn, context);
        }
    }
}

/// Parses the proxy's flags with the real parser.
fn configure(setup: &Setup, proxies: &ProxySetup) -> Config {
    // `Wires` identifies a connection's client by the PROXY protocol header, so the proxy must send one. `Wires`
    // removes the header if the member does not expect it.
    let header_mode = if proxies.has_header_port { "auto" } else { "always" };
    let mut arguments = vec![
        format!("--proxy-protocol={header_mode}"),
        format!("--listen=0.0.0.0:{CLIENT_PORT}"),
    ];
    for sid in setup.config.members().keys() {
        let node = sid.to_u64() as usize - 1;
        arguments.push(format!("--server={}:{CLIENT_PORT}", host(node)));
    }
    arguments.extend_from_slice(&proxies.flags);

    let command = Flags::augment_args(Command::new("proxy").no_binary_name(true));
    let matches = command.try_get_matches_from(arguments).expect("the flags are valid");
    let flags = Flags::from_arg_matches(&matches).expect("the flags are valid");
    Config::load(flags, None).expect("the settings are valid")
}

/// Runs the proxy's threads, and keeps their latest totals in `stats`. It never returns.
async fn serve(config: Config, stats: Rc<RefCell<Vec<Stats>>>) -> String {
    let capacity = usize::MAX;
    let (proxy, threads) = service::Proxy::new(config, capacity);
    for thread in threads {
        machine::start_thread("proxy", async { thread.run(|| ()).await.expect("the port is free") });
    }
    loop {
        runtime::sleep(STATS_INTERVAL).await;
        stats.replace(proxy.stats().await);
    }
}
