//! Times as text: the dates that Ringkeeper prints, and the dates and durations that users type.

pub mod dates;
pub mod duration;
