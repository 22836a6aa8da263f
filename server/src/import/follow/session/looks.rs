//! A session's looks at the source's definitions, and what follows from them for its tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;

use super::{FollowerSession, LOOK_INTERVAL};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::import::finish::{begin, read_source_name};
use crate::import::follow::definitions::{
    TableChange, altered_shape, change_table, create_tables, drop_outdated_objects, open_to_readers, read_signature,
    require_values, undo_outdated,
};
use crate::import::follow::facts::{drop_objects, find_changed_objects, record_facts};
use crate::import::follow::ranges::{RangeKey, TableIndex};
use crate::import::follow::records::{from_json, range_entry, range_key, read_ranges, read_shapes, shape_key, to_json};
use crate::import::follow::slot::SourceMoment;
use crate::import::follow::summaries::{fill_and_start, has_unfilled};
use crate::import::follow::tables::{FollowedTable, TableShape};
use crate::import::follow::times::TimeKind;
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::progress::print_once;
use crate::import::target::TargetFacts;

impl FollowerSession<'_> {
    pub(super) fn restore_tables(&mut self, ledger: &ImportLedger) -> Result<(), CommandFailure> {
        let mut indexes = BTreeMap::new();
        for shape in read_shapes(ledger)? {
            indexes.insert(shape.name.clone(), TableIndex(indexes.len()));
            self.shapes.insert(shape.name.clone(), shape);
        }
        for (name, start, record) in read_ranges(ledger)? {
            if let Some(&table) = indexes.get(name) {
                self.router.core.restore(RangeKey { table, start }, record);
            }
        }
        for (name, index) in indexes {
            self.set_table(index, FollowedTable::of_shape(self.shapes[&name].clone()));
        }
        Ok(())
    }

    pub(super) async fn look_if_changed(&mut self) -> Result<(), CommandFailure> {
        self.next_look = Instant::now() + LOOK_INTERVAL;
        self.router.follow_renames(self.source).await?;
        let before = SourceMoment::read(self.source).await?.snapshot;
        if self.router.has_dropped_chunk || read_signature(self.source).await? != self.signature {
            return self.look().await;
        }
        self.looked_after = before;
        Ok(())
    }

    /// Gives the target the source's definitions. Nothing may be uncommitted.
    pub(super) async fn look(&mut self) -> Result<(), CommandFailure> {
        assert!(!self.has_open_writes);
        let before = SourceMoment::read(self.source).await?.snapshot;
        let signature = read_signature(self.source).await?;
        let facts = TargetFacts::read(self.target).await?;
        let (plan, ..) = self.ends.read_plan(&facts).await?;
        let shapes = plan.shapes.iter().map(|shape| from_json(shape).map(FollowedTable::of_shape));
        let tables: Vec<FollowedTable> = shapes.collect::<Result<_, _>>()?;

        let earlier = ImportLedger::read(self.target).await?;
        let changed_objects = find_changed_objects(&earlier, &plan)?;
        let mut changes = BTreeMap::new();
        for (name, old) in &self.shapes {
            let new = tables.iter().find(|table| table.shape.name == *name);
            let change =
                new.map_or(Some(TableChange::Recreate), |new| TableChange::between(old, &new.shape, &changed_objects));
            changes.extend(change.map(|change| (name.clone(), change)));
        }
        self.check_not_copied(&changes)?;

        let dropped = changes.iter().filter(|(_, change)| **change == TableChange::Recreate);
        let dropped: BTreeSet<String> = dropped.map(|(name, _)| name.clone()).collect();
        let alters_columns = !changed_objects.is_empty() || changes.values().any(TableChange::alters_columns);
        undo_outdated(self.target, &earlier, &plan, &dropped, alters_columns).await?;
        for name in &dropped {
            self.drop_table(name).await?;
        }
        drop_outdated_objects(self.target, &plan).await?;
        drop_objects(self.target, &earlier, &plan, &changed_objects).await?;

        let ledger = begin(self.target, &facts, &read_source_name(self.source).await?, &plan).await?;
        let postponed = create_tables(self.target, &ledger, &plan, &self.shapes.keys().cloned().collect()).await?;
        record_facts(self.target, &plan).await?;
        for table in tables {
            let change = changes.remove(&table.shape.name);
            self.adopt_table(table, change).await?;
        }
        open_to_readers(self.target, &plan, &postponed, self.ends.is_superuser).await?;

        self.router.forget_relations();
        (self.signature, self.looked_after) = (signature, before);
        self.router.has_dropped_chunk = false;
        self.needs_splits = true;
        self.needs_fill = has_unfilled(&ledger, &plan);
        self.next_look = Instant::now() + LOOK_INTERVAL;
        Ok(())
    }

    /// A running copy has the old columns. The next run looks before it copies.
    fn check_not_copied(&self, changes: &BTreeMap<String, TableChange>) -> Result<(), CommandFailure> {
        let is_copied =
            |name: &&String| self.router.table_named(name).is_some_and(|table| self.router.core.is_copying(table));
        match changes.keys().find(is_copied) {
            Some(name) => Err(CommandFailure::transient(format!("the source has changed {name} during its copy"))),
            None => Ok(()),
        }
    }

    async fn drop_table(&mut self, name: &str) -> Result<(), CommandFailure> {
        let index = self.router.table_named(name).expect("every shape has its table");
        let mut keys =
            vec![shape_key(name), LedgerKey::Table(name.to_owned()), LedgerKey::Object(format!("TABLE {name}"))];
        keys.extend(self.router.core.remove_table(index).iter().map(|range| range_key(name, range.start)));
        self.router.tables.remove(&index);
        self.shapes.remove(name);

        let deletions: Vec<String> = keys.iter().map(LedgerKey::delete).collect();
        change_table(self.target, &[format!("DROP TABLE IF EXISTS {name}")], &deletions).await
    }

    /// Alters the target's table, and records its shape together with the ranges that must be copied for it.
    async fn adopt_table(&mut self, table: FollowedTable, change: Option<TableChange>) -> Result<(), CommandFailure> {
        let wanted = table.shape.clone();
        let name = &wanted.name;
        let old = self.shapes.get(name).cloned();
        let unused = TableIndex(self.router.tables.last_key_value().map_or(0, |(last, _)| last.0 + 1));
        let index = self.router.table_named(name).unwrap_or(unused);
        if !wanted.is_streamed {
            print_once(&format!("note: {name} has an unlogged or foreign part, so only --finish brings its changes"))?;
        }
        self.set_table(index, table);

        let mut statements = Vec::new();
        match (&old, change) {
            (None, _) => self.split_at_months(index).await?,
            (Some(_), Some(TableChange::Alter { statements: alterations, needs_copy })) => {
                statements = alterations;
                for range in self.router.core.ranges_within(index, i64::MIN, i64::MAX) {
                    if needs_copy {
                        self.router.core.require_copy(range)
                    } else {
                        self.router.core.forget_fingerprint(range)
                    }
                }
            }
            (Some(_), _) => {}
        }

        let mut shape = old.as_ref().map_or_else(|| wanted.clone(), |old| altered_shape(old, &wanted));
        if old.as_ref() != Some(&shape) {
            self.record_shape(&shape, &statements).await?;
        }
        require_values(self.target, &mut shape, &wanted).await?;
        self.shapes.insert(name.clone(), shape);
        Ok(())
    }

    async fn record_shape(&mut self, shape: &TableShape, statements: &[String]) -> Result<(), CommandFailure> {
        let mut entries = vec![shape_key(&shape.name).replace(&to_json(shape))];
        for (range, record) in self.router.core.take_records() {
            let (key, value) = range_entry(self.name_of(range.table), range.start, &record);
            entries.push(key.replace(&value));
        }
        change_table(self.target, statements, &entries).await
    }

    fn set_table(&mut self, index: TableIndex, table: FollowedTable) {
        self.router.core.set_table(index, table.key_cells.clone());
        self.router.tables.insert(index, Arc::new(table));
    }

    /// A table that only becomes a hypertable has no chunks in the source to take the borders from.
    async fn split_at_months(&mut self, index: TableIndex) -> Result<(), CommandFailure> {
        let table = Arc::clone(&self.router.tables[&index]);
        let Some((position, kind)) = table.time else { return Ok(()) };
        if table.shape.hypertable_id.is_some() || matches!(kind, TimeKind::Integer | TimeKind::Uuid) {
            return Ok(());
        }
        let (time, scanned) = (&table.cells[position].quoted, &table.table.scanned);
        let months = format!("SELECT DISTINCT date_trunc('month', {time})::date AS month FROM {scanned}");
        let query = format!("SELECT month::text FROM ({months}) months WHERE month IS NOT NULL");
        let months = self.ends.connect_reader().await?.query(&query, &[]).await.tried(&format!("read {scanned}"))?;
        for border in months.iter().map(|row| TimeKind::Date.parse(row.get(0))) {
            if table.takes_border(border) {
                self.router.core.split(index, border);
            }
        }
        Ok(())
    }

    /// Follows each look, as soon as all ranges have had their first copy and none is being copied.
    pub(super) async fn fill_if_ready(&mut self) -> Result<(), CommandFailure> {
        let core = &self.router.core;
        if !self.needs_fill || !core.is_filled() || core.copying_count() > 0 {
            return Ok(());
        }
        fill_and_start(self.target, &self.ends).await?;
        self.needs_fill = false;
        print_once("The target has all rows, and follows the source.")
    }
}
