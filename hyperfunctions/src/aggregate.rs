//! The aggregates `first`, `last` and `histogram`.

pub(crate) mod ends;
mod histogram;

use std::sync::Arc;

use datafusion::logical_expr::AggregateUDF;
use meridian_builtins::aggregate::{self, ordered_sets};

/// These aggregates and PostgreSQL's.
pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let ends = [ends::EndValue::first(), ends::EndValue::last()].map(|end| Arc::new(AggregateUDF::from(end)));
    [ends.into(), aggregate::functions(), histogram::functions(), ordered_sets::functions()].concat()
}
