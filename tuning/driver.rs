//! The event loops on which an executor can run. The `runtime` crate implements them.

use std::fmt;

use crate::layout::Layout;
use crate::placement::Executor;

/// The event loop of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Driver {
    /// glommio, which needs io_uring. It suits executors that poll on a core of their own.
    Glommio,
    /// The built-in event loop on io_uring. It needs the fewest system calls.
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

/// Returns the drivers that `ringkeeper.runtime=auto` tries for an executor of `layout`, in their order.
///
/// An executor that sleeps never uses glommio, which makes about ten system calls around each sleep. Among those that
/// poll, `auto` and `dedicated` use glommio only as a fallback. The built-in loop commits sooner, and can vary its
/// polling time without system calls.
pub fn preferred_drivers(executor: &Executor, layout: &Layout) -> &'static [Driver] {
    match layout {
        _ if executor.spin_us == 0 => &[Driver::Uring, Driver::Epoll],
        Layout::Auto | Layout::Dedicated => &[Driver::Uring, Driver::Glommio, Driver::Epoll],
        Layout::Single | Layout::Explicit(_) => &[Driver::Glommio, Driver::Uring, Driver::Epoll],
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
