//! Definitions that the catalog keeps as SQL. PostgreSQL resolves their names and constants once, at CREATE.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::Clause;
use meridian_planner_binder::binder::{Given, Purpose};
use meridian_planner_binder::print::{Naming, Style, column_types, print, time_constants};
use meridian_planner_binder::tree::Query;
use meridian_planner_syntax::literals::replace_literals;
use meridian_planner_syntax::trees::{parse_expression, parse_query_text};
use meridian_proto::catalog::Table;
use sqlparser::ast;

use crate::plan::{Assignment, Planning};

impl Planning<'_> {
    /// A text that means here what a query has meant where it was bound; `None` if the printer has none.
    pub fn printed(&self, query: &Query, naming: Option<Naming<'_>>) -> Option<String> {
        let mut texts = [Style::Terse, Style::Typed].into_iter().map(|style| print(query, style, naming));
        texts.find(|text| self.means(text, query, naming))
    }

    /// Whether a text means here what a query has meant where it was bound.
    pub fn means(&self, text: &str, query: &Query, naming: Option<Naming<'_>>) -> bool {
        parse_query_text(text).and_then(|tree| self.bind(&tree)).is_ok_and(|found| {
            column_types(&found) == column_types(query)
                && print(&found, Style::Typed, naming) == print(query, Style::Typed, naming)
        })
    }

    /// The text of a query as it is written, but with times that every session reads alike.
    pub fn query_with_fixed_times(&self, text: &str) -> Result<String, SqlError> {
        replace_literals(text, &time_constants(&self.bind(parse_query_text(text)?.as_ref())?))
    }

    /// Like [`Self::query_with_fixed_times`], for the condition of a trigger, which names the rows OLD and NEW.
    pub fn condition_with_fixed_times(&self, text: &str, table: &Table) -> Result<String, SqlError> {
        let (value, all): (ast::Expr, Vec<_>) = (parse_expression(text)?, table.schema.columns.iter().collect());
        let row =
            |name: &str| Given { name: name.to_owned(), columns: self.fields_of(Assignment::to(Clause::Check, &all)) };
        let (rows, purpose) = (["old", "new"].map(row), Purpose { clause: Clause::Check, columns: &[] });
        let query = interruptible(|| self.bound(|binder| binder.bind_values(&[&value], &rows, purpose)))?;
        replace_literals(text, &time_constants(&query))
    }

    /// An expression over the rows of a table, as the one target of a query.
    pub fn bind_value(&self, value: &ast::Expr, table: &Table, to: Assignment<'_>) -> Result<Query, SqlError> {
        let all: Vec<_> = table.schema.columns.iter().collect();
        let rows = [Given { name: table.name.clone(), columns: self.fields_of(Assignment::to(to.clause, &all)) }];
        let columns = self.fields_of(to);
        let purpose = Purpose { clause: to.clause, columns: &columns };
        interruptible(|| self.bound(|binder| binder.bind_values(&[value], &rows, purpose)))
    }

    /// Like [`Self::query_with_fixed_times`], for the default of a parameter.
    pub fn default_with_fixed_times(&self, text: &str, type_name: &str) -> Result<String, SqlError> {
        let (before, after) = ("SELECT CAST(", format!("\n AS {type_name})"));
        let fixed = self.query_with_fixed_times(&format!("{before}{text}{after}"))?;
        Ok(fixed[before.len()..fixed.len() - after.len()].to_owned())
    }
}
