//! The logs of Zeek: fields between tabs, below lines like `#fields` and `#types` that name and type them.
//! The format is that of "Zeek Log Formats and Inspection" in Zeek's manual.

use std::borrow::Cow;
use std::io::{self, BufRead};

use meridian_proto::SqlType;

use super::input::TextReader;
use super::numbers::count_decimals;
use super::options::EpochUnit;
use super::record::{CellKind, TextRecord, malformed};

const FIRST_LINE: &str = r"#separator \x09";

/// The header of a log. Logs that were joined repeat it.
pub(super) struct ZeekHeader {
    pub names: Vec<String>,
    types: Vec<ZeekType>,
    set_separator: String,
    empty_field: String,
    unset_field: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ZeekType {
    /// The SQL type of the value, or of each element of a set or a vector.
    scalar: &'static str,
    is_container: bool,
}

pub(super) fn is_zeek_log(head: &[u8]) -> bool {
    head.starts_with(FIRST_LINE.as_bytes())
}

/// Visits the rows until `visit` returns false. Zeek writes in blocks, so the last line of a live log may be cut.
pub(super) fn for_zeek_rows(
    mut text: TextReader,
    skips_cut_line: bool,
    mut visit: impl FnMut(&TextRecord) -> bool,
) -> io::Result<ZeekHeader> {
    let mut header = ZeekHeader::new();
    let mut record = TextRecord::default();
    let mut line = String::new();
    while record.begin_line(&mut text, &mut line)? {
        let is_cut = !line.ends_with('\n') && !line.starts_with("#close");
        if is_cut && skips_cut_line && text.fill_buf()?.is_empty() {
            break;
        }
        if is_cut {
            return Err(malformed(record.line, "this line is incomplete: --skip-footer 1 leaves it out"));
        }

        let content = line.trim_end_matches(['\r', '\n']);
        if let Some(directive) = content.strip_prefix('#') {
            header.apply(directive).map_err(|reason| malformed(record.line, reason))?;
        } else if !content.is_empty() {
            header.split(content, &mut record)?;
            if !visit(&record) {
                break;
            }
        }
    }
    Ok(header)
}

impl ZeekHeader {
    /// Has Zeek's defaults, for a log that lacks their lines.
    fn new() -> Self {
        Self {
            names: Vec::new(),
            types: Vec::new(),
            set_separator: ",".to_owned(),
            empty_field: "(empty)".to_owned(),
            unset_field: "-".to_owned(),
        }
    }

    pub(super) fn sql_types(&self) -> Vec<Option<SqlType>> {
        let sql_type = |own: &ZeekType| {
            let brackets = if own.is_container { "[]" } else { "" };
            SqlType::parse(&format!("{}{brackets}", own.scalar))
        };
        self.types.iter().map(sql_type).collect()
    }

    fn apply(&mut self, directive: &str) -> Result<(), &'static str> {
        let (name, value) = directive.split_once(['\t', ' ']).unwrap_or((directive, ""));
        match name {
            "set_separator" => self.set_separator = unescape(value).into_owned(),
            "empty_field" => value.clone_into(&mut self.empty_field),
            "unset_field" => value.clone_into(&mut self.unset_field),
            "fields" => set_once(&mut self.names, value.split('\t').map(str::to_owned).collect())?,
            "types" => set_once(&mut self.types, value.split('\t').map(ZeekType::of).collect())?,
            "separator" | "path" | "open" | "close" => {}
            _ => return Err("Zeek begins no line in this way"),
        }
        Ok(())
    }

    fn split(&self, line: &str, record: &mut TextRecord) -> io::Result<()> {
        let found = line.split('\t').count();
        if found != self.names.len() || found != self.types.len() {
            let reason = format!("this row has {found} fields, unlike the lines #fields and #types");
            return Err(malformed(record.line, &reason));
        }

        for (field, own) in line.split('\t').zip(&self.types) {
            if field == self.unset_field {
                record.push(b"", CellKind::Null);
            } else if own.is_container {
                record.push(self.to_array(field, *own).as_bytes(), CellKind::String);
            } else {
                let kind = if own.scalar == "text" { CellKind::String } else { CellKind::Untyped };
                record.push(self.to_value(field, *own).as_bytes(), kind);
            }
        }
        Ok(())
    }

    fn to_array(&self, field: &str, own: ZeekType) -> String {
        if field == self.empty_field {
            return "{}".to_owned();
        }

        let to_element = |element: &str| {
            if element == self.unset_field {
                return "NULL".to_owned();
            }
            format!("\"{}\"", self.to_value(element, own).replace('\\', r"\\").replace('"', "\\\""))
        };
        let elements: Vec<_> = field.split(self.set_separator.as_str()).map(to_element).collect();
        format!("{{{}}}", elements.join(","))
    }

    fn to_value<'a>(&self, field: &'a str, own: ZeekType) -> Cow<'a, str> {
        if field == self.empty_field {
            return Cow::Borrowed("");
        }

        // Times like 0 are common, and the size of their numbers would show no unit.
        // A count that is finer than nanoseconds stays one, so that the check for losses sees its digits.
        let is_time = own.scalar == "timestamptz" && count_decimals(field.as_bytes()).is_none_or(|count| count <= 9);
        let mut time = Vec::new();
        if is_time && EpochUnit::Seconds.write_time(field.as_bytes(), true, &mut time).is_some() {
            return Cow::Owned(String::from_utf8_lossy(&time).into_owned());
        }
        unescape(field)
    }
}

impl ZeekType {
    fn of(name: &str) -> Self {
        let element = name.split_once('[').and_then(|(_, rest)| rest.strip_suffix(']'));
        let scalar = match element.unwrap_or(name) {
            "time" => "timestamptz",
            "count" | "int" | "port" => "bigint",
            "double" | "interval" => "float8",
            "bool" => "boolean",
            "addr" | "subnet" => "inet",
            _ => "text",
        };
        Self { scalar, is_container: element.is_some() }
    }
}

fn set_once<T: PartialEq>(known: &mut Vec<T>, given: Vec<T>) -> Result<(), &'static str> {
    if !known.is_empty() && *known != given {
        return Err("a log with other fields begins here: load each log on its own");
    }
    *known = given;
    Ok(())
}

/// A string keeps its escapes if its bytes are no text of SQL, or if it has a backslash that escapes nothing.
fn unescape(field: &str) -> Cow<'_, str> {
    if !field.contains('\\') {
        return Cow::Borrowed(field);
    }
    match decode_escapes(field).map(String::from_utf8) {
        Some(Ok(text)) if !text.contains('\0') => Cow::Owned(text),
        _ => Cow::Borrowed(field),
    }
}

fn decode_escapes(mut field: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = field.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        if let Some(rest) = escape.strip_prefix('\\') {
            bytes.push(b'\\');
            field = rest;
        } else {
            let (digits, rest) = escape.strip_prefix('x')?.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            field = rest;
        }
    }
    bytes.extend_from_slice(field.as_bytes());
    Some(bytes)
}
