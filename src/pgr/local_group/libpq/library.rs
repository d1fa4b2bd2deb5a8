//! Finds libpq, and declares its functions as libpq-fe.h does.
#![expect(unsafe_code, reason = "a C library")]

use super::{Error, Result};
use libloading::Library;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;
use std::sync::OnceLock;

const FILE: &str = "libpq.so.5";

#[repr(C)]
pub(super) struct PGconn([u8; 0]);

#[repr(C)]
pub(super) struct PGresult([u8; 0]);

#[repr(C)]
pub(super) struct PQconninfoOption {
    keyword: *const c_char,
    envvar: *const c_char,
    compiled: *const c_char,
    val: *const c_char,
    label: *const c_char,
    dispchar: *const c_char,
    dispsize: c_int,
}

type NoticeProcessor = extern "C" fn(*mut c_void, *const c_char);

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        /// The loaded library.
        #[expect(non_snake_case, reason = "libpq's names")]
        pub struct Libpq {
            $(pub(super) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: Library,
        }

        impl Libpq {
            fn open(file: &Path) -> std::result::Result<Libpq, libloading::Error> {
                // SAFETY: libpq and the libraries that it needs ask nothing of a program that loads
                // them.
                let library = unsafe { Library::new(file) }?;
                Ok(Libpq {
                    // SAFETY: the type is that of libpq-fe.h, and the library stays loaded as long
                    // as the pointer exists.
                    $($name: *unsafe { library.get(stringify!($name).as_bytes()) }?,)*
                    _library: library,
                })
            }
        }
    };
}

functions! {
    PQconninfoParse(*const c_char, *mut *mut c_char) -> *mut PQconninfoOption;
    PQconndefaults() -> *mut PQconninfoOption;
    PQconninfo(*mut PGconn) -> *mut PQconninfoOption;
    PQconninfoFree(*mut PQconninfoOption);
    PQping(*const c_char) -> c_int;
    PQconnectStart(*const c_char) -> *mut PGconn;
    PQreset(*mut PGconn);
    PQsetErrorVerbosity(*mut PGconn, c_int) -> c_int;
    PQfinish(*mut PGconn);
    PQstatus(*const PGconn) -> c_int;
    PQerrorMessage(*const PGconn) -> *const c_char;
    PQconnectionNeedsPassword(*const PGconn) -> c_int;
    PQhost(*const PGconn) -> *const c_char;
    PQhostaddr(*const PGconn) -> *const c_char;
    PQport(*const PGconn) -> *const c_char;
    PQpass(*const PGconn) -> *const c_char;
    PQsetNoticeProcessor(*mut PGconn, NoticeProcessor, *mut c_void) -> Option<NoticeProcessor>;
    PQexec(*mut PGconn, *const c_char) -> *mut PGresult;
    PQgetResult(*mut PGconn) -> *mut PGresult;
    PQgetCopyData(*mut PGconn, *mut *mut c_char, c_int) -> c_int;
    PQresultStatus(*const PGresult) -> c_int;
    PQresultErrorField(*const PGresult, c_int) -> *const c_char;
    PQntuples(*const PGresult) -> c_int;
    PQnfields(*const PGresult) -> c_int;
    PQgetisnull(*const PGresult, c_int, c_int) -> c_int;
    PQgetvalue(*const PGresult, c_int, c_int) -> *const c_char;
    PQclear(*mut PGresult);
    PQfreemem(*mut c_void);
}

impl Libpq {
    /// Loads the library that belongs to a folder of programs, or else the system's. A process
    /// keeps the first one.
    pub fn beside(bin: &Path) -> Result<&'static Libpq> {
        static LOADED: OnceLock<Result<Libpq>> = OnceLock::new();
        let load = || {
            Libpq::open(&bin.join("../lib").join(FILE)).or_else(|own| {
                Libpq::open(Path::new(FILE))
                    .map_err(|system| Error::new(format!("there is no libpq: {own}; {system}")))
            })
        };
        LOADED.get_or_init(load).as_ref().map_err(Clone::clone)
    }

    /// Returns the options that have a value, and frees the array. Null gives none.
    ///
    /// # Safety
    /// `options` is null, or an array from this library that nobody uses afterwards.
    pub(super) unsafe fn take(&self, options: *mut PQconninfoOption) -> Vec<(String, String)> {
        let (mut found, mut next) = (Vec::new(), options);
        // SAFETY: the array ends with an option without a keyword, and its strings live until it is
        // freed.
        unsafe {
            while let Some(option) = next.as_ref()
                && let Some(keyword) = text(option.keyword)
            {
                found.extend(text(option.val).map(|value| (keyword, value)));
                next = next.add(1);
            }
            (self.PQconninfoFree)(options);
        }
        found
    }
}

/// Copies a C string.
///
/// # Safety
/// `string` is null, or ends with a zero byte.
pub(super) unsafe fn text(string: *const c_char) -> Option<String> {
    // SAFETY: by the caller.
    (!string.is_null()).then(|| unsafe { CStr::from_ptr(string) }.to_string_lossy().into())
}

pub(super) fn c_string(text: &str) -> Result<CString> {
    CString::new(text).map_err(Error::new)
}
