//! The parts of MIT's GSSAPI library (RFC 2744) that brokers and clients use, loaded at run time.
//!
//! Each library function is called in one place. Every allocation of the library is owned by a type that releases it on drop.
#![expect(unsafe_code, reason = "functions of a C library, found by name when it is loaded")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::Arc;
use std::time::Duration;

use libloading::Library;

/// The file that every Linux distribution has in its Kerberos packages.
const FILE: &str = "libgssapi_krb5.so.2";

/// The name type of a Kerberos principal: 1.2.840.113554.1.2.2.1.
const KERBEROS_NAME: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02, 0x01];
/// The type of a name that is written as `service@host`: 1.2.840.113554.1.2.1.4.
const SERVICE_NAME: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x01, 0x04];
/// The Kerberos mechanism: 1.2.840.113554.1.2.2.
const KERBEROS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x12, 0x01, 0x02, 0x02];

const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
/// The context flags that RFC 4752 requires of a client: mutual authentication, sequencing and integrity.
const CLIENT_FLAGS: u32 = 2 | 8 | 32;
const INDEFINITE: u32 = u32::MAX;
const CONTINUE_NEEDED: u32 = 1;
/// The status bits for calling errors and routine errors.
const ERRORS: u32 = 0xffff_0000;
/// Kinds of status for which there is a text: GSSAPI's own, and the mechanism's.
const STATUS_KINDS: [c_int; 2] = [1, 2];
/// Most lines of a text about one status.
const MAX_LINES: usize = 8;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const c_void,
}

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    entries: *const StoreEntry,
}

/// An opaque handle of the library.
type Handle = *mut c_void;

macro_rules! functions {
    ($($name:ident($($argument:ty),* $(,)?);)*) => {
        /// Pointers to the library functions that this crate uses.
        struct Functions {
            $($name: unsafe extern "C" fn($($argument),*) -> u32,)*
            /// Keeps the functions loaded.
            _library: Library,
        }

        impl Functions {
            fn of(library: Library) -> Result<Self, libloading::Error> {
                $(
                    // SAFETY: the type is the one that gssapi.h and gssapi_ext.h declare for this name.
                    let $name = *unsafe { library.get::<unsafe extern "C" fn($($argument),*) -> u32>(stringify!($name)) }?;
                )*
                Ok(Self { $($name,)* _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle);
    gss_display_name(*mut u32, Handle, *mut Buffer, *mut *const Oid);
    gss_canonicalize_name(*mut u32, Handle, *const Oid, *mut Handle);
    gss_release_name(*mut u32, *mut Handle);
    gss_acquire_cred_from(
        *mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut Handle, *mut u32
    );
    gss_acquire_cred_with_password(
        *mut u32, Handle, *const Buffer, u32, *const OidSet, c_int, *mut Handle, *mut Handle, *mut u32
    );
    gss_inquire_cred(*mut u32, Handle, *mut Handle, *mut u32, *mut c_int, *mut Handle);
    gss_release_cred(*mut u32, *mut Handle);
    gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, *const c_void, *const Buffer, *mut *const Oid,
        *mut Buffer, *mut u32, *mut u32
    );
    gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const Buffer, *const c_void, *mut Handle, *mut *const Oid, *mut Buffer,
        *mut u32, *mut u32, *mut Handle
    );
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer);
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer);
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32);
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer);
    gss_release_buffer(*mut u32, *mut Buffer);
}

/// The library's error for a failed call.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct GssError {
    text: String,
    /// The Kerberos error code.
    pub(crate) minor: u32,
}

/// The library.
#[derive(Clone)]
pub(crate) struct Gss(Arc<Functions>);

impl Gss {
    /// Loads the library.
    ///
    /// # Errors
    /// The library is not installed, or is too old.
    pub(crate) fn load() -> Result<Self, libloading::Error> {
        // SAFETY: the library's initializers only prepare its own tables.
        let library = unsafe { Library::new(FILE) }?;
        Ok(Self(Arc::new(Functions::of(library)?)))
    }

