//! Builds the settings for SASL between members, from `quorum.auth.*` and two sections of the login file.

use std::collections::BTreeMap;
use std::path::Path;

use sasl::gssapi::{self, KerberosIdentity, Service, Source};

use super::sasl::{
    FIPS_ADVICE, KRB5_CONF, KRB5_CONF_PROPERTY, LOGIN_FILES, LoginFile, QUORUM_SASL, Section, is_digest_forbidden,
    keytab, users,
};
use crate::auth::{MemberLogin, MemberLoginMethod, MemberTicket, MemberVerifier, Secret, TicketVerifier};
use crate::settings::Settings;

const LEARNER_CONTEXT: &str = "quorum.auth.learner.saslLoginContext";
const SERVER_CONTEXT: &str = "quorum.auth.server.saslLoginContext";

/// Reads the members' sections of the login file. Anything that would keep this member from authenticating is a
/// problem.
pub(super) fn build(settings: &mut Settings, logins: Option<&LoginFile>) -> Option<MemberLogin> {
    if !settings.bool(QUORUM_SASL) {
        return None;
    }
    let Some(logins) = logins else {
        // An unreadable login file has already been reported.
        if LOGIN_FILES.iter().all(|key| !settings.is_set(key)) {
            settings.problem(
                QUORUM_SASL,
                "needs a login file, as in ringkeeper.loginFile=/etc/ringkeeper/logins.conf",
            );
        }
        return None;
    };

    let learner_section = section(settings, logins, LEARNER_CONTEXT);
    let server_section = section(settings, logins, SERVER_CONTEXT);
    if matches!(learner_section, Section::Passwords(_)) || matches!(server_section, Section::Passwords(_)) {
        check_passwords(settings);
    }

    let own = credentials(settings, logins, learner_section);
    let others = verifier(settings, logins, server_section);
    let authenticates_itself = settings.bool("quorum.auth.learnerRequireSasl");
    let is_required = settings.bool("quorum.auth.serverRequireSasl");
    if !is_required {
        let text = "unauthenticated members are still accepted; set quorum.auth.serverRequireSasl=true to reject them";
        settings.warning(QUORUM_SASL, text);
    }

    Some(MemberLogin {
        own: if authenticates_itself { own } else { None },
        others,
        is_required,
    })
}

/// Returns the section that the setting `key` names.
fn section(settings: &mut Settings, logins: &LoginFile, key: &str) -> Section {
    let name = settings.text(key);
    let section = logins.section(&name);
    if matches!(section, Section::Missing) {
        settings.problem(key, format!("{} has no section {name}", logins.path));
    }
    section
}

/// Checks that DIGEST-MD5 is allowed. Recent ZooKeeper members use it only if FIPS mode is disabled.
fn check_passwords(settings: &mut Settings) {
    if is_digest_forbidden(settings) {
        settings.problem(
            "fips-mode",
            "forbids DIGEST-MD5, which members use to authenticate; allowed: false",
        );
    } else if !settings.is_set("fips-mode") {
        let text = format!("members that run ZooKeeper 3.9.4 or later use DIGEST-MD5 only {FIPS_ADVICE}");
        settings.warning(QUORUM_SASL, text);
    }
}

/// Returns this member's own credentials.
fn credentials(settings: &mut Settings, logins: &LoginFile, section: Section) -> Option<MemberLoginMethod> {
    match section {
        Section::Missing => None,
        Section::Passwords(options) => {
            let (Some(user), Some(password)) = (options.get("username"), options.get("password")) else {
                let text = format!("{}: the section needs username=\"…\" password=\"…\"", logins.path);
                settings.problem(LEARNER_CONTEXT, text);
                return None;
            };
            Some(MemberLoginMethod::Password(user.as_str().into(), Secret::new(password)))
        }
        Section::Kerberos(options) => Some(MemberLoginMethod::Ticket(ticket(settings, logins, &options))),
    }
}

/// Returns how this member obtains tickets, from the options of its Kerberos section.
fn ticket(settings: &mut Settings, logins: &LoginFile, options: &BTreeMap<String, String>) -> MemberTicket {
    let is_enabled = |option: &str| {
        options
            .get(option)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    };
    let source = if is_enabled("useTicketCache") && !is_enabled("useKeyTab") {
        Source::Cache(options.get("ticketCache").map(Into::into))
    } else {
        let keytab = keytab(options);
        check_keytab(settings, logins, LEARNER_CONTEXT, &keytab);
        Source::Keytab(keytab)
    };
    check_krb5_conf(settings);

    let client = KerberosIdentity {
        principal: options.get("principal").map(|name| name.as_str().into()),
        source,
    };
    let service = Service {
        principal: settings.text("quorum.auth.kerberos.servicePrincipal"),
        is_canonical: canonicalizes_host_names(settings),
    };
    MemberTicket { client, service }
}

/// Returns how the credentials of other members are verified.
fn verifier(settings: &mut Settings, logins: &LoginFile, section: Section) -> MemberVerifier {
    match section {
        Section::Missing => MemberVerifier::Users(BTreeMap::new()),
        Section::Passwords(options) => MemberVerifier::Users(users(&options)),
        Section::Kerberos(options) => {
            let keytab = keytab(&options);
            check_keytab(settings, logins, SERVER_CONTEXT, &keytab);
            // A member's zoo.cfg is rejected if it has no dataDir.
            let data_dir = settings.text_if_set("dataDir").unwrap_or_default();
            MemberVerifier::Tickets(TicketVerifier {
                keytab,
                replay_cache: crate::kerberos::replay_cache(Path::new(&*data_dir)),
                is_canonical: canonicalizes_host_names(settings),
            })
        }
    }
}

/// Warns if `java.security.krb5.conf` names a file that the system's Kerberos library, which uses `KRB5_CONFIG`, will
/// not read.
fn check_krb5_conf(settings: &mut Settings) {
    let Some(file) = settings.text_if_set(KRB5_CONF_PROPERTY) else {
        return;
    };
    let from_environment = std::env::var("KRB5_CONFIG").unwrap_or_default();
    if *file != *KRB5_CONF && *file != *from_environment {
        settings.warning(
            KRB5_CONF_PROPERTY,
            format!("is not used to find the KDC: the server's environment needs KRB5_CONFIG={file}"),
        );
    }
}

fn canonicalizes_host_names(settings: &Settings) -> bool {
    settings.bool("kerberos.canonicalizeHostNames")
}

fn check_keytab(settings: &mut Settings, logins: &LoginFile, key: &str, keytab: &Path) {
    if let Err(error) = gssapi::check(keytab) {
        settings.problem(key, format!("{}: {}: {error}", logins.path, keytab.display()));
    }
}
