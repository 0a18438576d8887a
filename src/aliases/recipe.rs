//! Re-exports items under the paths that they had in `ringkeeper::recipe` in earlier releases.

pub use ::recipe::*;
pub mod ephemerals {
    pub use ::recipe::ephemerals::sequence_number as number;
    pub use ::recipe::ephemerals::*;
}
pub mod group {
    pub use ::recipe::group::keep_registered as stay;
    pub use ::recipe::group::member_znode as place;
    pub use ::recipe::group::read as look;
    pub use ::recipe::group::*;
}
pub mod once {
    pub use ::recipe::once::ExactlyOnce as Once;
    pub use ::recipe::once::*;
}
pub mod services {
    pub use ::recipe::services::ServiceListing as Known;
    pub use ::recipe::services::list as look;
    pub use ::recipe::services::*;
}
pub mod topic {
    pub use ::recipe::topic::RETAINED_DEFAULT as KEPT;
    pub use ::recipe::topic::*;
}
