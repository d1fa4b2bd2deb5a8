//! Facts about a relation that capture needs. They are kept until its definition changes.

use super::evaluate::Definitions;
use super::hashing::{self, Keys};
use super::unlogged;
use crate::pg::guard::Result;
use crate::pg::heap::{self, Context};
use crate::pg::index::{self, Definition, Info};
use crate::pg::large_object::{METADATA, PAGES};
use crate::pg::relation::{self, Column, Handle, HashProc};
use crate::pg::search::GinColumn;
use crate::pg::{extensions, guess, local, rebuild, roles, search, sys, tuple};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::row::image::{self, Values};
use pgr_core::row::layout::{Attr, Attrs, Span};
use pgr_core::session::savepoints::KeyStamp;
use pgr_core::writeset::hash::{Digest, KeyHash, What};
use pgr_core::writeset::narrowing::Order;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::ManuallyDrop;
use std::rc::Rc;

/// `FirstUnpinnedObjectId`: lower ones are PostgreSQL's catalogs. Those between the two belong to
/// what initdb makes by SQL, such as the tables of `information_schema`, which can be altered.
pub const FIRST_UNPINNED_OID: u32 = 12000;

/// What a change of a relation means for replication.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Rows are captured.
    Replicated,
    /// Temporary table: the changeset doesn't carry its changes.
    Local,
    /// Unlogged table: likewise, but other sessions see its rows.
    Unlogged,
    /// Catalog: `catalog.rs` decides which rows are captured.
    Catalog,
    /// Nothing is captured: TOAST tables, and relations without rows.
    Ignored,
}

/// An index that this member does not use until it is built.
pub struct Aside {
    /// Name of the index.
    pub index: String,
    /// Whether it is built for the first time.
    pub is_new: bool,
}

/// A relation as capture sees it.
pub struct Relation {
    /// OID of the relation.
    pub oid: u32,
    /// Name of the relation, for messages.
    pub name: String,
    /// Whether its rows are captured.
    pub kind: Kind,
    /// Storage of each column.
    pub attrs: Attrs,
    /// Digest of the row layout. Apply refuses rows if it differs between members.
    pub fingerprint: u64,
    /// Columns (from 0) of the row identity. Empty if only a row's whole content identifies it.
    pub identity_columns: Vec<u16>,
    /// Index over the identity columns; 0 if there is none.
    pub identity_index: u32,
    /// The identity columns with their hash functions. `None` if a type has no hash function; the
    /// relation is `exclusive` then.
    identity: Option<Columns>,
    /// Equality function and collation of each identity column, if these have composite types.
    equalities: Vec<(u32, u32)>,
    /// Number and type of the columns whose values may name roles.
    pub role_columns: Vec<(usize, u32)>,
    /// Whether members store different values in a column, so that their rows have no common hash.
    pub has_own_xid: bool,
    /// The relations of the composite types in its indexes. The hashes of keys depend on their
    /// attributes, and helpers lock them to compare entries.
    pub row_types: Vec<u32>,
    /// Unique indexes other than `identity_index`.
    pub uniques: Vec<Unique>,
    /// Whether the keys of all unique indexes are hashed without any code of a user.
    pub has_inert_keys: bool,
    /// Indexes that can be searched by leading columns or ranges.
    pub sorted: Vec<Sorted>,
    /// The columns of its GIN indexes that can be searched by their entries.
    pub inverted: Vec<Inverted>,
    /// Definitions of the indexes that have expressions or a predicate.
    pub definitions: Option<Definitions>,
    /// Writers of the relation exclude each other, because no hash can express some constraint.
    /// That is an exclusion constraint, or a unique index on a type without a hash function.
    pub exclusive: bool,
    /// The constraint behind `exclusive` is not checked again when a change is applied. That is so
    /// for exclusion constraints and deferrable unique constraints.
    pub unmet: bool,
    /// A unique or exclusion index that is being rebuilt on this member. Until then nothing would
    /// keep new rows apart from old ones, so this member refuses writes to the table.
    pub aside: Option<Aside>,
    /// Place of the relation's own key in the writeset.
    pub intent: Cell<KeyStamp>,
    /// Place of the key that says that index entries were added without naming them.
    pub comer: Cell<KeyStamp>,
    /// Place of the key that says that index entries were added without naming their ranges.
    pub unranged: Cell<KeyStamp>,
    /// Place of the key that says that neither paths nor entries of GIN indexes were named.
    pub unnamed: Cell<KeyStamp>,
    /// Place of the key that says that rows were locked.
    pub row_intent: Cell<KeyStamp>,
    /// Place of the key that orders changes of rows without an identity after all earlier writes.
    pub order: Cell<KeyStamp>,
    /// Whether it is known to be as the session's snapshots show it.
    pub is_in_snapshots: Cell<bool>,
    valid: Cell<bool>,
    /// Owns the memory of `EntrySource::Computed`.
    _context: Option<Context>,
}

