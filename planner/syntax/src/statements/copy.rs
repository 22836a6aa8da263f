//! Reads COPY: the table or query, the direction, and the options in their new and old syntax.

use std::sync::Arc;

use meridian_pgtypes::TextEncoding;
use meridian_pgtypes::copy::{CopyColumns, CopyFormat, CopyHeader, CopyOptions, encoding};
use meridian_planner_base::copy_file::{CopyFile, ParquetCodec, ParquetNumerics, ParquetOptions};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::parse_bool;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::writes::{classify, has_write, returns_rows};
use crate::ignored_clauses::{ignore, note_ignored};
use crate::name::QualifiedName;
use crate::parser::{Parser, TextOrigin, read_all};
use crate::statement::{CopyFrom, CopySource, CopyTo, Statement};
use crate::tokens::TokenCursor;
use crate::trees::{columns_query, parse_sql};

/// Reads a statement after the word COPY.
pub(crate) fn parse_copy(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    if cursor.eat(&Token::LParen) {
        let source = parse_source(&TokenCursor::new(cursor.text, cursor.up_to_close()?))?;
        cursor.expect_word("to")?;
        let (file, options) = parse_file(cursor, false)?;
        cursor.expect_end()?;
        return Ok(Statement::CopyTo(CopyTo { source, file, options }.into()));
    }
    let (schema, name) = cursor.qualified()?;
    let columns = parse_columns(cursor)?;
    let is_from = cursor.eat_word("from");
    if !is_from {
        cursor.expect_word("to")?;
    }
    let (file, options) = parse_file(cursor, is_from)?;
    if is_from {
        let condition = parse_condition(cursor)?;
        return Ok(Statement::CopyFrom(
            CopyFrom { table: QualifiedName { schema, name }, columns, options, file, condition }.into(),
        ));
    }
    if cursor.is_word("where") {
        return Err(SqlError::new(SYNTAX_ERROR, "WHERE clause not allowed with COPY TO"));
    }
    cursor.expect_end()?;

    // Parquet names its columns, so a reader can skip the generated ones.
    let table = QualifiedName { schema, name };
    let source = if columns.is_empty() && file.parquet.is_none() {
        CopySource::Table(table)
    } else {
        CopySource::Query(columns_query(&table, &columns)?)
    };
    Ok(Statement::CopyTo(CopyTo { source, file, options }.into()))
}

/// Reads where the data is, and its options.
fn parse_file(cursor: &mut TokenCursor, is_from: bool) -> Result<(CopyFile, CopyOptions), SqlError> {
    let url = parse_url(cursor, if is_from { "STDIN" } else { "STDOUT" })?;
    let mut said = parse_options(cursor)?;
    said.is_parquet |=
        said.format.is_none() && url.as_ref().is_some_and(|url| url.to_lowercase().ends_with(".parquet"));
    let is_misplaced = |name: &&String| {
        ["compression", "row_group_size", "numeric_as"].contains(&name.as_str()) && (is_from || !said.is_parquet)
    };
    if let Some(name) = said.names.iter().find(is_misplaced) {
        return Err(SqlError::new(SYNTAX_ERROR, format!("option \"{name}\" is only for COPY TO with FORMAT parquet")));
    }
    let parquet = said.is_parquet.then_some(said.parquet);
    let options = said.finish()?;
    if parquet.is_some() && options != CopyOptions::of_format(CopyFormat::Text) {
        return Err(SqlError::new(
            SYNTAX_ERROR,
            "FORMAT parquet takes only the options COMPRESSION, ROW_GROUP_SIZE and NUMERIC_AS",
        ));
    }
    note_misplaced(&options, is_from);
    Ok((CopyFile { url, parquet }, options))
}

/// Notes the options that only the other direction reads.
fn note_misplaced(options: &CopyOptions, is_from: bool) {
    ignore(&[
        (is_from && options.force_quote != CopyColumns::None, "FORCE_QUOTE in COPY FROM"),
        (!is_from && options.force_null != CopyColumns::None, "FORCE_NULL in COPY TO"),
        (!is_from && options.force_not_null != CopyColumns::None, "FORCE_NOT_NULL in COPY TO"),
        (!is_from && options.header == CopyHeader::Match, "MATCH in COPY TO"),
    ]);
}

