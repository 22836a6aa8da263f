//! Prometheus remote read of the table that remote write fills, answered with samples. The SQL has the names and the
//! values of labels only as parameters. The messages have the field numbers of `remote.proto` of Prometheus.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Float64Type, TimestampMicrosecondType};
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_files::export;
use meridian_proto::sqlstate::{
    INTERNAL_ERROR, INVALID_BINARY_REPRESENTATION, PROGRAM_LIMIT_EXCEEDED, UNDEFINED_TABLE,
};
use meridian_proto::types::UTC;
use prost::Message;
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;

use super::buckets::InfluxBucket;
use super::label_pattern;
use super::points::IngestProtocol;
use super::remote_write::{NAME_LABEL, STALE_BITS};
use crate::call::load::qualified;
use crate::call::{AuthenticatedCaller, CallSession};

/// Memory of a sample until the answer is sent: 16 bytes as a value, 18 encoded, and at most as many compressed.
const SAMPLE_BYTES: usize = 52;
/// Copies of a series' labels that exist at once: the key, the parsed labels, and both forms of the answer.
const LABEL_COPIES: usize = 4;
/// The times of the years 1 to 9999. Prometheus asks for open ranges with times that no timestamp holds.
const TIME_MIN_MS: i64 = -62_135_596_800_000;
const TIME_MAX_MS: i64 = 253_402_300_799_999;

// Values of `LabelMatcher.kind`, and of `ReadRequest.accepted_types`.
const EQUAL: i32 = 0;
const NOT_EQUAL: i32 = 1;
const MATCHES: i32 = 2;
const NOT_MATCHES: i32 = 3;
const SAMPLES: i32 = 0;

#[derive(Message)]
struct ReadRequest {
    #[prost(message, repeated, tag = "1")]
    queries: Vec<Selector>,
    #[prost(int32, repeated, tag = "2")]
    accepted_types: Vec<i32>,
}

/// Both ends are inclusive.
#[derive(Message)]
struct Selector {
    #[prost(int64, tag = "1")]
    start_ms: i64,
    #[prost(int64, tag = "2")]
    end_ms: i64,
    #[prost(message, repeated, tag = "3")]
    matchers: Vec<LabelMatcher>,
}

#[derive(Message)]
struct LabelMatcher {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    value: String,
}

#[derive(Message)]
struct ReadResponse {
    #[prost(message, repeated, tag = "1")]
    results: Vec<SelectorResult>,
}

#[derive(Message)]
struct SelectorResult {
    #[prost(message, repeated, tag = "1")]
    series: Vec<TimeSeries>,
}

#[derive(Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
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
    /// The bits of a double. As a double, a negative zero would count as the default and be left out.
    #[prost(fixed64, tag = "1")]
    value_bits: u64,
    #[prost(int64, tag = "2")]
    time_ms: i64,
}

/// The conditions of a query so far, with the values of their parameters.
#[derive(Clone, Default)]
struct Filter {
    conditions: Vec<String>,
    parameters: Vec<ScalarValue>,
}

/// The samples of a selector so far, by the metric's name and the jsonb of the other labels.
#[derive(Default)]
struct SeriesCollector {
    samples: HashMap<(String, String), Vec<Sample>>,
}

/// One request with the memory that its answer needs so far.
struct SampleReader<'a> {
    call: &'a mut CallSession,
    caller: &'a AuthenticatedCaller,
    table: String,
    held_bytes: usize,
}

/// The compressed answer to a request. A table that remote write has not created yet has no series.
pub async fn answer(
    caller: Arc<AuthenticatedCaller>,
    bucket: InfluxBucket,
    table: String,
    body: &[u8],
) -> Result<Vec<u8>, SqlError> {
    let ReadRequest { queries, accepted_types } = ReadRequest::decode(body).map_err(invalid_request)?;
    if !accepted_types.is_empty() && !accepted_types.contains(&SAMPLES) {
        return Err(SqlError::unsupported("remote read answers only with samples, not with streamed chunks"));
    }
    let reader = Arc::clone(&caller);
    let response = Arc::clone(&caller)
        .run(|call| Box::pin(async move { read_all(call, &reader, &bucket, &table, &queries).await }))
        .await?;
    let compress = move || snap::raw::Encoder::new().compress_vec(&response.encode_to_vec());
    spawn_blocking(compress).await.map_err(internal)?.map_err(internal)
}

