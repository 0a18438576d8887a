//! Keys for TLS on the client port (`ssl.`) and between members (`ssl.quorum.`).

use super::Scope::{File, Property};
use super::{Key, ValueKind, int, key, natural, unset};

/// The settings that enable TLS for clients.
pub(super) const FOR_CLIENTS: &[&str] = &["secureClientPort", "client.portUnification"];
/// The settings that enable TLS between members or on the admin port. Both use the `ssl.quorum.` stores.
const FOR_MEMBERS: &[&str] = &["sslQuorum", "portUnification", "admin.portUnification", "admin.forceHttps"];
const ONE_TLS: &str = "Ringkeeper has only one TLS implementation, rustls";
const ONE_TIME: &str = "the handshake timeout is nio.sessionlessCnxnTimeout for clients, and 5 s for members";
const ADDRESSES: &str = "a client's certificate is matched against its IP address, without a reverse DNS lookup";

/// Defines the TLS keys, including those that exist under both prefixes.
macro_rules! both_sides {
    ($($prefix:literal, $switches:expr, client_host_verification $hosts:literal;)*) => {
        &[
            unset("secureClientPort", File, int(0, 65_535, "0 means not set")),
            unset("secureClientPortAddress", File, ValueKind::Text),
            key("sslQuorum", File, ValueKind::Bool, "false").among_members(),
            key("portUnification", File, ValueKind::Bool, "false").among_members(),
            key("sslQuorumReloadCertFiles", File, ValueKind::Bool, "false").never(super::RELOADED),
            key("ssl.authProvider", Property, ValueKind::Text, "x509").with(FOR_CLIENTS),
            key("ssl.sslProvider", Property, ValueKind::Text, "JDK").never(ONE_TLS),
            key("fips-mode", Property, ValueKind::Bool, "true"),
            key("ssl.allowReverseDnsLookup", Property, ValueKind::Bool, "false").never(ADDRESSES),
            key("ssl.quorum.allowReverseDnsLookup", Property, ValueKind::Bool, "true").with(FOR_MEMBERS),
            $(
                unset(concat!($prefix, "keyStore.location"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "keyStore.password"), Property, ValueKind::Secret).with($switches),
                unset(concat!($prefix, "keyStore.passwordPath"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "keyStore.type"), Property, STORES).with($switches),
                unset(concat!($prefix, "trustStore.location"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "trustStore.password"), Property, ValueKind::Secret).with($switches),
                unset(concat!($prefix, "trustStore.passwordPath"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "trustStore.type"), Property, STORES).with($switches),
                unset(concat!($prefix, "protocol"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "enabledProtocols"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "ciphersuites"), Property, ValueKind::Text).with($switches),
                unset(concat!($prefix, "context.supplier.class"), Property, ValueKind::Text).with($switches),
                key(concat!($prefix, "hostnameVerification"), Property, ValueKind::Bool, "true").with($switches),
                key(concat!($prefix, "clientHostnameVerification"), Property, ValueKind::Bool, $hosts).with($switches),
                key(concat!($prefix, "crl"), Property, ValueKind::Bool, "false").with($switches),
                key(concat!($prefix, "ocsp"), Property, ValueKind::Bool, "false").with($switches),
                key(concat!($prefix, "clientAuth"), Property, ValueKind::Word(&["none", "want", "need"], true), "need")
                    .with($switches),
                key(concat!($prefix, "handshakeDetectionTimeoutMillis"), Property, natural("ms"), "5000").never(ONE_TIME),
            )*
        ]
    };
}

const STORES: ValueKind = ValueKind::Word(&["", "JKS", "PEM", "PKCS12", "BCFKS"], true);

pub(super) const KEYS: &[Key] = both_sides! {
    "ssl.", FOR_CLIENTS, client_host_verification "false";
    "ssl.quorum.", FOR_MEMBERS, client_host_verification "true";
};
