//! The numbers of slots that no user has given. They follow the data nodes, then the load, and never fall (R67).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_proto::catalog::{Hypertable, Node, Table, TableKind};
use meridian_proto::chosen_slots::{LABELS_COLUMN, SERIES_COLUMN, SlotChoice};
use meridian_proto::command::MetaCommand;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ChunkId, ColumnId, GroupId, SqlType, TableId};

use super::Catalog;
use super::groups::stays;
use super::hypertables::{INT16_MAX, hash_class};

/// Fewest slots of a table, so that its old periods can still spread when nodes join.
const SLOTS_MIN: u32 = 16;
/// The same for a key of whole series on a single node. Each request visits every slot, so more would slow it there.
const SERIES_SLOTS_MIN: u32 = 4;
/// Slots for each data node of a new table. With several, the nodes get nearly equal shares.
const SLOTS_PER_NODE: u32 = 4;
/// Slots for each shard up to which load raises their number.
const SLOTS_PER_SHARD: u32 = 4;
/// Factor by which a large chunk raises the slots. It acts once a period, so doubling would take too long.
const GROWTH_FACTOR: u32 = 4;

impl Catalog {
    /// The slots of a new space key without a number.
    pub(super) fn default_cells(&self, table: &Table, key: &Column) -> u32 {
        let nodes: Vec<&Node> = self.live_data_nodes().collect();
        if self.cluster_version() < ClusterVersion::THIRD {
            return slots_for_load(&nodes);
        }

        let slots = match nodes[..] {
            [only] if is_series_key(key) => rounded(u32::from(only.shards).max(SERIES_SLOTS_MIN)),
            [_] => slots_for_load(&nodes),
            _ => Self::slots_for_cluster(&nodes),
        };
        if is_series_key(key) {
            return slots;
        }

        // A join runs on the shards only if both tables have as many slots.
        let is_alike =
            |other: &Column| !is_series_key(other) && hash_class(&other.sql_type) == hash_class(&key.sql_type);
        let partners = self.tables.values().filter(|other| other.database == table.database);
        let partners = partners.filter(|other| following_key(other).is_some_and(is_alike));
        partners.filter_map(|other| other.hypertable()).map(Hypertable::slot_count).fold(slots, u32::max)
    }

    /// The least slots on several data nodes. They can occupy all shards of any one node.
    pub(super) fn slots_for_cluster(nodes: &[&Node]) -> u32 {
        let shards_max = nodes.iter().map(|node| u32::from(node.shards)).max().unwrap_or(0);
        rounded(SLOTS_MIN.max(SLOTS_PER_NODE * nodes.len() as u32).max(shards_max))
    }

    /// The live data nodes that may keep the table's new chunks.
    pub(super) fn nodes_for(&self, table: &Table) -> Vec<&Node> {
        let group = &self.groups[&table.group];
        self.live_data_nodes().filter(|node| stays(group, node)).collect()
    }

    /// The leader's commands for tables whose nodes have grown in number, or that have one of these large chunks.
    #[must_use]
    pub fn plan_slots(&self, large_chunks: &[ChunkId]) -> Vec<MetaCommand> {
        if self.cluster_version() < ClusterVersion::THIRD || self.is_standby() {
            return Vec::new();
        }

        let loaded = self.loaded_tables(large_chunks);
        let mut commands = Vec::new();
        let mut joinable: BTreeMap<GroupId, Vec<&Table>> = BTreeMap::new();
        for table in self.tables.values().filter(|table| pending_ddl_of(&table.namespace).is_none()) {
            let Some(hypertable) = table.hypertable() else { continue };
            let key = following_key(table);
            if let Some(labels) = key.and_then(|_| labels_of_table_by_name(table))
                && self.nodes_for(table).len() > 1
                && !self.is_being_altered(table.id)
            {
                commands.push(MetaCommand::ChooseSlots { table: table.id, choice: SlotChoice::HideKey(vec![labels]) });
            } else if hypertable.chosen.hidden_key.is_some() || key.is_some_and(is_series_key) {
                commands.extend(self.raise_together(&[table], &loaded));
            } else if key.is_some() {
                joinable.entry(table.group).or_default().push(table);
            }
        }

        commands.extend(joinable.values().filter_map(|tables| self.raise_together(tables, &loaded)));
        commands
    }

