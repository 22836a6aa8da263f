//! Chooses the chunks that a query may need, by the time range and the space keys that its filters allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal};
use datafusion::scalar::ScalarValue;
use meridian_cluster::CatalogView;
use meridian_cluster::split::date_time;
use meridian_fragment::{ScanBound, bounds_of, neighbour};
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::chosen_slots::HiddenKey;
use meridian_proto::slot::{cell_of, hash_array};
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{ChunkId, ColumnId, Epoch, NodeId, Rejection, ShardId, Slot, TableId, TimeUs};

/// Most combinations of values for which the slots of a hidden key are computed. More would hit all slots anyway.
const HIDDEN_KEY_VALUES_MAX: usize = 4096;

/// Chunks on one shard of a data node, which are one partition of a remote scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanTarget {
    pub node: NodeId,
    pub shard: ShardId,
    pub chunks: Vec<(ChunkId, Epoch)>,
    /// The table and the slot of each chunk.
    cells: Vec<(TableId, Slot)>,
}

impl ScanTarget {
    pub(crate) fn new(
        node: NodeId,
        shard: ShardId,
        entries: impl Iterator<Item = ((ChunkId, Epoch), (TableId, Slot))>,
    ) -> Self {
        let (chunks, cells) = entries.unzip();
        Self { node, shard, chunks, cells }
    }

    pub(crate) fn slots(&self) -> BTreeSet<Slot> {
        self.cells.iter().map(|(_, slot)| *slot).collect()
    }

    /// The target with only some of its chunks; `None` if that leaves none.
    pub(crate) fn only(&self, is_kept: impl Fn(ChunkId, TableId, Slot) -> bool) -> Option<Self> {
        let kept = self.entries().filter(|((chunk, _), (table, slot))| is_kept(*chunk, *table, *slot));
        let target = Self::new(self.node, self.shard, kept);
        if target.chunks.is_empty() { None } else { Some(target) }
    }

    /// The target with the chunks at these positions; `None` without any.
    pub(crate) fn at_positions(&self, positions: &[usize]) -> Option<Self> {
        let entries = positions.iter().map(|position| (self.chunks[*position], self.cells[*position]));
        if positions.is_empty() { None } else { Some(Self::new(self.node, self.shard, entries)) }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = ((ChunkId, Epoch), (TableId, Slot))> {
        self.chunks.iter().copied().zip(self.cells.iter().copied())
    }
}

/// The chunks of a table that are left after pruning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanTargets {
    /// Targets, sorted by node and shard.
    pub targets: Vec<ScanTarget>,
    pub chunks_pruned: usize,
    /// Whether all rows with the same space keys are on one target.
    pub has_whole_keys: bool,
    /// Whether the query names a chunk. Other chunks then have rows that pass its filters, and must not be read.
    pub(crate) is_of_chunk: bool,
    /// Number of cells of each space dimension; `None` if the chunks differ in it, or have a hidden key (R41).
    pub(crate) space_cells: Option<Vec<u32>>,
    /// Whether a chunk is too old to be rewritten into the order of its table's series layout.
    pub has_older_order: bool,
}

impl ScanTargets {
    /// Only the chunks that `earlier` has, too.
    pub(crate) fn within(mut self, earlier: &Self) -> Self {
        let allowed: BTreeSet<_> =
            earlier.targets.iter().flat_map(|target| &target.chunks).map(|(chunk, _)| *chunk).collect();
        self.targets =
            self.targets.iter().filter_map(|target| target.only(|chunk, _, _| allowed.contains(&chunk))).collect();

        let chunks_pruned = earlier.chunks_pruned + earlier.chunk_count() - self.chunk_count();
        let has_whole_keys = self.has_whole_keys || earlier.has_whole_keys;
        Self {
            chunks_pruned,
            has_whole_keys,
            is_of_chunk: earlier.is_of_chunk,
            space_cells: earlier.space_cells.clone(),
            ..self
        }
    }

    pub fn chunk_count(&self) -> usize {
        self.targets.iter().map(|target| target.chunks.len()).sum()
    }

    pub(crate) fn keep_only(&mut self, only: ChunkId) {
        self.targets = self.targets.iter().filter_map(|target| target.only(|chunk, _, _| chunk == only)).collect();
        self.is_of_chunk = true;
    }

