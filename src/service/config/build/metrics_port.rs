//! Builds the settings of the metrics port, which serves HTTP, HTTPS or both, from `metricsProvider.*`.
//!
//! Invariant: if the stores are unusable, the HTTPS port stays closed. It never falls back to plain HTTP, and does not
//! stop the server.

use std::net::SocketAddr;

use tls::settings::ClientAuth;

use super::client_port::socket_address;
use super::tls::open_stores;
use crate::admin::MetricsHttps;
use crate::settings::Settings;
use crate::tls::Revocation;

/// ZooKeeper's provider class for Prometheus metrics over HTTP.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// ZooKeeper's providers for `mntr` only, and for no metrics. Here `mntr` works with either.
const BUILT_IN: [&str; 2] = [
    "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
    "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
];

const HOST: &str = "metricsProvider.httpHost";
const HTTP_PORT: &str = "metricsProvider.httpPort";
const HTTPS_PORT: &str = "metricsProvider.httpsPort";
const TLS_PREFIX: &str = "metricsProvider.ssl.";
/// The value of a port that is not opened.
const NO_PORT: i64 = -1;

/// Returns the address for plain HTTP.
pub(super) fn http(settings: &mut Settings) -> Option<SocketAddr> {
    if !has_prometheus(settings) {
        return None;
    }

    if has_port(settings, HTTPS_PORT) && !settings.is_set(HTTP_PORT) {
        settings.resolve(HTTP_PORT, NO_PORT);
        return None;
    }
    if has_port(settings, HTTP_PORT) {
        socket_address(settings, HOST, HTTP_PORT)
    } else {
        None
    }
}

/// Returns the port for HTTPS. If it is configured but cannot be opened, the reasons are warnings.
pub(super) fn https(settings: &mut Settings) -> Option<MetricsHttps> {
    if !has_prometheus(settings) || !has_port(settings, HTTPS_PORT) {
        return None;
    }
    let (https, problems) = settings.catch_problems(open_https);
    if problems.is_empty() {
        return https;
    }

    for problem in problems {
        let text = format!("{}; until then, the metrics port does not serve HTTPS", problem.text);
        settings.warning_at(&problem.origin, &problem.key, text);
    }
    None
}

/// Warns if `metricsProvider.className` names a provider that is not built in.
pub(super) fn warn_of_unknown_provider(settings: &mut Settings) {
    let provider = settings.text("metricsProvider.className");
    if &*provider != PROMETHEUS && !BUILT_IN.contains(&&*provider) {
        let text = format!(
            "has no effect here: {provider} is a Java class, which Ringkeeper cannot load; {PROMETHEUS} is built in"
        );
        settings.warning("metricsProvider.className", text);
    }
}

fn open_https(settings: &mut Settings) -> Option<MetricsHttps> {
    let client_auth = client_auth(settings);
    let stores = open_stores(settings, TLS_PREFIX, HTTPS_PORT, client_auth, Revocation::Ignored)?;
    let address = socket_address(settings, HOST, HTTPS_PORT)?;
    Some(MetricsHttps { address, stores })
}

/// Returns whether clients present a certificate. Requiring one without a trust store is a problem.
fn client_auth(settings: &mut Settings) -> ClientAuth {
    const NEED: &str = "metricsProvider.ssl.need.client.auth";
    const TRUST_STORE: &str = "metricsProvider.ssl.trustStore.location";
    let has_trust_store = settings.text_if_set(TRUST_STORE).is_some_and(|path| !path.is_empty());

    if settings.bool(NEED) {
        if !has_trust_store {
            settings.problem(
                HTTPS_PORT,
                format!("needs {TRUST_STORE} to verify clients, or {NEED}=false"),
            );
        }
        ClientAuth::Need
    } else if has_trust_store && settings.bool("metricsProvider.ssl.want.client.auth") {
        ClientAuth::Want
    } else {
        ClientAuth::None
    }
}

