//! Bindings to the system's GSS-API (Kerberos) library. It is loaded at run time, and only if the configuration uses
//! Kerberos.
//!
//! The bindings are written by hand, and cover only the needed functions of RFC 2744 and one MIT extension. An existing
//! crate would require the library's headers for every build, and the library itself for every start.
#![expect(unsafe_code, reason = "the library is written in C")]

use std::ffi::{CStr, CString, OsStr, OsString, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::OnceLock;
use std::{ptr, slice};

/// An opaque pointer from the library, or null.
type Handle = *mut c_void;

const GSS_C_INDEFINITE: u32 = u32::MAX;
const GSS_C_INITIATE: c_int = 1;
const GSS_C_ACCEPT: c_int = 2;
/// The context must be able to sign messages.
const GSS_C_INTEG_FLAG: u32 = 32;
/// `GSS_KRB5_NT_PRINCIPAL_NAME`: the name type of a Kerberos principal.
const PRINCIPAL_NAME_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The bits of a major status that indicate an error.
const ERROR_MASK: u32 = 0xffff_0000;
const GSS_S_CONTINUE_NEEDED: u32 = 1;
/// The status types for `gss_display_status`: a major (GSS-API) code or a minor (mechanism) code.
const GSS_C_GSS_CODE: c_int = 1;
const GSS_C_MECH_CODE: c_int = 2;

#[repr(C)]
struct Buffer {
    len: usize,
    value: Handle,
}

/// `gss_OID_desc`.
#[repr(C)]
struct Oid {
    len: u32,
    elements: *const u8,
}

/// `gss_key_value_element_desc`.
#[repr(C)]
struct Pair {
    key: *const c_char,
    value: *const c_char,
}

/// `gss_key_value_set_desc`.
#[repr(C)]
struct Pairs {
    count: u32,
    elements: *const Pair,
}

macro_rules! functions {
    ($($field:ident = $name:literal: fn($($argument:ty),*);)*) => {
        struct Functions {
            // SAFETY: callers must follow the contracts in the library's headers.
            $($field: unsafe extern "C" fn($($argument),*) -> u32,)*
        }

        #[cfg(feature = "kerberos")]
        fn load() -> Result<Functions, GssError> {
            let failed = |error: libloading::Error| {
                GssError(format!(
                    "cannot load the Kerberos library (install libgssapi-krb5-2 on Debian, or krb5-libs on Fedora): \
                     {error}"
                ))
            };
            // SAFETY: loading runs the library's initializers, which have no preconditions. The library is never
            // unloaded, so its function pointers stay valid.
            let library = unsafe { libloading::Library::new("libgssapi_krb5.so.2") }.map_err(failed)?;
            let library: &'static libloading::Library = Box::leak(Box::new(library));
            Ok(Functions {
                $(
                    // SAFETY: the symbol is a function of the library's public interface, and its signature here
                    // matches the headers.
                    $field: *unsafe { library.get($name) }.map_err(failed)?,
                )*
            })
        }
    };
}

functions! {
    acquire_cred_from = b"gss_acquire_cred_from\0":
        fn(*mut u32, Handle, u32, Handle, c_int, *const Pairs, *mut Handle, *mut Handle, *mut u32);
    import_name = b"gss_import_name\0": fn(*mut u32, *const Buffer, *const Oid, *mut Handle);
    init_sec_context = b"gss_init_sec_context\0": fn(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut Handle, *mut Buffer,
        *mut u32, *mut u32
    );
    accept_sec_context = b"gss_accept_sec_context\0": fn(
        *mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut Handle, *mut Buffer, *mut u32,
        *mut u32, *mut Handle
    );
    wrap = b"gss_wrap\0": fn(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer);
    unwrap = b"gss_unwrap\0": fn(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32);
    display_name = b"gss_display_name\0": fn(*mut u32, Handle, *mut Buffer, *mut Handle);
    display_status = b"gss_display_status\0": fn(*mut u32, u32, c_int, Handle, *mut u32, *mut Buffer);
    release_buffer = b"gss_release_buffer\0": fn(*mut u32, *mut Buffer);
    release_name = b"gss_release_name\0": fn(*mut u32, *mut Handle);
    release_cred = b"gss_release_cred\0": fn(*mut u32, *mut Handle);
    delete_sec_context = b"gss_delete_sec_context\0": fn(*mut u32, *mut Handle, *mut Buffer);
}

#[cfg(not(feature = "kerberos"))]
fn load() -> Result<Functions, GssError> {
    let reason = "this program was built without Kerberos (cargo build --features kerberos)";
    Err(GssError(reason.to_owned()))
}

/// Returns the library's functions. It is loaded by the first call.
fn library() -> Result<&'static Functions, GssError> {
    static LIBRARY: OnceLock<Result<Functions, GssError>> = OnceLock::new();
    LIBRARY.get_or_init(load).as_ref().map_err(GssError::clone)
}

