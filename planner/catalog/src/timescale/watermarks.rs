//! The view of the watermarks of continuous aggregates.

use datafusion::scalar::ScalarValue;
use meridian_proto::SqlType::{self, Int8, Text, Timestamptz};
use meridian_proto::TimeUs;

use crate::continuous::ResolvedAggregate;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, optional_time, text};

pub(super) fn watermark_columns() -> Vec<(&'static str, SqlType)> {
    vec![("view_schema", Text), ("view_name", Text), ("watermark", Timestamptz), ("watermark_integer", Int8)]
}

/// An aggregate without stored buckets has no watermark.
pub(super) fn watermark_rows(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let row = |ResolvedAggregate { object, continuous, materialization, .. }| {
        let buckets =
            materialization.hypertable().and_then(|hypertable| materialization.schema.column(hypertable.time_column));
        let is_integer = buckets.is_some_and(|column| column.sql_type.arrow().is_integer());
        let watermark =
            Some(continuous.refresh_state.watermark).filter(|at| *at != TimeUs::NEG_INFINITY).map(|at| at.0);
        vec![
            text(&object.namespace),
            text(&object.name),
            optional_time(watermark.filter(|_| !is_integer)),
            ScalarValue::Int64(watermark.filter(|_| is_integer)),
        ]
    };
    catalog.objects().iter().filter_map(|object| catalog.aggregate_of(object)).map(row).collect()
}
