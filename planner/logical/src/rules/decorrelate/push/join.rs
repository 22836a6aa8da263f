//! Joins within each set of keys.

use std::sync::Arc;

use datafusion::common::{Column, DFSchema, JoinConstraint, JoinType, NullEquality, Result};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Join, LogicalPlan, LogicalPlanBuilder, Operator, when};

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, select, unsupported};
use crate::rules::decorrelate::scope::{OuterColumnReplacer, outer_columns};

/// The sides of a join whose rows contain the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeySides {
    Left,
    Right,
    Both,
}

impl CorrelationDomain<'_> {
    pub(super) fn join(&self, join: &Join) -> Result<DecorrelatedPlan> {
        if outer_columns(&join.right)?.iter().any(|(column, _)| join.left.schema().has_column(column)) {
            return self.lateral_join(join);
        }
        let (left, right) = (self.names_outer(&join.left)?, self.names_outer(&join.right)?);
        // The side whose rows are preserved without a partner must contain the keys.
        let carriers = match join.join_type {
            // INTERSECT and EXCEPT are planned as semi joins and anti joins.
            JoinType::Inner | JoinType::LeftSemi | JoinType::LeftAnti if !right => KeySides::Left,
            JoinType::Inner if !left => KeySides::Right,
            JoinType::Left if !right => KeySides::Left,
            JoinType::Right if !left => KeySides::Right,
            JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full => KeySides::Both,
            JoinType::LeftSemi | JoinType::LeftAnti => KeySides::Both,
            other => return Err(unsupported(&format!("a {other} join"))),
        };
        self.join_by(join, carriers)
    }

    fn join_by(&self, join: &Join, carriers: KeySides) -> Result<DecorrelatedPlan> {
        let unchanged = |plan: &LogicalPlan| DecorrelatedPlan { plan: plan.clone(), keys: Vec::new() };
        let left = if carriers == KeySides::Right { unchanged(&join.left) } else { self.push(&join.left)? };
        let right = if carriers == KeySides::Left { unchanged(&join.right) } else { self.push(&join.right)? };
        let keys = if carriers == KeySides::Right { &right.keys } else { &left.keys };
        let filter = join.filter.as_ref().map(|filter| self.resolved(filter, keys, &join.schema)).transpose()?;
        let same_keys = if carriers == KeySides::Both { self.matches(&left.keys, &right.keys) } else { Vec::new() };
        let condition = conjunction(equations(join).chain(same_keys).chain(filter));
        let found = match join.join_type {
            JoinType::Full => {
                let either = |(left, right): (&Column, &Column)| {
                    let (left, right) = (Expr::Column(left.clone()), Expr::Column(right.clone()));
                    when(left.clone().is_not_null(), left).otherwise(right)
                };
                left.keys.iter().zip(&right.keys).map(either).collect::<Result<Vec<_>>>()?
            }
            // A right join preserves rows without a partner on the left, so only the right side always has the keys.
            JoinType::Right => right.keys.iter().cloned().map(Expr::Column).collect(),
            _ => keys.iter().cloned().map(Expr::Column).collect(),
        };
        let plan = joined(left.plan, right.plan, condition, join)?;
        self.with_keys(plan, columns_of(&join.schema), &join.schema, found)
    }

    /// A join whose right side names columns of the left one. The right side gets the keys from the left rows.
    fn lateral_join(&self, join: &Join) -> Result<DecorrelatedPlan> {
        let DecorrelatedPlan { plan: left, keys } = self.push(&join.left)?;
        let hidden = join.left.schema();
        let replace = |column: &Column| if hidden.has_column(column) { None } else { self.key_of(column, &keys) };
        let right = OuterColumnReplacer::new(&replace).plan(join.right.as_ref().clone())?;
        let filter = join.filter.as_ref().map(|filter| self.resolved(filter, &keys, &join.schema)).transpose()?;
        let plan = joined(left, right, conjunction(equations(join).chain(filter)), join)?;
        select(plan, columns_of(&join.schema), &join.schema, keys)
    }

    fn with_keys(
        &self,
        plan: LogicalPlan,
        columns: Vec<Expr>,
        schema: &DFSchema,
        found: Vec<Expr>,
    ) -> Result<DecorrelatedPlan> {
        let keys = self.new_keys();
        let found = found.into_iter().zip(&keys).map(|(expr, key)| expr.alias(&key.name));
        let columns = super::named(columns, schema).chain(found).collect::<Vec<_>>();
        let plan = LogicalPlanBuilder::from(plan).project(columns)?.build()?;
        Ok(DecorrelatedPlan { plan, keys })
    }
}

/// The equations of `on` as conditions.
fn equations(join: &Join) -> impl Iterator<Item = Expr> {
    let op = match join.null_equality {
        NullEquality::NullEqualsNull => Operator::IsNotDistinctFrom,
        NullEquality::NullEqualsNothing => Operator::Eq,
    };
    let pairs = join.on.iter().cloned();
    pairs.map(move |(left, right)| Expr::BinaryExpr(BinaryExpr::new(Box::new(left), op, Box::new(right))))
}

fn joined(left: LogicalPlan, right: LogicalPlan, condition: Option<Expr>, join: &Join) -> Result<LogicalPlan> {
    let joined = Join::try_new(
        Arc::new(left),
        Arc::new(right),
        Vec::new(),
        condition,
        join.join_type,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        false,
    )?;
    Ok(LogicalPlan::Join(joined))
}
