//! Rules that give the expressions of a plan PostgreSQL's types and their meaning.

pub mod enums;
mod reals;
mod zeros;
pub(crate) mod floats;
pub mod identifiers;
mod retype;
pub(crate) mod keys;
pub(crate) mod numerics;
pub mod comparisons;
mod arrays;
mod json;
pub(crate) mod operators;
pub(crate) mod numeric_plans;
pub(crate) mod recursion;
pub(crate) mod semantics;
pub(crate) mod untyped;
