//! `discover pick`: chooses an instance of a service with a load-balancing policy.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Args;
use client::Client;
use client::balance::{Balancer, Policy};
use futures_lite::future;
use output::stdout::{is_output_lost, is_pipe_closed};
use output::{errln, outln};
use proto::record::NO_WATCH;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use recipe::Cache;
use recipe::services::{ServiceListing, list, next_turn};
use recipe::view::Depth;
use user_file::dash::{StdinUse, take_stdin};

use crate::error::CommandError;
use crate::exit::Exit;
use crate::options::client::{ClientArguments, node_path};
use crate::znodes::line_stream::LineStream;

/// The most keys that `--each` handles before it looks for changes to the service.
const BATCH_LEN_MAX: usize = 100;

/// Choose an instance of a service, and print its address.
#[derive(Debug, Args)]
pub(super) struct Pick {
    /// Path of the service's znode.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Load-balancing policy: round-robin, random, least-connections, two-choices, crc32 (consistent hashing, as in
    /// nginx), md5 (as in memcached clients), or bounded (like crc32, but no instance gets much more than the average
    /// load). The load of an instance is how often this command has picked it, not its real number of connections, so
    /// the policies that use it need --each.
    #[arg(long, value_name = "POLICY", default_value = "random")]
    by: Policy,
    /// Key to hash. With crc32, md5 and bounded, the same key maps to the same instance.
    #[arg(long, value_name = "KEY", default_value = "", conflicts_with = "each")]
    key: String,
    /// Read one key per line from standard input, and print an instance for each. Changes to the service are picked up
    /// while running.
    #[arg(long)]
    each: bool,
    /// Print the instance's URI instead of host:port.
    #[arg(long)]
    uri: bool,
}

/// Runs `ringkeeper discover pick`, and returns its exit code.
pub(crate) fn run(client: &ClientArguments, options: &Pick) -> ExitCode {
    let path = &options.path;
    if options.each {
        return client.run_until_signalled(async |session| pick_each(session, path, options).await);
    }

    client.run(async |session| {
        let mut picker = InstancePicker::new(session, options);
        let listing = list(session, path, NO_WATCH).await?;
        picker.replace_instances(listing);
        picker.join_rotation(session, path).await;
        let picked = picker
            .pick(session, options.key.as_bytes())
            .ok_or_else(|| no_instance(options))?;
        outln!("{picked}");
        Ok(Exit::Success.into())
    })
}

fn no_instance(options: &Pick) -> CommandError {
    CommandError::from(format!("{} has no available instance", options.path))
}

/// A balancer over the current instances of a service.
struct InstancePicker<'w> {
    options: &'w Pick,
    balancer: Balancer,
    random: SmallRng,
    listing: ServiceListing,
    /// With `--uri`, the URI of the first instance at each address.
    uris: BTreeMap<String, Option<String>>,
}

impl InstancePicker<'_> {
    fn new<'w>(session: &Client, options: &'w Pick) -> InstancePicker<'w> {
        let random = SmallRng::seed_from_u64(session.random());
        InstancePicker {
            options,
            balancer: Balancer::new(options.by),
            random,
            listing: ServiceListing::default(),
            uris: BTreeMap::new(),
        }
    }

    /// Replaces the instances to choose from.
    fn replace_instances(&mut self, listing: ServiceListing) {
        let backends = listing.backends();
        let backends: Vec<_> = backends.iter().map(|(name, weight)| (name.as_str(), *weight)).collect();
        self.balancer.replace(&backends);
        if self.options.uri {
            self.uris = uris_by_address(&listing);
        }
        self.listing = listing;
    }

    /// For round robin, continues where the previous command stopped.
    async fn join_rotation(&mut self, session: &Client, path: &str) {
        // Like the balancer, count an address once, with its lowest weight.
        let mut weights = BTreeMap::new();
        for (address, weight) in self.listing.backends() {
            weights
                .entry(address)
                .and_modify(|lowest| *lowest = weight.min(*lowest))
                .or_insert(weight);
        }

        let period: u64 = weights.into_values().map(u64::from).sum();
        if self.options.by != Policy::RoundRobin || period == 0 {
            return;
        }

        let turn = match next_turn(session, path).await {
            Ok(turn) => u64::from(turn),
            Err(error) => {
                errln!("warning: cannot advance the rotation, so it starts at a random instance: {error}");
                session.random()
            }
        };

        // Skip the turns that earlier commands have used. The rotation repeats after `period` turns.
        for _ in 0..turn % period {
            self.balancer.pick(&[], session.now(), &mut self.random);
        }
    }

    /// Returns the address or the URI of the instance for `key`, or `None` if no instance is available.
    fn pick(&mut self, session: &Client, key: &[u8]) -> Option<String> {
        let picked = self.balancer.pick(key, session.now(), &mut self.random)?;
        if !self.options.uri {
            return Some(picked.to_owned());
        }
        self.uris.get(picked)?.clone()
    }
}

fn uris_by_address(listing: &ServiceListing) -> BTreeMap<String, Option<String>> {
    let mut uris = BTreeMap::new();
    for instance in listing.instances.values() {
        if let Some(address) = instance.address() {
            uris.entry(address).or_insert_with(|| instance.uri());
        }
    }
    uris
}

/// Prints an instance for each line of standard input, and follows the service meanwhile.
async fn pick_each(session: &Client, path: &str, options: &Pick) -> Result<ExitCode, CommandError> {
    let failed = |error| CommandError::from(format!("cannot read standard input: {error}"));
    let input = take_stdin(StdinUse::Data).map_err(failed)?;
    let mut keys = LineStream::start(input, BATCH_LEN_MAX).map_err(failed)?;
    let mut picker = InstancePicker::new(session, options);
    let cache = Cache::start(session, path, Depth::One).await?;
    picker.replace_instances(ServiceListing::from_snapshot(&cache.snapshot())?);
    picker.join_rotation(session, path).await;

    while !is_pipe_closed() && !is_output_lost() {
        let changed = async { cache.changed().await.map(|_| None) };
        let input = async { Ok(Some(keys.next().await)) };
        let Some(batch) = future::or(changed, input).await? else {
            // The service has changed.
            picker.replace_instances(ServiceListing::from_snapshot(&cache.snapshot())?);
            continue;
        };
        let Some(batch) = batch.map_err(failed)? else { break };
        for key in batch {
            let picked = picker.pick(session, &key).ok_or_else(|| no_instance(options))?;
            outln!("{picked}");
        }
    }
    Ok(Exit::Success.into())
}
