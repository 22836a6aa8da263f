//! Foreign keys. Inserted rows must refer to existing rows. Rows that refer to deleted rows prevent the deletion, or
//! are deleted or changed with them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow::compute::{cast, concat_batches, filter, filter_record_batch, take};
use datafusion::execution::memory_pool::MemoryConsumer;
use futures::TryStreamExt;
use meridian_cluster::{ChunkLockSet, RowLockMode};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintTiming, ForeignKey, ReferenceAction};
use meridian_proto::key_hash::{as_referenced, key_hashes};
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::FOREIGN_KEY_VIOLATION;
use meridian_proto::{ChunkId, SqlType, Ts};

use super::conversion::{assigned_values, equal_values, may_differ_in_padding};
use super::tombstones::splits_duplicates;
use super::{ConstraintChecker, LatestSnapshot, RowLocking, concurrent_update};
use crate::dml::routine_host::RoutineHost;
use crate::state::write_state::TriggerTiming;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::cancellable;
use crate::write::after_events::{AfterEvent, ChangedRows, DanglingKeys, event_of, precedes_foreign_keys};
use crate::write::row_identity::hashes_of_rows;
use crate::write::rows::RowMaker;
use crate::write::table_keys::{MIXED_NULLS, referring};
use crate::write::unique::{KeyHashSet, key_text};

/// Most reads of the rows of one action. Then the statement runs again, which pauses between its attempts.
const ACTION_READS_MAX: usize = 16;

/// A foreign key, with its columns in the order of the key that it refers to.
struct Reference {
    name: String,
    oid: u32,
    timing: ConstraintTiming,
    /// Positions of the columns in the referring table.
    positions: Vec<usize>,
    /// Positions of the columns in the referenced table.
    referred: Vec<usize>,
    /// Types of the columns in the referenced table.
    types: Vec<SqlType>,
    /// Types of the columns in the referring table.
    own_types: Vec<SqlType>,
    seed: u64,
    is_full: bool,
    /// Positions of the columns that SET NULL or SET DEFAULT sets on a DELETE; empty for all.
    set_on_delete: Vec<usize>,
}

impl Reference {
    fn new(table: &Table, constraint: &Constraint, foreign: &ForeignKey, other: &Table) -> Option<Self> {
        let key = other.constraints.iter().find(|key| key.is_key_of(&foreign.columns))?;
        let position = |place: &u32| table.schema.position_of(*constraint.columns.get(*place as usize)?);
        let mut made = Self {
            name: constraint.name.clone(),
            oid: constraint.oid,
            timing: foreign.timing,
            positions: Vec::new(),
            referred: Vec::new(),
            types: Vec::new(),
            own_types: Vec::new(),
            seed: key.oid.into(),
            is_full: foreign.is_full,
            set_on_delete: foreign.set_on_delete.iter().map(position).collect::<Option<_>>()?,
        };
        for column in &key.columns {
            let place = foreign.columns.iter().position(|referred| referred == column)?;
            made.positions.push(table.schema.position_of(constraint.columns[place])?);
            made.own_types.push(table.schema.column(constraint.columns[place])?.sql_type.clone());
            made.referred.push(other.schema.position_of(*column)?);
            made.types.push(other.schema.column(*column)?.sql_type.clone());
        }
        Some(made)
    }

