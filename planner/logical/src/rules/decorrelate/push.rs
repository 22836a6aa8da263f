//! Evaluates a subquery for all outer rows at once. Its plan is rewritten from the top, so that each operator works
//! separately for each set of values of the outer columns. Those values, the keys, are added to the subquery's rows.

mod aggregate;
mod ctes;
mod first_rows;
mod gaps;
mod join;
mod recursive;

use std::cell::Cell;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Column, DFSchema, DataFusionError, JoinType, Result, TableReference};
use datafusion::logical_expr::expr::Alias;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, DistinctOn, Expr, ExprSchemable, Filter, LogicalPlan, LogicalPlanBuilder,
    MaterializedCtePlan, Operator, Sort, SortExpr, Union, Unnest,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;

use self::recursive::WorkTable;
use super::outer_rows::OuterRows;
use super::plain::{needs_outer_keys, split_partial};
use super::scope::{OuterColumn, OuterColumnReplacer, has_subquery, outer_columns};
use crate::rules::barrier::SecurityBarrier;
use crate::rules::partial_functions::is_partial;

/// A rewritten plan. Its output has the columns of the subquery, followed by the keys.
pub(super) struct DecorrelatedPlan {
    pub plan: LogicalPlan,
    pub keys: Vec<Column>,
}

/// The sets of values that a subquery's outer columns have.
pub(super) struct CorrelationDomain<'a> {
    rows: &'a OuterRows<'a>,
    columns: Vec<OuterColumn>,
    /// Set within the recursive term of WITH RECURSIVE.
    work_table: Option<WorkTable>,
    /// Whether the subquery has partial functions.
    is_partial: bool,
    /// Whether rows have got keys from their own columns, which no outer row may have.
    has_inner_keys: Cell<bool>,
    has_as_of_joins: bool,
}

impl<'a> CorrelationDomain<'a> {
    pub(super) fn new(rows: &'a OuterRows<'a>, subquery: &LogicalPlan, has_as_of_joins: bool) -> Result<Self> {
        Ok(Self {
            rows,
            columns: outer_columns(subquery)?,
            work_table: None,
            is_partial: needs_outer_keys(subquery)?,
            has_inner_keys: Cell::new(false),
            has_as_of_joins,
        })
    }

    /// The columns of the outer rows that correspond to the keys.
    pub(super) fn outer_keys(&self) -> Vec<Column> {
        let columns = self.columns.iter().map(|(column, _)| column.clone());
        if self.columns.is_empty() {
            Vec::new()
        } else {
            self.rows.number().cloned().into_iter().chain(columns).collect()
        }
    }

    /// Conditions under which two rows have the same keys.
    pub(super) fn matches(&self, left: &[Column], right: &[Column]) -> Vec<Expr> {
        // The row number alone identifies the row.
        let compared = if self.rows.number().is_some() { 1 } else { left.len() };
        let same = |(left, right): (&Column, &Column)| {
            let (left, right) = (Expr::Column(left.clone()), Expr::Column(right.clone()));
            Expr::BinaryExpr(BinaryExpr::new(Box::new(left), Operator::IsNotDistinctFrom, Box::new(right)))
        };
        left.iter().zip(right).take(compared).map(same).collect()
    }

    /// Like [`Self::matches`], with plain equations where possible. Only those let a join's keys prune its scans.
    pub(super) fn matches_rows(&self, outer: &[Column], rows: &DecorrelatedPlan) -> Vec<Expr> {
        if self.is_partial && self.rows.number().is_none() && rows.keys.iter().all(|key| is_never_null(key, &rows.plan))
        {
            return key_columns(outer).zip(key_columns(&rows.keys)).map(|(outer, inner)| outer.eq(inner)).collect();
        }
        self.matches(outer, &rows.keys)
    }

    /// The keys of all outer rows, without duplicates.
    fn keys(&self) -> Result<DecorrelatedPlan> {
        let outer = self.outer_keys();
        let keys = self.new_keys();
        let columns = outer.into_iter().zip(&keys).map(|(column, key)| Expr::Column(column).alias(&key.name));
        let plan = LogicalPlanBuilder::from(self.rows.read()).project(columns)?;
        let plan = if self.rows.number().is_some() { plan } else { plan.distinct()? };
        Ok(DecorrelatedPlan { plan: plan.build()?, keys })
    }

    fn new_keys(&self) -> Vec<Column> {
        let count = self.columns.len() + usize::from(self.rows.number().is_some());
        (0..count).map(|_| Column::new_unqualified(self.rows.names.next("outer"))).collect()
    }

    fn names_outer(&self, plan: &LogicalPlan) -> Result<bool> {
        let reads_keys = self.work_table.as_ref().is_some_and(|table| table.is_in(plan));
        Ok(reads_keys || !outer_columns(plan)?.is_empty())
    }

