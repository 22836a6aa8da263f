//! Merges the lines of a point that lie in different groups, such as the three lines of Telegraf's `system`. Each field
//! gets its last value. The table would merge them too, but by one change for each group and not in the lines' order.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take};
use arrow::datatypes::Schema;
use meridian_planner_base::error::SqlError;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;

use super::points::{PointGroup, PointId, check_column_count};

/// A line by its group and its row there.
pub type LinePosition = (usize, u32);

/// Points of several lines each.
pub struct MergedPoints {
    pub group: PointGroup,
    /// The lines of each row, in the order of the request.
    pub lines: Vec<Vec<LinePosition>>,
}

/// Divides the fitted groups of a table into the lines that stay alone and the united ones.
pub fn merge_lines(groups: &[PointGroup], table: &Table) -> Result<(Vec<PointGroup>, Vec<MergedPoints>), SqlError> {
    let points = if groups.len() > 1 { split_points(groups, table) } else { Vec::new() };
    if points.is_empty() {
        return Ok((groups.to_vec(), Vec::new()));
    }
    let mut is_alone: Vec<_> = groups.iter().map(|group| vec![true; group.origins.len()]).collect();
    let mut by_groups = BTreeMap::<Vec<usize>, Vec<Vec<LinePosition>>>::new();
    for lines in points {
        lines.iter().for_each(|(group, row)| is_alone[*group][*row as usize] = false);
        by_groups.entry(deciding(&lines).iter().map(|(group, _)| *group).collect()).or_default().push(lines);
    }
    check_column_count(by_groups.keys().flatten().map(|group| groups[*group].rows.num_columns()).sum())?;
    let alone = is_alone
        .iter()
        .enumerate()
        .flat_map(|(group, rows)| (0..).zip(rows).filter(|(_, is_alone)| **is_alone).map(move |(row, _)| (group, row)));
    // Each group costs a statement, and different lines often add up to the same columns.
    let mut by_columns = BTreeMap::<_, Vec<MergedPoints>>::new();
    for lines in by_groups.into_values() {
        let part = merged_points(groups, lines)?;
        by_columns
            .entry((part.group.identity_count, part.group.rows.schema_ref().fields().clone()))
            .or_default()
            .push(part);
    }
    let united = by_columns.into_values().map(joined).collect::<Result<_, _>>()?;
    Ok((select(groups, alone.collect())?, united))
}

/// The groups of these lines, in the order of their first lines.
pub fn select(groups: &[PointGroup], mut lines: Vec<LinePosition>) -> Result<Vec<PointGroup>, SqlError> {
    lines.sort_unstable();
    let group =
        |lines: &[LinePosition]| groups[lines[0].0].select(&lines.iter().map(|(_, row)| *row).collect::<Vec<_>>());
    let mut selected = lines.chunk_by(|left, right| left.0 == right.0).map(group).collect::<Result<Vec<_>, _>>()?;
    selected.sort_by_key(|group| group.origins[0]);
    Ok(selected)
}

/// The lines of each point that has some in several groups. Points and lines are in the order of the request.
fn split_points(groups: &[PointGroup], table: &Table) -> Vec<Vec<LinePosition>> {
    let fields = ids_of(table, groups.iter().flat_map(|group| group.names().1));
    let mut lines = Vec::<(PointId, LinePosition)>::new();
    for (number, group) in groups.iter().enumerate().filter(|(_, group)| is_keyed(group, table, &fields)) {
        lines.extend((0..).zip(&group.ids).map(|(row, id)| (*id, (number, row))));
    }
    lines.sort_unstable_by_key(|(id, _)| (u128::from_le_bytes(id.series), id.time_ns));
    let origin = |(group, row): &LinePosition| groups[*group].origins[*row as usize];
    let points = lines.chunk_by(|left, right| left.0 == right.0).map(|point| point.iter().map(|(_, place)| *place));
    let mut split: Vec<Vec<LinePosition>> = points
        .filter(|places| !places.clone().is_sorted_by(|left, right| left.0 == right.0))
        .map(Iterator::collect)
        .collect();
    split.iter_mut().for_each(|lines| lines.sort_unstable_by_key(origin));
    split.sort_unstable_by_key(|lines| origin(&lines[0]));
    split
}

/// Whether a key of the table allows only one row for each point of the group.
fn is_keyed(group: &PointGroup, table: &Table, fields: &[ColumnId]) -> bool {
    let identity = ids_of(table, group.names().0);
    let stays_null = |id: &ColumnId| {
        let has_default =
            table.schema.column(*id).is_some_and(|column| column.default.is_some() || column.domain_oid().is_some());
        !fields.contains(id) && !has_default && table.generated(*id).is_none()
    };
    table.constraints.iter().any(|constraint| {
        constraint.key().filter(|key| key.is_plain()).is_some_and(|key| {
            constraint.columns.iter().all(|id| identity.contains(id) || (key.nulls_equal && stays_null(id)))
        })
    })
}

fn ids_of<'a>(table: &Table, names: impl IntoIterator<Item = &'a str>) -> Vec<ColumnId> {
    names.into_iter().filter_map(|name| Some(table.schema.columns[table.schema.position(name)?].id)).collect()
}

/// The last line of each group, the latest first. The other lines of a point have no field that lasts.
fn deciding(lines: &[LinePosition]) -> Vec<LinePosition> {
    let mut seen = HashSet::new();
    lines.iter().rev().filter(|(group, _)| seen.insert(*group)).copied().collect()
}

/// Merges points whose deciding lines lie in the same groups, in the same order.
fn merged_points(groups: &[PointGroup], lines: Vec<Vec<LinePosition>>) -> Result<MergedPoints, SqlError> {
    let lasts: Vec<_> = lines.iter().map(|lines| deciding(lines)).collect();
    let rows_of = |turn: usize| lasts.iter().map(|lasts| lasts[turn].1).collect::<Vec<_>>();
    let latest = groups[lasts[0][0].0].select(&rows_of(0))?;
    let mut columns: Vec<_> =
        latest.rows.schema_ref().fields().iter().cloned().zip(latest.rows.columns().to_vec()).collect();
    for (turn, (group, _)) in lasts[0].iter().enumerate().skip(1) {
        let (earlier, rows) = (&groups[*group].rows, UInt32Array::from(rows_of(turn)));
        for (field, values) in earlier.schema_ref().fields().iter().zip(earlier.columns()) {
            if columns.iter().all(|(later, _)| later.name() != field.name()) {
                columns.push((Arc::clone(field), take(values, &rows, None)?));
            }
        }
    }
    columns[latest.identity_count..].sort_by(|left, right| left.0.name().cmp(right.0.name()));
    let (fields, columns): (Vec<_>, _) = columns.into_iter().unzip();
    let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?;
    Ok(MergedPoints { group: PointGroup { rows, ..latest }, lines })
}

/// Puts parts with the same columns one after the other.
fn joined(parts: Vec<MergedPoints>) -> Result<MergedPoints, SqlError> {
    let (first, groups) = (&parts[0].group, parts.iter().map(|part| &part.group));
    let group = PointGroup {
        table: first.table.clone(),
        rows: concat_batches(first.rows.schema_ref(), groups.clone().map(|group| &group.rows))?,
        identity_count: first.identity_count,
        ids: groups.clone().flat_map(|group| &group.ids).copied().collect(),
        origins: groups.flat_map(|group| &group.origins).copied().collect(),
        request: first.request.clone(),
    };
    Ok(MergedPoints { group, lines: parts.into_iter().flat_map(|part| part.lines).collect() })
}
