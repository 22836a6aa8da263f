//! A delimited file with several headers, as InfluxDB and restarted loggers write it. Its rows become those of one
//! table, which has the columns of all headers.

use std::collections::HashSet;
use std::io;

use meridian_proto::SqlType;

use super::dates::is_typed;
use super::delimited::DelimitedReader;
use super::options::is_missing;
use super::record::{COLUMNS_MAX, CellKind, TextRecord, malformed};

/// Marks an error that shows a further table, and so says more than the error for a single one.
pub(super) const SECTION_ERROR: io::ErrorKind = io::ErrorKind::InvalidInput;
/// The annotations of InfluxDB's CSV. The last three compute values, and only `influx write` knows them.
const ANNOTATIONS: [&str; 6] = ["#datatype", "#default", "#group", "#constant", "#concat", "#timezone"];
/// Rows below a header that show which of its columns have numbers or times.
const SAMPLE_ROWS: usize = 100;

pub(super) struct SectionReader {
    reader: DelimitedReader,
    is_annotated: bool,
    row: TextRecord,
    pub names: Vec<String>,
    /// The types that annotations have given to each column.
    types: Vec<Vec<String>>,
    pub header_count: usize,
    /// The names of columns with numbers or times. A row that has such a name in place of those values is a header.
    typed_names: HashSet<Vec<u8>>,
    section: Section,
}

/// A header with its annotations and rows.
#[derive(Default)]
struct Section {
    /// The column of each field. Empty until the header is read.
    positions: Vec<usize>,
    types: Vec<String>,
    defaults: Vec<String>,
    row_count: usize,
}

impl SectionReader {
    /// `reader` stands at the first header, or at its annotations.
    pub(super) fn new(reader: DelimitedReader, is_annotated: bool) -> Self {
        let (row, names, types, typed_names, section) = Default::default();
        Self { reader, is_annotated, row, names, types, header_count: 0, typed_names, section }
    }

