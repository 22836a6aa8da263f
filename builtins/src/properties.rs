//! Facts about a function that plans depend on and DataFusion has no place for. Each function states its own.

use datafusion::logical_expr::{ScalarUDF, ScalarUDFImpl};

/// The defaults are safe for any function: a property that is left out only makes plans slower.
pub trait Properties {
    /// Whether the function returns a value for all arguments. It may then run on rows that a condition excludes.
    fn is_total(&self) -> bool {
        false
    }

    /// Whether the same arguments give the same result in all statements whose sessions have the same time zone and
    /// formats. A plan that calls the function may then be cached.
    fn is_lasting(&self) -> bool {
        false
    }
}

/// The properties of `function`, if `T` implements it.
#[must_use]
pub fn stated_by<T: ScalarUDFImpl + Properties>(function: &ScalarUDF) -> Option<&dyn Properties> {
    Some(function.inner().downcast_ref::<T>()?)
}
