//! Queries a user's table with the rights of its owner.
//!
//! Even a plain SELECT can run the owner's code: the planner evaluates the constant parts of index
//! expressions. Such code could undo SET ROLE. So the query runs in a temporary SECURITY DEFINER
//! function of the owner, in a read-only subtransaction that the caller rolls back.

/// Who runs the queries of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Rights {
    /// This session's user.
    Own,
    /// The role with this quoted name.
    Of(String),
    /// Nobody, because only a superuser can lend a query to the owner.
    None,
}

/// Why a table with [`Rights::None`] is not checked.
pub(super) const NEEDS_SUPERUSER: &str =
    "it has expressions, which only its owner or a superuser can have evaluated safely";

/// A column for [`Rights::parse`], of the row `t` of `pg_class`.
pub(super) const RIGHTS: &str = "CASE WHEN pg_get_userbyid(t.relowner) = session_user THEN ''
    WHEN current_setting('is_superuser')::bool THEN t.relowner::regrole::text
    WHEN (SELECT rolsuper FROM pg_roles WHERE oid = t.relowner)
      OR NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND num_nonnulls(indexprs, indpred) > 0
                     UNION ALL SELECT FROM pg_statistic_ext WHERE stxrelid = t.oid AND stxexprs IS NOT NULL) THEN '' END";

impl Rights {
    pub fn parse(column: Option<&str>) -> Rights {
        match column {
            Some("") => Rights::Own,
            Some(owner) => Rights::Of(owner.to_owned()),
            None => Rights::None,
        }
    }

    /// Returns the statements that must come first, and a query with the rows of `query`. That has
    /// two columns of text, and reads the source that it is given in place of `table`.
    pub fn lend(&self, table: &str, query: impl Fn(&str) -> String) -> (String, String) {
        const READ_ONLY: &str = "SET LOCAL transaction_read_only = on";
        let Rights::Of(owner) = self else {
            return (READ_ONLY.into(), query(table));
        };
        // The view spares the owner privileges and row security. A body in quotes is parsed when it
        // runs, which may call a user's code, too.
        let body = postgres_protocol::escape::escape_literal(&query("pg_temp.rows"));
        let first = format!(
            "SET LOCAL event_triggers = off; SET LOCAL check_function_bodies = off;
             SET LOCAL restrict_nonsystem_relation_kind = 'foreign-table';
             CREATE TEMPORARY VIEW rows AS SELECT * FROM {table};
             GRANT SELECT ON pg_temp.rows TO {owner};
             CREATE FUNCTION pg_temp.as_owner(OUT text, OUT text) RETURNS SETOF record
                 LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {body};
             ALTER FUNCTION pg_temp.as_owner() OWNER TO {owner}; {READ_ONLY}"
        );
        (first, "SELECT * FROM pg_temp.as_owner()".into())
    }
}
