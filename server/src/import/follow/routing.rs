//! Finds the tables and ranges that the changes of the stream concern, and hands them to the core.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tokio_postgres::Client;

use super::chunk_names::read_names;
use super::chunks::{ChunkFact, ChunkMap};
use super::decoding::{ChangedRows, DecodedValue, RelationName, RowAction, parse_name};
use super::positions::SourceXid;
use super::ranges::{FollowedRanges, RangeChange, RangeKey, StreamedChange, TableIndex};
use super::slot::SourceMoment;
use super::spool::ChangeSpool;
use super::tables::{FollowedTable, TimedChange};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::import::progress::print_once;

/// The table that a relation is, or is a partition of.
const ROOT: &str = "
    SELECT coalesce(pg_partition_root(c.oid)::oid, c.oid) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = $1::text::name AND relname = $2::text::name";
/// The transactions that have last changed the names of these tables, their partitions or schemas, among other things.
const RENAMERS: &str = "
    SELECT root, renamer::text::bigint FROM unnest($1::oid[]) root
    JOIN pg_class c ON c.oid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree(root)) || root)
    JOIN pg_namespace n ON n.oid = relnamespace, unnest(ARRAY[c.xmin, n.xmin]) renamer
    -- The id of a frozen row can wrap around into the future.
    WHERE age(renamer) >= 0";

/// What a relation of the stream is.
#[derive(Clone, Copy)]
pub enum RelationRole {
    /// A followed table, or one of its partitions or chunks.
    Followed { table: TableIndex, chunk: Option<i64> },
    /// Anything else. It may yet turn out to hold compressed rows.
    Other,
}

/// The source transaction that is being read.
#[derive(Default)]
pub struct OpenTransaction {
    pub xid: SourceXid,
    /// The number of compression messages that have no end yet.
    pub compression_depth: usize,
    /// Whether a change has reached the core. The target can then commit only after this transaction.
    pub has_effects: bool,
    /// A compressed relation gets its rows before the catalog names its chunk. So these wait for the commit.
    other_relations: BTreeSet<String>,
    /// The chunks whose rows have changed in a way that only the catalog shows.
    changed_chunks: Vec<i64>,
}

#[derive(Default)]
pub struct ChangeRouter {
    pub core: FollowedRanges,
    pub tables: BTreeMap<TableIndex, Arc<FollowedTable>>,
    pub chunks: ChunkMap,
    pub spools: BTreeMap<RangeKey, ChangeSpool>,
    /// Whether the stream has shown a dropped chunk since the session last reset this.
    pub has_dropped_chunk: bool,
    /// The relations by their text in the stream.
    roles: HashMap<String, RelationRole>,
    /// The tables whose keyless changes the user has been told of.
    advised: BTreeSet<TableIndex>,
}

impl OpenTransaction {
    pub fn new(xid: SourceXid) -> Self {
        Self { xid, ..Self::default() }
    }

    pub fn note_other(&mut self, relation: &str) {
        if self.compression_depth == 0 && !self.other_relations.contains(relation) {
            self.other_relations.insert(relation.to_owned());
        }
    }
}

impl ChangeRouter {
    pub fn forget_relations(&mut self) {
        self.roles.clear();
    }

    pub async fn resolve(
        &mut self,
        source: &Client,
        relation: &str,
        transaction: &mut OpenTransaction,
    ) -> Result<RelationRole, CommandFailure> {
        if let Some(role) = self.roles.get(relation) {
            return Ok(*role);
        }
        let name = parse_name(relation);
        let chunk = self.chunks.find(&name);
        let table = match chunk {
            Some(chunk) => self.table_of_chunk(chunk),
            None => self.look_up(source, &name, transaction).await?,
        };
        let role = table.map_or(RelationRole::Other, |table| RelationRole::Followed { table, chunk });
        self.roles.insert(relation.to_owned(), role);
        Ok(role)
    }

