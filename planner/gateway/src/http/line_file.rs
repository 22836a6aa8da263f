//! Files of line protocol for `meridian load`, as rows for the tables that ingest makes of such points. A file is read
//! twice: for the columns of its measurements, and for their rows. Unlike ingest, a load skips no bad line.

use std::collections::HashMap;
use std::io::{BufRead, Read, Write};

use arrow::temporal_conversions::timestamp_us_to_datetime;
use meridian_planner_base::error::SqlError;
use meridian_planner_files::load::{EpochUnit, InputFile, LoadOptions, quoted, write_escaped};
use meridian_proto::SqlType;
use meridian_proto::chosen_slots::SERIES_COLUMN as SERIES;
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;

use super::layout::{NANOS, create_line_table, shortened};
use super::line_protocol::likely_unit_ns;
use super::lines::{FieldValue, LineParser, ParsedLine};
use super::points::TIME;
use super::series_cache::SeriesCache;

const BLOCK_BYTES: usize = 1 << 20;
/// Size of a line beyond which an unclosed quote is likelier than a long string.
const LINE_BYTES_MAX: usize = 64 << 20;
/// Size of the rows of all measurements that are held before they are sent.
const HELD_BYTES_MAX: usize = 16 << 20;
const CACHE_BYTES: usize = 64 << 20;
/// PostgreSQL's limit for a table, without the three columns that every table of points has.
const KEYS_MAX: usize = 1597;

/// A file whose lines were all seen.
pub struct LineFile {
    input: InputFile,
    /// `None` if the size of the timestamps tells their unit.
    unit_ns: Option<i64>,
    pub measurements: Vec<Measurement>,
    positions: HashMap<String, usize>,
}

#[derive(Default)]
pub struct Measurement {
    pub table: String,
    pub line_count: u64,
    /// The database and retention policy that an export names for it.
    bucket: Bucket,
    tags: KeyList,
    fields: KeyList,
    kinds: Vec<FieldKinds>,
}

/// A column of the rows that [`LineFile::write_rows`] makes.
pub struct PointColumn {
    pub name: String,
    pub sql_type: SqlType,
    pub role: PointRole,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PointRole {
    /// The time or a tag.
    Identity,
    Field,
    /// `_series` or `_nanos`, which a table need not have.
    Key,
}

type Bucket = [String; 2];

/// Keys in the order of their first appearance.
#[derive(Default)]
struct KeyList {
    keys: Vec<String>,
    positions: HashMap<String, usize>,
}

/// The kinds of values that a field has. InfluxDB lets them differ between its shards.
#[derive(Clone, Copy, Default)]
struct FieldKinds {
    has_integers: bool,
    has_unsigned: bool,
    /// Integers that a float8 would round.
    has_wide_integers: bool,
    has_floats: bool,
    has_strings: bool,
    has_booleans: bool,
}

struct FilePoint<'a> {
    line: u64,
    bucket: &'a Bucket,
    time_ns: i64,
    parsed: &'a ParsedLine<'a>,
}

impl LineFile {
    pub fn read(input: InputFile, options: &LoadOptions) -> Result<Self, SqlError> {
        let mut head = input.decompressed().map_err(|error| input.unreadable(&error))?;
        let is_export = head.fill_buf().is_ok_and(|head| head.starts_with(b"# INFLUXDB EXPORT"));
        let unit = options.epoch.or(is_export.then_some(EpochUnit::Nanoseconds));
        let unit_ns = unit.and_then(|unit| i64::try_from(unit.ns()).ok());

        let mut measurements: Vec<Measurement> = Vec::new();
        let mut positions = HashMap::new();
        for_points(&input, unit_ns, |point| {
            let name = point.parsed.series.names().next().unwrap_or_default();
            let position = *positions.entry(name).or_insert_with_key(|name| {
                let bucket = point.bucket.clone();
                measurements.push(Measurement { table: shortened(name), bucket, ..Measurement::default() });
                measurements.len() - 1
            });
            measurements[position].add(point).map(|()| true)
        })?;
        Ok(Self { input, unit_ns, measurements, positions })
    }

