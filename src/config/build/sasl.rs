//! Builds the SASL settings for clients, from Java's login (JAAS) file and related settings.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use sasl::gssapi;
use sasl::login_file::{self, Sections};

use crate::auth::{Sasl, Secret};
use crate::kerberos::principal::PrincipalMapping;
use crate::kerberos::realm;
use crate::settings::Settings;

type Users = BTreeMap<Box<str>, Secret>;

/// The settings that name the login file, in order of precedence. Ringkeeper's works in zoo.cfg, and the JVM's only as
/// `-D`.
pub(super) const LOGIN_FILES: [&str; 2] = ["ringkeeper.loginFile", "java.security.auth.login.config"];
/// The keytab for a section that does not name one.
const KEYTAB: &str = "/etc/krb5.keytab";
/// The Kerberos configuration, unless a property or the environment names another one.
pub(super) const KRB5_CONF: &str = "/etc/krb5.conf";
pub(super) const KRB5_CONF_PROPERTY: &str = "java.security.krb5.conf";
const RULES: &str = "security.auth_to_local";
const SUPER_PASSWORD: &str = "SASLAuthenticationProvider.superPassword";
pub(super) const QUORUM_SASL: &str = "quorum.auth.enableSasl";
pub(super) const FIPS_ADVICE: &str = "with -Dzookeeper.fips-mode=false; set the same here to silence this warning";

/// A parsed login file.
pub(super) struct LoginFile {
    /// The setting that named the file.
    key: &'static str,
    pub(super) path: String,
    sections: Sections,
}

/// The contents of one section of the login file.
pub(super) enum Section {
    /// The section is missing or empty.
    None,
    /// A Kerberos section, with its options.
    Kerberos(BTreeMap<String, String>),
    /// A password section, with the options of all its entries.
    Options(BTreeMap<String, String>),
}

impl LoginFile {
    pub(super) fn section(&self, name: &str) -> Section {
        let entries = self.sections.get(name).map(Vec::as_slice).unwrap_or_default();
        if entries.is_empty() {
            return Section::None;
        }
        let options = entries.iter().flat_map(|entry| entry.options.clone()).collect();
        match entries.iter().all(|entry| entry.class.ends_with("Krb5LoginModule")) {
            true => Section::Kerberos(options),
            false => Section::Options(options),
        }
    }
}

/// Reads the login file, if one is configured. A file that Java would reject is a problem.
pub(super) fn read(settings: &mut Settings) -> Option<LoginFile> {
    let key = LOGIN_FILES.into_iter().find(|key| settings.is_set(key))?;
    // Java also accepts a URL, and an extra leading `=`, which means that no other file is read.
    let given = settings.text_if_set(key)?;
    let property = |name: &str| property(settings, name);
    let path = given.trim_start_matches('=').trim_start_matches("file:");
    let (path, text) = match login_file::expand(path, &property) {
        Ok(path) => (
            path.clone(),
            user_file::read_lossy_text(Path::new(&path)).map_err(|error| error.to_string()),
        ),
        Err(problem) => (path.to_owned(), Err(problem)),
    };
    match text.and_then(|text| login_file::parse(&text, property).map_err(|error| error.to_string())) {
        Ok(sections) => {
            for (name, value) in sections.values().flatten().flat_map(|entry| &entry.options) {
                if [name, value]
                    .iter()
                    .any(|text| text.contains(char::REPLACEMENT_CHARACTER))
                {
                    let problem = "has bytes that are not UTF-8, which are read as U+FFFD; save the file as UTF-8";
                    settings.warning(key, format!("{path}: {name} {problem}"));
                }
            }
            Some(LoginFile { key, path, sections })
        }
        Err(error) => {
            settings.problem(key, format!("{path}: {error}"));
            None
        }
    }
}

