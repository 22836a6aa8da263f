//! Parses PL/pgSQL (<https://www.postgresql.org/docs/15/plpgsql.html>).

mod cursors;

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_proto::sqlstate::{STATEMENT_TOO_COMPLEX, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::conditions::sqlstate_of;
use super::program::{ASSIGNED, SUBJECT};
use super::reading::{ahead, enclosed, list, name, spelling, string, text_of, text_until, until};
use crate::grammar::is_legacy;
use crate::name::QualifiedName;
use crate::statement::{
    CursorDefinition, EmbeddedSql, ExceptionHandler, IntoClause, LoopKind, OnConflict, PlBlock, PlDeclaration, PlLine,
    PlProgram, PlQuery, PlRaise, PlStatement, PlTarget,
};
use crate::tokens::{DOT_DOT, TokenCursor, split, tokenize};

/// Deepest nesting of statements. The parser and the interpreter recurse on the stack.
const NESTING_MAX: usize = 40;
const SEVERITIES: [&str; 6] = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING", "EXCEPTION"];
const RAISE_OPTIONS: [&str; 8] = ["message", "detail", "hint", "errcode", "column", "constraint", "table", "schema"];

pub fn parse_program(body: &str) -> Result<PlProgram, SqlError> {
    let parsed = interruptible(|| {
        let tokens = tokenize(body)?;
        Parser {
            cursor: TokenCursor::new(body, &tokens),
            around: Vec::new(),
            depth: 0,
            declared: Vec::new(),
            moves_backward: false,
            reads_counts: tokens.iter().any(|token| names_count(&token.token)),
        }
        .program()
    });
    // A position in the body would point to a wrong place of the client's statement.
    parsed.map_err(|mut error| match error.position.take() {
        Some(position) => {
            let line = body.chars().take(position as usize).filter(|letter| *letter == '\n').count() + 1;
            error.with_context(format!("compilation of PL/pgSQL near line {line}"))
        }
        None => error,
    })
}

/// The statements of a body in the language SQL.
pub fn split_statements(body: &str) -> Result<Vec<EmbeddedSql>, SqlError> {
    let tokens = interruptible(|| tokenize(body))?;
    Ok(split(&tokens).into_iter().map(|tokens| EmbeddedSql::statement(text_of(body, tokens))).collect())
}

/// The name in a type such as `name%TYPE`.
pub fn variable_of_type(type_name: &str) -> Option<PlTarget> {
    let (name, _) = type_name.rsplit_once('%').filter(|(_, kind)| kind.trim().eq_ignore_ascii_case("type"))?;
    target(&mut TokenCursor::new(name, &tokenize(name).ok()?)).ok()
}

fn names_count(token: &Token) -> bool {
    let Token::Word(word) = token else { return false };
    ["found", "row_count"].iter().any(|name| word.value.eq_ignore_ascii_case(name))
}

struct Parser<'a> {
    cursor: TokenCursor<'a>,
    /// Labels of the enclosing blocks and loops, and whether they are loops.
    around: Vec<(Option<String>, bool)>,
    depth: usize,
    /// The variables in scope after the labels of their blocks, and the definitions of the bound cursors among them.
    declared: Vec<(PlTarget, Option<Arc<CursorDefinition>>)>,
    moves_backward: bool,
    reads_counts: bool,
}