/// Columns whose values make a key.
pub struct Columns(Vec<KeyColumn>);

#[derive(Clone, Copy)]
struct KeyColumn {
    /// Number of the column, from 0.
    attribute: u16,
    hash: HashProc,
    collation: u32,
}

/// A unique index other than the identity.
pub struct Unique {
    /// OID of the index on this member.
    pub index: u32,
    /// Digest of the index's definition.
    pub digest: u64,
    /// The constraint may be checked at the end of the statement or transaction.
    pub deferrable: bool,
    /// NULLS NOT DISTINCT was given.
    pub nulls_not_distinct: bool,
    /// Columns of the table (from 0) among the index keys. Expressions are not listed.
    pub columns: Vec<u16>,
    /// Where the values of an entry come from.
    pub source: EntrySource,
}

/// An index that is searched by values of its leading columns, and by a range of the next column.
pub struct Sorted {
    /// OID of the index on this member.
    pub index: u32,
    /// Digest of the index's definition.
    pub digest: u64,
    /// The leading columns, up to the first one without a hash function.
    pub source: EntrySource,
    /// All columns of the table (from 0) among the index keys, with or without a hash function.
    pub columns: Vec<u16>,
    /// For each leading column, how it is sorted, if keys can follow that.
    pub orders: Vec<Option<Order>>,
    /// How many leading columns can form a key. In a unique index it is one column less than all,
    /// because complete entries have keys of their own.
    pub prefix: usize,
}

/// A column of a GIN index.
pub struct Inverted {
    /// OID of the index on this member.
    pub index: u32,
    /// The column in the index.
    pub column: GinColumn,
    /// The column of the table (from 0), unless it is an expression.
    pub attribute: Option<u16>,
    /// All columns of the table (from 0) among the index keys.
    pub columns: Vec<u16>,
    /// The `IndexInfo` and the digest of an index with expressions or a predicate.
    pub computed: Option<(Info, u64)>,
    digest: u64,
}

impl Inverted {
    /// The key of an entry with this hash.
    #[must_use]
    pub fn key(&self, relation: u32, entry: sys::Datum) -> u64 {
        let start = KeyHash::new(relation, What::Inverted(self.digest));
        start.add(entry as u64).finish()
    }
}

/// Where the values of an index entry come from.
pub enum EntrySource {
    /// The values are columns of the row.
    Columns(Columns),
    /// The index has expressions or a predicate, which PostgreSQL evaluates.
    Computed {
        /// PostgreSQL's `IndexInfo`, in the relation's memory context.
        info: Info,
        /// Digest of the expressions and the predicate.
        definition: u64,
        /// Hash function and collation of each key column.
        columns: Vec<(HashProc, u32)>,
    },
}

impl EntrySource {
    /// Digest of the expressions and the predicate. `None` for plain columns.
    #[must_use]
    pub fn definition(&self) -> Option<u64> {
        match self {
            EntrySource::Columns(_) => None,
            EntrySource::Computed { definition, .. } => Some(*definition),
        }
    }

    /// Hash function and collation of each column.
    pub fn hashes(&self) -> Vec<(HashProc, u32)> {
        match self {
            EntrySource::Columns(columns) => columns.hashes().collect(),
            EntrySource::Computed { columns, .. } => columns.clone(),
        }
    }
}