    /// A table that is not followed yet will be copied whole, so its changes can be dropped.
    async fn look_up(
        &mut self,
        source: &Client,
        (schema, name): &RelationName,
        transaction: &mut OpenTransaction,
    ) -> Result<Option<TableIndex>, CommandFailure> {
        let (xid, what) = (transaction.xid, "read the source's tables");
        let moment = SourceMoment::await_visible(source, xid).await?;
        if let Some(root) = source.query_opt(ROOT, &[schema, name]).await.tried(what)? {
            return Ok(self.table_of_oid(root.get(0)));
        }

        // The name is gone. It may have been that of a followed table, if that was renamed since its copy.
        let plain = self.tables.values().filter(|table| table.shape.hypertable_id.is_none());
        let oids: Vec<u32> = plain.map(|table| table.shape.oid).collect();
        for row in source.query(RENAMERS, &[&oids]).await.tried(what)? {
            let renamer = moment.snapshot.widen(row.get::<_, i64>(1) as u32);
            let Some(table) = self.table_of_oid(row.get(0)) else { continue };
            for range in self.core.ranges_within(table, i64::MIN, i64::MAX) {
                if self.core.record(range).snapshot.as_ref().is_none_or(|copy| !copy.sees(renamer)) {
                    transaction.has_effects = true;
                    self.give(range, StreamedChange { xid, is_compression: false, change: RangeChange::Incomplete })?;
                }
            }
        }
        Ok(None)
    }

    /// `rows` is `None` for a change that cannot be read.
    pub fn take_rows(
        &mut self,
        transaction: &mut OpenTransaction,
        (table, chunk): (TableIndex, Option<i64>),
        action: RowAction,
        rows: Option<&ChangedRows>,
    ) -> Result<(), CommandFailure> {
        let followed = &self.tables[&table];
        if followed.shape.key.is_empty() && action != RowAction::Insert && rows.is_some_and(|rows| rows.old.is_none()) {
            self.advise_identity(table, transaction)?;
        }

        let followed = &self.tables[&table];
        match (action, rows) {
            (_, None) => self.take(transaction, table, chunk, (None, RangeChange::Incomplete)),
            (RowAction::Insert, Some(rows)) => self.take(transaction, table, chunk, followed.inserted(rows)),
            (RowAction::Delete, Some(rows)) => self.take(transaction, table, chunk, followed.deleted(rows)),
            (RowAction::Update, Some(rows)) => {
                let is_one_range = |old, new| self.core.range_at(table, old) == self.core.range_at(table, new);
                let changes = followed.updated(rows, is_one_range);
                changes.into_iter().try_for_each(|change| self.take(transaction, table, chunk, change))
            }
        }
    }

    fn advise_identity(&mut self, table: TableIndex, transaction: &OpenTransaction) -> Result<(), CommandFailure> {
        if transaction.compression_depth > 0 || !self.advised.insert(table) {
            return Ok(());
        }
        let name = &self.tables[&table].shape.name;
        print_once(&format!(
            "note: {name} has no key, so each UPDATE or DELETE has its range copied again; \
             to avoid that, run ALTER TABLE {name} REPLICA IDENTITY FULL in the source"
        ))
    }

    /// Takes a change of a table of TimescaleDB's catalog.
    pub fn take_catalog_rows(
        &mut self,
        transaction: &mut OpenTransaction,
        table: &str,
        action: RowAction,
        rows: &ChangedRows,
    ) {
        let field = |name: &str| {
            let cell = rows.new.as_ref().or(rows.old.as_ref())?.iter().find(|cell| cell.column == name)?;
            if let DecodedValue::Text(text) = &cell.value { Some(text.clone().into_owned()) } else { None }
        };
        if action != RowAction::Delete {
            self.chunks.learn(table, field);
        }

        let id = field("id").and_then(|id| id.parse::<i64>().ok());
        let changed = match (table, action, id) {
            ("chunk", RowAction::Delete, Some(id)) => {
                self.chunks.add(ChunkFact::Gone { id });
                self.has_dropped_chunk |= transaction.compression_depth == 0;
                Some(id)
            }
            // Older versions keep the row of a dropped chunk whose hypertable has aggregates.
            ("chunk", RowAction::Update, Some(id)) if field("dropped").is_some_and(|dropped| dropped == "true") => {
                self.has_dropped_chunk = true;
                Some(id)
            }
            // A table that is attached as a chunk brings its rows along, and has not been named after its new id.
            ("chunk", RowAction::Insert, Some(id)) => {
                let name = field("table_name").or_else(|| field("relid")).unwrap_or_default();
                let is_new = name.trim_end_matches('"').ends_with(&format!("_{id}_chunk"));
                (!is_new).then_some(id)
            }
            // Without messages, nothing else tells that the inserts before it have only decompressed a chunk.
            ("compression_settings", RowAction::Delete, _) => {
                field("relid").and_then(|name| self.chunks.find(&parse_name(&name)))
            }
            _ => None,
        };
        if table == "chunk" {
            self.forget_relations();
        }
        if transaction.compression_depth == 0 {
            transaction.changed_chunks.extend(changed);
        }
    }

