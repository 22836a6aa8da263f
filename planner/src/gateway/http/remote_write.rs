//! Prometheus remote write 1.0 as rows of one table: time, metric name, the other labels as jsonb, and value.
//! The messages declare only the fields that are read.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Builder, RecordBatch, StringBuilder, TimestampMillisecondBuilder};
use arrow::datatypes::{Field, Schema};
use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::nan::OneNan;
use meridian_proto::sqlstate::{
    CHARACTER_NOT_IN_REPERTOIRE, DUPLICATE_JSON_OBJECT_KEY_VALUE, INVALID_BINARY_REPRESENTATION, PROGRAM_LIMIT_EXCEEDED,
};
use meridian_proto::types::UTC;
use prost::Message;
use serde_json::map::Entry;
use serde_json::{Map, Value};

use super::points::{Group, Points, Protocol, Skipped, TIME};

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

/// Texts are read as bytes, since a bad one must cost only its series.
#[derive(Message)]
struct Label {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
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
        match labels_of(series.labels) {
            Ok(labels) => samples.push(number, labels, &series.samples)?,
            Err(error) if !series.samples.is_empty() => skipped.add(number, series.samples.len(), error),
            Err(_) => {}
        }
    }
    let groups = if samples.origins.is_empty() { Vec::new() } else { vec![samples.finish(table)?] };
    Ok(Points { protocol: Protocol::RemoteWrite, groups, skipped })
}

/// A label with an empty value is no label, as in Prometheus.
fn labels_of(labels: Vec<Label>) -> Result<Map<String, Value>, SqlError> {
    let text = |bytes| {
        let message = "a label has an invalid byte sequence for encoding \"UTF8\"";
        String::from_utf8(bytes).map_err(|_| SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, message))
    };
    let mut map = Map::new();
    for Label { name, value } in labels.into_iter().filter(|label| !label.value.is_empty()) {
        match map.entry(text(name)?) {
            Entry::Vacant(entry) => entry.insert(text(value)?.into()),
            Entry::Occupied(entry) => {
                return Err(SqlError::new(
                    DUPLICATE_JSON_OBJECT_KEY_VALUE,
                    format!("label \"{}\" is given twice", entry.key()),
                ));
            }
        };
    }
    Ok(map)
}

impl Samples {
    fn push(&mut self, number: usize, mut labels: Map<String, Value>, samples: &[Sample]) -> Result<(), SqlError> {
        let name = labels.remove(NAME_LABEL).unwrap_or_default();
        let (name, labels) = (name.as_str(), Value::Object(labels).to_string());
        self.bytes += samples.len() * (ROW_BYTES + name.map_or(0, str::len) + labels.len());
        if self.bytes > ROWS_BYTES_MAX {
            return Err(SqlError::new(
                PROGRAM_LIMIT_EXCEEDED,
                format!("the samples expand to more than {ROWS_BYTES_MAX} bytes"),
            ));
        }
        for sample in samples {
            self.times.append_value(sample.time_ms);
            self.names.append_option(name);
            self.labels.append_value(&labels);
            self.values.append_option((sample.value.to_bits() != STALE_BITS).then(|| sample.value.with_one_nan()));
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
        let rows = RecordBatch::try_new(Arc::new(schema), columns)?;
        Ok(Group { table, identity_count: rows.num_columns() - 1, rows, ids: Vec::new(), origins: self.origins })
    }
}
