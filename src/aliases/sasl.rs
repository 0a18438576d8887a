//! Re-exports items under the paths that they had in `ringkeeper::sasl` in earlier releases.

pub use ::config::kerberos::realm;
pub use ::sasl::*;
pub mod digest_md5 {
    pub use ::sasl::digest_md5::AuthenticatedUser as Known;
    pub use ::sasl::digest_md5::*;
}
pub mod gssapi {
    pub use ::sasl::gssapi::GssContext as Introduction;
    pub use ::sasl::gssapi::GssStep as Answer;
    pub use ::sasl::gssapi::KerberosIdentity as Client;
    pub use ::sasl::gssapi::*;
}
pub mod principal {
    pub use ::config::kerberos::principal::PrincipalMapping as Names;
    pub use ::config::kerberos::principal::*;
}