/// A Kerberos error, usually with the library's own message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct GssError(pub String);

impl Functions {
    /// Copies the contents of a buffer that the library allocated, and releases the buffer.
    fn take_buffer(&self, mut buffer: Buffer) -> Vec<u8> {
        let bytes = if buffer.value.is_null() || buffer.len == 0 {
            Vec::new()
        } else {
            // SAFETY: the library has initialized `len` bytes at `value`, and there is no other reference to them.
            unsafe { slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.len) }.to_vec()
        };
        // SAFETY: the library allocated the buffer, or the buffer is empty, in which case releasing it does nothing.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        bytes
    }

    /// Turns the two status codes of a call into a result.
    fn check(&self, major: u32, minor: u32) -> Result<(), GssError> {
        if major & ERROR_MASK == 0 {
            return Ok(());
        }
        let explain = |code, code_type| {
            let mut buffer = empty_buffer();
            let mut more = 0;
            // SAFETY: all pointers refer to locals, and a null mechanism selects the default one.
            unsafe { (self.display_status)(&mut 0, code, code_type, ptr::null_mut(), &mut more, &mut buffer) };
            String::from_utf8_lossy(&self.take_buffer(buffer)).into_owned()
        };
        // The major code says little about the cause, so prefer the minor code.
        let text = if minor == 0 {
            explain(major, GSS_C_GSS_CODE)
        } else {
            explain(minor, GSS_C_MECH_CODE)
        };
        Err(GssError(text))
    }
}

fn empty_buffer() -> Buffer {
    Buffer {
        len: 0,
        value: ptr::null_mut(),
    }
}

fn input_buffer(bytes: &[u8]) -> Buffer {
    // The library never writes to an input buffer, so the cast to `*mut` is harmless.
    Buffer {
        len: bytes.len(),
        value: bytes.as_ptr().cast_mut().cast(),
    }
}

/// A principal name owned by the library.
struct Name(Handle);

impl Name {
    fn of(principal: &str) -> Result<Name, GssError> {
        let library = library()?;
        let kind = Oid {
            len: PRINCIPAL_NAME_TYPE.len() as u32,
            elements: PRINCIPAL_NAME_TYPE.as_ptr(),
        };
        let mut minor = 0;
        let mut name = ptr::null_mut();
        // SAFETY: the text and the name type outlive the call, which copies both.
        let major = unsafe { (library.import_name)(&mut minor, &input_buffer(principal.as_bytes()), &kind, &mut name) };
        library.check(major, minor).map(|()| Name(name))
    }

    /// Returns the name as text, which need not be UTF-8.
    fn text(&self) -> Result<Vec<u8>, GssError> {
        let library = library()?;
        let mut minor = 0;
        let mut text = empty_buffer();
        // SAFETY: we own the handle, the outputs are locals, and the name type is optional.
        let major = unsafe { (library.display_name)(&mut minor, self.0, &mut text, ptr::null_mut()) };
        let text = library.take_buffer(text);
        library.check(major, minor).map(|()| text)
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if let Ok(library) = library() {
            // SAFETY: we own the handle, and it is not used again.
            unsafe { (library.release_name)(&mut 0, &mut self.0) };
        }
    }
}

/// Credentials for verifying tickets as a server, or for obtaining them as a client.
#[derive(Debug)]
pub(crate) struct Credentials(Handle);

