//! Computes the digest of a table's rows, or of a piece of them.
//!
//! Members store rows in different places, so a piece is a run of rows in the order of a key: the
//! primary key, or a unique constraint without nulls. A deferrable one may have duplicates, between
//! which a piece would end by their places. All members have the same constraints at one GID, which
//! is not true of indexes.

use super::sql;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{query, transaction};
use pgr_core::coordinator::row_check::DAMAGED;
use pgr_core::row::piece::Piece;
use pgr_core::row::text::{self, Columns};
use pgr_core::writeset::hash::Digest;

/// The types of keys whose order and text are the same on all members. So are those of enums.
const KEY_TYPES: &str = "{bool,bpchar,bytea,date,inet,int2,int4,int8,numeric,oid,text,time,timestamp,timestamptz,uuid,varchar}";

/// What this member has read.
pub(super) struct Read {
    /// Name of the table, for messages.
    pub name: String,
    pub digest: u64,
    /// If more rows may follow: the key of the last one, as in [`Piece::after`].
    pub last_key: Option<Vec<u8>>,
}

impl Read {
    /// The result for rows that were read.
    pub fn of(name: String, digest: u64, last_key: Option<Vec<u8>>) -> Read {
        Read {
            name: sql::shown(&name),
            // The other two values have a meaning.
            digest: digest.clamp(1, DAMAGED - 1),
            last_key,
        }
    }

    /// The result for a table that was not read.
    pub fn without_rows(piece: &Piece, digest: u64) -> Read {
        Read {
            name: format!("with OID {}", piece.relation),
            digest,
            last_key: None,
        }
    }
}

/// The columns of a key, as lists for a query.
struct Key {
    /// Their names in a table that is called `t`.
    columns: String,
    /// Their values in an array of text that is called `k`, each with the collation of its column.
    values: String,
    /// The columns under the names `k1`, `k2` and so on.
    renamed: String,
    /// Those as text.
    texts: String,
    /// Their order from the end.
    backwards: String,
    /// Their names in a table that is called `u`.
    others: String,
    /// What decides their order beside names and types: their numbers, and the labels of enums.
    identities: String,
}

impl Key {
    fn of(relation: u32) -> Result<Option<Key>> {
        let list = |item: &str| {
            sql::first(&format!(
                "SELECT string_agg(format('{item}', a.attname, k.n, format_type(b.oid, -1),
                     ' COLLATE ' || nullif(a.attcollation, 0)::regcollation, k.attnum,
                     ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = b.oid ORDER BY enumsortorder)), ', ' ORDER BY k.n)
                 FROM pg_constraint c, unnest(c.conkey) WITH ORDINALITY k (attnum, n), pg_attribute a, pg_type y, pg_type b
                 WHERE c.conrelid = {relation} AND c.contype IN ('p', 'u') AND NOT c.condeferrable
                 AND (a.attrelid, a.attnum) = (c.conrelid, k.attnum)
                 AND y.oid = a.atttypid AND b.oid = CASE y.typtype WHEN 'd' THEN y.typbasetype ELSE y.oid END
                 GROUP BY c.contype, c.conkey, c.oid
                 HAVING bool_and((b.oid = ANY ('{KEY_TYPES}'::regtype[]) OR y.typtype = 'e') AND a.attnotnull AND NOT EXISTS (
                     SELECT FROM pg_constraint n WHERE (n.conrelid, n.contype, n.conkey[1]) = (c.conrelid, 'n', k.attnum) AND NOT n.convalidated))
                 ORDER BY c.contype, c.conkey LIMIT 1"
            ), None)
        };
        let Some(columns) = list("t.%1$I")? else {
            return Ok(None);
        };
        Ok(Some(Key {
            columns,
            values: list("(SELECT k[%2$s]::%3$s FROM start)%4$s")?.unwrap_or_default(),
            renamed: list("t.%1$I AS k%2$s")?.unwrap_or_default(),
            texts: list("t.k%2$s::text")?.unwrap_or_default(),
            backwards: list("t.k%2$s DESC")?.unwrap_or_default(),
            others: list("u.%1$I")?.unwrap_or_default(),
            identities: list("%5$s %6$s")?.unwrap_or_default(),
        }))
    }

    /// Hexadecimal digits that differ for keys with another order. Each position begins with them.
    fn mark(&self) -> String {
        let texts = [&self.columns, &self.values, &self.identities].into_iter();
        let digest = texts.fold(Digest::new(), |digest, text| {
            digest.bytes(sql::shown(text).as_bytes())
        });
        format!("{:016x}", digest.finish())
    }

    /// Queries for WITH. The one that is called `piece` has the key and the `hash` of each row.
    fn piece(&self, table: &str, hash: &str, piece: &Piece) -> String {
        let Key {
            columns,
            values,
            renamed,
            ..
        } = self;
        let limit = match piece.rows {
            0 => "ALL".into(),
            rows => rows.to_string(),
        };
        // If the table has got another key since the last piece, its rows begin anew.
        let (start, condition) = match String::from_utf8_lossy(&piece.after)
            .strip_prefix(&self.mark())
        {
            None => (String::new(), String::new()),
            Some(after) => (
                format!(
                    "start (k) AS (SELECT convert_from(decode('{after}', 'hex'), getdatabaseencoding())::text[]),"
                ),
                format!("WHERE ROW({columns}) > ROW({values})"),
            ),
        };
        format!(
            "{start} piece AS (SELECT {renamed}, {hash} AS hash FROM ONLY {table} t {condition} ORDER BY {columns} LIMIT {limit})"
        )
    }

    /// Fails if the pages of a piece have a row that its key does not lead to.
    fn check_pages(&self, table: &str, piece: &Piece, is_last: bool) -> Result<()> {
        let Key {
            columns, others, ..
        } = self;
        let end = if is_last { u32::MAX } else { piece.end_page() };
        // IS TRUE keeps the search from going by the position instead of the index.
        let sql = format!(
            "SELECT min(t.ctid) FROM ONLY {table} t WHERE t.ctid >= '({},0)' AND t.ctid < '({end},0)'
             AND NOT EXISTS (SELECT FROM ONLY {table} u WHERE ROW({others}) = ROW({columns}) AND (u.ctid = t.ctid) IS TRUE)",
            piece.page
        );
        match sql::first(&sql, Some(piece.relation))? {
            None => Ok(()),
            Some(row) => Err(PgError::new(
                "XX002",
                format!(
                    "the key of table {} lacks the row at {row}",
                    sql::shown(table)
                ),
            )),
        }
    }
}

