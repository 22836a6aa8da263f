//! The one registry of functions and operators. The built-in ones stand in the tables of `registry/`, whose notation
//! `registry/notation.rs` describes. A catalog describes a user's routine by the same [`FunctionOverload`].

mod function;
mod notation;

use meridian_planner_syntax::calls::hidden_name;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

pub use self::function::{
    AggregateTransition, ComparisonOp, FunctionImpl, FunctionKind, FunctionOverload, MissingArgument, OpaqueHandle,
    OverloadParameter, SpecialFunction, TypePattern, Volatility,
};

const TABLES: [&str; 18] = [
    include_str!("registry/operators.txt"),
    include_str!("registry/operator_functions.txt"),
    include_str!("registry/numbers.txt"),
    include_str!("registry/texts.txt"),
    include_str!("registry/times.txt"),
    include_str!("registry/containers.txt"),
    include_str!("registry/aggregates.txt"),
    include_str!("registry/json.txt"),
    include_str!("registry/packed.txt"),
    include_str!("registry/multiranges.txt"),
    include_str!("registry/bits.txt"),
    include_str!("registry/system.txt"),
    include_str!("registry/descriptions.txt"),
    include_str!("registry/timescale.txt"),
    include_str!("registry/toolkit.txt"),
    include_str!("registry/contrib.txt"),
    include_str!("registry/citext.txt"),
    include_str!("registry/extensions.txt"),
];

/// Whether a user's routine of this name comes before the built-in one. In PostgreSQL these names belong to
/// extensions. Most were free in released versions, and many are everyday words.
pub fn yields(name: &str) -> bool {
    static NAMES: LazyLock<HashSet<&str>> =
        LazyLock::new(|| include_str!("registry/yielding.txt").split_whitespace().collect());
    NAMES.contains(name)
}

static BY_NAME: LazyLock<HashMap<String, Vec<Arc<FunctionOverload>>>> = LazyLock::new(|| {
    let mut by_name = HashMap::<_, Vec<_>>::new();
    for function in TABLES.into_iter().flat_map(notation::parse) {
        let is_procedure = function.kind == FunctionKind::Procedure;
        by_name
            .entry(if is_procedure { hidden_name(&function.name) } else { function.name.clone() })
            .or_default()
            .push(Arc::new(function));
    }
    by_name
});

/// The built-in functions or operators of a name.
pub fn find(name: &str) -> &'static [Arc<FunctionOverload>] {
    BY_NAME.get(name).map_or(&[], Vec::as_slice)
}

/// The built-in procedures of a name. Only CALL finds them.
pub fn procedures(name: &str) -> &'static [Arc<FunctionOverload>] {
    find(&hidden_name(name))
}

/// All built-in functions and operators, sorted by name.
pub fn all() -> Vec<&'static FunctionOverload> {
    let mut all: Vec<&FunctionOverload> = BY_NAME.values().flatten().map(AsRef::as_ref).collect();
    all.sort_by_key(|function| &function.name);
    all
}