fn parse_source(cursor: &TokenCursor) -> Result<CopySource, SqlError> {
    let tree = match parse_sql(cursor.text, cursor.rest())? {
        ast::Statement::Query(query) if !has_write(&query) => return Ok(CopySource::Query(query.into())),
        tree => tree,
    };
    if !returns_rows(&tree)? {
        return Err(SqlError::unsupported("COPY query must have a RETURNING clause"));
    }
    classify(tree, cursor).map(|write| CopySource::Write(write.into()))
}

fn parse_url(cursor: &mut TokenCursor, stream: &str) -> Result<Option<String>, SqlError> {
    if cursor.eat_word("stdin") || cursor.eat_word("stdout") {
        return Ok(None);
    }
    let name = cursor.string();
    if name.as_ref().is_some_and(|name| name.contains("://")) {
        return Ok(name);
    }
    if name.is_some() || cursor.is_word("program") {
        return Err(SqlError::unsupported("COPY to or from a file of the server is not supported")
            .with_hint(format!("Use COPY ... {stream}; psql's \\copy command works for any file of the client.")));
    }
    Err(cursor.error())
}

/// Reads the condition after WHERE, which reaches to the end of the statement.
fn parse_condition(cursor: &mut TokenCursor) -> Result<Option<Arc<ast::Expr>>, SqlError> {
    if !cursor.eat_word("where") {
        return cursor.expect_end().map(|()| None);
    }
    let condition = read_all(TextOrigin::Client, cursor, Parser::expression)?;
    Ok(Some(Arc::new(condition)))
}

fn parse_columns(cursor: &mut TokenCursor) -> Result<Vec<String>, SqlError> {
    let mut columns = Vec::new();
    if cursor.eat(&Token::LParen) {
        loop {
            columns.push(cursor.identifier()?);
            if cursor.eat(&Token::RParen) {
                break;
            }
            cursor.expect(&Token::Comma)?;
        }
    }
    Ok(columns)
}

/// Options as written. `finish` adds the defaults of the format.
#[derive(Default)]
struct CopyClauses {
    names: Vec<String>,
    format: Option<CopyFormat>,
    is_parquet: bool,
    parquet: ParquetOptions,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<CopyHeader>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: CopyColumns,
    force_not_null: CopyColumns,
    force_null: CopyColumns,
    encoding: Option<TextEncoding>,
}

fn parse_options(cursor: &mut TokenCursor) -> Result<CopyClauses, SqlError> {
    let mut said = CopyClauses::default();
    let with = cursor.eat_word("with");
    if cursor.eat(&Token::LParen) {
        loop {
            parse_option(cursor, &mut said)?;
            if cursor.eat(&Token::RParen) {
                break;
            }
            cursor.expect(&Token::Comma)?;
        }
    } else if !cursor.is_end() && !cursor.is_word("where") {
        while !cursor.is_end() && !cursor.is_word("where") {
            parse_old_option(cursor, &mut said)?;
        }
    } else if with {
        return Err(cursor.error());
    }
    Ok(said)
}

fn parse_option(cursor: &mut TokenCursor, said: &mut CopyClauses) -> Result<(), SqlError> {
    let name = cursor.any_word()?;
    ignore(&[(said.names.contains(&name), "an option before its repetition")]);
    said.names.push(name.clone());
    match name.as_str() {
        "format" => {
            let format = value(cursor)?;
            said.is_parquet = format.eq_ignore_ascii_case("parquet");
            said.format = Some(match format.to_ascii_lowercase().as_str() {
                "text" | "parquet" => CopyFormat::Text,
                "csv" => CopyFormat::Csv,
                "binary" => CopyFormat::Binary,
                _ => {
                    return Err(SqlError::new(
                        INVALID_PARAMETER_VALUE,
                        format!("COPY format \"{format}\" not recognized"),
                    ));
                }
            });
        }
        "compression" => said.parquet.codec = parse_codec(&value(cursor)?)?,
        "numeric_as" => said.parquet.numerics = parse_numerics(&value(cursor)?)?,
        "row_group_size" => {
            let invalid = || SqlError::new(INVALID_PARAMETER_VALUE, "ROW_GROUP_SIZE must be at least 1000 rows");
            said.parquet.group_rows_max =
                value(cursor)?.parse().ok().filter(|rows| *rows >= 1000).ok_or_else(invalid)?;
        }
        "delimiter" => said.delimiter = Some(value(cursor)?),
        "null" => said.null = Some(value(cursor)?),
        "quote" => said.quote = Some(value(cursor)?),
        "escape" => said.escape = Some(value(cursor)?),
        "header" => said.header = Some(parse_header(cursor)?),
        "force_quote" => said.force_quote = parse_choice(cursor)?,
        "force_not_null" => said.force_not_null = parse_choice(cursor)?,
        "force_null" => said.force_null = parse_choice(cursor)?,
        "freeze" => {
            // FREEZE is a hint for PostgreSQL's visibility maps, which we do not have.
            ignore(&[(optional_value(cursor).is_none_or(|value| parse_bool(&value) != Some(false)), "FREEZE")]);
        }
        "encoding" => said.encoding = Some(encoding(&value(cursor)?)?),
        _ => return Err(SqlError::new(SYNTAX_ERROR, format!("option \"{name}\" not recognized"))),
    }
    Ok(())
}

