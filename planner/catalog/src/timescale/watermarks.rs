//! The view of the watermarks of continuous aggregates.

use datafusion::scalar::ScalarValue;
use meridian_proto::SqlType::{self, Int8, Text, Timestamptz};
use meridian_proto::TimeUs;

use crate::continuous::Aggregate;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{Row, optional_time, text};

pub(super) fn watermark_columns() -> Vec<(&'static str, SqlType)> {
    vec![("view_schema", Text), ("view_name", Text), ("watermark", Timestamptz), ("watermark_integer", Int8)]
}

/// An aggregate without stored buckets has no watermark.
pub(super) fn watermark_rows(catalog: &StatementCatalog) -> Vec<Row> {
    let row = |Aggregate { object, continuous, materialization, .. }| {
        let buckets = materialization.hypertable().and_then(|of| materialization.schema.column(of.time_column));
        let is_integer = buckets.is_some_and(|column| column.sql_type.arrow().is_integer());
        let watermark = Some(continuous.progress.watermark).filter(|at| *at != TimeUs::NEG_INFINITY).map(|at| at.0);
        vec![
            text(&object.namespace),
            text(&object.name),
            optional_time(watermark.filter(|_| !is_integer)),
            ScalarValue::Int64(watermark.filter(|_| is_integer)),
        ]
    };
    catalog.objects().iter().filter_map(|object| catalog.aggregate_of(object)).map(row).collect()
}
