//! Queries that are made of the answers to earlier ones, in a database of any encoding.
//!
//! Each character of these texts stands for one byte, so that names come back unchanged.

use crate::pg::guard::Result;
use crate::pg::query;

/// See [`query::first_bytes`].
pub(super) fn first(sql: &str, table: Option<u32>) -> Result<Option<String>> {
    let answer = query::first_bytes(&bytes(sql), table)?;
    Ok(answer.map(|answer| answer.to_bytes().iter().copied().map(char::from).collect()))
}

/// Such a text as messages have it.
pub(super) fn shown(text: &str) -> String {
    String::from_utf8_lossy(&bytes(text)).into_owned()
}

fn bytes(text: &str) -> Vec<u8> {
    text.chars().map(|byte| byte as u8).collect()
}
