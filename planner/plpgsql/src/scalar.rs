//! The value of a variable, or of a field of a record.

use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::concat;
use arrow::datatypes::Field;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_proto::SqlType;
use meridian_proto::arrays::{escape, has_shapes};
use meridian_proto::slices::own_bytes;

use crate::plain::{PlainType, PlainValue};

#[derive(Clone)]
pub enum Scalar {
    Plain(PlainType, PlainValue),
    /// A value of any other type. Only a function that is evaluated for many rows at once has several.
    Boxed(Datum),
    /// An array whose elements are being assigned.
    Elements(Arc<PlainElements>),
}

#[derive(Clone)]
pub struct PlainElements {
    element_type: PlainType,
    values: Vec<PlainValue>,
    /// The array as functions read it, until the next assignment.
    whole: OnceLock<ArrayRef>,
}

impl From<Datum> for Scalar {
    fn from(datum: Datum) -> Self {
        if datum.values.len() != 1 {
            return Self::Boxed(datum);
        }
        Self::unboxed(&datum, 0).unwrap_or(Self::Boxed(datum))
    }
}

impl Scalar {
    pub(crate) fn of_row(column: &Datum, row: usize) -> Self {
        Self::unboxed(column, row).unwrap_or_else(|| Self::Boxed(column.row(row)))
    }

    fn unboxed(column: &Datum, row: usize) -> Option<Self> {
        Some(Self::Plain(PlainType::of(&column.value_type)?, PlainValue::read(&column.values, row)?))
    }

    pub(crate) fn null(value_type: &DatumType) -> Self {
        match PlainType::of(value_type) {
            Some(plain_type) => Self::Plain(plain_type, PlainValue::Null),
            None => Self::Boxed(Datum::null(value_type)),
        }
    }

    pub(crate) fn flag(flag: bool) -> Self {
        Self::Plain(PlainType::Bool, PlainValue::Bool(flag))
    }

    pub(crate) fn value_type(&self) -> DatumType {
        match self {
            Self::Plain(plain_type, _) => plain_type.sql().into(),
            Self::Boxed(datum) => datum.value_type.clone(),
            Self::Elements(array) => SqlType::Array(Box::new(array.element_type.sql())).into(),
        }
    }

