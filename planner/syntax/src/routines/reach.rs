//! The relations that a PL/pgSQL program names, from the syntax trees of its statements.

use std::ops::ControlFlow;

use sqlparser::ast::{self, ObjectName, Visitor};

use super::calls::calls_any;
use crate::name::object_name;
use crate::statement::{EmbeddedSql, LoopKind, PlBlock, PlDeclaration, PlLine, PlQuery, PlStatement};
use crate::tokens::tokenize;
use crate::trees::parse_sql;
use crate::walk::AstWalk;

/// The relations of one statement.
#[derive(Default)]
pub struct ReferencedRelations {
    /// Their names, without schemas.
    pub names: Vec<String>,
    /// Whether the statement may write to them.
    pub writes: bool,
}

impl ReferencedRelations {
    /// `None` if the statement may reach relations that it does not name: it calls a routine, or it is neither a query
    /// nor a change of rows.
    pub fn of(text: &str, is_routine: &dyn Fn(&str) -> bool) -> Option<Self> {
        let statement = parse_sql(text, &tokenize(text).ok()?).ok()?;
        let mut reach = Self::default();
        (!calls_any(&statement, is_routine) && statement.walk(&mut reach).is_continue()).then_some(reach)
    }
}

impl Visitor for ReferencedRelations {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<()> {
        match statement {
            ast::Statement::Query(_) => {}
            ast::Statement::Insert(_) | ast::Statement::Update(_) | ast::Statement::Delete(_) => self.writes = true,
            _ => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        let Ok(name) = object_name(name) else { return ControlFlow::Break(()) };
        self.names.push(name.name);
        ControlFlow::Continue(())
    }
}

/// All statements and expressions of a block; `None` if it has EXECUTE or a cursor, whose statement may be any.
pub fn statements_of(block: &PlBlock) -> Option<Vec<&EmbeddedSql>> {
    let mut found = Statements::default();
    found.block(block)?;
    Some(found.0)
}

/// Whether a block may send a message to the client or the log, and go on.
pub fn raises_notices(block: &PlBlock) -> bool {
    let mut found = Statements::default();
    found.block(block).is_none() || found.1
}

/// The statements so far, and whether a RAISE among them is no error.
#[derive(Default)]
struct Statements<'a>(Vec<&'a EmbeddedSql>, bool);

impl<'a> Statements<'a> {
    fn block(&mut self, block: &'a PlBlock) -> Option<()> {
        self.0.extend(block.declarations.iter().filter_map(|declaration| match declaration {
            PlDeclaration::Variable { value, .. } => value.as_ref(),
            PlDeclaration::Alias { .. } | PlDeclaration::Cursor { .. } => None,
        }));
        self.lines(&block.body)?;
        block.handlers.iter().try_for_each(|handler| self.lines(&handler.body))
    }

    fn lines(&mut self, lines: &'a [PlLine]) -> Option<()> {
        lines.iter().try_for_each(|line| self.step(&line.step))
    }

    fn step(&mut self, step: &'a PlStatement) -> Option<()> {
        match step {
            PlStatement::Block(block) => self.block(block)?,
            PlStatement::Assign { index: other, value: sql, .. }
            | PlStatement::Assert { condition: sql, message: other } => {
                self.0.extend(other.iter().chain([sql]));
            }
            PlStatement::Choose { subject, branches, otherwise } => {
                self.0.extend(subject.iter().chain(branches.iter().map(|(condition, _)| condition)));
                branches.iter().map(|(_, lines)| lines).chain(otherwise).try_for_each(|lines| self.lines(lines))?;
            }
            PlStatement::Loop { over, body, .. } => {
                self.iteration(over)?;
                self.lines(body)?;
            }
            PlStatement::Leave { condition: sql, .. } | PlStatement::Return(sql) | PlStatement::ReturnNext(sql) => {
                self.0.extend(sql)
            }
            PlStatement::ReturnQuery(source) | PlStatement::Run { source, .. } => self.source(source)?,
            PlStatement::Raise(raise) => {
                self.0.extend(raise.arguments.iter().chain(raise.options.iter().map(|(_, sql)| sql)));
                self.1 |= raise.severity != "EXCEPTION";
            }
            PlStatement::Perform(sql) | PlStatement::Call { call: sql, .. } => self.0.push(sql),
            PlStatement::Open(_) | PlStatement::Fetch { .. } => return None,
            PlStatement::Close(_)
            | PlStatement::RaiseAgain
            | PlStatement::Diagnostics(_)
            | PlStatement::EndTransaction { .. } => {}
        }
        Some(())
    }

    fn iteration(&mut self, over: &'a LoopKind) -> Option<()> {
        match over {
            LoopKind::While(condition) => self.0.extend(condition),
            LoopKind::Range { from, to, by, .. } => self.0.extend(by.iter().chain([from, to])),
            LoopKind::Rows { source, .. } => self.source(source)?,
            LoopKind::Elements { array, .. } => self.0.push(array),
            LoopKind::Cursor { .. } => return None,
        }
        Some(())
    }

    fn source(&mut self, source: &'a PlQuery) -> Option<()> {
        let PlQuery::Static(sql) = source else { return None };
        self.0.push(sql);
        Some(())
    }
}
