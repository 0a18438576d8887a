//! Reloads the configuration file on SIGHUP.
//!
//! The [`Reloader`] reads the file, logs the changes, and publishes the new configuration through [`Reloads`]. Each
//! executor then applies the settings that concern it.
//!
//! Invariant: an invalid file changes nothing. Settings that need a restart keep their value, and a warning names them.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use config::{AddedSettings, Config, EffectiveSetting, LoadError, LoadedConfig, Origin};
use security::audit;

/// The settings that can change without a restart. [`apply_reloadable`] copies the matching fields.
const RELOADED: [&str; 26] = [
    "maxClientCnxns",
    "maxCnxns",
    "ringkeeper.proxyProtocolSenders",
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
    "sessionRequireClientSASLAuth",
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

/// The same for [`AddedSettings`].
const RELOADED_ADDED: [&str; 5] = [
    "ringkeeper.dataMemoryMb",
    "ringkeeper.watchMemoryMb",
    "ringkeeper.maxSessions",
    "ringkeeper.maxEphemeralsPerSession",
    "ringkeeper.leaderPriority",
];

/// Returns `old` with the reloadable settings of `new`.
fn apply_reloadable(old: &Config, new: &Config) -> Config {
    let mut config = old.clone();
    config.ensemble.session_timeout_min_ms = new.ensemble.session_timeout_min_ms;
    config.ensemble.session_timeout_max_ms = new.ensemble.session_timeout_max_ms;
    let mine = &mut config.local;
    let theirs = &new.local;
    mine.max_client_cnxns = theirs.max_client_cnxns;
    mine.max_cnxns = theirs.max_cnxns;
    mine.proxy_protocol.senders = theirs.proxy_protocol.senders.clone();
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

/// A shared handle to the most recently reloaded configuration.
#[derive(Clone, Default)]
pub struct Reloads(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    number: u64,
    config: Option<Arc<Config>>,
    settings: Option<Arc<[EffectiveSetting]>>,
    waiting: Vec<Waker>,
}

impl Reloads {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, config: Config, settings: &[EffectiveSetting]) {
        let mut state = self.state();
        state.number += 1;
        state.settings = Some(settings.into());
        state.config = Some(Arc::new(config));
        state.waiting.drain(..).for_each(Waker::wake);
    }

    /// Returns the current configuration, or `None` if it has not been reloaded since startup.
    pub fn latest(&self) -> Option<Arc<Config>> {
        self.state().config.clone()
    }

    /// Like [`latest`](Reloads::latest), but returns the list of settings that is shown to operators.
    pub fn latest_settings(&self) -> Option<Arc<[EffectiveSetting]>> {
        self.state().settings.clone()
    }

    /// Like [`next`](Reloads::next), for the settings that are not part of a [`Config`].
    pub async fn next_added(&self, seen: &mut u64) -> AddedSettings {
        self.next(seen).await;
        AddedSettings::new(&self.latest_settings().expect("a reload has settings"))
    }

    /// Waits for a reload newer than number `seen`, and updates `seen`. Start with 0.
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

/// Reads the configuration again and publishes the result.
pub struct Reloader {
    load: Box<dyn Fn() -> Result<LoadedConfig, LoadError> + Send>,
    config: Config,
    effective: Vec<EffectiveSetting>,
    reloads: Reloads,
}

impl Reloader {
    /// Creates a reloader for a server that started with `loaded`. `load` reads the same file again.
    pub fn new(loaded: &LoadedConfig, load: impl Fn() -> Result<LoadedConfig, LoadError> + Send + 'static) -> Reloader {
        let LoadedConfig { config, effective, .. } = loaded.clone();
        Reloader {
            load: Box::new(load),
            config,
            effective,
            reloads: Reloads::default(),
        }
    }

    /// Returns the handle through which executors receive reloads.
    pub fn reloads(&self) -> Reloads {
        self.reloads.clone()
    }

    /// Reopens the audit log, reloads the configuration, and logs the result.
    pub fn reload(&mut self) {
        let audit = self.config.local.audit.as_ref();
        if let Some(file) = audit.and_then(|audit| audit.file.as_ref())
            && let Err(error) = audit::open(file)
        {
            tracing::error!(
                ?file,
                "cannot reopen the audit log, still writing to the old file: {error}"
            );
        }
        let LoadedConfig {
            config,
            warnings,
            effective,
        } = match (self.load)() {
            Ok(loaded) => loaded,
            Err(LoadError { problems, .. }) => {
                for problem in problems.iter() {
                    tracing::error!("{problem}");
                }
                return tracing::error!("the reloaded configuration is invalid: keeping the current settings");
            }
        };
        for warning in warnings.iter() {
            tracing::warn!("{warning}");
        }
        let (now, later) = changes(&self.effective, &effective);
        for change in now.iter() {
            tracing::info!("{change}");
        }
        for change in later.iter() {
            tracing::warn!("{change}: takes effect only after a restart");
        }
        tracing::info!(
            taken_over = now.len(),
            for_a_restart = later.len(),
            "configuration reloaded"
        );
        if self.config.local.auth.sasl != config.local.auth.sasl {
            tracing::info!("new SASL logins use the updated login file and settings");
        }
        self.config = apply_reloadable(&self.config, &config);
        // Update only the reloadable settings, so that every reload warns again about those that need a restart.
        for setting in &mut self.effective {
            if let Some(new) = effective
                .iter()
                .find(|new| new.key == setting.key && is_reloaded(&new.key))
            {
                *setting = new.clone();
            }
        }
        self.reloads.set(self.config.clone(), &self.effective);
    }
}

/// Returns whether SIGHUP applies a change of the setting `key` to a running server.
pub fn is_reloaded(key: &str) -> bool {
    RELOADED.contains(&key) || RELOADED_ADDED.contains(&key) || key.starts_with("superUser.")
}

/// Describes the changed settings: first those that apply now, then those that need a restart.
fn changes(old: &[EffectiveSetting], new: &[EffectiveSetting]) -> (Vec<String>, Vec<String>) {
    let value = |all: &[EffectiveSetting], key: &str| {
        match all.iter().find(|setting| setting.key == key) {
            // Its number follows the available memory, without a restart.
            Some(setting) if key == "ringkeeper.connectionMemoryMb" && setting.origin == Origin::Default => {
                "auto".to_owned()
            }
            Some(setting) => setting.value.clone(),
            None => "nothing".to_owned(),
        }
    };
    let mut keys: Vec<&String> = old.iter().chain(new).map(|setting| &setting.key).collect();
    keys.sort_unstable();
    keys.dedup();
    let changed = keys.into_iter().filter_map(|key| {
        let before = value(old, key);
        let after = value(new, key);
        (before != after).then(|| (is_reloaded(key), format!("{key}: {after}, was {before}")))
    });
    let (now, later): (Vec<_>, Vec<_>) = changed.partition(|(is_reloaded, _)| *is_reloaded);
    (
        now.into_iter().map(|(_, text)| text).collect(),
        later.into_iter().map(|(_, text)| text).collect(),
    )
}

#[cfg(test)]
mod tests {
    use config::{Define, load};

    use super::*;

    fn loaded(defines: &[&str]) -> LoadedConfig {
        load(
            None,
            &defines.iter().map(|define| Define::parse(define)).collect::<Vec<_>>(),
        )
        .unwrap()
    }

    /// Every key in `RELOADED` is a real setting whose change is applied. No other setting is applied.
    #[test]
    fn exactly_the_reloadable_settings_are_applied() {
        let dir = tempfile::TempDir::new().unwrap();
        let users = dir.path().join("jaas.conf");
        std::fs::write(&users, "Mine { a.Module required user_super=\"a\"; };").unwrap();
        let users = format!("java.security.auth.login.config={}", users.display());
        let old = loaded(&[]);
        let mut seen = Vec::new();
        for defines in [
            &["maxClientCnxns=7"][..],
            &["zookeeper.maxCnxns=8"],
            &["ringkeeper.proxyProtocolSenders=10.0.0.0/8"],
            &["minSessionTimeout=4001", "maxSessionTimeout=50000"],
            &["zookeeper.4lw.commands.whitelist=ruok"],
            &["ringkeeper.slowRequestMs=9"],
            &["zookeeper.snapCount=10", "zookeeper.snapSizeLimitInKb=11"],
            &["autopurge.snapRetainCount=12", "autopurge.purgeInterval=13"],
            &["zookeeper.DigestAuthenticationProvider.superDigest=super:x"],
            &["zookeeper.superDigest=super:y"],
            &[
                "zookeeper.enforce.auth.enabled=true",
                "zookeeper.enforce.auth.schemes=digest",
            ],
            &[
                &users,
                "zookeeper.sasl.serverconfig=Mine",
                "zookeeper.sessionRequireClientSASLAuth=true",
            ],
            &["zookeeper.superUser=bob", "zookeeper.allowSaslFailedClients=true"],
            &[
                "zookeeper.security.auth_to_local=RULE:[1:$1]",
                "zookeeper.kerberos.removeHostFromPrincipal=true",
            ],
            &["zookeeper.kerberos.removeRealmFromPrincipal=true"],
            &["zookeeper.X509AuthenticationProvider.superUser=CN=admin"],
            &[
                &users,
                "zookeeper.sasl.serverconfig=Mine",
                "zookeeper.SASLAuthenticationProvider.superPassword=b",
            ],
            &[
                &users.replace("java.security.auth.login.config", "ringkeeper.loginFile"),
                "zookeeper.sasl.serverconfig=Mine",
            ],
        ] {
            let new = loaded(defines);
            assert_ne!(old.config, new.config, "{defines:?}");
            assert_eq!(apply_reloadable(&old.config, &new.config), new.config, "{defines:?}");
            let (now, later) = changes(&old.effective, &new.effective);
            assert!(
                now.len() == defines.len() && later.is_empty(),
                "{defines:?}: {now:?}, {later:?}"
            );
            seen.extend(now.iter().map(|change| change.split(": ").next().unwrap().to_owned()));
        }
        seen.sort_unstable();
        seen.dedup();
        let mut all = RELOADED;
        all.sort_unstable();
        assert_eq!(seen, all);
        let new = loaded(&["tickTime=2500", "minSessionTimeout=4000", "maxSessionTimeout=40000"]);
        assert_eq!(apply_reloadable(&old.config, &new.config), old.config);
        assert_eq!(changes(&old.effective, &new.effective).1, ["tickTime: 2500, was 2000"]);
    }
}
