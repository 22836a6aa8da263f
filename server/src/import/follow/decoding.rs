//! Reads the text of PostgreSQL's plugin `test_decoding`. Unlike `pgoutput` it needs no publication, which would make
//! the source reject deletions from tables without a key.

use std::borrow::Cow;

/// The beginning of the messages with which TimescaleDB encloses the changes that only move rows.
const COMPRESSION_PREFIXES: [&str; 2] = ["::timescaledb-compression-", "::timescaledb-decompression-"];

#[derive(Debug, PartialEq)]
pub enum StreamEvent<'a> {
    Begin {
        xid: u32,
    },
    Commit {
        time: &'a str,
    },
    CompressionStart,
    CompressionEnd,
    /// Anybody's call of `pg_logical_emit_message`.
    OtherMessage,
    Truncate {
        relations: Vec<&'a str>,
    },
    /// The rows are read only for a relation that matters.
    Row {
        relation: &'a str,
        action: RowAction,
        rows: &'a str,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RowAction {
    Insert,
    Update,
    Delete,
}

/// The old row has only the columns of the replica identity that are not NULL.
#[derive(Debug, Default, PartialEq)]
pub struct ChangedRows<'a> {
    pub old: Option<Vec<DecodedCell<'a>>>,
    pub new: Option<Vec<DecodedCell<'a>>>,
}

#[derive(Debug, PartialEq)]
pub struct DecodedCell<'a> {
    pub column: Cow<'a, str>,
    pub value: DecodedValue<'a>,
}

#[derive(Debug, PartialEq)]
pub enum DecodedValue<'a> {
    Null,
    /// A large value that an UPDATE has kept.
    Unchanged,
    Text(Cow<'a, str>),
}

/// A relation's schema and name, without quotes.
pub type RelationName = (String, String);

pub fn parse_event(text: &str) -> Option<StreamEvent<'_>> {
    let (word, rest) = text.split_once(' ')?;
    match word {
        "table" => parse_change(rest),
        "BEGIN" => Some(StreamEvent::Begin { xid: rest.parse().ok()? }),
        "COMMIT" => Some(StreamEvent::Commit { time: rest.split_once("(at ")?.1.strip_suffix(')')? }),
        "message:" => {
            let prefix = rest.strip_prefix("transactional: 1 prefix: ").unwrap_or_default();
            Some(match COMPRESSION_PREFIXES.iter().find_map(|known| prefix.strip_prefix(known)) {
                Some(rest) if rest.starts_with("start,") => StreamEvent::CompressionStart,
                Some(rest) if rest.starts_with("end,") => StreamEvent::CompressionEnd,
                _ => StreamEvent::OtherMessage,
            })
        }
        _ => None,
    }
}

fn parse_change(text: &str) -> Option<StreamEvent<'_>> {
    let (mut relation, rest) = split_unquoted(text, b':')?;
    let (action, rows) = rest.strip_prefix(' ')?.split_once(':')?;
    let action = match action {
        "INSERT" => RowAction::Insert,
        "UPDATE" => RowAction::Update,
        "DELETE" => RowAction::Delete,
        "TRUNCATE" => {
            let mut relations = Vec::new();
            while let Some((first, others)) = split_unquoted(relation, b',') {
                relations.push(first);
                relation = others.trim_start();
            }
            relations.push(relation);
            return Some(StreamEvent::Truncate { relations });
        }
        _ => return None,
    };
    Some(StreamEvent::Row { relation, action, rows })
}

pub fn parse_rows(action: RowAction, mut text: &str) -> Option<ChangedRows<'_>> {
    const NEW_ROW: &str = " new-tuple:";
    const NO_ROW: &str = " (no-tuple-data)";
    if text == NO_ROW {
        return Some(ChangedRows::default());
    }
    let mut has_old = action == RowAction::Delete;
    if let Some(rest) = text.strip_prefix(" old-key:") {
        (has_old, text) = (true, rest);
    }

    let mut rows = ChangedRows::default();
    let mut cells = Vec::new();
    while !text.is_empty() {
        if has_old && let Some(rest) = text.strip_prefix(NEW_ROW) {
            rows.old = Some(std::mem::take(&mut cells));
            (has_old, text) = (false, rest);
            continue;
        }
        let (column, rest) = split_unquoted(text.strip_prefix(' ')?, b'[')?;
        let (_, rest) = split_unquoted(rest, b':')?;
        let (value, rest) = parse_value(rest)?;
        cells.push(DecodedCell { column: unquote(column), value });
        text = rest;
    }
    *(if has_old { &mut rows.old } else { &mut rows.new }) = Some(cells);
    Some(rows)
}

