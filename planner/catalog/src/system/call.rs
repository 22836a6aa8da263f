//! A function that reads the statement's catalog: its parameters, its result, and its evaluation for each row.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, FieldRef, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_syntax::calls::no_such_function;
use meridian_proto::SqlType;

use super::column_type::ColumnType;
use super::objects::StatementObjects;
use super::values::CatalogValue;

/// The statement's catalog and environment, for all calls of the statement.
#[derive(Debug)]
pub(super) struct SystemCallContext {
    pub objects: StatementObjects,
    pub environment: Arc<StatementEnvironment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SystemParameter {
    /// An OID or another whole number.
    Number,
    /// An OID, or a name that could be cast to `regclass` or a similar type.
    Object,
    Text,
    Flag,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SystemReturnType {
    Text,
    TextArray,
    Flag,
    Integer,
    Time,
    Of(CatalogType),
}

pub(super) struct SystemFunction {
    pub name: &'static str,
    pub parameters: &'static [SystemParameter],
    /// Number of required arguments. All others are at the end.
    pub required_count: usize,
    pub returns: SystemReturnType,
    /// Whether the result is NULL if any argument is.
    pub is_strict: bool,
    pub run: fn(&SystemCallContext, &RowArguments) -> Result<CatalogValue, SqlError>,
}

/// The arguments of one row.
pub(super) struct RowArguments<'a> {
    columns: &'a [ArrayRef],
    row: usize,
}

impl RowArguments<'_> {
    pub(super) fn len(&self) -> usize {
        self.columns.len()
    }

    fn has_null(&self) -> bool {
        self.columns.iter().any(|column| column.is_null(self.row))
    }

    fn column(&self, place: usize) -> Option<&ArrayRef> {
        self.columns.get(place).filter(|column| column.is_valid(self.row))
    }

    pub(super) fn number(&self, place: usize) -> Option<i64> {
        Some(self.column(place)?.as_primitive_opt::<Int64Type>()?.value(self.row))
    }

    pub(super) fn flag(&self, place: usize) -> Option<bool> {
        Some(self.column(place)?.as_boolean_opt()?.value(self.row))
    }

    pub(super) fn oid(&self, place: usize) -> Option<u32> {
        u32::try_from(self.number(place)?).ok()
    }

    pub(super) fn text(&self, place: usize) -> Option<&str> {
        Some(self.column(place)?.as_string_opt::<i32>()?.value(self.row))
    }
}

impl SystemParameter {
    /// The type to which an argument of `data_type` is converted; `None` if the parameter does not accept it.
    fn fit(self, data_type: &DataType) -> Option<DataType> {
        let is_text = data_type.is_string() || data_type.is_null();
        match self {
            Self::Number if data_type.is_integer() || is_text => Some(DataType::Int64),
            Self::Object if data_type.is_integer() => Some(DataType::Int64),
            Self::Object | Self::Text if is_text => Some(DataType::Utf8),
            Self::Flag if *data_type == DataType::Boolean || is_text => Some(DataType::Boolean),
            _ => None,
        }
    }
}

impl SystemReturnType {
    fn column_type(self) -> ColumnType {
        match self {
            Self::Text => ColumnType::Sql(SqlType::Text),
            Self::TextArray => ColumnType::Sql(SqlType::Array(Box::new(SqlType::Text))),
            Self::Flag => ColumnType::Sql(SqlType::Bool),
            Self::Integer => ColumnType::Sql(SqlType::Int4),
            Self::Time => ColumnType::Sql(SqlType::Timestamptz),
            Self::Of(catalog_type) => ColumnType::Catalog(catalog_type),
        }
    }
}

/// Creates the function for one statement.
pub(super) fn of_statement(function: &'static SystemFunction, context: SystemCallContext) -> ScalarUDF {
    // Immutable, because the catalog does not change while the statement runs.
    let signature = Signature::user_defined(Volatility::Immutable);
    ScalarUDF::from(Call { function, context: Arc::new(context), signature })
}