    pub fn take_commit(&mut self, mut transaction: OpenTransaction) -> Result<(), CommandFailure> {
        transaction.compression_depth = 0;
        let mut changed = std::mem::take(&mut transaction.changed_chunks);
        for relation in &transaction.other_relations {
            let name = parse_name(relation);
            changed.extend(self.chunks.owners_of(&name));
            changed.extend(self.chunks.find(&name));
        }
        for id in changed {
            let chunk = self.chunks.owner_of(id);
            match self.table_of_chunk(chunk) {
                Some(table) => self.take(&mut transaction, table, Some(chunk), (None, RangeChange::Incomplete))?,
                None => self.chunks.add(ChunkFact::Written { id: chunk }),
            }
        }
        self.core.note_commit(transaction.xid);
        Ok(())
    }

    fn take(
        &mut self,
        transaction: &mut OpenTransaction,
        table: TableIndex,
        chunk: Option<i64>,
        (time, change): TimedChange,
    ) -> Result<(), CommandFailure> {
        transaction.has_effects = true;
        let streamed =
            StreamedChange { xid: transaction.xid, is_compression: transaction.compression_depth > 0, change };
        if let Some(time) = time {
            return self.give(self.core.range_at(table, time), streamed);
        }
        self.ranges_of(table, chunk).into_iter().try_for_each(|range| self.give(range, streamed.clone()))
    }

    /// The ranges that may have rows of the chunk, or all ranges of the table.
    fn ranges_of(&self, table: TableIndex, chunk: Option<i64>) -> Vec<RangeKey> {
        let dimension = self.tables[&table].shape.time_dimension_id;
        let (start, end) = chunk.map_or((i64::MIN, i64::MAX), |chunk| self.chunks.times_of(chunk, dimension));
        let last = if end == i64::MAX { end } else { end - 1 };
        self.core.ranges_within(table, start, last)
    }

    fn give(&mut self, range: RangeKey, streamed: StreamedChange) -> Result<(), CommandFailure> {
        match self.core.take(range, streamed) {
            Some(spooled) => self.spools.entry(range).or_default().push(&spooled),
            None => Ok(()),
        }
    }

    /// Has the ranges of renamed chunks copied, since changes under a name that was not known have been dropped.
    pub async fn follow_renames(&mut self, source: &Client) -> Result<(), CommandFailure> {
        let what = "read the source's chunks";
        let renamed = self.chunks.learn_names(read_names(source).await.tried(what)?);
        if renamed.is_empty() {
            return Ok(());
        }
        self.chunks.learn_present(source).await.tried(what)?;
        self.forget_relations();

        for id in renamed {
            let chunk = self.chunks.owner_of(id);
            let Some(table) = self.table_of_chunk(chunk) else { continue };
            for range in self.ranges_of(table, Some(chunk)) {
                self.core.require_copy(range);
            }
        }
        Ok(())
    }

    /// Lets ranges begin and end where chunks do. Returns false if some had to wait for a copy.
    pub fn split_at_chunks(&mut self) -> bool {
        let by_id = self.tables.iter().filter_map(|(index, table)| Some((table.shape.hypertable_id?, (*index, table))));
        let by_id: BTreeMap<_, _> = by_id.collect();
        let mut is_complete = true;
        for (chunk, hypertable, _) in self.chunks.living() {
            let Some((index, table)) = by_id.get(&hypertable) else { continue };
            let (start, end) = self.chunks.times_of(chunk, table.shape.time_dimension_id);
            for border in [start, end].into_iter().filter(|border| table.takes_border(*border)) {
                is_complete &= self.core.split(*index, border);
            }
        }
        is_complete
    }

    pub fn table_named(&self, name: &str) -> Option<TableIndex> {
        self.tables.iter().find(|(_, table)| table.shape.name == name).map(|(index, _)| *index)
    }

    fn table_of_chunk(&self, chunk: i64) -> Option<TableIndex> {
        let hypertable = Some(self.chunks.hypertable_of(chunk)?);
        self.tables.iter().find(|(_, table)| table.shape.hypertable_id == hypertable).map(|(index, _)| *index)
    }

    fn table_of_oid(&self, oid: u32) -> Option<TableIndex> {
        self.tables.iter().find(|(_, table)| table.shape.oid == oid).map(|(index, _)| *index)
    }
}
