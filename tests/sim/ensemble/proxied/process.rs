//! A proxy process: the production proxy, configured by its flags, as a [`Program`].
//!
//! The process also breaks connections to members at the moments that a planned fault would rarely hit.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use clap::{Args as _, Command, FromArgMatches as _};
use proxy::config::Config;
use proxy::core::Stats;
use proxy::options::Flags;
use proxy::service;

use super::ProxySetup;
use super::bugs::ProxyBug;
use super::wires::Wires;
use crate::ensemble::program::Program;
use crate::ensemble::{CLIENT_PORT, Process, Setup, host, machine};
use crate::faults::Fault;
use crate::stream::{CloseCause, StreamId};
use crate::world::{Context, Event};

/// How often the totals are collected.
const STATS_INTERVAL: Duration = Duration::from_millis(500);

/// A simulated proxy.
pub struct Proxy {
    program: Program,
    wires: Wires,
    break_percent: usize,
    bug: Option<ProxyBug>,
    stats: Rc<RefCell<Vec<Stats>>>,
}

impl Proxy {
    /// Starts the proxy process.
    pub fn boot(setup: &Setup, proxies: &ProxySetup, context: &mut Context<'_, Process>) -> Proxy {
        let stats = Rc::default();
        let program = Program::new(setup, context, serve(configure(setup, proxies), Rc::clone(&stats)));
        let wires = Wires::new(proxies);
        let mut proxy = Proxy { program, wires, break_percent: proxies.break_percent, bug: proxies.bug, stats };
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
            Event::Bytes { conn, bytes } if self.wires.is_of_session(conn) => {
                self.wires.receive(conn, &bytes);
                self.deliver_frames(conn, context);
            }
            Event::Closed { conn, .. } if self.bug == Some(ProxyBug::TakesSessionBack) => {
                self.reset(self.wires.health_links_beside(conn), context);
                self.program.deliver(event, context);
            }
            event => self.program.deliver(event, context),
        }
        self.program.run(&mut self.wires, context);
    }

    /// Delivers a member's complete frames. After some, the connection breaks, and so do the member's health
    /// connections, so that the session moves.
    fn deliver_frames(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        let break_percent = if context.is_quiet() { 0 } else { self.break_percent };
        while let Some((bytes, break_factor)) = self.wires.next_frame(conn, context) {
            self.program.deliver(Event::Bytes { conn, bytes }, context);
            if break_factor > 0 && context.random().chance(break_percent * break_factor) {
                context.note(|| format!("FAULT the connection c{} breaks", conn.0));
                let broken = [self.wires.health_links_beside(conn), vec![conn]].concat();
                self.program.run(&mut self.wires, context);
                return self.reset(broken, context);
            }
        }
    }

    fn reset(&mut self, connections: Vec<StreamId>, context: &mut Context<'_, Process>) {
        for conn in connections {
            context.abort(conn);
            self.program.deliver(Event::Closed { conn, why: CloseCause::Reset }, context);
        }
    }
}

/// Parses the proxy's flags with the real parser.
fn configure(setup: &Setup, proxies: &ProxySetup) -> Config {
    let members =
        setup.config.members().keys().map(|sid| format!("--server={}:{CLIENT_PORT}", host(sid.to_u64() as usize - 1)));
    // The header tells the tap which client a connection is for. It is removed for a port that does not expect it.
    let header = format!("--proxy-protocol={}", if proxies.has_header_port { "auto" } else { "always" });
    let words =
        [header, format!("--listen=0.0.0.0:{CLIENT_PORT}")].into_iter().chain(members).chain(proxies.flags.clone());
    let matches = Flags::augment_args(Command::new("proxy").no_binary_name(true)).try_get_matches_from(words);
    let flags = matches.and_then(|matches| Flags::from_arg_matches(&matches)).expect("the flags are valid");
    Config::load(flags, None).expect("the settings are valid")
}

async fn serve(config: Config, stats: Rc<RefCell<Vec<Stats>>>) -> String {
    let (proxy, threads) = service::Proxy::new(config, usize::MAX);
    for thread in threads {
        machine::start_thread("proxy", async { thread.run(|| ()).await.expect("the port is free") });
    }
    loop {
        runtime::sleep(STATS_INTERVAL).await;
        stats.replace(proxy.stats().await);
    }
}
