//! The border between Rust and PostgreSQL's errors, in both directions.
//!
//! PostgreSQL raises errors with longjmp, which must never cross a Rust frame. Rust panics, which
//! must never unwind into C. So a call into PostgreSQL that can raise goes through a shim function,
//! and returns a [`Result`] ([`call`]). Every function that PostgreSQL calls is wrapped in
//! [`boundary`]. It raises an error only when everything that Rust owned is gone.

use super::sys;
use nix::libc;
use std::ffi::{CStr, CString, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{fmt, ptr};

/// An error on its way to the client.
#[derive(Debug)]
pub enum PgError {
    /// An error of PostgreSQL, which the shim caught. It is raised again unchanged. It lies in the
    /// memory context that was current at the call.
    Caught(Caught),
    /// An error made in Rust.
    Raised(Box<Raised>),
}

/// A copy of an `ErrorData`.
pub struct Caught(*mut sys::ErrorData);

/// An error made in Rust.
#[derive(Debug, Clone)]
pub struct Raised {
    /// SQLSTATE, five characters.
    pub sqlstate: &'static str,
    /// Primary message: what failed, and on which object.
    pub message: String,
    /// DETAIL: the facts, with the names of objects.
    pub detail: Option<String>,
    /// HINT: what the user can do.
    pub hint: Option<String>,
}

/// Result of anything that may fail with a PostgreSQL error.
pub type Result<T> = std::result::Result<T, PgError>;

impl PgError {
    /// Wraps an error that the shim has caught and cleaned up after.
    ///
    /// # Safety
    /// `edata` must live as long as this error is used.
    pub(super) unsafe fn caught(edata: *mut sys::ErrorData) -> PgError {
        PgError::Caught(Caught(edata))
    }

    /// An error with a message only.
    #[must_use]
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        assert!(sqlstate.len() == 5, "an SQLSTATE has five characters");
        PgError::Raised(Box::new(Raised {
            sqlstate,
            message: message.into(),
            detail: None,
            hint: None,
        }))
    }

    /// Adds a DETAIL to an error of ours.
    #[must_use]
    pub fn detail(mut self, text: impl Into<String>) -> Self {
        if let PgError::Raised(raised) = &mut self {
            raised.detail = Some(text.into());
        }
        self
    }

    /// Adds a HINT to an error of ours.
    #[must_use]
    pub fn hint(mut self, text: impl Into<String>) -> Self {
        if let PgError::Raised(raised) = &mut self {
            raised.hint = Some(text.into());
        }
        self
    }

    /// SQLSTATE of the error.
    #[must_use]
    pub fn sqlstate(&self) -> String {
        match self {
            PgError::Raised(raised) => raised.sqlstate.to_owned(),
            PgError::Caught(caught) => {
                // SAFETY: the shim filled it in. It lives as long as its memory context, and the
                // caller is still in that context.
                let code = unsafe { (*caught.0).sqlerrcode };
                unpack_sqlstate(code.cast_unsigned())
            }
        }
    }

    /// Primary message of the error.
    #[must_use]
    pub fn message(&self) -> String {
        match self {
            PgError::Raised(raised) => raised.message.clone(),
            PgError::Caught(caught) => {
                // SAFETY: as in `sqlstate`; the message is a C string or null.
                let message = unsafe { (*caught.0).message };
                if message.is_null() {
                    return String::new();
                }
                // SAFETY: not null, see above.
                unsafe { CStr::from_ptr(message) }
                    .to_string_lossy()
                    .into_owned()
            }
        }
    }
}

impl fmt::Display for PgError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message(), self.sqlstate())
    }
}

impl fmt::Debug for Caught {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Caught")
    }
}

/// Calls a shim function. If it returns 0, its answer is in `out`; otherwise the error is in
/// `edata`.
///
/// `init` is the initial value of `out`. Only `Copy` data crosses the border.
pub fn call<T: Copy>(
    init: T,
    shim: impl FnOnce(*mut T, *mut *mut sys::ErrorData) -> c_int,
) -> Result<T> {
    let mut out = init;
    let mut edata: *mut sys::ErrorData = ptr::null_mut();
    if shim(&raw mut out, &raw mut edata) == 0 {
        Ok(out)
    } else {
        Err(PgError::Caught(Caught(edata)))
    }
}

/// Calls a shim function that has no answer.
pub fn call0(shim: impl FnOnce(*mut *mut sys::ErrorData) -> c_int) -> Result<()> {
    call((), |_, edata| shim(edata))
}

