//! Settings of the admin and metrics HTTP ports.

use std::net::SocketAddr;

use crate::tls::TlsStores;

/// TLS on the admin port. It uses the members' key and trust stores.
#[derive(Clone, Debug, PartialEq)]
pub struct AdminTlsSettings {
    /// `admin.forceHttps`: rejects plain HTTP. Default false.
    pub is_forced: bool,
    /// `ssl.quorum.keyStore.*` and the other `ssl.quorum.` settings. With `admin.needClientAuth`, they require a client
    /// certificate.
    pub stores: TlsStores,
}

/// The metrics port for HTTPS.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricsHttps {
    /// `metricsProvider.httpHost` and `metricsProvider.httpsPort`.
    pub address: SocketAddr,
    /// `metricsProvider.ssl.*`.
    pub stores: TlsStores,
}

/// Settings of the admin and metrics HTTP ports.
#[derive(Clone, PartialEq, Debug)]
pub struct AdminSettings {
    /// `admin.serverAddress` and `admin.serverPort`: the address for commands, metrics and health checks. The default
    /// is 127.0.0.1:8080, whereas ZooKeeper listens on all interfaces. `None` with `admin.enableServer=false`.
    pub address: Option<SocketAddr>,
    /// `ringkeeper.admin.loopbackOnly`: callers with another address get only health checks and metrics. Default false.
    pub is_loopback_only: bool,
    /// TLS, enabled by `admin.portUnification` or `admin.forceHttps`. Default `None` (disabled).
    pub tls: Option<AdminTlsSettings>,
    /// `admin.needClientAuth`: requests for data need a client certificate, also where plain HTTP is accepted. Default
    /// false.
    pub needs_certificate: bool,
    /// `ringkeeper.admin.hostNames`, and `admin.serverAddress`: further names that a request's `Host` header may have.
    pub host_names: Vec<Box<str>>,
    /// `metricsProvider.httpHost` and `metricsProvider.httpPort`: the address for metrics and health checks only. It is
    /// opened only with the Prometheus provider, and accepts plain HTTP. Default 0.0.0.0:7000.
    pub metrics: Option<SocketAddr>,
    /// The metrics port for HTTPS. `None` if it is not configured, which is the default, or if its stores are unusable.
    pub metrics_https: Option<MetricsHttps>,
    /// `admin.commandURL`: the URL prefix for commands. Default `/commands`.
    pub command_url: Box<str>,
    /// `ringkeeper.page.writable`: allows changing znodes from the web page, subject to their ACLs. Default false.
    pub is_page_writable: bool,
    /// `admin.idleTimeout`: how long an HTTP connection may be idle, in ms. Default 30,000.
    pub idle_timeout_ms: u32,
    /// `admin.snapshot.enabled`: allows an administrator to download a snapshot. Default true.
    pub snapshot_enabled: bool,
    /// `admin.restore.enabled`: allows an administrator to restore a snapshot. Default true.
    pub restore_enabled: bool,
    /// `ringkeeper.admin.balance.enabled`: allows an administrator to drain the server and to close connections. Default
    /// true, unless snapshots and restores are both disabled, which is how operators close the port to changes.
    pub balance_enabled: bool,
    /// `admin.rateLimiterIntervalInMS`: the minimum interval between two rate-limited snapshot downloads. It is in µs,
    /// because ZooKeeper 3.9 interprets it that way. Default 300,000.
    pub copy_pause: u32,
}
