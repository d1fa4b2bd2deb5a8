//! Heap tuples as bytes: their columns, their values for indexes, and their form in a changeset.

pub mod computed;
pub mod hash;
pub mod image;
pub mod layout;
pub mod piece;
pub mod text;
pub mod tuple;
