//! Properties of the decoders, for libFuzzer. `tests/README.md` says how to run them.
//!
//! Each target has two functions. `check` asserts the properties for an input, and returns whether
//! the decoder has accepted it. `seeds` returns inputs that the encoders have made.

mod allocation;
pub mod changeset;
pub mod frame;
pub mod pins;
pub mod segment;
pub mod slots;

/// Splits an input into parts, each of which follows its length in two bytes. The last may be
/// shorter.
fn parts(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let part;
        (part, input) = rest.split_at(length);
        Some(part)
    })
}

/// Reverses [`parts`].
fn join<P: AsRef<[u8]>>(parts: impl IntoIterator<Item = P>) -> Vec<u8> {
    let mut input = Vec::new();
    for part in parts {
        let length = u16::try_from(part.as_ref().len()).expect("a short seed");
        input.extend_from_slice(&length.to_le_bytes());
        input.extend_from_slice(part.as_ref());
    }
    input
}
