//! Changes the slots of a table in the product's catalog, while writers with old views place rows (R67, R68).
//!
//! After each step, every row must lie where the newest table would look for it, and every version that an old
//! snapshot may read must lie within its chunk's times. No choice of slots may fail a writer.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use meridian_cluster::CatalogView;
use meridian_cluster::split::split;
use meridian_meta::catalog::{Catalog, CommandOutcome};
use meridian_proto::catalog::{ChunkCell, NodeRole, Table, TableKind};
use meridian_proto::chosen_slots::{HiddenKey, SlotChoice};
use meridian_proto::command::{
    ChangeDimensions, CreateHypertable, CreateTable, DimensionChange, JoinNode, MetaCommand,
};
use meridian_proto::constraint::{Constraint, ConstraintKind, KeyConstraint};
use meridian_proto::release::{ClusterVersion, Release};
use meridian_proto::replicas::LogEnd;
use meridian_proto::schema::Column;
use meridian_proto::start::ProcessStart;
use meridian_proto::{ChunkId, ColumnId, Incarnation, NodeId, SqlType, TimeUs};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEPS: i64 = 120;
const WRITERS_MAX: usize = 3;
const DATA_NODES_MAX: u64 = 9;
const CHUNK_INTERVAL: i64 = 40;
const TIME: ColumnId = ColumnId(1);
const DEVICE: ColumnId = ColumnId(2);
const SITE: ColumnId = ColumnId(3);

/// A fault that the simulation must catch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotBug {
    /// A writer places rows by the slots that its statement was planned with.
    WriterKeepsItsSlots,
    /// A period is cut while writers are under way.
    CutBesideWriters,
    /// A cut looks only at the rows that are not deleted.
    CutIgnoresDeletedRows,
    /// A hidden key releases its columns, and its rows stay where they are.
    ReleaseMovesNoRows,
    /// The transaction that releases columns takes them from the catalog again.
    ReleaseForgotten,
    /// A unique key is added without releasing the hidden columns that it lacks.
    KeyWithoutRelease,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotRun {
    /// Writes whose slots had changed since their statement was planned.
    pub followed_writes: u64,
    pub cuts: u64,
    pub raises: u64,
    pub moved_rows: u64,
}

/// The time, the device and the site.
type Row = [i64; 3];

struct StoredRow {
    row: Row,
    chunk: ChunkId,
    is_deleted: bool,
}

/// A statement that holds its table's weak lock (R32).
struct Writer {
    table: Arc<Table>,
    /// Its gateway's view, which may lag behind the catalog.
    view: CatalogView,
    row: Row,
    /// The chunk to which the row is on its way.
    target: Option<ChunkId>,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<SlotBug>,
    catalog: Catalog,
    index: u64,
    view: CatalogView,
    now: i64,
    rows: Vec<StoredRow>,
    writers: Vec<Writer>,
    run: SlotRun,
}

/// Runs a seed.
///
/// # Errors
/// The first broken promise.
pub fn run(seed: u64, bug: Option<SlotBug>) -> Result<SlotRun, String> {
    let mut world = World::try_new(seed, bug)?;
    for now in 0..STEPS {
        world.now = now;
        world.step()?;
        world.check()?;
    }
    Ok(world.run)
}

impl World {
    fn try_new(seed: u64, bug: Option<SlotBug>) -> Result<Self, String> {
        let mut world = Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            bug,
            catalog: Catalog::default(),
            index: 0,
            view: CatalogView::default(),
            now: 0,
            rows: Vec::new(),
            writers: Vec::new(),
            run: SlotRun::default(),
        };
        world.require(MetaCommand::RaiseVersion(ClusterVersion::THIRD))?;
        world.require(Catalog::place_by_shard())?;
        world.add_data_node()?;
        world.add_data_node()?;

        let columns = ["time", "device", "site"].map(column).to_vec();
        let create = CreateTable { namespace: "public".into(), name: "t".into(), columns, ..CreateTable::default() };
        world.require(MetaCommand::CreateTable(create))?;

