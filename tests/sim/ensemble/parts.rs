//! The settings for a simulated server's roles: production components with short timeouts and small limits.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use config::{Config, Define, LocalSessions};
use ids::Sid;
use server::link::messages::ToLink;
use server::mailbox::Outlet;
use server::mailbox::messages::Mode;
use server::process::signals::Stop;
use server::replica::member::MemberParts;
use server::serve::settings::ServeSettings;
use server::task::clock::Now;
use tree::prep::PrepSettings;
use tree::scheme::Schemes;
use zab::origin::EnsembleId;
use zab::outbox::Epochs;

use super::Setup;

/// The default configuration. The connection memory limit is fixed, because its default depends on the host's memory.
static CONFIG: LazyLock<Config> = LazyLock::new(|| {
    let defines = ["dataDir=/data", "ringkeeper.connectionMemoryMb=64"].map(Define::parse);
    config::load(None, &defines).expect("the settings are valid").config
});

fn schemes(setup: &Setup) -> Schemes {
    // Skip ACLs, because authorization of reconfig requests is not under test.
    Schemes { skip_acl: setup.operator.is_some(), ..Schemes::default() }
}

/// Returns the replica's settings for preparing transactions.
pub fn prep_settings(setup: &Setup) -> PrepSettings {
    let (schemes, reconfig_enabled) = (schemes(setup), setup.operator.is_some());
    PrepSettings { create2_in_multi_as_create: true, reconfig_enabled, schemes, ..PrepSettings::default() }
}

/// Returns the frontend's settings.
pub fn serve_settings(setup: &Setup, now: Now) -> ServeSettings {
    let base = Path::new("/data");
    let tick_ms = setup.limits.tick_ms as i32;
    ServeSettings {
        session_timeout_min_ms: 2 * tick_ms,
        session_timeout_max_ms: 20 * tick_ms,
        tick_time_ms: setup.limits.tick_ms,
        global_outstanding_limit: setup.outstanding_limit,
        log_behind_bytes: setup.segment_len as usize / 8,
        result_buffer_bytes: setup.proxies.as_ref().map_or(0, |proxies| proxies.ring_bytes),
        hash_seed: 7,
        schemes: schemes(setup),
        first_mode: Mode::Idle,
        ..ServeSettings::new(CONFIG.clone(), String::new(), base, base, now.monotonic)
    }
}

/// Returns the components that make the replica an ensemble member.
pub fn member_parts(
    setup: &Setup,
    me: Sid,
    new_id: EnsembleId,
    epochs: Epochs,
    link: Outlet<ToLink>,
    stop: Stop,
) -> MemberParts {
    MemberParts {
        me,
        is_dynamic: setup.operator.is_some(),
        voters_min: 1,
        config: Arc::clone(&setup.config),
        committed: setup.committed.clone(),
        election: setup.election,
        limits: setup.limits,
        epochs,
        packet_limits: proto::quorum::Limits { data_len_max: 1 << 20 },
        dial_timeout_ms: 500,
        local_sessions: LocalSessions::Never,
        read_only_after_ms: None,
        first_counter: setup.first_counter,
        new_id,
        may_begin: true,
        stop,
        link,
    }
}
