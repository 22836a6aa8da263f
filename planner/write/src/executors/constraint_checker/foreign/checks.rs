//! Checks that new rows refer to existing keys, and that no row refers to a lost one. A deferred key waits for COMMIT.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{cast, filter};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ReferenceAction};

use super::reference::ResolvedForeignKey;
use crate::executors::constraint_checker::{ConstraintChecker, concurrent_update};
use crate::parts::after_events::{AfterEvent, DanglingKeys};
use crate::parts::unique::KeyHashSet;

impl ConstraintChecker {
    /// Checks that inserted rows refer to existing rows. `deleted` are the rows that they replace, whose references are
    /// valid already.
    pub(crate) async fn check_references(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        format: &FormatSettings,
    ) -> Result<(), SqlError> {
        for constraint in &table.constraints {
            let Some(foreign) = constraint.foreign() else { continue };
            if inserted.num_rows() == 0 || !self.enforces(table) {
                return Ok(());
            }

            let other = self.catalog.table(foreign.table);
            let reference = other.as_ref().and_then(|other| ResolvedForeignKey::new(table, constraint, foreign, other));
            let (Some(other), Some(reference)) = (other, reference) else {
                let message = format!("the table that \"{}\" points to was changed", constraint.name);
                return Err(SqlError::conflict(message));
            };
            reference.check_match(table, inserted)?;
            let values = reference.values(inserted)?;
            reference.check_fits(table, &other, inserted, &values, format)?;
            let mut known = KeyHashSet::default();
            if foreign.table == table.id && !self.has_changing_parts {
                known.extend(reference.hash_keys(inserted)?.into_iter().flatten());
            }
            let old = reference.hash_references(deleted)?;
            let found = self.chunk_of(&other).map(|chunk| &*self.referenced.of_chunk(chunk, &self.writes));
            let is_found = |hash: u128| found.is_some_and(|found| found.contains(&hash));
            let is_new = |(row, hash): (usize, Option<u128>)| {
                Some(old.get(row) != Some(&hash) && hash.is_some_and(|hash| !is_found(hash) && known.insert(hash)))
            };
            let is_new: BooleanArray = reference.hashes(&values)?.into_iter().enumerate().map(is_new).collect();
            let mut values: Vec<_> = values.iter().map(|values| filter(values, &is_new)).collect::<Result<_, _>>()?;
            if self.postpone(table, &reference, &values)? {
                continue;
            }
            if !self.has_changing_parts {
                values = self.find_missing_keys(&other, &reference, values, false).await?;
            }
            let keys = reference.make_dangling(table, values, false);
            if keys.values[0].is_empty() || self.defer(&keys) {
                continue;
            }
            // An action of the same UPDATE may still change the rows.
            if !self.queues_foreign_keys && deleted.num_rows() == 0 {
                self.check_not_deleted_unseen(&other, &reference, &keys).await?;
                return Err(reference.describe_violation(table, &other, &keys, format));
            }
            self.events.push_back(AfterEvent::References(keys));
        }
        Ok(())
    }

    fn defer(&mut self, keys: &DanglingKeys) -> bool {
        self.deferral.as_mut().is_some_and(|deferral| deferral.defer(keys))
    }

    /// Leaves the keys of a deferred foreign key to the commit, unlocked. Otherwise two transactions that add a
    /// referring row and then lock the referenced one would deadlock. Returns false if the keys need a lookup now.
    fn postpone(
        &mut self,
        table: &Table,
        reference: &ResolvedForeignKey,
        values: &[ArrayRef],
    ) -> Result<bool, SqlError> {
        let Some(deferral) = &mut self.deferral else { return Ok(false) };
        if !deferral.may_postpone(reference.oid, reference.timing) {
            return Ok(false);
        }

        let unnoted = reference.select(values, |hash| deferral.note_postponed(reference.oid, hash))?;
        if !unnoted[0].is_empty() {
            deferral.defer(&reference.make_dangling(table, unnoted, false));
        }
        Ok(true)
    }