// SAFETY: the library allows any thread to use a handle, but only one at a time. The type is not `Sync`, which ensures
// that.
unsafe impl Send for Credentials {}

impl Credentials {
    /// Acquires a server's credentials from a keytab. The library opens `replay_cache` only when it accepts a ticket.
    ///
    /// # Errors
    /// If the keytab is missing or has no key, or the library cannot be loaded or is older than version 1.18.
    pub(crate) fn of_keytab(keytab: &Path, replay_cache: &Path) -> Result<Credentials, GssError> {
        let mut cache_name = OsString::from("file2:");
        cache_name.push(replay_cache);
        let store = [(c"keytab", keytab.as_os_str()), (c"rcache", cache_name.as_os_str())];
        Credentials::acquire(None, GSS_C_ACCEPT, &store)
    }

    /// Acquires a client's credentials for `principal`, or for the first principal in the store. `store` locates the
    /// keys and tickets, using MIT's credential store keys. This may contact the KDC.
    ///
    /// # Errors
    /// If the store yields no ticket, or the library cannot be loaded.
    pub(crate) fn of_client(principal: Option<&str>, store: &[(&CStr, &OsStr)]) -> Result<Credentials, GssError> {
        Credentials::acquire(principal, GSS_C_INITIATE, store)
    }

    fn acquire(principal: Option<&str>, usage: c_int, store: &[(&CStr, &OsStr)]) -> Result<Credentials, GssError> {
        let library = library()?;
        let name = principal.map(Name::of).transpose()?;

        let mut values = Vec::new();
        for (_, value) in store {
            let value = CString::new(value.as_bytes())
                .map_err(|_| GssError("a path must not contain a NUL byte".to_owned()))?;
            values.push(value);
        }
        let mut pairs = Vec::new();
        for ((key, _), value) in store.iter().zip(&values) {
            pairs.push(Pair {
                key: key.as_ptr(),
                value: value.as_ptr(),
            });
        }

        let store = Pairs {
            count: pairs.len() as u32,
            elements: pairs.as_ptr(),
        };
        let store = if pairs.is_empty() {
            ptr::null()
        } else {
            &raw const store
        };

        let mut minor = 0;
        let mut credentials = ptr::null_mut();
        let name = name.as_ref().map_or(ptr::null_mut(), |name| name.0);
        // SAFETY: the name, `store` and everything that it points to outlive the call. The name, the store, the
        // mechanism set and the optional outputs may be null.
        let major = unsafe {
            let mechanisms = ptr::null_mut();
            let actual_mechanisms = ptr::null_mut();
            let time = ptr::null_mut();
            (library.acquire_cred_from)(
                &mut minor,
                name,
                GSS_C_INDEFINITE,
                mechanisms,
                usage,
                store,
                &mut credentials,
                actual_mechanisms,
                time,
            )
        };
        library.check(major, minor)?;
        Ok(Credentials(credentials))
    }
}

impl Drop for Credentials {
    fn drop(&mut self) {
        if let Ok(library) = library() {
            // SAFETY: we own the handle, and it is not used again.
            unsafe { (library.release_cred)(&mut 0, &mut self.0) };
        }
    }
}

/// A security context between a client and a server.
#[derive(Debug)]
pub(crate) struct Context {
    handle: Handle,
    /// The client's principal, once it is authenticated.
    peer: Option<String>,
}

// SAFETY: the library allows any thread to use a context, but only one at a time. The type is not `Sync`, which ensures
// that.
unsafe impl Send for Context {}

impl Default for Context {
    fn default() -> Context {
        Context {
            handle: ptr::null_mut(),
            peer: None,
        }
    }
}

