//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use crate::tls::TlsStores;

#[doc(hidden)]
impl TlsStores {
    pub fn read_again(&self) -> Result<TlsStores, String> {
        self.reload()
    }
}
