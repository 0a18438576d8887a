//! Refuses a data limit that is lower than the current one, and below the data. A leader with that limit would refuse
//! every create.

use std::path::Path;

use config::auto_limits::{Copies, Limits, Resources};

use super::cluster::Metrics;
use crate::error::CommandError;
use crate::options::defines::Defines;
use crate::servers::server::load_and_plan;

const KEY: &str = "ringkeeper.dataMemoryMb";

/// Returns the limit that a server with this configuration would have here. Returns `None` if it would have none, or if
/// the configuration is invalid, which the server then reports.
pub(super) fn limit_mib(path: &Path, defines: &Defines) -> Option<u64> {
    let (plan, loaded) = load_and_plan(Some(path), defines).ok()?;
    let setting = loaded.effective.iter().find(|setting| setting.key == KEY)?;
    if setting.value != "auto" {
        return setting.value.parse().ok().filter(|limit_mib| *limit_mib > 0);
    }
    let resources = Resources::read(&loaded.config.local);
    Limits::new(&loaded.config, Copies::of(&plan), resources).auto_value(KEY)
}

/// Compares the new limit with the data of the running members.
pub(super) fn check(running: &[(u8, Metrics)], new_limit_mib: u64) -> Result<(), CommandError> {
    let new_limit_bytes = new_limit_mib << 20;
    let mut data_bytes = 0;
    for (_, metrics) in running {
        // Ephemeral znodes can exceed a limit, which must not keep a member from restarting with the same one.
        if (1..=new_limit_bytes).contains(&metrics.data_limit_bytes) {
            return Ok(());
        }
        data_bytes = data_bytes.max(metrics.data_bytes);
    }

    if data_bytes <= new_limit_bytes {
        return Ok(());
    }
    Err(CommandError::from(format!(
        "the data takes {} MiB, but the new limit would be {new_limit_mib} MiB. Raise resources.limits.memory or {KEY} \
         again, or delete data.",
        data_bytes >> 20
    )))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Regression test: an upgrade that lowered the memory reached every member, and all creates failed.
    #[test]
    fn only_a_lower_limit_that_the_data_exceeds_is_refused() {
        let with_limit = |limit_mib: u64| {
            let metrics = Metrics {
                data_bytes: 100 << 20,
                data_limit_bytes: limit_mib << 20,
                ..Metrics::default()
            };
            [(2, metrics)]
        };

        let refusal = check(&with_limit(90), 89).unwrap_err().text;
        assert!(refusal.starts_with("the data takes 100 MiB, but the new limit would be 89 MiB"));
        check(&with_limit(90), 90).unwrap();
        check(&with_limit(0), 99).unwrap_err();
        check(&with_limit(0), 100).unwrap();
    }

    #[test]
    fn the_limit_comes_from_the_configuration_or_the_host() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("zoo.cfg");
        let limit_with = |value: &str| {
            let data_dir = folder.path().display();
            fs::write(&path, format!("dataDir={data_dir}\nclientPort=2181\n{KEY}={value}\n")).unwrap();
            limit_mib(&path, &Defines::default())
        };

        assert_eq!(limit_with("89"), Some(89));
        assert!(limit_with("auto").is_some_and(|limit_mib| limit_mib > 0));
        assert_eq!(limit_with("0"), None);
        assert_eq!(limit_with("much"), None);
    }
}
