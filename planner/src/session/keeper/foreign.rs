//! Foreign keys. Inserted rows must refer to existing rows. Rows that refer to deleted rows prevent the deletion, or
//! are deleted or changed with them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{cast, filter, filter_record_batch, take};
use meridian_client::cluster::Lock;
use meridian_client::cluster::transaction::StatementStamp;
use meridian_pgtypes::Format;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ForeignKey, ReferenceAction};
use meridian_proto::key_hash::key_hashes;
use meridian_proto::{SqlType, Ts};

use super::keys::key_text;
use super::{Hashes, Keeper, Watch};
use crate::error::SqlError;
use crate::exec::catalog::StatementCatalog;
use crate::session::constraints::referring;
use crate::session::rows::RowMaker;
use crate::session::transaction::Moment;
use crate::sql::plan::Planning;
use crate::stream::cancellable;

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

/// Whether foreign keys lead to or from a table.
pub(in crate::session) fn has_references(table: &Table, catalog: &StatementCatalog) -> bool {
    let may_be_referenced = table.hypertable().is_none() && !table.constraints.is_empty();
    table.constraints.iter().any(|constraint| constraint.foreign().is_some())
        || may_be_referenced && !referring(catalog, table.id).is_empty()
}

impl Keeper {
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
            let other = self.catalog.table(foreign.table);
            let reference = other.as_ref().and_then(|other| Reference::new(table, constraint, foreign, other));
            let (Some(other), Some(reference)) = (other, reference) else {
                let message = format!("the table that \"{}\" points to was changed", constraint.name);
                return Err(SqlError::new("40001", message));
            };
            let mut known: HashSet<u128> = reference.hashes_of_pointing(gone)?.into_iter().flatten().collect();
            if foreign.table == table.id {
                known.extend(reference.hashes_of_keys(come)?.into_iter().flatten());
            }
            let values = reference.values(come)?;
            let hashes = reference.hashes(&values)?;
            let mut missing = Hashes::default();
            let mut is_first =
                |hash: u128| !known.contains(&hash) && !self.referenced.contains(&hash) && missing.insert(hash);
            let is_wanted: BooleanArray = hashes.iter().map(|hash| Some(hash.is_some_and(&mut is_first))).collect();
            if is_wanted.true_count() == 0 {
                continue;
            }
            self.lock_referred(&other, &missing).await?;
            let now = self.now().await?;
            let values = values.iter().map(|values| filter(values, &is_wanted)).collect::<Result<Vec<_>, _>>()?;
            let there = self.rows_with(&now, &other, &reference.referred, &values).await?;
            self.referenced
                .extend(reference.hashes_of_keys(&there)?.into_iter().flatten().filter(|hash| missing.remove(hash)));
            let is_missing = |hash: &Option<u128>| hash.is_some_and(|hash| missing.contains(&hash));
            if let Some(row) = hashes.iter().position(is_missing) {
                let message = format!(
                    "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
                    table.name, reference.name
                );
                let key = key_text(table, &reference.positions, come, row, format, str::to_owned);
                let detail = format!("{key} is not present in table \"{}\".", other.name);
                return Err(SqlError::new("23503", message).with_detail(detail).about(table, Some(&reference.name)));
            }
        }
        Ok(())
    }

    /// Locks referenced keys, so that they exist until the end of the transaction.
    async fn lock_referred(&mut self, table: &Table, hashes: &Hashes) -> Result<(), SqlError> {
        // A referenced table has one chunk, or none yet.
        let chunk = self.gateway.cluster.catalog.current().chunks_of(table.id).next().map(|chunk| chunk.id);
        let Some(chunk) = chunk else { return Ok(()) };
        let lock = Lock { shared: hashes.iter().map(|hash| *hash as u64).collect(), ..Lock::default() };
        cancellable(&self.cancel, self.writes.lock(chunk, lock, Ts(0), self.wait)).await.map(drop)
    }

    /// Replaces rows by others, and enforces all constraints. `moment` is the snapshot at which the old rows were read.
    /// If they were changed since, the call fails with a conflict.
    pub(in crate::session) async fn apply(
        &mut self,
        table: &Arc<Table>,
        gone: RecordBatch,
        come: RecordBatch,
        moment: &Moment,
    ) -> Result<(), SqlError> {
        let format = Arc::clone(&self.environment.format);
        self.replace(table, &gone, &come, moment, false).await?;
        // A list instead of recursion: a chain of references may be as long as its table.
        let mut written = std::collections::VecDeque::from([(Arc::clone(table), gone, come)]);
        while let Some((table, gone, come)) = written.pop_front() {
            self.command.0 += 1;
            self.referenced.clear();
            for (other, reference, foreign) in self.references_to(&table) {
                // With new rows this is an UPDATE, which has a new row for each old one.
                let action = if come.num_rows() > 0 { foreign.on_update } else { foreign.on_delete };
                let followed = self.follow(action, (&table, &other), &reference, &gone, &come).await?;
                written.extend(followed.map(|(gone, come)| (other, gone, come)));
            }
            self.check_references(&table, &gone, &come, &format).await?;
        }
        Ok(())
    }

    /// Like [`Self::apply`], without foreign keys. `is_all`: the transaction writes nothing else.
    pub(in crate::session) async fn replace(
        &mut self,
        table: &Arc<Table>,
        gone: &RecordBatch,
        come: &RecordBatch,
        moment: &Moment,
        is_all: bool,
    ) -> Result<(), SqlError> {
        self.lock_rows(table, gone, moment).await?;
        if let Some(watch) = Watch::new(table) {
            self.check_keys_of_change(&watch, table, gone, come).await?;
        }
        let stamp = StatementStamp { command: self.command, ..moment.stamp() };
        Ok(self.writes.change(table, gone, come, stamp, is_all).await?)
    }

    /// The foreign keys that refer to a table, oldest first as PostgreSQL's triggers.
    fn references_to(&self, table: &Table) -> Vec<(Arc<Table>, Reference, ForeignKey)> {
        let mut found = referring(&self.catalog, table.id);
        found.sort_by_key(|(_, constraint)| constraint.oid);
        let resolved = |(other, constraint): (Arc<Table>, Constraint)| {
            let (other, foreign) = (self.catalog.table(other.id)?, constraint.foreign()?);
            let reference = Reference::new(&other, &constraint, foreign, table)?;
            Some((other, reference, foreign.clone()))
        };
        found.into_iter().filter_map(resolved).collect()
    }

    /// Handles the rows of `other` that refer to deleted or changed keys. Returns them with their replacements.
    async fn follow(
        &mut self,
        action: ReferenceAction,
        (table, other): (&Table, &Arc<Table>),
        reference: &Reference,
        gone: &RecordBatch,
        come: &RecordBatch,
    ) -> Result<Option<(RecordBatch, RecordBatch)>, SqlError> {
        let (old, new) = (reference.hashes_of_keys(gone)?, reference.hashes_of_keys(come)?);
        // NO ACTION is content if another row takes over the key.
        let kept: Hashes = new.iter().flatten().copied().filter(|_| action == ReferenceAction::NoAction).collect();
        let lost = old
            .iter()
            .enumerate()
            .filter(|(row, hash)| new.get(*row) != Some(hash))
            .filter_map(|(row, hash)| Some(((*hash)?, row)));
        let lost: HashMap<u128, usize> = lost.filter(|(hash, _)| !kept.contains(hash)).collect();
        if lost.is_empty() {
            return Ok(None);
        }
        let is_lost: BooleanArray =
            old.iter().map(|hash| Some(hash.is_some_and(|hash| lost.contains_key(&hash)))).collect();
        let now = self.now().await?;
        let pointing = self.pointing(&now, other, reference, gone, &is_lost, &lost).await?;
        if pointing.num_rows() == 0 {
            return Ok(None);
        }
        let changed = match action {
            ReferenceAction::NoAction | ReferenceAction::Restrict => pointing.clone(),
            ReferenceAction::Cascade if come.num_rows() == 0 => pointing.slice(0, 0),
            _ => self.repointed(action, other, reference, &pointing, come, &lost)?,
        };
        if action != ReferenceAction::Cascade
            && reference.hashes_of_pointing(&changed)?.iter().flatten().any(|hash| lost.contains_key(hash))
        {
            return Err(still_referenced(table, other, reference, gone, &changed, &lost, &self.environment.format)?);
        }
        self.replace(other, &pointing, &changed, &now.moment, false).await?;
        self.command.0 += 1;
        Ok(Some((pointing, changed)))
    }

    /// Rows that refer to deleted keys.
    async fn pointing(
        &mut self,
        now: &super::Now,
        table: &Arc<Table>,
        reference: &Reference,
        gone: &RecordBatch,
        is_lost: &BooleanArray,
        lost: &HashMap<u128, usize>,
    ) -> Result<RecordBatch, SqlError> {
        let mut values = Vec::new();
        for (referred, position) in reference.referred.iter().zip(&reference.positions) {
            let wanted = table.schema.columns[*position].sql_type.arrow();
            values.push(cast(&filter(gone.column(*referred), is_lost)?, &wanted)?);
        }
        let there = self.rows_with(now, table, &reference.positions, &values).await?;
        let points = reference.hashes_of_pointing(&there)?;
        let chosen: BooleanArray =
            points.iter().map(|hash| Some(hash.is_some_and(|hash| lost.contains_key(&hash)))).collect();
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
    let key = key_text(table, &reference.referred, gone, row.unwrap_or_default(), format, str::to_owned);
    let detail = format!("{key} is still referenced from table \"{}\".", other.name);
    Ok(SqlError::new("23503", message).with_detail(detail).about(other, Some(&reference.name)))
}
