//! Settings of authentication: the super user, the digest scheme, enforced schemes.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use sasl::gssapi::{Client, Service};

use crate::kerberos::principal::Names;

/// Settings of authentication and of the checks around ACLs.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// `DigestAuthenticationProvider.superDigest`: `user:base64(hash(user:password))`. A connection whose digest
    /// authentication gives exactly this becomes super. Default none.
    pub super_digest: Option<Secret>,
    /// `DigestAuthenticationProvider.enabled`: the digest scheme exists. Default true.
    pub digest_enabled: bool,
    /// `DigestAuthenticationProvider.digestAlg`: the hash of the digest scheme. Default SHA-1.
    pub digest_algorithm: DigestAlgorithm,
    /// `enableEagerACLCheck`: writes are checked against the applied tree before they enter the pipeline. Default false.
    pub eager_acl_check: bool,
    /// `enforce.auth.enabled` with `enforce.auth.schemes` (or `sessionRequireClientSASLAuth`, which is `sasl`): requests
    /// of a connection without an identity of one of these schemes are answered SESSIONCLOSEDREQUIRESASLAUTH and the
    /// connection is closed. Empty, the default: not enforced.
    pub enforced_schemes: Vec<Box<str>>,
    /// `authProvider.N=…EnsembleAuthenticationProvider` with `ensembleAuthName`: names that an `ensemble` auth packet
    /// may carry (empty: any). `None`, the default: the scheme does not exist.
    pub ensemble_names: Option<Vec<Box<str>>>,
    /// `IPAuthenticationProvider.usexforwardedfor`: operators come through a proxy, which says who they are. Default false.
    pub uses_forwarded_for: bool,
    /// `X509AuthenticationProvider.superUser`: whose certificate makes super, by the subject as Java writes it. Default nobody's.
    pub x509_super: Option<Box<str>>,
    /// `letAnySaslUserDoX`: entries with this id in ACLs are for everybody who has logged in by SASL. Default none.
    pub any_sasl_user: Option<Arc<str>>,
    /// Who may log in by SASL.
    pub sasl: Sasl,
}

/// Who may log in by SASL: users with DIGEST-MD5, or everybody with a ticket of Kerberos.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sasl {
    /// Users of the section that `sasl.serverconfig` names, in the file that `java.security.auth.login.config` names. `None`: there is no
    /// such section; every exchange then ends well and gives nothing, as in ZooKeeper.
    pub users: Option<BTreeMap<Box<str>, Secret>>,
    /// The keys by which tickets are read, where the section is for Kerberos.
    pub keytab: Option<PathBuf>,
    /// `security.auth_to_local`, `kerberos.removeHostFromPrincipal` and `kerberos.removeRealmFromPrincipal`: who somebody is that has
    /// logged in.
    pub names: Names,
    /// `superUser` and `superUser.X`: users who are super.
    pub super_users: Vec<Box<str>>,
    /// `allowSaslFailedClients`: who fails may stay, as nobody. Default false.
    pub is_failure_allowed: bool,
}

/// How members of an ensemble log in to each other (`quorum.auth.enableSasl`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberLogin {
    /// `quorum.auth.learnerRequireSasl`: how we log in, of the section `quorum.auth.learner.saslLoginContext`.
    pub own: Option<MemberProof>,
    /// Who may log in, of the section `quorum.auth.server.saslLoginContext`.
    pub others: MemberJudge,
    /// `quorum.auth.serverRequireSasl`: nobody else is a member.
    pub is_required: bool,
}

/// What a member shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberProof {
    /// That it knows this user's password, by DIGEST-MD5.
    Password(Box<str>, Secret),
    /// A ticket of Kerberos.
    Ticket(MemberTicket),
}

/// A member's tickets for others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberTicket {
    /// Who we are.
    pub client: Client,
    /// `quorum.auth.kerberos.servicePrincipal`, with `kerberos.canonicalizeHostNames`: who the others are.
    pub service: Service,
}

/// Whom a member believes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberJudge {
    /// Users with these passwords.
    Users(BTreeMap<Box<str>, Secret>),
    /// Services on members' hosts, by their tickets.
    Tickets(TicketReader),
}

/// How members' tickets are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TicketReader {
    /// The keys.
    pub keytab: PathBuf,
    /// `kerberos.canonicalizeHostNames`: principals have the hosts' own names, the member list may have others.
    pub is_canonical: bool,
}

/// Hash of the digest scheme, by the names that Java gives its algorithms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// `SHA1`, the default; `SHA-1` and `SHA` are the same.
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

/// A text that must not reach a log: its `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<str>);

impl Secret {
    /// Hides `text`.
    pub fn new(text: &str) -> Secret {
        Secret(text.into())
    }

    /// The text itself, to be compared and not to be shown.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}