    /// The referenced values, in the types of the key. A value that no key can equal becomes NULL.
    fn values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let types = self.own_types.iter().zip(&self.types);
        self.positions.iter().zip(types).map(|(at, (from, to))| equal_values(rows.column(*at), from, to)).collect()
    }

    fn hashes(&self, values: &[ArrayRef]) -> Result<Vec<Option<u128>>, SqlError> {
        let columns: Vec<_> = values.iter().cloned().zip(&self.types).collect();
        Ok(key_hashes(&columns, false, self.seed)?)
    }

    fn hashes_of_pointing(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        self.hashes(&self.values(rows)?)
    }

    fn keys(&self, rows: &RecordBatch) -> Vec<ArrayRef> {
        self.referred.iter().map(|position| Arc::clone(rows.column(*position))).collect()
    }

    fn hashes_of_keys(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        self.hashes(&self.keys(rows))
    }

    /// The keys that rows of the referenced table no longer have, each with the number of its row.
    fn lost_keys(&self, rows: &ChangedRows) -> Result<HashMap<u128, usize>, SqlError> {
        let new = self.hashes_of_keys(&rows.inserted)?;
        let changed = self
            .hashes_of_keys(&rows.deleted)?
            .into_iter()
            .enumerate()
            .filter(|(row, hash)| new.get(*row) != Some(hash));
        Ok(changed.filter_map(|(row, hash)| Some((hash?, row))).collect())
    }

    /// The columns that an action sets. `inserted` has the new rows of the referenced table.
    fn set_positions(&self, inserted: &RecordBatch) -> &[usize] {
        if inserted.num_rows() == 0 && !self.set_on_delete.is_empty() { &self.set_on_delete } else { &self.positions }
    }

    /// The keys among `values` whose hashes are wanted.
    fn select(&self, values: &[ArrayRef], mut is_wanted: impl FnMut(u128) -> bool) -> Result<Vec<ArrayRef>, SqlError> {
        let kept: BooleanArray =
            self.hashes(values)?.into_iter().map(|hash| Some(hash.is_some_and(&mut is_wanted))).collect();
        Ok(values.iter().map(|values| filter(values, &kept)).collect::<Result<_, _>>()?)
    }

    fn dangling(&self, referring: &Table, values: Vec<ArrayRef>, was_deleted: bool) -> DanglingKeys {
        DanglingKeys { table: referring.id, constraint: self.oid, timing: self.timing, values, was_deleted }
    }

    /// Rejects a row whose value is out of the key type's range, such as a large bigint that refers to an integer.
    fn check_fits(
        &self,
        referring: &Table,
        referenced: &Table,
        rows: &RecordBatch,
        values: &[ArrayRef],
        format: &FormatSettings,
    ) -> Result<(), SqlError> {
        let given = || self.positions.iter().map(|position| rows.column(*position));
        if given().zip(values).all(|(given, values)| given.null_count() == values.null_count()) {
            return Ok(());
        }
        let is_lost =
            |row: &usize| given().all(|array| array.is_valid(*row)) && values.iter().any(|array| array.is_null(*row));
        let Some(row) = (0..rows.num_rows()).find(is_lost) else { return Ok(()) };
        let columns = self.positions.iter().map(|position| &referring.schema.columns[*position]);
        let key = key_text(
            columns.zip(given()).map(|(column, values)| (column.name.as_str(), &column.sql_type, values)),
            row,
            format,
        );
        Err(self.error(referring, referenced, &key, false))
    }

    /// Rejects a row that has NULL in only some columns of a key with MATCH FULL.
    fn check_match(&self, referring: &Table, rows: &RecordBatch) -> Result<(), SqlError> {
        let nulls = |row: usize| self.positions.iter().filter(|position| rows.column(**position).is_null(row)).count();
        if !self.is_full || !(0..rows.num_rows()).any(|row| (1..self.positions.len()).contains(&nulls(row))) {
            return Ok(());
        }
        let (table, name) = (&referring.name, &self.name);
        let message = format!("insert or update on table \"{table}\" violates foreign key constraint \"{name}\"");
        Err(SqlError::new(FOREIGN_KEY_VIOLATION, message).with_detail(MIXED_NULLS).about(referring, Some(name)))
    }

    /// The error for the first of these keys.
    fn violated(
        &self,
        referring: &Table,
        referenced: &Table,
        keys: &DanglingKeys,
        format: &FormatSettings,
    ) -> SqlError {
        let (table, positions) =
            if keys.was_deleted { (referenced, &self.referred) } else { (referring, &self.positions) };
        let mut parts = Vec::new();
        for ((position, sql_type), values) in positions.iter().zip(&self.types).zip(&keys.values) {
            let column = &table.schema.columns[*position];
            match equal_values(&values.slice(0, 1), sql_type, &column.sql_type) {
                Ok(value) => parts.push((column, value)),
                Err(error) => return error,
            }
        }
        let key =
            key_text(parts.iter().map(|(column, value)| (column.name.as_str(), &column.sql_type, value)), 0, format);
        self.error(referring, referenced, &key, keys.was_deleted)
    }

    fn error(&self, referring: &Table, referenced: &Table, key: &str, was_deleted: bool) -> SqlError {
        let table = if was_deleted { referenced } else { referring };
        let violates = format!("on table \"{}\" violates foreign key constraint \"{}\"", table.name, self.name);
        let error = if was_deleted {
            SqlError::new(FOREIGN_KEY_VIOLATION, format!("update or delete {violates} on table \"{}\"", referring.name))
                .with_detail(format!("{key} is still referenced from table \"{}\".", referring.name))
        } else {
            SqlError::new(FOREIGN_KEY_VIOLATION, format!("insert or update {violates}"))
                .with_detail(format!("{key} is not present in table \"{}\".", referenced.name))
        };
        error.about(referring, Some(&self.name))
    }
}

