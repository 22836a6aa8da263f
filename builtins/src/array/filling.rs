//! Arrays with given elements at given places: `array_fill`, and the assignments `SET a[2] = ...` and
//! `SET a[2:3] = ...`. Each result has one dimension and begins at 1; any other is rejected.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Field, Int32Type};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::slices::own_bytes;
use meridian_types::sqlstate::{
    ARRAY_SUBSCRIPT_ERROR, FEATURE_NOT_SUPPORTED, NULL_VALUE_NOT_ALLOWED, PROGRAM_LIMIT_EXCEEDED,
};

use crate::failures::function_error;
use crate::string_budget::{check_bytes, column_of};

/// PostgreSQL's limit for the elements of an array.
const ELEMENTS_MAX: usize = 134_217_727;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ArrayFillKind {
    /// `array_fill(value, lengths, lower bounds)`
    Fill,
    /// `array_assign(array, value, subscript)`
    Element,
    /// `array_assign_slice(array, values, first, last)`. Without `last` the slice ends with the array.
    Slice,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ArrayFillFunction {
    kind: ArrayFillKind,
    signature: Signature,
}

/// The index of a source of elements, and a position in it.
type ElementRef = (usize, usize);
const OLD: usize = 0;
const NEW: usize = 1;
const NULL: ElementRef = (2, 0);

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |kind| ArrayFillFunction { kind, signature: Signature::variadic_any(Volatility::Immutable) };
    [ArrayFillKind::Fill, ArrayFillKind::Element, ArrayFillKind::Slice]
        .map(|kind| Arc::new(ScalarUDF::from(function(kind))))
        .into()
}

impl ScalarUDFImpl for ArrayFillFunction {
    fn name(&self) -> &str {
        match self.kind {
            ArrayFillKind::Fill => "array_fill",
            ArrayFillKind::Element => "array_assign",
            ArrayFillKind::Slice => "array_assign_slice",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let element = match (self.kind, &types[0]) {
            (ArrayFillKind::Element | ArrayFillKind::Slice, DataType::List(item)) => item.data_type(),
            (_, value) => value,
        };
        Ok(DataType::new_list(element.clone(), true))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let result = self.arrays(&args.args.iter().map(|arg| column_of(arg, rows)).collect::<Result<Vec<_>>>()?)?;
        Ok(if whole { ScalarValue::try_from_array(&result, 0)?.into() } else { result.into() })
    }
}

impl ArrayFillFunction {
    fn arrays(&self, columns: &[ArrayRef]) -> Result<ArrayRef> {
        let elements = |at: usize| columns[at].as_list::<i32>().values();
        let (old, new) = match self.kind {
            ArrayFillKind::Fill => (&columns[0], &columns[0]),
            ArrayFillKind::Element => (elements(0), &columns[1]),
            ArrayFillKind::Slice => (elements(0), elements(1)),
        };
        let repeated_bytes = if self.kind == ArrayFillKind::Fill { own_bytes(new) } else { 0 };
        let mut picks =
            ElementRefs { all: Vec::new(), bytes: size_of::<ElementRef>() + repeated_bytes / new.len().max(1) };
        let (mut lengths, mut valid) = (Vec::new(), Vec::new());
        for row in 0..columns[0].len() {
            let start = picks.all.len();
            match self.kind {
                ArrayFillKind::Fill => picks.grow(start, length_of(&columns[1..], row)?, (NEW, row))?,
                _ => self.assign(columns, row, &mut picks)?,
            }
            lengths.push(picks.all.len() - start);
            valid.push(self.kind != ArrayFillKind::Slice || columns[0].is_valid(row) || columns[1].is_valid(row));
        }
        let values = interleave(&[old, new, &new_null_array(old.data_type(), 1)], &picks.all)?;
        let item = Arc::new(Field::new_list_field(old.data_type().clone(), true));
        Ok(Arc::new(ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, Some(valid.into()))?))
    }