    /// Passes rows in COPY's text format to `send`, with the position of their measurement, until that returns false.
    /// A row has the number of its line, and then [`Measurement::columns`].
    pub fn write_rows(&self, mut send: impl FnMut(usize, Vec<u8>) -> bool) -> Result<(), SqlError> {
        let mut blocks = vec![Vec::new(); self.measurements.len()];
        let mut held_bytes = 0;
        let mut is_wanted = true;
        let mut send_all = |blocks: &mut [Vec<u8>]| {
            let mut filled = blocks.iter_mut().enumerate().filter(|(_, block)| !block.is_empty());
            filled.all(|(position, block)| send(position, std::mem::take(block)))
        };

        for_points(&self.input, self.unit_ns, |point| {
            let changed = || "the file has changed since the load began".to_owned();
            let name = point.parsed.series.names().next().unwrap_or_default();
            let position = *self.positions.get(&name).ok_or_else(changed)?;
            let size_before = blocks[position].len();
            self.measurements[position].write_row(point, &mut blocks[position]).ok_or_else(changed)?;

            held_bytes += blocks[position].len() - size_before;
            if held_bytes >= HELD_BYTES_MAX {
                held_bytes = 0;
                is_wanted = send_all(&mut blocks);
            }
            Ok(is_wanted)
        })?;
        if is_wanted {
            send_all(&mut blocks);
        }
        Ok(())
    }
}

impl Measurement {
    /// The time, the tags, the fields, `_series` and `_nanos`, with the names that ingest gives them.
    #[must_use]
    pub fn columns(&self) -> Vec<PointColumn> {
        let name_of = |key: &str, kind: &str, is_taken: bool| {
            let is_reserved = [TIME, SERIES, NANOS].contains(&key);
            if is_taken || is_reserved { shortened(&format!("{key}::{kind}")) } else { shortened(key) }
        };
        let column = |name: String, sql_type: SqlType, role: PointRole| PointColumn { name, sql_type, role };

        let mut columns = vec![column(TIME.to_owned(), SqlType::Timestamptz, PointRole::Identity)];
        for key in &self.tags.keys {
            columns.push(column(name_of(key, "tag", false), SqlType::Text, PointRole::Identity));
        }
        for (key, kinds) in self.fields.keys.iter().zip(&self.kinds) {
            let name = name_of(key, "field", self.tags.positions.contains_key(key));
            columns.push(column(name, kinds.sql_type(), PointRole::Field));
        }
        columns.push(column(SERIES.to_owned(), SqlType::Uuid, PointRole::Key));
        columns.push(column(NANOS.to_owned(), SqlType::Int2, PointRole::Key));
        columns
    }

    /// The script that creates the hypertable. `table` is quoted already.
    pub fn create_table(&self, table: &str) -> Result<String, SqlError> {
        let columns = self.columns();
        let own = columns.iter().filter(|column| column.role != PointRole::Key);
        let definition = |column: &PointColumn| {
            let constraint = if column.name == TIME { " NOT NULL" } else { "" };
            format!("{} {}{constraint}", quoted(&column.name), column.sql_type)
        };
        let tags: Vec<_> = columns[1..=self.tags.keys.len()].iter().map(|column| column.name.as_str()).collect();
        create_line_table(table, &own.map(definition).collect::<Vec<_>>().join(", "), &tags)
    }

    fn add(&mut self, point: &FilePoint) -> Result<(), String> {
        if *point.bucket != self.bucket {
            return Err(format!(
                "{} has points in {} and in {}, which must not merge: export each on its own",
                self.table,
                self.bucket.join("/"),
                point.bucket.join("/")
            ));
        }
        self.line_count += 1;
        for key in point.parsed.series.names().skip(1) {
            self.tags.add(&key);
        }
        for (key, value) in &point.parsed.fields {
            let position = self.fields.add(key);
            self.kinds.resize(self.fields.keys.len(), FieldKinds::default());
            self.kinds[position].add(value);
        }
        if self.tags.keys.len() + self.fields.keys.len() > KEYS_MAX {
            return Err(format!("{} has more than {KEYS_MAX} tags and fields", self.table));
        }
        Ok(())
    }

