//! The rows of each WHEN clause of a MERGE whose conditions may vary. These are evaluated once, before any row is
//! changed.

use std::collections::HashSet;

use arrow::array::{AsArray, Int32Array, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp::eq;
use arrow::datatypes::Int64Type;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::LogicalPlan;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::InsertSource;
use meridian_planner_syntax::statements::merge::Merge;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::CARDINALITY_VIOLATION;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::insert::plan_of_query;
use super::rows::positions;
use super::update_delete::{hashes_of_rows, valued, with_stored};
use crate::session::Session;
use crate::stream::collect;

#[derive(Default)]
pub(crate) struct Decisions {
    /// For each UPDATE or DELETE, the rows that its own query would return.
    pub matched: Vec<RecordBatch>,
    /// For each INSERT, the positions of the columns that it provides, and their values.
    pub unmatched: Vec<(Vec<usize>, RecordBatch)>,
    memory: Vec<MemoryReservation>,
}

/// A MERGE while its rows are decided.
struct Deciding<'a> {
    merge: &'a Merge,
    table: &'a Table,
    catalog: StatementCatalog,
    parameters: &'a [ScalarValue],
    cancel: &'a CancellationToken,
    decisions: Decisions,
}

impl Session {
    /// Whether the clauses of a MERGE could get different rows from a query. Their own queries report its errors.
    pub(super) fn clauses_may_disagree(
        &self,
        merge: &Merge,
        query: &ast::Query,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
    ) -> bool {
        let has_several = merge.matched.len() + merge.unmatched.len() > 1;
        let bound = self.planning(catalog).with_parameters(parameters).bind(query);
        bound.is_ok_and(|query| query.may_vary && (has_several || query.volatility >= Volatility::Volatile))
    }

    /// `None` if no condition may vary, so that each clause can find its rows itself.
    pub(crate) async fn decide(
        &mut self,
        merge: &Merge,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<Decisions>, SqlError> {
        if !merge.decided.probes.iter().any(|probe| self.clauses_may_disagree(merge, probe, catalog, parameters)) {
            return Ok(None);
        }
        let table = &catalog.target(&merge.table)?;
        let (catalog, decisions) = (with_stored(catalog, table), Decisions::default());
        let mut deciding = Deciding { merge, table, catalog, parameters, cancel, decisions };
        if !merge.matched.is_empty() {
            self.decide_matched(&mut deciding).await?;
        }
        if !merge.unmatched.is_empty() {
            self.decide_unmatched(&mut deciding).await?;
        }
        Ok(Some(deciding.decisions))
    }

    async fn decide_matched(&mut self, deciding: &mut Deciding<'_>) -> Result<(), SqlError> {
        let (table, (all, clause)) = (deciding.table, &deciding.merge.decided.matched);
        let is_numbered = all.is_numbered(table);
        let width = table.schema.columns.len() + usize::from(is_numbered);
        let plan = {
            let planning = self.planning(&deciding.catalog).with_parameters(deciding.parameters);
            let given = all.computed().map(|(name, _)| positions(table, std::slice::from_ref(name)));
            let given = given.collect::<Result<Vec<_>, _>>()?.concat();
            let query = all.rows(table, std::slice::from_ref(clause), is_numbered)?;
            planning.optimize(valued(&planning, &query, table, width + 1, &given)?)?
        };
        let (rows, mut first, mut taken) = (self.rows_to_decide(deciding, &plan).await?, width + 1, HashSet::new());
        for (number, change) in deciding.merge.matched.iter().enumerate() {
            let end = first + change.computed().count();
            let own = of_clause(&rows, width, number)?.project(&(0..width).chain(first..end).collect::<Vec<_>>())?;
            let identities = match own.column(width - 1).as_primitive_opt::<Int64Type>().filter(|_| is_numbered) {
                Some(numbers) => numbers.values().iter().map(|number| *number as u128).collect(),
                None => hashes_of_rows(table, &own)?,
            };
            if !identities.into_iter().all(|identity| taken.insert(identity)) {
                return Err(twice());
            }
            deciding.decisions.matched.push(own);
            first = end;
        }
        Ok(())
    }

    async fn decide_unmatched(&mut self, deciding: &mut Deciding<'_>) -> Result<(), SqlError> {
        let (table, mut given) = (deciding.table, Vec::new());
        let plan = {
            let planning = self.planning(&deciding.catalog).with_parameters(deciding.parameters);
            for (insert, defaults) in &deciding.merge.unmatched {
                let InsertSource::Query(query) = &insert.source else { continue };
                given.push(plan_of_query(&planning, table, insert, query, defaults)?.1);
            }
            planning.optimize(valued(&planning, &deciding.merge.decided.unmatched, table, 1, &given.concat())?)?
        };
        let (rows, mut first) = (self.rows_to_decide(deciding, &plan).await?, 1);
        for (number, given) in given.into_iter().enumerate() {
            let own = of_clause(&rows, 0, number)?.project(&(first..first + given.len()).collect::<Vec<_>>())?;
            first += given.len();
            deciding.decisions.unmatched.push((given, own));
        }
        Ok(())
    }

    async fn rows_to_decide(
        &mut self,
        deciding: &mut Deciding<'_>,
        plan: &LogicalPlan,
    ) -> Result<RecordBatch, SqlError> {
        let plan = self.physical(plan, deciding.cancel).await?;
        let schema = plan.schema();
        let rows = self.start_plan(plan, Some(deciding.table.id), deciding.cancel).await?;
        let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
        deciding.decisions.memory.push(memory);
        Ok(rows)
    }
}

/// The rows that have the number of a clause in the column at `position`.
fn of_clause(rows: &RecordBatch, position: usize, number: usize) -> Result<RecordBatch, SqlError> {
    Ok(filter_record_batch(rows, &eq(rows.column(position), &Int32Array::new_scalar(number as i32))?)?)
}

pub(crate) fn twice() -> SqlError {
    SqlError::new(CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}