/// Builds the SASL settings for the client port.
pub(super) fn clients(settings: &mut Settings, logins: Option<&LoginFile>) -> Sasl {
    let super_users = settings.text_if_set("superUser").into_iter();
    let super_users = super_users
        .chain(settings.family("superUser.").map(|(_, name, _)| name.into()))
        .collect();
    let mut names = match PrincipalMapping::new(&settings.text(RULES)) {
        Ok(names) => names,
        Err(error) => {
            settings.problem(RULES, error.to_string());
            PrincipalMapping::default()
        }
    };
    for warning in names.warnings() {
        settings.warning(RULES, warning);
    }
    names.realm = logins.and_then(|_| default_realm(settings));
    names.removes_host = settings.bool("kerberos.removeHostFromPrincipal");
    names.removes_realm = settings.bool("kerberos.removeRealmFromPrincipal");
    let sasl = Sasl {
        users: None,
        keytab: None,
        names,
        super_users,
        is_failure_allowed: settings.bool("allowSaslFailedClients"),
    };
    match logins.map(|logins| (logins, logins.section(&settings.text("sasl.serverconfig")))) {
        Some((logins, Section::Kerberos(options))) => with_kerberos(settings, logins, &options, sasl),
        Some((logins, _)) => Sasl {
            users: client_users(settings, logins),
            ..sasl
        },
        None => sasl,
    }
}

/// Returns the realm that the rule `DEFAULT` applies to, from the same sources as Java, and from `KRB5_CONFIG`.
fn default_realm(settings: &mut Settings) -> Option<String> {
    if let Some(realm) = property(settings, "java.security.krb5.realm") {
        return Some(realm);
    }
    let files = settings
        .text_if_set(KRB5_CONF_PROPERTY)
        .map(String::from)
        .or_else(|| std::env::var("KRB5_CONFIG").ok());
    let files = files.unwrap_or_else(|| KRB5_CONF.to_owned());
    realm::default_realm(files.split(':').map(Path::new)).unwrap_or_else(|error| {
        settings.warning(RULES, format!("cannot determine the default realm: {error}"));
        None
    })
}

/// Returns a section's keytab, which is used to verify or obtain tickets.
pub(super) fn keytab(options: &BTreeMap<String, String>) -> PathBuf {
    PathBuf::from(
        options
            .get("keyTab")
            .map_or(KEYTAB, |path| path.trim_start_matches("file:")),
    )
}

/// Enables Kerberos for clients. An unreadable keytab is only a warning, because the file is opened again for each
/// login.
fn with_kerberos(
    settings: &mut Settings,
    logins: &LoginFile,
    options: &BTreeMap<String, String>,
    mut sasl: Sasl,
) -> Sasl {
    let keytab = keytab(options);
    if let Err(error) = gssapi::check(&keytab) {
        let text = format!(
            "{}: Kerberos authentication will fail: {}: {error}",
            logins.path,
            keytab.display()
        );
        settings.warning(logins.key, text);
    }
    let realm = options.get("principal").and_then(|principal| principal.split_once('@'));
    sasl.names.realm = sasl
        .names
        .realm
        .take()
        .or_else(|| realm.map(|(_, realm)| realm.to_owned()));
    sasl.keytab = Some(keytab);
    sasl
}

fn client_users(settings: &mut Settings, logins: &LoginFile) -> Option<Users> {
    let LoginFile { key, path, .. } = logins;
    let name = settings.text("sasl.serverconfig");
    let options = match logins.section(&name) {
        Section::Options(options) => options,
        // The file may be meant for members only.
        Section::None if settings.bool(QUORUM_SASL) => return None,
        Section::None => {
            settings.warning(
                key,
                format!("{path} has no section {name}: clients cannot authenticate with SASL"),
            );
            return None;
        }
        Section::Kerberos(_) => return None,
    };
    let mut users = users(&options);
    let of_super = settings
        .text_if_set(SUPER_PASSWORD)
        .map(|password| Secret::new(&password));
    match (users.get_mut("super"), of_super) {
        (Some(password), Some(new)) => *password = new,
        (None, Some(_)) => {
            settings.warning(
                SUPER_PASSWORD,
                format!("has no effect: {path} has no user_super in its section {name}"),
            );
        }
        (_, None) => {}
    }
    if is_digest_forbidden(settings) {
        settings.warning(
            "fips-mode",
            format!("forbids DIGEST-MD5: the users in {path} cannot authenticate"),
        );
        users.clear();
    } else if !settings.is_set("fips-mode") {
        settings.warning(
            key,
            format!("Java clients of version 3.9.4 or later use DIGEST-MD5 only {FIPS_ADVICE}"),
        );
    }
    if users.is_empty() {
        let text = format!("{path}: clients cannot authenticate: section {name} has no user_NAME=\"password\"");
        settings.warning(key, text);
    }
    Some(users)
}

pub(super) fn is_digest_forbidden(settings: &Settings) -> bool {
    settings.is_set("fips-mode") && settings.bool("fips-mode")
}

