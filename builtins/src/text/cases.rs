//! `lower`, `upper` and `initcap`. A second argument names the [`Letters`] of a collation, unless they are the default.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, StringArray};
use arrow::buffer::{Buffer, OffsetBuffer};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_types::collation::Letters;

use crate::distinct_strings::by_distinct_strings;
use crate::failures::no_such_function;
use crate::form::{is_text, strings_of};
use crate::properties::Properties;
use crate::string_budget::{BudgetedStringBuilder, column_of};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |case| CaseFunction { case, signature: Signature::user_defined(Volatility::Immutable) };
    [Case::Lower, Case::Upper, Case::Capitalized].map(|case| Arc::new(ScalarUDF::from(function(case)))).into()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Case {
    Lower,
    Upper,
    Capitalized,
}

/// This is no table of forms, since ASCII is converted faster than the distinct strings of a batch are found.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CaseFunction {
    case: Case,
    signature: Signature,
}

impl Properties for CaseFunction {
    fn is_total(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for CaseFunction {
    fn name(&self) -> &str {
        match self.case {
            Case::Lower => "lower",
            Case::Upper => "upper",
            Case::Capitalized => "initcap",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if matches!(types.len(), 1 | 2) && types.iter().all(is_text) {
            Ok(vec![DataType::Utf8; types.len()])
        } else {
            Err(no_such_function(self.name(), types))
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let texts = column_of(&args.args[0], if is_constant { 1 } else { args.number_rows })?;
        let letters = letters_in(args.args.get(1).map(|name| name.to_array(1)).transpose()?.as_ref())?;

        let run: fn(&[ArrayRef]) -> Result<ArrayRef> = match self.case {
            Case::Lower => |columns| Case::Lower.convert_columns(columns),
            Case::Upper => |columns| Case::Upper.convert_columns(columns),
            Case::Capitalized => |columns| Case::Capitalized.convert_columns(columns),
        };
        let converted = match self.case.convert_ascii(strings_of(&texts), letters)? {
            Some(converted) => converted,
            None => match by_distinct_strings(&args.args, run)? {
                Some(converted) => converted,
                None => self.case.convert(strings_of(&texts), letters)?,
            },
        };

        if is_constant {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&converted, 0)?));
        }
        Ok(ColumnarValue::Array(converted))
    }
}

impl Case {
    /// Converts the bytes of all strings at once; `None` if a character needs more than that.
    fn convert_ascii(self, texts: &StringArray, letters: Letters) -> Result<Option<ArrayRef>> {
        let offsets = texts.value_offsets();
        let bytes = &texts.value_data()[offsets[0] as usize..offsets[texts.len()] as usize];
        let is_bytewise = letters == Letters::Ascii || (letters.keeps_ascii() && bytes.is_ascii());
        let converted = match self {
            Self::Lower if is_bytewise => bytes.to_ascii_lowercase(),
            Self::Upper if is_bytewise => bytes.to_ascii_uppercase(),
            _ => return Ok(None),
        };

        let offsets = match offsets[0] {
            0 => texts.offsets().clone(),
            first => OffsetBuffer::new(offsets.iter().map(|offset| offset - first).collect()),
        };
        Ok(Some(Arc::new(StringArray::try_new(offsets, Buffer::from_vec(converted), texts.nulls().cloned())?)))
    }

    fn convert_columns(self, columns: &[ArrayRef]) -> Result<ArrayRef> {
        self.convert(strings_of(&columns[0]), letters_in(columns.get(1))?)
    }

    fn convert(self, texts: &StringArray, letters: Letters) -> Result<ArrayRef> {
        let mut all = BudgetedStringBuilder::with_rows(texts.len());
        let mut converted = String::new();
        for text in texts {
            let Some(text) = text else {
                all.push_null();
                continue;
            };
            converted.clear();
            match self {
                Self::Lower => letters.write_lower(text, &mut converted),
                Self::Upper => letters.write_upper(text, &mut converted),
                Self::Capitalized => letters.write_capitalized(text, &mut converted),
            }
            all.push(&converted)?;
            all.end_value();
        }
        all.finish()
    }
}

/// The letters that a constant argument names.
fn letters_in(names: Option<&ArrayRef>) -> Result<Letters> {
    match names.and_then(|names| strings_of(names).iter().next().flatten()) {
        Some(name) => Letters::parse(name).ok_or_else(|| internal_datafusion_err!("unknown letters {name}")),
        None => Ok(Letters::default()),
    }
}
