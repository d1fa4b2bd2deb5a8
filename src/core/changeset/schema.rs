//! Steps of a schema change, beside the rows of catalogs that it writes.

use crate::ids::{Gid, Oid};
use std::ffi::CStr;

/// What a schema change did, or what the member that applies it must know. A number of a file
/// (`pg_class.relfilenode`) is that of the origin; every member has numbers of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SchemaStep<'a> {
    /// The transaction holds a lock on an object. The class of relations is `pg_class`.
    Lock {
        /// Catalog with the object's row.
        class: Oid,
        /// OID of the object.
        object: Oid,
        /// PostgreSQL's number of the lock mode.
        mode: u8,
    },
    /// A new file.
    CreateFile {
        /// Number of the file.
        file: u32,
        /// Tablespace of the file.
        tablespace: Oid,
        /// `relpersistence` of the relation that will use the file.
        persistence: u8,
    },
    /// The relation uses this file. Said before the file goes to another relation.
    HasFile {
        /// OID of the relation.
        relation: Oid,
        /// Number of the file.
        file: u32,
    },
    /// The file of the relation is removed when the transaction commits.
    DropFile {
        /// OID of the relation.
        relation: Oid,
        /// Number of the file.
        file: u32,
    },
    /// A file that was to be removed is kept, because another relation uses it.
    KeepFile {
        /// Number of the file.
        file: u32,
    },
    /// The index is built from the rows of its table.
    BuildIndex {
        /// OID of the table.
        table: Oid,
        /// OID of the index.
        index: Oid,
        /// Whether the index was built before.
        again: bool,
    },
    /// The new file of a sequence gets its only tuple.
    FillSequence {
        /// OID of the sequence.
        sequence: Oid,
        /// `last_value`.
        last: i64,
        /// `is_called`.
        called: bool,
    },
    /// What sessions have cached about the relation is no longer valid. 0 stands for all relations.
    Invalidate {
        /// OID of the relation.
        relation: Oid,
    },
    /// What logical decoding has cached about the relation is no longer valid.
    InvalidateDecoding {
        /// OID of the relation.
        relation: Oid,
    },
    /// The rows of a catalog that sessions have cached are no longer valid.
    InvalidateCatalog {
        /// OID of the catalog.
        catalog: Oid,
    },
    /// Name of a role or tablespace that what follows refers to. Such an object belongs to the
    /// whole server, and can have another OID on each member.
    ServerObject {
        /// Catalog with the object's row.
        class: Oid,
        /// OID of the object on the origin.
        object: Oid,
        /// Name of the object; not empty.
        name: &'a CStr,
    },
    /// All rows of the table are about to have all columns, so the values for missing columns go.
    ClearMissing {
        /// OID of the table.
        table: Oid,
    },
    /// A setting of the origin's session, which functions of the indexes that follow may read.
    Setting {
        /// Name and value, as `name=value`; not empty.
        assignment: &'a CStr,
    },
    /// The new file of the relation has the content of the old one.
    CopyFile {
        /// OID of the relation.
        relation: Oid,
        /// Number of the new file.
        file: u32,
    },
    /// A member has done its part of a task, or could not.
    Answer {
        /// OID of the index that all members build, or the number of another task, which is below
        /// that of any index of users.
        task: Oid,
        /// Number of the member.
        member: u16,
        /// The member had committed everything up to this GID before it began.
        since: Gid,
        /// SQLSTATE of the error as PostgreSQL packs it; 0 for success.
        sqlstate: u32,
        /// Message of the error; empty for success.
        message: &'a CStr,
    },
    /// A member asks all others for an index that is not valid. They build it if they lack it, and
    /// answer with [`SchemaStep::Answer`].
    IndexWanted {
        /// OID of the index.
        index: Oid,
    },
    /// Every member tells in an [`SchemaStep::Answer`] whether it has this library of functions.
    FindLibrary {
        /// Number of the task.
        task: Oid,
        /// Name of the library as in `pg_proc.probin`; not empty.
        name: &'a CStr,
    },
    /// A replication origin was created or dropped. Its number can differ between members.
    Replorigin {
        /// Name of the origin; not empty.
        name: &'a CStr,
        /// Whether the origin exists now.
        exists: bool,
    },
    /// Every other member tells in a [`SchemaStep::HasRows`] what it has in an unlogged table.
    AskRows {
        /// OID of the table.
        table: Oid,
        /// A member that has more rows than this stops at the next one.
        limit: u64,
        /// Whether the member must report its next write to the table.
        is_binding: bool,
    },
    /// The answer to [`SchemaStep::AskRows`].
    HasRows {
        /// GID of the question.
        question: Gid,
        /// Number of the member.
        member: u16,
        /// Number of its rows; `u64::MAX` if a prepared transaction has locked the table.
        rows: u64,
        /// Sum of their hashes.
        sum: u64,
    },
}

