//! The table and column that a column of a result shows unchanged. JDBC finds names, keys and NOT NULL by them.

use datafusion::catalog::TableProvider;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_physical::table::MeridianTable;
use meridian_proto::TableId;

/// Finds the stored table that a scan reads.
pub type TableOfScan = fn(&dyn TableProvider) -> Option<TableId>;

/// The columns of a plan that is not optimized yet, with their origins.
pub fn traced_columns(plan: &LogicalPlan, columns: Vec<OutputColumn>) -> Vec<OutputColumn> {
    traced_columns_by(plan, columns, stored_table_of)
}

pub fn stored_table_of(provider: &dyn TableProvider) -> Option<TableId> {
    Some(provider.downcast_ref::<MeridianTable>()?.table.id)
}

/// Like [`traced_columns`], for a plan with other scans than a statement's.
pub fn traced_columns_by(
    plan: &LogicalPlan,
    mut columns: Vec<OutputColumn>,
    table_of: TableOfScan,
) -> Vec<OutputColumn> {
    for (place, column) in columns.iter_mut().enumerate() {
        (column.table_oid, column.attnum) = origin(plan, place, table_of).unwrap_or_default();
    }
    columns
}

fn origin(plan: &LogicalPlan, place: usize, table_of: TableOfScan) -> Option<(u32, i16)> {
    let (qualifier, field) = plan.schema().qualified_field(place);
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let number = provider.schema().index_of(field.name()).ok()? + 1;
            Some((table_of(provider.as_ref())?.0, i16::try_from(number).ok()?))
        }
        LogicalPlan::Projection(projection) => origin_of(projection.expr.get(place)?, &projection.input, table_of),
        LogicalPlan::SubqueryAlias(alias) => origin(&alias.input, place, table_of),
        LogicalPlan::Filter(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Join(_)
        | LogicalPlan::Extension(_) => {
            let in_input = |input: &LogicalPlan| {
                origin(input, input.schema().index_of_column_by_name(qualifier, field.name())?, table_of)
            };
            plan.inputs().into_iter().find_map(in_input)
        }
        _ => None,
    }
}

fn origin_of(expr: &Expr, input: &LogicalPlan, table_of: TableOfScan) -> Option<(u32, i16)> {
    match expr {
        Expr::Alias(alias) => origin_of(&alias.expr, input, table_of),
        Expr::Column(column) => origin(input, input.schema().maybe_index_of_column(column)?, table_of),
        _ => None,
    }
}
