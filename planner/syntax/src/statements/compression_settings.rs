//! ALTER TABLE as a whole, and its `SET (timescaledb.compress ...)`. The options' values are read as in TimescaleDB: as
//! lists of GROUP BY and ORDER BY.

use meridian_planner_base::error::SqlError;
use meridian_proto::compression::{CompressionChange, OrderByName};
use meridian_proto::sqlstate::{AMBIGUOUS_FUNCTION, INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::alter_table::table_action;
use super::hypertable::chunk_interval;
use super::in_sync_min;
use super::tuning::tuning_action;
use crate::ignored_clauses::note_ignored;
use crate::leniency::SyntaxExtension;
use crate::name::object_name;
use crate::parser::{Parser, TextOrigin, read_all};
use crate::parts::hypertables::{AlterCompression, CompressionOptions};
use crate::parts::table_changes::{TableAction, TableChange};
use crate::statement::Statement;
use crate::tokens::{TokenCursor, tokenize};

const NAMESPACE: &str = "timescaledb";

/// One option of a SET: `namespace.name = value`.
pub(crate) struct StorageParameter {
    pub namespace: Option<String>,
    pub name: String,
    pub value: Option<String>,
}

impl StorageParameter {
    /// Whether the option only tunes PostgreSQL's heap, and so has no effect here.
    pub(crate) fn tunes_heap(&self) -> bool {
        // No table has OIDs. Scripts for old versions of PostgreSQL say so.
        if self.namespace.is_none() && self.name == "oids" {
            return self.value.as_deref().is_some_and(|value| matches!(boolean(&self.name, value), Ok(false)));
        }

        matches!(self.namespace.as_deref(), None | Some("toast"))
            && ([
                "fillfactor",
                "log_autovacuum_min_duration",
                "parallel_workers",
                "toast_tuple_target",
                "vacuum_index_cleanup",
                "vacuum_truncate",
            ]
            .contains(&self.name.as_str())
                || self.name.starts_with("autovacuum_"))
    }
}

/// An item of the list of an ALTER TABLE.
enum WrittenAction {
    Changes(Vec<TableAction>),
    /// An action without effect, with the column that it names.
    Tuning(Option<String>),
    Options {
        written: Vec<StorageParameter>,
        is_reset: bool,
    },
}

/// Reads a statement after the words ALTER TABLE.
pub(crate) fn alter_table(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let (table, if_exists, written) = read_all(TextOrigin::Client, cursor, |parser| {
        let if_exists = parser.eat_words(&["if", "exists"]);
        let table = object_name(&parser.table_name()?.0)?;
        parser.skip_cluster()?;
        Ok((table, if_exists, written_actions(parser)?))
    })?;

    let mut actions = Vec::new();
    let mut tuned_columns = Vec::new();
    let mut option_lists = Vec::new();
    for action in written {
        match action {
            WrittenAction::Changes(changes) => actions.extend(changes),
            WrittenAction::Tuning(column) => tuned_columns.extend(column),
            WrittenAction::Options { written, is_reset } => option_lists.push((written, is_reset)),
        }
    }

    if let Some((written, is_reset)) = option_lists.pop() {
        if !option_lists.is_empty() || !actions.is_empty() {
            return Err(SqlError::unsupported("ALTER TABLE with several actions is not supported"));
        }
        let Some(count) = new_in_sync_min(&written, is_reset)? else {
            let options = compression_options(written, is_reset)?;
            return Ok(Statement::AlterCompression(AlterCompression { table, if_exists, options }.into()));
        };
        actions.push(TableAction::SetInSyncMin(count));
    }

    // Without actions, only the table and its owner are checked.
    actions.extend(tuned_columns.into_iter().map(|column| TableAction::TuneColumn { column }));
    Ok(Statement::AlterTable(TableChange { table, if_exists, actions, tag: "ALTER TABLE" }.into()))
}

fn written_actions(parser: &mut Parser) -> Result<Vec<WrittenAction>, SqlError> {
    let mut actions = Vec::new();
    loop {
        // In PostgreSQL these two are statements of their own.
        let stands_alone = parser.is_word("rename") || (parser.is_word("set") && parser.is_word_at(1, "schema"));
        if stands_alone && !actions.is_empty() {
            parser.require(SyntaxExtension::ClauseOrder)?;
        }
        actions.push(written_action(parser)?);

        if !parser.is(&Token::Comma) {
            return Ok(actions);
        }
        if stands_alone {
            parser.require(SyntaxExtension::ClauseOrder)?;
        }
        parser.skip(1);
    }
}

fn written_action(parser: &mut Parser) -> Result<WrittenAction, SqlError> {
    if let Some(column) = tuning_action(parser)? {
        return Ok(WrittenAction::Tuning(column));
    }
    let is_reset = parser.is_word("reset");
    if !(is_reset || parser.is_word("set")) || *parser.token_at(1) != Token::LParen {
        return table_action(parser, "column").map(WrittenAction::Changes);
    }

    parser.skip(2);
    let written = definitions(parser)?;
    if written.iter().all(StorageParameter::tunes_heap) {
        note_ignored("a storage parameter");
        return Ok(WrittenAction::Tuning(None));
    }
    Ok(WrittenAction::Options { written, is_reset })
}

/// The minimum of in-sync replicas after a SET or RESET; `None` if its options are others.
fn new_in_sync_min(definitions: &[StorageParameter], is_reset: bool) -> Result<Option<u16>, SqlError> {
    let found = definitions.iter().find(|option| in_sync_min::is_named(option.namespace.as_deref(), &option.name));
    let Some(StorageParameter { name, value, .. }) = found else { return Ok(None) };
    if definitions.len() > 1 {
        return Err(SqlError::unsupported(format!("parameter \"{name}\" must be changed by a statement of its own")));
    }
    match (is_reset, value) {
        (true, Some(_)) => Err(SqlError::new(SYNTAX_ERROR, "RESET must not include values for parameters")),
        (true, None) => Ok(Some(1)),
        (false, value) => in_sync_min::parse(value.as_deref().unwrap_or("true")).map(Some),
    }
}

/// Reads the options up to the closing parenthesis.
pub(crate) fn definitions(cursor: &mut TokenCursor) -> Result<Vec<StorageParameter>, SqlError> {
    let mut definitions = Vec::new();
    loop {
        let (namespace, name) = cursor.qualified()?;
        let value = if cursor.eat(&Token::Eq) { Some(value(cursor)?) } else { None };
        definitions.push(StorageParameter { namespace, name, value });
        if cursor.eat(&Token::RParen) {
            return Ok(definitions);
        }
        cursor.expect(&Token::Comma)?;
    }
}

/// Reads an option's value: a text, a number or a word, as PostgreSQL's `def_arg`.
pub(crate) fn value(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if let Some(text) = cursor.string() {
        return Ok(text);
    }
    let sign = if cursor.eat(&Token::Minus) { "-" } else { "" };
    if let Some(Token::Number(number, _)) = cursor.peek() {
        cursor.skip(1);
        return Ok(format!("{sign}{number}"));
    }
    if sign.is_empty() { cursor.identifier() } else { Err(cursor.error()) }
}

/// The usual name of an option that has several.
pub(crate) fn usual_name(name: &str) -> &str {
    match name {
        "compress" | "enable_columnstore" => "columnstore",
        "compress_segmentby" | "segment_by" => "segmentby",
        "compress_orderby" | "order_by" => "orderby",
        "compress_index" | "compress_sparse_index" | "index" => "sparse_index",
        "compress_chunk_interval" => "compress_chunk_time_interval",
        "partitioning_column" => "partition_column",
        name => name,
    }
}

pub(crate) fn compression_options(
    mut definitions: Vec<StorageParameter>,
    is_reset: bool,
) -> Result<CompressionOptions, SqlError> {
    definitions.retain(|definition| !definition.tunes_heap());
    match definitions.iter().find(|option| !matches!(option.namespace.as_deref(), Some(NAMESPACE | "tsdb"))) {
        Some(StorageParameter { namespace: Some(namespace), .. }) => {
            return Err(invalid(format!("unrecognized parameter namespace \"{namespace}\"")));
        }
        Some(_) => return Err(SqlError::unsupported("storage parameters of tables are not supported")),
        None => {}
    }
    let mut options = CompressionOptions { is_reset, ..CompressionOptions::default() };
    for (place, StorageParameter { name, value, .. }) in definitions.iter().enumerate() {
        if definitions[..place].iter().any(|earlier| usual_name(&earlier.name) == usual_name(name)) {
            return Err(SqlError::new(AMBIGUOUS_FUNCTION, format!("duplicate parameter \"{NAMESPACE}.{name}\"")));
        }
        if is_reset && !matches!(usual_name(name), "segmentby" | "orderby" | "sparse_index") {
            return Err(SqlError::unsupported("only the options segmentby, orderby and sparse_index can be reset"));
        }
        set_option(&mut options, name, if is_reset { Some("") } else { value.as_deref() })?;
    }
    Ok(options)
}

fn set_option(options: &mut CompressionOptions, name: &str, value: Option<&str>) -> Result<(), SqlError> {
    let text = || value.ok_or_else(|| invalid(format!("parameter \"{NAMESPACE}.{name}\" must have a value")));
    let flag = || boolean(name, value.unwrap_or("true")).map(Some);
    match usual_name(name) {
        "columnstore" => options.compress = flag()?,
        "segmentby" => options.segment_by = Some(text()?.to_owned()),
        "orderby" => options.order_by = Some(text()?.to_owned()),
        "sparse_index" => options.indexed = Some(indexed_columns(text()?)?),
        "chunk_interval" => options.chunk_interval = Some(chunk_interval(text()?)?),
        "direct_compress" => options.is_direct = flag()?,
        "direct_compress_schedule_interval" => {
            chunk_interval(text()?)?;
            options.is_direct.get_or_insert(true);
        }
        // Chunks are not merged while they are compressed.
        "compress_chunk_time_interval" => {
            chunk_interval(text()?)?;
            note_ignored("timescaledb.compress_chunk_time_interval");
        }
        _ => return Err(invalid(format!("unrecognized parameter \"{NAMESPACE}.{name}\""))),
    }
    Ok(())
}

/// Reads `bloom(a, b), minmax(c)`.
fn indexed_columns(text: &str) -> Result<Vec<String>, SqlError> {
    let index = |cursor: &mut TokenCursor| {
        let kind = cursor.identifier()?.replace('_', "");
        if !matches!(kind.trim_start_matches("compress"), "bloom" | "minmax" | "firstlast") {
            return Err(cursor.error());
        }
        cursor.expect(&Token::LParen)?;
        let mut columns = vec![cursor.identifier()?];
        while cursor.eat(&Token::Comma) {
            columns.push(cursor.identifier()?);
        }
        cursor.expect(&Token::RParen).map(|()| columns)
    };
    column_list(text, index).map(|indexes| indexes.concat()).ok_or_else(|| {
        SqlError::new(SYNTAX_ERROR, format!("unable to parse sparse index option \"{text}\""))
            .with_hint("Write kinds and columns: 'bloom(device), minmax(value)'.")
    })
}

pub(crate) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, message)
}

