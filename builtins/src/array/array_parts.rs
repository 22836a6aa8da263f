//! The functions whose types follow from those of an array's elements. This file also has those that search for
//! elements: `@>` and `&&`, `array_position`, `array_positions`, `array_remove` and `array_replace`.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, DynComparator, Int32Array, Int32Builder, Int64Builder, ListArray,
    ListBuilder, make_comparator,
};
use arrow::compute::SortOptions;
use arrow::datatypes::{DataType, Field, FieldRef, Int32Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_types::SqlType;
use meridian_types::arrays::{
    ArrayDimension, ArrayLayout, ArrayShape, ArraysBuilder, StackingRules, escape, flat, has_shapes, stack,
};
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, NULL_VALUE_NOT_ALLOWED};

use super::subscripts;
use crate::failures::{array_error, function_error, no_such_function};
use crate::number::numerics::{UNLIMITED, keys};
use crate::properties::Properties;
use crate::string_budget::column_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ArrayOperation {
    /// `array_subscript(array, m, n)` is `array[m][n]`.
    Subscript,
    /// `array_range(array, from, to)` is `array[from:to]`. Each further dimension has two more bounds.
    Range,
    /// `array_contains(array, array)` is `@>`.
    Contains,
    /// `array_overlaps(array, array)` is `&&`.
    Overlaps,
    Position,
    Positions,
    Remove,
    Replace,
    Trim,
    /// `array_places(array)` numbers the elements.
    Places,
    /// `array_subscripts(array, dimension)`, which `generate_subscripts` turns into rows.
    Subscripts,
    /// `array_elements(array)` is a list of the elements alone.
    Elements,
    /// `array_plain(array)` is its argument, and fails unless that is plain.
    Plain,
    /// `array_escape(list)` is the plain array of all slots of a list that DataFusion has made.
    Escape,
    /// `array_stack(arrays)` and `array_accumulate(arrays)` make one array of a list of them.
    Stack(StackingRules),
}

impl ArrayOperation {
    const ALL: [Self; 16] = [
        Self::Subscript,
        Self::Range,
        Self::Contains,
        Self::Overlaps,
        Self::Position,
        Self::Positions,
        Self::Remove,
        Self::Replace,
        Self::Trim,
        Self::Places,
        Self::Subscripts,
        Self::Elements,
        Self::Plain,
        Self::Escape,
        Self::Stack(StackingRules::Constructor),
        Self::Stack(StackingRules::Aggregate),
    ];
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct PartFunction {
    kind: ArrayOperation,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |kind| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(PartFunction { kind, signature }))
    };
    ArrayOperation::ALL.into_iter().map(function).collect()
}

fn list_of(element: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("item", element, true)))
}

/// The common type for comparing the elements with a separate value.
fn common_type(element: &DataType, value: &DataType) -> Option<DataType> {
    // A literal without a type takes the type of the elements.
    if element == value || value.is_null() || (value.is_string() && !element.is_string()) {
        return Some(element.clone());
    }
    if element.is_null() { Some(value.clone()) } else { comparison_coercion(element, value) }
}

impl Properties for PartFunction {
    fn is_total(&self) -> bool {
        matches!(
            self.kind,
            ArrayOperation::Contains
                | ArrayOperation::Overlaps
                | ArrayOperation::Elements
                | ArrayOperation::Escape
                | ArrayOperation::Range
                | ArrayOperation::Replace
                | ArrayOperation::Subscript
        )
    }
}

