//! UPDATE and DELETE. The target is the first relation of one scope, which FROM, WHERE, SET and RETURNING share.

use std::sync::Arc;

use meridian_planner_syntax::statements::update_delete::ChangeClauses;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::PolicyCommand;
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::policies::{PolicyRows, commands_of};
use super::scope::ScopeItem;
use crate::Result;
use crate::output::{ColumnUse, TARGET};
use crate::registry::Volatility;
use crate::statement::{BoundChange, WritePolicies};
use crate::table_columns::visible_count;
use crate::tree::{BoundExpr, FromItem};

impl Binder<'_> {
    /// `usage` is that of the columns of RETURNING.
    pub(super) fn change(&mut self, clauses: &ChangeClauses<'_>, usage: ColumnUse) -> Result<BoundChange> {
        let verb = if clauses.assignments.is_some() { "update" } else { "delete from" };
        let table = self.scan_target(&clauses.target, verb)?;
        self.level().supplies_target = false;
        let width = table.schema.columns.len();
        self.level().query.from = Some(FromItem::Relation(TARGET));
        self.from(clauses.from)?;
        let cursor = clauses.cursor().map(|name| self.cursor_name(name)).transpose()?;
        let condition = clauses.condition.filter(|_| cursor.is_none());
        let condition = condition.map(|written| self.condition(written, ClauseKind::Where)).transpose()?;
        let returning = clauses.returning.map(|items| self.returning(&table, items, usage)).transpose()?;
        // ALTER COLUMN computes a new column from the dropped one.
        if visible_count(&table) < width && self.state().written_view.is_none() {
            let dropped = self.target_columns(&table).split_off(visible_count(&table));
            self.level().items.insert(0, ScopeItem::new(None, dropped));
        }
        let mut change = self.changed_rows(&table, clauses.assignments, condition)?;
        if let Some(inputs) = returning.as_ref().and_then(|returning| returning.rows.inputs.as_ref()) {
            change.carried_count = inputs.len() - width;
            change.rows.insert(width, self.supplied(&inputs[width..]), ColumnUse::Internal);
        }
        let mut scope = std::mem::take(&mut self.level().query);
        self.expand_target(&mut scope);
        scope.relations[TARGET].columns.truncate(width);
        let access = self.target_access();
        let commands = commands_of(change.command(), &access);
        self.restrict_target(&mut scope.relations[TARGET].source, &access.views, &commands)?;
        if change.command() == PolicyCommand::Update {
            change.policies.new_rows = self.policy_checks(&table, &access.views, &commands, PolicyRows::New)?;
        }
        let query = Arc::make_mut(&mut change.rows.query);
        query.relations = scope.relations;
        query.from = scope.from;
        // Only the scope knows of the calls in the views and CTEs of FROM.
        if scope.volatility >= Volatility::Volatile {
            query.volatility = query.volatility.max(scope.volatility);
        }
        Ok(BoundChange { returning, cursor, access, ..change })
    }

    /// The change of the rows that satisfy a condition. Its query has no FROM yet.
    pub(super) fn changed_rows(
        &mut self,
        table: &Arc<Table>,
        assignments: Option<&[ast::Assignment]>,
        condition: Option<BoundExpr>,
    ) -> Result<BoundChange> {
        let values = self.set_clause(table, assignments.unwrap_or_default())?;
        let assigned = assignments.map(|_| values.iter().map(|new| new.position).collect());
        let (mut rows, computed) = self.new_values(table, values, condition)?;
        self.expand_target(Arc::make_mut(&mut rows.query));
        rows.insert(0, self.target_columns(table), ColumnUse::External);
        let is_joined = self.level().query.relations.len() > 1;
        Ok(BoundChange {
            table: Arc::clone(table),
            access: self.target_access(),
            checks: if assignments.is_some() { self.view_checks() } else { Vec::new() },
            rows,
            assigned,
            computed,
            policies: WritePolicies::default(),
            carried_count: 0,
            is_joined,
            cursor: None,
            returning: None,
        })
    }
}
