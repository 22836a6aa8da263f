//! Parses sequences in statements and column definitions.

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::object::Sequence;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::ast::{self, DataType, SequenceOptions};
use sqlparser::tokenizer::Token;

use crate::current_database::check_database;
use crate::ignored_clauses::ignore;
use crate::leniency::SyntaxExtension;
use crate::name::{QualifiedName, identifier, placed};
use crate::parts::objects::{CreateObject, NewObject};
pub use crate::parts::table_changes::SequenceChange;
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::parse_expression;

impl SequenceChange {
    /// `AS type`
    #[must_use]
    pub fn of_type(sql_type: SqlType) -> Self {
        Self { sql_type: Some(sql_type), ..Self::default() }
    }

    /// A new sequence, of this type unless the options name another.
    pub fn create(&self, sql_type: &SqlType) -> Result<Sequence, SqlError> {
        with_options(of_type(self.sql_type.as_ref().unwrap_or(sql_type))?, &self.options)
    }

    /// An existing sequence with these options, at its start or at the value of RESTART.
    pub fn alter(&self, was: &Sequence) -> Result<Sequence, SqlError> {
        let value = |number: i64| ast::Expr::value(ast::Value::Number(number.to_string(), false));

        let type_max = of_type(self.sql_type.as_ref().unwrap_or(&SqlType::Int8))?.max;
        let type_min = -type_max - 1;

        // A sequence does not store its type. A limit that is the end of any integer type follows the new type.
        let type_maxima: [i64; 3] = [i16::MAX.into(), i32::MAX.into(), i64::MAX];
        let has_new_type = self.sql_type.is_some();
        let resets_max = has_new_type && (type_maxima.contains(&was.max) || was.max > type_max);
        let resets_min = has_new_type && type_maxima.iter().any(|max| was.min == -max - 1);

        let mut options = vec![
            SequenceOptions::MinValue(Some(value(if resets_min { type_min } else { was.min }))),
            SequenceOptions::MaxValue(Some(value(if resets_max { type_max } else { was.max }))),
            SequenceOptions::StartWith(value(was.start), true),
        ];
        options.extend_from_slice(&self.options);
        let sequence = with_options(Sequence { max: type_max, ..was.clone() }, &options)?;

        let next = self.restart.flatten().unwrap_or(sequence.start);
        if !(sequence.min..=sequence.max).contains(&next) {
            return Err(SqlError::new(
                INVALID_PARAMETER_VALUE,
                format!("RESTART value ({next}) is outside of the sequence's range"),
            ));
        }
        Ok(Sequence { next: Some(next), ..sequence })
    }
}

/// Reads options up to the end of the cursor.
pub(crate) fn sequence_change(cursor: &mut TokenCursor) -> Result<SequenceChange, SqlError> {
    let mut change = SequenceChange::default();
    while !cursor.is_end() {
        read_sequence_option(cursor, &mut change)?;
    }
    Ok(change)
}

/// `IDENTITY [(options)]`
pub(super) fn identity_options(cursor: &mut TokenCursor) -> Result<SequenceChange, SqlError> {
    cursor.expect_word("identity")?;
    let mut change = SequenceChange::default();
    if !cursor.eat(&Token::LParen) {
        return Ok(change);
    }

    if cursor.peek() == Some(&Token::RParen) {
        SyntaxExtension::EmptyList.note();
    }
    while !cursor.eat(&Token::RParen) {
        read_sequence_option(cursor, &mut change)?;
    }
    Ok(change)
}

