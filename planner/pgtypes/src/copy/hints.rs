//! Hints for rejected COPY data, which guess what is wrong with the file. Spreadsheets and Windows write files that
//! COPY reads only with other options, or not at all. The error messages themselves are PostgreSQL's.

use meridian_proto::sqlstate::CHARACTER_NOT_IN_REPERTOIRE;

use super::error::CopyError;
use super::options::{CopyFormat, CopyHeader, CopyOptions};
use super::rows::CopyBatchBuilder;
use crate::encoding::UTF16_HINT;

pub(super) const MAGIC_BYTES: usize = 5;
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// Usual separators, with their form in an option.
const SEPARATORS: [(char, &str); 4] = [(';', "';'"), ('\t', "E'\\t'"), ('|', "'|'"), (',', "','")];

/// Adds a hint to an error without one. `line`: the rejected line without its newline.
#[cold]
pub(super) fn explain(error: &mut CopyError, line: &[u8], options: &CopyOptions, rows: &CopyBatchBuilder) {
    if error.hint.is_some() {
        return;
    }
    error.hint = if error.sqlstate == CHARACTER_NOT_IN_REPERTOIRE {
        of_bytes(line).map(str::to_owned)
    } else {
        let text = String::from_utf8_lossy(line);
        of_text(error, &text, options, rows)
    };
}

/// The hint for a row whose end was not found.
#[cold]
pub(super) fn of_endless_row(is_in_quotes: bool, line: u64) -> Option<String> {
    is_in_quotes.then(|| format!("A quote in the row that begins at line {line} is never closed."))
}

/// The hint for data that begins like another kind of file.
pub(super) fn of_magic(head: &[u8]) -> Option<&'static str> {
    match head {
        b"PAR1\x15" => Some("The data is a Parquet file. Use the option FORMAT parquet."),
        [0x1f, 0x8b, ..] => Some("The data is compressed with gzip. Decompress it, or use `meridian load`."),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            Some("The data is compressed with zstd. Decompress it, or use `meridian load`.")
        }
        [b'P', b'K', 3, 4, ..] => Some("The data is a ZIP archive or a spreadsheet. Extract it, or save it as CSV."),
        _ => None,
    }
}

fn of_bytes(line: &[u8]) -> Option<&'static str> {
    let has_mark = line.starts_with(&[0xff, 0xfe]) || line.starts_with(&[0xfe, 0xff]);
    let zeros = line.iter().filter(|byte| **byte == 0).count();
    if has_mark || zeros > line.len() / 3 {
        return Some(UTF16_HINT);
    }
    let hint = "The data is not UTF-8. Files from Windows can often be read with ENCODING 'WIN1252'.";
    (zeros == 0).then_some(hint)
}

fn of_text(error: &CopyError, line: &str, options: &CopyOptions, rows: &CopyBatchBuilder) -> Option<String> {
    let unmarked = line.strip_prefix(BYTE_ORDER_MARK).filter(|_| error.line == 1);
    let text = unmarked.unwrap_or(line);
    if text.trim_end_matches('\r').is_empty() {
        return Some(format!("Line {} is empty.", error.line));
    }
    let wanted = rows.columns.len();
    let found = field_count(text, char::from(options.delimiter), options);
    if found != wanted
        && let Some(hint) = of_separator(text, wanted, options)
    {
        return Some(hint);
    }
    if found == wanted + 1 && text.ends_with(char::from(options.delimiter)) {
        let separator = char::from(options.delimiter);
        return Some(format!("The line ends with a separator (\"{separator}\"), after which one more field begins."));
    }
    if names_columns(text, options, rows) {
        return Some(match error.line {
            1 if options.header == CopyHeader::None => {
                "The first line names the columns. Add the option HEADER.".to_owned()
            }
            1 => return of_byte_order_mark(unmarked),
            line => format!("Line {line} names the columns. Remove it and the lines above it."),
        });
    }
    if let (Some(column), Some("")) = (&error.column, error.value.as_deref()) {
        return Some(format!("An empty value in quotes is not NULL. Add the option FORCE_NULL (\"{column}\")."));
    }
    of_byte_order_mark(unmarked)
}

fn of_byte_order_mark(unmarked: Option<&str>) -> Option<String> {
    unmarked.map(|_| "The data begins with a byte-order mark, which is read as text. Save it without one.".to_owned())
}

/// Number of fields in a line with this separator. In csv, separators within quotes do not count.
fn field_count(line: &str, separator: char, options: &CopyOptions) -> usize {
    let quote = (options.format == CopyFormat::Csv).then_some(char::from(options.quote));
    let (mut count, mut is_quoted) = (1, false);
    for character in line.chars() {
        is_quoted ^= Some(character) == quote;
        count += usize::from(character == separator && !is_quoted);
    }
    count
}

/// The hint for a different separator, if one gives as many fields as there are columns.
fn of_separator(line: &str, wanted: usize, options: &CopyOptions) -> Option<String> {
    let fits = |(separator, _): &&(char, &str)| {
        *separator != char::from(options.delimiter) && field_count(line, *separator, options) == wanted
    };
    let (separator, name) = SEPARATORS.iter().find(fits).filter(|_| wanted > 1)?;
    let option = match (separator, options.format) {
        (',', CopyFormat::Text) => "FORMAT csv".to_owned(),
        _ => format!("DELIMITER {name}"),
    };
    let shown = if *separator == '\t' { "a tab" } else { name };
    Some(format!("The fields seem to be separated by {shown}. Add the option {option}."))
}

/// Whether any field of the line is the name of its column, so that the line is probably a header.
fn names_columns(line: &str, options: &CopyOptions, rows: &CopyBatchBuilder) -> bool {
    let plain = |name: &str| -> String {
        name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
    };
    let fields = line.split(char::from(options.delimiter)).map(plain);
    fields.zip(&rows.columns).any(|(field, column)| !field.is_empty() && field == plain(&column.name))
}
