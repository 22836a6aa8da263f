//! Definitions that the catalog keeps as SQL. PostgreSQL resolves their names and constants once, at CREATE.

use std::sync::Arc;

use datafusion::execution::SessionState;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::binder::{QueryPurpose, SuppliedRelation};
use meridian_planner_binder::print::{ColumnNaming, PrintStyle, column_types, print};
use meridian_planner_binder::registry::TypePattern;
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_syntax::trees::{generated_expression, parse_query_text};
use meridian_proto::catalog::Table;
use sqlparser::ast;

use crate::plan::{AssignmentContext, StatementPlanner};
use crate::relations::UncheckedRelations;

/// The place of an expression that belongs to a trigger or a routine.
pub enum ExpressionScope {
    /// A condition over the rows OLD and NEW of this table.
    Trigger(Arc<Table>),
    /// The default of a parameter with this type.
    Parameter(String),
}

/// Binds stored definitions whatever the privileges of the session's role, as DDL must for the objects of other roles.
/// It has no way to plan or compile them.
pub struct DefinitionBinder<'a> {
    base: &'a SessionState,
    environment: Arc<StatementEnvironment>,
    relations: UncheckedRelations,
}

impl<'a> DefinitionBinder<'a> {
    pub fn new(base: &'a SessionState, environment: Arc<StatementEnvironment>, relations: UncheckedRelations) -> Self {
        Self { base, environment, relations }
    }

    /// SQL that binds here to the same meaning as the bound query; `None` if the printer has none.
    pub fn printed(&self, query: &BoundQuery, naming: Option<ColumnNaming<'_>>) -> Option<String> {
        let mut texts = [PrintStyle::Terse, PrintStyle::Typed].into_iter().map(|style| print(query, style, naming));
        texts.find(|text| self.means(text, query, naming))
    }

    /// Whether `text` binds here to the same meaning as the bound query.
    pub fn means(&self, text: &str, query: &BoundQuery, naming: Option<ColumnNaming<'_>>) -> bool {
        parse_query_text(text).and_then(|tree| self.bind(&tree)).is_ok_and(|found| {
            column_types(&found) == column_types(query)
                && print(&found, PrintStyle::Typed, naming) == print(query, PrintStyle::Typed, naming)
        })
    }

    pub fn bind(&self, query: &ast::Query) -> Result<BoundQuery, SqlError> {
        self.planner().bind(query)
    }

    /// Fails if the statement cannot be bound.
    pub fn check_statement(&self, statement: &ast::Statement) -> Result<(), SqlError> {
        self.planner().bind_statement(statement).map(drop)
    }

    /// See [`StatementPlanner::bind_value`].
    pub fn bind_value(
        &self,
        value: &ast::Expr,
        table: &Table,
        to: AssignmentContext<'_>,
    ) -> Result<BoundQuery, SqlError> {
        self.planner().bind_value(value, table, to)
    }

    /// See [`StatementPlanner::bind_routine_expression`].
    pub fn bind_routine_expression(&self, value: &ast::Expr, scope: &ExpressionScope) -> Result<BoundQuery, SqlError> {
        self.planner().bind_routine_expression(value, scope)
    }

    fn planner(&self) -> StatementPlanner<'_> {
        StatementPlanner::new(self.base, Arc::clone(&self.environment), &*self.relations.0)
    }
}

impl StatementPlanner<'_> {
    /// An expression over the rows of a table, as the one target of a query.
    pub fn bind_value(
        &self,
        value: &ast::Expr,
        table: &Table,
        to: AssignmentContext<'_>,
    ) -> Result<BoundQuery, SqlError> {
        let rows = [self.rows_of(table, to.clause)];
        let columns = self.fields_of(to);
        let purpose = QueryPurpose { clause: to.clause, columns: &columns };
        interruptible(|| self.bound(|binder| binder.defining().bind_values(&[value], &rows, purpose)))
    }

    /// Like [`Self::bind_value`], for an expression that the table's definition has already.
    pub(crate) fn bind_stored_value(&self, value: &ast::Expr, table: &Table) -> Result<BoundQuery, SqlError> {
        let clause = ClauseKind::Argument;
        let rows = [self.rows_of(table, clause)];
        let purpose = QueryPurpose { clause, columns: &[] };
        interruptible(|| self.bound(|binder| binder.defining().for_stored_text().bind_values(&[value], &rows, purpose)))
    }

    fn rows_of(&self, table: &Table, clause: ClauseKind) -> SuppliedRelation {
        let all: Vec<_> = table.schema.columns.iter().collect();
        SuppliedRelation { name: table.name.clone(), columns: self.fields_of(AssignmentContext::to(clause, &all)) }
    }

    /// The condition of a trigger or the default of a parameter, as the one target of a query.
    pub fn bind_routine_expression(&self, value: &ast::Expr, scope: &ExpressionScope) -> Result<BoundQuery, SqlError> {
        let mut value = value.clone();
        let mut rows = Vec::new();
        match scope {
            ExpressionScope::Trigger(table) => {
                let shown: Vec<_> = table.schema.columns.iter().filter(|column| !column.is_hidden()).collect();
                let columns = self.fields_of(AssignmentContext::to(ClauseKind::Check, &shown));
                rows.extend(
                    ["old", "new"].map(|name| SuppliedRelation { name: name.to_owned(), columns: columns.clone() }),
                );
            }
            ExpressionScope::Parameter(type_name) if TypePattern::polymorphic(type_name).is_some() => {}
            ExpressionScope::Parameter(type_name) => {
                if let ast::Expr::Cast { kind, expr: _, data_type, format } =
                    generated_expression(&format!("NULL::{type_name}"))?
                {
                    value = ast::Expr::Cast { kind, expr: value.into(), data_type, format };
                }
            }
        }
        // Released versions accept all that a select list does, such as subqueries.
        interruptible(|| self.bound(|binder| binder.bind_values(&[&value], &rows, QueryPurpose::default())))
    }
}