impl Columns {
    /// Keys of these columns' values. None if one is null and nulls are distinct.
    pub fn keys(
        &self,
        start: KeyHash,
        attrs: &[Attr],
        (spans, data): (&[Span], &[u8]),
        nulls_not_distinct: bool,
    ) -> Result<Keys> {
        let entry = || self.values(attrs, spans, data).zip(self.hashes());
        hashing::keys(|hashing| hashing::key(start, entry(), nulls_not_distinct, hashing))
    }

    /// Hash function and collation of each column.
    pub fn hashes(&self) -> impl ExactSizeIterator<Item = (HashProc, u32)> {
        self.0.iter().map(|c| (c.hash, c.collation))
    }

    /// The values of these columns; `None` for a null.
    pub fn values(
        &self,
        attrs: &[Attr],
        spans: &[Span],
        data: &[u8],
    ) -> impl Iterator<Item = Option<sys::Datum>> {
        self.0.iter().map(|column| {
            let i = usize::from(column.attribute);
            let bytes = spans[i].of(data)?;
            Some(tuple::datum(attrs[i], bytes))
        })
    }
}

impl Relation {
    /// Whether the table is replicated, and has a constraint that helpers don't check.
    #[must_use]
    pub fn has_unmet_constraint(&self) -> bool {
        self.kind == Kind::Replicated
            && (self.unmet || self.uniques.iter().any(|unique| unique.deferrable))
    }

    /// Key of the relation itself.
    #[must_use]
    pub fn own_key(&self) -> u64 {
        KeyHash::new(self.oid, What::Relation).finish()
    }

    /// The identity columns with their hash functions.
    #[must_use]
    pub fn identity(&self) -> Option<&Columns> {
        self.identity.as_ref()
    }

    /// Whether only its whole content identifies a row.
    #[must_use]
    pub fn is_keyless(&self) -> bool {
        self.identity_columns.is_empty()
    }

    /// Whether a change of these columns can change entries of a unique index.
    #[must_use]
    pub fn is_affected(&self, unique: &Unique, changed: &[bool]) -> bool {
        let is_changed = |column: &u16| changed[usize::from(*column)];
        let is_computed =
            |digest| (self.definitions.as_ref()).is_some_and(|d| d.is_affected(digest, changed));
        unique.columns.iter().any(is_changed) || unique.source.definition().is_some_and(is_computed)
    }

    /// Keys of a row that is changed or locked. If rows have no identity, equal rows share a key.
    /// None if the identity has no hash function.
    pub fn changed_keys(&self, spans: &[Span], data: &[u8]) -> Result<Keys> {
        if !self.is_keyless() {
            return self.row_keys(spans, data);
        }
        let row = Values { spans, data };
        let image = image::digest(Digest::new(), &self.attrs, row, usize::MAX, heap::flat)?;
        let key = KeyHash::new(self.oid, What::Image).add(image);
        Ok(Keys::from_iter([key.finish()]))
    }

    /// Keys of a row's identity. None if the relation has none, or none with a hash function.
    pub fn row_keys(&self, spans: &[Span], data: &[u8]) -> Result<Keys> {
        let start = KeyHash::new(self.oid, What::Row);
        match &self.identity {
            // Identity columns are NOT NULL.
            Some(columns) => columns.keys(start, &self.attrs, (spans, data), true),
            None => self.check_identity(spans, data).map(|()| Keys::new()),
        }
    }

    /// A composite value can be stored although it is older than a change of its type. A helper
    /// could not search for it, so the origin must fail first. Hashing has that effect, too.
    fn check_identity(&self, spans: &[Span], data: &[u8]) -> Result<()> {
        for (column, &(function, collation)) in self.identity_columns.iter().zip(&self.equalities) {
            let i = usize::from(*column);
            if let Some(bytes) = spans[i].of(data) {
                let value = tuple::datum(self.attrs[i], bytes);
                index::compare_with_itself(function, collation, value)?;
            }
        }
        Ok(())
    }
}

