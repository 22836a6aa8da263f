//! Prometheus remote write 1.0 as rows of one table: time, metric name, the other labels as jsonb, and value.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, Float64Builder, RecordBatch, StringArray, StringBuilder, TimestampMillisecondBuilder,
};
use arrow::datatypes::{Field, Schema};
use bytes::Bytes;
use meridian_pgtypes::write_json_string;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::nan::CanonicalNan;
use meridian_proto::sqlstate::{
    CHARACTER_NOT_IN_REPERTOIRE, DUPLICATE_JSON_OBJECT_KEY_VALUE, INVALID_BINARY_REPRESENTATION, PROGRAM_LIMIT_EXCEEDED,
};
use meridian_proto::types::UTC;
use serde_json::{Map, Value};

use super::points::{DecodedPoints, IngestProtocol, PointGroup, SkippedPoints, TIME};
use super::protobuf::{FieldReader, MalformedMessage, WireValue};
use super::series_cache::SeriesCache;

/// The column with the labels of a series.
pub const LABELS: &str = meridian_proto::chosen_slots::LABELS_COLUMN;
/// The NaN by which Prometheus marks the end of a series. It is stored as NULL, so that aggregates ignore it.
pub const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;
pub const NAME_LABEL: &str = "__name__";
/// Size of a request's rows, in which each sample repeats its labels.
const ROWS_BYTES_MAX: usize = 128 << 20;
/// Size of a row without its strings.
const ROW_BYTES: usize = 32;

// Field numbers of the messages `WriteRequest` and `TimeSeries`.
const REQUEST_SERIES: u64 = 1;
const SERIES_LABELS: u64 = 1;
const SERIES_SAMPLES: u64 = 2;
const SERIES_HISTOGRAMS: u64 = 4;

/// A name and a value. They are checked later, since a bad one must cost only its series.
type Label<'a> = (&'a [u8], &'a [u8]);

/// The series that is being read. All series of a request use the same buffers.
#[derive(Default)]
struct Series<'a> {
    /// The fields of the message from its first label to its last one.
    encoded_labels: &'a [u8],
    samples: Vec<Sample>,
    histogram_count: usize,
    labels: Vec<Label<'a>>,
    jsonb: String,
    /// The cached form of the labels: the length of the metric's name, that name, and the jsonb of the others.
    parsed: Vec<u8>,
}

#[derive(Default)]
struct Sample {
    value_bits: u64,
    time_ms: i64,
}

#[derive(Default)]
struct Samples {
    times: TimestampMillisecondBuilder,
    names: BinaryBuilder,
    labels: BinaryBuilder,
    values: Float64Builder,
    origins: Vec<usize>,
    bytes: usize,
}

pub fn decode(body: Bytes, table: String, cache: &SeriesCache) -> Result<DecodedPoints, SqlError> {
    let mut cache = cache.cursor(IngestProtocol::RemoteWrite);
    let (mut samples, mut skipped) = (Samples::default(), SkippedPoints::default());
    let (mut request, mut series, mut number) = (FieldReader(&body), Series::default(), 0);
    while let Some(message) = request.next_message(REQUEST_SERIES)? {
        number += 1;
        series.read(message)?;
        if series.histogram_count > 0 {
            skipped.add(number, series.histogram_count, SqlError::unsupported("native histograms are not supported"));
        }
        if series.samples.is_empty() {
            continue;
        }
        if !cache.get(series.encoded_labels, &mut series.parsed) {
            read_labels(series.encoded_labels, &mut series.labels)?;
            if let Err(error) = series.parse_labels() {
                skipped.add(number, series.samples.len(), error);
                continue;
            }
            cache.insert(series.encoded_labels, &series.parsed);
        }
        samples.push(number, &series)?;
    }
    let groups = if samples.origins.is_empty() { Vec::new() } else { vec![samples.finish(table, body)?] };
    Ok(DecodedPoints { protocol: IngestProtocol::RemoteWrite, groups, skipped })
}

/// The group for a table whose labels are text or json. There the spelling identifies a series, so it must never
/// change: no spaces, and the sender's order with the last label in the place of the metric's name.
pub fn with_labels_as_sent(group: &PointGroup) -> Result<PointGroup, SqlError> {
    let (mut request, mut labels, mut number) = (FieldReader(&group.request), Vec::new(), 0);
    let (mut spelled, mut origins) = (StringBuilder::new(), group.origins.iter().peekable());
    while let Some(message) = request.next_message(REQUEST_SERIES)? {
        number += 1;
        read_labels(message, &mut labels)?;
        if let Some(position) = labels.iter().position(|(name, _)| *name == NAME_LABEL.as_bytes()) {
            labels.swap_remove(position);
        }
        let member =
            |(name, value): &Label| (String::from_utf8_lossy(name).into(), String::from_utf8_lossy(value).into());
        let json = Value::Object(labels.iter().map(member).collect::<Map<_, _>>()).to_string();
        while origins.next_if_eq(&&number).is_some() {
            spelled.append_value(&json);
        }
    }
    let mut columns = group.rows.columns().to_vec();
    columns[group.rows.schema_ref().index_of(LABELS)?] = Arc::new(spelled.finish());
    Ok(PointGroup { rows: batch_of(columns, &SqlType::Json)?, ..group.clone() })
}

