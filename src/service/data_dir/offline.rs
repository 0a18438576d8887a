//! Operations on data that no server has open.

pub mod detach;
pub mod epoch_clock;
pub mod export;
mod hand_back;
pub mod import;
pub mod migration;
pub mod owner;
pub mod restored;
pub mod running;
pub mod survivor;
mod unused_import;