    /// `None` for a point with an unknown key.
    fn write_row(&self, point: &FilePoint, out: &mut Vec<u8>) -> Option<()> {
        let ParsedLine { series, fields, .. } = point.parsed;
        let time = timestamp_us_to_datetime(point.time_ns.div_euclid(1000))?;
        write!(out, "{}\t{time}Z", point.line).ok()?;

        let mut tags = vec![None; self.tags.keys.len()];
        for (key, value) in series.names().skip(1).zip(series.tag_values()) {
            tags[*self.tags.positions.get(&key)?] = Some(value);
        }
        for tag in tags {
            out.push(b'\t');
            match tag {
                Some(value) => write_escaped(value, out),
                None => out.extend_from_slice(b"\\N"),
            }
        }

        let mut values = vec![None; self.fields.keys.len()];
        for (key, value) in fields {
            values[*self.fields.positions.get(&**key)?] = Some(value);
        }
        for value in values {
            out.push(b'\t');
            match value {
                Some(FieldValue::Integer(value)) => write!(out, "{value}").ok()?,
                Some(FieldValue::Unsigned(value)) => write!(out, "{value}").ok()?,
                Some(FieldValue::Float(value)) => write!(out, "{value}").ok()?,
                Some(FieldValue::Boolean(value)) => write!(out, "{value}").ok()?,
                Some(FieldValue::Text(value)) => write_escaped(value.as_bytes(), out),
                None => out.extend_from_slice(b"\\N"),
            }
        }
        writeln!(out, "\t{:032x}\t{}", u128::from_be_bytes(series.hash()), point.time_ns.rem_euclid(1000)).ok()
    }
}

impl KeyList {
    /// Returns the key's position.
    fn add(&mut self, key: &str) -> usize {
        if let Some(position) = self.positions.get(key) {
            return *position;
        }
        self.positions.insert(key.to_owned(), self.keys.len());
        self.keys.push(key.to_owned());
        self.keys.len() - 1
    }
}

impl FieldKinds {
    fn add(&mut self, value: &FieldValue) {
        const EXACT_MAX: u64 = 1 << f64::MANTISSA_DIGITS;
        match value {
            FieldValue::Integer(value) => {
                self.has_integers = true;
                self.has_wide_integers |= value.unsigned_abs() > EXACT_MAX;
            }
            FieldValue::Unsigned(value) => {
                self.has_unsigned = true;
                self.has_wide_integers |= *value > EXACT_MAX;
            }
            FieldValue::Float(_) => self.has_floats = true,
            FieldValue::Text(_) => self.has_strings = true,
            FieldValue::Boolean(_) => self.has_booleans = true,
        }
    }

    /// The type that keeps all values.
    fn sql_type(self) -> SqlType {
        let has_numbers = self.has_integers || self.has_unsigned || self.has_floats;
        match self {
            Self { has_booleans: true, has_strings: false, .. } if !has_numbers => SqlType::Bool,
            Self { has_booleans: true, .. } | Self { has_strings: true, .. } => SqlType::Text,
            Self { has_floats: true, has_wide_integers: true, .. } => SqlType::Numeric(None),
            Self { has_floats: true, .. } => SqlType::Float8,
            Self { has_unsigned: true, .. } => SqlType::Numeric(Some((20, 0))),
            _ => SqlType::Int8,
        }
    }
}

