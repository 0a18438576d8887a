//! Uses the names that the previous release offers outside of the client and the recipes. It only has to compile.

use std::error::Error;
use std::path::Path;

use ringkeeper::config;
use ringkeeper::server::start;
use tuning::{Machine, PlanOptions};

fn run_server() -> Result<(), Box<dyn Error>> {
    let loaded = config::load(Some(Path::new("zoo.cfg")), &[])?;
    let options = PlanOptions {
        has_peers: loaded.config.membership.is_some(),
        ..PlanOptions::default()
    };
    let plan = tuning::plan(&Machine::read(), &options)?;
    let greeting = Some("the server is ready".to_owned());
    start::run(loaded.config, loaded.effective, &plan, greeting, None)?;
    Ok(())
}

fn tls_settings() -> Result<rustls::ClientConfig, Box<dyn Error>> {
    Ok(tls::files::client(Path::new("ca.pem"), None, None)?)
}

fn reexports(_: ringkeeper::client::Client, _: ringkeeper::recipe::Lock, _: ringkeeper::balance::Policy) {}