/// Never dropped, because it points into PostgreSQL's memory. That memory lasts as long as the
/// process.
type Forever<T> = ManuallyDrop<RefCell<T>>;

thread_local! {
    static CACHE: Forever<BTreeMap<u32, Rc<Relation>>> =
        const { ManuallyDrop::new(RefCell::new(BTreeMap::new())) };
    static LAST: Forever<Option<Rc<Relation>>> = const { ManuallyDrop::new(RefCell::new(None)) };
    /// The row types of all relations that were ever cached.
    static ROW_TYPES: Forever<BTreeSet<u32>> =
        const { ManuallyDrop::new(RefCell::new(BTreeSet::new())) };
    /// Number of invalidations so far. One that arrives while a relation is examined makes the
    /// result invalid.
    static CHANGES: Cell<u64> = const { Cell::new(0) };
    static REGISTERED: Cell<bool> = const { Cell::new(false) };
}

/// Returns what capture knows of an open relation. Its row types stay as they are until the
/// transaction ends.
pub fn lookup(rel: Handle) -> Result<Rc<Relation>> {
    loop {
        let found = cached(rel)?;
        if found.row_types.is_empty() {
            return Ok(found);
        }
        let before = CHANGES.get();
        for row_type in &found.row_types {
            relation::lock(*row_type, sys::AccessShareLock as i32)?;
        }
        if CHANGES.get() == before {
            return Ok(found);
        }
    }
}

fn cached(rel: Handle) -> Result<Rc<Relation>> {
    let oid = relation::oid(rel);
    let last = LAST.with(|last| {
        last.borrow()
            .as_ref()
            .filter(|r| r.oid == oid && r.valid.get())
            .map(Rc::clone)
    });
    if let Some(last) = last {
        return Ok(last);
    }
    let known = CACHE.with(|cache| {
        cache
            .borrow()
            .get(&oid)
            .filter(|r| r.valid.get())
            .map(Rc::clone)
    });
    let found = match known {
        Some(found) => found,
        None => {
            let before = CHANGES.get();
            let built = Rc::new(build(rel)?);
            built.valid.set(CHANGES.get() == before);
            CACHE.with(|cache| cache.borrow_mut().insert(oid, Rc::clone(&built)));
            built
        }
    };
    LAST.with(|last| *last.borrow_mut() = Some(Rc::clone(&found)));
    Ok(found)
}

/// Called when the session gets a snapshot that may be older than its earlier ones.
pub(super) fn forget_snapshots() {
    CACHE.with(|cache| (cache.borrow().values()).for_each(|r| r.is_in_snapshots.set(false)));
}

/// Describes a relation in a message.
#[must_use]
pub fn described(oid: u32) -> String {
    let known = CACHE.with(|cache| cache.borrow().get(&oid).map(|r| r.name.clone()));
    known.or_else(|| relation::name_of(oid)).map_or_else(
        || format!("relation {oid}"),
        |name| format!("table \"{name}\""),
    )
}

/// Relcache callback. It only marks the relation as invalid, because the relation may be in use.
extern "C" fn changed(_arg: sys::Datum, relation: sys::Oid) {
    CHANGES.set(CHANGES.get() + 1);
    CACHE.with(|cache| {
        let cache = cache.borrow();
        if relation == 0 || ROW_TYPES.with(|all| all.borrow().contains(&relation)) {
            cache.values().for_each(|r| r.valid.set(false));
        } else if let Some(r) = cache.get(&relation) {
            r.valid.set(false);
        }
    });
}

