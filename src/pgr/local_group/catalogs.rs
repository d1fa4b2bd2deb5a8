//! Compares the schemas of all members: the rows of PostgreSQL's catalogs.
//!
//! Some columns belong to a server, such as the number of a file. Roles are compared by name. What
//! is in temporary schemas belongs to a session.

use super::libpq::{Connection, Error, Row};
use super::{LocalGroupError, Result};

/// Returns a row for each catalog: its name, the columns that all members have in common, and those
/// that can name a temporary object. Maintenance changes the other columns on one member. Some say
/// that a table may have an index, a rule or a trigger; VACUUM corrects these.
const CATALOGS: &str = "
SELECT c.relname::text,
       string_agg(quote_ident(a.attname) || CASE WHEN role.is_array THEN '::regrole[]::text' WHEN NOT role.is_array THEN '::regrole::text'
                      WHEN a.atttypid IN ('aclitem[]'::regtype, 'pg_node_tree'::regtype) THEN '::text' ELSE '' END,
                  ', ' ORDER BY a.attnum),
       string_agg(target.catalog || '::int8 << 32 | ' || quote_ident(a.attname) || '::int8', ', ') FILTER (WHERE a.atttypid = 'oid'::regtype)
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
     LEFT JOIN pg_get_catalog_foreign_keys() role
     ON role.fktable = c.oid AND role.fkcols = ARRAY[a.attname::text] AND role.pktable = 'pg_authid'::regclass
     LEFT JOIN pg_get_catalog_foreign_keys() key ON key.fktable = c.oid AND key.fkcols = ARRAY[a.attname::text] AND key.pkcols = '{oid}',
     LATERAL (SELECT CASE a.attname WHEN 'oid' THEN c.oid::text WHEN 'objid' THEN 'classid' WHEN 'refobjid' THEN 'refclassid'
         WHEN 'objoid' THEN 'classoid' ELSE key.pktable::oid::text END) target(catalog)
WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND NOT c.relisshared
  AND c.relname NOT IN ('pg_statistic', 'pg_statistic_ext_data', 'pg_largeobject', 'pg_largeobject_metadata')
  AND c.relname || '.' || a.attname NOT IN
      ('pg_class.relfilenode', 'pg_class.reltablespace', 'pg_class.relpages', 'pg_class.reltuples', 'pg_class.relallvisible',
       'pg_class.relallfrozen', 'pg_class.relfrozenxid', 'pg_class.relminmxid', 'pg_class.relhasindex', 'pg_class.relhasrules',
       'pg_class.relhastriggers', 'pg_class.relhassubclass', 'pg_index.indcheckxmin', 'pg_index.indisready', 'pg_index.indisvalid',
       'pg_attribute.atthasmissing', 'pg_attribute.attmissingval', 'pg_collation.collversion')
GROUP BY 1 ORDER BY 1";

