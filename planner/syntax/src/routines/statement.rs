//! Statements that define or run routines.

use meridian_planner_base::error::SqlError;
use sqlparser::ast;

use super::names::lone_expression;
use super::plpgsql::parse_program;
use super::reading::{ahead, list, name, string, text_until};
use super::routine::language;
use super::written_parts::{check_expression, check_type};
use crate::ignored_clauses::ignore;
use crate::leniency::SyntaxExtension;
use crate::name::object_name;
pub use crate::parts::routines::{CallStatement, RoutineChange, RoutineDdl, TriggerChange};
use crate::parts::routines::{CreateTrigger, RoutineDefinition, RoutineName};
use crate::statement::PlProgram;
pub use crate::statement::RoutineStatement;
use crate::tokens::TokenCursor;

pub(crate) const ROUTINE_WORDS: [&str; 4] = ["function", "procedure", "aggregate", "routine"];

impl RoutineStatement {
    /// Reads DO or a definition; `None` for other statements. `verb` is the first word.
    pub(crate) fn read(cursor: &TokenCursor, verb: &str) -> Result<Option<Self>, SqlError> {
        if !["do", "create", "alter", "drop", "comment"].contains(&verb) {
            return Ok(None);
        }
        let cursor = &mut TokenCursor::new(cursor.text, &cursor.rest()[1..]);
        if verb == "do" {
            return block(cursor).map(|program| Some(Self::Do(program)));
        }
        let replaces = verb == "create" && cursor.eat_words(&["or", "replace"]);
        let lacks_on = verb == "comment" && !cursor.eat_word("on");
        let noun = ahead(cursor, 0);
        let change = match (verb, noun.as_str()) {
            ("create", "function" | "procedure" | "aggregate") => {
                Some(RoutineDdl::CreateRoutine { routine: RoutineDefinition::read(cursor)?, replaces })
            }
            ("create", "constraint" | "event") if cursor.is_word_at(1, "trigger") => {
                return Err(SqlError::unsupported(format!("{noun} triggers are not supported")));
            }
            ("create", _) if cursor.eat_word("trigger") => {
                Some(RoutineDdl::CreateTrigger(CreateTrigger::read(cursor, replaces)?))
            }
            ("create", _) => None,
            ("alter", _) if cursor.eat_word("table") => switch_triggers(cursor)?,
            _ if cursor.eat_word("trigger") => Some(change_trigger(cursor, verb)?),
            _ if ROUTINE_WORDS.iter().any(|word| cursor.eat_word(word)) => change_routine(cursor, verb, &noun)?,
            _ => None,
        };
        let Some(change) = change else { return Ok(None) };
        cursor.expect_end()?;
        check_written_parts(&change)?;
        if lacks_on {
            SyntaxExtension::MissingWord.note();
        }

        let tag = if verb == "comment" { verb.to_owned() } else { format!("{verb} {noun}") };
        Ok(Some(Self::Define { tag: tag.to_uppercase(), change: Box::new(change) }))
    }
}

impl CallStatement {
    /// Reads `SELECT procedure(...)`; `None` for any other query.
    pub(crate) fn of_query(query: &ast::Query) -> Option<Self> {
        let expr = lone_expression(query)?;
        let ast::Expr::Function(ast::Function {
            name,
            args: ast::FunctionArguments::List(list),
            uses_odbc_syntax: _,
            parameters: _,
            within_group: _,
            filter: _,
            null_treatment: _,
            over: _,
        }) = expr
        else {
            return None;
        };
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        let is_distinct = *duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
        ignore(&[(is_distinct || !clauses.is_empty(), "DISTINCT or ORDER BY outside of an aggregate")]);
        Some(Self { name: object_name(name).ok()?, arguments: args.clone() })
    }
}

