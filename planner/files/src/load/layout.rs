//! Finds the delimiter and the header of a text file from its first rows, and reads the rows below.

use std::collections::{HashSet, VecDeque};
use std::io::{self, BufRead};

use encoding_rs::Encoding;
use meridian_proto::SqlType;

use super::dates::{DateShape, is_typed};
use super::delimited::DelimitedReader;
use super::input::{InputFile, TextReader};
use super::json::{JsonReader, lines_before_json};
use super::json_document::{JsonObject, find_time_paths, pick_time_path};
use super::labels::sql_name;
use super::numbers::parse;
use super::options::{AllowedLoss, LoadOptions, TextDialect, is_missing, show_value};
use super::prometheus_dump::{DUMP_COLUMNS, for_samples, is_dump};
use super::record::{CellKind, CsvDialect, CsvSyntax, TextRecord, malformed};
use super::row_batch::RowBatch;
use super::sections::{SectionReader, is_annotated};
use super::unit_rows::{count_toa5_units, describes_columns, find_header_above_units};
use super::wide_tables::WideColumns;
use super::zeek_log::{for_zeek_rows, is_zeek_log};

/// In rising order of preference: commas also occur within numbers and sentences.
const DELIMITERS: [u8; 4] = *b",|;\t";
/// Lines of a title whose commas may outnumber the rows of the true delimiter.
const TITLE_LINES_MAX: usize = 20;
/// Lines of remarks below a table. More text is likelier a table of its own.
const REMARK_ROWS_MAX: usize = 50;
/// Fewest rows of words that count as a table, with its header. Two sentences may well have one comma each.
const TABLE_ROWS_MIN: usize = 3;
const SAMPLE_ROWS_MAX: usize = 1000;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// The first rows, and the first error.
type RowSample = (Vec<TextRecord>, Option<io::Error>);

#[derive(Clone)]
pub(super) struct TextLayout {
    pub encoding: &'static Encoding,
    pub format: TextFormat,
    pub skipped_lines: u64,
    pub has_header: bool,
    /// Whether the header has spaces around its names.
    pub has_padded_header: bool,
    /// Rows between the header and the data that describe the columns, such as their units.
    unit_rows: usize,
    /// Rows below the table.
    pub footer_rows: usize,
    /// Whether the fields that a row lacks at its end are NULL.
    pub has_short_rows: bool,
    /// The names in the only header. Empty for a column without a name.
    names: Vec<String>,
    /// The path of the time within each row of JSON, if it lies in a nested object.
    time_path: Option<String>,
    /// The columns that become rows.
    pub wide: Option<WideColumns>,
}

#[derive(Clone)]
pub(super) enum TextFormat {
    Delimited(CsvDialect),
    /// Delimited rows below several headers.
    Sections {
        dialect: CsvDialect,
        is_annotated: bool,
    },
    /// Has the path of the rows within a document.
    Json(Option<String>),
    PrometheusDump,
    ZeekLog,
}

/// The columns and the CSV conformance of a text file, known after all its rows are read.
#[derive(Default)]
pub(super) struct TextSummary {
    pub names: Vec<String>,
    /// The types that the file states for its columns. Empty for most formats.
    pub types: Vec<Option<SqlType>>,
    /// Number of headers in a file with sections.
    pub header_count: usize,
    /// Whether COPY's CSV format gives the same cells for [`TextLayout::rows_text`].
    pub is_standard_csv: bool,
}

/// The first row of a table.
struct TableTop<'a> {
    row: &'a TextRecord,
    /// Whether that row has the names.
    has_header: bool,
    /// Whether the next row describes the columns.
    has_units: bool,
}

impl TextLayout {
    pub(super) fn detect(input: &InputFile, options: &LoadOptions) -> io::Result<Self> {
        if input.has_line_protocol(options) {
            return Err(io::Error::other("it has InfluxDB's line protocol: send it to /write, or use `meridian load`"));
        }
        let encoding = input.find_encoding(options)?;
        if options.delimiter.is_none()
            && options.dialect.is_none()
            && let Some(format) = detect_undelimited(input, encoding, options)?
        {
            let layout = Self::new(encoding, format, options.lines_before_header.unwrap_or(0));
            return Ok(Self { time_path: layout.find_time_path(input, options)?, ..layout });
        }
        if options.lines_before_header.is_none() && is_annotated(input.text(encoding)?.fill_buf()?) {
            let dialect = dialect_of(options.delimiter.unwrap_or(b','), options);
            return Ok(Self::new(encoding, TextFormat::Sections { dialect, is_annotated: true }, 0));
        }
        if options.lines_before_header.is_none() && is_toa5(input.text(encoding)?.fill_buf()?) {
            return Self::detect_toa5(input, encoding, options);
        }
        Self::detect_delimited(input, encoding, options)
    }

