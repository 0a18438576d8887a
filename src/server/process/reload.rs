//! Settings that change while the server runs: SIGHUP has the configuration read again.
//!
//! Flow       signal -> file -> what has changed is logged -> [`Reloads`] -> each executor takes over what it can.
//! Invariant  a file with a mistake changes nothing. What only a start can change is named, and stays as it is.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use config::{Config, Effective, LoadError, Loaded};

use crate::security::audit;

/// What a running server takes over: [`take_over`] has their fields.
const RELOADED: [&str; 24] = [
    "maxClientCnxns",
    "maxCnxns",
    "minSessionTimeout",
    "maxSessionTimeout",
    "4lw.commands.whitelist",
    "ringkeeper.slowRequestMs",
    "snapCount",
    "snapSizeLimitInKb",
    "autopurge.snapRetainCount",
    "autopurge.purgeInterval",
    "DigestAuthenticationProvider.superDigest",
    "superDigest",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "allowSaslFailedClients",
    "SASLAuthenticationProvider.superPassword",
    "java.security.auth.login.config",
    "ringkeeper.loginFile",
    "sasl.serverconfig",
    "superUser",
    "security.auth_to_local",
    "kerberos.removeHostFromPrincipal",
    "kerberos.removeRealmFromPrincipal",
    "X509AuthenticationProvider.superUser",
];

/// The old configuration with what a running server takes over from the new one.
fn take_over(old: &Config, new: &Config) -> Config {
    let mut config = old.clone();
    config.ensemble.session_timeout_min_ms = new.ensemble.session_timeout_min_ms;
    config.ensemble.session_timeout_max_ms = new.ensemble.session_timeout_max_ms;
    let (mine, theirs) = (&mut config.local, &new.local);
    mine.max_client_cnxns = theirs.max_client_cnxns;
    mine.max_cnxns = theirs.max_cnxns;
    mine.whitelist = theirs.whitelist.clone();
    mine.slow_request_ms = theirs.slow_request_ms;
    mine.storage.snap_count = theirs.storage.snap_count;
    mine.storage.snap_size_limit_kib = theirs.storage.snap_size_limit_kib;
    mine.storage.retention = theirs.storage.retention.clone();
    mine.auth.super_digest = theirs.auth.super_digest.clone();
    mine.auth.enforced_schemes = theirs.auth.enforced_schemes.clone();
    mine.auth.sasl = theirs.auth.sasl.clone();
    mine.auth.x509_super = theirs.auth.x509_super.clone();
    config
}

/// The last configuration that was read again, for whoever wants to hear of it.
#[derive(Clone, Default)]
pub struct Reloads(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    number: u64,
    config: Option<Arc<Config>>,
    settings: Option<Arc<[Effective]>>,
    waiting: Vec<Waker>,
}

