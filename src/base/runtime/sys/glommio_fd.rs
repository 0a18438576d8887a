//! Conversions between glommio's sockets and owned file descriptors.
#![expect(unsafe_code, reason = "glommio offers only raw descriptors")]

use std::cell::{RefCell, RefMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};

use glommio::net::TcpStream;

/// A glommio stream that can be read and written through a shared reference.
pub(crate) struct SharedStream {
    stream: RefCell<TcpStream>,
}

impl SharedStream {
    /// Wraps a stream that belongs to the current glommio executor.
    pub(crate) fn new(stream: TcpStream) -> SharedStream {
        SharedStream {
            stream: RefCell::new(stream),
        }
    }

    /// Borrows the stream as a reader and writer. Its type is hidden, so that the caller cannot replace it.
    pub(crate) fn io(&self) -> RefMut<'_, impl futures_lite::AsyncRead + futures_lite::AsyncWrite + Unpin + use<>> {
        self.stream.borrow_mut()
    }
}

impl AsFd for SharedStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY:
        // - open: the stream closes its descriptor only when it is dropped, which the returned borrow excludes;
        // - valid: a stream's descriptor is never -1.
        unsafe { BorrowedFd::borrow_raw(self.stream.borrow().as_raw_fd()) }
    }
}

/// Converts a descriptor into a glommio socket. Must be called on a glommio executor.
pub(crate) fn adopt<T: FromRawFd>(fd: OwnedFd) -> T {
    // SAFETY:
    // - owned: `into_raw_fd` gives up our only handle, so the result is the sole owner and closes it once;
    // - right kind: the wrong kind of descriptor would make operations fail, nothing worse.
    unsafe { T::from_raw_fd(fd.into_raw_fd()) }
}