fn parse_value(text: &str) -> Option<(DecodedValue<'_>, &str)> {
    // Bit strings have a B before their quote.
    let Some(quoted) = text.strip_prefix('\'').or_else(|| text.strip_prefix("B'")) else {
        let (word, rest) = text.split_at(text.find(' ').unwrap_or(text.len()));
        let value = match word {
            "null" => DecodedValue::Null,
            "unchanged-toast-datum" => DecodedValue::Unchanged,
            _ => DecodedValue::Text(word.into()),
        };
        return Some((value, rest));
    };

    let mut end = quoted.find('\'')?;
    let mut has_quotes = false;
    while quoted[end + 1..].starts_with('\'') {
        has_quotes = true;
        end += 2 + quoted[end + 2..].find('\'')?;
    }
    let value = if has_quotes { quoted[..end].replace("''", "'").into() } else { quoted[..end].into() };
    Some((DecodedValue::Text(value), &quoted[end + 1..]))
}

/// Reads a relation of the stream, or a `regclass` under the search path `public`.
pub fn parse_name(text: &str) -> RelationName {
    let (schema, name) = split_unquoted(text, b'.').unwrap_or(("public", text));
    (unquote(schema).into_owned(), unquote(name).into_owned())
}

/// Splits at the first `separator` outside of double quotes.
fn split_unquoted(text: &str, separator: u8) -> Option<(&str, &str)> {
    let mut is_quoted = false;
    let at = text.bytes().position(|byte| {
        is_quoted ^= byte == b'"';
        byte == separator && !is_quoted
    })?;
    Some((&text[..at], &text[at + 1..]))
}

fn unquote(name: &str) -> Cow<'_, str> {
    match name.strip_circumfix('"', '"') {
        Some(inner) if inner.contains('"') => inner.replace("\"\"", "\"").into(),
        inner => inner.unwrap_or(name).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows_of(text: &str) -> [Option<String>; 2] {
        let Some(StreamEvent::Row { action, rows, .. }) = parse_event(text) else { panic!("{text}") };
        let ChangedRows { old, new } = parse_rows(action, rows).unwrap();
        let show = |cell: &DecodedCell| match &cell.value {
            DecodedValue::Text(text) => format!("{}={text}", cell.column),
            other => format!("{} {other:?}", cell.column),
        };
        [old, new].map(|row| row.map(|cells| cells.iter().map(show).collect::<Vec<_>>().join("|")))
    }

    #[test]
    fn names_and_values_stay_text() {
        let change = concat!(
            r#"table "a: b"."c""": INSERT: "x[ "[integer[]]:'{1}'"#,
            r#" t["my:type"]:'''a'' b[text]:1 new-tuple:' u[text]:''"#
        );
        assert_eq!(rows_of(change), [None, Some("x[ ={1}|t='a' b[text]:1 new-tuple:|u=".to_owned())]);
        assert_eq!(parse_name(r#""a.b"."c""""#), ("a.b".to_owned(), "c\"".to_owned()));
        assert_eq!(
            parse_event(r#"table public.a, public."b, c": TRUNCATE: (no-flags)"#),
            Some(StreamEvent::Truncate { relations: vec!["public.a", r#"public."b, c""#] })
        );
    }

    #[test]
    fn old_and_new_rows_are_told_apart() {
        let update = "table public.t: UPDATE: old-key: k[integer]:1 new-tuple: k[integer]:2 \
                      a[text]:unchanged-toast-datum b[text]:null c[text]:'null' d[bit]:B'01'";
        assert_eq!(rows_of(update), ["k=1", "k=2|a Unchanged|b Null|c=null|d=01"].map(|row| Some(row.to_owned())));
        assert_eq!(rows_of("table public.t: DELETE: k[integer]:1"), [Some("k=1".to_owned()), None]);
        assert_eq!(rows_of("table public.t: DELETE: (no-tuple-data)"), [None, None]);
    }

    #[test]
    fn broken_text_is_not_understood() {
        assert_eq!(parse_event("PREPARE TRANSACTION 'a'"), None);
        assert_eq!(parse_rows(RowAction::Insert, " a[text]:'open''"), None);
        assert_eq!(parse_rows(RowAction::Insert, " a"), None);
    }
}
