//! Row-level security (<https://www.postgresql.org/docs/15/sql-createpolicy.html>). A condition is bound in a scope of
//! its own, which sees no alias, CTE or variable of the statement. The table's row is its relation 0.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::{Policy, PolicyCommand};
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_OBJECT_DEFINITION};

use super::clause::ClauseKind;
use super::scope::with_volatility;
use super::{Binder, QueryParameters};
use crate::catalog::{BinderCatalog, ResolvedRelation, TablePolicies};
use crate::output::{ColumnUse, OutputQuery, TARGET, columns_of, references};
use crate::registry::{FunctionImpl, Volatility};
use crate::rewrite::rewrite_expr;
use crate::statement::{PolicyCheck, TableAccess, WritePolicies};
use crate::tree::{self, BoundExpr, BoundQuery, ColumnRef, ExprKind, RelationSource, SublinkKind};
use crate::types::{BoundField, ExprType};
use crate::{Result, deeper};

/// Index of the relation that numbers the rows of a check.
const NUMBERS: usize = TARGET + 1;

/// The rows that a condition judges.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PolicyRows {
    /// Stored rows that a scan reads or ON CONFLICT meets.
    Stored,
    /// Stored rows for which a MERGE has chosen an action.
    Matched,
    New,
}

/// A restrictive policy with its name, or all permissive ones together.
struct PolicyTerm {
    name: Option<String>,
    condition: BoundExpr,
}

