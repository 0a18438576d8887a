//! Where operators ask over HTTP.

use std::net::SocketAddr;

use crate::tls::Stores;

/// TLS of the port for operators, by the stores of members.
#[derive(Clone, Debug, PartialEq)]
pub struct OperatorsTls {
    /// `admin.forceHttps`: nobody is answered without it. Default false.
    pub is_forced: bool,
    /// `ssl.quorum.keyStore.*` and what else begins so; with `admin.needClientAuth` for who shows a certificate alone.
    pub stores: Stores,
}

/// The ports, and what ZooKeeper lets one choose about them.
#[derive(Clone, PartialEq, Debug)]
pub struct Operators {
    /// `admin.serverAddress` and `admin.serverPort`: commands, metrics, health. Default 127.0.0.1:8080, where ZooKeeper's is open to
    /// everybody. `None` with `admin.enableServer=false`.
    pub admin: Option<SocketAddr>,
    /// `admin.portUnification` or `admin.forceHttps`. Default `None`, not.
    pub tls: Option<OperatorsTls>,
    /// `admin.needClientAuth`: requests for data need a client certificate, also where plain HTTP is accepted. Default false.
    pub needs_certificate: bool,
    /// `ringkeeper.admin.hostNames`, and `admin.serverAddress`: further names that a request's `Host` header may have.
    pub host_names: Vec<Box<str>>,
    /// `metricsProvider.httpHost` and `metricsProvider.httpPort`: metrics and health alone. Only with Prometheus's provider, then
    /// 0.0.0.0:7000 unless it is said.
    pub metrics: Option<SocketAddr>,
    /// `admin.commandURL`: what stands before a command. Default `/commands`.
    pub command_url: Box<str>,
    /// `ringkeeper.page.writable`: the tree can be changed from the web page, under its ACLs. Default false.
    pub is_page_writable: bool,
    /// `admin.idleTimeout`: how long a client may say nothing, ms. Default 30,000.
    pub idle_timeout_ms: u32,
    /// `admin.snapshot.enabled`: whether somebody who may do everything with the root gets the data. Default true.
    pub snapshot_enabled: bool,
    /// `admin.restore.enabled`: whether he may replace them. Default true.
    pub restore_enabled: bool,
    /// `admin.rateLimiterIntervalInMS`: between two restores, ms; and between two snapshots for others, us, as ZooKeeper 3.9 takes the
    /// number for them. Default 300,000.
    pub copy_pause: u32,
}