fn has_prometheus(settings: &Settings) -> bool {
    &*settings.text("metricsProvider.className") == PROMETHEUS
}

fn has_port(settings: &Settings, key: &str) -> bool {
    settings.int_if_set::<i64>(key).is_some_and(|port| port != NO_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Define, LoadedConfig, load};

    const TESTDATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../base/tls/testdata/");
    const STORES: &str = "keyStore.location=@new.p12\nkeyStore.password=storesecret\n\
        trustStore.location=@both.jks\ntrustStore.password=storesecret";

    /// Loads the Prometheus provider with these `ports` and `tls` lines, which lack their prefix. `@` is replaced by the
    /// directory of the test stores.
    fn loaded(ports: &str, tls: &str) -> LoadedConfig {
        let mut text = format!("dataDir=/d\nclientPort=1\nmetricsProvider.className={PROMETHEUS}\n");
        for line in ports.lines() {
            text += &format!("metricsProvider.{line}\n");
        }
        for line in tls.lines() {
            text += &format!("{TLS_PREFIX}{line}\n");
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text.replace('@', TESTDATA)).unwrap();

        load(Some(file.path()), &[]).unwrap()
    }

    #[test]
    fn with_https_the_plain_port_is_open_only_if_it_is_set() {
        for (ports, http_port, https_port) in [
            ("", Some(7000), None),
            ("httpPort=-1", None, None),
            ("httpsPort=-1", Some(7000), None),
            ("httpsPort=7443", None, Some(7443)),
            ("httpPort=7000\nhttpsPort=7443", Some(7000), Some(7443)),
        ] {
            let loaded = loaded(ports, STORES);

            assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
            let admin = loaded.config.local.admin;
            assert_eq!(admin.metrics.map(|address| address.port()), http_port, "{ports}");
            assert_eq!(
                admin.metrics_https.map(|https| https.address.port()),
                https_port,
                "{ports}"
            );
        }
    }

    #[test]
    fn a_client_certificate_is_required_by_default() {
        for (lines, expected) in [
            ("", ClientAuth::Need),
            ("need.client.auth=no\nkeyStore.type=JCEKS", ClientAuth::Need),
            ("need.client.auth=false", ClientAuth::Want),
            ("need.client.auth=false\nwant.client.auth=false", ClientAuth::None),
        ] {
            let loaded = loaded("httpsPort=7443", &format!("{STORES}\n{lines}"));
            let https = loaded.config.local.admin.metrics_https.unwrap();
            assert_eq!(https.stores.rules.client_auth, expected, "{lines}");
        }
    }

    #[test]
    fn a_password_may_be_on_the_command_line() {
        let defines = [
            format!("metricsProvider.className={PROMETHEUS}"),
            format!("{HTTPS_PORT}=7443"),
            format!("{TLS_PREFIX}keyStore.location={TESTDATA}new.p12"),
            format!("{TLS_PREFIX}keyStore.password=storesecret"),
            format!("{TLS_PREFIX}need.client.auth=false"),
        ];

        let loaded = load(None, &defines.map(|text| Define::parse(&text))).unwrap();

        assert!(
            loaded.config.local.admin.metrics_https.is_some(),
            "{:?}",
            loaded.warnings
        );
    }

    #[test]
    fn unusable_stores_leave_both_ports_closed_with_a_warning() {
        for (line, expected) in [
            ("keyStore.location=", "needs metricsProvider.ssl.keyStore.location"),
            ("keyStore.password=wrong", "the password is wrong"),
            ("trustStore.location=", "to verify clients"),
        ] {
            let loaded = loaded("httpsPort=7443", &format!("{STORES}\n{line}"));

            assert_eq!(loaded.config.local.admin.metrics, None);
            assert_eq!(loaded.config.local.admin.metrics_https, None, "{line}");
            let warnings = format!("{:?}", loaded.warnings);
            assert!(warnings.contains(expected), "{warnings}");
        }
    }
}
