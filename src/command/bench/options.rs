//! Benchmark options. The command line and TOML files use the same names, syntax and limits.
//!
//! The command line takes precedence over the file, the file over the preset, and the preset over the defaults.

use std::fmt::Display;
use std::net::{SocketAddr, ToSocketAddrs};
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use client::transport;
use load::fault::Fault;
use load::plan::Load;
use load::workload::{KeyDistribution, Mixes, Pace, ValueLengths};
use serde::{Deserialize, Deserializer, de};

/// The name and TOML text of each preset.
pub(super) const PRESETS: [(&str, &str); 5] = [
    ("configuration", include_str!("presets/configuration.toml")),
    ("discovery", include_str!("presets/discovery.toml")),
    ("latency", include_str!("presets/latency.toml")),
    ("locks", include_str!("presets/locks.toml")),
    ("paper", include_str!("presets/paper.toml")),
];

/// The default server.
const SERVER: &str = "127.0.0.1:2181";
/// Maximum for `--nodes`. With more znodes, the list of children needed to delete them would not fit into one response.
const NODES_MAX: u32 = 10_000_000;

#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Options {
    /// Client addresses of the servers to benchmark. Sessions are spread across them. [default: 127.0.0.1:2181]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    server: Option<Vec<String>>,
    /// Number of sessions that send requests, each on its own connection. [default: 16]
    #[arg(long, value_name = "COUNT")]
    sessions: Option<NonZeroU16>,
    /// Number of additional idle sessions. They only watch the znode that the notify operation changes. [default: 0]
    #[arg(long, value_name = "COUNT")]
    idle: Option<u16>,
    /// Session timeout to request, in ms. A session disconnects from a server that is silent for two thirds of this
    /// time. [default: 30000]
    #[arg(long, value_name = "MS")]
    session_timeout: Option<NonZeroU32>,
    /// Total operations per second across all sessions, started at random intervals. [default: 1000]
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<NonZeroU32>,
    /// Start operations at even intervals instead of random ones.
    #[arg(long)]
    even: bool,
    /// Instead of a fixed rate, keep this many operations in flight on each session (closed loop).
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["rate", "even"])]
    outstanding: Option<NonZeroU16>,
    /// Search for the highest rate whose p99 latency is at most this many ms. The search starts at --rate, and runs
    /// each rate for --time.
    #[arg(long, value_name = "P99_MS", conflicts_with = "outstanding")]
    find_max: Option<NonZeroU32>,
    /// Operations to run, with their relative weights. Separate several mixes with ; to run them in sequence. [default:
    /// get=3,set=1]
    ///
    /// Reads: get, exists, and children (getChildren on the parent of the benchmark's znodes).
    ///
    /// Writes: set, create, ephemeral, sequential, delete (of a znode made by create), and multi (checks and sets a
    /// znode).
    ///
    /// Compound operations: session (opens a session, creates an ephemeral znode and closes the session), lock
    /// (acquires a lock that all sessions contend for), and notify (sets a znode and waits until every watcher is
    /// notified).
    #[arg(long, value_name = "MIX")]
    #[serde(deserialize_with = "parse_value")]
    mix: Option<Mixes>,
    /// Number of znodes that operations choose from. [default: 1000]
    #[arg(long, value_name = "COUNT")]
    nodes: Option<NonZeroU32>,
    /// How znodes are chosen: uniform, or zipf (also zipf=EXPONENT), which makes a few znodes much more popular.
    /// [default: uniform]
    #[arg(long, value_name = "DISTRIBUTION")]
    #[serde(deserialize_with = "parse_value")]
    keys: Option<KeyDistribution>,
    /// Size of values in bytes: fixed (100), a range (10..1000), or weighted (100=9,10000=1). [default: 100]
    #[arg(long, value_name = "BYTES")]
    #[serde(deserialize_with = "parse_value")]
    value_len: Option<ValueLengths>,
    /// How long to measure each mix, in seconds. [default: 10]
    #[arg(long, value_name = "SECONDS")]
    time: Option<NonZeroU32>,
    /// How long to run the load before measuring, in seconds. [default: 2]
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u32>,
    /// Do not delete the benchmark's znodes at the end.
    #[arg(long)]
    keep: bool,
    /// Run a shell command at this second of each measurement, for example to inject a failure. May be repeated.
    #[arg(long, value_name = "SECOND=COMMAND", conflicts_with = "find_max")]
    #[serde(deserialize_with = "parse_values")]
    fault: Vec<Fault>,
}