/// Encoded fields: the kind of the step, two numbers, and up to 24 bytes after them. The text of a
/// step follows them.
type Fields = (u8, [u32; 2], [u8; TAIL_BYTES_MAX]);

const SERVER_OBJECT: u8 = 9;
const SETTING: u8 = 10;
const CLEAR_MISSING: u8 = 11;
const ANSWER: u8 = 12;
const COPY_FILE: u8 = 13;
const INDEX_WANTED: u8 = 14;
const FIND_LIBRARY: u8 = 15;
const REPLORIGIN: u8 = 16;
const ASK_ROWS: u8 = 17;
const HAS_ROWS: u8 = 18;
const INVALIDATE_DECODING: u8 = 19;
const INVALIDATE_CATALOG: u8 = 20;

const TAIL_BYTES_MAX: usize = 24;

/// Number of bytes after the numbers of a step; `None` for an unknown step.
pub(super) const fn tail_bytes(kind: u8) -> Option<usize> {
    match kind {
        1 | 6 | REPLORIGIN => Some(1),
        2 => Some(5),
        3 | 4 | 5 | 8 | SERVER_OBJECT | SETTING | CLEAR_MISSING | COPY_FILE | INDEX_WANTED
        | FIND_LIBRARY | INVALIDATE_DECODING | INVALIDATE_CATALOG => Some(0),
        7 | ASK_ROWS => Some(9),
        ANSWER => Some(12),
        HAS_ROWS => Some(TAIL_BYTES_MAX),
        _ => None,
    }
}

/// Whether a text ends a step of this kind.
pub(super) const fn has_text(kind: u8) -> bool {
    matches!(
        kind,
        SERVER_OBJECT | SETTING | ANSWER | FIND_LIBRARY | REPLORIGIN
    )
}

