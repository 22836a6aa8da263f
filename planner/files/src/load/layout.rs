//! Finds the delimiter and the header of a text file from its first rows, and reads the rows below.

use std::collections::VecDeque;
use std::io::{self, BufRead};

use encoding_rs::Encoding;

use super::dates::{DateShape, is_time_of_day};
use super::delimited::DelimitedReader;
use super::input::{InputFile, TextReader};
use super::json::{JsonReader, lines_before_json};
use super::numbers::write_number;
use super::options::{LoadOptions, is_missing, show_value};
use super::record::{CsvSyntax, TextRecord, malformed};
use super::row_batch::RowBatch;

/// In rising order of preference: commas also occur within numbers and sentences.
const DELIMITERS: [u8; 4] = *b",|;\t";
/// Lines of a title whose commas may outnumber the rows of the true delimiter.
const TITLE_LINES_MAX: usize = 20;
const SAMPLE_ROWS_MAX: usize = 1000;
const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// The first rows, and the first error.
type RowSample = (Vec<TextRecord>, Option<io::Error>);

pub(super) struct TextLayout {
    pub encoding: &'static Encoding,
    /// `None` for JSON.
    pub delimiter: Option<u8>,
    pub skipped_lines: u64,
    pub has_header: bool,
    /// The path of the rows within a JSON document.
    pub rows_path: Option<String>,
    /// Empty for a column without a name.
    names: Vec<String>,
}

/// The column names and the CSV conformance of a text file, known after all its rows are read.
pub(super) struct TextSummary {
    pub names: Vec<String>,
    /// Whether COPY's CSV format gives the same cells for [`TextLayout::rows_text`].
    pub is_standard_csv: bool,
}

impl TextLayout {
    pub(super) fn detect(input: &InputFile, options: &LoadOptions) -> io::Result<Self> {
        let encoding = input.find_encoding(options)?;
        let mut layout =
            Self { encoding, delimiter: None, skipped_lines: 0, has_header: true, rows_path: None, names: Vec::new() };
        if options.delimiter.is_none() {
            let skipped_lines = options.lines_before_header.unwrap_or(0);
            match lines_before_json(input.text(encoding)?.fill_buf()?, skipped_lines) {
                Some(count) if count == skipped_lines => {
                    let mut rows_path = options.rows_path.clone();
                    if rows_path.is_none() && !options.has_whole_objects {
                        rows_path = JsonReader::open(input.text(encoding)?, skipped_lines, None)?.find_rows_path()?;
                    }
                    return Ok(Self { skipped_lines, rows_path, ..layout });
                }
                Some(count) => {
                    return Err(malformed(count + 1, &format!("JSON begins here: use --skip {count}, or --delimiter")));
                }
                None => {}
            }
        }
        let (delimiter, (rows, error)) = pick_delimiter(input, encoding, options)?;
        let Some(first) = rows.first() else { return Err(error.unwrap_or_else(|| io::Error::other("it is empty"))) };
        if usual_width(&rows).1 == 1
            && options.delimiter.is_none()
            && first.bytes.iter().any(|byte| b",|;".contains(byte))
        {
            return Err(io::Error::other("its rows have no common delimiter: name one with --delimiter"));
        }
        let (top, has_header) = find_top(&rows, options)?;
        // Lines above a header are a title. Above the first row of data they may be the header, or damaged rows.
        if !has_header && options.lines_before_header.is_none() && top.line > 1 {
            let above = rows.iter().rfind(|row| row.line < top.line).filter(|row| !row.bytes.starts_with(b"#"));
            let flags = format!("use --skip {} if it is a title, or --delimiter", top.line - 1);
            let misfit = above.map(|row| malformed(row.line, &format!("this row does not fit those below: {flags}")));
            misfit.or(error).map_or(Ok(()), Err)?;
        }
        let name =
            |value: &[u8]| if has_header { String::from_utf8_lossy(value).trim().to_owned() } else { String::new() };
        layout.names = top.values().map(name).collect();
        Ok(Self { delimiter: Some(delimiter), skipped_lines: top.line - 1, has_header, ..layout })
    }

    /// Visits the rows until `visit` returns false, and returns the names of the columns.
    pub(super) fn for_rows(
        &self,
        input: &InputFile,
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> bool,
    ) -> io::Result<Vec<String>> {
        let (text, mut record) = (input.text(self.encoding)?, TextRecord::default());
        let Some(delimiter) = self.delimiter else {
            let mut reader = JsonReader::open(text, self.skipped_lines, self.rows_path.clone())?;
            while reader.read(&mut record)? && visit(&record) {}
            return Ok(reader.names);
        };
        let (mut reader, mut held) = (self.open_rows(text, delimiter, options)?, VecDeque::new());
        while reader.read(&mut record)? {
            if options.footer_rows > 0 {
                held.push_back(std::mem::take(&mut record));
                if held.len() <= options.footer_rows {
                    continue;
                }
                record = held.pop_front().unwrap_or_default();
            }
            self.check_width(&record)?;
            if !visit(&record) {
                break;
            }
        }
        Ok(self.names.clone())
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
        let summary = match self.delimiter.filter(|_| options.footer_rows == 0) {
            Some(delimiter) => {
                let reader = self.open_rows(input.text(self.encoding)?, delimiter, options)?;
                // In a single column, the value `\.` would end COPY's data.
                let suits_copy = DELIMITERS.contains(&delimiter) && !options.has_no_quotes && self.names.len() > 1;
                self.fill_batches(reader, &mut batch, pass_on).map(|syntax| TextSummary {
                    names: self.names.clone(),
                    is_standard_csv: suits_copy && syntax.is_standard(),
                })
            }
            None => {
                let add = |record: &TextRecord| {
                    batch.push(record);
                    pass_on(&mut batch)
                };
                self.for_rows(input, options, add).map(|names| TextSummary { names, is_standard_csv: false })
            }
        };
        if is_wanted && !batch.rows.is_empty() {
            visit(batch.finish());
        }
        summary
    }