async fn read_all(
    call: &mut CallSession,
    caller: &AuthenticatedCaller,
    bucket: &InfluxBucket,
    table: &str,
    selectors: &[Selector],
) -> Result<ReadResponse, SqlError> {
    let view = call.newest_catalog().await?;
    let routes = bucket.route_measurements(&view, &call.permit.role, IngestProtocol::RemoteWrite, [table].into());
    let route = &routes[table];
    let mut reader = SampleReader { call, caller, table: qualified(&route.name)?, held_bytes: 0 };
    let mut results = Vec::new();
    for selector in selectors {
        // The table of another bucket has none of this one's samples.
        let series = if route.taken.is_some() { Ok(Vec::new()) } else { reader.series(selector).await };
        let series =
            series.or_else(|error| if error.sqlstate == UNDEFINED_TABLE { Ok(Vec::new()) } else { Err(error) });
        results.push(SelectorResult { series: series? });
    }
    Ok(ReadResponse { results })
}

impl SampleReader<'_> {
    async fn series(&mut self, selector: &Selector) -> Result<Vec<TimeSeries>, SqlError> {
        let Filter { conditions, parameters } = self.filter(selector).await?;
        let sql = format!(
            "SELECT name::text, labels::jsonb::text, time::timestamptz, value::float8 FROM {} WHERE {}",
            self.table,
            conditions.join(" AND ")
        );
        let StatementOutcome::Rows { columns, mut rows, .. } = self.call.start(&sql, parameters).await? else {
            return Err(internal("a query returned no result"));
        };
        let (schema, mut collector) = (export::schema(&columns), SeriesCollector::default());
        while let Some(batch) = rows.try_next().await? {
            self.held_bytes += collector.add(&export::batch(&batch, &columns, &schema)?);
            self.caller.hold(self.held_bytes).await.map_err(too_many_samples)?;
        }
        Ok(collector.finish())
    }

    /// Patterns come last, so that the other matchers narrow their searches.
    async fn filter(&mut self, selector: &Selector) -> Result<Filter, SqlError> {
        let mut filter = Filter::default();
        let time = |ms: i64| ScalarValue::TimestampMicrosecond(Some(ms * 1000), Some(UTC.into()));
        let [start_ms, end_ms] = [selector.start_ms, selector.end_ms].map(|ms| ms.clamp(TIME_MIN_MS, TIME_MAX_MS));
        let (start, end) = (filter.parameter(time(start_ms)), filter.parameter(time(end_ms + 1)));
        filter.conditions.push(format!("time >= {start} AND time < {end}"));
        let (plain, patterns): (Vec<_>, Vec<_>) =
            selector.matchers.iter().partition(|matcher| [EQUAL, NOT_EQUAL].contains(&matcher.kind));
        for LabelMatcher { kind, name, value } in plain {
            let label = filter.label(name, *kind == NOT_EQUAL || value.is_empty());
            let (operator, value) = (if *kind == EQUAL { "=" } else { "<>" }, filter.parameter(value.as_str().into()));
            filter.conditions.push(format!("{label} {operator} {value}"));
        }
        for matcher in patterns {
            let values = self.matching_values(matcher, filter.clone()).await?;
            let label = filter.label(&matcher.name, values.contains(&"".into()));
            let values = filter.parameter(ScalarValue::List(ScalarValue::new_list_nullable(&values, &DataType::Utf8)));
            filter.conditions.push(format!("{label} = ANY ({values})"));
        }
        Ok(filter)
    }

    /// The values of a label that satisfy a pattern. They are matched here, since SQL's patterns are not those of RE2.
    async fn matching_values(
        &mut self,
        matcher: &LabelMatcher,
        mut filter: Filter,
    ) -> Result<Vec<ScalarValue>, SqlError> {
        if ![MATCHES, NOT_MATCHES].contains(&matcher.kind) {
            return Err(invalid_request(format!("matcher type {} is unknown", matcher.kind)));
        }
        let pattern = label_pattern::compile(&matcher.value)?;
        let label = filter.label(&matcher.name, true);
        let sql = format!("SELECT DISTINCT {label} FROM {} WHERE {}", self.table, filter.conditions.join(" AND "));
        let found = self.call.fetch(&sql, filter.parameters).await?;
        let values = found.column(0).as_string::<i32>().iter().flatten();
        Ok(values.filter(|value| pattern.is_match(value) == (matcher.kind == MATCHES)).map(Into::into).collect())
    }
}