impl<'a> SchemaStep<'a> {
    pub(super) fn text(self) -> Option<&'a CStr> {
        match self {
            SchemaStep::ServerObject { name, .. } => Some(name),
            SchemaStep::Setting { assignment } => Some(assignment),
            SchemaStep::Answer { message, .. } => Some(message),
            SchemaStep::FindLibrary { name, .. } => Some(name),
            SchemaStep::Replorigin { name, .. } => Some(name),
            _ => None,
        }
    }

    pub(super) fn fields(self) -> Fields {
        let mut tail = [0; TAIL_BYTES_MAX];
        let (kind, numbers) = match self {
            SchemaStep::Lock {
                class,
                object,
                mode,
            } => {
                tail[0] = mode;
                (1, [class.0, object.0])
            }
            SchemaStep::CreateFile {
                file,
                tablespace,
                persistence,
            } => {
                tail[0] = persistence;
                tail[1..5].copy_from_slice(&tablespace.0.to_le_bytes());
                (2, [file, 0])
            }
            SchemaStep::HasFile { relation, file } => (3, [relation.0, file]),
            SchemaStep::DropFile { relation, file } => (4, [relation.0, file]),
            SchemaStep::KeepFile { file } => (5, [file, 0]),
            SchemaStep::BuildIndex {
                table,
                index,
                again,
            } => {
                tail[0] = again.into();
                (6, [table.0, index.0])
            }
            SchemaStep::FillSequence {
                sequence,
                last,
                called,
            } => {
                tail[..8].copy_from_slice(&last.to_le_bytes());
                tail[8] = called.into();
                (7, [sequence.0, 0])
            }
            SchemaStep::Invalidate { relation } => (8, [relation.0, 0]),
            SchemaStep::InvalidateDecoding { relation } => (INVALIDATE_DECODING, [relation.0, 0]),
            SchemaStep::InvalidateCatalog { catalog } => (INVALIDATE_CATALOG, [catalog.0, 0]),
            SchemaStep::ServerObject { class, object, .. } => (SERVER_OBJECT, [class.0, object.0]),
            SchemaStep::Setting { .. } => (SETTING, [0, 0]),
            SchemaStep::ClearMissing { table } => (CLEAR_MISSING, [table.0, 0]),
            SchemaStep::CopyFile { relation, file } => (COPY_FILE, [relation.0, file]),
            SchemaStep::Answer {
                task,
                member,
                since,
                sqlstate,
                ..
            } => {
                tail[..4].copy_from_slice(&sqlstate.to_le_bytes());
                tail[4..12].copy_from_slice(&since.0.to_le_bytes());
                (ANSWER, [task.0, member.into()])
            }
            SchemaStep::IndexWanted { index } => (INDEX_WANTED, [index.0, 0]),
            SchemaStep::FindLibrary { task, .. } => (FIND_LIBRARY, [task.0, 0]),
            SchemaStep::Replorigin { exists, .. } => {
                tail[0] = exists.into();
                (REPLORIGIN, [0, 0])
            }
            SchemaStep::AskRows {
                table,
                limit,
                is_binding,
            } => {
                tail[..8].copy_from_slice(&limit.to_le_bytes());
                tail[8] = is_binding.into();
                (ASK_ROWS, [table.0, 0])
            }
            SchemaStep::HasRows {
                question,
                member,
                rows,
                sum,
            } => {
                tail.copy_from_slice([question.0, rows, sum].map(u64::to_le_bytes).as_flattened());
                (HAS_ROWS, [member.into(), 0])
            }
        };
        (kind, numbers, tail)
    }

    /// `None` if [`SchemaStep::fields`] can't have returned these fields. `text` is empty for
    /// steps without one.
    pub(super) fn from_fields(
        kind: u8,
        numbers: [u32; 2],
        tail: &[u8],
        text: &'a CStr,
    ) -> Option<SchemaStep<'a>> {
        let flag = |byte: u8| (byte <= 1).then_some(byte == 1);
        Some(match (kind, numbers, tail) {
            (1, [class, object], &[mode]) => SchemaStep::Lock {
                class: Oid(class),
                object: Oid(object),
                mode,
            },
            (2, [file, 0], &[persistence, a, b, c, d]) => SchemaStep::CreateFile {
                file,
                tablespace: Oid(u32::from_le_bytes([a, b, c, d])),
                persistence,
            },
            (3, [relation, file], []) => SchemaStep::HasFile {
                relation: Oid(relation),
                file,
            },
            (4, [relation, file], []) => SchemaStep::DropFile {
                relation: Oid(relation),
                file,
            },
            (5, [file, 0], []) => SchemaStep::KeepFile { file },
            (6, [table, index], &[again]) => SchemaStep::BuildIndex {
                table: Oid(table),
                index: Oid(index),
                again: flag(again)?,
            },
            (7, [sequence, 0], [last @ .., called]) => SchemaStep::FillSequence {
                sequence: Oid(sequence),
                last: i64::from_le_bytes(last.try_into().ok()?),
                called: flag(*called)?,
            },
            (8, [relation, 0], []) => SchemaStep::Invalidate {
                relation: Oid(relation),
            },
            (INVALIDATE_DECODING, [relation, 0], []) => SchemaStep::InvalidateDecoding {
                relation: Oid(relation),
            },
            (INVALIDATE_CATALOG, [catalog, 0], []) => SchemaStep::InvalidateCatalog {
                catalog: Oid(catalog),
            },
            (SERVER_OBJECT, [class, object], []) if !text.is_empty() => SchemaStep::ServerObject {
                class: Oid(class),
                object: Oid(object),
                name: text,
            },
            (SETTING, [0, 0], []) if !text.is_empty() => SchemaStep::Setting { assignment: text },
            (CLEAR_MISSING, [table, 0], []) => SchemaStep::ClearMissing { table: Oid(table) },
            (COPY_FILE, [relation, file], []) => SchemaStep::CopyFile {
                relation: Oid(relation),
                file,
            },
            (FIND_LIBRARY, [task, 0], []) if !text.is_empty() => SchemaStep::FindLibrary {
                task: Oid(task),
                name: text,
            },
            (ANSWER, [task, member], &[a, b, c, d, ref since @ ..]) => {
                let sqlstate = u32::from_le_bytes([a, b, c, d]);
                let is_done = sqlstate == 0;
                (is_done == text.is_empty()).then_some(SchemaStep::Answer {
                    task: Oid(task),
                    member: member.try_into().ok()?,
                    since: Gid(u64::from_le_bytes(since.try_into().ok()?)),
                    sqlstate,
                    message: text,
                })?
            }
            (INDEX_WANTED, [index, 0], []) => SchemaStep::IndexWanted { index: Oid(index) },
            (REPLORIGIN, [0, 0], &[exists]) if !text.is_empty() => SchemaStep::Replorigin {
                name: text,
                exists: flag(exists)?,
            },
            (ASK_ROWS, [table, 0], [limit @ .., is_binding]) => SchemaStep::AskRows {
                table: Oid(table),
                limit: u64::from_le_bytes(limit.try_into().ok()?),
                is_binding: flag(*is_binding)?,
            },
            (HAS_ROWS, [member, 0], words) => {
                let words: [[u8; 8]; 3] = words.as_chunks().0.try_into().ok()?;
                let [question, rows, sum] = words.map(u64::from_le_bytes);
                SchemaStep::HasRows {
                    question: Gid(question),
                    member: member.try_into().ok()?,
                    rows,
                    sum,
                }
            }
            _ => return None,
        })
    }
}
