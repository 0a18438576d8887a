//! Why a command has failed, in the words that scripts around zkCli look for.

use client::core::Failure;
use client::error::ClientError;
use tree::code::Code;

/// See the head of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// For the exit code.
    pub code: u8,
    /// What was wrong.
    pub text: String,
    /// What to do about it, for people.
    pub hint: Option<&'static str>,
}

/// zkCli's exit code where a command is not known.
const NOT_FOUND: u8 = 127;

impl From<String> for CliError {
    fn from(text: String) -> CliError {
        CliError { code: 1, text, hint: None }
    }
}

impl From<&str> for CliError {
    fn from(text: &str) -> CliError {
        CliError::from(text.to_owned())
    }
}

/// What zkCli says of a code, before the path.
const SAYINGS: [(Code, &str); 10] = [
    (Code::NoNode, "Node does not exist: "),
    (Code::NoChildrenForEphemerals, "Ephemerals cannot have children: "),
    (Code::NodeExists, "Node already exists: "),
    (Code::NotEmpty, "Node not empty: "),
    (Code::NotReadOnly, "Not a read-only call: "),
    (Code::InvalidAcl, "Acl is not valid : "),
    (Code::NoAuth, "Insufficient permission : "),
    (Code::BadArguments, "Arguments are not valid : "),
    (Code::BadVersion, "version No is not valid : "),
    (Code::QuotaExceeded, "Quota has exceeded : "),
];

/// What the Java client calls the others.
const NAMES: [(Code, &str); 10] = [
    (Code::SystemError, "SystemError"),
    (Code::RuntimeInconsistency, "RuntimeInconsistency"),
    (Code::MarshallingError, "MarshallingError"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::SessionExpired, "Session expired"),
    (Code::EphemeralOnLocalSession, "Ephemeral node on local session"),
    (Code::NoWatcher, "No such watcher"),
    (Code::ReconfigDisabled, "Reconfig is disabled"),
    (Code::ThrottledOp, "Op throttled due to high load"),
    (Code::SessionClosedRequireSaslAuth, "Session closed because client failed to authenticate"),
];

const HINTS: [(Code, &str); 7] = [
    (Code::NotEmpty, "deleteall deletes what is below it, too"),
    (Code::NoAuth, "addauth digest user:password says who you are; getAcl shows who may do what"),
    (Code::BadVersion, "stat shows the version"),
    (Code::SessionClosedRequireSaslAuth, "--auth sasl:user:password says who you are"),
    (Code::QuotaExceeded, "listquota shows the limits"),
    (Code::ReconfigDisabled, "the servers need reconfigEnabled=true"),
    (Code::Unimplemented, "the server cannot do that, or it is not enabled there"),
];

fn of(code: i32, list: &[(Code, &'static str)]) -> Option<&'static str> {
    list.iter().find(|(known, _)| known.to_i32() == code).map(|(_, text)| *text)
}

impl CliError {
    /// A server's refusal, about a path as the user has typed it.
    pub fn refused(code: i32, path: &str) -> CliError {
        let text = match (of(code, &SAYINGS), of(code, &NAMES)) {
            (Some(saying), _) => format!("{saying}{path}"),
            (None, name) => {
                let name = name.map_or_else(|| format!("Unknown error {code}"), str::to_owned);
                let about = if path.is_empty() { String::new() } else { format!(" for {path}") };
                format!("KeeperErrorCode = {name}{about}")
            }
        };
        CliError { code: 1, text, hint: of(code, &HINTS) }
    }

    /// A request that was not done, as far as is known.
    pub fn failed(failure: Failure, path: &str) -> CliError {
        match failure {
            Failure::Code(code) => CliError::refused(code, path),
            Failure::Unknown => ClientError::Unknown.to_string().into(),
            Failure::SessionLost => ClientError::Over.to_string().into(),
        }
    }

    /// Anything that went wrong below, about a path as the user has typed it.
    pub fn about(error: ClientError, path: &str) -> CliError {
        match error {
            ClientError::Refused { code, .. } => CliError::refused(code, path),
            error => error.to_string().into(),
        }
    }

    /// Appends a line about the state that the failure leaves, and the next step.
    pub(super) fn followed_by(self, outcome: &str) -> CliError {
        CliError { text: format!("{}\n{outcome}", self.text), ..self }
    }

    /// No such command.
    pub fn unknown(name: &str) -> CliError {
        let text = format!("Command not found: Command not found {name}");
        CliError { code: NOT_FOUND, text, hint: Some("help lists the commands") }
    }
}