fn parse_codec(name: &str) -> Result<ParquetCodec, SqlError> {
    match name.to_ascii_lowercase().as_str() {
        "uncompressed" | "none" => Ok(ParquetCodec::Uncompressed),
        "snappy" => Ok(ParquetCodec::Snappy),
        "gzip" => Ok(ParquetCodec::Gzip),
        "zstd" => Ok(ParquetCodec::Zstd),
        "lz4" | "lz4_raw" => Ok(ParquetCodec::Lz4),
        "brotli" => Ok(ParquetCodec::Brotli),
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("COPY compression \"{name}\" not recognized"))
            .with_hint("Use snappy, zstd, gzip, lz4, brotli or uncompressed.")),
    }
}

fn parse_numerics(name: &str) -> Result<ParquetNumerics, SqlError> {
    match name.to_ascii_lowercase().as_str() {
        "decimal" => Ok(ParquetNumerics::Decimal),
        "double" => Ok(ParquetNumerics::Double),
        "text" => Ok(ParquetNumerics::Text),
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("COPY NUMERIC_AS \"{name}\" not recognized"))
            .with_hint("Use decimal, double or text.")),
    }
}

fn parse_header(cursor: &mut TokenCursor) -> Result<CopyHeader, SqlError> {
    let Some(value) = optional_value(cursor) else { return Ok(CopyHeader::Present) };
    match value.to_ascii_lowercase().as_str() {
        "true" | "on" | "1" => Ok(CopyHeader::Present),
        "false" | "off" | "0" => Ok(CopyHeader::None),
        "match" => Ok(CopyHeader::Match),
        _ => Err(SqlError::new(SYNTAX_ERROR, "header requires a Boolean value or \"match\"")),
    }
}

/// Reads an option in the syntax from before PostgreSQL 9.0, which is still in use: `WITH CSV HEADER DELIMITER ';'`.
fn parse_old_option(cursor: &mut TokenCursor, said: &mut CopyClauses) -> Result<(), SqlError> {
    if cursor.eat_word("binary") {
        said.format = Some(CopyFormat::Binary);
    } else if cursor.eat_word("csv") {
        said.format = Some(CopyFormat::Csv);
    } else if cursor.eat_word("header") {
        said.header = Some(CopyHeader::Present);
    } else if cursor.eat_word("freeze") {
        note_ignored("FREEZE");
    } else if cursor.eat_word("delimiter") || cursor.eat_word("delimiters") {
        said.delimiter = Some(old_value(cursor)?);
    } else if cursor.eat_word("null") {
        said.null = Some(old_value(cursor)?);
    } else if cursor.eat_word("quote") {
        said.quote = Some(old_value(cursor)?);
    } else if cursor.eat_word("escape") {
        said.escape = Some(old_value(cursor)?);
    } else if cursor.eat_word("encoding") {
        said.encoding = Some(encoding(&old_value(cursor)?)?);
    } else if cursor.eat_words(&["force", "quote"]) {
        said.force_quote = parse_old_choice(cursor)?;
    } else if cursor.eat_words(&["force", "not", "null"]) {
        said.force_not_null = parse_old_choice(cursor)?;
    } else if cursor.eat_words(&["force", "null"]) {
        said.force_null = parse_old_choice(cursor)?;
    } else {
        return Err(cursor.error());
    }
    Ok(())
}

fn value(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    optional_value(cursor).ok_or_else(|| cursor.error())
}