impl Parser<'_> {
    fn program(&mut self) -> Result<PlProgram, SqlError> {
        let mut on_conflict = OnConflict::Error;
        if self.cursor.eat(&Token::Sharp) {
            self.cursor.expect_word("variable_conflict")?;
            if self.cursor.eat_word("use_variable") {
                on_conflict = OnConflict::Variable;
            } else if self.cursor.eat_word("use_column") {
                on_conflict = OnConflict::Column;
            } else {
                self.cursor.expect_word("error")?;
            }
        }
        let label = self.label()?;
        let block = self.block(label)?;
        let _ = self.cursor.eat(&Token::SemiColon);
        self.cursor.expect_end()?;
        Ok(PlProgram { on_conflict, block, moves_backward: self.moves_backward, reads_counts: self.reads_counts })
    }

    fn label(&mut self) -> Result<Option<String>, SqlError> {
        if !self.cursor.eat(&Token::ShiftLeft) {
            return Ok(None);
        }
        let label = self.cursor.identifier()?;
        self.cursor.expect(&Token::ShiftRight).map(|()| Some(label))
    }

    fn block(&mut self, label: Option<String>) -> Result<PlBlock, SqlError> {
        let mut block = PlBlock { label, ..PlBlock::default() };
        let outer_count = self.declared.len();
        while self.cursor.eat_word("declare") {
            while !self.cursor.is_word("begin") && !self.cursor.is_word("declare") {
                block.declarations.push(self.declaration(block.label.as_ref())?);
                self.cursor.expect(&Token::SemiColon)?;
            }
        }
        self.cursor.expect_word("begin")?;
        self.around.push((block.label.clone(), false));
        block.body = self.lines()?;
        if self.cursor.eat_word("exception") {
            while self.cursor.eat_word("when") {
                block
                    .handlers
                    .push(ExceptionHandler { conditions: conditions(&mut self.cursor)?, body: self.lines()? });
            }
        }
        self.cursor.expect_word("end")?;
        self.declared.truncate(outer_count);
        self.end_label().map(|()| block)
    }

    fn declaration(&mut self, label: Option<&String>) -> Result<PlDeclaration, SqlError> {
        let declared = self.cursor_declaration()?.map_or_else(|| declaration(&mut self.cursor), Ok)?;
        let (name, definition) = match &declared {
            PlDeclaration::Variable { name, .. } => (name, None),
            PlDeclaration::Alias { name, target } => (name, self.bound_cursor(target)),
            PlDeclaration::Cursor { name, definition } => (name, Some(Arc::clone(definition))),
        };
        self.declared.push((label.into_iter().chain([name]).cloned().collect(), definition));
        Ok(declared)
    }

    fn end_label(&mut self) -> Result<(), SqlError> {
        let label = self.around.pop().and_then(|(label, _)| label);
        match self.cursor.identifier() {
            Ok(end) if Some(&end) != label.as_ref() => {
                Err(syntax(format!("end label \"{end}\" differs from block's label")))
            }
            _ => Ok(()),
        }
    }

    fn lines(&mut self) -> Result<Vec<PlLine>, SqlError> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return Err(SqlError::new(
                STATEMENT_TOO_COMPLEX,
                format!("statements may nest at most {NESTING_MAX} levels deep"),
            ));
        }
        let mut lines = Vec::new();
        while !["", "end", "else", "elsif", "elseif", "when", "exception"].contains(&ahead(&self.cursor, 0).as_str()) {
            let number = self.cursor.rest().first().map_or(0, |token| token.span.start.line);
            if !self.cursor.eat_word("null") {
                lines.push(PlLine { number, step: self.step()? });
            }
            self.cursor.expect(&Token::SemiColon)?;
        }
        self.depth -= 1;
        Ok(lines)
    }

    fn step(&mut self) -> Result<PlStatement, SqlError> {
        let label = self.label()?;
        if [":=", "=", ".", "["].contains(&ahead(&self.cursor, 1).as_str()) {
            return assignment(&mut self.cursor);
        }
        match ahead(&self.cursor, 0).as_str() {
            "declare" | "begin" => self.block(label).map(PlStatement::Block),
            "loop" | "while" | "for" | "foreach" => self.repetition(label),
            "if" => self.branches(),
            "case" => self.cases(),
            "exit" | "continue" => self.leave(),
            "open" => self.open(),
            "fetch" | "move" => self.fetch(),
            "close" => self.cursor.expect_word("close").and_then(|()| target(&mut self.cursor)).map(PlStatement::Close),
            "call" => call(&mut self.cursor),
            _ => plain_step(&mut self.cursor),
        }
    }

    fn branches(&mut self) -> Result<PlStatement, SqlError> {
        let mut branches = Vec::new();
        while ["if", "elsif", "elseif"].iter().any(|word| self.cursor.eat_word(word)) {
            let condition = expression(&mut self.cursor, &["then"])?;
            self.cursor.expect_word("then")?;
            branches.push((condition, self.lines()?));
        }
        Ok(PlStatement::Choose { subject: None, branches, otherwise: Some(self.otherwise("if")?.unwrap_or_default()) })
    }

    fn cases(&mut self) -> Result<PlStatement, SqlError> {
        self.cursor.skip(1);
        let subject = expression(&mut self.cursor, &["when"]).ok();
        let mut branches = Vec::new();
        while self.cursor.eat_word("when") {
            let text = text_until(&mut self.cursor, &["then"])?;
            let condition = if subject.is_some() { format!("\"{SUBJECT}\" IN ({text})") } else { text.to_owned() };
            self.cursor.expect_word("then")?;
            branches.push((EmbeddedSql::expression(&condition), self.lines()?));
        }
        Ok(PlStatement::Choose { subject, branches, otherwise: self.otherwise("case")? })
    }

    fn otherwise(&mut self, statement: &str) -> Result<Option<Vec<PlLine>>, SqlError> {
        let lines = self.cursor.eat_word("else").then(|| self.lines()).transpose()?;
        self.cursor.expect_word("end")?;
        self.cursor.expect_word(statement).map(|()| lines)
    }

    fn repetition(&mut self, label: Option<String>) -> Result<PlStatement, SqlError> {
        let over = self.cursor_loop()?.map_or_else(|| iteration(&mut self.cursor), Ok)?;
        self.cursor.expect_word("loop")?;
        self.around.push((label.clone(), true));
        let body = self.lines()?;
        self.cursor.expect_word("end")?;
        self.cursor.expect_word("loop")?;
        self.end_label().map(|()| PlStatement::Loop { label, over, body })
    }

    fn leave(&mut self) -> Result<PlStatement, SqlError> {
        let word = self.cursor.identifier()?.to_uppercase();
        let continues = word == "CONTINUE";
        let label = if self.cursor.is_word("when") { None } else { self.cursor.identifier().ok() };
        let is_left = |(block_label, is_loop): &(Option<String>, bool)| match label {
            Some(_) => *block_label == label && (*is_loop || !continues),
            None => *is_loop,
        };
        if !self.around.iter().any(is_left) {
            let named = label.map_or_default(|label| format!(" with label \"{label}\""));
            return Err(syntax(format!("{word} cannot be used outside a loop{named}")));
        }
        Ok(PlStatement::Leave { continues, label, condition: clause(&mut self.cursor, "when", &[])? })
    }
}