    /// Fails if one of the keys is still missing and still referred to.
    pub(in crate::executors::constraint_checker) async fn check_dangling(
        &mut self,
        keys: &DanglingKeys,
    ) -> Result<(), SqlError> {
        let resolved = self.find_referring_table(keys).and_then(|table| {
            let constraint = table.constraints.iter().find(|constraint| constraint.oid == keys.constraint)?;
            let other = self.catalog.table(constraint.foreign()?.table)?;
            Some((
                ResolvedForeignKey::new(&table, constraint, constraint.foreign()?, &other)?,
                Arc::clone(&table),
                other,
            ))
        });

        // The transaction may have dropped the constraint, or changed the type of its columns.
        let Some((reference, table, other)) = resolved else { return Ok(()) };
        let values = keys
            .values
            .iter()
            .zip(&reference.types)
            .map(|(values, sql_type)| cast(values, &sql_type.arrow()))
            .collect::<Result<_, _>>()?;
        let missing = self.find_missing_keys(&other, &reference, values, keys.was_deleted).await?;
        if missing[0].is_empty() {
            return Ok(());
        }

        let referring_rows = if keys.was_deleted {
            Box::pin(self.find_lasting_referrer(&table, &reference, &missing)).await?
        } else {
            // Rows of later transactions may well refer to a key that this one cannot see.
            let now = self.new_snapshot().await?;
            let snapshot = self.kept_snapshot(&now).unwrap_or(now);
            self.find_referring_rows(&self.read_at(snapshot), &table, &reference, &missing, true).await?
        };

        if referring_rows.num_rows() == 0 {
            return Ok(());
        }

        let found: KeyHashSet = reference.hash_references(&referring_rows)?.into_iter().flatten().collect();
        let left = reference.make_dangling(
            &table,
            reference.select(&missing, |hash| found.contains(&hash))?,
            keys.was_deleted,
        );
        self.check_not_deleted_unseen(&other, &reference, &left).await?;
        Err(reference.describe_violation(&table, &other, &left, &self.environment.format))
    }

    /// The table that has the foreign key now. `migrate_data` moves the rows and the constraints to a new table, and
    /// ROLLBACK TO brings the old one back.
    fn find_referring_table(&self, keys: &DanglingKeys) -> Option<Arc<Table>> {
        if let Some(table) = self.catalog.table(keys.table) {
            return Some(table);
        }

        let tables = self.catalog.tables();
        let is_the_key = |constraint: &Constraint| constraint.oid == keys.constraint;
        let successor = tables.iter().find(|table| table.constraints.iter().any(is_the_key))?;
        self.catalog.table(successor.id)
    }

    /// Fails with 40001 if new rows refer to a key that only the transaction's snapshot still has.
    async fn check_not_deleted_unseen(
        &self,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        keys: &DanglingKeys,
    ) -> Result<(), SqlError> {
        if keys.was_deleted || self.transaction_snapshot.is_none() {
            return Ok(());
        }

        let Some(kept) = self.kept_snapshot(&self.new_snapshot().await?) else { return Ok(()) };
        let seen = self.find_existing_keys(&self.read_at(kept), table, reference, &keys.values).await?;
        if seen.is_empty() { Ok(()) } else { Err(concurrent_update()) }
    }

    /// NO ACTION and RESTRICT. Only the former can be deferred, or mended by another part of the statement.
    pub(super) async fn check_unreferenced(
        &mut self,
        action: ReferenceAction,
        (table, other): (&Table, &Arc<Table>),
        reference: &ResolvedForeignKey,
        keys: Vec<ArrayRef>,
    ) -> Result<(), SqlError> {
        if action == ReferenceAction::Restrict {
            let referring_rows = Box::pin(self.find_lasting_referrer(other, reference, &keys)).await?;
            if referring_rows.num_rows() == 0 {
                return Ok(());
            }
            let left = reference.make_dangling(other, reference.values(&referring_rows)?, true);
            return Err(reference.describe_violation(other, table, &left, &self.environment.format));
        }

        let now = self.take_latest().await?;
        if self.find_referring_rows(&now, other, reference, &keys, true).await?.num_rows() == 0 {
            return Ok(());
        }
        let keys = reference.make_dangling(other, keys, true);
        if self.defer(&keys) { Ok(()) } else { self.check_dangling(&keys).await }
    }
}