pub(super) fn read_sequence_option(cursor: &mut TokenCursor, change: &mut SequenceChange) -> Result<(), SqlError> {
    if cursor.eat_word("as") {
        change.sql_type = Some(SqlType::parse(&cursor.identifier()?).ok_or_else(|| cursor.error())?);
    } else if cursor.eat_words(&["owned", "by"]) {
        change.owner = Some(owner_of(cursor)?);
    } else if cursor.eat_words(&["sequence", "name"]) {
        change.name = Some(cursor.qualified()?.1);
    } else if cursor.eat_word("restart") {
        let has_value = cursor.eat_word("with") || matches!(cursor.peek(), Some(Token::Number(..) | Token::Minus));
        change.restart = Some(if has_value { Some(number(&value(cursor)?)?) } else { None });
    } else {
        change.options.push(option(cursor)?);
    }
    Ok(())
}

/// The integer type of `serial` and its variants; `None` for other types.
pub(crate) fn serial_type(data_type: &DataType) -> Option<SqlType> {
    let DataType::Custom(name, arguments) = data_type else { return None };
    let [name] = name.0.as_slice() else { return None };
    match identifier(name.as_ident()?).as_str() {
        _ if !arguments.is_empty() => None,
        "smallserial" | "serial2" => Some(SqlType::Int2),
        "serial" | "serial4" => Some(SqlType::Int4),
        "bigserial" | "serial8" => Some(SqlType::Int8),
        _ => None,
    }
}

/// A sequence over all positive values of a type.
pub fn of_type(sql_type: &SqlType) -> Result<Sequence, SqlError> {
    let max = match sql_type {
        SqlType::Int2 => i16::MAX.into(),
        SqlType::Int4 => i32::MAX.into(),
        SqlType::Int8 => i64::MAX,
        _ => {
            return Err(SqlError::new(
                INVALID_PARAMETER_VALUE,
                "identity column type must be smallint, integer, or bigint",
            ));
        }
    };
    Ok(Sequence { max, ..Sequence::default() })
}

/// `CREATE SEQUENCE [IF NOT EXISTS] name [AS type]`, followed by options in any order.
pub(crate) fn create_sequence(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let is_temporary = cursor.eat_word("temporary") || cursor.eat_word("temp");
    ignore(&[(!is_temporary && cursor.eat_word("unlogged"), "UNLOGGED")]);
    cursor.expect_word("sequence")?;

    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let (schema, name) = cursor.qualified()?;
    let change = sequence_change(cursor)?;
    ignore(&[(change.restart.is_some(), "RESTART of a new sequence"), (change.name.is_some(), "SEQUENCE NAME")]);
    let kind = NewObject::Sequence { sequence: change.create(&SqlType::Int8)?, owner: change.owner.flatten() };
    let name = placed(QualifiedName { schema, name }, is_temporary)?;
    let create = CreateObject { name, kind, replaces: false, if_not_exists };
    Ok(Statement::CreateObject(create.into()))
}

/// Parses the owner of a sequence: `table.column`, with or without a schema, or NONE.
pub(crate) fn owner_of(cursor: &mut TokenCursor) -> Result<Option<(QualifiedName, String)>, SqlError> {
    if cursor.rest().get(1).is_none_or(|next| next.token != Token::Period) && cursor.eat_word("none") {
        return Ok(None);
    }
    let mut parts = vec![cursor.identifier()?];
    while cursor.eat(&Token::Period) {
        parts.push(cursor.identifier()?);
    }
    let column = parts.pop().unwrap_or_default();
    if parts.len() == 3 {
        check_database(&parts.remove(0))?;
    }
    match <[String; 2]>::try_from(parts) {
        Ok([schema, name]) => Ok(Some((QualifiedName { schema: Some(schema), name }, column))),
        Err(mut parts) => match parts.pop().filter(|_| parts.is_empty()) {
            Some(name) => Ok(Some((QualifiedName { schema: None, name }, column))),
            None => Err(SqlError::new(SYNTAX_ERROR, "invalid OWNED BY option")
                .with_hint("Specify OWNED BY table.column or OWNED BY NONE.")),
        },
    }
}

