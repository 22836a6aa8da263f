//! Recognises a fragment that selects its rows by a range of one column, and by nothing else.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, Literal};
use datafusion::physical_expr::utils::conjunction_opt;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;

use crate::bound::{ScanBound, exact_bound_of, intersect};
use crate::leaf::ChunkScanExec;
use crate::trace::trace;

/// A fragment that returns this column of the same rows. `None` unless those are all rows in a range of the column,
/// which may be open at both ends. A single value is no range.
pub fn narrow_to_range(fragment: &Arc<dyn ExecutionPlan>, column: usize) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(trace) = trace(fragment) else { return Ok(None) };
    let leaf = trace.leaf;

    let mut bounds = Vec::new();
    for (predicate, columns) in &trace.predicates {
        match exact_bound_of(predicate, columns) {
            Some(bound) if leaf.fits(&bound) => bounds.push(bound),
            _ => return Ok(None),
        }
    }

    let bounds = intersect(leaf.bounds(), bounds);
    let is_range = |bound: &ScanBound| bound.column == column && bound.min != bound.max;
    if !bounds.iter().all(is_range) {
        return Ok(None);
    }

    let schema = Arc::clone(leaf.table_schema());
    let name = schema.field(column).name();
    let predicate = conjunction_opt(bounds.iter().flat_map(|bound| comparisons_of(bound, name)));
    let scan = Arc::new(ChunkScanExec::try_new(leaf.table(), leaf.schema_version(), schema, vec![column], bounds)?);
    match predicate {
        Some(predicate) => Ok(Some(Arc::new(FilterExec::try_new(predicate, scan)?))),
        None => Ok(Some(scan)),
    }
}

/// The ends of a bound, as conditions over a batch that has only its column.
fn comparisons_of(bound: &ScanBound, name: &str) -> Vec<Arc<dyn PhysicalExpr>> {
    let mut comparisons: Vec<Arc<dyn PhysicalExpr>> = Vec::new();
    for (operator, end) in [(Operator::GtEq, &bound.min), (Operator::LtEq, &bound.max)] {
        if let Some(end) = end {
            let column = Arc::new(Column::new(name, 0));
            comparisons.push(Arc::new(BinaryExpr::new(column, operator, Arc::new(Literal::new(end.clone())))));
        }
    }
    comparisons
}
