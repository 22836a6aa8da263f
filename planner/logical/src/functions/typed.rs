//! A value without the metadata of its field. DataFusion compares the fields of a recursion's terms with theirs.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;

/// The query with the same fields in both terms.
pub(crate) fn same_fields(query: RecursiveQuery) -> Result<LogicalPlan> {
    let schema = Arc::clone(query.static_term.schema());
    let of_term = |term: &Arc<LogicalPlan>| -> Result<Arc<LogicalPlan>> {
        let columns = term.schema().columns().into_iter().zip(schema.fields());
        let columns: Vec<_> = columns.map(|(column, field)| typed(Expr::Column(column)).alias(field.name())).collect();
        Ok(Arc::new(LogicalPlanBuilder::from(Arc::clone(term)).project(columns)?.build()?))
    };
    let (static_term, recursive_term) = (of_term(&query.static_term)?, of_term(&query.recursive_term)?);
    let query = RecursiveQuery::try_new(query.name, static_term, recursive_term, query.is_distinct)?;
    Ok(LogicalPlan::RecursiveQuery(query))
}

/// Returns the value unchanged. Only its field changes: it is nullable, and has nothing but its Arrow type.
fn typed(value: Expr) -> Expr {
    ScalarUDF::from(StripMetadata { signature: Signature::any(1, Volatility::Immutable) }).call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct StripMetadata {
    signature: Signature,
}

impl Properties for StripMetadata {
    fn is_total(&self) -> bool {
        true
    }

    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for StripMetadata {
    fn name(&self) -> &'static str {
        "typed"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(self.name(), args.arg_fields[0].data_type().clone(), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match <[ColumnarValue; 1]>::try_from(args.args) {
            Ok([value]) => Ok(value),
            Err(_) => internal_err!("typed takes one value"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use arrow::datatypes::Schema;
    use datafusion::physical_plan::empty::EmptyExec;
    use datafusion::physical_plan::recursive_query::RecursiveQueryExec;

    use super::*;

    #[test]
    fn datafusion_still_needs_this_module() {
        let plain = Field::new("k", DataType::Utf8, true);
        let marked = plain.clone().with_metadata(HashMap::from([("type".to_owned(), "jsonb".to_owned())]));
        let recurse_into = |later: &Field| {
            let schema = Arc::new(Schema::new(vec![plain.clone()]));
            let first = Arc::new(EmptyExec::new(Arc::clone(&schema)));
            let later = Arc::new(EmptyExec::new(Arc::new(Schema::new(vec![later.clone()]))));
            RecursiveQueryExec::try_new("r".to_owned(), schema, first, later, false)
        };

        recurse_into(&plain).unwrap();
        assert!(recurse_into(&marked).is_err(), "the terms may differ in metadata: delete typed.rs");
    }
}
