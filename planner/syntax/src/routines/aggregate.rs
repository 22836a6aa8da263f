//! The options of CREATE AGGREGATE.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_FUNCTION_DEFINITION, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::reading::{list, literal, name, qualified, text_until};
use super::written_parts::check_type;
use crate::ignored_clauses::note_ignored;
use crate::leniency::SyntaxExtension;
use crate::name::QualifiedName;
pub use crate::parts::routines::AggregateOptions;
use crate::tokens::TokenCursor;

/// Options that only let PostgreSQL find the same result faster.
const HINTS: &str = "combinefunc deserialfunc finalfunc_modify mfinalfunc mfinalfunc_extra mfinalfunc_modify minitcond \
                     minvfunc msfunc msspace mstype parallel serialfunc sortop sspace";

impl AggregateOptions {
    /// Reads the list in parentheses. Also returns the BASETYPE of the old syntax.
    pub(super) fn read(cursor: &mut TokenCursor) -> Result<(Self, Option<String>), SqlError> {
        let (mut options, mut base) = (Self::default(), None);
        cursor.expect(&Token::LParen)?;
        list(cursor, |cursor| {
            let option = cursor.any_word()?.to_lowercase();
            let has_value = cursor.eat(&Token::Eq);
            if !has_value && !matches!(cursor.peek(), Some(Token::Comma | Token::RParen)) {
                SyntaxExtension::MissingWord.note();
            }
            match option.as_str() {
                "sfunc" | "sfunc1" => options.step = function(cursor)?,
                "finalfunc" => options.finish = Some(function(cursor)?),
                "stype" | "stype1" => options.state_type = value(cursor)?,
                "basetype" => base = Some(value(cursor)?),
                "initcond" | "initcond1" => options.initial = Some(value(cursor)?),
                "finalfunc_extra" => options.finish_takes_arguments = !has_value || is_true(&value(cursor)?)?,
                "hypothetical" => return Err(no_ordered_sets()),
                hint if HINTS.split_whitespace().any(|known| known == hint) => {
                    if has_value && hint == "sortop" {
                        text_until(cursor, &[",", ")"])?;
                    } else if has_value {
                        value(cursor)?;
                    }
                    note_ignored("a hint for the planner in CREATE AGGREGATE");
                }
                other => {
                    return Err(SqlError::new(SYNTAX_ERROR, format!("aggregate attribute \"{other}\" not recognized")));
                }
            }
            Ok(())
        })?;
        cursor.expect(&Token::RParen)?;
        match [("stype", &options.state_type), ("sfunc", &options.step.name)].iter().find(|(_, given)| given.is_empty())
        {
            Some((option, _)) => {
                Err(SqlError::new(INVALID_FUNCTION_DEFINITION, format!("aggregate {option} must be specified")))
            }
            None => Ok((options, base)),
        }
    }

    pub fn functions(&self) -> impl Iterator<Item = &QualifiedName> {
        [&self.step].into_iter().chain(&self.finish)
    }

    pub fn functions_mut(&mut self) -> impl Iterator<Item = &mut QualifiedName> {
        [&mut self.step].into_iter().chain(&mut self.finish)
    }

    pub(super) fn shown(&self) -> String {
        let path = |name: &QualifiedName| qualified(name.schema.as_deref().unwrap_or("pg_catalog"), &name.name);
        let mut options = vec![format!("SFUNC = {}", path(&self.step)), format!("STYPE = {}", self.state_type)];
        options.extend(self.finish.as_ref().map(|name| format!("FINALFUNC = {}", path(name))));
        options.extend(self.finish_takes_arguments.then(|| "FINALFUNC_EXTRA".to_owned()));
        options.extend(self.initial.as_ref().map(|text| format!("INITCOND = {}", literal(text))));
        format!("({})", options.join(", "))
    }
}

pub(super) fn no_ordered_sets() -> SqlError {
    SqlError::unsupported("users' ordered-set aggregates are not supported")
        .with_hint("Create a plain aggregate, and call it with ORDER BY among its arguments.")
}

fn function(cursor: &mut TokenCursor) -> Result<QualifiedName, SqlError> {
    cursor.string().map_or_else(|| name(cursor), |name| Ok(QualifiedName { schema: None, name }))
}

/// A string, or else the text of a type or a number.
fn value(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if let Some(text) = cursor.string() {
        return Ok(text);
    }
    let text = text_until(cursor, &[",", ")"])?;
    if text.trim_start_matches(['-', '+', ' ']).parse::<f64>().is_err() {
        check_type(text)?;
    }
    Ok(text.to_owned())
}

fn is_true(text: &str) -> Result<bool, SqlError> {
    match text.to_lowercase().as_str() {
        "true" | "on" | "1" => Ok(true),
        "false" | "off" | "0" => Ok(false),
        _ => Err(SqlError::new(SYNTAX_ERROR, "finalfunc_extra requires a Boolean value")),
    }
}
