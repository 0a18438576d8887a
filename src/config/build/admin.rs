//! Builds the settings of the admin and metrics ports, from `admin.*` and `metricsProvider.*`.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use super::client_port::bare_host;
use super::{comma_list, tls};
use crate::admin::AdminSettings;
use crate::settings::Settings;

/// ZooKeeper's provider class for Prometheus metrics over HTTP.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// ZooKeeper's providers for `mntr` only, and for no metrics. Here `mntr` works with either.
const BUILT_IN: [&str; 2] = [
    "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
    "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
];

pub(super) fn build(settings: &mut Settings) -> AdminSettings {
    let provider = settings.text("metricsProvider.className");
    if &*provider != PROMETHEUS && !BUILT_IN.contains(&&*provider) {
        let text = format!(
            "has no effect here: {provider} is a Java class, which Ringkeeper cannot load; {PROMETHEUS} is built in"
        );
        settings.warning("metricsProvider.className", text);
    }
    let admin = settings.bool("admin.enableServer");
    let command_url = settings.text("admin.commandURL");
    let tls = if admin { tls::admin(settings) } else { None };
    AdminSettings {
        needs_certificate: admin && needs_certificate(settings),
        host_names: host_names(settings),
        admin: admin
            .then(|| address(settings, "admin.serverAddress", "admin.serverPort"))
            .flatten(),
        is_loopback_only: settings.bool("ringkeeper.admin.loopbackOnly"),
        tls,
        metrics: (&*provider == PROMETHEUS)
            .then(|| address(settings, "metricsProvider.httpHost", "metricsProvider.httpPort"))
            .flatten(),
        command_url: format!("/{}", command_url.trim_matches('/')).into(),
        is_page_writable: settings.bool("ringkeeper.page.writable"),
        idle_timeout_ms: settings.u32("admin.idleTimeout"),
        snapshot_enabled: settings.bool("admin.snapshot.enabled"),
        restore_enabled: settings.bool("admin.restore.enabled"),
        balance_enabled: balance_enabled(settings),
        copy_pause: settings.u32("admin.rateLimiterIntervalInMS"),
    }
}

fn balance_enabled(settings: &Settings) -> bool {
    const KEY: &str = "ringkeeper.admin.balance.enabled";
    if settings.is_set(KEY) {
        settings.bool(KEY)
    } else {
        settings.bool("admin.snapshot.enabled") || settings.bool("admin.restore.enabled")
    }
}

fn host_names(settings: &mut Settings) -> Vec<Box<str>> {
    const KEY: &str = "ringkeeper.admin.hostNames";
    let mut names = comma_list(&settings.text_if_set(KEY).unwrap_or_default());
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    for name in names
        .iter()
        .filter(|name| &***name != "*" && !is_name(name.strip_prefix("*.").unwrap_or(name)))
    {
        settings.problem(
            KEY,
            format!("found {name:?}; allowed: host names without a port, *.DOMAIN, or *"),
        );
    }
    names.push(settings.text("admin.serverAddress"));
    names
}

fn needs_certificate(settings: &mut Settings) -> bool {
    const KEY: &str = "admin.needClientAuth";
    if settings.bool(KEY) && !settings.bool("admin.forceHttps") {
        let text = if settings.bool("admin.portUnification") {
            "plain HTTP is still accepted, for health checks and statistics only; set admin.forceHttps=true to reject it"
        } else {
            "the admin port has no TLS, so it serves only health checks and statistics; set admin.forceHttps=true"
        };
        settings.warning(KEY, text);
    }
    settings.bool(KEY)
}

fn address(settings: &mut Settings, host_key: &str, port_key: &str) -> Option<SocketAddr> {
    let host = settings.text(host_key);
    let port: u16 = settings.int(port_key);
    let bare = bare_host(&host);
    let by_name = || (bare, port).to_socket_addrs().ok()?.next();
    let found = bare
        .parse()
        .ok()
        .map(|address: IpAddr| SocketAddr::new(address, port))
        .or_else(by_name);
    if found.is_none() {
        settings.warning(
            host_key,
            format!("cannot resolve {host:?}, so the port is not opened; allowed: an address or name of this host"),
        );
    }
    found
}
