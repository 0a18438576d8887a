//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use rustls::Error;

use crate::conn::Connection;
use crate::tls::{Decrypted, Session};

#[doc(hidden)]
impl Connection {
    pub fn is_sealed(&self) -> bool {
        self.is_tls()
    }
}

#[doc(hidden)]
impl Session {
    pub fn open(
        &mut self,
        received: &mut [u8],
        outgoing: &mut Vec<u8>,
        take: &mut dyn FnMut(&[u8]),
    ) -> (usize, Result<Decrypted, Error>) {
        self.decrypt(received, outgoing, take)
    }

    pub fn seal(&mut self, plain: &[u8], received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        self.encrypt(plain, received, outgoing)
    }

    pub fn seal_end(&mut self, received: &mut [u8], outgoing: &mut Vec<u8>) -> Result<(), Error> {
        self.send_close_notify(received, outgoing)
    }
}