    pub(crate) fn has_type(&self, wanted: &DatumType) -> bool {
        match self {
            Self::Plain(plain_type, _) => PlainType::of(wanted) == Some(*plain_type),
            Self::Boxed(datum) => datum.value_type == *wanted,
            Self::Elements(array) => element_type_of(wanted) == Some(array.element_type),
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        match self {
            Self::Plain(_, value) => matches!(value, PlainValue::Null),
            Self::Boxed(datum) => datum.is_null(),
            Self::Elements(_) => false,
        }
    }

    /// The value as an operand. That of a domain or of a `varchar` is one of its base type.
    pub(crate) fn to_plain(&self) -> Option<PlainValue> {
        match self {
            Self::Plain(_, value) => Some(value.clone()),
            Self::Boxed(datum) => PlainValue::read(&datum.values, 0),
            Self::Elements(_) => None,
        }
    }

    pub(crate) fn to_datum(&self) -> Datum {
        let values = match self {
            Self::Plain(plain_type, value) => plain_type.make_array(std::iter::once(value)),
            Self::Boxed(datum) => Arc::clone(&datum.values),
            Self::Elements(array) => Arc::clone(array.whole.get_or_init(|| array.make_list())),
        };
        Datum { values, value_type: self.value_type() }
    }

    /// An estimate of the memory that the value keeps.
    pub(crate) fn size_bytes(&self) -> usize {
        /// The structures around the buffers of an array.
        const ARRAY_BYTES: usize = 256;
        size_of::<Self>()
            + match self {
                Self::Plain(_, value) => value.as_text().map_or(0, str::len),
                Self::Boxed(datum) => ARRAY_BYTES + own_bytes(&datum.values),
                Self::Elements(array) => size_of_val(&array.values[..]),
            }
    }

    /// One column of some values of one type. There must be at least one.
    pub(crate) fn join(values: &[Self]) -> Result<Datum, SqlError> {
        let value_type = values[0].value_type();
        let plain: Option<Vec<_>> = values.iter().map(Self::as_plain).collect();
        if let (Some(plain), Some(plain_type)) = (plain, PlainType::of(&value_type)) {
            return Ok(Datum { values: plain_type.make_array(plain.into_iter()), value_type });
        }

        let arrays: Vec<_> = values.iter().map(|value| value.to_datum().values).collect();
        let arrays: Vec<&dyn Array> = arrays.iter().map(AsRef::as_ref).collect();
        Ok(Datum { values: concat(&arrays)?, value_type })
    }

    fn as_plain(&self) -> Option<&PlainValue> {
        if let Self::Plain(_, value) = self { Some(value) } else { None }
    }

    /// The number of elements of an array, of which a NULL has none. `None` unless it is a plain array.
    pub(crate) fn element_count(&self) -> Option<usize> {
        match self {
            Self::Plain(..) => None,
            Self::Boxed(datum) if datum.is_null() => Some(0),
            Self::Boxed(datum) if has_shapes(&datum.values) => None,
            Self::Boxed(datum) => datum.values.as_list_opt::<i32>()?.value_length(0).try_into().ok(),
            Self::Elements(array) => Some(array.values.len()),
        }
    }

    /// An element of an array, counted from 0; NULL behind the last one.
    pub(crate) fn element(&self, index: usize) -> Option<PlainValue> {
        if index >= self.element_count()? {
            return Some(PlainValue::Null);
        }
        match self {
            Self::Plain(..) => None,
            Self::Boxed(datum) => {
                let list = datum.values.as_list_opt::<i32>()?;
                PlainValue::read(list.values(), list.value_offsets()[0] as usize + index)
            }
            Self::Elements(array) => Some(array.values[index].clone()),
        }
    }

    /// Assigns an element of an array in place, and fills any gap with NULLs. `None`, without a change of the array's
    /// value, unless all elements are plain and the new one can be cast to their type.
    pub(crate) fn set_element(&mut self, index: usize, element: &Self) -> Option<()> {
        let Self::Plain(given_type, value) = element else { return None };
        let element_type = match self {
            Self::Plain(..) => return None,
            Self::Boxed(datum) => element_type_of(&datum.value_type)?,
            Self::Elements(array) => array.element_type,
        };
        // The first element of an array gives its lower bound.
        if !given_type.casts_to(element_type) || (index > 0 && self.element_count()? == 0) {
            return None;
        }
        let value = value.clone().cast(*given_type, element_type)?;

        if matches!(self, Self::Boxed(_)) {
            let values = (0..self.element_count()?).map(|index| self.element(index)).collect::<Option<_>>()?;
            *self = Self::Elements(Arc::new(PlainElements { element_type, values, whole: OnceLock::new() }));
        }
        let Self::Elements(array) = self else { return None };
        let array = Arc::make_mut(array);
        if array.values.len() <= index {
            array.values.resize(index + 1, PlainValue::Null);
        }
        array.values[index] = value;
        array.whole = OnceLock::new();
        Some(())
    }
}

impl PlainElements {
    fn make_list(&self) -> ArrayRef {
        let values = self.element_type.make_array(self.values.iter());
        let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
        let list = ListArray::new(item, OffsetBuffer::from_lengths([values.len()]), values, None);
        Arc::new(escape(list).expect("each plain type has a zero"))
    }
}

fn element_type_of(array_type: &DatumType) -> Option<PlainType> {
    let (SqlType::Array(element), None) = (&array_type.sql, &array_type.name) else { return None };
    PlainType::of(&DatumType { sql: SqlType::clone(element), name: None, collation: None, modifier: None })
}
