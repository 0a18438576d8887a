//! The code that needs `unsafe`.

pub(crate) mod glommio_fd;
pub(crate) mod uring;
