//! Prometheus remote write 1.0 as rows of one table: time, metric name, the other labels as jsonb, and value.
//! The messages declare only the fields that are read.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Builder, RecordBatch, StringBuilder, TimestampMillisecondBuilder};
use arrow::datatypes::{Field, Schema};
use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INVALID_BINARY_REPRESENTATION, PROGRAM_LIMIT_EXCEEDED};
use meridian_proto::types::UTC;
use prost::Message;
use serde_json::{Map, Value};

use super::points::{Group, Points, Skipped, TIME};

/// The NaN by which Prometheus marks the end of a series. It is stored as NULL, so that aggregates ignore it.
const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;
const NAME_LABEL: &str = "__name__";
/// Size of a request's rows, in which each sample repeats its labels.
const ROWS_BYTES_MAX: usize = 128 << 20;
/// Size of a row without its texts.
const ROW_BYTES: usize = 32;

#[derive(Message)]
struct WriteRequest {
    /// Encoded [`Series`], which are decoded one at a time.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    series: Vec<Bytes>,
}

#[derive(Message)]
struct Series {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    histograms: Vec<()>,
}

#[derive(Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    time_ms: i64,
}

#[derive(Default)]
struct Samples {
    times: TimestampMillisecondBuilder,
    names: StringBuilder,
    labels: StringBuilder,
    values: Float64Builder,
    origins: Vec<usize>,
    bytes: usize,
}

pub fn decode(body: Bytes, table: String) -> Result<Points, SqlError> {
    let invalid =
        |error| SqlError::new(INVALID_BINARY_REPRESENTATION, format!("invalid remote write request: {error}"));
    let (mut samples, mut skipped) = (Samples::default(), Skipped::default());
    for (number, series) in (1..).zip(WriteRequest::decode(body).map_err(invalid)?.series) {
        let series = Series::decode(series).map_err(invalid)?;
        if !series.histograms.is_empty() {
            skipped.add(number, series.histograms.len(), SqlError::unsupported("native histograms are not supported"));
        }
        samples.push(number, series)?;
    }
    let groups = if samples.origins.is_empty() { Vec::new() } else { vec![samples.finish(table)?] };
    Ok(Points { groups, skipped })
}

impl Samples {
    fn push(&mut self, number: usize, series: Series) -> Result<(), SqlError> {
        let mut labels: Map<_, _> = series.labels.into_iter().map(|label| (label.name, label.value.into())).collect();
        let name = labels.remove(NAME_LABEL).unwrap_or_default();
        let (name, labels) = (name.as_str(), Value::Object(labels).to_string());
        self.bytes += series.samples.len() * (ROW_BYTES + name.map_or(0, str::len) + labels.len());
        if self.bytes > ROWS_BYTES_MAX {
            return Err(SqlError::new(
                PROGRAM_LIMIT_EXCEEDED,
                format!("the samples expand to more than {ROWS_BYTES_MAX} bytes"),
            ));
        }
        for sample in series.samples {
            self.times.append_value(sample.time_ms);
            self.names.append_option(name);
            self.labels.append_value(&labels);
            self.values.append_option(Some(sample.value).filter(|value| value.to_bits() != STALE_BITS));
            self.origins.push(number);
        }
        Ok(())
    }

    fn finish(mut self, table: String) -> Result<Group, SqlError> {
        let times: ArrayRef = Arc::new(self.times.finish().with_timezone(UTC));
        let schema = Schema::new(vec![
            Field::new(TIME, times.data_type().clone(), false),
            SqlType::Text.field("name", true),
            SqlType::Jsonb.field("labels", true),
            SqlType::Float8.field("value", true),
        ]);
        let columns =
            vec![times, Arc::new(self.names.finish()), Arc::new(self.labels.finish()), Arc::new(self.values.finish())];
        Ok(Group { table, rows: RecordBatch::try_new(Arc::new(schema), columns)?, origins: self.origins })
    }
}
