//! Records: their fields, their text form and their order. A record is given to these functions as a flag that says
//! whether it is there, followed by its fields. A record of NULLs differs from a NULL.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, ListBuilder, StringArray, StringBuilder, StructArray, new_null_array,
};
use arrow::buffer::NullBuffer;
use arrow::compute::{SortOptions, cast, is_null, nullif};
use arrow::datatypes::{DataType, Fields};
use arrow::row::{RowConverter, SortField};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_hyperfunctions::properties::Properties;
use meridian_hyperfunctions::string_budget::column_of;
use meridian_pgtypes::{records as packing, split_record};
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;
use meridian_proto::arrays::escape;

pub(crate) const ROW_OF: &str = "row_of";

/// `(is_there, fields...)`: the record of this type.
pub(crate) fn row_of(record: DataType) -> ScalarUDF {
    function(RecordOperation::Row, record)
}

/// `(record, position)`: the field, which has this type. Positions begin at 0.
pub(crate) fn field_of(field: DataType) -> ScalarUDF {
    function(RecordOperation::Field, field)
}

/// `(is_there, texts...)`: the text of a record.
pub(crate) fn record_out() -> ScalarUDF {
    function(RecordOperation::Write, DataType::Utf8)
}

/// `(text, count)`: a record's fields as an array of strings.
pub(crate) fn record_in() -> ScalarUDF {
    function(RecordOperation::Read, DataType::new_list(DataType::Utf8, true))
}

/// `(is_there, keys...)`: bytes that sort as the keys do, with NULL after all values.
pub(crate) fn row_key() -> ScalarUDF {
    function(RecordOperation::Key, DataType::Binary)
}

/// `(records)`: values of a composite type, or arrays of them, as tables and results hold them.
pub(crate) fn pack(sql_type: SqlType) -> ScalarUDF {
    let result = sql_type.arrow();
    function(RecordOperation::Pack(sql_type), result)
}

/// `(texts)`: the reverse of [`pack`].
pub(crate) fn unpack(sql_type: SqlType) -> ScalarUDF {
    let result = packing::unpacked_type(&sql_type);
    function(RecordOperation::Unpack(sql_type), result)
}

fn function(kind: RecordOperation, result: DataType) -> ScalarUDF {
    ScalarUDF::from(RecordFunction { kind, result, signature: Signature::variadic_any(Volatility::Immutable) })
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum RecordOperation {
    Row,
    Field,
    Write,
    Read,
    Key,
    Pack(SqlType),
    Unpack(SqlType),
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RecordFunction {
    kind: RecordOperation,
    result: DataType,
    signature: Signature,
}

impl Properties for RecordFunction {
    fn is_total(&self) -> bool {
        !matches!(self.kind, RecordOperation::Read | RecordOperation::Unpack(_))
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for RecordFunction {
    fn name(&self) -> &'static str {
        match self.kind {
            RecordOperation::Row => ROW_OF,
            RecordOperation::Field => "field_of",
            RecordOperation::Write => "record_out",
            RecordOperation::Read => "record_in",
            RecordOperation::Key => "row_key",
            RecordOperation::Pack(_) => "record_pack",
            RecordOperation::Unpack(_) => "record_unpack",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if is_constant { 1 } else { args.number_rows };
        let columns = args.args.iter().map(|arg| column_of(arg, rows)).collect::<Result<Vec<_>>>()?;
        let result = match (&self.kind, &self.result) {
            _ if rows == 0 => new_null_array(&self.result, 0),
            (RecordOperation::Row, DataType::Struct(fields)) => records(fields, &columns)?,
            (RecordOperation::Row, other) => return internal_err!("{other} is not a record"),
            (RecordOperation::Field, record_type) => field(&columns[0], number(&columns[1])?, record_type)?,
            (RecordOperation::Write, _) => write(&columns)?,
            (RecordOperation::Read, _) => read(&columns[0], number(&columns[1])?)?,
            (RecordOperation::Key, _) => keys(&columns)?,
            (RecordOperation::Pack(sql_type), held) => cast(&packing::pack(sql_type, &columns[0]), held)?,
            (RecordOperation::Unpack(sql_type), held) => {
                cast(&packing::unpack(sql_type, &columns[0]).map_err(external)?, held)?
            }
        };
        if is_constant {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

fn number(constants: &ArrayRef) -> Result<usize> {
    match ScalarValue::try_from_array(constants, 0)? {
        ScalarValue::UInt64(Some(number)) => Ok(number as usize),
        other => internal_err!("{other} is not a field count"),
    }
}

fn presence(flags: &ArrayRef) -> Result<NullBuffer> {
    Ok(cast(flags, &DataType::Boolean)?.as_boolean().iter().map(|flag| flag == Some(true)).collect())
}

fn records(fields: &Fields, columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[1..].iter().zip(fields).map(|(column, field)| cast(column, field.data_type()));
    let (values, nulls) = (values.collect::<Result<_, _>>()?, presence(&columns[0])?);
    Ok(Arc::new(StructArray::try_new_with_length(fields.clone(), values, Some(nulls), columns[0].len())?))
}

fn field(records: &ArrayRef, position: usize, data_type: &DataType) -> Result<ArrayRef> {
    let Some(values) = records.as_struct_opt().and_then(|records| records.columns().get(position)) else {
        return Ok(new_null_array(data_type, records.len()));
    };
    // Arrow may store values below a NULL record.
    Ok(cast(&nullif(values, &is_null(records)?)?, data_type)?)
}

/// The flag is encoded too, so that records without fields have keys.
fn keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let options = SortOptions { descending: false, nulls_first: false };
    let field = |column: &ArrayRef| SortField::new_with_options(column.data_type().clone(), options);
    let rows = RowConverter::new(columns.iter().map(field).collect())?.convert_columns(columns)?;
    let presence = presence(&columns[0])?;
    let keys = rows.iter().zip(presence.iter()).map(|(row, is_there)| is_there.then(|| row.data()));
    Ok(Arc::new(keys.collect::<BinaryArray>()))
}

fn write(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let fields = columns[1..].iter().map(|texts| cast(texts, &DataType::Utf8)).collect::<Result<Vec<_>, _>>()?;
    let record = |row: usize| {
        let text = |texts: &ArrayRef| texts.is_valid(row).then(|| quoted(texts.as_string::<i32>().value(row)));
        format!("({})", fields.iter().map(|texts| text(texts).unwrap_or_default()).collect::<Vec<_>>().join(","))
    };
    let presence = presence(&columns[0])?;
    let texts = presence.iter().enumerate().map(|(row, is_there)| is_there.then(|| record(row)));
    Ok(Arc::new(texts.collect::<StringArray>()))
}

fn quoted(text: &str) -> String {
    if text.is_empty() || text.contains(|letter| is_blank(letter) || "\"\\(),".contains(letter)) {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}

fn is_blank(letter: char) -> bool {
    letter.is_ascii_whitespace() || letter == '\u{b}'
}

fn read(texts: &ArrayRef, count: usize) -> Result<ArrayRef> {
    let (texts, mut lists) = (cast(texts, &DataType::Utf8)?, ListBuilder::new(StringBuilder::new()));
    for text in texts.as_string::<i32>() {
        let lossy = |field: Option<Vec<u8>>| field.map(|field| String::from_utf8_lossy(&field).into_owned());
        let fields = |text: &str| split_record(text.as_bytes(), count, false).map(|all| all.into_iter().map(lossy));
        lists.append_option(text.map(fields).transpose().map_err(external)?);
    }
    Ok(Arc::new(escape(lists.finish())?))
}