/// Reads a boolean as PostgreSQL's `boolin` does: any beginning of a word for true or false will do.
pub(crate) fn boolean(name: &str, text: &str) -> Result<bool, SqlError> {
    let folded = text.trim().to_ascii_lowercase();
    let begins = |words: &[&str]| !folded.is_empty() && words.iter().any(|word| word.starts_with(&folded));
    if begins(&["true", "yes", "1"]) || folded == "on" {
        return Ok(true);
    }
    if begins(&["false", "no", "0"]) || folded == "of" || folded == "off" {
        return Ok(false);
    }
    Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for {NAMESPACE}.{name} '{text}'"))
        .with_hint(format!("{NAMESPACE}.{name} must be a valid bool")))
}

impl CompressionOptions {
    /// Whether an option is about compression, and not only about the width of chunks.
    pub fn is_about_compression(&self) -> bool {
        let has_list = self.segment_by.is_some() || self.order_by.is_some() || self.indexed.is_some();
        self.compress.is_some() || has_list || self.is_direct == Some(true)
    }

    /// The change of the compression settings; `None` turns compression off.
    pub fn change(&self) -> Result<Option<CompressionChange>, SqlError> {
        if self.compress == Some(false) {
            if self.segment_by.is_some() || self.order_by.is_some() {
                return Err(SqlError::unsupported("invalid compression configuration")
                    .with_detail("Cannot set additional compression options when disabling compression."));
            }
            return Ok(None);
        }
        Ok(Some(CompressionChange {
            segment_by: self.segment_by.as_deref().map(segment_columns).transpose()?,
            order_by: self.order_by.as_deref().map(order_columns).transpose()?,
        }))
    }
}