    /// The key that has the values of an outer column.
    fn key_of(&self, column: &Column, keys: &[Column]) -> Option<OuterColumn> {
        if self.rows.number() == Some(column) {
            return Some((keys[0].clone(), Arc::new(Field::new(&column.name, DataType::UInt64, true))));
        }
        let place = self.columns.iter().position(|(outer, _)| outer == column)?;
        let (_, field) = &self.columns[place];
        Some((keys[place + usize::from(self.rows.number().is_some())].clone(), Arc::clone(field)))
    }

    /// Replaces outer columns in an expression by the keys. `schema` describes the original input of the expression.
    fn resolved(&self, expr: &Expr, keys: &[Column], schema: &DFSchema) -> Result<Expr> {
        OuterColumnReplacer::new(&|column| self.key_of(column, keys)).expr(expr.clone(), schema)
    }

    fn all_resolved(&self, exprs: &[Expr], keys: &[Column], schema: &DFSchema) -> Result<Vec<Expr>> {
        exprs.iter().map(|expr| self.resolved(expr, keys, schema)).collect()
    }

    fn sorts_resolved(&self, sorts: &[SortExpr], keys: &[Column], schema: &DFSchema) -> Result<Vec<SortExpr>> {
        sorts.iter().map(|sort| Ok(sort.with_expr(self.resolved(&sort.expr, keys, schema)?))).collect()
    }

    /// Rewrites `plan` so that it returns its rows for each set of keys.
    pub(super) fn push(&self, plan: &LogicalPlan) -> Result<DecorrelatedPlan> {
        if !self.names_outer(plan)? {
            return self.beside(plan);
        }
        match plan {
            LogicalPlan::Filter(filter) => self.filter(filter),
            LogicalPlan::Projection(projection) => {
                let DecorrelatedPlan { plan: input, keys } = self.push_for(&projection.input, &projection.expr)?;
                let exprs = self.all_resolved(&projection.expr, &keys, projection.input.schema())?;
                select(input, exprs, &projection.schema, keys)
            }
            LogicalPlan::Subquery(subquery) => self.push(&subquery.subquery),
            LogicalPlan::SubqueryAlias(alias) => {
                let input = self.push(&alias.input)?;
                let columns = columns_of(alias.input.schema());
                select(input.plan, columns, &alias.schema, input.keys)
            }
            LogicalPlan::Sort(sort) => {
                let DecorrelatedPlan { plan: input, keys } = self.push(&sort.input)?;
                let expr = self.sorts_resolved(&sort.expr, &keys, sort.input.schema())?;
                let plan = LogicalPlan::Sort(Sort { expr, input: Arc::new(input), fetch: None });
                match sort.fetch {
                    None => Ok(DecorrelatedPlan { plan, keys }),
                    Some(_) => Err(unsupported("a sort with a limit")),
                }
            }
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Window(window) => self.window(window),
            LogicalPlan::Distinct(Distinct::All(input)) => self.distinct(input),
            LogicalPlan::Distinct(Distinct::On(distinct)) => self.distinct_on(distinct),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Unnest(unnest) => {
                let DecorrelatedPlan { plan: input, keys } = self.push(&unnest.input)?;
                let plan = Unnest::try_new(Arc::new(input), unnest.exec_columns.clone(), unnest.options.clone())?;
                Ok(DecorrelatedPlan { plan: LogicalPlan::Unnest(plan), keys })
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => self.cte(cte, &|readers| self.push(readers)),
            LogicalPlan::RecursiveQuery(query) => self.recursive(query),
            LogicalPlan::TableScan(scan) => match self.work_rows(scan)? {
                Some(rows) => Ok(rows),
                None => self.beside(plan),
            },
            LogicalPlan::Extension(extension) if let Some(node) = extension.node.as_any().downcast_ref() => {
                self.gap_fill(node)
            }
            _ if SecurityBarrier::of(plan).is_some() => {
                let DecorrelatedPlan { plan, keys } = self.push(plan.inputs()[0])?;
                Ok(DecorrelatedPlan { plan: SecurityBarrier::above(plan), keys })
            }
            other => Err(unsupported(&other.display().to_string())),
        }
    }

    /// Like [`Self::push`], for the input of an operator with these expressions.
    fn push_for<'e>(&self, input: &LogicalPlan, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<DecorrelatedPlan> {
        let pushed = self.push(input)?;
        match input {
            _ if !exprs.into_iter().any(is_partial) => Ok(pushed),
            // These have exactly one row for each set of keys.
            LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => Ok(pushed),
            LogicalPlan::EmptyRelation(_) => Ok(pushed),
            _ => self.requested(pushed),
        }
    }

