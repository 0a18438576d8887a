//! Ensembles of real processes: elections, failures of members and links, changes of membership, and ZooKeeper members.
//!
//! A test that depends on timers, and needs neither ZooKeeper, TLS nor a command, belongs in `tests/sim/scenario`.

mod early_commit;
pub(crate) mod ensemble;
mod growing;
mod heartbeats;
mod large_values;
mod leader_serves;
mod learner;
mod linearizable_sync;
mod member_addresses;
mod mixed_ensemble;
mod modes;
mod reconfig;
mod recover;
mod request_limits;
mod slow_disk;
mod strangers;
mod wiped;
