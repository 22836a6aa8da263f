//! Rejects a statement that chooses its own tenant, as `WITH s AS (SELECT set_config(...)) DELETE ...` does. A policy
//! reads its settings before the statement runs, so on a pooled connection the rows would be the previous tenant's.

use std::collections::HashSet;
use std::iter::repeat;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;

use crate::Result;
use crate::registry::{FunctionImpl, Volatility};
use crate::side_effects::{StateAccess, visit_with_views};
use crate::statement::{BoundOperation, BoundStatement};
use crate::tree::{BoundExpr, BoundQuery, ExprKind, RelationSource, ResolvedCall};

/// The lower-case name of a setting; `None` if it is computed.
type SettingName = Option<String>;

pub(crate) fn check_query(query: &BoundQuery) -> Result<()> {
    check(&early_settings(query), || policies_of(vec![query]))
}

pub(crate) fn check_statement(statement: &BoundStatement) -> Result<()> {
    let queries = || statement.operations().flat_map(BoundOperation::queries);
    // A query with inputs, such as RETURNING, runs for rows that have passed their policies.
    let names: Vec<_> =
        queries().filter(|rows| rows.inputs.is_none()).flat_map(|rows| early_settings(&rows.query)).collect();
    check(&names, || {
        let all = statement.operations().flat_map(BoundOperation::policies);
        let checks: Vec<&BoundQuery> = all
            .flat_map(|checks| checks.old_rows.iter().chain(&checks.new_rows))
            .map(|check| &*check.passing.query)
            .collect();
        let conditions = checks.iter().flat_map(|check| check.expressions()).cloned();
        conditions.chain(policies_of(queries().map(|rows| &*rows.query).chain(checks.clone()).collect())).collect()
    })
}

fn check(names: &[SettingName], policies: impl FnOnce() -> Vec<BoundExpr>) -> Result<()> {
    if names.is_empty() || !policies().iter().any(|policy| names.iter().any(|name| may_read(policy, name))) {
        return Ok(());
    }
    Err(SqlError::unsupported("a statement cannot change a setting that its own policies may read")
        .with_hint("Call set_config() in an earlier statement of the transaction."))
}

/// The settings that a query changes other than for the rows of a protected table.
fn early_settings(statement: &BoundQuery) -> Vec<SettingName> {
    let mut names = Vec::new();
    if statement.volatility != Volatility::Effects {
        return names;
    }
    visit_with_views(statement, &mut |query| {
        let targets = query.targets.iter().map(|target| (target, true));
        let in_from = query.relations.iter().flat_map(|relation| relation.source.expressions());
        let clauses = targets.chain(in_from.chain(&query.condition).map(|clause| (clause, false)));
        for (part, is_target) in clauses.flat_map(|(clause, is_target)| clause.own_parts().zip(repeat(is_target))) {
            // A value from a protected table is meant to be read before the change.
            if let ExprKind::Call(call) = &part.node
                && StateAccess::of_call(call) == Some(StateAccess::SetSetting)
                && !(is_target && may_have_protected_rows(query))
                && policies_of(subqueries_of(part).collect()).is_empty()
            {
                names.push(setting_of(call));
            }
        }
    });
    names
}

fn may_have_protected_rows(query: &BoundQuery) -> bool {
    let from = BoundQuery { relations: query.relations.clone(), ..BoundQuery::default() };
    query.relations.iter().any(|relation| matches!(relation.source, RelationSource::Cte { .. }))
        || !policies_of(vec![&from]).is_empty()
}

/// The policies of all tables that the queries read, also through views and other policies.
fn policies_of(queries: Vec<&BoundQuery>) -> Vec<BoundExpr> {
    let (mut policies, mut known) = (Vec::new(), HashSet::new());
    let mut waiting: Vec<BoundQuery> = queries.into_iter().cloned().collect();
    while let Some(next) = waiting.pop() {
        next.visit(&mut |query| {
            for relation in &query.relations {
                match &relation.source {
                    RelationSource::Table { table, .. } if let Some(policy) = &table.policy => {
                        waiting.extend(subqueries_of(policy).cloned());
                        policies.push(BoundExpr::clone(policy));
                    }
                    RelationSource::View { query, .. } | RelationSource::Part { query: Some(query), .. }
                        if known.insert(Arc::as_ptr(query)) =>
                    {
                        waiting.push(BoundQuery::clone(query));
                    }
                    _ => {}
                }
            }
        });
    }
    policies
}

fn subqueries_of(expr: &BoundExpr) -> impl Iterator<Item = &BoundQuery> {
    expr.own_parts()
        .filter_map(|part| if let ExprKind::Subquery(_, query) = &part.node { Some(&**query) } else { None })
}

/// The role also decides which policies hold.
fn may_read(policy: &BoundExpr, name: &SettingName) -> bool {
    let Some(name) = name.as_deref().filter(|name| !["role", "session_authorization"].contains(name)) else {
        return true;
    };
    policy.any(&mut |part, _| match &part.node {
        ExprKind::Call(call) if matches!(call.function.implementation, FunctionImpl::Routine(_)) => true,
        ExprKind::Subquery(_, query) => {
            query.relations.iter().any(|relation| matches!(relation.source, RelationSource::View { .. }))
        }
        ExprKind::Call(call) if StateAccess::of_call(call) == Some(StateAccess::ReadSetting) => {
            setting_of(call).is_none_or(|read| read == name)
        }
        _ => false,
    })
}

fn setting_of(call: &ResolvedCall) -> SettingName {
    match &call.arguments.first()?.node {
        ExprKind::Constant(name) => Some(name.try_as_str()??.to_ascii_lowercase()),
        _ => None,
    }
}