    /// Keeps the rows whose keys an outer row has. The barrier lets no partial function move below that test.
    fn requested(&self, mut rows: DecorrelatedPlan) -> Result<DecorrelatedPlan> {
        if self.has_inner_keys.get() {
            let outer = self.keys()?;
            let columns = columns_of(rows.plan.schema());
            let matches = self.matches_rows(&outer.keys, &rows);
            let joined = LogicalPlanBuilder::from(outer.plan).join_on(rows.plan, JoinType::Inner, matches)?;
            rows.plan = joined.project(columns)?.build()?;
        }
        Ok(DecorrelatedPlan { plan: SecurityBarrier::above(rows.plan), ..rows })
    }

    /// Joins all keys to a plan without outer columns, which has the same rows for every set of keys.
    fn beside(&self, plan: &LogicalPlan) -> Result<DecorrelatedPlan> {
        if self.columns.is_empty() {
            return Ok(DecorrelatedPlan { plan: plan.clone(), keys: Vec::new() });
        }
        let DecorrelatedPlan { plan: rows, keys } = self.keys()?;
        if let LogicalPlan::EmptyRelation(empty) = plan
            && empty.produce_one_row
            && empty.schema.fields().is_empty()
        {
            return Ok(DecorrelatedPlan { plan: rows, keys });
        }
        Ok(DecorrelatedPlan { plan: LogicalPlanBuilder::from(plan.clone()).cross_join(rows)?.build()?, keys })
    }

    fn filter(&self, filter: &Filter) -> Result<DecorrelatedPlan> {
        let (late, early) = split_partial(filter);
        if let Some(late) = conjunction(late.into_iter().cloned())
            && let Some(early) = conjunction(early.into_iter().cloned())
        {
            let DecorrelatedPlan { plan, keys } =
                self.requested(self.filter(&Filter::new(early, Arc::clone(&filter.input)))?)?;
            let late = self.resolved(&late, &keys, filter.input.schema())?;
            return Ok(DecorrelatedPlan { plan: LogicalPlan::Filter(Filter::try_new(late, Arc::new(plan))?), keys });
        }
        if let Some(pushed) = self.filter_by_equalities(filter)? {
            self.has_inner_keys.set(true);
            return Ok(pushed);
        }
        let DecorrelatedPlan { plan: input, keys } = if self.names_outer(&filter.input)? {
            self.push_for(&filter.input, [&filter.predicate])?
        } else {
            self.beside(&filter.input)?
        };
        let predicate = self.resolved(&filter.predicate, &keys, filter.input.schema())?;
        Ok(DecorrelatedPlan { plan: LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(input))?), keys })
    }

    /// Filters by `inner = outer`. The inner column then contains the key, so the outer rows need not be read.
    fn filter_by_equalities(&self, filter: &Filter) -> Result<Option<DecorrelatedPlan>> {
        if self.rows.number().is_some() || self.names_outer(&filter.input)? {
            return Ok(None);
        }
        let schema = filter.input.schema();
        let mut terms = split_conjunction(&filter.predicate);
        let keys = self.new_keys();
        let mut columns = columns_of(schema);
        let mut filled = Vec::new();
        for ((outer, field), key) in self.columns.iter().zip(&keys) {
            let Some((place, inner)) = terms.iter().enumerate().find_map(|(place, term)| {
                let inner = equal_to(term, outer)?;
                (inner.get_type(schema).ok()? == *field.data_type()).then(|| (place, inner.clone()))
            }) else {
                return Ok(None);
            };
            terms.remove(place);
            columns.push(inner.alias(&key.name));
            filled.push(Expr::Column(key.clone()).is_not_null());
        }
        // Such a term would see the keys of all inner rows in place of the outer values.
        if terms.iter().any(|term| term.contains_outer() && is_partial(term)) {
            return Ok(None);
        }
        let rest = terms.into_iter().map(|term| self.resolved(term, &keys, schema)).collect::<Result<Vec<_>>>()?;
        let input = LogicalPlanBuilder::from(Arc::clone(&filter.input)).project(columns)?.build()?;
        let Some(predicate) = conjunction(filled.into_iter().chain(rest)) else { return Ok(None) };
        Ok(Some(DecorrelatedPlan { plan: LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(input))?), keys }))
    }

    fn distinct_on(&self, distinct: &DistinctOn) -> Result<DecorrelatedPlan> {
        let schema = distinct.input.schema();
        let DecorrelatedPlan { plan: input, keys } = self.push_for(&distinct.input, &distinct.select_expr)?;
        let on = self.all_resolved(&distinct.on_expr, &keys, schema)?;
        let selected = self.all_resolved(&distinct.select_expr, &keys, schema)?;
        let selected = named(selected, &distinct.schema).chain(key_columns(&keys)).collect();
        let sorts = match &distinct.sort_expr {
            Some(sorts) => sort_by_keys(&keys, self.sorts_resolved(sorts, &keys, schema)?),
            None => sort_by_keys(&keys, Vec::new()),
        };
        let on = key_columns(&keys).chain(on).collect();
        // Without ORDER BY the expressions of ON are not sorted either.
        let sorts = distinct.sort_expr.is_some().then_some(sorts);
        let plan = DistinctOn::try_new(on, selected, sorts, Arc::new(input))?;
        Ok(DecorrelatedPlan { plan: LogicalPlan::Distinct(Distinct::On(plan)), keys })
    }

    fn union(&self, union: &Union) -> Result<DecorrelatedPlan> {
        let mut inputs = Vec::with_capacity(union.inputs.len());
        // DataFusion's rules look for the columns of the first input in the others too.
        let keys = self.new_keys();
        for input in &union.inputs {
            let pushed = self.push(input)?;
            let found = key_columns(&pushed.keys).zip(&keys).map(|(column, key)| column.alias(&key.name));
            let columns: Vec<Expr> = named(columns_of(input.schema()), &union.schema).chain(found).collect();
            inputs.push(Arc::new(LogicalPlanBuilder::from(pushed.plan).project(columns)?.build()?));
        }
        let plan = LogicalPlan::Union(Union::try_new(inputs)?);
        self.with_keys_behind(plan, union.schema.fields().len(), &union.schema)
    }
}