    /// The layout for several headers, from the first row of labels that has values below it.
    pub(super) fn detect_sections(input: &InputFile, options: &LoadOptions) -> io::Result<Option<Self>> {
        let encoding = input.find_encoding(options)?;
        let (dialect, (rows, _)) = pick_dialect(input, encoding, options)?;
        let is_header = |pair: &[TextRecord]| {
            let is_full = pair[0].values().filter(|name| !name.is_empty()).count() * 2 > pair[0].cells.len();
            let has_values_below = pair[0].cells.len() == pair[1].cells.len() && pair[1].values().any(is_typed);
            is_full && has_values_below && !pair[0].values().any(is_typed)
        };
        let Some(top) = rows.windows(2).position(is_header) else { return Ok(None) };
        // A title is narrower than its table, and `--skip` leaves none.
        let may_be_data =
            |row: &TextRecord| options.lines_before_header.is_some() || row.used_width() >= rows[top].used_width();
        if rows[..top].iter().any(may_be_data) || has_table(&rows[..top], &rows[top + 1]) {
            return Ok(None);
        }
        let dialect = CsvDialect { has_quoted_nulls: is_all_quoted(&rows[top]), ..dialect };
        Ok(Some(Self::new(encoding, TextFormat::Sections { dialect, is_annotated: false }, rows[top].line - 1)))
    }

    fn new(encoding: &'static Encoding, format: TextFormat, skipped_lines: u64) -> Self {
        Self {
            encoding,
            format,
            skipped_lines,
            has_header: true,
            has_padded_header: false,
            unit_rows: 0,
            footer_rows: 0,
            has_short_rows: false,
            names: Vec::new(),
            time_path: None,
            wide: None,
        }
    }

    /// A nested time gets a column if `--time` names it, if the table has that column, or if a new one needs it.
    fn find_time_path(&self, input: &InputFile, options: &LoadOptions) -> io::Result<Option<String>> {
        let TextFormat::Json(rows_path) = &self.format else { return Ok(None) };
        if options.time_expression.is_some() {
            return Ok(None);
        }
        if options.time_column.is_some() && options.table_columns.is_empty() {
            return Ok(options.time_column.clone());
        }

        let reader = JsonReader::open(input.text(self.encoding)?, self.skipped_lines, rows_path.clone())?;
        let rows = reader.first_rows(SAMPLE_ROWS_MAX, SAMPLE_BYTES_MAX)?;
        if options.table_columns.is_empty() {
            return Ok(if options.is_plain { None } else { pick_time_path(&rows) });
        }
        let is_wanted = |path: &String| {
            let name = sql_name(path);
            let is_key = rows.iter().flat_map(JsonObject::keys).any(|key| sql_name(key) == name);
            !is_key && options.table_columns.iter().any(|(own, _)| *own == name)
        };
        Ok(options.time_column.iter().cloned().chain(rows.first().map_or_default(find_time_paths)).find(is_wanted))
    }

    /// The first line describes the logger, and the second is the header.
    fn detect_toa5(input: &InputFile, encoding: &'static Encoding, options: &LoadOptions) -> io::Result<Self> {
        let below_logger = LoadOptions { lines_before_header: Some(1), has_header: Some(true), ..options.clone() };
        let (_, (rows, _)) = pick_dialect(input, encoding, &below_logger)?;
        match count_toa5_units(&rows) {
            Some(unit_rows) => Ok(Self { unit_rows, ..Self::detect_delimited(input, encoding, &below_logger)? }),
            None => Self::detect_delimited(input, encoding, options),
        }
    }

