//! The proxy's settings, as flags and in a configuration file.
//!
//! Each setting is defined once, as a field of `Options`. An entry of the file is converted to the flag of the same
//! name, so both have the same syntax, bounds and defaults.

mod error;
mod values;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, ValueEnum, value_parser};
use client::balance::{POLICIES, Policy};
use client::connect_string::Address;
use runtime::Driver;
use toml::{Table, Value};

use crate::core::Settings;
pub use error::{EntryError, FileError, FlagError, OptionsError};
use values::{ValueError, WEIGHT_MAX, bytes, client_listen, is_port_only, metrics_listen, millis};

/// The longest frame whose length fits into its signed 32-bit prefix.
const FRAME_BYTES_MAX: u32 = i32::MAX.cast_unsigned();

// clap would show a doc comment as the description of the command.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
pub(crate) struct Options {
    /// Accept plaintext clients on this address, such as 0.0.0.0:2181. The host defaults to 0.0.0.0.
    #[arg(long, value_name = "[HOST:]PORT", value_parser = client_listen)]
    pub listen: Option<Address>,
    /// Client addresses of the members. A weight is between 1, the default, and 1000.
    #[arg(long, value_name = "HOST:PORT[=WEIGHT],...", value_delimiter = ',')]
    pub server: Vec<Server>,
    /// Use exactly the members in --server, instead of following the ensemble's configuration.
    #[arg(long)]
    pub fixed_members: bool,
    /// How a session's member is chosen. crc32, md5 and bounded hash the client's IP address.
    #[arg(long, default_value = "least-connections")]
    #[arg(value_parser = PossibleValuesParser::new(POLICIES.map(|(name, _)| name)).try_map(|name| Policy::from_str(&name)))]
    pub policy: Policy,
    /// When to pass a client's address to its member in a PROXY protocol header.
    #[arg(long, value_name = "WHEN", default_value = "auto")]
    pub proxy_protocol: ProxyProtocol,
    /// Serve /metrics, /live and /ready over HTTP on this address.
    #[arg(long, value_name = "[HOST:]PORT", value_parser = metrics_listen)]
    pub metrics_listen: Option<Address>,
    /// Number of threads that serve clients. [default: half of the CPUs, between 1 and 4]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=64))]
    pub threads: Option<u16>,
    /// The event loop of those threads.
    #[arg(long, value_name = "DRIVER", default_value = "auto")]
    #[arg(value_parser = PossibleValuesParser::new(["auto"].into_iter().chain(Driver::ALL.map(Driver::name))))]
    pub runtime: String,
    /// After SIGTERM or SIGINT, fail /ready but keep serving for this long, as in 5s; a plain number is in ms.
    #[arg(long, value_name = "DURATION", default_value_t = 0, value_parser = millis::<u32>(0..=u32::MAX))]
    pub stop_delay_ms: u32,

    /// Time between two health checks of a member, as in 1s; a plain number is in ms.
    #[arg(long, value_name = "DURATION", help_heading = "Moving sessions", value_parser = millis::<i64>(10..=2000))]
    #[arg(default_value_t = Settings::default().check_interval_ms)]
    pub check_interval_ms: i64,
    /// Move a member's sessions if it leaves a health check unanswered for this long, as in 2s; a plain number is in
    /// ms.
    #[arg(long, value_name = "DURATION", help_heading = "Moving sessions", value_parser = millis::<i64>(20..=600_000))]
    #[arg(default_value_t = Settings::default().check_timeout_ms)]
    pub check_timeout_ms: i64,
    /// The most sessions per second that move to even out the load. 0 disables such moves.
    #[arg(long, value_name = "N", help_heading = "Moving sessions")]
    #[arg(default_value_t = Settings::default().moves_per_second)]
    pub moves_per_second: u32,
    /// Forward a write while earlier reads are unanswered. If the member fails at such a moment, the client is
    /// disconnected.
    #[arg(long, help_heading = "Moving sessions")]
    pub pipeline_writes: bool,
    /// The most memory for tracking one session's watches, as in 8MiB. A session with more watches cannot move.
    #[arg(long, value_name = "BYTES", help_heading = "Moving sessions", value_parser = bytes::<usize>(0..=usize::MAX))]
    #[arg(default_value_t = Settings::default().watch_bytes_max)]
    pub max_watch_bytes: usize,

