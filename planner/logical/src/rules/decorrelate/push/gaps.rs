//! Gap filling within each set of keys. The keys become further groups.

use std::sync::Arc;

use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, Extension, LogicalPlan, LogicalPlanBuilder, UserDefinedLogicalNodeCore};
use meridian_fragment::gap_fill::{FillLookup, FillMethod, GapFillSpec};

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, key_columns, named, select, unsupported};
use crate::gap_filling::node::GapFill;

impl CorrelationDomain<'_> {
    pub(super) fn gap_fill(&self, node: &GapFill) -> Result<DecorrelatedPlan> {
        let [rows, settings] = node.inputs()[..] else { return Err(unsupported("gap filling")) };
        if self.names_outer(settings)? {
            return Err(unsupported("gap filling within such columns"));
        }
        // The values that fill gaps may name outer columns, which a set of keys has even without rows.
        let (input, exprs) = match rows {
            LogicalPlan::Projection(projection) => (projection.input.as_ref(), projection.expr.clone()),
            rows => (rows, columns_of(rows.schema())),
        };
        let mut pushed = self.push(input)?;
        let mark = node.filling.groups.is_empty().then(|| self.rows.names.next("row"));
        if let Some(mark) = &mark {
            pushed = self.for_all_keys(pushed, mark)?;
        }
        let DecorrelatedPlan { plan, keys } = pushed;
        let (width, added) = (node.filling.columns, keys.len());
        let mut exprs: Vec<Expr> = named(self.all_resolved(&exprs, &keys, input.schema())?, rows.schema()).collect();
        exprs.splice(width..width, key_columns(&keys));
        let mut filling = with_groups(&node.filling, added);
        filling.presence = mark.is_some().then_some(exprs.len());
        exprs.extend(mark.map(|mark| Expr::Column(Column::new_unqualified(mark))));
        let rows = LogicalPlanBuilder::from(plan).project(exprs)?.build()?;
        let names: Vec<String> = node.output().fields().iter().skip(width).map(|field| field.name().clone()).collect();
        let filled = Arc::new(GapFill::try_new(rows, settings.clone(), filling, &names)?);
        select(LogicalPlan::Extension(Extension { node: filled }), columns_of(node.output()), node.output(), keys)
    }
}

/// The filling after `added` columns of groups were put after those of the aggregate.
fn with_groups(filling: &GapFillSpec, added: usize) -> GapFillSpec {
    let (mut wider, new) = (filling.clone(), filling.columns..filling.columns + added);
    wider.columns += added;
    wider.keys.splice(..0, new.clone());
    wider.groups.extend(new);
    for filled in &mut wider.filled {
        let (value, lookups) = match filled {
            FillMethod::Last { value, before, .. } => (value, [Some(before), None]),
            FillMethod::Line { value, before, after } => (value, [Some(before), Some(after)]),
        };
        *value += added;
        for lookup in lookups.into_iter().flatten() {
            if let Some(FillLookup::Row(column)) = lookup {
                *column += added;
            }
        }
    }
    wider
}