fn build(rel: Handle) -> Result<Relation> {
    if !REGISTERED.get() {
        relation::on_change(Some(changed))?;
        REGISTERED.set(true);
    }
    let form = relation::form(rel);
    let oid = relation::oid(rel);
    let columns = relation::columns(rel);
    let mut built = Relation {
        oid,
        name: relation::name(rel),
        kind: kind(oid, form),
        attrs: columns.iter().map(|c| c.attr).collect(),
        fingerprint: relation::fingerprint(&columns),
        identity_index: 0,
        identity: None,
        equalities: Vec::new(),
        identity_columns: Vec::new(),
        role_columns: Vec::new(),
        has_own_xid: extensions::own_xid_column(rel).is_some(),
        row_types: Vec::new(),
        uniques: Vec::new(),
        has_inert_keys: true,
        sorted: Vec::new(),
        inverted: Vec::new(),
        definitions: None,
        exclusive: false,
        unmet: false,
        aside: None,
        intent: Cell::default(),
        comer: Cell::default(),
        unranged: Cell::default(),
        unnamed: Cell::default(),
        row_intent: Cell::default(),
        order: Cell::default(),
        is_in_snapshots: Cell::new(false),
        valid: Cell::new(true),
        _context: None,
    };
    if matches!(built.kind, Kind::Replicated | Kind::Catalog) {
        built.role_columns = role_columns(&built, &columns)?;
        let identity = relation::identity_index(rel)?;
        let mut definitions = Vec::new();
        let (mut known, mut aside) = (Vec::new(), Vec::new());
        for index in relation::indexes(rel)? {
            let Some(handle) = relation::open(index, sys::AccessShareLock as i32)? else {
                continue;
            };
            built.row_types.extend(index::row_types(handle)?);
            let (index_form, kin) = (relation::index_form(handle), kin(handle)?);
            // A new index that all members build keeps nothing apart yet.
            let is_new = !index_form.indisvalid && index_form.indcheckxmin;
            if index_form.indisready || is_new {
                known.push(kin);
            } else if (index_form.indisunique || index_form.indisexclusion)
                && !local::is_leftover(index)?
            {
                let (index, is_new) = (relation::name(handle), rebuild::pages(handle)? == 0);
                aside.push((kin, Aside { index, is_new }));
            }
            let definition = define(&mut built, handle)?;
            definitions.extend(definition.clone());
            let is_identity = Some(index) == identity;
            add_index(&mut built, &columns, handle, definition, is_identity)?;
            relation::close(handle, sys::AccessShareLock as i32)?;
        }
        ROW_TYPES.with(|all| all.borrow_mut().extend(&built.row_types));
        // An index that REINDEX CONCURRENTLY builds beside another one doesn't count.
        aside.retain(|(kin, _)| !known.contains(kin));
        // A copy that is to replace the index comes after it.
        built.aside = aside.into_iter().next().map(|(_, aside)| aside);
        let natts = built.attrs.len();
        let context = built._context.take();
        if let Some(context) = &context {
            built.definitions = context.within(|| Definitions::of(&definitions, natts))?;
        }
        built._context = context;
    }
    Ok(built)
}

/// Whether this is a catalog whose rows travel in schema changes.
#[must_use]
pub fn is_catalog(oid: u32) -> bool {
    oid < FIRST_NORMAL_OID && ![PAGES, METADATA].contains(&oid)
}

/// Whether rows from other members may be written to a relation.
#[must_use]
pub fn takes_rows(rel: Handle) -> bool {
    // Changes of `pg_largeobject_metadata` travel by the names of roles, never as rows.
    let (oid, form) = (relation::oid(rel), relation::form(rel));
    match kind(oid, form) {
        Kind::Replicated => oid != METADATA,
        Kind::Unlogged => form.relrewrite != 0,
        _ => false,
    }
}

/// Whether other members may truncate a relation. Partitioned tables count too.
#[must_use]
pub fn is_truncated(rel: Handle) -> bool {
    let (oid, form) = (relation::oid(rel), relation::form(rel));
    let is_table = matches!(form.relkind as u8, b'r' | b'p');
    oid >= FIRST_NORMAL_OID && is_table && form.relpersistence as u8 == b'p'
}

