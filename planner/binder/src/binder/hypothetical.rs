//! `rank(x) WITHIN GROUP (ORDER BY y)` and its kin: the place that a further row would have in its group. Each is
//! bound as an expression that counts the rows before that row.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::{function_name, no_such_function};
use meridian_planner_syntax::trees::parse_expression;
use meridian_planner_syntax::walk::visit_expressions_mut;
use sqlparser::ast;

use super::Binder;
use super::calls::named;
use super::errors::syntax;
use super::sort_keys::{order_of, uses_byte_order};
use crate::Result;
use crate::tree::BoundExpr;

/// Each function by the rows `before` the further one, its `peers`, and `all` rows that FILTER lets pass.
const DEFINITIONS: [(&str, &str); 4] = [
    ("rank", "pg_catalog.count(*) FILTER (WHERE {all} AND ({before})) + 1"),
    ("dense_rank", "pg_catalog.count(DISTINCT ROW({keys})) FILTER (WHERE {all} AND ({before})) + 1"),
    (
        "percent_rank",
        "(pg_catalog.count(*) FILTER (WHERE {all} AND ({before})))::float8 \
         / GREATEST(pg_catalog.count(*) FILTER (WHERE {all}), 1)",
    ),
    (
        "cume_dist",
        "(pg_catalog.count(*) FILTER (WHERE {all} AND ({before} OR {peers})) + 1)::float8 \
         / (pg_catalog.count(*) FILTER (WHERE {all}) + 1)",
    ),
];

impl Binder<'_> {
    /// `None` for a call of another kind.
    pub(super) fn hypothetical(&mut self, call: &ast::Function) -> Result<Option<BoundExpr>> {
        let (ast::FunctionArguments::List(list), [_, ..]) = (&call.args, call.within_group.as_slice()) else {
            return Ok(None);
        };
        let name = function_name(&call.name).unwrap_or_default();
        let Some((_, definition)) = DEFINITIONS.iter().find(|(known, _)| *known == name) else { return Ok(None) };
        if call.over.is_some() {
            return Err(SqlError::unsupported(format!("OVER is not supported for ordered-set aggregate {name}")));
        }
        if !list.clauses.is_empty() || list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) {
            return Err(syntax("cannot use DISTINCT or ORDER BY with WITHIN GROUP"));
        }
        let values: Vec<_> = list.args.iter().filter_map(|argument| named(argument).1.ok()).collect();
        if values.len() < list.args.len() && !self.may_be_legacy() {
            return Err(syntax("syntax error at or near \"*\""));
        }
        if values.len() != call.within_group.len() {
            let all = values.into_iter().chain(call.within_group.iter().map(|key| &key.expr));
            let types = all.map(|value| Ok(self.expr(value)?.value_type.to_string())).collect::<Result<Vec<_>>>()?;
            return Err(no_such_function(&name, &types.join(", ")));
        }
        for value in &values {
            let varies = self.expr(value)?.reads_level(0);
            self.level().has_varying_row |= varies;
        }
        let mut tree = parse_expression(&spelled_out(definition, call)?).map_err(SqlError::without_place)?;
        let keys = call.within_group.iter().map(|item| &item.expr);
        let parts: Vec<&ast::Expr> = keys.chain(values).chain(call.filter.as_deref()).collect();
        let _: ControlFlow<()> = visit_expressions_mut(&mut tree, |expr| {
            if let ast::Expr::Identifier(name) = expr
                && let Ok(place) = name.value.parse::<usize>()
            {
                *expr = parts[place].clone();
            }
            ControlFlow::Continue(())
        });
        self.expr(&tree).map(Some).map_err(SqlError::without_place)
    }
}

/// The text of a call. The keys, the values and the filter stand as their numbers in quotes, in this order.
fn spelled_out(definition: &str, call: &ast::Function) -> Result<String> {
    let (count, part) = (call.within_group.len(), |place: usize| format!("\"{place}\""));
    let (keys, values): (Vec<_>, Vec<_>) = (0..count).map(|place| (part(place), part(count + place))).unzip();
    let (mut before, mut peers) = (Vec::new(), Vec::new());
    for ((item, key), value) in call.within_group.iter().zip(&keys).zip(&values) {
        let order = order_of((), item)?;
        let sign = if order.is_descending { ">" } else { "<" };
        let sign = if uses_byte_order(item) { format!("~{sign}~") } else { sign.to_owned() };
        let (null, other) = if order.nulls_first { (key, value) } else { (value, key) };
        let is_less = format!("(({key}) {sign} ({value}) OR ({null}) IS NULL AND ({other}) IS NOT NULL)");
        before.push([peers.as_slice(), &[is_less]].concat().join(" AND "));
        peers.push(format!("(({key}) IS NOT DISTINCT FROM ({value}))"));
    }
    let all = if call.filter.is_some() { part(2 * count) } else { "true".to_owned() };
    let filled = |(at, part): (usize, &str)| match part {
        _ if at % 2 == 0 => part.to_owned(),
        "before" => before.join(" OR "),
        "peers" => peers.join(" AND "),
        "keys" => keys.join(", "),
        _ => all.clone(),
    };
    let text: String = definition.split(['{', '}']).enumerate().map(filled).collect();
    // The values also stand outside of the aggregates, where the check of the groups sees them.
    Ok(format!("{text} + 0 * pg_catalog.num_nulls({})", values.join(", ")))
}
