//! What maintenance tells the other members in the order of commits.

use super::message::MAINTENANCE;
use super::{schema, transaction};
use crate::pg::guard::Result;
use crate::pg::settings::Settings;
use pgr_core::codec::{Codec, variants};
use pgr_core::ids::Gid;
use pgr_core::locks::job::Work;

/// The content of a message with the prefix [`MAINTENANCE`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Message {
    /// Plain REINDEX of an index.
    Reindex { table: u32, index: u32 },
    /// CLUSTER; VACUUM FULL if the index is 0.
    Rewrite { table: u32, index: u32 },
    /// The size that ANALYZE has found for a table or one of its indexes. `rows` has the bits of
    /// `reltuples`.
    Size {
        table: u32,
        relation: u32,
        rows: u32,
        pages: u32,
    },
    /// A heap tuple of its statistics. It comes after the size.
    Statistic { is_extended: bool, tuple: Vec<u8> },
    /// Work for each member that has not done the job with this id.
    Due { id: u64, work: Work },
    /// The settings of a session, for the work on this table or index that it delegates next.
    Context { relation: u32, settings: Settings },
    /// A unique index is about to become valid, and writers of its table are kept out. Each member
    /// that has not done the job with this id builds the index now.
    Missed { id: u64, table: u32, index: u32 },
    /// Asks who has a leftover of REINDEX CONCURRENTLY with this name.
    FindLeftover { schema: u32, name: Vec<u8> },
    /// The answer to that. Both OIDs are 0 if the member has none.
    HasLeftover {
        question: Gid,
        table: u32,
        leftover: u32,
    },
}

variants!(Message {
    1 => Reindex { table, index },
    2 => Rewrite { table, index },
    3 => Size { table, relation, rows, pages },
    4 => Statistic { is_extended, tuple },
    5 => Due { id, work },
    6 => Context { relation, settings },
    7 => Missed { id, table, index },
    8 => FindLeftover { schema, name },
    9 => HasLeftover { question, table, leftover },
});

/// Appends a message to the changeset of the current transaction.
pub fn append(message: &Message) -> Result<()> {
    transaction::enter()?;
    if let Message::Reindex { index: built, .. }
    | Message::Missed { index: built, .. }
    | Message::Rewrite { table: built, .. } = message
    {
        transaction::changes_schema();
        schema::add_settings(*built)?;
    }
    if let Message::Reindex { index, .. } = message {
        schema::builds_ahead(*index);
    }
    transaction::append(|builder| builder.message(MAINTENANCE, &message.encoded()))
}