impl Reloads {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, config: Config, settings: &[Effective]) {
        let mut state = self.state();
        state.number += 1;
        state.settings = Some(settings.into());
        state.config = Some(Arc::new(config));
        state.waiting.drain(..).for_each(Waker::wake);
    }

    /// What counts now, if that is another one than at the start.
    pub fn latest(&self) -> Option<Arc<Config>> {
        self.state().config.clone()
    }

    /// The same, as operators are shown it.
    pub fn latest_settings(&self) -> Option<Arc<[Effective]>> {
        self.state().settings.clone()
    }

    /// The next one behind number `seen`, which is 0 at first.
    pub async fn next(&self, seen: &mut u64) -> Arc<Config> {
        poll_fn(|cx| {
            let mut state = self.state();
            match &state.config {
                Some(config) if state.number > *seen => {
                    *seen = state.number;
                    Poll::Ready(Arc::clone(config))
                }
                _ => {
                    state.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

/// Who reads the configuration again.
pub struct Reloader {
    load: Box<dyn Fn() -> Result<Loaded, LoadError> + Send>,
    config: Config,
    effective: Vec<Effective>,
    reloads: Reloads,
}

impl Reloader {
    /// Of a server that has started with `loaded`; `load` reads the same file again.
    pub fn new(loaded: &Loaded, load: impl Fn() -> Result<Loaded, LoadError> + Send + 'static) -> Reloader {
        let Loaded { config, effective, .. } = loaded.clone();
        Reloader { load: Box::new(load), config, effective, reloads: Reloads::default() }
    }

    /// Where executors hear of it.
    pub fn reloads(&self) -> Reloads {
        self.reloads.clone()
    }

    /// Reads it, and says what came of it.
    pub fn reload(&mut self) {
        let audit = self.config.local.audit.as_ref();
        if let Some(file) = audit.and_then(|audit| audit.file.as_ref())
            && let Err(error) = audit::open(file)
        {
            tracing::error!(?file, "the audit log goes on in the old file: {error}");
        }
        let Loaded { config, warnings, effective } = match (self.load)() {
            Ok(loaded) => loaded,
            Err(LoadError { problems, .. }) => {
                problems.iter().for_each(|problem| tracing::error!("{problem}"));
                return tracing::error!("the configuration was read again, and is wrong: everything stays as it is");
            }
        };
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let (now, later) = changes(&self.effective, &effective);
        now.iter().for_each(|change| tracing::info!("{change}"));
        later.iter().for_each(|change| tracing::warn!("{change}: only a restart changes it"));
        tracing::info!(taken_over = now.len(), for_a_restart = later.len(), "the configuration was read again");
        if self.config.local.auth.sasl != config.local.auth.sasl {
            tracing::info!("new logins by SASL go by what the login file and its settings say now");
        }
        self.config = take_over(&self.config, &config);
        // What waits for a restart is told each time.
        for setting in &mut self.effective {
            if let Some(new) = effective.iter().find(|new| new.key == setting.key && is_reloaded(&new.key)) {
                *setting = new.clone();
            }
        }
        self.reloads.set(self.config.clone(), &self.effective);
    }
}

fn is_reloaded(key: &str) -> bool {
    RELOADED.contains(&key) || key.starts_with("superUser.")
}

/// What a running server takes over, and what it does not.
fn changes(old: &[Effective], new: &[Effective]) -> (Vec<String>, Vec<String>) {
    let value = |all: &[Effective], key: &str| {
        all.iter().find(|setting| setting.key == key).map_or("nothing".to_owned(), |setting| setting.value.clone())
    };
    let mut keys: Vec<&String> = old.iter().chain(new).map(|setting| &setting.key).collect();
    keys.sort_unstable();
    keys.dedup();
    let changed = keys.into_iter().filter_map(|key| {
        let (before, after) = (value(old, key), value(new, key));
        (before != after).then(|| (is_reloaded(key), format!("{key}: {after}, was {before}")))
    });
    let (now, later): (Vec<_>, Vec<_>) = changed.partition(|(is_reloaded, _)| *is_reloaded);
    (now.into_iter().map(|(_, text)| text).collect(), later.into_iter().map(|(_, text)| text).collect())
}

#[cfg(test)]
mod tests {
    use config::{Define, load};

    use super::*;

    fn loaded(defines: &[&str]) -> Loaded {
        load(None, &defines.iter().map(|define| Define::parse(define)).collect::<Vec<_>>()).unwrap()
    }

    /// Each key is a setting, whose change arrives; nothing else does.
    #[test]
    fn every_reloaded_setting_arrives_and_no_other() {
        let dir = tempfile::TempDir::new().unwrap();
        let users = dir.path().join("jaas.conf");
        std::fs::write(&users, "Mine { a.Module required user_super=\"a\"; };").unwrap();
        let users = format!("java.security.auth.login.config={}", users.display());
        let old = loaded(&[]);
        let mut seen = Vec::new();
        for defines in [
            &["maxClientCnxns=7"][..],
            &["zookeeper.maxCnxns=8"],
            &["minSessionTimeout=4001", "maxSessionTimeout=50000"],
            &["zookeeper.4lw.commands.whitelist=ruok"],
            &["ringkeeper.slowRequestMs=9"],
            &["zookeeper.snapCount=10", "zookeeper.snapSizeLimitInKb=11"],
            &["autopurge.snapRetainCount=12", "autopurge.purgeInterval=13"],
            &["zookeeper.DigestAuthenticationProvider.superDigest=super:x"],
            &["zookeeper.superDigest=super:y"],
            &["zookeeper.enforce.auth.enabled=true", "zookeeper.enforce.auth.schemes=digest"],
            &["zookeeper.superUser=bob", "zookeeper.allowSaslFailedClients=true"],
            &["zookeeper.security.auth_to_local=RULE:[1:$1]", "zookeeper.kerberos.removeHostFromPrincipal=true"],
            &["zookeeper.kerberos.removeRealmFromPrincipal=true"],
            &["zookeeper.X509AuthenticationProvider.superUser=CN=admin"],
            &[&users, "zookeeper.sasl.serverconfig=Mine", "zookeeper.SASLAuthenticationProvider.superPassword=b"],
            &[
                &users.replace("java.security.auth.login.config", "ringkeeper.loginFile"),
                "zookeeper.sasl.serverconfig=Mine",
            ],
        ] {
            let new = loaded(defines);
            assert_ne!(old.config, new.config, "{defines:?}");
            assert_eq!(take_over(&old.config, &new.config), new.config, "{defines:?}");
            let (now, later) = changes(&old.effective, &new.effective);
            assert!(now.len() == defines.len() && later.is_empty(), "{defines:?}: {now:?}, {later:?}");
            seen.extend(now.iter().map(|change| change.split(": ").next().unwrap().to_owned()));
        }
        seen.sort_unstable();
        seen.dedup();
        let mut all = RELOADED;
        all.sort_unstable();
        assert_eq!(seen, all);
        let new = loaded(&["tickTime=2500", "minSessionTimeout=4000", "maxSessionTimeout=40000"]);
        assert_eq!(take_over(&old.config, &new.config), old.config);
        assert_eq!(changes(&old.effective, &new.effective).1, ["tickTime: 2500, was 2000"]);
    }
}