fn declaration(cursor: &mut TokenCursor) -> Result<PlDeclaration, SqlError> {
    let name = cursor.identifier()?;
    if cursor.eat_words(&["alias", "for"]) {
        return Ok(PlDeclaration::Alias { name, target: target(cursor)? });
    }
    let is_constant = cursor.eat_word("constant");
    let type_name = text_until(cursor, &["collate", "not", "default", ":=", "="])?.to_owned();
    let collation = cursor.eat_word("collate").then(|| cursor.qualified()).transpose()?;
    let collation = collation.map(|(schema, name)| QualifiedName { schema, name });
    let not_null = cursor.eat_words(&["not", "null"]);
    let value = (cursor.eat_word("default") || becomes(cursor).is_ok()).then(|| expression(cursor, &[])).transpose()?;
    Ok(PlDeclaration::Variable { name, type_name, collation, is_constant, not_null, value })
}

fn conditions(cursor: &mut TokenCursor) -> Result<Vec<Option<String>>, SqlError> {
    let mut all = Vec::new();
    while all.is_empty() || cursor.eat_word("or") {
        all.push(if cursor.eat_word("others") { None } else { Some(sqlstate_of(&condition(cursor)?)?) });
    }
    cursor.expect_word("then").map(|()| all)
}

fn condition(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    let condition = if cursor.eat_word("sqlstate") { string(cursor)? } else { cursor.identifier()? };
    sqlstate_of(&condition).map(|_| condition)
}

fn assignment(cursor: &mut TokenCursor) -> Result<PlStatement, SqlError> {
    let start = cursor.rest();
    let target = target(cursor)?;
    let name = text_of(cursor.text, &start[..start.len() - cursor.rest().len()]);
    let path = if cursor.peek() == Some(&Token::LBracket) { until(cursor, &[":=", "="]) } else { &[] };
    becomes(cursor)?;
    let mut row = TokenCursor::new(cursor.text, cursor.rest());
    let value = text_until(cursor, &[])?;
    let Some((_, inner)) = path.split_first() else {
        let value = legacy_row(&mut row).unwrap_or_else(|| EmbeddedSql::expression(value));
        return Ok(PlStatement::Assign { target, index: None, whole: None, value });
    };
    let whole = EmbeddedSql::expression(&format!("({name}).\"{ASSIGNED}\"[({value})]{}", text_of(cursor.text, path)));
    // One element of an array is the common case, and needs no further plan.
    let mut inner = TokenCursor::new(cursor.text, inner);
    let index = expression(&mut inner, &["]", ":"]).ok().filter(|_| inner.eat(&Token::RBracket) && inner.is_end());
    Ok(match index {
        Some(_) => PlStatement::Assign { target, index, whole: Some(whole), value: EmbeddedSql::expression(value) },
        None => PlStatement::Assign { target, index, whole: None, value: whole },
    })
}

