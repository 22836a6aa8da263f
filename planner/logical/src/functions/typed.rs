//! A value with the SQL type that was declared for its query's column.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Column, Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_proto::SqlType;

/// The query with the same fields in both terms.
pub(crate) fn same_fields(query: RecursiveQuery) -> Result<LogicalPlan> {
    let schema = Arc::clone(query.static_term.schema());
    let of_term = |term: &Arc<LogicalPlan>| -> Result<Arc<LogicalPlan>> {
        let column = |index: usize| {
            let (declared, name) = (schema.field(index), schema.field(index).name());
            let (qualifier, field) = term.schema().qualified_field(index);
            let column = Expr::Column(Column::from((qualifier, field)));
            match SqlType::of_field(declared).filter(|sql_type| sql_type.arrow() == *field.data_type()) {
                Some(sql_type) => typed(column, sql_type).alias(name),
                None => column.alias(name),
            }
        };
        let columns: Vec<_> = (0..schema.fields().len()).map(column).collect();
        Ok(Arc::new(LogicalPlanBuilder::from(Arc::clone(term)).project(columns)?.build()?))
    };
    let (static_term, recursive_term) = (of_term(&query.static_term)?, of_term(&query.recursive_term)?);
    let query = RecursiveQuery::try_new(query.name, static_term, recursive_term, query.is_distinct)?;
    Ok(LogicalPlan::RecursiveQuery(query))
}

/// Returns the value unchanged. Only its field changes: it has the type `sql_type` and is nullable.
fn typed(value: Expr, sql_type: SqlType) -> Expr {
    ScalarUDF::from(Typed { sql_type, signature: Signature::any(1, Volatility::Immutable) }).call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Typed {
    sql_type: SqlType,
    signature: Signature,
}

impl Properties for Typed {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for Typed {
    fn name(&self) -> &'static str {
        "typed"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.sql_type.arrow())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.sql_type.field(self.name(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match <[ColumnarValue; 1]>::try_from(args.args) {
            Ok([value]) => Ok(value),
            Err(_) => internal_err!("typed takes one value"),
        }
    }
}
