//! Finds the strings within a value on the wire, so that only they are converted from and to the client's encoding.

use std::borrow::Cow;

use meridian_pgtypes::ValueError;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_base::wire_type::{WireLayout, WireType};
use meridian_proto::SqlType;

/// Size of a binary array's count of dimensions, flags and element type.
const ARRAY_HEAD_BYTES: usize = 12;
/// Size of a dimension's length and lower bound.
const DIMENSION_BYTES: usize = 8;
/// Size of a length, a count or an OID.
const WORD_BYTES: usize = 4;

#[derive(Debug)]
pub enum StringLayout {
    None,
    /// The value is one string. So is a binary jsonb, since its version byte is ASCII.
    Whole,
    Array(Box<Self>),
    Record(Vec<Self>),
}

impl StringLayout {
    pub fn of_column(column: &OutputColumn, is_binary: bool) -> Self {
        match (&column.wire_type, column.catalog_type) {
            (Some(wire_type), _) if is_binary => Self::of_wire_type(wire_type),
            (None, Some(CatalogType::Char | CatalogType::CharArray)) if is_binary => Self::None,
            _ => Self::of_type(&column.sql_type, is_binary),
        }
    }

    pub fn of_type(sql_type: &SqlType, is_binary: bool) -> Self {
        match sql_type {
            _ if !is_binary => Self::Whole,
            SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) | SqlType::Json | SqlType::Jsonb => Self::Whole,
            SqlType::Packed(_) if sql_type.has_citext() => Self::Whole,
            SqlType::Array(element) => Self::Array(Box::new(Self::of_type(element, true))),
            SqlType::Record(record) => {
                Self::Record(record.fields.iter().map(|field| Self::of_type(&field.sql_type, true)).collect())
            }
            _ => Self::None,
        }
    }

    fn of_wire_type(wire_type: &WireType) -> Self {
        match &wire_type.layout {
            WireLayout::Sql(sql_type) => Self::of_type(sql_type, true),
            WireLayout::Catalog(CatalogType::Name | CatalogType::NodeTree | CatalogType::Refcursor) => Self::Whole,
            WireLayout::Catalog(_) => Self::None,
            WireLayout::Array(element) => Self::Array(Box::new(Self::of_wire_type(element))),
            WireLayout::Record(fields) => Self::Record(fields.iter().map(Self::of_wire_type).collect()),
        }
    }

    /// Converts each string of the value, and corrects the lengths around it. A malformed remainder is copied, so that
    /// the value's reader reports it.
    pub fn recode<'a>(
        &self,
        value: &'a [u8],
        convert: &impl Fn(&[u8]) -> Result<Vec<u8>, ValueError>,
    ) -> Result<Cow<'a, [u8]>, ValueError> {
        let (mut rest, mut output) = (value, Vec::new());
        match self {
            _ if value.is_ascii() => return Ok(Cow::Borrowed(value)),
            Self::None => return Ok(Cow::Borrowed(value)),
            Self::Whole => return convert(value).map(Cow::Owned),
            Self::Array(element) => {
                let dimension_count = value.first_chunk().map_or(0, |count| u32::from_be_bytes(*count) as usize);
                copy_bytes(&mut rest, ARRAY_HEAD_BYTES + dimension_count * DIMENSION_BYTES, &mut output);
                while element.recode_field(&mut rest, convert, &mut output)? {}
            }
            Self::Record(fields) => {
                copy_bytes(&mut rest, WORD_BYTES, &mut output);
                for field in fields {
                    copy_bytes(&mut rest, WORD_BYTES, &mut output);
                    if !field.recode_field(&mut rest, convert, &mut output)? {
                        break;
                    }
                }
            }
        }
        output.extend_from_slice(rest);
        Ok(Cow::Owned(output))
    }

    /// Moves a value and its length, which is -1 for NULL, to the output. Returns false if `rest` has no whole value.
    pub fn recode_field(
        &self,
        rest: &mut &[u8],
        convert: &impl Fn(&[u8]) -> Result<Vec<u8>, ValueError>,
        output: &mut Vec<u8>,
    ) -> Result<bool, ValueError> {
        let Some((length, after)) = rest.split_first_chunk() else { return Ok(false) };
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
            copy_bytes(rest, WORD_BYTES, output);
            return Ok(true);
        };
        let Some((value, after)) = after.split_at_checked(length) else { return Ok(false) };
        let value = self.recode(value, convert)?;
        output.extend_from_slice(&i32::try_from(value.len()).unwrap_or(i32::MAX).to_be_bytes());
        output.extend_from_slice(&value);
        *rest = after;
        Ok(true)
    }
}

fn copy_bytes(rest: &mut &[u8], count: usize, output: &mut Vec<u8>) {
    let (bytes, after) = rest.split_at(count.min(rest.len()));
    output.extend_from_slice(bytes);
    *rest = after;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_values_keep_their_bytes() {
        let layout = StringLayout::Record(vec![StringLayout::Array(Box::new(StringLayout::Whole))]);
        let array = b"\0\0\0\x01\0\0\0\x01\0\0\0\x19\0\0\0\x02\0\0\0\x01\xff\xff\xff\xff\0\0\0\x01\xfc";
        let record = [b"\0\0\0\x01\0\0\x03\xf1\0\0\0\x1d".as_slice(), array].concat();
        let double = |string: &[u8]| Ok(string.repeat(2));
        assert!(layout.recode(&record, &double).unwrap().ends_with(b"\0\0\0\x02\xfc\xfc"));
        for end in 0..record.len() {
            assert_eq!(layout.recode(&record[..end], &double).unwrap(), &record[..end]);
        }
    }
}