impl Filter {
    fn parameter(&mut self, value: ScalarValue) -> String {
        self.parameters.push(value);
        format!("${}", self.parameters.len())
    }

    /// A label's value. A missing label counts as empty, which costs the pruning of chunks by the metric's name.
    fn label(&mut self, name: &str, may_be_missing: bool) -> String {
        let value = match name {
            NAME_LABEL => "name".to_owned(),
            _ => format!("(labels::jsonb ->> {})", self.parameter(name.into())),
        };
        if may_be_missing { format!("coalesce({value}, '')") } else { value }
    }
}

impl SeriesCollector {
    /// Returns the memory that the rows add to the answer.
    fn add(&mut self, rows: &RecordBatch) -> usize {
        let [names, labels] = [0, 1].map(|column| rows.column(column).as_string::<i32>());
        let times = rows.column(2).as_primitive::<TimestampMicrosecondType>().values();
        let values = rows.column(3).as_primitive::<Float64Type>();
        let (mut key, mut bytes) = ((String::new(), String::new()), rows.num_rows() * SAMPLE_BYTES);
        for (((name, labels), time), value) in names.iter().zip(labels).zip(times).zip(values) {
            name.unwrap_or_default().clone_into(&mut key.0);
            labels.unwrap_or_default().clone_into(&mut key.1);
            let sample = Sample { value_bits: value.map_or(STALE_BITS, f64::to_bits), time_ms: time.div_euclid(1000) };
            if let Some(samples) = self.samples.get_mut(&key) {
                samples.push(sample);
            } else {
                bytes += LABEL_COPIES * (key.0.len() + key.1.len());
                self.samples.insert(key.clone(), vec![sample]);
            }
        }
        bytes
    }

    /// Prometheus needs series and labels in order, and one sample for each millisecond.
    fn finish(self) -> Vec<TimeSeries> {
        let mut sorted = BTreeMap::<_, Vec<Sample>>::new();
        for ((name, labels), samples) in self.samples {
            sorted.entry(label_set(name, &labels)).or_default().extend(samples);
        }
        let series = |(labels, mut samples): (BTreeMap<String, String>, Vec<Sample>)| {
            samples.sort_unstable_by_key(|sample| (sample.time_ms, sample.value_bits));
            samples.dedup_by_key(|sample| sample.time_ms);
            TimeSeries { labels: labels.into_iter().map(|(name, value)| Label { name, value }).collect(), samples }
        };
        sorted.into_iter().map(series).collect()
    }
}

/// Rows that SQL has inserted may have labels that are null, empty or no strings.
fn label_set(name: String, jsonb: &str) -> BTreeMap<String, String> {
    let label = |(name, value): (String, Value)| match value {
        Value::Null => (name, String::new()),
        Value::String(value) => (name, value),
        other => (name, other.to_string()),
    };
    let stored: Map<String, Value> = serde_json::from_str(jsonb).unwrap_or_default();
    let mut labels: BTreeMap<_, _> = stored.into_iter().map(label).collect();
    labels.insert(NAME_LABEL.to_owned(), name);
    labels.retain(|_, value| !value.is_empty());
    labels
}

fn too_many_samples(error: SqlError) -> SqlError {
    if error.sqlstate != PROGRAM_LIMIT_EXCEEDED {
        return error;
    }
    SqlError::new(PROGRAM_LIMIT_EXCEEDED, "the samples do not fit the access node's memory for messages")
        .with_hint("Select fewer series or a shorter time, or aggregate in SQL.")
}

fn invalid_request(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(INVALID_BINARY_REPRESENTATION, format!("invalid remote read request: {cause}"))
}

fn internal(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(INTERNAL_ERROR, format!("could not answer a remote read: {cause}"))
}
