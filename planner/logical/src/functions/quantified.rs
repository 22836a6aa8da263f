//! `value op ANY (array)` and `value op ALL (array)`. If the array is constant, `= ANY` and `<> ALL` become IN and NOT
//! IN. These forms can run on shards and prune chunks.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_hyperfunctions::string_budget::column_of;
use meridian_planner_binder::registry::ComparisonOp;
use meridian_proto::arrays::ArrayLayout;

fn holds(comparison: ComparisonOp, order: Ordering) -> bool {
    match comparison {
        ComparisonOp::Eq => order.is_eq(),
        ComparisonOp::NotEq => order.is_ne(),
        ComparisonOp::Lt => order.is_lt(),
        ComparisonOp::LtEq => order.is_le(),
        ComparisonOp::Gt => order.is_gt(),
        ComparisonOp::GtEq => order.is_ge(),
    }
}

/// `value comparison ANY (array)`, or ALL. The array's elements must have the value's type.
pub(crate) fn quantified(value: Expr, comparison: ComparisonOp, all: bool, array: Expr) -> Expr {
    let signature = Signature::any(2, Volatility::Immutable);
    ScalarUDF::from(QuantifiedComparison { comparison, all, signature }).call(vec![value, array])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct QuantifiedComparison {
    comparison: ComparisonOp,
    all: bool,
    signature: Signature,
}

impl Properties for QuantifiedComparison {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for QuantifiedComparison {
    fn name(&self) -> &'static str {
        if self.all { "compare_all" } else { "compare_any" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value, array] = args.args.as_slice() else { return internal_err!("{} takes two arguments", self.name()) };
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let result = self.compare(&column_of(value, rows)?, &column_of(array, rows)?)?;
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(Arc::new(result)))
    }

    fn simplify(&self, args: Vec<Expr>, _info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let negated = match (self.comparison, self.all) {
            (ComparisonOp::Eq, false) => false,
            (ComparisonOp::NotEq, true) => true,
            _ => return Ok(ExprSimplifyResult::Original(args)),
        };
        let [value, Expr::Literal(ScalarValue::List(array), _)] = args.as_slice() else {
            return Ok(ExprSimplifyResult::Original(args));
        };
        if array.is_null(0) {
            return Ok(ExprSimplifyResult::Simplified(lit(ScalarValue::Boolean(None))));
        }
        let elements = ArrayLayout::elements_of(array, 0);
        if elements.is_empty() {
            return Ok(ExprSimplifyResult::Simplified(lit(negated)));
        }
        let literal = |row: usize| Ok(Expr::Literal(ScalarValue::try_from_array(array.values(), row)?, None));
        let list = elements.map(literal).collect::<Result<_>>()?;
        let list = InList { expr: Box::new(value.clone()), list, negated };
        Ok(ExprSimplifyResult::Simplified(Expr::InList(list)))
    }
}

impl QuantifiedComparison {
    fn compare(&self, values: &ArrayRef, arrays: &ArrayRef) -> Result<BooleanArray> {
        let Some(lists) = arrays.as_list_opt::<i32>() else { return internal_err!("{} needs an array", self.name()) };
        let elements = lists.values();
        let compare = make_comparator(values, elements, SortOptions::default())?;
        let of_row = |row: usize| -> Option<bool> {
            if lists.is_null(row) {
                return None;
            }
            let mut unknown = false;
            for element in ArrayLayout::elements_of(lists, row) {
                if values.is_null(row) || elements.is_null(element) {
                    unknown = true;
                } else if holds(self.comparison, compare(row, element)) != self.all {
                    return Some(!self.all);
                }
            }
            if unknown { None } else { Some(self.all) }
        };
        Ok((0..values.len()).map(of_row).collect())
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int32Array, ListArray};
    use arrow::datatypes::Int32Type;

    use super::*;

    fn check(value: Option<i32>, comparison: &str, all: bool, array: Option<&[Option<i32>]>, expected: Option<bool>) {
        let comparison = ComparisonOp::parse(comparison).unwrap();
        let function = QuantifiedComparison { comparison, all, signature: Signature::any(2, Volatility::Immutable) };
        let arrays = ListArray::from_iter_primitive::<Int32Type, _, _>([array.map(<[Option<i32>]>::to_vec)]);
        let values: ArrayRef = Arc::new(Int32Array::from(vec![value]));
        let result = function.compare(&values, &(Arc::new(arrays) as ArrayRef)).unwrap();
        assert_eq!(result.iter().next().unwrap(), expected, "{value:?} {comparison:?} {all} {array:?}");
    }

    #[test]
    fn nulls_follow_three_valued_logic() {
        let some: &[Option<i32>] = &[Some(1), None, Some(3)];
        check(Some(3), "=", false, Some(some), Some(true));
        check(Some(2), "=", false, Some(some), None);
        check(Some(2), "=", false, Some(&[Some(1)]), Some(false));
        check(None, "=", false, Some(&[Some(1)]), None);
        check(None, "=", false, Some(&[]), Some(false));
        check(Some(1), "=", false, None, None);
        check(Some(1), "<>", true, Some(some), Some(false));
        check(Some(2), "<>", true, Some(some), None);
        check(Some(2), "<>", true, Some(&[]), Some(true));
        check(Some(2), "<", false, Some(some), Some(true));
        check(Some(2), ">=", true, Some(&[Some(1), Some(2)]), Some(true));
    }
}
