//! The states in which a server refuses writes.

/// Why a server refuses writes. The values are those of the metric `writes_refused`, which is 0 in any other state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum WriteRefusal {
    /// The member has no leader.
    NoLeader = 1,
    /// The disk is full, and the server has deleted all that it can.
    DiskFull = 2,
    /// The disk is full, and the server may not delete old files.
    PurgingOff = 3,
    /// The disk is full of log that a running backup has not fetched.
    HeldByBackup = 4,
    /// The data has reached `ringkeeper.dataMemoryMb`.
    DataLimit = 5,
    /// The data has reached `ringkeeper.dataMemoryMb=auto`, which the size of the volume has set.
    VolumeLimit = 6,
    /// The sessions have reached `ringkeeper.maxSessions`.
    SessionLimit = 7,
}

impl WriteRefusal {
    /// Returns the cause and the next step, in one line.
    pub fn text(self) -> &'static str {
        match self {
            WriteRefusal::NoLeader => "it has no leader; check that a majority of the members run and reach each other",
            WriteRefusal::DiskFull => {
                "the disk is full; enlarge the volume, or remove other programs' files from it. If df reports free \
                 space, check the volume's inodes and quota, and the errors in the server's log"
            }
            WriteRefusal::PurgingOff => {
                "the disk is full, and purging is off; remove autopurge.purgeInterval=0 and reload the settings, or \
                 enlarge the volume"
            }
            WriteRefusal::HeldByBackup => {
                "the disk is full of log that a backup has not fetched; let the backup catch up, or stop it and wait a \
                 minute, or enlarge the volume"
            }
            WriteRefusal::DataLimit => {
                "the data has reached its memory limit, so it cannot grow; delete znodes, which `ringkeeper cli du /` \
                 helps to find, or raise ringkeeper.dataMemoryMb"
            }
            WriteRefusal::VolumeLimit => {
                "the data has reached a third of its volume, so it cannot grow; delete znodes, which \
                 `ringkeeper cli du /` helps to find, or enlarge the volume"
            }
            WriteRefusal::SessionLimit => {
                "the sessions have reached their limit, so some clients get no new one; stop the client that the \
                 server's log names, or raise ringkeeper.maxSessions"
            }
        }
    }
}
