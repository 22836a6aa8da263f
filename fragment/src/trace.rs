//! Follows the operators from an aggregate down to its leaf: which table column each output column comes from, and
//! which predicates select rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr, split_conjunction};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_hyperfunctions::steps::TimeSteps;

use crate::leaf::ChunkScanExec;
use crate::timed::in_place_of;
use crate::walk::TreeWalk;

/// Size of an expression with its computed columns written out. Each projection could double it.
const INLINED_NODES_MAX: usize = 512;

/// The path from an operator down to the leaf. Its operators only select rows by predicates, and neither create nor
/// drop others.
pub(crate) struct ScanTrace<'a> {
    pub leaf: &'a ChunkScanExec,
    /// The table's column behind each output column; `None` for a computed one.
    pub columns: Vec<Option<usize>>,
    pub predicates: Vec<TracedPredicate<'a>>,
}

/// A predicate, with the table's column behind each column of its input.
pub(crate) type TracedPredicate<'a> = (&'a Arc<dyn PhysicalExpr>, Vec<Option<usize>>);

/// Traces an operator; `None` if the path contains any other kind of operator.
pub(crate) fn trace(node: &Arc<dyn ExecutionPlan>) -> Option<ScanTrace<'_>> {
    if let Some(leaf) = node.downcast_ref::<ChunkScanExec>() {
        let columns = leaf.projection().iter().copied().map(Some).collect();
        return Some(ScanTrace { leaf, columns, predicates: Vec::new() });
    }
    if let Some(filter) = node.downcast_ref::<FilterExec>() {
        let mut trace = trace(filter.input())?;
        if filter.fetch().is_some() {
            return None;
        }
        let conjuncts = split_conjunction(filter.predicate());
        trace.predicates.extend(conjuncts.into_iter().map(|predicate| (predicate, trace.columns.clone())));
        if let Some(projection) = filter.projection() {
            trace.columns = projection.iter().map(|column| trace.columns.get(*column).copied().flatten()).collect();
        }
        return Some(trace);
    }
    let projection = node.downcast_ref::<ProjectionExec>()?;
    let mut trace = trace(projection.input())?;
    trace.columns = projection.expr().iter().map(|item| source_of(&item.expr, &trace.columns)).collect();
    Some(trace)
}

pub(crate) fn source_of(expr: &Arc<dyn PhysicalExpr>, columns: &[Option<usize>]) -> Option<usize> {
    columns.get(expr.downcast_ref::<Column>()?.index()).copied().flatten()
}

/// The table's columns that an expression reads. `None` if it also reads computed columns or is volatile.
pub(crate) fn columns_of(expr: &Arc<dyn PhysicalExpr>, columns: &[Option<usize>]) -> Option<Vec<usize>> {
    if expr.exists(|node| Ok(node.is_volatile_node())).unwrap_or(true) {
        return None;
    }
    collect_columns(expr).iter().map(|column| columns.get(column.index()).copied().flatten()).collect()
}

/// An expression that mentions one column of the table, once.
pub(crate) struct DerivedColumn {
    pub column: usize,
    /// The expression over a batch that has only that column.
    pub expr: Arc<dyn PhysicalExpr>,
    /// The innermost calls that keep the order of times; `None` if the column holds no times.
    pub steps: Option<TimeSteps>,
    /// Whether these calls are the whole expression.
    pub has_only_steps: bool,
}

/// Follows an expression over the rows of `input` down to the leaf.
pub(crate) fn derived(expr: &Arc<dyn PhysicalExpr>, input: &Arc<dyn ExecutionPlan>) -> Option<DerivedColumn> {
    if let Some(column) = expr.downcast_ref::<Column>() {
        return derived_column(column.index(), input);
    }
    let mut children: Vec<_> = expr.children().into_iter().cloned().collect();
    let mut varying = children.iter().enumerate().filter(|(_, child)| !child.is::<Literal>());
    let (Some((at, child)), None, false) = (varying.next(), varying.next(), expr.is_volatile_node()) else {
        return None;
    };
    let inner = derived(child, input)?;
    let constants: Vec<_> = children.iter().map(|child| child.downcast_ref::<Literal>().map(Literal::value)).collect();
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|_| inner.has_only_steps);
    let longer = call.zip(inner.steps.as_ref()).and_then(|(call, steps)| steps.then(call.fun(), &constants));
    children[at] = inner.expr;
    let expr = Arc::clone(expr).with_new_children(children).ok()?;
    Some(DerivedColumn { column: inner.column, expr, has_only_steps: longer.is_some(), steps: longer.or(inner.steps) })
}

