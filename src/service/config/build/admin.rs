//! Builds the settings of the admin and metrics ports, from `admin.*` and `metricsProvider.*`.

use super::client_port::socket_address;
use super::{list_setting, metrics_port, tls};
use crate::admin::AdminSettings;
use crate::settings::Settings;

/// Builds the settings of both HTTP ports. A port whose address cannot be resolved stays closed, with a warning.
pub(super) fn build(settings: &mut Settings) -> AdminSettings {
    let is_enabled = settings.bool("admin.enableServer");
    let tls = if is_enabled { tls::admin(settings) } else { None };
    let needs_certificate = is_enabled && needs_certificate(settings);
    let host_names = host_names(settings);
    let address = if is_enabled {
        socket_address(settings, "admin.serverAddress", "admin.serverPort")
    } else {
        None
    };
    metrics_port::warn_of_unknown_provider(settings);
    let metrics_https = metrics_port::https(settings);
    let metrics = metrics_port::http(settings);
    let command_url = settings.text("admin.commandURL");

    AdminSettings {
        address,
        is_loopback_only: settings.bool("ringkeeper.admin.loopbackOnly"),
        tls,
        needs_certificate,
        host_names,
        metrics,
        metrics_https,
        command_url: format!("/{}", command_url.trim_matches('/')).into(),
        is_page_writable: settings.bool("ringkeeper.page.writable"),
        idle_timeout_ms: settings.u32("admin.idleTimeout"),
        snapshot_enabled: settings.bool("admin.snapshot.enabled"),
        restore_enabled: settings.bool("admin.restore.enabled"),
        balance_enabled: balance_enabled(settings),
        copy_pause: settings.u32("admin.rateLimiterIntervalInMS"),
    }
}

/// Returns whether the commands that close connections are allowed. By default they are, unless the operator has
/// disabled both snapshots and restores.
fn balance_enabled(settings: &Settings) -> bool {
    const KEY: &str = "ringkeeper.admin.balance.enabled";
    if settings.is_set(KEY) {
        settings.bool(KEY)
    } else {
        settings.bool("admin.snapshot.enabled") || settings.bool("admin.restore.enabled")
    }
}

/// Returns the further names that a `Host` header may have. A malformed name is a problem.
fn host_names(settings: &mut Settings) -> Vec<Box<str>> {
    const KEY: &str = "ringkeeper.admin.hostNames";
    let mut names = list_setting(settings, KEY);
    for name in &names {
        if !is_host_pattern(name) {
            let text = format!("found {name:?}; allowed: host names without a port, *.DOMAIN, or *");
            settings.problem(KEY, text);
        }
    }
    names.push(settings.text("admin.serverAddress"));
    names
}

/// Returns whether `pattern` is a host name, `*.DOMAIN` or `*`.
fn is_host_pattern(pattern: &str) -> bool {
    let name = pattern.strip_prefix("*.").unwrap_or(pattern);
    pattern == "*" || name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Returns `admin.needClientAuth`, and warns if the port still accepts plain HTTP.
fn needs_certificate(settings: &mut Settings) -> bool {
    const KEY: &str = "admin.needClientAuth";
    if settings.bool(KEY) && !settings.bool("admin.forceHttps") {
        let text = if settings.bool("admin.portUnification") {
            "plain HTTP is still accepted, for health checks and statistics only; set admin.forceHttps=true to reject \
             it"
        } else {
            "the admin port has no TLS, so it serves only health checks and statistics; set admin.forceHttps=true"
        };
        settings.warning(KEY, text);
    }
    settings.bool(KEY)
}
