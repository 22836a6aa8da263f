//! An equal key for a join whose only condition is that a value lies in a range. The line of values is cut wherever no
//! range spans it, and the key is the number of the section. A value then meets only the ranges of its own section.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::lit;

use crate::join::JoinExprRef;

pub(crate) static SECTION_OF: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Arc::new(ScalarUDF::from(SectionOf { signature: Signature::any(2, Volatility::Immutable) })));

/// One end of all ranges. The values are integers, dates or timestamps.
pub struct RangeEnds {
    pub values: ArrayRef,
    pub is_included: bool,
}

#[derive(Debug)]
pub struct RangeSections {
    /// The least value of each section, rising.
    firsts: Vec<i64>,
    is_start_included: bool,
}

impl RangeSections {
    pub fn try_new(starts: &RangeEnds, ends: &RangeEnds) -> Result<Self> {
        let (start_numbers, end_numbers) = (numbers_of(&starts.values)?, numbers_of(&ends.values)?);
        let mut ranges = Vec::with_capacity(start_numbers.len());
        for (start, end) in start_numbers.iter().zip(&end_numbers) {
            let (Some(start), Some(end)) = (start, end) else { continue };
            let first = start.saturating_add(i64::from(!starts.is_included));
            let last = end.saturating_sub(i64::from(!ends.is_included));
            ranges.push((first, last.max(first)));
        }
        ranges.sort_unstable();

        let mut firsts = Vec::new();
        let mut reach = None;
        for (first, last) in ranges {
            if reach < Some(first) {
                firsts.push(first);
            }
            reach = reach.max(Some(last));
        }
        Ok(Self { firsts, is_start_included: starts.is_included })
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.firsts.len()
    }

    /// The key of a range, from the expression of its start.
    #[must_use]
    pub fn key_of_range(&self, start: JoinExprRef) -> JoinExprRef {
        let step = i64::from(!self.is_start_included);
        section_of(start, self.firsts.iter().map(|first| first - step).collect())
    }

    #[must_use]
    pub fn key_of_value(&self, value: JoinExprRef) -> JoinExprRef {
        section_of(value, self.firsts.clone())
    }

    /// The argument of an expression that is such a key.
    #[must_use]
    pub fn argument_of(expr: &JoinExprRef) -> Option<&JoinExprRef> {
        expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.fun() == SECTION_OF.as_ref())?.args().first()
    }
}

fn section_of(value: JoinExprRef, firsts: Vec<i64>) -> JoinExprRef {
    let firsts = SingleRowListArrayBuilder::new(Arc::new(Int64Array::from(firsts))).build_list_scalar();
    let name = SECTION_OF.name();
    let result = Arc::new(Field::new(name, DataType::Int64, true));
    Arc::new(ScalarFunctionExpr::new(name, Arc::clone(&SECTION_OF), vec![value, lit(firsts)], result, Arc::default()))
}

fn numbers_of(values: &ArrayRef) -> Result<Int64Array> {
    Ok(cast(values, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SectionOf {
    signature: Signature,
}

impl ScalarUDFImpl for SectionOf {
    fn name(&self) -> &'static str {
        "range_section"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values, ColumnarValue::Scalar(ScalarValue::List(firsts))] = args.args.as_slice() else {
            return internal_err!("the key of a range join has no list of sections");
        };
        let Some(firsts) = firsts.values().as_primitive_opt::<Int64Type>() else {
            return internal_err!("the sections of a range join do not begin at numbers");
        };

        let section = |value: i64| firsts.values().partition_point(|first| *first <= value) as i64;
        let sections: Int64Array = numbers_of(&values.to_array(args.number_rows)?)?.unary(section);
        Ok(ColumnarValue::Array(Arc::new(sections)))
    }
}
