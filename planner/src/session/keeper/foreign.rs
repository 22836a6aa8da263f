//! Foreign keys. Inserted rows must refer to existing rows. Rows that refer to deleted rows prevent the deletion, or
//! are deleted or changed with them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{cast, filter, filter_record_batch, take};
use futures::future::BoxFuture;
use meridian_client::cluster::Lock;
use meridian_pgtypes::Format;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ForeignKey, ReferenceAction};
use meridian_proto::key_hash::key_hashes;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::{SqlType, TableId, Ts};

use super::keys::key_text;
use super::{Keeper, Watch};
use crate::error::SqlError;
use crate::exec::catalog::Found;
use crate::session::rows::RowMaker;
use crate::session::transaction::Moment;
use crate::sql::plan::Planning;

/// A foreign key, with its columns in the order of the key that it refers to.
struct Reference {
    name: String,
    /// Positions of the columns in the referring table.
    positions: Vec<usize>,
    /// Positions of the columns in the referenced table.
    referred: Vec<usize>,
    types: Vec<SqlType>,
    seed: u64,
}

impl Reference {
    fn new(table: &Table, constraint: &Constraint, foreign: &ForeignKey, other: &Table) -> Option<Self> {
        let key = other.constraints.iter().find(|key| key.is_key_of(&foreign.columns))?;
        let mut made = Self {
            name: constraint.name.clone(),
            positions: Vec::new(),
            referred: Vec::new(),
            types: Vec::new(),
            seed: key.oid.into(),
        };
        for column in &key.columns {
            let place = foreign.columns.iter().position(|referred| referred == column)?;
            made.positions.push(table.schema.position_of(constraint.columns[place])?);
            made.referred.push(other.schema.position_of(*column)?);
            made.types.push(other.schema.column(*column)?.sql_type.clone());
        }
        Some(made)
    }

    /// The referenced values, in the types of the key.
    fn values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let value = |(position, sql_type): (&usize, &SqlType)| cast(rows.column(*position), &sql_type.arrow());
        Ok(self.positions.iter().zip(&self.types).map(value).collect::<Result<_, _>>()?)
    }

    fn hashes(&self, values: &[ArrayRef]) -> Result<Vec<Option<u128>>, SqlError> {
        let columns: Vec<_> = values.iter().cloned().zip(&self.types).collect();
        Ok(key_hashes(&columns, false, self.seed)?)
    }

    fn hashes_of_pointing(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        self.hashes(&self.values(rows)?)
    }

    fn hashes_of_keys(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        let keys: Vec<ArrayRef> = self.referred.iter().map(|position| Arc::clone(rows.column(*position))).collect();
        self.hashes(&keys)
    }
}

/// Whether a table has foreign keys, or other tables refer to it.
pub(in crate::session) fn has_references(table: &Table, all: &[Arc<Table>]) -> bool {
    let points = |constraint: &Constraint| constraint.foreign().is_some_and(|foreign| foreign.table == table.id);
    table.constraints.iter().any(|constraint| constraint.foreign().is_some())
        || all.iter().any(|other| other.constraints.iter().any(points))
}

impl Keeper {
    fn found(&self, id: TableId) -> Option<Found> {
        let overlay = &self.catalog.overlay;
        if let Some(index) = overlay.created.iter().position(|pending| pending.table.id == id) {
            return Some(Found::Pending(index));
        }
        overlay.table(self.catalog.view.table(id)?).map(Found::Stored)
    }

