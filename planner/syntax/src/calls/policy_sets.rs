//! Parameters of the functions in `timescaledb_experimental` that handle all policies of a continuous aggregate.

use super::Otherwise::{Null, Refuse};
use super::{Callable, Otherwise, Shape};

pub(super) const CALLABLES: &[Callable] = &[
    Callable { name: "add_policies", shape: Shape::Scalar, parameters: &with_ages("if_not_exists") },
    Callable { name: "alter_policies", shape: Shape::Scalar, parameters: &with_ages("if_exists") },
    Callable {
        name: "remove_policies",
        shape: Shape::Scalar,
        // The names are variadic, and an aggregate has three policies.
        parameters: &[("relation", Refuse), ("if_exists", Null), ("policy_names", Null), ("", Null), ("", Null)],
    },
    Callable {
        name: "remove_all_policies",
        shape: Shape::Scalar,
        parameters: &[("relation", Refuse), ("if_exists", Null)],
    },
    Callable { name: "show_policies", shape: Shape::SetOfScalars, parameters: &[("relation", Refuse)] },
];

const fn with_ages(flag: &'static str) -> [(&'static str, Otherwise); 6] {
    [
        ("relation", Refuse),
        (flag, Null),
        ("refresh_start_offset", Null),
        ("refresh_end_offset", Null),
        ("compress_after", Null),
        ("drop_after", Null),
    ]
}