fn segment_columns(text: &str) -> Result<Vec<String>, SqlError> {
    column_list(text, segment_column).ok_or_else(|| {
        SqlError::new(SYNTAX_ERROR, format!("unable to parse segmenting option \"{text}\""))
            .with_hint("The option timescaledb.compress_segmentby must be a set of columns separated by commas.")
    })
}

fn segment_column(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.identifier()
}

fn order_columns(text: &str) -> Result<Vec<OrderByName>, SqlError> {
    column_list(text, order_column).ok_or_else(|| {
        SqlError::new(SYNTAX_ERROR, format!("unable to parse ordering option \"{text}\"")).with_hint(
            "The timescaledb.compress_orderby option must be a set of column names with sort options, separated by \
             commas. It is the same format as an ORDER BY clause.",
        )
    })
}

fn order_column(cursor: &mut TokenCursor) -> Result<OrderByName, SqlError> {
    let column = cursor.identifier()?;
    let descending = cursor.eat_word("desc");
    let _ = !descending && cursor.eat_word("asc");
    let nulls_first = if cursor.eat_words(&["nulls", "first"]) {
        true
    } else if cursor.eat_words(&["nulls", "last"]) {
        false
    } else {
        descending
    };
    Ok(OrderByName { column, descending, nulls_first })
}