/// CHECK_FOR_INTERRUPTS: serves cancel, termination and all other interrupts.
pub fn check_interrupts() -> Result<()> {
    // SAFETY: the shim has no other precondition than running in a process of the server.
    call0(|e| unsafe { sys::pgr_shim_check_interrupts(e) })
}

/// Wraps the body of a function that PostgreSQL calls. An error or a panic of `body` is raised as a
/// PostgreSQL error when nothing of Rust is left on the stack. In a critical section, PostgreSQL
/// turns it into a PANIC.
pub fn boundary<T: Copy>(body: impl FnOnce() -> Result<T>) -> T {
    match run(body) {
        Outcome::Done(value) => value,
        // Only `Copy` data is alive from here on.
        // SAFETY: `run` made the pointers for this call, which is the only one.
        Outcome::Throw(c) => unsafe {
            sys::pgr_shim_throw(c.sqlstate, c.message, c.detail, c.hint)
        },
        // SAFETY: the shim's guard made the ErrorData.
        Outcome::Rethrow(edata) => unsafe { sys::pgr_shim_rethrow(edata) },
    }
}

/// Like [`boundary`], for places where PostgreSQL can't handle an error, such as after the commit
/// point. A panic leads to a crash restart, and recovery brings the server back to the group's
/// history.
pub fn boundary_nofail<T: Copy>(body: impl FnOnce() -> T) -> T {
    match catch_unwind(AssertUnwindSafe(body)) {
        Ok(value) => value,
        Err(panic) => {
            eprintln!("PANIC:  postgres_r: {}", panic_text(panic.as_ref()));
            std::process::abort()
        }
    }
}

#[derive(Clone, Copy)]
struct Throw {
    sqlstate: *const c_char,
    message: *const c_char,
    detail: *const c_char,
    hint: *const c_char,
}

#[derive(Clone, Copy)]
enum Outcome<T: Copy> {
    Done(T),
    Throw(Throw),
    Rethrow(*mut sys::ErrorData),
}

#[inline(never)]
fn run<T: Copy>(body: impl FnOnce() -> Result<T>) -> Outcome<T> {
    match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(value)) => Outcome::Done(value),
        Ok(Err(PgError::Caught(caught))) => Outcome::Rethrow(caught.0),
        Ok(Err(PgError::Raised(raised))) => Outcome::Throw(into_c(*raised)),
        Err(panic) => Outcome::Throw(into_c(Raised {
            sqlstate: "XX000",
            message: format!("postgres_r panicked: {}", panic_text(panic.as_ref())),
            detail: None,
            hint: None,
        })),
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "unknown panic".to_owned())
}

/// Makes strings for `pgr_shim_throw`, which frees them. So they come from malloc.
fn into_c(raised: Raised) -> Throw {
    fn text(s: &str) -> *const c_char {
        let c = CString::new(s.replace('\0', "?")).expect("no NUL is left");
        // SAFETY: strdup copies a valid C string.
        let copy = unsafe { libc::strdup(c.as_ptr()) };
        assert!(!copy.is_null(), "out of memory");
        copy
    }
    Throw {
        sqlstate: text(raised.sqlstate),
        message: text(&raised.message),
        detail: raised.detail.as_deref().map_or(ptr::null(), text),
        hint: raised.hint.as_deref().map_or(ptr::null(), text),
    }
}

/// Packs an SQLSTATE as `MAKE_SQLSTATE` does.
#[must_use]
pub const fn pack_sqlstate(sqlstate: &str) -> u32 {
    let (bytes, mut packed) = (sqlstate.as_bytes(), 0);
    let mut at = bytes.len();
    while at > 0 {
        at -= 1;
        packed = packed << 6 | (bytes[at].wrapping_sub(b'0') & 0x3f) as u32;
    }
    packed
}

/// Reverses [`pack_sqlstate`]: each character takes six bits and counts from '0' (elog.h).
#[must_use]
pub fn unpack_sqlstate(packed: u32) -> String {
    let character = |at: u32| char::from((packed >> (6 * at) & 0x3f) as u8 + b'0');
    (0..5).map(character).collect()
}

/// Replaces the default panic hook, whose symbolised backtrace costs 0.2 s for each panic.
/// [`boundary`] reports the panic. Call this once in each process.
pub fn install_panic_hook() {
    std::panic::set_hook(Box::new(|info| {
        if let Some(at) = info.location() {
            eprintln!("postgres_r: panic at {at}");
        }
    }));
}

/// The error for a state that should be impossible.
pub fn internal(message: impl Into<String>) -> PgError {
    PgError::new("XX000", message)
}