/// The legacy grammar assigns `ROW(a, b)` and `(a, b)` as a select list, so a record gets the fields `a` and `b`.
fn legacy_row(cursor: &mut TokenCursor) -> Option<EmbeddedSql> {
    cursor.eat_word("row");
    if !is_legacy() || ["select", "with", "values"].contains(&ahead(cursor, 1).as_str()) {
        return None;
    }
    let fields = enclosed(cursor, |field| text_until(field, &[",", ")"])).ok()?;
    (fields.len() > 1 && ahead(cursor, 0) == ";").then(|| EmbeddedSql::expression(&fields.join(", ")))
}

fn slice_depth(cursor: &mut TokenCursor) -> Result<usize, SqlError> {
    text_until(cursor, &["in"])?.parse().map_err(|_| syntax("SLICE needs a number of dimensions"))
}

fn iteration(cursor: &mut TokenCursor) -> Result<LoopKind, SqlError> {
    if cursor.eat_word("foreach") {
        let targets = list(cursor, target)?;
        let slice_depth = if cursor.eat_word("slice") { slice_depth(cursor)? } else { 0 };
        cursor.expect_word("in")?;
        cursor.expect_word("array")?;
        return Ok(LoopKind::Elements { targets, slice_depth, array: expression(cursor, &["loop"])? });
    }
    if !cursor.eat_word("for") {
        return clause(cursor, "while", &["loop"]).map(LoopKind::While);
    }
    let targets = list(cursor, target)?;
    cursor.expect_word("in")?;
    if cursor.eat_word("execute") {
        return Ok(LoopKind::Rows { targets, source: dynamic(cursor)?.0 });
    }
    let is_reverse = cursor.eat_word("reverse");
    let first = text_until(cursor, &["loop", &spelling(&DOT_DOT)])?;
    if !cursor.eat(&DOT_DOT) {
        return Ok(LoopKind::Rows { targets, source: PlQuery::Static(EmbeddedSql::statement(first)) });
    }
    let [name] = <[String; 1]>::try_from(targets.concat())
        .map_err(|_| syntax("integer FOR loop must have only one target variable"))?;
    let (from, to) = (EmbeddedSql::expression(first), expression(cursor, &["by", "loop"])?);
    Ok(LoopKind::Range { name, is_reverse, from, to, by: clause(cursor, "by", &["loop"])? })
}

/// A statement that contains no others.
fn plain_step(cursor: &mut TokenCursor) -> Result<PlStatement, SqlError> {
    let word = ahead(cursor, 0);
    if !["return", "raise", "assert", "perform", "execute", "get", "commit", "rollback"].contains(&word.as_str()) {
        return statement(cursor);
    }
    cursor.skip(1);
    Ok(match word.as_str() {
        "return" if cursor.eat_word("next") => PlStatement::ReturnNext(expression(cursor, &[]).ok()),
        "return" if cursor.eat_words(&["query", "execute"]) => PlStatement::ReturnQuery(dynamic(cursor)?.0),
        "return" if cursor.eat_word("query") => {
            PlStatement::ReturnQuery(PlQuery::Static(EmbeddedSql::statement(text_until(cursor, &[])?)))
        }
        "return" => PlStatement::Return(expression(cursor, &[]).ok()),
        "raise" if cursor.peek() == Some(&Token::SemiColon) => PlStatement::RaiseAgain,
        "raise" => PlStatement::Raise(raise(cursor)?),
        "assert" => PlStatement::Assert {
            condition: expression(cursor, &[","])?,
            message: cursor.eat(&Token::Comma).then(|| expression(cursor, &[])).transpose()?,
        },
        "perform" => PlStatement::Perform(expression(cursor, &[])?),
        "execute" => dynamic(cursor).map(|(source, into)| PlStatement::Run { source, into })?,
        "get" => diagnostics(cursor)?,
        _ if cursor.is_word("and") => return Err(SqlError::unsupported("AND CHAIN is not supported in PL/pgSQL")),
        _ => PlStatement::EndTransaction { commits: word == "commit" },
    })
}

/// A statement of SQL, from which INTO is taken out.
fn statement(cursor: &mut TokenCursor) -> Result<PlStatement, SqlError> {
    let (mut text, mut into) = (String::new(), None);
    loop {
        let part = until(cursor, &["into"]);
        text.push_str(text_of(cursor.text, part));
        if !cursor.eat_word("into") {
            return Ok(PlStatement::Run { source: PlQuery::Static(EmbeddedSql::statement(text)), into });
        }
        if part.last().is_some_and(|last| ["insert", "merge"].contains(&spelling(&last.token).as_str())) {
            text.push_str(" INTO");
        } else if into.replace(destination(cursor)?).is_some() {
            return Err(syntax("INTO specified more than once"));
        }
        text.push(' ');
    }
}

