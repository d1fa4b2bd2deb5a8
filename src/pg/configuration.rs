//! PostgreSQL's parameters, its parsers of `pg_hba.conf` and `pg_ident.conf`, and its reload.

use super::guard::{self, Result};
use super::sys;
use super::text::{c_string, optional};
use pgr_core::datadir::configuration::{FOLDER, File};
use std::ffi::{CStr, CString, c_char, c_int};
use std::ptr;

const _: () = assert!(matches!(
    sys::PGR_GROUP_SETTINGS_FILE,
    b"pg_group.config/postgresql.conf\0"
));

/// The present name of a parameter in lower case, and its category if this process knows it.
#[must_use]
pub fn describe(name: &CStr) -> (Vec<u8>, String) {
    let (mut present, mut category) = (name.as_ptr(), c"".as_ptr());
    // SAFETY: the shim leaves the C strings, or puts others there that outlive this function.
    let (present, category) = unsafe {
        sys::pgr_shim_describe_setting(name.as_ptr(), &raw mut present, &raw mut category);
        (CStr::from_ptr(present), CStr::from_ptr(category))
    };
    let category = category.to_string_lossy().into_owned();
    (present.to_bytes().to_ascii_lowercase(), category)
}

/// The elements of a value such as that of `shared_preload_libraries`.
pub fn libraries(value: &CStr) -> Result<Vec<CString>> {
    let mut all = Vec::new();
    loop {
        // SAFETY: a C string and a live local.
        let next = guard::call(ptr::null(), |out, e| unsafe {
            sys::pgr_shim_nth_library(value.as_ptr(), all.len() as c_int, out, e)
        })?;
        // SAFETY: null, or a C string in the current memory context.
        match unsafe { optional(next) } {
            Some(name) => all.push(name.to_owned()),
            None => return Ok(all),
        }
    }
}

/// The group's file that goes with the file which the server reads under this name.
#[must_use]
pub fn rules_for(filename: &CStr) -> Option<File> {
    // SAFETY: compares pointers.
    let is_it = |is_hba| unsafe { sys::pgr_shim_is_rules_file(filename.as_ptr(), is_hba) };
    [File::Hba, File::Ident]
        .into_iter()
        .find(|file| is_it(*file == File::Hba))
}

/// The lines of an authentication file that the server has just split into tokens.
pub struct Lines {
    list: *mut *mut sys::List,
    level: c_int,
}

impl Lines {
    /// # Safety
    /// The arguments are those of `pgr_add_group_rules`, which has not returned.
    #[must_use]
    pub unsafe fn new(list: *mut *mut sys::List, level: c_int) -> Lines {
        Lines { list, level }
    }

    /// Removes the lines of `pg_hba.conf` that are about connections over TCP.
    pub fn drop_hosts(&mut self) {
        // SAFETY: see `new`.
        unsafe { sys::pgr_shim_drop_host_rules(self.list) };
    }

    /// Appends the content of one of the group's files, which must not be empty.
    pub fn add(&mut self, file: File, text: &[u8]) -> Result<()> {
        let (name, start) = (place(file)?, text.as_ptr().cast::<c_char>());
        // SAFETY: see `new`; the texts outlive the call.
        guard::call0(|e| unsafe {
            sys::pgr_shim_add_rules(name.as_ptr(), start, text.len(), self.list, self.level, e)
        })
    }

    /// Appends an error, so that none of the lines is loaded.
    pub fn add_error(&mut self, file: File, message: &str) -> Result<()> {
        let (name, message) = (place(file)?, c_string(message)?);
        // SAFETY: see `new`; the texts outlive the call.
        guard::call0(|e| unsafe {
            sys::pgr_shim_add_wrong_rule(name.as_ptr(), message.as_ptr(), self.list, self.level, e)
        })
    }
}

fn place(file: File) -> Result<CString> {
    c_string(&format!("{FOLDER}/{}", file.name()))
}

/// Fails unless the server could load this text as that file. Returns the number of its rules.
pub fn check_rules(file: File, text: &[u8]) -> Result<c_int> {
    if text.is_empty() {
        return Ok(0);
    }
    let (name, start) = (c_string(file.name())?, text.as_ptr().cast::<c_char>());
    // SAFETY: texts that outlive the call, and a live local.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_check_rules(name.as_ptr(), file == File::Hba, start, text.len(), out, e)
    })
}

/// Loads these rules again, in a client's process before it is authenticated. Returns false if they
/// have an error, which is logged.
pub fn load_rules(file: File) -> Result<bool> {
    // SAFETY: such a process still has the postmaster's memory context.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_load_rules(file == File::Hba, out, e)
    })
}

/// Whether this process has a client that has not come by a Unix socket.
#[must_use]
pub fn client_uses_tcp() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_client_uses_tcp() }
}

/// Writes and flushes a WAL record with this data, which redo gives to `pgr_redo_configuration`.
pub fn log(record: &[u8]) -> Result<()> {
    // SAFETY: bytes that outlive the call.
    guard::call0(|e| unsafe {
        sys::pgr_shim_log_configuration(record.as_ptr().cast(), record.len(), e)
    })
}

/// Has the whole server read its configuration again, soon.
pub fn reload_server() {
    // SAFETY: sends a signal.
    unsafe { sys::pgr_shim_reload_server() };
}

/// Has this session do so before its next statement.
pub fn reload_session() {
    // SAFETY: sets a variable of this process.
    unsafe { sys::pgr_shim_reload_session() };
}

/// Whether a reload can set up TLS with the present settings and files. The cause of a failure is
/// logged. It fails for a role that may not read all settings.
pub fn can_load_tls() -> Result<bool> {
    // SAFETY: a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_can_load_tls(out, e)
    })
}

/// The parameters of this server's next start, given this content of the group's file.
pub struct NextStart<'a>(pub &'a [u8]);

impl NextStart<'_> {
    fn value(&self, name: &CStr) -> Result<sys::PgrNextValue> {
        let empty = sys::PgrNextValue {
            text: ptr::null(),
            number: 0,
        };
        // SAFETY: texts that outlive the call, and a live local.
        guard::call(empty, |out, e| unsafe {
            sys::pgr_shim_next_setting(name.as_ptr(), self.0.as_ptr().cast(), self.0.len(), out, e)
        })
    }

    /// An integer in its unit, a Boolean, or the number of a choice.
    pub fn number(&self, name: &CStr) -> Result<i64> {
        Ok(self.value(name)?.number.into())
    }

    /// A string.
    pub fn text(&self, name: &CStr) -> Result<CString> {
        // SAFETY: null, or a C string in the current memory context.
        Ok(unsafe { optional(self.value(name)?.text) }
            .unwrap_or_default()
            .to_owned())
    }

    /// Whether OpenSSL takes this list of ciphers or groups.
    pub fn suits_tls(&self, name: &CStr) -> Result<bool> {
        let value = self.text(name)?;
        // SAFETY: C strings that outlive the call, which raises nothing.
        Ok(unsafe { sys::pgr_shim_tls_accepts(name.as_ptr(), value.as_ptr()) })
    }
}
