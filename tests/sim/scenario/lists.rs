//! Servers that each start with a member list of their own, as a deployment tool writes it.

use std::sync::Arc;

use proto::record::NO_WATCH;
use zab::config::EnsembleConfig;

use super::Seed;
use super::ensemble::{Settings, SimEnsemble};
use sim::ensemble::line;
use sim::network::NodeId;

/// The lines of an ensemble that allows `reconfig`, also from and to a single voter.
const RECONFIGURABLE: [&str; 4] = [
    "reconfigEnabled=true",
    "skipACL=yes",
    "standaloneEnabled=false",
    "quorumListenOnAllIPs=true",
];

/// Returns the list of these voters and observers, without a version.
pub(crate) fn list_of(voters: &[NodeId], observers: &[NodeId]) -> Arc<EnsembleConfig> {
    let mut lines: Vec<String> = voters.iter().map(|node| line(*node, "participant")).collect();
    lines.extend(observers.iter().map(|node| line(*node, "observer")));
    lines.push("version=0".to_owned());
    Arc::new(EnsembleConfig::parse(&lines.join("\n")).expect("it is valid"))
}

/// Returns stopped servers whose lists will differ without `reconfig`. The checks know only one such list, and are off.
pub(crate) fn prepare_static(seed: Seed, servers: usize) -> SimEnsemble {
    let settings = Settings::with(&["standaloneEnabled=false"]);
    let ensemble = SimEnsemble::prepare(seed.with_log(), servers, settings);
    ensemble.allow_data_loss();
    ensemble
}

/// Returns stopped servers that allow `reconfig`. The `strangers` follow them.
pub(crate) fn prepare_reconfigurable(seed: Seed, servers: usize, strangers: usize) -> SimEnsemble {
    let settings = Settings {
        joiners: servers - 1,
        strangers,
        ..Settings::with(&RECONFIGURABLE)
    };
    let ensemble = SimEnsemble::prepare(seed.with_log(), 1, settings);
    // The script supplies the lists.
    ensemble.change_setup(|setup| setup.operator = None);
    ensemble
}

/// Starts servers with `list`, without waiting for them.
pub(crate) fn spawn_with(ensemble: &mut SimEnsemble, nodes: &[NodeId], list: &Arc<EnsembleConfig>) {
    ensemble.change_setup(|setup| setup.config = Arc::clone(list));
    ensemble.spawn(nodes);
}

/// Starts servers with `list`, and waits until they serve.
pub(crate) fn start_with(ensemble: &mut SimEnsemble, nodes: &[NodeId], list: &Arc<EnsembleConfig>) {
    spawn_with(ensemble, nodes, list);
    ensemble.wait_until_serving(nodes);
}

/// Asserts that each of the servers serves, and has `path`.
#[track_caller]
pub(crate) fn assert_all_have(ensemble: &SimEnsemble, nodes: &[NodeId], path: &str) {
    for &node in nodes {
        let mut session = ensemble.session(node);
        session.sync();
        assert!(session.exists(path, NO_WATCH).is_ok(), "n{node} lacks {path}");
    }
}