    /// Checks that inserted rows refer to existing rows. `gone` are the rows that they replace, whose references are
    /// valid already.
    pub(in crate::session) async fn check_references(
        &mut self,
        table: &Arc<Table>,
        gone: &RecordBatch,
        come: &RecordBatch,
        format: &Format,
    ) -> Result<(), SqlError> {
        for constraint in &table.constraints {
            let Some(foreign) = constraint.foreign().filter(|_| come.num_rows() > 0) else { continue };
            let found = self.found(foreign.table);
            let other = found.as_ref().map(|found| self.catalog.table_of(found));
            let reference = other.as_ref().and_then(|other| Reference::new(table, constraint, foreign, other));
            let (Some(found), Some(other), Some(reference)) = (found, other, reference) else {
                let message = format!("the table that \"{}\" points to was changed", constraint.name);
                return Err(SqlError::new("40001", message));
            };
            let mut known: HashSet<u128> = reference.hashes_of_pointing(gone)?.into_iter().flatten().collect();
            if foreign.table == table.id {
                known.extend(reference.hashes_of_keys(come)?.into_iter().flatten());
            }
            let values = reference.values(come)?;
            let hashes = reference.hashes(&values)?;
            let is_wanted: BooleanArray =
                hashes.iter().map(|hash| Some(hash.is_some_and(|hash| !known.contains(&hash)))).collect();
            if is_wanted.true_count() == 0 {
                continue;
            }
            self.lock_referred(&found, &hashes, &is_wanted).await?;
            let now = self.now().await?;
            let values = values.iter().map(|values| filter(values, &is_wanted)).collect::<Result<Vec<_>, _>>()?;
            let there = self.rows_with(&now, &found, &reference.referred, &values).await?;
            known.extend(reference.hashes_of_keys(&there)?.into_iter().flatten());
            let is_missing = |hash: &Option<u128>| hash.is_some_and(|hash| !known.contains(&hash));
            if let Some(row) = hashes.iter().position(is_missing) {
                let message = format!(
                    "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
                    table.name, reference.name
                );
                let key = key_text(table, &reference.positions, come, row, format);
                let detail = format!("{key} is not present in table \"{}\".", other.name);
                return Err(SqlError::new("23503", message).with_detail(detail).about(table, Some(&reference.name)));
            }
        }
        Ok(())
    }

    /// Locks referenced keys, so that they exist until the end of the transaction.
    async fn lock_referred(
        &mut self,
        found: &Found,
        hashes: &[Option<u128>],
        is_wanted: &BooleanArray,
    ) -> Result<(), SqlError> {
        let Found::Stored(table) = found else { return Ok(()) };
        // A referenced table has one chunk, or none yet.
        let Some(chunk) = self.catalog.view.chunks_of(table.id).next().map(|chunk| chunk.id) else { return Ok(()) };
        let wanted = hashes.iter().zip(is_wanted.values()).filter(|(_, is_wanted)| *is_wanted);
        let mut shared: Vec<u64> = wanted.filter_map(|(hash, _)| hash.map(|hash| hash as u64)).collect();
        shared.sort_unstable();
        shared.dedup();
        let lock = Lock { shared, ..Lock::default() };
        self.writes.lock(chunk, lock, Ts(0), self.wait).await?;
        Ok(())
    }

