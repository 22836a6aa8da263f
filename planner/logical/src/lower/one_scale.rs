//! Numerics without limits whose scale is the same in all rows, such as `floor(x / 600) * 600`. Their equal values have
//! equal bytes. So they are their own keys of groups, and no aggregate has to pick the spelling that a group shows.

use arrow::datatypes::DataType;
use datafusion::logical_expr::Expr;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_hyperfunctions::scalar_function;
use meridian_proto::types::NUMERIC_UNLIMITED;

use super::LoweredExpr;

pub(super) fn is_numeric_of_one_scale(value: &LoweredExpr) -> bool {
    value.data_type == UNLIMITED && has_one_scale(&value.expr)
}

fn has_one_scale(number: &Expr) -> bool {
    let call = match number {
        Expr::Literal(..) => return true,
        Expr::Cast(cast) => return fixes_scale(cast.field.data_type()),
        Expr::ScalarFunction(call) => call,
        _ => return false,
    };
    // A user's routine may have the name of a kernel.
    if scalar_function(call.name()).as_ref() != Some(&call.func) {
        return false;
    }

    match (call.name(), call.args.as_slice()) {
        ("floor" | "ceil" | "ceiling", [_]) => true,
        ("numeric_add" | "numeric_subtract" | "numeric_multiply", [left, right]) => {
            has_one_scale(left) && has_one_scale(right)
        }
        _ => false,
    }
}

/// The decimals of release 0.1.0 show no zeros at their ends, so each of them has a scale of its own.
fn fixes_scale(data_type: &DataType) -> bool {
    data_type.is_decimal() && *data_type != DataType::Decimal128(NUMERIC_UNLIMITED.0, NUMERIC_UNLIMITED.1)
}
