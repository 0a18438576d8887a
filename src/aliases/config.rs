//! Re-exports items under the paths that they had in `ringkeeper::config` in earlier releases.

pub use ::config::AdminSettings as Operators;
pub use ::config::AdminTlsSettings as OperatorsTls;
pub use ::config::ConfigDiagnostic as Remark;
pub use ::config::EffectiveSetting as Effective;
pub use ::config::EnsembleSettings as Ensemble;
pub use ::config::LoadedConfig as Loaded;
pub use ::config::LocalSettings as Local;
pub use ::config::MemberLoginMethod as MemberProof;
pub use ::config::MemberVerifier as MemberJudge;
pub use ::config::StoreFileBytes as Files;
pub use ::config::TicketVerifier as TicketReader;
pub use ::config::TlsStores as Stores;
pub use ::config::*;
