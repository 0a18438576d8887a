//! Keys for authentication and ACLs.

use super::Scope::{Jvm, Property};
use super::{Key, ValueKind, any_case_word, key, natural, unset, word};

const NO_TICKETS: &str = "the system's Kerberos library obtains and renews tickets";

/// Java's names for the supported hash functions. They are case-insensitive, as in Java.
const DIGESTS: &[&str] = &[
    "SHA1", "SHA-1", "SHA", "SHA-256", "SHA-384", "SHA-512", "SHA3-256", "SHA3-384", "SHA3-512", "MD5",
];

pub(super) const KEYS: &[Key] = &[
    key("skipACL", Property, word(&["yes", "no"]), "no").about("With `yes`, every ACL check passes."),
    key("enableEagerACLCheck", Property, ValueKind::Bool, "false")
        .about("Checks a write against the ACLs of the applied tree before it enters the pipeline."),
    unset("DigestAuthenticationProvider.superDigest", Property, ValueKind::Secret)
        .about("The digest credentials of the super user, as `user:base64(hash(user:password))`."),
    unset("superDigest", Property, ValueKind::Secret)
        .about("A short name for `DigestAuthenticationProvider.superDigest`, ignored if both are set."),
    key(
        "DigestAuthenticationProvider.enabled",
        Property,
        ValueKind::Bool,
        "true",
    )
    .about("Enables the digest authentication scheme."),
    key(
        "DigestAuthenticationProvider.digestAlg",
        Property,
        any_case_word(DIGESTS),
        "SHA1",
    )
    .about("The hash function of the digest scheme."),
    key("enforce.auth.enabled", Property, ValueKind::Bool, "false")
        .about("Disconnects clients that send requests without authenticating by one of `enforce.auth.schemes`."),
    unset("enforce.auth.schemes", Property, ValueKind::Text)
        .about("The comma-separated authentication schemes that satisfy `enforce.auth.enabled`."),
    key("sessionRequireClientSASLAuth", Property, ValueKind::Bool, "false")
        .about("Disconnects clients that send requests without authenticating with SASL."),
    unset("authProvider.*", Property, ValueKind::Text)
        .about("Enables a built-in authentication scheme by the name of ZooKeeper's Java class for it."),
    unset("ensembleAuthName", Property, ValueKind::Text)
        .about("The names that the `ensemble` authentication scheme accepts; an empty list accepts any name."),
    key("allowSaslFailedClients", Property, ValueKind::Bool, "false")
        .about("Lets a client that fails SASL authentication stay connected, unauthenticated."),
    unset("superUser", Property, ValueKind::Text).about("The SASL user that passes every ACL check."),
    unset("superUser.*", Property, ValueKind::Text).about("A further SASL user that passes every ACL check."),
    unset("letAnySaslUserDoX", Property, ValueKind::Text)
        .about("An id that, in an ACL entry, matches every client that has authenticated with SASL."),
    unset("SASLAuthenticationProvider.superPassword", Property, ValueKind::Secret)
        .about("The DIGEST-MD5 password of the user `super`, who must also be listed in the login file."),
    unset("X509AuthenticationProvider.superUser", Property, ValueKind::Text)
        .about("The certificate subject of the super user, in Java's format."),
    key(
        "IPAuthenticationProvider.usexforwardedfor",
        Property,
        ValueKind::Bool,
        "false",
    )
    .about("On the admin port, takes the client's address from a proxy's `X-Forwarded-For` header."),
    key("kerberos.removeHostFromPrincipal", Property, ValueKind::Bool, "false")
        .about("Removes the host from a Kerberos principal when it is mapped to a user name."),
    key("kerberos.removeRealmFromPrincipal", Property, ValueKind::Bool, "false")
        .about("Removes the realm from a Kerberos principal when it is mapped to a user name."),
    key("kerberos.canonicalizeHostNames", Property, ValueKind::Bool, "false")
        .about("Uses canonical host names in the members' Kerberos principals."),
    key("kerberos.minReLoginTimeMs", Property, natural("ms"), "60000")
        .never(NO_TICKETS)
        .about("The minimum interval between two Kerberos logins."),
    key("kinit", Property, ValueKind::Text, "/usr/bin/kinit")
        .never(NO_TICKETS)
        .about("The program that renews Kerberos tickets."),
    key("security.auth_to_local", Property, ValueKind::Text, "DEFAULT")
        .about("The rules that map a Kerberos principal to a user name."),
    key("requireKerberosConfig", Property, ValueKind::Bool, "false")
        .never(NO_TICKETS)
        .about("Fails at startup if there is no Kerberos configuration."),
    unset("server.principal", Property, ValueKind::Text)
        .never(NO_TICKETS)
        .about("The server's Kerberos principal, as clients expect it."),
    unset("server.realm", Property, ValueKind::Text)
        .never(NO_TICKETS)
        .about("The realm of the server's Kerberos principal, as clients expect it."),
    key("sasl.serverconfig", Property, ValueKind::Text, "Server")
        .about("The section of the login file that configures SASL for clients."),
    unset("java.security.auth.login.config", Jvm, ValueKind::Text)
        .about("The path of the JAAS login file, which holds SASL users and Kerberos settings."),
    unset("java.security.krb5.conf", Jvm, ValueKind::Text).about("The path of the Kerberos configuration file."),
];
