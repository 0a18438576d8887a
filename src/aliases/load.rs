//! Re-exports items under the paths that they had in `ringkeeper::load` in earlier releases.

pub use ::load::*;
pub mod chart {
    pub use ::load::chart::Series as Line;
    pub use ::load::chart::*;
}
pub mod count {
    pub use ::load::count::LoadRecorder as Count;
    pub use ::load::count::SecondStats as Second;
    pub use ::load::count::SuccessGap as Gap;
    pub use ::load::count::*;
}
pub mod fault {
    pub use ::load::fault::FaultResult as Step;
    pub use ::load::fault::*;
}
pub mod outcome {
    pub use ::load::outcome::MixResult as Outcome;
    pub use ::load::outcome::*;
}
pub mod report {
    pub use ::load::report::GeneratorStats as Generator;
    pub use ::load::report::OperationStats as Figures;
    pub use ::load::report::Outages as Trouble;
    pub use ::load::report::SessionOutages as SessionTrouble;
    pub use ::load::report::TimelinePoint as Moment;
    pub use ::load::report::*;
}
pub mod workload {
    pub use ::load::tasks::TaskGenerator as Draw;
    pub use ::load::workload::KeyDistribution as Keys;
    pub use ::load::workload::ValueLengths as Lengths;
    pub use ::load::workload::*;
}