    /// These targets, with the chunks that `inner` has in their slots. `None` unless each slot is on one shard.
    pub(crate) fn joined(&self, inner: &Self) -> Option<Self> {
        if self.is_of_chunk || inner.is_of_chunk {
            return None;
        }
        if self.space_cells.is_none() || self.space_cells != inner.space_cells {
            return None;
        }

        let mut places = BTreeMap::new();
        for (place, target) in self.targets.iter().enumerate() {
            if target.slots().into_iter().any(|slot| places.insert(slot, place).is_some()) {
                return None;
            }
        }

        let mut entries: Vec<BTreeSet<_>> = self.targets.iter().map(|target| target.entries().collect()).collect();
        let mut chunks_pruned = self.chunks_pruned + inner.chunks_pruned;
        for (target, entry) in
            inner.targets.iter().flat_map(|target| target.entries().map(move |entry| (target, entry)))
        {
            let (_, (_, slot)) = entry;
            match places.get(&slot).map(|place| (*place, &self.targets[*place])) {
                Some((place, previous)) if (previous.node, previous.shard) == (target.node, target.shard) => {
                    entries[place].extend([entry])
                }
                Some(_) => return None,
                None => chunks_pruned += 1,
            }
        }

        let join = |(target, entries): (&ScanTarget, BTreeSet<_>)| {
            ScanTarget::new(target.node, target.shard, entries.into_iter())
        };
        Some(Self {
            targets: self.targets.iter().zip(entries).map(join).collect(),
            chunks_pruned,
            has_whole_keys: true,
            is_of_chunk: false,
            space_cells: self.space_cells.clone(),
            has_older_order: self.has_older_order || inner.has_older_order,
        })
    }
}

/// Bounds of a table's columns that follow from the predicates.
pub(crate) fn bounds(predicates: &[Arc<dyn PhysicalExpr>], schema: &SchemaRef) -> Vec<ScanBound> {
    let positions: Vec<usize> = (0..schema.fields().len()).collect();
    let of_type = |bound: &ScanBound| {
        let wanted = schema.field(bound.column).data_type();
        [&bound.min, &bound.max].into_iter().flatten().all(|end| end.data_type() == *wanted && !end.is_null())
    };
    let predicate_bounds = |predicate: &Arc<dyn PhysicalExpr>| {
        let found = bounds_of(predicate, &positions).into_iter().filter(of_type);
        found.map(|bound| without_excluded_end(bound, predicate)).collect::<Vec<_>>()
    };
    predicates.iter().flat_map(predicate_bounds).collect()
}

/// Moves the end of a bound for `<` and `>`, since bounds are inclusive. So `time < midnight` does not include the next
/// day's chunk.
fn without_excluded_end(mut bound: ScanBound, predicate: &Arc<dyn PhysicalExpr>) -> ScanBound {
    let Some(binary) = predicate.downcast_ref::<BinaryExpr>() else { return bound };
    let (value, op) = match (binary.left(), binary.right()) {
        (left, right) if left.is::<Column>() => (right.downcast_ref::<Literal>(), Some(*binary.op())),
        (left, right) if right.is::<Column>() => (left.downcast_ref::<Literal>(), binary.op().swap()),
        _ => return bound,
    };

    let (end, step) = match op {
        Some(Operator::Lt) => (&mut bound.max, -1),
        Some(Operator::Gt) => (&mut bound.min, 1),
        _ => return bound,
    };

    if let Some(value) = value.map(Literal::value)
        && end.as_ref() == Some(value)
        && let Some(next) = neighbour(value, step).or_else(|| uuid_neighbour(value, step))
    {
        *end = Some(next);
    }
    bound
}

fn uuid_neighbour(value: &ScalarValue, step: i8) -> Option<ScalarValue> {
    let next = Uuid(uuid_of(value)?.0.checked_add_signed(step.into())?);
    Some(ScalarValue::FixedSizeBinary(16, Some(next.bytes().to_vec())))
}

fn uuid_of(value: &ScalarValue) -> Option<Uuid> {
    if let ScalarValue::FixedSizeBinary(_, Some(bytes)) = value { Uuid::of_bytes(bytes) } else { None }
}

