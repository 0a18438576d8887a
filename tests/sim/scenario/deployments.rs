//! The ways in which published charts, operators, Compose files and Ansible roles manage a ZooKeeper ensemble.
//!
//! A way that is safe must work without an added step. `docs/operating/members.md` lists the others.

mod creating;
mod operators;
mod repairing;
mod resizing;

use std::sync::Arc;

use zab::config::EnsembleConfig;

use super::ensemble::{ActiveFault, SimEnsemble};
use super::lists::{list_of, spawn_with};
use sim::ensemble::host;
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::SECOND;

const THREE: [NodeId; 3] = [0, 1, 2];
const FIVE: [NodeId; 5] = [0, 1, 2, 3, 4];

/// Keeps the name of `target` from leading the other servers to it.
fn unpublish(ensemble: &SimEnsemble, target: NodeId) -> Vec<ActiveFault> {
    let mut faults = Vec::new();
    for node in ensemble.all_but(&[target]) {
        faults.push(ensemble.inject(Fault::StaleDns { node, target }));
    }
    faults
}

/// Returns the list of `voters`, with `0.0.0.0` as the address of `node`.
fn with_wildcard(voters: &[NodeId], node: NodeId) -> Arc<EnsembleConfig> {
    let named = list_of(voters, &[]).to_text();
    let text = named.replace(&format!("={}:", host(node)), "=0.0.0.0:");
    Arc::new(EnsembleConfig::parse(&text).expect("it is valid"))
}

/// Restarts `pods` from the highest down, each with its new list. It waits only as long as a probe with `ruok` does.
fn roll(ensemble: &mut SimEnsemble, pods: &[NodeId], list_for: impl Fn(NodeId) -> Arc<EnsembleConfig>) {
    for &pod in pods.iter().rev() {
        ensemble.terminate(pod);
        ensemble.run_for(2 * SECOND);
        spawn_with(ensemble, &[pod], &list_for(pod));
        ensemble.run_for(5 * SECOND);
    }
}
