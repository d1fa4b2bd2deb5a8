//! A row of a catalog, taken apart so that its references can be replaced.

use super::guard::{self, Result};
use super::relation::{self, Handle, Tuple};
use super::sys;

/// What a column holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// The OID of a row of this catalog.
    Reference(u32),
    /// An array of such OIDs.
    References(u32),
    /// Privileges.
    Acl,
    /// Anything else.
    Other,
}

/// An element of arrays.
///
/// # Safety
/// The type must have the layout of the elements of [`Element::ARRAY`].
pub unsafe trait Element: Copy {
    /// OID of the type of the arrays.
    const ARRAY: u32;
}

// SAFETY: an OID is an unsigned integer of 32 bits.
unsafe impl Element for u32 {
    const ARRAY: u32 = sys::OIDARRAYOID;
}

// SAFETY: PostgreSQL's own struct.
unsafe impl Element for sys::AclItem {
    const ARRAY: u32 = sys::ACLITEMARRAYOID;
}

/// The values of a row. They point into its tuple and into the current memory context. Columns are
/// named by their `Anum_` constants.
pub struct Values {
    catalog: Handle,
    values: Vec<sys::Datum>,
    nulls: Vec<bool>,
}

impl Values {
    /// Takes a tuple of an open catalog apart.
    #[must_use]
    pub fn of(catalog: Handle, tuple: Tuple) -> Values {
        // SAFETY: an open relation has a descriptor, and both arrays have a place for each column.
        unsafe {
            let descriptor = (*catalog.raw()).rd_att;
            let columns = (*descriptor).natts as usize;
            let (mut values, mut nulls) = (vec![0; columns], vec![true; columns]);
            sys::heap_deform_tuple(tuple.0, descriptor, values.as_mut_ptr(), nulls.as_mut_ptr());
            Values {
                catalog,
                values,
                nulls,
            }
        }
    }

    /// OID of the catalog.
    #[must_use]
    pub fn catalog(&self) -> u32 {
        relation::oid(self.catalog)
    }

    /// The columns that are not null, and what they hold.
    #[must_use]
    pub fn contents(&self) -> Vec<(u32, Content)> {
        let mut referenced = vec![0; self.values.len()];
        // SAFETY: an open catalog, and a place for each of its columns.
        unsafe { sys::pgr_shim_referenced_catalogs(self.catalog.raw(), referenced.as_mut_ptr()) };
        let columns = relation::columns(self.catalog).into_iter().zip(referenced);
        let contents = columns.map(|(column, catalog)| match (column.typid, catalog) {
            (sys::ACLITEMARRAYOID, _) => Content::Acl,
            (sys::OIDARRAYOID, 1..) => Content::References(catalog),
            (_, 1..) if column.attr.by_value => Content::Reference(catalog),
            _ => Content::Other,
        });
        (1..)
            .zip(contents)
            .filter(|&(column, _)| self.get(column).is_some())
            .collect()
    }

    fn get(&self, column: u32) -> Option<sys::Datum> {
        let i = column as usize - 1;
        (!self.nulls[i]).then_some(self.values[i])
    }

    /// An OID; `None` for a null.
    #[must_use]
    pub fn oid(&self, column: u32) -> Option<u32> {
        self.get(column).map(|value| value as u32)
    }

    /// Replaces an OID.
    pub fn set_oid(&mut self, column: u32, oid: u32) {
        self.values[column as usize - 1] = oid as sys::Datum;
    }

    /// Takes the marked columns from another row of the catalog.
    pub fn take(&mut self, other: &Values, changed: &[bool]) {
        for i in (0..self.values.len()).filter(|&i| changed[i]) {
            (self.values[i], self.nulls[i]) = (other.values[i], other.nulls[i]);
        }
    }

    /// The OIDs in a column with [`Content::References`].
    pub fn oids(&self, column: u32) -> Result<Vec<u32>> {
        self.elements(column)
    }

    /// The privileges in a column with [`Content::Acl`]; none for a null.
    pub fn acl(&self, column: u32) -> Result<Vec<sys::AclItem>> {
        self.elements(column)
    }

    fn array<T: Element>(&self, column: u32) -> Option<sys::Datum> {
        debug_assert_eq!(
            relation::columns(self.catalog)[column as usize - 1].typid,
            T::ARRAY
        );
        self.get(column)
    }

    fn elements<T: Element>(&self, column: u32) -> Result<Vec<T>> {
        let Some(array) = self.array::<T>(column) else {
            return Ok(Vec::new());
        };
        let none = sys::PgrBytes {
            bytes: std::ptr::null(),
            length: 0,
        };
        // SAFETY: the column holds an array.
        let data = guard::call(none, |out, e| unsafe {
            sys::pgr_shim_array_data(array, out, e)
        })?;
        // SAFETY: the elements have type `T` and lie within the data.
        let element = |i| unsafe { data.bytes.cast::<T>().add(i).read_unaligned() };
        Ok((0..data.length / size_of::<T>()).map(element).collect())
    }

    /// Replaces the elements of an array by as many, or by fewer.
    pub fn set_elements<T: Element>(&mut self, column: u32, elements: &[T]) -> Result<()> {
        let Some(array) = self.array::<T>(column) else {
            return Ok(());
        };
        let data = sys::PgrBytes {
            bytes: elements.as_ptr().cast(),
            length: size_of_val(elements),
        };
        // SAFETY: an array, and elements of its type. The shim checks their number.
        self.values[column as usize - 1] = guard::call(0, |out, e| unsafe {
            sys::pgr_shim_array_with(array, data, size_of::<T>(), out, e)
        })?;
        Ok(())
    }

    /// Forms a tuple in the current memory context.
    pub fn form(&self) -> Result<Tuple> {
        let (values, nulls) = (self.values.as_ptr(), self.nulls.as_ptr());
        // SAFETY: a value and a flag for each column of this open catalog.
        guard::call(std::ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_form_row(self.catalog.raw(), values, nulls, out, e)
        })
        .map(Tuple)
    }
}