        let space = if world.random.random_ratio(1, 4) { vec![("site".to_owned(), None)] } else { Vec::new() };
        world.require(MetaCommand::CreateHypertable(CreateHypertable {
            namespace: "public".into(),
            table: "t".into(),
            time_column: "time".into(),
            space,
            chunk_interval_us: Some(CHUNK_INTERVAL),
            replication_factor: Some(1),
            data_nodes: Vec::new(),
            if_not_exists: false,
            sealed: Vec::new(),
            indexes: Vec::new(),
        }))?;
        Ok(world)
    }

    fn step(&mut self) -> Result<(), String> {
        match self.random.random_range(0..100) {
            0..25 => self.begin_write(),
            25..65 if !self.writers.is_empty() => {
                let writer = self.random.random_range(0..self.writers.len());
                self.advance_writer(writer)?;
            }
            65..72 => self.delete_row(),
            72..77 => self.hide_key(),
            77..86 => self.cut()?,
            86..89 => self.grow()?,
            89..92 => self.change_unique_key()?,
            92..94 => {
                let starts = (0..3).map(|_| TimeUs(self.draw_time())).collect();
                self.require(self.choice(SlotChoice::KeepWhole(starts)))?;
            }
            94..96 => {
                let width = self.random.random_range(20..60);
                self.require(dimensions(DimensionChange::ChunkInterval(width)))?;
            }
            96..98 => self.drop_oldest_period()?,
            98 => self.add_dimension()?,
            _ => {}
        }
        Ok(())
    }

    fn begin_write(&mut self) {
        if self.writers.len() < WRITERS_MAX {
            let row = [self.draw_time(), self.random.random_range(0..50), self.random.random_range(0..50)];
            self.writers.push(Writer { table: self.table(), view: self.view.clone(), row, target: None });
        }
    }

    /// Mostly the present, but also late and early rows.
    fn draw_time(&mut self) -> i64 {
        let spread = if self.random.random_ratio(1, 6) { 3 * CHUNK_INTERVAL } else { 5 };
        self.now + self.random.random_range(-spread..=spread)
    }

    /// One call of a writer: it finds its chunk, has one created, or writes its row.
    fn advance_writer(&mut self, number: usize) -> Result<(), String> {
        let mut writer = self.writers.swap_remove(number);
        if let Some(chunk) = writer.target {
            if writer.table.schema.version != self.table().schema.version {
                return Err("a writer was rejected".to_owned());
            }
            self.rows.push(StoredRow { row: writer.row, chunk, is_deleted: false });
            return Ok(());
        }

        let mut followed = writer.table.with_intervals_of(&table_of(&writer.view));
        if self.bug == Some(SlotBug::WriterKeepsItsSlots) && followed.as_ref().is_some_and(Table::has_chosen_slots) {
            followed = None;
        }
        let cell = cell_of(followed.as_ref().unwrap_or(&writer.table), writer.row)?;
        writer.target = writer.view.chunk_at(cell).map(|chunk| chunk.id);
        self.run.followed_writes += u64::from(followed.is_some() && writer.target.is_some());

        if writer.target.is_none() {
            // A cell of other slots may be rejected. The writer then looks again.
            _ = self.apply(allocation(cell));
            writer.view = self.view.clone();
        }
        self.writers.push(writer);
        Ok(())
    }

    /// A strong table lock waits for all writers.
    fn wait_for_writers(&mut self) -> Result<(), String> {
        for _ in 0..3 * WRITERS_MAX + 3 {
            if self.writers.is_empty() {
                return Ok(());
            }
            self.advance_writer(0)?;
        }
        Err("a writer finds no chunk".to_owned())
    }

    fn delete_row(&mut self) {
        let recent = self.random.random_range(0..3);
        if let Some(stored) = self.rows.iter_mut().rev().nth(recent) {
            stored.is_deleted = true;
        }
    }

    /// The catalog rejects columns that a unique key lacks.
    fn hide_key(&mut self) {
        let columns = [&[DEVICE][..], &[SITE], &[SITE, DEVICE]][self.random.random_range(0..3)];
        _ = self.apply(self.choice(SlotChoice::HideKey(columns.to_vec())));
    }

    fn cut(&mut self) -> Result<(), String> {
        if self.bug != Some(SlotBug::CutBesideWriters) {
            self.wait_for_writers()?;
        }

        let period = self.table().chunk_range(TimeUs(self.now));
        let ignores_deleted = self.bug == Some(SlotBug::CutIgnoresDeletedRows);
        let seen = self.rows.iter().filter(|stored| !(ignores_deleted && stored.is_deleted));
        let last = seen.map(|stored| TimeUs(stored.row[0])).filter(|time| period.contains(*time)).max();
        let Some(cut) = last.map(|last| TimeUs(last.0 + 1)).filter(|cut| period.contains(*cut)) else { return Ok(()) };

        self.run.cuts += 1;
        self.require(self.choice(SlotChoice::Cut(cut)))
    }

    /// A node joins, or the last chunk has grown large. The leader then follows its plan.
    fn grow(&mut self) -> Result<(), String> {
        let mut large = Vec::new();
        if self.random.random_ratio(1, 2) {
            large.extend(self.rows.last().map(|stored| stored.chunk));
        }
        while self.view.data_nodes().count() < DATA_NODES_MAX as usize && self.random.random_ratio(2, 3) {
            self.add_data_node()?;
        }

        for command in self.catalog.plan_slots(&large) {
            self.run.raises += 1;
            self.require(command)?;
        }
        if self.catalog.plan_slots(&large).is_empty() { Ok(()) } else { Err("the slots rise twice".to_owned()) }
    }

    /// Replaces the table's unique key in one transaction.
    fn change_unique_key(&mut self) -> Result<(), String> {
        self.wait_for_writers()?;
        let table = self.table();
        let has_space_key = table.hypertable().is_some_and(|hypertable| !hypertable.space.is_empty());
        let (kept, lacking) =
            if has_space_key || self.random.random_ratio(1, 2) { (SITE, DEVICE) } else { (DEVICE, SITE) };

        let mut commands = Vec::new();
        if table.hidden_columns().contains(&lacking) && self.bug != Some(SlotBug::KeyWithoutRelease) {
            if self.bug != Some(SlotBug::ReleaseMovesNoRows) {
                self.gather_rows(&table, lacking)?;
            }
            commands.push(self.choice(SlotChoice::Release(vec![lacking])));
        }

        let kind = ConstraintKind::Key(KeyConstraint::default());
        let key = Constraint { oid: 0, name: "key".to_owned(), columns: vec![kept, TIME], kind };
        let keyed = Table { constraints: vec![key], ..Table::clone(&table) };
        commands.push(MetaCommand::AlterTable { table: Box::new(keyed), from: table.schema.version });
        self.require(MetaCommand::Batch(commands))
    }

    /// Writes the rows under a column's hidden keys again, by the definition of the transaction that releases it.
    fn gather_rows(&mut self, table: &Table, column: ColumnId) -> Result<(), String> {
        let mut own = table.clone();
        if let TableKind::Hypertable(hypertable) = &mut own.kind {
            hypertable.release_columns(&[column]);
            if self.bug != Some(SlotBug::ReleaseForgotten) {
                hypertable.chosen.released.push(column);
            }
        }

        for number in 0..self.rows.len() {
            let StoredRow { row, is_deleted, .. } = self.rows[number];
            let key = table.hidden_key_at(table.chunk_range(TimeUs(row[0])).start);
            if is_deleted || !key.is_some_and(|key: &HiddenKey| key.has_any(&[column])) {
                continue;
            }

            let cell = cell_of(own.with_intervals_of(&self.table()).as_ref().unwrap_or(&own), row)?;
            self.require(allocation(cell))?;
            let chunk = self.view.chunk_at(cell).ok_or("an allocated chunk is missing")?.id;
            self.rows[number].is_deleted = true;
            self.rows.push(StoredRow { row, chunk, is_deleted: false });
            self.run.moved_rows += 1;
        }
        Ok(())
    }

    /// A user's space key, or a number for it. The catalog rejects one that a unique key lacks.
    fn add_dimension(&mut self) -> Result<(), String> {
        self.wait_for_writers()?;
        _ = self.apply(dimensions(DimensionChange::Slots(vec![("site".to_owned(), Some(3))])));
        Ok(())
    }

    fn drop_oldest_period(&mut self) -> Result<(), String> {
        self.wait_for_writers()?;
        let table = self.table();
        let Some(start) = self.view.chunks_of(table.id).map(|chunk| chunk.range.start).min() else { return Ok(()) };
        let chunks: Vec<ChunkId> = self.view.chunks_of_period(&table, start).map(|chunk| chunk.id).collect();
        self.rows.retain(|stored| !chunks.contains(&stored.chunk));
        self.require(MetaCommand::DropChunks { table: table.id, chunks })
    }

    fn check(&self) -> Result<(), String> {
        self.catalog.validate()?;
        let table = self.table();
        for StoredRow { row, chunk, is_deleted } in &self.rows {
            let range = self.view.chunk(*chunk).ok_or("a chunk is lost")?.range;
            if !range.contains(TimeUs(row[0])) {
                return Err(format!("row {row:?} lies outside of the times of chunk {chunk}"));
            }
            if !is_deleted && self.view.chunk_at(cell_of(&table, *row)?).map(|found| found.id) != Some(*chunk) {
                return Err(format!("row {row:?} is sought in another chunk than {chunk}"));
            }
        }
        Ok(())
    }

    fn add_data_node(&mut self) -> Result<(), String> {
        let node = NodeId(self.view.data_nodes().count() as u64 + 1);
        let address = format!("d:{node}");
        let join = JoinNode {
            role: NodeRole::Data,
            name: String::new(),
            address: address.clone(),
            sql_address: None,
            shards: 4,
        };
        self.require(MetaCommand::JoinNode(join))?;
        self.require(MetaCommand::StartNode {
            start: ProcessStart::without_nonce(node, Incarnation(1)),
            address,
            sql_address: None,
            shards: 4,
            release: Release::own().clone(),
            log_end: LogEnd::Whole,
        })
    }

    fn choice(&self, choice: SlotChoice) -> MetaCommand {
        MetaCommand::ChooseSlots { table: self.table().id, choice }
    }

    fn table(&self) -> Arc<Table> {
        table_of(&self.view)
    }

    fn require(&mut self, command: MetaCommand) -> Result<(), String> {
        self.apply(command).map(drop).map_err(|rejection| format!("the catalog has rejected a command: {rejection}"))
    }

    fn apply(&mut self, command: MetaCommand) -> CommandOutcome {
        self.index += 1;
        let outcome = self.catalog.apply(self.index, command);
        self.view = CatalogView::default().apply(&self.catalog.whole()).expect("a whole catalog fits any view");
        outcome
    }
}

fn table_of(view: &CatalogView) -> Arc<Table> {
    Arc::clone(view.table_by_name("public", "t").expect("the table is never dropped"))
}

fn cell_of(table: &Table, row: Row) -> Result<ChunkCell, String> {
    let columns = row.map(|value| Arc::new(Int64Array::from(vec![value])) as ArrayRef).to_vec();
    let batch = RecordBatch::try_new(table.schema.arrow(), columns).map_err(|error| error.to_string())?;
    Ok(split(table, &batch).map_err(|rejection| rejection.to_string())?[0].cell)
}

fn allocation(cell: ChunkCell) -> MetaCommand {
    MetaCommand::AllocateChunks { cells: vec![cell], takes_turns: true, at: Some(TimeUs(0)) }
}

fn dimensions(change: DimensionChange) -> MetaCommand {
    let namespace = "public".to_owned();
    MetaCommand::ChangeDimensions(ChangeDimensions { namespace, table: "t".to_owned(), change, sealed: Vec::new() })
}

fn column(name: &str) -> Column {
    Column {
        id: ColumnId(0),
        name: name.to_owned(),
        sql_type: SqlType::Int8,
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    }
}