impl ScalarUDFImpl for PartFunction {
    fn name(&self) -> &str {
        match self.kind {
            ArrayOperation::Subscript => "array_subscript",
            ArrayOperation::Range => "array_range",
            ArrayOperation::Contains => "array_contains",
            ArrayOperation::Overlaps => "array_overlaps",
            ArrayOperation::Position => "array_position",
            ArrayOperation::Positions => "array_positions",
            ArrayOperation::Remove => "array_remove",
            ArrayOperation::Replace => "array_replace",
            ArrayOperation::Trim => "trim_array",
            ArrayOperation::Places => "array_places",
            ArrayOperation::Subscripts => "array_subscripts",
            ArrayOperation::Elements => "array_elements",
            ArrayOperation::Plain => "array_plain",
            ArrayOperation::Escape => "array_escape",
            ArrayOperation::Stack(StackingRules::Constructor) => "array_stack",
            ArrayOperation::Stack(StackingRules::Aggregate) => "array_accumulate",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let Some(coerced) = coerce(self.kind, types) {
            return Ok(coerced);
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match (self.kind, types) {
            (ArrayOperation::Subscript, [DataType::List(item), ..]) => item.data_type().clone(),
            (ArrayOperation::Stack(_), [DataType::List(member)]) if let DataType::List(item) = member.data_type() => {
                list_of(item.data_type().clone())
            }
            (ArrayOperation::Contains | ArrayOperation::Overlaps, _) => DataType::Boolean,
            (ArrayOperation::Position, _) => DataType::Int32,
            (ArrayOperation::Positions | ArrayOperation::Subscripts, _) => list_of(DataType::Int32),
            (ArrayOperation::Places, _) => list_of(DataType::Int64),
            (_, [list, ..]) => list.clone(),
            _ => return internal_err!("{} has no input", self.name()),
        })
    }

    /// Keeps the SQL type of the array for its elements and parts.
    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types: Vec<_> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let field = Field::new(self.name(), self.return_type(&types)?, true);
        let Some(array) = args.arg_fields.first() else { return Ok(Arc::new(field)) };
        Ok(Arc::new(match (self.kind, SqlType::of_field(array)) {
            (ArrayOperation::Subscript, Some(SqlType::Array(element))) if element.arrow() == *field.data_type() => {
                element.field(self.name(), true)
            }
            (
                ArrayOperation::Range
                | ArrayOperation::Remove
                | ArrayOperation::Replace
                | ArrayOperation::Trim
                | ArrayOperation::Elements
                | ArrayOperation::Plain
                | ArrayOperation::Escape,
                _,
            ) => field.with_metadata(array.metadata().clone()),
            _ => field,
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let columns = args.args.iter().map(|arg| column_of(arg, rows)).collect::<Result<Vec<_>>>()?;
        let result = run(self.kind, &columns)?;
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// Splits off the keys by which the first two arguments are compared. They are the last two, if there are any.
fn without_keys<T>(kind: ArrayOperation, arguments: &[T]) -> (&[T], Option<&[T; 2]>) {
    let own_max = match kind {
        ArrayOperation::Subscript | ArrayOperation::Range => usize::MAX,
        ArrayOperation::Position | ArrayOperation::Replace => 3,
        _ => 2,
    };
    let split = arguments.split_last_chunk().filter(|_| arguments.len() > own_max);
    split.map_or((arguments, None), |(own, keys)| (own, Some(keys)))
}

fn coerce(kind: ArrayOperation, types: &[DataType]) -> Option<Vec<DataType>> {
    if let (own, Some(keys)) = without_keys(kind, types) {
        return Some([coerce(kind, own)?, keys.to_vec()].concat());
    }
    let DataType::List(item) = types.first()? else { return None };
    let is_integer = |data_type: &DataType| data_type.is_integer() || data_type.is_null();
    let list = || types[0].clone();
    match (kind, &types[1..]) {
        (ArrayOperation::Subscript | ArrayOperation::Range, places @ [_, ..]) if places.iter().all(is_integer) => {
            Some([vec![list()], vec![DataType::Int64; places.len()]].concat())
        }
        (ArrayOperation::Trim | ArrayOperation::Subscripts, [count]) if is_integer(count) => {
            Some(vec![list(), DataType::Int64])
        }
        (ArrayOperation::Places | ArrayOperation::Elements | ArrayOperation::Plain | ArrayOperation::Escape, []) => {
            Some(vec![list()])
        }
        (ArrayOperation::Stack(_), []) if matches!(item.data_type(), DataType::List(_)) => Some(vec![list()]),
        (ArrayOperation::Contains | ArrayOperation::Overlaps, [other]) => {
            let element = match other {
                DataType::List(other) => common_type(item.data_type(), other.data_type())?,
                other if other.is_string() || other.is_null() => item.data_type().clone(),
                _ => return None,
            };
            Some(vec![list_of(element); 2])
        }
        (
            ArrayOperation::Position | ArrayOperation::Positions | ArrayOperation::Remove | ArrayOperation::Replace,
            [value, rest @ ..],
        ) => {
            let element = common_type(item.data_type(), value)?;
            let mut coerced = vec![list_of(element.clone()), element.clone()];
            match (kind, rest) {
                (ArrayOperation::Position, [start]) if is_integer(start) => coerced.push(DataType::Int32),
                (ArrayOperation::Replace, [_]) => coerced.push(element),
                (ArrayOperation::Position | ArrayOperation::Positions | ArrayOperation::Remove, []) => {}
                _ => return None,
            }
            Some(coerced)
        }
        _ => None,
    }
}

fn run(kind: ArrayOperation, columns: &[ArrayRef]) -> Result<ArrayRef> {
    let (columns, keys) = without_keys(kind, columns);
    let Some(lists) = columns.first().and_then(|column| column.as_list_opt::<i32>()) else {
        return internal_err!("an array was expected");
    };
    let (searched, wanted) =
        keys.map_or((lists, &columns[columns.len().min(2) - 1]), |[all, one]| (all.as_list(), one));
    match (kind, &columns[1..]) {
        (ArrayOperation::Subscript, places) => subscripts::elements(lists, places),
        (ArrayOperation::Range, bounds) => subscripts::slices(lists, bounds),
        (ArrayOperation::Trim, [counts]) => subscripts::trimmed(lists, counts),
        (ArrayOperation::Places, []) => Ok(places(lists)),
        (ArrayOperation::Subscripts, [dimensions]) => Ok(subscripts::of_dimension(lists, dimensions)),
        (ArrayOperation::Elements, []) if has_shapes(lists) => Ok(Arc::new(flat(lists)?)),
        (ArrayOperation::Plain, []) if has_shapes(lists) => {
            let message = "this function supports only arrays of one dimension that begin at 1";
            Err(function_error(FEATURE_NOT_SUPPORTED, message))
        }
        (ArrayOperation::Elements | ArrayOperation::Plain, []) => Ok(Arc::clone(&columns[0])),
        (ArrayOperation::Escape, []) => Ok(Arc::new(escape(lists.clone())?)),
        (ArrayOperation::Stack(rules), []) => Ok(Arc::new(stack(lists, rules).map_err(array_error)?)),
        (ArrayOperation::Contains | ArrayOperation::Overlaps, [_]) => {
            compared(searched, wanted, kind == ArrayOperation::Contains)
        }
        (ArrayOperation::Position, [_, starts @ ..]) => positions_of_first(searched, wanted, starts.first()),
        (ArrayOperation::Positions, [_]) => positions(searched, wanted),
        (ArrayOperation::Remove, [_]) => removed(lists, &matcher(lists, searched, wanted)?),
        (ArrayOperation::Replace, [_, replacements]) => {
            replaced(lists, &matcher(lists, searched, wanted)?, replacements)
        }
        _ => internal_err!("{kind:?} of {} arguments", columns.len()),
    }
}

/// A comparator for elements, in which NULL equals NULL.
fn comparator(left: &ArrayRef, right: &ArrayRef) -> Result<DynComparator> {
    if *left.data_type() == UNLIMITED {
        return Ok(make_comparator(&keys(left)?, &keys(right)?, SortOptions::default())?);
    }
    Ok(make_comparator(left, right, SortOptions::default())?)
}

/// Numbers the rows of a set, which are all slots of its list.
fn places(lists: &ListArray) -> ArrayRef {
    let mut places = ListBuilder::new(Int64Builder::new());
    for row in 0..lists.len() {
        let count = if lists.is_valid(row) { i64::from(lists.value_length(row)) } else { 0 };
        places.values().extend((1..=count).map(Some));
        places.append(lists.is_valid(row));
    }
    Arc::new(places.finish())
}

/// The first subscript of an array that must not have several dimensions for an `action`.
fn lower_bound(layout: &ArrayLayout, action: &str) -> Result<i64> {
    match layout.shape.dimensions() {
        [] => Ok(1),
        [only] => Ok(only.lower),
        _ => Err(function_error(FEATURE_NOT_SUPPORTED, format!("{action} multidimensional arrays is not supported"))),
    }
}

/// Whether the first array contains all elements of the second, or any of them. A NULL element never matches.
fn compared(lists: &ListArray, others: &ArrayRef, all: bool) -> Result<ArrayRef> {
    let others = others.as_list::<i32>();
    let (elements, wanted) = (lists.values(), others.values());
    let compare = comparator(elements, wanted)?;
    let holds = |row: usize, wanted_place: usize| {
        wanted.is_valid(wanted_place)
            && ArrayLayout::elements_of(lists, row)
                .any(|place| elements.is_valid(place) && compare(place, wanted_place).is_eq())
    };
    let one = |row: usize| {
        let mut places = ArrayLayout::elements_of(others, row);
        (lists.is_valid(row) && others.is_valid(row))
            .then(|| if all { places.all(|place| holds(row, place)) } else { places.any(|place| holds(row, place)) })
    };
    Ok(Arc::new((0..lists.len()).map(one).collect::<BooleanArray>()))
}

fn positions_of_first(lists: &ListArray, values: &ArrayRef, starts: Option<&ArrayRef>) -> Result<ArrayRef> {
    let compare = comparator(lists.values(), values)?;
    let starts = starts.map(|starts| starts.as_primitive::<Int32Type>());
    let one = |row: usize| -> Result<Option<i32>> {
        let layout = ArrayLayout::of_row(lists, row);
        let lower = lower_bound(&layout, "searching for elements in")?;
        let start = match starts {
            _ if lists.is_null(row) => return Ok(None),
            Some(starts) if starts.is_null(row) => {
                return Err(function_error(NULL_VALUE_NOT_ALLOWED, "initial position must not be null"));
            }
            Some(starts) => i64::from(starts.value(row)),
            None => lower,
        };
        let mut elements = (lower..).zip(layout.elements).skip(usize::try_from(start - lower).unwrap_or(0));
        let found = elements.find(|(_, element)| compare(*element, row).is_eq());
        Ok(found.map(|(subscript, _)| subscript as i32))
    };
    Ok(Arc::new((0..lists.len()).map(one).collect::<Result<Int32Array>>()?))
}

fn positions(lists: &ListArray, values: &ArrayRef) -> Result<ArrayRef> {
    let compare = comparator(lists.values(), values)?;
    let mut found = ListBuilder::new(Int32Builder::new());
    for row in 0..lists.len() {
        let layout = ArrayLayout::of_row(lists, row);
        let lower = lower_bound(&layout, "searching for elements in")?;
        for (subscript, element) in (lower..).zip(layout.elements) {
            if compare(element, row).is_eq() {
                found.values().append_value(subscript as i32);
            }
        }
        found.append(lists.is_valid(row));
    }
    Ok(Arc::new(found.finish()))
}

/// Tells whether an element of `lists` is the wanted one of its row. `searched` has the keys of the elements.
fn matcher(lists: &ListArray, searched: &ListArray, wanted: &ArrayRef) -> Result<impl Fn(usize, usize) -> bool> {
    let compare = comparator(searched.values(), wanted)?;
    let start = |list: &ListArray, row: usize| list.value_offsets()[row] as usize;
    Ok(move |element, row| compare(element - start(lists, row) + start(searched, row), row).is_eq())
}

fn removed(lists: &ListArray, is_wanted: &dyn Fn(usize, usize) -> bool) -> Result<ArrayRef> {
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref()]);
    for row in 0..lists.len() {
        if lists.is_null(row) {
            builder.push_null();
            continue;
        }

        let layout = ArrayLayout::of_row(lists, row);
        let lower = lower_bound(&layout, "removing elements from")?;
        let start = builder.slot_count();
        builder.extend(0, layout.elements.filter(|element| !is_wanted(*element, row)));
        let length = (builder.slot_count() - start) as i64;
        builder.finish_array(&ArrayShape::try_new(&[ArrayDimension { lower, length }]).map_err(array_error)?);
    }
    Ok(Arc::new(builder.finish()?))
}

fn replaced(lists: &ListArray, is_wanted: &dyn Fn(usize, usize) -> bool, replacements: &ArrayRef) -> Result<ArrayRef> {
    let mut builder = ArraysBuilder::new(&[lists.values().as_ref(), replacements.as_ref()]);
    for row in 0..lists.len() {
        if lists.is_null(row) {
            builder.push_null();
            continue;
        }

        let layout = ArrayLayout::of_row(lists, row);
        for element in layout.elements {
            if is_wanted(element, row) { builder.extend(1, [row]) } else { builder.extend(0, [element]) }
        }
        builder.finish_array(&layout.shape);
    }
    Ok(Arc::new(builder.finish()?))
}

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;

    use super::*;

    fn lists() -> ArrayRef {
        let values = vec![Some(vec![Some(1), Some(2), None, Some(2)]), None, Some(vec![])];
        Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>(values))
    }

    fn longs(value: i64) -> ArrayRef {
        Arc::new(Int64Array::from(vec![value; 3]))
    }

    fn ints(value: Option<i32>) -> ArrayRef {
        Arc::new(Int32Array::from(vec![value; 3]))
    }

    fn elements(lists: &ArrayRef) -> Vec<Option<i32>> {
        lists.as_list::<i32>().value(0).as_primitive::<Int32Type>().iter().collect()
    }

    #[test]
    fn out_of_range_subscripts_select_nothing() {
        let at = |place: i64| {
            let found = run(ArrayOperation::Subscript, &[lists(), longs(place)]).unwrap();
            found.as_primitive::<Int32Type>().iter().next().flatten()
        };
        assert_eq!([at(1), at(4), at(5), at(0), at(-1), at(3)], [Some(1), Some(2), None, None, None, None]);
        let range = |from, to| elements(&run(ArrayOperation::Range, &[lists(), longs(from), longs(to)]).unwrap());
        assert_eq!((range(2, 3), range(-5, 1), range(-2, -1)), (vec![Some(2), None], vec![Some(1)], vec![]));
    }

    #[test]
    fn elements_are_found_removed_and_replaced() {
        let first = run(ArrayOperation::Position, &[lists(), ints(Some(2))]).unwrap();
        assert_eq!(first.as_primitive::<Int32Type>().iter().collect::<Vec<_>>(), [Some(2), None, None]);
        assert_eq!(elements(&run(ArrayOperation::Positions, &[lists(), ints(Some(2))]).unwrap()), [Some(2), Some(4)]);
        assert_eq!(
            elements(&run(ArrayOperation::Remove, &[lists(), ints(None)]).unwrap()),
            [Some(1), Some(2), Some(2)]
        );
        let replaced = run(ArrayOperation::Replace, &[lists(), ints(Some(2)), ints(Some(7))]).unwrap();
        assert_eq!(elements(&replaced), [Some(1), Some(7), None, Some(7)]);
        assert!(replaced.is_null(1) && replaced.is_valid(2));
    }

    #[test]
    fn null_is_in_no_array() {
        let whole = run(ArrayOperation::Contains, &[lists(), lists()]).unwrap();
        assert_eq!(whole.as_boolean().iter().collect::<Vec<_>>(), [Some(false), None, Some(true)]);
        let any = run(ArrayOperation::Overlaps, &[lists(), lists()]).unwrap();
        assert_eq!(any.as_boolean().iter().collect::<Vec<_>>(), [Some(true), None, Some(false)]);
    }
}
