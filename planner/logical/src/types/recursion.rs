//! WITH RECURSIVE: both terms must have columns of the same types. DataFusion also compares the metadata of their
//! fields, which differs between `n` and `n + 1`. Here the fields of both terms get the SQL types of the non-recursive
//! term.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, RecursiveQuery};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::PlanWalk;
use meridian_proto::SqlType;

use crate::functions::typed::typed;

#[derive(Debug)]
pub(crate) struct RecursiveTerms;

impl AnalyzerRule for RecursiveTerms {
    fn name(&self) -> &str {
        "types_of_recursive_terms"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        let rewritten = plan.transform_up_nested(|plan| match plan {
            LogicalPlan::RecursiveQuery(query) => Ok(Transformed::yes(same_fields(query)?)),
            // Nodes above a changed one must see its new fields.
            plan => Transformed::no(plan).map_data(LogicalPlan::recompute_schema),
        });
        rewritten.data()
    }
}

/// The query with the same fields in both terms.
pub(crate) fn same_fields(query: RecursiveQuery) -> Result<LogicalPlan> {
    let schema = Arc::clone(query.static_term.schema());
    let of_term = |term: &Arc<LogicalPlan>| -> Result<Arc<LogicalPlan>> {
        let column = |index: usize| {
            let (declared, name) = (schema.field(index), schema.field(index).name());
            let (qualifier, field) = term.schema().qualified_field(index);
            let column = Expr::Column(Column::from((qualifier, field)));
            // DataFusion has already cast the recursive term to the types of the non-recursive one.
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
