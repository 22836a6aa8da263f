//! Parses the cursors of PL/pgSQL (<https://www.postgresql.org/docs/15/plpgsql-cursors.html>).

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::{Parser, dynamic, expression, syntax, target};
use crate::parts::queries::CursorDirection;
use crate::routines::reading::{ahead, enclosed, list, text_until};
use crate::statement::{
    CursorDefinition, CursorMotion, CursorQuery, EmbeddedSql, LoopKind, OpenCursor, PlDeclaration, PlQuery,
    PlStatement, PlTarget,
};

impl Parser<'_> {
    /// `name [[NO] SCROLL] CURSOR [(parameter type, ...)] FOR query`; `None` for another declaration.
    pub(super) fn cursor_declaration(&mut self) -> Result<Option<PlDeclaration>, SqlError> {
        if !["cursor", "scroll", "no"].iter().any(|word| self.cursor.is_word_at(1, word)) {
            return Ok(None);
        }
        let name = self.cursor.identifier()?;
        let scrolls = self.scroll_option();
        self.cursor.expect_word("cursor")?;
        let mut parameters = Vec::new();
        if self.cursor.peek() == Some(&Token::LParen) {
            parameters = enclosed(&mut self.cursor, |cursor| {
                Ok((cursor.identifier()?, text_until(cursor, &[",", ")"])?.to_owned()))
            })?;
        }
        if !self.cursor.eat_word("is") {
            self.cursor.expect_word("for")?;
        }
        let query = EmbeddedSql::statement(text_until(&mut self.cursor, &[])?);
        Ok(Some(PlDeclaration::Cursor { name, definition: Arc::new(CursorDefinition { scrolls, parameters, query }) }))
    }

    pub(super) fn open(&mut self) -> Result<PlStatement, SqlError> {
        self.cursor.skip(1);
        let variable = target(&mut self.cursor)?;
        if let Some(definition) = self.bound_cursor(&variable) {
            return self.open_bound(variable, definition).map(PlStatement::Open);
        }
        let scrolls = self.scroll_option();
        self.cursor.expect_word("for")?;
        let source = match self.cursor.eat_word("execute").then(|| dynamic(&mut self.cursor)).transpose()? {
            Some((_, Some(_))) => return Err(syntax("OPEN cannot have INTO")),
            Some((source, None)) => source,
            None => PlQuery::Static(EmbeddedSql::statement(text_until(&mut self.cursor, &[])?)),
        };
        Ok(PlStatement::Open(OpenCursor { variable, scrolls, query: CursorQuery::Unbound(source) }))
    }

    /// `FOR record IN cursor [(arguments)]`; `None` for another loop.
    pub(super) fn cursor_loop(&mut self) -> Result<Option<LoopKind>, SqlError> {
        let mut head = crate::tokens::TokenCursor::new(self.cursor.text, self.cursor.rest());
        let record = head.eat_word("for").then(|| head.identifier().ok()).flatten();
        let variable = head.eat_word("in").then(|| target(&mut head).ok()).flatten();
        let (Some(record), Some(variable)) = (record, variable) else { return Ok(None) };
        let Some(definition) = self.bound_cursor(&variable) else { return Ok(None) };
        self.cursor = head;
        Ok(Some(LoopKind::Cursor { record, open: self.open_bound(variable, definition)? }))
    }

    /// FETCH and MOVE.
    pub(super) fn fetch(&mut self) -> Result<PlStatement, SqlError> {
        let is_move = self.cursor.identifier()? == "move";
        let (motion, is_single) = self.motion()?;
        let _ = self.cursor.eat_word("from") || self.cursor.eat_word("in");
        let variable = target(&mut self.cursor)?;
        self.moves_backward |= !matches!(motion, CursorMotion::Fixed(CursorDirection::Forward(1..)));
        if is_move {
            return Ok(PlStatement::Fetch { variable, motion, targets: None });
        }
        if !is_single {
            return Err(SqlError::unsupported("FETCH statement cannot return multiple rows"));
        }
        self.cursor.expect_word("into")?;
        Ok(PlStatement::Fetch { variable, motion, targets: Some(list(&mut self.cursor, target)?) })
    }

    /// The motion, and whether it passes at most one row.
    fn motion(&mut self) -> Result<(CursorMotion, bool), SqlError> {
        let cursor = &mut self.cursor;
        let single = |direction| Ok((CursorMotion::Fixed(direction), true));
        if ["into", ";", "."].contains(&ahead(cursor, 1).as_str()) {
            return single(CursorDirection::Forward(1));
        }
        let word = ["next", "prior", "first", "last", "absolute", "relative", "forward", "backward"]
            .into_iter()
            .find(|word| cursor.eat_word(word));
        let sign = if word == Some("backward") { -1 } else { 1 };
        let direction: fn(i64) -> CursorDirection = match word {
            Some("next") => return single(CursorDirection::Forward(1)),
            Some("prior") => return single(CursorDirection::Forward(-1)),
            Some("first") => return single(CursorDirection::Absolute(1)),
            Some("last") => return single(CursorDirection::Absolute(-1)),
            Some("absolute") => CursorDirection::Absolute,
            Some("relative") => CursorDirection::Relative,
            _ if cursor.is_word("from") || cursor.is_word("in") => return single(CursorDirection::Forward(sign)),
            _ if cursor.eat_word("all") => {
                return Ok((CursorMotion::Fixed(CursorDirection::Forward(sign * i64::MAX)), false));
            }
            Some("backward") => |count| CursorDirection::Forward(-count),
            _ => CursorDirection::Forward,
        };
        let count = expression(cursor, &["from", "in"])?;
        Ok((CursorMotion::Counted(direction, count), matches!(word, Some("absolute" | "relative"))))
    }

    fn scroll_option(&mut self) -> Option<bool> {
        if self.cursor.eat_words(&["no", "scroll"]) {
            Some(false)
        } else {
            self.cursor.eat_word("scroll").then_some(true)
        }
    }

    pub(super) fn bound_cursor(&self, variable: &PlTarget) -> Option<Arc<CursorDefinition>> {
        self.declared.iter().rev().find(|(path, _)| path.ends_with(variable))?.1.clone()
    }

    fn open_bound(&mut self, variable: PlTarget, definition: Arc<CursorDefinition>) -> Result<OpenCursor, SqlError> {
        let name = variable.join(".");
        let mut given = Vec::new();
        if self.cursor.peek() == Some(&Token::LParen) {
            given = enclosed(&mut self.cursor, |cursor| {
                let parameter = (ahead(cursor, 1) == ":=").then(|| cursor.identifier()).transpose()?;
                cursor.skip(parameter.iter().len());
                Ok((parameter, expression(cursor, &[",", ")"])?))
            })?;
        }
        let mut arguments: Vec<Option<EmbeddedSql>> = definition.parameters.iter().map(|_| None).collect();
        for (mut position, (parameter, value)) in given.into_iter().enumerate() {
            if let Some(parameter) = parameter {
                let unknown = || syntax(format!("cursor \"{name}\" has no argument named \"{parameter}\""));
                position = definition.parameters.iter().position(|(own, _)| *own == parameter).ok_or_else(unknown)?;
            }
            let surplus = || syntax(format!("too many arguments for cursor \"{name}\""));
            if arguments.get_mut(position).ok_or_else(surplus)?.replace(value).is_some() {
                return Err(syntax(format!("an argument of cursor \"{name}\" is specified more than once")));
            }
        }
        let arguments = arguments.into_iter().collect::<Option<_>>();
        let arguments = arguments.ok_or_else(|| syntax(format!("not enough arguments for cursor \"{name}\"")))?;
        Ok(OpenCursor { variable, scrolls: definition.scrolls, query: CursorQuery::Bound(definition, arguments) })
    }
}