impl<'a> Series<'a> {
    fn read(&mut self, message: &'a [u8]) -> Result<(), MalformedMessage> {
        self.samples.clear();
        (self.encoded_labels, self.histogram_count) = (&[], 0);
        let (mut fields, mut start, mut labels_start) = (FieldReader(message), 0, None);
        while let Some(field) = fields.next_field()? {
            let end = message.len() - fields.0.len();
            match field {
                (SERIES_LABELS, WireValue::Bytes(_)) => {
                    self.encoded_labels = &message[*labels_start.get_or_insert(start)..end]
                }
                (SERIES_SAMPLES, WireValue::Bytes(sample)) => self.samples.push(read_sample(sample)?),
                (SERIES_HISTOGRAMS, WireValue::Bytes(_)) => self.histogram_count += 1,
                (SERIES_LABELS | SERIES_SAMPLES | SERIES_HISTOGRAMS, _) => return Err(MalformedMessage),
                _ => {}
            }
            start = end;
        }
        Ok(())
    }

    /// Fills `parsed` from `labels`. The jsonb has its normal form, so the table need not parse it.
    fn parse_labels(&mut self) -> Result<(), SqlError> {
        self.labels.sort_unstable_by_key(|(name, _)| (name.len(), *name));
        if let Some(pair) = self.labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            let message = format!("label \"{}\" is given twice", utf8(pair[0].0)?);
            return Err(SqlError::new(DUPLICATE_JSON_OBJECT_KEY_VALUE, message));
        }
        let (mut metric, mut separator) = ("", "");
        "{".clone_into(&mut self.jsonb);
        for (name, value) in &self.labels {
            let (name, value) = (utf8(name)?, utf8(value)?);
            if name == NAME_LABEL {
                metric = value;
                continue;
            }
            self.jsonb.push_str(std::mem::replace(&mut separator, ", "));
            write_json_string(name, &mut self.jsonb);
            self.jsonb.push_str(": ");
            write_json_string(value, &mut self.jsonb);
        }
        self.jsonb.push('}');
        self.parsed.clear();
        for part in [&metric.len().to_le_bytes(), metric.as_bytes(), self.jsonb.as_bytes()] {
            self.parsed.extend_from_slice(part);
        }
        Ok(())
    }

    fn name_and_labels(&self) -> (&[u8], &[u8]) {
        let (length, rest) = self.parsed.split_first_chunk().expect("the labels were parsed");
        rest.split_at(usize::from_le_bytes(*length))
    }
}

impl Samples {
    fn push(&mut self, number: usize, series: &Series) -> Result<(), SqlError> {
        let (name, labels) = series.name_and_labels();
        self.bytes += series.samples.len() * (ROW_BYTES + name.len() + labels.len());
        if self.bytes > ROWS_BYTES_MAX {
            return Err(SqlError::new(
                PROGRAM_LIMIT_EXCEEDED,
                format!("the samples expand to more than {ROWS_BYTES_MAX} bytes"),
            ));
        }
        for &Sample { value_bits, time_ms } in &series.samples {
            self.times.append_value(time_ms);
            self.names.append_option((!name.is_empty()).then_some(name));
            self.labels.append_value(labels);
            self.values.append_option((value_bits != STALE_BITS).then(|| f64::from_bits(value_bits).with_one_nan()));
            self.origins.push(number);
        }
        Ok(())
    }

    fn finish(mut self, table: String, request: Bytes) -> Result<PointGroup, SqlError> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(self.times.finish().with_timezone(UTC)),
            Arc::new(StringArray::try_from_binary(self.names.finish())?),
            Arc::new(StringArray::try_from_binary(self.labels.finish())?),
            Arc::new(self.values.finish()),
        ];
        let rows = batch_of(columns, &SqlType::Jsonb)?;
        Ok(PointGroup {
            table,
            identity_count: rows.num_columns() - 1,
            rows,
            ids: Vec::new(),
            origins: self.origins,
            request,
        })
    }
}

impl From<MalformedMessage> for SqlError {
    fn from(_: MalformedMessage) -> Self {
        Self::new(INVALID_BINARY_REPRESENTATION, "invalid remote write request: malformed protobuf message")
    }
}

