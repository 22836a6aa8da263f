//! Facts about a row group that its zone maps prove: whether all rows lie within a bound, and exact least and greatest
//! values. The ends of a zone may lie beyond the values, so an end counts only where it surely is a value.

use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ColumnId, SqlType};
use rkyv::option::ArchivedOption;

use super::footer::{ArchivedFooterPage, ArchivedFooterRowGroup};
use super::missing::missing_zone;
use super::reader::SegmentReader;
use super::zone::{ArchivedZoneMap, ZONE_BYTES_MAX};
use crate::disk::DiskFile;
use crate::scan::{ValueBound, ZoneValue};
use crate::statistics::{ColumnStatistics, KnownValue, RowSetStatistics};

/// An end of a numeric's zone that is shorter than this surely is a value. A truncated end loses the bytes at its end
/// that cannot be incremented, of which a numeric has at most four.
const NUMERIC_BYTES_SURE: usize = ZONE_BYTES_MAX - 4;

/// The zone maps of one row group.
pub struct ZoneStatistics<'a> {
    columns: &'a [(ColumnId, SqlType)],
    group: &'a ArchivedFooterRowGroup,
}

impl<F: DiskFile> SegmentReader<F> {
    /// Statistics of a row group, whose number comes from this reader.
    pub fn statistics(&self, row_group: usize) -> ZoneStatistics<'_> {
        let footer = self.footer();
        ZoneStatistics { columns: footer.columns(), group: &footer.get().row_groups[row_group] }
    }

    /// Columns by which the rows are sorted before time.
    pub fn segment_by(&self) -> Vec<ColumnId> {
        self.footer().get().segment_by.iter().map(|id| ColumnId(id.to_native())).collect()
    }
}

impl ZoneStatistics<'_> {
    /// Whether every row surely lies within the bound.
    #[must_use]
    pub fn is_within(&self, schema: &TableSchema, bound: &ValueBound) -> bool {
        if bound.min.is_none() && bound.max.is_none() {
            return true;
        }
        let Some(column) = schema.columns.get(bound.column) else { return false };
        if self.lacks(column) {
            return missing_zone(column, |zone| is_within(zone, bound)).unwrap_or(false);
        }
        self.page(column).is_some_and(|page| page.null_count == 0 && is_within(&page.zone, bound))
    }

    /// Whether the column was added after the file was written.
    fn lacks(&self, column: &Column) -> bool {
        self.columns.iter().all(|(id, _)| *id != column.id)
    }

    /// The column's page; `None` when the file has no such column, or has it as another type.
    fn page(&self, column: &Column) -> Option<&ArchivedFooterPage> {
        let at = self.columns.iter().position(|(id, _)| *id == column.id)?;
        (self.columns[at].1 == column.sql_type).then(|| &self.group.pages[at])
    }
}

impl RowSetStatistics for ZoneStatistics<'_> {
    fn rows(&self) -> u64 {
        self.group.rows.to_native().into()
    }

    fn column(&self, column: &Column) -> Option<ColumnStatistics> {
        let rows = self.rows();
        let all_null =
            || ColumnStatistics { nulls: rows, min: KnownValue::Null, max: KnownValue::Null, ..Default::default() };
        if self.lacks(column) {
            let known = missing_zone(column, |zone| extremes(zone, &column.sql_type));
            return Some(known.map_or_else(all_null, |(min, max)| ColumnStatistics { min, max, ..Default::default() }));
        }
        let page = self.page(column)?;
        let nulls = page.null_count.to_native().into();
        if nulls == rows {
            return Some(all_null());
        }
        let (min, max) = extremes(&page.zone, &column.sql_type);
        Some(ColumnStatistics { nulls, min, max, ..Default::default() })
    }
}

fn is_within(zone: &ArchivedZoneMap, bound: &ValueBound) -> bool {
    macro_rules! within {
        ($variant:ident, $low:expr, $high:expr) => {{
            let above = match &bound.min {
                None => true,
                Some(ZoneValue::$variant(min)) => *min <= $low,
                Some(_) => false,
            };
            let below = match &bound.max {
                None => true,
                Some(ZoneValue::$variant(max)) => $high <= *max,
                Some(_) => false,
            };
            above && below
        }};
    }
    match zone {
        ArchivedZoneMap::Int { min, max } => within!(Int, min.to_native(), max.to_native()),
        ArchivedZoneMap::Float { min, max, nan: false } => within!(Float, min.to_native(), max.to_native()),
        ArchivedZoneMap::Decimal { min, max } => within!(Decimal, min.to_native(), max.to_native()),
        ArchivedZoneMap::Bytes { min, max: ArchivedOption::Some(max) } => {
            let above = match &bound.min {
                None => true,
                Some(ZoneValue::Bytes(low)) => low.as_slice() <= min.as_slice(),
                Some(_) => false,
            };
            let below = match &bound.max {
                None => true,
                Some(ZoneValue::Bytes(high)) => max.as_slice() <= high.as_slice(),
                Some(_) => false,
            };
            above && below
        }
        ArchivedZoneMap::Float { .. }
        | ArchivedZoneMap::Bytes { max: ArchivedOption::None, .. }
        | ArchivedZoneMap::Unknown => false,
    }
}