    fn detect_delimited(input: &InputFile, encoding: &'static Encoding, options: &LoadOptions) -> io::Result<Self> {
        let (dialect, (rows, error)) = pick_dialect(input, encoding, options)?;
        let Some(first) = rows.first() else { return Err(error.unwrap_or_else(|| io::Error::other("it is empty"))) };
        if usual_width(&rows).1 == 1
            && options.delimiter.is_none()
            && !dialect.keeps_blank_rows
            && first.bytes.iter().any(|byte| b",|;".contains(byte))
        {
            return Err(io::Error::other("its rows have no common delimiter: name one with --delimiter"));
        }

        // COPY writes no title.
        let may_have_title = options.lines_before_header.is_none() && !dialect.keeps_blank_rows;
        let TableTop { row: top, has_header, has_units } = find_top(&rows, may_have_title, options)?;
        // Lines above a header are a title. Above the first row of data they may be the header, or damaged rows.
        if !has_header && may_have_title && top.line > 1 {
            let above = rows.iter().rfind(|row| row.line < top.line).filter(|row| !row.bytes.starts_with(b"#"));
            let flags = format!("use --skip {} if it is a title, or --delimiter", top.line - 1);
            let misfit = above.map(|row| malformed(row.line, &format!("this row does not fit those below: {flags}")));
            misfit.or(error).map_or(Ok(()), Err)?;
        }

        let header_above = if has_header { find_header_above_units(top, &rows, options) } else { None };
        let top = header_above.unwrap_or(top);
        let name =
            |value: &[u8]| if has_header { String::from_utf8_lossy(value).trim().to_owned() } else { String::new() };
        // COPY quotes no header, not even with FORCE_QUOTE.
        let has_quoted_nulls = has_header && is_all_quoted(top) && !dialect.keeps_blank_rows;
        let mut names: Vec<String> = top.values().map(name).collect();
        if has_header && has_row_names(top, &rows) {
            names.insert(0, String::new());
        }
        Ok(Self {
            has_header,
            has_padded_header: has_header && top.cells.iter().any(|(_, kind)| *kind == CellKind::Trimmed),
            unit_rows: usize::from(has_units || header_above.is_some()),
            footer_rows: options.footer_rows,
            has_short_rows: options.allows(AllowedLoss::ShortRows),
            wide: if options.unpivots { Some(WideColumns::find(&names)?) } else { None },
            names,
            ..Self::new(encoding, TextFormat::Delimited(CsvDialect { has_quoted_nulls, ..dialect }), top.line - 1)
        })
    }

    pub(super) fn dialect(&self) -> Option<CsvDialect> {
        match self.format {
            TextFormat::Delimited(dialect) | TextFormat::Sections { dialect, .. } => Some(dialect),
            TextFormat::Json(_) | TextFormat::PrometheusDump | TextFormat::ZeekLog => None,
        }
    }

    pub(super) fn delimiter(&self) -> Option<u8> {
        self.dialect().map(|dialect| dialect.delimiter)
    }

    /// Whether the header has times that `--unpivot` would turn into rows.
    pub(super) fn has_times_as_labels(&self) -> bool {
        self.wide.is_none() && WideColumns::find(&self.names).is_ok()
    }

    pub(super) fn rows_path(&self) -> Option<&String> {
        if let TextFormat::Json(path) = &self.format { path.as_ref() } else { None }
    }

    /// Visits the rows until `visit` returns false.
    pub(super) fn for_rows(
        &self,
        input: &InputFile,
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> bool,
    ) -> io::Result<TextSummary> {
        let text = input.text(self.encoding)?;
        let mut record = TextRecord::default();
        let mut summary = TextSummary::default();
        match &self.format {
            TextFormat::Delimited(dialect) => {
                let reader = self.open_rows(text, *dialect, options)?;
                match &self.wide {
                    Some(wide) => self.for_delimited_rows(reader, |row| wide.for_rows(row, &mut visit))?,
                    None => self.for_delimited_rows(reader, visit)?,
                }
                summary.names.clone_from(self.wide.as_ref().map_or(&self.names, |wide| &wide.names));
            }
            TextFormat::Sections { dialect, is_annotated } => {
                let lines = DelimitedReader::open(text, *dialect, self.skipped_lines)?;
                let mut reader = SectionReader::new(lines, *is_annotated);
                while reader.read(&mut record)? && visit(&record) {}
                summary.types = reader.annotated_types();
                summary.header_count = reader.header_count;
                summary.names = reader.names;
            }
            TextFormat::Json(rows_path) => {
                let mut reader = JsonReader::open(text, self.skipped_lines, rows_path.clone())?;
                reader.time_path.clone_from(&self.time_path);
                while reader.read(&mut record)? && visit(&record) {}
                summary.names = reader.names;
            }
            TextFormat::PrometheusDump => {
                for_samples(text, visit)?;
                (summary.names, summary.types) =
                    DUMP_COLUMNS.into_iter().map(|(name, sql_type)| (name.to_owned(), Some(sql_type))).unzip();
            }
            TextFormat::ZeekLog => {
                let header = for_zeek_rows(text, options.footer_rows > 0, visit)?;
                summary.types = header.sql_types();
                summary.names = header.names;
            }
        }
        Ok(summary)
    }

    /// Whether a row above `line` begins with this word too.
    pub(super) fn repeats_word(
        &self,
        input: &InputFile,
        options: &LoadOptions,
        word: &[u8],
        line: u64,
    ) -> io::Result<bool> {
        let mut is_found = false;
        self.for_rows(input, options, |row| {
            is_found = row.line < line && row.values().find(|value| !value.is_empty()) == Some(word);
            !is_found
        })?;
        Ok(is_found)
    }

