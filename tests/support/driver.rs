//! The event loops on which Ringkeeper can run, and which of them a server reports in its log.

use std::{env, fmt};

use crate::feature::Feature;
use crate::needs;

/// The setting that selects the driver.
pub const SETTING: &str = "ringkeeper.runtime";

/// A value of `ringkeeper.runtime` other than `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// glommio.
    Glommio,
    /// The built-in event loop on io_uring.
    Uring,
    /// The built-in event loop on epoll.
    Epoll,
}

impl Driver {
    /// Every driver.
    pub const ALL: [Self; 3] = [Self::Glommio, Self::Uring, Self::Epoll];

    /// Returns the driver in `RINGKEEPER_DRIVER`, which is for servers whose test does not choose one.
    ///
    /// # Panics
    /// If the variable has an unknown value.
    pub fn from_env() -> Option<Self> {
        match env::var("RINGKEEPER_DRIVER") {
            Ok(name) if !name.is_empty() => Some(Self::named(&name)),
            _ => None,
        }
    }

    /// Returns the driver of each executor whose start is in `log`.
    pub fn logged(log: &str) -> Vec<Self> {
        // The last line may be incomplete.
        let lines = log
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n') && line.contains("runtime chosen"));
        lines
            .filter_map(|line| line.split(' ').find_map(|word| word.strip_prefix("driver=")))
            .map(Self::named)
            .collect()
    }

    /// Stops the test if this driver needs io_uring, and the host lacks that.
    pub(crate) fn require(self) {
        if self != Driver::Epoll {
            needs::io_uring();
        }
    }

    fn named(name: &str) -> Self {
        let found = Self::ALL.into_iter().find(|driver| driver.to_string() == name);
        found.unwrap_or_else(|| panic!("unknown driver {name:?}: expected glommio, uring or epoll"))
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Glommio => "glommio",
            Self::Uring => "uring",
            Self::Epoll => "epoll",
        })
    }
}

/// Returns those of the product's `drivers` that tests can use on this host. In the gate, that is all of them.
pub fn usable<D: fmt::Display>(drivers: impl IntoIterator<Item = D>) -> Vec<D> {
    let has_io_uring = needs::is_strict() || Feature::IoUring.obstacle().is_none();
    let is_usable = |driver: &D| has_io_uring || Driver::named(&driver.to_string()) == Driver::Epoll;
    drivers.into_iter().filter(is_usable).collect()
}

/// Turns each listed `fn name(driver: Driver)` into the tests `name::glommio`, `name::uring` and `name::epoll`. An
/// attribute before a name applies to all three.
#[macro_export]
macro_rules! on_each_driver {
    ($($(#[$attribute:meta])* $name:ident),+ $(,)?) => {$(
        mod $name {
            #[test]
            $(#[$attribute])*
            fn glommio() {
                super::$name($crate::driver::Driver::Glommio);
            }

            #[test]
            $(#[$attribute])*
            fn uring() {
                super::$name($crate::driver::Driver::Uring);
            }

            #[test]
            $(#[$attribute])*
            fn epoll() {
                super::$name($crate::driver::Driver::Epoll);
            }
        }
    )+};
}
