//! Translates the server's configuration into the settings of an ensemble member.

use std::sync::Arc;

use config::{Config, EarlyCommit, Membership};
use data_dir::host::Host;
use data_dir::member_list;
use data_dir::offline::epoch_clock;
use data_dir::recovery::data_paths::DataPaths;
use ids::{Epoch, SessionId};
use zab::config::EnsembleConfig;
use zab::election::ElectionSettings;
use zab::origin::EnsembleId;
use zab::settings::{EarlyCommitPolicy, ZabLimits};

use super::ExecutorContext;
use super::wiring::RecoveredMember;
use crate::link::messages::ToLink;
use crate::mailbox::Outlet;
use crate::replica::member::MemberParts;

/// How long a member without a leader waits before serving read-only. As in ZooKeeper, it waits one tick if that is
/// longer.
const READ_ONLY_AFTER_MIN_MS: i64 = 2000;

/// Builds the [`MemberParts`] from the configuration and the recovered state.
pub(crate) fn parts<H: Host>(
    context: &ExecutorContext,
    membership: &Membership,
    paths: &DataPaths,
    recovered: RecoveredMember,
    link: Outlet<ToLink>,
) -> MemberParts {
    let config = &context.config;
    let is_dynamic = config.ensemble.reconfig_enabled;
    let configured = EnsembleConfig::parse(&membership.text()).expect("the server list was validated");
    let members = recovered.replaced.starting_list(configured);
    let recorded_version = member_list::replaced_version(&H::disk(), membership, paths);
    let read_only_after_ms = i64::from(membership.tick_time_ms).max(READ_ONLY_AFTER_MIN_MS);
    let election = ElectionSettings {
        takes_newer_config: is_dynamic,
        config_version_min: recovered.replaced.adoptable_min(recorded_version),
        resend_min_ms: i64::from(membership.election.notification_min_ms),
        resend_max_ms: i64::from(membership.election.notification_max_ms),
        final_wait_ms: H::limits().election_settle_ms,
    };
    let restored_epoch_min = epoch_clock::restored_epoch_min(&H::disk(), paths, recovered.epochs);

    MemberParts {
        me: membership.my_id,
        config: Arc::new(members),
        committed: recovered.committed,
        superseded_config: recovered.replaced.newest(),
        standing: recovered.standing,
        leader_priority: config.local.leader_priority,
        is_dynamic,
        voters_min: member_list::voters_min(membership),
        election,
        limits: zab_limits::<H>(membership, restored_epoch_min, config),
        epochs: recovered.epochs,
        packet_limits: proto::quorum::Limits {
            data_len_max: membership.packet_data_max_bytes,
        },
        dial_timeout_ms: membership.election.connect_timeout_ms,
        local_sessions: membership.local_sessions,
        read_only_after_ms: config.local.read_only_mode.then_some(read_only_after_ms),
        first_counter: membership.first_counter,
        new_id: EnsembleId::new(random::bits()),
        may_start_empty: config.local.storage.create_database,
        stop: context.stop.clone(),
        link,
    }
}

/// Returns the limits that follow from the configuration and the host.
fn zab_limits<H: Host>(membership: &Membership, restored_epoch_min: Epoch, config: &Config) -> ZabLimits {
    let host = H::limits();
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ZabLimits {
        tick_ms: i64::from(membership.tick_time_ms),
        init_ms: ms(membership.init_limit_ms),
        sync_ms: ms(membership.sync_limit_ms),
        heartbeat_ms: i64::from(membership.heartbeat_ms),
        suspect_ms: i64::from(membership.suspect_after_ms),
        epoch_timeout_ms: ms(membership.epoch_limit_ms),
        connect_ms: ms(membership.connect_limit_ms),
        connect_retry_ms: i64::from(membership.connect_retry_ms),
        hello_ms: ms(membership.election.hello_timeout_ms),
        observer_election_ms: i64::from(membership.election.observer_delay_ms),
        observer_reconnect_ms: i64::from(membership.observer_reconnect_ms),
        snap_syncs_max: membership.snap_syncs_max as usize,
        diff_syncs_max: membership.diff_syncs_max as usize,
        cache_bytes: host.history_bytes,
        priority_wait_ms: host.priority_wait_ms,
        restored_epoch_min,
        configured_version: membership.version,
        early_commit: early_commit_policy(membership, config),
        bootstrap_needs_all: membership.bootstrap_needs_all,
    }
}

/// Returns when this member, as the leader, lets its followers commit early.
fn early_commit_policy(membership: &Membership, config: &Config) -> EarlyCommitPolicy {
    match membership.early_commit {
        EarlyCommit::On => EarlyCommitPolicy::Always,
        EarlyCommit::Off => EarlyCommitPolicy::Never,
        // The leader checks hard quotas against its applied tree, which must then have every acknowledged write.
        EarlyCommit::Auto if config.ensemble.enforce_quota => EarlyCommitPolicy::Never,
        EarlyCommit::Auto => EarlyCommitPolicy::IfAllCapable,
    }
}

/// Returns a member's first session id. The top byte is the member's id, so members never generate the same session id.
pub(crate) fn first_session(membership: &Membership, now_ms: u64) -> SessionId {
    let sid = (membership.my_id.to_u64() & 0xff) as u8;
    tree::session::first_session_id(sid, now_ms)
}