fn destination(cursor: &mut TokenCursor) -> Result<IntoClause, SqlError> {
    Ok(IntoClause { is_strict: cursor.eat_word("strict"), targets: list(cursor, target)? })
}

fn dynamic(cursor: &mut TokenCursor) -> Result<(PlQuery, Option<IntoClause>), SqlError> {
    let (text, mut using, mut into) = (expression(cursor, &["into", "using", "loop"])?, Vec::new(), None);
    loop {
        if into.is_none() && cursor.eat_word("into") {
            into = Some(destination(cursor)?);
        } else if using.is_empty() && cursor.eat_word("using") {
            using = list(cursor, |cursor| expression(cursor, &[",", "into", "loop"]))?;
        } else {
            return Ok((PlQuery::Dynamic { text, using }, into));
        }
    }
}

fn call(cursor: &mut TokenCursor) -> Result<PlStatement, SqlError> {
    let tokens = until(cursor, &[]);
    let mut inner = TokenCursor::new(cursor.text, &tokens[1..]);
    name(&mut inner)?;
    let targets = enclosed(&mut inner, |cursor| {
        if ["=>", ":="].contains(&ahead(cursor, 1).as_str()) {
            cursor.skip(2);
        }
        let mut argument = TokenCursor::new(cursor.text, until(cursor, &[",", ")"]));
        Ok(target(&mut argument).ok().filter(|_| argument.is_end()))
    })?;
    Ok(PlStatement::Call { call: EmbeddedSql::statement(text_of(cursor.text, tokens)), targets })
}

fn raise(cursor: &mut TokenCursor) -> Result<PlRaise, SqlError> {
    let severity = SEVERITIES.into_iter().find(|word| cursor.eat_word(word)).unwrap_or("EXCEPTION");
    let mut raise =
        PlRaise { severity, condition: None, message_parts: Vec::new(), arguments: Vec::new(), options: Vec::new() };
    if let Some(format) = cursor.string() {
        raise.message_parts = format.replace("%%", "\0").split('%').map(|piece| piece.replace('\0', "%")).collect();
        while cursor.eat(&Token::Comma) {
            raise.arguments.push(expression(cursor, &[",", "using"])?);
        }
        if raise.arguments.len() + 1 != raise.message_parts.len() {
            let amount = if raise.arguments.len() < raise.message_parts.len() { "few" } else { "many" };
            return Err(syntax(format!("too {amount} parameters specified for RAISE")));
        }
    } else if !cursor.is_word("using") {
        raise.condition = Some(condition(cursor)?);
    }
    if cursor.eat_word("using") {
        raise.options = list(cursor, |cursor| {
            let option = RAISE_OPTIONS.into_iter().find(|word| cursor.eat_word(word)).ok_or_else(|| cursor.error())?;
            becomes(cursor)?;
            Ok((option.to_owned(), expression(cursor, &[","])?))
        })?;
    }
    Ok(raise)
}

fn diagnostics(cursor: &mut TokenCursor) -> Result<PlStatement, SqlError> {
    let _ = cursor.eat_word("current") || cursor.eat_word("stacked");
    cursor.expect_word("diagnostics")?;
    let items = list(cursor, |cursor| {
        let target = target(cursor)?;
        becomes(cursor)?;
        Ok((target, cursor.identifier()?))
    });
    items.map(PlStatement::Diagnostics)
}

fn target(cursor: &mut TokenCursor) -> Result<PlTarget, SqlError> {
    let mut parts = vec![match cursor.peek() {
        Some(Token::Placeholder(name)) => {
            cursor.skip(1);
            name.clone()
        }
        _ => cursor.identifier()?,
    }];
    while cursor.eat(&Token::Period) {
        parts.push(cursor.identifier()?);
    }
    Ok(parts)
}

fn becomes(cursor: &mut TokenCursor) -> Result<(), SqlError> {
    if cursor.eat(&Token::Assignment) { Ok(()) } else { cursor.expect(&Token::Eq) }
}

fn expression(cursor: &mut TokenCursor, ends: &[&str]) -> Result<EmbeddedSql, SqlError> {
    text_until(cursor, ends).map(EmbeddedSql::expression)
}

/// The expression after an optional keyword.
fn clause(cursor: &mut TokenCursor, word: &str, ends: &[&str]) -> Result<Option<EmbeddedSql>, SqlError> {
    cursor.eat_word(word).then(|| expression(cursor, ends)).transpose()
}

fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(SYNTAX_ERROR, message)
}
