//! Builds the SASL settings for clients, from Java's login (JAAS) file and related settings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use nix::unistd::{User, getuid};
use sasl::gssapi;
use sasl::login_file::{self, LoginFileError, Sections};

use crate::auth::{Sasl, Secret};
use crate::kerberos::principal::PrincipalMapping;
use crate::kerberos::realm;
use crate::settings::Settings;

type Users = BTreeMap<Box<str>, Secret>;

/// The settings that name the login file, in order of precedence. The first also works in zoo.cfg. The second is the
/// JVM's property, and works only as `-D`.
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
    Missing,
    /// A Kerberos section, with its options.
    Kerberos(BTreeMap<String, String>),
    /// A password section, with the options of all its entries.
    Passwords(BTreeMap<String, String>),
}

impl LoginFile {
    /// Returns the section `name`. It is a Kerberos section if all its entries are.
    pub(super) fn section(&self, name: &str) -> Section {
        let entries = self.sections.get(name).map(Vec::as_slice).unwrap_or_default();
        if entries.is_empty() {
            return Section::Missing;
        }

        let options = entries.iter().flat_map(|entry| entry.options.clone()).collect();
        let is_kerberos = entries.iter().all(|entry| entry.class.ends_with("Krb5LoginModule"));
        if is_kerberos {
            Section::Kerberos(options)
        } else {
            Section::Passwords(options)
        }
    }
}

/// Reads the login file, if one is configured. A file that Java would reject is a problem.
pub(super) fn read(settings: &mut Settings) -> Option<LoginFile> {
    let key = LOGIN_FILES.into_iter().find(|key| settings.is_set(key))?;
    // Java also accepts a URL, and an extra leading `=`, which means that no other file is read.
    let given = settings.text_if_set(key)?;
    let path = given.trim_start_matches('=').trim_start_matches("file:");
    let path = match login_file::expand(path, &|name| property(settings, name)) {
        Ok(expanded) => expanded,
        Err(error) => {
            settings.problem(key, format!("{path}: {error}"));
            return None;
        }
    };

    let sections = match read_sections(settings, Path::new(&path)) {
        Ok(sections) => sections,
        Err(error) => {
            settings.problem(key, format!("{path}: {error}"));
            return None;
        }
    };

    Some(LoginFile { key, path, sections })
}

/// Why the sections of a login file cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] LoginFileError),
}

fn read_sections(settings: &Settings, path: &Path) -> Result<Sections, ReadError> {
    let text = user_file::read_lossy_text(path)?;
    Ok(login_file::parse(&text, |name| property(settings, name))?)
}

/// Builds the SASL settings for the client port.
pub(super) fn clients(settings: &mut Settings, logins: Option<&LoginFile>) -> Sasl {
    let mut sasl = Sasl {
        users: None,
        keytab: None,
        names: principal_mapping(settings),
        super_users: super_users(settings),
        is_failure_allowed: settings.bool("allowSaslFailedClients"),
    };
    let Some(logins) = logins else { return sasl };

    sasl.names.realm = default_realm(settings);
    match logins.section(&settings.text("sasl.serverconfig")) {
        Section::Kerberos(options) => enable_kerberos(settings, logins, &options, &mut sasl),
        Section::Passwords(_) | Section::Missing => sasl.users = client_users(settings, logins),
    }
    sasl
}

/// Returns the users that `superUser` and `superUser.X` name.
fn super_users(settings: &Settings) -> Vec<Box<str>> {
    let mut users = Vec::new();
    if let Some(user) = settings.text_if_set("superUser") {
        users.push(user);
    }
    users.extend(settings.family("superUser.").map(|line| line.text.into()));
    users
}

/// Builds the mapping of principals to user names, except for its default realm.
fn principal_mapping(settings: &mut Settings) -> PrincipalMapping {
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

    names.removes_host = settings.bool("kerberos.removeHostFromPrincipal");
    names.removes_realm = settings.bool("kerberos.removeRealmFromPrincipal");
    names
}

/// Returns the realm that the rule `DEFAULT` applies to, from the same sources as Java, and from `KRB5_CONFIG`.
fn default_realm(settings: &mut Settings) -> Option<String> {
    if let Some(realm) = property(settings, "java.security.krb5.realm") {
        return Some(realm);
    }

    let files = match settings.text_if_set(KRB5_CONF_PROPERTY) {
        Some(files) => files.into(),
        None => std::env::var("KRB5_CONFIG").unwrap_or_else(|_| KRB5_CONF.to_owned()),
    };
    match realm::default_realm(files.split(':').map(Path::new)) {
        Ok(realm) => realm,
        Err(error) => {
            settings.warning(RULES, format!("cannot determine the default realm: {error}"));
            None
        }
    }
}

/// Returns a section's keytab, which is used to verify or obtain tickets.
pub(super) fn keytab(options: &BTreeMap<String, String>) -> PathBuf {
    match options.get("keyTab") {
        Some(path) => path.trim_start_matches("file:").into(),
        None => KEYTAB.into(),
    }
}

/// Enables Kerberos for clients. An unreadable keytab is only a warning, because the file is opened again for each
/// login.
fn enable_kerberos(settings: &mut Settings, logins: &LoginFile, options: &BTreeMap<String, String>, sasl: &mut Sasl) {
    let keytab = keytab(options);
    if let Err(error) = gssapi::check(&keytab) {
        let text = format!(
            "{}: Kerberos authentication will fail: {}: {error}",
            logins.path,
            keytab.display()
        );
        settings.warning(logins.key, text);
    }
    sasl.keytab = Some(keytab);

    // The realm of the server's own principal stands in for a missing default realm.
    if sasl.names.realm.is_none()
        && let Some(principal) = options.get("principal")
        && let Some((_, realm)) = principal.split_once('@')
    {
        sasl.names.realm = Some(realm.to_owned());
    }
}

