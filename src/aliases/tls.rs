//! Re-exports items under the paths that they had in `ringkeeper::tls` in earlier releases.

pub use ::tls::*;
pub mod revocation {
    pub use ::tls::revocation::RevocationList as List;
    pub use ::tls::revocation::RevocationQuery as Question;
    pub use ::tls::revocation::queries as questions;
    pub use ::tls::revocation::*;
}
pub mod settings {
    pub use ::tls::settings::StoreContents as Contents;
    pub use ::tls::settings::TlsRules as Rules;
    pub use ::tls::settings::*;
}
pub mod verify {
    pub use ::tls::verify::ClientVerifier as Clients;
    pub use ::tls::verify::ServerVerifier as Servers;
    pub use ::tls::verify::*;
}