/// The chunks of `table` that may have rows within `bounds` that satisfy all `predicates`.
pub(crate) fn prune(
    view: &CatalogView,
    table: &Table,
    bounds: &[ScanBound],
    predicates: &[Arc<dyn PhysicalExpr>],
) -> Result<ScanTargets, Rejection> {
    // The view's chunks have the slots of the view's table, which may be newer than the plan's.
    let stored = view.table(table.id).map_or(table, AsRef::as_ref);
    if stored.hypertable().is_none() && table.hypertable().is_none() {
        let targets = route(view, view.chunks_of(table.id).map(AsRef::as_ref))?;
        return Ok(ScanTargets {
            targets,
            has_whole_keys: true,
            space_cells: Some(Vec::new()),
            ..ScanTargets::default()
        });
    }

    let time = time_bound(table, bounds);
    let hashes = allowed_hashes(stored, table, predicates);
    let present = stored.space_cells();
    let present_key = stored.hypertable().and_then(|hypertable| hypertable.chosen.hidden_key.as_ref());
    let past = stored.past_slots().iter().map(|past| (&past.cells, past.hidden_key.as_ref()));
    let divisions: BTreeSet<(&Vec<u32>, Option<&HiddenKey>)> = past.chain([(&present, present_key)]).collect();
    let mut slots = BTreeMap::new();
    for (cells, key) in divisions {
        let allowed = match key {
            Some(key) => allowed_hidden_slots(key, table, predicates),
            None => allowed_slots(cells, &hashes),
        };
        slots.insert((cells, key), allowed);
    }

    let division_of = |chunk: &Chunk| match stored.past_slots_at(chunk.range.start) {
        Some(past) => (&past.cells, past.hidden_key.as_ref()),
        None => (&present, present_key),
    };
    let mut kept = candidates(view, stored, time, slots.values().flatten().copied().collect());
    kept.retain(|chunk| overlaps(chunk, time) && slots[&division_of(chunk)].binary_search(&chunk.slot).is_ok());

    let first = kept.first().map_or(&present, |chunk| division_of(chunk).0);
    // A space key that the plan's table lacks spreads the rows of the other keys over slots.
    let knows_keys = table.hypertable().map_or(0, |hypertable| hypertable.space.len()) == present.len();
    let has_equal_cells = knows_keys && kept.iter().all(|chunk| division_of(chunk) == (first, None));
    let space_cells = if has_equal_cells { Some(first.clone()) } else { None };

    let series = stored.hypertable().and_then(|hypertable| hypertable.series.as_ref());
    let targets = route(view, kept.iter().copied())?;
    let has_whole_keys = space_cells.is_some() && has_whole_keys(&targets);
    Ok(ScanTargets {
        targets,
        chunks_pruned: view.chunk_count(table.id) - kept.len(),
        has_whole_keys,
        is_of_chunk: false,
        space_cells,
        has_older_order: series.is_some_and(|series| kept.iter().any(|chunk| chunk.range.start < series.since)),
    })
}

/// Chunks among which are all that a query may need, by slot and start. They are looked up by range in each slot, so
/// that the work follows the query and not the table.
fn candidates<'a>(view: &'a CatalogView, table: &Table, (min, max): TimeBound, mut slots: Vec<Slot>) -> Vec<&'a Chunk> {
    if slots.len() >= view.chunk_count(table.id) {
        return view.chunks_of(table.id).map(AsRef::as_ref).collect();
    }

    slots.sort();
    slots.dedup();
    let starts = min.map_or(TimeUs::NEG_INFINITY, |min| table.chunk_range(min).start)..=max.unwrap_or(TimeUs::INFINITY);
    slots.into_iter().flat_map(|slot| view.chunks_within(table.id, slot, starts.clone())).map(AsRef::as_ref).collect()
}

/// Whether the chunks of each slot share a shard. A move or a failover spreads them, and so do turns among shards.
fn has_whole_keys(targets: &[ScanTarget]) -> bool {
    let mut seen = BTreeSet::new();
    targets.len() == 1 || targets.iter().flat_map(ScanTarget::slots).all(|slot| seen.insert(slot))
}

/// Groups chunks by the shard that is their primary.
pub(crate) fn route<'a>(
    view: &CatalogView,
    chunks: impl Iterator<Item = &'a Chunk>,
) -> Result<Vec<ScanTarget>, Rejection> {
    let mut by_shard: BTreeMap<(NodeId, ShardId), (Vec<_>, Vec<_>)> = BTreeMap::new();
    for chunk in chunks {
        let place = view.shard_of(chunk).ok_or_else(|| {
            Rejection::Unavailable(format!("data node {} of chunk {} is not known", chunk.primary, chunk.id))
        })?;
        by_shard.entry(place).or_default().extend([((chunk.id, chunk.epoch), (chunk.table, chunk.slot))]);
    }
    let target = |((node, shard), (chunks, cells))| ScanTarget { node, shard, chunks, cells };
    Ok(by_shard.into_iter().map(target).collect())
}