/// Reads a list of columns; `None` if the text is no such list. An empty text is an empty list.
pub(crate) fn column_list<T>(text: &str, one: impl Fn(&mut TokenCursor) -> Result<T, SqlError>) -> Option<Vec<T>> {
    let tokens = tokenize(text).ok()?;
    let mut cursor = TokenCursor::new(text, &tokens);
    let mut columns = Vec::new();
    while !cursor.is_end() {
        columns.push(one(&mut cursor).ok()?);
        if !cursor.is_end() && (!cursor.eat(&Token::Comma) || cursor.is_end()) {
            return None;
        }
    }
    Some(columns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::QualifiedName;
    use crate::parse::parse;

    fn alter(sql: &str) -> AlterCompression {
        match parse(sql).unwrap().remove(0) {
            Statement::AlterCompression(alter) => (*alter).clone(),
            other => panic!("{sql}: {other:?}"),
        }
    }

    fn change(sql: &str) -> Option<CompressionChange> {
        alter(sql).options.change().unwrap()
    }

    #[test]
    fn compression_is_turned_on_and_off_in_every_form() {
        for on in ["", " = true", " = 'on'", "=1", " = TRUE"] {
            let sql = format!("ALTER TABLE t SET (timescaledb.compress{on})");
            assert_eq!(change(&sql), Some(CompressionChange::default()), "{sql}");
        }
        for off in ["false", "'off'", "0", "no"] {
            assert_eq!(change(&format!("alter table only t set (timescaledb.compress = {off})")), None);
        }
        let found = alter("ALTER TABLE IF EXISTS public.\"T\" SET (TimescaleDB.Compress)");
        assert_eq!(found.table, QualifiedName { schema: Some("public".to_owned()), name: "T".to_owned() });
        assert!(found.if_exists && found.options.compress == Some(true));
    }

    #[test]
    fn lists_are_read_as_group_by_and_order_by_are() {
        let found = change(
            "ALTER TABLE t SET (timescaledb.compress, timescaledb.compress_segmentby = 'Host, \"Rack\"', \
             timescaledb.compress_orderby = 'time DESC NULLS LAST, v, w desc')",
        )
        .unwrap();
        assert_eq!(found.segment_by.unwrap(), ["host", "Rack"]);
        let order = found.order_by.unwrap();
        let order: Vec<_> = order.iter().map(|by| (by.column.as_str(), by.descending, by.nulls_first)).collect();
        assert_eq!(order, [("time", true, false), ("v", false, false), ("w", true, true)]);
        let empty = change("ALTER TABLE t SET (timescaledb.compress, timescaledb.compress_segmentby = '')").unwrap();
        assert_eq!(empty.segment_by, Some(vec![]));
    }

    #[test]
    fn invalid_column_lists_are_rejected() {
        let rejected = |option: &str, text: &str| {
            let sql = format!("ALTER TABLE t SET (timescaledb.compress, timescaledb.{option} = '{text}')");
            let error = alter(&sql).options.change().unwrap_err();
            (error.sqlstate, error.message)
        };
        for text in ["random()", "a,", "a b", "a.b", ",", "a desc", "1"] {
            let message = format!("unable to parse segmenting option \"{text}\"");
            assert_eq!(rejected("compress_segmentby", text), ("42601".to_owned(), message));
        }
        for text in ["a using <", "a desc asc", "a nulls", "a limit 1"] {
            let message = format!("unable to parse ordering option \"{text}\"");
            assert_eq!(rejected("compress_orderby", text), ("42601".to_owned(), message));
        }
    }

    #[test]
    fn invalid_options_are_rejected_as_in_timescaledb() {
        let check = |options: &str, sqlstate: &str, message: &str| {
            let sql = format!("ALTER TABLE t SET ({options})");
            let Statement::Rejected(error) = parse(&sql).unwrap().remove(0) else { panic!("{sql}") };
            assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (sqlstate, message), "{sql}");
        };
        check("timescaledb.nothing", "22023", "unrecognized parameter \"timescaledb.nothing\"");
        check("timescaledb.compress = maybe", "22023", "invalid value for timescaledb.compress 'maybe'");
        check("timescaledb.compress, timescaledb.compress", "42725", "duplicate parameter \"timescaledb.compress\"");
        check(
            "timescaledb.compress, timescaledb.compress_orderby",
            "22023",
            "parameter \"timescaledb.compress_orderby\" must have a value",
        );
        check("tsdb.segmentby = 'a', tsdb.segment_by = 'b'", "42725", "duplicate parameter \"timescaledb.segment_by\"");
        assert_eq!(parse("ALTER TABLE t SET (tsdb.sparse_index = 'btree(a)')").unwrap_err().sqlstate, "42601");
        check("toast.x = 10", "22023", "unrecognized parameter namespace \"toast\"");
        assert!(parse("ALTER TABLE t SET (tsdb.compress, tsdb.compress_chunk_time_interval = '1 day')").is_ok());
        let off = alter("ALTER TABLE t SET (timescaledb.compress = false, timescaledb.compress_segmentby = 'a')");
        assert_eq!(off.options.change().unwrap_err().message, "invalid compression configuration");
        assert!(parse("ALTER TABLE t SET (timescaledb.compress").is_err());
    }
}