fn batch_of(columns: Vec<ArrayRef>, labels_type: &SqlType) -> Result<RecordBatch, SqlError> {
    let schema = Schema::new(vec![
        Field::new(TIME, columns[0].data_type().clone(), false),
        SqlType::Text.field("name", true),
        labels_type.field(LABELS, true),
        SqlType::Float8.field("value", true),
    ]);
    Ok(RecordBatch::try_new(Arc::new(schema), columns)?)
}

/// A label with an empty value is no label, as in Prometheus.
fn read_labels<'a>(series: &'a [u8], labels: &mut Vec<Label<'a>>) -> Result<(), MalformedMessage> {
    labels.clear();
    let mut series = FieldReader(series);
    while let Some(message) = series.next_message(SERIES_LABELS)? {
        let (mut fields, mut label) = (FieldReader(message), Label::default());
        while let Some(field) = fields.next_field()? {
            match field {
                (1, WireValue::Bytes(name)) => label.0 = name,
                (2, WireValue::Bytes(value)) => label.1 = value,
                (1 | 2, _) => return Err(MalformedMessage),
                _ => {}
            }
        }
        if !label.1.is_empty() {
            labels.push(label);
        }
    }
    Ok(())
}

fn read_sample(message: &[u8]) -> Result<Sample, MalformedMessage> {
    let (mut fields, mut sample) = (FieldReader(message), Sample::default());
    while let Some(field) = fields.next_field()? {
        match field {
            (1, WireValue::Fixed64(bits)) => sample.value_bits = bits,
            (2, WireValue::Varint(time_ms)) => sample.time_ms = time_ms.cast_signed(),
            (1 | 2, _) => return Err(MalformedMessage),
            _ => {}
        }
    }
    Ok(sample)
}

fn utf8(bytes: &[u8]) -> Result<&str, SqlError> {
    let message = "a label has an invalid byte sequence for encoding \"UTF8\"";
    str::from_utf8(bytes).map_err(|_| SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, message))
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::TimestampMillisecondType;
    use meridian_pgtypes::FormatSettings;
    use prost::encoding::{bytes, double, int64};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use meridian_planner_files::import::from_strings;

    fn field(number: u32, contents: impl Into<Vec<u8>>) -> Vec<u8> {
        let mut encoded = Vec::new();
        bytes::encode(number, &contents.into(), &mut encoded);
        encoded
    }

    fn series(labels: &[(&str, &str)], time_ms: i64) -> Vec<u8> {
        let mut sample = Vec::new();
        double::encode(1, &1.5, &mut sample);
        int64::encode(2, &time_ms, &mut sample);
        let labels = labels.iter().flat_map(|(name, value)| field(1, [field(1, *name), field(2, *value)].concat()));
        field(1, labels.chain(field(2, sample)).chain(field(3, "exemplar")).collect::<Vec<_>>())
    }

    fn request() -> Vec<u8> {
        let labels = [(NAME_LABEL, "up"), ("aa", "\"\\\n\u{1}é"), ("b", "1"), ("c", "2"), ("empty", "")];
        [series(&labels, -5), series(&[("a", "1"), ("a", "2")], 0), series(&[], 0), series(&labels, 1 << 40)].concat()
    }

    #[test]
    fn labels_have_the_normal_form_of_jsonb_or_the_senders_order() {
        let points = decode(request().into(), String::new(), &SeriesCache::new(1 << 20)).unwrap();
        let (group, as_sent) = (&points.groups[0], with_labels_as_sent(&points.groups[0]).unwrap().rows);
        assert_eq!((points.skipped.count, &group.origins[..]), (1, &[1, 3, 4][..]));
        assert_eq!(group.rows[TIME].as_primitive::<TimestampMillisecondType>().values(), &[-5, 0, 1 << 40]);
        assert_eq!(Vec::from_iter(group.rows["name"].as_string::<i32>()), [Some("up"), None, Some("up")]);
        assert_eq!(as_sent[LABELS].as_string::<i32>().value(2), r#"{"c":"2","aa":"\"\\\n\u0001é","b":"1"}"#);
        assert_eq!(
            &from_strings(&as_sent[LABELS], &SqlType::Jsonb, &FormatSettings::default()).unwrap(),
            &group.rows[LABELS]
        );
    }

    #[test]
    fn damaged_requests_are_read_alike_with_and_without_the_cache() {
        let (mut random, caches) = (StdRng::seed_from_u64(1), [0, 1 << 20].map(SeriesCache::new));
        for _ in 0..2000 {
            let mut body = request();
            let position = random.random_range(0..body.len());
            body[position] = random.random();
            let [uncached, cached] = caches.each_ref().map(|cache| {
                let mut points = decode(body.clone().into(), String::new(), cache).ok()?;
                Some((points.skipped.count, points.groups.pop().map(|group| group.rows)))
            });
            assert_eq!(uncached, cached, "{body:?}");
        }
    }
}