fn kind(oid: u32, form: &sys::FormData_pg_class) -> Kind {
    let relkind = form.relkind as u8;
    let data = oid >= FIRST_NORMAL_OID || [PAGES, METADATA].contains(&oid);
    // Rows come to materialized views, and to the new heap of a rewrite, only by schema changes.
    // VACUUM FULL and CLUSTER write theirs in another way.
    if !matches!(relkind, b'r' | b'm') {
        Kind::Ignored
    } else if !data {
        Kind::Catalog
    } else {
        match form.relpersistence as u8 {
            b'p' => Kind::Replicated,
            b'u' if unlogged::is_sent(form.relrewrite, oid) => Kind::Replicated,
            b'u' => Kind::Unlogged,
            _ => Kind::Local,
        }
    }
}

/// Digest that an index shares with the one that REINDEX CONCURRENTLY builds to replace it.
fn kin(index: Handle) -> Result<u64> {
    let form = relation::index_form(index);
    let mut digest = Digest::new()
        .number(relation::form(index).relam.into())
        .number(form.indisunique.into())
        .number(form.indisexclusion.into());
    for column in relation::index_columns(index) {
        digest = digest.number(column as u64);
    }
    let definition = relation::index_definition(index)?.map(|d| d.0);
    Ok(digest.bytes(&definition.unwrap_or_default()).finish())
}

/// The expressions and the predicate of an index, and its `IndexInfo` in the relation's context.
/// `None` if it has neither.
fn define(rel: &mut Relation, index: Handle) -> Result<Option<(Definition, Info)>> {
    if relation::index_definition(index)?.is_none() {
        return Ok(None);
    }
    let context = match rel._context.take() {
        Some(context) => context,
        None => Context::under_cache(c"pgr relation")?,
    };
    let info = context.within(|| Info::of(index));
    rel._context = Some(context);
    let info = info?;
    Ok(index::definition(index, info)?.map(|definition| (definition, info)))
}

/// The hash functions and collations of the `keys` of an index, up to the first key that has none.
fn key_hashes(columns: &[Column], index: Handle, keys: &[i16]) -> Result<Vec<(HashProc, u32)>> {
    let own_columns = relation::columns(index);
    let mut hashes = Vec::with_capacity(keys.len());
    for (i, key) in keys.iter().enumerate() {
        // For a plain column, the type of the index attribute can differ: `name` is stored as
        // cstring.
        let typid = if *key > 0 {
            columns[*key as usize - 1].typid
        } else {
            own_columns[i].typid
        };
        match relation::index_hash(index, i, typid)? {
            Some(hash) => hashes.push((hash, relation::index_collation(index, i))),
            None => break,
        }
    }
    Ok(hashes)
}

/// Adds what matters of an index to the relation.
fn add_index(
    rel: &mut Relation,
    columns: &[Column],
    index: Handle,
    defined: Option<(Definition, Info)>,
    identity: bool,
) -> Result<()> {
    let form = relation::index_form(index);
    let heap_columns = relation::index_columns(index);
    let keys = &heap_columns[..form.indnkeyatts as usize];
    if identity {
        rel.identity_index = relation::oid(index);
        rel.identity_columns = keys.iter().map(|k| *k as u16 - 1).collect();
        if !index::row_types(index)?.is_empty() {
            for i in 0..keys.len() {
                let (_, function) = relation::index_search(index, i)?;
                (rel.equalities).push((function, relation::index_collation(index, i)));
            }
        }
    }
    if form.indisexclusion {
        (rel.exclusive, rel.unmet) = (true, true);
        return Ok(());
    }
    if !form.indislive {
        return Ok(());
    }
    if !form.indisunique && !relation::is_sorted(index) {
        return add_inverted(rel, index, keys, defined);
    }
    rel.has_inert_keys &= !form.indisunique || guess::is_inert(index)?;
    let hashes = key_hashes(columns, index, keys)?;
    if form.indisunique && hashes.len() < keys.len() {
        rel.exclusive = true;
        rel.unmet |= !form.indimmediate;
        return Ok(());
    }
    let definition = relation::index_definition(index)?.map(|d| d.0);
    let all = plain_columns(keys);
    let keys = &keys[..hashes.len()];
    let key_columns = || {
        let column = |(key, (hash, collation)): (&i16, &(HashProc, u32))| KeyColumn {
            attribute: *key as u16 - 1,
            hash: *hash,
            collation: *collation,
        };
        Columns(keys.iter().zip(&hashes).map(column).collect())
    };
    let digest = digest(index, keys, &hashes, definition.as_deref());
    let source = || match &defined {
        None => EntrySource::Columns(key_columns()),
        Some((definition, info)) => EntrySource::Computed {
            info: *info,
            definition: definition.digest,
            columns: hashes.clone(),
        },
    };
    let prefix = keys.len() - usize::from(form.indisunique);
    // Reads of catalogs are not certified.
    let is_searched = rel.kind == Kind::Replicated;
    let order = |i| search::order(index, i);
    let orders = (0..keys.len()).filter(|_| is_searched).map(order);
    let orders = orders.collect::<Result<Vec<_>>>()?;
    if is_searched && (prefix > 0 || orders.iter().any(Option::is_some)) {
        rel.sorted.push(Sorted {
            index: relation::oid(index),
            digest,
            source: source(),
            columns: all.clone(),
            orders,
            prefix,
        });
    }
    if identity {
        rel.identity = Some(key_columns());
    } else if form.indisunique {
        rel.uniques.push(Unique {
            index: relation::oid(index),
            digest,
            deferrable: !form.indimmediate,
            nulls_not_distinct: form.indnullsnotdistinct,
            columns: all,
            source: source(),
        });
    }
    Ok(())
}