    /// The number of rows from the first that does not fit on, if they are only remarks: a blank line or `#` sets them
    /// apart from rows with numbers or times, and they have neither. Many rows of the same several fields are a table.
    pub(super) fn count_remarks(&self, input: &InputFile, options: &LoadOptions) -> io::Result<Option<usize>> {
        let TextFormat::Delimited(dialect) = self.format else { return Ok(None) };
        let mut reader = self.open_rows(input.text(self.encoding)?, dialect, options)?;
        let mut record = TextRecord::default();
        let mut last_row = TextRecord::default();
        let mut widths = Vec::new();
        while reader.read(&mut record)? {
            if widths.is_empty() && self.check_width(&record).is_ok() {
                std::mem::swap(&mut last_row, &mut record);
                continue;
            }
            let is_comment = record.bytes.starts_with(b"#");
            let is_apart = !widths.is_empty() || reader.follows_blank || is_comment;
            if !is_apart || record.values().any(is_typed) || widths.len() == REMARK_ROWS_MAX {
                return Ok(None);
            }
            widths.push(if is_comment { 1 } else { record.used_width() });
        }

        let has_table = widths.chunk_by(|a, b| a == b).any(|equal| equal[0] > 1 && equal.len() >= TABLE_ROWS_MIN);
        let are_remarks = !widths.is_empty() && !has_table && last_row.values().any(is_typed);
        Ok(are_remarks.then_some(widths.len()))
    }

    /// Whether the short rows of a file only lack last columns that no row fills, so that no value can be misplaced.
    /// A single short row may have been cut off, and one that ends with an empty field may lack an earlier one.
    pub(super) fn omits_empty_columns(&self, input: &InputFile, options: &LoadOptions) -> io::Result<bool> {
        let lenient = Self { has_short_rows: true, wide: None, ..self.clone() };
        let mut used_width = 0;
        let mut short_width = usize::MAX;
        let mut short_count = 0u64;
        let mut has_full_row = false;
        let mut has_empty_end = false;
        lenient.for_rows(input, options, |row| {
            used_width = used_width.max(row.used_width());
            if row.cells.len() < self.names.len() {
                short_width = short_width.min(row.cells.len());
                short_count += 1;
                has_empty_end |= row.used_width() < row.cells.len();
            } else {
                has_full_row = true;
            }
            true
        })?;
        Ok(has_full_row && short_count > 1 && used_width <= short_width && !has_empty_end)
    }

    fn for_delimited_rows(
        &self,
        mut reader: DelimitedReader,
        mut visit: impl FnMut(&TextRecord) -> bool,
    ) -> io::Result<()> {
        let mut record = TextRecord::default();
        let mut held = VecDeque::new();
        while reader.read(&mut record)? {
            if self.footer_rows > 0 {
                held.push_back(std::mem::take(&mut record));
                if held.len() <= self.footer_rows {
                    continue;
                }
                record = held.pop_front().unwrap_or_default();
            }
            self.check_width(&record)?;
            if !visit(&record) {
                break;
            }
        }
        Ok(())
    }

    /// Like [`Self::for_rows`], and several times faster. The rows before an error are visited too.
    pub(super) fn for_batches(
        &self,
        input: &InputFile,
        options: &LoadOptions,
        mut visit: impl FnMut(RowBatch) -> bool,
    ) -> io::Result<TextSummary> {
        let (mut batch, mut is_wanted) = (RowBatch::default(), true);
        let mut pass_on = |batch: &mut RowBatch| {
            is_wanted = !batch.is_full() || visit(batch.finish());
            is_wanted
        };
        let summary = match self.format {
            TextFormat::Delimited(dialect) if self.footer_rows == 0 && self.wide.is_none() => {
                let reader = self.open_rows(input.text(self.encoding)?, dialect, options)?;
                // In a single column, the value `\.` would end COPY's data.
                let suits_copy = DELIMITERS.contains(&dialect.delimiter)
                    && dialect.has_quotes
                    && dialect.escapes == TextDialect::Csv
                    && self.names.len() > 1;
                self.fill_batches(reader, &mut batch, pass_on).map(|syntax| TextSummary {
                    names: self.names.clone(),
                    is_standard_csv: suits_copy && syntax.is_standard(),
                    ..TextSummary::default()
                })
            }
            _ => {
                let add = |record: &TextRecord| {
                    batch.push(record);
                    pass_on(&mut batch)
                };
                self.for_rows(input, options, add)
            }
        };
        if is_wanted && !batch.rows.is_empty() {
            visit(batch.finish());
        }
        summary
    }

