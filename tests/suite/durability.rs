//! A server's own files: acknowledged writes survive crashes, upgrades, full or failing disks, and damage.

mod cleanup_jobs;
mod damaged_pages;
mod directories;
mod disk_space;
mod failed_sync;
mod file_mistakes;
mod file_systems;
mod healing;
mod kill9;
pub(crate) mod saved;
mod scrubbing;
mod snapshots;