/// The columns of the table (from 0) among the keys of an index.
fn plain_columns(keys: &[i16]) -> Vec<u16> {
    let plain = keys.iter().filter(|key| **key > 0);
    plain.map(|key| *key as u16 - 1).collect()
}

/// Adds the columns of a GIN index to the relation.
fn add_inverted(
    rel: &mut Relation,
    index: Handle,
    keys: &[i16],
    defined: Option<(Definition, Info)>,
) -> Result<()> {
    let definition = relation::index_definition(index)?.map(|d| d.0);
    for (i, key) in keys.iter().enumerate() {
        let Some(column) = GinColumn::of(index, i)? else {
            continue;
        };
        let digest = (Digest::new().number(i as u64).number(*key as u64))
            .number(relation::index_family(index, i).into())
            .number(relation::index_collation(index, i).into())
            .bytes(definition.as_deref().unwrap_or_default());
        rel.inverted.push(Inverted {
            index: relation::oid(index),
            column,
            attribute: (*key > 0).then(|| *key as u16 - 1),
            columns: plain_columns(keys),
            computed: defined.as_ref().map(|(own, info)| (*info, own.digest)),
            digest: digest.finish(),
        });
    }
    Ok(())
}

/// Digest of an index's definition. The OID of the index is not part of it, because REINDEX
/// CONCURRENTLY changes the OID on one member only.
fn digest(
    index: Handle,
    keys: &[i16],
    hashes: &[(HashProc, u32)],
    definition: Option<&[u8]>,
) -> u64 {
    let mut digest = Digest::new().number(keys.len() as u64);
    for (i, key) in keys.iter().enumerate() {
        digest = digest
            .number(*key as u64)
            .number(u64::from(relation::index_family(index, i)))
            .number(u64::from(hashes[i].1));
    }
    digest
        .number(u64::from(relation::index_form(index).indnullsnotdistinct))
        .bytes(definition.unwrap_or_default())
        .finish()
}

/// Number (from 0) and type of the columns in which users may store roles. Catalogs send their own
/// roles by name.
fn role_columns(relation: &Relation, columns: &[Column]) -> Result<Vec<(usize, u32)>> {
    let is_of_user = |i: usize| match relation.oid {
        sys::AttributeRelationId => i + 1 == sys::Anum_pg_attribute_attmissingval as usize,
        oid => oid >= FIRST_NORMAL_OID && relation.kind == Kind::Replicated,
    };
    let mut found = Vec::new();
    for (i, column) in columns.iter().enumerate() {
        if is_of_user(i) && column.typid != 0 && roles::may_be_in(column.typid)? {
            found.push((i, column.typid));
        }
    }
    Ok(found)
}