    /// The text of a delimited file from its first row of data on.
    pub(super) fn rows_text(
        &self,
        input: &InputFile,
        dialect: CsvDialect,
        options: &LoadOptions,
    ) -> io::Result<TextReader> {
        Ok(self.open_rows(input.text(self.encoding)?, dialect, options)?.input)
    }

    fn fill_batches(
        &self,
        mut reader: DelimitedReader,
        batch: &mut RowBatch,
        mut pass_on: impl FnMut(&mut RowBatch) -> bool,
    ) -> io::Result<CsvSyntax> {
        let mut record = TextRecord::default();
        reader.syntax = CsvSyntax::default();
        while pass_on(batch) {
            reader.read_simple(self.names.len(), batch)?;
            if !reader.read(&mut record)? {
                break;
            }
            self.check_width(&record)?;
            reader.syntax.is_irregular |= record.cells.len() != self.names.len();
            batch.push(&record);
        }
        Ok(reader.syntax)
    }

    /// A reader at the first row of data.
    fn open_rows(&self, text: TextReader, dialect: CsvDialect, options: &LoadOptions) -> io::Result<DelimitedReader> {
        let mut reader = DelimitedReader::open(text, dialect, self.skipped_lines)?;
        let mut skipped = options.rows_after_header.max(self.unit_rows).saturating_add(self.has_header.into());
        while skipped > 0 && reader.read(&mut TextRecord::default())? {
            skipped -= 1;
        }
        Ok(reader)
    }

    fn check_width(&self, record: &TextRecord) -> io::Result<()> {
        let (found, wanted) = (record.cells.len(), self.names.len());
        let lacks_named = || self.names.iter().skip(found).any(|name| !self.has_header || !name.is_empty());
        if found == wanted || (record.used_width() <= wanted && (self.has_short_rows || !lacks_named())) {
            return Ok(());
        }
        let (start, top) = (show_value(record.cell(0).0), self.skipped_lines + 1);
        let cause = format!("the row that begins with {start} has {found} fields, and line {top} has {wanted}");
        let mut flags = "--skip and --skip-footer leave out lines around the table".to_owned();
        if found < wanted {
            flags += &format!(", and {} reads the missing fields as NULL", AllowedLoss::ShortRows.flag());
        }
        Err(malformed(record.line, &format!("{cause}; {flags}")))
    }
}

/// JSON, a dump of Prometheus, or a log of Zeek.
fn detect_undelimited(
    input: &InputFile,
    encoding: &'static Encoding,
    options: &LoadOptions,
) -> io::Result<Option<TextFormat>> {
    let mut text = input.text(encoding)?;
    if is_dump(text.fill_buf()?) {
        return Ok(Some(TextFormat::PrometheusDump));
    }
    if options.lines_before_header.is_none() && is_zeek_log(text.fill_buf()?) {
        return Ok(Some(TextFormat::ZeekLog));
    }
    let skipped_lines = options.lines_before_header.unwrap_or(0);
    let Some(count) = lines_before_json(text.fill_buf()?, skipped_lines) else { return Ok(None) };
    if count != skipped_lines {
        return Err(malformed(count + 1, &format!("JSON begins here: use --skip {count}, or --delimiter")));
    }
    let mut rows_path = options.rows_path.clone();
    if rows_path.is_none() && !options.has_whole_objects {
        rows_path = JsonReader::open(text, skipped_lines, None)?.find_rows_path()?;
    }
    Ok(Some(TextFormat::Json(rows_path)))
}

/// Whether a file begins as Campbell Scientific's loggers write it.
fn is_toa5(head: &[u8]) -> bool {
    let rest = head.strip_prefix(b"\"TOA5\"").or(head.strip_prefix(b"TOA5"));
    rest.and_then(|rest| rest.first()).is_some_and(|next| DELIMITERS.contains(next))
}

fn dialect_of(delimiter: u8, options: &LoadOptions) -> CsvDialect {
    CsvDialect {
        delimiter,
        has_quotes: !options.has_no_quotes,
        escapes: options.dialect.unwrap_or(TextDialect::Csv),
        has_quoted_nulls: false,
        keeps_blank_rows: matches!(options.dialect, Some(TextDialect::Csv | TextDialect::Text)),
    }
}

