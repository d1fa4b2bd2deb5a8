//! SQL that prints a row alike on all members, for comparisons.
//!
//! `reg*` types and `aclitem` print names from the catalogs, and some names belong to one member:
//! those of temporary objects, and of its own roles. So such values are printed by their OIDs,
//! wherever they are nested.

/// Settings that decide how values look as text.
pub const SETTINGS: [(&str, &str); 8] = [
    ("bytea_output", "hex"),
    ("DateStyle", "ISO, YMD"),
    ("extra_float_digits", "1"),
    ("IntervalStyle", "postgres"),
    ("lc_monetary", "C"),
    ("quote_all_identifiers", "off"),
    ("search_path", "pg_catalog"),
    ("TimeZone", "UTC"),
];

/// The stored columns of a table that a query calls `t`.
pub struct Columns {
    /// Expressions with commas between them.
    pub list: String,
    /// Whether some value is printed by its OID, or left out.
    pub has_oids: bool,
}

/// Runs a query, and returns its only value. A null is an empty text.
pub type Query<'q, E> = &'q mut dyn FnMut(&str) -> Result<String, E>;

/// Describes a table. Virtual columns are left out, because users' functions compute them.
///
/// # Errors
/// Those of `query`.
pub fn columns<E>(table: u32, query: Query<'_, E>) -> Result<Columns, E> {
    fields(&table.to_string(), "t", query)
}

/// The kind of type `y`, and the OID of the type or relation that it is made of.
const SHAPE: &str = "CASE
    WHEN y.typtype = 'd' THEN 'domain ' || y.typbasetype
    WHEN y.typtype = 'c' THEN 'row ' || y.typrelid
    WHEN y.typtype = 'r' THEN 'range ' || (SELECT rngsubtype FROM pg_range WHERE rngtypid = y.oid)
    WHEN y.typtype = 'm' THEN 'multirange ' || (SELECT rngtypid FROM pg_range WHERE rngmultitypid = y.oid)
    WHEN y.typsubscript = 'array_subscript_handler'::regproc THEN 'array ' || y.typelem
    WHEN y.oid = 'aclitem'::regtype THEN 'aclitem 0'
    WHEN y.oid < 10000 AND y.typname LIKE 'reg%' THEN 'oid 0'
    ELSE 'plain 0' END";

/// Whether each member has its own value in column `a`; see `pg/extensions.rs`.
const OWN_XID: &str = "y.oid = 'xid8'::regtype AND (SELECT relname FROM pg_class WHERE oid = a.attrelid) = 'pg_ivm_immv'";

fn fields<E>(relation: &str, row: &str, query: Query<'_, E>) -> Result<Columns, E> {
    // A name may contain the separator.
    let lines = query(&format!(
        "SELECT string_agg(CASE WHEN {OWN_XID} THEN 'own 0' ELSE {SHAPE} END || ':' || replace(replace(quote_ident(a.attname), '%', '%25'), ',', '%2C'), ',' ORDER BY a.attnum)
         FROM pg_attribute a JOIN pg_type y ON y.oid = a.atttypid
         WHERE a.attrelid = {relation} AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> 'v'"
    ))?;
    let (mut list, mut has_oids) = (Vec::new(), false);
    for (shape, name) in lines.split(',').filter_map(|line| line.split_once(':')) {
        let field = format!("{row}.{}", name.replace("%2C", ",").replace("%25", "%"));
        let replaced = by_oids(shape, &field, query)?;
        has_oids |= replaced.is_some();
        list.push(replaced.unwrap_or(field));
    }
    let list = list.join(", ");
    Ok(Columns { list, has_oids })
}

/// An expression to print in the place of `value`. `None` if the value's own text will do.
fn by_oids<E>(shape: &str, value: &str, query: Query<'_, E>) -> Result<Option<String>, E> {
    let (kind, inner) = shape.split_once(' ').unwrap_or_default();
    let mut part = |part: &str| {
        let shape = query(&format!(
            "SELECT {SHAPE} FROM pg_type y WHERE y.oid = {inner}"
        ))?;
        by_oids(&shape, part, query)
    };
    let each = |element| {
        format!("ARRAY(SELECT ROW({element})::text FROM (SELECT unnest({value}) AS e) u)")
    };
    let parts = match kind {
        "oid" => return Ok(Some(format!("{value}::oid"))),
        "own" => return Ok(Some(format!("num_nulls({value})"))),
        "domain" => return part(value),
        "aclitem" => Some(format!(
            "CASE WHEN {value} IS NOT NULL THEN ARRAY(SELECT aclexplode(ARRAY[{value}::aclitem])::text) END"
        )),
        "array" => part("u.e")?.map(|element| format!("array_dims({value}), {}", each(element))),
        "multirange" => part("u.e")?.map(each),
        "range" => {
            let bounds = part(&format!("lower({value})"))?.zip(part(&format!("upper({value})"))?);
            bounds.map(|(lower, upper)| {
                format!(
                    "{lower}, {upper}, lower_inc({value}), upper_inc({value}), isempty({value})"
                )
            })
        }
        "row" => {
            let fields = fields(inner, &format!("({value})"), query)?;
            fields.has_oids.then_some(fields.list)
        }
        _ => None,
    };
    Ok(parts.map(|parts| format!("ROW(num_nulls({value}), {parts})")))
}
