//! `SET a[i] = v` and `SET a[i:j] = v`. An array grows by NULLs up to the subscript.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, new_empty_array, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType, Int32Type};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::sqlstate::{ARRAY_SUBSCRIPT_ERROR, NULL_VALUE_NOT_ALLOWED, PROGRAM_LIMIT_EXCEEDED};

/// Most NULLs by which the arrays of one batch grow. 16 Mi x 16 bytes = 256 MiB for the widest elements.
const GAPS_MAX: usize = 1 << 24;

/// `(array, subscript, element)` or `(array, first, last, elements)`
pub(crate) fn array_assign() -> ScalarUDF {
    ScalarUDF::from(ArrayAssign { signature: Signature::variadic_any(Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ArrayAssign {
    signature: Signature,
}

impl ScalarUDFImpl for ArrayAssign {
    fn name(&self) -> &'static str {
        "array_assign"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|arg| arg.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let (DataType::List(item), [arrays, subscripts @ .., new]) = (columns[0].data_type(), columns.as_slice())
        else {
            return internal_err!("{} takes an array", self.name());
        };
        let (arrays, is_slice) = (arrays.as_list::<i32>(), subscripts.len() == 2);
        let new = cast(new, if is_slice { arrays.data_type() } else { item.data_type() })?;
        let none = new_empty_array(item.data_type());
        let (mut pieces, mut lengths, mut is_valid, mut gaps) = (vec![Arc::clone(&none)], Vec::new(), Vec::new(), 0);
        for (row, old) in arrays.iter().enumerate() {
            let (first, last) = (subscript(&subscripts[0], row)?, subscript(&subscripts[subscripts.len() - 1], row)?);
            let given = if is_slice {
                new.is_valid(row).then(|| new.as_list::<i32>().value(row))
            } else {
                Some(new.slice(row, 1))
            };
            is_valid.push(old.is_some() || given.is_some());
            let old = old.unwrap_or_else(|| Arc::clone(&none));
            let parts = match given {
                Some(given) => replaced(&old, (first, last), &given, &mut gaps).map_err(external)?,
                None => vec![old],
            };
            lengths.push(parts.iter().map(|part| part.len()).sum());
            pieces.extend(parts);
        }
        let values = concat(&pieces.iter().map(AsRef::as_ref).collect::<Vec<_>>())?;
        let lists =
            ListArray::try_new(Arc::clone(item), OffsetBuffer::from_lengths(lengths), values, Some(is_valid.into()))?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}

fn subscript(subscripts: &ArrayRef, row: usize) -> Result<i32> {
    if subscripts.is_null(row) {
        return Err(external(SqlError::new(NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null")));
    }
    Ok(cast(&subscripts.slice(row, 1), &DataType::Int32)?.as_primitive::<Int32Type>().value(0))
}

/// The pieces of an array whose elements from `first` to `last` are the first ones of `given`.
fn replaced(
    old: &ArrayRef,
    (first, last): (i32, i32),
    given: &ArrayRef,
    gaps: &mut usize,
) -> Result<Vec<ArrayRef>, SqlError> {
    if last < first {
        return Err(SqlError::new(ARRAY_SUBSCRIPT_ERROR, "upper bound cannot be less than lower bound"));
    }
    // An array without elements would begin at the subscript.
    if first < 1 || (old.is_empty() && first > 1) {
        return Err(SqlError::unsupported("arrays that do not start at index 1 are not supported"));
    }
    let (start, end) = (first as usize - 1, last as usize);
    if given.len() < end - start {
        return Err(SqlError::new(ARRAY_SUBSCRIPT_ERROR, "source array too small"));
    }
    let (before, behind) = (start.min(old.len()), end.min(old.len()));
    *gaps += start - before;
    if *gaps > GAPS_MAX {
        return Err(SqlError::new(
            PROGRAM_LIMIT_EXCEEDED,
            format!("array size exceeds the maximum allowed ({GAPS_MAX})"),
        ));
    }
    let gap = new_null_array(old.data_type(), start - before);
    Ok(vec![old.slice(0, before), gap, given.slice(0, end - start), old.slice(behind, old.len() - behind)])
}