    pub(super) fn read(&mut self, record: &mut TextRecord) -> io::Result<bool> {
        while self.reader.read(&mut self.row)? {
            if self.is_annotated && self.row.bytes.starts_with(b"#") {
                self.read_annotation()?;
            } else if self.section.positions.is_empty() || self.is_header() {
                self.read_header()?;
            } else {
                self.check_row()?;
                self.arrange_row(record);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The annotated type of each column. Without one, its values decide.
    pub(super) fn annotated_types(&self) -> Vec<Option<SqlType>> {
        let type_of = |names: &Vec<String>| match names.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["double"] => Some(SqlType::Float8),
            ["long"] => Some(SqlType::Int8),
            ["unsignedLong"] => Some(SqlType::Numeric(Some((20, 0)))),
            ["boolean"] => Some(SqlType::Bool),
            ["dateTime" | "dateTime:RFC3339" | "dateTime:RFC3339Nano" | "dateTime:number"] => {
                Some(SqlType::Timestamptz)
            }
            ["string" | "tag" | "measurement"] => Some(SqlType::Text),
            [_, _, ..] if names.iter().any(|name| name == "string" || name == "boolean") => Some(SqlType::Text),
            _ => None,
        };
        self.types.iter().map(type_of).collect()
    }

    fn read_annotation(&mut self) -> io::Result<()> {
        let mut values: Vec<_> = self.row.values().map(|value| String::from_utf8_lossy(value).into_owned()).collect();
        let first = std::mem::take(&mut values[0]);
        let (name, value) = first.split_once(' ').unwrap_or((&first, ""));
        if !ANNOTATIONS.contains(&name) {
            return Ok(());
        }
        value.clone_into(&mut values[0]);

        if !self.section.positions.is_empty() {
            self.section = Section::default();
        }
        match name {
            "#datatype" => self.section.types = values,
            "#default" => self.section.defaults = values,
            "#group" => {}
            _ => {
                return Err(malformed(
                    self.row.line,
                    &format!("{name} is unknown: convert it with `influx write dryrun`"),
                ));
            }
        }
        Ok(())
    }

    fn is_header(&self) -> bool {
        self.row.values().any(|value| self.typed_names.contains(value)) && !self.row.values().any(is_typed)
    }

    fn read_header(&mut self) -> io::Result<()> {
        if self.is_annotated && self.row.values().filter(|name| !name.is_empty()).eq([&b"error"[..], b"reference"]) {
            return Err(malformed(self.row.line, "the query has failed here, so the export is incomplete"));
        }
        if !self.section.positions.is_empty() {
            self.section = Section::default();
        }
        self.header_count += 1;

        for (field, name) in self.row.values().enumerate() {
            let name = String::from_utf8_lossy(name);
            // Files that were joined end to end have their byte order marks within, where they also hide quotes.
            let name =
                name.strip_prefix('\u{feff}').map_or(&*name, |marked| marked.trim_matches('"')).trim().to_owned();
            let is_same =
                |position: &usize| self.names[*position] == name && !self.section.positions.contains(position);
            let position = (0..self.names.len()).find(is_same).unwrap_or(self.names.len());
            if position == self.names.len() {
                self.names.push(name);
                self.types.push(Vec::new());
            }
            if let Some(annotated) = self.section.types.get(field)
                && !self.types[position].contains(annotated)
            {
                self.types[position].push(annotated.clone());
            }
            self.section.positions.push(position);
        }
        if self.names.len() > COLUMNS_MAX {
            return Err(malformed(self.row.line, &format!("the headers have more than {COLUMNS_MAX} distinct names")));
        }
        Ok(())
    }

    fn check_row(&self) -> io::Result<()> {
        let has_only_labels = || self.row.values().all(|value| !is_missing(value) && !is_typed(value));
        if self.reader.follows_blank && !self.typed_names.is_empty() && has_only_labels() {
            let flags = format!(
                "use --skip {} if they are a title, --header yes if it is data, --skip-footer to leave it out, or pipe \
                 each table to a load of its own",
                self.row.line - 1
            );
            let reason = format!("another table begins here, with other columns than the lines above: {flags}");
            return Err(io::Error::new(SECTION_ERROR, malformed(self.row.line, &reason)));
        }
        let (found, wanted) = (self.row.cells.len(), self.section.positions.len());
        if found < wanted || self.row.used_width() > wanted {
            let error = malformed(self.row.line, &format!("this row has {found} fields, and its header has {wanted}"));
            return Err(if self.header_count > 1 { io::Error::new(SECTION_ERROR, error) } else { error });
        }
        Ok(())
    }

    /// Puts each field of the row at the place of its column.
    fn arrange_row(&mut self, record: &mut TextRecord) {
        record.clear();
        record.line = self.row.line;
        record.bytes.extend_from_slice(&self.row.bytes);
        record.cells.resize(self.names.len(), (0..0, CellKind::Null));
        self.section.row_count += 1;

        for (field, position) in self.section.positions.iter().enumerate() {
            let (value, _) = self.row.cell(field);
            record.cells[*position] = match self.section.defaults.get(field) {
                Some(default) if value.is_empty() && !default.is_empty() => {
                    record.bytes.extend_from_slice(default.as_bytes());
                    (record.bytes.len() - default.len()..record.bytes.len(), CellKind::Untyped)
                }
                _ => self.row.cells[field].clone(),
            };
            if self.section.row_count <= SAMPLE_ROWS && is_typed(value) && !self.names[*position].is_empty() {
                self.typed_names.insert(self.names[*position].clone().into_bytes());
            }
        }
    }
}

/// Whether a file begins with an annotation of InfluxDB's CSV.
pub(super) fn is_annotated(head: &[u8]) -> bool {
    let rest_after = |name: &&str| head.trim_ascii_start().strip_prefix(name.as_bytes());
    ANNOTATIONS.iter().filter_map(rest_after).any(|rest| matches!(rest, [b',' | b' ', ..]))
        && head.split(|byte| *byte == b'\n').take(ANNOTATIONS.len() + 1).any(|line| line.starts_with(b"#datatype"))
}
