//! The code that needs `unsafe`.

pub(crate) mod glommio_fd;
pub(crate) mod send_ring;
pub(crate) mod tcp;
pub(crate) mod uring;