fn check_written_parts(change: &RoutineDdl) -> Result<(), SqlError> {
    match change {
        RoutineDdl::CreateRoutine { routine, .. } => {
            routine.type_names().try_for_each(|name| check_type(name))?;
            routine
                .parameters
                .iter()
                .filter_map(|parameter| parameter.default.as_deref())
                .try_for_each(check_expression)
        }
        RoutineDdl::CreateTrigger(create) => create.trigger.condition.as_deref().map_or(Ok(()), check_expression),
        _ => Ok(()),
    }
}

fn block(cursor: &mut TokenCursor) -> Result<PlProgram, SqlError> {
    let before = cursor.eat_word("language").then(|| language(cursor)).transpose()?;
    let body = string(cursor)?;
    let behind = cursor.eat_word("language").then(|| language(cursor)).transpose()?;
    cursor.expect_end()?;
    ignore(&[(before.is_some() && behind.is_some(), "a second LANGUAGE")]);
    match before.or(behind).filter(|language| language != "plpgsql") {
        Some(other) => {
            Err(SqlError::unsupported(format!("language \"{other}\" does not support inline code execution")))
        }
        None => parse_program(&body),
    }
}

/// `None` for OWNER TO, which is a statement about roles.
fn change_routine(cursor: &mut TokenCursor, verb: &str, noun: &str) -> Result<Option<RoutineDdl>, SqlError> {
    if verb == "drop" {
        let if_exists = cursor.eat_words(&["if", "exists"]);
        let names = list(cursor, |cursor| RoutineName::read(cursor, noun))?;
        return Ok(Some(RoutineDdl::DropRoutines { names, if_exists, cascade: cascades(cursor) }));
    }
    let name = RoutineName::read(cursor, noun)?;
    let change = if verb == "comment" {
        RoutineChange::Comment(comment(cursor)?)
    } else if cursor.is_word("owner") {
        return Ok(None);
    } else if cursor.eat_words(&["rename", "to"]) {
        RoutineChange::Rename(cursor.identifier()?)
    } else if cursor.eat_words(&["set", "schema"]) {
        RoutineChange::Move(cursor.identifier()?)
    } else if name.is_aggregate {
        return Err(cursor.error());
    } else {
        let options = text_until(cursor, &[])?;
        // Syntax errors and notices belong to the parsing of the statement.
        RoutineDefinition::default().alter(options).map_err(SqlError::without_place)?;
        RoutineChange::Options(options.to_owned())
    };
    Ok(Some(RoutineDdl::AlterRoutine(name, change)))
}

fn change_trigger(cursor: &mut TokenCursor, verb: &str) -> Result<RoutineDdl, SqlError> {
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let trigger = cursor.identifier()?;
    cursor.expect_word("on")?;
    let table = name(cursor)?;
    let change = match verb {
        "comment" => TriggerChange::Comment(comment(cursor)?),
        "alter" if cursor.eat_words(&["rename", "to"]) => TriggerChange::Rename(cursor.identifier()?),
        "alter" => return Err(cursor.error()),
        _ => {
            cascades(cursor);
            TriggerChange::Drop { if_exists }
        }
    };
    Ok(RoutineDdl::AlterTriggers { table, name: Some(trigger), change })
}

/// `ALTER TABLE t ENABLE TRIGGER ...`; `None` for other changes of a table.
fn switch_triggers(cursor: &mut TokenCursor) -> Result<Option<RoutineDdl>, SqlError> {
    let _ = cursor.eat_word("only");
    let table = name(cursor)?;
    let enables = cursor.eat_words(&["enable", "trigger"]);
    if !enables && !cursor.eat_words(&["disable", "trigger"]) {
        return Ok(None);
    }
    let is_all = cursor.eat_word("all");
    let name = if is_all || cursor.eat_word("user") { None } else { Some(cursor.identifier()?) };
    Ok(Some(RoutineDdl::AlterTriggers { table, name, change: TriggerChange::Enable { is_on: enables, is_all } }))
}

fn cascades(cursor: &mut TokenCursor) -> bool {
    !cursor.eat_word("restrict") && cursor.eat_word("cascade")
}

fn comment(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.expect_word("is")?;
    if cursor.eat_word("null") { Ok(String::new()) } else { string(cursor) }
}
