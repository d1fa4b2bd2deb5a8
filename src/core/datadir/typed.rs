//! Text that a user has saved in an editor.

/// Without the byte order mark that some editors put first.
#[must_use]
pub fn as_typed(text: &[u8]) -> &[u8] {
    text.trim_prefix("\u{feff}".as_bytes())
}