fn pick_dialect(
    input: &InputFile,
    encoding: &'static Encoding,
    options: &LoadOptions,
) -> io::Result<(CsvDialect, RowSample)> {
    let sample_with = |dialect: CsvDialect| -> io::Result<_> {
        let skipped_lines = options.lines_before_header.unwrap_or(0);
        Ok(sample(DelimitedReader::open(input.text(encoding)?, dialect, skipped_lines)?))
    };
    let delimiter = match (options.delimiter, options.dialect) {
        (Some(given), _) => given,
        (None, Some(TextDialect::Text)) => b'\t',
        (None, _) => pick_delimiter(|delimiter| sample_with(dialect_of(delimiter, options)))?,
    };
    let mut dialect = dialect_of(delimiter, options);
    if delimiter == b'\t' && options.dialect.is_none() && has_copy_escapes(input.text(encoding)?)? {
        dialect.escapes = TextDialect::Text;
    }
    Ok((dialect, sample_with(dialect)?))
}

fn pick_delimiter(sample_with: impl Fn(u8) -> io::Result<RowSample>) -> io::Result<u8> {
    let samples = DELIMITERS.into_iter().map(&sample_with).collect::<io::Result<Vec<_>>>()?;
    let best = best_sample(&samples);
    if usual_width(&samples[best].0).1 <= 1 {
        // Spaces also stand within sentences, times and numbers, so they count only between several numbers.
        let (rows, _) = sample_with(b' ')?;
        let has_numbers = |row: &TextRecord| {
            row.values().filter(|value| is_typed(value)).count() > 1 && !is_typed(row.bytes.trim_ascii())
        };
        let rows: Vec<_> = rows.iter().filter(|row| !row.bytes.starts_with(b"#")).collect();
        if rows.iter().filter(|row| has_numbers(row)).count() * 2 > rows.len() {
            return Ok(b' ');
        }
    }
    Ok(DELIMITERS[best])
}

/// Whether the backslashes of a file are the escapes of COPY's text format.
fn has_copy_escapes(mut text: TextReader) -> io::Result<bool> {
    let mut has_null = false;
    let mut has_escape = false;
    while text.skip_until(b'\\')? > 0 {
        let Some(letter) = text.fill_buf()?.first().copied() else { break };
        text.consume(1);
        match (letter, text.fill_buf()?.first()) {
            (b'N', None | Some(b'\t' | b'\n' | b'\r')) => has_null = true,
            (b'\\' | b'b' | b'f' | b'n' | b'r' | b't' | b'v', _) => has_escape = true,
            _ => return Ok(false),
        }
    }
    // `C:\temp` and `\\server` have such escapes too.
    if has_escape && !has_null {
        return Err(io::Error::other(
            "its backslashes may be escapes or ordinary characters: use --dialect text or --dialect csv",
        ));
    }
    Ok(has_null)
}

/// Whether each row begins with a name of its own, for which the header has no field. R writes and quotes such names.
fn has_row_names(header: &TextRecord, rows: &[TextRecord]) -> bool {
    let below: Vec<_> = rows.iter().filter(|row| row.line > header.line).collect();
    let width = header.cells.len() + 1;
    let is_named = |row: &&TextRecord| {
        row.cells.len() == width && row.bytes.starts_with(b"\"") && DateShape::of(row.cell(0).0).is_none()
    };
    let names: HashSet<_> = below.iter().map(|row| row.cell(0).0).collect();
    is_all_quoted(header)
        && below.iter().all(is_named)
        && names.len() == below.len()
        && below.iter().any(|row| row.used_width() == width)
}

fn is_all_quoted(row: &TextRecord) -> bool {
    row.cells.iter().all(|(range, _)| row.bytes[..range.start].ends_with(b"\""))
}

/// The position of the sample that has most rows of one width. Where another comes close, and has mostly numbers and
/// dates, that one wins: a title can tip the count, and so can a delimiter within each row's text.
fn best_sample(samples: &[RowSample]) -> usize {
    let scores: Vec<_> = samples.iter().map(|(rows, _)| score(rows)).collect();
    let most = (0..scores.len()).max_by_key(|index| scores[*index].0).unwrap_or(0);
    let is_rival = |index: &usize| {
        let (row_count, typed_share) = scores[*index];
        let title_lines = if *index > most { TITLE_LINES_MAX } else { 0 };
        row_count > 1 && row_count + title_lines >= scores[most].0 && typed_share > scores[most].1.max(0.5)
    };
    (0..scores.len()).rfind(is_rival).unwrap_or(most)
}

/// The number of rows with the usual width, and the share of numbers and dates in the last of them.
fn score(rows: &[TextRecord]) -> (usize, f64) {
    let (row_count, width) = usual_width(rows);
    let Some(last) = rows.iter().rfind(|row| row.cells.len() == width).filter(|_| width > 1) else { return (0, 0.0) };
    // Any text may follow the comma after a date.
    let is_whole = |value: &[u8]| DateShape::of(value).is_none() || !value.iter().any(|byte| DELIMITERS.contains(byte));
    (row_count, last.values().filter(|value| is_typed(value) && is_whole(value)).count() as f64 / width as f64)
}