/// A TOML value that may be written as a string or as a number.
#[derive(Deserialize)]
#[serde(untagged)]
enum StringOrNumber {
    Number(i64),
    Text(String),
}

fn parse_value<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(deserializer: D) -> Result<Option<T>, D::Error> {
    let text = match StringOrNumber::deserialize(deserializer)? {
        StringOrNumber::Number(number) => number.to_string(),
        StringOrNumber::Text(text) => text,
    };
    text.parse().map(Some).map_err(de::Error::custom)
}

fn parse_values<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    texts.iter().map(|text| text.parse()).collect::<Result<_, _>>().map_err(de::Error::custom)
}

impl Options {
    /// Reads options from a TOML file.
    pub(super) fn read(path: &Path) -> Result<Options, String> {
        let told = |error: &dyn Display| format!("{}: {error}", path.display());
        toml::from_str(&fs::read_to_string(path).map_err(|error| told(&error))?).map_err(|error| told(&error))
    }

    /// Returns the options of the preset `name`, which must be in `PRESETS`.
    pub(super) fn preset(name: &str) -> Options {
        let (_, text) =
            PRESETS.into_iter().find(|(preset, _)| *preset == name).expect("clap accepts only preset names");
        toml::from_str(text).expect("a test parses every preset")
    }

    /// Returns these options, with unset ones taken from `other`.
    pub(super) fn or(self, other: Options) -> Options {
        let has_pace = self.rate.is_some() || self.even || self.outstanding.is_some();
        let (rate, even, outstanding) = if has_pace {
            (self.rate, self.even, self.outstanding)
        } else {
            (other.rate, other.even, other.outstanding)
        };
        Options {
            server: self.server.or(other.server),
            sessions: self.sessions.or(other.sessions),
            idle: self.idle.or(other.idle),
            session_timeout: self.session_timeout.or(other.session_timeout),
            rate,
            even,
            outstanding,
            find_max: self.find_max.or(other.find_max),
            mix: self.mix.or(other.mix),
            nodes: self.nodes.or(other.nodes),
            keys: self.keys.or(other.keys),
            value_len: self.value_len.or(other.value_len),
            time: self.time.or(other.time),
            warm_up: self.warm_up.or(other.warm_up),
            keep: self.keep || other.keep,
            fault: if self.fault.is_empty() { other.fault } else { self.fault },
        }
    }

    /// Applies the defaults, validates the options, and returns the resulting workload.
    pub(super) fn load(self) -> Result<Load, String> {
        let mut load = Load::of(resolve(&self.server.unwrap_or_else(|| vec![SERVER.to_owned()]))?);
        load.pace = match (self.outstanding, self.rate) {
            (Some(_), Some(_)) => return Err("--outstanding cannot be combined with --rate".to_owned()),
            (Some(_), _) if self.even || self.find_max.is_some() => {
                return Err("--outstanding cannot be combined with --even or --find-max".to_owned());
            }
            (Some(count), None) => Pace::Outstanding(count.get().into()),
            (None, Some(rate)) => Pace::Random(rate.get().into()),
            (None, None) => load.pace,
        };
        if let (true, Pace::Random(rate)) = (self.even, load.pace) {
            load.pace = Pace::Even(rate);
        }
        let set = |place: &mut Duration, found: Option<Duration>| *place = found.unwrap_or(*place);
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let millis = |ms: NonZeroU32| Duration::from_millis(ms.get().into());
        set(&mut load.session_timeout, self.session_timeout.map(millis));
        set(&mut load.time, self.time.map(NonZeroU32::get).map(seconds));
        set(&mut load.warm_up, self.warm_up.map(seconds));
        load.p99_max = self.find_max.map(millis);
        load.sessions = self.sessions.map_or(load.sessions, |count| count.get().into());
        load.idle = self.idle.map_or(load.idle, usize::from);
        load.mixes = self.mix.map_or(load.mixes, |mixes| mixes.0);
        load.nodes = self.nodes.map_or(load.nodes, NonZeroU32::get);
        load.keys = self.keys.unwrap_or(load.keys);
        load.values = self.value_len.unwrap_or(load.values);
        load.faults = self.fault;
        load.keep = self.keep;
        load.tls = transport::settings();
        if load.p99_max.is_some() && !load.faults.is_empty() {
            return Err("--find-max cannot be combined with --fault".to_owned());
        }
        if load.nodes > NODES_MAX {
            return Err(format!("--nodes is {}, but the maximum is {NODES_MAX}", load.nodes));
        }
        if let Some(late) = load.faults.iter().find(|fault| fault.at >= load.time) {
            let (at, end) = (late.at.as_secs_f64(), load.time.as_secs());
            return Err(format!("--fault at {at} s is not within the measurement, which ends at {end} s"));
        }
        Ok(load)
    }
}