/// Whether a table can be read in pieces. Runs in a transaction of its own.
pub(super) fn has_key(relation: u32) -> Result<bool> {
    transaction::begin()?;
    let key = Key::of(relation)?;
    transaction::commit()?;
    Ok(key.is_some())
}

pub(super) fn unreadable(relation: u32) -> PgError {
    guard::internal(format!("table {relation} has no digest"))
}

/// The name of a table, for [`sql::first`].
pub(super) fn name(relation: u32) -> Result<String> {
    sql::first(&format!(
        "SELECT format('%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.oid = {relation}"
    ), None)?
    .ok_or_else(|| unreadable(relation))
}

/// The hash of a row of a table that is called `t`.
pub(super) fn row_hash(relation: u32) -> Result<String> {
    let mut query = |sql: &str| sql::first(sql, None).map(Option::unwrap_or_default);
    let Columns { list, .. } = text::columns(relation, &mut query)?;
    Ok(format!(
        "hashtextextended(ROW({list})::text COLLATE \"C\", 0)"
    ))
}

/// The state of the composite types and enums in a table's rows, as of the transaction's snapshot.
/// `None` if there are none.
///
/// PostgreSQL prints a value by the newest attributes and labels of its type, and a change of these
/// waits for no lock on the table. So a digest counts only if a later snapshot has the same state.
pub(super) fn type_state(relation: u32) -> Result<Option<String>> {
    query::first(&format!(
        "WITH RECURSIVE used (oid) AS (
             SELECT atttypid FROM pg_attribute WHERE attrelid = {relation} AND attnum > 0
             UNION SELECT part FROM used JOIN pg_type y USING (oid), LATERAL (
                 SELECT unnest(ARRAY[y.typbasetype, y.typelem])
                 UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = y.typrelid AND attnum > 0
                 UNION ALL SELECT rngsubtype FROM pg_range WHERE y.oid IN (rngtypid, rngmultitypid)) p (part))
         SELECT string_agg(state, ' ' ORDER BY state) FROM used JOIN pg_type y USING (oid), LATERAL (
             SELECT ROW(attrelid, attnum, xmin)::text FROM pg_attribute WHERE attrelid = y.typrelid
             UNION ALL SELECT y.oid::text WHERE y.typtype IN ('c', 'e')
             UNION ALL SELECT ROW(e.oid, e.xmin)::text FROM pg_enum e WHERE enumtypid = y.oid) s (state)"
    ))
}

/// Reads a piece with the snapshot of the current transaction, which has locked the table.
pub(super) fn read(piece: &Piece) -> Result<Read> {
    let relation = piece.relation;
    let (name, hash) = (name(relation)?, row_hash(relation)?);
    let digest = |hash: &str| {
        format!("hashtextextended(concat_ws(' ', count(*), sum({hash})) COLLATE \"C\", 0)")
    };
    let key = match piece.is_whole() {
        true => None,
        false => Key::of(relation)?,
    };
    let sql = match &key {
        None => format!("SELECT {} FROM ONLY {name} t", digest(&hash)),
        Some(key) => format!(
            "WITH {} SELECT concat_ws(' ', {}, CASE count(*) WHEN {} THEN
                (SELECT encode(convert_to(ARRAY[{}]::text, getdatabaseencoding()), 'hex') FROM piece t ORDER BY {} LIMIT 1) END)
             FROM piece t",
            key.piece(&name, &hash, piece),
            digest("hash"),
            piece.rows,
            key.texts,
            key.backwards,
        ),
    };
    let answer = sql::first(&sql, Some(relation))?.unwrap_or_default();
    let mut words = answer.split(' ');
    let digest = words.next().and_then(|word| word.parse::<i64>().ok());
    let last_key = key.as_ref().zip(words.next());
    let last_key = last_key.map(|(key, last)| (key.mark() + last).into_bytes());
    if let Some(key) = key {
        key.check_pages(&name, piece, last_key.is_none())?;
    }
    let digest = digest.ok_or_else(|| unreadable(relation))?;
    Ok(Read::of(name, digest.cast_unsigned(), last_key))
}