/// Minimum and maximum time, both inclusive; `None` without a limit.
type TimeBound = (Option<TimeUs>, Option<TimeUs>);

fn time_bound(table: &Table, bounds: &[ScanBound]) -> TimeBound {
    let position = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
    let bound = bounds.iter().find(|bound| Some(bound.column) == position);
    let end = |value: &Option<ScalarValue>, of_uuid: fn(Uuid) -> TimeUs| {
        value.as_ref().and_then(|value| time_of(value).or_else(|| uuid_of(value).map(of_uuid)))
    };
    bound.map_or((None, None), |bound| (end(&bound.min, Uuid::time), end(&bound.max, Uuid::time_upto)))
}

fn time_of(value: &ScalarValue) -> Option<TimeUs> {
    match value {
        ScalarValue::TimestampMicrosecond(Some(us), _) => Some(TimeUs(*us)),
        ScalarValue::Date32(Some(days)) => Some(date_time(*days)),
        ScalarValue::Int64(Some(value)) => Some(TimeUs(*value)),
        ScalarValue::Int32(Some(value)) => Some(TimeUs((*value).into())),
        ScalarValue::Int16(Some(value)) => Some(TimeUs((*value).into())),
        _ => None,
    }
}

fn overlaps(chunk: &Chunk, (min, max): TimeBound) -> bool {
    let range = chunk.range;
    let early_enough = max.is_none_or(|max| range.start <= max);
    let late_enough = min.is_none_or(|min| min < range.end || range.end == TimeUs::INFINITY);
    early_enough && late_enough
}

/// The hashes of each space dimension that the predicates allow; `None` for all.
type AllowedHashes = [Option<Vec<u64>>];

fn allowed_hashes(stored: &Table, table: &Table, predicates: &[Arc<dyn PhysicalExpr>]) -> Box<AllowedHashes> {
    let space = stored.hypertable().map_or(&[][..], |hypertable| &hypertable.space);
    space.iter().map(|dimension| allowed_hashes_of(table, dimension.column, predicates)).collect()
}

fn allowed_hashes_of(table: &Table, column: ColumnId, predicates: &[Arc<dyn PhysicalExpr>]) -> Option<Vec<u64>> {
    let position = table.schema.position_of(column)?;
    let column = table.schema.column(column)?;
    let values = predicates.iter().find_map(|predicate| allowed_values(predicate, position))?;
    let hash = |value: ScalarValue| {
        // A literal of another type is compared in that type. Its hash is known only if it can be cast exactly.
        let value = value.cast_to(&column.sql_type.arrow()).ok()?;
        let array = value.to_array_of_size(1).ok()?;
        hash_array(array.as_ref(), &column.sql_type)?.first().copied()
    };
    values.into_iter().map(hash).collect()
}

/// The sorted slots that may have rows under a hidden key. After a release of its columns that is all slots, since
/// older snapshots see the rows where they were (R68).
fn allowed_hidden_slots(key: &HiddenKey, table: &Table, predicates: &[Arc<dyn PhysicalExpr>]) -> Vec<Slot> {
    let all = || (0..key.slots).map(Slot).collect();
    if table.hypertable().is_some_and(|hypertable| key.has_any(&hypertable.chosen.released)) {
        return all();
    }

    let mut combined: Option<Vec<u64>> = None;
    for column in &key.columns {
        let Some(next) = allowed_hashes_of(table, *column, predicates) else { return all() };
        combined = Some(match combined {
            None => next,
            Some(earlier) if earlier.len() * next.len() > HIDDEN_KEY_VALUES_MAX => return all(),
            Some(earlier) => {
                earlier.iter().flat_map(|hash| next.iter().map(|next| HiddenKey::combine(*hash, *next))).collect()
            }
        });
    }

    let Some(hashes) = combined else { return all() };
    Vec::from_iter(hashes.into_iter().map(|hash| key.slot_of(hash)).collect::<BTreeSet<_>>())
}

