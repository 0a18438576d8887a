//! Test certificates: a certificate authority, the certificates it issues, and key stores in Java and OpenSSL formats.
//!
//! `Authority::new` creates the CA in a temporary directory. `issue` then writes `<name>.key`, `<name>.crt`,
//! `<name>.pem` (both together) and `<name>.p12` there.
//!
//! OpenSSL's output is not validated here, because the code that reads it is what the tests check.

use std::fmt::Display;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, iter};

use tempfile::TempDir;

use crate::command::run;
use crate::{needs, peers};

/// The password of every key store and trust store.
pub const PASSWORD: &str = "storesecret";
/// The certificate extension for a server that listens on the loopback address.
pub const LOOPBACK: &str = "subjectAltName=DNS:localhost,IP:127.0.0.1";
const LIMIT: Duration = Duration::from_secs(60);
const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// A certificate authority and the directory that holds its files.
#[derive(Debug)]
pub struct Authority(TempDir);

impl Authority {
    /// Creates a CA. Its certificate is written to `ca.pem` and to the trust store `trust.jks`.
    ///
    /// # Panics
    /// If OpenSSL or Java's keytool is missing.
    pub fn new() -> Self {
        let authority = Self(TempDir::with_prefix("ringkeeper-ca-").expect("a temporary directory can be made"));
        authority.openssl(format!(
            "req -x509 -newkey {EC} -nodes -keyout ca.key -out ca.pem -days 30 -subj /CN=Test"
        ));
        authority.trust("trust.jks", "JKS", &["ca.pem"]);
        authority
    }

    /// Returns the path of a file in the CA's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs OpenSSL in the CA's directory.
    ///
    /// # Panics
    /// If OpenSSL fails.
    pub fn openssl(&self, arguments: impl AsRef<str>) {
        let arguments = arguments.as_ref();
        let mut command = needs::program("openssl");
        run(command.args(arguments.split(' ')).current_dir(self.0.path()), LIMIT).expect_success(arguments);
    }

    /// Creates a key of the OpenSSL type `key`, and a certificate with the given `extensions` lines. Without
    /// extensions, the certificate is X.509 version 1.
    pub fn issue_with(&self, name: &str, subject: &str, extensions: &str, key: &str) {
        self.openssl(format!(
            "req -newkey {key} -nodes -keyout {name}.key -out {name}.csr -subj {subject}"
        ));
        fs::write(self.path("extensions"), extensions).expect("the test directory is writable");
        let sign =
            format!("x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 30 -out {name}.crt");
        let extended = if extensions.is_empty() {
            ""
        } else {
            " -extfile extensions"
        };
        self.openssl(format!("{sign}{extended}"));
        self.store(name);
    }

    /// Like `issue_with`, using an EC key, which is fast to generate.
    pub fn issue(&self, name: &str, subject: &str, extensions: &str) {
        self.issue_with(name, subject, extensions, EC);
    }

    /// Combines a key and its certificate into one PEM file and one PKCS #12 file.
    pub fn store(&self, name: &str) {
        let both: String = ["key", "crt"]
            .map(|ending| {
                fs::read_to_string(self.path(&format!("{name}.{ending}"))).expect("the file was created earlier")
            })
            .concat();
        fs::write(self.path(&format!("{name}.pem")), both).expect("the test directory is writable");
        self.openssl(format!(
            "pkcs12 -export -in {name}.pem -certfile ca.pem -name {name} -out {name}.p12 -passout pass:{PASSWORD}"
        ));
    }

    /// Revokes the `revoked` certificates, records the `valid` ones as valid, and writes the revocation list to
    /// `ca.crl`.
    ///
    /// # Panics
    /// If OpenSSL fails.
    pub fn revoke(&self, revoked: &[&str], valid: &[&str]) {
        let settings = "[ca]\ndefault_ca=own\n[own]\ndatabase=index.txt\ncertificate=ca.pem\nprivate_key=ca.key\n\
                        default_md=sha512\ndefault_crl_days=1\nunique_subject=no\n";
        fs::write(self.path("ca.cnf"), settings).expect("the test directory is writable");
        File::options()
            .create(true)
            .append(true)
            .open(self.path("index.txt"))
            .expect("the test directory is writable");
        for (how, names) in [("-valid", valid), ("-revoke", revoked)] {
            for name in names.iter() {
                self.openssl(format!("ca -config ca.cnf {how} {name}.crt"));
            }
        }
        self.openssl("ca -config ca.cnf -gencrl -out list.pem");
        self.openssl("crl -in list.pem -outform DER -out ca.crl");
    }

    /// Runs keytool in the CA's directory, with [`PASSWORD`] as the store password.
    ///
    /// # Panics
    /// If keytool fails.
    pub fn keytool(&self, arguments: impl AsRef<str>) {
        let mut command = peers::jdk_tool("keytool");
        command
            .args(arguments.as_ref().split(' '))
            .args(["-storepass", PASSWORD])
            .current_dir(self.0.path());
        run(&mut command, LIMIT).expect_success(arguments.as_ref());
    }

    /// Creates a trust store of the Java store type `kind`.
    ///
    /// # Panics
    /// If keytool fails.
    pub fn trust(&self, name: &str, kind: &str, certificates: &[&str]) {
        for certificate in certificates {
            self.keytool(format!(
                "-importcert -noprompt -alias {certificate} -file {certificate} -keystore {name} -storetype {kind}"
            ));
        }
    }

    /// Returns the settings for the key store of `name` and for the trust store. Each key starts with `prefix`.
    pub fn settings(&self, prefix: &str, name: &str) -> impl Iterator<Item = (String, String)> {
        let line = |key: &str, value: &dyn Display| (format!("{prefix}{key}"), value.to_string());
        let stores = [
            ("keyStore", format!("{name}.p12")),
            ("trustStore", "trust.jks".to_owned()),
        ];
        let lines: Vec<_> = stores
            .into_iter()
            .flat_map(|(store, file)| {
                let location = line(&format!("{store}.location"), &self.path(&file).display());
                iter::once(location).chain([line(&format!("{store}.password"), &PASSWORD)])
            })
            .collect();
        lines.into_iter()
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}
