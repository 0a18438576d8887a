//! Operations on data that no server has open.

pub mod detach;
pub mod epoch_clock;
pub mod export;
pub mod import;
pub mod migration;
pub mod owner;
pub mod restored;
pub mod survivor;