pub(super) fn users(options: &BTreeMap<String, String>) -> Users {
    options
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix("user_")?.into(), Secret::new(value))))
        .collect()
}

/// Returns a system property: one that was set, or one that every JVM on Linux has.
fn property(settings: &Settings, name: &str) -> Option<String> {
    let shown = |path: PathBuf| path.display().to_string();
    settings.system_properties.get(name).cloned().or_else(|| match name {
        "user.home" => std::env::home_dir().map(shown),
        "user.dir" => std::env::current_dir().ok().map(shown),
        "user.name" => user_name(),
        "file.separator" => Some("/".to_owned()),
        "path.separator" => Some(":".to_owned()),
        "line.separator" => Some("\n".to_owned()),
        "java.io.tmpdir" => Some("/tmp".to_owned()),
        "os.name" => Some("Linux".to_owned()),
        _ => None,
    })
}

/// Returns the name of the process's user. A user from a directory service is only in the environment.
fn user_name() -> Option<String> {
    let uid = rustix::process::getuid().as_raw().to_string();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let own = users.lines().find(|line| line.split(':').nth(2) == Some(&uid));
    own.and_then(|line| line.split(':').next())
        .map(str::to_owned)
        .or_else(|| std::env::var("USER").ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Define, LoadedConfig, load};

    const SECTION: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

    fn loaded(text: &str, defines: &[&str]) -> Result<LoadedConfig, String> {
        let dir = tempfile::TempDir::new().unwrap();
        let file = dir.path().join("jaas.conf");
        fs::write(&file, text).unwrap();
        let own = Define::parse(&format!("{}={}", LOGIN_FILES[1], file.display()));
        let defines = defines.iter().map(|define| Define::parse(define));
        let all: Vec<Define> = [own, Define::parse("zookeeper.fips-mode=false")]
            .into_iter()
            .chain(defines)
            .collect();
        load(None, &all).map_err(|error| error.problems[0].to_string())
    }

    fn users(text: &str, defines: &[&str]) -> (Vec<(String, String)>, Vec<String>) {
        let LoadedConfig { config, warnings, .. } = loaded(text, defines).unwrap();
        let users = config.local.auth.sasl.users.unwrap_or_default();
        let shown = users
            .iter()
            .map(|(name, password)| (name.to_string(), password.reveal().to_owned()))
            .collect();
        (shown, warnings.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn users_are_those_of_the_servers_section() {
        let text = format!(
            "Server {{ {SECTION} user_super=\"a\" user_bob=\"b\"; }};\nMine {{ {SECTION} user_eve=\"c\"; }};\n\
             Client {{ {SECTION} username=\"bob\" password=\"b\"; }};"
        );
        let pair = |name: &str, password: &str| (name.to_owned(), password.to_owned());
        assert_eq!(users(&text, &[]), (vec![pair("bob", "b"), pair("super", "a")], vec![]));
        assert_eq!(
            users(&text, &["zookeeper.sasl.serverconfig=Mine"]),
            (vec![pair("eve", "c")], vec![])
        );
        let of_super = ["zookeeper.SASLAuthenticationProvider.superPassword=new"];
        assert_eq!(users(&text, &of_super).0[1], pair("super", "new"));
    }

    #[test]
    fn an_unusable_login_file_gives_a_warning_with_the_reason() {
        let text = format!("Server {{ {SECTION} user_bob=\"b\"; }};");
        for (text, define, reason) in [
            (&*text, "zookeeper.fips-mode=true", "fips-mode: forbids DIGEST-MD5"),
            (&text, "zookeeper.sasl.serverconfig=Other", "has no section Other"),
            (
                &text,
                "zookeeper.SASLAuthenticationProvider.superPassword=x",
                "has no user_super",
            ),
            (&format!("Server {{ {SECTION}; }};"), "a.b=c", "has no user_NAME"),
            (
                "Server { com.sun.security.auth.module.Krb5LoginModule required keyTab=\"/nowhere\"; };",
                "a.b=c",
                "Kerberos authentication will fail: /nowhere: ",
            ),
        ] {
            let warnings = users(text, &[define]).1;
            assert!(
                warnings.iter().any(|warning| warning.contains(reason)),
                "{reason}: {warnings:?}"
            );
        }
        let wrong = loaded("Server {\n oops }", &[]).unwrap_err();
        assert!(wrong.contains("jaas.conf: line 2: expected required"), "{wrong}");
    }
}
