//! Re-exports items under the paths that they had in `ringkeeper::backup` in earlier releases.

pub use ::backup::*;
pub mod moment {
    pub use ::backup::point_in_time::PointInTime as Moment;
    pub use ::backup::point_in_time::StateLocation as Place;
    pub use ::backup::point_in_time::format_time as shown;
    pub use ::backup::point_in_time::time_ago as before;
    pub use ::backup::point_in_time::*;
}
pub mod past {
    pub use ::backup::browse::BackupBrowser as Past;
    pub use ::backup::browse::BrowseError as PastError;
    pub use ::backup::browse::*;
}
pub mod source {
    pub use ::backup::source::LogChunk as Part;
    pub use ::backup::source::SourceServer as Source;
    pub use ::backup::source::*;
}
pub mod store {
    pub use ::backup::store::BackupStore as Store;
    pub use ::backup::store::TimelineDir as Known;
    pub use ::backup::store::*;
}
pub mod take {
    pub use ::backup::runner::BackupRound as Round;
    pub use ::backup::runner::BackupRoundError as TakeError;
    pub use ::backup::runner::BackupRunner as Taker;
    pub use ::backup::runner::*;
}
pub mod timeline {
    pub use ::backup::timeline::TimelineEntry as Entry;
    pub use ::backup::timeline::*;
}
pub mod verify {
    pub use ::backup::verify::DamagedFile as Broken;
    pub use ::backup::verify::VerifiedRange as Proven;
    pub use ::backup::verify::*;
}