/// All temporary objects: schemas, what is in them, and what belongs to a relation there. An index
/// that a failed REINDEX CONCURRENTLY has left belongs to its member, too. Each is one number of
/// its catalog and its OID, because a replicated object in another catalog may have the same OID.
const TEMPORARY: &str = "
schema AS MATERIALIZED (SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp_'),
relation AS MATERIALIZED (SELECT oid FROM pg_class WHERE relnamespace IN (TABLE schema)
    UNION ALL SELECT oid FROM pg_class JOIN pg_index ON indexrelid = oid WHERE relname ~ '_cc(new|old)' AND NOT indisvalid AND NOT indcheckxmin),
temporary(oids) AS MATERIALIZED (SELECT coalesce(array_agg(catalog::int8 << 32 | oid::int8), '{}') FROM (
    SELECT 'pg_namespace'::regclass::oid AS catalog, oid FROM schema UNION ALL SELECT 'pg_class'::regclass::oid, oid FROM relation
    UNION ALL SELECT tableoid, oid FROM pg_type WHERE typnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_proc WHERE pronamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_constraint WHERE connamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_operator WHERE oprnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_opclass WHERE opcnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_opfamily WHERE opfnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_collation WHERE collnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_conversion WHERE connamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_statistic_ext WHERE stxnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_ts_config WHERE cfgnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_ts_dict WHERE dictnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_ts_parser WHERE prsnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_ts_template WHERE tmplnamespace IN (TABLE schema)
    UNION ALL SELECT tableoid, oid FROM pg_attrdef WHERE adrelid IN (TABLE relation)
    UNION ALL SELECT tableoid, oid FROM pg_trigger WHERE tgrelid IN (TABLE relation)
    UNION ALL SELECT tableoid, oid FROM pg_rewrite WHERE ev_class IN (TABLE relation)
    UNION ALL SELECT tableoid, oid FROM pg_policy WHERE polrelid IN (TABLE relation)) o)";

/// Who may use the database, and how. Its OID and its XID horizons belong to each server.
const DATABASE: &str = "SELECT datdba::regrole::text, datconnlimit, datallowconn, datistemplate,
    ARRAY(SELECT item::text COLLATE \"C\" FROM unnest(coalesce(datacl, acldefault('d', datdba))) item ORDER BY 1)
    FROM pg_database WHERE datname = current_database()";

/// A catalog, and a query of what all members have in common.
pub(super) struct Catalog {
    pub name: String,
    rows: String,
    /// The same without those of [`TEMPORARY`] objects.
    shared_rows: String,
}

impl Catalog {
    /// Text after FROM.
    pub fn source(&self) -> String {
        format!("(WITH {TEMPORARY} {})", self.shared_rows)
    }
}

/// Returns the catalogs that are not equal on all members.
pub(super) fn differing(members: &[usize], snapshots: &mut [Connection]) -> Result<Vec<Catalog>> {
    if members.len() < 2 {
        return Ok(Vec::new());
    }
    let failed = |member: usize, e: &Error| LocalGroupError::of(member, "comparing catalogs", e);
    let catalogs = list(&mut snapshots[0]).map_err(|e| failed(members[0], &e))?;
    let mut digests = Vec::new();
    for (snapshot, member) in snapshots.iter_mut().zip(members) {
        digests.push(digest(snapshot, &catalogs).map_err(|e| failed(*member, &e))?);
    }
    let is_equal = |i: usize| digests.iter().all(|d| d.get(i) == digests[0].get(i));
    let numbered = catalogs.into_iter().enumerate();
    Ok(numbered
        .filter(|(i, _)| !is_equal(*i))
        .map(|(_, c)| c)
        .collect())
}

fn list(snapshot: &mut Connection) -> std::result::Result<Vec<Catalog>, Error> {
    let catalog = |row: &Row| {
        let (name, columns, objects) = (row.text(0).to_owned(), row.text(1), row.text(2));
        let rows = format!("SELECT {columns} FROM {name}");
        let shared_rows = format!("{rows}, temporary WHERE NOT ARRAY[{objects}]::int8[] && oids");
        Catalog {
            name,
            rows,
            shared_rows,
        }
    };
    let database = Catalog {
        name: "pg_database".into(),
        rows: DATABASE.into(),
        shared_rows: DATABASE.into(),
    };
    let rows = snapshot.query(CATALOGS)?;
    Ok(rows.iter().map(catalog).chain([database]).collect())
}

/// Returns a column with a digest for each catalog. The hash of a record is linear in those of its
/// columns, so it is hashed again. Otherwise two rows could swap a value unnoticed.
fn digest(snapshot: &mut Connection, catalogs: &[Catalog]) -> std::result::Result<Row, Error> {
    // Planning the joins takes about as long as reading the catalogs.
    let any = format!("WITH {TEMPORARY} SELECT EXISTS (TABLE schema) OR EXISTS (TABLE relation)");
    let has_temporary = snapshot.query_one(&any)?.is_true(0);
    let digests: Vec<String> = (catalogs.iter())
        .map(|c| {
            let rows = if has_temporary { &c.shared_rows } else { &c.rows };
            format!(
                "(SELECT format('%s rows %s', count(*), sum(hashint8extended(hash_record_extended(c, 0), 0))) FROM ({rows}) c)"
            )
        })
        .collect();
    let sql = format!("WITH {TEMPORARY} SELECT {}", digests.join(", "));
    snapshot.query_one(&sql)
}