    /// The text of a delimited file from its first row of data on.
    pub(super) fn rows_text(&self, input: &InputFile, delimiter: u8, options: &LoadOptions) -> io::Result<TextReader> {
        Ok(self.open_rows(input.text(self.encoding)?, delimiter, options)?.input)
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
    fn open_rows(&self, text: TextReader, delimiter: u8, options: &LoadOptions) -> io::Result<DelimitedReader> {
        let mut reader = DelimitedReader::open(text, delimiter, !options.has_no_quotes, self.skipped_lines)?;
        let mut skipped = options.rows_after_header.saturating_add(self.has_header.into());
        while skipped > 0 && reader.read(&mut TextRecord::default())? {
            skipped -= 1;
        }
        Ok(reader)
    }

    fn check_width(&self, record: &TextRecord) -> io::Result<()> {
        let (found, wanted) = (record.cells.len(), self.names.len());
        let lacks_named = || self.names.iter().skip(found).any(|name| !self.has_header || !name.is_empty());
        if found == wanted || (record.used_width() <= wanted && !lacks_named()) {
            return Ok(());
        }
        let (start, top) = (show_value(record.cell(0).0), self.skipped_lines + 1);
        let cause = format!("the row that begins with {start} has {found} fields, and line {top} has {wanted}");
        Err(malformed(record.line, &format!("{cause}; --skip and --skip-footer leave out lines around the table")))
    }
}

fn pick_delimiter(
    input: &InputFile,
    encoding: &'static Encoding,
    options: &LoadOptions,
) -> io::Result<(u8, RowSample)> {
    let sample_with = |delimiter: u8| -> io::Result<_> {
        let skipped = options.lines_before_header.unwrap_or(0);
        Ok((
            delimiter,
            sample(DelimitedReader::open(input.text(encoding)?, delimiter, !options.has_no_quotes, skipped)?),
        ))
    };
    if let Some(given) = options.delimiter {
        return sample_with(given);
    }
    let samples = DELIMITERS.into_iter().map(sample_with).collect::<io::Result<Vec<_>>>()?;
    let best = best_sample(&samples);
    let (delimiter, (rows, error)) = samples.into_iter().nth(best).unwrap_or_default();
    if usual_width(&rows).1 <= 1 {
        // Spaces also stand within sentences, times and numbers, so they count only between several numbers.
        let (space, spaced) = sample_with(b' ')?;
        let has_numbers = |row: &TextRecord| {
            row.values().filter(|value| is_typed(value)).count() > 1 && !is_typed(row.bytes.trim_ascii())
        };
        if spaced.0.iter().filter(|row| has_numbers(row)).count() * 2 > spaced.0.len() {
            return Ok((space, spaced));
        }
    }
    Ok((delimiter, (rows, error)))
}

/// The position of the sample that has most rows of one width. Where another comes close, and has mostly numbers and
/// dates, that one wins: a title can tip the count, and so can a delimiter within each row's text.
fn best_sample(samples: &[(u8, RowSample)]) -> usize {
    let scores: Vec<_> = samples.iter().map(|(_, (rows, _))| score(rows)).collect();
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

/// The first row of the table, and whether it has the names.
fn find_top<'a>(rows: &'a [TextRecord], options: &LoadOptions) -> io::Result<(&'a TextRecord, bool)> {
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
    if options.lines_before_header.is_some() {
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
        let flags =
            format!("use --skip {} if they are a title, or --skip 0; split a file with several tables", top.line - 1);
        return Err(malformed(top.line, &format!("this row does not fit those above: {flags}")));
    }
    let has_date = top.values().filter(|value| DateShape::of(value).is_some()).count() == 1;
    let has_header = match options.has_header {
        Some(given) => given,
        // A row of data may lack all its numbers. A header leaves at most the first column without a name.
        None if !has_data(top) && (label_count(top) > 0 || typed.iter().all(|index| *index == 0)) => true,
        None if has_data(top) && label_count(top) == 0 && (has_date || top.values().all(is_typed)) => false,
        None => return Err(malformed(top.line, "this row may be the header or data: use --header yes or --header no")),
    };
    let below = rows[index + 1..].get(options.rows_after_header..).unwrap_or_default();
    // A dash is the unit of a plain number. It stands for a missing value if later rows lack all values too.
    let has_dashes =
        |row: &TextRecord| typed.iter().any(|index| row.cell(*index).0 == b"-") && below[1..].iter().all(has_data);
    match below.first() {
        Some(next)
            if options.has_header.is_none() && !has_data(next) && (label_count(next) > 0 || has_dashes(next)) =>
        {
            let (lines, rows) = (next.line - 1, options.rows_after_header + 1);
            let flags = format!("use --skip {lines} if it has the names, --skip-after-header {rows} if it has units");
            Err(malformed(
                next.line,
                &format!("this looks like a second header: {flags}, or --header yes if it is data"),
            ))
        }
        _ => Ok((top, has_header)),
    }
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

fn is_typed(value: &[u8]) -> bool {
    b".,".iter().any(|mark| write_number(value, *mark, &mut Vec::new()).is_some())
        || DateShape::of(value).is_some()
        || (is_time_of_day(value) && value[0].is_ascii_digit())
}
