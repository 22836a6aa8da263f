//! Finds the row groups that may have given values: by the order of a key, and by the filters of indexes.

use std::ops::Range;

use meridian_proto::ColumnId;
use meridian_proto::schema::{Column, TableSchema};

use super::filter;
use super::footer::{ArchivedFooterPlace, ArchivedFooterRowGroup};
use super::reader::{PageKind, PagePlace, SegmentReader};
use super::zone::ArchivedZoneMap;
use crate::disk::DiskFile;
use crate::error::EngineError;
use crate::index::{IndexLookup, has_hashes};
use crate::keys::ColumnPoints;
use crate::scan::ValueBound;

impl<F: DiskFile> SegmentReader<F> {
    /// Each column that could have filters, with their bytes if it has them.
    pub fn filter_bytes(&self) -> Vec<(ColumnId, Option<u64>)> {
        let bytes =
            |places: &[ArchivedFooterPlace]| places.iter().map(|place| u64::from(place.bytes.to_native())).sum();
        let columns = self.footer().columns().iter().enumerate().filter(|(_, (_, sql_type))| has_hashes(sql_type));
        columns.map(|(at, (id, _))| (*id, self.footer().filters_of(at).map(bytes))).collect()
    }

    /// The row groups that may have a value within the bound, in a file that is sorted by this column, NULL first.
    /// `None` if zone maps do not follow that order. An older release, without filters, sorted in another way.
    pub fn search(&self, column: &Column, bound: &ValueBound) -> Option<Range<usize>> {
        let (at, _) = self.filters(column).filter(|_| !column.sql_type.arrow().is_floating())?;
        let groups = self.footer().get().row_groups.as_slice();
        let is_null = |group: &ArchivedFooterRowGroup| group.pages[at].null_count == group.rows;
        let end = bound.max.as_ref().map_or(groups.len(), |max| {
            groups.partition_point(|group| is_null(group) || group.pages[at].zone.reaches_down_to(max))
        });
        let start = bound.min.as_ref().map_or(0, |min| {
            groups[..end].partition_point(|group| is_null(group) || !group.pages[at].zone.reaches_up_to(min))
        });
        Some(start..end)
    }

    /// Whether the filters of a row group let a value of each sought column pass, and the number of bytes read.
    pub async fn may_have(
        &self,
        row_group: usize,
        schema: &TableSchema,
        sought: &IndexLookup,
    ) -> Result<(bool, u64), EngineError> {
        let mut bytes_read = 0;
        for predicate in &sought.columns {
            let column = &schema.columns[predicate.position];
            let Some((at, places)) = self.filters(column) else { continue };
            let place = PagePlace::of_bundle(&places[row_group], PageKind::Filter { row_group, column: column.id });
            let stored = self.load(vec![place], true).await?;
            bytes_read += stored.bytes_read;
            let (filter, zone) = (stored.get(place), &self.footer().get().row_groups[row_group].pages[at].zone);
            if !predicate.values.iter().any(|(hash, bound)| filter::may_have(filter, *hash) && zone.may_match(bound)) {
                return Ok((false, bytes_read));
            }
        }
        Ok((true, bytes_read))
    }

    /// Whether the zone maps and filters of a row group let all columns of some key pass.
    pub(crate) async fn may_have_key(
        &self,
        row_group: usize,
        columns: &[Column],
        points: &[ColumnPoints],
    ) -> Result<bool, EngineError> {
        let pages = &self.footer().get().row_groups[row_group].pages;
        let zoned = columns.iter().zip(points).filter_map(|(column, points)| {
            let at = self.position_of(column.id).filter(|at| self.footer().columns()[*at].1 == column.sql_type)?;
            Some((&pages[at].zone, points))
        });
        let zoned: Vec<_> = zoned.collect();
        let candidates = zoned.iter().map(|(zone, points)| (keys_in_zone(zone, points), &points.unbounded));
        let (inside, unbounded) = candidates
            .min_by_key(|(inside, unbounded)| inside.len() + unbounded.len())
            .unwrap_or((&points[0].sorted, &points[0].unbounded));
        let is_in_zones = |key: &&usize| zoned.iter().all(|(zone, points)| zone.may_match(&points.bounds[**key]));
        let mut keys = inside.iter().chain(unbounded).filter(is_in_zones).peekable();
        if keys.peek().is_none() {
            return Ok(false);
        }
        let filtered = columns.iter().zip(points).filter_map(|(column, points)| {
            let what = PageKind::Filter { row_group, column: column.id };
            Some((PagePlace::of_bundle(&self.filters(column)?.1[row_group], what), points))
        });
        let filtered: Vec<_> = filtered.collect();
        let stored = self.load(filtered.iter().map(|(place, _)| *place).collect(), true).await?;
        let filters: Vec<_> = filtered.into_iter().map(|(place, points)| (stored.get(place), &points.hashes)).collect();
        Ok(keys.any(|key| {
            filters.iter().all(|(bits, hashes)| hashes[*key].is_none_or(|hash| filter::may_have(bits, hash)))
        }))
    }

    /// The column's position in the file and its filters, unless the file has it as another type.
    fn filters(&self, column: &Column) -> Option<(usize, &[ArchivedFooterPlace])> {
        let at = self.position_of(column.id)?;
        let places = self.footer().filters_of(at)?;
        (self.footer().columns()[at].1.arrow() == column.sql_type.arrow()).then_some((at, places))
    }
}

/// The keys whose closed bounds overlap a zone.
fn keys_in_zone<'a>(zone: &ArchivedZoneMap, points: &'a ColumnPoints) -> &'a [usize] {
    let is_below = |key: &usize| points.bounds[*key].max.as_ref().is_some_and(|max| !zone.reaches_down_to(max));
    let is_reached = |key: &usize| points.bounds[*key].min.as_ref().is_some_and(|min| zone.reaches_up_to(min));
    let rest = &points.sorted[points.sorted.partition_point(is_below)..];
    &rest[..rest.partition_point(is_reached)]
}