fn resolve(servers: &[String]) -> Result<Vec<SocketAddr>, String> {
    let first = |server: &String| {
        let addresses = server.to_socket_addrs();
        let address =
            addresses.and_then(|mut all| all.next().ok_or_else(|| io::Error::other("the name has no address")));
        address.map_err(|error| format!("server: {server}: {error}"))
    };
    servers.iter().map(first).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn line(words: &[&str]) -> Options {
        let command = Options::augment_args(Command::new("bench").no_binary_name(true));
        Options::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
    }

    /// Passing every default that the help states gives the same workload as passing no options.
    #[test]
    fn the_help_states_the_actual_defaults() {
        let command = Options::augment_args(Command::new("bench"));
        let told = command.get_arguments().filter_map(|argument| {
            let help = argument.get_help()?.to_string();
            let (_, default) = help.rsplit_once("[default: ")?;
            Some(format!("--{}={}", argument.get_long()?, default.trim_end_matches(']')))
        });
        let told: Vec<String> = told.collect();
        assert_eq!(told.len(), 11, "{told:?}");
        let [silent, explicit] = [vec![], told.iter().map(String::as_str).collect()]
            .map(|words| format!("{:?}", Load { seed: 0, ..line(&words).load().unwrap() }));
        assert_eq!(silent, explicit);
    }

    #[test]
    fn every_preset_is_valid() {
        for (name, _) in PRESETS {
            let load = Options::preset(name).load().unwrap();
            assert!(load.sessions >= 16, "{name}");
        }
        assert_eq!(Options::preset("paper").load().unwrap().mixes.len(), 11);
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let file: Options =
            toml::from_str("rate = 5\neven = true\nnodes = 7\nvalue-len = 20\nfault = ['1=true']").unwrap();
        let load = line(&["--outstanding=3", "--mix=set"]).or(file.clone()).load().unwrap();
        assert_eq!((load.pace, load.nodes, load.values.max()), (Pace::Outstanding(3), 7, 20));
        assert_eq!((load.mixes[0].to_string().as_str(), load.faults.len()), ("set", 1));
        assert_eq!(line(&[]).or(file).load().unwrap().pace, Pace::Even(5.0));
    }

    #[test]
    fn invalid_options_are_reported_with_their_location() {
        let complaint = |text: &str| toml::from_str::<Options>(text).unwrap_err().to_string();
        assert!(complaint("\nsesions = 1").contains("line 2"));
        assert!(
            complaint("mix = 'put'")
                .contains("expected weighted operations, as in get=3,set=1; the operations are get, set")
        );
        assert!(complaint("sessions = 0").contains("sessions"));
        for wrong in [
            "rate = 1\noutstanding = 1",
            "nodes = 10000001",
            "fault = ['10=true']",
            "find-max = 1\nfault = ['1=true']",
            "server = ['nowhere']",
        ] {
            assert!(toml::from_str::<Options>(wrong).unwrap().load().is_err(), "{wrong}");
        }
    }
}