fn option(cursor: &mut TokenCursor) -> Result<SequenceOptions, SqlError> {
    let has_no = cursor.eat_word("no");
    if has_no && !["minvalue", "maxvalue", "cycle"].iter().any(|word| cursor.is_word(word)) {
        return Err(cursor.error());
    }

    if cursor.eat_word("increment") {
        let by = cursor.eat_word("by");
        return Ok(SequenceOptions::IncrementBy(value(cursor)?, by));
    }
    if cursor.eat_word("minvalue") {
        return Ok(SequenceOptions::MinValue(if has_no { None } else { Some(value(cursor)?) }));
    }
    if cursor.eat_word("maxvalue") {
        return Ok(SequenceOptions::MaxValue(if has_no { None } else { Some(value(cursor)?) }));
    }
    if cursor.eat_word("start") {
        let with = cursor.eat_word("with");
        return Ok(SequenceOptions::StartWith(value(cursor)?, with));
    }
    if cursor.eat_word("cache") {
        let count = value(cursor)?;
        note_cache(&count);
        return Ok(SequenceOptions::Cache(count));
    }
    if cursor.eat_word("cycle") {
        return Ok(SequenceOptions::Cycle(has_no));
    }
    Err(cursor.error())
}

fn with_options(mut sequence: Sequence, options: &[SequenceOptions]) -> Result<Sequence, SqlError> {
    let of_type = sequence.max;
    let (mut min, mut max, mut start) = (None, None, None);
    for option in options {
        match option {
            SequenceOptions::IncrementBy(value, _) => sequence.increment = number(value)?,
            SequenceOptions::MinValue(value) => min = value.as_ref().map(number).transpose()?,
            SequenceOptions::MaxValue(value) => max = value.as_ref().map(number).transpose()?,
            SequenceOptions::StartWith(value, _) => start = Some(number(value)?),
            SequenceOptions::Cycle(no) => sequence.cycles = !no,
            SequenceOptions::Cache(count) => note_cache(count),
            SequenceOptions::DataType(_) | SequenceOptions::OwnedBy(_) => {
                unreachable!("AS and OWNED BY are fields of `SequenceChange`")
            }
        }
    }
    if sequence.increment == 0 {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "INCREMENT must not be zero"));
    }
    let goes_up = sequence.increment > 0;
    sequence.min = min.unwrap_or(if goes_up { 1 } else { -of_type - 1 });
    sequence.max = max.unwrap_or(if goes_up { of_type } else { -1 });
    if sequence.min >= sequence.max {
        let message = format!("MINVALUE ({}) must be less than MAXVALUE ({})", sequence.min, sequence.max);
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    }
    sequence.start = start.unwrap_or(if goes_up { sequence.min } else { sequence.max });
    if !(sequence.min..=sequence.max).contains(&sequence.start) {
        let (word, end, value) = if sequence.start < sequence.min {
            ("less", "MINVALUE", sequence.min)
        } else {
            ("greater", "MAXVALUE", sequence.max)
        };
        let message = format!("START value ({}) cannot be {word} than {end} ({value})", sequence.start);
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    }
    sequence.next = Some(sequence.start);
    Ok(sequence)
}

/// Each gateway reserves ranges of values as it needs them. `CACHE 1` is the default, which every dump spells out.
fn note_cache(count: &ast::Expr) {
    ignore(&[(!matches!(number(count), Ok(1)), "CACHE")]);
}

fn number(expr: &ast::Expr) -> Result<i64, SqlError> {
    let text = expr.to_string();
    text.replace(' ', "")
        .parse()
        .map_err(|_| SqlError::new(SYNTAX_ERROR, format!("syntax error at or near \"{text}\"")))
}

fn value(cursor: &mut TokenCursor) -> Result<ast::Expr, SqlError> {
    let sign = if !cursor.eat(&Token::Plus) && cursor.eat(&Token::Minus) { "-" } else { "" };
    let Some(Token::Number(number, _)) = cursor.peek().cloned() else { return Err(cursor.error()) };
    cursor.skip(1);
    parse_expression(&format!("{sign}{number}"))
}