/// Whether foreign keys lead to or from a table.
pub(crate) fn has_references(table: &Table, catalog: &StatementCatalog) -> bool {
    let may_be_referenced = table.hypertable().is_none() && !table.constraints.is_empty();
    table.constraints.iter().any(|constraint| constraint.foreign().is_some())
        || may_be_referenced && !referring(catalog, table.id).is_empty()
}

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
            let Some(foreign) = constraint.foreign().filter(|_| inserted.num_rows() > 0 && self.enforces(table)) else {
                continue;
            };
            let other = self.catalog.table(foreign.table);
            let reference = other.as_ref().and_then(|other| Reference::new(table, constraint, foreign, other));
            let (Some(other), Some(reference)) = (other, reference) else {
                let message = format!("the table that \"{}\" points to was changed", constraint.name);
                return Err(SqlError::conflict(message));
            };
            reference.check_match(table, inserted)?;
            let values = reference.values(inserted)?;
            reference.check_fits(table, &other, inserted, &values, format)?;
            let mut known = KeyHashSet::default();
            if foreign.table == table.id && !self.has_changing_parts {
                known.extend(reference.hashes_of_keys(inserted)?.into_iter().flatten());
            }
            let old = reference.hashes_of_pointing(deleted)?;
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
                values = self.missing(&other, &reference, values, false).await?;
            }
            let keys = reference.dangling(table, values, false);
            if keys.values[0].is_empty() || self.defer(&keys) {
                continue;
            }
            // An action of the same UPDATE may still change the rows.
            if !self.queues_foreign_keys && deleted.num_rows() == 0 {
                self.check_not_deleted_unseen(&other, &reference, &keys).await?;
                return Err(reference.violated(table, &other, &keys, format));
            }
            self.events.push_back(AfterEvent::References(keys));
        }
        Ok(())
    }

    /// Whether writes to a table check and follow foreign keys.
    fn enforces(&self, table: &Table) -> bool {
        !table.skips_foreign_keys && !self.environment.settings().is_replica()
    }

    fn defer(&mut self, keys: &DanglingKeys) -> bool {
        self.deferral.as_mut().is_some_and(|deferral| deferral.defer(keys))
    }

    /// Leaves the keys of a deferred foreign key to the commit, unlocked. Otherwise two transactions that add a
    /// referring row and then lock the referenced one would deadlock. Returns false if the keys need a lookup now.
    fn postpone(&mut self, table: &Table, reference: &Reference, values: &[ArrayRef]) -> Result<bool, SqlError> {
        let Some(deferral) = &mut self.deferral else { return Ok(false) };
        if !deferral.may_postpone(reference.oid, reference.timing) {
            return Ok(false);
        }

        let unnoted = reference.select(values, |hash| deferral.note_postponed(reference.oid, hash))?;
        if !unnoted[0].is_empty() {
            deferral.defer(&reference.dangling(table, unnoted, false));
        }
        Ok(true)
    }

    /// Fails if one of the keys is still missing and still referred to.
    pub(super) async fn check_dangling(&mut self, keys: &DanglingKeys) -> Result<(), SqlError> {
        let resolved = self.find_referring_table(keys).and_then(|table| {
            let constraint = table.constraints.iter().find(|constraint| constraint.oid == keys.constraint)?;
            let other = self.catalog.table(constraint.foreign()?.table)?;
            Some((Reference::new(&table, constraint, constraint.foreign()?, &other)?, Arc::clone(&table), other))
        });
        // The transaction may have dropped the constraint, or changed the type of its columns.
        let Some((reference, table, other)) = resolved else { return Ok(()) };
        let values = keys
            .values
            .iter()
            .zip(&reference.types)
            .map(|(values, sql_type)| cast(values, &sql_type.arrow()))
            .collect::<Result<_, _>>()?;
        let missing = self.missing(&other, &reference, values, keys.was_deleted).await?;
        if missing[0].is_empty() {
            return Ok(());
        }
        let pointing = if keys.was_deleted {
            Box::pin(self.find_lasting_referrer(&table, &reference, &missing)).await?
        } else {
            // Rows of later transactions may well refer to a key that this one cannot see.
            let now = self.new_snapshot().await?;
            let snapshot = self.kept_snapshot(&now).unwrap_or(now);
            self.pointing(&self.at(snapshot), &table, &reference, &missing, true).await?
        };
        if pointing.num_rows() == 0 {
            return Ok(());
        }
        let found: KeyHashSet = reference.hashes_of_pointing(&pointing)?.into_iter().flatten().collect();
        let left =
            reference.dangling(&table, reference.select(&missing, |hash| found.contains(&hash))?, keys.was_deleted);
        self.check_not_deleted_unseen(&other, &reference, &left).await?;
        Err(reference.violated(&table, &other, &left, &self.environment.format))
    }

    /// A row that refers to one of these lost keys, or none. As in PostgreSQL, it is locked FOR KEY SHARE, which waits
    /// for a transaction that is deleting it.
    async fn find_lasting_referrer(
        &mut self,
        table: &Arc<Table>,
        reference: &Reference,
        keys: &[ArrayRef],
    ) -> Result<RecordBatch, SqlError> {
        loop {
            let now = self.now().await?;
            let pointing = self.pointing(&now, table, reference, keys, true).await?;
            let first = pointing.slice(0, pointing.num_rows().min(1));

            let changed = self.lock_unchanged(RowLockMode::ForKeyShare, table, &first, &now.snapshot).await?;
            if changed.is_none_or(|changed| changed.is_empty()) {
                return Ok(first);
            }
            if self.transaction_snapshot.is_some() {
                return Err(concurrent_update());
            }
        }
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
        reference: &Reference,
        keys: &DanglingKeys,
    ) -> Result<(), SqlError> {
        if keys.was_deleted || self.transaction_snapshot.is_none() {
            return Ok(());
        }

        let Some(kept) = self.kept_snapshot(&self.new_snapshot().await?) else { return Ok(()) };
        let seen = self.existing(&self.at(kept), table, reference, &keys.values).await?;
        if seen.is_empty() { Ok(()) } else { Err(concurrent_update()) }
    }

    /// Locks keys of a referenced table, and returns those that it lacks. In REPEATABLE READ, a new row can only refer
    /// to a key that the snapshot has too.
    async fn missing(
        &mut self,
        table: &Arc<Table>,
        reference: &Reference,
        values: Vec<ArrayRef>,
        was_deleted: bool,
    ) -> Result<Vec<ArrayRef>, SqlError> {
        if values[0].is_empty() {
            return Ok(values);
        }

        self.lock_related(table, false).await?;
        let chunk = self.chunk_of(table);
        if let Some(chunk) = chunk {
            self.lock_referred(chunk, &reference.hashes(&values)?).await?;
        }

        let now = self.now().await?;
        let mut found = self.existing(&now, table, reference, &values).await?;
        if !was_deleted && let Some(kept) = self.kept_snapshot(&now.snapshot) {
            let seen = self.existing(&self.at(kept), table, reference, &values).await?;
            found.retain(|hash| seen.contains(hash));
        }

        let missing = reference.select(&values, |hash| !found.contains(&hash))?;
        match chunk {
            Some(chunk) => self.referenced.of_chunk(chunk, &self.writes).extend(found),
            // The chunk is newer than this node's catalog was, so the keys are not locked yet.
            None if !found.is_empty() && self.chunk_of(table).is_some() => {
                return Box::pin(self.missing(table, reference, values, was_deleted)).await;
            }
            None => {}
        }
        Ok(missing)
    }

    /// The hashes of those keys that a referenced table has.
    async fn existing(
        &self,
        at: &LatestSnapshot,
        table: &Arc<Table>,
        reference: &Reference,
        values: &[ArrayRef],
    ) -> Result<KeyHashSet, SqlError> {
        let wanted: KeyHashSet = reference.hashes(values)?.into_iter().flatten().collect();
        let mut found = KeyHashSet::default();
        let mut batches = self.search(at, table, &reference.referred, values, true)?;
        while let Some(keys) = batches.try_next().await? {
            found.extend(reference.hashes(keys.columns())?.into_iter().flatten().filter(|hash| wanted.contains(hash)));
        }
        Ok(found)
    }

    /// A referenced table has one chunk, or none yet.
    fn chunk_of(&self, table: &Table) -> Option<ChunkId> {
        self.gateway.cluster.catalog.current().chunks_of(table.id).next().map(|chunk| chunk.id)
    }

    /// Locks referenced keys, so that they exist until the end of the transaction.
    async fn lock_referred(&mut self, chunk: ChunkId, hashes: &[Option<u128>]) -> Result<(), SqlError> {
        let lock = ChunkLockSet {
            shared: hashes.iter().flatten().map(|hash| as_referenced(*hash) as u64).collect(),
            ..ChunkLockSet::default()
        };
        cancellable(&self.cancel, self.writes.lock(chunk, lock, Ts(0), self.wait)).await.map(drop)
    }

    /// Replaces rows by others, and enforces all constraints. The old rows were read at `snapshot`.
    /// If they were changed since, the call fails with a conflict.
    pub(crate) async fn apply(
        &mut self,
        table: &Arc<Table>,
        deleted: RecordBatch,
        inserted: RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        self.write_rows(table, &deleted, &inserted, snapshot, false).await?;
        self.queue_events(ChangedRows { table: Arc::clone(table), deleted, inserted }).await?;
        if !self.queues_foreign_keys {
            // A queue instead of recursion: a chain of references may be as long as its table.
            let mut of_triggers = VecDeque::new();
            while let Some(event) = self.events.pop_front() {
                of_triggers.extend(self.run_foreign_keys(event).await?);
            }
            self.events = of_triggers;
        }
        Ok(())
    }

    /// Queues the foreign keys and the AFTER triggers of rows that were replaced or deleted.
    pub(super) async fn queue_events(&mut self, rows: ChangedRows) -> Result<(), SqlError> {
        self.command.0 += 1;
        if rows.deleted.num_rows() == 0 {
            return Ok(());
        }
        let memory = self.has_changing_parts.then(|| {
            Arc::new(MemoryConsumer::new("actions of foreign keys").register(&self.gateway.runtime.memory_pool))
        });
        let is_related = has_references(&rows.table, &self.catalog);
        let is_referenced = is_related && !self.references_to(&rows.table).is_empty();
        if let Some(memory) = memory.as_ref().filter(|_| is_referenced) {
            memory.try_grow(batch_bytes(&rows.deleted) + batch_bytes(&rows.inserted))?;
        }
        let mut triggers = self.after_row(&rows);
        let early_count = if is_related { triggers.partition_point(precedes_foreign_keys) } else { 0 };
        if is_referenced && self.observe_actions(&triggers, &rows)? {
            let late = triggers.split_off(early_count).into();
            let early = std::mem::take(&mut triggers).into();
            for row in (0..rows.deleted.num_rows()).map(|index| rows.row(index)) {
                self.queue_triggers(&row, &early);
                self.events.push_back(AfterEvent::Actions(row.clone(), memory.clone()));
                self.queue_triggers(&row, &late);
            }
        } else {
            self.queue_triggers(&rows, &triggers.drain(..early_count).collect());
            self.events.extend(is_referenced.then(|| AfterEvent::Actions(rows.clone(), memory)));
        }
        let format = Arc::clone(&self.environment.format);
        self.check_references(&rows.table, &rows.deleted, &rows.inserted, &format).await?;
        self.queue_triggers(&rows, &triggers.into());
        Ok(())
    }

    fn after_row(&self, rows: &ChangedRows) -> Vec<Trigger> {
        let event = event_of(&rows.deleted, &rows.inserted);
        self.triggers().map(|active| active.select(&rows.table, event, TriggerTiming::AfterRow)).unwrap_or_default()
    }

    fn queue_triggers(&mut self, rows: &ChangedRows, triggers: &Arc<[Trigger]>) {
        self.events.extend((!triggers.is_empty()).then(|| AfterEvent::RowTriggers(rows.clone(), Arc::clone(triggers))));
    }

    /// Whether AFTER triggers could tell if the actions of later rows have run. The actions then run row by row.
    fn observe_actions(&self, triggers: &[Trigger], rows: &ChangedRows) -> Result<bool, SqlError> {
        let Some(host) = self.host.as_ref().filter(|_| !triggers.is_empty()) else { return Ok(false) };
        let mut observe = false;
        for (other, reference, foreign) in self.references_to(&rows.table) {
            let lost = reference.lost_keys(rows)?;
            // A key that passes to another row would take its referring rows along twice.
            if reference.hashes_of_keys(&rows.inserted)?.iter().flatten().any(|hash| lost.contains_key(hash)) {
                return Ok(false);
            }
            let mut before = self.catalog.triggers().filter(|(_, trigger)| trigger.is_before && trigger.is_for_rows);
            observe |= !lost.is_empty()
                && changes_rows(action_for(&foreign, rows))
                && (before.any(|(_, trigger)| {
                    trigger.table == other.id && host.may_reach(trigger, &rows.table, &self.catalog)
                }) || triggers.iter().any(|trigger| host.may_reach(trigger, &other, &self.catalog)));
        }
        Ok(observe)
    }

    /// Runs the actions or the check of an event. Returns an event of triggers as it is.
    pub(in crate::dml) async fn run_foreign_keys(&mut self, event: AfterEvent) -> Result<Option<AfterEvent>, SqlError> {
        match event {
            AfterEvent::Actions(rows, _memory) => {
                for (other, reference, foreign) in self.references_to(&rows.table) {
                    Box::pin(self.follow(action_for(&foreign, &rows), &rows, &other, &reference)).await?;
                }
            }
            AfterEvent::References(keys) => self.check_dangling(&keys).await?,
            of_triggers => return Ok(Some(of_triggers)),
        }
        Ok(None)
    }

    /// Like [`Self::apply`], without foreign keys. `is_all`: the transaction writes nothing else.
    pub(crate) async fn replace(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        self.write_rows(table, deleted, inserted, snapshot, is_all).await?;
        if self.host.is_some() && deleted.num_rows() > 0 {
            let rows = ChangedRows { table: Arc::clone(table), deleted: deleted.clone(), inserted: inserted.clone() };
            self.queue_triggers(&rows, &self.after_row(&rows).into());
        }
        Ok(())
    }

    pub(super) async fn write_rows(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        self.lock_change(table, deleted, inserted, snapshot).await?;
        self.check_not_pending(table, deleted)?;
        self.replaced.iter_mut().try_for_each(|replaced| replaced.note(table, deleted, false))?;
        if let Some(watch) = self.watch(table)? {
            self.check_keys_of_change(&watch, table, deleted, inserted).await?;
        }
        self.gateway.activity.usage.note_change(table, deleted.num_rows() as u64, inserted.num_rows() as u64);
        self.write_change(table, deleted, inserted, snapshot, is_all).await
    }

    /// The foreign keys that refer to a table, oldest first as PostgreSQL's triggers.
    fn references_to(&self, table: &Table) -> Vec<(Arc<Table>, Reference, ForeignKey)> {
        let mut found = if self.enforces(table) { referring(&self.catalog, table.id) } else { Vec::new() };
        found.sort_by_key(|(_, constraint)| constraint.oid);
        let resolved = |(other, constraint): (Arc<Table>, Constraint)| {
            let (other, foreign) = (self.catalog.table(other.id)?, constraint.foreign()?);
            let reference = Reference::new(&other, &constraint, foreign, table)?;
            Some((other, reference, foreign.clone()))
        };
        found.into_iter().filter_map(resolved).collect()
    }

    /// Handles the rows of `other` that refer to deleted or changed keys.
    async fn follow(
        &mut self,
        action: ReferenceAction,
        rows: &ChangedRows,
        other: &Arc<Table>,
        reference: &Reference,
    ) -> Result<(), SqlError> {
        let mut lost = reference.lost_keys(rows)?;
        // NO ACTION is content if another row takes over the key.
        if action == ReferenceAction::NoAction {
            let kept: KeyHashSet = reference.hashes_of_keys(&rows.inserted)?.into_iter().flatten().collect();
            lost.retain(|hash, _| !kept.contains(hash));
        }
        if lost.is_empty() {
            return Ok(());
        }
        let keys = reference.select(&reference.keys(&rows.deleted), |hash| lost.contains_key(&hash))?;
        self.lock_related(other, changes_rows(action)).await?;
        if !changes_rows(action) {
            return self.check_unreferenced(action, (&rows.table, other), reference, keys).await;
        }

        self.enter_owner(other);
        let changed = Box::pin(self.run_action(action, rows, other, reference, keys, &lost)).await;
        self.leave_owner();
        changed
    }

    /// CASCADE, SET NULL and SET DEFAULT. `keys` are the values of the `lost` keys.
    async fn run_action(
        &mut self,
        action: ReferenceAction,
        rows: &ChangedRows,
        other: &Arc<Table>,
        reference: &Reference,
        keys: Vec<ArrayRef>,
        lost: &HashMap<u128, usize>,
    ) -> Result<(), SqlError> {
        let deletes = action == ReferenceAction::Cascade && rows.inserted.num_rows() == 0;
        let event = if deletes { TriggerEvent::Delete } else { TriggerEvent::Update };
        let after = self.begin_action(other, event, reference.set_positions(&rows.inserted)).await?;
        let mode = if deletes { RowLockMode::Delete } else { RowLockMode::Update };
        let (now, pointing) = Box::pin(self.lock_pointing(mode, other, reference, &keys)).await?;
        if pointing.num_rows() > 0 {
            if let Some(kept) = self.kept_snapshot(&now.snapshot) {
                let seen = self.pointing(&self.at(kept.clone()), other, reference, &keys, false).await?;
                check_all_seen(other, &pointing, &seen)?;
                // Equal values may still be another version.
                self.lock_rows(mode, other, &pointing, &kept).await?;
            }
            let changed = if deletes {
                pointing.slice(0, 0)
            } else {
                let lent = self.lend_to_calls(other, &pointing)?;
                let repointed = self.repointed(action, other, reference, &pointing, &rows.inserted, lost);
                self.reclaim_from_calls(other, lent, Some(&pointing)).await.and(repointed)?
            };
            self.write_action(other, pointing, changed, now.snapshot).await?;
            // The default may be one of the lost keys.
            if action == ReferenceAction::SetDefault {
                self.check_dangling(&reference.dangling(other, keys, true)).await?;
            }
        }
        self.end_action(after);
        Ok(())
    }

    /// The rows that refer to these lost keys, and the snapshot that has seen them. In READ COMMITTED they are locked,
    /// and read again if one has changed meanwhile. The lost keys are locked, so no further row can come to refer to
    /// them.
    async fn lock_pointing(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        reference: &Reference,
        keys: &[ArrayRef],
    ) -> Result<(LatestSnapshot, RecordBatch), SqlError> {
        for _ in 0..ACTION_READS_MAX {
            let now = self.now().await?;
            let pointing = self.pointing(&now, table, reference, keys, false).await?;
            if self.transaction_snapshot.is_some() {
                return Ok((now, pointing));
            }

            // The new versions are locked too, or a busy row would have changed again after each read.
            match self.lock_newest(mode, table, &pointing, &now.snapshot).await {
                Ok(RowLocking::Unchanged) => return Ok((now, pointing)),
                Err(error) if error.conflict != Some(ConflictKind::ChangedRows) => return Err(error),
                _ => {}
            }
        }
        Err(SqlError::changed_rows())
    }

    /// NO ACTION and RESTRICT. Only the former can be deferred, or mended by another part of the statement.
    async fn check_unreferenced(
        &mut self,
        action: ReferenceAction,
        (table, other): (&Table, &Arc<Table>),
        reference: &Reference,
        keys: Vec<ArrayRef>,
    ) -> Result<(), SqlError> {
        if action == ReferenceAction::Restrict {
            let pointing = Box::pin(self.find_lasting_referrer(other, reference, &keys)).await?;
            if pointing.num_rows() == 0 {
                return Ok(());
            }
            let left = reference.dangling(other, reference.values(&pointing)?, true);
            return Err(reference.violated(other, table, &left, &self.environment.format));
        }

        let now = self.now().await?;
        if self.pointing(&now, other, reference, &keys, true).await?.num_rows() == 0 {
            return Ok(());
        }
        let keys = reference.dangling(other, keys, true);
        if self.defer(&keys) { Ok(()) } else { self.check_dangling(&keys).await }
    }

    async fn write_action(
        &mut self,
        table: &Arc<Table>,
        found: RecordBatch,
        changed: RecordBatch,
        mut snapshot: StatementSnapshot,
    ) -> Result<(), SqlError> {
        let event = event_of(&found, &changed);
        if found.num_rows() > 1
            && self.host.as_mut().is_some_and(|host| host.dml().triggers_read(table, event, &self.catalog))
        {
            let rows = ChangedRows { table: Arc::clone(table), deleted: found, inserted: changed };
            return Box::pin(self.write_action_singly(&rows, &snapshot)).await;
        }
        let (kept, deleted, inserted) = self.fire_before(table, found.clone(), changed, &snapshot).await?;
        if splits_duplicates(table, &found, &kept)? {
            snapshot = Box::pin(self.spare_duplicates_of(table, &deleted, &snapshot)).await?;
        }
        self.write_rows(table, &deleted, &inserted, &snapshot, false).await?;
        self.replaced.iter_mut().try_for_each(|replaced| replaced.note(table, &deleted, inserted.num_rows() > 0))?;
        self.queue_events(ChangedRows { table: Arc::clone(table), deleted, inserted }).await
    }

    /// Rows that refer to these keys. `wants_any`: the search ends with the first rows that it finds.
    async fn pointing(
        &self,
        now: &LatestSnapshot,
        table: &Arc<Table>,
        reference: &Reference,
        keys: &[ArrayRef],
        wants_any: bool,
    ) -> Result<RecordBatch, SqlError> {
        let wanted: KeyHashSet = reference.hashes(keys)?.into_iter().flatten().collect();
        let mut values = Vec::new();
        for (keys, (from, to)) in keys.iter().zip(reference.types.iter().zip(&reference.own_types)) {
            // A column without values does not narrow the search.
            values.push(if may_differ_in_padding(from, to) { keys.slice(0, 0) } else { equal_values(keys, from, to)? });
        }
        let (mut batches, mut found) = (self.search(now, table, &reference.positions, &values, false)?, Vec::new());
        while let Some(batch) = batches.try_next().await? {
            let points = reference.hashes_of_pointing(&batch)?;
            let chosen: BooleanArray =
                points.iter().map(|hash| Some(hash.is_some_and(|hash| wanted.contains(&hash)))).collect();
            found.push(filter_record_batch(&batch, &chosen)?);
            if wants_any && chosen.true_count() > 0 {
                break;
            }
        }
        Ok(concat_batches(&table.schema.arrow(), &found)?)
    }

    /// The referring rows with new values in their foreign key.
    fn repointed(
        &self,
        action: ReferenceAction,
        table: &Arc<Table>,
        reference: &Reference,
        pointing: &RecordBatch,
        inserted: &RecordBatch,
        lost: &HashMap<u128, usize>,
    ) -> Result<RecordBatch, SqlError> {
        let rows = pointing.num_rows();
        let set = reference.set_positions(inserted);
        let given: Vec<usize> = (0..table.schema.columns.len())
            .filter(|position| action != ReferenceAction::SetDefault || !set.contains(position))
            .collect();
        let maker = RowMaker::new(Arc::clone(table), given.clone(), &self.planning())?;
        let before = self.triggers().map(|active| active.select(table, TriggerEvent::Update, TriggerTiming::BeforeRow));
        let maker = maker.before_triggers(before.is_some_and(|triggers| !triggers.is_empty()));
        let mut columns = pointing.columns().to_vec();
        let hashes = reference.hashes_of_pointing(pointing)?;
        for (part, (position, referred)) in reference.positions.iter().zip(&reference.referred).enumerate() {
            let wanted = &reference.own_types[part];
            columns[*position] = match action {
                ReferenceAction::Cascade => {
                    let places = hashes.iter().map(|hash| hash.and_then(|hash| lost.get(&hash)).map(|row| *row as u32));
                    let keys = take(inserted.column(*referred), &places.collect::<arrow::array::UInt32Array>(), None)?;
                    assigned_values(&keys, &reference.types[part], wanted)?
                }
                _ if set.contains(position) => new_null_array(&wanted.arrow(), rows),
                _ => continue,
            };
        }
        let given: Vec<ArrayRef> = given.into_iter().map(|position| Arc::clone(&columns[position])).collect();
        maker.complete(&given, rows)
    }
}

/// Fails with 40001 unless each row of the latest state has an equal one of its own among those `seen` by a snapshot.
fn check_all_seen(table: &Table, latest: &RecordBatch, seen: &RecordBatch) -> Result<(), SqlError> {
    let mut counts = HashMap::<u128, usize>::new();
    for hash in hashes_of_rows(table, seen)? {
        *counts.entry(hash).or_default() += 1;
    }

    for hash in hashes_of_rows(table, latest)? {
        let count = counts.entry(hash).or_default();
        *count = count.checked_sub(1).ok_or_else(concurrent_update)?;
    }
    Ok(())
}

fn action_for(foreign: &ForeignKey, rows: &ChangedRows) -> ReferenceAction {
    if rows.inserted.num_rows() > 0 { foreign.on_update } else { foreign.on_delete }
}

fn changes_rows(action: ReferenceAction) -> bool {
    !matches!(action, ReferenceAction::NoAction | ReferenceAction::Restrict)
}
