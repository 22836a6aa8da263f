//! The as-of join in a logical plan: each outer row with the latest or earliest inner rows of its series between two
//! times. Unlike in other joins, a condition on the inner columns cannot move below it.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, DFSchemaRef, JoinType, Result, internal_err};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Extension, Filter, LogicalPlan, UserDefinedLogicalNodeCore};
use datafusion::physical_expr::{PhysicalExpr, expressions};
use datafusion::physical_plan::ExecutionPlan;
use meridian_fragment::{PartnerChoice, PartnerCount, SeriesCondition, SeriesJoinExec, TimeEdge};

use super::scope::has_subquery;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AsOfJoin {
    outer: Arc<LogicalPlan>,
    inner: Arc<LogicalPlan>,
    on: AsOfCondition,
    schema: DFSchemaRef,
}

/// A [`SeriesCondition`] over plain columns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AsOfCondition {
    /// `Inner` or `Left`.
    pub kind: JoinType,
    pub keys: Vec<(Column, Column)>,
    pub time: Column,
    /// An outer column, and whether its own time is included.
    pub from: Option<(Column, bool)>,
    pub to: Option<(Column, bool)>,
    pub partners: PartnerChoice,
    pub count: PartnerCount,
}

impl AsOfCondition {
    fn outer_columns(&self) -> impl Iterator<Item = &Column> {
        self.keys.iter().map(|(outer, _)| outer).chain(self.from.iter().chain(&self.to).map(|(time, _)| time))
    }

    fn inner_columns(&self) -> impl Iterator<Item = &Column> {
        self.keys.iter().map(|(_, inner)| inner).chain([&self.time])
    }
}

impl AsOfJoin {
    pub(crate) fn try_new(outer: LogicalPlan, inner: LogicalPlan, on: AsOfCondition) -> Result<Self> {
        let of_outer = outer.schema().iter().map(|(relation, field)| (relation.cloned(), Arc::clone(field)));
        let of_inner = inner.schema().iter().map(|(relation, field)| {
            let is_nullable = field.is_nullable() || on.kind == JoinType::Left;
            (relation.cloned(), Arc::new(field.as_ref().clone().with_nullable(is_nullable)))
        });
        let schema = Arc::new(DFSchema::new_with_metadata(of_outer.chain(of_inner).collect(), HashMap::new())?);
        Ok(Self { outer: Arc::new(outer), inner: Arc::new(inner), on, schema })
    }

    pub(crate) fn into_plan(self) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(self) })
    }

    pub(crate) fn physical(&self, inputs: &[Arc<dyn ExecutionPlan>]) -> Result<Arc<dyn ExecutionPlan>> {
        let [outer, inner] = inputs else { return internal_err!("a join has two inputs") };
        let column = |plan: &Arc<dyn ExecutionPlan>, schema: &DFSchema, column: &Column| {
            let at = schema.index_of_column(column)?;
            Ok(Arc::new(expressions::Column::new(plan.schema().field(at).name(), at)) as Arc<dyn PhysicalExpr>)
        };
        let of_outer = |reference: &Column| -> Result<_> { column(outer, self.outer.schema(), reference) };
        let of_inner = |reference: &Column| -> Result<_> { column(inner, self.inner.schema(), reference) };
        let edge = |(time, is_included): &(Column, bool)| {
            of_outer(time).map(|time| TimeEdge { time, is_included: *is_included })
        };
        let keys = self.on.keys.iter().map(|(outer, inner)| Ok((of_outer(outer)?, of_inner(inner)?)));
        let on = SeriesCondition {
            kind: self.on.kind,
            keys: keys.collect::<Result<_>>()?,
            time: Some(of_inner(&self.on.time)?),
            from: self.on.from.as_ref().map(edge).transpose()?,
            to: self.on.to.as_ref().map(edge).transpose()?,
            partners: self.on.partners,
            count: self.on.count,
            filter: None,
            filter_columns: Vec::new(),
            output: (0..self.schema.fields().len()).collect(),
        };
        Ok(Arc::new(SeriesJoinExec::try_new(Arc::clone(outer), Arc::clone(inner), on)?))
    }
}

/// Moves the conditions on outer columns below an as-of join; `None` unless the plan filters such a join. DataFusion
/// would give a condition without columns, such as `random() < 0.5`, to both inputs.
pub(crate) fn filter_outer_rows(plan: &LogicalPlan) -> Result<Option<Transformed<LogicalPlan>>> {
    let (mut input, mut terms) = (plan, Vec::new());
    while let LogicalPlan::Filter(filter) = input {
        terms.splice(0..0, split_conjunction(&filter.predicate).into_iter().cloned());
        input = &filter.input;
    }
    let (LogicalPlan::Extension(Extension { node }), false) = (input, terms.is_empty()) else { return Ok(None) };
    let Some(join) = node.as_any().downcast_ref::<AsOfJoin>() else { return Ok(None) };
    let is_of_outer = |term: &Expr| {
        let has_columns = term.column_refs().into_iter().all(|column| join.outer.schema().has_column(column));
        has_columns && !term.is_volatile() && !has_subquery(term)
    };
    let (moving, others): (Vec<_>, Vec<_>) = terms.into_iter().partition(is_of_outer);
    let Some(moving) = conjunction(moving) else { return Ok(Some(Transformed::no(plan.clone()))) };
    let outer = Arc::new(LogicalPlan::Filter(Filter::try_new(moving, Arc::clone(&join.outer))?));
    let join = AsOfJoin { outer, ..join.clone() }.into_plan();
    Ok(Some(Transformed::yes(match conjunction(others) {
        Some(others) => LogicalPlan::Filter(Filter::try_new(others, Arc::new(join))?),
        None => join,
    })))
}

// Plans are sorted by DataFusion only to compare them. This operator has no order.
impl PartialOrd for AsOfJoin {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for AsOfJoin {
    fn name(&self) -> &'static str {
        "AsOfJoin"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.outer, &self.inner]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("as-of join")
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Ok([outer, inner]) = <[LogicalPlan; 2]>::try_from(inputs) else {
            return internal_err!("a join has two inputs");
        };
        Self::try_new(outer, inner, self.on.clone())
    }

    fn necessary_children_exprs(&self, output: &[usize]) -> Option<Vec<Vec<usize>>> {
        let (outer, inner) = (self.outer.schema(), self.inner.schema());
        let of_outer = self.on.outer_columns().map(|column| outer.maybe_index_of_column(column));
        let of_inner = self.on.inner_columns().map(|column| inner.maybe_index_of_column(column));
        let mut needed = [of_outer.collect::<Option<Vec<_>>>()?, of_inner.collect::<Option<Vec<_>>>()?];
        for column in output {
            match column.checked_sub(outer.fields().len()) {
                None => needed[0].push(*column),
                Some(column) => needed[1].push(column),
            }
        }
        for columns in &mut needed {
            columns.sort_unstable();
            columns.dedup();
        }
        Some(needed.into())
    }
}
