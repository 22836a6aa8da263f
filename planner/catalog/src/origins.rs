//! The table and column that a column of a result shows unchanged. JDBC finds names, keys and NOT NULL by them.

use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_physical::table::MeridianTable;

/// The columns of a plan that is not optimized yet, with their origins.
pub fn traced_columns(plan: &LogicalPlan, mut columns: Vec<OutputColumn>) -> Vec<OutputColumn> {
    for (place, column) in columns.iter_mut().enumerate() {
        (column.table_oid, column.attnum) = origin(plan, place).unwrap_or_default();
    }
    columns
}

fn origin(plan: &LogicalPlan, place: usize) -> Option<(u32, i16)> {
    let (qualifier, field) = plan.schema().qualified_field(place);
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let number = provider.schema().index_of(field.name()).ok()? + 1;
            Some((provider.downcast_ref::<MeridianTable>()?.table.id.0, i16::try_from(number).ok()?))
        }
        LogicalPlan::Projection(projection) => origin_of(projection.expr.get(place)?, &projection.input),
        LogicalPlan::SubqueryAlias(alias) => origin(&alias.input, place),
        LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::Extension(_) => {
            let in_input =
                |input: &LogicalPlan| origin(input, input.schema().index_of_column_by_name(qualifier, field.name())?);
            plan.inputs().into_iter().find_map(in_input)
        }
        _ => None,
    }
}

fn origin_of(expr: &Expr, input: &LogicalPlan) -> Option<(u32, i16)> {
    match expr {
        Expr::Alias(alias) => origin_of(&alias.expr, input),
        Expr::Column(column) => origin(input, input.schema().maybe_index_of_column(column)?),
        _ => None,
    }
}
