//! MERGE. All WHEN clauses read the same snapshot. Then rows are deleted, updated and inserted, in this order.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::InsertSource;
use meridian_planner_syntax::statements::merge::{Merge, STORED_SOURCE};
use meridian_proto::SqlType;
use meridian_proto::object::TriggerEvent;
use tokio_util::sync::CancellationToken;

use super::constraint_checker::may_have_twins;
use super::decisions::twice;
use super::insert::BATCH_ROWS;
use super::rows::RowMaker;
use super::update_delete::hashes_of_rows;
use crate::dispatch::{Described, learn_all, or_texts};
use crate::routines::Write;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

impl Session {
    pub(crate) async fn merge(
        &mut self,
        merge: &Merge,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let scope = self.begin_parts()?;
        let outcome = self.merge_clauses(merge, parameters, cancel).await;
        self.results.retain(|(name, _)| name != STORED_SOURCE);
        self.end_parts(scope, outcome, cancel).await
    }

    async fn merge_clauses(
        &mut self,
        merge: &Merge,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write("MERGE")?;
        let (snapshot, catalog) = self.snapshot_to_write(&merge.table, cancel).await?;
        let source = merge.source()?;
        let mut stored = None;
        if self.clauses_may_disagree(merge, &source, &catalog, parameters) {
            let changed = Some(catalog.target(&merge.table)?.id);
            Box::pin(self.spool_query(STORED_SOURCE, &source, &catalog, changed, parameters, cancel)).await?;
            stored = Some(Box::new(merge.with_stored_source()?));
        }
        let merge = stored.as_deref().unwrap_or(merge);
        let mut decisions =
            Box::pin(self.decide(merge, &self.statement_catalog(&snapshot), parameters, cancel)).await?;
        let matched = decisions.as_mut().map(|of| std::mem::take(&mut of.matched));
        let mut count = self.merge_matched(merge, matched, &snapshot, parameters, cancel).await?;
        for (clause, (insert, defaults)) in merge.unmatched.iter().enumerate() {
            let InsertSource::Query(query) = &insert.source else { continue };
            let mut writer = self.writer_for(insert, parameters, cancel).await?;
            writer.catalog = self.statement_catalog(&snapshot);
            self.begin_write(&writer.catalog, &writer.table, Write::Insert(insert)).await?;
            match decisions.as_ref().map(|of| &of.unmatched[clause]) {
                None => self.insert_query(&mut writer, insert, query, defaults, parameters).await?,
                Some((given, rows)) => {
                    let maker =
                        RowMaker::new(Arc::clone(&writer.table), given.clone(), &self.planning(&writer.catalog))?;
                    let maker = self.for_triggers(maker, TriggerEvent::Insert);
                    for start in (0..rows.num_rows()).step_by(BATCH_ROWS) {
                        let rows = rows.slice(start, BATCH_ROWS.min(rows.num_rows() - start));
                        self.send(&mut writer, maker.complete(rows.columns(), rows.num_rows())?).await?;
                    }
                }
            }
            count += self.finish(writer).await?;
        }
        Ok(Outcome::Done { tag: format!("MERGE {count}") })
    }

    async fn merge_matched(
        &mut self,
        merge: &Merge,
        decided: Option<Vec<RecordBatch>>,
        snapshot: &StatementSnapshot,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<u64, SqlError> {
        let catalog = self.statement_catalog(snapshot);
        let snapshot = &mut snapshot.clone();
        let table = catalog.target(&merge.table)?;
        let (mut found, mut affected) = (Vec::new(), HashSet::new());
        let is_volatile = decided.is_some();
        let mut decided = decided.into_iter().flatten();
        for change in &merge.matched {
            let mut search = self.search(change, decided.next(), &catalog, parameters, cancel).await?;
            let changed = search.next_portion(usize::MAX).await?;
            // Equal rows match alike unless a condition is volatile. So a hash in two clauses is a row in both.
            let hashes = hashes_of_rows(&table, &changed.gone)?;
            if search.has_repeated || !is_volatile && hashes.iter().any(|hash| affected.contains(hash)) {
                return Err(twice());
            }
            affected.extend(hashes);
            found.push(changed);
        }
        let (mut deleted, mut updated, affected) = (Vec::new(), Vec::new(), Arc::new(affected));
        for (change, changed) in merge.matched.iter().zip(found) {
            let changed = self.before_clause(&table, changed, &affected, snapshot).await?;
            if change.values.is_some() { updated.push(changed) } else { deleted.push(changed) }
        }
        let (schema, mut command, mut count) = (table.schema.arrow(), snapshot.command, 0);
        for parts in [deleted, updated] {
            let gone = concat_batches(&schema, parts.iter().map(|part| &part.gone))?;
            let come = concat_batches(&schema, parts.iter().map(|part| &part.come))?;
            count += gone.num_rows() as u64;
            let spares_twins = is_volatile && may_have_twins(&table)
                || parts.iter().any(|part| part.splits_twins)
                || self.open_mut()?.replaced().is_some_and(|replaced| replaced.has_spared(&table));
            let mut checker = self.checker(None, &catalog, command, cancel);
            let applied = async {
                let snapshot = match spares_twins {
                    true => Box::pin(checker.spare_twins_of(&table, &gone, snapshot)).await?,
                    false => snapshot.clone(),
                };
                checker.apply(&table, gone, come, &snapshot).await
            };
            let applied = applied.await;
            command = checker.command;
            self.give_back(checker);
            applied?;
        }
        Ok(count)
    }

    pub(crate) fn describe_merge(
        &self,
        catalog: &StatementCatalog,
        merge: &Merge,
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let mut known = known.to_vec();
        for change in &merge.matched {
            let (found, _) = self.describe_change(catalog, change, &known)?;
            learn_all(&mut known, found);
        }
        for (insert, defaults) in &merge.unmatched {
            let (found, _) = self.describe_insert(catalog, insert, defaults, &known)?;
            learn_all(&mut known, found);
        }
        Ok((or_texts(known), None))
    }
}
