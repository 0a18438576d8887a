//! `chart scale`: changes the member list to the first pods, one member at a time.
//!
//! The phase `before` runs while the old pods are in place, and only removes. `after` runs with the new ones, and also
//! adds. Every voter therefore has a pod at all times. Both start from the list that they find, so an interrupted run
//! can be repeated.

#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::{Args, ValueEnum};
use client::{Client, ClientError, members};
use futures_lite::future;
use output::outln;
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;

use super::cluster::{Cluster, Mode, POLL_INTERVAL, ask_all};
use super::release::{Release, without_client_ports};
use crate::error::CommandError;
use crate::options::client::ClientArguments;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    phase: Phase,
    /// The new number of pods.
    count: u8,
    /// The time after which the command fails.
    seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Phase {
    Before,
    After,
}

/// The ensemble's member list.
trait MemberList {
    /// Returns the current list.
    fn read(&self) -> Result<EnsembleConfig, CommandError>;
    /// Replaces the list if it has this version.
    fn replace(&self, lines: &[String], version: u64) -> Result<(), CommandError>;
}

/// A member list that consists of the first `size` pods.
#[derive(Clone, Copy, Debug)]
struct List {
    size: u8,
    version: u64,
}

/// One run of a hook.
struct Scaling<'a, C, L> {
    release: &'a Release,
    cluster: &'a C,
    members: &'a L,
    time_limit: Duration,
}

/// Runs one phase.
pub(super) fn run(
    arguments: &Arguments,
    release: &Release,
    cluster: &impl Cluster,
    client: &ClientArguments,
) -> Result<(), CommandError> {
    let scaling = Scaling {
        release,
        cluster,
        members: client,
        time_limit: Duration::from_secs(arguments.seconds),
    };
    scaling.run(arguments.phase, arguments.count)
}

/// Fails if the pods have two leaders, as when old volumes are a majority of an earlier ensemble.
pub(super) fn check_single_leader(release: &Release, cluster: &impl Cluster) -> Result<(), CommandError> {
    let leaders = ask_all(release.ids(), |id| {
        cluster.mode(id).filter(|mode| *mode == Mode::Leader)
    });
    let [(one, _), (other, _), ..] = leaders[..] else {
        return Ok(());
    };
    Err(CommandError::from(format!(
        "{} and {} lead two ensembles, because some pods have the volumes of an earlier one. `ringkeeper cli config` in \
         each pod lists its members. Delete the claims and the pods of the unwanted one at once.",
        release.pod(one),
        release.pod(other)
    )))
}

impl<C: Cluster, L: MemberList> Scaling<'_, C, L> {
    fn run(&self, phase: Phase, count: u8) -> Result<(), CommandError> {
        let first = self.retry("cannot read the member list as the super user", || self.members.read())?;
        let mut list = self.check_list(&first)?;

        // A member forgets at a restart a list that has never been committed, and a new pod would then use the list of
        // all pods. The new version also stops an `after` of an earlier upgrade that is still waiting.
        let is_committed = list.version as u32 != 0;
        if phase == Phase::Before || !is_committed {
            list = self.resize(list, list.size, "the ensemble refuses to change its member list")?;
        }

        while list.size > count {
            let leaving = self.release.pod(list.size);
            for id in 1..=count {
                self.await_member(id, &format!("removing {leaving} could cost the quorum"))?;
            }
            list = self.resize(list, list.size - 1, &format!("cannot remove {leaving}"))?;
            outln!("removed {leaving}");
        }
        if phase == Phase::Before {
            return Ok(());
        }

        while list.size < count {
            let joining = self.release.pod(list.size + 1);
            self.await_member(list.size + 1, "it was not added")?;
            list = self.resize(list, list.size + 1, &format!("cannot add {joining}"))?;
            outln!("added {joining}");
        }
        check_single_leader(self.release, self.cluster)
    }

    /// Fails unless the members are the first pods.
    fn check_list(&self, config: &EnsembleConfig) -> Result<List, String> {
        // A list from Bitnami's chart also has client ports.
        let lines = without_client_ports(config.to_text().lines());
        let size = u8::try_from(lines.len()).unwrap_or(u8::MAX);
        if size == 0 || lines != self.release.member_lines(size) {
            return Err(format!(
                "the member list was changed by hand. Undo that with ringkeeper reconfig. It is:\n{}",
                lines.join("\n")
            ));
        }
        let version = config.version();
        Ok(List { size, version })
    }

    /// Replaces `known` with the first `size` pods. Fails if the hook of another upgrade has changed it first.
    fn resize(&self, known: List, size: u8, failure: &str) -> Result<List, CommandError> {
        let changed = self.retry(failure, || {
            // A change whose reply was lost may have taken effect, so the list decides.
            let replaced = self.members.replace(&self.release.member_lines(size), known.version);
            let config = self.members.read()?;
            if config.version() != known.version {
                return Ok(config);
            }
            replaced?;
            Err("the member list has not changed".into())
        })?;

        let list = self.check_list(&changed)?;
        if list.size != size {
            return Err("another command has changed the member list meanwhile. Repeat the helm command.".into());
        }
        Ok(list)
    }

    fn await_member(&self, id: u8, consequence: &str) -> Result<(), CommandError> {
        let failure = format!("{} does not serve, so {consequence}", self.release.pod(id));
        self.retry(&failure, || match self.cluster.mode(id) {
            Some(_) => Ok(()),
            None => Err("its log, or `ringkeeper status` in its pod, has the reason".into()),
        })
    }

    /// Repeats `attempt` until it succeeds. When the time is up, fails with its last error.
    fn retry<T>(&self, failure: &str, attempt: impl Fn() -> Result<T, CommandError>) -> Result<T, CommandError> {
        loop {
            match attempt() {
                Ok(value) => return Ok(value),
                Err(CommandError { text, .. }) if self.cluster.elapsed() >= self.time_limit => {
                    return Err(CommandError::from(format!(
                        "{failure}: {text}\nCheck the pods, and repeat the helm command. The manual's \
                         docs/reference/kubernetes.md has the cases in which that does not help."
                    )));
                }
                Err(_) => self.cluster.pause(POLL_INTERVAL),
            }
        }
    }
}

/// Each call has a session of its own, because a change can remove the member that it is connected to.
impl MemberList for ClientArguments {
    fn read(&self) -> Result<EnsembleConfig, CommandError> {
        in_session(self, async |client| {
            client.sync("/zookeeper/config").await?;
            members::current(client).await
        })
    }

    fn replace(&self, lines: &[String], version: u64) -> Result<(), CommandError> {
        let lines = lines.join(",");
        let change = MembershipChange {
            joining: None,
            leaving: None,
            members: Some(&lines),
        };
        in_session(self, async |client| {
            members::change(client, &change, Some(version)).await
        })
        .map(drop)
    }
}

fn in_session<T>(
    arguments: &ClientArguments,
    work: impl AsyncFnOnce(&Client) -> Result<T, ClientError>,
) -> Result<T, CommandError> {
    let client = arguments.client();
    let work = async { Ok(work(&client).await?) };
    arguments.drive(&client, future::or(work, arguments.fail_if_unreachable(&client)))
}