impl Binder<'_> {
    /// The checks of a write without a statement, by the commands whose policies hold for its old and its new rows.
    pub fn bind_policies(self, table: &Table, old: &[PolicyCommand], new: &[PolicyCommand]) -> Result<WritePolicies> {
        Ok(WritePolicies {
            old_rows: self.policy_checks(table, &[], old, PolicyRows::Stored)?,
            new_rows: self.policy_checks(table, &[], new, PolicyRows::New)?,
        })
    }

    /// Limits a table in FROM to the rows that the role may see.
    pub(super) fn restrict_read(&mut self, table: &mut tree::BoundTable) -> Result<()> {
        let catalog = self.catalog;
        let Some(policies) = catalog.policies(&table.name)? else { return Ok(()) };
        let key = (table.name.schema.clone(), table.name.name.clone());
        if self.views.insert(key.clone(), None).is_some() {
            let message = format!("infinite recursion detected in policy for relation \"{}\"", table.name.name);
            return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
        }
        let terms = self.policy_terms(&policies, &[PolicyCommand::Select], PolicyRows::Stored);
        self.views.remove(&key);
        table.policy = conjunction(terms?);
        let query = &mut self.level().query;
        query.volatility =
            table.policy.iter().map(|policy| policy.volatility()).fold(query.volatility, Volatility::max);
        Ok(())
    }

    /// Limits the scan of a written or locked table, which may lie below the filters of `views`.
    pub(super) fn restrict_target(
        &self,
        source: &mut RelationSource,
        views: &[QualifiedName],
        commands: &[PolicyCommand],
    ) -> Result<()> {
        match source {
            RelationSource::View { query, .. } => {
                deeper(|| self.restrict_target(&mut Arc::make_mut(query).relations[TARGET].source, views, commands))
            }
            RelationSource::Table { table, .. } => {
                table.policy = conjunction(self.target_terms(&table.name, views, commands, PolicyRows::Stored)?);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn policy_checks(
        &self,
        table: &Table,
        views: &[QualifiedName],
        commands: &[PolicyCommand],
        rows: PolicyRows,
    ) -> Result<Vec<PolicyCheck>> {
        let name = QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() };
        Ok(self
            .target_terms(&name, views, commands, rows)?
            .into_iter()
            .map(|term| term.into_check(table, rows))
            .collect())
    }

    /// The last view decides whose policies hold.
    fn target_terms(
        &self,
        table: &QualifiedName,
        views: &[QualifiedName],
        commands: &[PolicyCommand],
        rows: PolicyRows,
    ) -> Result<Vec<PolicyTerm>> {
        let view = views.last().map(|name| self.catalog.definition(name)).transpose()?;
        let policies = match &view {
            Some(ResolvedRelation::View(view)) => view.catalog.policies(table)?,
            _ => self.catalog.policies(table)?,
        };
        policies.map_or_else(|| Ok(Vec::new()), |policies| self.policy_terms(&policies, commands, rows))
    }

    /// The conditions that a row must all satisfy. A policy FOR ALL counts once.
    fn policy_terms(
        &self,
        policies: &TablePolicies<'_>,
        commands: &[PolicyCommand],
        rows: PolicyRows,
    ) -> Result<Vec<PolicyTerm>> {
        let mut terms: Vec<PolicyTerm> = Vec::new();
        for command in commands {
            for term in
                self.own_terms(policies, *command, rows)?.into_iter().chain(self.inherited_terms(policies, *command)?)
            {
                if term.condition != constant(true) && terms.iter().all(|known| known.condition != term.condition) {
                    terms.push(term);
                }
            }
        }
        Ok(terms)
    }

    fn own_terms(
        &self,
        policies: &TablePolicies<'_>,
        command: PolicyCommand,
        rows: PolicyRows,
    ) -> Result<Vec<PolicyTerm>> {
        let Some(own) = &policies.own else { return Ok(Vec::new()) };
        let (permissive, restrictive): (Vec<_>, Vec<_>) = own
            .iter()
            .filter_map(|policy| Some((policy, text_for(policy, command, rows)?)))
            .partition(|(policy, _)| policy.is_permissive);
        let mut any = permissive
            .into_iter()
            .map(|(_, text)| self.policy_condition(policies, text))
            .collect::<Result<Vec<_>>>()?;
        let condition = match any.len() {
            0 => return Ok(vec![PolicyTerm::denial()]),
            _ if any.contains(&constant(true)) => constant(true),
            1 => any.remove(0),
            _ => BoundExpr::new(ExprKind::Or(any), ExprType::Bool),
        };
        let mut terms = vec![PolicyTerm { name: None, condition }];
        for (policy, text) in restrictive {
            terms.push(PolicyTerm {
                name: Some(policy.name.clone()),
                condition: self.policy_condition(policies, text)?,
            });
        }
        Ok(terms)
    }

    /// The SELECT policies of a continuous aggregate's sources, over its stored rows. Only a refresh may write those.
    fn inherited_terms(&self, policies: &TablePolicies<'_>, command: PolicyCommand) -> Result<Vec<PolicyTerm>> {
        let Some((definition, catalog)) = &policies.aggregate else { return Ok(Vec::new()) };
        if command != PolicyCommand::Select {
            return Ok(vec![PolicyTerm::denial()]);
        }
        let query = self.in_own_scope(catalog.as_ref(), |binder| binder.query(definition))?;
        let mut terms = Vec::new();
        for (index, relation) in query.relations.iter().enumerate() {
            let name = match &relation.source {
                RelationSource::Table { table, .. } => &table.name,
                RelationSource::View { name, .. } => name,
                _ => return Ok(vec![PolicyTerm::denial()]),
            };
            let Some(source) = policies.catalog.policies(name)? else { continue };
            for mut term in deeper(|| self.policy_terms(&source, &[command], PolicyRows::Stored))? {
                if let Some(position) = map_to_keys(&mut term.condition, &query, index) {
                    return Err(not_inherited(name, &source.columns[position].name));
                }
                terms.push(term);
            }
        }
        Ok(terms)
    }

    fn policy_condition(&self, policies: &TablePolicies<'_>, text: &str) -> Result<BoundExpr> {
        let mut condition = self.in_own_scope(policies.catalog.as_ref(), |binder| {
            binder.in_scope(|binder| {
                binder.add_relation(
                    policies.table.name.clone(),
                    None,
                    policies.columns.clone(),
                    RelationSource::Given,
                )?;
                deeper(|| binder.condition(&parse_expression(text)?, ClauseKind::Where))
            })
        })?;
        rewrite_expr(&mut condition, 0, &mut |part, depth| {
            let marker = ColumnRef { up: depth, relation: TARGET, position: policies.columns.len() };
            if part.node == ExprKind::Column(marker) {
                *part = constant(true);
            } else if let Some(value) = lone_value(part).cloned() {
                *part = value;
            }
            part.place = None;
        });
        Ok(condition)
    }

    /// The new binder knows only which views and policies are being bound, by which it notices a circle.
    fn in_own_scope<T>(
        &self,
        catalog: &dyn BinderCatalog,
        bind: impl FnOnce(&mut Binder<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut parameters = QueryParameters::default();
        let mut inner = Binder::new(catalog, self.format, &mut parameters);
        inner.views =
            self.views.iter().filter(|(_, query)| query.is_none()).map(|(key, _)| (key.clone(), None)).collect();
        bind(&mut inner).map_err(SqlError::without_place)
    }
}

impl PolicyTerm {
    fn denial() -> Self {
        Self { name: None, condition: constant(false) }
    }

    fn into_check(self, table: &Table, rows: PolicyRows) -> PolicyCheck {
        let row = if rows == PolicyRows::Matched { "target" } else { "new" };
        let name = self.name.map_or_default(|name| format!(" \"{name}\""));
        let clause = if rows == PolicyRows::New { "" } else { " (USING expression)" };
        let violation =
            format!("{row} row violates row-level security policy{name}{clause} for table \"{}\"", table.name);
        let query = with_volatility(BoundQuery { condition: Some(self.condition), ..BoundQuery::default() });
        let mut passing = OutputQuery::new(query, ColumnUse::Internal);
        let mut inputs: Vec<_> = references(TARGET, table.schema.columns.len()).collect();
        if !passing.is_scalar() {
            inputs.extend(references(NUMBERS, 1));
            passing.insert(0, columns_of(NUMBERS, &[BoundField::new("number", ExprType::Int8)]), ColumnUse::Internal);
        }
        PolicyCheck { violation, passing: OutputQuery { inputs: Some(inputs), ..passing } }
    }
}

/// A write that reads its target is also subject to the policies of SELECT.
pub(super) fn commands_of(write: PolicyCommand, access: &TableAccess) -> Vec<PolicyCommand> {
    std::iter::once(write).chain(access.is_read.then_some(PolicyCommand::Select)).collect()
}

fn text_for(policy: &Policy, command: PolicyCommand, rows: PolicyRows) -> Option<&str> {
    let check = policy.check.as_deref().filter(|_| rows == PolicyRows::New && command != PolicyCommand::Select);
    check.or(policy.using.as_deref()).filter(|_| [PolicyCommand::All, command].contains(&policy.command))
}

/// Makes a condition on a relation of an aggregate's query read the query's columns instead. Returns the position of a
/// column that is not both a key and stored, so that a group could mix visible and hidden rows.
fn map_to_keys(condition: &mut BoundExpr, query: &BoundQuery, relation: usize) -> Option<usize> {
    let keys = query.groups.as_ref().map_or(&[][..], |groups| &groups.keys);
    let mut missing = None;
    rewrite_expr(condition, 0, &mut |part, depth| {
        if let ExprKind::Column(column) = &mut part.node
            && column.up == depth
        {
            let source = ExprKind::Column(ColumnRef { up: 0, relation, position: column.position });
            match query.targets[..query.names.len()]
                .iter()
                .position(|target| target.node == source && keys.contains(target))
            {
                Some(position) => column.position = position,
                None => missing = missing.or(Some(column.position)),
            }
        }
    });
    missing
}

fn not_inherited(source: &QualifiedName, column: &str) -> SqlError {
    let message = format!(
        "a policy of \"{}\" reads column \"{column}\", which the continuous aggregate does not group by and store",
        source.name
    );
    SqlError::new(INSUFFICIENT_PRIVILEGE, message)
        .with_hint("To publish all rows of the aggregate, its owner can create a view of it.")
}

/// The value of `(SELECT current_setting(...))`, which policies write to compute it once. Here it would be a join.
fn lone_value(part: &BoundExpr) -> Option<&BoundExpr> {
    let ExprKind::Subquery(SublinkKind::Value, query) = &part.node else { return None };
    let [value] = query.expressions()[..] else { return None };
    let needs_query = |inner: &BoundExpr| match &inner.node {
        ExprKind::Call(call) => matches!(call.function.implementation, FunctionImpl::Routine(_)),
        node => {
            inner.level().is_some() || matches!(node, ExprKind::Subquery(..) | ExprKind::Window(_) | ExprKind::Set(_))
        }
    };
    let is_lone = query.from.is_none() && query.groups.is_none() && query.volatility == Volatility::Stable;
    (is_lone && value.value_type == part.value_type && !value.own_parts().any(needs_query)).then_some(value)
}

fn conjunction(terms: Vec<PolicyTerm>) -> Option<Arc<BoundExpr>> {
    let conditions: Vec<BoundExpr> = terms.into_iter().map(|term| term.condition).collect();
    (!conditions.is_empty()).then(|| Arc::new(BoundExpr::new(ExprKind::And(conditions), ExprType::Bool)))
}

fn constant(value: bool) -> BoundExpr {
    BoundExpr::new(ExprKind::Constant(value.into()), ExprType::Bool)
}
