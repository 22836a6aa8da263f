//! Answers a routine's look-ups from copies of their rows (R79). Whatever a copy cannot answer, or would fail on, runs
//! as a statement.

use std::collections::HashSet;
use std::fmt::Write;
use std::sync::Arc;

use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::row_statements::BoundRowQuery;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED};

use crate::cache::PreparedSql;
use crate::executor::{RoutineInterpreter, with_stack};
use crate::expression::{CompiledExpression, RowInputs};
use crate::frame::{CallFrame, RecordValue};
use crate::plain::{KeyValue, PlainType, PlainValue};
use crate::row_copies::RowCopy;
use crate::row_query::{Lookup, LookupKey, RowQuery, RowQueryForm};
use crate::scalar::Scalar;

/// Most rows with one key on which the other conditions are tried. A scan does that faster for many.
const CANDIDATES_MAX: usize = 256;

/// The result of a query with at most one row.
pub(crate) struct FoundRow {
    /// All NULL if there is no row.
    pub row: RecordValue,
    pub count: usize,
}

/// The values of one key that a copy will cover.
struct ExpectedValues {
    keys: HashSet<KeyValue>,
    array: ScalarValue,
}

impl RoutineInterpreter<'_> {
    /// `None` if the statement must run.
    pub(crate) async fn look_up(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<FoundRow>, SqlError> {
        // A compiled look-up serves all triggers of its function, and knows only stored tables.
        if self.transition_tables.is_some() {
            return Ok(None);
        }
        let prepared = self.prepare(frame, sql)?;
        let Some(query) = self.find_row_query(&prepared, sql) else { return Ok(None) };
        let lookups = match &query.form {
            RowQueryForm::Table(lookup) => std::slice::from_ref(lookup),
            RowQueryForm::Value(lookups, _) => lookups.as_slice(),
        };
        if lookups.iter().any(|lookup| self.deferred.precede_read_of(lookup.table)) {
            self.flush_writes().await?;
        }

        let inputs = RowInputs::of_variables(&prepared.scope, frame);
        let mut found = self.answer(query, inputs);
        if found.is_none() && self.copies.note_miss(lookups) {
            with_stack(Box::pin(self.copy_rows())).await?;
            found = self.answer(query, inputs);
        }
        if found.is_some() {
            self.copies.note_hit();
        }
        Ok(found)
    }

    fn find_row_query<'p>(&self, prepared: &'p PreparedSql, sql: &EmbeddedSql) -> Option<&'p RowQuery> {
        if let Some(known) = prepared.row_query.get() {
            return known.as_ref();
        }
        let [Statement::Query(query)] = &self.parsed(sql).ok()?.statements[..] else { return None };
        if !self.is_repeated(prepared) {
            return None;
        }

        let compile = || {
            let catalog = self.executor.catalog();
            let planning = self.executor.planning(&catalog).with_variables(Some(prepared.scope.unknown_variables()));
            let bound = BoundRowQuery::of(&planning.bind(&*query.tree().ok()?).ok()?, prepared.scope.count())?;
            RowQuery::compile(&bound, &prepared.scope, &catalog, &planning)
        };
        prepared.row_query.get_or_init(compile).as_ref()
    }

    fn answer(&self, query: &RowQuery, inputs: RowInputs<'_>) -> Option<FoundRow> {
        let (values, count) = match &query.form {
            RowQueryForm::Table(lookup) => {
                let row = self.find_row(lookup, inputs)?;
                (self.compute_targets(lookup, row, inputs)?, usize::from(row.is_some()))
            }
            RowQueryForm::Value(lookups, value) => {
                let results: Vec<_> =
                    lookups.iter().map(|lookup| self.run_subquery(lookup, inputs)).collect::<Option<_>>()?;
                (vec![self.compute_row(value, RowInputs { further: &results, ..inputs })?], 1)
            }
        };
        let row = RecordValue { fields: Arc::clone(&query.fields), values, is_null: false, value_type: None };
        Some(FoundRow { row, count })
    }

    fn run_subquery(&self, lookup: &Arc<Lookup>, inputs: RowInputs<'_>) -> Option<Scalar> {
        let row = self.find_row(lookup, inputs)?;
        if lookup.targets.is_empty() {
            return Some(Scalar::flag(row.is_some()));
        }
        self.compute_targets(lookup, row, inputs)?.pop()
    }

    /// The only row that passes the conditions, if any does. For EXISTS, any such row.
    fn find_row(&self, lookup: &Arc<Lookup>, inputs: RowInputs<'_>) -> Option<Option<&[Scalar]>> {
        let copy = self.copies.find(lookup)?;
        let mut key = Vec::with_capacity(lookup.keys.len());
        for LookupKey { value, .. } in &lookup.keys {
            match self.compute_operand(value, inputs)? {
                PlainValue::Null => return Some(None),
                value => key.push(value.into_key()?),
            }
        }

        let mut found = None;
        for (number, row) in copy.find_rows(lookup, &key)?.enumerate() {
            if number == CANDIDATES_MAX {
                return None;
            }
            if !self.passes(lookup, RowInputs { further: row, ..inputs })? {
                continue;
            }
            if lookup.targets.is_empty() {
                return Some(Some(row));
            }
            if found.replace(row).is_some() {
                return None;
            }
        }
        Some(found)
    }

    fn passes(&self, lookup: &Lookup, inputs: RowInputs<'_>) -> Option<bool> {
        for condition in &lookup.conditions {
            if self.compute_operand(condition, inputs)? != PlainValue::Bool(true) {
                return Some(false);
            }
        }
        Some(true)
    }

    fn compute_targets(&self, lookup: &Lookup, row: Option<&[Scalar]>, inputs: RowInputs<'_>) -> Option<Vec<Scalar>> {
        let compute = |target: &CompiledExpression| match row {
            Some(further) => self.compute_row(target, RowInputs { further, ..inputs }),
            None => Some(Scalar::null(&target.result)),
        };
        lookup.targets.iter().map(compute).collect()
    }

    fn compute_operand(&self, value: &CompiledExpression, inputs: RowInputs<'_>) -> Option<PlainValue> {
        value.evaluate_plain(inputs).or_else(|| self.compute_row(value, inputs)?.to_plain())
    }

    fn compute_row(&self, value: &CompiledExpression, inputs: RowInputs<'_>) -> Option<Scalar> {
        value.evaluate_scalar(inputs).or_else(|| {
            let values = self.compute_batch(value, inputs, 1).ok()??;
            Datum::new(&values, value.result.clone()).ok().map(Scalar::from)
        })
    }

    /// Makes new copies for all recent look-ups. If that fails, their own statements report why.
    async fn copy_rows(&mut self) -> Result<(), SqlError> {
        self.flush_writes().await?;
        let (lookups, rows_max) = self.copies.begin_copying();
        match self.read_copies(&lookups, rows_max).await {
            Ok(copies) => self.copies.finish_copying(copies),
            // Another statement would wait as long again.
            Err(error)
                if [DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED].contains(&error.sqlstate.as_str()) =>
            {
                return Err(error);
            }
            Err(_) => self.copies.clear(),
        }
        Ok(())
    }

    async fn read_copies(
        &mut self,
        lookups: &[Arc<Lookup>],
        rows_max: usize,
    ) -> Result<Vec<Option<RowCopy>>, SqlError> {
        let mut queries = Vec::with_capacity(lookups.len());
        let mut coverages = Vec::with_capacity(lookups.len());
        for lookup in lookups {
            let mut text = lookup.text.clone();
            let mut parameters = Vec::new();
            let mut covered = Vec::with_capacity(lookup.keys.len());
            for key in &lookup.keys {
                let Some(ExpectedValues { keys, array }) = self.find_expected_values(key) else {
                    covered.push(None);
                    continue;
                };
                let word = if parameters.is_empty() { "WHERE" } else { "AND" };
                parameters.push(array);
                covered.push(Some(keys));
                let _ = write!(text, " {word} {} = ANY(${})", lookup.columns[key.column].quoted, parameters.len());
            }

            let _ = write!(text, " LIMIT {}", rows_max + 1);
            queries.push((self.executor.parse(&text, SqlGrammar::Current)?.remove(0), parameters));
            coverages.push(covered);
        }

        let outcomes = self.executor.read_together(&queries).await?;
        let mut copies = Vec::with_capacity(lookups.len());
        for ((lookup, covered), outcome) in lookups.iter().zip(coverages).zip(outcomes) {
            let rows = self.collect(outcome).await?;
            let typed = rows.columns.iter().zip(&lookup.columns);
            let columns = typed.map(|(values, column)| Datum::new(&values.values, column.value_type.clone()));
            let columns = columns.collect::<Result<Vec<_>, _>>()?;

            let is_whole = rows.count <= rows_max;
            copies.push(if is_whole {
                RowCopy::try_new(lookup, covered, &columns, self.executor.memory())
            } else {
                None
            });
        }
        Ok(copies)
    }

    /// The distinct values of a key in the present batch; `None` if they are unknown.
    fn find_expected_values(&self, key: &LookupKey) -> Option<ExpectedValues> {
        let column = self.copies.find_expected(key.source?)?;
        let plain_type = PlainType::of_column(&column.value_type.sql)?;
        if PlainType::of_column(&key.value.result.sql) != Some(plain_type) {
            return None;
        }

        let mut keys = HashSet::new();
        let mut values = Vec::new();
        for value in (0..column.values.len()).filter_map(|row| PlainValue::read(&column.values, row)) {
            if value.clone().into_key().is_some_and(|key| keys.insert(key)) {
                values.push(value);
            }
        }
        let array = SingleRowListArrayBuilder::new(plain_type.make_array(values.iter())).build_list_scalar();
        Some(ExpectedValues { keys, array })
    }
}
