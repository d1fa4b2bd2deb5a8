//! What a helper remembers during a schema change.

use super::files::Files;
use super::local_objects::LocalObjects;
use crate::member::remote_catalogs::ServerObject;
use crate::pg::catalog::Row;
use crate::pg::guard::Result;
use crate::pg::schema::{File, Object};
use crate::pg::settings::Settings;
use crate::pg::sys;
use pgr_core::row::layout::Attrs;
use std::collections::HashSet;

/// The schema change of the transaction that is being applied.
#[derive(Default)]
pub(in crate::apply) struct SchemaChange {
    /// Whether the changeset says that it changes the schema.
    pub announced: bool,
    /// Columns of the catalog whose rows are being changed.
    pub(super) columns: Attrs,
    /// Tables that were truncated since the last change of the schema.
    pub truncated: HashSet<u32>,
    pub(super) files: Files,
    pub(super) local: LocalObjects,
    /// Roles and tablespaces that have another OID here.
    pub(super) server_objects: Vec<ServerObject>,
    /// Relations that are being dropped.
    pub(super) dropped: HashSet<u32>,
    /// The origin's settings, for building indexes.
    pub(super) settings: Settings,
    /// A table, and its unique index that the other members have built without this one.
    pub(super) missed: Option<(u32, u32)>,
}

impl SchemaChange {
    /// The file of this server for a row of `pg_class` with this identity and these values.
    pub(super) fn file_of(&mut self, identity: &Row, values: &Row) -> Result<File> {
        if identity.catalog() != sys::RelationRelationId {
            return Ok(File::default());
        }
        let relation = identity.number(sys::Anum_pg_class_oid);
        self.files
            .assign(relation, values.number(sys::Anum_pg_class_relfilenode))
    }

    /// The tablespace of this server for one of the origin; 0 if that is the database's.
    pub(super) fn tablespace(&self, origin: u32) -> u32 {
        let class = sys::TableSpaceRelationId;
        let origin = Object { class, oid: origin };
        let known = self.server_objects.iter().find(|o| o.origin == origin);
        known.map_or(origin.oid, |o| o.local)
    }
}
