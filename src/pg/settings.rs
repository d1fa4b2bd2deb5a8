//! The settings of a session, for the work that other members do for it. `shim_settings.c` lists
//! those that stay with their member.

use super::guard::{self, Result};
use super::{list, sys, withheld};
use pgr_core::codec::Codec;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int};

/// Assignments of the form `name=value`, by their names.
#[derive(Clone, Default, Debug)]
pub struct Settings(BTreeMap<Vec<u8>, CString>);

/// A `!` before the name marks a privileged assignment, and is no part of the name.
fn name(assignment: &CStr) -> &[u8] {
    let bytes = assignment.to_bytes();
    let bytes = bytes.trim_prefix(b"!");
    bytes.split(|byte| *byte == b'=').next().unwrap_or_default()
}

/// What other members do with a table or an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// They compute entries of indexes, or statistics.
    Computing(u32),
    /// They only remove dead rows and entries.
    Cleaning(u32),
}

impl Purpose {
    /// Whether that may run code of a user or an extension.
    fn runs_foreign_code(self) -> Result<bool> {
        let (Purpose::Computing(relation) | Purpose::Cleaning(relation)) = self;
        let computes = self == Purpose::Computing(relation);
        // SAFETY: in a transaction.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_runs_foreign_code(relation, computes, out, e)
        })
    }
}

impl Settings {
    /// Those of this session. Custom parameters may be secrets, and the group log stores what
    /// travels. So they go only where code may read them. This session's own work then can't read
    /// the others, so all members compute the same.
    pub fn of_session(purpose: Purpose) -> Result<Settings> {
        let (Purpose::Computing(relation) | Purpose::Cleaning(relation)) = purpose;
        let (mut all, custom) = (std::ptr::null_mut(), purpose.runs_foreign_code()?);
        withheld::settle()?;
        let needless = custom.then(|| withheld::needless(relation)).transpose()?;
        let needless = needless.unwrap_or_default();
        // SAFETY: writes to a live local.
        guard::call0(|e| unsafe { sys::pgr_shim_settings(custom, &raw mut all, e) })?;
        let mut settings = Settings::default();
        // SAFETY: the shim returns a list of C strings.
        (unsafe { list::texts(all) }.iter()).for_each(|assignment| settings.add(assignment));
        for name in &needless {
            settings.0.remove(name.to_bytes());
        }
        withheld::begin(relation, &needless)?;
        Ok(settings)
    }

    /// Adds an assignment, in place of an earlier one of its name.
    pub fn add(&mut self, assignment: &CStr) {
        self.0
            .insert(name(assignment).to_vec(), assignment.to_owned());
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The assignments that `earlier` lacks.
    pub fn since<'s>(&'s self, earlier: &'s Settings) -> impl Iterator<Item = &'s CStr> {
        let changed = self
            .0
            .iter()
            .filter(|(name, new)| earlier.0.get(*name) != Some(new));
        changed.map(|(_, assignment)| assignment.as_c_str())
    }

    fn pointers(&self) -> Vec<*const c_char> {
        self.0
            .values()
            .map(|assignment| assignment.as_ptr())
            .collect()
    }

    /// Runs `f` with these settings. An error of `f` must be returned to PostgreSQL, whose abort
    /// restores the others.
    pub fn within<T>(&self, f: impl FnOnce() -> Result<T>) -> Result<T> {
        let all = self.pointers();
        // SAFETY: an array of C strings with its length.
        let level = guard::call(0, |out, e| unsafe {
            sys::pgr_shim_begin_settings(all.as_ptr(), all.len() as c_int, out, e)
        })?;
        let result = f()?;
        // SAFETY: a level that was begun here.
        guard::call0(|e| unsafe { sys::pgr_shim_end_settings(level, e) })?;
        Ok(result)
    }

    /// Gives this process these settings until the next call. Called outside of transactions.
    pub fn adopt(&self) -> Result<()> {
        let all = self.pointers();
        // SAFETY: an array of C strings with its length.
        guard::call0(|e| unsafe {
            sys::pgr_shim_keep_settings(all.as_ptr(), all.len() as c_int, e)
        })
    }
}

impl Codec for Settings {
    fn put(&self, out: &mut impl bytes::BufMut) {
        Vec::from_iter(self.0.values().map(|text| text.to_bytes().to_vec())).put(out);
    }

    fn get(bytes: &mut &[u8]) -> Option<Settings> {
        let mut settings = Settings::default();
        for text in Vec::<Vec<u8>>::get(bytes)? {
            settings.add(&CString::new(text).ok()?);
        }
        Some(settings)
    }
}
