//! Authentication settings: the super user, the digest scheme, enforced schemes and SASL.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use sasl::gssapi::{KerberosIdentity, Service};

use crate::kerberos::principal::PrincipalMapping;

/// Settings for authentication and ACL checks.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// `DigestAuthenticationProvider.superDigest`: `user:base64(hash(user:password))`. A client whose digest
    /// credentials hash to this value becomes the super user. Default none.
    pub super_digest: Option<Secret>,
    /// `DigestAuthenticationProvider.enabled`: enables the digest scheme. Default true.
    pub digest_enabled: bool,
    /// `DigestAuthenticationProvider.digestAlg`: the hash function of the digest scheme. Default SHA-1.
    pub digest_algorithm: DigestAlgorithm,
    /// `enableEagerACLCheck`: writes are checked against the applied tree before they enter the pipeline. Default
    /// false.
    pub eager_acl_check: bool,
    /// `enforce.auth.enabled` with `enforce.auth.schemes`, or `sessionRequireClientSASLAuth` for the scheme `sasl`: a
    /// client must authenticate with one of these schemes. Otherwise its requests fail with
    /// SESSIONCLOSEDREQUIRESASLAUTH and its connection is closed. Empty by default, which enforces nothing.
    pub enforced_schemes: Vec<Box<str>>,
    /// `authProvider.N=…EnsembleAuthenticationProvider` with `ensembleAuthName`: the names accepted in an `ensemble`
    /// auth packet. An empty list accepts any name. The default, `None`, disables the scheme.
    pub ensemble_names: Option<Vec<Box<str>>>,
    /// `IPAuthenticationProvider.usexforwardedfor`: on the admin port, takes the client's address from a proxy's
    /// `X-Forwarded-For` header. Default false.
    pub uses_forwarded_for: bool,
    /// `X509AuthenticationProvider.superUser`: the certificate subject of the super user, in Java's format. Default
    /// none.
    pub x509_super: Option<Box<str>>,
    /// `letAnySaslUserDoX`: an ACL entry with this id matches every client that has authenticated with SASL. Default
    /// none.
    pub any_sasl_user: Option<Arc<str>>,
    /// Whether `ringkeeper.sessionPasswords` is `secret`, which is the default.
    pub allows_secret_passwords: bool,
    /// SASL authentication of clients.
    pub sasl: Sasl,
}

/// SASL authentication of clients: DIGEST-MD5 for listed users, or Kerberos for any client with a valid ticket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sasl {
    /// The users in the section `sasl.serverconfig` of the login file `java.security.auth.login.config`. `None` if
    /// there is no such section. Every SASL exchange then succeeds without granting an identity, as in ZooKeeper.
    pub users: Option<BTreeMap<Box<str>, Secret>>,
    /// The keytab that verifies tickets, if the section uses Kerberos.
    pub keytab: Option<PathBuf>,
    /// `security.auth_to_local`, `kerberos.removeHostFromPrincipal` and `kerberos.removeRealmFromPrincipal`: how an
    /// authenticated principal maps to a user name.
    pub names: PrincipalMapping,
    /// `superUser` and `superUser.X`: the SASL super users.
    pub super_users: Vec<Box<str>>,
    /// `allowSaslFailedClients`: a client that fails SASL stays connected, unauthenticated. Default false.
    pub is_failure_allowed: bool,
}

/// SASL authentication between members (`quorum.auth.enableSasl`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberLogin {
    /// This member's credentials, from the section `quorum.auth.learner.saslLoginContext`. `None` unless
    /// `quorum.auth.learnerRequireSasl` is set.
    pub own: Option<MemberLoginMethod>,
    /// How other members are verified, from the section `quorum.auth.server.saslLoginContext`.
    pub others: MemberVerifier,
    /// `quorum.auth.serverRequireSasl`: rejects members that do not authenticate.
    pub is_required: bool,
}

/// The credentials that a member presents to other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberLoginMethod {
    /// A user name and password, for DIGEST-MD5.
    Password(Box<str>, Secret),
    /// A Kerberos ticket.
    Ticket(MemberTicket),
}

/// How a member obtains Kerberos tickets for other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberTicket {
    /// This member's principal and the source of its credentials.
    pub client: KerberosIdentity,
    /// `quorum.auth.kerberos.servicePrincipal` and `kerberos.canonicalizeHostNames`: the service principal of the other
    /// members.
    pub service: Service,
}

/// How a member verifies the credentials of other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberVerifier {
    /// Accepts these users and passwords.
    Users(BTreeMap<Box<str>, Secret>),
    /// Accepts Kerberos tickets of service principals on the members' hosts.
    Tickets(TicketVerifier),
}

/// The settings for verifying members' Kerberos tickets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TicketVerifier {
    /// The keytab file.
    pub keytab: PathBuf,
    /// The file that records the tokens that have been used.
    pub replay_cache: PathBuf,
    /// `kerberos.canonicalizeHostNames`: principals use canonical host names, which may differ from those in the member
    /// list.
    pub is_canonical: bool,
}

/// The hash function of the digest scheme. Each variant lists its Java name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// `SHA1`, the default. `SHA-1` and `SHA` are aliases.
    Sha1,
    /// `SHA-256`.
    Sha256,
    /// `SHA-384`.
    Sha384,
    /// `SHA-512`.
    Sha512,
    /// `SHA3-256`.
    Sha3_256,
    /// `SHA3-384`.
    Sha3_384,
    /// `SHA3-512`.
    Sha3_512,
    /// `MD5`.
    Md5,
}

/// A string that must not be logged. Its `Debug` output hides the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<str>);

impl Secret {
    /// Wraps `text`.
    pub fn new(text: &str) -> Secret {
        Secret(text.into())
    }

    /// Returns the secret value. Do not log or display it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}
