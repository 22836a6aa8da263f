//! Definitions that the catalog keeps as SQL. PostgreSQL resolves their names and constants once, at CREATE.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::Clause;
use meridian_planner_binder::binder::{Given, Purpose};
use meridian_planner_binder::print::{Naming, Style, column_types, print};
use meridian_planner_binder::registry::Pattern;
use meridian_planner_binder::tree::Query;
use meridian_planner_syntax::trees::{generated_expression, parse_query_text};
use meridian_proto::catalog::Table;
use sqlparser::ast;

use crate::plan::{Assignment, Planning};

/// The place of an expression that belongs to a trigger or a routine.
pub enum ExpressionScope {
    /// A condition over the rows OLD and NEW of this table.
    Trigger(Arc<Table>),
    /// The default of a parameter with this type.
    Parameter(String),
}

impl Planning<'_> {
    /// SQL that binds here to the same meaning as the bound query; `None` if the printer has none.
    pub fn printed(&self, query: &Query, naming: Option<Naming<'_>>) -> Option<String> {
        let mut texts = [Style::Terse, Style::Typed].into_iter().map(|style| print(query, style, naming));
        texts.find(|text| self.means(text, query, naming))
    }

    /// Whether `text` binds here to the same meaning as the bound query.
    pub fn means(&self, text: &str, query: &Query, naming: Option<Naming<'_>>) -> bool {
        parse_query_text(text).and_then(|tree| self.bind(&tree)).is_ok_and(|found| {
            column_types(&found) == column_types(query)
                && print(&found, Style::Typed, naming) == print(query, Style::Typed, naming)
        })
    }

    /// An expression over the rows of a table, as the one target of a query.
    pub fn bind_value(&self, value: &ast::Expr, table: &Table, to: Assignment<'_>) -> Result<Query, SqlError> {
        let all: Vec<_> = table.schema.columns.iter().collect();
        let rows = [Given { name: table.name.clone(), columns: self.fields_of(Assignment::to(to.clause, &all)) }];
        let columns = self.fields_of(to);
        let purpose = Purpose { clause: to.clause, columns: &columns };
        interruptible(|| self.bound(|binder| binder.defining().bind_values(&[value], &rows, purpose)))
    }

    /// The condition of a trigger or the default of a parameter, as the one target of a query.
    pub fn bind_code_expression(&self, value: &ast::Expr, scope: &ExpressionScope) -> Result<Query, SqlError> {
        let mut value = value.clone();
        let mut rows = Vec::new();
        match scope {
            ExpressionScope::Trigger(table) => {
                let shown: Vec<_> = table.schema.columns.iter().filter(|column| !column.is_hidden()).collect();
                let columns = self.fields_of(Assignment::to(Clause::Check, &shown));
                rows.extend(["old", "new"].map(|name| Given { name: name.to_owned(), columns: columns.clone() }));
            }
            ExpressionScope::Parameter(type_name) if Pattern::polymorphic(type_name).is_some() => {}
            ExpressionScope::Parameter(type_name) => {
                if let ast::Expr::Cast { kind, expr: _, data_type, format } =
                    generated_expression(&format!("NULL::{type_name}"))?
                {
                    value = ast::Expr::Cast { kind, expr: value.into(), data_type, format };
                }
            }
        }
        // Released versions accept all that a select list does, such as subqueries.
        interruptible(|| self.bound(|binder| binder.bind_values(&[&value], &rows, Purpose::default())))
    }
}