struct Call {
    function: &'static SystemFunction,
    context: Arc<SystemCallContext>,
    signature: Signature,
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("function", &self.function.name).finish_non_exhaustive()
    }
}

impl PartialEq for Call {
    fn eq(&self, other: &Self) -> bool {
        self.function.name == other.function.name && Arc::ptr_eq(&self.context.environment, &other.context.environment)
    }
}

impl Eq for Call {}

impl Hash for Call {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.name.hash(state);
    }
}

impl ScalarUDFImpl for Call {
    fn name(&self) -> &'static str {
        self.function.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let SystemFunction { name, parameters, required_count, .. } = self.function;
        let fitting: Option<Vec<_>> = types.iter().zip(*parameters).map(|(given, wanted)| wanted.fit(given)).collect();
        match fitting.filter(|_| (*required_count..=parameters.len()).contains(&types.len())) {
            Some(types) => Ok(types),
            None => {
                let shown = |data_type: &DataType| {
                    SqlType::of_arrow(data_type).map_or_else(|| data_type.to_string(), |sql_type| sql_type.to_string())
                };
                let types: Vec<_> = types.iter().map(shown).collect();
                Err(external(no_such_function(name, &types.join(", "))))
            }
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.function.returns.column_type().arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.function.returns.column_type().field(self.function.name, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let columns = args.args.iter().map(|arg| arg.to_array(rows)).collect::<Result<Vec<_>>>()?;
        let data_type = self.function.returns.column_type().arrow();
        let value = |row: usize| -> Result<ScalarValue> {
            let arguments = RowArguments { columns: &columns, row };
            let value = if self.function.is_strict && arguments.has_null() {
                CatalogValue::Null
            } else {
                (self.function.run)(&self.context, &arguments).map_err(external)?
            };
            value.scalar(&data_type)
        };
        if whole {
            return Ok(ColumnarValue::Scalar(value(0)?));
        }
        if rows == 0 {
            return Ok(ColumnarValue::Array(arrow::array::new_empty_array(&data_type)));
        }
        let values = (0..rows).map(value).collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(ScalarValue::iter_to_array(values)?))
    }
}

pub(super) type SystemFunctionBody = fn(&SystemCallContext, &RowArguments) -> Result<CatalogValue, SqlError>;

/// A function that returns NULL if an argument is NULL. Only the first `required_count` arguments are required.
pub(super) const fn strict(
    name: &'static str,
    parameters: &'static [SystemParameter],
    required_count: usize,
    returns: SystemReturnType,
    run: SystemFunctionBody,
) -> SystemFunction {
    SystemFunction { name, parameters, required_count, returns, is_strict: true, run }
}

/// The OID of an object that is given as OID or by name.
pub(super) fn object(
    context: &SystemCallContext,
    arguments: &RowArguments,
    place: usize,
    catalog_type: CatalogType,
) -> Result<Option<u32>, SqlError> {
    find_object(context, arguments, place, catalog_type, str::to_owned)
}

/// A role or a schema. Unlike the name of a table, its name is given as it is stored, without quotes.
pub(super) fn exact_object(
    context: &SystemCallContext,
    arguments: &RowArguments,
    place: usize,
    catalog_type: CatalogType,
) -> Result<Option<u32>, SqlError> {
    find_object(context, arguments, place, catalog_type, quote_identifier)
}

/// `spell` writes a given name as SQL.
fn find_object(
    context: &SystemCallContext,
    arguments: &RowArguments,
    place: usize,
    catalog_type: CatalogType,
    spell: fn(&str) -> String,
) -> Result<Option<u32>, SqlError> {
    match arguments.text(place) {
        Some(name) => context.objects.find(catalog_type, &spell(name)).map(Some),
        None => Ok(arguments.oid(place)),
    }
}