/// The only values of the column for which the predicate can be true; `None` if they are unknown.
fn allowed_values(predicate: &Arc<dyn PhysicalExpr>, column: usize) -> Option<Vec<ScalarValue>> {
    let is_column = |expr: &Arc<dyn PhysicalExpr>| expr.downcast_ref::<Column>().is_some_and(|c| c.index() == column);
    let literal = |expr: &Arc<dyn PhysicalExpr>| expr.downcast_ref::<Literal>().map(|literal| literal.value().clone());
    if let Some(list) = predicate.downcast_ref::<InListExpr>() {
        return if !list.negated() && is_column(list.expr()) {
            list.list().iter().map(literal).collect()
        } else {
            None
        };
    }
    let binary = predicate.downcast_ref::<BinaryExpr>()?;
    let (left, right) = (binary.left(), binary.right());
    match binary.op() {
        Operator::Eq if is_column(left) => Some(vec![literal(right)?]),
        Operator::Eq if is_column(right) => Some(vec![literal(left)?]),
        Operator::Or => {
            let mut values = allowed_values(left, column)?;
            values.extend(allowed_values(right, column)?);
            Some(values)
        }
        Operator::And => allowed_values(left, column).or_else(|| allowed_values(right, column)),
        _ => None,
    }
}

/// The sorted slots that have an allowed hash in each dimension. The last dimension is the fastest.
fn allowed_slots(cells: &[u32], hashes: &AllowedHashes) -> Vec<Slot> {
    cells.iter().zip(hashes).fold(vec![Slot(0)], |slots, (cells, hashes)| {
        let allowed = match hashes {
            Some(hashes) => Vec::from_iter(hashes.iter().map(|hash| cell_of(*hash, *cells)).collect::<BTreeSet<_>>()),
            None => (0..*cells).collect(),
        };
        slots.iter().flat_map(|slot| allowed.iter().map(move |cell| Slot(slot.0 * cells + cell))).collect()
    })
}

#[cfg(test)]
mod tests {
    use datafusion::common::DFSchema;
    use datafusion::logical_expr::Expr;
    use datafusion::prelude::{SessionContext, col, lit};
    use meridian_proto::slot::hash_bytes;
    use meridian_proto::time::US_PER_DAY;

    use super::*;
    use meridian_planner_base::fixtures::{metrics, view};

    fn time(us: i64) -> Option<ScalarValue> {
        Some(ScalarValue::TimestampMicrosecond(Some(us), Some(Arc::from("UTC"))))
    }

    fn physical(filters: &[Expr]) -> Vec<Arc<dyn PhysicalExpr>> {
        let schema = DFSchema::try_from(metrics().schema.arrow()).unwrap();
        let context = SessionContext::new();
        filters.iter().map(|filter| context.create_physical_expr(filter.clone(), &schema).unwrap()).collect()
    }

    fn count(bounds: &[ScanBound], filters: &[Expr]) -> (usize, usize) {
        let targets = prune(&view(), &metrics(), bounds, &physical(filters)).unwrap();
        (targets.chunk_count(), targets.chunks_pruned)
    }

    #[test]
    fn a_time_range_leaves_the_chunks_that_it_touches() {
        let bound = |min, max| [ScanBound { column: 0, min, max }];
        assert_eq!(count(&[], &[]), (12, 0));
        assert_eq!(count(&bound(time(US_PER_DAY), time(US_PER_DAY)), &[]), (4, 8));
        assert_eq!(count(&bound(time(US_PER_DAY - 1), None), &[]), (12, 0));
        assert_eq!(count(&bound(time(3 * US_PER_DAY), None), &[]), (0, 12));
        assert_eq!(count(&bound(None, time(-1)), &[]), (0, 12));
    }

    #[test]
    fn a_space_key_leaves_its_slot() {
        let filter = col("host").eq(lit("host_1"));
        let targets = prune(&view(), &metrics(), &[], &physical(std::slice::from_ref(&filter))).unwrap();
        assert_eq!((targets.targets.len(), targets.chunk_count()), (1, 3));
        let slot = cell_of(hash_bytes(b"host_1"), 4);
        let chunk = view().chunk(targets.targets[0].chunks[0].0).unwrap().slot.0;
        assert_eq!(chunk, slot);
        assert_eq!(count(&[], &[filter.clone().or(col("v").gt(lit(1.0)))]).0, 12);
        assert_eq!(count(&[], &[filter.clone().and(col("v").gt(lit(1.0)))]).0, 3);
        assert_eq!(count(&[], &[col("host").in_list(vec![lit("host_1")], false)]).0, 3);
        assert_eq!(count(&[], &[col("host").in_list(vec![lit("host_1")], true)]).0, 12);
    }

    #[test]
    fn targets_are_one_per_shard() {
        let targets = prune(&view(), &metrics(), &[], &[]).unwrap().targets;
        let places: Vec<_> = targets.iter().map(|target| (target.node.0, target.shard.0)).collect();
        assert_eq!(places.len(), 2.max(places.len()));
        assert!(places.windows(2).all(|pair| pair[0] < pair[1]));
    }
}
