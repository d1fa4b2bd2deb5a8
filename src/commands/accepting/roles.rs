//! Refuses a copy whose rows would name other roles here than in the group.

use crate::pg::copy::Remote;
use crate::pg::guard::{PgError, Result};
use crate::pg::schema::{self, Object};
use crate::pg::{names, sys};
use std::ffi::CString;

/// A replicated column with `regrole` or `aclitem` anywhere in its type.
const COLUMN: &str = "WITH RECURSIVE part(whole, part) AS (
        SELECT oid, typbasetype FROM pg_type UNION ALL SELECT oid, typelem FROM pg_type
        UNION ALL SELECT rngtypid, rngsubtype FROM pg_range UNION ALL SELECT rngmultitypid, rngtypid FROM pg_range
        UNION ALL SELECT y.oid, atttypid FROM pg_type y JOIN pg_attribute ON attrelid = typrelid),
    with_roles(type) AS (SELECT unnest('{regrole, aclitem}'::regtype[]::oid[])
        UNION SELECT whole FROM part JOIN with_roles ON part = type)
    SELECT format('%s.%I', c.oid::regclass, attname) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE c.oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence = 'p' AND atttypid IN (TABLE with_roles) LIMIT 1";

/// Fails if the group stores OIDs of roles, and one of its roles can't get its OID here. Roles of
/// this server keep theirs, because other databases refer to them.
pub(super) fn check(remote: &Remote) -> Result<()> {
    let Some([column]) = remote.rows(COLUMN)?.pop() else {
        return Ok(());
    };
    let class = sys::AuthIdRelationId;
    let mut obstacles = Vec::new();
    for [oid, name] in
        remote.rows("SELECT oid, rolname FROM pg_authid WHERE oid >= 16384 ORDER BY 2")?
    {
        let oid = oid.parse().unwrap_or_default();
        let here =
            names::server_object_oid(class, &CString::new(name.as_str()).unwrap_or_default())?;
        if here == oid {
            continue;
        }
        if here != 0 {
            obstacles.push(format!("Role \"{name}\" has another OID here."));
        }
        if let Some(other) = schema::server_object_name(Object { class, oid })? {
            let other = other.to_string_lossy();
            obstacles.push(format!(
                "Role \"{other}\" has the OID of the group's role \"{name}\"."
            ));
        }
    }
    if obstacles.is_empty() {
        return Ok(());
    }
    let message =
        format!("column {column} would name other roles on this server than in the group");
    Err(PgError::new("0A000", message)
        .detail(obstacles.join(" "))
        .hint("Give the objects of these roles to new ones with REASSIGN OWNED, and drop them here. Or add a member by a base backup."))
}
