//! Re-exports items under the paths that they had in `ringkeeper::client` in earlier releases.

pub use ::client::*;
pub mod core {
    pub use ::client::core::RequestId as Ticket;
    pub use ::client::core::SessionConfig as Wishes;
    pub use ::client::core::*;
    pub mod frames {
        pub use ::client::core::frames::WatchEffect as Effect;
        pub use ::client::core::frames::auth_frame as introduction;
        pub use ::client::core::frames::sasl_frame as login;
        pub use ::client::core::frames::set_xid as number;
        pub use ::client::core::frames::*;
    }
}
pub mod error {
    pub use ::client::error::describe_code as meaning;
    pub use ::client::error::*;
}
pub mod flaw {
    pub use ::client::injected_bug::InjectedClientBug as Flaw;
    pub use ::client::injected_bug::*;
}
pub mod members {
    pub use ::client::members::LeaderReport as Survey;
    pub use ::client::members::PreflightErrors as Objections;
    pub use ::client::members::ReconfigPrediction as Verdict;
    pub use ::client::members::ReconfigPreview as Outlook;
    pub use ::client::members::ReportedMember as Seen;
    pub use ::client::members::preflight as objections;
    pub use ::client::members::query_leader as survey;
    pub use ::client::members::*;
}
pub mod operators {
    pub use ::backup::admin_client::AdminClient as Operators;
    pub use ::backup::admin_client::RESPONSE_TIMEOUT as SILENCE;
    pub use ::backup::admin_client::read_body as whole;
    pub use ::backup::admin_client::*;
}
pub mod secure {
    pub use crate::aliases::connector;
    pub use crate::aliases::speak;
    pub use ::client::transport::server_name as name;
    pub use ::client::transport::*;
}
pub mod survey {
    pub use ::client::survey::ClientConnectionStats as ClientFacts;
    pub use ::client::survey::ServerStats as ServerFacts;
    pub use ::client::survey::server_stats as facts;
    pub use ::client::survey::*;
}
pub mod watches {
    pub use ::client::watches::WatchKind as Kind;
    pub use ::client::watches::*;
}
pub mod word {
    pub use ::client::four_letter::send_command as word;
    pub use ::client::four_letter::*;
}
pub mod znodes {
    pub use ::client::znodes::CreateMode as Life;
    pub use ::client::znodes::MultiError as CommitError;
    pub use ::client::znodes::OpOutcome as Done;
    pub use ::client::znodes::*;
}