fn derived_column(index: usize, input: &Arc<dyn ExecutionPlan>) -> Option<DerivedColumn> {
    if let Some(leaf) = input.downcast_ref::<ChunkScanExec>() {
        let column = *leaf.projection().get(index)?;
        let field = leaf.table_schema().field(column);
        let (expr, steps) = (Arc::new(Column::new(field.name(), 0)), TimeSteps::of(field.data_type()));
        return Some(DerivedColumn { column, expr, steps, has_only_steps: true });
    }
    if let Some(projection) = input.downcast_ref::<ProjectionExec>() {
        return derived(&projection.expr().get(index)?.expr, projection.input());
    }
    let filter = input.downcast_ref::<FilterExec>()?;
    derived_column(column_below(filter, index)?, filter.input())
}

/// An expression over the rows of `input` as one over a batch with only one column of the table, and that column.
/// `None` if it reads no column or several.
pub(crate) fn of_one_column(
    expr: &Arc<dyn PhysicalExpr>,
    input: &Arc<dyn ExecutionPlan>,
) -> Option<(usize, Arc<dyn PhysicalExpr>)> {
    let mut inlining = ColumnInlining { column: None, node_count: 0 };
    let inlined = inlining.inline(expr, input)?;
    Some((inlining.column?, inlined))
}

/// Replaces computed columns by their expressions.
struct ColumnInlining {
    /// The table's column that was met so far.
    column: Option<usize>,
    node_count: usize,
}

impl ColumnInlining {
    fn inline(
        &mut self,
        expr: &Arc<dyn PhysicalExpr>,
        input: &Arc<dyn ExecutionPlan>,
    ) -> Option<Arc<dyn PhysicalExpr>> {
        self.node_count += 1;
        if self.node_count > INLINED_NODES_MAX {
            return None;
        }
        if let Some(column) = expr.downcast_ref::<Column>() {
            return self.inline_column(column.index(), input);
        }

        let children = expr.children();
        if children.is_empty() {
            return Some(Arc::clone(expr));
        }
        let children = children.into_iter().map(|child| self.inline(child, input)).collect::<Option<_>>()?;
        Arc::clone(expr).with_new_children(children).ok()
    }

    fn inline_column(&mut self, index: usize, input: &Arc<dyn ExecutionPlan>) -> Option<Arc<dyn PhysicalExpr>> {
        if let Some(projection) = input.downcast_ref::<ProjectionExec>() {
            return self.inline(&projection.expr().get(index)?.expr, projection.input());
        }
        if let Some(filter) = input.downcast_ref::<FilterExec>() {
            return self.inline_column(column_below(filter, index)?, filter.input());
        }

        let leaf = input.downcast_ref::<ChunkScanExec>()?;
        let column = *leaf.projection().get(index)?;
        if *self.column.get_or_insert(column) != column {
            return None;
        }
        Some(Arc::new(Column::new(leaf.table_schema().field(column).name(), 0)))
    }
}

fn column_below(filter: &FilterExec, index: usize) -> Option<usize> {
    match filter.projection() {
        Some(projection) => projection.get(index).copied(),
        None => Some(index),
    }
}

/// The same plan over another leaf with the same columns and properties.
pub(crate) fn with_leaf(node: &Arc<dyn ExecutionPlan>, leaf: ChunkScanExec) -> Result<Arc<dyn ExecutionPlan>> {
    let children = node.children();
    let [child] = children.as_slice() else { return Ok(in_place_of(node, Arc::new(leaf))) };
    let child = with_leaf(child, leaf)?;
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
    Arc::clone(node).replace_children(vec![child], options)
}

/// The same plan over a sorted leaf. The operators above it take over its order.
pub(crate) fn with_sorted_leaf(node: &Arc<dyn ExecutionPlan>, leaf: ChunkScanExec) -> Result<Arc<dyn ExecutionPlan>> {
    let children = node.children();
    let [child] = children.as_slice() else { return Ok(Arc::new(leaf)) };
    let child = with_sorted_leaf(child, leaf)?;
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    Arc::clone(node).replace_children(vec![child], options)
}
