//! Test certificates: a certificate authority, the certificates it issues, and key stores in Java and OpenSSL formats.
//!
//! `Authority::new` creates the CA in a temporary directory. `issue` then writes `<name>.key`, `<name>.crt`,
//! `<name>.pem` (both together) and `<name>.p12` there.
//!
//! OpenSSL's output is not validated here, because the code that reads it is what the tests check.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use crate::command::run;
use crate::{needs, peers};

/// The password of every key store and trust store.
pub const PASSWORD: &str = "storesecret";
/// The certificate extension for a server that listens on the loopback address.
pub const LOOPBACK: &str = "subjectAltName=DNS:localhost,IP:127.0.0.1";
/// The timeout for OpenSSL and keytool. Only a hang reaches it.
const LIMIT: Duration = Duration::from_secs(60);
/// The argument of OpenSSL's `-newkey` for an elliptic curve key.
const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// A certificate authority and the directory that holds its files.
#[derive(Debug)]
pub struct Authority {
    directory: TempDir,
}

impl Authority {
    /// Creates a CA. Its certificate is written to `ca.pem` and to the trust store `trust.jks`.
    ///
    /// # Panics
    /// If OpenSSL or Java's keytool is missing.
    pub fn new() -> Self {
        let directory = TempDir::with_prefix("ringkeeper-ca-").expect("a temporary directory can be made");
        let authority = Self { directory };
        authority.openssl(format!(
            "req -x509 -newkey {EC} -nodes -keyout ca.key -out ca.pem -days 30 -subj /CN=Test"
        ));
        authority.trust("trust.jks", "JKS", &["ca.pem"]);
        authority
    }

    /// Returns the path of a file in the CA's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs OpenSSL in the CA's directory.
    ///
    /// # Panics
    /// If OpenSSL fails.
    pub fn openssl(&self, arguments: impl AsRef<str>) {
        let arguments = arguments.as_ref();
        let mut command = needs::program("openssl");
        command.args(arguments.split(' ')).current_dir(self.directory.path());
        run(&mut command, LIMIT).expect_success(arguments);
    }

    /// Creates a key of the OpenSSL type `key`, and a certificate with the given `extensions` lines. Without
    /// extensions, the certificate is X.509 version 1.
    pub fn issue_with(&self, name: &str, subject: &str, extensions: &str, key: &str) {
        self.openssl(format!(
            "req -newkey {key} -nodes -keyout {name}.key -out {name}.csr -subj {subject}"
        ));

        fs::write(self.path("extensions"), extensions).expect("the test directory is writable");
        let mut sign =
            format!("x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 30 -out {name}.crt");
        if !extensions.is_empty() {
            sign.push_str(" -extfile extensions");
        }
        self.openssl(sign);

        self.store(name);
    }

    /// Like `issue_with`, using an EC key, which is fast to generate.
    pub fn issue(&self, name: &str, subject: &str, extensions: &str) {
        self.issue_with(name, subject, extensions, EC);
    }

    /// Combines a key and its certificate into one PEM file and one PKCS #12 file.
    pub fn store(&self, name: &str) {
        let key = fs::read_to_string(self.path(&format!("{name}.key"))).expect("the key was created earlier");
        let certificate =
            fs::read_to_string(self.path(&format!("{name}.crt"))).expect("the certificate was issued earlier");
        fs::write(self.path(&format!("{name}.pem")), key + &certificate).expect("the test directory is writable");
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

        for name in valid {
            self.openssl(format!("ca -config ca.cnf -valid {name}.crt"));
        }
        for name in revoked {
            self.openssl(format!("ca -config ca.cnf -revoke {name}.crt"));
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
            .current_dir(self.directory.path());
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
        let key_store = self.path(&format!("{name}.p12"));
        let trust_store = self.path("trust.jks");
        let lines = [
            (format!("{prefix}keyStore.location"), key_store.display().to_string()),
            (format!("{prefix}keyStore.password"), PASSWORD.to_owned()),
            (
                format!("{prefix}trustStore.location"),
                trust_store.display().to_string(),
            ),
            (format!("{prefix}trustStore.password"), PASSWORD.to_owned()),
        ];
        lines.into_iter()
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}
