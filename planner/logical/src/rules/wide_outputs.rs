//! Hides from the optimizer the wide projections at the top of a plan that only select and rename columns. No rule can
//! improve them, but many would search the whole input schema for each of their columns.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchemaRef, Result, internal_err};
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, Projection, UserDefinedLogicalNodeCore};
use meridian_fragment::TreeWalk;

use super::decorrelate::has_subquery;
use crate::wide_schemas::{IndexedSchema, NARROW_COLUMNS_MAX, passed_column, projected_schema, projection};

/// A projection of columns and constants. Rules learn only which columns it reads.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HiddenProjection {
    items: Arc<[Expr]>,
    input: Arc<LogicalPlan>,
    schema: DFSchemaRef,
}

pub(crate) fn without_wide_outputs(
    plan: LogicalPlan,
    optimize: impl FnOnce(LogicalPlan) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    let hidden = hide(plan)?;
    let plan = optimize(hidden.data)?;
    if hidden.transformed { plan.transform_up(show).data() } else { Ok(plan) }
}

/// Goes down only through operators that no rule moves below a projection.
fn hide(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Sort(_) => plan.map_children(hide),
        LogicalPlan::Limit(_) if is_sort(&plan) => plan.map_children(hide),
        LogicalPlan::Projection(list) if list.input.schema().fields().len() > NARROW_COLUMNS_MAX => {
            if let Some(merged) = merged(&list)? {
                return hide(LogicalPlan::Projection(merged));
            }
            // A join keeps its projection, by which the optimizer finds the sides that nothing reads.
            let fits = is_sort(&list.input)
                || matches!(*list.input, LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) | LogicalPlan::Unnest(_));
            if !fits || !is_wide_and_plain(&list) {
                return Ok(Transformed::no(LogicalPlan::Projection(list)));
            }
            let schema = Arc::new(projected_schema(&list.expr, list.input.schema())?);
            let input = Arc::new(hide(Arc::unwrap_or_clone(list.input))?.data);
            let node = Arc::new(HiddenProjection { items: list.expr.into(), input, schema });
            Ok(Transformed::yes(LogicalPlan::Extension(Extension { node })))
        }
        plan => Ok(Transformed::no(plan)),
    }
}

fn show(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Extension(Extension { node }) = &plan else { return Ok(Transformed::no(plan)) };
    let Some(HiddenProjection { items, input, .. }) = node.as_any().downcast_ref() else {
        return Ok(Transformed::no(plan));
    };
    let columns: Vec<Expr> = input.schema().columns().into_iter().map(Expr::Column).collect();
    Ok(Transformed::yes(if **items == *columns {
        LogicalPlan::clone(input)
    } else {
        LogicalPlan::Projection(projection(items.to_vec(), Arc::clone(input))?)
    }))
}

/// One projection in place of two; `None` unless the upper one is plain, and no value would be computed twice.
fn merged(upper: &Projection) -> Result<Option<Projection>> {
    let LogicalPlan::Projection(lower) = upper.input.as_ref() else { return Ok(None) };
    let has_metadata = |item: &Expr| matches!(item, Expr::Alias(alias) if alias.metadata.is_some());
    if !is_wide_and_plain(upper) || lower.expr.iter().any(|item| has_subquery(item) || has_metadata(item)) {
        return Ok(None);
    }
    let (schema, mut used, mut items) = (IndexedSchema::new(&lower.schema), HashSet::new(), Vec::new());
    for item in &upper.expr {
        let Some(column) = passed_column(item) else {
            items.push(item.clone());
            continue;
        };
        let position = schema.position_of(column)?;
        let source = lower.expr[position].clone();
        if !used.insert(position) && passed_column(&source).is_none() {
            return Ok(None);
        }
        let mut item = item.clone();
        match &mut item {
            Expr::Alias(alias) => *alias.expr = source.unalias(),
            column => *column = source,
        }
        items.push(item);
    }
    projection(items, Arc::clone(&lower.input)).map(Some)
}

fn is_wide_and_plain(list: &Projection) -> bool {
    let is_constant = |item: &Expr| matches!(item, Expr::Alias(alias) if alias.expr.as_literal().is_some());
    list.expr.len() > NARROW_COLUMNS_MAX
        && list.expr.iter().all(|item| passed_column(item).is_some() || is_constant(item))
}

fn is_sort(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Limit(limit) => matches!(*limit.input, LogicalPlan::Sort(_)),
        other => matches!(other, LogicalPlan::Sort(_)),
    }
}

impl PartialOrd for HiddenProjection {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for HiddenProjection {
    fn name(&self) -> &'static str {
        "HiddenProjection"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hidden projection")
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Ok([input]) = <[LogicalPlan; 1]>::try_from(inputs) else {
            return internal_err!("a projection has one input");
        };
        Ok(Self { items: Arc::clone(&self.items), input: Arc::new(input), schema: Arc::clone(&self.schema) })
    }

    fn necessary_children_exprs(&self, _output_columns: &[usize]) -> Option<Vec<Vec<usize>>> {
        let schema = IndexedSchema::new(self.input.schema());
        let position = |column: &Column| schema.position_of(column).ok();
        Some(vec![self.items.iter().filter_map(passed_column).map(position).collect::<Option<_>>()?])
    }
}