    /// Whether a transaction may be about to add a key or drop a column, and has looked at the hidden keys already.
    pub(super) fn is_being_altered(&self, table: TableId) -> bool {
        self.pending_ddls.values().any(|pending_ddl| {
            let mut locks = pending_ddl.locks.iter();
            pending_ddl.fence(table).is_some()
                || locks.any(|lock| lock.table == table && lock.mode >= LockMode::ShareRowExclusive)
        })
    }

    /// The tables with a large chunk in their present slots. Other chunks have caused their rise already.
    fn loaded_tables(&self, large_chunks: &[ChunkId]) -> BTreeSet<TableId> {
        let chunks = large_chunks.iter().filter_map(|id| self.chunks.get(id));
        let present = chunks.filter(|chunk| self.tables[&chunk.table].past_slots_at(chunk.range.start).is_none());
        present.map(|chunk| chunk.table).collect()
    }

    /// One entry for tables of one group, so that their joins stay on the shards.
    fn raise_together(&self, tables: &[&Table], loaded: &BTreeSet<TableId>) -> Option<MetaCommand> {
        let first = tables.first()?;
        let present = first.hypertable()?.slot_count();
        let nodes = self.nodes_for(first);

        let mut wanted = if nodes.len() > 1 { Self::slots_for_cluster(&nodes) } else { present };
        if tables.iter().any(|table| loaded.contains(&table.id)) {
            wanted = wanted.max(slots_for_load(&nodes).min(present * GROWTH_FACTOR));
        }
        if wanted <= present || tables.iter().any(|table| self.is_being_altered(table.id)) {
            return None;
        }

        let raise = |table: &&Table| MetaCommand::ChooseSlots { table: table.id, choice: SlotChoice::Raise(wanted) };
        Some(MetaCommand::Batch(tables.iter().map(raise).collect()))
    }

    /// Lets the tables that ingest has made under an earlier release follow the cluster. Their numbers were no user's.
    pub(super) fn adopt_ingest_tables(&mut self) {
        let is_from_ingest = |table: &&Arc<Table>| {
            let is_by_series = only_key(table).is_some_and(is_series_key);
            let is_unchanged = table.hypertable().is_some_and(|hypertable| hypertable.declared.is_empty());
            is_unchanged && (is_by_series || labels_of_table_by_name(table).is_some())
        };
        let adopted: Vec<Arc<Table>> = self.tables.values().filter(is_from_ingest).cloned().collect();

        for mut table in adopted.into_iter().map(Arc::unwrap_or_clone) {
            if let TableKind::Hypertable(hypertable) = &mut table.kind {
                hypertable.chosen.follows_cluster = true;
            }
            self.put_table(table);
        }
    }
}

/// The most slots that load gives a table.
pub(super) fn slots_for_load(nodes: &[&Node]) -> u32 {
    let shards: u32 = nodes.iter().map(|node| u32::from(node.shards)).sum();
    rounded(SLOTS_MIN.max(shards.saturating_mul(SLOTS_PER_SHARD)))
}

/// A power of two divides the hash evenly for any later number of nodes.
fn rounded(slots: u32) -> u32 {
    slots.min(INT16_MAX / 2).next_power_of_two()
}

fn only_key(table: &Table) -> Option<&Column> {
    match &table.hypertable()?.space[..] {
        [only] => table.schema.column(only.column),
        _ => None,
    }
}

/// The table's space key, if its number of slots may rise.
fn following_key(table: &Table) -> Option<&Column> {
    if table.hypertable()?.chosen.follows_cluster { only_key(table) } else { None }
}

/// Whether a key stands for all tags of a series, as those of ingest do. Such tables are many, and seldom joined.
fn is_series_key(key: &Column) -> bool {
    matches!((key.name.as_str(), &key.sql_type), (SERIES_COLUMN, SqlType::Uuid) | (LABELS_COLUMN, SqlType::Jsonb))
}