/// Visits the points until `visit` returns false. Its error is about the point's line.
fn for_points(
    input: &InputFile,
    unit_ns: Option<i64>,
    mut visit: impl FnMut(&FilePoint) -> Result<bool, String>,
) -> Result<(), SqlError> {
    let mut text = input.decompressed().map_err(|error| input.unreadable(&error))?;
    let bad_line =
        |line: u64, reason: &str| SqlError::new(BAD_COPY_FILE_FORMAT, format!("{}, line {line}: {reason}", input.name));
    let cache = SeriesCache::new(CACHE_BYTES);
    let mut reader = BlockReader::default();
    let mut first_unit_ns = None;

    while reader.fill(&mut text).map_err(|error| input.unreadable(&error))? {
        let mut failure = None;
        let mut lines = LineParser::new(&reader.block, &cache);
        let mut parsed = ParsedLine::default();
        while let Some((number, outcome)) = lines.read_next(&mut parsed) {
            let line = reader.lines_before + number as u64;
            if let Err(error) = outcome {
                failure = Some((number, bad_line(line, &error.message)));
                break;
            }
            let count = parsed.timestamp.ok_or_else(|| bad_line(line, "the point has no timestamp"))?;
            let own_unit_ns = unit_ns.unwrap_or(likely_unit_ns(count));
            if *first_unit_ns.get_or_insert(own_unit_ns) != own_unit_ns {
                return Err(bad_line(
                    line,
                    "the sizes of the timestamps suggest several units: name theirs with --epoch",
                ));
            }
            let time_ns = count.checked_mul(own_unit_ns).ok_or_else(|| bad_line(line, "timestamp out of range"))?;
            let point = FilePoint { line, bucket: &reader.bucket, time_ns, parsed: &parsed };
            if !visit(&point).map_err(|reason| bad_line(line, &reason))? {
                return Ok(());
            }
        }
        drop(lines);

        // The block may end within a string, so a bad line is tried again with more text after it.
        reader.keep_from(failure.as_ref().map(|(number, _)| *number));
        if let Some((_, error)) = failure
            && (reader.is_at_end || reader.block.len() > LINE_BYTES_MAX)
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Gathers whole lines of one bucket.
#[derive(Default)]
struct BlockReader {
    block: Vec<u8>,
    lines_before: u64,
    bucket: Bucket,
    /// The line after the block, if it looks like a directive. It is one unless the block ends within a string.
    held_line: Vec<u8>,
    /// Whether the lines are the statements at the top of an export.
    is_in_ddl: bool,
    is_at_end: bool,
}

/// A line of an export that is no point.
enum ExportDirective {
    Database(String),
    Policy(String),
    Section { is_ddl: bool },
    Statement,
}

impl BlockReader {
    /// Appends lines. Returns false once all were parsed.
    fn fill(&mut self, text: &mut impl BufRead) -> std::io::Result<bool> {
        let size_wanted = BLOCK_BYTES.max(2 * self.block.len());
        let held_line = std::mem::take(&mut self.held_line);
        match self.parse_directive(&held_line) {
            Some(directive) if self.block.is_empty() => self.take_directive(directive),
            _ => self.block.extend(held_line),
        }

        while !self.is_at_end && self.block.len() < size_wanted {
            let start = self.block.len();
            self.is_at_end = text.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut self.block)? == 0;
            if self.parse_directive(&self.block[start..]).is_some() {
                self.held_line = self.block.split_off(start);
                return Ok(true);
            }
        }
        Ok(!self.block.is_empty())
    }

    fn parse_directive(&self, line: &[u8]) -> Option<ExportDirective> {
        let line = line.trim_ascii();
        let value_of =
            |comment: &str| Some(String::from_utf8_lossy(line.strip_prefix(comment.as_bytes())?).trim().to_owned());
        if let Some(database) = value_of("# CONTEXT-DATABASE:") {
            Some(ExportDirective::Database(database))
        } else if let Some(policy) = value_of("# CONTEXT-RETENTION-POLICY:") {
            Some(ExportDirective::Policy(policy))
        } else if line == b"# DDL" || line == b"# DML" {
            Some(ExportDirective::Section { is_ddl: line == b"# DDL" })
        } else if self.is_in_ddl && line.starts_with(b"CREATE ") {
            Some(ExportDirective::Statement)
        } else {
            None
        }
    }

    fn take_directive(&mut self, directive: ExportDirective) {
        self.lines_before += 1;
        match directive {
            ExportDirective::Database(database) => self.bucket[0] = database,
            ExportDirective::Policy(policy) => self.bucket[1] = policy,
            ExportDirective::Section { is_ddl } => self.is_in_ddl = is_ddl,
            ExportDirective::Statement => {}
        }
    }

    /// Drops the lines before the one with this number in the block, or all.
    fn keep_from(&mut self, number: Option<usize>) {
        let mut starts = std::iter::once(0).chain(memchr::memchr_iter(b'\n', &self.block).map(|end| end + 1));
        let start = number.and_then(|number| starts.nth(number - 1)).unwrap_or(self.block.len());
        self.lines_before += memchr::memchr_iter(b'\n', &self.block[..start]).count() as u64;
        self.block.drain(..start);
    }
}
