//! What a comparison of members has found.

/// Result of a comparison.
#[derive(Debug, Default)]
pub struct Report {
    /// GID at which all members were compared.
    pub gid: i64,
    /// Number of members that were compared.
    pub members: usize,
    /// Number of tables that were compared.
    pub tables: usize,
    /// Number of rows on the first member.
    pub rows: u64,
    /// Number of sequences that were compared.
    pub sequences: usize,
    /// Number of indexes that were searched on all members.
    pub indexes: usize,
    /// Members that were not compared, with the reason.
    pub unreached: Vec<String>,
    /// Checks of storage that could not be made, with the reason.
    pub unchecked: Vec<String>,
    /// Databases and tables that are not replicated, and so were not compared.
    pub local: Vec<String>,
    /// Differences, one in each line. Empty if the members are equal.
    pub differences: Vec<String>,
}