/// The labels of a table of remote write that is still divided by the metric's name, as release 0.3.0 made it.
fn labels_of_table_by_name(table: &Table) -> Option<ColumnId> {
    let hypertable = table.hypertable()?;
    let name = only_key(table)?;
    let labels = &table.schema.columns[table.schema.position(LABELS_COLUMN)?];

    let key_columns = [name.id, labels.id, hypertable.time_column];
    let has_key = table
        .constraints
        .iter()
        .any(|constraint| constraint.columns == key_columns && constraint.key().is_some_and(|key| key.nulls_equal));
    let is_by_name = name.name == "name" && hypertable.chosen.hidden_key.is_none();
    (is_by_name && has_key && is_series_key(labels) && table.is_in_all_keys(labels.id)).then_some(labels.id)
}

#[cfg(test)]
mod tests {
    use meridian_proto::TimeUs;
    use meridian_proto::constraint::{Constraint, ConstraintKind, KeyConstraint};

    use super::super::tests::{TestCatalog, WEEK, create_hypertable, create_table};
    use super::*;

    fn follow_plan(lab: &mut TestCatalog, large_chunks: &[ChunkId]) {
        for command in lab.catalog.plan_slots(large_chunks) {
            lab.ok(command);
        }
    }

    fn create(lab: &mut TestCatalog, name: &str, number: Option<u32>) {
        lab.ok(create_table(name));
        lab.ok(create_hypertable(name, &[("host", number)]));
    }

    #[test]
    fn a_large_chunk_raises_the_tables_of_its_group_once_and_is_no_ddl() {
        let mut lab = TestCatalog::new(8);
        lab.ok(MetaCommand::RaiseVersion(ClusterVersion::THIRD));
        create(&mut lab, "cpu", None);
        create(&mut lab, "mem", None);
        create(&mut lab, "given", Some(32));
        let large = lab.allocate(&[("cpu", 0, 0)]);
        let before = (lab.table("cpu").schema.version, lab.catalog.last_altered());

        follow_plan(&mut lab, &large);
        assert!(lab.catalog.plan_slots(&large).is_empty());
        assert_eq!((lab.table("cpu").schema.version, lab.catalog.last_altered()), before);

        create(&mut lab, "later", None);
        assert_eq!(["cpu", "mem", "given", "later"].map(|name| lab.group(name).slots.len()), [64, 64, 32, 64]);
        assert_eq!([0, WEEK].map(|start| lab.table("cpu").slot_count_at(TimeUs(start))), [32, 64]);
    }

    #[test]
    fn an_upgrade_divides_the_later_periods_of_remote_write_by_labels() {
        let mut lab = TestCatalog::new(2);
        lab.ok(MetaCommand::RaiseVersion(ClusterVersion::SECOND));
        create(&mut lab, "samples", Some(4));
        create(&mut lab, "other", None);
        lab.allocate(&[("samples", 0, 0)]);

        let mut table = lab.table("samples").clone();
        table.schema.columns[1].name = "name".to_owned();
        table.schema.columns[4].name = LABELS_COLUMN.to_owned();
        let kind = ConstraintKind::Key(KeyConstraint { nulls_equal: true, ..KeyConstraint::default() });
        let columns = [2, 5, 1].map(ColumnId).to_vec();
        table.constraints.push(Constraint { oid: 0, name: "key".to_owned(), columns, kind });
        lab.ok(MetaCommand::AlterTable { from: table.schema.version, table: Box::new(table) });
        assert!(lab.catalog.plan_slots(&[]).is_empty());

        lab.ok(MetaCommand::RaiseVersion(ClusterVersion::THIRD));
        follow_plan(&mut lab, &[]);
        let samples = lab.table("samples");
        assert_eq!(samples.hidden_columns(), [ColumnId(5)]);
        assert_eq!([0, WEEK].map(|start| samples.slot_count_at(TimeUs(start))), [4, 16]);
        assert!(!lab.table("other").has_chosen_slots());
    }
}