/// Least and greatest value, where the ends of the zone surely are values.
fn extremes(zone: &ArchivedZoneMap, sql_type: &SqlType) -> (KnownValue, KnownValue) {
    let int = |value: i64| KnownValue::Value(ZoneValue::Int(value));
    // A zone has the sign of whichever zero came first, which may not be the one that SQL's order wants.
    let float =
        |value: f64| if value == 0.0 { KnownValue::Unknown } else { KnownValue::Value(ZoneValue::Float(value)) };
    let text = |value: &[u8]| {
        if value.len() < ZONE_BYTES_MAX {
            KnownValue::Value(ZoneValue::Bytes(value.to_vec()))
        } else {
            KnownValue::Unknown
        }
    };
    let numeric = |value: &[u8]| if value.len() < NUMERIC_BYTES_SURE { text(value) } else { KnownValue::Unknown };
    match (zone, sql_type) {
        (_, SqlType::Bool) => (KnownValue::Unknown, KnownValue::Unknown),
        (ArchivedZoneMap::Int { min, max }, _) => (int(min.to_native()), int(max.to_native())),
        (ArchivedZoneMap::Decimal { min, max }, _) => {
            let decimal = |value: i128| KnownValue::Value(ZoneValue::Decimal(value));
            (decimal(min.to_native()), decimal(max.to_native()))
        }
        (ArchivedZoneMap::Float { min, max, nan: false }, _) => (float(min.to_native()), float(max.to_native())),
        // A text has no byte that cannot be incremented, so a truncated end always has its full length.
        (ArchivedZoneMap::Bytes { min, max: ArchivedOption::Some(max) }, SqlType::Text | SqlType::Varchar(_)) => {
            (text(min), text(max))
        }
        (ArchivedZoneMap::Bytes { min, max: ArchivedOption::Some(max) }, SqlType::Numeric(None)) => {
            (numeric(min), numeric(max))
        }
        _ => (KnownValue::Unknown, KnownValue::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::super::zone::ZoneMap;
    use super::*;

    fn with_zone<T>(zone: &ZoneMap, look: impl FnOnce(&ArchivedZoneMap) -> T) -> T {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(zone).unwrap();
        look(rkyv::access::<ArchivedZoneMap, rkyv::rancor::Error>(&bytes).unwrap())
    }

    fn check_within(zone: &ZoneMap, min: Option<ZoneValue>, max: Option<ZoneValue>, expected: bool) {
        let bound = ValueBound { column: 0, min, max };
        assert_eq!(with_zone(zone, |zone| is_within(zone, &bound)), expected, "{zone:?} in {bound:?}");
    }

    #[test]
    fn a_zone_lies_within_a_bound_when_both_ends_do() {
        let int = |value| Some(ZoneValue::Int(value));
        let zone = ZoneMap::Int { min: 3, max: 9 };
        check_within(&zone, int(3), int(9), true);
        check_within(&zone, int(4), None, false);
        check_within(&zone, None, int(8), false);
        check_within(&zone, Some(ZoneValue::Float(0.0)), None, false);
        check_within(&ZoneMap::Float { min: 1.0, max: 2.0, nan: true }, Some(ZoneValue::Float(0.0)), None, false);
        check_within(&ZoneMap::Float { min: 1.0, max: 2.0, nan: false }, Some(ZoneValue::Float(f64::NAN)), None, false);
        let bytes = |value: &str| Some(ZoneValue::Bytes(value.as_bytes().to_vec()));
        check_within(&ZoneMap::of_bytes(b"a", b"c"), bytes("a"), bytes("c"), true);
        check_within(&ZoneMap::of_bytes(b"a", &[b'x'; 40]), bytes("a"), bytes(&"x".repeat(40)), false);
        check_within(&ZoneMap::Unknown, int(3), None, false);
    }

    #[test]
    fn min_and_max_are_reported_only_if_exact() {
        let check = |zone: &ZoneMap, sql_type: &SqlType, expected: (KnownValue, KnownValue)| {
            assert_eq!(with_zone(zone, |zone| extremes(zone, sql_type)), expected, "{zone:?}");
        };
        let unknown = || (KnownValue::Unknown, KnownValue::Unknown);
        let int = |value| KnownValue::Value(ZoneValue::Int(value));
        check(&ZoneMap::Int { min: 3, max: 9 }, &SqlType::Int4, (int(3), int(9)));
        check(&ZoneMap::Int { min: 0, max: 1 }, &SqlType::Bool, unknown());
        let decimal = |value| KnownValue::Value(ZoneValue::Decimal(value));
        let numeric = SqlType::Numeric(Some((12, 2)));
        check(&ZoneMap::Decimal { min: -150, max: 1 << 70 }, &numeric, (decimal(-150), decimal(1 << 70)));
        let five = KnownValue::Value(ZoneValue::Float(5.0));
        check(&ZoneMap::Float { min: 0.0, max: 5.0, nan: false }, &SqlType::Float8, (KnownValue::Unknown, five));
        check(&ZoneMap::Float { min: 0.0, max: 5.0, nan: true }, &SqlType::Float8, unknown());
        let text = |text: &str| KnownValue::Value(ZoneValue::Bytes(text.as_bytes().to_vec()));
        check(&ZoneMap::of_bytes(b"a", &[b'x'; 40]), &SqlType::Text, (text("a"), KnownValue::Unknown));
        check(&ZoneMap::of_bytes(b"a", &[b'x'; 32]), &SqlType::Text, (text("a"), KnownValue::Unknown));
        check(&ZoneMap::of_bytes(b"a", b"b"), &SqlType::Char(3), unknown());
        check(&ZoneMap::of_bytes(b"a", b"b"), &SqlType::Numeric(None), (text("a"), text("b")));
        check(
            &ZoneMap::of_bytes(b"a", &[[b'x'; 28], [0xff; 28]].concat()),
            &SqlType::Numeric(None),
            (text("a"), KnownValue::Unknown),
        );
    }
}
