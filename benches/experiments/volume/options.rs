//! The command-line options that describe the volumes.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use support::disk::FileSystem;
use support::volume::{Model, VolumeConfig};

use crate::report::with_separators;
use crate::trial::millis;

const BYTES_PER_MB: u64 = 1_000_000;

/// The volume of each server in `volume`.
#[derive(Debug, Args)]
#[command(about = None, next_help_heading = "Volumes")]
pub struct VolumeOptions {
    /// Microseconds that every write to a volume takes, however many are in flight.
    #[arg(long, default_value_t = Model::CLOUD.delay.as_micros() as u64)]
    volume_delay_us: u64,
    /// A volume's limit on writes per second.
    #[arg(long, default_value_t = Model::CLOUD.writes_per_second, value_parser = value_parser!(u64).range(1..))]
    volume_iops: u64,
    /// A volume's limit on MB per second.
    #[arg(long, default_value_t = Model::CLOUD.bytes_per_second / BYTES_PER_MB)]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000))]
    volume_mb_per_second: u64,
    /// Make a volume serve one write at a time.
    #[arg(long)]
    volume_serial: bool,
    /// The file system on a volume.
    #[arg(long, default_value = "ext4")]
    volume_file_system: FileSystemName,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FileSystemName {
    Ext4,
    Xfs,
}

impl VolumeOptions {
    /// Returns the volume that the options describe.
    pub fn config(&self) -> VolumeConfig {
        let system = match self.volume_file_system {
            FileSystemName::Ext4 => FileSystem::Ext4,
            FileSystemName::Xfs => FileSystem::Xfs,
        };
        let model = Model {
            delay: Duration::from_micros(self.volume_delay_us),
            writes_per_second: self.volume_iops,
            bytes_per_second: self.volume_mb_per_second * BYTES_PER_MB,
            is_serial: self.volume_serial,
            ..Model::CLOUD
        };
        VolumeConfig { system, model }
    }
}

/// Describes a volume to the reader of a table or a chart.
pub(super) fn describe(VolumeConfig { system, model }: VolumeConfig) -> String {
    format!(
        "{}, {} ms for a write{}, at most {} writes and {} MB per second",
        if system == FileSystem::Xfs { "XFS" } else { "ext4" },
        millis(model.delay),
        if model.is_serial { ", one at a time" } else { "" },
        with_separators(&model.writes_per_second.to_string()),
        model.bytes_per_second / BYTES_PER_MB,
    )
}