/// Returns the users that may authenticate with DIGEST-MD5, and warns if a setting prevents that.
fn client_users(settings: &mut Settings, logins: &LoginFile) -> Option<Users> {
    let LoginFile { key, path, .. } = logins;
    let name = settings.text("sasl.serverconfig");
    let options = match logins.section(&name) {
        Section::Passwords(options) => options,
        // With SASL between members, the file may have only their sections, so a missing client section is no mistake.
        Section::Missing if settings.bool(QUORUM_SASL) => return None,
        Section::Missing => {
            settings.warning(
                key,
                format!("{path} has no section {name}: clients cannot authenticate with SASL"),
            );
            return None;
        }
        Section::Kerberos(_) => return None,
    };
    let mut users = users(&options);

    if let Some(new_password) = settings.text_if_set(SUPER_PASSWORD) {
        if let Some(password) = users.get_mut("super") {
            *password = Secret::new(&new_password);
        } else {
            let text = format!("has no effect: {path} has no user_super in its section {name}");
            settings.warning(SUPER_PASSWORD, text);
        }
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

/// Returns whether FIPS mode forbids DIGEST-MD5. Only an explicit `fips-mode=true` does, not the default.
pub(super) fn is_digest_forbidden(settings: &Settings) -> bool {
    settings.is_set("fips-mode") && settings.bool("fips-mode")
}

/// Returns the users and passwords of the options `user_NAME="password"`.
pub(super) fn users(options: &BTreeMap<String, String>) -> Users {
    options
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix("user_")?.into(), Secret::new(value))))
        .collect()
}

/// Returns a system property: one that was set, or one that every JVM on Linux has.
fn property(settings: &Settings, name: &str) -> Option<String> {
    let path_text = |path: PathBuf| path.display().to_string();
    if let Some(value) = settings.system_properties.get(name) {
        return Some(value.clone());
    }
    match name {
        "user.home" => std::env::home_dir().map(path_text),
        "user.dir" => std::env::current_dir().ok().map(path_text),
        "user.name" => user_name(),
        "file.separator" => Some("/".to_owned()),
        "path.separator" => Some(":".to_owned()),
        "line.separator" => Some("\n".to_owned()),
        "java.io.tmpdir" => Some("/tmp".to_owned()),
        "os.name" => Some("Linux".to_owned()),
        _ => None,
    }
}

/// Returns the name of the process's user.
fn user_name() -> Option<String> {
    let user = User::from_uid(getuid()).ok()??;
    Some(user.name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::{Define, LoadError, LoadedConfig, load};

    const SECTION: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

    fn loaded(text: &str, defines: &[&str]) -> Result<LoadedConfig, LoadError> {
        let dir = tempfile::TempDir::new().unwrap();
        let file = dir.path().join("jaas.conf");
        fs::write(&file, text).unwrap();

        let login_file = Define::parse(&format!("java.security.auth.login.config={}", file.display()));
        let mut all = vec![login_file, Define::parse("zookeeper.fips-mode=false")];
        all.extend(defines.iter().map(|define| Define::parse(define)));
        load(None, &all)
    }

    /// Returns the users as `name=password`. Loading must give no warning.
    fn users(text: &str, defines: &[&str]) -> Vec<String> {
        let loaded = loaded(text, defines).unwrap();
        assert_eq!(loaded.warnings, []);

        let users = loaded.config.local.auth.sasl.users.unwrap_or_default();
        users
            .iter()
            .map(|(name, password)| format!("{name}={}", password.reveal()))
            .collect()
    }

    #[test]
    fn users_are_those_of_the_servers_section() {
        let text = format!(
            "Server {{ {SECTION} user_super=\"a\" user_bob=\"b\"; }};\nMine {{ {SECTION} user_eve=\"c\"; }};\n\
             Client {{ {SECTION} username=\"bob\" password=\"b\"; }};"
        );
        let other_section = "zookeeper.sasl.serverconfig=Mine";
        let super_password = "zookeeper.SASLAuthenticationProvider.superPassword=new";

        assert_eq!(users(&text, &[]), ["bob=b", "super=a"]);
        assert_eq!(users(&text, &[other_section]), ["eve=c"]);
        assert_eq!(users(&text, &[super_password]), ["bob=b", "super=new"]);
    }

    #[test]
    fn an_unusable_login_file_gives_a_warning_with_the_reason() {
        let text = format!("Server {{ {SECTION} user_bob=\"b\"; }};");
        let unrelated_define = "a.b=c";

        for (text, define, reason) in [
            (&*text, "zookeeper.fips-mode=true", "fips-mode: forbids DIGEST-MD5"),
            (&text, "zookeeper.sasl.serverconfig=Other", "has no section Other"),
            (
                &text,
                "zookeeper.SASLAuthenticationProvider.superPassword=x",
                "has no user_super",
            ),
            (
                &format!("Server {{ {SECTION}; }};"),
                unrelated_define,
                "has no user_NAME",
            ),
            (
                "Server { com.sun.security.auth.module.Krb5LoginModule required keyTab=\"/nowhere\"; };",
                unrelated_define,
                "Kerberos authentication will fail: /nowhere: ",
            ),
        ] {
            let warnings = loaded(text, &[define]).unwrap().warnings;
            assert!(
                warnings.iter().any(|warning| warning.to_string().contains(reason)),
                "{reason}: {warnings:?}"
            );
        }
    }

    #[test]
    fn a_syntax_error_in_the_login_file_is_reported_with_its_line() {
        let error = loaded("Server {\n oops }", &[]).unwrap_err();
        let problem = error.problems[0].to_string();
        assert!(problem.contains("jaas.conf: line 2: expected required"), "{problem}");
    }
}