fn optional_value(cursor: &mut TokenCursor) -> Option<String> {
    if let Some(text) = cursor.string() {
        return Some(text);
    }
    match cursor.peek() {
        Some(Token::Number(number, _)) => {
            cursor.skip(1);
            Some(number.clone())
        }
        Some(Token::Word(word)) => {
            cursor.skip(1);
            Some(word.value.clone())
        }
        _ => None,
    }
}

fn old_value(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    let _ = cursor.eat_word("as");
    cursor.string().ok_or_else(|| cursor.error())
}

fn parse_choice(cursor: &mut TokenCursor) -> Result<CopyColumns, SqlError> {
    if cursor.eat(&Token::Mul) {
        return Ok(CopyColumns::All);
    }
    Ok(CopyColumns::Named(parse_columns(cursor)?))
}

fn parse_old_choice(cursor: &mut TokenCursor) -> Result<CopyColumns, SqlError> {
    if cursor.eat(&Token::Mul) {
        return Ok(CopyColumns::All);
    }
    let mut names = vec![cursor.identifier()?];
    while cursor.eat(&Token::Comma) {
        names.push(cursor.identifier()?);
    }
    Ok(CopyColumns::Named(names))
}

impl CopyClauses {
    fn finish(self) -> Result<CopyOptions, SqlError> {
        let mut options = CopyOptions::of_format(self.format.unwrap_or_default());
        let reject = |message: &str| Err(SqlError::unsupported(message));
        let is_csv = options.format == CopyFormat::Csv;
        if options.format == CopyFormat::Binary {
            if self.delimiter.is_some() || self.null.is_some() {
                let what = if self.delimiter.is_some() { "DELIMITER" } else { "NULL" };
                return Err(SqlError::new(SYNTAX_ERROR, format!("cannot specify {what} in BINARY mode")));
            }
            if self.header.is_some_and(|header| header != CopyHeader::None) {
                return reject("cannot specify HEADER in BINARY mode");
            }
        }
        if !is_csv && self.quote.is_some() {
            return reject("COPY quote available only in CSV mode");
        }
        if !is_csv && self.escape.is_some() {
            return reject("COPY escape available only in CSV mode");
        }
        let forced = [&self.force_quote, &self.force_not_null, &self.force_null];
        if !is_csv && forced.iter().any(|choice| **choice != CopyColumns::None) {
            return reject("COPY force options are available only in CSV mode");
        }
        if let Some(delimiter) = &self.delimiter {
            options.delimiter = one_byte(delimiter, "delimiter")?;
            check_delimiter(options.delimiter, is_csv)?;
        }
        if let Some(null) = self.null {
            if null.contains(['\r', '\n']) {
                return Err(SqlError::new(
                    INVALID_PARAMETER_VALUE,
                    "COPY null representation cannot use newline or carriage return",
                ));
            }
            if null.as_bytes().contains(&options.delimiter) {
                return reject("COPY delimiter must not appear in the NULL specification");
            }
            options.null = null;
        }
        if let Some(quote) = &self.quote {
            options.quote = one_byte(quote, "quote")?;
            options.escape = options.quote;
        }
        if is_csv && options.quote == options.delimiter {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "COPY delimiter and quote must be different"));
        }
        if let Some(escape) = &self.escape {
            options.escape = one_byte(escape, "escape")?;
        }
        options.header = self.header.unwrap_or_default();
        options.force_quote = self.force_quote;
        options.force_not_null = self.force_not_null;
        options.force_null = self.force_null;
        options.encoding = self.encoding;
        Ok(options)
    }
}

fn one_byte(text: &str, what: &str) -> Result<u8, SqlError> {
    match text.as_bytes() {
        [byte] => Ok(*byte),
        _ => Err(SqlError::unsupported(format!("COPY {what} must be a single one-byte character"))),
    }
}

fn check_delimiter(delimiter: u8, is_csv: bool) -> Result<(), SqlError> {
    if matches!(delimiter, b'\r' | b'\n') {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "COPY delimiter cannot be newline or carriage return"));
    }
    if !is_csv
        && (delimiter == b'\\' || delimiter == b'.' || delimiter.is_ascii_lowercase() || delimiter.is_ascii_digit())
    {
        let shown = char::from(delimiter);
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("COPY delimiter cannot be \"{shown}\"")));
    }
    Ok(())
}
