//! The functions that a fragment may contain: those of DataFusion and the hyperfunctions. Gateways and data nodes have
//! the same list.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use datafusion::execution::SessionStateDefaults;
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF, WindowUDF};
use datafusion::prelude::SessionConfig;

use crate::fit_numeric::FIT_NUMERIC;
use crate::key_filter::MAY_BE_KEY;
use crate::only_one::ONLY_ONE;
use crate::packed_rows::PACK_ROW;
use crate::range_key::SECTION_OF;
use crate::text_input::TEXT_INPUTS;

struct Functions {
    scalar: HashMap<String, Arc<ScalarUDF>>,
    aggregate: HashMap<String, Arc<AggregateUDF>>,
    window: HashMap<String, Arc<WindowUDF>>,
}

// Later entries win: a hyperfunction replaces DataFusion's function of the same name.
static FUNCTIONS: LazyLock<Functions> = LazyLock::new(|| {
    let window = SessionStateDefaults::default_window_functions().into_iter();
    let window = window.map(|function| (function.name().to_owned(), function)).collect();
    let mut functions = Functions { scalar: HashMap::new(), aggregate: HashMap::new(), window };
    let scalar = SessionStateDefaults::default_scalar_functions().into_iter();
    for function in
        scalar.chain(meridian_hyperfunctions::scalar_functions()).chain(TEXT_INPUTS.iter().cloned()).chain([
            Arc::clone(&ONLY_ONE),
            Arc::clone(&FIT_NUMERIC),
            Arc::clone(&MAY_BE_KEY),
            Arc::clone(&SECTION_OF),
            Arc::clone(&PACK_ROW),
        ])
    {
        for alias in function.aliases() {
            functions.scalar.insert(alias.clone(), Arc::clone(&function));
        }
        functions.scalar.insert(function.name().to_owned(), function);
    }
    let aggregate = SessionStateDefaults::default_aggregate_functions().into_iter();
    for function in aggregate.chain(meridian_hyperfunctions::aggregate_functions()) {
        for alias in function.aliases() {
            functions.aggregate.insert(alias.clone(), Arc::clone(&function));
        }
        functions.aggregate.insert(function.name().to_owned(), function);
    }
    functions
});

/// Whether a shard knows exactly this function, with the same name and the same options.
#[must_use]
pub fn is_known_scalar(function: &ScalarUDF) -> bool {
    FUNCTIONS.scalar.get(function.name()).is_some_and(|known| known.as_ref() == function)
}

/// Whether a shard knows this aggregate, or the aggregate of which this is the variant for sorted input.
///
/// Only the name travels. The shard then uses the aggregate that sorts by itself, with the same result.
#[must_use]
pub fn is_known_aggregate(function: &AggregateUDF) -> bool {
    let Some(known) = FUNCTIONS.aggregate.get(function.name()) else { return false };
    known.as_ref() == function || in_order(known).is_some_and(|variant| variant == *function)
}

/// The aggregate that shards know by this name.
#[must_use]
pub fn find_aggregate(name: &str) -> Option<Arc<AggregateUDF>> {
    FUNCTIONS.aggregate.get(name).cloned()
}

/// The form for moving frames of the aggregate with this name.
pub(crate) fn moving_aggregate(name: &str) -> Option<Arc<AggregateUDF>> {
    FUNCTIONS.aggregate.get(name).map(meridian_hyperfunctions::over_moving_frame)
}

pub(crate) fn is_moving_aggregate(function: &AggregateUDF) -> bool {
    moving_aggregate(function.name()).is_some_and(|known| known.as_ref() == function)
}

pub(crate) fn is_known_window(function: &WindowUDF) -> bool {
    FUNCTIONS.window.get(function.name()).is_some_and(|known| known.as_ref() == function)
}

/// The variant by which the optimizer replaces an aggregate whose input already has the order of its ORDER BY.
fn in_order(function: &AggregateUDF) -> Option<AggregateUDF> {
    function.clone().with_beneficial_ordering(true).ok().flatten()
}

/// A context with these functions, for decoding.
pub(crate) fn context(config: SessionConfig, runtime: Arc<RuntimeEnv>) -> TaskContext {
    TaskContext::new(
        None,
        "fragment".to_owned(),
        config,
        FUNCTIONS.scalar.clone(),
        HashMap::new(),
        FUNCTIONS.aggregate.clone(),
        FUNCTIONS.window.clone(),
        runtime,
    )
}