impl Context {
    /// Returns the initial token, which contains a ticket for `server`. This may contact the KDC. Mutual authentication
    /// is not requested, because the server's signed offer soon proves its identity.
    ///
    /// # Errors
    /// If no ticket can be obtained.
    pub(crate) fn initiate(&mut self, credentials: &Credentials, server: &str) -> Result<Vec<u8>, GssError> {
        let library = library()?;
        let server = Name::of(server)?;
        let mut minor = 0;
        let mut token = empty_buffer();
        // SAFETY: `handle` is null or the value from the previous call, and the credentials and the name outlive the
        // call. A null argument selects the default or omits an output.
        let major = unsafe {
            let mechanism = ptr::null();
            let time = 0;
            let bindings = ptr::null_mut();
            let actual_mechanism = ptr::null_mut();
            let flags = ptr::null_mut();
            let lifetime = ptr::null_mut();
            (library.init_sec_context)(
                &mut minor,
                credentials.0,
                &mut self.handle,
                server.0,
                mechanism,
                GSS_C_INTEG_FLAG,
                time,
                bindings,
                ptr::null(),
                actual_mechanism,
                &mut token,
                flags,
                lifetime,
            )
        };
        let token = library.take_buffer(token);
        library.check(major, minor).map(|()| token)
    }

    /// Processes a client's token. Returns the token to send back, and whether the context is complete.
    ///
    /// # Errors
    /// If the token is not valid.
    pub(crate) fn accept(&mut self, credentials: &Credentials, token: &[u8]) -> Result<(Vec<u8>, bool), GssError> {
        let library = library()?;
        let mut minor = 0;
        let mut peer = ptr::null_mut();
        let mut output_token = empty_buffer();
        // SAFETY: `handle` is null or the value from the previous call, and `credentials` outlives the call. The null
        // arguments are optional.
        let major = unsafe {
            let bindings = ptr::null_mut();
            let mechanism = ptr::null_mut();
            let flags = ptr::null_mut();
            let time = ptr::null_mut();
            let delegated = ptr::null_mut();
            (library.accept_sec_context)(
                &mut minor,
                &mut self.handle,
                credentials.0,
                &input_buffer(token),
                bindings,
                &mut peer,
                mechanism,
                &mut output_token,
                flags,
                time,
                delegated,
            )
        };

        let output_token = library.take_buffer(output_token);
        let accepted = library.check(major, minor);
        if !peer.is_null() {
            // The library has just returned this name, and we must release it.
            self.peer = String::from_utf8(Name(peer).text()?).ok();
        }
        accepted?;
        Ok((output_token, major & GSS_S_CONTINUE_NEEDED == 0))
    }

    /// Returns the client's principal, as `name[/host]@REALM`.
    pub(crate) fn peer(&self) -> Option<&str> {
        self.peer.as_deref()
    }

    /// Signs a message.
    ///
    /// # Errors
    /// If the context is not established.
    pub(crate) fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        self.transform(message, |library, minor, input, output| {
            let encrypts = 0;
            let default_qop = 0;
            // SAFETY: `transform` checks that the context is not null, and the other pointers refer to its locals.
            unsafe {
                (library.wrap)(
                    minor,
                    self.handle,
                    encrypts,
                    default_qop,
                    input,
                    ptr::null_mut(),
                    output,
                )
            }
        })
    }

    /// Verifies a message that the peer has signed, and returns its contents.
    ///
    /// # Errors
    /// If the signature is not valid.
    pub(crate) fn unwrap(&self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        self.transform(message, |library, minor, input, output| {
            // SAFETY: `transform` checks that the context is not null, and the other pointers refer to its locals.
            unsafe { (library.unwrap)(minor, self.handle, input, output, ptr::null_mut(), ptr::null_mut()) }
        })
    }

    /// Passes `message` to `call`, which returns a major status, and returns the buffer that it has filled.
    fn transform(
        &self,
        message: &[u8],
        call: impl Fn(&Functions, &mut u32, &Buffer, &mut Buffer) -> u32,
    ) -> Result<Vec<u8>, GssError> {
        if self.handle.is_null() {
            return Err(GssError("the security context is not established".to_owned()));
        }
        let library = library()?;
        let mut minor = 0;
        let mut output = empty_buffer();
        let major = call(library, &mut minor, &input_buffer(message), &mut output);
        let output = library.take_buffer(output);
        library.check(major, minor).map(|()| output)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if let Ok(library) = library()
            && !self.handle.is_null()
        {
            // SAFETY: we own the handle, and it is not used again. The output token is optional.
            unsafe { (library.delete_sec_context)(&mut 0, &mut self.handle, ptr::null_mut()) };
        }
    }
}