/// Whether a filter has removed the NULLs of a key. A key keeps its name for as long as it keeps its values.
fn is_never_null(key: &Column, mut plan: &LogicalPlan) -> bool {
    let test = Expr::Column(key.clone()).is_not_null();
    loop {
        match plan {
            LogicalPlan::Filter(filter) if split_conjunction(&filter.predicate).contains(&&test) => return true,
            LogicalPlan::Join(join) if join.join_type != JoinType::Inner => return false,
            LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_) | LogicalPlan::MaterializedCte(_) => return false,
            _ => {}
        }
        let Some(input) = plan.inputs().into_iter().find(|input| input.schema().has_column(key)) else { return false };
        plan = input;
    }
}

/// The inner side of an equation with an outer column.
fn equal_to<'a>(term: &'a Expr, outer: &Column) -> Option<&'a Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = term else { return None };
    let is_outer = |expr: &Expr| matches!(expr, Expr::OuterReferenceColumn(_, column) if column == outer);
    let inner = match (is_outer(left), is_outer(right)) {
        (true, false) => right,
        (false, true) => left,
        _ => return None,
    };
    (!inner.contains_outer() && !has_subquery(inner) && !inner.is_volatile()).then_some(inner.as_ref())
}

fn columns_of(schema: &DFSchema) -> Vec<Expr> {
    schema.iter().map(|field| Expr::Column(Column::from(field))).collect()
}

fn key_columns(keys: &[Column]) -> impl Iterator<Item = Expr> {
    keys.iter().cloned().map(Expr::Column)
}

fn sort_by_keys(keys: &[Column], sorts: Vec<SortExpr>) -> Vec<SortExpr> {
    key_columns(keys).map(|key| key.sort(true, false)).chain(sorts).collect()
}

/// Gives the expressions the names of `schema`'s columns.
pub(super) fn named(exprs: Vec<Expr>, schema: &DFSchema) -> impl Iterator<Item = Expr> {
    let name = |(expr, (qualifier, field)): (Expr, (Option<&TableReference>, &FieldRef))| match expr {
        Expr::Column(column) if column.relation.as_ref() == qualifier && column.name == *field.name() => {
            Expr::Column(column)
        }
        Expr::Alias(Alias { expr, metadata: None, .. }) => expr.alias_qualified(qualifier.cloned(), field.name()),
        expr => expr.alias_qualified(qualifier.cloned(), field.name()),
    };
    exprs.into_iter().zip(schema.iter()).map(name)
}

/// Projects to expressions with the names of `schema`, followed by the keys.
fn select(input: LogicalPlan, exprs: Vec<Expr>, schema: &DFSchema, keys: Vec<Column>) -> Result<DecorrelatedPlan> {
    let columns = named(exprs, schema).chain(key_columns(&keys)).collect::<Vec<_>>();
    Ok(DecorrelatedPlan { plan: LogicalPlanBuilder::from(input).project(columns)?.build()?, keys })
}

fn unsupported(what: &str) -> DataFusionError {
    let message = format!("a subquery that names columns of the query around it cannot have {what} here");
    external(SqlError::unsupported(message))
}
