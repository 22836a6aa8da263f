//! The outer rows of subqueries. They are computed once and read several times: by the query itself, and by each
//! subquery for the values of its outer columns. A second computation could return other rows, since LIMIT, random()
//! and sums of floats may differ from run to run.

use std::cell::Cell;
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Expr, ExprFunctionExt, Filter, LogicalPlan, LogicalPlanBuilder, MaterializedCte, MaterializedCteId,
    MaterializedCtePlan, MaterializedCteScan, TableType, WindowFrame,
};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_proto::SqlType;

use super::scope::{OuterColumn, has_subquery};

/// Generates a unique name for each column that the rule adds.
#[derive(Debug, Default)]
pub(super) struct NameGenerator(Cell<usize>);

impl NameGenerator {
    pub(super) fn next(&self, what: &str) -> String {
        self.0.set(self.0.get() + 1);
        format!("__{what}_{}", self.0.get())
    }
}

pub(super) struct OuterRows<'a> {
    pub names: &'a NameGenerator,
    id: MaterializedCteId,
    body: LogicalPlan,
    /// Column with the number of each row. Needed where outer columns have types whose values cannot be grouped.
    number: Option<Column>,
    /// Number of times that subqueries read the rows.
    reads: Cell<usize>,
    /// Whether each reader recomputes the rows.
    is_copied: bool,
    /// Condition for the rows that need the subqueries' results.
    guard: Option<Expr>,
}

pub(super) const NAME: &str = "outer rows";

impl<'a> OuterRows<'a> {
    /// `columns` are all outer columns that the subqueries name. A volatile subquery runs again for equal values.
    pub(super) fn new(
        body: LogicalPlan,
        columns: &[OuterColumn],
        is_volatile: bool,
        names: &'a NameGenerator,
    ) -> Result<Self> {
        if is_volatile || !columns.iter().all(|(_, field)| is_told_apart(SqlType::of_field(field), field.data_type())) {
            return Ok(Self::numbered(body, names)?.0);
        }
        Ok(Self {
            names,
            id: MaterializedCteId::next(),
            body,
            number: None,
            reads: Cell::new(0),
            is_copied: false,
            guard: None,
        })
    }

    /// Numbers the rows, and returns the column with the numbers, too.
    pub(super) fn numbered(body: LogicalPlan, names: &'a NameGenerator) -> Result<(Self, Column)> {
        let name = names.next("row");
        let number = row_number().window_frame(WindowFrame::new(None)).build()?;
        let body = LogicalPlanBuilder::from(body).window([number.alias(&name)])?.build()?;
        let number = Column::new_unqualified(name);
        let id = MaterializedCteId::next();
        Ok((
            Self { names, id, body, number: Some(number.clone()), reads: Cell::new(0), is_copied: false, guard: None },
            number,
        ))
    }

    /// Lets each reader scan for itself, if all get the same rows. The query's own operators can then run on shards.
    pub(super) fn copied_if(self, is_wanted: bool) -> Result<Self> {
        let may_vary = |node: &LogicalPlan| match node {
            LogicalPlan::TableScan(scan) => scan.source.table_type() != TableType::Base,
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::Join(_) => {
                node.expressions().iter().any(|expr| expr.is_volatile() || has_subquery(expr))
            }
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::EmptyRelation(_) => false,
            _ => true,
        };
        Ok(Self { is_copied: is_wanted && !self.body.exists(|node| Ok(may_vary(node)))?, ..self })
    }

    pub(super) fn with_guard(self, guard: Expr) -> Self {
        Self { guard: Some(guard), ..self }
    }

    /// Plan by which the query itself reads the rows.
    pub(super) fn scan(&self) -> LogicalPlan {
        let scan = MaterializedCteScan::new(self.id, NAME, Arc::clone(self.body.schema()));
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan))
    }

    pub(super) fn number(&self) -> Option<&Column> {
        self.number.as_ref()
    }

    /// Plan by which a subquery reads the rows.
    pub(super) fn read(&self) -> LogicalPlan {
        self.reads.set(self.reads.get() + 1);
        let rows = if self.is_copied { self.body.clone() } else { self.scan() };
        match &self.guard {
            Some(guard) => LogicalPlan::Filter(Filter::new(guard.clone(), Arc::new(rows))),
            None => rows,
        }
    }

    /// Adds the computation of the rows to a plan that reads them.
    pub(super) fn finish(self, plan: LogicalPlan) -> Result<LogicalPlan> {
        if self.reads.get() > 0 && !self.is_copied {
            // DataFusion adds columns to a LATERAL join when it converts that, and the scans read by position.
            let columns: Vec<Expr> = self.body.schema().columns().into_iter().map(Expr::Column).collect();
            let body = LogicalPlanBuilder::from(self.body).project(columns)?.build()?;
            let cte = MaterializedCte::try_new(self.id, NAME, Arc::new(body), Arc::new(plan))?;
            return Ok(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)));
        }
        // Only the query itself reads the rows, so its scan is replaced by their plan and nothing is materialized.
        let mut body = Some(self.body);
        let whole = plan.transform_down_nested(|node| match node {
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(ref scan)) if scan.id == self.id => {
                Ok(body.take().map_or(Transformed::no(node), Transformed::yes))
            }
            node => Ok(Transformed::no(node)),
        });
        whole.data()
    }
}

/// Whether equal values of a type are identical, so that they can be grouped and hashed. Floats are not: -0 equals 0.
fn is_told_apart(sql_type: Option<SqlType>, data_type: &DataType) -> bool {
    match sql_type {
        Some(SqlType::Float4 | SqlType::Float8 | SqlType::Array(_) | SqlType::Interval) | None => false,
        Some(_) => !data_type.is_null(),
    }
}