    /// The most client connections. [default: as many as the open-file limit allows]
    #[arg(long, value_name = "N", help_heading = "Limits", value_parser = value_parser!(u32).range(1..))]
    pub max_connections: Option<u32>,
    /// The most connections from one IP address. 0 means no limit.
    #[arg(long, value_name = "N", help_heading = "Limits", default_value_t = 0)]
    pub max_connections_per_address: u32,
    /// The longest request, as in 4MiB. Set it to the members' jute.maxbuffer.
    #[arg(long, value_name = "BYTES", help_heading = "Limits", value_parser = bytes::<u32>(1024..=FRAME_BYTES_MAX))]
    #[arg(default_value_t = proto::frame::LEN_MAX_DEFAULT as u32)]
    pub max_request_bytes: u32,
    /// The longest reply, as in 64MiB.
    #[arg(long, value_name = "BYTES", help_heading = "Limits", value_parser = bytes::<u32>(1024..=FRAME_BYTES_MAX))]
    #[arg(default_value_t = 64 << 20)]
    pub max_reply_bytes: u32,
    /// The most memory for the buffers of all clients, as in 256MiB. Near it, the clients that hold the most are
    /// disconnected. [default: a quarter of the container's or host's memory, at most 1GiB]
    #[arg(long, value_name = "BYTES", help_heading = "Limits", value_parser = bytes::<u64>(1 << 20..=u64::MAX))]
    pub max_buffer_bytes: Option<u64>,
    /// Disconnect a client that reads none of its waiting replies for this long, as in 1m; a plain number is in ms.
    #[arg(long, value_name = "DURATION", help_heading = "Limits", value_parser = millis::<u32>(100..=u32::MAX))]
    #[arg(default_value_t = 30_000)]
    pub send_timeout_ms: u32,

    /// Accept TLS clients on this address.
    #[arg(long, value_name = "[HOST:]PORT", help_heading = "TLS towards clients", value_parser = client_listen)]
    pub secure_listen: Option<Address>,
    /// File with the private key and certificate that clients see (PEM, PKCS12 or JKS).
    #[arg(long, value_name = "FILE", help_heading = "TLS towards clients")]
    pub secure_key: Option<PathBuf>,
    /// Require a client certificate, and verify it with the CA certificates in this file.
    #[arg(long, value_name = "FILE", help_heading = "TLS towards clients")]
    pub secure_trust: Option<PathBuf>,
    /// With --secure-trust, also accept clients without a certificate.
    #[arg(long, help_heading = "TLS towards clients")]
    pub optional_client_certificate: bool,
    /// File whose first line is the password for --secure-key and --secure-trust.
    #[arg(long, value_name = "FILE", help_heading = "TLS towards clients")]
    pub secure_password_file: Option<PathBuf>,

    /// Connect to members with TLS, and verify them with the CA certificates in this file (PEM, PKCS12 or JKS).
    #[arg(long, value_name = "FILE", help_heading = "TLS towards members")]
    pub tls: Option<PathBuf>,
    /// File with the private key and certificate that members see.
    #[arg(long, value_name = "FILE", help_heading = "TLS towards members")]
    pub tls_key: Option<PathBuf>,
    /// File whose first line is the password for --tls and --tls-key.
    #[arg(long, value_name = "FILE", help_heading = "TLS towards members")]
    pub tls_password_file: Option<PathBuf>,
    /// With --tls-key, also use ZooKeeper members. They give every client the rights of the proxy's certificate.
    #[arg(long, help_heading = "TLS towards members")]
    pub share_identity: bool,
}

/// When a connection to a member starts with a PROXY protocol header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProxyProtocol {
    /// Use a member's PROXY protocol port if it reports one.
    Auto,
    /// The addresses in --server are PROXY protocol ports.
    Always,
    /// Send no header.
    Never,
}

/// A member's client address, and its share of the sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub address: Address,
    pub weight: u32,
}

impl FromStr for Server {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Server, ValueError> {
        let (address, weight) = text.split_once('=').unwrap_or((text, "1"));
        let address = address.trim();
        if is_port_only(address) {
            return Err(ValueError::NoHost(address.to_owned()));
        }
        let address = address.parse()?;

        match weight.trim().parse() {
            Ok(weight @ 1..=WEIGHT_MAX) => Ok(Server { address, weight }),
            _ => Err(ValueError::Weight),
        }
    }
}

/// The settings that were given on the command line, or in a configuration file, in the form of flags.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    entries: Vec<Flag>,
}

/// One value of a setting.
#[derive(Clone, Debug)]
struct Flag {
    /// The setting's name, without dashes.
    name: String,
    /// The word for the command line parser, as in `--name=value`.
    word: OsString,
}

impl Flags {
    /// Combines the flags with the configuration file, whose entries they override.
    pub(crate) fn options(&self, file: Option<&Path>) -> Result<Options, OptionsError> {
        let mut from_file = match file {
            Some(file) => Flags::from_file(file)?,
            None => Flags::default(),
        };
        from_file.entries.retain(|flag| !self.has(&flag.name));

        let flags = from_file.entries.iter().chain(&self.entries).map(|flag| &flag.word);
        Ok(parse(flags)?)
    }

    fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|flag| flag.name == name)
    }

    fn from_file(file: &Path) -> Result<Flags, OptionsError> {
        let text = user_file::read_text(file).map_err(|cause| OptionsError::Unreadable {
            file: file.to_owned(),
            cause,
        })?;
        let folder = file.parent().unwrap_or(Path::new(""));
        Flags::from_toml(&text, folder).map_err(|problem| OptionsError::File {
            file: file.to_owned(),
            problem,
        })
    }

    /// Converts a configuration file to flags. Relative paths start in `folder`.
    fn from_toml(text: &str, folder: &Path) -> Result<Flags, FileError> {
        let table: Table = text.parse().map_err(|error| FileError::syntax(text, &error))?;
        let command = Options::command();
        let mut flags = Vec::new();
        for (name, value) in table {
            let setting = find_setting(&command, &name)?;
            match to_flags(setting, value, folder) {
                Ok(words) => flags.extend(words.into_iter().map(|word| Flag {
                    name: name.clone(),
                    word,
                })),
                Err(problem) => return Err(FileError::Value { name, problem }),
            }
        }
        Ok(Flags { entries: flags })
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Flags, clap::Error> {
        let mut flags = Vec::new();
        for setting in Options::command().get_arguments() {
            let id = setting.get_id().as_str();
            let name = setting.get_long().unwrap_or_default();
            if matches.value_source(id) == Some(ValueSource::CommandLine) {
                for value in matches.get_raw(id).into_iter().flatten() {
                    flags.push(Flag {
                        name: name.to_owned(),
                        word: flag(setting, value.into()),
                    });
                }
            }
        }
        Ok(Flags { entries: flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Flags::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Options::augment_args_for_update(command)
    }
}

/// Returns the setting that an entry of the file names.
fn find_setting<'c>(command: &'c Command, name: &str) -> Result<&'c Arg, FileError> {
    let find = |name: &str| command.get_arguments().find(|setting| setting.get_long() == Some(name));
    if let Some(setting) = find(name) {
        return Ok(setting);
    }

    let name = name.to_owned();
    let meant = name.to_lowercase().replace('_', "-");
    match find(&meant) {
        Some(_) => Err(FileError::Misspelled { name, meant }),
        None => Err(FileError::Unknown(name)),
    }
}

/// Converts one entry of the file to flags, and checks that they are valid.
fn to_flags(setting: &Arg, value: Value, folder: &Path) -> Result<Vec<OsString>, EntryError> {
    let is_switch = !setting.get_action().takes_values();
    let is_list = setting.get_value_delimiter().is_some();
    let mut flags = Vec::new();
    match value {
        Value::Boolean(true) if is_switch => flags.push(flag(setting, OsString::new())),
        Value::Boolean(false) if is_switch => {}
        _ if is_switch => return Err(EntryError::NotBoolean),
        Value::Array(values) if is_list => {
            for value in values {
                flags.push(to_flag(setting, value, folder)?);
            }
        }
        value => flags.push(to_flag(setting, value, folder)?),
    }

    parse(&flags)?;
    Ok(flags)
}

/// Converts one value of a setting that is not a switch.
fn to_flag(setting: &Arg, value: Value, folder: &Path) -> Result<OsString, EntryError> {
    let is_file = setting.get_value_names().is_some_and(|names| names == ["FILE"]);
    match value {
        Value::String(path) if is_file => Ok(flag(setting, folder.join(path).into())),
        Value::String(text) => Ok(flag(setting, text.into())),
        Value::Integer(number) if !is_file => Ok(flag(setting, number.to_string().into())),
        other => Err(EntryError::WrongType(other.type_str())),
    }
}

/// Returns `--name=value`, or `--name` for a switch.
fn flag(setting: &Arg, value: OsString) -> OsString {
    let mut flag = OsString::from(format!("--{}", setting.get_long().unwrap_or_default()));
    if setting.get_action().takes_values() {
        flag.push("=");
        flag.push(value);
    }
    flag
}

fn parse<'a>(flags: impl IntoIterator<Item = &'a OsString>) -> Result<Options, FlagError> {
    let mut words = vec![OsStr::new("proxy")];
    words.extend(flags.into_iter().map(OsString::as_os_str));
    Options::try_parse_from(words).map_err(FlagError)
}

/// Fuzz target: the entries of a configuration file that are valid one by one are also valid together.
///
/// # Panics
/// If they are not, which is a bug.
pub fn fuzz_proxy_config(bytes: &[u8]) {
    let text = user_file::text(bytes).unwrap_or_default();
    if let Ok(flags) = Flags::from_toml(&text, Path::new("/")) {
        flags.options(None).expect("the entries are valid together");
    }
}
