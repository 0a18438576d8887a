//! The event loops on which an executor can run. The `runtime` crate implements them.

use std::fmt;

/// The event loop of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Driver {
    /// glommio, which needs io_uring. It suits executors that poll on a core of their own.
    Glommio,
    /// The built-in event loop on io_uring. It suits executors that sleep when idle.
    Uring,
    /// The built-in event loop on epoll. It works where io_uring is unavailable.
    Epoll,
}

impl Driver {
    /// Every driver.
    pub const ALL: [Driver; 3] = [Driver::Glommio, Driver::Uring, Driver::Epoll];

    /// Returns the driver's name, as written in `ringkeeper.runtime`.
    pub const fn name(self) -> &'static str {
        match self {
            Driver::Glommio => "glommio",
            Driver::Uring => "uring",
            Driver::Epoll => "epoll",
        }
    }

    /// Returns the driver with this name, if there is one.
    pub fn from_name(name: &str) -> Option<Driver> {
        Driver::ALL.into_iter().find(|driver| driver.name() == name)
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
