//! Logs what is wrong with the configured addresses, once, if the proxy has no usable member soon after its start.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use client::Tls;
use client::internal::{Port, diagnose};
use futures_lite::future;

use crate::config::Config;
use crate::http::Monitored;
use crate::options::ProxyProtocol;

/// How long the first health checks may take.
const DELAY: Duration = Duration::from_secs(1);

/// Starts the check on a thread of its own.
pub(crate) fn spawn(config: Arc<Config>, shared: Arc<Monitored>) {
    // A PROXY protocol port closes connections that have no header, such as those of the check.
    if config.options.proxy_protocol == ProxyProtocol::Always {
        return;
    }
    let check = move || {
        thread::sleep(DELAY);
        let Some(reports) = future::block_on(shared.reports()) else {
            return;
        };
        if reports.iter().any(|report| report.is_ready) {
            return;
        }

        let tls = config.member_tls.clone().map(Tls::from);
        for member in config.options.server.iter().map(|server| &server.address) {
            if let Some(diagnosis) = diagnose(member, Port::Client, tls.as_ref()) {
                tracing::warn!(%member, "{diagnosis}");
            }
        }
    };
    // Without the thread, the log still reports that the members are unusable.
    let _ = thread::Builder::new().name("port-check".to_owned()).spawn(check);
}