    /// Opens the key of `principal` in `keytab`, for one login.
    pub(crate) fn credential(&self, keytab: &Path, principal: &str) -> Result<Credential, GssError> {
        let file = CString::new(keytab.as_os_str().as_encoded_bytes()).unwrap_or_default();
        let entry = StoreEntry { key: c"keytab".as_ptr(), value: file.as_ptr() };
        let store = Store { count: 1, entries: &raw const entry };
        let name = self.import_name(principal)?;
        let mut credential = Credential { gss: self.clone(), handle: null_mut() };
        // SAFETY: the pointers lead to locals that outlive the call; null selects a default or omits a result.
        self.check(|minor| unsafe {
            (self.0.gss_acquire_cred_from)(
                minor,
                name.handle,
                INDEFINITE,
                null(),
                ACCEPT,
                &raw const store,
                &raw mut credential.handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }

    /// Opens a client's tickets. `store` names the ticket cache or the client keytab; the library's defaults apply if it is empty.
    /// With a keytab, the call requests a new ticket from the KDC when half of the old ticket's lifetime has passed.
    pub(crate) fn client_credential(
        &self,
        principal: Option<&str>,
        store: &[(&CStr, CString)],
    ) -> Result<Credential, GssError> {
        let entries: Vec<_> = store
            .iter()
            .map(|(key, value)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() })
            .collect();
        let store = Store { count: entries.len() as u32, entries: entries.as_ptr() };
        let name = principal.map(|principal| self.import_name(principal)).transpose()?;
        let mechanism = oid(KERBEROS);
        let mechanisms = OidSet { count: 1, elements: &raw const mechanism };
        let mut credential = Credential { gss: self.clone(), handle: null_mut() };
        // SAFETY: the pointers lead to locals and arguments that outlive the call; null selects a default or omits a result.
        self.check(|minor| unsafe {
            (self.0.gss_acquire_cred_from)(
                minor,
                name.as_ref().map_or(null_mut(), |name| name.handle),
                INDEFINITE,
                &raw const mechanisms,
                INITIATE,
                if entries.is_empty() { null() } else { &raw const store },
                &raw mut credential.handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }

    /// Requests a ticket from the KDC with a password. The ticket is stored in a private cache in memory, which is destroyed with
    /// the credential.
    pub(crate) fn password_credential(
        &self,
        principal: &str,
        password: &str,
    ) -> Result<Credential, GssError> {
        let (name, password, mechanism) =
            (self.import_name(principal)?, input(password.as_bytes()), oid(KERBEROS));
        // Each further mechanism would repeat the request, and a wrong password would count several times towards a lockout.
        let mechanisms = OidSet { count: 1, elements: &raw const mechanism };
        let mut credential = Credential { gss: self.clone(), handle: null_mut() };
        // SAFETY: the pointers lead to locals and arguments that outlive the call; null omits a result.
        self.check(|minor| unsafe {
            (self.0.gss_acquire_cred_with_password)(
                minor,
                name.handle,
                &raw const password,
                INDEFINITE,
                &raw const mechanisms,
                INITIATE,
                &raw mut credential.handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }

    /// The `default_realm` of krb5.conf, if there is one.
    pub(crate) fn default_realm(&self) -> Option<String> {
        let text = self.full_name("anyone").ok()?;
        text.rsplit_once('@').map(|(_, realm)| realm.to_owned()).filter(|realm| !realm.is_empty())
    }

    /// Completes a principal that has no realm with the default realm.
    pub(crate) fn full_name(&self, principal: &str) -> Result<String, GssError> {
        let (short, mechanism) = (self.import_name(principal)?, oid(KERBEROS));
        let mut full = Name { gss: self.clone(), handle: null_mut() };
        // SAFETY: the pointers lead to locals that outlive the call, and the name is released on drop.
        let completed = self.check(|minor| unsafe {
            (self.0.gss_canonicalize_name)(minor, short.handle, &raw const mechanism, &raw mut full.handle)
        });
        completed.and_then(|_| full.text())
    }

    fn import_name(&self, principal: &str) -> Result<Name, GssError> {
        self.import(principal, KERBEROS_NAME)
    }

    /// The name of a service on a host. The library finds its realm, and may resolve the host's name, as krb5.conf specifies.
    pub(crate) fn service_name(&self, service: &str, host: &str) -> Result<Name, GssError> {
        self.import(&format!("{service}@{host}"), SERVICE_NAME)
    }

    fn import(&self, text: &str, kind: &'static [u8]) -> Result<Name, GssError> {
        let (text, kind) = (input(text.as_bytes()), oid(kind));
        let mut name = Name { gss: self.clone(), handle: null_mut() };
        // SAFETY: the pointers lead to locals that outlive the call, and the name is released on drop.
        self.check(|minor| unsafe {
            (self.0.gss_import_name)(minor, &raw const text, &raw const kind, &raw mut name.handle)
        })?;
        Ok(name)
    }

    /// Calls a library function, and returns its status or its error.
    fn check(&self, call: impl FnOnce(*mut u32) -> u32) -> Result<u32, GssError> {
        let mut minor = 0;
        let major = call(&raw mut minor);
        if major & ERRORS == 0 {
            return Ok(major);
        }
        let texts =
            STATUS_KINDS.into_iter().zip([major, minor]).flat_map(|(kind, status)| self.texts(kind, status));
        Err(GssError { text: texts.collect::<Vec<_>>().join(": "), minor })
    }

    fn texts(&self, kind: c_int, status: u32) -> Vec<String> {
        let (mechanism, mut more, mut texts) = (oid(KERBEROS), 0, Vec::new());
        while texts.len() < MAX_LINES {
            let (mut text, mut minor) = (self.output(), 0);
            // SAFETY: the pointers lead to locals that outlive the call, and the text is released on drop.
            let major = unsafe {
                (self.0.gss_display_status)(
                    &raw mut minor,
                    status,
                    kind,
                    &raw const mechanism,
                    &raw mut more,
                    &raw mut text.buffer,
                )
            };
            if major & ERRORS != 0 {
                break;
            }
            texts.push(String::from_utf8_lossy(&text.to_vec()).into_owned());
            if more == 0 {
                break;
            }
        }
        texts
    }

    fn output(&self) -> Output {
        Output { gss: self.clone(), buffer: Buffer { length: 0, value: null_mut() } }
    }
}

fn oid(bytes: &'static [u8]) -> Oid {
    Oid { length: bytes.len() as u32, elements: bytes.as_ptr().cast() }
}

/// Bytes that the library reads during one call.
fn input(bytes: &[u8]) -> Buffer {
    Buffer { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
}

/// Bytes that the library allocated.
struct Output {
    gss: Gss,
    buffer: Buffer,
}

impl Output {
    fn to_vec(&self) -> Vec<u8> {
        if self.buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has initialized this many bytes, and they are released only on drop.
        unsafe { std::slice::from_raw_parts(self.buffer.value.cast::<u8>(), self.buffer.length) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty, or the library allocated it.
        unsafe { (self.gss.0.gss_release_buffer)(&mut 0, &raw mut self.buffer) };
    }
}

/// A principal in the library's internal form.
pub(crate) struct Name {
    gss: Gss,
    handle: Handle,
}

// SAFETY: the library binds no handle to a thread, and a name has one owner.
unsafe impl Send for Name {}

impl Name {
    fn text(&self) -> Result<String, GssError> {
        let mut text = self.gss.output();
        // SAFETY: the library made the name, and the text is released on drop.
        self.gss.check(|minor| unsafe {
            (self.gss.0.gss_display_name)(minor, self.handle, &raw mut text.buffer, null_mut())
        })?;
        Ok(String::from_utf8_lossy(&text.to_vec()).into_owned())
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library created the handle, and this value is its only owner.
            unsafe { (self.gss.0.gss_release_name)(&mut 0, &raw mut self.handle) };
        }
    }
}

/// The key of a service, or the tickets of a client.
pub(crate) struct Credential {
    gss: Gss,
    handle: Handle,
}

// SAFETY: the library binds no handle to a thread.
unsafe impl Send for Credential {}
// SAFETY: the library locks a credential while it uses it. Unlike a context, a credential may be shared between threads.
unsafe impl Sync for Credential {}

impl Credential {
    /// The client's principal, and the remaining lifetime of its ticket.
    pub(crate) fn describe(&self) -> Result<(String, Duration), GssError> {
        let (mut name, mut seconds) = (Name { gss: self.gss.clone(), handle: null_mut() }, 0_u32);
        // SAFETY: the pointers lead to locals that outlive the call, and the name is released on drop.
        self.gss.check(|minor| unsafe {
            (self.gss.0.gss_inquire_cred)(
                minor,
                self.handle,
                &raw mut name.handle,
                &raw mut seconds,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((name.text()?, Duration::from_secs(seconds.into())))
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library created the handle, and this value is its only owner.
            unsafe { (self.gss.0.gss_release_cred)(&mut 0, &raw mut self.handle) };
        }
    }
}

/// The security context between a client and a service.
pub(crate) struct Context {
    credential: Arc<Credential>,
    handle: Handle,
}

// SAFETY: the library binds no handle to a thread, and a context has one owner.
unsafe impl Send for Context {}

/// The answer to a client's token.
pub(crate) struct Accepted {
    /// The token to send to the client, unless it is empty.
    pub(crate) reply: Vec<u8>,
    /// The client's principal, once it is proven.
    pub(crate) client: Option<String>,
}

impl Context {
    pub(crate) fn new(credential: impl Into<Arc<Credential>>) -> Self {
        Self { credential: credential.into(), handle: null_mut() }
    }

    fn gss(&self) -> &Gss {
        &self.credential.gss
    }

    /// Processes the client's next token. This reads the keytab, and records the ticket in the replay cache.
    pub(crate) fn accept(&mut self, token: &[u8]) -> Result<Accepted, GssError> {
        let gss = self.gss().clone();
        let token = input(token);
        let mut client = Name { gss: gss.clone(), handle: null_mut() };
        let mut reply = gss.output();
        // SAFETY: the pointers lead to locals that outlive the call or to this context's handle; null omits a result. The name,
        // the reply and the context are released on drop.
        let status = gss.check(|minor| unsafe {
            (gss.0.gss_accept_sec_context)(
                minor,
                &raw mut self.handle,
                self.credential.handle,
                &raw const token,
                null(),
                &raw mut client.handle,
                null_mut(),
                &raw mut reply.buffer,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        if status & CONTINUE_NEEDED != 0 {
            return Ok(Accepted { reply: reply.to_vec(), client: None });
        }
        Ok(Accepted { reply: reply.to_vec(), client: Some(client.text()?) })
    }

    /// Processes the service's next token, which is empty in the first call. Returns the token for the service, and whether the
    /// service has proved its identity. The first call may request a ticket from the KDC.
    pub(crate) fn initiate(&mut self, service: &Name, token: &[u8]) -> Result<(Vec<u8>, bool), GssError> {
        let gss = self.gss().clone();
        let (token, mechanism, mut reply) = (input(token), oid(KERBEROS), gss.output());
        // SAFETY: the pointers lead to locals that outlive the call or to this context's handle; null selects a default or omits a
        // result. The reply and the context are released on drop.
        let status = gss.check(|minor| unsafe {
            (gss.0.gss_init_sec_context)(
                minor,
                self.credential.handle,
                &raw mut self.handle,
                service.handle,
                &raw const mechanism,
                CLIENT_FLAGS,
                0,
                null(),
                &raw const token,
                null_mut(),
                &raw mut reply.buffer,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((reply.to_vec(), status & CONTINUE_NEEDED == 0))
    }

    /// Signs a message for the peer.
    pub(crate) fn wrap(&self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let (message, mut wrapped) = (input(message), self.gss().output());
        // SAFETY: the pointers lead to locals that outlive the call, and the result is released on drop.
        self.gss().check(|minor| unsafe {
            (self.gss().0.gss_wrap)(
                minor,
                self.handle,
                0,
                0,
                &raw const message,
                null_mut(),
                &raw mut wrapped.buffer,
            )
        })?;
        Ok(wrapped.to_vec())
    }

    /// Verifies a message from the peer, and removes its signature.
    pub(crate) fn unwrap(&self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let (message, mut plain) = (input(message), self.gss().output());
        // SAFETY: as in `wrap`.
        self.gss().check(|minor| unsafe {
            (self.gss().0.gss_unwrap)(
                minor,
                self.handle,
                &raw const message,
                &raw mut plain.buffer,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(plain.to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library created the handle, and this value is its only owner.
            unsafe { (self.gss().0.gss_delete_sec_context)(&mut 0, &raw mut self.handle, null_mut()) };
        }
    }
}