    /// Replaces rows by others, and enforces all constraints. `moment` is the snapshot at which the old rows were read.
    /// If they were changed since, the call fails with a conflict, and the transaction is unchanged.
    pub(in crate::session) fn apply<'a>(
        &'a mut self,
        found: &'a Found,
        gone: RecordBatch,
        come: RecordBatch,
        moment: &'a Moment,
        format: &'a Format,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let table = self.catalog.table_of(found);
            if matches!(found, Found::Stored(_)) {
                self.lock_rows(&table, &gone, moment).await?;
            }
            if let Some(watch) = Watch::new(&table) {
                self.check_keys_of_change(&watch, found, &gone, &come, format).await?;
            }
            self.check_references(&table, &gone, &come, format).await?;
            self.follow(&table, &gone, &come, format).await?;
            match found {
                Found::Stored(_) => {
                    self.has_staged = true;
                    self.writes.change(&table, &gone, &come, moment.stamp(), false).await?;
                }
                Found::Pending(index) => self.pending.push((*index, gone, come)),
            }
            Ok(())
        })
    }

    /// Handles rows that refer to deleted or changed keys, as their foreign keys demand.
    async fn follow(
        &mut self,
        table: &Arc<Table>,
        gone: &RecordBatch,
        come: &RecordBatch,
        format: &Format,
    ) -> Result<(), SqlError> {
        for other in self.catalog.tables() {
            for constraint in &other.constraints {
                let Some(foreign) = constraint.foreign().filter(|foreign| foreign.table == table.id) else { continue };
                let Some(reference) = Reference::new(&other, constraint, foreign, table) else { continue };
                let kept: HashSet<u128> = reference.hashes_of_keys(come)?.into_iter().flatten().collect();
                let keys = reference.hashes_of_keys(gone)?;
                let lost = keys.iter().enumerate().filter_map(|(row, hash)| hash.map(|hash| (hash, row)));
                let lost: HashMap<u128, usize> = lost.filter(|(hash, _)| !kept.contains(hash)).collect();
                if lost.is_empty() {
                    continue;
                }
                let is_lost: BooleanArray =
                    keys.iter().map(|hash| Some(hash.is_some_and(|hash| lost.contains_key(&hash)))).collect();
                let Some(found) = self.found(other.id) else { continue };
                let now = self.now().await?;
                let pointing = self.pointing(&now, &found, &reference, gone, &is_lost, &lost).await?;
                if pointing.num_rows() == 0 {
                    continue;
                }
                // With new rows this is an UPDATE, which has a new row for each old one.
                let action = if come.num_rows() > 0 { foreign.on_update } else { foreign.on_delete };
                let changed = match action {
                    ReferenceAction::NoAction | ReferenceAction::Restrict => {
                        return Err(still_referenced(table, &other, &reference, gone, &pointing, &lost, format)?);
                    }
                    ReferenceAction::Cascade if come.num_rows() == 0 => pointing.slice(0, 0),
                    _ => self.repointed(action, &other, &reference, &pointing, come, &lost)?,
                };
                self.apply(&found, pointing, changed, &now.moment, format).await?;
            }
        }
        Ok(())
    }

    /// Rows that refer to deleted keys, without those that this statement has already changed.
    async fn pointing(
        &mut self,
        now: &super::Now,
        found: &Found,
        reference: &Reference,
        gone: &RecordBatch,
        is_lost: &BooleanArray,
        lost: &HashMap<u128, usize>,
    ) -> Result<RecordBatch, SqlError> {
        let table = now.catalog.table_of(found);
        let mut values = Vec::new();
        for (referred, position) in reference.referred.iter().zip(&reference.positions) {
            let wanted = table.schema.columns[*position].sql_type.arrow();
            values.push(cast(&filter(gone.column(*referred), is_lost)?, &wanted)?);
        }
        let there = self.rows_with(now, found, &reference.positions, &values).await?;
        let columns = table.schema.columns.iter().map(|column| column.id).zip(there.columns());
        let rows = row_hashes(columns, there.num_rows()).map_err(|error| SqlError::new("XX000", error.to_string()))?;
        let points = reference.hashes_of_pointing(&there)?;
        let chosen: BooleanArray = points
            .iter()
            .zip(rows)
            .map(|(hash, row)| {
                Some(hash.is_some_and(|hash| lost.contains_key(&hash)) && self.followed.insert((table.id, row)))
            })
            .collect();
        Ok(filter_record_batch(&there, &chosen)?)
    }

    /// The referring rows with new values in their foreign key.
    fn repointed(
        &self,
        action: ReferenceAction,
        table: &Arc<Table>,
        reference: &Reference,
        pointing: &RecordBatch,
        come: &RecordBatch,
        lost: &HashMap<u128, usize>,
    ) -> Result<RecordBatch, SqlError> {
        let rows = pointing.num_rows();
        let given: Vec<usize> = (0..table.schema.columns.len())
            .filter(|position| action != ReferenceAction::SetDefault || !reference.positions.contains(position))
            .collect();
        let planning = Planning::new(&self.gateway.base, Arc::clone(&self.environment), &self.catalog);
        let maker = RowMaker::new(Arc::clone(table), given.clone(), &planning, &self.gateway.base)?;
        let mut columns = pointing.columns().to_vec();
        let hashes = reference.hashes_of_pointing(pointing)?;
        for (position, referred) in reference.positions.iter().zip(&reference.referred) {
            let wanted = table.schema.columns[*position].sql_type.arrow();
            columns[*position] = match action {
                ReferenceAction::Cascade => {
                    let places = hashes.iter().map(|hash| hash.and_then(|hash| lost.get(&hash)).map(|row| *row as u32));
                    cast(&take(come.column(*referred), &places.collect::<arrow::array::UInt32Array>(), None)?, &wanted)?
                }
                _ => new_null_array(&wanted, rows),
            };
        }
        let given: Vec<ArrayRef> = given.into_iter().map(|position| Arc::clone(&columns[position])).collect();
        maker.complete(&given, rows)
    }
}

fn still_referenced(
    table: &Table,
    other: &Table,
    reference: &Reference,
    gone: &RecordBatch,
    pointing: &RecordBatch,
    lost: &HashMap<u128, usize>,
    format: &Format,
) -> Result<SqlError, SqlError> {
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
        table.name, reference.name, other.name
    );
    let row = reference.hashes_of_pointing(pointing)?.into_iter().flatten().find_map(|hash| lost.get(&hash).copied());
    let key = key_text(table, &reference.referred, gone, row.unwrap_or_default(), format);
    let detail = format!("{key} is still referenced from table \"{}\".", other.name);
    Ok(SqlError::new("23503", message).with_detail(detail).about(other, Some(&reference.name)))
}
