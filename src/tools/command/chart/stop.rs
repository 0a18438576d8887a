//! `chart delay-stop`: keeps a terminating member running while the quorum needs it. Kubernetes itself replaces the
//! next pod of a rollout even if another one is down.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use output::errln;

use super::cluster::{Cluster, POLL_INTERVAL, ask_all};
use super::release::{Bitnami, Release};
use crate::error::CommandError;

/// A smaller ensemble has no quorum without any of its members, so waiting would not help.
const VOTERS_MIN: u8 = 3;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// This member's id.
    #[arg(long)]
    pub id: u8,
    /// The longest wait.
    #[arg(long)]
    seconds: u64,
    /// The file to create if the member has to wait.
    #[arg(long, value_name = "FILE")]
    waiting_file: PathBuf,
}

/// Returns once the member may stop.
pub(super) fn run(arguments: &Arguments, release: &Release, cluster: &impl Cluster) -> Result<(), CommandError> {
    if !is_needed(release, cluster, arguments.id) {
        return Ok(());
    }

    errln!("this member keeps running, because too few of the others serve, and its stop would cost the quorum");
    let path = &arguments.waiting_file;
    File::create(path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    while cluster.elapsed() < Duration::from_secs(arguments.seconds) {
        cluster.pause(POLL_INTERVAL);
        if !is_needed(release, cluster, arguments.id) {
            break;
        }
    }
    Ok(())
}

/// Returns whether the ensemble serves, and would not without member `id`.
fn is_needed(release: &Release, cluster: &impl Cluster, id: u8) -> bool {
    let own = cluster.metrics(id).filter(|_| cluster.is_ready(id));
    let voters = own.map_or(0, |metrics| metrics.voters);
    if voters < VOTERS_MIN || id > voters {
        return false;
    }
    let quorum = voters / 2 + 1;
    let others = || (1..=voters).filter(|other| *other != id);

    // DNS can have old addresses for half a minute, and this count needs only the leader's. ZooKeeper depends on DNS,
    // so its return waits for that.
    if release.bitnami != Some(Bitnami::Return) {
        let leaders = ask_all(1..=voters, |voter| cluster.metrics(voter));
        if leaders.iter().any(|(_, metrics)| metrics.synced_voters >= quorum) {
            return false;
        }
    }
    if ask_all(others(), |other| cluster.mode(other)).len() >= quorum.into() {
        return false;
    }

    // A rollout stops one pod at a time, and keeps the Service. Otherwise the ensemble is being removed.
    let reports = ask_all(others(), |other| cluster.report(other));
    cluster.has_service() && !reports.iter().any(|(_, report)| report.is_waiting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chart::fake::{Fake, Pod, release};

    const SECONDS_MAX: u64 = 600;

    /// Returns for how many seconds member 3 delays its stop.
    fn delay(release: &Release, cluster: &Fake) -> u64 {
        let folder = tempfile::tempdir().unwrap();
        let arguments = Arguments {
            id: 3,
            seconds: SECONDS_MAX,
            waiting_file: folder.path().join("waiting"),
        };
        run(&arguments, release, cluster).unwrap();
        let seconds = cluster.elapsed().as_secs();
        assert_eq!(arguments.waiting_file.exists(), seconds > 0);
        seconds
    }

    /// Regression test: a rollout stopped a member while another was down.
    #[test]
    fn a_member_stops_once_the_others_are_a_quorum() {
        let back_at = |back: u64| Fake::new(move |id, second| (id != 1 || second >= back).then(|| Pod::follower(3)));
        assert_eq!(delay(&release(3), &back_at(0)), 0);
        assert_eq!(delay(&release(3), &back_at(40)), 40);
        assert_eq!(delay(&release(3), &back_at(u64::MAX)), SECONDS_MAX);
    }

    #[test]
    fn a_member_that_the_quorum_does_not_need_stops_at_once() {
        let one_of_five_down = Fake::new(|id, _| (id != 1).then(|| Pod::follower(5)));
        assert_eq!(delay(&release(5), &one_of_five_down), 0);
        let removed = Fake::new(|id, _| (id == 3).then(|| Pod::follower(1)));
        assert_eq!(delay(&release(1), &removed), 0);
        assert_eq!(delay(&release(3), &Fake::new(|_, _| None)), 0);
    }

    #[test]
    fn only_a_return_to_zookeeper_waits_for_dns() {
        let stale_until_30 = || {
            Fake::new(|id, second| match id {
                1 => (second >= 30).then(|| Pod::follower(3)),
                2 => Some(Pod::leader(3)),
                _ => Some(Pod::follower(3)),
            })
        };
        let mut release = release(3);
        assert_eq!(delay(&release, &stale_until_30()), 0);
        release.bitnami = Some(Bitnami::Return);
        assert_eq!(delay(&release, &stale_until_30()), 30);
    }

    /// Regression test: after the StatefulSet was deleted, its last two members waited for ever.
    #[test]
    fn two_members_do_not_wait_for_each_other() {
        let cluster = Fake::new(|id, second| {
            let mut pod = Pod::follower(3);
            pod.report.is_waiting = second >= 5;
            (id != 1).then_some(pod)
        });
        assert_eq!(delay(&release(3), &cluster), 5);
    }
}