    fn assign(&self, columns: &[ArrayRef], row: usize, picks: &mut ElementRefs) -> Result<()> {
        let (start, old) = (picks.all.len(), span_of(&columns[0], row));
        picks.all.extend(old.clone().map(|at| (OLD, at)));
        if columns[2..].iter().any(|bound| bound.is_null(row)) {
            return Err(function_error(NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null"));
        }
        let bound = |at: usize| i64::from(columns[at].as_primitive::<Int32Type>().value(row));
        let (first, last, new) = match self.kind {
            ArrayFillKind::Element => (bound(2), bound(2), row..row + 1),
            _ if columns[1].is_null(row) => return Ok(()),
            _ if columns.len() > 3 => (bound(2), bound(3), span_of(&columns[1], row)),
            _ if old.is_empty() => return Err(wrong("array slice subscript must provide both boundaries")),
            _ => (bound(2), old.len() as i64, span_of(&columns[1], row)),
        };
        if first > last {
            return Err(wrong("upper bound cannot be less than lower bound"));
        }
        if (new.len() as i64) <= last - first {
            return Err(wrong("source array too small"));
        }
        if first < 1 || (first > 1 && old.is_empty()) {
            return Err(other_start());
        }
        picks.grow(start, old.len().max(last as usize), NULL)?;
        let slice = &mut picks.all[start..][first as usize - 1..last as usize];
        slice.iter_mut().zip(new).for_each(|(pick, at)| *pick = (NEW, at));
        Ok(())
    }
}

/// The elements of all results.
struct ElementRefs {
    all: Vec<ElementRef>,
    /// The memory that one element takes.
    bytes: usize,
}

impl ElementRefs {
    /// Fills the array that begins at `start` up to a length.
    fn grow(&mut self, start: usize, length: usize, with: ElementRef) -> Result<()> {
        if length > ELEMENTS_MAX {
            let message = format!("array size exceeds the maximum allowed ({ELEMENTS_MAX})");
            return Err(function_error(PROGRAM_LIMIT_EXCEEDED, message));
        }
        check_bytes((start + length).saturating_mul(self.bytes), 1)?;
        self.all.resize(start + length, with);
        Ok(())
    }
}

fn span_of(arrays: &ArrayRef, row: usize) -> Range<usize> {
    let offsets = arrays.as_list::<i32>().value_offsets();
    if arrays.is_null(row) { 0..0 } else { offsets[row] as usize..offsets[row + 1] as usize }
}

/// The length that the lengths and lower bounds of `array_fill` ask for.
fn length_of(columns: &[ArrayRef], row: usize) -> Result<usize> {
    let numbers = |column: &ArrayRef| {
        let list = column.is_valid(row).then(|| column.as_list::<i32>().value(row));
        if list.as_ref().is_some_and(|list| list.data_type().is_nested()) {
            return Err(wrong("wrong number of array subscripts"));
        }
        let numbers = list.and_then(|list| list.as_primitive::<Int32Type>().iter().collect::<Option<Vec<_>>>());
        numbers.ok_or_else(|| function_error(NULL_VALUE_NOT_ALLOWED, "dimensions and lower bounds cannot be null"))
    };
    let (lengths, starts) = (numbers(&columns[0])?, columns.get(1).map(numbers).transpose()?);
    match (lengths.as_slice(), starts.as_deref()) {
        (_, Some(starts)) if starts.len() != lengths.len() => Err(wrong("wrong number of array subscripts")),
        _ if lengths.is_empty() || lengths.contains(&0) => Ok(0),
        ([length], None | Some([1])) => Ok(usize::try_from(*length).unwrap_or(usize::MAX)),
        ([_], _) => Err(other_start()),
        _ => Err(function_error(FEATURE_NOT_SUPPORTED, "arrays of several dimensions are not supported")),
    }
}

fn wrong(message: &str) -> DataFusionError {
    function_error(ARRAY_SUBSCRIPT_ERROR, message)
}

fn other_start() -> DataFusionError {
    function_error(FEATURE_NOT_SUPPORTED, "arrays that do not start at index 1 are not supported")
}
