//! Arrays with their dimensions. In PostgreSQL the dimensions belong to a value and not to its type, so every array of
//! a type is the same Arrow list: its elements, with the last subscript varying fastest. A *plain* array has one
//! dimension that begins at 1, or none, and holds nothing else. Every other array ends with a trailer for its shape.
//!
//! Code that moves, stores, hashes or compares whole arrays for equality needs to know nothing of this. Code that reads
//! elements must ask [`ArrayLayout`] which slots they are, or use [`flat`] and [`map_elements`]. Code that makes
//! lists in which a user decides where the NULLs are must use [`ArraysBuilder`] or [`escape`].
//!
//! Modules in order; each uses only those above it.

mod shape;
mod trailer;
mod builder;
mod assignment;
mod stacking;

pub use assignment::{ArrayAssignment, OPEN_END, OPEN_START};
pub use builder::{ArraysBuilder, escape, flat, map_elements, with_shapes};
pub use shape::{ArrayDimension, ArrayError, ArrayShape, DIMENSIONS_MAX};
pub use stacking::{StackingRules, stack, unstack};
pub use trailer::{ArrayLayout, TRAILER_SLOTS_MAX, TRAILER_SLOTS_MIN, has_several_dimensions, has_shapes};