/// A title may have any quotes, so the sample goes on after an error.
fn sample(mut reader: DelimitedReader) -> RowSample {
    let (mut rows, mut byte_count, mut first_error) = (Vec::new(), 0, None);
    for _ in 0..SAMPLE_ROWS_MAX {
        let mut record = TextRecord::default();
        let read = reader.read(&mut record);
        byte_count += record.bytes.len();
        match read {
            Ok(true) if record.line == 1 && record.bytes.starts_with(b"sep=") => {}
            Ok(true) => rows.push(record),
            Ok(false) => break,
            Err(error) => first_error = first_error.or(Some(error)),
        }
        if byte_count > SAMPLE_BYTES_MAX {
            break;
        }
    }
    (rows, first_error)
}

/// The number of rows with the width that covers most fields, and that width.
fn usual_width(rows: &[TextRecord]) -> (usize, usize) {
    let mut widths: Vec<_> = rows.iter().map(|row| row.cells.len()).collect();
    widths.sort_unstable();
    let counts = widths.chunk_by(|a, b| a == b).map(|equal| (equal.len(), equal[0]));
    counts.max_by_key(|(count, width)| count * width).unwrap_or_default()
}

fn find_top<'a>(rows: &'a [TextRecord], may_have_title: bool, options: &LoadOptions) -> io::Result<TableTop<'a>> {
    let width = usual_width(rows).1;
    let body: Vec<_> = rows.iter().filter(|row| row.cells.len() == width).collect();
    let is_typed_column = |index: &usize| {
        let values = body[body.len() / 2..].iter().map(|row| row.cell(*index).0).filter(|value| !is_missing(value));
        values.map(|value| if is_typed(value) { 1 } else { -1 }).sum::<i32>() > 0
    };
    let typed: Vec<_> = (0..width).filter(is_typed_column).collect();
    let has_data = |row: &TextRecord| typed.iter().any(|index| is_typed(row.cell(*index).0));
    let is_label = |value: &[u8]| !is_missing(value) && !is_typed(value) && !options.is_null(value);
    let label_count = |row: &TextRecord| typed.iter().filter(|index| is_label(row.cell(**index).0)).count();

    let used = body.iter().map(|row| row.used_width()).max().unwrap_or(0);
    let is_full = |row: &TextRecord| {
        let filled = row.values().filter(|value| !value.is_empty()).count();
        // pandas gives its index no name.
        let lacks_first = row.cells.len() == width && filled + 1 == width && filled > 0 && row.cell(0).0.is_empty();
        (filled * 2 > used && row.cells.len() + 1 >= width) || lacks_first
    };
    let is_comment = |index: usize| {
        rows[index].bytes.starts_with(b"#")
            && rows.get(index + 1).is_some_and(|next| !has_data(next) && !typed.is_empty())
    };
    let mut index = (0..rows.len()).find(|index| is_full(&rows[*index]) && !is_comment(*index)).unwrap_or(0);
    if !may_have_title {
        index = 0;
    } else if has_data(&rows[index]) {
        // Sparse rows of data are no title.
        index = rows[..index].iter().position(|row| row.cells.len() == width).unwrap_or(index);
    }
    let top = &rows[index];
    let is_row = |row: &&TextRecord| row.used_width() > 1 && !row.bytes.starts_with(b"#");
    let above: Vec<_> = rows[..index].iter().filter(is_row).collect();
    // Among strings alone, nothing but their shape tells a title from the first rows.
    let may_be_data = match typed.is_empty() {
        true => above.len() > rows.len() - index - 1 || above.iter().any(|row| row.cells.len() == width),
        false => above.iter().filter(|row| is_typed(row.cell(0).0)).count() > 1,
    };
    if may_be_data || has_table(&rows[..index], body[body.len() - 1]) {
        let flags = format!(
            "use --skip {} if they are a title, or --skip 0; pipe the lines of each table to a load of its own",
            top.line - 1
        );
        return Err(malformed(top.line, &format!("this row does not fit those above: {flags}")));
    }
    let is_month = |value: &[u8]| matches!(value, [b'1' | b'2', _, _, _, b'-', b'0' | b'1', b'0'..=b'9']);
    let has_date = top.values().filter(|value| DateShape::of(value).is_some() || is_month(value)).count() == 1;
    // No column has its own name among its values.
    let recurs = |(column, value): (usize, &[u8])| {
        is_label(value)
            && rows[index + 1..].iter().any(|row| {
                has_data(row)
                    && row.cell(column).0 == value
                    && row.cells.len() == width
                    && !row.values().eq(top.values())
            })
    };
    let is_value = |value: &[u8]| is_typed(value) || !value.is_empty() && is_missing(value);
    let is_like_data = has_date || top.values().all(is_value) || top.values().enumerate().any(recurs);
    let is_column =
        |value: &[u8]| options.table_columns.iter().any(|(name, _)| name.as_bytes().eq_ignore_ascii_case(value));
    let has_header = match options.has_header {
        Some(given) => given,
        None if options.unpivots => true,
        // A row of data may lack all its numbers. A header leaves at most the first column without a name.
        None if !has_data(top) && (label_count(top) > 0 || typed.iter().all(|index| *index == 0)) => true,
        None if counts_columns(top) && !rows.get(index + 1).is_some_and(counts_columns) => true,
        None if has_data(top) && label_count(top) == 0 && is_like_data => false,
        None if top.values().all(is_column) => true,
        None if has_data(top) && width == options.table_columns.len() && !top.values().any(is_column) => false,
        None => {
            let flags = "use --header yes or --header no, or --unpivot if its times name the columns";
            return Err(malformed(top.line, &format!("this row may be the header or data: {flags}")));
        }
    };
    let below = rows[index + 1..].get(options.rows_after_header..).unwrap_or_default();
    // A dash is the unit of a plain number. It stands for a missing value if later rows lack all values too.
    let is_dash = |value: &[u8]| value.starts_with(b"-") && is_missing(value);
    let has_dashes =
        |row: &TextRecord| typed.iter().any(|index| is_dash(row.cell(*index).0)) && below[1..].iter().all(has_data);
    let is_second_header = |next: &&TextRecord| {
        options.has_header.is_none() && !has_data(next) && (label_count(next) > 0 || has_dashes(next))
    };
    let second = below.first().filter(is_second_header);
    if let Some(next) = second
        && !(has_header && options.rows_after_header == 0 && describes_columns(top, next))
    {
        let lines = next.line - 1;
        let rows = options.rows_after_header + 1;
        let flags = format!("use --skip {lines} if it has the names, --skip-after-header {rows} if it has units");
        let reason = format!("this looks like a second header: {flags}, or --header yes if it is data");
        return Err(malformed(next.line, &reason));
    }
    Ok(TableTop { row: top, has_header, has_units: second.is_some() })
}

