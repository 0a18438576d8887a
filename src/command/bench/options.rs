//! What a load may be told, on the command line or in a file: the same names, the same text, the same bounds.
//!
//! Invariant  what the command line says wins over the file, the file over the preset, and each over the defaults.

use std::fmt::Display;
use std::net::{SocketAddr, ToSocketAddrs};
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use client::secure;
use load::fault::Fault;
use load::plan::Load;
use load::workload::{Keys, Lengths, Mixes, Pace};
use serde::{Deserialize, Deserializer, de};

/// By name.
pub(super) const PRESETS: [(&str, &str); 5] = [
    ("configuration", include_str!("presets/configuration.toml")),
    ("discovery", include_str!("presets/discovery.toml")),
    ("latency", include_str!("presets/latency.toml")),
    ("locks", include_str!("presets/locks.toml")),
    ("paper", include_str!("presets/paper.toml")),
];

/// Where a server is looked for.
const SERVER: &str = "127.0.0.1:2181";
/// More names than an answer may hold would be needed to remove them.
const NODES_MAX: u32 = 10_000_000;

#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Options {
    /// Who is loaded, as host:port of clients. Sessions are spread over all. [default: 127.0.0.1:2181]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    server: Option<Vec<String>>,
    /// Sessions that ask, each on a connection of its own. [default: 16]
    #[arg(long, value_name = "COUNT")]
    sessions: Option<NonZeroU16>,
    /// Sessions beside them that do nothing, but for watching what notify changes. [default: 0]
    #[arg(long, value_name = "COUNT")]
    idle: Option<u16>,
    /// What sessions ask for as their timeout. A silent server is given up after two thirds of it. [default: 30000]
    #[arg(long, value_name = "MS")]
    session_timeout: Option<NonZeroU32>,
    /// Operations per second over all sessions, at random moments. [default: 1000]
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<NonZeroU32>,
    /// The same rate at even distances.
    #[arg(long)]
    even: bool,
    /// Closed loop: so many operations under way on each session, in place of a rate.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["rate", "even"])]
    outstanding: Option<NonZeroU16>,
    /// Finds the highest rate at which 99 of 100 operations take so long at most, beginning with --rate. Each rate that is
    /// tried takes --time.
    #[arg(long, value_name = "P99_MS", conflicts_with = "outstanding")]
    find_max: Option<NonZeroU32>,
    /// What is asked, with shares; several mixes, one after the other, with ; between them. [default: get=3,set=1]
    ///
    /// get, set, exists, children (getChildren of the node above all others), create, ephemeral, sequential, delete (of what
    /// create made), multi (checks and sets a node), session (a new one creates an ephemeral node and ends), lock (takes one
    /// that all want), notify (sets a node until the last of those who watch it has been told).
    #[arg(long, value_name = "MIX")]
    #[serde(deserialize_with = "word")]
    mix: Option<Mixes>,
    /// Nodes that are chosen from. [default: 1000]
    #[arg(long, value_name = "COUNT")]
    nodes: Option<NonZeroU32>,
    /// How they are chosen: uniform, or zipf (zipf=EXPONENT), by which some are much more popular. [default: uniform]
    #[arg(long, value_name = "LAW")]
    #[serde(deserialize_with = "word")]
    keys: Option<Keys>,
    /// Length of values: 100, one in 10..1000, or with shares, as in 100=9,10000=1. [default: 100]
    #[arg(long, value_name = "BYTES")]
    #[serde(deserialize_with = "word")]
    value_len: Option<Lengths>,
    /// For how long each mix counts. [default: 10]
    #[arg(long, value_name = "SECONDS")]
    time: Option<NonZeroU32>,
    /// For how long the same load runs before. [default: 2]
    #[arg(long, value_name = "SECONDS")]
    warm_up: Option<u32>,
    /// Leaves the nodes of the load where they are.
    #[arg(long)]
    keep: bool,
    /// A shell command that is run at that second while a mix counts; may be given several times.
    #[arg(long, value_name = "SECOND=COMMAND", conflicts_with = "find_max")]
    #[serde(deserialize_with = "words")]
    fault: Vec<Fault>,
}

/// Text, or a number that means the same.
#[derive(Deserialize)]
#[serde(untagged)]
enum Word {
    Number(i64),
    Text(String),
}

fn word<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(deserializer: D) -> Result<Option<T>, D::Error> {
    let text = match Word::deserialize(deserializer)? {
        Word::Number(number) => number.to_string(),
        Word::Text(text) => text,
    };
    text.parse().map(Some).map_err(de::Error::custom)
}

fn words<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    texts.iter().map(|text| text.parse()).collect::<Result<_, _>>().map_err(de::Error::custom)
}

impl Options {
    /// From a file.
    pub(super) fn read(path: &Path) -> Result<Options, String> {
        let told = |error: &dyn Display| format!("{}: {error}", path.display());
        toml::from_str(&fs::read_to_string(path).map_err(|error| told(&error))?).map_err(|error| told(&error))
    }

    /// One of `PRESETS`.
    pub(super) fn preset(name: &str) -> Options {
        let (_, text) = PRESETS.into_iter().find(|(preset, _)| *preset == name).expect("only their names are taken");
        toml::from_str(text).expect("a test reads them all")
    }

    /// These, and `other` where nothing is said.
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

    /// What they come to, with the defaults.
    pub(super) fn load(self) -> Result<Load, String> {
        let mut load = Load::of(resolve(&self.server.unwrap_or_else(|| vec![SERVER.to_owned()]))?);
        load.pace = match (self.outstanding, self.rate) {
            (Some(_), Some(_)) => return Err("outstanding excludes rate".to_owned()),
            (Some(_), _) if self.even || self.find_max.is_some() => {
                return Err("outstanding excludes even and find-max".to_owned());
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
        load.tls = secure::settings();
        if load.p99_max.is_some() && !load.faults.is_empty() {
            return Err("find-max excludes fault".to_owned());
        }
        if load.nodes > NODES_MAX {
            return Err(format!("nodes: found {}; {NODES_MAX} are possible", load.nodes));
        }
        if let Some(late) = load.faults.iter().find(|fault| fault.at >= load.time) {
            let (at, end) = (late.at.as_secs_f64(), load.time.as_secs());
            return Err(format!("fault: {at} s is behind the end, at {end} s"));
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

    /// Every default that the help names is given: nothing changes.
    #[test]
    fn the_help_tells_the_defaults() {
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
    fn every_preset_is_a_load() {
        for (name, _) in PRESETS {
            let load = Options::preset(name).load().unwrap();
            assert!(load.sessions >= 16, "{name}");
        }
        assert_eq!(Options::preset("paper").load().unwrap().mixes.len(), 11);
    }

    #[test]
    fn the_line_wins_over_the_file() {
        let file: Options =
            toml::from_str("rate = 5\neven = true\nnodes = 7\nvalue-len = 20\nfault = ['1=true']").unwrap();
        let load = line(&["--outstanding=3", "--mix=set"]).or(file.clone()).load().unwrap();
        assert_eq!((load.pace, load.nodes, load.values.max()), (Pace::Outstanding(3), 7, 20));
        assert_eq!((load.mixes[0].to_string().as_str(), load.faults.len()), ("set", 1));
        assert_eq!(line(&[]).or(file).load().unwrap().pace, Pace::Even(5.0));
    }

    #[test]
    fn what_makes_no_sense_is_told_with_its_place() {
        let complaint = |text: &str| toml::from_str::<Options>(text).unwrap_err().to_string();
        assert!(complaint("\nsesions = 1").contains("line 2"));
        assert!(complaint("mix = 'put'").contains("expected shares of get, set"));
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
