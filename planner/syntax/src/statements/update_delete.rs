//! The clauses of UPDATE and DELETE, and TRUNCATE.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;

use crate::extra_nodes::ExprPrefix;
use crate::leniency::SyntaxExtension;
use crate::name::{identifier, object_name};
use crate::parser::{Parser, is_only};
pub use crate::parts::writes::WriteTarget;
use crate::statement::Statement;
use crate::walk::{visit_expressions, visit_relations};

/// An UPDATE or a DELETE.
pub struct ChangeClauses<'a> {
    pub target: WriteTarget,
    /// Tables of FROM or USING.
    pub from: &'a [ast::TableWithJoins],
    pub condition: Option<&'a ast::Expr>,
    /// `None` for DELETE.
    pub assignments: Option<&'a [ast::Assignment]>,
    pub returning: Option<&'a [ast::SelectItem]>,
}

impl WriteTarget {
    pub fn of_factor(factor: &ast::TableFactor) -> Result<Self, SqlError> {
        let ast::TableFactor::Table {
            name,
            alias,
            args: None,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        } = factor
        else {
            return Err(foreign_form());
        };
        let alias = alias.as_ref().map(|alias| identifier(&alias.name));
        Ok(Self { name: object_name(name)?, alias, is_only: is_only(factor) })
    }

    /// The name by which expressions know the table.
    pub fn visible_name(&self) -> &str {
        self.alias.as_ref().unwrap_or(&self.name.name)
    }
}

impl<'a> ChangeClauses<'a> {
    pub fn try_new(statement: &'a ast::Statement) -> Result<Self, SqlError> {
        match statement {
            ast::Statement::Update(ast::Update {
                table,
                assignments,
                from,
                selection,
                returning,
                update_token: _,
                optimizer_hints: _,
                output: _,
                or: _,
                order_by: _,
                limit: _,
                on_cluster: None,
                settings: None,
            }) => Ok(Self {
                target: only_table(std::slice::from_ref(table))?,
                from: match from {
                    None => &[],
                    Some(ast::UpdateTableFromKind::AfterSet(from)) => from,
                    Some(ast::UpdateTableFromKind::BeforeSet(_)) => return Err(foreign_form()),
                },
                condition: selection.as_ref(),
                assignments: Some(assignments),
                returning: returning.as_deref(),
            }),
            ast::Statement::Delete(ast::Delete {
                from,
                using,
                selection,
                returning,
                delete_token: _,
                optimizer_hints: _,
                tables: _,
                output: _,
                order_by: _,
                limit: _,
                on_cluster: None,
                settings: None,
            }) => {
                let (ast::FromTable::WithFromKeyword(tables) | ast::FromTable::WithoutKeyword(tables)) = from;
                Ok(Self {
                    target: only_table(tables)?,
                    from: using.as_deref().unwrap_or_default(),
                    condition: selection.as_ref(),
                    assignments: None,
                    returning: returning.as_deref(),
                })
            }
            _ => Err(foreign_form()),
        }
    }

    /// The name after WHERE CURRENT OF.
    pub fn cursor(&self) -> Option<String> {
        let ast::Expr::Identifier(name) = ExprPrefix::CurrentOf.strip(self.condition?)? else { return None };
        Some(identifier(name))
    }
}

fn only_table(tables: &[ast::TableWithJoins]) -> Result<WriteTarget, SqlError> {
    match tables {
        [ast::TableWithJoins { relation, joins }] if joins.is_empty() => WriteTarget::of_factor(relation),
        _ => Err(foreign_form()),
    }
}

pub fn foreign_form() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "syntax error: PostgreSQL 15 does not have this form of the statement")
}

/// Reads TRUNCATE. Each table is emptied as by DELETE.
pub(crate) fn truncate(parser: &mut Parser) -> Result<Statement, SqlError> {
    parser.skip(1);
    parser.eat_word("table");
    // A missing table is an error in spite of IF EXISTS, which loses nothing.
    if parser.eat_extension(&["if", "exists"], SyntaxExtension::IdleClause) {
        parser.ignore("IF EXISTS in TRUNCATE");
    }

    let mut names = Vec::new();
    let mut only = Vec::new();
    for (name, is_only) in parser.list(Parser::table_name)? {
        let name = object_name(&name)?;
        if is_only {
            only.push(name.clone());
        }
        names.push(name);
    }

    let restarts = !parser.eat_words(&["continue", "identity"]) && parser.eat_words(&["restart", "identity"]);
    let cascade = !parser.eat_word("restrict") && parser.eat_word("cascade");
    parser.skip_cluster()?;
    Ok(Statement::Truncate { names, only, cascade, restarts })
}

/// The number of a parameter, counted from 1.
pub fn parameter_number(expr: &ast::Expr) -> Option<usize> {
    let ast::Expr::Value(value) = expr else { return None };
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse().ok().filter(|number| *number > 0)
}

pub fn has_query(node: &impl ast::Visit) -> bool {
    any_expression(node, |expr| {
        matches!(
            expr,
            ast::Expr::Subquery(_)
                | ast::Expr::Exists { .. }
                | ast::Expr::In { target: ast::InTarget::Subquery(_), expr: _, negated: _, global: _ }
        )
    }) || visit_relations(node, |_| ControlFlow::Break(())).is_break()
}

pub fn any_expression(node: &impl ast::Visit, is_it: impl Fn(&ast::Expr) -> bool) -> bool {
    visit_expressions(node, |expr| if is_it(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}