/// Whether a row has a label and then many successive numbers, as the header of hours or years in a wide table does.
fn counts_columns(row: &TextRecord) -> bool {
    const NUMBERS_MIN: usize = 10;
    let numbers: Vec<_> = row.values().filter(|value| is_typed(value)).map(parse::<u16>).collect();
    let is_step =
        |pair: &[Option<u16>]| pair[1].is_some() && pair[0].and_then(|number| number.checked_add(1)) == pair[1];
    !is_typed(row.cell(0).0) && numbers.len() >= NUMBERS_MIN && numbers.windows(2).all(is_step)
}

/// Whether the lines above a header have rows of data, of a table of their own or like the row `sample` below.
fn has_table(above: &[TextRecord], sample: &TextRecord) -> bool {
    let lines: Vec<_> = above.iter().filter(|line| !line.bytes.starts_with(b"#")).collect();
    let has_value = |line: &TextRecord, column: usize| is_typed(line.cell(column).0);
    let width = lines.iter().map(|line| line.cells.len()).max().unwrap_or(0);
    let has_common_column = (0..width).any(|column| lines.iter().filter(|line| has_value(line, column)).count() > 1);

    // A single row shows by a header of its own. Two cells are likelier a label and its value.
    let is_header = |line: &TextRecord| line.used_width() > 2 && !line.values().any(is_typed);
    let has_own_header = lines
        .windows(2)
        .any(|pair| is_header(pair[0]) && pair[0].cells.len() == pair[1].cells.len() && pair[1].values().any(is_typed));

    // Without a header, it shows by a time and a number in the columns where the rows below have theirs.
    let is_date = |value: &[u8]| DateShape::of(value).is_some();
    let is_number = |value: &[u8]| is_typed(value) && !is_date(value);
    let is_like_sample = |line: &&TextRecord| {
        let pairs = || line.values().zip(sample.values());
        pairs().any(|(own, other)| is_date(own) && is_date(other))
            && pairs().any(|(own, other)| is_number(own) && is_number(other))
    };
    has_common_column || has_own_header || lines.iter().any(is_like_sample)
}
